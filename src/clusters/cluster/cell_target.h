/* Chooses the node on which a cell continues after it has stepped aside.
 *
 * The node must have the cell's resources, and hardware that computes the same results. The choice
 * rests on heartbeats, so the cell may still have to queue there. To make that rare, a node to
 * which this one is sending a kernel does not count as free. Loop thread only. */
#ifndef REITOS_CLUSTER_CELL_TARGET_H
#define REITOS_CLUSTER_CELL_TARGET_H

#include "gateway/kernels/kernels.h"

struct cell_target_query {
    const char *need;      /* the cell's resources, as in "gpu=1"; may be empty */
    bool may_queue;        /* a busy node will do if none is free */
    const char *only;      /* the one node to consider; or NULL */
    const json_t *refused; /* {name: true} of nodes to leave out; or NULL */
};

/* Returns another node for the cell of `k`, or NULL with the reason in `e`. */
const struct host *cell_target_find(const struct kernel *k, const struct cell_target_query *query,
                                    struct err *e);
/* Notes that `k` is about to use the free resources of `to`. */
void cell_target_claim(struct kernel *k, const struct host *to);
/* Lets that claim expire soon, because the migration has ended. */
void cell_target_settle(struct kernel *k);
/* Returns this node's `instructions` for its heartbeats. Static. */
const char *cell_target_instructions(void);

#endif
