/* The owner's side of a preemption through a savepoint, shared by kernels and jobs
 * (docs/internals/design.md).
 *
 * The normal path: the run makes an offer, the scheduler chooses it, and `ask` passes the request
 * on. Once the savepoint is durable, the owner calls suspender_commit() and ends the processes.
 * When they have ended, it calls suspender_finish(), and then ends the lease.
 *
 * If the run declines or misses its deadline, the scheduler is notified and the run keeps its
 * lease.
 *
 * Loop thread only. The struct is embedded in its owner. */
#ifndef REITOS_GPU_SUSPENDER_H
#define REITOS_GPU_SUSPENDER_H

#include "base/io/loop.h"
#include "lease/lend.h"

/* Asks the run to step aside by `deadline_us` (monotonic). 0 withdraws the request. */
typedef void suspender_ask_fn(void *loan_arg, int64_t deadline_us);

enum suspender_state { SUSPENDER_IDLE, SUSPENDER_ASKED, SUSPENDER_COMMITTED };

struct suspender {
    uv_loop_t *loop;
    struct lend *lend;
    struct loan *loan;
    suspender_ask_fn *ask;
    struct loop_timer *deadline;
    enum suspender_state state;
    int64_t asked_us;         /* monotonic */
    int64_t save_us;          /* of the present offer; 0 if there is none */
    int64_t measured_save_us; /* from the last request to its suspender_finish(); or 0 */
};

void suspender_init(struct suspender *s, uv_loop_t *loop, struct lend *lend, struct loan *loan,
                    suspender_ask_fn *ask);
/* Forgets the run, its offer and its history. Also call it before lend_close(). */
void suspender_reset(struct suspender *s);

/* Publishes the run's estimates, in seconds. Any values are safe. */
void suspender_offer(struct suspender *s, double save_s, double restart_s);
void suspender_withdraw(struct suspender *s);

/* Passes the scheduler's request on, or withdraws it. Call it after every event of the loan. */
void suspender_review(struct suspender *s);
void suspender_decline(struct suspender *s); /* the run has refused; ignored unless it was asked */
void suspender_commit(struct suspender *s);  /* its processes are ending; allowed in any state */
void suspender_finish(struct suspender *s);  /* before lend_end(); ignored unless committed */

#endif
