/* Checks that a migration's target has the files of a cell that has stepped aside.
 *
 * The kernel lists the paths (python/reitos/kernel/used_paths.py). Each node takes their
 * signatures: the size and modification time of a file, and only the presence of a folder. So it
 * does not matter whether a file is shared, replicated or copied by hand. Loop thread only. */
#ifndef REITOS_CLUSTER_CELL_FILES_H
#define REITOS_CLUSTER_CELL_FILES_H

#include <uv.h>

#include "base/formats/json.h"

/* `signatures` is borrowed. It has a text for each path, which is empty if that is neither a file
 * nor a folder. It is NULL if the disks did not answer in time. */
typedef void cell_files_fn(void *arg, json_t *signatures);

/* Examines `paths`, a borrowed array, on the thread pool. Calls `done` once, later. */
void cell_files_examine(uv_loop_t *loop, const json_t *paths, cell_files_fn *done, void *arg);
/* Returns the first of the source's paths that the target lacks or has in another state, or NULL.
 */
const char *cell_files_find_difference(const json_t *paths, const json_t *at_source,
                                       const json_t *at_target);

#endif
