/* Attaches free GPUs of the pool while cells wait, and returns them when they have been idle. */
#include "base/log.h"
#include "base/sys.h"
#include "lease/residency.h"
#include "pools/broker/pool_host_own.h"

#define RETRY_US (10 * SCHED_SECOND)

/* How many more GPUs would serve the requests that are not bound to particular ones. */
static int count_missing_gpus(const struct broker *b, bool *ret_waiting)
{
    uint64_t taken = residency_withheld_devices(b->lend), usable = ~b->pool->reserved;
    int thousandths = 0;
    list_foreach_entry(const struct lease, lease, &b->leases, link) {
        const struct loan *loan = &lease->loan;
        int unbound = (int)loan->need.devices -
                      __builtin_popcountll(loan_idle_devices(loan) | loan->required);
        taken |= lease_occupied(lease);
        if (loan_state(loan) != LOAN_WAITS || unbound <= 0 || lend_limited(b->lend, loan))
            continue;
        thousandths += unbound * (int)loan->need.share;
        usable |= ~pool_claims_of_others(b, lease->account);
    }
    *ret_waiting = thousandths > 0;
    return (thousandths + SCHED_WHOLE - 1) / SCHED_WHOLE -
           __builtin_popcountll(b->devices & usable & ~taken);
}

static void on_reply(void *arg, json_t *reply)
{
    struct pool_host *host = arg;
    const char *failure = json_get_str(reply, "text", NULL);
    if (failure && !host->scaling_failed)
        log_warn("cannot adjust the GPUs for queued cells", "reason", failure, NULL);
    host->scaling_failed = failure != NULL;
    host->scale_us = failure ? sys.mono_us() + RETRY_US : 0;
    host->is_scaling = false;
    json_decref(reply);
}

/* Takes `value`. */
static void submit_request(struct pool_host *host, const char *verb, const char *key, json_t *value)
{
    static const struct pool_caller broker = {.user = "(broker)", .is_admin = true};
    autojson json_t *request =
        json_pack("{s:s,s:s,s:o}", "verb", verb, "name", POOL_AUTOMATIC, key, value);
    host->is_scaling = true;
    pool_submit(host->pool, request, &broker, on_reply, host);
}

/* Returns the IDs of the automatic GPUs that have been idle for long enough. */
static json_t *find_idle_gpus(struct broker *b, bool cells_wait)
{
    json_t *ids = json_array();
    int64_t now_us = sys.mono_us();
    uint64_t leased = 0;
    list_foreach_entry(struct lease, lease, &b->leases, link) {
        const struct loan *loan = &lease->loan;
        leased |= loan_state(loan) >= LOAN_HAS ? loan_devices(loan) : 0;
    }
    for (struct pool_slot *s = b->pool->slot; s < b->pool->slot + b->pool->slots; s++)
        if (cells_wait || leased >> s->index & 1 || !pool_device_in(s->device, POOL_AUTOMATIC))
            s->used_us = now_us;
        else if (now_us - s->used_us >= b->pool->conf.idle_us)
            json_array_append_new(ids, json_string(s->device->id));
    return ids;
}

void pool_scaling_tick(struct broker *b)
{
    struct pool_host *host = b->pool;
    bool cells_wait;
    int missing = count_missing_gpus(b, &cells_wait), available = 0;
    autojson json_t *idle = find_idle_gpus(b, cells_wait);
    if (host->is_scaling || sys.mono_us() < host->scale_us)
        return;
    for (size_t i = 0; i < host->slots; i++) {
        available += pool_device_is_free(host->slot[i].device);
        missing -= host->slot[i].device->claim.phase == CLAIM_ATTACHING;
    }
    if (missing > 0 && available)
        submit_request(host,
                       pool_table_composition(pool_devices(host->pool), POOL_AUTOMATIC) ? "attach"
                                                                                        : "compose",
                       "gpu", json_integer(missing < available ? missing : available));
    else if (json_array_size(idle))
        submit_request(host, "detach", "devices", json_incref(idle));
}
