/* Shares regions (regions.h) between processes, in place of the driver's cuIpc functions.
 *
 * Those reject virtual memory, which is shared as a file descriptor instead. So the exporter pins
 * the block, and fills the program's IPC handle with the name of a socket. A thread of the gate
 * sends each piece's descriptor to any process of the same user that presents the handle. The
 * importer maps them as a pinned block, which backing.c frees.
 *
 * Other memory and other handles are passed to the driver. An importer without the gate, or whose
 * exporter has exited or does not answer for a minute, gets an error. Any thread.
 */
#ifndef REITOS_GATE_REGION_SHARING_H
#define REITOS_GATE_REGION_SHARING_H

#include "gate/hooks.h"

int region_sharing_export(const struct driver_call *call); /* cuIpcGetMemHandle() */
int region_sharing_import(const struct driver_call *call); /* cuIpcOpenMemHandle() */
void region_sharing_reset_after_fork(void);

#endif
