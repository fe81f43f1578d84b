/* The runs of a job: a script with savepoints, or each of its ranks. They step aside together
 * (python/reitos/script/stepping).
 *
 * The normal path: each run makes an offer, and the job passes on the highest costs. When the
 * scheduler chooses the job, all runs are asked. They agree among themselves, report that they
 * leave, and replace their processes with execve(). Their connections survive that. Once all have
 * reported it, the lease ends. They are told to continue as soon as the job has its cores, if it
 * has requested any, and wait for GPUs in the gate.
 *
 * If one run declines, or the deadline passes, the request is withdrawn from all. A run that
 * disconnects is not waited for. Loop thread only; callbacks must not close the run. */
#ifndef REITOS_GPU_JOB_RUNS_H
#define REITOS_GPU_JOB_RUNS_H

#include "gpu/gpu_host.h"

struct job_run;

struct job_run_ops {
    void (*ask)(void *arg, int64_t deadline_us); /* as suspender_ask_fn */
    void (*proceed)(void *arg);                  /* answers job_run_replaced() */
};

struct job_offer {
    int64_t ranks; /* how many runs save together; 0 withdraws the offer */
    double save_s, restart_s;
};

/* NULL if `job_name` is not valid for gpu_job_new(). The run may outlive the host. */
struct job_run *job_run_open(struct gpu_host *host, const char *job_name, pid_t pid,
                             const struct job_run_ops *ops, void *arg);
void job_run_close(struct job_run *run); /* accepts NULL */

/* The run's reports. One that comes out of order is ignored. */
void job_run_offer(struct job_run *run, struct job_offer offer);
void job_run_decline(struct job_run *run);
void job_run_leave(struct job_run *run); /* the savepoints of all ranks are durable */
void job_run_replaced(struct job_run *run);

#endif
