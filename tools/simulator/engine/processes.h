/* Follows each kernel's process through the scheduler's actions, and says how long they take.
 *
 * A process is on its GPUs, perhaps partly offloaded, or is swapped out to host memory by the
 * driver, or has exited after saving its state. The driver's checkpoint fails if the cell does not
 * allow one or the host lacks memory. An idle process then exits instead, and a running one stays.
 * Nothing here calls the scheduler. Kernels have the scheduler's numbers, and times are
 * microseconds. */
#ifndef REITOS_SIM_PROCESSES_H
#define REITOS_SIM_PROCESSES_H

#include "simulator/engine/host.h"
#include "simulator/engine/sim.h"

enum process_place { PROCESS_RESIDENT, PROCESS_SWAPPED, PROCESS_EXITED, PROCESS_SUSPENDED };

struct process {
    const struct trace_cell *cell; /* the latest that has started; NULL: it has no state yet */
    enum process_place place;
    uint32_t node, boots; /* the latter: of that node, when the cell started */
    uint64_t devices;     /* of that cell */
    uint64_t awaited;     /* the GPU to which its waiting cell is bound */
    uint32_t share;       /* of a GPU that is shared by memory; otherwise 0 */
    uint32_t offloaded;   /* of `share`, while it is resident */
    bool is_pausing;      /* its cell is to pause, and the scheduler awaits the answer */
    int64_t swapped;      /* bytes of host memory */
    int64_t copy_us;      /* the duration of its latest offloading */
    int64_t evicted_at; /* when the eviction or offloading in progress is over; 0: there is none */
};

struct processes {
    const struct sim_conf *conf;
    struct process *items; /* by kernel */
    struct host *hosts;    /* by node */
    uint32_t count;        /* of items */
    uint64_t boots;
    int64_t overlap_us; /* of an offloading that ends now, during which others could prefetch */
};

/* Returns the time to swap this share of a GPU out and back in. */
int64_t processes_handover(const struct processes *all, uint32_t share);
/* Returns the thousandths of a shared GPU that these bytes take, rounded up; at most all. */
uint32_t processes_share(const struct processes *all, int64_t bytes);
int64_t processes_copy_time(const struct processes *all, uint32_t share); /* to offload or reload */
/* Starts to offload until only `keep` thousandths stay, and returns the duration.
 * Returns -1 if the process must leave its GPU in another way. */
int64_t processes_offload(struct processes *all, uint32_t kernel, uint32_t keep);
/* Returns unused devices for the cell on the node that has the kernel's process, or 0. */
uint64_t processes_home_devices(const struct processes *all, uint32_t kernel,
                                const struct trace_cell *cell);
/* Returns the GPU of the only node for which a process must wait, if the driver cannot move it. */
uint64_t processes_bind(struct processes *all, uint32_t kernel);

/* Carries out SCHED_START or SCHED_RESUME, and returns the time until the cell runs. */
int64_t processes_start(struct processes *all, int64_t now, const struct sched_action *a,
                        const struct trace_cell *cell, uint32_t share);
/* Starts a checkpoint, and returns its duration, or -1 if none is possible. */
int64_t processes_swap_out(struct processes *all, uint32_t kernel);
/* Starts to take an idle process off its GPU, and returns how long that takes. */
int64_t processes_evict(struct processes *all, uint32_t kernel);
void processes_paused(struct processes *all, uint32_t kernel);
/* The kernel's cell has ended or been suspended. */
void processes_ended(struct processes *all, int64_t now, uint32_t kernel);
void processes_close(struct processes *all, uint32_t kernel);

#endif
