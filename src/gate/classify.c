#include "gate/classify.h"

#include <string.h>

/* The first matching prefix applies. */
static const struct rule {
    const char *prefix;
    enum call_class kind;
} rules[] = {
    {"cuInit", CALL_INIT},
    {"cuGetProcAddress", CALL_LOOKUP},
    {"cuMemAllocHost", CALL_MAP_HOST},
    {"cuMemAllocManaged", CALL_MAP_HOST},
    {"cuMemHostAlloc", CALL_MAP_HOST},
    {"cuMemHostRegister", CALL_MAP_HOST},
    {"cuDevicePrimaryCtxRetain", CALL_RETAIN},
    {"cuCtxCreate", CALL_NEW_CONTEXT},
    {"cuGreenCtxCreate", CALL_CREATE},
    /* In case a runtime creates its context through a private table. */
    {"cuMemAlloc", CALL_CREATE},
    {"cuMemCreate", CALL_CREATE},
    {"cuLaunch", CALL_CREATE},
    {"cuGet", CALL_STATELESS},
    {"cuDriverGet", CALL_STATELESS},
    {"cuDeviceGetCount", CALL_GET_COUNT},
    {"cuCtxGetCurrent", CALL_GET_CONTEXT},
    {"cuCtxGetDevice", CALL_GET_DEVICE},
    {"cuDevicePrimaryCtxReset", CALL_DROP_PRIMARY},
    {"cuDeviceGet", CALL_QUERY},
    {"cuDeviceTotalMem", CALL_QUERY},
    {"cuDeviceComputeCapability", CALL_QUERY},
    {"cuDeviceCanAccessPeer", CALL_QUERY},
    {"cuDevicePrimaryCtxGetState", CALL_GET_PRIMARY},
    {"cuCtxGet", CALL_QUERY},
    {"cuCtxSetCurrent", CALL_SET_CONTEXT},
    {"cuCtxPushCurrent", CALL_SET_CONTEXT},
    {"cuCtxPopCurrent", CALL_SET_CONTEXT},
    {"cuModuleGetLoadingMode", CALL_QUERY},
    {"cuPointerGetAttribute", CALL_QUERY},
    {"cuStreamIsCapturing", CALL_QUERY},
    {"cuThreadExchangeStreamCaptureMode", CALL_QUERY},
    {"cuCheckpoint", CALL_STATELESS},
    {"cuDevicePrimaryCtxRelease", CALL_DROP_PRIMARY},
    {"cuCtxDestroy", CALL_SET_CONTEXT},
    /* Destructors call these, and cannot handle a cancelled wait. */
    {"cuEventDestroy", CALL_DESTROY},
    {"cuStreamDestroy", CALL_DESTROY},
    {"cuModuleUnload", CALL_DESTROY},
    {"cuLibraryUnload", CALL_DESTROY},
};

enum call_class classify_call(const char *name)
{
    for (size_t i = 0; i < sizeof rules / sizeof *rules; i++)
        if (!strncmp(name, rules[i].prefix, strlen(rules[i].prefix)))
            return rules[i].kind;
    return CALL_USE;
}
