/* Backs the blocks of PyTorch's allocator with virtual memory, so that they can be offloaded.
 *
 * cuMemAlloc() ties an address to its memory. So the gate answers that call with reserved addresses
 * and mapped handles instead, each of which is a region (regions.h). With expandable segments
 * PyTorch maps handles itself. It then gets an alias in place of each handle, because offloading
 * replaces the driver's.
 *
 * Memory of any other library, such as NCCL's buffers, is left to the driver. A region is pinned,
 * and stays on the GPU, once a call may have registered it with a network card or another process.
 *
 * If the driver has no virtual memory, or refuses it, the program's own call is made. Any thread.
 */
#ifndef REITOS_GATE_BACKING_H
#define REITOS_GATE_BACKING_H

#include <stdint.h>

#include "gate/hooks.h"

/* Makes the call, or does its job in another way. Returns the CUresult. */
typedef int backing_handler(const struct driver_call *call);

/* Returns the handler for a driver function, or NULL if regions do not concern it. */
backing_handler *backing_find_handler(const char *name, const struct call_rule *rule);
/* Returns whether a copy between two device addresses needs cudaMemcpyPeerAsync(), and then sets
 * the devices. Without peer access, cudaMemcpyAsync() is valid between GPUs only for memory of
 * cuMemAlloc(), which PyTorch believes that it has. May wait for a lease. */
bool backing_needs_peer_copy(uint64_t to, uint64_t from, int *to_device, int *from_device);
/* Frees the regions that cuMemAlloc() would have lost with this context. */
void backing_drop_context(const void *context);

#endif
