/* The versions of a notebook, read from the data folder: works with and without a daemon. */
#ifndef REITOS_CLI_VERSIONS_H
#define REITOS_CLI_VERSIONS_H

#include "base/formats/json.h"
#include "cli/core/cli.h"

int versions_is_notebook(const char *name); /* by its name */

int versions_log(struct cli *c, struct err *e) WARN_UNUSED;

/* Asks a question of history/stateask.h about the notebook or kernel called `of`. `question` is
 * taken, *ret is a new reference. `erases`: it changes the store, which a running daemon has to do.
 */
int versions_ask(const struct cli *c, const char *of, json_t *question, int erases, json_t **ret,
                 struct err *e) WARN_UNUSED;
/* Makes the history whose ID begins with `id` that of a notebook. *ret: {lineage, path}, a new
 * reference. */
int versions_attach(const struct cli *c, const char *id, const char *notebook, json_t **ret,
                    struct err *e) WARN_UNUSED;

#endif
