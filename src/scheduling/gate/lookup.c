/* Replaces dlsym, so that functions looked up in the driver or NVML come back hooked. */
#include <dlfcn.h>
#include <link.h>
#include <stdlib.h>
#include <string.h>

#include "gate/client.h"
#include "gate/hooks.h"
#include "gate/meter.h"
#include "gate/nvml_index.h"
#include "gate/nvml_memory.h"

#define DRIVER "libcuda.so"
#define NVML "libnvidia-ml.so"

dlsym_fn libc_dlsym(void)
{
    static const char *const versions[] = {"GLIBC_2.34", "GLIBC_2.17", "GLIBC_2.2.5"};
    static _Atomic(dlsym_fn) found;
    for (size_t i = 0; !found && i < sizeof versions / sizeof *versions; i++)
        found = (dlsym_fn)dlvsym(RTLD_NEXT, "dlsym", versions[i]);
    if (!found) {
        client_report("the CUDA gate requires the GNU C library");
        abort();
    }
    return found;
}

bool lookup_is_in_library(const void *address, const char *name)
{
    Dl_info info;
    return address && dladdr(address, &info) && strstr(info.dli_fname, name);
}

/* A driver's functions may be in a library of any name that it depends on. */
static bool is_of_driver(void *handle, const void *symbol)
{
    struct link_map *library;
    if (lookup_is_in_library(symbol, DRIVER))
        return true;
    return dlinfo(handle, RTLD_DI_LINKMAP, &library) == 0 && strstr(library->l_name, DRIVER);
}

__attribute__((noinline)) static void *find_and_wrap(void *handle, const char *name,
                                                     const void *caller)
{
    void *symbol = libc_dlsym()(handle, name);
    if (!symbol)
        return NULL;
    /* These may only forward to a second library, as is reported of WSL2. */
    if (lookup_is_in_library(caller, DRIVER) || lookup_is_in_library(caller, NVML))
        return symbol;
    if (name[0] == 'n')
        return nvml_memory_wrap(handle, name, nvml_index_wrap(handle, name, symbol));
    if (!is_of_driver(handle, symbol))
        return symbol;
    /* NCCL has its own copy of the runtime, which finds the driver when NCCL is first used. */
    if (lookup_is_in_library(caller, "libnccl.so"))
        meter_note_nccl();
    return hooks_wrap(name, 0, symbol);
}

GATE_EXPORT void *dlsym(void *restrict handle, const char *restrict name)
{
    bool of_driver = name[0] == 'c' && name[1] == 'u' && name[2] >= 'A' && name[2] <= 'Z';
    bool of_nvml = name[0] == 'n' && name[1] == 'v' && name[2] == 'm' && name[3] == 'l';
    if (handle != RTLD_NEXT && handle != RTLD_DEFAULT && (of_driver || of_nvml))
        return find_and_wrap(handle, name, __builtin_return_address(0));
    /* This must compile to a jump: glibc resolves the pseudo-handles by the return address. */
    return libc_dlsym()(handle, name);
}
