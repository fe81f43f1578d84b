/* Finds the history that a name means if no file or kernel has it: a script's, that of a deleted
 * notebook or, in a cluster, one that is given by its ID. The rules are those of `reitos runs`
 * (runs/names.c). Blocking; one thread. */
#ifndef REITOS_CLI_LISTED_HISTORY_H
#define REITOS_CLI_LISTED_HISTORY_H

#include <stdbool.h>

#include "cli/core/cli.h"

/* Sets *ret to the details of the run called `name`, whose `lineage` is the history. New reference.
 * With `is_exact`, only an ID or the path of a notebook whose file is gone is accepted.
 *
 * On entry, `e` says why the name has no history of its own. That error stays if no run is listed
 * either. If a run is listed but not accepted, the error also gives its ID. */
int listed_history_find(const struct cli *c, const char *name, bool is_exact, json_t **ret,
                        struct err *e) WARN_UNUSED;

/* Says on standard error which notebook's history `run` is. Prints nothing for a script. */
void listed_history_announce(const json_t *run);

#endif
