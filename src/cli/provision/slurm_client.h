/* Runs sbatch, squeue and scancel. Blocking: a call may take minutes while the controller is busy.
 * `dir` is the absolute cluster folder, which identifies its jobs. Errors carry Slurm's message. */
#ifndef REITOS_CLI_SLURM_CLIENT_H
#define REITOS_CLI_SLURM_CLIENT_H

#include "cli/provision/provider.h"

/* Together they start the line of options in a script of ours. */
#define SLURM_DIRECTIVE "\n#SBATCH "
#define SLURM_FIRST_OPTION "--job-name=reitos"

/* Records in `dir` which Slurm cluster has accepted the job, for slurm_list_jobs(). */
int slurm_submit(const char *dir, const char *script, struct job_id *ret,
                 struct err *e) WARN_UNUSED;
int slurm_time_limit(const char *job, char **ret, struct err *e) WARN_UNUSED; /* heap */
/* With the site's defaults applied. ERR_NOT_FOUND if Slurm does not allocate memory. */
int slurm_job_memory(const struct job_id *job, int64_t *ret_mib, struct err *e) WARN_UNUSED;
/* {state, start, reason}, as a new reference; NULL if Slurm has forgotten the job. */
int slurm_job_state(const struct job_id *job, json_t **ret, struct err *e) WARN_UNUSED;
/* {job: {job, state, cluster}} for the jobs that have not ended. New reference. */
int slurm_list_jobs(const char *dir, json_t **ret, struct err *e) WARN_UNUSED;
int slurm_cancel(const char *job, const char *cluster, struct err *e) WARN_UNUSED;
/* Signals only the script of a job from slurm_list_jobs(), so that its kernels can migrate. */
int slurm_end_job(const json_t *listed, struct err *e) WARN_UNUSED;

#endif
