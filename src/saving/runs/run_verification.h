/* Whether the steps that a continued run has repeated match their first execution
 * (docs/internals/formats.md). Any thread; may block on a job's folder. */
#ifndef REITOS_RUNS_RUN_VERIFICATION_H
#define REITOS_RUNS_RUN_VERIFICATION_H

#include "runs/run_groups.h"

/* Returns the worst result among the run's ranks, steps and children, as {state, code, text, steps,
 * stopped}. It is null if none of them has continued. New reference. */
json_t *run_verification_describe(const struct run *run);

#endif
