/* The options of `reitos sim` that describe costs and preemption. Errors are ERR_INVALID. */
#ifndef REITOS_SIM_SIMMODEL_H
#define REITOS_SIM_SIMMODEL_H

#include "cli/core/cli.h"
#include "simulator/engine/costs.h"

#define SIMMODEL_COSTS                                                                   \
    "warm, restore, move, cold, pause, resume, carry, protect, exit, restart, release, " \
    "boot "                                                                              \
    "and, per GiB, handover, offload, save, load, transfer"

int simmodel_read_costs(const struct cli *c, struct sim_costs *ret, struct err *e) WARN_UNUSED;
int simmodel_read(const struct cli *c, struct sim_model *ret, struct err *e) WARN_UNUSED;
/* Reads a size from 1M to 16T, in bytes. Leaves `*ret` alone if the option is not given. */
int simmodel_read_size(const struct cli *c, const char *option, int64_t *ret,
                       struct err *e) WARN_UNUSED;

#endif
