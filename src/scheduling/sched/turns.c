/* Decides how and when a running cell gives way. Nothing here acts on a cell.
 *
 * A run earns credit at conf.loss_percent of the time for which it runs, and each hand-over is
 * charged to it, but not the work of the other cells. It gives way only while it is not in debt, so
 * it loses at most that share of its time, plus the hand-over that it is still paying for. A run
 * with credit gives way to a new cell almost at once. Runs that have both had a turn alternate only
 * after whole turns, because neither is about to finish.
 */
#include <assert.h>
#include <sys/param.h>

#include "sched/engine.h"

#define CATCH_UP_TURNS 2 /* a cell that has waited this long preempts regardless of service */
/* A run keeps only the credit of this much time, or one that is days old would stall for hours. */
#define CREDIT_WINDOW_US (1800 * SCHED_SECOND)

/* ---- credit ---- */

static int64_t loss_percent(const struct sched *s)
{
    return s->conf.loss_percent ? s->conf.loss_percent : SCHED_LOSS_PERCENT;
}

/* Returns the running time that pays for a loss. */
static int64_t time_to_earn(const struct sched *s, int64_t loss_us)
{
    return loss_us * 100 / loss_percent(s);
}

void turns_charge(const struct sched *s, struct sched_run *run, int64_t served, int64_t loss_us)
{
    assert(loss_us >= 0);
    /* Debts do not add up: a cell in debt is paused only for reasons that credit cannot delay. */
    int64_t spent = MIN(MAX(run->paid_at, served - CREDIT_WINDOW_US), served);
    run->paid_at = spent + time_to_earn(s, loss_us);
}

static int64_t out_of_debt_at(const struct sched *s, int64_t now, const struct cell *c)
{
    if (loss_percent(s) >= 100)
        return now;
    return now + c->run.paid_at - cell_served(c, now);
}

/* ---- the method ---- */

/* Returns the time to free `share` of the cell's memory and to bring it back. */
static int64_t pause_cost(const struct sched *s, const struct cell *c, uint32_t share)
{
    const struct sched_tenant *t = &kernel_of(s, c)->tenant;
    if (!t->unmovable || !t->offload_us || share + t->unmovable >= c->need.share)
        return t->handover_us;
    return MIN(t->handover_us, t->offload_us * share / (c->need.share - t->unmovable));
}

/* The overhead is its own copies, and the time for which its device then waited for the other
 * cells' memory to leave. What it has prefetched was copied in during that wait. The limit keeps
 * one kernel that stays from barring all others for long. */
void turns_charge_offloading(const struct sched *s, struct cell *c)
{
    const struct kernel *k = kernel_of(s, c);
    int64_t vacant_since = node_at(s, c->node)->vacant_since[__builtin_ctzll(c->devices)];
    int64_t waited = MAX(s->last - MAX(vacant_since, c->waiting_since), 0);
    uint32_t kept = k->swapped ? 0 : (c->kept + k->left_share) / 2;
    int64_t copies = pause_cost(s, c, c->need.share - MIN(kept, c->need.share));
    turns_charge(s, &c->run, c->served, copies + MIN(waited, s->conf.quantum_us));
}

int64_t turns_cost(const struct sched *s, const struct cell *c, enum method method)
{
    const struct kernel *k = kernel_of(s, c);
    if (method == METHOD_SUSPEND)
        return k->offer.save_us + k->offer.restart_us;
    if (!c->need.devices)
        return 0;
    const struct cell *requester = s->planner.requester;
    return pause_cost(s, c, requester ? cell_wanted_share(requester) : SCHED_WHOLE);
}

bool turns_can_pause(const struct sched *s, const struct cell *c)
{
    if (c->suspending)
        return false;
    if (s->conf.memory_stays && c->need.devices)
        return c->preemptible && residues_allow_pause(s, c);
    return !kernel_of(s, c)->tenant.never_stopped;
}

/* A cell that waits for memory cannot reach its next savepoint. */
static bool can_suspend(const struct sched *s, const struct cell *c)
{
    if (s->conf.savepoints == SCHED_SAVEPOINTS_OFF || c->suspending || c->wanted_share)
        return false;
    return kernel_of(s, c)->has_offer;
}

enum method turns_method(const struct sched *s, int64_t now, const struct cell *c,
                         bool needs_memory)
{
    if (!can_suspend(s, c))
        return turns_can_pause(s, c) ? METHOD_PAUSE : METHOD_NONE;
    if (!turns_can_pause(s, c))
        return METHOD_SUSPEND;
    if (now < c->run.retry_at)
        return METHOD_PAUSE;
    if (s->conf.savepoints == SCHED_SAVEPOINTS_ALWAYS)
        return METHOD_SUSPEND;
    /* A paused process keeps its host memory until the system pages it out. */
    if (needs_memory && c->need.memory && out_of_debt_at(s, now, c) <= now)
        return METHOD_SUSPEND;
    bool is_cheaper = turns_cost(s, c, METHOD_SUSPEND) < turns_cost(s, c, METHOD_PAUSE);
    return is_cheaper ? METHOD_SUSPEND : METHOD_PAUSE;
}

/* ---- the time ---- */

bool turns_apply(const struct sched *s, const struct cell *c)
{
    return s->conf.quantum_us && c->need.devices && !kernel_of(s, c)->tenant.holds;
}

int64_t turns_length(const struct sched *s, int64_t now, const struct cell *c)
{
    int64_t loss = turns_cost(s, c, METHOD_PAUSE);
    if (suspension_is_returning(s, now, c) || turns_method(s, now, c, false) == METHOD_SUSPEND)
        loss = SUSPENSION_CHARGE_FACTOR * turns_cost(s, c, METHOD_SUSPEND);
    return MAX(s->conf.quantum_us, time_to_earn(s, loss));
}

int64_t turns_available_at(const struct sched *s, int64_t now, const struct cell *c)
{
    enum method method = turns_method(s, now, c, false);
    if (method == METHOD_NONE)
        return SCHED_EVER;
    if (suspension_is_returning(s, now, c))
        return now + kernel_of(s, c)->absence.expires_at - cell_served(c, now);
    if (method == METHOD_PAUSE)
        return now;
    return MAX(c->run.retry_at, out_of_debt_at(s, now, c));
}

/* Returns until when `c` keeps its devices from the requester, however much credit it has. */
static int64_t guaranteed_until(const struct sched *s, int64_t now, const struct cell *requester,
                                const struct cell *c)
{
    enum method method = turns_method(s, now, c, false);
    int64_t cost = turns_cost(s, c, method);
    if (requester->run.had_turn) {
        /* A run that has stepped aside for short cells waits for those, and does not pass the
         * hand-over on to its neighbour. */
        int64_t from = c->turn_began;
        if (method == METHOD_SUSPEND || suspension_is_returning(s, now, requester))
            from = MAX(from, requester->waiting_since);
        return from + turns_length(s, now, c);
    }
    /* A young cell may well finish sooner than it could leave, which is half of a hand-over. */
    if (!c->run.had_turn)
        return c->turn_began + MAX(s->conf.quantum_us, cost / 2);
    /* It runs for as long as it was away, so that a stream of new cells cannot starve it. */
    return c->turn_began + MAX(cost, MIN(s->conf.quantum_us, c->run.away_us));
}

/* Returns when `c` has used up its turn, and the requester has the better claim. */
static int64_t turn_ends_at(const struct sched *s, int64_t now, const struct cell *requester,
                            const struct cell *c)
{
    if (!turns_apply(s, c) || !requester->need.devices || requester->priority < c->priority)
        return SCHED_EVER;
    /* A cell that waits to grow is not being served, although it counts as running. */
    int64_t lead = cell_served(requester, requester->waiting_since) - cell_served(c, now);
    int64_t caught_up = requester->waiting_since + CATCH_UP_TURNS * turns_length(s, now, requester);
    int64_t outranked = MIN(now + lead + 1, caught_up);
    int64_t guaranteed = guaranteed_until(s, now, requester, c);
    int64_t affordable = out_of_debt_at(s, now, c);
    return MAX(outranked, MAX(guaranteed, affordable));
}

/* Returns when `c` yields under a policy that distinguishes long cells from short ones. */
static int64_t becomes_long_at(const struct sched *s, int64_t now, const struct cell *requester,
                               const struct cell *c)
{
    if (!s->conf.policy->remains || yield_long(s, requester, requester->waiting_since))
        return SCHED_EVER;
    return now + s->conf.threshold_us - s->conf.policy->remains(c, now);
}

int64_t turns_yields_at(const struct sched *s, int64_t now, const struct cell *requester,
                        const struct cell *c)
{
    int64_t by_turn = turn_ends_at(s, now, requester, c);
    int64_t by_length = becomes_long_at(s, now, requester, c);
    int64_t available = turns_available_at(s, now, c);
    return MAX(available, MIN(by_turn, by_length));
}
