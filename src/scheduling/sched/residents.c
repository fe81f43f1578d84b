/* The accounts of shared devices: idle tenants, shares that change, and the split of time. */
#include <assert.h>
#include <string.h>
#include <sys/param.h>

#include "sched/engine.h"
#include "sched/sharing.h"

/* ---- kernels that occupy devices without a cell ---- */

void residents_give(struct sched *s, struct kernel *k)
{
    struct sched_need each = {.devices = 1, .share = k->left_share};
    place_give(node_at(s, k->node), &each, k->left);
    k->left = 0;
    engine_changed(s, k->node);
}

/* Where shares differ, the least counts: others may have the rest. */
void residents_add(struct sched *s, struct kernel *k, uint64_t devices, uint32_t share)
{
    struct node *n = node_at(s, k->node);
    if (k->left) {
        devices |= k->left;
        share = share < k->left_share ? share : k->left_share;
        residents_give(s, k);
    }
    struct sched_need each = {.devices = 1, .share = share};
    assert(place_has_share(n, devices, share));
    for (uint64_t rest = devices; rest; rest &= rest - 1)
        place_take(n, &each, rest & -rest);
    k->left = devices;
    k->left_share = share;
    if (devices && list_empty(&k->resident)) {
        list_append(&n->residents, &k->resident);
        k->idle_since = s->last;
    }
    engine_changed(s, k->node);
}

void residents_settle(struct kernel *k)
{
    if (k->left)
        return;
    list_remove(&k->resident);
    k->evicted_pass = 0;
}

void sched_stays(struct sched *s, uint32_t cell)
{
    cell_at(s, cell)->stays = true;
}

void sched_left(struct sched *s, int64_t now, uint32_t kernel)
{
    struct kernel *k = s->kernels.items[kernel];
    if (!k->left)
        return;
    engine_account(s, now);
    residents_give(s, k);
    residents_settle(k);
    k->swapped = true;
    engine_fill(s, now);
}

void sched_shrink(struct sched *s, int64_t now, uint32_t kernel, uint32_t share)
{
    struct kernel *k = s->kernels.items[kernel];
    assert(share >= 1);
    if (!k->left || share >= k->left_share)
        return;
    engine_account(s, now);
    residents_add(s, k, 0, share);
    if (k->cell)
        k->cell->kept = MIN(k->cell->kept, share);
    engine_fill(s, now);
}

/* ---- programs that cannot be evicted ---- */

void sched_avoid(struct sched *s, int64_t now, uint32_t node, uint64_t devices)
{
    assert(s->nodes.n == 1);
    if (node_at(s, node)->avoided == devices)
        return;
    engine_account(s, now);
    node_at(s, node)->avoided = devices;
    engine_fill(s, now);
}

uint64_t residents_avoided(const struct sched *s, const struct cell *c, const struct node *n)
{
    const struct kernel *k = kernel_of(s, c);
    uint64_t avoided = n->avoided & ~(bound_devices(s, c) | k->left | k->tenant.movable);
    if (!avoided)
        return 0;
    uint64_t all = ~0ULL >> (SCHED_DEVICES - n->size.devices);
    uint64_t others = all & users_devices(&s->users, k->user) & ~(avoided | n->unusable);
    return (uint32_t)__builtin_popcountll(others) >= c->need.devices ? avoided : 0;
}

/* ---- time ---- */

static void set_surcharge(struct sched *s, struct cell *c, int32_t surcharge)
{
    users_surcharge(&s->users, kernel_of(s, c)->user, surcharge - c->surcharge);
    s->surcharge += surcharge - c->surcharge;
    c->surcharge = surcharge;
}

static bool is_elastic(const struct sched *s, const struct cell *c)
{
    return kernel_of(s, c)->tenant.elastic && c->need.devices == 1;
}

/* Elastic cells share equally what the others have not reserved. */
static void split_device(struct sched *s, struct node *n, uint64_t device)
{
    uint32_t time = SCHED_WHOLE, count = 0;
    list_foreach_entry(const struct cell, c, &n->cells, on_node) {
        if (c->devices & device && is_elastic(s, c))
            count++;
        else if (c->devices & device)
            time -= c->need.share;
    }
    n->vacant_since[__builtin_ctzll(device)] = count || time < SCHED_WHOLE ? SCHED_EVER : s->last;
    list_foreach_entry(struct cell, c, &n->cells, on_node) {
        if (!(c->devices & device))
            continue;
        uint32_t charge = count && is_elastic(s, c) ? time / count : c->need.share;
        int32_t surcharge = (int32_t)charge - (int32_t)c->need.share;
        if (surcharge == c->surcharge)
            continue;
        set_surcharge(s, c, surcharge);
        engine_tell(s, SCHED_CHARGED, SCHED_WARM, c->number);
    }
}

void residents_split_time(struct sched *s, uint32_t node, uint64_t devices, struct cell *gone)
{
    if (!planner_enabled(s))
        return;
    if (gone)
        set_surcharge(s, gone, 0);
    for (; devices; devices &= devices - 1)
        split_device(s, node_at(s, node), devices & -devices);
}

uint32_t sched_charged_share(const struct sched *s, uint32_t cell)
{
    const struct cell *c = cell_at(s, cell);
    return (uint32_t)((int32_t)c->need.share + c->surcharge);
}

/* ---- shares that change ---- */

void residents_stop_growing(struct cell *c)
{
    c->wanted_share = 0;
    list_remove(&c->growing);
}

void residents_set_share(struct sched *s, struct cell *c, uint32_t share)
{
    struct node *n = node_at(s, c->node);
    uint32_t user = kernel_of(s, c)->user, before = c->need.share;
    place_give(n, &c->need, c->devices);
    users_give(&s->users, user, &c->need);
    c->need.share = share;
    assert(place_has_share(n, c->devices, share));
    place_take(n, &c->need, c->devices);
    users_take(&s->users, user, &c->need);
    s->held = s->held - before + share;
    if (c->state == CELL_RUNS)
        s->used = s->used - before + share;
    if (is_elastic(s, c)) /* its charge stays the same */
        set_surcharge(s, c, c->surcharge + (int32_t)before - (int32_t)share);
    engine_changed(s, c->node);
    residents_split_time(s, c->node, c->devices, NULL);
    residents_stop_growing(c);
    engine_tell(s, SCHED_RESIZED, SCHED_WARM, c->number);
}

void sched_resize(struct sched *s, int64_t now, uint32_t cell, uint32_t share)
{
    struct cell *c = cell_at(s, cell);
    assert(planner_enabled(s) && c->need.devices == 1 && share >= 1 && share <= SCHED_WHOLE);
    assert(c->state == CELL_STARTS || c->state == CELL_RUNS || c->state == CELL_PAUSING);
    engine_account(s, now);
    share = MAX(share, MIN(c->need.share, sched_least_share(s, c->kernel)));
    if (share > c->need.share && share > sched_share_limit(s, c->kernel)) {
        residents_stop_growing(c);
        engine_tell(s, SCHED_REFUSED, SCHED_WARM, cell);
    } else if (c->state == CELL_PAUSING) {
        c->wanted_share = share;
    } else if (share <= c->need.share) {
        residents_set_share(s, c, share);
    } else {
        if (list_empty(&c->growing)) {
            list_append(&s->planner.growing, &c->growing);
            c->waiting_since = now;
        }
        c->wanted_share = share;
    }
    engine_fill(s, now);
}

uint32_t sched_share(const struct sched *s, uint32_t cell)
{
    return cell_at(s, cell)->need.share;
}

uint32_t sched_share_limit(const struct sched *s, uint32_t kernel)
{
    uint32_t user = ((const struct kernel *)s->kernels.items[kernel])->user, least = SCHED_WHOLE;
    for (uint32_t i = 0, n; (n = users_payer(&s->users, user, i)) != SCHED_NONE; i++) {
        const struct sched_need *most = &users_limit(&s->users, n)->at_once;
        if (most->devices && most->devices * most->share < least)
            least = most->devices * most->share;
    }
    return least;
}

/* ---- tenants ---- */

void sched_describe(struct sched *s, int64_t now, uint32_t kernel, const struct sched_tenant *t)
{
    struct kernel *k = s->kernels.items[kernel];
    struct sched_tenant before = k->tenant;
    assert(t->residue <= t->unmovable);
    k->tenant = *t;
    s->planner.knows_refusals |= t->eviction == SCHED_EVICTION_REFUSED || residues_cannot_leave(k);
    if (!memcmp(&before, t, sizeof *t))
        return;
    engine_account(s, now);
    if (before.elastic != t->elastic && k->node != SCHED_NONE)
        residents_split_time(s, k->node, k->devices, NULL);
    engine_fill(s, now);
}

void sched_set_restore_time(struct sched *s, uint32_t kernel, int64_t us)
{
    struct kernel *k = s->kernels.items[kernel];
    k->restore_us = us;
    s->planner.knows_costs |= us != 0;
}

uint32_t sched_keep_share(const struct sched *s, uint32_t kernel)
{
    return ((const struct kernel *)s->kernels.items[kernel])->keep_share;
}

uint32_t sched_idle_share(const struct sched *s, uint32_t kernel)
{
    const struct kernel *k = s->kernels.items[kernel];
    return k->left ? k->left_share : 0;
}

enum sched_demand sched_demand(const struct sched *s, uint32_t kernel)
{
    const struct kernel *k = s->kernels.items[kernel];
    if (k->left && k->evicted_pass == s->planner.pass)
        return SCHED_DEMAND_RELEASE;
    if (k->node == SCHED_NONE)
        return SCHED_DEMAND_NONE;
    uint64_t occupied = k->left;
    if (k->cell && !list_empty(&k->cell->on_node))
        occupied |= k->cell->devices;
    return occupied & node_at(s, k->node)->crowded ? SCHED_DEMAND_TRIM : SCHED_DEMAND_NONE;
}
