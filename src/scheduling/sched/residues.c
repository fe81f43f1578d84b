/* Ensures that a run which gives way can return.
 *
 * Nobody can take the residue (sharing.h) of a paused cell, because its process must run again
 * before it can save and end. So such a pause is allowed only if the request fits beside all
 * residues, and if every cell that is paused already can still return. Otherwise the cell is
 * suspended, or runs on.
 *
 * Nor can anybody take the context of a kernel that cannot leave. Such a kernel is admitted to a
 * device only if every run there fits beside all those contexts.
 */
#include <sys/param.h>

#include "sched/engine.h"

bool residues_cannot_leave(const struct kernel *k)
{
    const struct sched_tenant *t = &k->tenant;
    if (t->exit != SCHED_EXIT_NEVER || t->never_stopped) /* a job leaves when it ends */
        return false;
    return t->unmovable ? t->residue != 0 : t->eviction != SCHED_EVICTION_CHEAP;
}

bool residues_is_paused(const struct kernel *k)
{
    return k->tenant.residue && k->cell && k->cell->state == CELL_PAUSED;
}

uint32_t residues_of_paused(struct node *n, uint64_t device, const struct kernel *except)
{
    uint32_t sum = 0;
    list_foreach_entry(const struct kernel, k, &n->residents, resident) {
        if (k != except && k->left & device && residues_is_paused(k))
            sum += MIN(k->tenant.residue, k->left_share);
    }
    return sum;
}

bool residues_can_return(struct node *n, uint64_t device, uint32_t held)
{
    list_foreach_entry(const struct kernel, k, &n->residents, resident) {
        if (k->left & device && residues_is_paused(k) &&
            k->cell->need.share + held + residues_of_paused(n, device, k) > SCHED_WHOLE)
            return false;
    }
    return true;
}

/* Sums the residues of the device's running cells. */
static uint32_t sum_running(const struct sched *s, struct node *n, uint64_t device,
                            const struct cell *except)
{
    uint32_t sum = 0;
    list_foreach_entry(const struct cell, c, &n->cells, on_node) {
        if (c != except && c->devices & device)
            sum += kernel_of(s, c)->tenant.residue;
    }
    return sum;
}

static bool request_fits(const struct sched *s, const struct cell *requester, struct node *n,
                         uint64_t device)
{
    uint32_t wanted = cell_wanted_share(requester);
    uint32_t paused = residues_of_paused(n, device, kernel_of(s, requester));
    return wanted + paused + sum_running(s, n, device, requester) <= SCHED_WHOLE;
}

/* It counts all running cells, because one plan may pause several of them. */
static bool paused_cells_fit(const struct sched *s, const struct cell *c, struct node *n,
                             uint64_t device)
{
    uint32_t running = sum_running(s, n, device, NULL);
    uint32_t all = running + residues_of_paused(n, device, NULL);
    list_foreach_entry(const struct cell, other, &n->cells, on_node) {
        uint32_t own = kernel_of(s, other)->tenant.residue;
        if (other != c && other->devices & device && other->state == CELL_PAUSING && own &&
            cell_wanted_share(other) + all - own > SCHED_WHOLE)
            return false;
    }
    return residues_can_return(n, device, running);
}

bool residues_allow_pause(const struct sched *s, const struct cell *c)
{
    const struct cell *requester = s->planner.requester;
    if (!kernel_of(s, c)->tenant.residue || c->node == SCHED_NONE)
        return true;
    struct node *n = node_at(s, c->node);
    for (uint64_t rest = c->devices; rest; rest &= rest - 1) {
        uint64_t device = rest & -rest;
        if (requester && requester != c && !request_fits(s, requester, n, device))
            return false;
        if (!paused_cells_fit(s, c, n, device))
            return false;
    }
    return true;
}

/* A run counts while it is paused or suspended too, because it is to return to the device. */
static bool is_closed(const struct sched *s, const struct kernel *newcomer, uint64_t device)
{
    uint32_t added = newcomer->tenant.context, contexts = 0, largest = 0;
    for (uint32_t i = 0; i < s->kernels.n; i++) {
        const struct kernel *k = s->kernels.items[i];
        bool has_lease = k->cell && k->cell->need.devices && k->cell->state != CELL_WAITS;
        bool runs = k->devices & device && (has_lease || k->absence.active);
        uint32_t own = 0;
        if (residues_cannot_leave(k) && (runs || k->left & device))
            own = k->tenant.context;
        contexts += own;
        uint32_t share = k->cell ? k->cell->need.share : k->absence.share;
        if (runs && share > own)
            largest = MAX(largest, share - own);
        if (runs && k->tenant.context && !newcomer->devices) /* its own is only a guess so far */
            added = MIN(added, k->tenant.context);
    }
    return largest + contexts + added > SCHED_WHOLE;
}

uint64_t residues_closed_devices(const struct sched *s, const struct cell *c)
{
    const struct kernel *k = kernel_of(s, c);
    uint64_t closed = 0;
    if (c->state != CELL_WAITS || k->absence.active || !k->tenant.context ||
        !residues_cannot_leave(k))
        return 0;
    for (uint32_t i = 0; i < node_at(s, k->node)->size.devices; i++)
        if (is_closed(s, k, 1ULL << i))
            closed |= 1ULL << i;
    return closed & ~k->left;
}

bool sched_would_block(const struct sched *s, uint32_t cell)
{
    const struct cell *c = cell_at(s, cell);
    return residues_closed_devices(s, c) & kernel_of(s, c)->required;
}
