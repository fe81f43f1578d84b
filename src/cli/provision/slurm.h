/* Nodes as Slurm jobs, for the actions of `reitos cluster`. Blocking: a call may take minutes while
 * the controller is busy. `dir` is the absolute cluster folder, which identifies its jobs. Errors
 * carry Slurm's own message. */
#ifndef REITOS_CLI_SLURM_H
#define REITOS_CLI_SLURM_H

#include <stdbool.h>

#include "cli/core/cli.h"

#define ON_DEMAND_HEARTBEAT_MS "10000" /* login hosts stall, and a false failover loses a cell */

/* Checks the options of `reitos cluster up`, and writes the batch script of a node to `path`.
 * `options` are further sbatch options, which the user's override; NULL-terminated. */
int slurm_write_script(const struct cli *c, const char *dir, const char *const *options,
                       const char *path, struct err *e) WARN_UNUSED;
/* Whether one of the user's sbatch options starts with `prefix`. */
bool slurm_has_option(const struct cli *c, const char *prefix);
/* Asks all jobs of the cluster to migrate their kernels and end. A second call does not let
 * running cells finish. ERR_TIMEOUT if some remain after `deadline_s`. */
int slurm_stop_jobs(const char *dir, int64_t deadline_s, struct err *e) WARN_UNUSED;
/* In a job: ERR_INVALID if its limit is so short that a replacement would be replaced at once. */
int slurm_check_renewal(int64_t notice_s, struct err *e) WARN_UNUSED;

#endif
