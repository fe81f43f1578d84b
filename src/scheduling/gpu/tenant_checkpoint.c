/* Swaps a tenant's processes out, in, and to another GPU, one at a time. */
#include <assert.h>
#include <signal.h>
#include <string.h>

#include "base/alloc.h"
#include "base/log.h"
#include "base/process/proc.h"
#include "base/sys.h"
#include "gpu/tenant_private.h"
#include "lease/residency.h"

#define RETRY_US (30 * SCHED_SECOND)     /* after a refused checkpoint */
#define RESTORE_RETRY_US SCHED_SECOND    /* while a program outside the queue fills the GPU */
#define STALL_US (10 * SCHED_SECOND)     /* a cell that has made no progress for this long */
#define STALL_CPU_US (SCHED_SECOND / 50) /* and has used less CPU time than this */
#define PROBE_BYTES_MAX (2ULL << 30)     /* well above the size of a context */

/* ---- what is possible ---- */

/* The driver does not support these, and a failed attempt may destroy the process. */
static const char *find_hazard(const struct gpu_tenant *t)
{
    unsigned hazards = 0;
    foreach_process(p, t)
    {
        hazards |= is_exiting(p) ? 0 : p->page->hazards;
    }
    if (hazards & GATE_HAZARD_NCCL)
        return "it uses NCCL, which the driver cannot checkpoint";
    if (hazards & GATE_HAZARD_IPC)
        return "it shares GPU memory between processes, which the driver cannot checkpoint";
    if (hazards)
        return "it uses managed memory, which the driver cannot checkpoint";
    return find_process(t, is_poisoned) ? "a CUDA error has invalidated its context" : NULL;
}

const char *tenant_checkpoint_obstacle(const struct gpu_tenant *t)
{
    if (list_empty(&t->processes))
        return "it uses the GPU without CUDA";
    if (find_hazard(t))
        return find_hazard(t);
    if (sys.mono_us() < t->retry_us)
        return t->failure;
    return checkpointer_unavailable(t->host->checkpointer);
}

bool gpu_tenant_can_checkpoint(const struct gpu_tenant *t)
{
    return !tenant_checkpoint_obstacle(t);
}

static bool sees_several(const struct gate_process *p)
{
    return __builtin_popcountll(p->devices) != 1 || p->claimable;
}

static bool names_another_gpu(const struct gate_process *p)
{
    return p->naming.index != next_process(p->tenant, &p->tenant->processes)->naming.index;
}

static bool can_move(const struct gpu_tenant *t)
{
    return gpu_tenant_can_checkpoint(t) && residency_is_shared(t->host->lend) &&
           checkpointer_can_move(t->host->checkpointer) && !find_process(t, sees_several) &&
           !find_process(t, names_another_gpu);
}

/* Processes move when they next need the GPU, so those that are swapped out may lag behind. */
uint64_t tenant_bound_devices(const struct gpu_tenant *t)
{
    uint64_t all = gpu_tenant_devices(t, 0), resident = 0;
    if (!(all & (all - 1)) || !can_move(t))
        return all;
    foreach_process(p, t)
    {
        resident |= is_resident(p) && !is_exiting(p) ? p->devices : 0;
    }
    uint64_t bound = resident ? resident : all & -all;
    return all & ~(bound | residency_same_model(t->host->lend, bound)) ? all : bound;
}

uint64_t tenant_movable_devices(const struct gpu_tenant *t)
{
    uint64_t bound = tenant_bound_devices(t);
    if (!bound || bound & (bound - 1) || !can_move(t))
        return 0;
    return tenant_fitting_devices(t, bound | residency_same_model(t->host->lend, bound));
}

bool gpu_tenant_can_use(const struct gpu_tenant *t, uint64_t devices)
{
    if (!(gpu_tenant_devices(t, 0) & ~devices))
        return true;
    foreach_process(p, t)
    {
        if (is_resident(p) && !is_exiting(p) && p->devices & ~devices)
            return false;
    }
    return !(devices & (devices - 1)) && devices & tenant_movable_devices(t);
}

bool gpu_tenant_has_room(const struct gpu_tenant *t)
{
    const struct lend *lend = t->host->lend;
    uint64_t home = gpu_tenant_devices(t, 0);
    uint64_t devices = home ? home | tenant_movable_devices(t) : ~0ULL;
    if (!residency_is_shared(lend) || home & (home - 1))
        return false;
    devices = tenant_fitting_devices(t, devices);
    for (devices &= ~residency_withheld_devices(lend); devices; devices &= devices - 1) {
        uint64_t capacity = residency_usable(lend, devices & -devices);
        uint64_t share = SCHED_WHOLE - residency_running_share(lend, devices & -devices);
        uint64_t bytes = gpu_tenant_allocated(t) + gpu_tenant_context_bytes(t, capacity);
        if (capacity && (share == SCHED_WHOLE || capacity * share / SCHED_WHOLE >= bytes))
            return true;
    }
    return false;
}

bool gpu_tenant_is_stranded(struct gpu_tenant *t)
{
    struct lend *lend = t->host->lend;
    uint64_t home = gpu_tenant_devices(t, 0), bytes = t->loan->tenant.bytes;
    if (!bytes || !home || home & (home - 1) || t->target || find_process(t, is_resident) ||
        !residency_is_shared(lend) || can_move(t) || gpu_tenant_has_room(t))
        return false;
    uint64_t other = gpu_host_choose_devices(t->host, 1) & ~residency_withheld_devices(lend);
    return other && other != home && !residency_running_share(lend, other) &&
           residency_usable(lend, other) >= bytes;
}

/* ---- commands ---- */

static bool is_dying(pid_t pid)
{
    struct proc_stat stat;
    return proc_stat(pid, 0, &stat) && stat.is_dying;
}

void tenant_kill(struct gpu_tenant *t, struct gate_process *p, const char *why)
{
    autofree char *reason = xasprintf("GPU state was lost: %s", why);
    /* The driver also fails for a process that something else has just killed. */
    if (!is_dying(p->pid)) {
        log_error("killing a process", "tenant", t->loan->kernel, "reason", reason, NULL);
        if (t->ops->killed)
            t->ops->killed(t->loan->arg, p->pid, reason);
    }
    p->waiting = p->stalled = false;
    p->disconnected_us = sys.mono_us();
    kill(p->pid, SIGKILL);
}

static void copy_uuid(const struct gpu_tenant *t, uint64_t devices, char *out, size_t size)
{
    autofree char *id = residency_device_list(t->host->lend, devices & -devices);
    snprintf(out, size, "%s", id);
}

static void announce_gpu(const struct gpu_tenant *t, struct gate_process *p, uint64_t device)
{
    copy_uuid(t, device, p->page->moved_to, sizeof p->page->moved_to);
    p->page->moves++;
}

static void finish_release(struct gpu_tenant *t, struct gate_process *p,
                           const struct checkpoint_reply *reply)
{
    if (reply->result != CHECKPOINT_DONE) {
        log_warn("GPU checkpoint failed", "tenant", t->loan->kernel, "reason", reply->reason, NULL);
        t->swappable_us = sys.mono_us();
        memcpy(t->failure, reply->reason, sizeof t->failure);
        t->retry_us = reply->result == CHECKPOINT_REFUSED ? sys.mono_us() + RETRY_US : INT64_MAX;
        return;
    }
    uint64_t allocated = p->page->allocated - tenant_offloaded_bytes(p);
    p->checkpointed = true;
    if (sees_several(p)) { /* the helper measures and checks only the first GPU */
        p->restore_bytes = reply->bytes;
        return;
    }
    p->restore_bytes = reply->bytes ? reply->bytes : allocated;
    if (reply->bytes > allocated)
        p->context_bytes = reply->bytes - allocated;
}

static void finish_restore(struct gpu_tenant *t, struct gate_process *p,
                           const struct checkpoint_reply *reply)
{
    if (reply->result == CHECKPOINT_DONE) {
        p->checkpointed = p->presumed_stalled = false;
        p->devices = t->destination ? t->destination : p->devices;
        return;
    }
    if (t->destination)
        announce_gpu(t, p, p->devices);
    if (reply->result == CHECKPOINT_NOT_MOVED) {
        log_warn("cannot move a process to another GPU", "reason", reply->reason, NULL);
    } else if (reply->result == CHECKPOINT_NO_ROOM) {
        if (!tenant_widen_margin(t))
            t->restore_us = sys.mono_us() + RESTORE_RETRY_US;
    } else if (p->stalled) {
        p->checkpointed = false;
        tenant_kill(t, p, reply->reason);
    } else {
        p->page->restore_requested = 0;
        if (p->waiting)
            gate_process_send(p, GATE_DENIED, reply->reason);
    }
}

static void on_reply(void *arg, const struct checkpoint_reply *reply)
{
    struct gpu_tenant *t = arg;
    struct gate_process *p = STEAL(t->target);
    gpu_tenant_wake(t);
    if (is_exiting(p) || gate_process_exited(p))
        return;
    if (reply->result == CHECKPOINT_BROKEN) {
        p->checkpointed = false; /* part of it may be on the GPU until it has exited */
        tenant_kill(t, p, reply->reason);
    } else if (p->checkpointed) {
        finish_restore(t, p, reply);
    } else {
        finish_release(t, p, reply);
    }
    p->page->is_checkpointed = p->checkpointed;
    p->page->drained = p->checkpointed || is_offloaded(p);
    if (p->checkpointed)
        return;
    p->stalled = false;
    if (p->has_context && !is_offloaded(p))
        p->page->flags |= GATE_RESIDENT;
}

static void submit(struct gpu_tenant *t, struct gate_process *p, uint64_t destination)
{
    assert(!t->target && (p->checkpointed || !destination));
    struct checkpoint_command command = {.pid = p->pid};
    if (p->checkpointed) {
        command.action = CHECKPOINT_RESTORE;
        command.bytes = p->restore_bytes;
    } else {
        command.action = CHECKPOINT_RELEASE;
        p->checkpoint_bytes = tenant_process_bytes(p);
        command.bytes = p->checkpoint_bytes - tenant_offloaded_bytes(p);
    }
    copy_uuid(t, p->devices, command.gpu, sizeof command.gpu);
    copy_uuid(t, destination, command.move_to, sizeof command.move_to);
    if (destination) /* a blocked thread continues as soon as the restore is over */
        announce_gpu(t, p, destination);
    p->page->is_checkpointed = true;
    p->page->drained = 0;
    t->target = p;
    t->destination = destination;
    checkpointer_submit(t->host->checkpointer, command, on_reply, t);
}

/* The probe uses the memory that is reserved for the tenant's context, unless both fit easily. */
bool tenant_awaits_self_test(struct gpu_tenant *t)
{
    if (!find_process(t, is_resident)) {
        char gpu[CHECKPOINT_UUID_MAX];
        copy_uuid(t, loan_devices(t->loan), gpu, sizeof gpu);
        checkpointer_test(t->host->checkpointer, gpu);
    }
    return checkpointer_testing(t->host->checkpointer) && tenant_spare_bytes(t) < PROBE_BYTES_MAX;
}

void tenant_swap_out_next(struct gpu_tenant *t)
{
    struct gate_process *p = find_process(t, is_resident);
    if (!p || is_exiting(p))
        return;
    gpu_tenant_revoke(t);
    p->page->flags &= ~(unsigned)GATE_RESIDENT;
    submit(t, p, 0);
}

bool tenant_swap_in(struct gpu_tenant *t, struct gate_process *p)
{
    uint64_t destination = p->devices & ~loan_devices(t->loan) ? loan_devices(t->loan) : 0;
    assert(!destination || !is_resident(p));
    if (!p->checkpointed && !destination)
        return true;
    /* The driver moves only a checkpointed process, even if it has no context yet. */
    if (!t->target && sys.mono_us() >= t->restore_us)
        submit(t, p, p->checkpointed ? destination : 0);
    return false;
}

/* ---- calls that the gate does not see ---- */

static bool is_checkpointed(const struct gate_process *p)
{
    return p->checkpointed && !is_exiting(p);
}

/* Such a call cannot be told from any other wait, so a cell is restored at most once for it. */
void tenant_watch_for_stall(struct gpu_tenant *t, int64_t now)
{
    struct gate_process *p = find_process(t, is_checkpointed);
    struct proc_stat st;
    if (!p || !t->ops->is_busy || !t->ops->is_busy(t->loan->arg)) {
        t->stall.since_us = 0;
        t->stall.restored &= t->ops->is_busy && t->ops->is_busy(t->loan->arg);
        foreach_process(other, t)
        {
            other->presumed_stalled = false;
        }
        return;
    }
    if (t->stall.restored || is_blocked(p) || !proc_stat(p->pid, p->pid, &st))
        return;
    if (!t->stall.since_us || st.cpu_us - t->stall.cpu_us > STALL_CPU_US || st.state == 'T') {
        t->stall.since_us = now;
        t->stall.cpu_us = st.cpu_us;
    } else if (now - t->stall.since_us > STALL_US && proc_waits_for_lock(p->pid)) {
        t->stall.restored = p->presumed_stalled = true;
    }
}
