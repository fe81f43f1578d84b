/* The driver's last answers to the context queries that PyTorch makes even for work on the CPU.
 * A checkpointed driver may block every call, and these answers cannot change meanwhile. Any
 * thread. `a0` to `a2` are the first arguments of the call. */
#ifndef REITOS_GATE_QUERY_CACHE_H
#define REITOS_GATE_QUERY_CACHE_H

#include <stdbool.h>

#include "gate/classify.h"

void query_cache_record(enum call_class kind, void *a0, void *a1, void *a2); /* after a success */
bool query_cache_answer(enum call_class kind, void *a0, void *a1, void *a2); /* false: unknown */

#endif
