#include "gpu/job_runs.h"

#include <sys/param.h>

#include "base/alloc.h"
#include "gpu/job_private.h"

enum run_state { RUN_WORKING, RUN_LEAVING, RUN_REPLACED };

struct job_run {
    struct list link;
    struct gpu_job *job; /* NULL once the host is gone */
    pid_t pid;
    const struct job_run_ops *ops;
    void *arg;
    enum run_state state;
    struct job_offer offer;
    bool was_asked; /* so it leaves with the others, even after the deadline */
};

static struct job_run *run_of(struct list *link)
{
    return container_of(link, struct job_run, link);
}

/* ---- the job's side ---- */

static bool is_run(struct gpu_job *job, pid_t pid)
{
    list_foreach(it, &job->runs)
    {
        if (run_of(it)->pid == pid)
            return true;
    }
    return false;
}

/* Returns whether the job consists of one set of ranks, which would free all of its GPU memory. */
static bool combine_offers(struct gpu_job *job, struct job_offer *ret)
{
    *ret = (struct job_offer){0};
    list_foreach(it, &job->runs)
    {
        ret->ranks++;
    }
    list_foreach(it, &job->runs)
    {
        const struct job_offer *offer = &run_of(it)->offer;
        if (offer->ranks != ret->ranks)
            return false;
        ret->save_s = MAX(ret->save_s, offer->save_s);
        ret->restart_s = MAX(ret->restart_s, offer->restart_s);
    }
    foreach_process(p, &job->tenant)
    {
        if (p->has_context && !is_run(job, p->pid))
            return false;
    }
    return ret->ranks > 0;
}

void job_runs_ask(void *job, int64_t deadline_us)
{
    list_foreach(it, &((struct gpu_job *)job)->runs)
    {
        struct job_run *run = run_of(it);
        if (run->state != RUN_WORKING)
            continue;
        run->was_asked |= deadline_us != 0;
        run->ops->ask(run->arg, deadline_us);
    }
}

static bool is_departing(const struct gate_process *p)
{
    return p->is_replaced || is_exiting(p);
}

void job_runs_finish_leaving(struct gpu_job *job)
{
    if (!job->is_leaving || find_process(&job->tenant, is_departing))
        return;
    list_foreach(it, &job->runs)
    {
        if (run_of(it)->state == RUN_LEAVING)
            return;
    }
    job_release(job);
    job->is_leaving = false;
}

void job_runs_review(struct gpu_job *job)
{
    struct job_offer offer;
    if (job->is_leaving)
        return;
    list_foreach(it, &job->runs)
    {
        struct job_run *run = run_of(it);
        if (run->state == RUN_REPLACED && !job_cores_are_awaited(job)) {
            run->state = RUN_WORKING;
            run->ops->proceed(run->arg);
        }
    }
    if (combine_offers(job, &offer))
        suspender_offer(&job->suspender, offer.save_s, offer.restart_s);
    else
        suspender_withdraw(&job->suspender);
    suspender_review(&job->suspender);
}

void job_runs_detach(struct gpu_job *job)
{
    list_foreach(it, &job->runs)
    {
        run_of(it)->job = NULL;
        list_remove(it);
    }
}

/* ---- a run's reports ---- */

void job_run_offer(struct job_run *run, struct job_offer offer)
{
    if (!run->job || run->state != RUN_WORKING)
        return;
    run->offer = offer;
    job_wake(run->job);
}

void job_run_decline(struct job_run *run)
{
    if (!run->job || run->job->suspender.state != SUSPENDER_ASKED)
        return;
    suspender_decline(&run->job->suspender);
    job_runs_ask(run->job, 0);
}

void job_run_leave(struct job_run *run)
{
    if (!run->job || !run->was_asked)
        return;
    list_foreach(it, &run->job->runs)
    {
        struct job_run *rank = run_of(it);
        if (!rank->was_asked)
            continue;
        rank->state = RUN_LEAVING;
        rank->was_asked = false;
        rank->offer = (struct job_offer){0};
    }
    run->job->is_leaving = true;
    suspender_commit(&run->job->suspender);
}

void job_run_replaced(struct job_run *run)
{
    if (!run->job || run->state != RUN_LEAVING)
        return;
    run->state = RUN_REPLACED;
    foreach_process(p, &run->job->tenant)
    {
        p->is_replaced |= p->pid == run->pid;
    }
    gpu_tenant_wake(&run->job->tenant);
    job_wake(run->job);
}

struct job_run *job_run_open(struct gpu_host *host, const char *job_name, pid_t pid,
                             const struct job_run_ops *ops, void *arg)
{
    struct gpu_job *job = job_find(host, job_name);
    if (!job)
        return NULL;
    struct job_run *run = xcalloc(1, sizeof *run);
    *run = (struct job_run){.job = job, .pid = pid, .ops = ops, .arg = arg};
    list_append(&job->runs, &run->link);
    job_wake(job);
    return run;
}

void job_run_close(struct job_run *run)
{
    if (run && run->job) {
        list_remove(&run->link);
        job_run_decline(run);
        if (list_empty(&run->job->runs))
            suspender_reset(&run->job->suspender); /* the job's next step is another run */
        job_wake(run->job);
    }
    free(run);
}
