/* Slurm behind provider.h. */
#include <stdio.h>
#include <string.h>

#include "base/alloc.h"
#include "base/log.h"
#include "cli/provision/slurm.h"
#include "cli/provision/slurm_client.h"

#define SCRIPT "%s/on-demand.sh"
#define CELL_GRACE_S 10 /* for cells that are running in jobs when the server stops */
#define JOBS_END_S 30

static int cancel_all(const struct provider *p, struct err *e)
{
    autojson json_t *jobs = NULL;
    const char *name;
    json_t *job;
    int rc = slurm_list_jobs(p->dir, &jobs, e);
    json_object_foreach(jobs, name, job)
    {
        struct err why = {0};
        log_info("cancelling a leftover job", "job", name, NULL);
        if (slurm_cancel(name, json_get_str(job, "cluster", ""), &why) < 0)
            log_warn("cannot cancel a job", "job", name, "reason", why.msg, NULL);
    }
    return rc;
}

static int start(struct provider *p, struct err *e)
{
    autofree char *script = xasprintf(SCRIPT, p->dir);
    int rc = slurm_write_script(p->cli, p->dir, (const char *[]){NULL}, script, e);
    if (rc < 0)
        return rc;
    return cancel_all(p, e);
}

/* Slurm rejects some pairs of options, so a kind that the user has given is left to them. */
static int submit_sized(const struct provider *p, struct job_size size, struct job_id *ret,
                        struct err *e)
{
    const struct cli *c = p->cli;
    autofree char *gres = xasprintf("--gres=gpu:%lld", (long long)size.gpus);
    autofree char *cpus = xasprintf("--cpus-per-task=%lld", (long long)size.cores);
    autofree char *memory = xasprintf("--mem=%lldM", (long long)size.memory_mib);
    const char *options[5] = {"--no-requeue"}, **next = options + 1;
    if (!slurm_has_option(c, "--gpus") && !slurm_has_option(c, "-G"))
        *next++ = gres;
    if (size.cores && !slurm_has_option(c, "--cpus-per-gpu"))
        *next++ = cpus;
    if (size.memory_mib && !slurm_has_option(c, "--mem"))
        *next = memory;
    autofree char *script = xasprintf(SCRIPT, p->dir);
    int rc = slurm_write_script(c, p->dir, options, script, e);
    if (rc < 0)
        return rc;
    return slurm_submit(p->dir, script, ret, e);
}

/* The default memory depends on the partition, the options and the site's plugins, so only a
 * submitted job shows it. Asking for `least_mib` in the first place could lower it. */
static int submit(const struct provider *p, struct job_size size, struct job_id *ret, struct err *e)
{
    int rc = submit_sized(p, size, ret, e);
    if (rc < 0 || !size.least_mib || size.memory_mib || slurm_has_option(p->cli, "--mem"))
        return rc;
    struct err why = {0};
    struct job_id first = *ret;
    int64_t default_mib = 0;
    rc = slurm_job_memory(&first, &default_mib, &why);
    if (rc == 0 && default_mib >= size.least_mib)
        return 0;
    size.memory_mib = size.least_mib;
    if (rc < 0 || submit_sized(p, size, ret, &why) < 0)
        log_warn("the job keeps the default memory", "job", first.name, "reason", why.msg, NULL);
    else if (slurm_cancel(first.name, first.scope, &why) < 0)
        log_warn("cannot cancel a job", "job", first.name, "reason", why.msg, NULL);
    return 0;
}

static enum job_phase phase_of(const char *state)
{
    static const struct {
        const char *state;
        enum job_phase phase;
    } phases[] = {
        {"PENDING", JOB_PENDING},       {"CONFIGURING", JOB_PENDING}, {"REQUEUED", JOB_PENDING},
        {"REQUEUE_HOLD", JOB_PENDING},  {"REQUEUE_FED", JOB_PENDING}, {"SUSPENDED", JOB_PENDING},
        {"RESV_DEL_HOLD", JOB_PENDING}, {"RUNNING", JOB_RUNNING},     {"COMPLETING", JOB_ENDING},
        {"CANCELLED", JOB_CANCELLED},
    };
    for (size_t i = 0; i < COUNTOF(phases); i++)
        if (strcmp(phases[i].state, state) == 0)
            return phases[i].phase;
    return JOB_ENDED;
}

static int poll_job(const struct provider *p, const struct job_id *job, struct job_status *ret,
                    struct err *e)
{
    (void)p;
    autojson json_t *found = NULL;
    int rc = slurm_job_state(job, &found, e);
    if (rc < 0)
        return rc;
    const char *state = json_get_str(found, "state", "ended");
    const char *reason = json_get_str(found, "reason", "None");
    const char *estimate = json_get_str(found, "start", "N/A");
    if (strcmp(estimate, "N/A") == 0)
        estimate = "unknown";
    ret->phase = phase_of(state);
    if (ret->phase == JOB_PENDING)
        snprintf(ret->detail, sizeof ret->detail, "reason: %s; estimated start: %s", reason,
                 estimate);
    else if (ret->phase == JOB_CANCELLED)
        snprintf(ret->detail, sizeof ret->detail, "state %s", state);
    else
        snprintf(ret->detail, sizeof ret->detail, "state %s, reason %s", state, reason);
    return 0;
}

static int cancel(const struct provider *p, const struct job_id *job, struct err *e)
{
    (void)p;
    return slurm_cancel(job->name, job->scope, e);
}

static int stop(const struct provider *p, struct err *e)
{
    int rc = slurm_stop_jobs(p->dir, CELL_GRACE_S, e);
    if (rc == ERR_TIMEOUT)
        rc = slurm_stop_jobs(p->dir, JOBS_END_S, e);
    if (rc == ERR_TIMEOUT)
        rc = cancel_all(p, e);
    return rc;
}

const struct provider_ops slurm_provider = {
    .noun = "Slurm job",
    .node_prefix = "slurm",
    .if_unsuitable = "check the options of `reitos cluster up`",
    .if_short_lived = "raise --time",
    .has_logs = true,
    .users_can_cancel = true,
    .start = start,
    .submit = submit,
    .poll = poll_job,
    .cancel = cancel,
    .stop = stop,
};
