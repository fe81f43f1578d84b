/* The versions of a notebook, read from the data folder: works with and without a daemon. */
#ifndef REITOS_CLI_VERSIONS_H
#define REITOS_CLI_VERSIONS_H

#include "base/formats/json.h"
#include "cli/core/cli.h"

int versions_is_notebook(const char *name); /* by its name */

int versions_log(struct cli *c, struct err *e) WARN_UNUSED;

enum versions_flags {
    VERSIONS_WRITES_STORE =
        1,                   /* the question changes the store, which a running daemon has to do */
    VERSIONS_EXACT_NAME = 2, /* the command erases: see listed_history_find() */
    VERSIONS_QUIET = 4,      /* do not say which notebook the name has led to */
};

/* Asks a question of history/stateask.h about the history called `of`: that of a file, a kernel or
 * an ID, or else of a run (listed_history.h). `question` is taken, *ret is a new reference. */
int versions_ask(const struct cli *c, const char *of, json_t *question, int flags, json_t **ret,
                 struct err *e) WARN_UNUSED;
/* Makes the history whose ID begins with `id` that of a notebook. *ret: {lineage, path}, a new
 * reference. */
int versions_attach(const struct cli *c, const char *id, const char *notebook, json_t **ret,
                    struct err *e) WARN_UNUSED;

#endif
