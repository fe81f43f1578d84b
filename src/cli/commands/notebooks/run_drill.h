/* `reitos run --resume --drill`. It checks the command line, and hands over to the supervisor in
 * python/reitos/script/drill, which runs the same command without --drill and --json. One thread.
 */
#ifndef REITOS_CLI_RUN_DRILL_H
#define REITOS_CLI_RUN_DRILL_H

#include "cli/core/cli.h"

/* Replaces this process, so it returns only on failure: ERR_INVALID or ERR_UNAVAILABLE. */
int run_drill(const struct cli *c, struct err *e) WARN_UNUSED;

#endif
