/* What the simulator knows of a node and the scheduler does not: whether it is running, how much of
 * its memory holds checkpoints, and whose process was last on each device. All zero is a node that
 * has never been used. Times are microseconds and sizes are bytes. */
#ifndef REITOS_SIM_HOST_H
#define REITOS_SIM_HOST_H

#include "sched/sched.h"

struct host {
    uint32_t cells; /* that have resources here, or are paused here */
    uint32_t boots;
    int64_t ready_at, idle_since;
    int64_t memory_used;           /* by requests and checkpoints */
    uint16_t users[SCHED_DEVICES]; /* cells that have each device */
    uint32_t last_kernel[SCHED_DEVICES];
};

/* Starts the node if it has never run or has had no cell for `idle_us`. Returns whether it did. */
bool host_boot(struct host *h, int64_t now, int64_t idle_us, int64_t boot_us);
void host_take_devices(struct host *h, uint64_t devices, uint32_t kernel);
void host_free_devices(struct host *h, uint64_t devices);
/* Returns `count` devices that no cell has, those in `prefer` first, or 0 if there are too few. */
uint64_t host_find_devices(const struct host *h, const struct sched_size *size, uint32_t count,
                           uint64_t prefer);
/* Returns whether a checkpoint would leave a tenth of the memory free, as the daemon requires. */
bool host_fits_checkpoint(const struct host *h, const struct sched_size *size, int64_t bytes);

#endif
