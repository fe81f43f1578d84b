#include "gate/regions.h"

#include <errno.h>
#include <pthread.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/param.h>

#include "gate/client.h"

#define STAGING_BYTES_MAX (2ULL << 30) /* of page-locked host copies */
#define POPULATE_WRITE 23              /* MADV_POPULATE_WRITE, since Linux 5.14 */

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static struct region *regions;
static uint64_t staging_bytes;

void regions_lock(void)
{
    pthread_mutex_lock(&lock);
}

void regions_publish(void)
{
    uint64_t offloadable = 0, offloaded = 0;
    foreach_region(r)
    {
        if (r->is_offloaded)
            offloaded += r->size;
        else if (region_is_offloadable(r))
            offloadable += r->size;
    }
    client_page->offloadable = offloadable;
    client_page->offloaded = offloaded;
    client_page->can_prefetch = true;
}

void regions_unlock(void)
{
    regions_publish();
    pthread_mutex_unlock(&lock);
}

/* Another thread may have held the lock, and the child has none of the parent's device memory. */
void regions_reset_after_fork(void)
{
    pthread_mutex_init(&lock, NULL);
    regions = NULL;
    staging_bytes = 0;
}

struct region *regions_first(void)
{
    return regions;
}

struct region *regions_find(uint64_t address)
{
    foreach_region(r)
    {
        if (r->address && address - r->address < r->size)
            return r;
    }
    return NULL;
}

struct region *regions_add(const struct region *contents)
{
    struct region *r = malloc(sizeof *r);
    if (!r)
        return NULL;
    *r = *contents;
    r->next = regions;
    regions = r;
    return r;
}

/* After a failure, the handle has been released. */
static int add_piece(const struct region *piece)
{
    int result = region_map(piece);
    if (!result && !regions_add(piece)) {
        driver_calls()->unmap(piece->address, piece->size);
        result = CUDA_ERROR_OUT_OF_MEMORY;
    }
    if (result)
        driver_calls()->release(piece->handle);
    return result;
}

int regions_add_block(struct region *first, int (*get_handle)(struct region *piece, void *arg),
                      void *arg)
{
    first->owns_addresses = true;
    int result = driver_calls()->reserve_addresses(&first->address, first->block_size, 0, 0, 0);
    if (result)
        return result;
    for (struct region piece = *first; !result && piece.offset < piece.block_size;) {
        piece.size = MIN(piece.size, piece.block_size - piece.offset);
        result = get_handle(&piece, arg);
        if (!result)
            result = add_piece(&piece);
        piece.address += piece.size;
        piece.offset += piece.size;
    }
    if (result)
        regions_free_block(first->address, first->block_size);
    return result;
}

int regions_free_block(uint64_t address, size_t size)
{
    const struct driver_calls *cu = driver_calls();
    for (struct region *r = regions, *next; r; r = next) {
        next = r->next;
        if (r->address - address >= size)
            continue;
        if (!r->is_offloaded) {
            int result = cu->unmap(r->address, r->size);
            if (result || (result = cu->release(r->handle)))
                return result;
        }
        regions_remove(r);
    }
    return cu->free_addresses(address, size);
}

void regions_remove(struct region *r)
{
    struct region **link = &regions;
    while (*link != r)
        link = &(*link)->next;
    *link = r->next;
    region_free_host_copy(r);
    free(r);
}

bool region_block_overlaps(const struct region *r, uint64_t address, uint64_t size)
{
    uint64_t block = r->address - r->offset;
    return r->address && (block - address < size || address - block < r->block_size);
}

void regions_pin(uint64_t address, uint64_t size)
{
    foreach_region(r)
    {
        r->is_pinned |= region_block_overlaps(r, address, size);
    }
}

bool region_is_offloadable(const struct region *r)
{
    if (!r->address || r->is_pinned || r->is_stale)
        return false;
    return r->readers >> r->properties.device & 1;
}

int region_grant_access(const struct region *r)
{
    struct memory_access access[GATE_DEVICES_MAX];
    size_t count = 0;
    for (uint64_t rest = r->readers; rest; rest &= rest - 1)
        access[count++] = (struct memory_access){CU_MEM_LOCATION_TYPE_DEVICE, __builtin_ctzll(rest),
                                                 CU_MEM_ACCESS_FLAGS_PROT_READWRITE};
    return driver_calls()->set_access(r->address, r->size, access, count);
}

int region_map(const struct region *r)
{
    int result = driver_calls()->map(r->address, r->size, 0, r->handle, 0);
    if (result)
        return result;
    result = region_grant_access(r);
    if (result)
        driver_calls()->unmap(r->address, r->size);
    return result;
}

/* The pages are touched now, so that a shortage shows while the GPU still has the contents. Locking
 * them makes copies faster, but takes longer than one copy, so such memory is kept for reuse. */
bool region_reserve_host_copy(struct region *r)
{
    if (r->host_copy)
        return true;
    void *copy = mmap(NULL, r->size, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
    if (copy == MAP_FAILED)
        return false;
    r->host_copy = copy;
    madvise(copy, r->size, MADV_DONTFORK); /* these two only save time and memory */
    madvise(copy, r->size, MADV_HUGEPAGE);
    if (madvise(copy, r->size, POPULATE_WRITE) < 0 && errno != EINVAL)
        return false;
    r->is_staged = staging_bytes + r->size <= STAGING_BYTES_MAX &&
                   driver_calls()->lock_host(copy, r->size, CU_MEMHOSTREGISTER_PORTABLE) == 0;
    if (r->is_staged)
        staging_bytes += r->size;
    return true;
}

void region_free_host_copy(struct region *r)
{
    if (r->is_staged) {
        driver_calls()->unlock_host(
            r->host_copy); /* fails if the context has taken the lock along */
        staging_bytes -= r->size;
    }
    if (r->host_copy)
        munmap(r->host_copy, r->size);
    r->host_copy = NULL;
    r->is_staged = false;
}
