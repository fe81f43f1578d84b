#include "gate/driver_calls.h"

#include <pthread.h>
#include <stdbool.h>

#include "gate/hooks.h"

static struct driver_calls calls;
static bool is_incomplete;

static void *find(const char *name)
{
    _Atomic(void *) cache = NULL;
    void *function = hooks_unhooked(&cache, name);
    is_incomplete |= !function;
    return function;
}

static void find_all(void)
{
    calls = (struct driver_calls){.get_context = find("cuCtxGetCurrent"),
                                  .set_context = find("cuCtxSetCurrent"),
                                  .push_context = find("cuCtxPushCurrent_v2"),
                                  .pop_context = find("cuCtxPopCurrent_v2"),
                                  .get_flags = find("cuCtxGetFlags"),
                                  .get_device = find("cuCtxGetDevice"),
                                  .get_attribute = find("cuDeviceGetAttribute"),
                                  .synchronize = find("cuCtxSynchronize"),
                                  .copy_to_host = find("cuMemcpyDtoH_v2"),
                                  .copy_to_device = find("cuMemcpyHtoD_v2"),
                                  .lock_host = find("cuMemHostRegister_v2"),
                                  .unlock_host = find("cuMemHostUnregister"),
                                  .get_granularity = find("cuMemGetAllocationGranularity"),
                                  .reserve_addresses = find("cuMemAddressReserve"),
                                  .free_addresses = find("cuMemAddressFree"),
                                  .create = find("cuMemCreate"),
                                  .release = find("cuMemRelease"),
                                  .map = find("cuMemMap"),
                                  .unmap = find("cuMemUnmap"),
                                  .set_access = find("cuMemSetAccess"),
                                  .export_handle = find("cuMemExportToShareableHandle"),
                                  .import_handle = find("cuMemImportFromShareableHandle")};
}

const struct driver_calls *driver_calls(void)
{
    static pthread_once_t once = PTHREAD_ONCE_INIT;
    pthread_once(&once, find_all);
    return is_incomplete ? NULL : &calls;
}
