/* Removes the undo logs of notebooks that have no savepoint left.
 *
 * Kernels write <data>/undo/LINEAGE (python/reitos/autosave/files/written_files.py). A log can hold
 * hard links to the user's files, so its entries are only unlinked, and no symbolic link is
 * followed.
 *
 * For each candidate folder, the lineage's versions are read again. If none is an autosave and no
 * kernel has arrived meanwhile, the folder is renamed at once, on the loop, so that a kernel that
 * starts later cannot write into it. The thread pool then removes it. A failure is logged and
 * leaves the folder to the next run, which also finishes an interrupted removal.
 *
 * Loop thread only; one run at a time.
 */
#ifndef REITOS_HISTORY_UNDO_LOGS_H
#define REITOS_HISTORY_UNDO_LOGS_H

#include <uv.h>

#include "history/lineage.h"

/* `closed`: an object whose keys are lineages that have no kernel. Other folders stay, including
 * those that the metadata store does not know. `done` runs once, never inside the call. */
void undo_logs_collect(uv_loop_t *loop, struct lineages *ls, const char *data, const json_t *closed,
                       void (*done)(void *arg), void *arg);

/* Removes the witnesses that lie beside a lineage's undo logs (docs/internals/formats.md). It
 * blocks, and any thread may call it. A lineage without logs is no error. */
int undo_logs_erase_witnesses(const char *data, const char *lineage, struct err *e) WARN_UNUSED;

#endif
