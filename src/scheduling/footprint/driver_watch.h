/* Finds out from /proc whether a process tree has loaded the CUDA driver. Asking NVML instead could
 * keep a laptop's GPU from sleeping. One thread. A zeroed watch has seen nothing yet. */
#ifndef REITOS_FOOTPRINT_DRIVER_WATCH_H
#define REITOS_FOOTPRINT_DRIVER_WATCH_H

#include "footprint/tree_meter.h"

struct driver_watch {
    pid_t user;           /* a member that has loaded the driver; or 0 */
    uint64_t fingerprint; /* of the members and their libraries at the last search */
};

/* Updates `user` for the members of the tree's last survey. */
void driver_watch_update(struct driver_watch *w, const struct tree_meter *tree);

#endif
