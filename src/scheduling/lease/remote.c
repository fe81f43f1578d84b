#include "lease/remote.h"

#include <assert.h>
#include <string.h>

#include "base/alloc.h"
#include "base/io/loop.h"
#include "base/log.h"
#include "base/sys.h"
#include "device/device.h"
#include "device/inventory.h"

#define POLL_MS 250 /* for reconnecting, and for fields that owners change without a call */
#define QUERY_TIMEOUT_US (4 * SCHED_SECOND)
/* Until then the broker may be restarting, and others may be restoring into memory that it granted.
 */
#define OUTAGE_US (5 * SCHED_SECOND)

struct query {
    struct list link;
    int64_t id, deadline_us;
    bool history, sent;
    lend_model_fn done;
    void *arg;
};

static const struct lend_ops remote_ops;

struct remote *remote_backend(const struct lend *l)
{
    assert(l->ops == &remote_ops);
    return l->backend;
}

static struct remote_loan *find_loan(struct remote *r, const char *kernel)
{
    list_foreach_entry(struct remote_loan, m, &r->loans, link) {
        if (!strcmp(m->report.kernel, kernel))
            return m;
    }
    return NULL;
}

static const json_t *inventory_device(const json_t *inventory, size_t index)
{
    return json_array_get(json_object_get(inventory, "devices"), index);
}

static const char *inventory_id(const json_t *inventory, size_t index)
{
    return json_get_str(inventory_device(inventory, index), "id", "");
}

static const char *device_id(const struct lend *l, size_t index)
{
    return inventory_id(remote_backend(l)->inventory, index);
}

/* Device sets are positional, so the devices in use must keep their positions. */
static bool inventory_compatible(struct remote *r, const json_t *inventory)
{
    uint64_t used = 0;
    list_foreach_entry(const struct remote_loan, m, &r->loans, link) {
        used |= m->loan->tenant.home | loan_idle_devices(m->loan) |
                (loan_state(m->loan) >= LOAN_HAS ? loan_devices(m->loan) : 0);
    }
    for (size_t i = 0; i < SCHED_DEVICES; i++)
        if (used >> i & 1 && strcmp(inventory_id(inventory, i), inventory_id(r->inventory, i)) != 0)
            return false;
    return true;
}

/* A pod, container or job may see only some of its host's GPUs. Empty if NVML lists none. */
static json_t *list_own_gpus(void)
{
    struct devices *devices;
    struct err e = {0};
    json_t *ids = json_object();
    if (devices_open(&(struct devices_conf){0}, &devices, &e) < 0) {
        log_warn("cannot list this server's GPUs", "reason", e.msg, NULL);
        return ids;
    }
    for (size_t i = 0; i < devices_count(devices); i++)
        json_set_bool(ids, devices_at(devices, i)->id, true);
    devices_close(devices);
    return ids;
}

static uint64_t find_inaccessible(const struct remote *r)
{
    uint64_t devices = 0;
    if (r->lend->conf.simulated || json_get_bool(r->inventory, "has_pool", 0))
        return 0;
    autojson json_t *own = list_own_gpus();
    for (size_t i = 0; json_object_size(own) && i < r->lend->ndevices; i++)
        if (!json_object_get(own, inventory_id(r->inventory, i)))
            devices |= 1ULL << i;
    return devices;
}

static int accept_inventory(struct remote *r, json_t *inventory, struct err *e)
{
    struct lend *l = r->lend;
    struct sched_conf conf = sched_machine(sched_policy("on-demand"), 0);
    struct sched_size size = {
        .devices = (uint32_t)json_array_size(json_object_get(inventory, "devices")),
        .cores = (uint32_t)json_array_size(json_object_get(inventory, "cores")),
        .memory = (uint32_t)(json_get_int(inventory, "memory", 0) >> 20)};
    if (size.devices > SCHED_DEVICES || !inventory_compatible(r, inventory))
        return err_set(e, ERR_CONFLICT,
                       "its GPUs have changed; restart the kernels that used a GPU");
    json_decref(r->inventory);
    r->inventory = json_incref(inventory);
    l->ndevices = size.devices;
    l->conf.gpus = json_get_bool(inventory, "gpus", 0);
    l->conf.simulated = (uint32_t)json_get_bool(inventory, "simulated", 0);
    l->conf.exclusive = !json_get_bool(inventory, "shared", 0);
    l->suspends = json_get_bool(inventory, "suspends", 0);
    l->conf.idle_contexts = (uint32_t)json_get_int(inventory, "idle_contexts", 0);
    l->conf.hold_us = json_get_int(inventory, "hold_us", 0);
    r->inaccessible = find_inaccessible(r);
    size.devices -= (uint32_t)__builtin_popcountll(r->inaccessible);
    sched_free(r->checker);
    r->checker = sched_new(&conf, NULL, NULL);
    sched_node(r->checker, 0, &size);
    return 0;
}

/* ---- status queries ---- */

/* `model` is NULL if the broker did not answer. */
static void finish_query(struct remote *r, struct query *q, json_t *model)
{
    autojson json_t *answer = model          ? json_incref(model)
                              : r->inventory ? json_copy(r->inventory)
                                             : json_object();
    if (!model) {
        json_object_set_new(answer, "fault",
                            json_sprintf("the broker is unavailable: %s",
                                         r->fault ? r->fault : "it does not answer"));
        json_set_bool(answer, "unavailable", true);
        json_object_set_new(answer, "loans", json_array());
        json_object_set_new(answer, "tenants", json_array());
    }
    json_object_del(answer, "op");
    json_set_str(answer, "broker", r->path);
    json_foreach_item(row, json_object_get(answer, "loans")) {
        /* The cause names variables, so only this shim knows it. */
        const struct remote_loan *m = find_loan(r, json_get_str(row, "kernel", ""));
        if (m && m->loan->blocked && *json_get_str(row, "reason", ""))
            json_set_str(row, "reason", m->loan->blocked);
    }
    list_remove(&q->link);
    q->done(q->arg, answer);
    free(q);
}

/* One query is outstanding at a time, because the broker does not buffer several answers. */
static void sync_queries(struct remote *r)
{
    list_foreach_entry(struct query, q, &r->queries, link) {
        if (!r->link || sys.mono_us() > q->deadline_us) {
            finish_query(r, q, NULL);
            continue;
        }
        if (r->ready && !q->sent) {
            q->sent = true;
            broker_link_send(r->link, json_pack("{s:s,s:I,s:b}", "op", "status", "id",
                                                (json_int_t)q->id, "history", q->history));
        }
        return;
    }
}

static void queue_query(struct lend *l, bool history, lend_model_fn done, void *arg)
{
    struct remote *r = remote_backend(l);
    struct query *q = xcalloc(1, sizeof *q);
    *q = (struct query){.id = ++r->serial,
                        .deadline_us = sys.mono_us() + QUERY_TIMEOUT_US,
                        .history = history,
                        .done = done,
                        .arg = arg};
    list_append(&r->queries, &q->link);
    r->dial_us = 0;
    remote_wake(r);
}

/* ---- the connection ---- */

/* Waiting would not help a client whose token is refused, so its requests fail. */
static void deny_requests(struct remote *r, json_t *refusal)
{
    list_foreach_entry(struct remote_loan, m, &r->loans, link) {
        if (loan_state(m->loan) != LOAN_WAITS)
            continue;
        json_decref(m->message);
        m->message = json_pack("{s:o}", "text",
                               json_sprintf("the GPU broker refuses this server: %s",
                                            json_get_str(refusal, "text", "")));
        m->decision = (struct lease_decision){.serial = m->report.serial, .denied = -ERR_DENIED};
        remote_loan_sync(m);
    }
}

static int on_message(void *arg, json_t *message, struct err *e)
{
    struct remote *r = arg;
    const char *op = json_get_str(message, "op", "");
    struct remote_loan *m = find_loan(r, json_get_str(message, "kernel", ""));
    int rc = 0;
    remote_wake(r);
    if (!strcmp(op, "decision") && m) {
        json_decref(m->message);
        m->message = json_incref(message);
        r->lend->changes++;
        rc = lease_decision_decode(message, &m->decision, e);
    } else if (!strcmp(op, "capacity")) {
        json_decref(r->capacity);
        r->capacity = json_incref(message);
        r->lend->bad = (uint64_t)json_get_int(message, "withheld", 0);
        r->lend->leaving = (uint64_t)json_get_int(message, "leaving", 0);
        r->lend->changes++;
    } else if (!strcmp(op, "inventory")) {
        rc = accept_inventory(r, message, e);
        r->ready = rc == 0;
    } else if (!strcmp(op, "status") && !list_empty(&r->queries)) {
        struct query *q = container_of(r->queries.next, struct query, link);
        if (q->id == json_get_int(message, "id", 0))
            finish_query(r, q, json_object_get(message, "model"));
    } else if (!strcmp(op, "error")) {
        if (json_get_bool(message, "refused", 0))
            deny_requests(r, message);
        rc = err_set(e, ERR_DENIED, "%s", json_get_str(message, "text", ""));
    } else if (!strcmp(op, "allowance")) {
        json_decref(r->allowance);
        r->allowance = json_incref(json_object_get(message, "allowance"));
    }
    if (r->lend->listener && strcmp(op, "decision") != 0)
        r->lend->listener(r->lend->listener_arg, message);
    return rc;
}

static void on_failed(void *arg, const struct err *why)
{
    struct remote *r = arg;
    if (!r->fault)
        log_warn("the broker is unavailable; new leases wait", "socket", r->path, "reason",
                 why->msg, NULL);
    free(r->fault);
    r->fault = xstrdup(why->msg);
    broker_link_close(STEAL(r->link));
    r->lend->changes += r->ready;
    if (r->ready)
        r->lost_us = sys.mono_us();
    r->ready = r->synced = false;
    r->dial_us = sys.mono_us() + POLL_MS * 500LL;
    list_foreach_entry(struct remote_loan, m, &r->loans, link) {
        m->decision = (struct lease_decision){0};
        m->sent = (struct lease_report){0};
    }
    remote_wake(r);
}

static void connect_to_broker(struct remote *r)
{
    static const struct broker_link_ops ops = {BROKER_REPLY_MAX, on_message, on_failed};
    struct err e = {0};
    int fd = broker_link_dial(r->path, &e);
    if (fd < 0) {
        on_failed(r, &e);
        return;
    }
    r->link = broker_link_open(r->lend->loop, fd, &ops, r);
    broker_link_send_hello(r->link);
}

static void synchronize(void *arg)
{
    struct remote *r = arg;
    bool active = false;
    r->timer = loop_timer_stop(r->timer);
    if (!r->link && sys.mono_us() >= r->dial_us)
        connect_to_broker(r);
    list_foreach_entry(struct remote_loan, m, &r->loans, link) {
        remote_loan_sync(m);
        active |=
            loan_state(m->loan) || loan_idle_devices(m->loan) || loan_status(m->loan)->unconfirmed;
    }
    if (r->ready && !r->synced) {
        r->synced = true;
        free(STEAL(r->fault));
        log_info("connected to the broker", "socket", r->path, NULL);
        broker_link_send(r->link, json_pack("{s:s}", "op", "synced"));
    }
    sync_queries(r);
    if (!r->timer && (active || !r->link || !list_empty(&r->queries)))
        r->timer = loop_timer_start(r->lend->loop, POLL_MS, 0, synchronize, r);
}

void remote_wake(struct remote *r)
{
    loop_timer_stop(r->timer);
    r->timer = loop_timer_start(r->lend->loop, 0, 0, synchronize, r);
}

/* ---- the host, as the broker has described it ---- */

static json_t *room_model(struct lend *l)
{
    struct remote *r = remote_backend(l);
    char need[NEED_TEXT_MAX];
    json_t *known = r->ready ? json_object_get(r->capacity, "room") : NULL;
    json_t *room = known ? json_copy(known) : json_object(), *waits = json_array();
    list_foreach_entry(const struct remote_loan, m, &r->loans, link) {
        if (loan_state(m->loan) && m->loan->need.devices)
            json_set_bool(room, "requests_gpu", true);
        bool queued = m->decision.serial == m->report.serial && !m->decision.limited;
        if (loan_state(m->loan) == LOAN_WAITS && queued && !m->loan->implicit &&
            json_array_size(waits) < WAITS_MAX)
            json_array_append_new(waits, json_pack("{s:s,s:s}", "kernel", m->loan->kernel, "need",
                                                   need_text(&m->loan->need, need)));
    }
    json_object_set_new(room, "waits", waits);
    json_object_set_new(room, "users", json_object());
    return room;
}

static int check_need(const struct lend *l, const struct sched_need *need, struct err *e)
{
    const struct remote *r = remote_backend(l);
    return r->checker ? sched_check(r->checker, need, e) : 0;
}

static bool devices_known(const struct lend *l)
{
    return remote_backend(l)->inventory != NULL;
}

static uint64_t inaccessible_devices(const struct lend *l)
{
    return remote_backend(l)->inaccessible;
}

static const char *why_unmanaged(const struct lend *l)
{
    const struct remote *r = remote_backend(l);
    if (r->is_pod && !r->inventory)
        return "no broker has started on this node";
    if (json_get_bool(r->inventory, "unready", 0))
        return "this node's broker finds no GPU";
    if (r->inaccessible && (uint32_t)__builtin_popcountll(r->inaccessible) == l->ndevices)
        return r->is_pod ? "this node's broker does not see this pod's GPU"
                         : "the broker does not see this server's GPU";
    return NULL;
}

static bool device_lost(const struct lend *l, size_t index)
{
    const struct remote *r = remote_backend(l);
    return ((uint64_t)json_get_int(r->capacity, "lost", 0) | r->inaccessible) >> index & 1;
}

static const char *device_name(const struct lend *l, size_t index)
{
    return json_get_str(inventory_device(remote_backend(l)->inventory, index), "name", "");
}

static uint64_t device_bytes(const struct lend *l, size_t index)
{
    const json_t *device = inventory_device(remote_backend(l)->inventory, index);
    return (uint64_t)(json_get_int(device, "memory", 0) - json_get_int(device, "reserved", 0));
}

static const json_t *memory_use(const struct lend *l, size_t index)
{
    return json_array_get(json_object_get(remote_backend(l)->capacity, "memory"), index);
}

static const char *outside_names(const struct lend *l, size_t index)
{
    return json_get_str(memory_use(l, index), "outside_names", "");
}

static uint64_t outside_bytes(const struct lend *l, size_t index)
{
    return (uint64_t)json_get_int(memory_use(l, index), "outside", 0);
}

static struct footprint footprint_elsewhere(const struct lend *l, uint64_t device)
{
    const json_t *use = memory_use(l, (size_t)__builtin_ctzll(device));
    return (struct footprint){.share = (uint32_t)json_get_int(use, "share", 0),
                              .running = (uint32_t)json_get_int(use, "running", 0),
                              .evictable = (uint64_t)json_get_int(use, "evictable", 0)};
}

static uint32_t running_share(const struct lend *l, size_t index)
{
    const json_t *shares = json_object_get(remote_backend(l)->capacity, "running");
    return (uint32_t)json_integer_value(json_array_get(shares, index));
}

static bool unreachable(const struct lend *l)
{
    const struct remote *r = remote_backend(l);
    return !r->ready && sys.mono_us() - r->lost_us > OUTAGE_US;
}

static unsigned load_elsewhere(const struct lend *l, uint64_t device)
{
    const json_t *loads = json_object_get(remote_backend(l)->capacity, "loads");
    return (unsigned)json_integer_value(json_array_get(loads, (size_t)__builtin_ctzll(device)));
}

static bool simulates(const struct lend *l)
{
    return l->conf.simulated;
}

static const char *pool_broker(const struct lend *l)
{
    const struct remote *r = remote_backend(l);
    return json_get_bool(r->inventory, "has_pool", 0) ? r->path : NULL;
}

static json_t *last_allowance(struct lend *l, const char *user)
{
    (void)user;
    return json_incref(remote_backend(l)->allowance);
}

static bool send_message(struct lend *l, json_t *message)
{
    const struct remote *r = remote_backend(l);
    if (!r->ready || !json_get_bool(r->inventory, "has_admin", 0))
        return false;
    broker_link_send(r->link, json_incref(message));
    return true;
}

/* ---- configuration ---- */

static bool reconfigure(struct lend *l, const struct lend_conf *conf)
{
    return !strcmp(remote_backend(l)->path, conf->broker ? conf->broker : "");
}

void remote_start(struct lend *l, const char *path)
{
    struct remote *r = xcalloc(1, sizeof *r);
    struct err e = {0};
    autojson json_t *inventory = NULL;
    *r = (struct remote){.lend = l, .path = xstrdup(path)};
    r->is_pod = sys.env(BROKER_TOKEN_ENV) != NULL;
    list_init(&r->loans);
    list_init(&r->queries);
    lend_replace_backend(l, &remote_ops, r);
    l->is_set = true;
    l->ndevices = l->conf.simulated = 0;
    l->conf.gpus = true; /* kernels that start before the broker does must not bypass it */
    if (inventory_read(path, &inventory, &e) < 0 || accept_inventory(r, inventory, &e) < 0)
        log_warn("the broker's devices are not known yet", "reason", e.msg, NULL);
    remote_wake(r);
}

static void destroy(struct lend *l)
{
    struct remote *r = remote_backend(l);
    assert(list_empty(&r->loans));
    list_foreach_entry(struct query, q, &r->queries, link) {
        q->done(q->arg, NULL);
        free(q);
    }
    broker_link_close(r->link);
    loop_timer_stop(r->timer);
    sched_free(r->checker);
    json_decref(r->inventory);
    json_decref(r->capacity);
    json_decref(r->allowance);
    free(r->fault);
    free(r->path);
    free(r);
}

static const struct lend_ops remote_ops = {.reconfigure = reconfigure,
                                           .destroy = destroy,
                                           .check = check_need,
                                           .ask = remote_loan_ask,
                                           .again = remote_loan_again,
                                           .end = remote_loan_end,
                                           .close = remote_loan_close,
                                           .set_preemptible = remote_loan_set_preemptible,
                                           .runs = remote_loan_changed,
                                           .left = remote_loan_changed,
                                           .finish_preemption = remote_loan_finish_preemption,
                                           .offered = remote_loan_changed,
                                           .suspension_failed = remote_loan_suspension_failed,
                                           .forget_run = remote_loan_changed,
                                           .place = remote_loan_place,
                                           .limited = remote_loan_limited,
                                           .contended = remote_loan_contended,
                                           .describe_wait = remote_loan_describe_wait,
                                           .device_name = device_name,
                                           .device_bytes = device_bytes,
                                           .outside_bytes = outside_bytes,
                                           .outside_names = outside_names,
                                           .footprint_elsewhere = footprint_elsewhere,
                                           .running_share = running_share,
                                           .unreachable = unreachable,
                                           .resize = remote_loan_resize,
                                           .shrunk = remote_loan_resize,
                                           .described = remote_loan_described,
                                           .device_id = device_id,
                                           .device_lost = device_lost,
                                           .simulates = simulates,
                                           .query = queue_query,
                                           .room = room_model,
                                           .allowance = last_allowance,
                                           .send = send_message,
                                           .stays = remote_loan_changed,
                                           .note_cell = remote_loan_note_cell,
                                           .set_processes = remote_loan_set_processes,
                                           .load_elsewhere = load_elsewhere,
                                           .devices_known = devices_known,
                                           .inaccessible = inaccessible_devices,
                                           .unmanaged = why_unmanaged,
                                           .pool_broker = pool_broker};
