/* Provides a shim for a `reitos exec` job of a user who runs no daemon. Blocking. */
#ifndef REITOS_CLI_EXEC_SHIM_H
#define REITOS_CLI_EXEC_SHIM_H

#include "cli/core/cli.h"

/* Starts the shim if necessary. A detached process stays connected to it, which keeps it running
 * until the calling process, or the program that it executes, has exited. */
int exec_shim_retain(const struct cli *c, struct err *e) WARN_UNUSED;

#endif
