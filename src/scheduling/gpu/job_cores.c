#include "gpu/job_cores.h"

#include "base/process/proc.h"
#include "gpu/job_private.h"
#include "lease/residency.h"
#include "proc/kproc.h"

static bool has_holder(const struct job_cores *cores)
{
    struct proc_stat stat;
    if (!cores->holder || !proc_stat(cores->holder, 0, &stat))
        return false;
    return stat.start == cores->start && stat.state != 'Z';
}

void job_cores_notify(struct gpu_job *job, enum loan_event event)
{
    const struct loan_status *status = loan_status(&job->loan);
    if (!has_holder(&job->cores))
        return;
    if (event == LOAN_DENIED && !job->loan.need.devices)
        job->cores.denial = *status->denial;
    if (event == LOAN_GRANTED)
        lend_runs(job->tenant.host->lend, &job->loan, job->cores.holder);
    if (event == LOAN_GRANTED || event == LOAN_RESUMED)
        kproc_pin(job->cores.holder, true, status->cores, status->ncores);
}

static void request_lease(struct gpu_job *job)
{
    job->loan.need = job->cores.need;
    job->loan.implicit = false;
    job->loan.required = 0;
    job->loan.share = 0;
    if (lend_ask(job->tenant.host->lend, &job->loan, &job->cores.denial) > 0)
        job_cores_notify(job, LOAN_GRANTED);
}

static bool uses_gpu(const struct gate_process *p)
{
    return p->has_context || is_blocked(p);
}

void job_cores_review(struct gpu_job *job)
{
    if (!job->cores.holder || job->is_leaving)
        return;
    if (!has_holder(&job->cores)) {
        job->cores = (struct job_cores){0};
        job_release(job);
        return;
    }
    if (job->loan.need.devices && !find_process(&job->tenant, uses_gpu))
        job_release(job); /* the step that used the GPUs has ended */
    if (!loan_state(&job->loan) && !job->cores.denial.code)
        request_lease(job);
}

bool job_cores_are_awaited(const struct gpu_job *job)
{
    if (!job->cores.holder || job->cores.denial.code || loan_granted(&job->loan))
        return false;
    return !residency_unreachable(job->tenant.host->lend);
}

int job_cores_request(struct gpu_host *host, const char *name, pid_t holder,
                      const struct sched_need *need, char **ret_wait, struct err *e)
{
    struct proc_stat stat;
    int rc = lend_check(host->lend, need, e);
    if (rc < 0)
        return rc;
    if (holder <= 0 || !proc_stat(holder, 0, &stat))
        return err_set(e, ERR_NOT_FOUND, "the queue cannot see this process");
    struct gpu_job *job = job_find(host, name);
    if (!job)
        return err_set(e, ERR_INVALID, "invalid name of a job");
    if (!job->cores.holder)
        job->cores = (struct job_cores){.holder = holder, .start = stat.start, .need = *need};
    job_cores_review(job);
    job_wake(job);
    if (job->cores.denial.code)
        return err_set(e, job->cores.denial.code, "%s", job->cores.denial.msg);
    if (residency_unreachable(host->lend))
        return err_set(e, ERR_UNAVAILABLE, "the broker does not answer");
    *ret_wait = residency_describe_wait(host->lend, &job->loan);
    return loan_granted(&job->loan);
}
