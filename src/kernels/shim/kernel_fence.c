/* Keeps two copies of a cell from running at once, on the node that loses it and on the next.
 *
 * A cell that another node could continue, and those behind it, run only under a lease. The daemon
 * renews it while it knows that the kernel is this node's (clusters/cluster/fence.c). When it
 * expires, because the node is cut off or its daemon is dead or stalled, the kernel's processes are
 * frozen. The next node records itself as the owner before its process is ready, which ends the
 * renewals, and then holds the cell until the last lease must have expired.
 *
 * The kernel watches the lease too, in case the shim has stalled (kernel/lease_watch.py). A host
 * that is suspended as a whole freezes the cell only when it wakes. */
#include <signal.h>
#include <stdatomic.h>
#include <sys/mman.h>
#include <sys/param.h>
#include <unistd.h>

#include "base/alloc.h"
#include "base/log.h"
#include "shim/kernel_own.h"
#include "shimc/shimc.h"

#define CHECK_MS 250
/* Beyond the lease: the age of the heartbeats that it may rest on, and CHECK_MS. */
#define HOLD_MS (SHIM_FENCE_LEASE_MS + 1500)

struct shared_lease {
    _Atomic int64_t until_us;    /* 0: none is needed */
    _Atomic int64_t is_stopping; /* the kernel may have stopped itself */
};

struct kernel_fence {
    struct shared_lease *shared; /* the mapping of the memory file `fd`; or NULL */
    int fd;
    bool is_required;
    bool is_ordered;          /* the daemon has frozen all kernels */
    bool has_expired;         /* the lease has, and the processes are frozen */
    int64_t until_us;         /* monotonic; the end of the lease */
    struct loop_timer *check; /* while a lease is needed, or the kernel may be stopped */
    char *cause;              /* of the failover whose cell is held; or NULL */
    struct loop_timer *hold;
};

static void signal_processes(const struct kernel *k)
{
    bool is_frozen = k->fence->is_ordered || k->fence->has_expired;
    if (k->pid && !kernel_lease_halted(k))
        kproc_sweep(k->pid, k->id, is_frozen ? SIGSTOP : SIGCONT);
}

void kernel_freeze(struct kernel *k, int on)
{
    k->fence->is_ordered = on;
    signal_processes(k);
    if (!on)
        kernel_retry_admission(k);
}

static void check_lease(void *arg)
{
    struct kernel *k = arg;
    struct kernel_fence *f = k->fence;
    bool had_expired = f->has_expired;
    if (f->shared)
        f->shared->until_us = f->is_required ? MAX(f->until_us, 1) : 0;
    bool is_stopping = f->shared && f->shared->is_stopping && k->pid;
    if (!f->is_required && !is_stopping)
        f->check = loop_timer_stop(f->check);
    f->has_expired = f->is_required && execq_running(k->queue) && sys.mono_us() > f->until_us;
    if (f->has_expired && !had_expired)
        log_warn("pausing a cell that another node may continue", "kernel", k->id, NULL);
    if (had_expired && !f->has_expired)
        log_info("resuming a paused cell", "kernel", k->id, NULL);
    if (f->has_expired || had_expired || is_stopping) /* the scheduler may have resumed it */
        signal_processes(k);
}

void kernel_fence_require_lease(struct kernel *k, bool is_required)
{
    struct kernel_fence *f = k->fence;
    if (is_required == f->is_required)
        return;
    f->is_required = is_required;
    if (!f->check)
        f->check = loop_timer_start(k->host->loop, CHECK_MS, CHECK_MS, check_lease, k);
    if (is_required && execq_running(k->queue)) /* no other node knows of its savepoint yet */
        f->until_us = sys.mono_us() + (int64_t)SHIM_FENCE_LEASE_MS * 1000;
    check_lease(k);
    k->host->changed(k->host->arg, k, 1);
}

void kernel_fence_renew(struct kernel *k, int64_t until_us)
{
    if (until_us > k->fence->until_us)
        k->fence->until_us = until_us;
    check_lease(k);
}

static void on_hold_over(void *arg)
{
    struct kernel *k = arg;
    autofree char *cause = STEAL(k->fence->cause);
    k->fence->hold = loop_timer_stop(k->fence->hold);
    if (kernel_continue_is_due(k))
        kernel_notify(k, "continued", cause);
    kernel_retry_admission(k);
}

void kernel_fence_hold(struct kernel *k, const char *cause)
{
    free(k->fence->cause);
    k->fence->cause = xstrdup(cause);
}

void kernel_fence_on_ready(struct kernel *k)
{
    if (k->fence->cause && !k->fence->hold)
        k->fence->hold = loop_timer_start(k->host->loop, HOLD_MS, 0, on_hold_over, k);
}

bool kernel_fence_holds(const struct kernel *k)
{
    return k->fence->cause != NULL;
}

bool kernel_fence_admits(const struct kernel *k)
{
    return !k->fence->is_ordered && !kernel_fence_holds(k);
}

void kernel_fence_describe(const struct kernel *k, json_t *model)
{
    json_set_bool(model, "needs_fence", k->fence->is_required);
}

void kernel_fence_set_environment(const struct kernel *k, json_t *env)
{
    json_object_del(env, "REITOS_FENCE");
    if (k->fence->shared)
        json_object_set_new(env, "REITOS_FENCE",
                            json_sprintf("/proc/%d/fd/%d", getpid(), k->fence->fd));
}

static void share_lease(struct kernel *k)
{
    size_t size = sizeof(struct shared_lease);
    int fd = memfd_create("reitos-fence", MFD_CLOEXEC);
    void *memory = MAP_FAILED;
    if (fd >= 0 && ftruncate(fd, (off_t)size) == 0)
        memory = mmap(NULL, size, PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0);
    if (memory != MAP_FAILED) {
        k->fence->shared = memory;
        k->fence->fd = fd;
        return;
    }
    log_warn("a kernel cannot watch its lease", "kernel", k->id, NULL);
    if (fd >= 0)
        close(fd);
}

void kernel_fence_init(struct kernel *k)
{
    k->fence = xcalloc(1, sizeof *k->fence);
    if (k->host->others)
        share_lease(k);
}

void kernel_fence_free(struct kernel *k)
{
    loop_timer_stop(k->fence->check);
    loop_timer_stop(k->fence->hold);
    if (k->fence->shared) {
        munmap(k->fence->shared, sizeof *k->fence->shared);
        close(k->fence->fd);
    }
    free(k->fence->cause);
    free(k->fence);
}
