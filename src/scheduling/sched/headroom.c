/* Evicts ahead of demand. While tenants are swapped out, each device keeps enough free for the
 * largest that may return to it, whose user then waits for a restore but not for an eviction. */
#include "sched/engine.h"
#include "sched/sharing.h"

#define HEADROOM_MAX (SCHED_WHOLE / 4)
#define ABSENT_US (600 * SCHED_SECOND) /* a tenant that is idle for longer is not expected back */
/* Most cells are short, so the tenant that has taken the headroom may soon be the best victim. */
#define SHORTAGE_US (2 * SCHED_SECOND)
#define IDLE_US (SCHED_SECOND / 2) /* cells that were submitted together are not separated */

static uint32_t wanted_headroom(const struct sched *s, int64_t now, const struct node *n,
                                uint64_t device)
{
    uint32_t largest = 0;
    for (uint32_t i = 0; i < s->kernels.n; i++) {
        const struct kernel *k = s->kernels.items[i];
        bool is_expected = k->swapped && k->restore_us && now - k->idle_since < ABSENT_US;
        bool may_come = k->node == n->number && (k->devices | k->tenant.movable) & device;
        if (is_expected && may_come && k->left_share <= HEADROOM_MAX && k->left_share > largest)
            largest = k->left_share;
    }
    return largest;
}

static bool is_candidate(const struct sched *s, int64_t now, const struct kernel *k,
                         uint64_t device)
{
    return k->left == device && k->restore_us && k->tenant.eviction == SCHED_EVICTION_CHEAP &&
           k->planned_pass != s->planner.pass && k->left_share <= HEADROOM_MAX &&
           !k->tenant.unmovable && !victims_is_spared(now, k);
}

static struct kernel *choose_victim(const struct sched *s, int64_t now, struct node *n,
                                    uint64_t device)
{
    struct kernel *best = NULL;
    list_foreach_entry(struct kernel, k, &n->residents, resident) {
        if (!is_candidate(s, now, k, device))
            continue;
        if (k->evicted_pass == s->planner.pass - 1) /* it may be half-way out */
            return k;
        if (!best || victims_price(now, k) < victims_price(now, best))
            best = k;
    }
    return best;
}

/* One victim at a time, and none while a request waits, whose own victims must not queue. */
static void keep_on_device(struct sched *s, int64_t now, struct node *n, unsigned index)
{
    uint64_t device = 1ULL << index;
    if (n->crowded & device || n->left[index] >= wanted_headroom(s, now, n, device)) {
        n->short_since[index] = 0;
        return;
    }
    if (!n->short_since[index])
        n->short_since[index] = now;
    struct kernel *k = choose_victim(s, now, n, device);
    if (k && planner_reached(s, now, n->short_since[index] + SHORTAGE_US) &&
        planner_reached(s, now, k->idle_since + IDLE_US))
        planner_demand_release(s, k, 0);
}

void headroom_keep(struct sched *s, int64_t now)
{
    for (uint32_t i = 0; i < s->nodes.n; i++)
        for (unsigned index = 0; index < node_at(s, i)->size.devices; index++)
            keep_on_device(s, now, node_at(s, i), index);
}
