/* Puts the programs that this process starts under the CUDA gate. Only before threads start. */
#ifndef REITOS_CLI_JOB_GATE_H
#define REITOS_CLI_JOB_GATE_H

#include "base/formats/json.h"

/* Returns a tenant's name for this process, such as "exec:4711:python". The caller frees it. */
char *job_gate_name(const char *prefix, const char *program);
/* `gate` is from the shim's answer. CUDA_VISIBLE_DEVICES stays as it is. */
int job_gate_enter(const json_t *gate, const char *tenant, struct err *e) WARN_UNUSED;

#endif
