#include "gpu/gpu_tenant.h"

#include <assert.h>
#include <signal.h>
#include <string.h>

#include "base/alloc.h"
#include "base/log.h"
#include "base/proc.h"
#include "base/sys.h"
#include "device/usage.h"
#include "gpu/gpu_host.h"
#include "lease/broker_protocol.h"
#include "lease/hotplug.h"
#include "lease/residency.h"

#define POLL_MS 250
#define EXIT_POLL_MS 5
#define SHOW_WAIT_US (300 * 1000LL)
#define SAVE_TIMEOUT_US (30 * SCHED_SECOND) /* a pending save delays a release by at most this */
#define RETRY_US (30 * SCHED_SECOND)        /* after a refused checkpoint */
#define LOST_TIMEOUT_US (5 * SCHED_SECOND)  /* waiting for a GPU that does not respond */
#define CHARGE_US (60 * SCHED_SECOND)       /* interval of usage entries while it blocks others */

/* NOLINTBEGIN(bugprone-macro-parentheses): p is a declarator */
#define foreach_process(p, t)                                          \
    for (struct gate_process *p = next_process(t, &(t)->processes); p; \
         p = next_process(t, &p->tenant_link))
/* NOLINTEND(bugprone-macro-parentheses) */

static struct gate_process *next_process(const struct gpu_tenant *t, const struct list *at)
{
    return at->next == &t->processes ? NULL
                                     : container_of(at->next, struct gate_process, tenant_link);
}

static bool is_resident(const struct gate_process *p)
{
    return p->has_context && (!p->checkpointed || p->tenant->target == p);
}

static bool is_blocked(const struct gate_process *p)
{
    return p->waiting || p->stalled;
}

static bool needs_gpu(const struct gate_process *p)
{
    return (is_blocked(p) || (p->checkpointed && p->restore_requested)) && !p->suspended &&
           !p->disconnected_us;
}

static bool has_context(const struct gate_process *p)
{
    return p->has_context;
}

static bool is_saving(const struct gate_process *p)
{
    return is_resident(p) && p->page->save_pending;
}

static bool is_exiting(const struct gate_process *p)
{
    return p->disconnected_us != 0;
}

static struct gate_process *find_process(const struct gpu_tenant *t,
                                         bool (*matches)(const struct gate_process *))
{
    foreach_process(p, t)
    {
        if (matches(p))
            return p;
    }
    return NULL;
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
        bytes += p->checkpointed || p == t->target ? p->checkpoint_bytes : 0;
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

static const char *checkpoint_obstacle(const struct gpu_tenant *t)
{
    if (list_empty(&t->processes))
        return "it uses the GPU without CUDA";
    return sys.mono_us() < t->retry_us ? t->failure
                                       : checkpointer_unavailable(t->host->checkpointer);
}

bool gpu_tenant_can_checkpoint(const struct gpu_tenant *t)
{
    return !checkpoint_obstacle(t);
}

static void publish_residency(struct gpu_tenant *t)
{
    int32_t pids[LEASE_PROCESSES_MAX] = {0};
    size_t count = 0;
    foreach_process(p, t)
    {
        if (p->has_context && count < COUNTOF(pids))
            pids[count++] = p->pid;
    }
    residency_set_processes(t->host->lend, t->loan, pids, gpu_tenant_devices(t, 0));
    residency_update(t->host->lend, t->loan, !list_empty(&t->processes),
                     find_process(t, is_resident) != NULL);
}

/* ---- checkpoint and restore ---- */

static void kill_process(struct gpu_tenant *t, struct gate_process *p, const char *why)
{
    autofree char *reason = xasprintf("GPU state was lost: %s", why);
    log_error("killing a process", "tenant", t->loan->kernel, "reason", reason, NULL);
    if (t->ops->killed)
        t->ops->killed(t->loan->arg, p->pid, reason);
    p->waiting = p->stalled = false;
    p->disconnected_us = sys.mono_us();
    kill(p->pid, SIGKILL);
}

static void on_checkpoint_reply(void *arg, const struct checkpoint_reply *reply)
{
    struct gpu_tenant *t = arg;
    struct gate_process *p = STEAL(t->target);
    gpu_tenant_wake(t);
    if (is_exiting(p) || gate_process_exited(p))
        return;
    if (reply->result != CHECKPOINT_DONE)
        p->page->restore_requested = 0;
    if (reply->result == CHECKPOINT_DONE) {
        p->checkpointed = !p->checkpointed;
    } else if (reply->result == CHECKPOINT_BROKEN || (p->checkpointed && p->stalled)) {
        p->checkpointed = false; /* part of it may be on the GPU until it has exited */
        kill_process(t, p, reply->reason);
    } else if (p->checkpointed && p->waiting) {
        gate_process_send(p, GATE_DENIED, reply->reason);
    } else if (!p->checkpointed) {
        log_warn("GPU checkpoint failed", "tenant", t->loan->kernel, "reason", reply->reason, NULL);
        memcpy(t->failure, reply->reason, sizeof t->failure);
        t->retry_us = reply->result == CHECKPOINT_REFUSED ? sys.mono_us() + RETRY_US : INT64_MAX;
    }
    p->stalled = false;
    if (!p->checkpointed)
        p->page->flags |= GATE_RESIDENT;
}

static void submit_command(struct gpu_tenant *t, struct gate_process *p,
                           enum checkpoint_action action)
{
    assert(!t->target && p->checkpointed == (action == CHECKPOINT_RESTORE));
    t->target = p;
    struct checkpoint_command command = {
        .action = action, .pid = p->pid, .bytes = p->checkpoint_bytes};
    checkpointer_submit(t->host->checkpointer, command, on_checkpoint_reply, t);
}

static void checkpoint_next_process(struct gpu_tenant *t)
{
    struct gate_process *p = find_process(t, is_resident);
    if (!p || is_exiting(p))
        return;
    gpu_tenant_revoke(t);
    p->page->flags &= ~(unsigned)GATE_RESIDENT;
    p->checkpoint_bytes = residency_used_bytes(t->host->lend, t->loan, p->devices);
    submit_command(t, p, CHECKPOINT_RELEASE);
}

/* Returns whether a release is in progress, during which no request is served. */
static bool release_if_wanted(struct gpu_tenant *t, int64_t now)
{
    if (loan_status(t->loan)->preempting) {
        if (loan_status(t->loan)->resident && gpu_tenant_can_checkpoint(t)) {
            checkpoint_next_process(t);
            return true;
        }
        residency_finish_preemption(t->host->lend, t->loan);
    }
    if (loan_status(t->loan)->unconfirmed)
        return true;
    bool wanted = residency_wanted(t->loan);
    t->wanted_us = !wanted ? 0 : t->wanted_us ? t->wanted_us : now;
    foreach_process(p, t)
    {
        p->page->wanted = wanted;
    }
    if (!wanted)
        return false;
    if (!gpu_tenant_can_checkpoint(t)) {
        t->ops->evict(t->loan->arg);
        return false;
    }
    if (!find_process(t, is_saving) || now - t->wanted_us > SAVE_TIMEOUT_US)
        checkpoint_next_process(t);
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

static bool is_suspended(const struct gate_process *p)
{
    return p->suspended;
}

static void open_gates(struct gpu_tenant *t, int64_t now)
{
    t->share = t->loan->need.share;
    t->used_us = now;
    foreach_process(p, t)
    {
        if (!needs_gpu(p))
            continue;
        assert(!(p->devices & ~loan_devices(t->loan)));
        if (!loan_pid(t->loan) && t->loan->implicit)
            lend_runs(t->host->lend, t->loan, p->pid);
        if (!p->checkpointed) {
            p->has_context = true;
            p->page->flags |= GATE_OPEN | GATE_RESIDENT;
            gate_process_send(p, GATE_GRANTED, "");
        } else if (!t->target) {
            submit_command(t, p, CHECKPOINT_RESTORE);
        }
    }
}

/* A process cannot change GPUs. Its replacement can, if there is another one. */
static void leave_lost_gpu(struct gpu_tenant *t, uint64_t devices)
{
    uint64_t other = gpu_host_choose_devices(t->host, 1); /* polls the GPUs again */
    if (!(devices & residency_lost_devices(t->host->lend)))
        return;
    if (other)
        kill_process(t, find_process(t, needs_gpu), "the GPU does not respond");
    else
        deny_requests(t, "the GPU does not respond; see reitos devices");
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
    bool suitable = loan_state(loan) && loan->need.devices &&
                    !(loan_granted(loan) && devices & ~loan_devices(loan));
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
        t->ops->evict(t->loan->arg);
    }
}

static void end_unused_lease(struct gpu_tenant *t, int64_t now)
{
    struct loan *loan = t->loan;
    if (!loan_state(loan) || !loan->implicit)
        return;
    if (!loan_pid(loan) || !find_process(t, has_context) ||
        now - t->used_us > t->ops->idle_timeout_us(loan->arg))
        t->ops->release(loan->arg);
}

static void report_wait(struct gpu_tenant *t, int64_t now)
{
    if (!gpu_tenant_waits(t)) {
        if (t->waiting_us)
            t->ops->show_wait(t->loan->arg, NULL);
        t->waiting_us = 0;
    } else if (!t->waiting_us) {
        t->waiting_us = now;
    } else if (now - t->waiting_us > SHOW_WAIT_US && loan_state(t->loan) &&
               !loan_granted(t->loan)) {
        lend_look(t->host->lend);
        autofree char *text = residency_describe_wait(t->host->lend, t->loan);
        if (text && find_process(t, is_blocked))
            t->ops->show_wait(t->loan->arg, text);
    }
}

/* ---- accounting ---- */

void gpu_tenant_log_usage(struct gpu_tenant *t, const struct loan_usage *ended, int64_t cell,
                          int64_t run_us)
{
    struct err e = {0};
    struct usage_entry entry = {.kernel = t->loan->kernel,
                                .user = *t->loan->user ? t->loan->user : NULL,
                                .path = t->ops->usage_path(t->loan->arg),
                                .count = cell,
                                .waited = (double)(ended->granted_us - ended->asked_us) / 1e6,
                                .held = (double)ended->held_us / 1e6,
                                .run = (double)run_us / 1e6,
                                .devices = ended->need.devices,
                                .cores = ended->need.cores,
                                .share = ended->need.share,
                                .memory = ended->need.memory,
                                .simulated = lend_simulates(t->host->lend),
                                .joules = ended->joules,
                                .measured = ended->measured};
    if (ended->granted_us)
        lend_note_cell(t->host->lend, t->loan, cell, run_us);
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
            kill_process(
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
        if (p != writer && p->has_context && !p->checkpointed)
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
        p->stalled = p->checkpointed && calls && calls == p->calls;
        p->calls = calls;
    }
}

static void reconcile(void *arg)
{
    struct gpu_tenant *t = arg;
    int64_t now = sys.mono_us();
    t->timer = loop_timer_stop(t->timer);
    for (struct gate_process *p; (p = find_process(t, gate_process_exited));)
        remove_process(t, p);
    sample_activity(t, now);
    poll_requests(t);
    publish_residency(t);
    if (!t->target && !release_if_wanted(t, now)) {
        if (gpu_tenant_waits(t))
            serve_requests(t, now);
        else
            end_unused_lease(t, now);
    }
    publish_residency(t);
    leave_returning_gpu(t, now);
    residency_set_preemptible(t->host->lend, t->loan, gpu_tenant_can_checkpoint(t));
    report_wait(t, now);
    charge_for_blocking(t, now);
    warn_of_revocation(t);
    bool active = loan_idle_devices(t->loan) || t->evicted_us || find_process(t, is_suspended) ||
                  (loan_state(t->loan) && t->loan->implicit) || gpu_tenant_waits(t) ||
                  find_process(t, has_context);
    if (active && !t->timer)
        t->timer = loop_timer_start(
            t->host->loop, find_process(t, is_exiting) ? EXIT_POLL_MS : POLL_MS, 0, reconcile, t);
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
    t->loan->required = gpu_tenant_devices(t, 0);
    uint32_t count = (uint32_t)__builtin_popcountll(t->loan->required);
    t->loan->required &= ~residency_lost_devices(t->host->lend); /* a new process can move */
    if (need->devices < count) {
        need->devices = count;
        need->share = count == 1 && find_process(t, has_context) ? t->share : SCHED_WHOLE;
    }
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

void gpu_tenant_refuse(struct gpu_tenant *t, const char *why)
{
    const char *obstacle = checkpoint_obstacle(t);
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
    publish_residency(t);
}

void gpu_tenant_init(struct gpu_tenant *t, struct gpu_host *host, struct loan *loan,
                     const struct gpu_tenant_ops *ops)
{
    *t = (struct gpu_tenant){.host = host, .loan = loan, .ops = ops, .share = SCHED_WHOLE};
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
