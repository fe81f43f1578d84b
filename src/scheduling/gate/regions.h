/* The process's regions: device memory whose addresses the process keeps while the memory itself
 * is offloaded (offload.h). backing.c records them as the program allocates. A large allocation is
 * a *block* of consecutive regions, its pieces, so that a part of it can be offloaded.
 *
 * Hold the lock, in any thread, for every other function here and for every use of a region.
 * Results are CUresult codes.
 */
#ifndef REITOS_GATE_REGIONS_H
#define REITOS_GATE_REGIONS_H

#include <stdbool.h>

#include "gate/driver_calls.h"

struct region {
    struct region *next;
    uint64_t address; /* 0 while its owner has not mapped it */
    size_t size;
    size_t offset, block_size; /* its place in its block, which may be only itself */
    struct memory_properties properties;
    void *context;       /* NULL: its device's primary one, which need not exist when it is made */
    uint64_t handle;     /* the driver's; it has no meaning while the region is offloaded */
    uint64_t readers;    /* the devices that may read and write it; a bit for each */
    bool owns_addresses; /* the gate has reserved them. Otherwise the program maps the handle. */
    bool is_pinned;      /* something outside the address space may refer to the memory */
    void *host_copy;     /* has the contents while the region is offloaded, unless it is blank */
    bool is_staged;      /* host_copy is page-locked, and is kept for the next time */
    unsigned unused_at;  /* the reitos_gate_stamp() at which it held no data; or 0 */
    bool is_blank;       /* it was unused when it was last chosen for offloading */
    bool is_moving;      /* in the step of offload.h that is in progress */
    bool is_offloaded;
    bool is_stale; /* the GPU lacks its contents: it is offloaded, or a reload has failed halfway */
};

#define foreach_region(r) for (struct region *r = regions_first(); r; r = r->next) /* NOLINT */

void regions_lock(void);
void regions_unlock(void);  /* also publishes */
void regions_publish(void); /* sets `offloadable` and `offloaded` in the shared page */
void regions_reset_after_fork(void);

struct region *regions_first(void);
struct region *regions_find(uint64_t address);             /* the one that contains it, or NULL */
struct region *regions_add(const struct region *contents); /* NULL if the host has no memory */
/* Reserves addresses for first->block_size bytes, sets first->address, and adds mapped pieces of at
 * most first->size. get_handle() sets the handle of each, and may release the lock meanwhile. After
 * a failure, nothing remains. */
int regions_add_block(struct region *first, int (*get_handle)(struct region *piece, void *arg),
                      void *arg);
int regions_free_block(uint64_t address, size_t size); /* its pieces and its addresses */
void regions_remove(struct region *r);                 /* frees the record and the host copy */

bool region_block_overlaps(const struct region *r, uint64_t address, uint64_t size);
void regions_pin(uint64_t address, uint64_t size); /* all pieces of the blocks in that range */

bool region_is_offloadable(const struct region *r);
/* Maps r->handle for r->readers. After a failure, nothing is mapped. */
int region_map(const struct region *r);
int region_grant_access(const struct region *r);
/* Gives it a host copy, unless it has one. Needs a current context. False: the host lacks memory.
 */
bool region_reserve_host_copy(struct region *r);
void region_free_host_copy(struct region *r);

#endif
