/* TEST DOUBLE of libcuda.so.1: allocations and copies.
 *
 * An allocation maps two equal ranges: its device addresses, which fault if the host reads them,
 * and its contents. Pinned and managed memory expose the contents directly. Contents take host
 * memory only where they have been written, and stay in place during a checkpoint.
 */
#include "driver.h"

#include <sys/mman.h>

enum kind { DEVICE, PINNED, MANAGED, RANGE, UNCOUNTED };

static struct allocation {
    struct allocation *next;
    CUdeviceptr address;
    char *contents;
    size_t size;
    CUcontext context;
    enum kind kind;
} * allocations;

static struct registration {
    struct registration *next;
    CUdeviceptr address;
    size_t size;
} * registrations;

/* The link to the first that overlaps the range. */
static struct registration **find_registration(CUdeviceptr p, size_t size)
{
    struct registration **link = &registrations;
    while (*link && (p >= (*link)->address + (*link)->size || (*link)->address >= p + size))
        link = &(*link)->next;
    return link;
}

static CUresult allocate(void *ret, size_t size, enum kind kind)
{
    REQUIRE(size, CUDA_ERROR_INVALID_VALUE);
    REQUIRE(size < 1ULL << 42, CUDA_ERROR_OUT_OF_MEMORY);
    size = (size + getpagesize() - 1) / getpagesize() * getpagesize();
    TRY(lock_running());
    char *map = mmap(NULL, 2 * size, PROT_NONE, MAP_PRIVATE | MAP_ANONYMOUS | MAP_NORESERVE, -1, 0);
    bool ok = map != MAP_FAILED && mprotect(map + size, size, PROT_READ | PROT_WRITE) == 0 &&
              (kind != DEVICE ||
               machine_reserve(driver.process, driver.gpu_of[current_context->device], size));
    if (ok) {
        struct allocation *a = malloc(sizeof *a);
        char *address = kind == PINNED || kind == MANAGED ? map + size : map;
        *a = (struct allocation){allocations, (CUdeviceptr)address, map + size,
                                 size,        current_context,      kind};
        allocations = a;
        memcpy(ret, &a->address, sizeof a->address);
    } else if (map != MAP_FAILED) {
        munmap(map, 2 * size);
    }
    pthread_mutex_unlock(&driver.mutex);
    return ok ? CUDA_SUCCESS : CUDA_ERROR_OUT_OF_MEMORY;
}

static struct allocation **find_allocation(CUdeviceptr p)
{
    struct allocation **link = &allocations;
    while (*link && p - (*link)->address >= (*link)->size)
        link = &(*link)->next;
    return link;
}

static void remove_allocation(struct allocation **link)
{
    struct allocation *a = *link;
    stream_complete_all();
    *link = a->next;
    if (a->kind == DEVICE)
        driver.process->used[driver.gpu_of[a->context->device]] -= a->size;
    munmap(a->contents - a->size, 2 * a->size);
    free(a);
}

CUresult memory_reserve_range(CUdeviceptr *ret, size_t size)
{
    return allocate(ret, size, RANGE);
}

CUresult memory_allocate_uncounted(CUdeviceptr *ret, size_t size)
{
    return allocate(ret, size, UNCOUNTED);
}

CUresult memory_free(CUdeviceptr p)
{
    TRY(lock_running());
    struct allocation **link = find_allocation(p);
    bool found = *link && (*link)->address == p;
    if (found)
        remove_allocation(link);
    pthread_mutex_unlock(&driver.mutex);
    return found || !p ? CUDA_SUCCESS : CUDA_ERROR_INVALID_VALUE;
}

void memory_free_context(CUcontext context)
{
    for (struct allocation **link = &allocations; *link;)
        if ((*link)->context == context && (*link)->kind != RANGE)
            remove_allocation(link);
        else
            link = &(*link)->next;
}

bool memory_has_managed(void)
{
    for (struct allocation *a = allocations; a; a = a->next)
        if (a->kind == MANAGED)
            return true;
    return false;
}

void memory_corrupt(void)
{
    for (struct allocation *a = allocations; a; a = a->next)
        if (a->kind == DEVICE || a->kind == RANGE)
            a->contents[a->size / 2] ^= 1;
}

/* Whole pages of zeros are dropped, so that clearing a GPU's memory takes no host memory. */
static void fill_bytes(char *target, unsigned char value, size_t size)
{
    size_t page = getpagesize(), head = -(uintptr_t)target % page;
    size_t body = value || size < head ? 0 : (size - head) / page * page;
    if (!body || madvise(target + head, body, MADV_DONTNEED) < 0) {
        memset(target, value, size);
        return;
    }
    memset(target, 0, head);
    memset(target + head + body, 0, size - head - body);
}

/* Where the bytes at `p` are; NULL if the range overruns its allocation. */
static char *resolve_range(CUdeviceptr p, size_t size)
{
    struct allocation *a = *find_allocation(p);
    if (!a)
        return (char *)p;
    return size <= a->size - (p - a->address) ? a->contents + (p - a->address) : NULL;
}

void *memory_contents(CUdeviceptr p, size_t size)
{
    return *find_allocation(p) ? resolve_range(p, size) : NULL;
}

void memory_discard(CUdeviceptr p, size_t size)
{
    char *contents = memory_contents(p, size);
    if (contents)
        fill_bytes(contents, 0, size);
}

static bool is_illegal(CUdeviceptr p, size_t size)
{
    const struct allocation *a = *find_allocation(p);
    return a && a->kind == RANGE && !virtual_is_accessible(p, size);
}

void *memory_mapped_contents(CUdeviceptr p, size_t size)
{
    return is_illegal(p, size) ? NULL : memory_contents(p, size);
}

/* Equal pages are skipped, so that memory which was never written takes no host memory, and the
 * real copying stays shorter than the modelled time. */
static void copy_over_link(char *target, const char *source, size_t size)
{
    int64_t end = now_ns() + driver.machine->link_ms_per_gib * (int64_t)size * 1000 / 1073742;
    for (size_t done = 0, page = getpagesize(); done < size; done += page) {
        size_t part = size - done < page ? size - done : page;
        if (memcmp(target + done, source + done, part))
            memcpy(target + done, source + done, part);
    }
    for (int64_t left; (left = end - now_ns()) > 0;)
        usleep(left < 100000000 ? left / 1000 + 1 : 100000);
}

void memory_transfer(const struct transfer *t)
{
    if (is_illegal(t->to, t->size) || is_illegal(t->from, t->size)) {
        driver.process->fatal_error = CUDA_ERROR_ILLEGAL_ADDRESS;
        return;
    }
    char *target = resolve_range(t->to, t->size), *source = resolve_range(t->from, t->size);
    if (!t->from) {
        fill_bytes(target, t->value, t->size);
        return;
    }
    bool to_device = target != (char *)t->to, from_device = source != (char *)t->from;
    size_t counted = driver.is_probe ? 0 : t->size;
    if (driver.machine->link_ms_per_gib && to_device != from_device)
        copy_over_link(target, source, t->size);
    else
        memmove(target, source, t->size);
    driver.machine->bytes_to_host += from_device && !to_device ? counted : 0;
    driver.machine->bytes_to_device += to_device && !from_device ? counted : 0;
}

static bool memory_needs_peer_copy(CUdeviceptr to, CUdeviceptr from)
{
    const struct allocation *a = *find_allocation(to), *b = *find_allocation(from);
    if (!a || !b || !a->context || !b->context || a->context->device == b->context->device)
        return false;
    return a->kind != PINNED && b->kind != PINNED && (a->kind == RANGE || b->kind == RANGE);
}

static CUresult submit_copy(CUdeviceptr to, CUdeviceptr from, size_t size, CUstream stream,
                            bool is_peer_copy)
{
    note_work();
    TRY(lock_running());
    struct allocation *target = *find_allocation(to), *source = *find_allocation(from);
    bool to_pinned = target && (target->kind == PINNED || target->kind == MANAGED);
    bool is_valid = resolve_range(to, size) && resolve_range(from, size);
    is_valid &= is_peer_copy || !memory_needs_peer_copy(to, from);
    const struct registration *r = *find_registration(to, size);
    if (r)
        is_valid &= to >= r->address && to + size <= r->address + r->size;
    if (is_valid)
        stream_submit(stream, &(struct transfer){to, from, size, 0, to_pinned, !target || !source});
    pthread_mutex_unlock(&driver.mutex);
    return is_valid || !size ? CUDA_SUCCESS : CUDA_ERROR_INVALID_VALUE;
}

/* Applies the knobs of synchronous copies. PyTorch's own are asynchronous. */
static CUresult inject_copy_fault(size_t size)
{
    usleep((useconds_t)(driver.machine->copy_ms_per_gib * (int64_t)(size >> 10) / 1049));
    if (driver.machine->copy_error && driver.machine->copies_before_error > 0) {
        driver.machine->copies_before_error--;
        return CUDA_SUCCESS;
    }
    CUresult result = (CUresult)driver.machine->copy_error;
    if (result && driver.machine->copy_fails_once)
        driver.machine->copy_error = 0;
    return result;
}

#define DEFINE_COPY(name, async_name, to_type, from_type)                            \
    CUresult name(to_type to, from_type from, size_t size)                           \
    {                                                                                \
        ENTER_CONTEXT();                                                             \
        TRY(inject_copy_fault(size));                                                \
        TRY(submit_copy((CUdeviceptr)to, (CUdeviceptr)from, size, NULL, false));     \
        return stream_wait(NULL);                                                    \
    }                                                                                \
    CUresult async_name(to_type to, from_type from, size_t size, CUstream stream)    \
    {                                                                                \
        ENTER_CONTEXT();                                                             \
        return submit_copy((CUdeviceptr)to, (CUdeviceptr)from, size, stream, false); \
    }

DEFINE_COPY(cuMemcpy, cuMemcpyAsync, CUdeviceptr, CUdeviceptr);
DEFINE_COPY(cuMemcpyHtoD_v2, cuMemcpyHtoDAsync_v2, CUdeviceptr, const void *);
DEFINE_COPY(cuMemcpyDtoH_v2, cuMemcpyDtoHAsync_v2, void *, CUdeviceptr);
DEFINE_COPY(cuMemcpyDtoD_v2, cuMemcpyDtoDAsync_v2, CUdeviceptr, CUdeviceptr);

CUresult cuMemcpyPeerAsync(CUdeviceptr to, CUcontext to_context, CUdeviceptr from,
                           CUcontext from_context, size_t size, CUstream stream)
{
    ENTER_CONTEXT();
    return submit_copy(to, from, size, stream, true);
}

CUresult cuMemsetD8Async(CUdeviceptr p, unsigned char value, size_t size, CUstream stream)
{
    ENTER_CONTEXT();
    note_work();
    TRY(lock_running());
    char *target = memory_contents(p, size);
    if (target)
        stream_submit(stream, &(struct transfer){.to = p, .size = size, .value = value});
    pthread_mutex_unlock(&driver.mutex);
    return target || !size ? CUDA_SUCCESS : CUDA_ERROR_INVALID_VALUE;
}

CUresult cuMemsetD8_v2(CUdeviceptr p, unsigned char value, size_t size)
{
    trace(__func__);
    return cuMemsetD8Async(p, value, size, NULL);
}

static CUresult get_attribute(void *ret, CUpointer_attribute attribute, CUdeviceptr p)
{
    CUresult result = CUDA_SUCCESS;
    pthread_mutex_lock(&driver.mutex);
    struct allocation *a = *find_allocation(p);
    if (a && attribute == CU_POINTER_ATTRIBUTE_MEMORY_TYPE)
        *(int *)ret = a->kind == PINNED ? CU_MEMORYTYPE_HOST : CU_MEMORYTYPE_DEVICE;
    else if (a && attribute == CU_POINTER_ATTRIBUTE_DEVICE_ORDINAL)
        *(int *)ret = a->context ? a->context->device : 0; /* a range may have no context */
    else if (a && attribute == CU_POINTER_ATTRIBUTE_IS_MANAGED)
        *(int *)ret = a->kind == MANAGED;
    else
        result = CUDA_ERROR_INVALID_VALUE;
    pthread_mutex_unlock(&driver.mutex);
    return result;
}

/* Leaves the results for ordinary host memory as they are, except for its type. */
CUresult cuPointerGetAttributes(unsigned count, CUpointer_attribute *attributes, void **ret,
                                CUdeviceptr p)
{
    ENTER_QUERY();
    for (unsigned i = 0; i < count; i++)
        if (get_attribute(ret[i], attributes[i], p) &&
            attributes[i] == CU_POINTER_ATTRIBUTE_MEMORY_TYPE)
            *(int *)ret[i] = 0;
    return CUDA_SUCCESS;
}

CUresult cuPointerGetAttribute(void *ret, CUpointer_attribute attribute, CUdeviceptr p)
{
    ENTER_QUERY();
    return get_attribute(ret, attribute, p);
}

CUresult cuPointerSetAttribute(const void *value, CUpointer_attribute attribute, CUdeviceptr p)
{
    ENTER_QUERY();
    REQUIRE(value && attribute == CU_POINTER_ATTRIBUTE_SYNC_MEMOPS, CUDA_ERROR_INVALID_VALUE);
    CUdeviceptr mapping = 0;
    size_t size;
    pthread_mutex_lock(&driver.mutex);
    bool is_known = *find_allocation(p) != NULL;
    virtual_find_mapping(p, &mapping, &size);
    pthread_mutex_unlock(&driver.mutex);
    REQUIRE(is_known, CUDA_ERROR_INVALID_VALUE);
    return mapping ? CUDA_ERROR_NOT_SUPPORTED : CUDA_SUCCESS;
}

CUresult cuMemGetAddressRange_v2(CUdeviceptr *base, size_t *size, CUdeviceptr p)
{
    ENTER_CONTEXT();
    pthread_mutex_lock(&driver.mutex);
    struct allocation *a = *find_allocation(p);
    CUdeviceptr start = a ? a->address : 0;
    size_t length = a ? a->size : 0;
    virtual_find_mapping(p, &start, &length);
    if (a && base)
        *base = start;
    if (a && size)
        *size = length;
    pthread_mutex_unlock(&driver.mutex);
    return a ? CUDA_SUCCESS : CUDA_ERROR_NOT_FOUND;
}

CUresult cuMemAlloc_v2(CUdeviceptr *ret, size_t size)
{
    ENTER_CONTEXT();
    return allocate(ret, size, DEVICE);
}

CUresult cuMemAllocAsync(CUdeviceptr *ret, size_t size, CUstream stream)
{
    return cuMemAlloc_v2(ret, size);
}

CUresult cuMemAllocPitch_v2(CUdeviceptr *ret, size_t *pitch, size_t width, size_t height,
                            unsigned element)
{
    *pitch = (width + 511) / 512 * 512;
    return cuMemAlloc_v2(ret, *pitch * height);
}

CUresult cuMemAllocManaged(CUdeviceptr *ret, size_t size, unsigned flags)
{
    ENTER_CONTEXT();
    return allocate(ret, size, MANAGED);
}

CUresult cuMemHostAlloc(void **ret, size_t size, unsigned flags)
{
    ENTER_CONTEXT();
    return allocate(ret, size, PINNED);
}

CUresult cuMemAllocHost_v2(void **ret, size_t size)
{
    return cuMemHostAlloc(ret, size, 0);
}

static bool has_lock_fault(const char *name)
{
    const char *fault = getenv("CUDA_DOUBLE_LOCK_FAULT");
    return fault && !strcmp(fault, name);
}

CUresult cuMemHostRegister_v2(void *p, size_t size, unsigned flags)
{
    ENTER_CONTEXT();
    REQUIRE(size && ((uintptr_t)p | size) % getpagesize() == 0, CUDA_ERROR_INVALID_VALUE);
    REQUIRE(!has_lock_fault("register"), CUDA_ERROR_OUT_OF_MEMORY);
    TRY(lock_running());
    struct registration **link = find_registration((CUdeviceptr)p, size);
    bool is_new = !*link;
    if (is_new) {
        *link = malloc(sizeof **link);
        **link = (struct registration){NULL, (CUdeviceptr)p, size};
    }
    pthread_mutex_unlock(&driver.mutex);
    return is_new ? CUDA_SUCCESS : CUDA_ERROR_HOST_MEMORY_ALREADY_REGISTERED;
}

CUresult cuMemHostUnregister(void *p)
{
    ENTER_CONTEXT();
    REQUIRE(!has_lock_fault("unregister"), CUDA_ERROR_UNKNOWN);
    TRY(lock_running());
    struct registration **link = find_registration((CUdeviceptr)p, 1), *r = *link;
    bool is_found = r && r->address == (CUdeviceptr)p;
    if (is_found) {
        *link = r->next;
        free(r);
    }
    pthread_mutex_unlock(&driver.mutex);
    return is_found ? CUDA_SUCCESS : CUDA_ERROR_HOST_MEMORY_NOT_REGISTERED;
}

CUresult cuMemFree_v2(CUdeviceptr p)
{
    ENTER_CONTEXT();
    return memory_free(p);
}

CUresult cuMemFreeAsync(CUdeviceptr p, CUstream stream)
{
    return cuMemFree_v2(p);
}

CUresult cuMemFreeHost(void *p)
{
    ENTER_CONTEXT();
    return memory_free((CUdeviceptr)p);
}

CUresult cuMemGetInfo_v2(size_t *available, size_t *total)
{
    ENTER_CONTEXT();
    *total = driver.machine->memory;
    *available = *total - machine_used(driver.gpu_of[current_context->device]);
    return CUDA_SUCCESS;
}
