/* Acting in dlopen() reaches kernels, scripts, their children and plain Python alike, whatever
 * their PYTHONPATH, and adds no module that a savepoint would record. */
#include "operator_loader.h"

#include <dlfcn.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "host_kernel.h"

void load_operators_with(const char *file, int mode)
{
    const char *path = getenv(OPERATORS_ENV);
    if (!path || !file || !strstr(file, "/torch/_C.cpython"))
        return;
    void *(*next)(const char *, int) = dlsym(RTLD_NEXT, "dlopen");
    /* The extension comes first: it loads PyTorch's libraries, which register their own kernels. */
    void *library = next(file, mode) ? next(path, RTLD_NOW) : NULL;
    void (*install)(void) = library ? dlsym(library, "install_operators") : NULL;
    if (!install) {
        fprintf(stderr, "cannot load the double of PyTorch's operators: %s\n", dlerror());
        abort();
    }
    install();
}
