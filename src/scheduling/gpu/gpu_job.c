#include "gpu/gpu_job.h"

#include <assert.h>
#include <fcntl.h>
#include <string.h>

#include "base/alloc.h"
#include "base/formats/text.h"
#include "base/log.h"
#include "base/messages.h"
#include "base/sys.h"
#include "device/usage.h"
#include "gpu/job_private.h"
#include "lease/residency.h"

#define CORES_POLL_MS 200
#define DEADLOCK_US (30 * SCHED_SECOND)
#define IDLE_CONTENDED_US (5 * SCHED_SECOND)
#define IDLE_US (30 * SCHED_SECOND)
#define BACKGROUND_IDLE_US (2 * SCHED_SECOND)
#define BACKGROUND_PAUSED_US (SCHED_SECOND / 5)
#define BACKGROUND_GRACE_US (5 * SCHED_SECOND) /* for its running call, while others wait */

static bool is_run_job(const struct gpu_tenant *tenant)
{
    return text_starts_with(tenant->loan->kernel, GATE_RUN_PREFIX);
}

void job_release(struct gpu_job *job)
{
    bool has_asked = loan_state(&job->loan) != LOAN_NONE;
    gpu_tenant_revoke(&job->tenant);
    suspender_finish(&job->suspender);
    lend_end(job->tenant.host->lend, &job->loan);
    struct loan_usage usage = loan_usage(&job->loan);
    if (has_asked)
        gpu_tenant_log_usage(&job->tenant, &usage, 0, usage.held_us);
}

static void release_lease(void *job)
{
    job_release(job);
}

/* Cores are requested again with the GPUs: holding them meanwhile could deadlock. */
static int acquire_lease(void *arg, struct err *e)
{
    struct gpu_job *job = arg;
    job_release(job);
    job->loan.need = job->cores.need;
    job->loan.implicit = !job->cores.holder;
    gpu_tenant_constrain(&job->tenant);
    int rc = lend_ask(job->tenant.host->lend, &job->loan, e);
    if (rc > 0)
        job_cores_notify(job, LOAN_GRANTED);
    return rc;
}

static int64_t idle_timeout(void *arg)
{
    struct gpu_job *job = arg;
    if (job->contended_us) /* -1 ends the lease although it is in use */
        return sys.mono_us() - job->contended_us > BACKGROUND_GRACE_US &&
                       gpu_tenant_can_checkpoint(&job->tenant)
                   ? -1
                   : BACKGROUND_PAUSED_US;
    if (residency_is_background(&job->loan))
        return BACKGROUND_IDLE_US;
    /* Like a running cell, a script keeps the lease of memory that it cannot release. Otherwise it
     * could not be asked to step aside, and a broker would terminate it during work on the CPU. */
    bool is_script = is_run_job(&job->tenant) || !list_empty(&job->runs);
    if (is_script && !gpu_tenant_can_checkpoint(&job->tenant))
        return INT64_MAX;
    return residency_contended(job->tenant.host->lend, &job->loan) ? IDLE_CONTENDED_US : IDLE_US;
}

static void refuse_eviction(void *arg)
{
    struct gpu_job *job = arg;
    job->must_exit = residency_is_background(&job->loan);
    gpu_tenant_refuse(&job->tenant, list_empty(&job->runs)
                                        ? "a job has no saved state to restart from"
                                        : "a script steps aside only while it is using the GPU");
    lend_stays(job->tenant.host->lend, &job->loan);
}

static void show_wait(void *arg, const char *text)
{
    struct gpu_job *job = arg;
    if (text && (!job->shown || strcmp(job->shown, text) != 0))
        gpu_tenant_print(&job->tenant, text);
    free(job->shown);
    job->shown = text ? xstrdup(text) : NULL;
}

/* An idle process does not read its gate connection. */
static void warn_on_stderr(void *arg)
{
    struct gpu_job *job = arg;
    if (list_empty(&job->tenant.processes))
        return;
    pid_t pid = container_of(job->tenant.processes.next, struct gate_process, tenant_link)->pid;
    autofree char *text = gpu_tenant_describe_blocking(&job->tenant, "job");
    autofree char *path = xasprintf("/proc/%d/fd/2", (int)pid);
    autofd int fd = open(path, O_WRONLY | O_APPEND | O_NONBLOCK | O_NOCTTY | O_CLOEXEC);
    if (fd < 0 || dprintf(fd, "reitos: %s\n", text) < 0)
        log_warn("cannot deliver a warning", "job", job->name, "warning", text, NULL);
}

static const char *usage_path(void *arg)
{
    return ((struct gpu_job *)arg)->name;
}

static void request_yield(struct gpu_job *job)
{
    if (!residency_contended(job->tenant.host->lend, &job->loan))
        job->contended_us = 0;
    else if (!job->contended_us)
        job->contended_us = sys.mono_us();
    list_foreach(it, &job->tenant.processes)
    {
        container_of(it, struct gate_process, tenant_link)->page->yield =
            job->must_exit      ? GATE_YIELD_EXIT
            : job->contended_us ? GATE_YIELD_PAUSE
                                : GATE_YIELD_NONE;
    }
}

/* ---- processes that choose their own GPUs ---- */

/* The first process decides for the job, so that its ranks and children agree. GPUs of several
 * models keep their order, because the first is the fastest. */
static uint64_t choose_first_gpu(const struct gpu_tenant *tenant, const struct gate_process *p)
{
    uint64_t gpu = p->naming.count ? 0 : gpu_host_choose_devices(tenant->host, 1);
    if (gpu && (gpu | residency_same_model(tenant->host->lend, gpu)) == p->claimable)
        return gpu;
    return p->claimable & -p->claimable;
}

static bool is_alive(const struct gate_process *p)
{
    return !is_exiting(p);
}

bool gpu_job_welcome_run(struct gpu_tenant *tenant, struct gate_process *p)
{
    if (!is_run_job(tenant))
        return false;
    p->claimable = residency_responding_devices(tenant->host->lend);
    /* A job can outlive its programs. One that has ended must not renumber a GPU that is named. */
    bool names_own_gpu = p->naming.count && !find_process(tenant, is_alive);
    if (names_own_gpu || !(tenant->first_gpu & p->claimable))
        tenant->first_gpu = choose_first_gpu(tenant, p);
    uint64_t last = p->claimable & (tenant->first_gpu - 1);
    p->rotation = __builtin_popcountll(last);
    p->page->is_reordered = last != 0;
    gpu_tenant_adopt(tenant, p, 0);
    autofree char *head = residency_device_list(tenant->host->lend, p->claimable & ~last);
    autofree char *tail = residency_device_list(tenant->host->lend, last);
    autofree char *ids = xasprintf(last ? "%s,%s" : "%s%s", head, tail);
    gate_process_send(p, GATE_WELCOME, ids);
    checkpointer_prepare(tenant->host->checkpointer);
    return true;
}

void gpu_job_read_claims(struct gate_process *p)
{
    if (!p->claimable || !p->waiting)
        return;
    uint64_t claims = p->page->claims;
    if (p->rotation)
        claims =
            claims << p->rotation | claims >> (__builtin_popcountll(p->claimable) - p->rotation);
    p->devices = 0;
    for (uint64_t rest = p->claimable; rest; rest &= rest - 1, claims >>= 1)
        if (claims & 1)
            p->devices |= rest & -rest;
    p->page->metered = residency_capacity(p->tenant->host->lend, p->devices) != 0;
}

static bool is_off_gpu(const struct gate_process *p)
{
    return p->checkpointed || is_offloaded(p);
}

/* Returns why a job that waits might do so for ever, or NULL. */
static const char *find_endless_wait(const struct gpu_job *job)
{
    const struct gpu_tenant *t = &job->tenant;
    if (!t->waiting_us || loan_state(&job->loan) != LOAN_WAITS)
        return NULL;
    if (residency_unreachable(t->host->lend))
        return "the broker does not answer";
    bool wants_more = gpu_tenant_devices(t, 0) & ~loan_idle_devices(&job->loan);
    if (wants_more && job->loan.blocked && sys.mono_us() - t->waiting_us > DEADLOCK_US)
        return "it waits for another GPU while others wait for the one that it has";
    return NULL;
}

/* The user of `reitos run` has not asked for a queue, so the queue must not hang the job. */
static void end_endless_wait(struct gpu_job *job)
{
    struct gpu_tenant *t = &job->tenant;
    if (!is_run_job(t) || t->target || find_process(t, is_off_gpu))
        return;
    const char *why = find_endless_wait(job);
    if (!why)
        return;
    autofree char *text = xasprintf(MSG_RUN_OUTSIDE_QUEUE_TEXT, why);
    for (struct gate_process *p; (p = find_process(t, is_blocked));) {
        gate_process_send(p, GATE_UNMANAGED, text);
        gate_process_free(p);
        gpu_tenant_wake(t);
    }
}

/* ---- events ---- */

static void review(void *arg)
{
    struct gpu_job *job = arg;
    struct gpu_host *host = job->tenant.host;
    job->review_timer = loop_timer_stop(job->review_timer);
    if (residency_is_background(&job->loan))
        request_yield(job);
    end_endless_wait(job);
    job_runs_finish_leaving(job);
    job_cores_review(job);
    job_runs_review(job);
    if (job_cores_are_awaited(job))
        lend_look(host->lend);
    if (job->cores.holder)
        job->review_timer = loop_timer_start(host->loop, CORES_POLL_MS, 0, review, job);
    else if (list_empty(&job->tenant.processes) && list_empty(&job->runs))
        gpu_job_free(&job->tenant);
}

void job_wake(struct gpu_job *job)
{
    loop_timer_stop(job->review_timer);
    job->review_timer = loop_timer_start(job->tenant.host->loop, 0, 0, review, job);
}

static void on_loan_event(void *arg, enum loan_event event)
{
    struct gpu_job *job = arg;
    job_cores_notify(job, event);
    gpu_tenant_notify(&job->tenant, event);
    job_wake(job);
}

static const struct gpu_tenant_ops job_ops = {.acquire = acquire_lease,
                                              .release = release_lease,
                                              .idle_timeout_us = idle_timeout,
                                              .evict = refuse_eviction,
                                              .warn = warn_on_stderr,
                                              .show_wait = show_wait,
                                              .usage_path = usage_path,
                                              .reconciled = review};

struct gpu_tenant *gpu_job_new(struct gpu_host *host, const char *name)
{
    size_t length = 0;
    while (name[length] > ' ' && name[length] <= '~')
        length++;
    if (name[length] || length >= JOB_NAME_SIZE || !text_starts_with(name, GATE_JOB_PREFIX))
        return NULL;
    struct gpu_job *job = xcalloc(1, sizeof *job);
    memcpy(job->name, name, length + 1);
    job->user = xstrdup(usage_user());
    job->loan = (struct loan){.kernel = job->name,
                              .user = job->user,
                              .implicit = true,
                              .never_stopped = true, /* its shell would take the terminal back */
                              .tell = on_loan_event,
                              .arg = job};
    gpu_tenant_init(&job->tenant, host, &job->loan, &job_ops);
    job->tenant.exit = SCHED_EXIT_NEVER;
    list_init(&job->runs);
    suspender_init(&job->suspender, host->loop, host->lend, &job->loan, job_runs_ask);
    return &job->tenant;
}

struct gpu_job *job_find(struct gpu_host *host, const char *name)
{
    list_foreach_entry(struct gpu_tenant, t, &host->tenants, link) {
        if (t->ops == &job_ops && !strcmp(t->loan->kernel, name))
            return container_of(t, struct gpu_job, tenant);
    }
    struct gpu_tenant *t = gpu_job_new(host, name);
    return t ? container_of(t, struct gpu_job, tenant) : NULL;
}

void gpu_job_free(struct gpu_tenant *tenant)
{
    assert(tenant->ops == &job_ops);
    struct gpu_job *job = container_of(tenant, struct gpu_job, tenant);
    loop_timer_stop(job->review_timer);
    job_runs_detach(job);
    job_release(job);
    suspender_reset(&job->suspender);
    gpu_tenant_close(tenant);
    lend_close(tenant->host->lend, &job->loan);
    free(job->user);
    free(job->shown);
    free(job);
}
