/* Offloads as much of a tenant's memory (gate/offload.h) as others lack, unless a checkpoint by the
 * driver is cheaper or more must go than offloading can free.
 *
 * The normal path: when others need the memory, tenant_offload() parks the tenant's ranks, if it
 * has any, at one boundary (gate/boundaries.h), and waits briefly for other processes to reach one.
 * It then closes the gates and asks all processes at once, each for its part of what exceeds the
 * loan's `keep_share`. If that share falls later, it asks again. Under the next lease,
 * tenant_reload() brings each process back, and the ranks leave their boundary together.
 *
 * A GPU copies in both directions at once. So a tenant with one process gives up its share piece by
 * piece, and one that waits for those pieces prefetches its own memory into them.
 *
 * If a rank does not arrive, or a process fails or is late, the attempt ends. The tenant takes back
 * any pieces that have moved under its next lease. It cannot be offloaded for a time that doubles
 * with each failure, or while a process is stuck in mid-copy, so the scheduler tries the next
 * method. A reload that fails is repeated, and the process keeps its copy meanwhile.
 */
#include <assert.h>
#include <limits.h>
#include <linux/futex.h>
#include <string.h>
#include <sys/param.h>
#include <sys/syscall.h>
#include <unistd.h>

#include "base/log.h"
#include "base/sys.h"
#include "gpu/tenant_private.h"
#include "lease/residency.h"
#include "proc/host_memory.h"

#define RESIDUE_MAX (SCHED_WHOLE / 4)        /* with more, offloading frees too little */
#define FIRST_ARRIVAL_US (20 * SCHED_SECOND) /* for any rank to reach a boundary */
#define LAST_ARRIVAL_US (5 * SCHED_SECOND)   /* then for the others, while it waits */
#define BOUNDARY_WAIT_MAX_US (30 * SCHED_SECOND)
#define BRIEF_WAIT_US (100 * 1000LL)        /* for a boundary, */
#define BRIEF_SHARE_MAX (SCHED_WHOLE / 4)   /* if no more than this is missing */
#define COPY_TIMEOUT_US (10 * SCHED_SECOND) /* plus the next, for each GiB */
#define COPY_TIMEOUT_US_PER_GIB (2 * SCHED_SECOND)
#define RETRY_US (2 * SCHED_SECOND) /* after the first failure */
#define RETRY_DOUBLINGS_MAX 5
#define RELOAD_RETRY_US SCHED_SECOND
#define OUT_OF_MEMORY 2 /* CUDA_ERROR_OUT_OF_MEMORY */

static void wake_process(atomic_uint *futex)
{
    syscall(SYS_futex, futex, FUTEX_WAKE, INT_MAX, NULL, NULL, 0);
}

/* ---- what is possible ---- */

static bool is_enabled(const struct gpu_tenant *t)
{
    const char *setting = sys.env("REITOS_GPU_OFFLOAD");
    return residency_is_shared(t->host->lend) && !(setting && !strcmp(setting, "off"));
}

static bool is_present(const struct gate_process *p)
{
    return is_resident(p) && !is_exiting(p);
}

static uint64_t movable_bytes(const struct gate_process *p)
{
    if (!is_present(p) || p->checkpointed)
        return 0;
    return MIN(p->page->offloadable + p->page->offloaded, tenant_process_bytes(p));
}

static bool can_free_more(const struct gate_process *p)
{
    return movable_bytes(p) && p->page->offloadable;
}

static bool is_rank(const struct gate_process *p)
{
    return p->page->role == GATE_ROLE_RANK && !is_exiting(p);
}

/* Returns whether others may wait for `p` in a collective, at a moment that the shim cannot see. */
static bool may_be_silent_rank(const struct gate_process *p)
{
    if (!is_present(p) || is_rank(p))
        return false;
    if (p->page->role == GATE_ROLE_SILENT_RANK || p->page->hazards & GATE_HAZARD_NCCL)
        return true;
    foreach_process(other, p->tenant)
    {
        if (other != p && is_present(other) && p->page->role == GATE_ROLE_UNKNOWN &&
            other->page->role == GATE_ROLE_UNKNOWN)
            return true;
    }
    return false;
}

static bool lacks_peers(const struct gate_process *p)
{
    unsigned count = 0;
    foreach_process(other, p->tenant)
    {
        count += is_rank(other);
    }
    return is_rank(p) && p->page->group_size != count;
}

/* Returns NULL unless the tenant has exactly one process. */
static struct gate_process *find_only_process(const struct gpu_tenant *t)
{
    struct gate_process *first = next_process(t, &t->processes);
    return first && !next_process(t, &first->tenant_link) ? first : NULL;
}

/* A kernel without a running cell or child processes is in no collective. */
static bool is_at_rest(const struct gpu_tenant *t)
{
    const struct gate_process *first = find_only_process(t);
    if (!t->ops->is_own_process || !first)
        return false;
    bool has_peers = is_rank(first) && first->page->group_size > 1;
    return t->ops->is_own_process(t->loan->arg, first->pid) && !t->ops->is_busy(t->loan->arg) &&
           !has_peers;
}

/* `is_expected`: what offloading would leave, instead of what is on the GPU now. A process with
 * several GPUs counts fully on each, because the accounts do not say where its memory is. */
static uint32_t find_residue(const struct gpu_tenant *t, bool is_expected)
{
    uint32_t most = 0;
    for (uint64_t rest = gpu_tenant_devices(t, 0); rest; rest &= rest - 1) {
        uint64_t device = rest & -rest, bytes = 0;
        uint64_t usable = MAX(residency_usable(t->host->lend, device), 1);
        foreach_process(p, t)
        {
            if (!is_resident(p) || !(p->devices & device))
                continue;
            uint64_t freed = is_expected ? movable_bytes(p) : tenant_offloaded_bytes(p);
            bytes += tenant_process_bytes(p) - freed;
        }
        uint64_t share = (bytes * SCHED_WHOLE + usable - 1) / usable;
        most = MAX(most, (uint32_t)MIN(share, SCHED_WHOLE));
    }
    return most;
}

uint64_t tenant_offloaded_bytes(const struct gate_process *p)
{
    uint64_t bytes =
        p->offload == OFFLOAD_RETURNING ? p->page->prefetch_target : p->page->offloaded;
    return p->offload == OFFLOAD_NONE ? 0 : MIN(bytes, tenant_process_bytes(p));
}

static bool is_away(const struct gate_process *p)
{
    return is_present(p) && (p->offload == OFFLOAD_AWAY || tenant_offloaded_bytes(p));
}

static bool is_still_here(const struct gate_process *p)
{
    return movable_bytes(p) && !is_away(p);
}

bool tenant_is_offloaded(const struct gpu_tenant *t)
{
    return find_process(t, is_away) && !find_process(t, is_still_here);
}

/* Once it has freed a piece, its request cannot be withdrawn. */
static bool is_late(const struct gate_process *p)
{
    return is_copying(p) && p->offload == OFFLOAD_LEAVING &&
           sys.mono_us() > p->tenant->offload.copy_deadline_us;
}

bool tenant_is_stuck(const struct gpu_tenant *t)
{
    return find_process(t, is_late);
}

bool tenant_can_offload(const struct gpu_tenant *t)
{
    if (!is_enabled(t) || sys.mono_us() < t->offload.retry_us || find_process(t, is_poisoned))
        return false;
    if (tenant_is_stuck(t))
        return false;
    if (!find_process(t, is_still_here) && !find_process(t, is_away))
        return false;
    if (find_residue(t, true) > RESIDUE_MAX)
        return false;
    return is_at_rest(t) || (!find_process(t, may_be_silent_rank) && !find_process(t, lacks_peers));
}

uint32_t tenant_kept_share(const struct gpu_tenant *t)
{
    return find_residue(t, false);
}

uint32_t tenant_unmovable_share(const struct gpu_tenant *t)
{
    if (tenant_can_offload(t))
        return find_residue(t, true);
    return tenant_is_offloaded(t) ? tenant_kept_share(t) : 0;
}

/* The pause of a cell with a resource request stops its processes, which then copy nothing. */
static bool is_stopped_by_pause(const struct gpu_tenant *t)
{
    return !t->loan->implicit && t->ops->is_own_process;
}

/* Processes that will be stopped could not free more later, so everything must go at once. */
static uint32_t find_keep_share(const struct gpu_tenant *t)
{
    const struct loan_status *s = loan_status(t->loan);
    return s->preempting && is_stopped_by_pause(t) ? 0 : s->keep_share;
}

static uint32_t find_missing_share(const struct gpu_tenant *t)
{
    uint32_t kept = tenant_kept_share(t);
    return kept - MIN(kept, find_keep_share(t));
}

bool tenant_has_offloaded_enough(const struct gpu_tenant *t)
{
    return tenant_is_offloaded(t) && !find_missing_share(t);
}

/* Each process frees the same fraction of what it can. One with several GPUs frees all, because the
 * accounts do not say where its memory is. Even if nothing is missing, a process is only stopped
 * by a request for something. */
static uint64_t find_bytes_to_free(const struct gate_process *p)
{
    if (!can_free_more(p))
        return 0;
    uint64_t all = MIN(p->page->offloadable, movable_bytes(p));
    uint32_t missing = find_missing_share(p->tenant);
    uint32_t possible = tenant_kept_share(p->tenant) - find_residue(p->tenant, true);
    if (missing >= possible || p->devices & (p->devices - 1))
        return all;
    return all * missing / possible + 1;
}

static uint64_t sum_bytes(const struct gpu_tenant *t,
                          uint64_t (*count)(const struct gate_process *))
{
    uint64_t bytes = 0;
    foreach_process(p, t)
    {
        bytes += count(p);
    }
    return bytes;
}

static int64_t estimate_us(const struct gpu_tenant *t, uint64_t bytes)
{
    return handover_cost_us(&t->host->offload_cost, bytes) +
           handover_cost_us(&t->host->reload_cost, bytes);
}

/* Rounded, so that not every allocation makes the scheduler plan again. */
int64_t tenant_offload_cost_us(const struct gpu_tenant *t)
{
    return estimate_us(t, sum_bytes(t, movable_bytes) >> 24 << 24);
}

/* Once it has begun, it offloads the rest before any checkpoint. A savepoint can then still read
 * all of the memory. */
bool tenant_prefers_offloading(const struct gpu_tenant *t)
{
    if (!tenant_can_offload(t))
        return false;
    if (!gpu_tenant_can_checkpoint(t) || find_process(t, is_away))
        return true;
    if (find_keep_share(t) < find_residue(t, true))
        return false;
    struct checkpoint_estimate driver =
        checkpointer_estimate(t->host->checkpointer, t->loan->tenant.bytes);
    /* The fixed time is left out. One slow first attempt would otherwise prevent all further ones,
     * and with them any better estimate. */
    int64_t copies_us = estimate_us(t, sum_bytes(t, find_bytes_to_free)) - estimate_us(t, 0);
    return copies_us <= driver.out_us + driver.in_us;
}

void tenant_publish_backing(struct gpu_tenant *t)
{
    foreach_process(p, t)
    {
        p->page->backing = is_enabled(t) ? GATE_BACK_ALWAYS : GATE_BACK_NONE;
    }
}

/* ---- boundaries ---- */

static void set_parking(struct gpu_tenant *t, uint64_t boundary)
{
    t->offload.park_at = boundary;
    foreach_process(p, t)
    {
        if (p->page->park_at == boundary)
            continue;
        p->page->park_at = boundary;
        p->page->park_changes++;
        wake_process(&p->page->park_changes);
    }
}

static bool is_parked(const struct gate_process *p)
{
    uint64_t park_at = p->tenant->offload.park_at;
    return !is_exiting(p) && park_at && p->page->parked_at >= park_at;
}

static bool is_running_rank(const struct gate_process *p)
{
    return is_rank(p) && !is_parked(p);
}

/* Returns whether all ranks wait. One may pass the chosen boundary before it learns of it, and
 * then stops at a later one, to which the others must follow. */
static bool park_ranks(struct gpu_tenant *t)
{
    uint64_t boundary = t->offload.park_at;
    bool is_new = !boundary;
    foreach_process(p, t)
    {
        if (is_rank(p))
            boundary = MAX(boundary, is_new ? p->page->boundaries + 1 : p->page->parked_at);
    }
    set_parking(t, boundary);
    return !find_process(t, is_running_rank);
}

/* Returns whether a process that is no rank is worth waiting for. One whose lease has ended is
 * doing other work, which parking would stop. For a small request, a slow loop is stopped in
 * mid-step, unless it asks for the longest wait because it is taking a savepoint. */
static bool awaits_boundary(struct gpu_tenant *t, int64_t now)
{
    if (!loan_status(t->loan)->preempting)
        return false;
    bool is_coming = false;
    uint64_t boundary = 0;
    foreach_process(p, t)
    {
        int64_t wait_us = MIN(p->page->boundary_wait_ms * 1000LL, BOUNDARY_WAIT_MAX_US);
        if (wait_us < BOUNDARY_WAIT_MAX_US && find_missing_share(t) <= BRIEF_SHARE_MAX)
            wait_us = MIN(wait_us, BRIEF_WAIT_US);
        boundary = MAX(boundary, p->page->boundaries + 1);
        if (is_still_here(p) && !is_rank(p) && !is_parked(p) && !p->waiting)
            is_coming |= now - t->offload.started_us < wait_us;
    }
    if (is_coming && !t->offload.park_at)
        set_parking(t, boundary);
    return is_coming;
}

/* ---- to the host ---- */

static void end_attempt(struct gpu_tenant *t)
{
    t->offload.deadline_us = 0;
    t->offload.has_asked = false;
}

static void fail_attempt(struct gpu_tenant *t, const char *why)
{
    log_warn("cannot offload GPU memory", "tenant", t->loan->kernel, "reason", why, NULL);
    t->offload.retry_us =
        sys.mono_us() + (RETRY_US << MIN(t->offload.failures, RETRY_DOUBLINGS_MAX));
    t->offload.failures++;
    end_attempt(t);
}

/* The process must see the request before the closed gate, which would block its polling. */
static void send_request(struct gate_process *p, enum gate_offload step)
{
    p->page->offload_step =
        gate_offload_with_step(p->page->offload_step + GATE_OFFLOAD_STEPS, step);
    p->page->flags &= ~(unsigned)(GATE_OPEN | GATE_RESIDENT);
    p->offload = step == GATE_OFFLOAD_OUT ? OFFLOAD_LEAVING : OFFLOAD_RETURNING;
    p->offload_since_us = sys.mono_us();
    wake_process(&p->page->offload_step);
}

static void ask_processes(struct gpu_tenant *t, int64_t now)
{
    uint64_t bytes = sum_bytes(t, find_bytes_to_free);
    if (bytes > host_memory_available("", find_process(t, can_free_more)->pid)) {
        fail_attempt(t, "the host has too little free memory");
        return;
    }
    log_info("offloading GPU memory", "tenant", t->loan->kernel, NULL);
    t->offload.has_asked = true;
    t->offload.deadline_us = t->offload.copy_deadline_us =
        now + COPY_TIMEOUT_US + (int64_t)(bytes >> 20) * COPY_TIMEOUT_US_PER_GIB / 1024;
    foreach_process(p, t) /* before any process frees memory, which would change the parts */
    {
        p->page->offload_target = tenant_offloaded_bytes(p) + find_bytes_to_free(p);
    }
    foreach_process(p, t)
    {
        if (!can_free_more(p))
            continue;
        p->checkpoint_bytes = tenant_offloaded_bytes(p);
        p->page->prefetch_target = 0;
        send_request(p, GATE_OFFLOAD_OUT);
    }
    gpu_tenant_revoke(t);
}

/* Returns whether the ranks have all arrived. If they will not, it fails the attempt. */
static bool await_ranks(struct gpu_tenant *t, int64_t now)
{
    if (!find_process(t, is_rank) || is_at_rest(t) || park_ranks(t))
        return true;
    if (find_process(t, is_parked))
        t->offload.deadline_us = MIN(t->offload.deadline_us, now + LAST_ARRIVAL_US);
    foreach_process(p, t)
    {
        if (p->waiting && is_running_rank(p)) {
            fail_attempt(t, "a rank needs the GPU to finish its step");
            return false;
        }
    }
    if (now > t->offload.deadline_us)
        fail_attempt(t, "its ranks have not reached the same optimizer step in time");
    return false;
}

bool tenant_offload(struct gpu_tenant *t, int64_t now)
{
    if (find_process(t, is_copying))
        return true;
    if (!find_process(t, can_free_more) || tenant_has_offloaded_enough(t) ||
        !tenant_prefers_offloading(t)) {
        end_attempt(t);
        return false;
    }
    if (!t->offload.deadline_us) {
        t->offload.started_us = now;
        t->offload.deadline_us = now + FIRST_ARRIVAL_US;
    }
    if (await_ranks(t, now) && !awaits_boundary(t, now))
        ask_processes(t, now);
    return t->offload.deadline_us != 0;
}

bool tenant_can_finish_pause_early(const struct gpu_tenant *t)
{
    const struct gate_process *p = find_only_process(t);
    if (!loan_status(t->loan)->preempting)
        return false;
    if (tenant_is_stuck(t))
        return true;
    if (!p || is_stopped_by_pause(t))
        return false;
    return p->offload == OFFLOAD_LEAVING && t->loan->tenant.is_offloaded;
}

/* ---- answers ---- */

static void open_process(struct gate_process *p)
{
    p->offload = OFFLOAD_NONE;
    p->page->drained = 0;
    p->page->flags |= GATE_RESIDENT;
}

static void finish_leaving(struct gpu_tenant *t, struct gate_process *p, enum gate_offload step)
{
    int result = p->page->offload_result;
    if (step == GATE_OFFLOAD_AWAY) {
        p->offload = OFFLOAD_AWAY;
        p->page->drained = 1;
    } else {
        open_process(p);
    }
    uint64_t before = p->checkpoint_bytes;
    p->checkpoint_bytes = tenant_offloaded_bytes(p);
    if (!result && p->checkpoint_bytes > before) {
        t->offload.finished_us = sys.mono_us();
        handover_cost_add(&t->host->offload_cost, p->checkpoint_bytes - before,
                          t->offload.finished_us - p->offload_since_us);
        return;
    }
    if (result == GATE_OFFLOAD_BUSY)
        fail_attempt(t, "a CUDA call or the capture of a graph has not ended");
    else if (result == GATE_OFFLOAD_NO_HOST_MEMORY)
        fail_attempt(t, "the host has too little free memory");
    else
        fail_attempt(t, "the driver has reported an error");
}

static void finish_returning(struct gpu_tenant *t, struct gate_process *p, enum gate_offload step)
{
    if (step == GATE_OFFLOAD_NONE) {
        handover_cost_add(&t->host->reload_cost, p->checkpoint_bytes,
                          sys.mono_us() - p->offload_since_us);
        log_info("GPU memory has been reloaded", "tenant", t->loan->kernel, NULL);
        open_process(p);
        return;
    }
    p->offload = OFFLOAD_AWAY;
    p->checkpoint_bytes = tenant_offloaded_bytes(p);
    if (p->page->prefetch_target) { /* a lasting failure is handled under the lease */
        if (p->page->offload_result)
            t->restore_us = sys.mono_us() + RELOAD_RETRY_US;
        return;
    }
    bool lacks_memory = p->page->offload_result == OUT_OF_MEMORY;
    if (!lacks_memory || !tenant_widen_margin(t))
        t->restore_us = sys.mono_us() + RELOAD_RETRY_US;
    if (lacks_memory)
        return;
    p->page->restore_requested = 0;
    set_parking(t, 0);
    if (p->waiting)
        gate_process_send(p, GATE_DENIED, "the driver has not taken the offloaded GPU memory back");
}

/* Returns whether the request was withdrawn. A process that has begun to free memory finishes. */
static bool withdraw_request(struct gate_process *p, unsigned request)
{
    enum gate_offload previous = p->checkpoint_bytes ? GATE_OFFLOAD_AWAY : GATE_OFFLOAD_NONE;
    return gate_offload_step(request) == GATE_OFFLOAD_OUT &&
           atomic_compare_exchange_strong(&p->page->offload_step, &request,
                                          gate_offload_with_step(request, previous));
}

static void read_answer(struct gpu_tenant *t, struct gate_process *p, int64_t now)
{
    unsigned word = p->page->offload_step;
    enum gate_offload step = gate_offload_step(word);
    bool is_answered = step == GATE_OFFLOAD_NONE || step == GATE_OFFLOAD_AWAY;
    if (is_answered && p->offload == OFFLOAD_LEAVING) {
        finish_leaving(t, p, step);
    } else if (is_answered) {
        finish_returning(t, p, step);
    } else if (now > t->offload.deadline_us && withdraw_request(p, word)) {
        if (p->checkpoint_bytes)
            p->offload = OFFLOAD_AWAY;
        else
            open_process(p);
        if (t->offload.deadline_us) /* unless another process has ended the attempt */
            fail_attempt(t, "a process has not copied its memory in time");
    }
}

static bool is_parked_offloaded(const struct gate_process *p)
{
    return is_parked(p) && is_offloaded(p);
}

void tenant_review_offloading(struct gpu_tenant *t, int64_t now)
{
    foreach_process(p, t)
    {
        if (is_copying(p))
            read_answer(t, p, now);
    }
    if (t->offload.has_asked && !find_process(t, is_copying)) {
        log_info("GPU memory has been offloaded", "tenant", t->loan->kernel, NULL);
        t->offload.failures = 0;
        end_attempt(t);
    }
    bool is_wanted = loan_status(t->loan)->preempting || residency_wanted(t->loan);
    if (!is_wanted && !t->offload.has_asked)
        end_attempt(t);
    /* Parked processes wait only for each other. An idle one returns at its next CUDA call. */
    bool is_needed =
        find_process(t, find_process(t, is_parked) ? is_parked_offloaded : is_offloaded);
    if (!t->offload.deadline_us && !is_needed)
        set_parking(t, 0);
    foreach_process(p, t)
    {
        p->awaits_reload = p->offload != OFFLOAD_LEAVING && is_away(p) && is_parked(p);
    }
}

/* ---- back to the GPU ---- */

/* `remaining` bytes stay on the host. */
static void ask_to_reload(struct gate_process *p, uint64_t remaining)
{
    if (p->offload != OFFLOAD_AWAY || sys.mono_us() < p->tenant->restore_us)
        return;
    p->checkpoint_bytes = tenant_offloaded_bytes(p);
    p->page->prefetch_target = remaining;
    send_request(p, GATE_OFFLOAD_IN);
}

/* A tenant that could not offload the memory again must not take it before its turn. */
uint64_t tenant_prefetch_device(const struct gpu_tenant *t)
{
    const struct gate_process *p = find_only_process(t);
    enum loan_state state = loan_state(t->loan);
    if (!p || !p->page->can_prefetch || !is_away(p) || p->checkpointed ||
        p->devices & (p->devices - 1))
        return 0;
    bool is_waiting = state == LOAN_WAITS || (state == LOAN_STOPPED && !is_stopped_by_pause(t));
    return is_waiting && needs_gpu(p) && tenant_can_offload(t) ? p->devices : 0;
}

/* A share that the scheduler has not raised may be larger than the one that a broker has booked. */
bool tenant_is_prefetching(const struct gpu_tenant *t)
{
    uint64_t left = loan_idle_devices(t->loan);
    return loan_status(t->loan)->has_grown && left && left == tenant_prefetch_device(t);
}

/* The last piece waits for the lease, so that the process counts as offloaded until then. */
void tenant_prefetch(struct gpu_tenant *t)
{
    uint32_t share = loan_status(t->loan)->left_share;
    if (!tenant_is_prefetching(t) || share <= tenant_kept_share(t))
        return;
    struct gate_process *p = find_only_process(t);
    uint64_t allowed = residency_usable(t->host->lend, p->devices) * share / SCHED_WHOLE;
    uint64_t remaining = MAX(tenant_process_bytes(p), allowed + 1) - allowed;
    if (remaining != p->page->prefetch_target) /* the rest of the share is less than a piece */
        ask_to_reload(p, remaining);
}

bool tenant_reload(struct gpu_tenant *t, struct gate_process *p)
{
    assert(loan_granted(t->loan));
    ask_to_reload(p, 0);
    return p->offload == OFFLOAD_NONE;
}
