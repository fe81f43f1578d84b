/* The GPUs of a process under `reitos run`. Any thread.
 *
 * Its user has not asked for a queue, so the process sees the same GPUs as it would without the
 * gate. Unless its job names one, they are *reordered* to start with the least loaded, as in the
 * list of GATE_WELCOME. It *claims* a GPU when it creates a context there, and its lease covers
 * only those. A set of claims has a bit for each entry in the list of GATE_WELCOME. */
#ifndef REITOS_GATE_CLAIMS_H
#define REITOS_GATE_CLAIMS_H

#include <stdbool.h>
#include <stdint.h>

#include "gate/classify.h"

bool claims_are_used(void); /* by this process's tenant */
/* Returns false if the queue lacks some of the host's GPUs, which reordering would hide. */
bool claims_lists_all_gpus(const char *listed);
/* Call it once, after cuInit. `listed` has the UUIDs of the queue's GPUs. Returns the number of
 * GPUs that the process sees. */
unsigned claims_init(const char *listed);
/* Returns the claims that a call needs, including `present`. They are 0 if it uses only GPUs that
 * the queue does not manage. */
uint64_t claims_for_call(enum call_class kind, void *const *args, uint64_t present);

#endif
