/* What the broker tells clients about the host: its inventory, free capacity and queue. */
#include <string.h>
#include <unistd.h>

#include "base/log.h"
#include "broker/broker_own.h"
#include "device/inventory.h"
#include "lease/allowance.h"
#include "lease/hotplug.h"
#include "lease/residency.h"
#include "lease/timeline.h"

#define BARRED_LOAD 1000 /* keeps new kernels off the GPUs that their user cannot get */

static bool lacks_gpus(const struct broker *b)
{
    return lend_gpus(b->lend) && !b->devices && !b->pool_ops;
}

/* A broker for pods runs only on nodes with GPUs. Any other may be there to share cores. */
static void describe_readiness(const struct broker *b, json_t *model)
{
    if (lacks_gpus(b) && b->identities)
        json_set_bool(model, "unready", true);
}

/* A slow driver may add devices after the broker has started. */
int status_update_inventory(struct broker *b, struct err *e)
{
    uint64_t devices = residency_responding_devices(b->lend);
    devices |= residency_lost_devices(b->lend);
    if (b->inventory && devices == b->devices)
        return 0;
    b->devices = devices;
    if (lacks_gpus(b))
        log_warn("no GPU was found; waiting for NVIDIA's driver", NULL);
    json_decref(b->inventory);
    b->inventory = lend_model(b->lend);
    json_object_del(b->inventory, "loans");
    json_object_del(b->inventory, "tenants");
    json_object_update_new(b->inventory, json_pack("{s:s,s:s,s:b,s:b,s:I}", "op", "inventory",
                                                   "data", b->data, "gpus", lend_gpus(b->lend),
                                                   "simulated", lend_simulates(b->lend), "hold_us",
                                                   (json_int_t)lend_hold_most(b->lend)));
    json_set_bool(b->inventory, "has_admin", true);
    describe_readiness(b, b->inventory);
    if (b->site)
        json_set_str(b->inventory, "site_host", site_host_name(b->site));
    if (b->pool_ops)
        json_set_bool(b->inventory, "has_pool", true);
    list_foreach_entry(struct broker_client, client, &b->clients, link) {
        if (!client->hello_deadline_us)
            broker_link_send(client->connection, json_incref(b->inventory));
    }
    return inventory_write(b->conf.socket, b->inventory, e);
}

static json_t *loads_of_others(struct broker_client *client)
{
    json_t *loads = json_array();
    uint64_t barred = access_barred_devices(client->broker, client->account);
    for (uint64_t rest = client->broker->devices; rest; rest &= rest - 1) {
        unsigned load = barred & rest & -rest ? BARRED_LOAD : 0;
        list_foreach_entry(const struct lease, lease, &client->broker->leases, link) {
            if (lease->client != client)
                load += residency_load(&lease->loan, (uint64_t)lease->report.home, rest & -rest);
        }
        json_array_append_new(loads, json_integer(load));
    }
    return loads;
}

static json_t *memory_of_others(struct broker_client *client)
{
    struct broker *b = client->broker;
    json_t *rows = json_array();
    for (uint64_t rest = b->devices; rest; rest &= rest - 1) {
        uint64_t device = rest & -rest;
        uint64_t outside = residency_capacity(b->lend, device) - residency_usable(b->lend, device);
        struct footprint sum = {0};
        list_foreach_entry(const struct lease, lease, &b->leases, link) {
            if (lease->client != client)
                residency_add_footprint(&sum, &lease->loan, device);
        }
        json_array_append_new(rows,
                              json_pack("{s:I,s:s,s:i,s:i,s:I}", "outside", (json_int_t)outside,
                                        "outside_names", residency_outside_names(b->lend, device),
                                        "share", (int)sum.share, "running", (int)sum.running,
                                        "evictable", (json_int_t)sum.evictable));
    }
    return rows;
}

static json_t *running_shares(const struct broker *b)
{
    json_t *shares = json_array();
    for (uint64_t rest = b->devices; rest; rest &= rest - 1)
        json_array_append_new(shares, json_integer(residency_running_share(b->lend, rest & -rest)));
    return shares;
}

void status_send_capacity(struct broker *b, struct broker_client *only)
{
    autojson json_t *room = lend_room(b->lend);
    autojson json_t *running = running_shares(b);
    json_object_del(room, "waits");
    json_object_del(room, "users");
    if (b->admin.draining)
        json_object_update_new(room, json_pack("{s:i,s:b}", "devices", 0, "draining", 1));
    list_foreach_entry(struct broker_client, client, &b->clients, link) {
        if ((only && client != only) || client->hello_deadline_us ||
            broker_link_congested(client->connection))
            continue;
        autojson json_t *previous = client->capacity;
        client->capacity = json_pack("{s:s,s:I,s:I,s:o,s:O}", "op", "capacity", "withheld",
                                     (json_int_t)residency_withheld_devices(b->lend), "lost",
                                     (json_int_t)residency_lost_devices(b->lend), "loads",
                                     loads_of_others(client), "room", room);
        json_object_set(client->capacity, "running", running);
        json_object_set_new(client->capacity, "memory", memory_of_others(client));
        /* Processes avoid and leave a GPU of another user as they do one that is detached. */
        uint64_t leaving = hotplug_leaving_devices(b->lend);
        if (b->pool_ops)
            leaving |= b->pool_ops->reserved_for_others(b, client->account);
        if (leaving)
            json_set_int(client->capacity, "leaving", (json_int_t)leaving);
        if (!json_equal(previous, client->capacity))
            broker_link_send(client->connection, json_incref(client->capacity));
    }
}

static void hide_kernels_of_others(json_t *rows, const struct account *viewer)
{
    if (viewer->uid == 0 || viewer->uid == geteuid())
        return;
    json_foreach_item(row, rows) {
        if (strcmp(json_get_str(row, "user", ""), viewer->name) != 0)
            json_set_str(row, "kernel", "");
    }
}

/* Leaves out the slots without a GPU. The others keep their number as `index`. */
static void describe_pool(const struct broker *b, json_t *model)
{
    json_t *devices = json_object_get(model, "devices");
    for (size_t i = json_array_size(devices); i-- > 0;) {
        json_t *device = json_array_get(devices, i);
        json_set_int(device, "index", (json_int_t)i);
        json_set_bool(device, "leaving", hotplug_leaving_devices(b->lend) >> i & 1);
        if (json_get_bool(device, "detached", 0))
            json_array_remove(devices, i);
    }
    json_object_set_new(model, "pool", b->pool_ops->report(b));
}

json_t *status_model(struct broker_client *client, bool history)
{
    struct broker *b = client->broker;
    json_t *model = lend_model(b->lend);
    describe_readiness(b, model);
    json_object_set_new(model, "unleased", unleased_model(b));
    json_object_set_new(model, "allowance", lend_allowance(b->lend, client->account->name));
    json_set_bool(model, "administrator", client->account->is_administrator);
    if (b->site)
        json_object_set_new(model, "site", site_model(b->site));
    if (b->pool_ops)
        describe_pool(b, model);
    if (history)
        json_object_set_new(model, "history", timeline_model(b->lend));
    if (b->ledger_fault.code)
        json_set_str(model, "fault", b->ledger_fault.msg);
    hide_kernels_of_others(json_object_get(model, "loans"), client->account);
    hide_kernels_of_others(json_object_get(model, "tenants"), client->account);
    hide_kernels_of_others(json_object_get(model, "history"), client->account);
    return model;
}
