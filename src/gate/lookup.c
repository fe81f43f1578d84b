/* Replaces dlsym, so that functions looked up in the driver come back hooked. */
#include <dlfcn.h>
#include <stdlib.h>
#include <string.h>

#include "gate/client.h"
#include "gate/hooks.h"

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

__attribute__((noinline)) static void *find_and_wrap(void *handle, const char *name)
{
    Dl_info info;
    void *symbol = libc_dlsym()(handle, name);
    bool in_driver = symbol && dladdr(symbol, &info) && strstr(info.dli_fname, "libcuda.so");
    return in_driver ? hooks_wrap(name, symbol) : symbol;
}

GATE_EXPORT void *dlsym(void *restrict handle, const char *restrict name)
{
    if (handle != RTLD_NEXT && handle != RTLD_DEFAULT && name[0] == 'c' && name[1] == 'u' &&
        name[2] >= 'A' && name[2] <= 'Z')
        return find_and_wrap(handle, name);
    /* This must compile to a jump: glibc resolves the pseudo-handles by the return address. */
    return libc_dlsym()(handle, name);
}
