/* A process's memory pools that do not hold ordinary device memory. Makes no driver call.
 *
 * The caller serializes access. A zeroed set is empty. A pool that is not in it is a device's. */
#ifndef REITOS_GATE_POOLS_H
#define REITOS_GATE_POOLS_H

#include <stdbool.h>

struct pool {
    struct pool *next;
    const void *handle;
    bool is_managed; /* otherwise it is pinned host memory */
    bool has_memory; /* a pool also keeps what has been freed, until it is trimmed */
    bool is_current; /* it has been made a device's pool, so any allocation may come from it */
};

struct pools {
    struct pool *first;
    bool is_incomplete; /* the host had no memory to record a pool */
};

/* Records a pool that the driver has returned. The types are those of cuda.h. */
void pools_note(struct pools *pools, const void *handle, int allocation_type, int location_type);
struct pool *pools_find(const struct pools *pools, const void *handle); /* or NULL */
void pools_remove(struct pools *pools, const void *handle);
bool pools_may_hold_managed(const struct pools *pools);

#endif
