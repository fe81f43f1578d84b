/* Serves requests for shared devices (sharing.h).
 *
 * Each pass visits the requests in order of urgency. One that fits is granted. For one that does
 * not, the planner chooses devices and victims, and promises it the memory, so that later requests
 * cannot take it. Only the request's `claim`, and what its tenant prefetches, outlast the pass: the
 * next one derives the same plan from the state, or a better one.
 */
#include <assert.h>
#include <stdlib.h>
#include <sys/param.h>

#include "base/alloc.h"
#include "sched/engine.h"
#include "sched/sharing.h"

#define STARVATION_QUANTA 6  /* a cell that has had a turn waits this long before others must */
#define UNBOUND_PLANS_MAX 32 /* failed searches of all nodes in one pass, to bound its cost */
#define MOVE_COST 1

enum urgency { URGENCY_CLAIMED, URGENCY_STARVING, URGENCY_GROWING, URGENCY_NEW, URGENCY_PAUSED };

struct ranked {
    struct cell *cell;
    enum urgency urgency;
    int64_t key;     /* within an urgency */
    size_t position; /* breaks ties */
    bool is_due;     /* it awaits its return, and `key` is its cutoff, which has passed */
};

/* The devices of one node that a request is to get. */
struct plan {
    struct node *node; /* NULL: there is no plan */
    uint64_t devices;
    uint64_t cost;
};

bool planner_reached(struct sched *s, int64_t now, int64_t deadline)
{
    if (deadline > now && deadline < s->planner.replan_us)
        s->planner.replan_us = deadline;
    return deadline <= now;
}

/* ---- what a request has and wants ---- */

static bool is_growing(const struct cell *c)
{
    return !list_empty(&c->growing);
}

/* The devices that the kernel occupies now. */
static uint64_t occupied_devices(const struct sched *s, const struct cell *c)
{
    return is_growing(c) ? c->devices : kernel_of(s, c)->left;
}

static uint32_t own_share(const struct sched *s, const struct cell *c, const struct node *n,
                          unsigned device)
{
    const struct kernel *k = kernel_of(s, c);
    if (n->number != k->node || !(occupied_devices(s, c) >> device & 1))
        return 0;
    return is_growing(c) ? c->need.share : k->left_share;
}

static uint64_t required_devices(const struct sched *s, const struct cell *c)
{
    return is_growing(c) ? c->devices : bound_devices(s, c);
}

/* Whether the planner chooses the device. Otherwise the policy's placement does. */
static bool is_flexible(const struct sched *s, const struct cell *c)
{
    const struct kernel *k = kernel_of(s, c);
    bool scattered = (k->left & (k->left - 1)) != 0;
    return c->need.devices == 1 && !scattered && (k->tenant.elastic || k->tenant.movable);
}

uint64_t planner_candidates(const struct sched *s, const struct cell *c, const struct node *n)
{
    const struct kernel *k = kernel_of(s, c);
    uint64_t required = required_devices(s, c);
    if (required && n->number != k->node)
        return 0;
    uint64_t all = n->size.devices == SCHED_DEVICES ? ~0ULL : (1ULL << n->size.devices) - 1;
    uint64_t permitted = all & ~n->withheld & users_devices(&s->users, k->user);
    permitted &= ~(residents_avoided(s, c, n) | residues_closed_devices(s, c));
    permitted &= ~n->draining | occupied_devices(s, c);
    if (c->need.devices > (uint32_t)__builtin_popcountll(required))
        return permitted & (required | ~n->unusable);
    uint64_t others = is_flexible(s, c) ? k->tenant.movable & ~n->unusable : 0;
    /* A grant that has begun continues, even if its device has been reserved for others. */
    return (permitted & (required | others)) | (is_growing(c) ? required : 0);
}

/* Whether the kernel would have to be swapped out before it can use the device. */
static bool must_move(const struct sched *s, const struct cell *c, const struct node *n,
                      unsigned device)
{
    return is_flexible(s, c) && occupied_devices(s, c) && !own_share(s, c, n, device);
}

/* ---- granting ---- */

static uint64_t count_running(const struct node *n, uint64_t device)
{
    uint64_t count = 0;
    list_foreach(it, (struct list *)&n->cells)
    {
        count += (container_of(it, struct cell, on_node)->devices & device) != 0;
    }
    return count;
}

/* The least busy device goes first, then the present one, then the emptiest. A process that has
 * never run stays where it has initialized the driver, because a move is not free. */
static uint64_t rate_device(const struct sched *s, const struct cell *c, const struct node *n,
                            unsigned device)
{
    const struct kernel *k = kernel_of(s, c);
    uint64_t required = required_devices(s, c), home = required ? required : k->devices;
    bool is_home = n->number == k->node && home >> device & 1;
    if (is_home && !k->devices)
        return 0;
    return count_running(n, 1ULL << device) << 32 | (uint64_t)!is_home << 16 |
           (SCHED_WHOLE + 1U - n->left[device]);
}

static bool start_flexible(struct sched *s, struct cell *c)
{
    struct kernel *k = kernel_of(s, c);
    struct plan best = {0};
    for (uint32_t i = 0; i < s->nodes.n; i++) {
        struct node *n = node_at(s, i);
        const struct sched_size *free = c->node == i ? &n->rest : &n->available;
        if (k->left && i != k->node) /* it would have to move */
            continue;
        if (c->need.cores > free->cores || c->need.memory > free->memory)
            continue;
        for (uint64_t rest = planner_candidates(s, c, n); rest; rest &= rest - 1) {
            unsigned device = (unsigned)__builtin_ctzll(rest);
            if (must_move(s, c, n, device) ||
                n->left[device] + own_share(s, c, n, device) < c->need.share)
                continue;
            struct plan plan = {n, 1ULL << device, rate_device(s, c, n, device)};
            if (!best.node || plan.cost < best.cost)
                best = plan;
        }
    }
    if (!best.node)
        return false;
    if (k->left)
        residents_give(s, k);
    residents_settle(k);
    engine_start(s, c->number, best.node->number, best.devices);
    return true;
}

static bool grant_if_it_fits(struct sched *s, int64_t now, struct cell *c)
{
    if (is_growing(c)) {
        uint32_t missing = c->wanted_share - c->need.share;
        if (!place_has_share(node_at(s, c->node), c->devices, missing))
            return false;
        residents_set_share(s, c, c->wanted_share);
        return true;
    }
    bool started = is_flexible(s, c) ? start_flexible(s, c) : engine_place(s, now, c->number);
    if (started)
        queue_remove(s, c->number);
    return started;
}

/* ---- planning ---- */

static uint32_t missing_share(const struct sched *s, const struct cell *c, const struct node *n,
                              unsigned device, enum horizon horizon)
{
    uint32_t has = own_share(s, c, n, device) + n->left[device] + n->surplus[device];
    if (horizon != HORIZON_NOW)
        has += n->deferred[device];
    return cell_wanted_share(c) > has ? cell_wanted_share(c) - has : 0;
}

/* A resident kernel moves only once it has waited for as long as the move would take. */
static bool may_move(struct sched *s, int64_t now, const struct cell *c)
{
    const struct sched_tenant *t = &kernel_of(s, c)->tenant;
    bool can_leave = is_growing(c) ? c->state == CELL_RUNS && turns_can_pause(s, c)
                                   : t->eviction == SCHED_EVICTION_CHEAP;
    return can_leave && planner_reached(s, now, c->waiting_since + t->handover_us);
}

/* Cores and host memory come free only when cells are paused. */
static bool has_host_resources(const struct cell *c, const struct node *n, struct sched_size freed)
{
    return is_growing(c) || (c->need.cores <= n->rest.cores + n->coming.cores + freed.cores &&
                             c->need.memory <= n->rest.memory + n->coming.memory + freed.memory);
}

struct option {
    unsigned device;
    uint64_t cost;
    struct sched_size freed;
};

/* Returns whether the only victim is a cell on several whole devices, which include this one. */
static bool also_fills(const struct victims *victims, unsigned device)
{
    if (victims->count != 1 || !victims->items[0].cell)
        return false;
    return victims->items[0].cell->devices >> device & 1;
}

/* `victims` holds those of the node's previous device, which are often the same. */
static bool rate_option(struct sched *s, int64_t now, const struct cell *c, struct node *n,
                        enum horizon horizon, struct victims *victims, struct option *option)
{
    unsigned device = option->device;
    bool moves = must_move(s, c, n, device);
    if (moves && (horizon != HORIZON_NOW || !may_move(s, now, c)))
        return false;
    if (!also_fills(victims, device) &&
        !victims_choose(s, now, c, n, device, missing_share(s, c, n, device, horizon), horizon,
                        victims)) {
        victims->count = 0;
        return false;
    }
    option->cost = victims->cost + (required_devices(s, c) >> device & 1 ? 0 : MOVE_COST);
    if (moves)
        option->cost += is_growing(c) ? c->need.share : kernel_of(s, c)->left_share;
    if (c->claim >> device & 1 && c->claim_node == n->number)
        option->cost /= 2; /* a plan in progress is changed only for a clearly better one */
    for (uint32_t i = 0; i < victims->count; i++)
        if (victims->items[i].cell && !cell_is_leaving(victims->items[i].cell))
            place_add(&option->freed, &victims->items[i].cell->need);
    return true;
}

/* The required devices, and the cheapest of the others. */
static struct plan plan_on_node(struct sched *s, int64_t now, const struct cell *c, struct node *n,
                                enum horizon horizon)
{
    struct option options[SCHED_DEVICES];
    struct victims victims;
    victims.count = victims.cost = 0;
    uint64_t fixed = is_flexible(s, c) ? 0 : required_devices(s, c);
    uint32_t count = 0;
    for (uint64_t rest = planner_candidates(s, c, n); rest; rest &= rest - 1) {
        if (count + (uint32_t)__builtin_popcountll(rest) < c->need.devices)
            return (struct plan){0};
        struct option option = {.device = (unsigned)__builtin_ctzll(rest)};
        if (!rate_option(s, now, c, n, horizon, &victims, &option))
            continue;
        option.cost = fixed >> option.device & 1 ? 0 : option.cost + 1;
        uint32_t i = count++;
        for (; i > 0 && options[i - 1].cost > option.cost; i--)
            options[i] = options[i - 1];
        options[i] = option;
    }
    struct plan plan = {.node = n};
    struct sched_size freed = {0};
    for (uint32_t i = 0; i < count && i < c->need.devices; i++) {
        plan.devices |= 1ULL << options[i].device;
        plan.cost += options[i].cost;
        freed.cores += options[i].freed.cores;
        freed.memory += options[i].freed.memory;
    }
    bool complete = count >= c->need.devices && !(fixed & ~plan.devices);
    return complete && has_host_resources(c, n, freed) ? plan : (struct plan){0};
}

/* Returns whether no plan can use another node than the kernel's own. */
static bool stays_on_node(struct sched *s, int64_t now, const struct cell *c, enum horizon horizon)
{
    if (required_devices(s, c))
        return true;
    if (!is_flexible(s, c) || !occupied_devices(s, c))
        return false;
    return horizon != HORIZON_NOW || !may_move(s, now, c);
}

static struct plan find_plan(struct sched *s, int64_t now, const struct cell *c,
                             enum horizon horizon)
{
    bool stays = s->nodes.n > 1 && stays_on_node(s, now, c, horizon);
    uint32_t home = kernel_of(s, c)->node;
    struct plan best = {0};
    for (uint32_t i = 0; i < s->nodes.n; i++) {
        if (stays && i != home)
            continue;
        struct plan plan = plan_on_node(s, now, c, node_at(s, i), horizon);
        if (plan.node && (!best.node || plan.cost < best.cost))
            best = plan;
    }
    return best;
}

/* ---- carrying a plan out ---- */

void planner_demand_release(struct sched *s, struct kernel *k, uint32_t keep_share)
{
    bool is_new = k->evicted_pass < s->planner.pass - 1;
    k->evicted_pass = s->planner.pass;
    k->keep_share = keep_share;
    if (is_new)
        s->act(s->arg, &(struct sched_action){.act = SCHED_EVICT,
                                              .cell = SCHED_NONE,
                                              .kernel = k->number,
                                              .node = k->node,
                                              .devices = k->left});
}

/* Tells the victim to free its share, in addition to what earlier requests have asked of it. */
static void ask_victim(struct sched *s, int64_t now, const struct victim *v)
{
    struct kernel *k = v->kernel;
    uint32_t held = victims_unclaimed(s, k, v->cell ? v->cell->need.share : k->left_share);
    assert(v->share <= held);
    if (!v->cell)
        planner_demand_release(s, k, held - v->share);
    else if (!cell_is_leaving(v->cell))
        suspension_preempt(s, now, v->cell, false);
    k->keep_share = held - v->share;
    k->asked_pass = s->planner.pass;
}

/* Its memory counts as coming free on all of its devices. Beyond HORIZON_NOW a running cell is only
 * reserved, or it would lose time and credit while the request still waits for other cells. */
static void take_victim(struct sched *s, int64_t now, struct node *n, const struct victim *v,
                        enum horizon horizon)
{
    bool is_deferred = false;
    if (v->cell)
        is_deferred = (cell_is_leaving(v->cell) ? v->horizon : horizon) != HORIZON_NOW;
    uint16_t *freed = is_deferred ? n->deferred : n->surplus;
    uint64_t devices = v->cell ? v->cell->devices : v->kernel->left;
    for (; devices; devices &= devices - 1)
        freed[__builtin_ctzll(devices)] += (uint16_t)v->share;
    v->kernel->planned_pass = s->planner.pass;
    if (is_deferred)
        v->kernel->asked_pass = 0;
    else
        ask_victim(s, now, v);
}

/* Memory that is coming free is promised first, so that the free part can serve others now. A
 * tenant that prefetches occupies its free part at once. */
static void promise(struct sched *s, const struct cell *c, struct node *n, unsigned device,
                    enum horizon horizon)
{
    uint32_t own = own_share(s, c, n, device);
    uint32_t lacking = cell_wanted_share(c) > own ? cell_wanted_share(c) - own : 0;
    uint32_t later = horizon == HORIZON_NOW ? 0 : MIN(lacking, n->deferred[device]);
    n->deferred[device] -= (uint16_t)later;
    lacking -= later;
    uint32_t coming = lacking < n->surplus[device] ? lacking : n->surplus[device];
    struct sched_need free = {.devices = 1, .share = lacking - coming};
    n->surplus[device] -= (uint16_t)coming;
    if (!free.share)
        return;
    assert(n->left[device] >= free.share);
    struct kernel *k = kernel_of(s, c);
    uint64_t only = 1ULL << device;
    if (horizon == HORIZON_NOW && own && k->left == only && k->tenant.prefetches == only) {
        residents_give(s, k);
        residents_add(s, k, only, own + free.share);
        return;
    }
    place_take(n, &free, only);
    n->promised[device] += (uint16_t)free.share;
    engine_changed(s, n->number);
}

/* Returns false if the victims have a moment left in which trimming may spare them. */
static bool clear_device(struct sched *s, int64_t now, const struct cell *c, struct node *n,
                         unsigned device, enum horizon horizon)
{
    struct victims victims;
    if (!victims_choose(s, now, c, n, device, missing_share(s, c, n, device, horizon), horizon,
                        &victims))
        return false; /* the victims on another device of the plan were needed here too */
    bool trimming_may_help =
        victims.cost && victims.trimmable && cell_wanted_share(c) < SCHED_WHOLE;
    if (trimming_may_help && !planner_reached(s, now, c->waiting_since + SCHED_TRIM_US))
        return false;
    for (uint32_t i = 0; i < victims.count; i++)
        take_victim(s, now, n, &victims.items[i], horizon);
    promise(s, c, n, device, horizon);
    return true;
}

static void carry_out(struct sched *s, int64_t now, struct cell *c, struct plan plan,
                      enum horizon horizon)
{
    struct kernel *k = kernel_of(s, c);
    bool moves = must_move(s, c, plan.node, (unsigned)__builtin_ctzll(plan.devices));
    bool cleared = true;
    plan.node->crowded |= plan.devices;
    for (uint64_t rest = plan.devices; rest; rest &= rest - 1)
        cleared &= clear_device(s, now, c, plan.node, (unsigned)__builtin_ctzll(rest), horizon);
    c->claim = cleared && horizon == HORIZON_NOW ? plan.devices : 0;
    c->claim_node = plan.node->number;
    if (!cleared)
        return;
    k->planned_pass = s->planner.pass;
    if (moves && is_growing(c))
        engine_pause(s, now, c->number);
    else if (moves)
        planner_demand_release(s, k, 0);
}

/* Returns the time until which new cells go before a run that awaits its return. */
static int64_t return_cutoff(const struct sched *s, const struct cell *c)
{
    if (c->state == CELL_PAUSED)
        return c->waiting_since + s->conf.quantum_us;
    return suspension_cutoff(s, c);
}

/* Only tenants that have refused to leave stand between the request and its devices.
 *
 * A late or withdrawn exit counts as a refusal too. While a run is due to return, no new context
 * may then join the device, or each would have to exit in turn, and a class would never let the run
 * back. That ends after some quanta, because the refusal may last. */
static void blame_refusals(struct sched *s, int64_t now, const struct cell *c, struct plan plan)
{
    struct victims victims;
    bool drains =
        planner_awaits_return(s, now, c) && planner_reached(s, now, return_cutoff(s, c)) &&
        !planner_reached(s, now, return_cutoff(s, c) + STARVATION_QUANTA * s->conf.quantum_us);
    for (uint64_t rest = plan.devices; rest; rest &= rest - 1) {
        unsigned device = (unsigned)__builtin_ctzll(rest);
        if (!victims_choose(s, now, c, plan.node, device,
                            missing_share(s, c, plan.node, device, HORIZON_REFUSED),
                            HORIZON_REFUSED, &victims))
            continue;
        for (uint32_t i = 0; i < victims.count; i++)
            if (victims.items[i].horizon == HORIZON_REFUSED) {
                ask_victim(s, now, &victims.items[i]);
                drains &= !residues_cannot_leave(victims.items[i].kernel);
            }
    }
    if (drains)
        plan.node->draining |= plan.devices;
}

/* A cell that cannot grow where it is must not keep what it has from the cells that it waits for.
 */
static void give_way(struct sched *s, int64_t now, struct cell *c)
{
    if (c->state != CELL_RUNS || c->suspending)
        return;
    if (turns_can_pause(s, c)) {
        engine_pause(s, now, c->number);
        return;
    }
    residents_stop_growing(c);
    engine_tell(s, SCHED_REFUSED, SCHED_WARM, c->number);
}

/* Returns whether the cells on c's device that wait to grow and cannot be paused, of which c is
 * one, hold so much that none of them can grow. One that can will run on, and release its share. */
static bool is_deadlocked(const struct sched *s, const struct cell *c)
{
    struct node *n = node_at(s, c->node);
    uint32_t held = c->need.share;
    uint32_t least_growth = c->wanted_share - c->need.share;
    list_foreach_entry(const struct cell, other, &n->cells, on_node) {
        if (other == c || !(other->devices & c->devices))
            continue;
        if (!is_growing(other) || turns_can_pause(s, other))
            continue;
        held += other->need.share;
        least_growth = MIN(least_growth, other->wanted_share - other->need.share);
    }
    /* A paused cell that can return will step aside or end, and so free its residue. */
    if (!residues_can_return(n, c->devices, held))
        held += residues_of_paused(n, c->devices, NULL);
    return held + least_growth > SCHED_WHOLE;
}

/* Returns whether the growing cell would wait for ever, unless it gives way. One that a pause takes
 * off the device altogether is in nobody's way, but a paused cell's residue may be in its own. */
static bool is_stuck(const struct sched *s, const struct cell *c)
{
    if (!turns_can_pause(s, c) || kernel_of(s, c)->tenant.residue)
        return is_deadlocked(s, c);
    uint32_t residues = residues_of_paused(node_at(s, c->node), c->devices, NULL);
    return c->wanted_share + residues > SCHED_WHOLE;
}

static void wait_without_plan(struct sched *s, int64_t now, struct cell *c)
{
    c->claim = 0;
    for (uint32_t i = 0; i < s->nodes.n; i++)
        node_at(s, i)->crowded |= planner_candidates(s, c, node_at(s, i));
    if (is_growing(c) && is_stuck(s, c)) {
        give_way(s, now, c);
        return;
    }
    if (!s->conf.memory_stays || !s->planner.knows_refusals ||
        find_plan(s, now, c, HORIZON_FINITE).node)
        return;
    struct plan plan = find_plan(s, now, c, HORIZON_REFUSED);
    if (plan.node)
        blame_refusals(s, now, c, plan);
}

/* ---- a pass ---- */

static bool has_had_turn(const struct sched *s, const struct cell *c)
{
    if (!s->conf.quantum_us || is_growing(c))
        return false;
    return c->run.had_turn || c->served >= s->conf.quantum_us;
}

bool planner_awaits_return(const struct sched *s, int64_t now, const struct cell *c)
{
    return has_had_turn(s, c) && (c->state == CELL_PAUSED || suspension_is_returning(s, now, c));
}

/* A starving request is promised the memory of running cells too, so that none overtakes it. */
static enum horizon starvation_horizon(struct sched *s, int64_t now, const struct cell *c)
{
    if (s->conf.patience_us != SCHED_EVER &&
        planner_reached(s, now, c->waiting_since + s->conf.patience_us))
        return HORIZON_FINITE;
    if (!s->conf.quantum_us)
        return HORIZON_NOW;
    int64_t patience =
        has_had_turn(s, c) ? STARVATION_QUANTA * turns_length(s, now, c) : s->conf.quantum_us;
    if (planner_reached(s, now, c->waiting_since + patience))
        return HORIZON_SOON;
    if (planner_awaits_return(s, now, c) && planner_reached(s, now, return_cutoff(s, c)))
        return HORIZON_SHORT;
    return HORIZON_NOW;
}

static struct ranked rank_request(struct sched *s, int64_t now, struct cell *c, size_t position)
{
    struct ranked r = {.cell = c, .urgency = URGENCY_NEW, .position = position};
    if (!c->need.devices)
        return r;
    enum horizon horizon = starvation_horizon(s, now, c);
    if (c->suspending) { /* it needs memory to reach the savepoint that others wait for */
        r.urgency = URGENCY_CLAIMED;
        r.key = INT64_MIN;
    } else if (horizon == HORIZON_SHORT) {
        r.urgency = URGENCY_STARVING;
        r.key = return_cutoff(s, c);
        r.is_due = true;
    } else if (c->claim && !planner_awaits_return(s, now, c)) {
        r.urgency = URGENCY_CLAIMED;
        r.key = c->waiting_since;
    } else if (horizon != HORIZON_NOW) {
        r.urgency = URGENCY_STARVING;
        r.key = c->waiting_since;
    } else if (is_growing(c)) {
        r.urgency = URGENCY_GROWING;
    } else if (has_had_turn(s, c)) {
        r.urgency = URGENCY_PAUSED;
        r.key = c->waiting_since;
    }
    return r;
}

static int compare_ranked(const void *left, const void *right)
{
    const struct ranked *a = left, *b = right;
    bool is_claimed = a->urgency == URGENCY_CLAIMED || b->urgency == URGENCY_CLAIMED;
    if (!is_claimed && a->cell->priority != b->cell->priority)
        return a->cell->priority > b->cell->priority ? -1 : 1;
    if (a->urgency != b->urgency)
        return a->urgency < b->urgency ? -1 : 1;
    if (a->key != b->key)
        return a->key < b->key ? -1 : 1;
    if (a->is_due != b->is_due)
        return b->is_due ? -1 : 1;
    if (a->is_due && a->cell->waiting_since != b->cell->waiting_since)
        return a->cell->waiting_since < b->cell->waiting_since ? -1 : 1;
    return a->position < b->position ? -1 : 1;
}

/* Puts the cells that arrived before a due run's cutoff ahead of it, so that one hand-over serves
 * all of them. So it does with cells that must grow, because the run waits for their end. */
static void admit_before_due_runs(struct ranked *order, size_t count)
{
    int64_t earliest = SCHED_EVER, latest = INT64_MIN;
    for (size_t i = 0; i < count; i++)
        if (order[i].is_due) {
            earliest = MIN(earliest, order[i].key);
            latest = MAX(latest, order[i].key);
        }
    for (size_t i = 0; i < count && earliest != SCHED_EVER; i++) {
        struct ranked *r = &order[i];
        if (r->urgency == URGENCY_CLAIMED || r->is_due)
            continue;
        if (r->urgency == URGENCY_PAUSED)
            continue; /* a run that is not due yet */
        if (is_growing(r->cell)) {
            r->urgency = URGENCY_STARVING;
            r->key = MIN(r->cell->submitted, earliest);
        } else if (r->cell->waiting_since <= latest) {
            r->urgency = URGENCY_STARVING;
            r->key = r->cell->waiting_since;
        }
    }
}

static size_t order_requests(struct sched *s, int64_t now)
{
    struct planner *p = &s->planner;
    size_t count = 0;
    if (p->order_capacity < s->cells.n) {
        p->order_capacity = 2 * (size_t)s->cells.n;
        p->order = xrealloc(p->order, p->order_capacity * sizeof *p->order);
    }
    list_foreach(it, &p->growing)
    {
        p->order[count] = rank_request(s, now, container_of(it, struct cell, growing), count);
        count++;
    }
    for (uint32_t i = 0; i < s->nwaiting; i++, count++)
        p->order[count] = rank_request(s, now, cell_at(s, s->waiting[i]), count);
    admit_before_due_runs(p->order, count);
    if (count > 1)
        qsort(p->order, count, sizeof *p->order, compare_ranked);
    return count;
}

static bool exceeds_limit(const struct sched *s, const struct cell *c)
{
    struct sched_need more = {.devices = 1, .share = c->wanted_share - c->need.share};
    return users_beyond(&s->users, kernel_of(s, c)->user, is_growing(c) ? &more : &c->need);
}

/* Returns false if the request waits without a plan. */
static bool serve(struct sched *s, int64_t now, struct cell *c, bool may_plan)
{
    if (exceeds_limit(s, c)) {
        c->claim = 0;
        if (is_growing(c))
            give_way(s, now, c);
        return true;
    }
    /* An earlier request counts on this one's memory. */
    bool is_victim = c->need.devices && kernel_of(s, c)->planned_pass == s->planner.pass;
    if (is_victim && is_growing(c))
        give_way(s, now, c);
    if (is_victim || grant_if_it_fits(s, now, c)) {
        c->claim = 0;
        return true;
    }
    if (!c->need.devices || !may_plan)
        return true;
    s->planner.has_marks = true;
    enum horizon furthest = starvation_horizon(s, now, c);
    for (enum horizon horizon = HORIZON_NOW; horizon <= furthest; horizon++) {
        if (horizon == HORIZON_SHORT && !planner_awaits_return(s, now, c))
            continue;
        struct plan plan = find_plan(s, now, c, horizon);
        if (plan.node) {
            carry_out(s, now, c, plan, horizon);
            return true;
        }
    }
    wait_without_plan(s, now, c);
    return false;
}

void planner_begin(struct sched *s, int64_t now)
{
    struct planner *p = &s->planner;
    unsigned failures = 0;
    for (uint32_t i = 0; p->has_marks && i < s->nodes.n; i++)
        node_at(s, i)->crowded = node_at(s, i)->draining = 0;
    p->has_marks = false;
    p->pass++;
    size_t count = order_requests(s, now);
    for (size_t i = 0; i < count; i++) {
        struct cell *c = p->order[i].cell;
        if (c->state == CELL_PAUSING) /* it was growing, and has become a victim */
            continue;
        bool is_bound = required_devices(s, c) || c->claim;
        p->requester = c->need.devices ? c : NULL;
        if (!serve(s, now, c, is_bound || failures < UNBOUND_PLANS_MAX))
            failures += !is_bound;
        p->requester = NULL;
    }
    if (p->knows_costs)
        headroom_keep(s, now);
}

void planner_end(struct sched *s)
{
    for (uint32_t i = 0; s->planner.has_marks && i < s->nodes.n; i++) {
        struct node *n = node_at(s, i);
        for (unsigned device = 0; device < n->size.devices; device++) {
            struct sched_need promised = {.devices = 1, .share = n->promised[device]};
            if (promised.share)
                place_give(n, &promised, 1ULL << device);
            n->promised[device] = n->surplus[device] = n->deferred[device] = 0;
        }
        engine_changed(s, i);
    }
}
