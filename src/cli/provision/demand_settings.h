/* The options of `reitos cluster up --on-demand` that its kernels apply (python/reitos/demand).
 * They are in the cluster folder, where jobs can read them whatever environment Slurm exports.
 * Both functions change the environment, so call them before threads and the daemon start. */
#ifndef REITOS_CLI_DEMAND_SETTINGS_H
#define REITOS_CLI_DEMAND_SETTINGS_H

#include "cli/core/cli.h"

/* `dir` is absolute. ERR_INVALID for a wrong option. */
int demand_settings_for_server(const struct cli *c, const char *dir, struct err *e) WARN_UNUSED;
void demand_settings_for_job(const char *dir);

#endif
