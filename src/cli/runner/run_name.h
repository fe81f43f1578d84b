/* Where an unfinished script or command keeps its run file, which is the run's identity. */
#ifndef REITOS_CLI_RUN_NAME_H
#define REITOS_CLI_RUN_NAME_H

#include "cli/core/cli.h"

/* Checks --name, if it is given, and creates the folder of named runs. */
int run_name_prepare(const struct cli *c, struct err *e) WARN_UNUSED;

/* Returns "STEM.SUFFIX", or "STEM.7.SUFFIX" in task 7 of a job array. With --name, STEM is that
 * name in a folder that does not depend on the working directory. Call run_name_prepare() first.
 * Heap. */
char *run_name_path(const struct cli *c, const char *stem, const char *suffix);

#endif
