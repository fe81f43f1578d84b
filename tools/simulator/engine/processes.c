#include "simulator/engine/processes.h"

#include <assert.h>
#include <sys/param.h>

#include "sched/policy.h"

int64_t processes_handover(const struct processes *all, uint32_t share)
{
    return costs_for_size(all->conf->costs.handover, all->conf->gpu_memory * share / SCHED_WHOLE);
}

uint32_t processes_share(const struct processes *all, int64_t bytes)
{
    int64_t capacity = all->conf->gpu_memory;
    return (uint32_t)howmany(MIN(bytes, capacity) * SCHED_WHOLE, capacity);
}

int64_t processes_copy_time(const struct processes *all, uint32_t share)
{
    return costs_for_size(all->conf->costs.offload, all->conf->gpu_memory * share / SCHED_WHOLE);
}

int64_t processes_offload(struct processes *all, uint32_t kernel, uint32_t keep)
{
    struct process *p = &all->items[kernel];
    const struct sim_model *model = &all->conf->model;
    if (!p->share || !costs_can_offload(model, p->cell))
        return -1;
    uint32_t context = MIN(processes_share(all, model->context), p->share);
    if (keep < context && (!p->is_pausing || costs_can_checkpoint(model, p->cell)))
        return -1;
    uint32_t before = p->offloaded, missing = p->share - MIN(keep, p->share);
    p->offloaded = MAX(before, MIN(missing, p->share - context));
    p->copy_us = processes_copy_time(all, p->offloaded - before);
    return p->copy_us;
}

uint64_t processes_home_devices(const struct processes *all, uint32_t kernel,
                                const struct trace_cell *cell)
{
    const struct process *p = &all->items[kernel];
    if (!p->cell)
        return 0;
    return host_find_devices(&all->hosts[p->node], &all->conf->nodes[p->node], cell->need.devices,
                             p->devices);
}

/* Weighs cells and memory as the daemon's residency_load() does, in thousandths of a GPU. */
static uint64_t device_load(const struct processes *all, uint32_t device)
{
    uint64_t cells = all->hosts[0].users[device], memory = 0;
    for (const struct process *p = all->items; p < all->items + all->count; p++) {
        cells += p->awaited >> device & 1;
        if (p->place == PROCESS_RESIDENT && p->devices >> device & 1)
            memory += SCHED_WHOLE / 32 + (p->share ? p->share - p->offloaded : SCHED_WHOLE);
        if (p->place == PROCESS_SUSPENDED && p->awaited >> device & 1)
            memory += p->share;
    }
    return cells * SCHED_WHOLE / 4 + memory;
}

uint64_t processes_bind(struct processes *all, uint32_t kernel)
{
    struct process *p = &all->items[kernel];
    assert(all->conf->nnodes == 1);
    if (p->share && p->devices && p->place != PROCESS_EXITED) {
        p->awaited = p->devices;
        return p->awaited;
    }
    uint32_t best = 0;
    for (uint32_t device = 1; device < all->conf->nodes[0].devices; device++)
        if (device_load(all, device) < device_load(all, best))
            best = device;
    p->awaited = 1ULL << best;
    return p->awaited;
}

static void drop_checkpoint(struct processes *all, struct process *p)
{
    all->hosts[p->node].memory_used -= p->swapped;
    p->swapped = 0;
}

static void leave_host(struct processes *all, int64_t now, const struct process *p)
{
    struct host *h = &all->hosts[p->node];
    assert(p->cell && h->cells > 0);
    h->cells--;
    h->idle_since = now;
    h->memory_used -= (int64_t)p->cell->need.memory << 20;
}

/* Ends the idle processes on these devices that the driver cannot checkpoint, and returns how long
 * that takes. Tenants of a shared GPU are not among them, because the scheduler evicts those. */
static int64_t displace_idle(struct processes *all, const struct sched_action *a)
{
    const struct host *h = &all->hosts[a->node];
    int64_t delay = 0;
    if (all->conf->sched.policy->holds || all->conf->sched.policy->cold)
        return 0;
    for (uint64_t rest = a->devices; rest; rest &= rest - 1) {
        int device = __builtin_ctzll(rest);
        struct process *other = &all->items[h->last_kernel[device]];
        if (h->users[device] || h->last_kernel[device] == a->kernel)
            continue;
        if (other->node != a->node || other->boots != h->boots || !(other->devices >> device & 1))
            continue;
        if (other->place != PROCESS_RESIDENT || other->share)
            continue;
        if (other->cell->next == SCHED_NONE) /* its session is over */
            continue;
        if (costs_can_checkpoint(&all->conf->model, other->cell))
            continue;
        other->place = PROCESS_EXITED;
        delay = all->conf->costs.release;
    }
    return delay;
}

/* Returns the time to bring the process's state to the node, if necessary, and to load it. */
static int64_t load_cost(const struct processes *all, const struct process *p, enum sched_how how)
{
    const struct sim_costs *c = &all->conf->costs;
    int64_t state = p->cell ? costs_state(&all->conf->model, p->cell) : 0;
    int64_t cost = costs_for_size(c->load, state);
    if (how == SCHED_MOVE)
        cost += c->move + costs_for_size(c->transfer, state);
    return cost;
}

static int64_t start_cost(const struct processes *all, const struct process *p,
                          const struct sched_action *a, uint32_t share)
{
    const struct sim_costs *c = &all->conf->costs;
    bool changes_node = p->cell && p->node != a->node;
    if (p->place == PROCESS_SUSPENDED)
        return load_cost(all, p, a->how) + (changes_node ? c->carry : 0);
    if (a->act == SCHED_RESUME && !share)
        return c->resume;
    if (a->how == SCHED_COLD)
        return c->cold;
    int64_t new_process = c->restore + load_cost(all, p, a->how);
    if (changes_node)
        return new_process + (p->share ? c->carry : 0);
    if (p->place == PROCESS_EXITED) /* a tenant of a shared GPU has restarted before it queued */
        return p->share ? new_process - c->restore : new_process;
    if (share && p->place == PROCESS_SWAPPED)
        return c->warm + processes_handover(all, p->share) / 3;
    if (share || a->how == SCHED_WARM)
        return c->warm + MAX(processes_copy_time(all, p->offloaded) - all->overlap_us, 0);
    if (p->cell && costs_can_checkpoint(&all->conf->model, p->cell))
        return c->restore; /* the driver moves it to other GPUs */
    return new_process;
}

int64_t processes_start(struct processes *all, int64_t now, const struct sched_action *a,
                        const struct trace_cell *cell, uint32_t share)
{
    const struct sim_conf *conf = all->conf;
    struct process *p = &all->items[a->kernel];
    struct host *h = &all->hosts[a->node];
    struct sched_action action = *a;
    if (conf->model.host_idle && !conf->sched.policy->holds)
        all->boots += host_boot(h, now, conf->model.host_idle, conf->costs.boot);
    if (p->cell && p->boots != all->hosts[p->node].boots && a->how != SCHED_COLD) {
        p->place = PROCESS_EXITED; /* its node has stopped since */
        action.how = SCHED_MOVE;
    }
    int64_t ready = now + displace_idle(all, a);
    if (ready < h->ready_at)
        ready = h->ready_at;
    if (ready < p->evicted_at)
        ready = p->evicted_at;
    ready += start_cost(all, p, &action, share);

    if (a->act == SCHED_RESUME)
        leave_host(all, now, p);
    h->cells++;
    h->memory_used += (int64_t)cell->need.memory << 20;
    host_take_devices(h, a->devices, a->kernel);
    drop_checkpoint(all, p);
    struct process started = {
        .cell = cell, .node = a->node, .boots = h->boots, .devices = a->devices, .share = share};
    if (!a->devices && p->share) { /* a cell without a GPU leaves the GPU's memory where it is */
        started.share = p->share;
        started.offloaded = p->offloaded;
        started.evicted_at = p->evicted_at;
        if (p->place == PROCESS_SWAPPED)
            started.place = PROCESS_SWAPPED;
    }
    *p = started;
    return ready - now;
}

int64_t processes_swap_out(struct processes *all, uint32_t kernel)
{
    struct process *p = &all->items[kernel];
    struct host *h = &all->hosts[p->node];
    int64_t bytes = costs_checkpoint_size(p->cell);
    bool is_bound = sched_policy_stage(all->conf->sched.policy) == SCHED_BOUND;
    if (bytes && !is_bound) {
        if (!costs_can_checkpoint(&all->conf->model, p->cell))
            return -1;
        if (!host_fits_checkpoint(h, &all->conf->nodes[p->node], bytes))
            return -1;
    }
    p->place = PROCESS_SWAPPED;
    p->swapped += bytes;
    h->memory_used += bytes;
    /* Published checkpoints take about twice as long as restores. */
    return p->share ? processes_handover(all, p->share) * 2 / 3 : all->conf->costs.pause;
}

int64_t processes_evict(struct processes *all, uint32_t kernel)
{
    int64_t cost = processes_swap_out(all, kernel);
    if (cost >= 0)
        return cost;
    all->items[kernel].place = PROCESS_EXITED;
    return all->conf->costs.release;
}

void processes_paused(struct processes *all, uint32_t kernel)
{
    const struct process *p = &all->items[kernel];
    host_free_devices(&all->hosts[p->node], p->devices);
}

void processes_ended(struct processes *all, int64_t now, uint32_t kernel)
{
    const struct process *p = &all->items[kernel];
    host_free_devices(&all->hosts[p->node], p->devices);
    leave_host(all, now, p);
}

void processes_close(struct processes *all, uint32_t kernel)
{
    drop_checkpoint(all, &all->items[kernel]);
    all->items[kernel] = (struct process){0};
}
