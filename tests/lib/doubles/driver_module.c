/* TEST DOUBLE of libcuda.so.1: modules and launches. A function is its module.
 *
 * No PTX is executed. Two modules are recognized by their text: one with a trap instruction, and
 * the digest kernel, whose C source runs here on the host instead. So does a host kernel.
 */
#include "driver.h"

#include "../../python/reitos_state/digest_kernel.h"
#include "host_kernel.h"

static char trap_module, digest_module, other_module;

static bool has_digest_fault(const char *name)
{
    const char *fault = getenv("CUDA_DOUBLE_DIGEST_FAULT");
    return fault && strcmp(fault, name) == 0;
}

/* Like the rest of a module, the table counts as part of the context's memory. */
static CUresult find_table(CUdeviceptr *ret)
{
    static CUdeviceptr tables[GPUS_MAX];
    CUdeviceptr *table = &tables[current_context->device];
    if (!*table)
        TRY(memory_allocate_uncounted(table, sizeof digest_table));
    *ret = *table;
    return CUDA_SUCCESS;
}

/* The caller holds driver.mutex. Returns the fatal error that a GPU would raise. */
static CUresult run_digest_threads(CUdeviceptr address, uint32_t threads, uint32_t count)
{
    size_t size = count * sizeof *digest_table;
    void *table = memory_contents(address, size);
    REQUIRE(table, CUDA_ERROR_ILLEGAL_ADDRESS);
    memcpy(digest_table, table, size);
    for (union digest_entry *entry = digest_table; entry < digest_table + count; entry++) {
        CUdeviceptr data = (CUdeviceptr)entry->piece.data;
        REQUIRE(data % sizeof(uint64_t) == 0, CUDA_ERROR_MISALIGNED_ADDRESS);
        entry->piece.data = memory_contents(data, entry->piece.len);
        REQUIRE(entry->piece.data, CUDA_ERROR_ILLEGAL_ADDRESS);
    }
    for (uint32_t thread = 0; thread < threads; thread++)
        digest_thread(thread, count);
    if (has_digest_fault("wrong"))
        memset(digest_table, 0, size);
    memcpy(table, digest_table, size);
    return CUDA_SUCCESS;
}

static CUresult launch_digest(uint32_t threads, uint32_t count)
{
    CUdeviceptr table;
    REQUIRE(threads, CUDA_ERROR_INVALID_VALUE);
    REQUIRE(!has_digest_fault("launch"), CUDA_ERROR_LAUNCH_OUT_OF_RESOURCES);
    TRY(stream_wait(NULL));
    TRY(find_table(&table));
    TRY(lock_running());
    CUresult error = run_digest_threads(table, threads, count);
    if (error)
        driver.process->fatal_error = error;
    pthread_mutex_unlock(&driver.mutex);
    return CUDA_SUCCESS;
}

/* The caller holds driver.mutex. A GPU would report an illegal address only at a later call. */
static CUresult run_host_kernel(const struct host_kernel *kernel, CUstream stream)
{
    TRY(stream_complete_for_launch(stream));
    for (size_t i = 0; i < kernel->count; i++) {
        struct device_range *range = &kernel->ranges[i];
        range->contents = memory_mapped_contents((CUdeviceptr)range->address, range->size);
        if (range->size && !range->contents) {
            driver.process->fatal_error = CUDA_ERROR_ILLEGAL_ADDRESS;
            return CUDA_ERROR_ILLEGAL_ADDRESS;
        }
    }
    kernel->run(kernel->argument);
    return CUDA_SUCCESS;
}

static CUresult launch_host_kernel(const struct host_kernel *kernel, CUstream stream)
{
    TRY(lock_running());
    CUresult result = run_host_kernel(kernel, stream);
    pthread_mutex_unlock(&driver.mutex);
    return result;
}

CUresult cuModuleLoadData(CUmodule *ret, const void *image)
{
    ENTER_CONTEXT();
    void *module = &other_module;
    if (strncmp(image, ".version", 8) == 0 && strstr(image, "trap;"))
        module = &trap_module;
    if (strncmp(image, "//", 2) == 0 && strstr(image, ".entry digest_pieces("))
        module = &digest_module;
    REQUIRE(module != &digest_module || !has_digest_fault("load"), CUDA_ERROR_INVALID_PTX);
    *ret = module;
    return CUDA_SUCCESS;
}

CUresult cuModuleGetGlobal_v2(CUdeviceptr *ret, size_t *size, CUmodule module, const char *name)
{
    ENTER_CONTEXT();
    REQUIRE((void *)module == &digest_module, CUDA_ERROR_NOT_FOUND);
    REQUIRE(strcmp(name, "digest_table") == 0, CUDA_ERROR_NOT_FOUND);
    *size = sizeof digest_table;
    return find_table(ret);
}

CUresult cuLaunchKernel(CUfunction function, unsigned grid_x, unsigned grid_y, unsigned grid_z,
                        unsigned block_x, unsigned block_y, unsigned block_z, unsigned shared,
                        CUstream stream, void **parameters, void **extra)
{
    trace(__func__);
    if ((void *)function == &digest_module)
        return launch_digest(grid_x * block_x, *(uint32_t *)parameters[0]);
    TRY(submit_work());
    if ((void *)function == HOST_KERNEL)
        return launch_host_kernel(parameters[0], stream);
    if ((void *)function == &trap_module)
        driver.process->fatal_error = CUDA_ERROR_LAUNCH_FAILED;
    return CUDA_SUCCESS;
}
