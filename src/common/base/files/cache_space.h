/* What the caches in DATA/repeat and the undo logs take of the space budget (base/files/space.h).
 *
 * Each run records the size of its cache in the file local/bytes, so nobody else has to walk it.
 * A cache without that file counts among the user's files. Any thread; calls block on the disk.
 */
#ifndef REITOS_BASE_CACHE_SPACE_H
#define REITOS_BASE_CACHE_SPACE_H

#include "base/files/space.h"

/* Bytes that one cache may have. */
struct cache_limits {
    uint64_t spare;   /* with older results; the rest is left for the last runs of all notebooks */
    uint64_t budget;  /* after pruning */
    uint64_t ceiling; /* during a run */
};

/* The bytes of all caches in a data folder or a mirror. */
uint64_t cache_space_used(const char *data);
/* The bytes that undo logs hold. Kernels record them in DATA/undo/LINEAGE/CELL/.bytes
 * (python/reitos/autosave/files/undo_space.py). */
uint64_t cache_space_undo_used(const char *data);
/* For the folder `cache` in DATA/repeat, which need not exist yet. */
struct cache_limits cache_space_limits(const char *data, const char *cache, int64_t setting);

#endif
