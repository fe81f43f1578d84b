/* Who gives way to whom. */
#include <string.h>

#include "sched/engine.h"

bool yield_long(const struct sched *s, const struct cell *c, int64_t now)
{
    if (!s->conf.policy->remains || s->conf.policy->remains(c, now) < s->conf.threshold_us)
        return false;
    return c->run.had_turn || kernel_of(s, c)->has_offer || turns_can_pause(s, c);
}

/* Long cells that run on a node, the largest first. One that shares a device with others frees
 * none. */
static int list_long(struct sched *s, const struct node *n, int64_t now,
                     const struct cell *ret[SCHED_DEVICES])
{
    int count = 0;
    list_foreach_entry(const struct cell, c, (struct list *)&n->cells, on_node) {
        if (c->state != CELL_RUNS || place_part(&c->need) || count == SCHED_DEVICES ||
            !yield_long(s, c, now))
            continue;
        if (!planner_reached(s, now, turns_available_at(s, now, c)))
            continue;
        int i = count++;
        for (; i > 0 && ret[i - 1]->need.devices < c->need.devices; i--)
            ret[i] = ret[i - 1];
        ret[i] = c;
    }
    return count;
}

int yield_devices(struct sched *s, const struct node *n, uint64_t devices, int64_t now,
                  const struct cell *ret[SCHED_DEVICES])
{
    uint64_t freed = n->free;
    int all = list_long(s, n, now, ret), used = 0;
    for (int i = 0; i < all; i++)
        if (ret[i]->devices & devices) {
            freed |= ret[i]->devices;
            ret[used++] = ret[i];
        }
    return devices & ~freed ? -1 : used;
}

double yield_loss(const struct sched_conf *conf, const struct cell *const *cells, int n,
                  int64_t now)
{
    double loss = 0;
    for (int i = 0; i < n; i++)
        loss +=
            1 + 1 / (1 + (double)conf->policy->remains(cells[i], now) / (3600.0 * SCHED_SECOND));
    return loss;
}

int yield_plan(struct sched *s, const struct node *n, const struct sched_need *need, int64_t now,
               const struct cell *ret[SCHED_DEVICES])
{
    struct sched_size free = place_promised(n);
    int all = list_long(s, n, now, ret), used = 0;
    if (place_owes(n))
        return -1;
    for (; !place_holds(&free, need); used++) {
        if (used == all)
            return -1;
        place_add(&free, &ret[used]->need);
    }
    /* the last may have made one before it unnecessary */
    for (int i = used - 1; i >= 0; i--) {
        struct sched_size without = free;
        place_subtract(&without, &ret[i]->need);
        if (!place_holds(&without, need))
            continue;
        free = without;
        memmove(ret + i, ret + i + 1, (size_t)(--used - i) * sizeof *ret);
    }
    return used;
}
