/* A shim's half of a loan that the broker schedules. */
#include <assert.h>
#include <string.h>
#include <sys/param.h>

#include "base/alloc.h"
#include "base/sys.h"
#include "lease/remote.h"
#include "proc/kproc.h"

#define ANSWER_TIMEOUT_US (3 * SCHED_SECOND) /* afterwards the broker counts as stalled */

static struct remote_loan *record_of(const struct loan *loan)
{
    assert(loan->record);
    return loan->record;
}

static struct remote_loan *open_record(struct remote *r, struct loan *loan)
{
    if (loan->record)
        return loan->record;
    struct remote_loan *m = xcalloc(1, sizeof *m);
    *m = (struct remote_loan){.remote = r, .loan = loan, .report.serial = ++r->serial};
    snprintf(m->report.kernel, sizeof m->report.kernel, "%s", loan->kernel);
    list_append(&r->loans, &m->link);
    loan->record = m;
    r->lend->nopen++;
    return m;
}

static void describe_suspension(const struct loan_status *s, struct lease_report *report)
{
    report->offered = s->has_offer;
    report->save_us = s->offer.save_us;
    report->restart_us = s->offer.restart_us;
    if (!s->returning)
        report->suspended = 0;
    if (s->suspending) /* a restarted broker does not know that, and must not ask for a pause */
        report->preemptible = false;
}

static void send_report(struct remote_loan *m)
{
    const struct loan *loan = m->loan;
    struct lease_report report = m->report;
    report.state = loan_state(loan);
    report.left = (int64_t)loan_idle_devices(loan);
    report.left_share = report.left ? loan_status(loan)->left_share : 0;
    report.home = (int64_t)loan->tenant.home;
    report.offloaded_bytes = (int64_t)loan->tenant.offloaded_bytes;
    report.allocated = (int64_t)loan->tenant.allocated;
    report.bytes = (int64_t)loan->tenant.bytes;
    report.elastic = loan->tenant.traits.elastic;
    report.trimmable = loan->tenant.traits.trimmable;
    report.costly = loan->tenant.traits.eviction != SCHED_EVICTION_CHEAP;
    report.movable = (int64_t)loan->tenant.traits.movable;
    report.prefetches = (int64_t)loan->tenant.traits.prefetches;
    report.residue = loan->tenant.traits.residue;
    report.offloaded = loan->tenant.is_offloaded;
    report.unmovable = loan->tenant.traits.unmovable;
    report.offload_us = loan->tenant.traits.offload_us;
    report.kept_share = loan->tenant.is_offloaded ? loan->tenant.kept_share : 0;
    report.context = loan->tenant.traits.context;
    report.exit = loan->tenant.traits.exit;
    report.restore_us = loan->tenant.restore_us;
    report.handover_us = loan->tenant.traits.handover_us;
    describe_suspension(loan_status(loan), &report);
    report.never_stopped = loan->never_stopped;
    report.delayed_us = MIN(loan->delayed_us, LEASE_DELAY_MAX_US);
    report.lapsed = loan->lapsed;
    report.blocked = loan->blocked != NULL;
    report.refused = loan_status(loan)->refuses ? loan_status(loan)->wanted_us : 0;
    if (loan_idle_devices(loan) && !report.pids[0])
        report.pids[0] = (int32_t)loan_status(loan)->left_pid;
    if (loan_state(loan)) {
        report.gpus = loan->need.devices;
        report.share = loan->need.share;
        report.reserve = loan->share;
        report.cores = loan->need.cores;
        report.memory = loan->need.memory;
        report.required =
            (int64_t)(loan_state(loan) == LOAN_STOPPED ? loan_devices(loan) : loan->required);
        report.implicit = loan->implicit;
        report.rests = loan->rests;
        report.hold_until_us = loan->hold_until_us;
        report.pid = loan_pid(loan);
    }
    if (!m->remote->ready || !memcmp(&report, &m->sent, sizeof report))
        return;
    m->sent = report;
    broker_link_send(m->remote->link, lease_report_encode(&report));
}

static void state_changed(struct remote *r)
{
    r->lend->changes++;
    remote_wake(r);
}

int remote_loan_ask(struct lend *l, struct loan *loan, struct err *e)
{
    (void)e; /* a denial arrives as an event */
    struct remote *r = remote_backend(l);
    struct remote_loan *m = open_record(r, loan);
    loan_request(loan, sys.mono_us());
    m->report.serial = ++r->serial;
    state_changed(r);
    return 0;
}

struct loan_usage remote_loan_again(struct lend *l, struct loan *loan)
{
    (void)l;
    record_of(loan)->report.renewals++;
    return loan_renew(loan);
}

void remote_loan_end(struct lend *l, struct loan *loan, bool stays, int64_t pid)
{
    struct remote_loan *m = record_of(loan);
    if (loan_status(loan)->stepped_aside)
        m->report.suspended = m->report.serial;
    if (stays) {
        loan_stay(loan, pid);
        loan_set_unconfirmed(loan, m->decision.contended);
        m->ended_us = sys.mono_us();
    }
    loan_end(loan);
    m->report.serial = ++m->remote->serial;
    state_changed(remote_backend(l));
}

void remote_loan_close(struct lend *l, struct loan *loan)
{
    struct remote_loan *m = STEAL(loan->record);
    loan_vacate(loan);
    m->report.closed = 1;
    send_report(m);
    l->nopen--;
    list_remove(&m->link);
    json_decref(m->message);
    free(m);
}

void remote_loan_changed(struct lend *l, struct loan *loan)
{
    if (loan->record)
        remote_wake(remote_backend(l));
}

void remote_loan_note_cell(struct lend *l, struct loan *loan, int64_t cell, int64_t run_us)
{
    struct remote_loan *m = loan->record;
    if (!m)
        return;
    m->report.cell_serial = m->granted_serial;
    m->report.cell = cell;
    m->report.run_us = run_us;
    remote_wake(remote_backend(l));
}

void remote_loan_described(struct lend *l, struct loan *loan)
{
    if (loan->record || loan->tenant.home)
        remote_wake(open_record(remote_backend(l), loan)->remote);
}

void remote_loan_set_processes(struct lend *l, struct loan *loan, const int32_t *pids)
{
    (void)l;
    if (loan->record)
        memcpy(record_of(loan)->report.pids, pids, sizeof record_of(loan)->report.pids);
}

void remote_loan_resize(struct lend *l, struct loan *loan)
{
    record_of(loan)->report.resizes++;
    loan_set_resizing(loan, true);
    state_changed(remote_backend(l));
}

void remote_loan_set_preemptible(struct lend *l, struct loan *loan, bool preemptible)
{
    (void)l;
    if (loan->record)
        record_of(loan)->report.preemptible = preemptible;
}

static void answer_pause(struct remote_loan *m, bool paused)
{
    m->report.paused = m->pausing;
    remote_wake(m->remote);
    if (!paused)
        return;
    loan_pause(m->loan);
    state_changed(m->remote);
    m->loan->tell(m->loan->arg, LOAN_PAUSED);
}

void remote_loan_finish_preemption(struct lend *l, struct loan *loan)
{
    (void)l;
    answer_pause(record_of(loan), loan_can_be_paused_now(loan));
}

void remote_loan_suspension_failed(struct lend *l, struct loan *loan)
{
    record_of(loan)->report.declined = record_of(loan)->suspending;
    remote_wake(remote_backend(l));
}

/* ---- decisions ---- */

/* Any callback may end or replace the request, which makes the decision obsolete. */
static bool is_current(const struct remote_loan *m)
{
    return m->decision.serial == m->report.serial;
}

/* Returns whether the owner must be notified. A broker that does not share sends none of this. */
static bool apply_share(struct remote_loan *m)
{
    struct loan *loan = m->loan;
    const struct lease_decision *d = &m->decision;
    const struct loan_status *s = loan_status(loan);
    bool answered = d->resizes == m->report.resizes, was_resizing = s->resizing;
    bool changed = s->crowded != d->crowded || s->bytes_limit != (uint64_t)d->bytes_limit;
    if (answered) /* otherwise the broker has yet to apply a smaller share */
        changed |= loan_grow_idle(loan, (uint32_t)d->left_share);
    loan_set_least_share(loan, (uint32_t)d->least_share);
    loan_set_crowded(loan, d->crowded);
    loan_set_limits(loan, (uint32_t)d->share_limit, (uint64_t)d->bytes_limit);
    if (s->state == LOAN_HAS && d->granted && d->charge && d->charge != s->charge)
        loan_set_charge(loan, (uint32_t)d->charge);
    if (answered && s->state == LOAN_HAS && d->granted && d->share)
        loan_set_share(loan, (uint32_t)d->share, d->resizing);
    else if (answered && (s->state != LOAN_HAS || !loan_devices(loan)))
        loan_set_resizing(loan, false);
    return changed || was_resizing != s->resizing;
}

static void apply_grant(struct remote_loan *m)
{
    struct loan *loan = m->loan;
    const json_t *cores = json_object_get(m->message, "cores");
    enum loan_event event = loan_state(loan) == LOAN_STOPPED ? LOAN_RESUMED : LOAN_GRANTED;
    uint32_t count = (uint32_t)json_array_size(cores),
             *numbers = xcalloc(count + 1, sizeof *numbers);
    for (uint32_t i = 0; i < count; i++)
        numbers[i] = (uint32_t)json_integer_value(json_array_get(cores, i));
    loan_grant(loan, (uint64_t)m->decision.devices);
    loan_set_cores(loan, numbers, count);
    apply_share(m);
    /* A broker that crashed during a pause resumes the cell with the share that it had before. */
    if (loan->need.devices == 1 && loan_status(loan)->share < loan->share)
        remote_loan_resize(m->remote->lend, loan);
    loan_start(loan, sys.mono_us());
    state_changed(m->remote);
    m->granted_serial = m->report.serial;
    loan->tell(loan->arg, event);
}

static void apply_answer(struct remote_loan *m)
{
    struct loan *loan = m->loan;
    const struct lease_decision *d = &m->decision;
    if (loan_state(loan) != LOAN_WAITS && loan_state(loan) != LOAN_STOPPED)
        return;
    if (d->denied) {
        struct err denial;
        err_set(&denial, (int)-d->denied, "%s", json_get_str(m->message, "text", ""));
        remote_loan_end(m->remote->lend, loan, false, 0);
        loan_deny(loan, &denial);
    } else if (d->granted && (!d->pause || d->pause != m->report.paused)) {
        apply_grant(m);
    }
}

static void apply_pause(struct remote_loan *m)
{
    struct loan *loan = m->loan;
    if (loan_state(loan) != LOAN_HAS || !m->decision.pause || m->decision.pause == m->report.paused)
        return;
    if (loan->never_stopped && !loan_devices(loan))
        return; /* an older broker does not know that, and waits for the lease's end */
    m->pausing = m->decision.pause;
    if (loan_status(loan)->preempting)
        return;
    if (loan_status(loan)->suspending) {
        /* The broker has restarted, or given up on the suspension. It revokes a GPU whose pause is
         * not answered. A pause of cores can wait, and would only be repeated if it were refused.
         */
        if (lend_gpus(m->remote->lend) && loan_devices(loan))
            answer_pause(m, false);
    } else if (!loan_can_be_paused_now(loan)) {
        loan_begin_preemption(loan);
        loan->tell(loan->arg, LOAN_WANTED);
    } else {
        answer_pause(m, true);
    }
}

/* A suspension in progress also answers the request of a broker that has restarted meanwhile. */
static void apply_suspension(struct remote_loan *m)
{
    struct loan *loan = m->loan;
    const struct loan_status *s = loan_status(loan);
    if (s->state != LOAN_HAS || !m->decision.suspend || m->decision.suspend == m->report.declined)
        return;
    m->suspending = m->decision.suspend;
    if (s->suspending || s->stepped_aside)
        return;
    if (!s->has_offer || s->preempting) {
        m->report.declined = m->suspending;
        return;
    }
    loan_begin_suspension(loan);
    loan->tell(loan->arg, LOAN_WANTED);
}

static void apply_release(struct remote_loan *m)
{
    struct loan *loan = m->loan;
    const struct lease_decision *d = &m->decision;
    bool changed = loan_status(loan)->wanted_us != d->release, revokes = d->revoked && !m->revoked;
    loan_demand_release(loan, d->release);
    loan_set_deadline(loan, d->deadline_us);
    m->revoked = d->revoked;
    if (d->release && loan_idle_devices(loan) && !loan_status(loan)->resident &&
        !kproc_on_gpu((pid_t)loan_status(loan)->left_pid))
        loan_vacate(loan);
    if (revokes || changed)
        loan->tell(loan->arg, revokes ? LOAN_REVOKED : LOAN_WANTED);
}

void remote_loan_sync(struct remote_loan *m)
{
    struct loan *loan = m->loan;
    bool asks_anew = is_current(m) && loan_set_keep_share(loan, (uint32_t)m->decision.keep_share);
    if (is_current(m))
        apply_answer(m);
    if (is_current(m))
        apply_pause(m);
    if (is_current(m))
        apply_suspension(m);
    if (is_current(m) && (apply_share(m) || asks_anew))
        loan->tell(loan->arg, LOAN_WANTED);
    bool settled = is_current(m) || !m->remote->ready;
    if (settled)
        apply_release(m);
    if (loan_status(loan)->unconfirmed &&
        (settled || sys.mono_us() - m->ended_us > ANSWER_TIMEOUT_US)) {
        loan_set_unconfirmed(loan, false);
        loan->tell(loan->arg, LOAN_WANTED);
    }
    bool was_leaving = m->leaving;
    m->leaving = loan->tenant.home & m->remote->lend->leaving;
    if (m->leaving && !was_leaving)
        loan->tell(loan->arg, LOAN_WANTED);
    send_report(m);
}

/* ---- queries, answered from the last decision ---- */

uint32_t remote_loan_place(const struct lend *l, const struct loan *loan)
{
    (void)l;
    return (uint32_t)record_of(loan)->decision.place;
}

enum sched_whose remote_loan_limited(const struct lend *l, const struct loan *loan)
{
    (void)l;
    return record_of(loan)->decision.limited ? SCHED_USERS : SCHED_NOBODYS;
}

bool remote_loan_contended(const struct lend *l, const struct loan *loan)
{
    (void)l;
    return loan->record && record_of(loan)->decision.contended;
}

char *remote_loan_describe_wait(struct lend *l, const struct loan *loan)
{
    char need[NEED_TEXT_MAX];
    const struct remote_loan *m = record_of(loan);
    const struct remote *r = remote_backend(l);
    if (is_current(m))
        return xstrdup(json_get_str(m->message, "text", NULL));
    if (!r->fault && sys.mono_us() - loan_status(loan)->asked_us < ANSWER_TIMEOUT_US)
        return NULL;
    return xasprintf(
        "Waiting for %s: the broker at %s is unavailable (%s). The wait ends when it is back.",
        need_text(&loan->need, need), r->path, r->fault ? r->fault : "it does not answer");
}
