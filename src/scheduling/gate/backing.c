#include "gate/backing.h"

#include <sys/param.h>

#include "gate/client.h"
#include "gate/offload.h"
#include "gate/own_cache.h"
#include "gate/region_sharing.h"
#include "gate/regions.h"

#define NOT_BACKED (-1)
#define PIECE_BYTES_MAX (64ULL << 20)
#define PIECES_PER_GPU 256 /* a GPU of less than 16 GiB gets smaller pieces */
#define CUDA_ERROR_NOT_SUPPORTED 801
#define POINTER_ATTRIBUTE_P2P_TOKENS 5
#define POINTER_ATTRIBUTE_SYNC_MEMOPS 6
#define POINTER_ATTRIBUTE_BUFFER_ID 7
#define POINTER_ATTRIBUTE_DEVICE_ORDINAL 9
#define CU_CTX_MAP_HOST 0x08 /* always in effect, and not among the flags that can be set */
#define CU_CTX_SYNC_MEMOPS 0x80

/* For each device, those that have enabled peer access to it. Changed under the regions' lock. */
static _Atomic uint64_t peers[GATE_DEVICES_MAX];
static atomic_bool has_blocks;

static uint64_t word(const struct driver_call *call, int index)
{
    return (uintptr_t)call->args[index];
}

static bool is_wanted(void)
{
    return client_page->backing && driver_calls() && own_cache_is_caller();
}

static bool has_attribute(int attribute, int device)
{
    int value;
    return driver_calls()->get_attribute(&value, attribute, device) == 0 && value;
}

static bool find_current_device(int *device)
{
    return driver_calls()->get_device(device) == 0 && (unsigned)*device < GATE_DEVICES_MAX;
}

/* ---- memory that the program allocates with its addresses ---- */

/* Like that of cuMemAlloc(), the memory must be fit for sharing and for a network card. */
static bool describe_block(struct region *r)
{
    int device;
    size_t granularity;
    if (driver_calls()->get_context(&r->context) || !r->context || !find_current_device(&device))
        return false;
    if (!has_attribute(CU_DEVICE_ATTRIBUTE_VIRTUAL_MEMORY_MANAGEMENT_SUPPORTED, device) ||
        !has_attribute(CU_DEVICE_ATTRIBUTE_HANDLE_TYPE_POSIX_FILE_DESCRIPTOR_SUPPORTED, device))
        return false;
    r->properties = (struct memory_properties){
        .type = CU_MEM_ALLOCATION_TYPE_PINNED,
        .handle_types = CU_MEM_HANDLE_TYPE_POSIX_FILE_DESCRIPTOR,
        .location_type = CU_MEM_LOCATION_TYPE_DEVICE,
        .device = device,
        .is_rdma_capable =
            has_attribute(CU_DEVICE_ATTRIBUTE_GPU_DIRECT_RDMA_WITH_CUDA_VMM_SUPPORTED, device)};
    if (driver_calls()->get_granularity(&granularity, &r->properties, 0) || !granularity)
        return false;
    uint64_t piece = client_page->obtainable / PIECES_PER_GPU;
    r->size = roundup(piece && piece < PIECE_BYTES_MAX ? piece : PIECE_BYTES_MAX, granularity);
    return r->block_size && r->block_size % granularity == 0;
}

static int create_piece(struct region *piece, void *unused)
{
    (void)unused;
    return driver_calls()->create(&piece->handle, piece->size, &piece->properties, 0);
}

static int create_block(struct region *r)
{
    has_blocks = true;
    regions_lock();
    r->readers = 1ULL << r->properties.device | peers[r->properties.device];
    int result = regions_add_block(r, create_piece, NULL);
    regions_unlock();
    return result && result != CUDA_ERROR_OUT_OF_MEMORY ? NOT_BACKED : result;
}

static int allocate(const struct driver_call *call)
{
    struct region block = {.block_size = word(call, 1)};
    bool is_backed = call->args[0] && is_wanted() && describe_block(&block) && offload_start();
    int result = is_backed ? create_block(&block) : NOT_BACKED;
    if (result == NOT_BACKED)
        return driver_call_run(call);
    if (!result)
        *(uint64_t *)call->args[0] = block.address;
    return result;
}

static int run_in_context(void *context, int (*run)(void))
{
    int result = driver_calls()->push_context(context);
    if (result)
        return result;
    result = run();
    driver_calls()->pop_context(&context);
    return result;
}

static struct region *find_block(uint64_t address)
{
    struct region *r = regions_find(address);
    return r && r->owns_addresses && r->address - r->offset == address ? r : NULL;
}

/* cuMemFree() waits for work that may still use the memory, whereas cuMemUnmap() does not. */
static int free_block(const struct driver_call *call)
{
    regions_lock();
    struct region *r = find_block(word(call, 0));
    void *context = r ? r->context : NULL;
    regions_unlock();
    if (!r)
        return driver_call_run(call);
    int result = run_in_context(context, driver_calls()->synchronize);
    regions_lock();
    r = find_block(word(call, 0));
    if (r && !result)
        result = regions_free_block(word(call, 0), r->block_size);
    regions_unlock();
    return result;
}

void backing_drop_context(const void *context)
{
    regions_lock();
    for (struct region *r = regions_first(), *next; r; r = next) {
        next = r->next;
        if (!context || r->context != context)
            continue;
        r->is_pinned = true; /* whatever remains cannot be copied without its context */
        if (r->owns_addresses && !r->offset) /* the block's other pieces precede it in the list */
            regions_free_block(r->address, r->block_size);
    }
    regions_unlock();
}

/* Peer access covers all memory of cuMemAlloc(), but each mapping has its own permissions. */
static int enable_peer_access(const struct driver_call *call)
{
    int result = driver_call_run(call), reader, owner;
    void *context = call->args[0];
    if (result || !driver_calls() || !find_current_device(&reader))
        return result;
    if (driver_calls()->push_context(context))
        return result;
    bool is_known = find_current_device(&owner);
    driver_calls()->pop_context(&context);
    if (!is_known)
        return result;
    regions_lock();
    peers[owner] |= 1ULL << reader;
    foreach_region(r)
    {
        if (result || !r->owns_addresses || r->properties.device != owner)
            continue;
        r->readers |= 1ULL << reader;
        result = region_grant_access(r);
    }
    regions_unlock();
    return result;
}

static int find_owner(uint64_t address)
{
    static _Atomic(void *) cache;
    static const char name[] = "cuPointerGetAttribute";
    int (*get)(int *, int, uint64_t) = hooks_wrap(name, 0, hooks_unhooked(&cache, name));
    int device;
    return get && get(&device, POINTER_ATTRIBUTE_DEVICE_ORDINAL, address) == 0 ? device : -1;
}

bool backing_needs_peer_copy(uint64_t to, uint64_t from, int *to_device, int *from_device)
{
    if (!has_blocks || reitos_gate_device_count() < 2)
        return false;
    *to_device = find_owner(to);
    *from_device = find_owner(from);
    if (*to_device == *from_device || (unsigned)(*to_device | *from_device) >= GATE_DEVICES_MAX)
        return false;
    return !(peers[*to_device] >> *from_device & 1);
}

/* ---- memory that the program maps itself; a region's alias is its own address ---- */

static struct region *find_alias(uint64_t handle)
{
    foreach_region(r)
    {
        if ((uintptr_t)r == handle)
            return r;
    }
    return NULL;
}

static int run_with_handle(const struct driver_call *call, int index, const struct region *r)
{
    struct driver_call translated = *call;
    if (r)
        translated.args[index] =
            (void *)(uintptr_t)r->handle; /* NOLINT(performance-no-int-to-ptr) */
    return driver_call_run(&translated);
}

static int create_handle(const struct driver_call *call)
{
    const struct memory_properties *properties = call->args[2];
    uint64_t *handle = call->args[0];
    int result = driver_call_run(call);
    if (result || properties->location_type != CU_MEM_LOCATION_TYPE_DEVICE || !is_wanted())
        return result;
    struct region segment = {.size = word(call, 1), .properties = *properties, .handle = *handle};
    segment.block_size = segment.size;
    if ((unsigned)properties->device >= GATE_DEVICES_MAX || !offload_start())
        return 0;
    regions_lock();
    struct region *r = regions_add(&segment);
    regions_unlock();
    if (r)
        *handle = (uintptr_t)r;
    return 0;
}

static int map_handle(const struct driver_call *call)
{
    regions_lock();
    struct region *r = find_alias(word(call, 3));
    int result = run_with_handle(call, 3, r);
    if (r && !result) {
        r->is_pinned |=
            r->address || word(call, 1) != r->size; /* only one whole mapping is known */
        r->address = word(call, 0);
    }
    regions_unlock();
    return result;
}

static void record_access(struct region *r, const struct memory_access *access)
{
    if (access->location_type == CU_MEM_LOCATION_TYPE_DEVICE &&
        access->flags == CU_MEM_ACCESS_FLAGS_PROT_READWRITE &&
        (unsigned)access->device < GATE_DEVICES_MAX)
        r->readers |= 1ULL << access->device;
    else
        r->is_pinned = true;
}

static int set_access(const struct driver_call *call)
{
    const struct memory_access *access = call->args[2];
    int result = driver_call_run(call);
    regions_lock();
    foreach_region(r)
    {
        if (result || !region_block_overlaps(r, word(call, 0), word(call, 1)))
            continue;
        for (size_t i = 0; i < word(call, 3); i++)
            record_access(r, &access[i]);
    }
    regions_unlock();
    return result;
}

static int unmap_range(const struct driver_call *call)
{
    regions_lock();
    int result = driver_call_run(call);
    foreach_region(r)
    {
        if (!result && region_block_overlaps(r, word(call, 0), word(call, 1)))
            r->address = r->readers = 0;
    }
    regions_unlock();
    return result;
}

static int release_handle(const struct driver_call *call)
{
    regions_lock();
    struct region *r = find_alias(word(call, 0));
    int result = run_with_handle(call, 0, r);
    if (r && !result)
        regions_remove(r);
    regions_unlock();
    return result;
}

static int export_handle(const struct driver_call *call)
{
    regions_lock();
    struct region *r = find_alias(word(call, 1));
    int result = run_with_handle(call, 1, r);
    if (r)
        r->is_pinned = true;
    regions_unlock();
    return result;
}

/* ---- calls with which libraries begin to register memory ---- */

static int run_pinned(const struct driver_call *call, uint64_t address, uint64_t size)
{
    if (client_is_copying())
        return driver_call_run(call); /* a save asks for ranges, and keeps nothing */
    regions_lock();
    regions_pin(address, size);
    regions_unlock();
    return driver_call_run(call);
}

/* No handle covers a block of several pieces. The driver's answer for cuMemAlloc() is the same. */
static int retain_handle(const struct driver_call *call)
{
    regions_lock();
    const struct region *r = regions_find(word(call, 1));
    bool is_piece = r && r->size != r->block_size;
    regions_unlock();
    return is_piece ? CUDA_ERROR_INVALID_VALUE : run_pinned(call, word(call, 1), 1);
}

static int pin_third_argument(const struct driver_call *call)
{
    return run_pinned(call, word(call, 2), 1);
}

/* The driver would report only one piece. */
static int get_range(const struct driver_call *call)
{
    int result = pin_third_argument(call);
    uint64_t *base = call->args[0], *size = call->args[1];
    regions_lock();
    const struct region *r = result ? NULL : regions_find(word(call, 2));
    if (r && base)
        *base = r->address - r->offset;
    if (r && size)
        *size = r->block_size;
    regions_unlock();
    return result;
}

static int export_range(const struct driver_call *call)
{
    return run_pinned(call, word(call, 1), word(call, 2));
}

/* Its second version has one more argument before the address and the size. */
static int bind_range(const struct driver_call *call)
{
    regions_lock();
    int index = regions_find(word(call, 3)) ? 3 : 2;
    regions_unlock();
    return run_pinned(call, word(call, index), word(call, index + 1));
}

static int get_pointer_attribute(const struct driver_call *call)
{
    int attribute = (int)word(call, 1);
    if (attribute == POINTER_ATTRIBUTE_P2P_TOKENS || attribute == POINTER_ATTRIBUTE_BUFFER_ID)
        return pin_third_argument(call);
    return driver_call_run(call);
}

static int synchronize_memory_operations(void)
{
    static _Atomic(void *) cache;
    int (*set_flags)(unsigned) = hooks_unhooked(&cache, "cuCtxSetFlags"); /* since CUDA 12.1 */
    unsigned flags;
    if (!set_flags || driver_calls()->get_flags(&flags))
        return CUDA_ERROR_NOT_SUPPORTED;
    return set_flags((flags & ~CU_CTX_MAP_HOST) | CU_CTX_SYNC_MEMOPS);
}

/* libfabric and UCX set this attribute before they register memory. The driver rejects it for
 * mapped memory, so the block's whole context gets it, for good. */
static int set_pointer_attribute(const struct driver_call *call)
{
    int result = pin_third_argument(call);
    regions_lock();
    const struct region *r = regions_find(word(call, 2));
    void *context = r ? r->context : NULL; /* NULL if the program has mapped it itself */
    regions_unlock();
    if (result == CUDA_ERROR_NOT_SUPPORTED && context &&
        (int)word(call, 1) == POINTER_ATTRIBUTE_SYNC_MEMOPS)
        return run_in_context(context, synchronize_memory_operations);
    return result;
}

backing_handler *backing_find_handler(const char *name, const struct call_rule *rule)
{
    static const struct {
        const char *name;
        backing_handler *handler;
    } handlers[] = {{"cuIpcGetMemHandle", region_sharing_export},
                    {"cuIpcOpenMemHandle", region_sharing_import},
                    {"cuIpcCloseMemHandle", free_block},
                    {"cuCtxEnablePeerAccess", enable_peer_access},
                    {"cuMemCreate", create_handle},
                    {"cuMemMap", map_handle},
                    {"cuMemSetAccess", set_access},
                    {"cuMemUnmap", unmap_range},
                    {"cuMemRelease", release_handle},
                    {"cuMemExportToShareableHandle", export_handle},
                    {"cuMemRetainAllocationHandle", retain_handle},
                    {"cuMemGetHandleForAddressRange", export_range},
                    {"cuMemGetAddressRange", get_range},
                    {"cuPointerSetAttribute", set_pointer_attribute},
                    {"cuPointerGetAttribute", get_pointer_attribute},
                    {"cuMulticastBindAddr", bind_range}};
    if (rule->effect == EFFECT_ALLOC)
        return allocate;
    if (rule->effect == EFFECT_FREE)
        return free_block;
    for (size_t i = 0; i < sizeof handlers / sizeof *handlers; i++)
        if (classify_matches(handlers[i].name, name))
            return handlers[i].handler;
    return NULL;
}
