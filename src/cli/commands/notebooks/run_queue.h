/* Puts the script or command of `reitos run` into the queue of its data folder or of the host's
 * broker, by setting this process's environment. It then waits at its first use of a GPU.
 *
 * Without a queue nothing changes. If the queue is broken, the run starts outside it, with a
 * notice. Inside a cell or another job, it shares their lease. Blocking; one thread. */
#ifndef REITOS_CLI_RUN_QUEUE_H
#define REITOS_CLI_RUN_QUEUE_H

#include "cli/core/cli.h"

/* `label` names the run in lists. With --need, this waits for the cores, and fails if the request
 * is invalid or exceeds the user's limits. */
int run_queue_join(const struct cli *c, const char *label, struct err *e) WARN_UNUSED;

#endif
