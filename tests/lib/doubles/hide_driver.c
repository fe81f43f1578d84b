/* Hides the doubles of the driver and NVML from NVIDIA's own libraries, which PyTorch loads.
 * They contain NVIDIA's runtime, whose licence does not allow it to run over a double. */
#include <dlfcn.h>
#include <stdbool.h>
#include <string.h>

#include "operator_loader.h"

__attribute__((noinline)) static bool is_hidden(const char *file, const void *caller)
{
    Dl_info info;
    return file && (strstr(file, "libcuda.so") || strstr(file, "libnvidia-ml.so")) &&
           dladdr(caller, &info) && strstr(info.dli_fname, "/nvidia/");
}

void *dlopen(const char *file, int mode)
{
    void *(*next)(const char *, int) = dlsym(RTLD_NEXT, "dlopen");
    if (is_hidden(file, __builtin_return_address(0)))
        file = "/no-driver-for-nvidia-libraries";
    load_operators_with(file, mode);
    /* This must compile to a jump: glibc finds the search path by the return address. */
    return next(file, mode);
}
