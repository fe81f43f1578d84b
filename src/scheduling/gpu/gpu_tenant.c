#include "gpu/gpu_tenant.h"

#include <string.h>
#include <sys/param.h>

#include "base/alloc.h"
#include "base/log.h"
#include "base/process/proc.h"
#include "base/sys.h"
#include "device/usage.h"
#include "gpu/tenant_private.h"
#include "lease/broker_protocol.h"
#include "lease/hotplug.h"
#include "lease/residency.h"

#define POLL_MS 250
#define URGENT_POLL_MS 5
#define SHOW_WAIT_US (300 * 1000LL)
#define SAVE_TIMEOUT_US (30 * SCHED_SECOND) /* a pending save delays a release by at most this */
#define RETRY_US (30 * SCHED_SECOND)        /* between evictions from a GPU that leaves */
#define NEGLIGIBLE_US (300 * 1000LL)        /* a smaller fixed cost of a hand-over may be noise */
#define LOST_TIMEOUT_US (5 * SCHED_SECOND)  /* waiting for a GPU that does not respond */
#define REPLAN_US (SCHED_SECOND / 2)  /* for a broker to withdraw its demand after an offloading */
#define CHARGE_US (60 * SCHED_SECOND) /* interval of usage entries while it blocks others */

static bool has_context(const struct gate_process *p)
{
    return p->has_context;
}

static bool is_saving(const struct gate_process *p)
{
    return is_resident(p) && !is_offloaded(p) && p->page->save_pending && !p->waiting;
}

uint64_t gpu_tenant_devices(const struct gpu_tenant *t, pid_t pid)
{
    uint64_t devices = 0;
    foreach_process(p, t)
    {
        if (!is_exiting(p) && (!pid || p->pid == pid))
            devices |= p->devices;
    }
    return devices;
}

uint64_t gpu_tenant_home(const struct gpu_tenant *t)
{
    uint64_t devices = gpu_tenant_devices(t, 0);
    return devices ? devices : t->first_gpu;
}

bool gpu_tenant_missed_pool(const struct gpu_tenant *t, pid_t pid)
{
    foreach_process(p, t)
    {
        if (p->pid == pid && !p->devices && !is_exiting(p))
            return hotplug_pool_broker(t->host->lend) != NULL;
    }
    return false;
}

uint64_t gpu_tenant_checkpoint_bytes(const struct gpu_tenant *t)
{
    uint64_t bytes = 0;
    foreach_process(p, t)
    {
        bytes += p->checkpointed || p == t->target || is_offloaded(p) ? p->checkpoint_bytes : 0;
    }
    return bytes;
}

static bool is_interruptible(const struct gate_process *p)
{
    return p->waiting && p->interruptible;
}

bool gpu_tenant_interruptible(const struct gpu_tenant *t)
{
    return find_process(t, is_interruptible) != NULL;
}

bool gpu_tenant_waits(const struct gpu_tenant *t)
{
    return find_process(t, needs_gpu) != NULL;
}

static void estimate_costs(const struct checkpointer *c, struct loan_tenant *tenant)
{
    /* Rounded, so that not every allocation makes the scheduler plan again. */
    struct checkpoint_estimate all = checkpointer_estimate(c, tenant->bytes >> 28 << 28);
    struct checkpoint_estimate fixed = checkpointer_estimate(c, 0);
    int64_t handover_us = all.out_us + all.in_us, fixed_us = fixed.out_us + fixed.in_us;
    const char *order = sys.env("REITOS_GPU_EVICTION");
    if (fixed_us < NEGLIGIBLE_US || (order && !strcmp(order, "idle")))
        handover_us -= fixed_us;
    else
        tenant->restore_us = MIN(all.in_us + 1, LEASE_HANDOVER_MAX_US);
    tenant->traits.handover_us = MIN(handover_us, LEASE_HANDOVER_MAX_US);
}

static bool can_pause(const struct gpu_tenant *t)
{
    return (gpu_tenant_can_checkpoint(t) && !tenant_is_stuck(t)) || tenant_can_offload(t);
}

static void publish_residency(struct gpu_tenant *t)
{
    int32_t pids[LEASE_PROCESSES_MAX] = {0};
    size_t count = 0;
    struct loan_tenant tenant = {.home = gpu_tenant_home(t)};
    foreach_process(p, t)
    {
        if (!p->has_context || count == COUNTOF(pids))
            continue;
        pids[count++] = p->pid;
        tenant.bytes += tenant_process_bytes(p);
        tenant.offloaded_bytes += p->page->offloaded;
    }
    tenant.allocated = gpu_tenant_allocated(t);
    if (tenant.allocated > tenant.bytes)
        tenant.allocated = tenant.bytes;
    tenant.offloaded_bytes = MIN(tenant.offloaded_bytes, tenant.allocated);
    tenant.is_offloaded = tenant_is_offloaded(t);
    tenant.kept_share = tenant_kept_share(t);
    tenant.can_checkpoint = gpu_tenant_can_checkpoint(t);
    bool is_cheap = can_pause(t) && !tenant.is_offloaded;
    tenant.traits =
        (struct sched_tenant){.elastic = t->elastic,
                              .trimmable = tenant_is_trimmable(t, sys.mono_us()),
                              .eviction = is_cheap ? SCHED_EVICTION_CHEAP : SCHED_EVICTION_COSTLY,
                              .unmovable = tenant_unmovable_share(t),
                              .offload_us = MIN(tenant_offload_cost_us(t), LEASE_HANDOVER_MAX_US),
                              .context = tenant_context_share(t),
                              .exit = t->exit,
                              .prefetches = tenant_prefetch_device(t),
                              .movable = tenant_movable_devices(t)};
    tenant.traits.residue = tenant.can_checkpoint ? 0 : tenant.traits.unmovable;
    if (tenant.traits.residue)
        tenant.traits.handover_us = tenant.traits.offload_us;
    else if (tenant.bytes)
        estimate_costs(t->host->checkpointer, &tenant);
    residency_update(t->host->lend, t->loan, !list_empty(&t->processes),
                     find_process(t, is_resident) != NULL);
    residency_describe(t->host->lend, t->loan, &tenant);
    residency_set_processes(t->host->lend, t->loan, pids);
}

/* ---- releasing the GPU ---- */

/* Its GPU state is lost already, but its other state is worth keeping until others need the GPU. */
static void report_poisoned_context(struct gpu_tenant *t)
{
    struct gate_process *p = find_process(t, is_poisoned);
    if (!p || p->poison_reported || !t->ops->notify)
        return;
    p->poison_reported = true;
    autofree char *text = xasprintf(
        "CUDA error %u has invalidated the GPU context of process %d. It cannot use the GPU until "
        "it is restarted. When others need its GPU memory, it is stopped, and a kernel resumes "
        "from its last saved state.",
        (unsigned)p->page->fatal_error, (int)p->pid);
    t->ops->notify(t->loan->arg, p->pid, text);
}

static void report_driver_fault(struct gpu_tenant *t)
{
    if (!t->ops->notify || !find_process(t, has_context) || find_process(t, is_exiting) ||
        !t->ops->is_busy(t->loan->arg))
        return;
    autofree char *text = checkpointer_take_notice(t->host->checkpointer);
    if (text)
        t->ops->notify(t->loan->arg, 0, text);
}

static bool stays_resident(const struct gate_process *p)
{
    return is_resident(p) && !is_exiting(p);
}

static void evict(struct gpu_tenant *t)
{
    if (find_process(t, is_exiting) && !find_process(t, stays_resident))
        return; /* the GPU is about to be free, and the owner may have a new process already */
    struct gate_process *p = find_process(t, is_poisoned);
    if (p && !(t->ops->is_busy && t->ops->is_busy(t->loan->arg)))
        tenant_kill(t, p, "a CUDA error had invalidated it, and others needed its memory");
    else
        t->ops->evict(t->loan->arg);
}

static bool delays_pause(const struct gate_process *p)
{
    return p->page->pause_pending;
}

/* A cell may take a savepoint before its pause, unless it is blocked: no request is served now. */
static void announce_pause(struct gpu_tenant *t, int64_t now)
{
    if (!loan_status(t->loan)->preempting) {
        t->preempted_us = 0;
    } else if (!t->preempted_us) {
        log_info("a run is asked to pause", "tenant", t->loan->kernel, NULL);
        t->preempted_us = now;
        t->offload.is_planned = t->loan->tenant.traits.residue || tenant_prefers_offloading(t);
    }
    bool may_delay =
        t->preempted_us && !t->target && !t->offload.is_planned && !gpu_tenant_waits(t);
    foreach_process(p, t)
    {
        int64_t delay_us = p->page->pause_delay_ms * 1000LL;
        bool has_time = now - t->preempted_us < MIN(delay_us, SAVE_TIMEOUT_US);
        p->page->pause_pending = may_delay && has_time && stays_resident(p) && !is_offloaded(p);
    }
}

/* Takes the next step of a pause. Returns whether it is still in progress. */
static bool continue_pause(struct gpu_tenant *t, int64_t now)
{
    if (!loan_status(t->loan)->resident)
        return false;
    if (can_pause(t) && find_process(t, delays_pause))
        return true;
    if (t->offload.is_planned && tenant_offload(t, now))
        return true;
    if (!gpu_tenant_can_checkpoint(t) || tenant_has_offloaded_enough(t))
        return false;
    tenant_swap_out_next(t);
    return true;
}

static void finish_pause(struct gpu_tenant *t)
{
    t->preempted_us = 0;
    residency_finish_preemption(t->host->lend, t->loan);
}

/* Has the owner free the memory of an idle tenant that the driver cannot swap out, and for which
 * offloading is not enough. Returns whether requests must wait. */
static bool release_without_driver(struct gpu_tenant *t, int64_t now)
{
    if (loan_state(t->loan) == LOAN_STOPPED)
        return true; /* the scheduler suspends a paused cell instead */
    if (tenant_is_offloaded(t) && now - t->offload.finished_us < REPLAN_US)
        return true;
    /* A release ahead of demand is not worth a restart, and is about to be withdrawn. */
    if (t->loan->tenant.restore_us && now - t->swappable_us < SCHED_SECOND)
        return true;
    evict(t);
    return false;
}

/* Returns whether a release is in progress, during which no request is served. */
static bool release_if_wanted(struct gpu_tenant *t, bool shrinking, int64_t now)
{
    if (loan_status(t->loan)->suspending)
        return false; /* the run needs its GPU for the savepoint */
    if (loan_status(t->loan)->preempting) {
        if (continue_pause(t, now))
            return true;
        finish_pause(t);
    }
    if (loan_status(t->loan)->unconfirmed)
        return true;
    if (gpu_tenant_can_checkpoint(t))
        t->swappable_us = now;
    bool wanted = residency_wanted(t->loan);
    t->wanted_us = !wanted ? 0 : t->wanted_us ? t->wanted_us : now;
    foreach_process(p, t)
    {
        p->page->wanted = wanted;
    }
    if (!wanted)
        return false;
    bool awaits_save = find_process(t, is_saving) && now - t->wanted_us <= SAVE_TIMEOUT_US;
    if ((shrinking && !tenant_is_offloaded(t)) || (awaits_save && find_process(t, is_poisoned)))
        return true;
    if (loan_status(t->loan)->left_share <= loan_status(t->loan)->keep_share)
        return false; /* the demand has been met, and is about to be withdrawn */
    if ((awaits_save && tenant_can_offload(t)) || tenant_offload(t, now))
        return true;
    if (!gpu_tenant_can_checkpoint(t))
        return release_without_driver(t, now);
    if (!awaits_save)
        tenant_swap_out_next(t);
    return true;
}

/* ---- requests ---- */

static void deny_requests(struct gpu_tenant *t, const char *reason)
{
    foreach_process(p, t)
    {
        p->page->restore_requested = 0;
        if (p->waiting)
            gate_process_send(p, GATE_DENIED, reason);
    }
}

static void open_gates(struct gpu_tenant *t, int64_t now)
{
    t->share = t->loan->need.share;
    t->last_devices = loan_devices(t->loan);
    t->used_us = now;
    if (tenant_awaits_self_test(t) || !tenant_reserve(t, now))
        return;
    tenant_publish_limits(t);
    foreach_process(p, t)
    {
        if (!needs_gpu(p))
            continue;
        if (!loan_pid(t->loan) && t->loan->implicit)
            lend_runs(t->host->lend, t->loan, p->pid);
        if (!tenant_swap_in(t, p) || !tenant_reload(t, p))
            continue;
        p->has_context = true;
        p->page->flags |= GATE_OPEN | GATE_RESIDENT;
        gate_process_send(p, GATE_GRANTED, "");
    }
}

/* A process cannot leave a GPU that does not respond. Its replacement can. */
static void leave_lost_gpu(struct gpu_tenant *t, uint64_t devices)
{
    uint64_t other = gpu_host_choose_devices(t->host, 1); /* polls the GPUs again */
    if (!(devices & residency_lost_devices(t->host->lend)))
        return;
    if (other)
        tenant_kill(t, find_process(t, needs_gpu), "the GPU does not respond");
    else
        deny_requests(t, "the GPU does not respond; see reitos devices");
}

/* Another GPU for a tenant that is off its own, and no longer fits beside the programs there. */
static uint64_t find_refuge(const struct gpu_tenant *t)
{
    uint64_t movable = tenant_movable_devices(t);
    if (movable & tenant_bound_devices(t) || find_process(t, is_resident))
        return 0;
    movable &= ~residency_withheld_devices(t->host->lend);
    return movable & -movable;
}

static void serve_requests(struct gpu_tenant *t, int64_t now)
{
    struct loan *loan = t->loan;
    struct err e = {0};
    uint64_t devices = gpu_tenant_devices(t, 0);
    if (!devices) {
        deny_requests(t, "no GPU is available; see reitos devices");
        return;
    }
    if (devices & residency_lost_devices(t->host->lend)) {
        if (t->waiting_us && now - t->waiting_us > LOST_TIMEOUT_US)
            leave_lost_gpu(t, devices);
        return;
    }
    bool misplaced = loan_granted(loan) && loan_devices(loan) == devices && find_refuge(t);
    bool suitable = loan_state(loan) && loan->need.devices && !misplaced &&
                    (!loan_granted(loan) || gpu_tenant_can_use(t, loan_devices(loan)));
    if (!suitable && t->ops->acquire(loan->arg, &e) < 0) {
        deny_requests(t, e.msg);
        t->timer = loop_timer_stop(t->timer); /* a stalled call asks again at the next poll */
    } else if (loan_granted(loan)) {
        open_gates(t, now);
    }
}

/* Even a checkpointed process is bound to its GPUs, so it is replaced before they are detached. */
static void leave_returning_gpu(struct gpu_tenant *t, int64_t now)
{
    if (!(gpu_tenant_devices(t, 0) & hotplug_leaving_devices(t->host->lend))) {
        t->evicted_us = 0;
    } else if (!loan_state(t->loan) && !loan_idle_devices(t->loan) && !t->target &&
               (!t->evicted_us || now - t->evicted_us > RETRY_US)) {
        t->evicted_us = now;
        checkpointer_stop_idle(t->host->checkpointer);
        t->ops->evict(t->loan->arg);
    }
}

static void end_unused_lease(struct gpu_tenant *t, int64_t now)
{
    struct loan *loan = t->loan;
    if (!loan_state(loan) || !loan->implicit)
        return;
    if (loan_status(loan)->suspending && find_process(t, has_context))
        return; /* a long save makes no CUDA calls */
    if (!loan_pid(loan) || !find_process(t, has_context) ||
        now - t->used_us > t->ops->idle_timeout_us(loan->arg)) {
        loan->lapsed = loan_loss(loan);
        t->ops->release(loan->arg);
    }
}

/* The lease measures the time in the queue and in a pause. This adds all other waiting. */
static void count_delay(struct gpu_tenant *t, bool is_waiting, int64_t now)
{
    enum loan_state state = loan_state(t->loan);
    if (t->delay_us)
        t->loan->delayed_us += now - t->delay_us;
    t->delay_us = is_waiting && state != LOAN_WAITS && state != LOAN_STOPPED ? now : 0;
}

/* Returns what a blocked process waits for, or NULL. The caller frees it. */
static char *describe_wait(struct gpu_tenant *t, int64_t now)
{
    if (!loan_state(t->loan))
        return NULL;
    lend_look(t->host->lend);
    char *text = residency_describe_wait(t->host->lend, t->loan);
    if (!text && now < t->restore_us)
        return xstrdup("Waiting for GPU memory that a program outside the queue uses; see "
                       "reitos devices.");
    return text;
}

static void report_wait(struct gpu_tenant *t, int64_t now)
{
    const char *delay = t->ops->describe_delay ? t->ops->describe_delay(t->loan->arg) : NULL;
    bool is_waiting = delay || (gpu_tenant_waits(t) && find_process(t, is_blocked));
    count_delay(t, is_waiting, now);
    if (!delay && !gpu_tenant_waits(t)) {
        if (t->waiting_us)
            t->ops->show_wait(t->loan->arg, NULL);
        t->waiting_us = 0;
    } else if (!t->waiting_us) {
        t->waiting_us = now;
    } else if (now - t->waiting_us > SHOW_WAIT_US) {
        autofree char *text = describe_wait(t, now);
        autofree char *both = delay && text ? xasprintf("%s\n%s", delay, text) : NULL;
        if (delay)
            t->ops->show_wait(t->loan->arg, both ? both : delay);
        else if (text && is_waiting)
            t->ops->show_wait(t->loan->arg, text);
    }
}

/* ---- accounting ---- */

struct usage_entry gpu_tenant_usage_entry(const struct gpu_tenant *t,
                                          const struct loan_usage *usage)
{
    struct usage_entry entry = loan_usage_entry(t->loan, usage);
    entry.path = t->ops->usage_path(t->loan->arg);
    entry.simulated = lend_simulates(t->host->lend);
    return entry;
}

void gpu_tenant_log_usage(struct gpu_tenant *t, const struct loan_usage *ended, int64_t cell,
                          int64_t run_us)
{
    struct err e = {0};
    struct usage_entry entry = gpu_tenant_usage_entry(t, ended);
    entry.count = cell;
    entry.run = (double)run_us / 1e6;
    if (cell && t->ops->usage_cell)
        entry.cell = t->ops->usage_cell(t->loan->arg);
    if (ended->granted_us)
        lend_note_cell(t->host->lend, t->loan, cell, run_us);
    t->loan->delayed_us = 0;
    if (usage_add(t->host->data, &entry, &e) < 0)
        log_warn("cannot write the usage log", "kernel", t->loan->kernel, "reason", e.msg, NULL);
}

static void settle_blocking_time(struct gpu_tenant *t, int64_t now)
{
    if (!t->blocking_us)
        return;
    struct loan_usage held = {.held_us = now - t->blocking_us, .need.devices = t->blocked_devices};
    lend_charge(t->host->lend, t->loan->user, held.need.devices, held.held_us);
    gpu_tenant_log_usage(t, &held, 0, 0);
    t->blocking_us = 0;
}

/* An idle tenant pays for its GPU only while it keeps others from using it. */
static void charge_for_blocking(struct gpu_tenant *t, int64_t now)
{
    struct loan *loan = t->loan;
    if (loan->blocked && (!(loan_idle_devices(loan) || loan_status(loan)->resident) ||
                          !residency_contended(t->host->lend, loan)))
        free(STEAL(loan->blocked));
    bool blocking = loan->blocked && loan_idle_devices(loan);
    if (blocking)
        lend_look(t->host->lend); /* repeats the release request, also for a paused cell */
    if (!blocking || now - t->blocking_us > CHARGE_US)
        settle_blocking_time(t, now);
    if (blocking && !t->blocking_us) {
        t->blocking_us = now;
        t->blocked_devices = (uint32_t)__builtin_popcountll(loan_idle_devices(loan));
    }
}

/* ---- revocation by the broker ---- */

char *gpu_tenant_describe_blocking(const struct gpu_tenant *t, const char *owner)
{
    int64_t remaining_us = loan_status(t->loan)->revoke_us - sys.mono_us();
    struct buf text = BUF_INIT(BUF_DEFAULT_MAX);
    buf_add(&text,
            "Others are waiting for this %s's GPU, and it cannot be released: %s. "
            "The time counts as your GPU usage. Remove the cause, or restart the %s.",
            owner, t->loan->blocked, owner);
    if (loan_status(t->loan)->revoke_us)
        buf_add(&text, " Otherwise it will be terminated in %lld s.",
                remaining_us > 0 ? remaining_us / SCHED_SECOND : 0);
    return buf_steal(&text);
}

static void warn_of_revocation(struct gpu_tenant *t)
{
    bool due = loan_status(t->loan)->revoke_us && t->loan->blocked;
    if (due && !t->warned)
        t->ops->warn(t->loan->arg);
    t->warned = due;
}

static void kill_resident_processes(struct gpu_tenant *t)
{
    foreach_process(p, t)
    {
        if (is_resident(p) && !is_exiting(p))
            tenant_kill(
                t, p,
                "the broker revoked the GPU, which was not released in time for waiting cells");
    }
}

/* ---- reconciliation ---- */

/* Through CUDA IPC, `writer` may have changed the memory of the tenant's other processes. */
static void invalidate_sibling_copies(struct gpu_tenant *t, const struct gate_process *writer)
{
    foreach_process(p, t)
    {
        if (p != writer && p->has_context && !p->checkpointed && !is_offloaded(p))
            p->page->flags |= GATE_DIRTY;
    }
}

static void poll_requests(struct gpu_tenant *t)
{
    struct proc_stat st;
    foreach_process(p, t)
    {
        p->restore_requested = p->page->restore_requested;
        p->suspended =
            (is_blocked(p) || p->restore_requested) && proc_stat(p->pid, 0, &st) && st.state == 'T';
    }
}

static void remove_process(struct gpu_tenant *t, struct gate_process *p)
{
    if (t->target == p) {
        checkpointer_cancel(t->host->checkpointer, t);
        t->target = NULL;
    }
    if (p->has_context) {
        t->retry_us = 0;
        invalidate_sibling_copies(t, p);
    }
    if ((uint32_t)__builtin_popcountll(p->devices) >= t->named_gpus)
        t->named_gpus = 0; /* a kernel's saved state has the number from now on */
    gate_process_free(p);
}

static void sample_activity(struct gpu_tenant *t, int64_t now)
{
    if (now - t->sampled_us < POLL_MS * 500LL)
        return;
    t->sampled_us = now;
    foreach_process(p, t)
    {
        uint64_t calls = is_exiting(p) ? 0 : gate_process_calls(p);
        if (atomic_fetch_and(&p->page->flags, ~(unsigned)GATE_USED) & GATE_USED || calls) {
            t->used_us = now;
            invalidate_sibling_copies(t, p);
        }
        p->stalled = p->checkpointed && ((calls && calls == p->calls) || p->presumed_stalled);
        p->calls = calls;
    }
}

/* A release goes before the tenant's own requests, and neither starts during a copy. */
static void take_next_step(struct gpu_tenant *t, bool shrinking, int64_t now)
{
    if (tenant_can_finish_pause_early(t))
        finish_pause(t);
    if (t->target || find_process(t, is_copying) || release_if_wanted(t, shrinking, now))
        return;
    tenant_prefetch(t);
    if (gpu_tenant_waits(t))
        serve_requests(t, now);
    else
        end_unused_lease(t, now);
}

static void reconcile(void *arg)
{
    struct gpu_tenant *t = arg;
    int64_t now = sys.mono_us();
    t->timer = loop_timer_stop(t->timer);
    for (struct gate_process *p; (p = find_process(t, gate_process_exited));)
        remove_process(t, p);
    sample_activity(t, now);
    tenant_review_offloading(t, now);
    tenant_measure_contexts(t, now);
    tenant_publish_backing(t);
    poll_requests(t);
    tenant_watch_for_stall(t, now);
    tenant_reject_impossible(t);
    tenant_reject_queueing(t);
    bool shrinking = tenant_shrink(t, now);
    publish_residency(t);
    announce_pause(t, now);
    tenant_report_hidden_gpus(t);
    take_next_step(t, shrinking, now);
    publish_residency(t);
    tenant_publish_limits(t);
    report_poisoned_context(t);
    report_driver_fault(t);
    leave_returning_gpu(t, now);
    residency_set_preemptible(t->host->lend, t->loan, can_pause(t));
    report_wait(t, now);
    charge_for_blocking(t, now);
    warn_of_revocation(t);
    if (!list_empty(&t->processes))
        gpu_host_poll(t->host, now);
    bool active = loan_idle_devices(t->loan) || t->evicted_us || t->waiting_us ||
                  (loan_state(t->loan) && t->loan->implicit) || !list_empty(&t->processes);
    bool urgent = find_process(t, is_exiting) || find_process(t, delays_pause) ||
                  (t->offload.deadline_us && !t->offload.has_asked) ||
                  (gpu_tenant_waits(t) && checkpointer_testing(t->host->checkpointer));
    if (active && !t->timer)
        t->timer =
            loop_timer_start(t->host->loop, urgent ? URGENT_POLL_MS : POLL_MS, 0, reconcile, t);
    t->ops->reconciled(t->loan->arg);
}

/* ---- the owner's calls ---- */

void gpu_tenant_wake(struct gpu_tenant *t)
{
    if (!t->host->server)
        return;
    loop_timer_stop(t->timer);
    t->timer = loop_timer_start(t->host->loop, 0, 0, reconcile, t);
}

void gpu_tenant_notify(struct gpu_tenant *t, enum loan_event event)
{
    if (event == LOAN_REVOKED)
        kill_resident_processes(t);
    if (event == LOAN_DENIED)
        deny_requests(
            t, loan_status(t->loan)->denial->msg); /* a stalled call asks again at the next poll */
    else
        gpu_tenant_wake(t);
}

void gpu_tenant_constrain(struct gpu_tenant *t)
{
    struct sched_need *need = &t->loan->need;
    uint64_t refuge = need->devices <= 1 ? find_refuge(t) : 0;
    t->loan->required = refuge ? refuge : tenant_bound_devices(t);
    uint32_t count = (uint32_t)__builtin_popcountll(t->loan->required);
    bool shared = residency_is_shared(t->host->lend);
    t->elastic = shared && !need->devices && count == 1 &&
                 residency_capacity(t->host->lend, t->loan->required);
    t->loan->required &= ~residency_lost_devices(t->host->lend); /* a new process can move */
    if (need->devices < count) {
        bool keeps_share = !shared && count == 1 && find_process(t, has_context);
        need->devices = count;
        need->share = keeps_share ? t->share : SCHED_WHOLE;
    }
    if (residency_inaccessible_devices(t->host->lend)) /* the broker would choose among all */
        t->loan->required = gpu_host_add_devices(t->host, t->loan->required, need->devices);
    uint32_t share = shared && count == 1 ? tenant_needed_share(t) : 0;
    t->loan->share = t->elastic || share > need->share ? share : 0;
    publish_residency(t);
}

void gpu_tenant_revoke(struct gpu_tenant *t)
{
    foreach_process(p, t)
    {
        p->page->flags &= ~(unsigned)GATE_OPEN;
    }
}

void gpu_tenant_interrupt(struct gpu_tenant *t, bool in_cell)
{
    foreach_process(p, t)
    {
        gate_process_cancel(p, in_cell ? INT64_MAX / 2 : GATE_CANCEL_WINDOW_US);
    }
    gpu_tenant_wake(t);
}

void gpu_tenant_end_interrupt(struct gpu_tenant *t)
{
    foreach_process(p, t)
    {
        p->refuse_until_us = 0;
    }
}

void gpu_tenant_forget_refusals(struct gpu_tenant *t)
{
    foreach_process(p, t)
    {
        free(STEAL(p->refusal));
    }
}

void gpu_tenant_refuse(struct gpu_tenant *t, const char *why)
{
    const char *obstacle = tenant_checkpoint_obstacle(t);
    free(t->loan->blocked);
    t->loan->blocked = obstacle ? xasprintf("%s; %s", obstacle, why) : xstrdup(why);
}

void gpu_tenant_print(struct gpu_tenant *t, const char *text)
{
    foreach_process(p, t)
    {
        if (p->waiting)
            gate_process_send(p, GATE_STATUS, text);
    }
}

void gpu_tenant_adopt(struct gpu_tenant *t, struct gate_process *p, uint64_t devices)
{
    p->tenant = t;
    p->devices = devices;
    list_append(&t->processes, &p->tenant_link);
    p->page->metered = residency_capacity(t->host->lend, devices) != 0;
    tenant_publish_backing(t);
    tenant_publish_limits(t);
    publish_residency(t);
}

void gpu_tenant_init(struct gpu_tenant *t, struct gpu_host *host, struct loan *loan,
                     const struct gpu_tenant_ops *ops)
{
    *t = (struct gpu_tenant){.host = host, .loan = loan, .ops = ops, .share = SCHED_WHOLE};
    loan->notebook = ops->usage_path;
    list_init(&t->processes);
    list_append(&host->tenants, &t->link);
}

void gpu_tenant_close(struct gpu_tenant *t)
{
    settle_blocking_time(t, sys.mono_us());
    for (struct gate_process *p; (p = next_process(t, &t->processes));)
        remove_process(t, p);
    t->timer = loop_timer_stop(t->timer);
    free(STEAL(t->loan->blocked));
    list_remove(&t->link);
}
