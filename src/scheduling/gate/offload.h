/* Offloading: copies some of the process's regions (regions.h) to host memory and frees them on the
 * GPU, and later puts them back at the same addresses. The context, and all other memory, stay.
 *
 * The normal path, through the steps of `offload_step` in the shared page (protocol.h):
 *
 * 1. The shim sets `offload_target`, asks for GATE_OFFLOAD_OUT, and closes the gate.
 * 2. A native thread waits until no call is inside the driver, and the GPU's work has finished. It
 *    chooses regions up to the target, unused ones first, and reserves host memory for the others.
 * 3. It copies and unmaps one region after the other, and commits before the first unmapping. Then
 *    it reports GATE_OFFLOAD_AWAY. The program's other threads run on, and wait in the gate at
 *    their next use of the GPU. The shim may repeat step 1 for more.
 * 4. While the process waits for a lease, the shim may set `prefetch_target` and ask for
 *    GATE_OFFLOAD_IN. The thread reloads what exceeds the target, and reports GATE_OFFLOAD_AWAY.
 * 5. With a new lease, the shim asks for GATE_OFFLOAD_IN, and opens the gate after the answer.
 *
 * Before the commit, any failure leaves the memory as it was, and the shim may withdraw. After it,
 * each region is on the GPU or has a complete host copy. If step 4 or 5 fails, the process stays
 * offloaded with its copies, and the step can be repeated.
 */
#ifndef REITOS_GATE_OFFLOAD_H
#define REITOS_GATE_OFFLOAD_H

#include <stdbool.h>

#include "gate/client.h"

/* Calls that may touch device memory. Each counts itself here first, and only then checks
 * offload_is_engaged(), so that either it sees the request or the offloading thread sees the call.
 */
extern atomic_uint offload_calls;

bool offload_start(void); /* before the first region is added; false if there is no thread */

/* Whether device memory is off limits. The context can still answer queries then, unless the driver
 * has checkpointed it as well. */
static inline bool offload_is_engaged(void)
{
    return gate_offload_step(client_page->offload_step) != GATE_OFFLOAD_NONE;
}

/* For a process whose shim has gone: waits up to a minute for free memory, and returns whether its
 * own is back. */
bool offload_return_alone(void);
void offload_reset_after_fork(void);

/* Whether there is memory to offload; whether some is on the host and is to stay there until a
 * lease, and the rest is not in a checkpoint of the driver. */
GATE_EXPORT int reitos_gate_offloadable(void);
GATE_EXPORT int reitos_gate_offloaded(void);
/* Declares that a range holds no data, so that its regions are offloaded without a copy. `stamp` is
 * the reitos_gate_stamp() from before the caller found that out. Any later use of the GPU cancels
 * the declaration. Any thread. */
GATE_EXPORT void reitos_gate_mark_unused(uint64_t address, uint64_t size, unsigned stamp);
/* Copies device memory to `target` without a lease, for a savepoint. Returns false if the process
 * is not offloaded, the range is not wholly in regions, or the driver has checkpointed a part of
 * it. Any thread. */
GATE_EXPORT int reitos_gate_read_offloaded(char *target, uint64_t source, uint64_t size);

#endif
