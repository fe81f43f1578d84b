/* Every change of a loan's status. Private to this folder.
 *
 * Both back ends use these, so a loan behaves alike under either. They assert their preconditions,
 * and call neither the scheduler nor the owner, except for loan_deny().
 */
#ifndef REITOS_LEASE_LOAN_TRANSITIONS_H
#define REITOS_LEASE_LOAN_TRANSITIONS_H

#include "lease/loan.h"

void loan_request(struct loan *loan, int64_t now);        /* NONE -> WAITS */
void loan_grant(struct loan *loan, uint64_t devices);     /* WAITS or STOPPED -> HAS */
void loan_pause(struct loan *loan);                       /* HAS -> STOPPED; a residue stays */
void loan_end(struct loan *loan);                         /* any other state -> NONE */
void loan_deny(struct loan *loan, const struct err *why); /* after loan_end(); calls loan->tell */

/* In HAS. */
void loan_set_cores(struct loan *loan, uint32_t *cores, uint32_t count); /* takes `cores` */
void loan_start(struct loan *loan, int64_t now); /* a period of use starts */
struct loan_usage loan_renew(struct loan *loan); /* returns the usage so far, and resets it */
void loan_restore_usage(struct loan *loan, const struct loan_usage *earlier);
void loan_set_share(struct loan *loan, uint32_t share, bool resizing);
void loan_set_charge(struct loan *loan, uint32_t charge);
void loan_begin_preemption(struct loan *loan);
void loan_end_preemption(struct loan *loan);
void loan_begin_suspension(struct loan *loan);
void loan_fail_suspension(struct loan *loan);
void loan_step_aside(struct loan *loan);
/* Before loan_end(): the owner's processes remain on the devices. `pid` may be 0. */
void loan_stay(struct loan *loan, int64_t pid);

/* In any state. */
void loan_set_pid(struct loan *loan, int64_t pid);
void loan_set_residency(struct loan *loan, bool gated, bool resident);
void loan_set_resizing(struct loan *loan, bool resizing);
void loan_shrink_idle(struct loan *loan, uint32_t share); /* a larger one is ignored */
bool loan_grow_idle(struct loan *loan, uint32_t share);   /* returns whether it was smaller */
void loan_set_crowded(struct loan *loan, bool crowded);
void loan_set_limits(struct loan *loan, uint32_t share, uint64_t bytes);
void loan_set_offer(struct loan *loan, const struct sched_suspension *offer); /* NULL withdraws */
void loan_set_least_share(struct loan *loan, uint32_t share);
void loan_forget_run(struct loan *loan);
void loan_vacate(struct loan *loan);
void loan_demand_release(struct loan *loan, int64_t wanted_us); /* 0 withdraws the demand */
bool loan_set_keep_share(struct loan *loan, uint32_t share);    /* returns whether it has changed */
void loan_refuse_release(struct loan *loan);
void loan_set_deadline(struct loan *loan, int64_t revoke_us);
void loan_set_unconfirmed(struct loan *loan, bool unconfirmed);
void loan_post_event(struct loan *loan, enum loan_event event); /* replaces a pending one */
void loan_clear_event(struct loan *loan);
struct meter_user *loan_meter(struct loan *loan); /* for meter_tick() */

#endif
