#define REITOS_LEASE_LOAN_IMPLEMENTATION
#include "lease/loan.h"

#include <assert.h>

#include "base/alloc.h"
#include "base/sys.h"
#include "lease/loan_transitions.h"

#define FROM(state) (1U << (state))

/* The states from which each state can be entered. */
static const unsigned predecessors[] = {
    [LOAN_NONE] = FROM(LOAN_WAITS) | FROM(LOAN_HAS) | FROM(LOAN_STOPPED),
    [LOAN_WAITS] = FROM(LOAN_NONE),
    [LOAN_HAS] = FROM(LOAN_WAITS) | FROM(LOAN_STOPPED),
    [LOAN_STOPPED] = FROM(LOAN_HAS),
};

static double charged_so_far(const struct loan_status *s, int64_t now)
{
    return s->charged_us + (s->since_us ? (double)(now - s->charge_us) * s->charge : 0);
}

/* Cores, a period of use and a preemption do not outlast LOAN_HAS. */
static struct loan_status *enter(struct loan *loan, enum loan_state state)
{
    struct loan_status *s = &loan->private_status;
    assert(predecessors[state] & FROM(s->state));
    assert(s->state == LOAN_HAS || (!s->cores && !s->since_us && !s->preempting));
    int64_t now = sys.mono_us();
    s->charged_us = charged_so_far(s, now);
    s->held_us += s->since_us ? now - s->since_us : 0;
    s->since_us = 0;
    free(STEAL(s->cores));
    s->ncores = 0;
    s->preempting = s->resizing = false;
    s->suspending = s->suspension_failed = s->stepped_aside = false;
    s->state = state;
    return s;
}

static struct loan_status *status_of_grant(struct loan *loan)
{
    assert(loan_state(loan) == LOAN_HAS);
    return &loan->private_status;
}

static void reset_usage(struct loan_status *s, int64_t now)
{
    s->asked_us = now;
    s->granted_us = s->held_us = 0;
    s->charged_us = 0;
    s->use = (struct meter_user){0};
}

/* ---- changes of state ---- */

void loan_request(struct loan *loan, int64_t now)
{
    struct loan_status *s = enter(loan, LOAN_WAITS);
    reset_usage(s, now);
    s->pid = 0;
}

void loan_grant(struct loan *loan, uint64_t devices)
{
    struct loan_status *s = enter(loan, LOAN_HAS);
    s->devices = devices;
    s->share = s->charge = loan_reservation(loan).share;
    s->again = s->left & devices;
    s->left &= ~devices;
}

void loan_pause(struct loan *loan)
{
    if (loan->tenant.is_offloaded && loan_devices(loan)) {
        loan_stay(loan, 0);
        loan_shrink_idle(loan, loan->tenant.kept_share ? loan->tenant.kept_share : 1);
    }
    enter(loan, LOAN_STOPPED);
}

void loan_end(struct loan *loan)
{
    enter(loan, LOAN_NONE);
}

void loan_deny(struct loan *loan, const struct err *why)
{
    assert(loan_state(loan) == LOAN_NONE);
    loan->private_status.denial = why;
    loan->tell(loan->arg, LOAN_DENIED);
    loan->private_status.denial = NULL;
}

/* ---- during a grant ---- */

void loan_set_cores(struct loan *loan, uint32_t *cores, uint32_t count)
{
    struct loan_status *s = status_of_grant(loan);
    free(s->cores);
    s->cores = cores;
    s->ncores = count;
}

void loan_start(struct loan *loan, int64_t now)
{
    struct loan_status *s = status_of_grant(loan);
    s->use.devices = s->devices;
    s->use.share = s->charge;
    s->use.cores = s->ncores;
    s->since_us = s->charge_us = now;
    if (!s->granted_us)
        s->granted_us = now;
}

struct loan_usage loan_renew(struct loan *loan)
{
    struct loan_usage usage = loan_usage(loan);
    int64_t now = sys.mono_us();
    reset_usage(status_of_grant(loan), now);
    loan_start(loan, now);
    return usage;
}

void loan_restore_usage(struct loan *loan, const struct loan_usage *earlier)
{
    struct loan_status *s = status_of_grant(loan);
    s->asked_us -= earlier->granted_us - earlier->asked_us;
    s->held_us = earlier->held_us;
    s->charged_us = (double)earlier->held_us * earlier->need.share;
    s->use.joules = earlier->joules;
    s->use.measured = earlier->measured;
}

void loan_set_share(struct loan *loan, uint32_t share, bool resizing)
{
    struct loan_status *s = status_of_grant(loan);
    assert(share >= 1 && share <= SCHED_WHOLE);
    s->share = share;
    s->resizing = resizing;
}

void loan_set_charge(struct loan *loan, uint32_t charge)
{
    struct loan_status *s = status_of_grant(loan);
    int64_t now = sys.mono_us();
    s->charged_us = charged_so_far(s, now);
    s->charge_us = now;
    s->use.share = s->charge = charge;
}

void loan_begin_preemption(struct loan *loan)
{
    assert(!loan_status(loan)->suspending);
    status_of_grant(loan)->preempting = true;
}

void loan_end_preemption(struct loan *loan)
{
    status_of_grant(loan)->preempting = false;
}

void loan_begin_suspension(struct loan *loan)
{
    struct loan_status *s = status_of_grant(loan);
    assert(!s->preempting && !s->suspending);
    s->suspending = true;
}

void loan_fail_suspension(struct loan *loan)
{
    struct loan_status *s = status_of_grant(loan);
    assert(s->suspending);
    s->suspending = false;
    s->suspension_failed = true;
    loan_forget_run(loan);
}

void loan_step_aside(struct loan *loan)
{
    struct loan_status *s = status_of_grant(loan);
    s->stepped_aside = s->returning = true;
}

void loan_stay(struct loan *loan, int64_t pid)
{
    struct loan_status *s = status_of_grant(loan);
    assert(s->devices);
    if (!s->left || s->share < s->left_share)
        s->left_share = s->share;
    s->left |= s->devices;
    s->has_grown = false;
    s->left_pid = pid;
    s->left_us = sys.mono_us();
    s->wanted_us = 0;
}

/* ---- in any state ---- */

void loan_set_pid(struct loan *loan, int64_t pid)
{
    loan->private_status.pid = pid;
}

void loan_set_residency(struct loan *loan, bool gated, bool resident)
{
    assert(gated || !resident);
    loan->private_status.gated = gated;
    loan->private_status.resident = resident;
}

void loan_set_resizing(struct loan *loan, bool resizing)
{
    loan->private_status.resizing = resizing;
}

void loan_shrink_idle(struct loan *loan, uint32_t share)
{
    assert(share >= 1);
    loan->private_status.has_grown = false;
    if (share < loan->private_status.left_share)
        loan->private_status.left_share = share;
}

bool loan_grow_idle(struct loan *loan, uint32_t share)
{
    struct loan_status *s = &loan->private_status;
    if (!s->left || share <= s->left_share)
        return false;
    s->left_share = share;
    s->has_grown = true;
    return true;
}

void loan_set_crowded(struct loan *loan, bool crowded)
{
    loan->private_status.crowded = crowded;
}

void loan_set_limits(struct loan *loan, uint32_t share, uint64_t bytes)
{
    loan->private_status.share_limit = share;
    loan->private_status.bytes_limit = bytes;
}

void loan_set_offer(struct loan *loan, const struct sched_suspension *offer)
{
    struct loan_status *s = &loan->private_status;
    s->has_offer = offer != NULL;
    if (!offer)
        return;
    s->offer = *offer;
    s->returning = false;
}

void loan_set_least_share(struct loan *loan, uint32_t share)
{
    struct loan_status *s = &loan->private_status;
    s->least_share = share;
    /* The grant may exceed the request. The owner gives back only what it believes it reserves. */
    if (s->state == LOAN_HAS && loan->share && loan->share < share && share <= s->share)
        loan->share = share;
}

void loan_forget_run(struct loan *loan)
{
    struct loan_status *s = &loan->private_status;
    s->stepped_aside = s->returning = false;
}

void loan_vacate(struct loan *loan)
{
    loan->private_status.left = 0;
}

void loan_demand_release(struct loan *loan, int64_t wanted_us)
{
    struct loan_status *s = &loan->private_status;
    if (wanted_us != s->wanted_us)
        s->refuses = false;
    s->wanted_us = wanted_us;
}

bool loan_set_keep_share(struct loan *loan, uint32_t share)
{
    bool changes = share != loan->private_status.keep_share;
    loan->private_status.keep_share = share;
    return changes;
}

void loan_refuse_release(struct loan *loan)
{
    loan->private_status.refuses = true;
}

void loan_set_deadline(struct loan *loan, int64_t revoke_us)
{
    loan->private_status.revoke_us = revoke_us;
}

void loan_set_unconfirmed(struct loan *loan, bool unconfirmed)
{
    loan->private_status.unconfirmed = unconfirmed;
}

void loan_post_event(struct loan *loan, enum loan_event event)
{
    loan->private_status.event = event;
    loan->private_status.event_pending = true;
}

void loan_clear_event(struct loan *loan)
{
    loan->private_status.event_pending = false;
}

struct meter_user *loan_meter(struct loan *loan)
{
    return &loan->private_status.use;
}

/* ---- queries ---- */

struct sched_need loan_reservation(const struct loan *loan)
{
    struct sched_need need = loan->need;
    if (need.devices == 1 && loan->share)
        need.share = loan->share;
    return need;
}

uint64_t loan_occupied(const struct loan *loan)
{
    const struct loan_status *s = loan_status(loan);
    return s->left | (s->state == LOAN_HAS ? s->devices : 0);
}

bool loan_can_be_paused_now(const struct loan *loan)
{
    return !loan_status(loan)->resident || !loan_devices(loan) || loan->tenant.is_offloaded;
}

bool loan_granted(const struct loan *loan)
{
    const struct loan_status *s = loan_status(loan);
    return s->state == LOAN_HAS && !s->preempting && (!s->event_pending || s->event == LOAN_WANTED);
}

int64_t loan_held(const struct loan *loan)
{
    const struct loan_status *s = loan_status(loan);
    return s->held_us + (s->since_us ? sys.mono_us() - s->since_us : 0);
}

struct loan_usage loan_usage(const struct loan *loan)
{
    const struct loan_status *s = loan_status(loan);
    int64_t now = sys.mono_us(), held_us = s->held_us + (s->since_us ? now - s->since_us : 0);
    struct sched_need need = loan->need;
    if (need.devices == 1 && held_us > 0)
        need.share = (uint32_t)(charged_so_far(s, now) / (double)held_us + 0.5);
    int64_t paused_us = s->granted_us ? now - s->granted_us - held_us : 0;
    return (struct loan_usage){.need = need,
                               .implicit = loan->implicit,
                               .asked_us = s->asked_us,
                               .granted_us = s->granted_us,
                               .held_us = held_us,
                               .paused_us = paused_us > 0 ? paused_us : 0,
                               .joules = s->use.joules,
                               .measured = s->use.measured};
}

struct loan_loss loan_loss(const struct loan *loan)
{
    struct loan_usage u = loan_usage(loan);
    struct loan_loss loss = loan->lapsed;
    int64_t elapsed_us = loss.total_us ? sys.mono_us() - u.asked_us : u.held_us + u.paused_us;
    loss.lost_us += elapsed_us - u.held_us + loan->delayed_us;
    loss.total_us += elapsed_us;
    return loss;
}

struct usage_entry loan_usage_entry(const struct loan *loan, const struct loan_usage *usage)
{
    int64_t queued_until = usage->granted_us ? usage->granted_us : sys.mono_us();
    return (struct usage_entry){
        .kernel = loan->kernel,
        .user = *loan->user ? loan->user : NULL,
        .waited = usage->asked_us ? (double)(queued_until - usage->asked_us) / 1e6 : 0,
        .delayed = (double)loan->delayed_us / 1e6,
        .held = (double)usage->held_us / 1e6,
        .paused = (double)usage->paused_us / 1e6,
        .run = (double)usage->held_us / 1e6,
        .devices = usage->need.devices,
        .share = usage->need.share,
        .cores = usage->need.cores,
        .memory = usage->need.memory,
        .joules = usage->joules,
        .measured = usage->measured};
}
