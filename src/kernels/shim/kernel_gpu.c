/* A kernel as a GPU tenant (gpu/gpu_tenant.h): eviction by restart, and notices in its cells.
 *
 * Where the driver cannot swap it out, only an exit frees a kernel's context. So that the scheduler
 * knows beforehand whether that is possible, the kernel is probed soon after each cell, which costs
 * little. If it is likely to have to exit, it also runs its trial restore, which costs as much as
 * its imports. Such trials take turns, and the next cell cancels one. The result is only a
 * forecast, because the eviction asks again. */
#include <string.h>

#include "base/alloc.h"
#include "base/log.h"
#include "base/messages.h"
#include "lease/residency.h"
#include "shim/kernel_own.h"
#include "shimc/shimc.h"
#include "wire/notice.h"

/* A release in mid-cell makes the save after that cell queue for the GPU, so it is not hurried,
 * unless others wait and the kernel can be offloaded. A save reads offloaded memory in place. */
#define IDLE_IN_CELL_US (30 * SCHED_SECOND)
#define IDLE_CONTENDED_US (2 * SCHED_SECOND)
#define IDLE_BETWEEN_CELLS_US SCHED_SECOND
#define PROBE_MS 500
/* The least recently used kernel exits first, so a user who runs a cell every minute costs no
 * trials, unless an exit has been demanded on this host within CROWDED_US. */
#define TRIAL_IDLE_US (60 * SCHED_SECOND)
#define CROWDED_US (600 * SCHED_SECOND)
/* A user who keeps sending cells must not keep others waiting for ever. */
#define WITHDRAWAL_INTERVAL_US (30 * SCHED_SECOND)

struct kernel_gpu {
    bool requested;       /* a process has asked the gate for a GPU */
    bool relocating;      /* a restart on another GPU was attempted for the next cell */
    bool was_evicted;     /* it has been asked to leave its GPU since the last cell started */
    int64_t last_cell_us; /* monotonic; when the last cell started */
    int64_t withdraw_us;  /* monotonic; no cell withdraws an eviction before this */
    struct loop_timer *probe_timer;
    char *notice; /* for the next cell; or NULL */
    struct {
        struct jmsg *cell; /* the last one that showed a wait */
        char *text;        /* what it shows; NULL once the wait is over */
        int64_t since_us, total_us;
    } wait;
};

static int acquire_lease(void *arg, struct err *e)
{
    ((struct kernel *)arg)->gpu_use->requested = true;
    if (kernel_admit_early(arg))
        return 0;
    return kernel_lease_add_gpus(arg, e);
}

static void release_lease(void *arg)
{
    kernel_lease_release(arg);
}

static int64_t idle_timeout(void *arg)
{
    const struct kernel *k = arg;
    if (kernel_preempt_is_away(k) || k->state == KSTATE_CONNECTING)
        return IDLE_IN_CELL_US;
    if (!execq_running(k->queue))
        return IDLE_BETWEEN_CELLS_US;
    bool can_offload = k->loan.tenant.traits.unmovable != 0;
    if (can_offload && loan_granted(&k->loan) && residency_contended(k->host->lend, &k->loan))
        return IDLE_CONTENDED_US;
    return IDLE_IN_CELL_US;
}

static bool is_busy(void *arg)
{
    return execq_running(((struct kernel *)arg)->queue) != NULL;
}

static bool is_own_process(void *arg, pid_t pid)
{
    return ((struct kernel *)arg)->pid == pid;
}

/* A kernel that saves its state reports its own fatal error, with the way to recover. */
static void show_notice(void *arg, pid_t pid, const char *text)
{
    struct kernel *k = arg;
    if (pid == k->pid && kernel_keeps_state(k))
        return;
    /* A cell's first CUDA call can overtake the message that it has started. */
    struct jmsg *running = execq_running(k->queue);
    if (running && running != k->last_cell) {
        autofree char *earlier = k->gpu_use->notice;
        k->gpu_use->notice = earlier ? xasprintf("%s\n%s", earlier, text) : xstrdup(text);
    } else if (k->last_cell) {
        kernel_show(k, k->last_cell, MSG_GPU_PROCESS, text, 0);
    }
}

static bool show_shortage(void *arg, const struct gpu_shortage *shortage)
{
    struct kernel *k = arg;
    struct jmsg *running = execq_running(k->queue);
    if (!running || running != k->last_cell)
        return false;
    json_t *content =
        notice_with_code(shortage->code, notice_content(NOTICE_WARNING, shortage->text, NULL));
    if (shortage->programs)
        content = notice_with_field("programs", shortage->programs, content);
    kernel_say(k, JCHAN_IOPUB, "display_data", running, content);
    return true;
}

static void evict_kernel(void *arg)
{
    struct kernel *k = arg;
    if (!k->pid)
        return;
    if (execq_running(k->queue) && !k->loan.blocked)
        gpu_tenant_refuse(&k->gpu, "the kernel cannot be restarted until its cell finishes");
    if (!kernel_lease_yields(k) || !kernel_renews(k)) {
        log_info("a kernel is asked to leave its GPU", "kernel", k->id, NULL);
        k->host->gpus->crowded_until_us = sys.mono_us() + CROWDED_US;
        kernel_lease_yield(k);
        k->gpu_use->was_evicted = true;
        kernel_renew(k);
    }
}

/* The user is back, so another kernel's context should go. Memory that only the exit would free
 * is not kept in this way, because the others would have to wait for the whole cell. */
static void withdraw_eviction(struct kernel *k)
{
    bool keeps_memory = k->loan.tenant.allocated && !k->loan.tenant.is_offloaded;
    if (keeps_memory || k->gpu.evicted_us)
        return;
    if (sys.mono_us() < k->gpu_use->withdraw_us || !residency_is_shared(k->host->lend))
        return;
    k->gpu_use->withdraw_us = sys.mono_us() + WITHDRAWAL_INTERVAL_US;
    kernel_withdraw_eviction(k);
}

static bool is_trial_due(const struct kernel *k)
{
    int64_t now = sys.mono_us();
    if (now < k->host->gpus->crowded_until_us)
        return loan_status(&k->loan)->resident;
    return k->loan.tenant.is_offloaded && now - k->stir_us > TRIAL_IDLE_US;
}

static void probe_exit(void *arg)
{
    struct kernel *k = arg;
    bool is_settled =
        k->is_probed && (k->gpu.exit != SCHED_EXIT_SLOW || !loan_status(&k->loan)->resident);
    if (is_settled || k->state != KSTATE_READY || execq_running(k->queue))
        k->gpu_use->probe_timer = loop_timer_stop(k->gpu_use->probe_timer);
    else if (!k->loan.tenant.can_checkpoint && (!k->is_probed || is_trial_due(k)))
        kernel_sleep_probe(k, is_trial_due(k));
}

static void warn_in_last_cell(void *arg)
{
    struct kernel *k = arg;
    autofree char *text = gpu_tenant_describe_blocking(&k->gpu, "kernel");
    if (k->last_cell)
        kernel_show(k, k->last_cell, MSG_GPU_BLOCKING, text, 0);
}

static void record_kill_reason(void *arg, pid_t pid, const char *reason)
{
    struct kernel *k = arg;
    free(k->gpu_use->notice);
    k->gpu_use->notice = xasprintf("Process %d was stopped. %s.", (int)pid, reason);
    if (pid == k->pid) {
        free(k->kill_reason);
        k->kill_reason = xstrdup(reason);
        k->kill_cause = STOP_GPU_RECLAIMED;
    }
}

static void end_wait(struct kernel *k)
{
    if (!k->gpu_use->wait.text)
        return;
    k->gpu_use->wait.total_us += sys.mono_us() - k->gpu_use->wait.since_us;
    autofree char *text =
        xasprintf("Waited %.1f s for the GPU in total.", (double)k->gpu_use->wait.total_us / 1e6);
    kernel_show(k, k->gpu_use->wait.cell, MSG_GPU_WAIT, text, 1);
    free(STEAL(k->gpu_use->wait.text));
}

/* Returns `text` with more for the user to know, which the caller frees; or NULL. */
static char *add_advice(struct kernel *k, const char *text)
{
    char *advice = kernel_gpu_move_advise(k, text);
    if (!text || !kernel_interrupted(k) || !execq_running(k->queue) ||
        gpu_tenant_interruptible(&k->gpu))
        return advice;
    free(advice);
    return xasprintf(
        "%s\nThe cell is in a CUDA call that cannot be cancelled, so it stops when the wait ends.",
        text);
}

/* A process that is being restored has no running cell; the next one shows the wait. */
static void show_wait(void *arg, const char *text)
{
    struct kernel *k = arg;
    autofree char *advice = add_advice(k, text);
    text = advice ? advice : text;
    struct jmsg *running = execq_running(k->queue);
    struct jmsg *cell = running ? running : execq_next_cell(k->queue);
    bool same_cell = cell == k->gpu_use->wait.cell;
    if (!text || !same_cell)
        end_wait(k);
    bool shown_elsewhere = kernel_lease_halted(k) || kernel_preempt_is_away(k) ||
                           admission_state(k->admission) == ADMISSION_LEASING;
    if (!text || !cell || shown_elsewhere ||
        (k->gpu_use->wait.text && !strcmp(text, k->gpu_use->wait.text)))
        return;
    if (!same_cell) {
        if (!running)
            kernel_announce(k, cell);
        jmsg_unref(k->gpu_use->wait.cell);
        k->gpu_use->wait.cell = jmsg_ref(cell);
        k->gpu_use->wait.total_us = 0;
    }
    /* The previous cell's save, or a background thread, may have queued before this cell started.
     */
    bool queued_earlier = running && k->gpu.waiting_us < k->gpu_use->last_cell_us;
    if (!k->gpu_use->wait.text)
        k->gpu_use->wait.since_us = queued_earlier ? k->gpu_use->last_cell_us : k->gpu.waiting_us;
    free(k->gpu_use->wait.text);
    k->gpu_use->wait.text = xstrdup(text);
    kernel_show(k, cell, MSG_GPU_WAIT, text, same_cell);
}

static const char *describe_delay(void *arg)
{
    struct kernel *k = arg;
    if (execq_running(k->queue) || !execq_next_cell(k->queue))
        return NULL;
    bool restarts =
        kernel_renews(k) || k->state == KSTATE_LAUNCHING || k->state == KSTATE_CONNECTING;
    if (restarts && (k->gpu_use->was_evicted || k->gpu_use->relocating))
        return "Restarting the kernel, because others needed its GPU. The cell starts when its "
               "libraries are imported and its variables restored.";
    if (admission_state(k->admission) == ADMISSION_RELEASING_GPU)
        return "Waiting until the kernel has released its GPU memory for others.";
    return NULL;
}

static const char *usage_path(void *arg)
{
    return shimc_notebook(((struct kernel *)arg)->annotation);
}

static const char *usage_cell(void *arg)
{
    return kernel_footprint_cell(arg);
}

static void resume_held_requests(void *arg)
{
    struct kernel *k = arg;
    kernel_footprint_lease(k); /* the tenant names the process of an implicit lease */
    /* An interrupt is held until the kernel announces its cell, which it cannot do while the cell
     * waits in the gate with the GIL held. */
    if (kernel_interrupt_pending(k) && gpu_tenant_interruptible(&k->gpu))
        kernel_interrupt_now(k);
    if (admission_state(k->admission) == ADMISSION_RELEASING_GPU && k->pid)
        kernel_retry_admission(k);
    if (admission_state(k->admission) == ADMISSION_EVICTING && kernel_lease_yields(k))
        withdraw_eviction(k);
}

/* Without the driver's help, only a new process can use another GPU, and a cell that has started
 * cannot get one. So a kernel that is likely to wait is restarted first, if that loses nothing. */
static bool leaves_full_gpu(struct kernel *k, bool requests_gpu)
{
    bool likely_uses_gpu = requests_gpu || k->gpu.used_us > k->gpu_use->last_cell_us;
    if (!k->gpu_use->relocating && likely_uses_gpu && k->pid && kernel_keeps_state(k) &&
        k->gpu.exit != SCHED_EXIT_NEVER && gpu_tenant_is_stranded(&k->gpu)) {
        k->gpu_use->relocating = true;
        kernel_renew(k);
    }
    return k->gpu_use->relocating && kernel_renews(k);
}

bool kernel_gpu_was_requested(const struct kernel *k)
{
    return k->gpu_use->requested;
}

/* Returns whether the kernel can meet the demand for its memory while a cell runs. */
static bool can_release_in_cell(const struct kernel *k)
{
    if (gpu_tenant_can_checkpoint(&k->gpu))
        return true;
    uint32_t unmovable = k->loan.tenant.traits.unmovable; /* 0: it cannot be offloaded */
    return unmovable && residency_wanted(&k->loan) &&
           loan_status(&k->loan)->keep_share >= unmovable;
}

bool kernel_gpu_holds_cell(struct kernel *k, bool requests_gpu)
{
    if (leaves_full_gpu(k, requests_gpu))
        return true;
    return (residency_wanted(&k->loan) || loan_status(&k->loan)->unconfirmed) &&
           (requests_gpu || !can_release_in_cell(k));
}

void kernel_gpu_cell_started(struct kernel *k)
{
    jmsg_unref(k->last_cell);
    k->last_cell = jmsg_ref(execq_running(k->queue));
    k->gpu_use->last_cell_us = sys.mono_us();
    k->loan.lapsed = (struct loan_loss){0};
    k->gpu_use->relocating = k->gpu_use->was_evicted = k->is_probed = false;
    if (k->gpu.waiting_us)
        gpu_tenant_wake(&k->gpu);                     /* its delay is over */
    k->loan.user = json_get_str(k->spec, "user", ""); /* queries report its limits */
    autofree char *notice = STEAL(k->gpu_use->notice);
    if (!notice && k->loan.blocked)
        notice = gpu_tenant_describe_blocking(&k->gpu, "kernel");
    if (notice)
        kernel_show(k, execq_running(k->queue), MSG_GPU_BETWEEN_CELLS, notice, 0);
}

void kernel_gpu_cell_ended(struct kernel *k)
{
    end_wait(k);
    k->gpu_use->probe_timer = loop_timer_stop(k->gpu_use->probe_timer);
    /* The cell may have closed its log. A GPU cell that is queued behind it comes before any probe,
     * and would be kept off the GPU for a reason that has gone. */
    if (!loan_status(&k->loan)->resident)
        k->gpu.exit = SCHED_EXIT_SLOW;
    if (!kernel_keeps_state(k))
        k->gpu.exit = SCHED_EXIT_NEVER;
    else if (k->host->gpus->server)
        k->gpu_use->probe_timer =
            loop_timer_start(k->host->loop, PROBE_MS, PROBE_MS, probe_exit, k);
}

void kernel_gpu_init(struct kernel *k)
{
    static const struct gpu_tenant_ops ops = {.acquire = acquire_lease,
                                              .release = release_lease,
                                              .idle_timeout_us = idle_timeout,
                                              .evict = evict_kernel,
                                              .warn = warn_in_last_cell,
                                              .killed = record_kill_reason,
                                              .show_wait = show_wait,
                                              .describe_delay = describe_delay,
                                              .usage_path = usage_path,
                                              .usage_cell = usage_cell,
                                              .notify = show_notice,
                                              .show_shortage = show_shortage,
                                              .is_busy = is_busy,
                                              .is_own_process = is_own_process,
                                              .reconciled = resume_held_requests};
    k->gpu_use = xcalloc(1, sizeof *k->gpu_use);
    gpu_tenant_init(&k->gpu, k->host->gpus, &k->loan, &ops);
}

void kernel_gpu_free(struct kernel *k)
{
    k->gpu_use->wait.cell = jmsg_unref(k->gpu_use->wait.cell);
    k->last_cell = jmsg_unref(k->last_cell);
    free(k->gpu_use->wait.text);
    free(k->gpu_use->notice);
    loop_timer_stop(k->gpu_use->probe_timer);
    free(k->gpu_use);
}
