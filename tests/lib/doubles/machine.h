/* TEST DOUBLE. The simulated machine that the CUDA driver and NVML doubles share between processes.
 *
 * It is a mapping of the file named by CUDA_DOUBLE_STATE. tests/lib/cuda_double.py creates the
 * file, mirrors this layout and documents the knobs. All functions are thread-safe. Sizes are
 * bytes.
 */
#ifndef DOUBLES_MACHINE_H
#define DOUBLES_MACHINE_H

#include <pthread.h>
#include <stdbool.h>
#include <stdint.h>

#define GPUS_MAX 8
#define PROCESSES_MAX 256

enum step {
    STEP_INIT,
    STEP_CONTEXT,
    STEP_GET_STATE,
    STEP_LOCK,
    STEP_CHECKPOINT,
    STEP_RESTORE,
    STEP_UNLOCK,
    STEPS
};
enum { FAULT_HANG = -1, FAULT_FAIL = -2, FAULT_CRASH = -3 }; /* a positive fault is a CUresult */
enum { MOVES_WORK, MOVES_IGNORED, MOVES_REFUSED };

struct process {
    /* A robust mutex held by the process's driver thread. Linux clears the owner on exit or exec,
     * which frees the slot and its device memory without the cooperation of the process. */
    union {
        pthread_mutex_t mutex;
        _Atomic uint32_t futex;
        char padding[64];
    } owner;
    _Atomic int64_t pid, state, fatal_error, is_probe, used[GPUS_MAX];
    _Atomic int64_t worked_ns[GPUS_MAX]; /* when its last launch or copy ends; monotonic */
};

struct machine {
    _Atomic int64_t gpus, memory, context_memory, link_ms_per_gib;
    _Atomic int64_t checkpoint_api, queries_block, launch_ms, corrupt_restore;
    _Atomic int64_t cuda_version, handover_ms_per_gib, time_slicing, moves, stale_bus_id;
    _Atomic int64_t clean_failures, private_calls_block, copy_ms_per_gib, copy_error;
    _Atomic int64_t copies_before_error, copy_fails_once;
    _Atomic int64_t fault[STEPS], probe_fault[STEPS], delay_ms[STEPS];
    _Atomic int64_t lost[GPUS_MAX], foreign[GPUS_MAX], busy_until_ns[GPUS_MAX];
    _Atomic int64_t attempts[STEPS], peak_processes[GPUS_MAX];
    _Atomic int64_t bytes_to_host, bytes_to_device, checkpoints, restores, copy_ns;
    _Atomic int64_t moved, failed_restores, probes, shortages;
    struct process processes[PROCESSES_MAX];
};

#pragma GCC visibility push(hidden)
/* NULL if CUDA_DOUBLE_STATE is unset or its file is gone. The mapping lasts for the process. */
struct machine *machine_get(void);
/* Claims a slot for as long as the calling thread lives. NULL if all are taken. */
struct process *machine_register_process(void);
/* In the caller's PID namespace if the file STATE.pids exists, and then 0 if it is not visible. */
int machine_pid(const struct process *p);
struct process *machine_find_process(int pid); /* NULL unless it is alive and has called cuInit */
int64_t machine_used_by(const struct process *p, int gpu); /* 0 for a dead process */
int64_t machine_used(int gpu);
/* Adds to the usage of `p`, or returns false if the GPU is short of memory. */
bool machine_reserve(struct process *p, int gpu, int64_t bytes);
#pragma GCC visibility pop

#endif
