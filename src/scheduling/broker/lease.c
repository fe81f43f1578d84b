/* A lease's life cycle: applies its client's reports to the scheduler, and frees its resources. */
#include <assert.h>
#include <string.h>
#include <sys/param.h>

#include "base/alloc.h"
#include "base/log.h"
#include "base/sys.h"
#include "broker/broker_own.h"
#include "lease/residency.h"
#include "lease/suspension.h"

#define LEASES_PER_USER 256
#define ANSWER_MARGIN_US (30 * SCHED_SECOND) /* beyond the shim's own deadline for a suspension */

static void on_loan_event(void *arg, enum loan_event event)
{
    struct lease *lease = arg;
    struct loan *loan = &lease->loan;
    if (loan_status(loan)->preempting && !lease->decision.pause)
        lease->decision.pause = sys.mono_us();
    if (loan_status(loan)->suspending && !lease->decision.suspend)
        lease->decision.suspend = sys.mono_us();
    /* Only a shim that does not meter its processes needs this. */
    bool must_release = loan_status(loan)->preempting || loan_status(loan)->wanted_us;
    if (event == LOAN_WANTED && must_release && !lease->report.bytes)
        lease->decision.used_bytes =
            (int64_t)residency_used_bytes(lease->broker->lend, lease_occupied(lease));
    publish_soon(lease->broker);
}

struct lease *lease_new(struct broker *b, const struct process *owner, const char *kernel,
                        size_t slot)
{
    assert(lease_name_valid(kernel) && !b->slot_used[slot]);
    struct lease *lease = xcalloc(1, sizeof *lease);
    lease->broker = b;
    lease->owner = *owner;
    lease->account = account_get(b, owner->uid);
    lease->account->leases++;
    lease->slot = slot;
    b->slot_used[slot] = true;
    memcpy(lease->report.kernel, kernel, strlen(kernel) + 1);
    lease->loan = (struct loan){.kernel = lease->report.kernel,
                                .user = lease->account->name,
                                .proxy = true,
                                .tell = on_loan_event,
                                .arg = lease};
    list_append(&b->leases, &lease->link);
    return lease;
}

/* ---- giving up resources ---- */

/* Any process that remains on `devices` is foreign from now on, and its memory is not granted. */
static void audit_vacated(struct lease *lease, uint64_t devices)
{
    lease->vacating = devices;
    if (devices)
        lend_poll_devices(lease->broker->lend);
    lease->vacating = 0;
}

/* Times come from the broker's clock. The client only says which part of them a cell ran, and how
 * long it was delayed outside the queue, for which nobody is charged. */
static void log_usage(struct lease *lease, const struct loan_usage *ended)
{
    const struct lease_report *r = &lease->report;
    bool described = r->cell_serial == lease->decision.serial;
    int64_t run_us =
        described && !ended->implicit && r->run_us < ended->held_us ? r->run_us : ended->held_us;
    lease->account->totals.leases++;
    struct usage_entry entry = loan_usage_entry(&lease->loan, ended);
    entry.run = (double)run_us / 1e6;
    entry.count = described ? r->cell : 0;
    account_log_usage(lease->broker, lease->account, entry);
}

/* `left`: the devices on which its processes stay. */
static void end_request(struct lease *lease, uint64_t left)
{
    struct loan *loan = &lease->loan;
    if (!loan_state(loan))
        return;
    bool resident = left & loan_devices(loan);
    lend_set_resident(loan, resident);
    audit_vacated(lease, loan_state(loan) == LOAN_HAS && !resident ? loan_devices(loan) : 0);
    lend_end(lease->broker->lend, loan);
    lease->decision.pause = lease->decision.suspend = 0;
    struct loan_usage usage = loan_usage(loan);
    if (usage.granted_us)
        log_usage(lease, &usage);
    else
        running_usage_log_wait(lease);
}

void lease_settle(struct lease *lease)
{
    account_charge(lease->broker, lease->account, lease->report.kernel, lease->unpaid_us);
    lease->unpaid_us = 0;
}

static void release_idle_devices(struct lease *lease)
{
    audit_vacated(lease, loan_idle_devices(&lease->loan));
    lend_left(lease->broker->lend, &lease->loan);
    lease_settle(lease);
}

void lease_vacate(struct lease *lease)
{
    end_request(lease, 0);
    release_idle_devices(lease);
    publish_soon(lease->broker);
}

void lease_detach(struct lease *lease)
{
    lease->client = NULL;
    suspension_offer(lease->broker->lend, &lease->loan, NULL);
    if (loan_state(&lease->loan) != LOAN_HAS) /* it asks again if it reconnects */
        end_request(lease, 0);
    if (!loan_state(&lease->loan) && !loan_idle_devices(&lease->loan))
        lease_close(lease);
}

void lease_deny(struct lease *lease, int code, const char *why)
{
    assert(loan_state(&lease->loan) && loan_state(&lease->loan) != LOAN_HAS && !lease->denial);
    end_request(lease, 0);
    lease->decision.denied = -code;
    lease->denial = xstrdup(why);
}

void lease_free(struct lease *lease)
{
    lease_settle(lease);
    lend_close(lease->broker->lend, &lease->loan);
    lease->broker->slot_used[lease->slot] = false;
    lease->account->leases--;
    list_remove(&lease->link);
    free(lease->loan.blocked);
    free(lease->denial);
    free(lease->sent_text);
    free(lease);
}

void lease_close(struct lease *lease)
{
    struct err e = {0};
    lease_vacate(lease);
    if (lease_record(lease, false, &e) < 0)
        log_warn("cannot erase a finished lease", "reason", e.msg, NULL);
    lease->broker->homes_changed |= lease->report.home != 0;
    lease_free(lease);
}

/* ---- suspensions ---- */

static void fail_suspension(struct lease *lease)
{
    lease->decision.suspend = 0;
    suspension_failed(lease->broker->lend, &lease->loan);
}

void lease_check_suspension(struct lease *lease)
{
    int64_t asked_us = lease->decision.suspend;
    int64_t timeout_us = suspension_timeout_us(&lease->loan) + ANSWER_MARGIN_US;
    if (!asked_us || sys.mono_us() - asked_us < timeout_us)
        return;
    log_warn("a run did not step aside in time, and keeps its lease", "user", lease->account->name,
             "kernel", lease->report.kernel, NULL);
    fail_suspension(lease);
}

static void apply_offer(struct lease *lease)
{
    const struct lease_report *r = &lease->report;
    struct lend *lend = lease->broker->lend;
    struct sched_suspension cost = {.save_us = r->save_us, .restart_us = r->restart_us};
    suspension_offer(lend, &lease->loan, r->offered ? &cost : NULL);
    if (!r->suspended && loan_status(&lease->loan)->returning)
        suspension_forget(lend, &lease->loan);
    if (lease->decision.suspend && r->declined == lease->decision.suspend)
        fail_suspension(lease);
}

/* ---- reports ---- */

static void submit_request(struct lease *lease)
{
    const struct lease_report *r = &lease->report;
    struct loan *loan = &lease->loan;
    struct err e = {0};
    loan->need = (struct sched_need){.devices = (uint32_t)r->gpus,
                                     .share = r->gpus ? (uint32_t)r->share : SCHED_WHOLE,
                                     .cores = (uint32_t)r->cores,
                                     .memory = (uint32_t)r->memory};
    loan->share = residency_is_shared(lease->broker->lend) ? (uint32_t)r->reserve : 0;
    loan->required = r->gpus ? (uint64_t)r->required : 0;
    loan->implicit = r->implicit;
    int rc =
        loan->required & ~lease->broker->devices || __builtin_popcountll(loan->required) > r->gpus
            ? err_set(&e, ERR_INVALID,
                      "the request names GPUs that it cannot get; restart the kernel")
            : lend_ask(lease->broker->lend, loan, &e);
    if (rc < 0) {
        lease->decision.denied = -rc;
        lease->denial = xstrdup(e.msg);
    }
}

static void identify_processes(struct lease *lease, const struct lease_report *report)
{
    pid_t pids[COUNTOF(lease->processes)] = {0};
    struct process found[COUNTOF(pids)];
    bool is_needed = false;
    for (size_t i = 0; i < COUNTOF(pids); i++) {
        pid_t pid = i < LEASE_PROCESSES_MAX ? report->pids[i] : (pid_t)report->pid;
        if (pid && pid == lease->reported_pids[i] && lease->processes[i].pid)
            continue;
        lease->processes[i] = (struct process){0};
        lease->reported_pids[i] = pids[i] = pid;
        is_needed |= pid != 0;
    }
    if (!is_needed)
        return;
    peer_find_processes(lease->client, pids, COUNTOF(pids), found);
    for (size_t i = 0; i < COUNTOF(pids); i++)
        if (found[i].pid)
            lease->processes[i] = found[i];
}

static void describe_tenant(struct lease *lease)
{
    const struct lease_report *r = &lease->report;
    bool shared = residency_is_shared(lease->broker->lend);
    struct loan_tenant tenant = {
        .traits = {.elastic = r->elastic && shared,
                   .trimmable = r->trimmable,
                   .eviction = r->costly ? SCHED_EVICTION_COSTLY : SCHED_EVICTION_CHEAP,
                   .movable = (uint64_t)r->movable & lease->broker->devices,
                   .prefetches = (uint64_t)r->prefetches,
                   .residue = shared ? (uint32_t)r->residue : 0,
                   .unmovable = (uint32_t)MAX(r->unmovable, r->residue),
                   .context = (uint32_t)r->context,
                   .exit = (enum sched_exit)r->exit,
                   .offload_us = r->offload_us,
                   .handover_us = r->handover_us},
        .can_checkpoint = !r->costly && !r->residue,
        .is_offloaded = shared && r->offloaded,
        /* An older shim offloads all that it can. */
        .kept_share = (uint32_t)(r->kept_share ? r->kept_share : r->residue),
        .home = (uint64_t)r->home & lease->broker->devices,
        .restore_us = r->restore_us,
        .allocated = (uint64_t)r->allocated,
        .offloaded_bytes = (uint64_t)r->offloaded_bytes,
        .bytes = (uint64_t)r->bytes};
    lease->loan.never_stopped = r->never_stopped;
    residency_describe(lease->broker->lend, &lease->loan, &tenant);
}

static void apply_resize(struct lease *lease)
{
    const struct lease_report *r = &lease->report;
    struct lend *lend = lease->broker->lend;
    struct loan *loan = &lease->loan;
    bool is_new = r->resizes != lease->decision.resizes;
    lease->decision.resizes = r->resizes;
    if (!residency_is_shared(lend))
        return;
    /* Such a client may not have heard of its larger share yet. It shrinks that share itself. */
    lease->has_prefetched |= r->prefetches != 0;
    if (r->left_share && (is_new || !lease->has_prefetched))
        residency_shrink_idle(lend, loan, (uint32_t)r->left_share);
    if (is_new && r->reserve && r->state == LOAN_HAS && loan_state(loan) == LOAN_HAS &&
        loan->need.devices == 1)
        residency_resize(lend, loan, (uint32_t)r->reserve);
}

static void update_granted(struct lease *lease, bool renewed)
{
    const struct lease_report *r = &lease->report;
    struct lend *lend = lease->broker->lend;
    struct loan *loan = &lease->loan;
    pid_t pid = lease->processes[LEASE_PROCESSES_MAX].pid;
    if (renewed) {
        struct loan_usage ended = lend_again(lend, loan);
        log_usage(lease, &ended);
    }
    if (pid != loan_pid(loan))
        lend_runs(lend, loan, pid);
    if (lease->decision.pause && r->paused == lease->decision.pause) {
        assert(loan_status(loan)->preempting);
        lease->decision.pause = 0;
        bool has_left = r->state == LOAN_STOPPED && !loan->tenant.is_offloaded;
        audit_vacated(lease, has_left ? loan_devices(loan) : 0);
        lend_answer_pause(lend, loan, r->state == LOAN_STOPPED);
    }
}

/* A report of LOAN_HAS or `left` never creates a reservation: the client may have invented it. */
static void apply_report(struct lease *lease, const struct lease_report *r)
{
    struct loan *loan = &lease->loan;
    bool renewed = r->renewals != lease->report.renewals;
    /* If a process has ended because its GPU was lost, its replacement must choose another. */
    if (lease->report.home & ~r->home)
        lend_poll_devices(lease->broker->lend);
    lease->broker->homes_changed |= r->home != lease->report.home;
    lease->report = *r;
    identify_processes(lease, r);
    if (r->serial != lease->decision.serial || r->state == LOAN_NONE) {
        if (r->suspended && r->suspended == lease->decision.serial)
            suspension_done(lease->broker->lend, loan);
        end_request(lease, (uint64_t)r->left);
        lease->decision.serial = r->serial;
        lease->decision.denied = 0;
        free(STEAL(lease->denial));
    }
    if (!r->left)
        release_idle_devices(lease);
    if (!r->left && r->state != LOAN_HAS && !lease_occupied(lease))
        lease->decision.revoked = lease->decision.deadline_us = lease->blocked_us = 0;
    /* Before the resize, which may be refused if a cell seems unable to pause, as after recovery.
     */
    if (loan_status(loan)->since_us)
        residency_set_preemptible(lease->broker->lend, loan,
                                  r->preemptible && r->state == LOAN_HAS);
    apply_resize(lease);
    describe_tenant(lease);
    apply_offer(lease);
    if (r->refused && r->refused == loan_status(loan)->wanted_us)
        lend_stays(lease->broker->lend, loan);
    loan->rests = r->rests;
    loan->lapsed = r->lapsed;
    loan->hold_until_us = r->hold_until_us;
    if (loan_status(loan)->since_us)
        update_granted(lease, renewed);
    else if (!loan_state(loan) && !lease->denial &&
             (r->state == LOAN_WAITS || r->state == LOAN_STOPPED))
        submit_request(lease);
    loan->delayed_us = r->delayed_us; /* last, because an ended request is logged with its own */
}

static struct lease *find_or_create_lease(struct broker_client *client, const char *kernel)
{
    struct broker *b = client->broker;
    list_foreach_entry(struct lease, lease, &b->leases, link) {
        if (!memcmp(&lease->owner, &client->process, sizeof lease->owner) &&
            !strcmp(lease->report.kernel, kernel))
            return lease;
    }
    const bool *slot = memchr(b->slot_used, false, sizeof b->slot_used);
    if (!slot || client->account->leases >= LEASES_PER_USER)
        return NULL;
    return lease_new(b, &client->process, kernel, (size_t)(slot - b->slot_used));
}

int lease_receive_report(struct broker_client *client, const json_t *message, struct err *e)
{
    struct lease_report report;
    int rc = lease_report_decode(message, &report, e);
    if (rc < 0)
        return rc;
    struct lease *lease = find_or_create_lease(client, report.kernel);
    if (!lease) {
        decision_send_refusal(client, &report, ERR_LIMIT,
                              "too many kernels use the broker; stop some of yours");
        return 0;
    }
    if (lease->client != client)
        lease->sent = (struct lease_decision){.serial = -1};
    lease->client = client;
    apply_report(lease, &report);
    if (report.closed)
        lease_close(lease);
    publish_now(client->broker);
    return 0;
}
