#include "gate/pools.h"

#include <stdlib.h>

/* From cuda.h. */
#define ALLOCATION_TYPE_MANAGED 2
#define LOCATION_TYPE_HOST 2
#define LOCATION_TYPE_HOST_NUMA_CURRENT 4

struct pool *pools_find(const struct pools *pools, const void *handle)
{
    struct pool *pool = pools->first;
    while (pool && pool->handle != handle)
        pool = pool->next;
    return pool;
}

void pools_note(struct pools *pools, const void *handle, int allocation_type, int location_type)
{
    bool is_managed = allocation_type == ALLOCATION_TYPE_MANAGED;
    bool is_on_host =
        location_type >= LOCATION_TYPE_HOST && location_type <= LOCATION_TYPE_HOST_NUMA_CURRENT;
    if (!is_managed && !is_on_host)
        return;
    if (pools_find(pools, handle))
        return;
    struct pool *pool = malloc(sizeof *pool);
    if (!pool) {
        pools->is_incomplete = true;
        return;
    }
    *pool = (struct pool){.next = pools->first, .handle = handle, .is_managed = is_managed};
    pools->first = pool;
}

void pools_remove(struct pools *pools, const void *handle)
{
    for (struct pool **link = &pools->first; *link; link = &(*link)->next) {
        struct pool *pool = *link;
        if (pool->handle == handle) {
            *link = pool->next;
            free(pool);
            return;
        }
    }
}

bool pools_may_hold_managed(const struct pools *pools)
{
    for (const struct pool *pool = pools->first; pool; pool = pool->next)
        if (pool->is_managed && (pool->has_memory || pool->is_current))
            return true;
    return pools->is_incomplete;
}
