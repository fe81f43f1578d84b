/* What the files of a tenant (gpu_tenant.h) share. Private to this folder; loop thread only. */
#ifndef REITOS_GPU_TENANT_PRIVATE_H
#define REITOS_GPU_TENANT_PRIVATE_H

#include "gpu/gpu_host.h"
#include "gpu/gpu_tenant.h"

/* NOLINTBEGIN(bugprone-macro-parentheses): p is a declarator */
#define foreach_process(p, t)                                          \
    for (struct gate_process *p = next_process(t, &(t)->processes); p; \
         p = next_process(t, &p->tenant_link))
/* NOLINTEND(bugprone-macro-parentheses) */

static inline struct gate_process *next_process(const struct gpu_tenant *t, const struct list *at)
{
    return at->next == &t->processes ? NULL
                                     : container_of(at->next, struct gate_process, tenant_link);
}

static inline struct gate_process *find_process(const struct gpu_tenant *t,
                                                bool (*matches)(const struct gate_process *))
{
    foreach_process(p, t)
    {
        if (matches(p))
            return p;
    }
    return NULL;
}

static inline bool is_resident(const struct gate_process *p)
{
    return p->has_context && (!p->checkpointed || p->tenant->target == p);
}

static inline bool is_blocked(const struct gate_process *p)
{
    return p->waiting || p->stalled || p->awaits_reload;
}

static inline bool is_offloaded(const struct gate_process *p) /* also on its way out or back */
{
    return p->offload != OFFLOAD_NONE && !p->disconnected_us;
}

static inline bool is_copying(const struct gate_process *p)
{
    return is_offloaded(p) && p->offload != OFFLOAD_AWAY;
}

static inline bool needs_gpu(const struct gate_process *p)
{
    bool is_off_gpu = p->checkpointed || is_offloaded(p);
    return (is_blocked(p) || (is_off_gpu && p->restore_requested)) && !p->suspended &&
           !p->disconnected_us;
}

static inline bool is_exiting(const struct gate_process *p)
{
    return p->disconnected_us != 0;
}

static inline bool is_poisoned(const struct gate_process *p)
{
    return is_resident(p) && !is_exiting(p) && p->page->fatal_error;
}

/* tenant_checkpoint.c: swapping processes out, in, and to another GPU */
const char *tenant_checkpoint_obstacle(const struct gpu_tenant *t); /* or NULL; borrowed */
uint64_t tenant_bound_devices(const struct gpu_tenant *t);   /* that its next lease must include */
uint64_t tenant_movable_devices(const struct gpu_tenant *t); /* that can replace the bound one */
bool tenant_awaits_self_test(struct gpu_tenant *t); /* with a granted lease; starts it if due */
void tenant_swap_out_next(struct gpu_tenant *t);
/* Takes the next step that brings `p` onto the granted devices. Returns whether it is there. */
bool tenant_swap_in(struct gpu_tenant *t, struct gate_process *p);
/* Notices a cell that is blocked in a driver call that has bypassed the gate. */
void tenant_watch_for_stall(struct gpu_tenant *t, int64_t now);
void tenant_kill(struct gpu_tenant *t, struct gate_process *p, const char *why);

/* tenant_offload.c: freeing their memory without the driver's help */
bool tenant_can_offload(const struct gpu_tenant *t);  /* also once it is offloaded */
bool tenant_is_offloaded(const struct gpu_tenant *t); /* it is stopped, and partly on the host */
uint64_t tenant_offloaded_bytes(const struct gate_process *p);
uint32_t tenant_kept_share(const struct gpu_tenant *t);       /* of each GPU, really and now */
uint32_t tenant_unmovable_share(const struct gpu_tenant *t);  /* see struct sched_tenant */
int64_t tenant_offload_cost_us(const struct gpu_tenant *t);   /* of all, out and back in */
bool tenant_has_offloaded_enough(const struct gpu_tenant *t); /* for the loan's `keep_share` */
bool tenant_prefers_offloading(
    const struct gpu_tenant *t); /* it can, and the driver is no better */
void tenant_publish_backing(struct gpu_tenant *t);
void tenant_review_offloading(struct gpu_tenant *t, int64_t now); /* reads the processes' answers */
/* Takes the next step of offloading it. Returns whether that is still in progress. */
bool tenant_offload(struct gpu_tenant *t, int64_t now);
bool tenant_is_stuck(
    const struct gpu_tenant *t); /* a process is late in the middle of offloading */
/* Returns whether its pause can be answered while it still copies: to free its share piece by
 * piece, or because it is stuck. */
bool tenant_can_finish_pause_early(const struct gpu_tenant *t);
uint64_t tenant_prefetch_device(const struct gpu_tenant *t); /* see struct sched_tenant; or 0 */
bool tenant_is_prefetching(const struct gpu_tenant *t); /* it has been given a share for that */
void tenant_prefetch(struct gpu_tenant *t); /* reloads what fits into the loan's `left_share` */
/* With a granted lease: starts to bring the memory of `p` back. Returns whether it is there. */
bool tenant_reload(struct gpu_tenant *t, struct gate_process *p);

/* tenant_memory.c: the processes' credit, and the share of the GPU that backs it */
void tenant_measure_contexts(struct gpu_tenant *t, int64_t now);
uint32_t tenant_context_share(const struct gpu_tenant *t);   /* see struct sched_tenant */
uint64_t tenant_process_bytes(const struct gate_process *p); /* with its contexts */
/* The share that the resident and the waiting processes need on one GPU; 0 if there are none. */
uint32_t tenant_needed_share(struct gpu_tenant *t);
uint64_t tenant_spare_bytes(struct gpu_tenant *t); /* that nobody needs on its granted GPU */
/* Those of `devices` on which programs outside the queue leave enough for all its processes. */
uint64_t tenant_fitting_devices(const struct gpu_tenant *t, uint64_t devices);
/* Fails the process's allocation, with which its tenant would have had `bytes` in all. */
void tenant_report_shortage(struct gate_process *p, uint64_t bytes);
void tenant_reject_impossible(struct gpu_tenant *t); /* allocations that no waiting would help */
void tenant_reject_queueing(struct gpu_tenant *t);   /* see GATE_GROW_NO_QUEUE */
/* With a granted lease: returns whether it covers the waiting processes, which then have their
 * credit. Otherwise it is being enlarged, or they have been refused. */
bool tenant_reserve(struct gpu_tenant *t, int64_t now);
/* The GPU has less free memory than was accounted for. Returns whether others can make room. */
bool tenant_widen_margin(struct gpu_tenant *t);
/* Frees cached blocks if others wait, and gives up unused credit. Returns whether that is still in
 * progress, so that a demand to release the GPU may yet be withdrawn. */
bool tenant_shrink(struct gpu_tenant *t, int64_t now);
bool tenant_is_trimmable(const struct gpu_tenant *t, int64_t now);
void tenant_publish_limits(struct gpu_tenant *t); /* for the processes' memory queries */

/* tenant_visibility.c */
void tenant_report_hidden_gpus(struct gpu_tenant *t); /* before requests are answered */

#endif
