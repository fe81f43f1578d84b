/* Sets notebooks back to their state in an earlier manifest, if a later one lacks packs.
 *
 * A merge falls back to a whole ancestor by itself. That is not enough if the later manifest has
 * pruned the last whole version, as each savepoint does with the one before it. No I/O except
 * through `is_whole`; any thread.
 */
#ifndef REITOS_MIRROR_ROLLBACK_H
#define REITOS_MIRROR_ROLLBACK_H

#include "mirror/merge.h"

/* Changes `records`, those of a manifest that covers `earlier` and is about to be merged into
 * `ours`. Returns how many notebooks it has set back. `c` must have `is_whole`. */
size_t rollback_notebooks(json_t *records, const json_t *earlier, const json_t *ours,
                          const struct merge_context *c);

#endif
