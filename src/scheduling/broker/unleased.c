/* Compares NVML's process lists with the leases, and reports, charges and ends use without one. */
#include <string.h>

#include "base/alloc.h"
#include "base/log.h"
#include "base/sys.h"
#include "broker/broker_own.h"

#define REPORT_AFTER_US SCHED_SECOND /* an exiting process may outlast its lease briefly */

/* One user's processes on one device. */
struct intrusion {
    struct list link;
    struct account *account;
    size_t device;
    pid_t pid; /* the last one seen */
    int64_t first_us, last_us, charged_us;
    bool reported, kill_logged;
};

/* A granted lease is paid for, so it covers any process of its user. Idle residency is free, so it
 * covers only the holder's own. */
static bool lease_covers(const struct lease *lease, uint64_t device, const struct process *process,
                         uid_t owner)
{
    if (lease->account->uid != owner || !(lease_occupied(lease) & ~lease->vacating & device))
        return false;
    if (!(loan_idle_devices(&lease->loan) & device))
        return true;
    for (size_t i = 0; i < COUNTOF(lease->processes); i++)
        if (lease->processes[i].pid && process_descends_from(process->pid, &lease->processes[i]))
            return true;
    return false;
}

/* Unlike the user's desktop programs. The shim's descendants count before it has reported them. */
static bool is_tenant(void *arg, int64_t pid)
{
    struct broker *b = arg;
    list_foreach_entry(const struct lease, lease, &b->leases, link) {
        for (size_t i = 0; i < COUNTOF(lease->processes); i++)
            if (lease->processes[i].pid == pid)
                return true;
    }
    list_foreach_entry(const struct lease, lease, &b->leases, link) {
        if (lease_occupied(lease) && process_descends_from((pid_t)pid, &lease->owner))
            return true;
    }
    return !b->serving;
}

static bool is_leased(void *arg, size_t device, int64_t pid)
{
    struct broker *b = arg;
    struct process process = process_identify((pid_t)pid);
    uid_t owner = peer_owner(b, &process);
    list_foreach(it, &b->leases)
    {
        if (process.pid &&
            lease_covers(container_of(it, struct lease, link), 1ULL << device, &process, owner))
            return true;
    }
    return !b->serving; /* a withheld device could not be restored to its holder */
}

static struct intrusion *find_or_create_intrusion(struct broker *b, uid_t uid, size_t device)
{
    list_foreach_entry(struct intrusion, known, &b->intrusions, link) {
        if (known->account->uid == uid && known->device == device)
            return known;
    }
    struct intrusion *intrusion = xcalloc(1, sizeof *intrusion);
    intrusion->account = account_get(b, uid);
    intrusion->device = device;
    intrusion->first_us = intrusion->charged_us = sys.mono_us();
    list_append(&b->intrusions, &intrusion->link);
    return intrusion;
}

static void on_foreign_process(void *arg, size_t device, int64_t pid)
{
    struct broker *b = arg;
    struct process process = process_identify((pid_t)pid);
    if (!process.pid)
        return;
    struct intrusion *intrusion = find_or_create_intrusion(b, peer_owner(b, &process), device);
    intrusion->pid = process.pid;
    intrusion->last_us = sys.mono_us();
    int64_t age_us = intrusion->last_us - intrusion->first_us;
    autofree char *where = xasprintf("pid %d on GPU %zu", (int)pid, device);
    if (age_us >= REPORT_AFTER_US && !intrusion->reported) {
        intrusion->reported = true;
        log_warn("GPU use without a lease", "user", intrusion->account->name, "process", where,
                 NULL);
    }
    if (!b->conf.unleased_timeout_us || age_us < b->conf.unleased_timeout_us)
        return;
    int error = process_kill_tree(&process);
    if (!intrusion->kill_logged)
        log_warn("terminating a process without a lease", "user", intrusion->account->name,
                 "process", where, "result", strerror(error), NULL);
    intrusion->kill_logged = true;
}

const struct device_audit unleased_audit = {is_leased, on_foreign_process, is_tenant};

void unleased_settle(struct broker *b, int64_t poll_us)
{
    list_foreach(it, &b->intrusions)
    {
        struct intrusion *intrusion = container_of(it, struct intrusion, link);
        bool ended = intrusion->last_us < poll_us;
        int64_t unpaid_us = intrusion->last_us - intrusion->charged_us;
        if (intrusion->reported && (ended || unpaid_us > CHARGE_INTERVAL_US)) {
            account_charge(b, intrusion->account, NULL, unpaid_us);
            intrusion->charged_us = intrusion->last_us;
        }
        if (ended) {
            list_remove(it);
            free(intrusion);
        }
    }
}

json_t *unleased_model(struct broker *b)
{
    json_t *rows = json_array();
    list_foreach_entry(const struct intrusion, intrusion, &b->intrusions, link) {
        if (intrusion->reported)
            json_array_append_new(
                rows, json_pack("{s:s,s:i,s:i,s:f}", "user", intrusion->account->name, "device",
                                (int)intrusion->device, "pid", (int)intrusion->pid, "seconds",
                                (double)(intrusion->last_us - intrusion->first_us) / 1e6));
    }
    return rows;
}
