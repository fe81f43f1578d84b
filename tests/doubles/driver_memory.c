/* TEST DOUBLE of libcuda.so.1: allocations and copies.
 *
 * An allocation maps three equal ranges: its device addresses, which fault if the host reads them;
 * its contents; and its checkpoint image. Pinned and managed memory expose the contents directly.
 */
#include "driver.h"

#include <sys/mman.h>

#define PAGE 4096

enum kind { DEVICE, PINNED, MANAGED };

static struct allocation {
    struct allocation *next;
    CUdeviceptr address;
    char *contents;
    size_t size;
    CUcontext context;
    enum kind kind;
} * allocations;

static CUresult allocate(void *ret, size_t size, enum kind kind)
{
    REQUIRE(size, CUDA_ERROR_INVALID_VALUE);
    REQUIRE(size < 1ULL << 40, CUDA_ERROR_OUT_OF_MEMORY);
    size = (size + getpagesize() - 1) / getpagesize() * getpagesize();
    TRY(lock_running());
    char *map = mmap(NULL, 3 * size, PROT_NONE, MAP_PRIVATE | MAP_ANONYMOUS | MAP_NORESERVE, -1, 0);
    bool ok = map != MAP_FAILED && mprotect(map + size, 2 * size, PROT_READ | PROT_WRITE) == 0 &&
              (kind != DEVICE ||
               machine_reserve(driver.process, driver.gpu_of[current_context->device], size));
    if (ok) {
        struct allocation *a = malloc(sizeof *a);
        *a = (struct allocation){allocations,     (CUdeviceptr)(kind == DEVICE ? map : map + size),
                                 map + size,      size,
                                 current_context, kind};
        allocations = a;
        memcpy(ret, &a->address, sizeof a->address);
    } else if (map != MAP_FAILED) {
        munmap(map, 3 * size);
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
    *link = a->next;
    if (a->kind == DEVICE)
        driver.process->used[driver.gpu_of[a->context->device]] -= a->size;
    munmap(a->contents - a->size, 3 * a->size);
    free(a);
}

static CUresult free_address(CUdeviceptr p)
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
        if ((*link)->context == context)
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

/* Skips zero pages, so that a test can fill a GPU without using as much host memory. */
static void move_pages(char *to, char *from, size_t size)
{
    static const char zeros[PAGE];
    for (size_t i = 0; i < size; i += PAGE)
        if (memcmp(from + i, zeros, PAGE) != 0)
            memcpy(to + i, from + i, PAGE);
    madvise(from, size, MADV_DONTNEED);
}

void memory_copy_all(bool to_host)
{
    int64_t start = now_ns();
    for (struct allocation *a = allocations; a; a = a->next) {
        if (a->kind != DEVICE)
            continue;
        char *image = a->contents + a->size;
        move_pages(to_host ? image : a->contents, to_host ? a->contents : image, a->size);
        if (!to_host && driver.machine->corrupt_restore)
            a->contents[a->size / 2] ^= 1;
    }
    driver.machine->copy_ns += now_ns() - start;
}

/* Where the bytes at `p` are; NULL if the range overruns its allocation. */
static char *resolve_range(CUdeviceptr p, size_t size)
{
    struct allocation *a = *find_allocation(p);
    if (!a)
        return (char *)p;
    return size <= a->size - (p - a->address) ? a->contents + (p - a->address) : NULL;
}

static CUresult copy_bytes(CUdeviceptr to, CUdeviceptr from, size_t size)
{
    TRY(lock_running());
    char *target = resolve_range(to, size), *source = resolve_range(from, size);
    bool to_device = target != (char *)to, from_device = source != (char *)from;
    if (target && source) {
        memmove(target, source, size);
        driver.machine->bytes_to_host += from_device && !to_device ? size : 0;
        driver.machine->bytes_to_device += to_device && !from_device ? size : 0;
    }
    pthread_mutex_unlock(&driver.mutex);
    return (target && source) || !size ? CUDA_SUCCESS : CUDA_ERROR_INVALID_VALUE;
}

#define DEFINE_COPY(name, async_name, to_type, from_type)                         \
    CUresult name(to_type to, from_type from, size_t size)                        \
    {                                                                             \
        ENTER_CONTEXT();                                                          \
        TRY(wait_for_work());                                                     \
        return copy_bytes((CUdeviceptr)to, (CUdeviceptr)from, size);              \
    }                                                                             \
    CUresult async_name(to_type to, from_type from, size_t size, CUstream stream) \
    {                                                                             \
        ENTER_CONTEXT();                                                          \
        return copy_bytes((CUdeviceptr)to, (CUdeviceptr)from, size);              \
    }

DEFINE_COPY(cuMemcpy, cuMemcpyAsync, CUdeviceptr, CUdeviceptr);
DEFINE_COPY(cuMemcpyHtoD_v2, cuMemcpyHtoDAsync_v2, CUdeviceptr, const void *);
DEFINE_COPY(cuMemcpyDtoH_v2, cuMemcpyDtoHAsync_v2, void *, CUdeviceptr);
DEFINE_COPY(cuMemcpyDtoD_v2, cuMemcpyDtoDAsync_v2, CUdeviceptr, CUdeviceptr);

CUresult cuMemsetD8_v2(CUdeviceptr p, unsigned char value, size_t size)
{
    ENTER_CONTEXT();
    TRY(lock_running());
    char *target = *find_allocation(p) ? resolve_range(p, size) : NULL;
    if (target)
        memset(target, value, size);
    pthread_mutex_unlock(&driver.mutex);
    return target || !size ? CUDA_SUCCESS : CUDA_ERROR_INVALID_VALUE;
}

CUresult cuMemsetD8Async(CUdeviceptr p, unsigned char value, size_t size, CUstream stream)
{
    return cuMemsetD8_v2(p, value, size);
}

CUresult cuPointerGetAttribute(void *ret, CUpointer_attribute attribute, CUdeviceptr p)
{
    ENTER_QUERY();
    CUresult result = CUDA_SUCCESS;
    pthread_mutex_lock(&driver.mutex);
    struct allocation *a = *find_allocation(p);
    if (a && attribute == CU_POINTER_ATTRIBUTE_MEMORY_TYPE)
        *(int *)ret = a->kind == PINNED ? CU_MEMORYTYPE_HOST : CU_MEMORYTYPE_DEVICE;
    else if (a && attribute == CU_POINTER_ATTRIBUTE_DEVICE_ORDINAL)
        *(int *)ret = a->context->device;
    else
        result = CUDA_ERROR_INVALID_VALUE;
    pthread_mutex_unlock(&driver.mutex);
    return result;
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

CUresult cuMemFree_v2(CUdeviceptr p)
{
    ENTER_CONTEXT();
    return free_address(p);
}

CUresult cuMemFreeAsync(CUdeviceptr p, CUstream stream)
{
    return cuMemFree_v2(p);
}

CUresult cuMemFreeHost(void *p)
{
    ENTER_CONTEXT();
    return free_address((CUdeviceptr)p);
}

CUresult cuMemGetInfo_v2(size_t *available, size_t *total)
{
    ENTER_CONTEXT();
    *total = driver.machine->memory;
    *available = *total - machine_used(driver.gpu_of[current_context->device]);
    return CUDA_SUCCESS;
}
