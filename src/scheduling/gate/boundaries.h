/* Lets the ranks of a job wait at the same boundary while they are offloaded (offload.h).
 *
 * A rank that waited in the gate in the middle of a step would leave the others in a collective,
 * which times out. So each rank counts its boundaries in the shared page, the shim names one that
 * none has passed, and it offloads the job only once all ranks are parked there.
 *
 * A process that is no rank may offer to park too, because it can take a savepoint only at a
 * boundary. The shim waits for it only as long as it has asked.
 *
 * One thread of the process parks. python/reitos/resources/gate.py makes the calls.
 */
#ifndef REITOS_GATE_BOUNDARIES_H
#define REITOS_GATE_BOUNDARIES_H

#include "gate/client.h"

void boundaries_publish(struct gate_page *page); /* in the new page, at cuInit */

/* `size` is that of the process's group, or 0 outside one. The count of boundaries restarts. */
GATE_EXPORT void reitos_gate_set_group_size(unsigned size);
/* Counts a boundary. If it returns true, call reitos_gate_stay_parked() for as long as that returns
 * true, and then reitos_gate_unpark(). The second sleeps briefly, so signals can be handled. */
GATE_EXPORT int reitos_gate_pass_boundary(void);
GATE_EXPORT int reitos_gate_stay_parked(void);
GATE_EXPORT void reitos_gate_unpark(void);

/* For a process that is no rank. The last stands in for reitos_gate_pass_boundary(). */
GATE_EXPORT void reitos_gate_set_boundary_wait(unsigned ms);
GATE_EXPORT int reitos_gate_parking_requested(void);
GATE_EXPORT void reitos_gate_park_alone(void);

#endif
