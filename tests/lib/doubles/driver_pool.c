/* TEST DOUBLE of libcuda.so.1: memory pools of each type. They keep no freed memory. */
#include "driver.h"

struct CUmemPoolHandle_st {
    enum { POOL_DEVICE, POOL_HOST, POOL_MANAGED } memory;
};

static struct CUmemPoolHandle_st default_pools[] = {{POOL_DEVICE}, {POOL_HOST}, {POOL_MANAGED}};

CUresult cuMemGetDefaultMemPool(CUmemoryPool *ret, CUmemLocation *location,
                                CUmemAllocationType type)
{
    ENTER_QUERY();
    REQUIRE(ret && location, CUDA_ERROR_INVALID_VALUE);
    if (type == CU_MEM_ALLOCATION_TYPE_MANAGED) {
        *ret = &default_pools[POOL_MANAGED];
        return CUDA_SUCCESS;
    }
    REQUIRE(type == CU_MEM_ALLOCATION_TYPE_PINNED, CUDA_ERROR_INVALID_VALUE);
    REQUIRE(location->type != CU_MEM_LOCATION_TYPE_NONE, CUDA_ERROR_INVALID_VALUE);
    *ret = &default_pools[location->type == CU_MEM_LOCATION_TYPE_DEVICE ? POOL_DEVICE : POOL_HOST];
    return CUDA_SUCCESS;
}

CUresult cuMemGetMemPool(CUmemoryPool *ret, CUmemLocation *location, CUmemAllocationType type)
{
    return cuMemGetDefaultMemPool(ret, location, type);
}

CUresult cuDeviceGetDefaultMemPool(CUmemoryPool *ret, CUdevice d)
{
    ENTER_DEVICE(d);
    *ret = &default_pools[POOL_DEVICE];
    return CUDA_SUCCESS;
}

CUresult cuDeviceGetMemPool(CUmemoryPool *ret, CUdevice d)
{
    return cuDeviceGetDefaultMemPool(ret, d);
}

/* The handle lasts as long as the process. */
CUresult cuMemPoolCreate(CUmemoryPool *ret, const CUmemPoolProps *properties)
{
    REQUIRE(ret && properties, CUDA_ERROR_INVALID_VALUE);
    CUmemoryPool model;
    CUmemLocation location = properties->location;
    TRY(cuMemGetDefaultMemPool(&model, &location, properties->allocType));
    *ret = malloc(sizeof **ret);
    **ret = *model;
    return CUDA_SUCCESS;
}

CUresult cuMemAllocFromPoolAsync(CUdeviceptr *ret, size_t size, CUmemoryPool pool, CUstream stream)
{
    REQUIRE(pool, CUDA_ERROR_INVALID_VALUE);
    if (pool->memory == POOL_MANAGED)
        return cuMemAllocManaged(ret, size, CU_MEM_ATTACH_GLOBAL);
    if (pool->memory == POOL_HOST)
        return cuMemHostAlloc((void **)ret, size, 0);
    return cuMemAlloc_v2(ret, size);
}
