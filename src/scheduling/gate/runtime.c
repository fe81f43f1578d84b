/* Three queries of the CUDA runtime, answered without a context, and its copies between GPUs.
 *
 * PyTorch's Adam and AdamW ask at every step whether the current stream is being captured, even for
 * a model on the CPU. The runtime would create a context to answer, and CPU training would queue
 * for a GPU. So would a cell that only asks how much memory is free.
 */
#include <dlfcn.h>
#include <stddef.h>

#include "gate/backing.h"
#include "gate/client.h"
#include "gate/device_cache.h"
#include "gate/hooks.h"

/* The runtime clamps stream priorities to the device's range, so a wider range is harmless. */
#define GREATEST_PRIORITY (-5)
#define CALLERS_MAX 64
#define DEVICE_TO_DEVICE 3 /* cudaMemcpyDeviceToDevice */

struct bindings { /* of one function in one thread, because finding it is slow */
    const void *callers[CALLERS_MAX];
    void *functions[CALLERS_MAX];
    unsigned misses;
};

GATE_EXPORT int cudaDeviceGetStreamPriorityRange(int *least, int *greatest);
GATE_EXPORT int cudaMemGetInfo(size_t *available, size_t *total);
GATE_EXPORT int cudaMemcpyAsync(void *to, const void *from, size_t size, int kind, void *stream);
GATE_EXPORT int cudaStreamIsCapturing(void *stream, int *status);

static void *find_in_library(const char *file, const char *name)
{
    void *library = dlopen(file, RTLD_LAZY | RTLD_NOLOAD);
    if (!library)
        return NULL;
    void *function = libc_dlsym()(library, name);
    dlclose(library);
    return function;
}

/* A process may hold several runtimes: use the one that the caller was linked with, unless another
 * preloaded library, such as a profiler, wraps the function too. After a tail call, the apparent
 * caller may have no runtime. */
static void *find_runtime_function(const void *caller, const char *name, const void *own)
{
    static const char *const runtimes[] = {"libcudart.so.13", "libcudart.so.12",
                                           "libcudart.so.11.0"};
    void *next = libc_dlsym()(RTLD_NEXT, name);
    if (next && !lookup_is_in_library(next, "libcudart"))
        return next;
    Dl_info info;
    void *function = dladdr(caller, &info) ? find_in_library(info.dli_fname, name) : NULL;
    if (function && function != own)
        return function;
    for (size_t i = 0; !next && i < sizeof runtimes / sizeof *runtimes; i++)
        next = find_in_library(runtimes[i], name);
    return next;
}

static void *bind_function(struct bindings *cache, const void *caller, const char *name,
                           const void *own)
{
    size_t i = 0;
    while (i < CALLERS_MAX && cache->callers[i] != caller)
        i++;
    if (i == CALLERS_MAX) {
        i = cache->misses++ % CALLERS_MAX;
        cache->callers[i] = caller;
        cache->functions[i] = find_runtime_function(caller, name, own);
    }
    return cache->functions[i];
}

int cudaDeviceGetStreamPriorityRange(int *least, int *greatest)
{
    if (client_off_gpu()) {
        if (least)
            *least = 0;
        if (greatest)
            *greatest = GREATEST_PRIORITY;
        return 0;
    }
    int (*real)(int *, int *) = find_runtime_function(__builtin_return_address(0), __func__,
                                                      cudaDeviceGetStreamPriorityRange);
    return real ? real(least, greatest) : CUDA_ERROR_NOT_FOUND;
}

int cudaMemGetInfo(size_t *available, size_t *total)
{
    const void *caller = __builtin_return_address(0);
    if (client_off_gpu() && device_cache_memory(0, available, total))
        return 0;
    int (*real)(size_t *, size_t *) = find_runtime_function(caller, __func__, cudaMemGetInfo);
    return real ? real(available, total) : CUDA_ERROR_NOT_FOUND;
}

int cudaStreamIsCapturing(void *stream, int *status)
{
    static __thread struct bindings cache;
    if (!stream && status && client_off_gpu()) {
        client_note_capture_query();
        *status = 0; /* the default stream cannot be captured */
        return 0;
    }
    int (*real)(void *, int *) =
        bind_function(&cache, __builtin_return_address(0), __func__, cudaStreamIsCapturing);
    return real ? real(stream, status) : CUDA_ERROR_NOT_FOUND;
}

int cudaMemcpyAsync(void *to, const void *from, size_t size, int kind, void *stream)
{
    static __thread struct bindings cache, peer_cache;
    const void *caller = __builtin_return_address(0);
    int to_device, from_device;
    if (kind == DEVICE_TO_DEVICE &&
        backing_needs_peer_copy((uintptr_t)to, (uintptr_t)from, &to_device, &from_device)) {
        int (*copy)(void *, int, const void *, int, size_t, void *) =
            bind_function(&peer_cache, caller, "cudaMemcpyPeerAsync", NULL);
        return copy ? copy(to, to_device, from, from_device, size, stream) : CUDA_ERROR_NOT_FOUND;
    }
    __typeof__(cudaMemcpyAsync) *real = bind_function(&cache, caller, __func__, cudaMemcpyAsync);
    return real ? real(to, from, size, kind, stream) : CUDA_ERROR_NOT_FOUND;
}
