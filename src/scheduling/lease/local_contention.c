/* Which holders are in the way of queued requests, and which of them must release their devices. */
#include <string.h>

#include "base/alloc.h"
#include "base/buf.h"
#include "base/formats/number.h"
#include "base/formats/text.h"
#include "base/io/loop.h"
#include "base/log.h"
#include "base/sys.h"
#include "device/device.h"
#include "gate/protocol.h"
#include "lease/local.h"
#include "lease/residency.h"

/* If a release takes longer than this, plus the time to copy all that leaves its GPU, others are
 * asked. */
#define RELEASE_TIMEOUT_S 10
#define RELEASE_TIMEOUT_MAX_S 86400
#define RELEASE_US_PER_GIB SCHED_SECOND
#define WANTED_AGAIN_US (10 * SCHED_SECOND) /* until a demand is repeated */
#define LONG_RUN_US (120 * SCHED_SECOND)
#define OVERDUE_US (5 * SCHED_SECOND) /* an estimate that is this late is no longer shown */

static bool is_growing(const struct loan *loan)
{
    return loan_state(loan) == LOAN_HAS && loan_status(loan)->resizing;
}

/* The devices whose release could help a request. */
static uint64_t useful_devices(const struct lend *l, const struct loan *loan)
{
    uint64_t permitted = local_permitted_devices(l, loan), movable = loan->tenant.traits.movable;
    if (loan_state(loan) == LOAN_STOPPED || is_growing(loan))
        return (loan_devices(loan) | movable) & permitted;
    if (loan_state(loan) != LOAN_WAITS || lend_limited(l, loan))
        return 0;
    bool takes_any = loan->need.devices > (uint32_t)__builtin_popcountll(loan->required);
    return takes_any ? permitted : (loan->required | movable) & permitted;
}

static enum sched_demand demand_on(const struct lend *l, const struct loan *loan)
{
    if (loan_idle_devices(loan) & l->leaving)
        return SCHED_DEMAND_RELEASE;
    return sched_demand(local_backend(l)->sched, local_record(loan)->owner);
}

bool local_contended(const struct lend *l, const struct loan *loan)
{
    const struct local *local = local_backend(l);
    enum sched_demand demand = loan->record ? demand_on(l, loan) : SCHED_DEMAND_NONE;
    if (demand != SCHED_DEMAND_TRIM || loan_state(loan) != LOAN_HAS)
        return demand == SCHED_DEMAND_RELEASE;
    bool background = residency_is_background(loan);
    for (uint32_t i = 0; i < local->nloans; i++)
        if (local->loans[i] && local->loans[i] != loan &&
            useful_devices(l, local->loans[i]) & loan_occupied(loan) &&
            !(background && residency_is_background(local->loans[i])))
            return true;
    return false;
}

int local_count_unavailable(const struct local *local)
{
    uint64_t all = local->lend->bad;
    for (uint32_t i = 0; i < local->nloans; i++)
        if (local->loans[i])
            all |= loan_occupied(local->loans[i]);
    list_foreach(it, &local->idle)
    {
        const struct loan *idle = local_idle_loan(it);
        all |= idle->blocked ? loan_idle_devices(idle) : 0;
    }
    return __builtin_popcountll(all);
}

int64_t local_read_release_timeout_us(void)
{
    const char *text = sys.env("REITOS_RELEASE_TIMEOUT");
    int64_t seconds = RELEASE_TIMEOUT_S;
    if (text && *text && number_decimal(text, strlen(text), 1, RELEASE_TIMEOUT_MAX_S, &seconds) < 0)
        log_warn("ignoring REITOS_RELEASE_TIMEOUT, which is not a valid number of seconds", NULL);
    return seconds * SCHED_SECOND;
}

static int64_t release_deadline(const struct lend *l, const struct loan *loan)
{
    uint64_t mib = 0;
    list_foreach(it, &local_backend(l)->records)
    {
        const struct loan *other = container_of(it, struct local_loan, link)->loan;
        bool is_leaving = loan_status(other)->wanted_us || loan_status(other)->preempting;
        if (is_leaving && loan_occupied(other) & loan_idle_devices(loan))
            mib += other->tenant.bytes >> 20;
    }
    return loan_status(loan)->wanted_us + local_backend(l)->release_timeout_us +
           (int64_t)mib * RELEASE_US_PER_GIB / 1024;
}

/* A tenant that has refused or is overdue counts as refusing for as long as it is asked again. */
static enum sched_eviction rate_eviction(struct local *local, struct loan *loan, int64_t now)
{
    const struct loan_status *s = loan_status(loan);
    struct local_loan *record = local_record(loan);
    bool is_asked = s->left && s->wanted_us;
    if (is_asked && (s->refuses || loan->blocked || record->eviction == SCHED_EVICTION_REFUSED ||
                     now >= release_deadline(local->lend, loan)))
        record->refused_until_us = now + WANTED_AGAIN_US;
    bool refuses = s->left && now < record->refused_until_us;
    return refuses ? SCHED_EVICTION_REFUSED : loan->tenant.traits.eviction;
}

void local_describe(struct local *local, struct loan *loan)
{
    int64_t now = sys.mono_us();
    struct sched_tenant traits = loan->tenant.traits;
    traits.eviction = local_record(loan)->eviction = rate_eviction(local, loan, now);
    traits.holds = local_record(loan)->holds = loan->hold_until_us > now;
    traits.never_stopped = loan->never_stopped;
    sched_set_restore_time(local->sched, local_record(loan)->owner, loan->tenant.restore_us);
    sched_describe(local->sched, now, local_record(loan)->owner, &traits);
}

/* Returns when this must be done again, or SCHED_EVER. */
static int64_t pass_demand_on(struct local *local, struct loan *loan, int64_t now)
{
    const struct loan_status *s = loan_status(loan);
    const struct local_loan *record = local_record(loan);
    enum sched_demand demand = demand_on(local->lend, loan);
    uint32_t share_limit = sched_share_limit(local->sched, record->owner);
    uint64_t bytes_limit = local_bytes_limit(local, loan);
    bool crowded = demand != SCHED_DEMAND_NONE;
    uint32_t keep =
        s->left & local->lend->leaving ? 0 : sched_keep_share(local->sched, record->owner);
    bool has_grown = loan_grow_idle(loan, sched_idle_share(local->sched, record->owner));
    if (loan_set_keep_share(loan, keep) || has_grown || crowded != s->crowded ||
        bytes_limit != s->bytes_limit)
        local_notify(local, loan);
    loan_set_least_share(loan, sched_least_share(local->sched, record->owner));
    loan_set_crowded(loan, crowded);
    loan_set_limits(loan, share_limit, bytes_limit);
    if (demand != SCHED_DEMAND_RELEASE || (s->state == LOAN_HAS && s->devices)) {
        loan_demand_release(loan, 0);
        return SCHED_EVER;
    }
    if (!s->wanted_us || (s->refuses && now - s->wanted_us >= WANTED_AGAIN_US)) {
        loan_demand_release(loan, now);
        local_notify(local, loan);
    }
    if (s->refuses)
        return s->wanted_us + WANTED_AGAIN_US;
    return record->eviction == SCHED_EVICTION_REFUSED ? SCHED_EVER
                                                      : release_deadline(local->lend, loan);
}

static void on_plan_timer(void *arg)
{
    local_demand_releases(arg);
}

static void plan_after(struct local *local, int64_t delay_us)
{
    loop_timer_stop(local->plan_timer);
    local->plan_timer = loop_timer_start(local->lend->loop, (uint64_t)(delay_us + 999) / 1000, 0,
                                         on_plan_timer, local);
}

void local_demand_releases_soon(struct local *local)
{
    plan_after(local, 0);
}

void local_demand_releases(struct local *local)
{
    int64_t now = sys.mono_us();
    list_foreach_entry(struct local_loan, record, &local->records, link) {
        if (rate_eviction(local, record->loan, now) != record->eviction ||
            (record->loan->hold_until_us > now) != record->holds)
            local_describe(local, record->loan);
    }
    if (sched_next(local->sched) <= now)
        sched_tick(local->sched, sys.mono_us());
    int64_t next = sched_next(local->sched);
    list_foreach(it, &local->records)
    {
        int64_t again = pass_demand_on(local, container_of(it, struct local_loan, link)->loan, now);
        next = again < next ? again : next;
    }
    local->plan_timer = loop_timer_stop(local->plan_timer);
    if (next != SCHED_EVER)
        plan_after(local, next > now ? next - now : 0);
}

/* Every user may see the names of the others (SECURITY.md), but only their own notebooks. */
static const char *name_holder(const struct loan *viewer, const struct loan *holder)
{
    const char *notebook = holder->notebook ? holder->notebook(holder->arg) : NULL;
    if (notebook && *notebook && !strcmp(viewer->user, holder->user))
        return text_starts_with(notebook, GATE_RUN_PREFIX) ? strrchr(notebook, ':') + 1 : notebook;
    return *holder->user ? holder->user : "another kernel or job";
}

static void describe_hold(const struct loan *viewer, const struct loan *holder, int index,
                          struct buf *text)
{
    char until[SYS_TIME_MAX];
    sys_time_iso(sys.wall_us() + holder->hold_until_us - sys.mono_us(), until);
    buf_add(text, "\nGPU %d is held by %s until %.5s UTC (%%reitos hold)%s.", index,
            name_holder(viewer, holder), until + strlen("2026-01-01T"),
            holder->rests ? ", although no cell runs" : "");
}

/* Names each hold on a device, and the cell that has run there for longest. */
static void describe_device(const struct lend *l, const struct loan *loan, uint64_t device,
                            struct buf *text)
{
    int index = __builtin_ctzll(device);
    unsigned running = 0, leaving = 0;
    const struct loan *oldest = NULL;
    list_foreach(it, &local_backend(l)->records)
    {
        const struct loan *other = container_of(it, struct local_loan, link)->loan;
        const struct loan_status *s = loan_status(other);
        if (other == loan || !(loan_occupied(other) & device))
            continue;
        if (s->preempting || (residency_wanted(other) && !other->blocked)) {
            leaving++;
        } else if (s->since_us && other->hold_until_us > sys.mono_us()) {
            describe_hold(loan, other, index, text);
        } else if (s->since_us) {
            running++;
            if (!oldest || s->since_us < loan_status(oldest)->since_us)
                oldest = other;
        }
    }
    if (leaving) {
        buf_add(text, "\nGPU %d is swapping out %u other %s.", index, leaving,
                leaving == 1 ? "kernel" : "kernels");
    } else if (oldest) {
        long long minutes = (sys.mono_us() - loan_status(oldest)->since_us) / (60 * SCHED_SECOND);
        buf_add(text, "\nGPU %d is in use by %s", index, name_holder(loan, oldest));
        if (running > 1)
            buf_add(text, " and %u more", running - 1);
        if (minutes)
            buf_add(text, ", and has been for %lld min", minutes);
        buf_add(text, ".");
    }
}

void local_describe_request(const struct lend *l, const struct loan *loan, char out[NEED_TEXT_MAX])
{
    uint64_t device = loan_state(loan) == LOAN_WAITS ? loan->required : loan_devices(loan);
    double mib = (double)(residency_usable(l, device) >> 20) * loan->share / SCHED_WHOLE;
    if (!loan->tenant.traits.elastic || loan->need.devices != 1 || mib <= 0)
        need_text(&loan->need, out);
    else if (mib < 1024)
        snprintf(out, NEED_TEXT_MAX, "%.0f MiB of GPU memory", mib);
    else
        snprintf(out, NEED_TEXT_MAX, "%.1f GiB of GPU memory", mib / 1024);
}

static void describe_obstacles(struct lend *l, const struct loan *loan, struct buf *text)
{
    uint64_t useful = useful_devices(l, loan);
    const struct local *local = local_backend(l);
    list_foreach(it, &local->idle)
    {
        const struct loan *idle = local_idle_loan(it);
        if (idle->blocked && loan_idle_devices(idle) & useful)
            buf_add(
                text,
                "\nGPU %d is held by an idle process that cannot release it: %s. It belongs to %s.",
                __builtin_ctzll(loan_idle_devices(idle) & useful), idle->blocked,
                name_holder(loan, idle));
    }
    for (uint64_t rest = l->bad & ~local->held_back & useful; rest; rest &= rest - 1) {
        int index = __builtin_ctzll(rest);
        buf_add(text, "\nGPU %d %s; see reitos devices.", index,
                devices_at(local->devices, (size_t)index)->lost
                    ? "does not respond"
                    : "is used by a process outside the queue");
    }
}

int64_t local_expected_wait_s(const struct lend *l, const struct loan *loan)
{
    if (loan_state(loan) != LOAN_WAITS && !is_growing(loan))
        return -1;
    int64_t start = sched_expected_start(local_backend(l)->sched, local_record(loan)->cell);
    int64_t now = sys.mono_us();
    if (start == SCHED_EVER || start < now - OVERDUE_US)
        return -1;
    return start > now ? (start - now + SCHED_SECOND - 1) / SCHED_SECOND : 0;
}

/* The steps are coarse, because a job prints a line whenever the text changes. */
static void describe_expected_wait(const struct lend *l, const struct loan *loan, struct buf *text)
{
    long long seconds = local_expected_wait_s(l, loan);
    if (seconds >= 90)
        buf_add(text, " Starts in about %lld min.", (seconds + 30) / 60);
    else if (seconds >= 0)
        buf_add(text, " Starts in about %lld s.", seconds <= 5 ? 5 : (seconds + 5) / 10 * 10);
}

/* What is true of any of the runs that hold the resources of a request. */
struct holders {
    bool saves;  /* in order to step aside */
    bool failed; /* to do so */
    bool stays;  /* it has run for long, and makes no offer */
};

static struct holders examine_holders(const struct lend *l, const struct loan *loan)
{
    uint64_t useful = useful_devices(l, loan);
    struct holders found = {0};
    list_foreach(it, &local_backend(l)->records)
    {
        const struct loan *other = container_of(it, struct local_loan, link)->loan;
        bool shares_host =
            (loan->need.cores && other->need.cores) || (loan->need.memory && other->need.memory);
        if (other == loan || !(shares_host || loan_occupied(other) & useful))
            continue;
        const struct loan_status *s = loan_status(other);
        bool is_long = s->since_us && sys.mono_us() - s->since_us >= LONG_RUN_US;
        found.saves |= s->suspending;
        found.failed |= s->suspension_failed;
        found.stays |= is_long && !s->has_offer && !s->preempting && !s->returning;
    }
    return found;
}

/* Other users read this, so it does not say why a run could not step aside. */
static void describe_suspensions(const struct lend *l, const struct loan *loan,
                                 struct holders holders, struct buf *text)
{
    bool is_new = loan_state(loan) == LOAN_WAITS && !loan_status(loan)->returning;
    if (sched_would_block(local_backend(l)->sched, local_record(loan)->cell))
        buf_add(text,
                "\nThis kernel could not release the GPU afterwards, and a long run would not "
                "fit beside it. Close its files and stop its threads, or wait for that run.");
    else if (holders.saves)
        buf_add(text, "\nA long run is saving its work to step aside.");
    else if (holders.failed)
        buf_add(text, "\nA long run could not step aside, and keeps running for now.");
    else if (holders.stays && is_new && local_expected_wait_s(l, loan) < 0)
        buf_add(text, "\nA long run cannot step aside now, so the wait may last until it ends.");
}

char *local_describe_wait(struct lend *l, const struct loan *loan)
{
    char need[NEED_TEXT_MAX];
    local_describe_request(l, loan, need);
    enum sched_whose limit = lend_limited(l, loan);
    if (limit == SCHED_USERS)
        return xasprintf("Waiting for %s until another cell of %s finishes (user-limit reached).",
                         need, loan->user);
    if (limit == SCHED_GROUPS)
        return xasprintf(
            "Waiting for %s until another cell of the group %s finishes (group-limit reached).",
            need, local_limiting_group(l, loan));
    struct buf text = BUF_INIT(BUF_DEFAULT_MAX);
    if (loan_state(loan) == LOAN_STOPPED && loan_pid(loan))
        buf_add(&text, "Paused so that other cells can run. ");
    buf_add(&text, "Waiting for %s (position %u in the queue).", need, lend_place(l, loan) + 1);
    struct holders holders = examine_holders(l, loan);
    if (!holders.failed) /* the estimate assumes that the next attempt succeeds */
        describe_expected_wait(l, loan, &text);
    for (uint64_t rest = useful_devices(l, loan); rest; rest &= rest - 1)
        describe_device(l, loan, rest & -rest, &text);
    describe_suspensions(l, loan, holders, &text);
    if (*local_why_barred(l, loan))
        buf_add(&text, "\n%s", local_why_barred(l, loan));
    describe_obstacles(l, loan, &text);
    return buf_steal(&text);
}
