/* The energy of GPUs that no scheduler leases. Blocks as device/nvml.h does. One thread.
 *
 * Each GPU's energy is split among the processes that the driver lists on it:
 *
 * 1. by the utilization that the driver has sampled for each;
 * 2. without such samples, if the GPU is idle, by their memory;
 * 3. otherwise equally among those that are most likely to be working. That is a guess, so the
 *    energy does not count as measured.
 */
#ifndef REITOS_FOOTPRINT_GPU_METER_H
#define REITOS_FOOTPRINT_GPU_METER_H

#include <stdbool.h>
#include <sys/types.h>

/* Whether a process belongs to a running cell or script. */
enum gpu_user_state { GPU_USER_IDLE, GPU_USER_UNKNOWN, GPU_USER_RUNNING };

struct gpu_meter_ops {
    enum gpu_user_state (*state_of)(void *arg, pid_t pid);
    /* `pid` is 0 for a process that the driver hides, or lists under an ID from outside this
     * container. */
    void (*give)(void *arg, pid_t pid, double joules, bool measured);
};

struct gpu_meter;
/* Returns NULL without an NVIDIA driver. With `is_quiet`, it does not log a counter that fails. */
struct gpu_meter *gpu_meter_open(const struct gpu_meter_ops *ops, void *arg, bool is_quiet);
void gpu_meter_close(struct gpu_meter *m); /* NULL-safe */

/* Calls `give` for each process on each GPU, with its part of the energy since the last call. */
void gpu_meter_read(struct gpu_meter *m);

#endif
