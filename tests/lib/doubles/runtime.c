/* TEST DOUBLE of libcudart.so.13, to be preloaded. Like NVIDIA's runtime it reaches the driver by
 * dlopen, dlsym and cuGetProcAddress. generate.py writes the functions that only forward a call. */
#include "runtime.h"

#include <dlfcn.h>
#include <pthread.h>

#include "export_table.h"
#include "host_kernel.h"
#include "machine.h"

__thread cudaError_t last_error;
static __typeof__(cuGetProcAddress) *get_proc_address;
static int init_result;
static const struct export_table *private_table;

void *runtime_find_entry(const char *name)
{
    void *function = NULL;
    get_proc_address(name, &function, CUDA_VERSION, CU_GET_PROC_ADDRESS_DEFAULT, NULL);
    return function;
}

static void load_driver(void)
{
    void *library = dlopen("libcuda.so.1", RTLD_NOW);
    get_proc_address = library ? dlsym(library, "cuGetProcAddress_v2") : NULL;
    if (get_proc_address)
        get_proc_address = runtime_find_entry("cuGetProcAddress");
    init_result = get_proc_address ? (int)CU(cuInit)(0) : cudaErrorInsufficientDriver;
    if (!init_result)
        init_result =
            CU(cuGetExportTable)((const void **)&private_table, &(CUuuid){EXPORT_TABLE_ID});
}

int runtime_init(void)
{
    static pthread_once_t once = PTHREAD_ONCE_INIT;
    pthread_once(&once, load_driver);
    return init_result;
}

/* The runtime retains each primary context once for the whole process. */
static int bind_primary_context(int device)
{
    static pthread_mutex_t mutex = PTHREAD_MUTEX_INITIALIZER;
    static CUcontext primary[GPUS_MAX];
    if (device < 0 || device >= GPUS_MAX)
        return cudaErrorInvalidDevice;
    pthread_mutex_lock(&mutex);
    CUresult result =
        primary[device] ? CUDA_SUCCESS : CU(cuDevicePrimaryCtxRetain)(&primary[device], device);
    pthread_mutex_unlock(&mutex);
    return result ? result : CU(cuCtxSetCurrent)(primary[device]);
}

int runtime_ensure_context(void)
{
    CUcontext context;
    TRY(runtime_init());
    TRY(private_table->before_call());
    TRY(CU(cuCtxGetCurrent)(&context));
    return context ? 0 : bind_primary_context(0);
}

/* Creates the context, as it has since CUDA 12. */
cudaError_t cudaSetDevice(int device)
{
    ENTER_QUERY();
    TRY(bind_primary_context(device));
    return cudaSuccess;
}

cudaError_t cudaGetDevice(int *device)
{
    CUcontext context;
    ENTER_QUERY();
    TRY(CU(cuCtxGetCurrent)(&context));
    *device = 0;
    if (context) {
        static __typeof__(cuCtxGetDevice_v2) *get_device;
        get_device = get_device ? get_device : runtime_find_entry("cuCtxGetDevice");
        TRY(get_device(device, context));
    }
    return cudaSuccess;
}

cudaError_t cudaDeviceSynchronize(void)
{
    ENTER_CONTEXT();
    __typeof__(cuCtxSynchronize_v2) *synchronize = runtime_find_entry("cuCtxSynchronize");
    TRY(synchronize(NULL));
    return cudaSuccess;
}

cudaError_t cudaGetLastError(void)
{
    cudaError_t error = last_error;
    last_error = cudaSuccess;
    return error;
}

const char *cudaGetErrorString(cudaError_t error)
{
    switch (error) {
    case cudaSuccess:
        return "no error";
    case cudaErrorMemoryAllocation:
        return "out of memory";
    case cudaErrorDevicesUnavailable:
        return "CUDA-capable device(s) is/are busy or unavailable";
    case cudaErrorNoDevice:
        return "no CUDA-capable device is detected";
    case cudaErrorInvalidDevice:
        return "invalid device ordinal";
    case cudaErrorAssert:
        return "device-side assert triggered";
    case cudaErrorNotSupported:
        return "operation not supported by the CUDA test double";
    default:
        return cudaGetErrorName(error);
    }
}

cudaError_t cudaGetDriverEntryPointByVersion(const char *name, void **ret, unsigned version,
                                             unsigned long long flags,
                                             enum cudaDriverEntryPointQueryResult *status)
{
    ENTER_QUERY();
    TRY(get_proc_address(name, ret, version, flags, (void *)status));
    return cudaSuccess;
}

cudaError_t cudaGetDeviceProperties(struct cudaDeviceProp *p, int device)
{
    ENTER_QUERY();
    memset(p, 0, sizeof *p);
    TRY(CU(cuDeviceGetName)(p->name, sizeof p->name, device));
    TRY(CU(cuDeviceGetUuid)(&p->uuid, device));
    TRY(CU(cuDeviceTotalMem)(&p->totalGlobalMem, device));
#define READ(field, name)                                                          \
    do {                                                                           \
        int value;                                                                 \
        TRY(CU(cuDeviceGetAttribute)(&value, CU_DEVICE_ATTRIBUTE_##name, device)); \
        p->field = value;                                                          \
    } while (0)
    READ(major, COMPUTE_CAPABILITY_MAJOR);
    READ(multiProcessorCount, MULTIPROCESSOR_COUNT);
    READ(warpSize, WARP_SIZE);
    READ(maxThreadsPerBlock, MAX_THREADS_PER_BLOCK);
    READ(maxThreadsPerMultiProcessor, MAX_THREADS_PER_MULTIPROCESSOR);
    READ(maxBlocksPerMultiProcessor, MAX_BLOCKS_PER_MULTIPROCESSOR);
    READ(regsPerMultiprocessor, MAX_REGISTERS_PER_MULTIPROCESSOR);
    READ(sharedMemPerBlock, MAX_SHARED_MEMORY_PER_BLOCK);
    READ(sharedMemPerBlockOptin, MAX_SHARED_MEMORY_PER_BLOCK_OPTIN);
    READ(sharedMemPerMultiprocessor, MAX_SHARED_MEMORY_PER_MULTIPROCESSOR);
    READ(unifiedAddressing, UNIFIED_ADDRESSING);
    READ(pciBusID, PCI_BUS_ID);
    for (int i = 0; i < 3; i++) {
        READ(maxThreadsDim[i], MAX_BLOCK_DIM_X + i);
        READ(maxGridSize[i], MAX_GRID_DIM_X + i);
    }
#undef READ
    return cudaSuccess;
}

cudaError_t cudaPointerGetAttributes(struct cudaPointerAttributes *a, const void *p)
{
    ENTER_QUERY();
    memset(a, 0, sizeof *a);
    CUresult result =
        CU(cuPointerGetAttribute)(&a->type, CU_POINTER_ATTRIBUTE_MEMORY_TYPE, (CUdeviceptr)p);
    if (result == CUDA_ERROR_INVALID_VALUE)
        return cudaSuccess; /* unregistered host memory */
    TRY(result);
    TRY(CU(cuPointerGetAttribute)(&a->device, CU_POINTER_ATTRIBUTE_DEVICE_ORDINAL, (CUdeviceptr)p));
    a->devicePointer = (void *)p;
    a->hostPointer = a->type == cudaMemoryTypeHost ? (void *)p : NULL;
    return cudaSuccess;
}

cudaError_t cudaLaunchKernel(const void *f, dim3 grid, dim3 block, void **args, size_t shared,
                             cudaStream_t stream)
{
    ENTER_CONTEXT();
    /* A test that expects values must not get those that an empty launch leaves in memory. */
    if (f != HOST_KERNEL && getenv(OPERATORS_ENV))
        TRY(cudaErrorNotSupported);
    TRY(CU(cuLaunchKernel)((CUfunction)f, grid.x, grid.y, grid.z, block.x, block.y, block.z, shared,
                           stream, args, NULL));
    return cudaSuccess;
}

/* ---- hooks for code compiled by nvcc (crt/host_runtime.h and crt/device_functions.h) ---- */

static __thread struct launch {
    dim3 grid, block;
    size_t shared;
    void *stream;
} launch;

void **__cudaRegisterFatBinary(void *image)
{
    static void *handle;
    return &handle;
}

void __cudaRegisterFatBinaryEnd(void)
{
}

void __cudaUnregisterFatBinary(void)
{
}

void __cudaRegisterFunction(void)
{
}

void __cudaRegisterVar(void)
{
}

cudaError_t __cudaGetKernel(const void **kernel, const void *f)
{
    *kernel = f;
    return cudaSuccess;
}

unsigned __cudaPushCallConfiguration(dim3 grid, dim3 block, size_t shared, void *stream)
{
    launch = (struct launch){grid, block, shared, stream};
    return 0;
}

cudaError_t __cudaPopCallConfiguration(dim3 *grid, dim3 *block, size_t *shared, void **stream)
{
    *grid = launch.grid;
    *block = launch.block;
    *shared = launch.shared;
    *stream = launch.stream;
    return cudaSuccess;
}

cudaError_t __cudaLaunchKernel(const void *kernel, dim3 grid, dim3 block, void **args,
                               size_t shared, cudaStream_t stream)
{
    return cudaLaunchKernel(kernel, grid, block, args, shared, stream);
}
