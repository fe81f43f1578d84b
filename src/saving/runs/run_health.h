/* What has gone wrong in a run: its stall, and its attempts (docs/internals/formats.md).
 * Any thread; calls read /proc. Results are new references. */
#ifndef REITOS_RUNS_RUN_HEALTH_H
#define REITOS_RUNS_RUN_HEALTH_H

#include "runs/run_groups.h"

/* Returns {seconds, lagging, stacks}, or null unless the run is stalled. */
json_t *run_health_stall(const struct run *run);
/* Returns why its loss counts as diverged, or NULL. Borrowed. */
const char *run_health_divergence(const struct run *run);
/* Sets `attempts`, `attempts_omitted` and `useful_share` in a run's details. */
void run_health_add_attempts(json_t *details, const struct run *run);

#endif
