#include "sched/sched.h"

#include <math.h>
#include <string.h>
#include <sys/param.h>

#include "base/alloc.h"
#include "sched/engine.h"
#include "sched/need.h"

/* ---- accounts ---- */

struct sched_totals sched_totals(const struct sched *s, int64_t now)
{
    struct sched_totals t = s->totals;
    double passed = (double)(now - s->last);
    t.held += (double)((int64_t)s->held + s->surcharge) / SCHED_WHOLE * passed;
    t.used += fmax(0, (double)((int64_t)s->used + s->surcharge)) / SCHED_WHOLE * passed;
    t.queued += s->nwaiting * passed;
    return t;
}

void engine_account(struct sched *s, int64_t now)
{
    s->totals = sched_totals(s, now);
    s->last = now;
    users_now(&s->users, now);
}

static uint32_t thousandths(const struct sched_need *need)
{
    return need->devices * need->share;
}

void engine_tell(struct sched *s, enum sched_act act, enum sched_how how, uint32_t cell)
{
    const struct cell *c = cell_at(s, cell);
    struct sched_action a = {.act = act,
                             .how = how,
                             .cell = cell,
                             .kernel = c->kernel,
                             .node = c->node,
                             .devices = c->devices};
    s->act(s->arg, &a);
}

/* ---- devices ---- */

/* To be called after anything that changes what a node has. */
void engine_changed(struct sched *s, uint32_t node)
{
    struct node *n = node_at(s, node);
    bool whole = n->size.devices == s->most && place_promised(n).devices == s->most;
    uint32_t before = n->available.devices;
    s->whole += whole - n->whole;
    n->whole = whole;
    n->available = place_available(n);
    if (n->available.devices != before) {
        list_remove(&n->like);
        list_append(&s->like[n->available.devices], &n->like);
    }
}

static void keep_for(struct sched *s, struct cell *c, uint32_t node)
{
    struct node *n = node_at(s, node);
    c->node = node;
    place_add(&n->claimed, &c->need);
    engine_changed(s, node);
}

static void keep_no_more(struct sched *s, struct cell *c)
{
    if (c->node == SCHED_NONE)
        return;
    place_subtract(&node_at(s, c->node)->claimed, &c->need);
    engine_changed(s, c->node);
    c->node = SCHED_NONE;
    if (s->favoured == c->number)
        s->favoured = SCHED_NONE;
}

static bool has_replica(const struct kernel *k, uint32_t node)
{
    for (uint32_t i = 0; i < k->nreplicas; i++)
        if (k->replicas[i] == node)
            return true;
    return false;
}

static enum sched_how how_there(const struct sched *s, const struct kernel *k, uint32_t node,
                                uint64_t devices)
{
    if (s->conf.policy->cold || k->lost || k->node == SCHED_NONE)
        return SCHED_COLD;
    if (k->node == node && (!k->devices || (devices & ~k->devices) == 0))
        return SCHED_WARM; /* a process keeps to the devices that it has seen first */
    return k->node == node || has_replica(k, node) ? SCHED_RESTORE : SCHED_MOVE;
}

static void add_replica(struct sched *s, struct kernel *k, uint32_t node)
{
    uint32_t i = k->nreplicas;
    if (i < s->conf.replicas) {
        k->nreplicas++;
    } else {
        i = k->oldest;
        k->oldest = (i + 1) % k->nreplicas;
        node_at(s, k->replicas[i])->kernels--;
    }
    k->replicas[i] = node;
    node_at(s, node)->kernels++;
}

/* The kernel's process is on this node now. */
static void settle(struct sched *s, struct kernel *k, uint32_t node, uint64_t devices)
{
    if (!has_replica(k, node))
        add_replica(s, k, node);
    k->node = node;
    k->devices = devices ? devices : k->devices; /* its process keeps to those that it has used */
    k->lost = false;
}

/* `devices`: for a share, the one to take it from; 0: any. */
void engine_start(struct sched *s, uint32_t cell, uint32_t node, uint64_t devices)
{
    struct cell *c = cell_at(s, cell);
    struct kernel *k = kernel_of(s, c);
    struct node *n = node_at(s, node);
    keep_no_more(s, c);
    if (!devices && k->node == node && !place_part(&c->need))
        devices = k->devices;
    c->devices = place_take(n, &c->need, devices);
    c->node = node;
    engine_changed(s, node);
    bool again = c->state == CELL_PAUSED;
    enum sched_how how = how_there(s, k, node, c->devices);
    c->state = CELL_STARTS;
    c->turn_began = s->last;
    if (again)
        c->run.away_us = s->last - c->preempted_at;
    if (again && c->kept)
        turns_charge_offloading(s, c);
    k->swapped = false;
    c->claim = 0;
    list_append(&n->cells, &c->on_node);
    s->held += thousandths(&c->need);
    users_take(&s->users, k->user, &c->need);
    s->totals.losses += k->lost;
    s->totals.moves += how == SCHED_MOVE;
    s->totals.starts++;
    settle(s, k, node, c->devices);
    engine_tell(s, again ? SCHED_RESUME : SCHED_START, how, cell);
    residents_split_time(s, node, c->devices, NULL);
}

static void release(struct sched *s, const struct kernel *k, uint32_t node,
                    const struct sched_need *need, uint64_t devices)
{
    place_give(node_at(s, node), need, devices);
    engine_changed(s, node);
    s->held -= thousandths(need);
    users_give(&s->users, k->user, need);
}

/* A kernel without a cell gives its devices back. */
static void let_go(struct sched *s, struct kernel *k)
{
    list_remove(&k->idle);
    k->holding = false;
    release(s, k, k->node, &k->holds, k->devices);
}

void engine_expect(struct sched *s, struct cell *c)
{
    c->expected = c->need;
    c->expected.devices -= place_part(&c->need); /* a share frees no whole device */
    place_add(&node_at(s, c->node)->coming, &c->expected);
    engine_changed(s, c->node);
}

static void expect_no_more(struct sched *s, const struct cell *c)
{
    place_subtract(&node_at(s, c->node)->coming, &c->expected);
}

void engine_cancel_preemption(struct sched *s, const struct cell *c)
{
    expect_no_more(s, c);
    engine_changed(s, c->node);
    for (uint32_t i = 0; i < s->nwaiting; i++) /* they may have counted on its devices */
        keep_no_more(s, cell_at(s, s->waiting[i]));
}

void engine_pause(struct sched *s, int64_t now, uint32_t cell)
{
    struct cell *c = cell_at(s, cell);
    engine_expect(s, c);
    list_remove(&c->growing);
    c->preempted_at = now;
    kernel_of(s, c)->keep_share = 0; /* unless the planner raises it */
    s->used -= thousandths(&c->need) - c->idle;
    c->served += now - c->since;
    c->state = CELL_PAUSING;
    s->totals.pauses++;
    engine_tell(s, SCHED_PAUSE, SCHED_WARM, cell);
}

/* ---- who goes where ---- */

/* Whether a cell may start there. A long one leaves spare nodes alone; and what is left of a shared
 * device may be what the node owes to another. */
static bool is_open(const struct node *n, const struct sched_need *need, bool careful)
{
    return !(careful && n->whole) && !(place_part(need) && place_owes(n)) &&
           place_fits(n, need, &n->available);
}

/* Where the kernel's state is, if that node is as good as others with so many devices available. */
static uint32_t at_home(const struct sched *s, const struct kernel *k,
                        const struct sched_need *need, uint32_t available, bool careful)
{
    for (uint32_t i = 0; i <= k->nreplicas; i++) {
        uint32_t node = i ? k->replicas[i - 1] : k->node;
        if (node == SCHED_NONE)
            continue;
        const struct node *n = node_at(s, node);
        if (n->available.devices == available && is_open(n, need, careful))
            return node;
    }
    return SCHED_NONE;
}

/* Of the nodes with so many devices available one that fits, with the fewest cores. */
static uint32_t elsewhere(const struct sched *s, const struct sched_need *need, uint32_t available,
                          bool careful)
{
    uint32_t best = SCHED_NONE;
    list_foreach_entry(const struct node, n, (struct list *)&s->like[available], like) {
        if (!is_open(n, need, careful))
            continue;
        if (best == SCHED_NONE || n->available.cores < node_at(s, best)->available.cores)
            best = n->number;
        if (!need->cores)
            break;
    }
    return best;
}

/* What is left over is best left together, so it is a node with as few devices as are enough. */
static uint32_t find_packed(const struct sched *s, const struct cell *c, bool careful)
{
    uint32_t node = SCHED_NONE, n = place_part(&c->need) ? 0 : c->need.devices;
    for (; n <= s->most && node == SCHED_NONE; n++) {
        if (list_empty(&s->like[n]))
            continue;
        node = at_home(s, kernel_of(s, c), &c->need, n, careful);
        if (node == SCHED_NONE)
            node = elsewhere(s, &c->need, n, careful);
    }
    return node;
}

/* The one with the least mark. */
static uint32_t find_marked(const struct sched *s, const struct cell *c, bool careful,
                            uint64_t *devices)
{
    uint32_t best = SCHED_NONE;
    double least = 0;
    for (uint32_t i = 0; i < s->nodes.n; i++) {
        const struct node *n = node_at(s, i);
        uint64_t on;
        if (!is_open(n, &c->need, careful))
            continue;
        double mark = s->conf.placement->mark(n, &c->need, &s->mix, &on);
        if (best != SCHED_NONE && mark >= least)
            continue;
        best = i;
        least = mark;
        *devices = on;
    }
    return best;
}

/* Where the cell starts; for a share of a device perhaps also on which. */
static uint32_t find(const struct sched *s, const struct cell *c, bool is_long, uint64_t *devices)
{
    bool careful = is_long && c->need.devices && s->nspare && s->whole <= s->nspare;
    return s->conf.placement && s->conf.placement->mark ? find_marked(s, c, careful, devices)
                                                        : find_packed(s, c, careful);
}

/* Frees what `need` says on the node where that costs least, by pausing long cells. SCHED_NONE:
 * that is nowhere possible, or, with `more`, without pausing any. */
static uint32_t make_room(struct sched *s, int64_t now, const struct sched_need *need, bool more)
{
    const struct cell *plan[SCHED_DEVICES], *best[SCHED_DEVICES];
    uint32_t node = SCHED_NONE;
    int count = 0;
    double least = 0;
    for (uint32_t i = 0; i < s->nodes.n; i++) {
        int n = yield_plan(s, node_at(s, i), need, now, plan);
        double loss = yield_loss(&s->conf, plan, n, now);
        if (n < more || (node != SCHED_NONE && loss >= least))
            continue;
        node = i;
        count = n;
        least = loss;
        memcpy(best, plan, (size_t)n * sizeof *best);
    }
    bool needs_memory = count && need->memory > place_promised(node_at(s, node)).memory;
    for (int i = 0; i < count; i++)
        suspension_preempt(s, now, cell_at(s, best[i]->number), needs_memory);
    return node;
}

/* The node is kept for the cell. */
static void claim(struct sched *s, int64_t now, struct cell *c)
{
    uint32_t node = make_room(s, now, &c->need, false);
    if (node != SCHED_NONE)
        keep_for(s, c, node);
}

/* Keeps nodes free, so that the next short cell need not wait until others have paused. */
static void keep_spare(struct sched *s, int64_t now)
{
    struct sched_need all = {.devices = s->most, .share = SCHED_WHOLE};
    while (s->whole < s->nspare && make_room(s, now, &all, true) != SCHED_NONE)
        ;
}

static bool at_least(const struct sched_need *a, const struct sched_need *b)
{
    return a->devices >= b->devices && a->share >= b->share && a->cores >= b->cores &&
           a->memory >= b->memory;
}

static uint32_t find_again(const struct sched *s, const struct cell *c)
{
    uint32_t node = kernel_of(s, c)->node;
    const struct node *n = node_at(s, node);
    return place_fits(n, &c->need, &n->available) ? node : SCHED_NONE;
}

static uint64_t barred_devices(const struct sched *s, const struct cell *c)
{
    if (!c->need.devices)
        return 0;
    return ~users_devices(&s->users, kernel_of(s, c)->user) |
           residents_avoided(s, c, node_at(s, 0)) | residues_closed_devices(s, c);
}

/* The planner frees devices, but neither cores nor host memory. */
static bool is_left_to_planner(const struct sched *s, const struct cell *c)
{
    for (uint32_t i = 0; planner_enabled(s) && c->need.devices && i < s->nodes.n; i++) {
        const struct sched_size *rest = &node_at(s, i)->rest;
        if (c->need.cores <= rest->cores && c->need.memory <= rest->memory)
            return true;
    }
    return false;
}

static bool place_free(struct sched *s, int64_t now, uint32_t cell)
{
    struct cell *c = cell_at(s, cell);
    bool is_long = yield_long(s, c, now);
    bool may_pause = !is_long && !is_left_to_planner(s, c);
    uint64_t devices = bound_devices(s, c);
    const struct node *home = devices ? node_at(s, kernel_of(s, c)->node) : NULL;
    if (home && !place_has_share(home, devices, c->need.share)) {
        const struct cell *plan[SCHED_DEVICES];
        for (int n = may_pause ? yield_devices(s, home, devices, now, plan) : 0; n > 0; n--)
            suspension_preempt(s, now, cell_at(s, plan[n - 1]->number), false);
        return false;
    }
    if (c->node != SCHED_NONE) {
        const struct node *n = node_at(s, c->node);
        if (place_fits(n, &c->need, &n->rest)) {
            engine_start(s, cell, c->node, devices);
            return true;
        }
    }
    uint32_t node = home ? find_again(s, c) : find(s, c, is_long, &devices);
    if (node != SCHED_NONE) {
        engine_start(s, cell, node, devices);
        return true;
    }
    if (c->node == SCHED_NONE && may_pause && s->conf.policy->remains && !barred_devices(s, c))
        claim(s, now, c);
    return false;
}

/* As place_free(), among the devices that the cell's user may have. */
static bool place_permitted(struct sched *s, int64_t now, uint32_t cell)
{
    uint64_t barred = barred_devices(s, cell_at(s, cell));
    uint16_t concealed[SCHED_DEVICES];
    if (!barred)
        return place_free(s, now, cell);
    if (barred & bound_devices(s, cell_at(s, cell)))
        return false;
    place_conceal(node_at(s, 0), barred, concealed);
    engine_changed(s, 0);
    bool placed = place_free(s, now, cell);
    place_reveal(node_at(s, 0), barred, concealed);
    if (!placed) /* a claim would take a barred device from those who may have it */
        keep_no_more(s, cell_at(s, cell));
    engine_changed(s, 0);
    return placed;
}

/* Starts the cell if it can. */
bool engine_place(struct sched *s, int64_t now, uint32_t cell)
{
    const struct cell *c = cell_at(s, cell);
    struct kernel *k = kernel_of(s, c);
    uint64_t left = k->left;
    if (!left)
        return place_permitted(s, now, cell);
    uint32_t node = k->node;
    residents_give(s, k);
    bool placed = place_permitted(s, now, cell);
    if (placed && k->node == node)
        left &= ~c->devices;
    if (k->node == node) /* else its process there is given up */
        residents_add(s, k, left, k->left_share);
    residents_settle(k);
    return placed;
}

static bool impatient(const struct sched *s, int64_t now, uint32_t cell)
{
    const struct cell *c = cell_at(s, cell);
    return now - c->submitted - c->served > s->conf.patience_us;
}

/* The cell has waited for too long. Of the node with the most free, all that comes free is kept for
 * it: it starts when those that run there now have ended. Only one cell at a time is favoured, or
 * too much would lie idle; and none that waits for withheld devices. */
static bool favour(struct sched *s, struct cell *c)
{
    uint32_t best = SCHED_NONE;
    if (c->need.devices == 1 && kernel_of(s, c)->required)
        return false; /* reserving other devices would not help it */
    for (uint32_t i = 0; i < s->nodes.n; i++) {
        const struct node *n = node_at(s, i);
        struct sched_size size = n->size;
        size.devices -= (uint32_t)__builtin_popcountll(n->withheld);
        if (place_holds(&size, &c->need) && !place_owes(n) &&
            (best == SCHED_NONE || n->rest.devices > node_at(s, best)->rest.devices))
            best = i;
    }
    if (best == SCHED_NONE)
        return false;
    s->favoured = c->number;
    keep_for(s, c, best);
    return true;
}

/* Whoever can start does so, in the order of ranks; where one cannot, smaller ones pass it. Those
 * before `first` are known to be unable. */
static void fill_from(struct sched *s, int64_t now, uint32_t first)
{
    struct sched_need failed = {UINT32_MAX, UINT32_MAX, UINT32_MAX, UINT32_MAX};
    struct sched_need hopeless = failed; /* no node can be kept for it */
    s->planner.replan_us = SCHED_EVER;
    if (planner_enabled(s))
        planner_begin(s, now);
    uint32_t left = first;
    bool again = false, favours = s->favoured != SCHED_NONE;
    for (uint32_t i = first; i < s->nwaiting; i++) {
        uint32_t cell = s->waiting[i];
        struct cell *c = cell_at(s, cell);
        if (users_beyond(&s->users, kernel_of(s, c)->user, &c->need)) {
            s->waiting[left++] = cell;
            again |= c->node != SCHED_NONE;
            keep_no_more(s, c); /* or it would keep from others what it may not have */
            continue;
        }
        if (planner_enabled(s) && c->need.devices) { /* the planner has dealt with it */
            s->waiting[left++] = cell;
            continue;
        }
        bool hopes = c->node != SCHED_NONE || kernel_of(s, c)->left || !at_least(&c->need, &failed);
        if (hopes && engine_place(s, now, cell))
            continue;
        s->waiting[left++] = cell;
        if (c->node != SCHED_NONE || barred_devices(s, c))
            continue;
        if (!bound_devices(s, c) && at_least(&failed, &c->need))
            failed = c->need;
        /* with one that has just started it is the first one's turn, in the next pass */
        if (!favours && s->favoured == SCHED_NONE && !at_least(&c->need, &hopeless) &&
            impatient(s, now, cell) && !favour(s, c))
            hopeless = c->need;
    }
    s->nwaiting = left;
    planner_end(s);
    if (again)
        fill_from(s, now, 0);
    else
        keep_spare(s, now);
}

void engine_fill(struct sched *s, int64_t now)
{
    for (uint32_t i = 0; s->conf.withholds_on_release && i < s->nodes.n; i++)
        sched_withhold(s, now, i, node_at(s, i)->unusable);
    if (s->conf.policy->changes)
        queue_reorder(s, now);
    fill_from(s, now, 0);
}

/* Nothing has become free: of those that wait in the order of submission only the last one, which
 * has just come, can start, unless the first one has had enough of being passed. */
static void fill_last(struct sched *s, int64_t now)
{
    if (s->conf.policy->changes || s->users.has_terms || planner_enabled(s) ||
        (s->favoured == SCHED_NONE && impatient(s, now, s->waiting[0])))
        engine_fill(s, now);
    else
        fill_from(s, now, s->nwaiting - 1);
}

/* ---- what has happened ---- */

struct sched *sched_new(const struct sched_conf *conf, sched_fn act, void *arg)
{
    struct sched *s = xcalloc(1, sizeof *s);
    s->conf = *conf;
    s->act = act;
    s->arg = arg;
    s->users.half_life = conf->policy->half_life_us ? conf->half_life_us : 0;
    s->users.limit = conf->limit;
    s->favoured = SCHED_NONE;
    s->planner = (struct planner){.pass = 2, .replan_us = SCHED_EVER};
    list_init(&s->planner.growing);
    list_init(&s->idle);
    for (size_t i = 0; i < COUNTOF(s->like); i++)
        list_init(&s->like[i]);
    return s;
}

void sched_free(struct sched *s)
{
    if (!s)
        return;
    slots_free(&s->nodes);
    slots_free(&s->kernels);
    slots_free(&s->cells);
    users_free(&s->users);
    free(s->waiting);
    free(s->planner.order);
    free(s);
}

/* How many of the largest nodes are kept free: never all. */
static void count_spare(struct sched *s, uint32_t devices)
{
    if (devices > s->most) {
        s->most = devices;
        s->nmost = 0;
        for (uint32_t i = 0; i < s->nodes.n; i++)
            engine_changed(s, i);
    }
    s->nmost += devices == s->most;
    s->nspare = s->conf.spare && s->most ? (s->nmost + s->conf.spare / 2) / s->conf.spare : 0;
}

uint32_t sched_node(struct sched *s, int64_t now, const struct sched_size *size)
{
    engine_account(s, now);
    uint32_t i = slots_take(&s->nodes, sizeof(struct node));
    struct node *n = node_at(s, i);
    n->size = *size;
    n->free = size->devices == SCHED_DEVICES ? ~0ULL : (1ULL << size->devices) - 1;
    n->rest = *size;
    n->number = i;
    list_init(&n->cells);
    list_init(&n->residents);
    list_append(&s->like[0], &n->like);
    for (uint32_t k = 0; k < size->devices; k++)
        n->left[k] = SCHED_WHOLE;
    users_node(&s->users, size);
    count_spare(s, size->devices);
    engine_changed(s, i);
    engine_fill(s, now);
    return i;
}

void sched_more(struct sched *s, int64_t now, uint32_t node, uint32_t devices)
{
    struct node *n = node_at(s, node);
    engine_account(s, now);
    for (uint32_t i = 0; i < devices; i++) {
        n->left[n->size.devices] = SCHED_WHOLE;
        n->free |= 1ULL << n->size.devices++;
    }
    n->rest.devices += devices;
    users_node(&s->users, &(struct sched_size){.devices = devices});
    count_spare(s, n->size.devices);
    engine_changed(s, node);
    engine_fill(s, now);
}

void sched_islands(struct sched *s, uint32_t node, const uint8_t *island)
{
    struct node *n = node_at(s, node);
    n->islands = 0;
    for (uint32_t i = 0; i < n->size.devices; i++) {
        n->island[i] = island[i];
        n->islands = island[i] >= n->islands ? island[i] + 1U : n->islands;
    }
}

void sched_withhold(struct sched *s, int64_t now, uint32_t node, uint64_t devices)
{
    static const struct sched_need whole = {.devices = 1, .share = SCHED_WHOLE};
    struct node *n = node_at(s, node);
    uint64_t back = n->withheld & ~devices, more = devices & n->free;
    n->unusable = devices;
    if (!back && !more)
        return;
    engine_account(s, now);
    place_give(n, &whole, back);
    for (uint64_t left = more; left; left &= left - 1)
        place_take(n, &whole, left & -left);
    n->withheld = (n->withheld & ~back) | more;
    engine_changed(s, node);
    for (uint32_t i = 0; i < s->nwaiting; i++) { /* what was kept here may never come */
        struct cell *c = cell_at(s, s->waiting[i]);
        if (c->node == node || c->number == s->favoured)
            keep_no_more(s, c);
    }
    engine_fill(s, now);
}

/* The node with the fewest kernels that is not among `k`'s. */
static uint32_t emptiest(const struct sched *s, const struct kernel *k)
{
    uint32_t best = SCHED_NONE;
    for (uint32_t i = 0; i < s->nodes.n; i++)
        if (!has_replica(k, i) &&
            (best == SCHED_NONE || node_at(s, i)->kernels < node_at(s, best)->kernels))
            best = i;
    return best;
}

uint32_t sched_kernel(struct sched *s, int64_t now, uint32_t user)
{
    engine_account(s, now);
    uint32_t number = slots_take(&s->kernels, sizeof(struct kernel));
    struct kernel *k = s->kernels.items[number];
    list_init(&k->idle);
    list_init(&k->resident);
    k->number = number;
    k->user = user;
    while (k->nreplicas < s->conf.replicas && k->nreplicas < s->nodes.n) {
        uint32_t node = emptiest(s, k);
        k->replicas[k->nreplicas++] = node;
        node_at(s, node)->kernels++;
    }
    k->node = k->nreplicas ? k->replicas[0] : SCHED_NONE;
    return number;
}

void sched_join(struct sched *s, int64_t now, uint32_t user, uint32_t group,
                const struct sched_limit *limit)
{
    engine_account(s, now);
    users_join(&s->users, user, group, limit);
}

void sched_had(struct sched *s, int64_t now, uint32_t user, int64_t device_us)
{
    engine_account(s, now);
    users_had(&s->users, user, device_us);
}

struct sched_use sched_use(struct sched *s, int64_t now, uint32_t user)
{
    engine_account(s, now);
    return users_use(&s->users, user);
}

void sched_elsewhere(struct sched *s, int64_t now, uint32_t user, const struct sched_use *use)
{
    engine_account(s, now);
    users_elsewhere(&s->users, user, use);
    engine_fill(s, now);
}

void sched_closed(struct sched *s, int64_t now, uint32_t kernel)
{
    struct kernel *k = s->kernels.items[kernel];
    engine_account(s, now);
    for (uint32_t i = 0; i < k->nreplicas; i++)
        node_at(s, k->replicas[i])->kernels--;
    s->kernels.gone[s->kernels.ngone++] = kernel;
    k->restore_us = 0;
    sched_left(s, now, kernel);
    if (k->holding) {
        let_go(s, k);
        engine_fill(s, now);
    }
}

static int too_much(const struct sched_need *need, const struct sched_size *most, struct err *e)
{
    char wanted[NEED_TEXT_MAX], has[NEED_TEXT_MAX];
    struct sched_need all = {.devices = need->devices ? most->devices : 0,
                             .share = SCHED_WHOLE,
                             .cores = need->cores ? most->cores : 0,
                             .memory = need->memory ? most->memory : 0};
    return err_set(
        e, ERR_INVALID, "no node can provide %s; the largest has %s", need_text(need, wanted),
        *need_text(&all, has) ? has : "no devices (reitos doctor --gpu checks for GPUs)");
}

int sched_check(const struct sched *s, const struct sched_need *need, struct err *e)
{
    struct sched_size most = {0};
    if (need->share > SCHED_WHOLE || (need->devices > 0 && need->share == 0) ||
        (need->devices > 1 && need->share < SCHED_WHOLE))
        return err_set(e, ERR_INVALID,
                       "%u thousandths of each of %u devices: only one device can be shared",
                       need->share, need->devices);
    for (uint32_t i = 0; i < s->nodes.n; i++) {
        const struct sched_size *size = &node_at(s, i)->size;
        if (place_holds(size, need))
            return users_ever(&s->users, need, e);
        if (size->devices > most.devices ||
            (size->devices == most.devices && size->cores > most.cores))
            most = *size;
    }
    return too_much(need, &most, e);
}

/* Devices that its kernel holds already are the cell's at once. */
static void take_held(struct sched *s, struct kernel *k, struct cell *c)
{
    list_remove(&k->idle);
    k->holding = false;
    c->idle = thousandths(&k->holds) - thousandths(&c->need);
    c->need = k->holds;
    c->devices = k->devices;
    c->node = k->node;
    c->state = CELL_STARTS;
    list_append(&node_at(s, c->node)->cells, &c->on_node);
    s->totals.starts++;
    engine_tell(s, SCHED_START, SCHED_WARM, c->number);
}

int64_t sched_submit(struct sched *s, int64_t now, uint32_t kernel, const struct sched_need *need,
                     int64_t length_us, struct err *e)
{
    int rc = sched_check(s, need, e);
    engine_account(s, now);
    if (rc >= 0)
        rc = users_check(&s->users, ((struct kernel *)s->kernels.items[kernel])->user, need, e);
    if (rc < 0)
        return rc;
    mix_add(&s->mix, need);
    uint32_t number = slots_take(&s->cells, sizeof(struct cell));
    struct cell *c = cell_at(s, number);
    *c = (struct cell){.number = number,
                       .kernel = kernel,
                       .node = SCHED_NONE,
                       .need = *need,
                       .submitted = now,
                       .waiting_since = now,
                       .length = length_us,
                       .state = CELL_WAITS};
    list_init(&c->on_node);
    list_init(&c->growing);
    suspension_attach(s, c);
    struct kernel *k = kernel_of(s, c);
    if (k->holding && at_least(&k->holds, need)) {
        take_held(s, k, c);
    } else {
        bool frees = k->holding;
        if (frees)
            let_go(s, k);
        queue_add(s, now, number);
        if (frees)
            engine_fill(s, now);
        else
            fill_last(s, now);
    }
    return number;
}

int64_t sched_adopt(struct sched *s, int64_t now, uint32_t kernel, const struct sched_need *need,
                    uint64_t devices)
{
    uint32_t node = ((struct kernel *)s->kernels.items[kernel])->node;
    const struct node *n = node_at(s, node);
    bool valid = (uint32_t)__builtin_popcountll(devices) == need->devices && need->share &&
                 (need->devices < 2 || need->share == SCHED_WHOLE);
    if (!valid || !place_has_share(n, devices, need->share) || !place_fits(n, need, &n->rest))
        return ERR_CONFLICT;
    engine_account(s, now);
    uint32_t number = slots_take(&s->cells, sizeof(struct cell));
    *cell_at(s, number) = (struct cell){.number = number,
                                        .kernel = kernel,
                                        .node = SCHED_NONE,
                                        .need = *need,
                                        .submitted = now,
                                        .state = CELL_WAITS};
    list_init(&cell_at(s, number)->growing);
    kernel_of(s, cell_at(s, number))->cell = cell_at(s, number);
    engine_start(s, number, node, devices);
    return number;
}

void sched_began(struct sched *s, int64_t now, uint32_t cell)
{
    struct cell *c = cell_at(s, cell);
    engine_account(s, now);
    c->state = CELL_RUNS;
    c->since = now;
    s->used += thousandths(&c->need) - c->idle;
    suspension_settle(s, now, c);
    if (s->planner.has_marks) /* its turn can now be timed */
        s->planner.replan_us = now;
}

static void leave_node(struct sched *s, struct cell *c)
{
    if (cell_is_leaving(c))
        expect_no_more(s, c); /* release() follows */
    list_remove(&c->on_node);
    list_remove(&c->growing);
    residents_split_time(s, c->node, c->devices, c);
}

void sched_paused(struct sched *s, int64_t now, uint32_t cell)
{
    sched_offloaded(s, now, cell, 0);
}

void sched_offloaded(struct sched *s, int64_t now, uint32_t cell, uint32_t kept)
{
    struct cell *c = cell_at(s, cell);
    engine_account(s, now);
    leave_node(s, c);
    release(s, kernel_of(s, c), c->node, &c->need, c->devices);
    c->kept = MIN(kept, c->need.share);
    if (c->kept) /* it is charged when it returns */
        residents_add(s, kernel_of(s, c), c->devices, c->kept);
    else
        turns_charge(s, &c->run, c->served, turns_cost(s, c, METHOD_PAUSE));
    c->run.had_turn |= MAX(c->served, c->preempted_at - c->turn_began) >= s->conf.quantum_us;
    c->state = CELL_PAUSED;
    c->node = SCHED_NONE;
    c->waiting_since = now;
    if (c->wanted_share)
        c->need.share = c->wanted_share;
    c->wanted_share = 0;
    queue_add(s, now, cell);
    engine_fill(s, now);
}

void sched_pause_failed(struct sched *s, int64_t now, uint32_t cell)
{
    struct cell *c = cell_at(s, cell);
    engine_cancel_preemption(s, c);
    c->preemptible = false;
    sched_began(s, now, cell);
    if (c->wanted_share)
        sched_resize(s, now, cell, c->wanted_share);
    else
        engine_fill(s, now);
}

void sched_set_preemptible(struct sched *s, uint32_t cell, bool preemptible)
{
    struct cell *c = cell_at(s, cell);
    if (c->preemptible != preemptible && s->planner.has_marks)
        s->planner.replan_us = s->last;
    c->preemptible = preemptible;
}

void sched_require(struct sched *s, uint32_t kernel, uint64_t devices)
{
    ((struct kernel *)s->kernels.items[kernel])->required = devices;
}

void sched_charge(struct sched *s, int64_t now, uint32_t user, uint32_t devices, int64_t us)
{
    engine_account(s, now);
    users_charge(&s->users, user, devices, us);
}

/* Its devices stay with the kernel, or are given back. */
static void give_back(struct sched *s, int64_t now, struct cell *c)
{
    struct kernel *k = kernel_of(s, c);
    s->used -= c->state == CELL_RUNS ? thousandths(&c->need) - c->idle : 0;
    leave_node(s, c);
    if (!s->conf.policy->holds) {
        release(s, k, c->node, &c->need, c->devices);
        if (c->stays && c->devices) {
            list_remove(&k->resident); /* it is now the most recently used */
            residents_add(s, k, c->devices, c->need.share);
        }
        return;
    }
    k->holding = true;
    k->holds = c->need;
    k->devices = c->devices;
    k->idle_since = now;
    list_append(&s->idle, &k->idle);
}

void sched_ended(struct sched *s, int64_t now, uint32_t cell)
{
    struct cell *c = cell_at(s, cell);
    engine_account(s, now);
    s->cells.gone[s->cells.ngone++] = cell;
    suspension_detach(s, now, c);
    if (c->state == CELL_WAITS || c->state == CELL_PAUSED) {
        queue_remove(s, cell);
        keep_no_more(s, c);
    } else {
        give_back(s, now, c);
        if (s->conf.policy->holds)
            return; /* nobody can have them */
    }
    engine_fill(s, now);
}

static int64_t next_expiry(const struct sched *s)
{
    if (list_empty(&s->idle) || s->conf.hold_us == SCHED_EVER)
        return SCHED_EVER;
    return container_of(s->idle.next, struct kernel, idle)->idle_since + s->conf.hold_us;
}

int64_t sched_next(const struct sched *s)
{
    return next_expiry(s) < s->planner.replan_us ? next_expiry(s) : s->planner.replan_us;
}

void sched_tick(struct sched *s, int64_t now)
{
    engine_account(s, now);
    while (next_expiry(s) <= now) {
        struct kernel *k = container_of(s->idle.next, struct kernel, idle);
        let_go(s, k);
        k->lost = s->conf.policy->forgets;
        if (k->lost)
            s->act(s->arg, &(struct sched_action){.act = SCHED_FORGET,
                                                  .cell = SCHED_NONE,
                                                  .kernel = k->number,
                                                  .node = k->node});
    }
    engine_fill(s, now);
}

enum sched_whose sched_limited(const struct sched *s, uint32_t cell)
{
    const struct cell *c = cell_at(s, cell);
    return c->state != CELL_WAITS ? SCHED_NOBODYS
                                  : users_beyond(&s->users, kernel_of(s, c)->user, &c->need);
}

struct users *sched_users(struct sched *s, int64_t now)
{
    engine_account(s, now);
    return &s->users;
}

void sched_reconsider(struct sched *s, int64_t now)
{
    engine_account(s, now);
    queue_reorder(s, now);
    engine_fill(s, now);
}

bool sched_preempt(struct sched *s, int64_t now, uint32_t cell)
{
    const struct cell *c = cell_at(s, cell);
    if (c->state != CELL_RUNS || !turns_can_pause(s, c))
        return false;
    engine_account(s, now);
    engine_pause(s, now, cell);
    return true;
}
