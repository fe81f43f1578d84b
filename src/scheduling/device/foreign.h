/* Foreign GPU processes: their names, and which of them do not block a lease. Any thread. */
#ifndef REITOS_DEVICE_FOREIGN_H
#define REITOS_DEVICE_FOREIGN_H

#include "device/device.h"

/* Adds the process to `ignored`, or to `foreign`, `outside_programs` and their names. `ignore` is
 * as in struct devices_conf. */
void foreign_add_process(struct device *device, uint32_t pid, const char *ignore);
/* Adds the process only to `outside_programs` and their names, unless it is ignored. */
void foreign_add_covered_process(struct device *device, uint32_t pid, const char *ignore);

#endif
