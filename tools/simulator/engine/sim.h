/* Replays a trace against the scheduler (sched/sched.h) in virtual time.
 *
 * A cell is submitted at its recorded time, but not before the one before it in its session has
 * ended; waiting for that is not the scheduler's. What the scheduler's actions cost is in `struct
 * sim_costs`. The same trace, configuration and seed give the same result, byte by byte, on every
 * machine. One thread per run. Times are microseconds, from the beginning of the trace.
 */
#ifndef REITOS_SIM_SIM_H
#define REITOS_SIM_SIM_H

#include "device/carbon.h"
#include "sched/sched.h"
#include "simulator/engine/costs.h"

struct sim_conf {
    struct sched_conf sched;
    struct sim_costs costs;
    struct sim_model model;
    const struct sched_size *nodes;
    uint32_t nnodes;
    /* Bytes of each GPU. If not 0, single-GPU cells of known size share by memory, under the
     * policies that the daemon offers. */
    int64_t gpu_memory;
    int64_t sample_us;           /* 0: no samples are taken */
    const struct carbon *carbon; /* deferrable cells wait for it, from its first hour on; NULL */
    int64_t (*clock_us)(void);   /* NULL: it is not measured how long decisions take */
    /* NULL, or called now and then with the number of cells that have ended. */
    void (*progress)(void *arg, uint32_t ended);
    void *arg;
};

struct sim_cell {                    /* what became of a cell of the trace */
    int64_t deferred;                /* waited for cleaner energy before it was submitted */
    int64_t submitted, began, ended; /* began: its first code; -1: refused */
    uint32_t pauses;                 /* by either method */
};

#define SIM_SLOW 10000 /* microseconds; slower decisions count as these */

struct sim_result {
    struct sched_totals totals;
    struct sim_cell *cells; /* as in the trace */
    uint64_t events, refused;
    uint64_t evictions;   /* of idle kernels from a shared GPU */
    uint64_t suspensions; /* those of totals.pauses that went through a savepoint */
    uint64_t host_starts;
    struct err refusal; /* of the first cell that no node could ever run */
    int64_t ended;
    struct sched_totals *samples; /* after each sample_us */
    size_t nsamples;
    uint32_t *took; /* how many events the scheduler has dealt with in so many microseconds */
};

void sim_run(const struct trace *t, const struct sim_conf *conf, struct sim_result *ret);
/* Microseconds within which it has dealt with so many per cent of the events. */
uint32_t sim_took(const struct sim_result *r, double percent);
void sim_result_free(struct sim_result *r);

#endif
