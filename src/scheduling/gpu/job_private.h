/* What the files of a job (gpu_job.h) share. Private to this folder; loop thread only. */
#ifndef REITOS_GPU_JOB_PRIVATE_H
#define REITOS_GPU_JOB_PRIVATE_H

#include "gpu/suspender.h"
#include "gpu/tenant_private.h"

#define JOB_NAME_SIZE 64

struct job_cores {
    pid_t holder;   /* the process with which the lease ends; 0 if the job has requested no cores */
    uint64_t start; /* as in struct proc_stat */
    struct sched_need need;
    struct err denial; /* of the last request, if its code is set */
};

struct gpu_job {
    struct gpu_tenant tenant;
    struct loan loan;
    char name[JOB_NAME_SIZE];
    char *user;
    char *shown;          /* the last status line of the current wait */
    int64_t contended_us; /* monotonic; of a background job, others have waited since; or 0 */
    bool must_exit;       /* a background job could not be checkpointed for them */
    struct loop_timer *review_timer;
    struct job_cores cores;
    struct list runs;
    struct suspender suspender;
    bool is_leaving; /* its runs are replacing their processes */
};

/* gpu_job.c */
struct gpu_job *job_find(struct gpu_host *host, const char *name); /* or as gpu_job_new() */
void job_wake(struct gpu_job *job); /* schedules a review, which may free the job */
void job_release(struct gpu_job *job);

/* job_cores.c */
void job_cores_review(struct gpu_job *job);
void job_cores_notify(struct gpu_job *job, enum loan_event event);
bool job_cores_are_awaited(const struct gpu_job *job);

/* job_runs.c */
void job_runs_ask(void *job, int64_t deadline_us); /* a suspender_ask_fn */
void job_runs_finish_leaving(struct gpu_job *job);
void job_runs_review(struct gpu_job *job);
void job_runs_detach(struct gpu_job *job);

#endif
