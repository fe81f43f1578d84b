/* A tenant's GPU memory. The gate lets a process allocate only against credit (gate/protocol.h),
 * and credit is given only within the share of the GPU that the scheduler has granted. */
#include <linux/futex.h>
#include <sys/param.h>
#include <sys/syscall.h>
#include <unistd.h>

#include "base/alloc.h"
#include "base/sys.h"
#include "device/nvml.h"
#include "gpu/tenant_private.h"
#include "lease/allowance.h"
#include "lease/broker_protocol.h"
#include "lease/hotplug.h"
#include "lease/residency.h"

#define MIB (1ULL << 20)
#define UNLIMITED UINT64_MAX
#define CONTEXT_BYTES_MAX (400 * MIB)           /* assumed until it has been measured, */
#define CONTEXT_FRACTION 16                     /* or this part of a small GPU */
#define MEASURE_INTERVAL_US (10 * SCHED_SECOND) /* for a context that is older than this */
#define ROOM_MAX (SCHED_WHOLE / 8)              /* the most that is left for idle contexts */
#define MARGIN_FRACTION 32                   /* of the GPU, after the first unexpected shortage */
#define CREDIT_KEPT_US SCHED_SECOND          /* after it was given, */
#define CREDIT_KEPT_CROWDED_US (50 * 1000)   /* or if others wait */
#define TRIM_INTERVAL_US (30 * SCHED_SECOND) /* while a cell runs, which refills its caches */

static uint64_t min_bytes(uint64_t a, uint64_t b)
{
    return a < b ? a : b;
}

static uint64_t excess(uint64_t a, uint64_t b)
{
    return a > b ? a - b : 0;
}

/* The process can write any value to its page, so sums must not overflow. */
static uint64_t read_bytes(const _Atomic uint64_t *field)
{
    return min_bytes(*field, LEASE_BYTES_MAX / LEASE_PROCESSES_MAX);
}

static uint64_t capacity(const struct gpu_tenant *t)
{
    return residency_capacity(t->host->lend, tenant_bound_devices(t));
}

/* Those of its lease, to which its processes may still have to move. */
static uint64_t target_devices(const struct gpu_tenant *t)
{
    if (loan_granted(t->loan) && loan_devices(t->loan) & tenant_movable_devices(t))
        return loan_devices(t->loan);
    return tenant_bound_devices(t);
}

static uint64_t usable(const struct gpu_tenant *t)
{
    return residency_usable(t->host->lend, target_devices(t));
}

static struct footprint neighbours(const struct gpu_tenant *t, uint64_t device)
{
    struct footprint sum = residency_footprint_elsewhere(t->host->lend, device);
    list_foreach_entry(const struct gpu_tenant, other, &t->host->tenants, link) {
        if (other != t)
            residency_add_footprint(&sum, other->loan, device);
    }
    return sum;
}

/* ---- contexts ---- */

/* Limits use this figure, because they must not change whenever a context grows. */
static uint64_t nominal_context_bytes(const struct gate_process *p)
{
    if (p->context_bytes)
        return p->context_bytes;
    uint64_t all = residency_capacity(p->tenant->host->lend, p->devices);
    return min_bytes(all / CONTEXT_FRACTION,
                     CONTEXT_BYTES_MAX * (uint64_t)__builtin_popcountll(p->devices));
}

static uint64_t context_bytes(const struct gate_process *p)
{
    if (p->observed_context_bytes)
        return p->observed_context_bytes;
    uint64_t likely = p->tenant->host->context_bytes;
    return min_bytes(nominal_context_bytes(p), likely ? likely : UNLIMITED);
}

/* Returns what the driver lists for the process on all GPUs, or 0, as in most containers. */
static uint64_t read_listed_bytes(struct gpu_host *host, pid_t pid)
{
    if (!host->nvml && nvml_open(NULL, &host->nvml, NULL) < 0)
        return 0; /* the nominal size applies */
    uint64_t bytes = 0;
    size_t count = nvml_refresh(host->nvml, true);
    for (size_t i = 0; i < count; i++) {
        const struct nvml_gpu *gpu = nvml_at(host->nvml, i);
        for (uint32_t k = 0; k < gpu->nprocesses; k++)
            if (gpu->processes[k].pid == (uint32_t)pid && gpu->processes[k].bytes != UINT64_MAX)
                bytes += gpu->processes[k].bytes;
    }
    return bytes;
}

/* A context grows while libraries load their kernels, so a young one is measured more often. */
static bool is_due_for_measuring(const struct gate_process *p, int64_t now)
{
    if (!is_resident(p) || is_offloaded(p) || is_exiting(p) || p->tenant->target)
        return false;
    if (p->observed_context_bytes && p->tenant->used_us < p->observed_us)
        return false;
    return now - p->observed_us >= MIN(p->observed_us - p->first_observed_us, MEASURE_INTERVAL_US);
}

void tenant_measure_contexts(struct gpu_tenant *t, int64_t now)
{
    /* An open NVML would keep a pool's GPUs from being detached. */
    if (!residency_is_shared(t->host->lend) || hotplug_pool_broker(t->host->lend))
        return;
    foreach_process(p, t)
    {
        if (!is_due_for_measuring(p, now))
            continue;
        p->observed_us = now;
        if (!p->first_observed_us)
            p->first_observed_us = now;
        uint64_t allocated = read_bytes(&p->page->allocated);
        uint64_t listed = read_listed_bytes(t->host, p->pid);
        if (listed > allocated && allocated == p->page->allocated)
            t->host->context_bytes = p->observed_context_bytes = listed - allocated;
    }
}

uint64_t gpu_tenant_context_bytes(const struct gpu_tenant *t, uint64_t capacity)
{
    uint64_t bytes = 0;
    foreach_process(p, t)
    {
        bytes += p->has_context || needs_gpu(p) ? nominal_context_bytes(p) : 0;
    }
    return bytes ? bytes : min_bytes(capacity / CONTEXT_FRACTION, CONTEXT_BYTES_MAX);
}

uint64_t tenant_process_bytes(const struct gate_process *p)
{
    return p->has_context ? read_bytes(&p->page->allocated) + context_bytes(p) : 0;
}

uint64_t gpu_tenant_allocated(const struct gpu_tenant *t)
{
    uint64_t bytes = 0;
    foreach_process(p, t)
    {
        bytes += read_bytes(&p->page->allocated);
    }
    return bytes;
}

static bool counts_on_gpu(const struct gate_process *p)
{
    return is_resident(p) || needs_gpu(p);
}

static bool is_growing(const struct gate_process *p)
{
    return p->waiting && p->growing;
}

static uint64_t lacking_credit(const struct gate_process *p)
{
    return is_growing(p) ? excess(read_bytes(&p->page->demand), read_bytes(&p->page->credit)) : 0;
}

/* Credit that was just given is left alone, or the process would never get to use it. */
static void reclaim_credit(struct gpu_tenant *t, int64_t given_before_us)
{
    foreach_process(p, t)
    {
        if (p->credited_us <= given_before_us)
            p->granted_bytes = excess(p->granted_bytes, atomic_exchange(&p->page->credit, 0));
    }
}

static void give_credit(struct gate_process *p, uint64_t bytes, int64_t now)
{
    p->granted_bytes += bytes;
    p->page->credit += bytes;
    p->credited_us = now;
}

static uint64_t needed_bytes(const struct gpu_tenant *t)
{
    uint64_t bytes = 0;
    foreach_process(p, t)
    {
        if (counts_on_gpu(p))
            bytes += p->granted_bytes + lacking_credit(p) + context_bytes(p);
    }
    return bytes ? bytes + t->margin_bytes : 0;
}

uint64_t tenant_fitting_devices(const struct gpu_tenant *t, uint64_t devices)
{
    const struct lend *lend = t->host->lend;
    uint64_t bytes = gpu_tenant_allocated(t), fitting = 0;
    foreach_process(p, t)
    {
        bytes += context_bytes(p) + (is_growing(p) ? read_bytes(&p->page->demand) : 0);
    }
    for (; devices; devices &= devices - 1) {
        uint64_t device = devices & -devices;
        if (min_bytes(bytes, residency_capacity(lend, device)) <= residency_usable(lend, device))
            fitting |= device;
    }
    return fitting;
}

static uint32_t share_limit(const struct gpu_tenant *t)
{
    uint32_t limit = loan_status(t->loan)->share_limit;
    return limit ? limit : SCHED_WHOLE;
}

static uint32_t share_of(const struct gpu_tenant *t, uint64_t bytes)
{
    uint64_t all = usable(t);
    if (!all)
        return SCHED_WHOLE;
    return (uint32_t)min_bytes((bytes * SCHED_WHOLE + all - 1) / all, SCHED_WHOLE);
}

uint32_t tenant_context_share(const struct gpu_tenant *t)
{
    uint64_t bytes = 0;
    foreach_process(p, t)
    {
        bytes += p->has_context || needs_gpu(p) ? context_bytes(p) : 0;
    }
    return share_of(t, bytes);
}

/* A margin is only a guess, so it does not take the share beyond the user's limit. */
uint32_t tenant_needed_share(struct gpu_tenant *t)
{
    uint64_t bytes = needed_bytes(t);
    if (!bytes)
        return 0;
    uint32_t certain = share_of(t, bytes - t->margin_bytes);
    uint32_t generous = (uint32_t)min_bytes(share_of(t, bytes), share_limit(t));
    return generous > certain ? generous : certain;
}

uint64_t tenant_spare_bytes(struct gpu_tenant *t)
{
    if (!t->elastic)
        return 0;
    uint32_t taken = neighbours(t, loan_devices(t->loan)).share + tenant_needed_share(t);
    return usable(t) * excess(SCHED_WHOLE, taken) / SCHED_WHOLE;
}

static bool can_resize(const struct gpu_tenant *t)
{
    return residency_is_shared(t->host->lend) && capacity(t) && t->loan->need.devices == 1;
}

/* ---- limits ---- */

struct limit {
    uint64_t bytes; /* for the allocations of all processes */
    const char *cause;
};

static void tighten(struct limit *limit, uint64_t bytes, const char *cause)
{
    if (bytes < limit->bytes)
        *limit = (struct limit){bytes, cause};
}

static uint64_t bytes_in_share(const struct gpu_tenant *t, uint64_t whole, uint32_t share)
{
    return excess(whole * share / SCHED_WHOLE, gpu_tenant_context_bytes(t, capacity(t)));
}

static struct limit find_limit(const struct gpu_tenant *t)
{
    const struct loan *loan = t->loan;
    const struct loan_status *s = loan_status(loan);
    struct limit limit = {UNLIMITED, NULL};
    uint64_t of_user = s->bytes_limit;
    if (!s->share_limit && loan->user) /* the scheduler has not seen it yet */
        of_user = lend_gpu_memory_limit(t->host->lend, loan->user);
    if (of_user)
        tighten(&limit, of_user, "the gpu-mem limit that its user or group has for all kernels");
    if (capacity(t) && share_limit(t) < SCHED_WHOLE)
        tighten(&limit, bytes_in_share(t, usable(t), share_limit(t)),
                "the gpu limit of its user or group");
    if (capacity(t) && loan_state(loan) && loan->need.devices == 1 &&
        loan->need.share < SCHED_WHOLE)
        tighten(&limit, bytes_in_share(t, capacity(t), loan->need.share),
                "the cell's resource request");
    return limit;
}

/* Returns the bytes that the process is asked to leave for the contexts of idle kernels. They are
 * taken to be like its own. */
static uint64_t find_room(const struct gate_process *p)
{
    const struct gpu_tenant *t = p->tenant;
    bool has_request = loan_granted(t->loan) && loan_devices(t->loan) && !t->elastic;
    if (has_request || !residency_is_shared(t->host->lend) || p->devices & (p->devices - 1))
        return 0;
    uint64_t share = residency_idle_contexts(t->host->lend) * share_of(t, context_bytes(p));
    return usable(t) * min_bytes(share, ROOM_MAX) / SCHED_WHOLE;
}

void tenant_publish_limits(struct gpu_tenant *t)
{
    if (list_empty(&t->processes))
        return;
    struct limit limit = find_limit(t);
    uint64_t most = min_bytes(limit.bytes, bytes_in_share(t, usable(t), SCHED_WHOLE));
    uint64_t devices = target_devices(t);
    struct footprint others = {0}; /* several GPUs are leased whole */
    if (__builtin_popcountll(devices) == 1)
        others = neighbours(t, devices);
    uint64_t vacant = bytes_in_share(t, usable(t), (uint32_t)excess(SCHED_WHOLE, others.share));
    uint64_t allocated = gpu_tenant_allocated(t);
    foreach_process(p, t)
    {
        uint64_t of_others = excess(allocated, read_bytes(&p->page->allocated));
        p->page->obtainable = excess(most, of_others);
        p->page->limit = limit.cause ? limit.bytes : 0;
        p->page->room = limit.cause ? 0 : find_room(p);
        p->page->evictable = others.evictable;
        p->page->vacant = excess(vacant, of_others);
        p->page->knows_neighbours = 1;
    }
}

/* A library may free its cache and try again, so the text does not claim that the cell fails. */
void tenant_reject_impossible(struct gpu_tenant *t)
{
    foreach_process(p, t)
    {
        if (!is_growing(p))
            continue;
        struct limit limit = find_limit(t);
        uint64_t demand = read_bytes(&p->page->demand), total = gpu_tenant_allocated(t) + demand;
        if (limit.cause && demand && total > limit.bytes) {
            autofree char *text = xasprintf("this kernel's GPU memory is limited to %llu MiB by %s",
                                            (unsigned long long)(limit.bytes / MIB), limit.cause);
            gate_process_send(p, GATE_NO_MEMORY, text);
        } else if (total > capacity(t) || (p->driver_failed && !tenant_widen_margin(t))) {
            tenant_report_shortage(p, total);
        }
        p->driver_failed = false;
    }
}

static bool waits_for_running_cells(struct gpu_tenant *t)
{
    if (!loan_state(t->loan) || t->target ||
        (loan_granted(t->loan) && !loan_status(t->loan)->resizing))
        return false;
    if (loan_state(t->loan) == LOAN_WAITS && lend_limited(t->host->lend, t->loan))
        return true;
    uint32_t share = loan_reservation(t->loan).share, fitting = 0;
    uint64_t devices = tenant_bound_devices(t) | tenant_movable_devices(t);
    for (devices &= ~residency_withheld_devices(t->host->lend); devices; devices &= devices - 1)
        fitting += neighbours(t, devices & -devices).running + share <= SCHED_WHOLE;
    return fitting < t->loan->need.devices;
}

void tenant_reject_queueing(struct gpu_tenant *t)
{
    foreach_process(p, t)
    {
        if (p->waiting && p->no_queue && waits_for_running_cells(t)) {
            gate_process_send(p, GATE_NO_MEMORY, "");
            gpu_tenant_wake(t); /* to leave the queue */
        }
    }
}

/* ---- growing ---- */

bool tenant_widen_margin(struct gpu_tenant *t)
{
    if (!can_resize(t) || (loan_granted(t->loan) && loan_status(t->loan)->share >= share_limit(t)))
        return false;
    uint64_t first = capacity(t) / MARGIN_FRACTION;
    t->margin_bytes = min_bytes(t->margin_bytes ? 2 * t->margin_bytes : first, capacity(t));
    return true;
}

static uint32_t resident_share(const struct gpu_tenant *t)
{
    uint64_t bytes = 0;
    foreach_process(p, t)
    {
        bytes += is_resident(p) ? p->granted_bytes + context_bytes(p) : 0;
    }
    return share_of(t, bytes);
}

static void refuse_growth(struct gpu_tenant *t)
{
    static const char text[] =
        "no more GPU memory is available: another cell waits for memory too, and neither can be "
        "swapped out, or a limit of this user has been reached";
    t->margin_bytes = 0;
    foreach_process(p, t)
    {
        p->page->restore_requested = 0;
        if (p->waiting && (p->growing || !is_resident(p) || is_offloaded(p)))
            gate_process_send(p, p->growing ? GATE_NO_MEMORY : GATE_DENIED, text);
    }
    residency_resize(t->host->lend, t->loan, loan_status(t->loan)->share);
}

/* Returns whether the lease covers `share` now. */
static bool enlarge_lease(struct gpu_tenant *t, uint32_t share)
{
    const struct loan_status *s = loan_status(t->loan);
    if (share > s->share && share != t->loan->share)
        residency_resize(t->host->lend, t->loan, share);
    if (!loan_granted(t->loan)) /* it is being paused */
        return false;
    if (share <= s->share)
        return true;
    if (!s->resizing) {
        /* What it has freed may be all that keeps a paused run from returning and stepping aside.
         * So it gives that back first, and then asks again. */
        reclaim_credit(t, INT64_MAX);
        uint32_t used = MAX(resident_share(t), s->least_share);
        if (t->elastic && used && used < s->share)
            residency_resize(t->host->lend, t->loan, used);
        else
            refuse_growth(t);
        return false;
    }
    /* Without its broker, a running cell continues for as long as the driver has memory. It must
     * not do so at once: a restore that finds its memory taken destroys the process's GPU state. */
    return residency_unreachable(t->host->lend) && !t->margin_bytes;
}

bool tenant_reserve(struct gpu_tenant *t, int64_t now)
{
    reclaim_credit(t, now - CREDIT_KEPT_CROWDED_US);
    if (can_resize(t) && !enlarge_lease(t, tenant_needed_share(t)))
        return false;
    uint64_t granted = 0, count = 0;
    foreach_process(p, t)
    {
        granted += p->granted_bytes + lacking_credit(p);
        count += counts_on_gpu(p);
    }
    /* What is left of the share saves further requests. */
    uint64_t reserved = usable(t) * loan_status(t->loan)->share / SCHED_WHOLE;
    uint64_t spare =
        min_bytes(excess(reserved, needed_bytes(t)), excess(find_limit(t).bytes, granted));
    foreach_process(p, t)
    {
        if (is_growing(p) && count)
            give_credit(p, lacking_credit(p) + spare / count, now);
    }
    return true;
}

/* ---- shrinking ---- */

static bool can_trim(const struct gate_process *p)
{
    return is_resident(p) && !p->tenant->target && !is_exiting(p) && p->page->can_trim &&
           !is_offloaded(p) && !is_poisoned(p);
}

static bool is_trimming(const struct gate_process *p)
{
    return can_trim(p) && p->page->trims_done != p->page->trims_requested;
}

static bool trim_is_due(const struct gpu_tenant *t, int64_t now)
{
    bool runs = loan_state(t->loan) == LOAN_HAS && loan_devices(t->loan);
    bool is_recent = t->trimmed_us && now - t->trimmed_us < TRIM_INTERVAL_US;
    return t->used_us > t->trimmed_us && !(runs && is_recent) && find_process(t, can_trim) &&
           !find_process(t, is_growing);
}

bool tenant_is_trimmable(const struct gpu_tenant *t, int64_t now)
{
    return t->trim_deadline_us || trim_is_due(t, now);
}

static void start_trim(struct gpu_tenant *t, int64_t now)
{
    t->trim_deadline_us = now + SCHED_TRIM_US;
    foreach_process(p, t)
    {
        if (!can_trim(p))
            continue;
        p->page->trims_requested++;
        syscall(SYS_futex, &p->page->trims_requested, FUTEX_WAKE, 1, NULL, NULL, 0);
    }
}

static void shrink_idle_share(struct gpu_tenant *t)
{
    uint64_t left = loan_idle_devices(t->loan);
    if (tenant_is_prefetching(t) && !residency_wanted(t->loan))
        return;
    if (left && tenant_is_offloaded(t)) {
        residency_shrink_idle(t->host->lend, t->loan, MAX(tenant_kept_share(t), 1));
        return;
    }
    if (!left || left != tenant_bound_devices(t) || left & (left - 1))
        return;
    residency_shrink_idle(t->host->lend, t->loan, resident_share(t));
}

static void return_unused_share(struct gpu_tenant *t, int64_t now)
{
    struct loan *loan = t->loan;
    const struct loan_status *s = loan_status(loan);
    bool runs = s->state == LOAN_HAS && s->devices;
    if (!runs) {
        reclaim_credit(t, now);
        if (!gpu_tenant_waits(t))
            t->margin_bytes = 0;
    } else {
        reclaim_credit(t, now - (s->crowded ? CREDIT_KEPT_CROWDED_US : CREDIT_KEPT_US));
    }
    if (!residency_is_shared(t->host->lend) || !capacity(t) || !find_process(t, is_resident))
        return;
    shrink_idle_share(t);
    if (!runs || !loan_granted(loan) || loan->need.devices != 1 || gpu_tenant_waits(t))
        return;
    uint32_t share = tenant_needed_share(t);
    if (!t->elastic && share < loan->need.share)
        share = loan->need.share;
    if (share < loan_reservation(loan).share)
        residency_resize(t->host->lend, loan, share);
}

bool tenant_shrink(struct gpu_tenant *t, int64_t now)
{
    bool others_wait = loan_status(t->loan)->crowded || residency_wanted(t->loan);
    if (t->trim_deadline_us && (now > t->trim_deadline_us || !find_process(t, is_trimming))) {
        t->trim_deadline_us = 0;
        t->trimmed_us = now;
    } else if (!t->trim_deadline_us && others_wait && trim_is_due(t, now)) {
        start_trim(t, now);
    }
    if (!list_empty(&t->processes))
        return_unused_share(t, now);
    return t->trim_deadline_us || loan_status(t->loan)->resizing;
}
