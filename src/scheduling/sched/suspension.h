/* Preemption through savepoints. The same rules for threads and callbacks apply as in sched.h.
 *
 * The scheduler *pauses* a victim, which keeps its process, or *suspends* it: the run saves, its
 * process ends, and it queues again as a new cell of the same kernel.
 *
 *     sched_offer(s, now, kernel, &cost);      // the run can be suspended from now on
 *     ...                                      // act() says SCHED_SUSPEND; the cell still runs
 *     sched_suspended(s, now, cell);           // its savepoint is durable, its process has ended
 *     sched_ended(s, now, cell);
 *     cell = sched_submit(s, now, kernel, &need, 0, &e); // SCHED_START, then sched_began()
 *     sched_offer(s, now, kernel, &cost);      // it has restored its state and runs again
 *
 * Between sched_suspended() and the next offer, the kernel's cells inherit the run's service and
 * credit, rank as paused cells, start with at least its former share, and are not preempted. If no
 * offer comes, that ends once they have run for several times `restart_us`.
 */
#ifndef REITOS_SCHED_SUSPENSION_H
#define REITOS_SCHED_SUSPENSION_H

#include "sched/sched.h"

#define SCHED_SUSPENSION_MAX_US (3600 * SCHED_SECOND) /* larger costs count as this much */

struct sched_suspension {
    int64_t save_us;    /* from SCHED_SUSPEND until the resources are free */
    int64_t restart_us; /* from there until the run makes progress again, without queueing */
};

/* Returns whether a scheduler with these settings ever says SCHED_SUSPEND. */
bool sched_may_suspend(const struct sched_conf *conf);
/* Declares that the kernel's run can be suspended at this cost; NULL withdraws the offer. It holds
 * for the kernel's later cells too, until it is withdrawn or sched_suspended() is called. */
void sched_offer(struct sched *s, int64_t now, uint32_t kernel,
                 const struct sched_suspension *cost);
/* Records the run's history for the kernel's next cells. sched_ended() must follow. It may also be
 * called for a cell that has its resources and was not told to suspend. */
void sched_suspended(struct sched *s, int64_t now, uint32_t cell);
/* Answers SCHED_SUSPEND: the cell keeps running. It is asked again after a delay that grows with
 * each failure. A plain sched_ended() is a valid answer too. */
void sched_suspend_failed(struct sched *s, int64_t now, uint32_t cell);
/* Drops the history of a suspended run that will not continue. Does nothing if there is none. */
void sched_forget_run(struct sched *s, int64_t now, uint32_t kernel);
/* Returns the share below which the kernel's elastic cell cannot shrink while it restores, or 0. */
uint32_t sched_least_share(const struct sched *s, uint32_t kernel);

/* Returns when preemption is expected to have freed what a waiting or growing cell needs, or
 * SCHED_EVER if that depends on when other cells end. */
int64_t sched_expected_start(struct sched *s, uint32_t cell);

#endif
