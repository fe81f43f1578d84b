/* What the tenants of one host share: the gate socket, the checkpoint helper and the choice of home
 * GPUs. One for each shim; loop thread only. */
#ifndef REITOS_GPU_GPU_HOST_H
#define REITOS_GPU_GPU_HOST_H

#include "gpu/handover_cost.h"
#include "lease/lend.h"

struct gpu_tenant;

struct gpu_host {
    uv_loop_t *loop;
    struct lend *lend;          /* borrowed */
    const char *data, *runtime; /* the data folder; borrowed */
    struct list tenants;
    int64_t crowded_until_us; /* monotonic; until then, idle kernels expect to have to exit */
    int64_t polled_us;        /* monotonic */
    struct handover_cost offload_cost, reload_cost;
    struct nvml *nvml;      /* for the sizes of contexts; NULL until one is measured */
    uint64_t context_bytes; /* of the context that was measured last; 0: none was */
    /* NULL until gpu_host_enable() */
    struct gate_server *server;
    struct checkpointer *checkpointer;
    char *socket_path, *library_path;
    char *fault; /* why gpu_host_enable() failed */
};

/* Borrows both folders: `data` has the usage log, and `runtime` the sockets. */
struct gpu_host *gpu_host_new(uv_loop_t *loop, struct lend *lend, const char *data,
                              const char *runtime);
void gpu_host_free(struct gpu_host *host); /* after the kernels' tenants are closed */
/* Starts listening for gates. A repeated call only changes the timeout. */
int gpu_host_enable(struct gpu_host *host, int64_t checkpoint_timeout_s, struct err *e) WARN_UNUSED;
/* Adds `gate`, or the `fault` that disables it, to the answer of the `devices` operation. */
void gpu_host_describe(const struct gpu_host *host, json_t *model);
/* Adds the gate to a kernel's environment; `tenant` is NULL for a zygote. */
void gpu_host_set_environment(const struct gpu_host *host, json_t *env, const char *tenant,
                              uint32_t gpus);
/* Up to `count` responding GPUs, least loaded first; a bit for each. */
uint64_t gpu_host_choose_devices(struct gpu_host *host, uint32_t count);
/* `devices` and such GPUs, up to `count` in all. */
uint64_t gpu_host_add_devices(struct gpu_host *host, uint64_t devices, uint32_t count);
/* While processes use CUDA: measures outside use and keeps the helpers, at most once a second. */
void gpu_host_poll(struct gpu_host *host, int64_t now);
/* Before the kernel `pid` runs `code`: the GPUs that it names by ordinal will be visible once CUDA
 * is initialized. If that is too late, returns their number, which the cell must request; otherwise
 * 0. */
uint32_t gpu_host_note_code(struct gpu_tenant *t, pid_t pid, const char *code);
bool gpu_host_owns_pid(void *host, int64_t pid); /* whether the process is gated by this shim */

#endif
