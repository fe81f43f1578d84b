/* Guarantees and reclaim, after the KAI Scheduler (its docs/fairness), for comparison in the
 * simulator. Each user is one queue, and all have the same quota, weight and priority.
 *
 * A user is entitled to conf.guarantee devices, and to a fair share: the devices are divided
 * equally among the users who want some, and none gets more than requested. Anybody may use idle
 * devices beyond that. A request that stays within one of these two levels reclaims devices from
 * cells that put their user above the same level. A user's oldest cells count first, so newer ones
 * give way.
 *
 * Run time plays no part, so a short cell that is larger than both levels waits for others to end.
 * Only the planner reclaims: without conf.memory_stays, the policy merely orders the queue. */
#include <assert.h>

#include "base/alloc.h"
#include "sched/engine.h"

static uint64_t thousandths(const struct cell *c)
{
    return (uint64_t)c->need.devices * c->need.share;
}

/* Returns the max-min fair share in thousandths, or UINT64_MAX if all requests fit together. */
static uint64_t compute_fair_share(struct sched *s)
{
    uint32_t count = s->users.n;
    autofree uint64_t *demands = xcalloc(count + 1, sizeof *demands);
    uint64_t capacity = 0, level = 0;
    for (uint32_t i = 0; i < s->nodes.n; i++)
        capacity += (uint64_t)node_at(s, i)->size.devices * SCHED_WHOLE;
    for (uint32_t user = 0; user < count; user++)
        demands[user] = users_use(&s->users, user).devices;
    for (uint32_t i = 0; i < s->nwaiting; i++) {
        const struct cell *c = cell_at(s, s->waiting[i]);
        assert(kernel_of(s, c)->user < count);
        demands[kernel_of(s, c)->user] += thousandths(c);
    }
    /* Each round satisfies another user, or is the last. */
    for (;;) {
        uint64_t rest = capacity, unsatisfied = 0;
        for (uint32_t user = 0; user < count; user++) {
            if (demands[user] <= level)
                rest -= demands[user];
            else
                unsatisfied++;
        }
        if (!unsatisfied)
            return UINT64_MAX;
        if (rest / unsatisfied == level)
            return level;
        level = rest / unsatisfied;
    }
}

static uint64_t fair_share(struct sched *s)
{
    if (s->planner.fair_share_pass != s->planner.pass) {
        s->planner.fair_share_pass = s->planner.pass;
        s->planner.fair_share = compute_fair_share(s);
    }
    return s->planner.fair_share;
}

static bool is_newer(const struct cell *a, const struct cell *b)
{
    if (a->turn_began != b->turn_began)
        return a->turn_began > b->turn_began;
    return a->number > b->number;
}

/* Returns what the cell's user holds in this cell and in older ones that are not leaving. */
static uint64_t held_up_to(struct sched *s, const struct cell *c)
{
    uint32_t user = kernel_of(s, c)->user;
    uint64_t held = users_use(&s->users, user).devices;
    for (uint32_t i = 0; i < s->nodes.n && held > thousandths(c); i++) {
        list_foreach_entry(const struct cell, other, &node_at(s, i)->cells, on_node) {
            if (kernel_of(s, other)->user != user)
                continue;
            if (cell_is_leaving(other) || is_newer(other, c))
                held -= thousandths(other);
        }
    }
    return held;
}

/* Returns what is already being reclaimed for the other requests of the cell's user. */
static uint64_t claimed_beside(const struct sched *s, const struct cell *c)
{
    uint64_t claimed = 0;
    for (uint32_t i = 0; i < s->nwaiting; i++) {
        const struct cell *other = cell_at(s, s->waiting[i]);
        if (other != c && other->claim && kernel_of(s, other)->user == kernel_of(s, c)->user)
            claimed += thousandths(other);
    }
    return claimed;
}

static bool reclaims_at(struct sched *s, const struct cell *requester, const struct cell *victim,
                        uint64_t level)
{
    uint64_t wanted =
        users_use(&s->users, kernel_of(s, requester)->user).devices + thousandths(requester);
    if (wanted > level || held_up_to(s, victim) <= level)
        return false;
    return wanted + claimed_beside(s, requester) <= level;
}

bool guarantee_reclaims(struct sched *s, const struct cell *requester, const struct cell *victim)
{
    if (s->conf.policy != &sched_guarantee)
        return false;
    uint64_t quota = (uint64_t)s->conf.guarantee * SCHED_WHOLE;
    if (reclaims_at(s, requester, victim, quota))
        return true;
    return fair_share(s) > quota && reclaims_at(s, requester, victim, fair_share(s));
}

/* With the short half-life, the user who holds the least now is next. */
static double rank(const struct sched_conf *conf, const struct cell *c, int64_t now)
{
    return sched_fair_share.rank(conf, c, now);
}

const struct sched_policy sched_guarantee = {
    .name = "guarantee",
    .changes = true,
    .half_life_us = 60 * SCHED_SECOND,
    .replicas = 1,
    .param = PARAM_GUARANTEE,
    .rank = rank,
};
