/* Estimates when a request will start, for its user's notice. No decision depends on this.
 *
 * The estimate is the time at which preemption will have freed enough. Nobody knows when a cell
 * ends, so the request starts sooner if one does, and later if it must queue behind other requests
 * that the same hand-over serves.
 */
#include <sys/param.h>

#include "sched/engine.h"

/* Returns how long the cell takes to release its resources. */
static int64_t time_to_leave(const struct sched *s, const struct cell *c, enum method method)
{
    if (method == METHOD_SUSPEND)
        return kernel_of(s, c)->offer.save_us;
    int64_t both_ways = turns_cost(s, c, METHOD_PAUSE);
    int64_t restore = kernel_of(s, c)->restore_us;
    return restore && restore < both_ways ? both_ways - restore : both_ways / 2;
}

/* Returns when `c` will have released its resources for the requester, or SCHED_EVER. */
static int64_t gone_at(const struct sched *s, const struct cell *requester, const struct cell *c)
{
    int64_t now = s->last;
    if (cell_is_leaving(c))
        return c->preempted_at + time_to_leave(s, c, c->suspending ? METHOD_SUSPEND : METHOD_PAUSE);
    if (c == requester || suspension_is_returning(s, now, c))
        return SCHED_EVER;
    int64_t asked = turns_yields_at(s, now, requester, c);
    if (asked == SCHED_EVER)
        return SCHED_EVER;
    return MAX(asked, now) + time_to_leave(s, c, turns_method(s, now, c, false));
}

/* Returns whether the request fits beside the cells that remain at `time`. Idle tenants are assumed
 * to leave, unless that takes an exit whose duration is unknown. `next` becomes the time of the
 * next departure after that. */
static bool fits_at(const struct sched *s, const struct cell *requester, struct node *n,
                    int64_t time, int64_t *next)
{
    uint32_t taken[SCHED_DEVICES] = {0};
    struct sched_size host = {.cores = requester->need.cores, .memory = requester->need.memory};
    *next = SCHED_EVER;
    list_foreach_entry(const struct cell, c, &n->cells, on_node) {
        int64_t gone = gone_at(s, requester, c);
        if (c == requester || gone <= time)
            continue;
        *next = MIN(*next, gone);
        place_add(&host, &c->need);
        for (uint64_t rest = c->devices; rest; rest &= rest - 1)
            taken[__builtin_ctzll(rest)] += c->need.share;
    }
    list_foreach_entry(const struct kernel, k, &n->residents, resident) {
        bool is_cheap = k->tenant.eviction == SCHED_EVICTION_CHEAP;
        if (k->cell == requester || k->tenant.exit == SCHED_EXIT_READY)
            continue;
        for (uint64_t rest = k->left; rest; rest &= rest - 1)
            taken[__builtin_ctzll(rest)] += is_cheap ? k->tenant.residue : k->left_share;
    }
    uint32_t share = cell_wanted_share(requester);
    uint32_t devices = 0;
    for (uint64_t rest = planner_candidates(s, requester, n); rest; rest &= rest - 1)
        devices += taken[__builtin_ctzll(rest)] + share <= SCHED_WHOLE;
    if (devices < requester->need.devices)
        return false;
    return host.cores <= n->size.cores && host.memory <= n->size.memory;
}

static int64_t start_on_node(const struct sched *s, const struct cell *requester, struct node *n)
{
    int64_t next;
    if (fits_at(s, requester, n, INT64_MIN, &next))
        return SCHED_EVER; /* it does not wait for a running cell */
    while (next != SCHED_EVER) {
        int64_t time = next;
        if (fits_at(s, requester, n, time, &next))
            return time;
    }
    return SCHED_EVER;
}

int64_t sched_expected_start(struct sched *s, uint32_t cell)
{
    const struct cell *c = cell_at(s, cell);
    int64_t earliest = SCHED_EVER;
    /* A preempted run nearly always continues because the cells that displaced it have ended. */
    if (c->run.had_turn || sched_limited(s, cell))
        return SCHED_EVER;
    s->planner.requester = c->need.devices ? c : NULL; /* the cost of a pause depends on it */
    for (uint32_t i = 0; i < s->nodes.n; i++) {
        int64_t start = start_on_node(s, c, node_at(s, i));
        earliest = MIN(earliest, start);
    }
    s->planner.requester = NULL;
    return earliest;
}
