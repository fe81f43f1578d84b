/* Connects the pool to the host: its clients, its devices and the scheduler. */
#include <assert.h>
#include <string.h>

#include "base/alloc.h"
#include "base/files/fs.h"
#include "base/log.h"
#include "base/sys.h"
#include "device/nvme.h"
#include "lease/hotplug.h"
#include "pools/broker/pool_host_own.h"

#define RESCAN_INTERVAL_US SCHED_SECOND /* while the driver does not list an attached GPU */

/* ---- slots ---- */

static char *format_host_id(const struct broker *b, const struct pool_device *d)
{
    if (!lend_gpus(b->lend))
        return xasprintf("sim:%s", d->id);
    return *d->block.identity ? xstrdup(d->block.identity) : xasprintf("pool:%s", d->id);
}

static const struct pool_slot *find_slot(const struct broker *b, const struct pool_device *d)
{
    for (size_t i = 0; i < b->pool->slots; i++)
        if (b->pool->slot[i].device == d)
            return &b->pool->slot[i];
    return NULL;
}

static const char *slot_id(const struct broker *b, const struct pool_slot *slot)
{
    return devices_at(hotplug_devices(b->lend), slot->index)->id;
}

static bool has_free_slot(void *arg)
{
    struct broker *b = arg;
    return devices_count(hotplug_devices(b->lend)) < DEVICE_MAX && b->pool->slots < SCHED_DEVICES;
}

/* In the journal's order, so that the devices have the same numbers after a restart. */
static bool add_next_slot(struct broker *b)
{
    const struct pool_table *table = pool_devices(b->pool->pool);
    const struct pool_device *next = NULL;
    for (const struct pool_device *d = table->devices; d < table->devices + table->count; d++)
        if (d->slot && (!next || d->slot < next->slot) && !find_slot(b, d))
            next = d;
    if (!next || !has_free_slot(b))
        return false;
    autofree char *id = format_host_id(b, next);
    int index = devices_add_slot(hotplug_devices(b->lend), id,
                                 lend_gpus(b->lend) ? DEVICE_GPU : DEVICE_SIM);
    assert(index >= 0);
    b->pool->slot[b->pool->slots++] =
        (struct pool_slot){next, (size_t)index, sys.mono_us(), sys.mono_us()};
    return true;
}

/* The devices without which a queued or paused request can never run. */
static uint64_t awaited_devices(const struct loan *loan)
{
    return loan_state(loan) == LOAN_WAITS     ? loan->required
           : loan_state(loan) == LOAN_STOPPED ? loan_devices(loan)
                                              : 0;
}

static bool is_plugged(const struct pool_device *d)
{
    return d->claim.phase && !d->unplugged &&
           (d->claim.phase != CLAIM_ATTACHING || d->block.state == BLOCK_ATTACHED);
}

/* Returns the user for whom the slot is reserved, or NULL. */
static const char *choose_reservation(const struct broker *b, const struct pool_slot *slot)
{
    const struct claim *claim = &slot->device->claim;
    if (b->pool->conf.is_shared || claim->phase != CLAIM_ATTACHED ||
        !strcmp(claim->name, POOL_AUTOMATIC))
        return NULL;
    list_foreach(it, &b->leases) /* a paused cell can resume only there */
    {
        const struct lease *lease = container_of(it, struct lease, link);
        if (loan_state(&lease->loan) == LOAN_STOPPED &&
            loan_devices(&lease->loan) >> slot->index & 1 &&
            !pool_claims_is_owner(lease->account, slot->device))
            return NULL;
    }
    list_foreach_entry(const struct account, account, &b->accounts, link)
        if (pool_claims_is_owner(account, slot->device))
            return account->name;
    return claim->user;
}

static void update_reservations(struct broker *b)
{
    b->pool->reserved = 0;
    for (const struct pool_slot *s = b->pool->slot; s < b->pool->slot + b->pool->slots; s++) {
        const char *user = choose_reservation(b, s);
        b->pool->reserved |= user ? 1ULL << s->index : 0;
        hotplug_reserve(b->lend, s->index, user);
    }
}

static void update_slots(struct broker *b)
{
    uint64_t detached = 0, leaving = 0, awaited = 0;
    bool changed = false;
    while (add_next_slot(b))
        changed = true;
    for (size_t i = 0; i < b->pool->slots; i++) {
        struct pool_slot *slot = &b->pool->slot[i];
        const struct pool_device *d = slot->device;
        if (d->claim.phase == CLAIM_ATTACHED)
            slot->claimed_us = sys.mono_us();
        /* An empty slot keeps its ID, which processes that have used it still know it by. */
        autofree char *id = is_plugged(d) ? format_host_id(b, d) : xstrdup(slot_id(b, slot));
        uint64_t bit = 1ULL << slot->index;
        changed |= devices_set_slot(hotplug_devices(b->lend), slot->index, id, d->block.model,
                                    is_plugged(d));
        detached |= is_plugged(d) ? 0 : bit;
        leaving |= is_plugged(d) && d->claim.phase != CLAIM_ATTACHED ? bit : 0;
    }
    list_foreach_entry(struct lease, lease, &b->leases, link)
        awaited |= awaited_devices(&lease->loan);
    for (size_t i = 0; i < b->pool->slots; i++)
        if (b->pool->slot[i].device->claim.phase == CLAIM_ATTACHING)
            awaited &= ~(1ULL << b->pool->slot[i].index);
    b->detached = detached;
    /* A new GPU must be reserved before it is offered, and a freed one held back first. */
    if (b->serving && leaving & b->pool->reserved)
        hotplug_apply(b->lend, detached | b->pool->held_back | (leaving & ~awaited), leaving,
                      changed);
    update_reservations(b);
    /* Requests that are bound to a GPU finish before it leaves, and so do recorded leases. */
    b->pool->held_back = detached | (b->serving ? leaving & ~awaited : 0);
    hotplug_apply(b->lend, b->pool->held_back, leaving, changed);
}

/* Kernels select GPUs by the IDs in the inventory, which an attach may have changed. */
static void refresh_inventory(struct broker *b)
{
    struct err e = {0};
    for (const struct pool_slot *s = b->pool->slot; s < b->pool->slot + b->pool->slots; s++) {
        const json_t *row = json_array_get(json_object_get(b->inventory, "devices"), s->index);
        if (s->device->claim.phase == CLAIM_ATTACHED &&
            strcmp(json_get_str(row, "id", ""), slot_id(b, s)) != 0)
            json_decref(STEAL(b->inventory));
    }
    if (!b->inventory && status_update_inventory(b, &e) < 0)
        log_warn("cannot write the inventory", "reason", e.msg, NULL);
}

static void on_pool_changed(void *arg)
{
    struct broker *b = arg;
    const struct pool_table *table = pool_devices(b->pool->pool);
    bool is_changing = false;
    for (const struct pool_device *d = table->devices; d < table->devices + table->count; d++)
        is_changing |= d->claim.phase == CLAIM_ATTACHING || d->unplugged;
    if (!is_changing)
        devices_expect_gpu(hotplug_devices(b->lend), false);
    update_slots(b);
    if (!b->serving)
        return;
    refresh_inventory(b);
    status_send_capacity(b, NULL); /* before any reply, so that shims know the devices first */
}

/* ---- what the pool asks ---- */

static char *find_path(void *arg, const struct pool_device *d)
{
    const struct broker *b = arg;
    if (d->block.kind == BLOCK_GPU)
        return format_host_id(b, d);
    return lend_gpus(b->lend) && *d->block.identity ? nvme_find("", d->block.identity) : NULL;
}

static bool is_visible(void *arg, const struct pool_device *d)
{
    struct broker *b = arg;
    struct devices *devices = hotplug_devices(b->lend);
    const struct pool_slot *slot = find_slot(b, d);
    if (d->block.kind == BLOCK_NVME) {
        autofree char *path = find_path(b, d);
        return path || !lend_gpus(b->lend);
    }
    if (slot && devices_at(devices, slot->index)->lost && sys.mono_us() >= b->pool->rescan_us) {
        devices_request_rescan(devices);
        lend_poll_devices(b->lend);
        if (devices_at(devices, slot->index)->lost)
            b->pool->rescan_us = sys.mono_us() + RESCAN_INTERVAL_US;
    }
    return slot && !devices_at(devices, slot->index)->lost;
}

/* NVML enumerates GPUs when it starts, and keeps them open until it stops. */
static void reload_driver(void *arg, const struct pool_device *d)
{
    struct broker *b = arg;
    if (d->block.kind != BLOCK_GPU || !lend_gpus(b->lend))
        return;
    devices_request_rescan(hotplug_devices(b->lend));
    lend_poll_devices(b->lend);
}

static void expect_arrival(void *arg, const struct pool_device *d)
{
    struct broker *b = arg;
    if (!lend_gpus(b->lend))
        return;
    if (d->block.kind == BLOCK_NVME) {
        free(b->pool->drives);
        b->pool->drives = nvme_list("");
        return;
    }
    reload_driver(b, d);
    devices_expect_gpu(hotplug_devices(b->lend), true);
}

static char *find_arrival(void *arg, const struct pool_device *d)
{
    struct broker *b = arg;
    if (d->block.kind == BLOCK_NVME)
        return nvme_find_new("", b->pool->drives);
    return xstrdup(devices_find_new_gpu(hotplug_devices(b->lend)));
}

static bool is_in_use(void *arg, const struct pool_device *d)
{
    struct broker *b = arg;
    const struct pool_slot *slot = find_slot(b, d);
    if (d->block.kind == BLOCK_NVME)
        return lend_gpus(b->lend) && *d->block.identity && nvme_in_use("", d->block.identity);
    if (!slot || d->unplugged)
        return false;
    /* Processes that only see the GPU get until the revocation deadline to be replaced. */
    bool is_patient =
        !b->conf.revoke_after_us || sys.mono_us() - slot->claimed_us < b->conf.revoke_after_us;
    list_foreach_entry(const struct lease, lease, &b->leases, link) {
        uint64_t seen = is_patient ? (uint64_t)lease->report.home : 0;
        if ((lease_occupied(lease) | awaited_devices(&lease->loan) | seen) >> slot->index & 1)
            return true;
    }
    const struct device *gpu = devices_at(hotplug_devices(b->lend), slot->index);
    if (!gpu->foreign && lend_gpus(b->lend))
        lend_poll_devices(b->lend);
    return gpu->foreign && !gpu->lost;
}

/* Unlike a process ID, this never names another process, even after a reboot. */
static void format_process(const struct broker *b, const struct process *p, char *out, size_t size)
{
    snprintf(out, size, "%d:%llu:%s", (int)p->pid, (unsigned long long)p->start, b->pool->boot_id);
}

static bool is_running(void *arg, const char *process)
{
    char text[sizeof((struct claim *)0)->holder], *rest;
    struct process p = {.pid = (pid_t)strtol(process, &rest, 10)};
    p.start = strtoull(rest + (*rest == ':'), NULL, 10);
    format_process(arg, &p, text, sizeof text);
    return !strcmp(text, process) && process_alive(&p);
}

/* ---- clients ---- */

static void send_reply(void *arg, json_t *reply)
{
    struct broker_client *client = arg;
    struct err e = {0};
    if (status_update_inventory(client->broker, &e) < 0) /* the request may have added slots */
        log_warn("cannot write the inventory", "reason", e.msg, NULL);
    json_set_str(reply, "op", "pool");
    broker_link_send(client->connection, reply);
}

static void receive_request(struct broker_client *client, json_t *message)
{
    struct broker *b = client->broker;
    const struct account *account = client->account;
    struct pool_caller caller = {.is_admin = account->uid == 0 || account->uid == geteuid()};
    pool_claims_format_user(account, caller.user);
    format_process(b, &client->process, caller.process, sizeof caller.process);
    pool_submit(b->pool->pool, message, &caller, send_reply, client);
}

static void forget_client(struct broker_client *client)
{
    pool_cancel(client->broker->pool->pool, client);
}

static json_t *report(const struct broker *b)
{
    return pool_report(b->pool->pool);
}

/* ---- life cycle ---- */

static int open_host(struct broker *b, char **ret_hotplug, bool *ret_simulated, struct err *e)
{
    autobuf struct buf boot = BUF_INIT(4096), ids = BUF_INIT(BUF_DEFAULT_MAX);
    autofree struct pool_host *host = xcalloc(1, sizeof *host);
    host->conf = *b->conf.pool;
    bool is_simulated = !strcmp(host->conf.pool.urls, POOL_SIMULATED);
    host->conf.pool.has_real_gpus = !b->conf.options->simulated && !is_simulated;
    int rc = fs_read_path("/proc/sys/kernel/random/boot_id", boot.max, &boot, e);
    if (rc < 0 || (rc = pool_open(b->loop, &host->conf.pool, b->data, &host->pool, e)) < 0)
        return rc;
    snprintf(host->boot_id, sizeof host->boot_id, "%.36s", buf_str(&boot));
    b->pool = STEAL(host);
    const struct pool_table *table = pool_devices(b->pool->pool);
    for (size_t i = 0; i < table->count; i++)
        if (table->devices[i].slot)
            buf_add(&ids, "%s,", table->devices[i].block.identity);
    *ret_hotplug = xstrdup(buf_str(&ids));
    *ret_simulated = is_simulated;
    return 0;
}

static void start_host(struct broker *b)
{
    static const struct pool_host_ops ops = {.changed = on_pool_changed,
                                             .has_free_slot = has_free_slot,
                                             .is_visible = is_visible,
                                             .expect_arrival = expect_arrival,
                                             .find_arrival = find_arrival,
                                             .close_device = reload_driver,
                                             .is_in_use = is_in_use,
                                             .is_running = is_running,
                                             .find_path = find_path};
    pool_start(b->pool->pool, &ops, b);
}

static void close_host(struct broker *b)
{
    pool_close(STEAL(b->pool->pool));
    free(b->pool->drives);
    free(STEAL(b->pool));
}

static void tick(struct broker *b)
{
    update_slots(b);
    list_foreach_entry(struct lease, lease, &b->leases, link) {
        if (awaited_devices(&lease->loan) & b->detached)
            lease_deny(lease, ERR_GONE,
                       "the GPU of this process was returned to the pool; run the cell again");
        else if (awaited_devices(&lease->loan) & pool_claims_of_others(b, lease->account))
            lease_deny(lease, ERR_GONE,
                       "another user has composed the GPU of this process; run the cell again");
    }
    if (b->pool->conf.idle_us)
        pool_scaling_tick(b);
}

const struct broker_pool_ops pool_host_broker_ops = {.open = open_host,
                                                     .start = start_host,
                                                     .close = close_host,
                                                     .tick = tick,
                                                     .receive = receive_request,
                                                     .forget_client = forget_client,
                                                     .reserved_for_others = pool_claims_of_others,
                                                     .report = report};
