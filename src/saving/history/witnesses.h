/* The witnesses of savepoints in the metadata store, from where a mirror takes them to other
 * machines (docs/internals/formats.md, "Witnesses"). Their text is opaque here.
 *
 *   witness/<lineage>/<log>  {text}; <log> is the name of the savepoint's undo log
 *   lineage/<lineage>        `witnessed`: {log: the savepoint's name in `autosaves`}
 *
 * A witness is written only while `witnessed` has its log. The transaction that takes the name from
 * a savepoint also deletes its witness. Whatever else removes a savepoint, such as a deletion, an
 * eviction or an earlier release, leaves the witness to witnesses_collect().
 *
 * Loop thread only.
 */
#ifndef REITOS_HISTORY_WITNESSES_H
#define REITOS_HISTORY_WITNESSES_H

#include "history/lineage.h"

#define WITNESS_TEXT_MAX 32768 /* as in python/reitos/state/daemon/witness_store.py */

bool witness_is_valid_name(const char *log);
char *witness_key(const char *lineage, const char *log); /* heap */

/* Applies a save to `lineage`, the record, whose `autosaves` already reflect it. `save` is the
 * kernel's message, and may be NULL. Returns the logs whose witnesses go, as a new array. */
json_t *witnesses_apply_save(json_t *lineage, const json_t *save);
/* Whether `lineage`, the record, has a savepoint with this log. */
bool witness_is_wanted(const json_t *lineage, const char *log);

/* Starts to replace a witness. A failure is logged, because the run does not depend on it. */
void witness_put(struct lineages *ls, const char *lineage, const char *log, const char *text);

/* The callbacks of the following run once, and never inside the call. */

/* `text` is borrowed, and NULL if there is no such witness. */
typedef void (*witness_cb)(void *arg, const struct err *e, const char *text);
void witness_get(struct lineages *ls, const char *lineage, const char *log, witness_cb cb,
                 void *arg);
/* Deletes the witnesses whose savepoints are gone, and all those of the lineage `erased`, which may
 * be NULL. */
typedef void (*witnesses_done_cb)(void *arg, const struct err *e);
void witnesses_collect(struct lineages *ls, const char *erased, witnesses_done_cb done, void *arg);

#endif
