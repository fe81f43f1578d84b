/* Connects the admission machine (shim/admission.h) to a kernel's parts and to the loop. The model
 * reports a cell that waits for another node, and the daemon migrates its kernel (cluster/room.c,
 * drain.c). */
#include <sys/param.h>

#include "base/alloc.h"
#include "base/messages.h"
#include "lease/residency.h"
#include "shim/kernel_own.h"
#include "shim/suspended.h"

struct kernel_admit {
    struct loop_timer *timer;
    struct deferral deferral; /* of the current cell */
};

static bool seeks_gpu(void *arg, struct jmsg *cell)
{
    return kernel_gpu_was_requested(arg) && kernel_gpu_move_helps(arg, cell);
}

static bool is_evicting(void *arg)
{
    return kernel_lease_yields(arg) && kernel_renews(arg);
}

static int read_request(void *arg, struct jmsg *cell, struct cell_request *ret, struct err *e)
{
    struct kernel *k = arg;
    int rc = kernel_need(k, cell, ret, e);
    if (rc < 0)
        return rc;
    struct sched_need requested = ret->need;
    if (suspended_job(cell))
        ret->need.devices = MAX(ret->need.devices, 1);
    if (suspended_is_any(cell))
        ret->defer_us = 0;
    if (need_none(&ret->need))
        return 0;
    rc = lend_check(k->host->lend, &ret->need, e);
    if (rc == ERR_INVALID && k->host->others)
        return ADMISSION_ELSEWHERE;
    /* A request would keep other users off the GPU. The gate leases a share at its first use. */
    if (lend_has_broker(k->host->lend) && residency_is_shared(k->host->lend))
        ret->need = requested;
    return rc < 0 ? rc : 0;
}

static bool is_drained(void *arg, struct jmsg *cell)
{
    const struct kernel *k = arg;
    if (kernel_relocate_has_cell(k)) /* it counts as running, which a drain does not stop */
        return false;
    return k->host->drained && kernel_keeps_state(k) && kernel_is_user_code(cell);
}

static int64_t plan_deferral(void *arg, struct jmsg *cell, int64_t within_us)
{
    struct kernel *k = arg;
    if (!kernel_defer(k, cell, within_us, &k->admit->deferral))
        return 0;
    return k->admit->deferral.plan.start_us;
}

static void end_deferral(void *arg, struct jmsg *cell)
{
    struct kernel *k = arg;
    kernel_defer_show_end(k, cell, &k->admit->deferral);
}

static bool is_releasing_gpu(void *arg, bool requests_gpu)
{
    return kernel_gpu_holds_cell(arg, requests_gpu);
}

static int renew_if_needed(struct kernel *k, int answer)
{
    if (answer > 0 && k->state == KSTATE_CONNECTING)
        return 0; /* see kernel_admit_early() */
    if (answer != KERNEL_LEASE_NEW_PROCESS)
        return answer;
    if (!kernel_renews(k))
        kernel_renew(k);
    return 0;
}

static int request_lease(void *arg, struct jmsg *cell, const struct cell_request *request,
                         struct err *e)
{
    return renew_if_needed(arg, kernel_lease_request(arg, cell, request, e));
}

static int poll_lease(void *arg, struct err *e)
{
    return renew_if_needed(arg, kernel_lease_poll(arg, e));
}

static void show_node_wait(void *arg, struct jmsg *cell, const char *text, bool update)
{
    struct kernel *k = arg;
    kernel_announce(k, cell);
    if (text)
        kernel_show(k, cell, MSG_NODE_WAIT, text, update);
    else
        kernel_unshow(k, cell, MSG_NODE_WAIT);
}

static void report_change(void *arg, bool urgent)
{
    struct kernel *k = arg;
    k->host->changed(k->host->arg, k, urgent);
}

/* A sleeping kernel's queue checks no cell, not even to refuse it. */
static void check_again(struct kernel *k)
{
    kernel_retry_admission(k);
    kernel_wake(k);
}

static void on_timer(void *arg)
{
    struct kernel *k = arg;
    k->admit->timer = loop_timer_stop(k->admit->timer);
    if (admission_tick(k->admission))
        check_again(k);
}

static void set_timer(void *arg, int64_t due_us)
{
    struct kernel *k = arg;
    k->admit->timer = loop_timer_stop(k->admit->timer);
    if (!due_us)
        return;
    int64_t ms = MAX(due_us - sys.mono_us(), 0) / 1000 + 1;
    k->admit->timer = loop_timer_start(k->host->loop, (uint64_t)ms, 0, on_timer, k);
}

static const struct admission_ops ops = {
    .seeks_gpu = seeks_gpu,
    .is_evicting = is_evicting,
    .read_request = read_request,
    .is_drained = is_drained,
    .plan_deferral = plan_deferral,
    .end_deferral = end_deferral,
    .is_releasing_gpu = is_releasing_gpu,
    .request_lease = request_lease,
    .poll_lease = poll_lease,
    .show_node_wait = show_node_wait,
    .changed = report_change,
    .set_timer = set_timer,
};

int kernel_admit(struct kernel *k, struct jmsg *m, struct err *e)
{
    /* The cell may run on another node. It keeps its state, in case the kernel stays. */
    if (!kernel_fence_admits(k) || kernel_left(k))
        return 0;
    return admission_check(k->admission, m, e);
}

bool kernel_admit_early(struct kernel *k)
{
    struct cell_request request;
    struct err e = {0};
    struct jmsg *cell = execq_next_cell(k->queue);
    if (k->state != KSTATE_CONNECTING || !suspended_is_preempted(cell) || kernel_lease_cell(k))
        return false;
    if (read_request(k, cell, &request, &e) != 0 || need_none(&request.need))
        return false;
    IGNORE_RESULT(kernel_admit(k, cell, &e)); /* the queue's own check repeats a refusal */
    return kernel_lease_cell(k) && k->loan.need.devices;
}

bool kernel_waits_asleep(struct kernel *k)
{
    struct cell_request request;
    struct err e = {0};
    struct jmsg *cell = execq_next_cell(k->queue);
    if (kernel_relocate_seeks(k))
        return true;
    if (!suspended_job(cell))
        return false;
    if (k->host->expiring)
        return true; /* the drain moves it */
    if (read_request(k, cell, &request, &e) != ADMISSION_ELSEWHERE)
        return false;
    if (admission_state(k->admission) == ADMISSION_IDLE)
        IGNORE_RESULT(kernel_admit(k, cell, &e)); /* the first check of such a cell only holds it */
    return admission_lacks(k->admission) != NULL;
}

void kernel_cell_ended(struct kernel *k, const struct jmsg *m)
{
    kernel_gpu_cell_ended(k);
    kernel_lease_end(k);
    kernel_preempt_cell_ended(k, m);
    admission_end(k->admission, m);
    kernel_forget_announced(k); /* after a crash, it may be queued again */
}

void kernel_withdraw(struct kernel *k, const struct jmsg *m)
{
    if (m == kernel_lease_cell(k))
        kernel_cell_ended(k, m);
    else
        admission_end(k->admission, m);
    if (suspended_is_preempted(m))
        kernel_preempt_cell_ended(k, m);
}

void kernel_lack_report(struct kernel *k, const char *cell, const char *text, bool failed)
{
    if (admission_report(k->admission, cell, text, failed))
        check_again(k);
}

void kernel_drain_changed(struct kernel *k)
{
    kernel_relocate_allow_retry(k);
    if (admission_awaits_drain(k->admission))
        kernel_retry_admission(k);
}

void kernel_admit_describe(const struct kernel *k, json_t *model)
{
    char lacks[NEED_TEXT_MAX] = "";
    if (admission_lacks(k->admission))
        need_text(admission_lacks(k->admission), lacks);
    json_set_str(model, "lacks", lacks);
    json_set_str(model, "lacks_cell", admission_lacking_cell(k->admission));
    json_int_t job = 0;
    if (*lacks)
        job = suspended_job(execq_next_cell(k->queue));
    json_set_int(model, "lacks_job", job);
    json_set_bool(model, "seeks_gpu", admission_seeks_gpu(k->admission));
}

void kernel_admit_init(struct kernel *k)
{
    k->admit = xcalloc(1, sizeof *k->admit);
    k->admission = admission_new(&ops, k);
}

void kernel_admit_free(struct kernel *k)
{
    admission_free(k->admission);
    loop_timer_stop(k->admit->timer);
    free(k->admit);
}
