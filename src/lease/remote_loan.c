/* A shim's half of a loan that the broker schedules. */
#include <assert.h>
#include <string.h>

#include "base/alloc.h"
#include "base/sys.h"
#include "lease/remote.h"
#include "proc/kproc.h"

#define ANSWER_TIMEOUT_US (3 * SCHED_SECOND) /* afterwards the broker counts as stalled */

void remote_loan_open(struct remote *r, struct loan *loan)
{
    if (loan->remote)
        return;
    struct remote_loan *m = xcalloc(1, sizeof *m);
    *m = (struct remote_loan){.remote = r, .loan = loan, .report.serial = ++r->serial};
    snprintf(m->report.kernel, sizeof m->report.kernel, "%s", loan->kernel);
    list_append(&r->loans, &m->link);
    list_init(&loan->idle);
    list_init(&loan->link);
    loan->remote = m;
    r->lend->nopen++;
}

static void send_report(struct remote_loan *m)
{
    const struct loan *loan = m->loan;
    struct lease_report report = m->report;
    report.state = loan->state;
    report.left = (int64_t)loan->left;
    report.blocked = loan->blocked != NULL;
    report.refused = loan->refuses ? loan->wanted_us : 0;
    if (loan->left && !report.pids[0])
        report.pids[0] = (int32_t)loan->left_pid;
    if (loan->state) {
        report.gpus = loan->need.devices;
        report.share = loan->need.share;
        report.cores = loan->need.cores;
        report.memory = loan->need.memory;
        report.required = (int64_t)(loan->state == LOAN_STOPPED ? loan->devices : loan->required);
        report.implicit = loan->implicit;
        report.rests = loan->rests;
        report.hold_until_us = loan->hold_until_us;
        report.pid = loan->pid;
    }
    if (!m->remote->ready || !memcmp(&report, &m->sent, sizeof report))
        return;
    m->sent = report;
    broker_link_send(m->remote->link, lease_report_encode(&report));
}

static void set_state(struct loan *loan, enum loan_state state)
{
    loan->held_us = loan_held(loan);
    loan->since_us = state == LOAN_HAS ? sys.mono_us() : 0;
    free(STEAL(loan->cores));
    loan->ncores = 0;
    loan->state = (int)state;
    loan->remote->remote->lend->changes++;
    remote_wake(loan->remote->remote);
}

void remote_loan_ask(struct remote *r, struct loan *loan)
{
    assert(loan->state == LOAN_NONE);
    remote_loan_open(r, loan);
    set_state(loan, LOAN_WAITS);
    loan->remote->report.serial = ++r->serial;
    loan->asked_us = sys.mono_us();
    loan->granted_us = loan->held_us = loan->pid = 0;
}

void remote_loan_end(struct loan *loan, int64_t ungated_pid)
{
    struct remote_loan *m = loan->remote;
    if (ungated_pid || (loan->resident && loan->state == LOAN_HAS && loan->devices)) {
        loan->left |= loan->devices;
        loan->left_pid = ungated_pid;
        loan->wanted_us = 0;
        loan->unconfirmed = m->decision.contended;
        m->ended_us = sys.mono_us();
    }
    loan->preempting = false;
    set_state(loan, LOAN_NONE);
    m->report.serial = ++m->remote->serial;
}

void remote_loan_close(struct loan *loan)
{
    struct remote_loan *m = STEAL(loan->remote);
    loan->left = 0;
    m->report.closed = 1;
    send_report(m);
    m->remote->lend->nopen--;
    list_remove(&m->link);
    json_decref(m->message);
    free(m);
}

void remote_loan_answer_pause(struct loan *loan, bool paused)
{
    struct remote_loan *m = loan->remote;
    m->report.paused = m->pausing;
    remote_wake(m->remote);
    if (!paused)
        return;
    set_state(loan, LOAN_STOPPED);
    loan->tell(loan->arg, LOAN_PAUSED);
}

/* ---- decisions ---- */

/* Any callback may end or replace the request, which makes the decision obsolete. */
static bool is_current(const struct remote_loan *m)
{
    return m->decision.serial == m->report.serial;
}

static void apply_grant(struct remote_loan *m)
{
    struct loan *loan = m->loan;
    const json_t *cores = json_object_get(m->message, "cores");
    enum loan_event event = loan->state == LOAN_STOPPED ? LOAN_RESUMED : LOAN_GRANTED;
    set_state(loan, LOAN_HAS);
    loan->cores = xcalloc(json_array_size(cores) + 1, sizeof *loan->cores);
    for (; loan->ncores < json_array_size(cores); loan->ncores++)
        loan->cores[loan->ncores] =
            (uint32_t)json_integer_value(json_array_get(cores, loan->ncores));
    loan->devices = (uint64_t)m->decision.devices;
    loan->again = loan->left & loan->devices;
    loan->left &= ~loan->devices;
    loan->granted_us = loan->granted_us ? loan->granted_us : loan->since_us;
    m->granted_serial = m->report.serial;
    loan->tell(loan->arg, event);
}

static void apply_answer(struct remote_loan *m)
{
    struct loan *loan = m->loan;
    const struct lease_decision *d = &m->decision;
    if (loan->state != LOAN_WAITS && loan->state != LOAN_STOPPED)
        return;
    if (d->denied) {
        struct err denial;
        err_set(&denial, (int)-d->denied, "%s", json_get_str(m->message, "text", ""));
        remote_loan_end(loan, 0);
        loan->denial = &denial;
        loan->tell(loan->arg, LOAN_DENIED);
        loan->denial = NULL;
    } else if (d->granted && (!d->pause || d->pause != m->report.paused)) {
        apply_grant(m);
    }
}

static void apply_pause(struct remote_loan *m)
{
    struct loan *loan = m->loan;
    if (loan->state != LOAN_HAS || !m->decision.pause || m->decision.pause == m->report.paused)
        return;
    m->pausing = m->decision.pause;
    if (loan->preempting)
        return;
    loan->preempting = loan->resident && loan->devices;
    if (loan->preempting)
        loan->tell(loan->arg, LOAN_WANTED);
    else
        remote_loan_answer_pause(loan, true);
}

static void apply_release(struct remote_loan *m)
{
    struct loan *loan = m->loan;
    const struct lease_decision *d = &m->decision;
    bool changed = loan->wanted_us != d->release, revokes = d->revoked && !m->revoked;
    loan->wanted_us = d->release;
    loan->refuses &= !changed;
    loan->revoke_us = d->deadline_us;
    m->revoked = d->revoked;
    if (d->release && loan->left && !loan->resident && !kproc_on_gpu((pid_t)loan->left_pid))
        loan->left = 0;
    if (revokes || changed)
        loan->tell(loan->arg, revokes ? LOAN_REVOKED : LOAN_WANTED);
}

void remote_loan_sync(struct remote_loan *m)
{
    struct loan *loan = m->loan;
    if (is_current(m))
        apply_answer(m);
    if (is_current(m))
        apply_pause(m);
    bool settled = is_current(m) || !m->remote->ready;
    if (settled)
        apply_release(m);
    if (loan->unconfirmed && (settled || sys.mono_us() - m->ended_us > ANSWER_TIMEOUT_US)) {
        loan->unconfirmed = false;
        loan->tell(loan->arg, LOAN_WANTED);
    }
    bool was_leaving = m->leaving;
    m->leaving = (uint64_t)m->report.home & m->remote->lend->leaving;
    if (m->leaving && !was_leaving)
        loan->tell(loan->arg, LOAN_WANTED);
    send_report(m);
}

char *remote_loan_describe_wait(const struct loan *loan)
{
    char need[NEED_TEXT_MAX];
    const struct remote_loan *m = loan->remote;
    const struct remote *r = m->remote;
    if (is_current(m))
        return xstrdup(json_get_str(m->message, "text", NULL));
    if (!r->fault && sys.mono_us() - loan->asked_us < ANSWER_TIMEOUT_US)
        return NULL;
    return xasprintf(
        "Waiting for %s: the broker at %s is unavailable (%s). The wait ends when it is back.",
        need_text(&loan->need, need), r->path, r->fault ? r->fault : "it does not answer");
}
