/* An owner's calls around a suspension. They change the loan's status, and the back end passes that
 * on: local.c to the scheduler, and remote_loan.c to the broker. */
#include "lease/suspension.h"

#include <string.h>
#include <sys/param.h>

#include "lease/backend.h"

/* A save is late after this many times its estimate, plus the margin. */
#define TIMEOUT_FACTOR 3
#define TIMEOUT_MARGIN_US (30 * SCHED_SECOND)

static const char *const mode_names[] = {[SCHED_SAVEPOINTS_AUTO] = "auto",
                                         [SCHED_SAVEPOINTS_ALWAYS] = "always",
                                         [SCHED_SAVEPOINTS_OFF] = "off"};

const char *suspension_mode_name(enum sched_savepoints mode)
{
    return mode_names[mode];
}

enum sched_savepoints suspension_mode(const char *name)
{
    for (enum sched_savepoints mode = 0; mode < SCHED_SAVEPOINTS_OFF; mode++)
        if (!strcmp(name, mode_names[mode]))
            return mode;
    return SCHED_SAVEPOINTS_OFF;
}

bool suspension_enabled(const struct lend *l)
{
    return l->suspends;
}

static int64_t bounded(int64_t us)
{
    return MIN(MAX(us, 0), SCHED_SUSPENSION_MAX_US);
}

void suspension_offer(struct lend *l, struct loan *loan, const struct sched_suspension *cost)
{
    const struct loan_status *s = loan_status(loan);
    struct sched_suspension offer = s->offer;
    if (cost && s->stepped_aside)
        return; /* it describes the process that is ending */
    if (cost)
        offer = (struct sched_suspension){bounded(cost->save_us), bounded(cost->restart_us)};
    if (s->has_offer == (cost != NULL) && !memcmp(&offer, &s->offer, sizeof offer))
        return;
    loan_set_offer(loan, cost ? &offer : NULL);
    if (loan->record)
        l->ops->offered(l, loan);
}

int64_t suspension_timeout_us(const struct loan *loan)
{
    return TIMEOUT_FACTOR * loan_status(loan)->offer.save_us + TIMEOUT_MARGIN_US;
}

void suspension_failed(struct lend *l, struct loan *loan)
{
    if (!loan_status(loan)->suspending)
        return;
    l->changes++;
    loan_fail_suspension(loan);
    l->ops->suspension_failed(l, loan);
}

void suspension_done(struct lend *l, struct loan *loan)
{
    suspension_offer(l, loan, NULL);
    if (loan_state(loan) == LOAN_HAS)
        loan_step_aside(loan);
}

void suspension_forget(struct lend *l, struct loan *loan)
{
    loan_forget_run(loan);
    if (loan->record)
        l->ops->forget_run(l, loan);
}
