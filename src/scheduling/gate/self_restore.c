#include "gate/self_restore.h"

#include <dlfcn.h>
#include <string.h>
#include <sys/param.h>
#include <unistd.h>

#include "gate/client.h"
#include "gate/hooks.h"

#define POLL_US 200000
#define POLLS_MAX 300
#define CONTEXT_BYTES_MAX (1ULL << 30) /* kept free for a context, */
#define CONTEXT_FRACTION 16            /* or this part of a small GPU */
#define STEP_WORDS 8                   /* of a step's arguments, which must be zero */

enum { STATE_RUNNING, STATE_LOCKED, STATE_CHECKPOINTED, STATE_FAILED }; /* CUprocessState */

struct nvml_memory {
    uint64_t total, free, used;
};

/* Returns what a GPU has free beside a context, or 0 if that is not known. */
static uint64_t spare_bytes(void *nvml, const char *uuid)
{
    int (*find)(const char *, void **) = libc_dlsym()(nvml, "nvmlDeviceGetHandleByUUID");
    int (*get)(void *, struct nvml_memory *) = libc_dlsym()(nvml, "nvmlDeviceGetMemoryInfo");
    struct nvml_memory memory;
    void *gpu;
    if (!find || !get || find(uuid, &gpu) || get(gpu, &memory))
        return 0;
    uint64_t context = MIN(memory.total / CONTEXT_FRACTION, CONTEXT_BYTES_MAX);
    return memory.free - MIN(memory.free, context);
}

/* The accounts do not say on which GPU the memory was, so each must have an equal part free. */
static bool has_free_memory(void *nvml, const char *listed)
{
    uint64_t claims = client_page->claims;
    uint64_t count = (uint64_t)__builtin_popcountll(claims);
    for (; claims; claims >>= 1) {
        char uuid[GATE_UUID_MAX] = "";
        size_t length = strcspn(listed, ",");
        memcpy(uuid, listed, MIN(length, sizeof uuid - 1));
        listed += length + (listed[length] == ',');
        if (claims & 1 && spare_bytes(nvml, uuid) * count <= client_page->allocated)
            return false;
    }
    return true;
}

static bool await_free_memory(const char *listed)
{
    static unsigned polls; /* of all calls, because libraries repeat one that has failed */
    void *nvml = dlopen("libnvidia-ml.so.1", RTLD_LAZY);
    int (*init)(void) = nvml ? libc_dlsym()(nvml, "nvmlInit_v2") : NULL;
    if (!init || init())
        return false;
    for (; polls < POLLS_MAX; polls++) {
        if (has_free_memory(nvml, listed))
            return true;
        usleep(POLL_US);
    }
    return false;
}

static int read_state(void)
{
    static _Atomic(void *) cache;
    int (*get)(int, int *) = hooks_unhooked(&cache, "cuCheckpointProcessGetState");
    int state;
    return get && get(getpid(), &state) == 0 ? state : STATE_FAILED;
}

/* The state afterwards tells whether it has succeeded. */
static void take_step(const char *name)
{
    _Atomic(void *) cache = NULL;
    uint64_t arguments[STEP_WORDS] = {0};
    int (*step)(int, uint64_t *) = hooks_unhooked(&cache, name);
    if (step)
        step(getpid(), arguments);
}

bool self_restore(const char *listed)
{
    if (read_state() == STATE_CHECKPOINTED && await_free_memory(listed))
        take_step("cuCheckpointProcessRestore");
    if (read_state() == STATE_LOCKED)
        take_step("cuCheckpointProcessUnlock");
    return read_state() == STATE_RUNNING;
}
