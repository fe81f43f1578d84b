/* Chooses the tenants that must free memory on a device so that a request fits.
 *
 * Offloading costs in proportion to the bytes, so the last such victim frees only what is still
 * missing. Taking an idle context costs its user a restart or a swap by the driver. The contexts
 * that fit beside the request are therefore spared, even if that means a wait for running cells,
 * until the request starves.
 */
#include <assert.h>
#include <string.h>
#include <sys/param.h>

#include "sched/engine.h"
#include "sched/sharing.h"

/* Users notice a hand-over that takes longer than this, so such a tenant is spared until it has
 * been idle for many of them. */
#define NOTICEABLE_US (SCHED_SECOND / 2)
#define SPARED_HANDOVERS 100
#define PROMPT_US SCHED_SECOND /* the same for the restore alone, where it is known */
#define RETURN_HALVED_US (120 * SCHED_SECOND) /* of idleness make a return half as likely */
#define SAVING_COST_PER_SECOND 100
#define SAVING_COST_MAX (100 * SCHED_WHOLE)

/* The order in which victims are taken. */
enum preference {
    PREFER_LEAVING, /* a previous pass chose it, and it may be half-way out */
    PREFER_IDLE,
    PREFER_LARGE, /* or it is offloaded, and waits to return */
    PREFER_COSTLY,
    PREFER_BLOCKED, /* it waits for more memory itself */
    PREFER_RUNNING,
    PREFER_SAVING, /* it runs and must be suspended; its price is the device time that is lost */
    PREFER_LATER,
    PREFERENCES
};

/* Costs are in thousandths of a device that are copied, plus these. */
static const uint32_t penalties[PREFERENCES] = {[PREFER_IDLE] = 10,
                                                [PREFER_LARGE] = SCHED_WHOLE,
                                                [PREFER_COSTLY] = 2 * SCHED_WHOLE,
                                                [PREFER_BLOCKED] = 2 * SCHED_WHOLE,
                                                [PREFER_RUNNING] = 20 * SCHED_WHOLE,
                                                [PREFER_SAVING] = 22 * SCHED_WHOLE,
                                                [PREFER_LATER] = 200 * SCHED_WHOLE};

/* Returns how soon a running cell that need not give way yet will be gone. */
static enum horizon later_horizon(const struct sched *s, int64_t now, const struct cell *requester,
                                  const struct cell *c)
{
    bool can_leave = turns_method(s, now, c, false) != METHOD_NONE;
    if (!can_leave && c->wanted_share) /* it will not finish without more memory */
        return HORIZON_NEVER;
    if (planner_awaits_return(s, now, requester) && !c->run.had_turn &&
        cell_served(c, now) < turns_length(s, now, requester))
        return HORIZON_SHORT;
    return can_leave && turns_apply(s, c) ? HORIZON_SOON : HORIZON_FINITE;
}

static bool must_yield(struct sched *s, int64_t now, const struct cell *requester,
                       const struct cell *c)
{
    if (guarantee_reclaims(s, requester, c))
        return planner_reached(s, now, turns_available_at(s, now, c));
    return planner_reached(s, now, turns_yields_at(s, now, requester, c));
}

static void classify_running(struct sched *s, int64_t now, const struct cell *requester,
                             struct victim *v)
{
    const struct cell *c = v->cell;
    bool runs = c->state == CELL_RUNS;
    v->horizon = HORIZON_NOW;
    if (cell_is_leaving(c)) {
        v->preference = PREFER_LEAVING;
    } else if (runs && turns_can_pause(s, c) && c->wanted_share && requester->wanted_share) {
        v->preference = PREFER_BLOCKED; /* or they would wait for each other */
    } else if (runs && must_yield(s, now, requester, c)) {
        bool suspends = turns_method(s, now, c, false) == METHOD_SUSPEND;
        v->preference = suspends ? PREFER_SAVING : PREFER_RUNNING;
        if (suspends)
            v->price = (double)turns_cost(s, c, METHOD_SUSPEND) * c->need.devices;
    } else {
        v->preference = PREFER_LATER;
        v->horizon = later_horizon(s, now, requester, c);
    }
}

/* Returns what it costs to take the victim, in the unit of `penalties`. */
static uint32_t victim_cost(const struct victim *v)
{
    if (v->preference != PREFER_SAVING)
        return penalties[v->preference] + v->share + v->seniority;
    double lost = v->price / SCHED_SECOND * SAVING_COST_PER_SECOND;
    return penalties[PREFER_SAVING] + (uint32_t)MIN(lost, SAVING_COST_MAX);
}

bool victims_is_spared(int64_t now, const struct kernel *k)
{
    int64_t handover = k->tenant.handover_us;
    bool is_slow = k->restore_us ? k->restore_us > PROMPT_US : handover > NOTICEABLE_US;
    return is_slow && now - k->idle_since < SPARED_HANDOVERS * handover;
}

double victims_price(int64_t now, const struct kernel *k)
{
    if (!k->restore_us)
        return 0;
    double discount = 1 + (double)(now - k->idle_since) / RETURN_HALVED_US;
    return (double)k->tenant.handover_us / k->left_share / discount;
}

static void classify_idle(const struct sched *s, int64_t now, struct victim *v)
{
    const struct kernel *k = v->kernel;
    v->horizon = HORIZON_NOW;
    bool would_refuse = !v->is_divisible && residues_cannot_leave(k);
    if (k->tenant.eviction == SCHED_EVICTION_REFUSED || would_refuse) {
        v->preference = PREFER_LATER;
        v->horizon = HORIZON_REFUSED;
    } else if (v->is_divisible) {
        v->preference = k->cell && k->cell->state == CELL_PAUSED ? PREFER_LARGE : PREFER_IDLE;
    } else if (k->tenant.eviction == SCHED_EVICTION_COSTLY || k->tenant.unmovable) {
        v->preference = PREFER_COSTLY;
    } else if (k->evicted_pass == s->planner.pass - 1) {
        v->preference = PREFER_LEAVING;
    } else {
        v->preference = victims_is_spared(now, k) ? PREFER_LARGE : PREFER_IDLE;
        v->price = victims_price(now, k);
    }
}

static bool goes_after(const struct victim *a, const struct victim *b)
{
    if (a->horizon != b->horizon)
        return a->horizon > b->horizon;
    if (a->preference != b->preference)
        return a->preference > b->preference;
    return a->price > b->price;
}

/* Stable, so that the longest idle or running comes first among equals. */
static void insert(struct victims *list, const struct victim *v)
{
    if (!v->share)
        return;
    assert(list->count < SCHED_WHOLE);
    uint32_t i = list->count++;
    for (; i > 0; i--) {
        const struct victim *before = &list->items[i - 1];
        if (!goes_after(before, v))
            break;
        list->items[i] = *before;
    }
    list->items[i] = *v;
}

/* A tenant that an earlier request has reserved, or that has a promise itself, is left alone. */
static bool is_available(const struct sched *s, const struct cell *requester,
                         const struct kernel *k)
{
    if (k == kernel_of(s, requester))
        return false;
    return k->planned_pass != s->planner.pass || k->asked_pass == s->planner.pass;
}

uint32_t victims_unclaimed(const struct sched *s, const struct kernel *k, uint32_t share)
{
    return k->asked_pass == s->planner.pass ? MIN(k->keep_share, share) : share;
}

/* Returns the share that stays of an idle kernel unless its process leaves the device, if that is
 * little more than its context; otherwise 0. */
static uint32_t idle_context(const struct sched *s, const struct kernel *k)
{
    uint32_t held = victims_unclaimed(s, k, k->left_share);
    if (k->tenant.unmovable)
        return MIN(held, k->tenant.unmovable);
    return k->tenant.eviction != SCHED_EVICTION_CHEAP && held <= k->tenant.context ? held : 0;
}

/* Returns by how much the device would be overfull if all idle contexts stayed, once the running
 * cells have given way or, being young, have ended. It is negative if there is room to spare. */
static int64_t context_excess(const struct sched *s, int64_t now, const struct cell *requester,
                              struct node *n, uint64_t device)
{
    int64_t sum = cell_wanted_share(requester);
    list_foreach_entry(const struct kernel, k, &n->residents, resident) {
        if (k->left & device && k->cell != requester)
            sum += idle_context(s, k);
    }
    list_foreach_entry(const struct cell, c, &n->cells, on_node) {
        const struct sched_tenant *t = &kernel_of(s, c)->tenant;
        if (!(c->devices & device) || c == requester)
            continue;
        if (cell_is_leaving(c) || later_horizon(s, now, requester, c) <= HORIZON_SOON)
            sum += MIN(MAX(t->unmovable, t->context), c->need.share);
        else
            sum += c->need.share;
    }
    return sum - SCHED_WHOLE;
}

static void list_idle(struct sched *s, int64_t now, const struct cell *requester, struct node *n,
                      uint64_t device, struct victims *list)
{
    int64_t excess = context_excess(s, now, requester, n, device);
    uint32_t seniority = 0;
    list_foreach_entry(struct kernel, k, &n->residents, resident) {
        struct victim rest = {.kernel = k, .seniority = seniority++}, movable = rest;
        if (!(k->left & device) || !is_available(s, requester, k))
            continue;
        uint32_t held = victims_unclaimed(s, k, k->left_share);
        rest.share = k->tenant.unmovable ? MIN(k->tenant.unmovable, held) : held;
        movable.share = held - rest.share;
        movable.is_divisible = true;
        classify_idle(s, now, &movable);
        insert(list, &movable);
        if (residues_is_paused(k))
            continue;
        classify_idle(s, now, &rest);
        if (idle_context(s, k) && rest.horizon == HORIZON_NOW) {
            rest.horizon = excess > 0 ? HORIZON_NOW : HORIZON_SOON;
            excess -= rest.share;
        }
        insert(list, &rest);
        list->trimmable |= k->tenant.trimmable;
    }
}

static void list_running(struct sched *s, int64_t now, const struct cell *requester, struct cell *c,
                         struct victims *list)
{
    struct kernel *k = kernel_of(s, c);
    struct victim v = {.kernel = k, .cell = c, .share = victims_unclaimed(s, k, c->need.share)};
    classify_running(s, now, requester, &v);
    list->trimmable |= k->tenant.trimmable && !c->wanted_share;
    bool pauses = c->state == CELL_PAUSING || turns_method(s, now, c, false) == METHOD_PAUSE;
    if (k->tenant.unmovable && pauses) {
        struct victim movable = v;
        v.share = MIN(k->tenant.unmovable, v.share);
        movable.share -= v.share;
        movable.is_divisible = true;
        insert(list, &movable);
        if (k->tenant.residue && v.horizon != HORIZON_SHORT)
            return; /* that stays until the cell ends */
    }
    insert(list, &v);
}

bool victims_choose(struct sched *s, int64_t now, const struct cell *requester, struct node *n,
                    unsigned device, uint32_t missing, enum horizon horizon, struct victims *ret)
{
    ret->count = ret->freed = ret->cost = 0;
    ret->trimmable = false;
    if (!missing)
        return true;
    list_idle(s, now, requester, n, 1ULL << device, ret);
    list_foreach_entry(struct cell, c, &n->cells, on_node) {
        if (c->devices >> device & 1 && is_available(s, requester, kernel_of(s, c)))
            list_running(s, now, requester, c, ret);
    }
    uint32_t taken = 0;
    while (ret->freed < missing && taken < ret->count && ret->items[taken].horizon <= horizon)
        ret->freed += ret->items[taken++].share;
    if (ret->freed < missing)
        return false;
    /* A large victim may have made smaller ones before it unnecessary. */
    for (uint32_t i = taken; i-- > 0;) {
        const struct victim *v = &ret->items[i];
        if (ret->freed - v->share >= missing) {
            ret->freed -= v->share;
            memmove(ret->items + i, v + 1, (--taken - i) * sizeof *v);
        } else if (v->preference != PREFER_LEAVING) {
            ret->cost += victim_cost(v);
        }
    }
    ret->count = taken;
    while (taken-- > 0) {
        if (ret->items[taken].is_divisible) {
            ret->items[taken].share -= ret->freed - missing;
            ret->freed = missing;
        }
    }
    return true;
}
