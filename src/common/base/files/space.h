/* The space of a volume, and the part of it that saved state may take (--space-budget).
 * All sizes are bytes. Any thread; only space_measure() does I/O.
 */
#ifndef REITOS_BASE_SPACE_H
#define REITOS_BASE_SPACE_H

#include <stdint.h>

#define SPACE_AUTO (-1)
#define SPACE_UNLIMITED ((uint64_t)1 << 60) /* small enough to add to */

struct space {
    uint64_t capacity; /* of the volume, or the user's quota on it; 0: unknown */
    uint64_t free;
    uint64_t used;   /* by saved state */
    uint64_t caches; /* base/files/cache_space.h */
    uint64_t undo;   /* undo logs; likewise */
};

struct allowance {
    uint64_t budget;  /* pruning returns to this */
    uint64_t ceiling; /* writes stop here; a new state must fit beside the one that it replaces */
    uint64_t small;   /* a write of up to this size may exceed the ceiling */
    uint64_t margin;  /* writes also stop at this much free space, since other files grow too */
    /* With the shares of caches and undo logs, which must displace no latest state. */
    uint64_t whole_budget;
    /* For all caches together. What they use of it is not in `budget`, but it stays in `ceiling`.
     */
    uint64_t cache_budget, cache_ceiling;
    /* For all undo logs together. What they use of it is not in `budget`, but it stays in
     * `ceiling`: a log must not keep out the savepoint that would replace it. */
    uint64_t undo_budget;
};

struct space space_measure(const char *folder, uint64_t used);
/* Converts a validated option: bytes, 0 for no budget, or SPACE_AUTO. */
int64_t space_setting(const char *option);
struct allowance space_allowance(const struct space *s, int64_t setting);

static inline uint64_t space_min(uint64_t a, uint64_t b)
{
    return a < b ? a : b;
}

static inline uint64_t space_max(uint64_t a, uint64_t b)
{
    return a > b ? a : b;
}

static inline uint64_t space_left(uint64_t total, uint64_t taken)
{
    return total - space_min(total, taken);
}

#endif
