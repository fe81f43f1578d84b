/* The lease of cores that `reitos run --need` requests for a job. It lasts until the requesting
 * process has exited, and restricts that process and its descendants to the cores. GPUs are added
 * at their first use. If a later request is denied, the job runs on without a lease of cores.
 * Loop thread only. */
#ifndef REITOS_GPU_JOB_CORES_H
#define REITOS_GPU_JOB_CORES_H

#include "gpu/gpu_host.h"

/* Returns 1 once the job has the lease, and otherwise 0: then repeat the call. *ret_wait says why
 * it waits, or is NULL; the caller frees it. */
int job_cores_request(struct gpu_host *host, const char *name, pid_t holder,
                      const struct sched_need *need, char **ret_wait, struct err *e) WARN_UNUSED;

#endif
