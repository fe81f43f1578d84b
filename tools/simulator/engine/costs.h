/* What the simulator assumes about a cell: how it can be preempted, how large its state is, and how
 * long each action takes. Pure functions; times are microseconds and sizes are bytes.
 * docs/tools/simulator.md says which defaults are measured and which are assumed. */
#ifndef REITOS_SIM_COSTS_H
#define REITOS_SIM_COSTS_H

#include "simulator/engine/trace.h"

#define SIM_GIB (1LL << 30)
#define SIM_STATE SIM_GIB       /* the usual sim_model.state */
#define SIM_CONTEXT (400 << 20) /* the usual sim_model.context */

struct sim_costs {
    int64_t warm;     /* a cell starts in a process that exists */
    int64_t restore;  /* a process is made from the state that its node has, without `load` */
    int64_t move;     /* beyond that, if the state comes from another node, without `transfer` */
    int64_t cold;     /* a job or a process with nothing in it */
    int64_t pause;    /* until the driver has freed the devices of a running cell */
    int64_t resume;   /* until that cell runs again */
    int64_t carry;    /* a preempted cell or a tenant of a shared GPU changes nodes */
    int64_t handover; /* per GiB, out and back in; replaces pause and resume on a shared GPU */
    int64_t offload;  /* per GiB and direction */
    int64_t protect;  /* a cell runs this long until it has a rehearsed savepoint */
    int64_t exit;     /* a suspended cell finishes its iteration and exits, without `save` */
    int64_t restart;  /* its new process imports its libraries, before it queues again */
    int64_t release;  /* an idle kernel that the driver cannot checkpoint leaves its devices */
    int64_t save, load, transfer; /* per GiB of state */
    int64_t boot;                 /* a stopped node starts */
};
extern const struct sim_costs sim_costs;

/* Which cells the driver can checkpoint. Cells on several GPUs usually use NCCL, which it cannot.
 */
enum sim_checkpoints { SIM_CHECKPOINTS_SINGLE, SIM_CHECKPOINTS_ALL, SIM_CHECKPOINTS_OFF };

struct sim_model {
    enum sim_checkpoints checkpoints;
    enum sched_savepoints savepoints;
    int64_t state;     /* of cells for which the trace gives no size */
    int64_t context;   /* of a process on a shared GPU; 0: nothing can be offloaded */
    int64_t host_idle; /* a node without cells stops after this long; 0: nodes always run */
};

bool costs_can_checkpoint(const struct sim_model *m, const struct trace_cell *c);
bool costs_can_offload(const struct sim_model *m, const struct trace_cell *c); /* on a shared GPU */
bool costs_can_suspend(const struct sim_model *m, const struct trace_cell *c);
int64_t costs_state(const struct sim_model *m, const struct trace_cell *c);
/* Returns the host memory that a checkpoint of the cell's devices takes. */
int64_t costs_checkpoint_size(const struct trace_cell *c);
int64_t costs_for_size(int64_t per_gib, int64_t bytes);

#endif
