/* The part of `struct lend` that preempts through savepoints; see sched/suspension.h. It works
 * alike with and without a broker. Loop thread only.
 *
 *     suspension_offer(l, loan, &cost);
 *     ...                                // LOAN_WANTED, and loan_status(loan)->suspending is set
 *     suspension_done(l, loan);          // the savepoint is durable and the processes have ended
 *     lend_end(l, loan);
 *     rc = lend_ask(l, loan, &e);        // whenever the new process needs the resources
 *     suspension_offer(l, loan, &cost);  // once the run makes progress again, and not earlier
 *
 * A loan that is `suspending` is still granted and can be resized, so its run can reach a boundary
 * and save. It is never `preempting` or paused at the same time. The request is never withdrawn:
 * the owner answers with suspension_done(), suspension_failed() or a plain lend_end().
 */
#ifndef REITOS_LEASE_SUSPENSION_H
#define REITOS_LEASE_SUSPENSION_H

#include "lease/lend.h"
#include "sched/suspension.h"

/* Convert the values of --lend-savepoints. An unknown name counts as "off". */
enum sched_savepoints suspension_mode(const char *name);
const char *suspension_mode_name(enum sched_savepoints mode);

/* Returns whether the settings let the scheduler suspend runs at all. */
bool suspension_enabled(const struct lend *l);
/* Declares that the owner's run can be suspended at this cost; NULL withdraws the offer. May be
 * called in any state, and repeated cheaply. The offer outlasts lend_end(), but not
 * suspension_done(). Withdrawing it does not answer a request. */
void suspension_offer(struct lend *l, struct loan *loan, const struct sched_suspension *cost);
/* Returns how long after the request the owner should give up and call suspension_failed(). A
 * broker that gets no answer assumes a failure somewhat later, and revokes nothing. */
int64_t suspension_timeout_us(const struct loan *loan);
/* Reports that the run keeps its lease. Does nothing unless the loan is `suspending`. */
void suspension_failed(struct lend *l, struct loan *loan);
/* Reports that the run has stepped aside, so that the loan's next requests inherit its history.
 * Call it before lend_end(), which must follow. Without a grant it only withdraws the offer. */
void suspension_done(struct lend *l, struct loan *loan);
/* Drops the history of a run that will not continue here. May be called in any state. */
void suspension_forget(struct lend *l, struct loan *loan);

#endif
