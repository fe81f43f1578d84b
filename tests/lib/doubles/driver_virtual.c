/* TEST DOUBLE of libcuda.so.1: virtual memory management, and memory shared between processes.
 *
 * Handles take the device memory, but the contents belong to a mapping, and end with it. A copy to
 * or from addresses that are not mapped with access invalidates the context, as on a GPU. Imported
 * memory has contents of its own.
 */
#include "driver.h"

#define GRANULARITY (2 << 20)

struct handle {
    size_t size; /* 0 if it was imported */
    CUdevice device;
    int references; /* the handle itself, and each mapping */
};

static struct mapping {
    struct mapping *next;
    CUdeviceptr address;
    struct handle *handle;
    size_t size;
    bool is_accessible;
} * mappings;

struct exported {
    int pid;
    size_t size;
};

static CUmemGenericAllocationHandle new_handle(size_t size, CUdevice device)
{
    struct handle *h = malloc(sizeof *h);
    *h = (struct handle){size, device, 1};
    return (uintptr_t)h;
}

static void drop_reference(struct handle *h)
{
    if (--h->references)
        return;
    driver.process->used[driver.gpu_of[h->device]] -= h->size;
    free(h);
}

CUresult cuMemGetAllocationGranularity(size_t *ret, const CUmemAllocationProp *properties,
                                       CUmemAllocationGranularity_flags option)
{
    ENTER_QUERY();
    *ret = GRANULARITY;
    return CUDA_SUCCESS;
}

CUresult cuMemAddressReserve(CUdeviceptr *ret, size_t size, size_t alignment, CUdeviceptr hint,
                             unsigned long long flags)
{
    ENTER_QUERY();
    return memory_reserve_range(ret, size);
}

CUresult cuMemAddressFree(CUdeviceptr p, size_t size)
{
    ENTER_QUERY();
    return memory_free(p);
}

CUresult cuMemCreate(CUmemGenericAllocationHandle *ret, size_t size,
                     const CUmemAllocationProp *properties, unsigned long long flags)
{
    CUdevice d = properties->location.id;
    ENTER_DEVICE(d);
    REQUIRE(size && size % GRANULARITY == 0, CUDA_ERROR_INVALID_VALUE);
    REQUIRE(!(properties->requestedHandleTypes & CU_MEM_HANDLE_TYPE_FABRIC),
            CUDA_ERROR_NOT_SUPPORTED);
    if (properties->location.type != CU_MEM_LOCATION_TYPE_DEVICE)
        size = 0;
    TRY(lock_running());
    bool fits = machine_reserve(driver.process, driver.gpu_of[d], size);
    if (fits)
        *ret = new_handle(size, d);
    pthread_mutex_unlock(&driver.mutex);
    return fits ? CUDA_SUCCESS : CUDA_ERROR_OUT_OF_MEMORY;
}

CUresult cuMemRelease(CUmemGenericAllocationHandle handle)
{
    ENTER_QUERY();
    TRY(lock_running());
    drop_reference((struct handle *)handle);
    pthread_mutex_unlock(&driver.mutex);
    return CUDA_SUCCESS;
}

CUresult cuMemMap(CUdeviceptr p, size_t size, size_t offset, CUmemGenericAllocationHandle handle,
                  unsigned long long flags)
{
    ENTER_QUERY();
    TRY(lock_running());
    struct mapping *m = malloc(sizeof *m);
    *m = (struct mapping){mappings, p, (struct handle *)handle, size, false};
    m->handle->references++;
    mappings = m;
    pthread_mutex_unlock(&driver.mutex);
    return CUDA_SUCCESS;
}

CUresult cuMemUnmap(CUdeviceptr p, size_t size)
{
    ENTER_QUERY();
    TRY(lock_running());
    for (struct mapping **link = &mappings, *m; (m = *link);) {
        if (m->address - p >= size) {
            link = &m->next;
            continue;
        }
        *link = m->next;
        memory_discard(m->address, m->size);
        drop_reference(m->handle);
        free(m);
    }
    pthread_mutex_unlock(&driver.mutex);
    return CUDA_SUCCESS;
}

CUresult cuMemSetAccess(CUdeviceptr p, size_t size, const CUmemAccessDesc *access, size_t count)
{
    ENTER_QUERY();
    REQUIRE(count, CUDA_ERROR_INVALID_VALUE);
    TRY(lock_running());
    for (struct mapping *m = mappings; m; m = m->next)
        m->is_accessible |= m->address - p < size;
    pthread_mutex_unlock(&driver.mutex);
    return CUDA_SUCCESS;
}

static const struct mapping *find_mapping(CUdeviceptr p)
{
    const struct mapping *m = mappings;
    while (m && p - m->address >= m->size)
        m = m->next;
    return m;
}

void virtual_find_mapping(CUdeviceptr p, CUdeviceptr *address, size_t *size)
{
    const struct mapping *m = find_mapping(p);
    if (!m)
        return;
    *address = m->address;
    *size = m->size;
}

bool virtual_is_accessible(CUdeviceptr p, size_t size)
{
    for (CUdeviceptr end = p + size; p < end;) {
        const struct mapping *m = find_mapping(p);
        if (!m || !m->is_accessible)
            return false;
        p = m->address + m->size;
    }
    return true;
}

/* ---- sharing ---- */

CUresult cuMemExportToShareableHandle(void *ret, CUmemGenericAllocationHandle handle,
                                      CUmemAllocationHandleType type, unsigned long long flags)
{
    ENTER_QUERY();
    REQUIRE(type == CU_MEM_HANDLE_TYPE_POSIX_FILE_DESCRIPTOR, CUDA_ERROR_NOT_SUPPORTED);
    *(int *)ret = open("/dev/null", O_RDONLY | O_CLOEXEC);
    driver.shares_memory = true;
    return CUDA_SUCCESS;
}

CUresult cuMemImportFromShareableHandle(CUmemGenericAllocationHandle *ret, void *shared,
                                        CUmemAllocationHandleType type)
{
    ENTER_QUERY();
    *ret = new_handle(0, 0);
    driver.shares_memory = true;
    return CUDA_SUCCESS;
}

CUresult cuMulticastCreate(CUmemGenericAllocationHandle *ret, const CUmulticastObjectProp *unused)
{
    return cuMemImportFromShareableHandle(ret, NULL, CU_MEM_HANDLE_TYPE_NONE);
}

CUresult cuIpcGetMemHandle(CUipcMemHandle *ret, CUdeviceptr p)
{
    struct exported exported = {getpid()};
    ENTER_CONTEXT();
    TRY(cuMemGetAddressRange_v2(&p, &exported.size, p));
    TRY(lock_running());
    bool is_virtual = find_mapping(p) != NULL;
    pthread_mutex_unlock(&driver.mutex);
    REQUIRE(!is_virtual, CUDA_ERROR_INVALID_VALUE);
    memset(ret, 0, sizeof *ret);
    memcpy(ret, &exported, sizeof exported);
    driver.shares_memory = true;
    return CUDA_SUCCESS;
}

CUresult cuIpcOpenMemHandle_v2(CUdeviceptr *ret, CUipcMemHandle handle, unsigned flags)
{
    struct exported exported;
    memcpy(&exported, &handle, sizeof exported);
    ENTER_CONTEXT();
    TRY(memory_allocate_uncounted(ret, exported.size));
    driver.shares_memory = true;
    driver.exporter = exported.pid;
    return CUDA_SUCCESS;
}

CUresult cuIpcCloseMemHandle(CUdeviceptr p)
{
    ENTER_CONTEXT();
    return memory_free(p);
}
