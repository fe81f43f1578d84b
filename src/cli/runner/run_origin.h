/* The part of `reitos run` in a run's status (docs/internals/formats.md). It tells the run's
 * processes which command has started them, and records how a batch notebook has ended.
 * Blocking; one thread. */
#ifndef REITOS_CLI_RUN_ORIGIN_H
#define REITOS_CLI_RUN_ORIGIN_H

#include "cli/core/cli.h"

#define RUN_ORIGIN_VARIABLE "REITOS_RUN_ORIGIN"
#define RUN_SUPERVISOR_VARIABLE "REITOS_SUPERVISOR" /* see script/supervision/supervisor.py */
#define RUN_EXIT_NOT_MIRRORED 3                     /* a finished run's files have stayed behind */
#define RUN_EXIT_PAUSED 75                          /* EX_TEMPFAIL */

/* Returns the launcher that has started this `reitos run` as one of several tasks, or NULL. */
const char *run_origin_find_launcher(void);

/* Returns the variable's value, which differs for each call. `form` is "script", "command" or
 * "notebook". `attempt` is the folder of a command's attempt, or NULL. Heap. */
char *run_origin_describe(const struct cli *c, const char *form, const char *attempt);
/* Sets the variable in this process. Only before threads start. */
void run_origin_export(const struct cli *c, const char *form, const char *attempt);

/* Sets the state that `kernel` has published to that of this exit code. It does nothing if the
 * kernel has published none. After a failure, the run counts as killed. */
void run_origin_record_end(const char *data, const char *lineage, const char *kernel, int code);

#endif
