/* GPUs by NVIDIA's management library. Known only to device.c, footprint/gpu_meter.c and gpu/.
 *
 * Any call into the library can block for ever. So each runs in a thread of its own, and whoever
 * asks waits for all of them together DEVICE_WAIT_MS at most, and never twice for the same call.
 * One thread calls these functions.
 */
#ifndef REITOS_DEVICE_NVML_H
#define REITOS_DEVICE_NVML_H

#include "device/device.h"

struct nvml_process {
    uint32_t pid;
    uint64_t bytes; /* UINT64_MAX: not known */
};

struct nvml_sample {
    uint32_t pid;
    uint32_t percent; /* of the time in which the process kept a part of the GPU busy */
};

struct nvml_gpu {
    struct device device; /* but for `own` and `foreign` */
    uint32_t index; /* of the GPU, in the order of PCI addresses; the same for its MIG instances */
    /* Those that have a context on it; valid until the next nvml_refresh(). */
    const struct nvml_process *processes;
    uint32_t nprocesses;
    bool steady; /* `memory_used` did not change while they were listed */
    /* After nvml_sample_processes(): who has worked since the previous refresh or, if that was very
     * recent, in the driver's last sampling period. Valid like `processes`. */
    const struct nvml_sample *samples;
    uint32_t nsamples;
};

struct nvml;
/* `path` NULL: where the dynamic linker finds it. ERR_NOT_FOUND: there is none. ERR_UNSUPPORTED: it
 * lacks a function that is needed. */
int nvml_open(const char *path, struct nvml **ret, struct err *e) WARN_UNUSED;
void nvml_close(struct nvml *n);            /* NULL-safe */
void nvml_sample_processes(struct nvml *n); /* only before the first refresh */
/* `all` or only what devices_refresh_energy() promises. Returns how many GPUs and MIG instances are
 * known: 0 until the driver has answered for the first time, then always the same. */
size_t nvml_refresh(struct nvml *n, bool all);
const struct nvml_gpu *nvml_at(const struct nvml *n, size_t i);
bool nvml_is_starting(const struct nvml *n);  /* the last refresh gave up waiting for the list */
const char *nvml_fault(const struct nvml *n); /* as devices_fault() */

#endif
