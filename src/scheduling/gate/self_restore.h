/* Returns a checkpointed script to its GPUs after its shim has ended, since nobody else will.
 *
 * A restore that finds too little memory destroys the GPU state, so this first waits until NVML
 * shows enough. The shim's kernels have ended with it, so that is usually soon. After a deadline,
 * or without NVML, the process stays checkpointed. The caller serializes calls. */
#ifndef REITOS_GATE_SELF_RESTORE_H
#define REITOS_GATE_SELF_RESTORE_H

#include <stdbool.h>

/* Returns whether the process can use its GPUs again. `listed` is as for claims_init(). */
bool self_restore(const char *listed);

#endif
