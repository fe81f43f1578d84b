/* Makes limits and reservations bind leases that exist already. A user's shim warns and stops cells
 * gracefully (shim/supervisor_quota.c); the broker kills only what remains well after that. */
#include <string.h>

#include "base/alloc.h"
#include "base/log.h"
#include "base/sys.h"
#include "broker/broker_own.h"
#include "lease/allowance.h"

#define KILL_AFTER_US (60 * SCHED_SECOND)
#define SAVE_WAIT_US (300 * SCHED_SECOND) /* at most, for a run that is stepping aside */
#define PAUSE_WAIT_US (2 * SCHED_SECOND)  /* for a pause to start, before a warning is sent */
#define YIELD_GRACE_S 30

struct pending_kill {
    struct list link;
    struct process process;
    int64_t deadline_us;
};

void enforcement_kill_later(struct broker *b, const struct process *process, int64_t delay_us)
{
    if (!process->pid)
        return;
    struct pending_kill *pending = xcalloc(1, sizeof *pending);
    *pending = (struct pending_kill){.process = *process, .deadline_us = sys.mono_us() + delay_us};
    list_append(&b->admin.kills, &pending->link);
}

static void kill_overdue_processes(struct broker *b)
{
    list_foreach(it, &b->admin.kills)
    {
        struct pending_kill *pending = container_of(it, struct pending_kill, link);
        if (sys.mono_us() < pending->deadline_us)
            continue;
        int error = process_kill_tree(&pending->process);
        if (error)
            log_error("cannot terminate a process; the broker needs CAP_KILL", "reason",
                      strerror(error), NULL);
        list_remove(it);
        free(pending);
    }
}

void enforcement_close(struct broker *b)
{
    list_foreach(it, &b->admin.kills)
    {
        list_remove(it);
        free(container_of(it, struct pending_kill, link));
    }
}

static void kill_holder(struct lease *lease, const char *reason)
{
    log_warn("terminating a holder that did not give up its GPU", "user", lease->account->name,
             "kernel", lease->report.kernel, "reason", reason, NULL);
    lease->account->totals.revocations++;
    for (size_t i = 0; i < COUNTOF(lease->processes); i++)
        enforcement_kill_later(lease->broker, &lease->processes[i], 0);
}

/* ---- limits ---- */

static bool must_stop(struct lease *lease)
{
    autojson json_t *allowance = lend_allowance(lease->broker->lend, lease->account->name);
    json_foreach_item(limit, json_object_get(allowance, "limits")) {
        if (json_get_int(limit, "stop_in", 1) == 0)
            return true;
    }
    return false;
}

static void enforce_limits(struct lease *lease, int64_t now_us)
{
    struct loan *loan = &lease->loan;
    struct err e = {0};
    bool exceeds = loan_state(loan) && lend_check_limits(lease->broker->lend, loan, &e) < 0;
    if (exceeds && loan_state(loan) == LOAN_WAITS && !lease->denial)
        lease_deny(lease, e.code, e.msg);
    if (!exceeds || loan_state(loan) != LOAN_HAS || !loan_devices(loan) || !must_stop(lease)) {
        lease->exhausted_us = 0;
    } else if (!lease->exhausted_us) {
        lease->exhausted_us = now_us;
    } else if (now_us - lease->exhausted_us > KILL_AFTER_US) {
        lease->exhausted_us = now_us;
        kill_holder(lease, "its quota is used up");
    }
}

/* ---- reservations ---- */

static const struct reservation *find_obstructed_reservation(struct lease *lease)
{
    const struct admin *admin = &lease->broker->admin;
    if (loan_state(&lease->loan) != LOAN_HAS || admin->draining)
        return NULL;
    for (size_t i = 0; i < admin->nreservations; i++) {
        const struct reservation *reservation = &admin->reservations[i];
        if (reservation->awaited && reservation->devices & loan_devices(&lease->loan) &&
            !access_covers(lease->account, reservation->rule.subject))
            return reservation;
    }
    return NULL;
}

static void send_demand(struct lease *lease, const char *op, const struct reservation *reservation)
{
    autofree char *reason = xasprintf("its GPU is reserved for %s", reservation->rule.subject);
    if (lease->client)
        broker_link_send(lease->client->connection,
                         json_pack("{s:s,s:s,s:s,s:i}", "op", op, "kernel", lease->report.kernel,
                                   "reason", reason, "seconds", YIELD_GRACE_S));
}

/* A pause loses nothing, so it is tried first. */
static void enforce_reservations(struct lease *lease, int64_t now_us)
{
    const struct reservation *reservation = find_obstructed_reservation(lease);
    struct displacement *d = &lease->displacement;
    if (!reservation) {
        *d = (struct displacement){0};
        return;
    }
    if (!d->since_us)
        d->since_us = now_us;
    if (!d->preempted)
        d->preempted = lend_preempt(lease->broker->lend, &lease->loan);
    int64_t elapsed_us = now_us - d->since_us;
    if (loan_status(&lease->loan)->preempting)
        return; /* revocation.c has the deadline for that */
    if (loan_status(&lease->loan)->suspending && elapsed_us < SAVE_WAIT_US)
        return;
    if (d->step == DISPLACEMENT_STARTED && elapsed_us > PAUSE_WAIT_US)
        send_demand(lease, "warn", reservation);
    else if (d->step == DISPLACEMENT_WARNED && elapsed_us > YIELD_GRACE_S * SCHED_SECOND)
        send_demand(lease, "yield", reservation);
    else if (d->step == DISPLACEMENT_DEMANDED && elapsed_us > KILL_AFTER_US)
        kill_holder(lease, "the GPU is reserved");
    else
        return;
    d->step++;
    d->since_us = now_us;
}

void enforcement_tick(struct broker *b)
{
    int64_t now_us = sys.mono_us();
    list_foreach(it, &b->leases)
    {
        enforce_limits(container_of(it, struct lease, link), now_us);
        enforce_reservations(container_of(it, struct lease, link), now_us);
    }
    kill_overdue_processes(b);
}
