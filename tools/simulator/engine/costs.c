#include "simulator/engine/costs.h"

#define USUAL_GPU_MEMORY (8 * SIM_GIB) /* what `pause` and `resume` assume, too */

const struct sim_costs sim_costs = {.warm = 20000,
                                    .restore = 300000,
                                    .move = 100000,
                                    .cold = 30 * SCHED_SECOND,
                                    .pause = 1700000,
                                    .resume = 1000000,
                                    .carry = 5 * SCHED_SECOND,
                                    .handover = 450000,
                                    .offload = 100000,
                                    .protect = 65 * SCHED_SECOND,
                                    .exit = 1000000,
                                    .restart = 4400000,
                                    .release = 4400000,
                                    .save = 630000,
                                    .load = 1450000,
                                    .transfer = 3900000,
                                    .boot = 120 * SCHED_SECOND};

bool costs_can_checkpoint(const struct sim_model *m, const struct trace_cell *c)
{
    if (m->checkpoints == SIM_CHECKPOINTS_OFF)
        return false;
    if (c->preemption == TRACE_PREEMPTION_UNKNOWN)
        return m->checkpoints == SIM_CHECKPOINTS_ALL || c->need.devices <= 1;
    return c->preemption == TRACE_PREEMPTION_CHECKPOINT || c->preemption == TRACE_PREEMPTION_BOTH;
}

bool costs_can_offload(const struct sim_model *m, const struct trace_cell *c)
{
    return m->context && c->preemption == TRACE_PREEMPTION_UNKNOWN;
}

bool costs_can_suspend(const struct sim_model *m, const struct trace_cell *c)
{
    if (m->savepoints == SCHED_SAVEPOINTS_OFF)
        return false;
    return c->preemption != TRACE_PREEMPTION_NEVER && c->preemption != TRACE_PREEMPTION_CHECKPOINT;
}

int64_t costs_state(const struct sim_model *m, const struct trace_cell *c)
{
    if (c->state)
        return c->state;
    return c->gpu_memory ? c->gpu_memory : m->state;
}

int64_t costs_checkpoint_size(const struct trace_cell *c)
{
    return c->need.devices * (c->gpu_memory ? c->gpu_memory : USUAL_GPU_MEMORY);
}

int64_t costs_for_size(int64_t per_gib, int64_t bytes)
{
    /* The largest cost times the largest state would overflow the clock. */
    static const double year = 365.0 * 86400 * SCHED_SECOND;
    double time = (double)bytes / SIM_GIB * (double)per_gib;
    return (int64_t)(time < year ? time : year);
}
