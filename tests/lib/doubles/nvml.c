/* TEST DOUBLE of libnvidia-ml.so.1: GPUs whose figures and faults are written in the file that the
 * environment variable NVML_DOUBLE names. It is read at each call, so that a test can change them
 * while others use the library. Lines, with their defaults:
 *
 *     gpus 2            how many
 *     version 595       of the driver
 *     init 0            what nvmlInit answers
 *     init_hang 0       1: nvmlInit does not return until it is 0 again
 *     init_ms 0         how long it takes
 *     other_model:0 0   1: GPU 0 has another name
 *     slices:0 0        GPU 0 is split into so many MIG instances
 *     hang:0 0          1: calls about GPU 0's memory do not come back until it is 0 again
 *     code:0 0          what calls about GPU 0's memory answer (15: it is lost)
 *     old 0             1: the driver knows the first form of the memory call only
 *     used:0 0          bytes that are in use
 *     busy:0 0          per cent
 *     pids:0            processes that use it: "12 345"
 *     samples 1         0: the utilization of processes is not supported
 *     percent:12 50     utilization of process 12 of machine.h, if it has launched or copied
 *     mj:0 0            energy counter; -1: unsupported
 *     mw:0 0            the energy counter also advances by this power, as a real one always does
 *     celsius:0 0       temperature
 *     hide_pids 0       1: processes of machine.h are not listed, as in a container
 *     nvlink 0          so many GPUs each are linked: 2 links 0 with 1 and 2 with 3
 *     sockets 1         the same for processors, by their number: 2 has the first half at one
 *
 * With CUDA_DOUBLE_STATE set, it also reports the memory, processes and lost GPUs of machine.h.
 */
#include <stddef.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

#include "machine.h"

#define EXPORT __attribute__((visibility("default")))
/* NVML's total includes the driver's reserve, which CUDA's leaves out: 512 MiB with 16 GiB. */
#define RESERVED (machine_get() ? (unsigned long long)machine_get()->memory / 32 : 1ULL << 30)
#define TOTAL (machine_get() ? (unsigned long long)machine_get()->memory + RESERVED : 80ULL << 30)

enum { OK = 0, INVALID = 2, UNSUPPORTED = 3, NOT_FOUND = 6, TOO_SMALL = 7, GPU_LOST = 15 };

struct gpu {
    int index, slice; /* the latter -1: the whole */
};
static struct gpu gpus[8][8];

__attribute__((constructor)) static void make_gpus(void)
{
    for (int i = 0; i < 8; i++)
        for (int k = 0; k < 8; k++)
            gpus[i][k] = (struct gpu){i, k - 1};
}

/* The rest of the line that begins with "key " or, gpu >= 0, "key:gpu ". */
static int knob_text(const char *key, int gpu, char *out, size_t size)
{
    char name[64], line[4096];
    const char *path = getenv("NVML_DOUBLE");
    FILE *f = path ? fopen(path, "re") : NULL;
    int found = 0;
    if (gpu >= 0)
        snprintf(name, sizeof name, "%s:%d ", key, gpu);
    else
        snprintf(name, sizeof name, "%s ", key);
    while (f && !found && fgets(line, sizeof line, f))
        if (strncmp(line, name, strlen(name)) == 0) {
            snprintf(out, size, "%s", line + strlen(name));
            found = 1;
        }
    if (f)
        fclose(f);
    return found;
}

static long long knob(const char *key, int gpu, long long def)
{
    char text[4096];
    return knob_text(key, gpu, text, sizeof text) ? strtoll(text, NULL, 10) : def;
}

static unsigned long long used_bytes(const struct gpu *g)
{
    return (unsigned long long)(knob("used", g->index, 0) + machine_used(g->index));
}

static bool is_lost(const struct gpu *g)
{
    return machine_get() && machine_get()->lost[g->index];
}

EXPORT int nvmlInit(void);
EXPORT int nvmlSystemGetCudaDriverVersion_v2(int *version);
EXPORT int nvmlDeviceGetHandleByPciBusId_v2(const char *id, void **ret);
EXPORT int nvmlDeviceGetComputeRunningProcesses(struct gpu *g, unsigned *n, void *ret);
EXPORT int nvmlDeviceGetComputeRunningProcesses_v3(struct gpu *g, unsigned *n, void *ret);
EXPORT int nvmlDeviceGetNvLinkRemoteDeviceType(struct gpu *g, unsigned link, int *type);
EXPORT int nvmlDeviceGetNvLinkRemotePciInfo_v2(struct gpu *g, unsigned link, void *pci);
EXPORT int nvmlDeviceGetHandleByUUID(const char *uuid, void **ret);
EXPORT int nvmlDeviceGetIndex(struct gpu *g, unsigned *ret);
EXPORT int nvmlInitWithFlags(unsigned flags);
EXPORT int nvmlSystemGetDriverVersion(char *out, unsigned size);
EXPORT int nvmlDeviceGetPciInfo_v3(struct gpu *g, void *ret);
EXPORT int nvmlDeviceGetPowerUsage(struct gpu *g, unsigned *ret);
EXPORT int nvmlDeviceGetClockInfo(struct gpu *g, int clock, unsigned *ret);
EXPORT int nvmlDeviceGetCudaComputeCapability(struct gpu *g, int *major, int *minor);
EXPORT int nvmlInit_v2(void);
EXPORT int nvmlShutdown(void);
EXPORT const char *nvmlErrorString(int code);
EXPORT int nvmlDeviceGetCount_v2(unsigned *count);
EXPORT int nvmlDeviceGetHandleByIndex_v2(unsigned i, void **ret);
EXPORT int nvmlDeviceGetUUID(struct gpu *g, char *out, unsigned size);
EXPORT int nvmlDeviceGetName(struct gpu *g, char *out, unsigned size);
EXPORT int nvmlDeviceGetMemoryInfo_v2(struct gpu *g, void *ret);
EXPORT int nvmlDeviceGetMemoryInfo(struct gpu *g, unsigned long long ret[3]);
EXPORT int nvmlDeviceGetUtilizationRates(struct gpu *g, unsigned ret[2]);
EXPORT int nvmlDeviceGetComputeRunningProcesses_v2(struct gpu *g, unsigned *n, void *ret);
EXPORT int nvmlDeviceGetTotalEnergyConsumption(struct gpu *g, unsigned long long *ret);
EXPORT int nvmlDeviceGetEnforcedPowerLimit(struct gpu *g, unsigned *ret);
EXPORT int nvmlDeviceGetMigMode(struct gpu *g, unsigned *now, unsigned *planned);
EXPORT int nvmlDeviceGetMaxMigDeviceCount(struct gpu *g, unsigned *ret);
EXPORT int nvmlDeviceGetMigDeviceHandleByIndex(struct gpu *g, unsigned i, void **ret);

EXPORT int nvmlDeviceGetProcessUtilization(struct gpu *g, void *ret, unsigned *n,
                                           unsigned long long seen_us);
EXPORT int nvmlDeviceGetTemperature(struct gpu *g, int sensor, unsigned *ret);
EXPORT int nvmlDeviceGetP2PStatus(struct gpu *a, struct gpu *b, int what, int *status);
EXPORT int nvmlDeviceGetTopologyCommonAncestor(struct gpu *a, struct gpu *b, int *level);

int nvmlInit_v2(void)
{
    usleep((useconds_t)knob("init_ms", -1, 0) * 1000);
    while (knob("init_hang", -1, 0))
        usleep(5000);
    return (int)knob("init", -1, OK);
}

int nvmlShutdown(void)
{
    return OK;
}

const char *nvmlErrorString(int code)
{
    return code == 9 ? "Driver Not Loaded" : code == 15 ? "GPU is lost" : "Unknown Error";
}

int nvmlDeviceGetCount_v2(unsigned *count)
{
    *count = (unsigned)knob("gpus", -1, 2);
    return OK;
}

int nvmlDeviceGetHandleByIndex_v2(unsigned i, void **ret)
{
    if (i >= 8)
        return INVALID;
    *ret = &gpus[i][0];
    return OK;
}

int nvmlDeviceGetUUID(struct gpu *g, char *out, unsigned size)
{
    if (g->slice < 0)
        snprintf(out, size, "GPU-%d0000000-1111-2222-3333-444444444444", g->index + 1);
    else
        snprintf(out, size, "MIG-%d%d000000-1111-2222-3333-444444444444", g->index + 1, g->slice);
    return OK;
}

int nvmlDeviceGetHandleByUUID(const char *uuid, void **ret)
{
    char text[96];
    for (int i = 0, count = (int)knob("gpus", -1, 2); i < count && i < 8; i++)
        for (int k = 0; k < 8; k++) {
            nvmlDeviceGetUUID(&gpus[i][k], text, sizeof text);
            if (strcmp(text, uuid) == 0) {
                *ret = &gpus[i][k];
                return OK;
            }
        }
    return NOT_FOUND;
}

int nvmlDeviceGetIndex(struct gpu *g, unsigned *ret)
{
    *ret = (unsigned)g->index;
    return OK;
}

int nvmlDeviceGetName(struct gpu *g, char *out, unsigned size)
{
    const char *model = knob("other_model", g->index, 0) > 0 ? "NVIDIA Double II" : "NVIDIA Double";
    snprintf(out, size, "%s%s", model, g->slice < 0 ? "" : " MIG 1g.20gb");
    return OK;
}

int nvmlDeviceGetMemoryInfo_v2(struct gpu *g, void *ret)
{
    struct {
        unsigned version;
        unsigned long long total, reserved, free, used;
    } *m = ret;
    unsigned long long part = g->slice < 0 ? 1 : 4, used = used_bytes(g);
    if (knob("old", -1, 0))
        return 13; /* function not found */
    if (m->version != 0x2000028)
        return 25; /* argument version mismatch */
    while (knob("hang", g->index, 0))
        usleep(5000);
    m->total = TOTAL / part;
    m->reserved = RESERVED / part;
    m->used = used;
    m->free = m->total - m->reserved - used;
    return is_lost(g) ? GPU_LOST : (int)knob("code", g->index, OK);
}

int nvmlDeviceGetMemoryInfo(struct gpu *g, unsigned long long ret[3])
{
    unsigned long long part = g->slice < 0 ? 1 : 4;
    ret[0] = TOTAL / part;
    ret[2] = RESERVED / part + used_bytes(g);
    ret[1] = ret[0] - ret[2];
    return is_lost(g) ? GPU_LOST : (int)knob("code", g->index, OK);
}

int nvmlDeviceGetUtilizationRates(struct gpu *g, unsigned ret[2])
{
    ret[0] = (unsigned)knob("busy", g->index, 0);
    ret[1] = 0;
    return g->slice < 0 ? OK : UNSUPPORTED;
}

struct process_info {
    unsigned pid;
    unsigned long long memory;
    unsigned gpu_instance, compute_instance; /* absent in version 1 */
};

static int list_processes(struct gpu *g, unsigned *n, char *list, size_t entry_size)
{
    char text[4096] = "", *at = text, *end;
    unsigned found = 0;
    if (is_lost(g))
        return GPU_LOST;
    knob_text("pids", g->index, text, sizeof text);
    for (;; at = end, found++) {
        struct process_info info = {(unsigned)strtoul(at, &end, 10), ~0ULL, ~0U, ~0U};
        if (end == at)
            break;
        if (found < *n)
            memcpy(list + found * entry_size, &info, entry_size);
    }
    bool listed = machine_get() && !knob("hide_pids", -1, 0);
    for (int i = 0; listed && i < PROCESSES_MAX; i++) {
        const struct process *p = &machine_get()->processes[i];
        int64_t used = machine_used_by(p, g->index);
        struct process_info info = {used ? (unsigned)machine_pid(p) : 0, (unsigned long long)used,
                                    ~0U, ~0U};
        if (info.memory && found < *n)
            memcpy(list + found * entry_size, &info, entry_size);
        found += info.memory > 0;
    }
    int r = found > *n ? TOO_SMALL : OK;
    *n = found;
    return r;
}

int nvmlDeviceGetComputeRunningProcesses(struct gpu *g, unsigned *n, void *ret)
{
    return list_processes(g, n, ret, offsetof(struct process_info, gpu_instance));
}

int nvmlDeviceGetComputeRunningProcesses_v2(struct gpu *g, unsigned *n, void *ret)
{
    return list_processes(g, n, ret, sizeof(struct process_info));
}

int nvmlDeviceGetComputeRunningProcesses_v3(struct gpu *g, unsigned *n, void *ret)
{
    return list_processes(g, n, ret, sizeof(struct process_info));
}

/* One sample for each process that has worked since `seen_us`. */
int nvmlDeviceGetProcessUtilization(struct gpu *g, void *ret, unsigned *n,
                                    unsigned long long seen_us)
{
    struct sample {
        unsigned pid;
        unsigned long long stamp_us;
        unsigned compute, memory, encoder, decoder;
    } *samples = ret;
    if (g->slice >= 0 || !knob("samples", -1, 1))
        return UNSUPPORTED;
    if (!samples || *n < PROCESSES_MAX) { /* drivers ask for their whole buffer's size */
        *n = PROCESSES_MAX;
        return TOO_SMALL;
    }
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    unsigned long long now_us = (unsigned long long)(now.tv_sec * 1000000LL + now.tv_nsec / 1000);
    bool listed = machine_get() && !knob("hide_pids", -1, 0);
    *n = 0;
    for (int i = 0; listed && i < PROCESSES_MAX; i++) {
        const struct process *p = &machine_get()->processes[i];
        if (!machine_used_by(p, g->index) || p->worked_ns[g->index] / 1000 <= (int64_t)seen_us)
            continue;
        int pid = machine_pid(p);
        samples[(*n)++] = (struct sample){.pid = (unsigned)pid,
                                          .stamp_us = now_us,
                                          .compute = (unsigned)knob("percent", pid, 50)};
    }
    return *n ? OK : NOT_FOUND;
}

int nvmlDeviceGetTotalEnergyConsumption(struct gpu *g, unsigned long long *ret)
{
    long long mj = knob("mj", g->index, 0);
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    long long uptime_ms = now.tv_sec * 1000LL + now.tv_nsec / 1000000;
    *ret = (unsigned long long)(mj + knob("mw", g->index, 0) * uptime_ms / 1000);
    return g->slice < 0 && mj >= 0 ? OK : UNSUPPORTED;
}

int nvmlDeviceGetEnforcedPowerLimit(struct gpu *g, unsigned *ret)
{
    *ret = 300000;
    return g->slice < 0 ? OK : UNSUPPORTED;
}

int nvmlDeviceGetMigMode(struct gpu *g, unsigned *now, unsigned *planned)
{
    *now = *planned = knob("slices", g->index, 0) > 0;
    return OK;
}

int nvmlDeviceGetMaxMigDeviceCount(struct gpu *g, unsigned *ret)
{
    (void)g;
    *ret = 7;
    return OK;
}

int nvmlDeviceGetMigDeviceHandleByIndex(struct gpu *g, unsigned i, void **ret)
{
    if (i >= 7 || (i + 1) / 2 >= knob("slices", g->index, 0) ||
        i % 2) /* every second slot is empty */
        return NOT_FOUND;
    *ret = &gpus[g->index][i + 1];
    return OK;
}

int nvmlDeviceGetP2PStatus(struct gpu *a, struct gpu *b, int what, int *status)
{
    int each = (int)knob("nvlink", -1, 0);
    *status = what == 2 && each && a->index / each == b->index / each ? OK : 5; /* not supported */
    return a == b ? INVALID : OK;
}

int nvmlDeviceGetTopologyCommonAncestor(struct gpu *a, struct gpu *b, int *level)
{
    int each = (int)(knob("gpus", -1, 2) / knob("sockets", -1, 1));
    *level = a->index / each == b->index / each ? 30 : 50; /* host bridge, or only the system */
    return OK;
}

int nvmlDeviceGetTemperature(struct gpu *g, int sensor, unsigned *ret)
{
    *ret = (unsigned)knob("celsius", g->index, 0);
    return sensor == 0 ? OK : INVALID;
}

int nvmlInit(void)
{
    return nvmlInit_v2();
}

int nvmlSystemGetCudaDriverVersion_v2(int *version)
{
    *version = machine_get() ? (int)machine_get()->cuda_version : 13020;
    return OK;
}

int nvmlDeviceGetHandleByPciBusId_v2(const char *id, void **ret)
{
    const char *bus = strchr(id, ':');
    return bus ? nvmlDeviceGetHandleByIndex_v2((unsigned)strtoul(bus + 1, NULL, 16) - 1, ret)
               : INVALID;
}

int nvmlDeviceGetNvLinkRemoteDeviceType(struct gpu *g, unsigned link, int *type)
{
    (void)g;
    (void)link;
    (void)type;
    return UNSUPPORTED;
}

int nvmlDeviceGetNvLinkRemotePciInfo_v2(struct gpu *g, unsigned link, void *pci)
{
    (void)g;
    (void)link;
    (void)pci;
    return UNSUPPORTED;
}

int nvmlInitWithFlags(unsigned flags)
{
    (void)flags;
    return nvmlInit_v2();
}

int nvmlSystemGetDriverVersion(char *out, unsigned size)
{
    snprintf(out, size, "%lld.0.0", knob("version", -1, 595));
    return OK;
}

int nvmlDeviceGetPciInfo_v3(struct gpu *g, void *ret)
{
    struct {
        char legacy_id[16];
        unsigned domain, bus, device, device_id, subsystem_id;
        char id[32];
    } info = {.bus = (unsigned char)(g->index + 1)};
    snprintf(info.legacy_id, sizeof info.legacy_id, "0000:%02X:00.0", info.bus);
    snprintf(info.id, sizeof info.id, "00000000:%02X:00.0", info.bus);
    memcpy(ret, &info, sizeof info);
    return OK;
}

int nvmlDeviceGetPowerUsage(struct gpu *g, unsigned *ret)
{
    *ret = 60000 + 2400 * (unsigned)knob("busy", g->index, 0); /* milliwatts */
    return OK;
}

int nvmlDeviceGetClockInfo(struct gpu *g, int clock, unsigned *ret)
{
    (void)g;
    (void)clock;
    *ret = 1410; /* MHz */
    return OK;
}

int nvmlDeviceGetCudaComputeCapability(struct gpu *g, int *major, int *minor)
{
    (void)g;
    *major = 8;
    *minor = 0;
    return OK;
}
