#include "gpu/suspender.h"

#include <assert.h>
#include <sys/param.h>

#include "base/log.h"
#include "base/sys.h"
#include "lease/suspension.h"

static int64_t to_cost_us(double seconds)
{
    double us = seconds * 1e6;
    if (us >= 1)
        return (int64_t)MIN(us, (double)SCHED_SUSPENSION_MAX_US);
    return 1; /* also for NaN */
}

static void enter_state(struct suspender *s, enum suspender_state state)
{
    s->deadline = loop_timer_stop(s->deadline);
    s->state = state;
}

void suspender_offer(struct suspender *s, double save_s, double restart_s)
{
    if (s->state == SUSPENDER_COMMITTED)
        return;
    s->save_us = MAX(to_cost_us(save_s), s->measured_save_us);
    struct sched_suspension cost = {.save_us = s->save_us, .restart_us = to_cost_us(restart_s)};
    suspension_offer(s->lend, s->loan, &cost);
}

void suspender_withdraw(struct suspender *s)
{
    if (!s->save_us)
        return;
    s->save_us = 0;
    suspension_offer(s->lend, s->loan, NULL);
}

void suspender_decline(struct suspender *s)
{
    if (s->state != SUSPENDER_ASKED)
        return;
    enter_state(s, SUSPENDER_IDLE);
    suspension_failed(s->lend, s->loan);
}

static void on_deadline(void *arg)
{
    struct suspender *s = arg;
    assert(s->state == SUSPENDER_ASKED);
    log_warn("a run did not step aside in time", "kernel", s->loan->kernel, NULL);
    s->ask(s->loan->arg, 0);
    suspender_decline(s);
}

static void start_request(struct suspender *s)
{
    int64_t timeout_us = suspension_timeout_us(s->loan);
    log_info("a run is asked to step aside", "kernel", s->loan->kernel, NULL);
    enter_state(s, SUSPENDER_ASKED);
    s->asked_us = sys.mono_us();
    s->deadline = loop_timer_start(s->loop, (uint64_t)timeout_us / 1000, 0, on_deadline, s);
    if (s->save_us)
        s->ask(s->loan->arg, s->asked_us + timeout_us);
    else /* the request has crossed the withdrawal of the offer */
        suspender_decline(s);
}

void suspender_review(struct suspender *s)
{
    bool is_wanted = loan_state(s->loan) && loan_status(s->loan)->suspending;
    if (is_wanted && s->state == SUSPENDER_IDLE) {
        start_request(s);
    } else if (!is_wanted && s->state == SUSPENDER_ASKED) {
        enter_state(s, SUSPENDER_IDLE);
        s->ask(s->loan->arg, 0);
    }
}

void suspender_commit(struct suspender *s)
{
    if (s->state == SUSPENDER_IDLE)
        s->asked_us = 0; /* there is nothing to measure */
    enter_state(s, SUSPENDER_COMMITTED);
}

void suspender_finish(struct suspender *s)
{
    if (s->state != SUSPENDER_COMMITTED)
        return;
    if (s->asked_us)
        s->measured_save_us = sys.mono_us() - s->asked_us;
    enter_state(s, SUSPENDER_IDLE);
    s->save_us = 0;
    suspension_done(s->lend, s->loan);
}

void suspender_reset(struct suspender *s)
{
    bool is_answer_due = s->state != SUSPENDER_IDLE;
    enter_state(s, SUSPENDER_IDLE);
    s->measured_save_us = 0;
    suspender_withdraw(s);
    if (is_answer_due)
        suspension_failed(s->lend, s->loan);
    suspension_forget(s->lend, s->loan);
}

void suspender_init(struct suspender *s, uv_loop_t *loop, struct lend *lend, struct loan *loan,
                    suspender_ask_fn *ask)
{
    *s = (struct suspender){.loop = loop, .lend = lend, .loan = loan, .ask = ask};
}
