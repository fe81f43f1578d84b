#include "pinned.h"

#include <dlfcn.h>
#include <link.h>
#include <stdint.h>

#include "state/image.h"

/* From NVIDIA's cuda.h. */
#define CU_POINTER_ATTRIBUTE_MEMORY_TYPE 2
#define CUDA_ERROR_INVALID_VALUE 1 /* the driver does not know the address */
#define CUDA_ERROR_NOT_INITIALIZED 3

static int count_libraries(struct dl_phdr_info *info, size_t size, void *ret)
{
    (void)size;
    *(unsigned long long *)ret = info->dlpi_adds;
    return 1;
}

void pinned_refresh(struct pinned_probe *probe)
{
    unsigned long long before = probe->libraries;
    dl_iterate_phdr(count_libraries, &probe->libraries);
    if (probe->libraries == before || probe->driver)
        return;
    *(void **)&probe->gate_mapped = dlsym(RTLD_DEFAULT, "reitos_gate_host_memory_mapped");
    if (probe->gate_mapped)
        return;
    /* Never closed, so that the function pointer stays valid. */
    probe->driver = dlopen("libcuda.so.1", RTLD_LAZY | RTLD_NOLOAD);
    if (probe->driver)
        *(void **)&probe->pointer_attribute = dlsym(probe->driver, "cuPointerGetAttribute");
}

static int query_address(const struct pinned_probe *probe, uintptr_t address)
{
    unsigned type;
    return probe->pointer_attribute(&type, CU_POINTER_ATTRIBUTE_MEMORY_TYPE, address);
}

bool pinned_overlaps(const struct pinned_probe *probe, const void *data, size_t len)
{
    if (probe->gate_mapped)
        return probe->gate_mapped() != 0;
    if (!probe->pointer_attribute)
        return probe->driver != NULL;
    int rc = query_address(probe, (uintptr_t)data + len - 1);
    for (size_t at = 0; at < len && rc == CUDA_ERROR_INVALID_VALUE; at += STATE_PIECE)
        rc = query_address(probe, (uintptr_t)data + at);
    return rc != CUDA_ERROR_INVALID_VALUE && rc != CUDA_ERROR_NOT_INITIALIZED;
}
