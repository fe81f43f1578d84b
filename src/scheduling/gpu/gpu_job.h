/* The tenant of a job: a command of `reitos exec` or `reitos run`, or a terminal. It exists while
 * one of the job's processes has initialized CUDA, is connected as a run (job_runs.h) or holds
 * cores (job_cores.h), and frees itself afterwards. Loop thread only. */
#ifndef REITOS_GPU_GPU_JOB_H
#define REITOS_GPU_GPU_JOB_H

#include "gpu/gpu_tenant.h"

/* NULL unless `name` is GATE_JOB_PREFIX followed by a short printable ASCII label. */
struct gpu_tenant *gpu_job_new(struct gpu_host *host, const char *name);
void gpu_job_free(struct gpu_tenant *tenant);

/* Adopts and answers a process of `reitos run`, which chooses its own GPUs (gate/claims.h).
 * Returns false for a process of any other tenant. */
bool gpu_job_welcome_run(struct gpu_tenant *tenant, struct gate_process *p);
void gpu_job_read_claims(struct gate_process *p); /* after each message of any process */

#endif
