#include "gpu/checkpoint_driver.h"

#include <assert.h>
#include <dlfcn.h>
#include <limits.h>
#include <stdio.h>
#include <string.h>

#include "base/formats/text.h"

#define LOCK_TIMEOUT_MS 5000 /* for submitted GPU work to finish */
#define INVALID_VALUE 1
#define NOT_FOUND 500
#define PROCESSES_MAX 4096
/* Before driver 590, a caller that dies in mid-call leaves its answer in the target's pipe, and
 * every later caller receives the answer to the call before its own. */
#define RECOVERABLE_CUDA_VERSION 13010

struct uuid {
    unsigned char bytes[16];
};

struct gpu_pair {
    struct uuid from, to;
};

union step_args { /* all four argument structures are 64 bytes, of which the rest must be zero */
    uint64_t all[8];
    uint32_t timeout_ms;
    struct {
        struct gpu_pair *pairs;
        unsigned count;
    } restore;
};

struct nvml_process { /* nvmlProcessInfo_v2_t */
    unsigned pid;
    unsigned long long bytes;
    unsigned gpu_instance, compute_instance;
};

typedef int (*step_fn)(int pid, union step_args *args);

static struct {
    void *library;
    int (*get_state)(int pid, int *state);
    int (*error_name)(int code, const char **name);
    int (*get_uuid)(struct uuid *uuid, int device);
    step_fn lock, checkpoint, restore, unlock;
} cuda;

static struct {
    int (*find)(const char *uuid, void **gpu);
    int (*get_name)(void *gpu, char *name, unsigned size);
    int (*get_memory)(void *gpu, struct driver_memory *memory);
    int (*get_processes)(void *gpu, unsigned *count, struct nvml_process *processes);
    /* Every GPU of the machine, whatever CUDA_VISIBLE_DEVICES says; none without NVML. */
    char gpus[DRIVER_GPUS_MAX][CHECKPOINT_UUID_MAX];
    unsigned count;
} nvml;

static void load_nvml(char version[CHECKPOINT_VERSION_MAX])
{
    void *library = dlopen("libnvidia-ml.so.1", RTLD_NOW);
    if (!library)
        return;
    int (*init)(void) = dlsym(library, "nvmlInit_v2");
    int (*get_count)(unsigned *) = dlsym(library, "nvmlDeviceGetCount_v2");
    int (*get_gpu)(unsigned, void **) = dlsym(library, "nvmlDeviceGetHandleByIndex_v2");
    int (*get_uuid)(void *, char *, unsigned) = dlsym(library, "nvmlDeviceGetUUID");
    int (*get_version)(char *, unsigned) = dlsym(library, "nvmlSystemGetDriverVersion");
    nvml.find = dlsym(library, "nvmlDeviceGetHandleByUUID");
    nvml.get_name = dlsym(library, "nvmlDeviceGetName");
    nvml.get_memory = dlsym(library, "nvmlDeviceGetMemoryInfo");
    nvml.get_processes = dlsym(library, "nvmlDeviceGetComputeRunningProcesses_v2");
    bool complete = init && get_count && get_gpu && get_uuid && nvml.find && nvml.get_name &&
                    nvml.get_memory && nvml.get_processes;
    unsigned count = 0;
    if (!complete || init() != 0 || get_count(&count) != 0)
        return;
    if (get_version && get_version(version, CHECKPOINT_VERSION_MAX) == 0)
        version[strspn(version, "0123456789.")] = '\0';
    for (unsigned i = 0; i < count && nvml.count < DRIVER_GPUS_MAX; i++) {
        void *gpu;
        if (get_gpu(i, &gpu) == 0 && get_uuid(gpu, nvml.gpus[nvml.count], CHECKPOINT_UUID_MAX) == 0)
            nvml.count++;
    }
}

struct checkpoint_reply driver_failure(enum checkpoint_result result, const char *step, int code)
{
    struct checkpoint_reply reply = {.result = result};
    const char *name = NULL;
    if (cuda.error_name(code, &name) != 0 || !name)
        name = "unknown error";
    snprintf(reply.reason, sizeof reply.reason, "the driver's %s failed with %s (%d)", step, name,
             code);
    return reply;
}

struct checkpoint_reply driver_load(void)
{
    void *library = dlopen("libcuda.so.1", RTLD_NOW);
    if (!library)
        return (struct checkpoint_reply){.result = CHECKPOINT_UNUSABLE,
                                         .reason = "libcuda.so.1 cannot be loaded"};
    int (*init)(unsigned) = dlsym(library, "cuInit");
    int (*get_version)(int *) = dlsym(library, "cuDriverGetVersion");
    cuda.get_state = dlsym(library, "cuCheckpointProcessGetState");
    cuda.error_name = dlsym(library, "cuGetErrorName");
    cuda.get_uuid = dlsym(library, "cuDeviceGetUuid_v2");
    cuda.lock = dlsym(library, "cuCheckpointProcessLock");
    cuda.checkpoint = dlsym(library, "cuCheckpointProcessCheckpoint");
    cuda.restore = dlsym(library, "cuCheckpointProcessRestore");
    cuda.unlock = dlsym(library, "cuCheckpointProcessUnlock");
    if (!init || !get_version || !cuda.get_state || !cuda.error_name || !cuda.get_uuid ||
        !cuda.lock || !cuda.checkpoint || !cuda.restore || !cuda.unlock)
        return (struct checkpoint_reply){
            .result = CHECKPOINT_UNUSABLE,
            .reason = "the driver has no checkpoint API; install version 580 or later"};
    int version = 0;
    int code = init(0);
    if (!code)
        code = get_version(&version);
    if (code)
        return driver_failure(CHECKPOINT_REFUSED, "initialization", code);
    struct checkpoint_reply reply = {
        .result = CHECKPOINT_DONE,
        .traits = version >= RECOVERABLE_CUDA_VERSION ? CHECKPOINT_RECOVERABLE : 0};
    snprintf(reply.driver, sizeof reply.driver, "%d", version);
    load_nvml(reply.driver);
    cuda.library = library;
    return reply;
}

/* ---- checkpoint steps ---- */

enum driver_state driver_state(int pid)
{
    int state;
    return cuda.get_state(pid, &state) ? DRIVER_FAILED : (enum driver_state)state;
}

bool driver_reaches(int pid)
{
    return cuda.get_state(pid, &(int){0}) == 0;
}

int driver_lock(int pid)
{
    union step_args args = {0};
    args.timeout_ms = LOCK_TIMEOUT_MS;
    return cuda.lock(pid, &args);
}

int driver_checkpoint(int pid)
{
    return cuda.checkpoint(pid, &(union step_args){0});
}

int driver_restore(int pid)
{
    return cuda.restore(pid, &(union step_args){0});
}

int driver_unlock(int pid)
{
    return cuda.unlock(pid, &(union step_args){0});
}

static bool parse_uuid(const char *text, struct uuid *ret)
{
    static const char digits[] = "0123456789abcdef";
    struct uuid uuid = {0};
    size_t count = 0;
    if (!text_starts_with(text, "GPU-"))
        return false;
    for (text += 4; *text; text++) {
        const char *digit = strchr(digits, *text);
        if (*text == '-')
            continue;
        if (!digit || count == 2 * sizeof uuid)
            return false;
        uuid.bytes[count / 2] = (unsigned char)(uuid.bytes[count / 2] << 4 | (digit - digits));
        count++;
    }
    if (count != 2 * sizeof uuid)
        return false;
    *ret = uuid;
    return true;
}

/* The driver accepts only a permutation of all GPUs, so the two are swapped. */
int driver_restore_on(int pid, const char *from, const char *to)
{
    struct gpu_pair pairs[DRIVER_GPUS_MAX];
    unsigned swapped = 0;
    assert(strcmp(from, to) != 0);
    for (unsigned i = 0; i < nvml.count; i++) {
        const char *target = nvml.gpus[i];
        if (!strcmp(nvml.gpus[i], from))
            target = to;
        else if (!strcmp(nvml.gpus[i], to))
            target = from;
        swapped += target != nvml.gpus[i];
        if (!parse_uuid(nvml.gpus[i], &pairs[i].from) || !parse_uuid(target, &pairs[i].to))
            return INVALID_VALUE;
    }
    union step_args args = {0};
    args.restore.pairs = pairs;
    args.restore.count = nvml.count;
    return swapped == 2 ? cuda.restore(pid, &args) : INVALID_VALUE;
}

/* ---- data ---- */

int driver_upload(const void *data, size_t size, uint64_t *ret_address)
{
    int (*retain)(void **, int) = dlsym(cuda.library, "cuDevicePrimaryCtxRetain");
    int (*set_current)(void *) = dlsym(cuda.library, "cuCtxSetCurrent");
    int (*allocate)(uint64_t *, size_t) = dlsym(cuda.library, "cuMemAlloc_v2");
    int (*copy)(uint64_t, const void *, size_t) = dlsym(cuda.library, "cuMemcpyHtoD_v2");
    if (!retain || !set_current || !allocate || !copy)
        return NOT_FOUND;
    void *context;
    int code = retain(&context, 0);
    if (!code)
        code = set_current(context);
    if (!code)
        code = allocate(ret_address, size);
    return code ? code : copy(*ret_address, data, size);
}

int driver_download(uint64_t address, void *data, size_t size)
{
    int (*copy)(void *, uint64_t, size_t) = dlsym(cuda.library, "cuMemcpyDtoH_v2");
    return copy ? copy(data, address, size) : NOT_FOUND;
}

/* ---- GPUs ---- */

bool driver_identify(int ordinal, char uuid[CHECKPOINT_UUID_MAX])
{
    struct uuid own;
    struct uuid listed;
    if (cuda.get_uuid(&own, ordinal) != 0)
        return false;
    for (unsigned i = 0; i < nvml.count; i++) {
        if (parse_uuid(nvml.gpus[i], &listed) && !memcmp(&own, &listed, sizeof own)) {
            memcpy(uuid, nvml.gpus[i], CHECKPOINT_UUID_MAX);
            return true;
        }
    }
    return false;
}

static void *find_gpu(const char *uuid)
{
    void *gpu = NULL;
    return nvml.count && nvml.find(uuid, &gpu) == 0 ? gpu : NULL;
}

static bool read_model(const char *uuid, char *name, unsigned size)
{
    void *gpu = find_gpu(uuid);
    return gpu && nvml.get_name(gpu, name, size) == 0;
}

bool driver_same_model(const char *a, const char *b)
{
    char first[96];
    char second[96];
    return read_model(a, first, sizeof first) && read_model(b, second, sizeof second) &&
           !strcmp(first, second);
}

bool driver_read_memory(const char *gpu, struct driver_memory *ret)
{
    struct driver_memory memory;
    void *handle = find_gpu(gpu);
    if (!handle || nvml.get_memory(handle, &memory) != 0)
        return false;
    *ret = memory;
    return true;
}

static bool add_process_bytes(const char *gpu, int pid, uint64_t *bytes)
{
    static struct nvml_process processes[PROCESSES_MAX];
    unsigned count = PROCESSES_MAX;
    void *handle = find_gpu(gpu);
    if (!handle || nvml.get_processes(handle, &count, processes) != 0)
        return false;
    for (unsigned i = 0; i < count; i++) {
        if (processes[i].pid != (unsigned)pid)
            continue;
        if (processes[i].bytes != ULLONG_MAX) /* NVML_VALUE_NOT_AVAILABLE */
            *bytes += processes[i].bytes;
        return true;
    }
    return false;
}

bool driver_find_process(const char *gpu, int pid, uint64_t *ret_bytes)
{
    bool found = false;
    *ret_bytes = 0;
    if (*gpu)
        return add_process_bytes(gpu, pid, ret_bytes);
    for (unsigned i = 0; i < nvml.count; i++)
        found |= add_process_bytes(nvml.gpus[i], pid, ret_bytes);
    return found;
}
