/* All histories of a data folder: their sizes, and the deletion of one.
 *
 * Loop thread only. Callbacks run once, never inside the call, and borrow `answer`. Wait for
 * histories_idle() before meta_close() and store_close().
 */
#ifndef REITOS_HISTORY_HISTORIES_H
#define REITOS_HISTORY_HISTORIES_H

#include "history/retention.h"

/* Answers [{lineage, path, status, versions, tags, last_saved, bytes, in_use}], largest first.
 * `bytes` counts shared chunks for each history; it is null if a chunk cannot be read. */
void histories_list(const struct retention_conf *c, retention_cb cb, void *arg);
/* Deletes all versions of a lineage and of its children (history/child_runs.h), tags included, and
 * collects garbage. Answers {lineage, versions, freed, remains}; `remains` is null, or why the
 * space was not freed yet. ERR_NOT_FOUND; ERR_CONFLICT while a kernel uses one of the lineages. */
void histories_delete(const struct retention_conf *c, const char *lineage, retention_cb cb,
                      void *arg);
bool histories_idle(void);

#endif
