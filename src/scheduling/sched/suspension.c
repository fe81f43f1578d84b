/* The steps of a suspension (suspension.h). turns.c decides when one starts.
 *
 * A cell that is told to suspend keeps running, and its resources count as coming free. Once it has
 * stepped aside, its kernel records an absence, which the kernel's next cells inherit. The run's
 * next offer ends the absence, and settles what the hand-over has really cost.
 *
 * If the savepoint fails, the cell keeps its resources and is left alone for a while. If the run
 * never makes another offer, the absence expires, and the run is an ordinary cell again.
 */
#include "sched/suspension.h"

#include <assert.h>
#include <sys/param.h>

#include "sched/engine.h"

/* The delay after the first failure. It doubles with each further one. */
#define RETRY_US (30 * SCHED_SECOND)
#define RETRY_DOUBLINGS_MAX 5
/* A restoring run is protected for this many times its `restart_us`, plus the margin. */
#define RESTORE_FACTOR 3
#define RESTORE_MARGIN_US (60 * SCHED_SECOND)

bool sched_may_suspend(const struct sched_conf *conf)
{
    bool preempts = conf->quantum_us || conf->policy->remains;
    return preempts && conf->savepoints != SCHED_SAVEPOINTS_OFF;
}

/* ---- stepping aside ---- */

/* Lets the cells that arrive until then use the devices before a suspended run returns to them. */
static void admit_until(struct sched *s, const struct cell *c, int64_t cutoff)
{
    for (uint64_t rest = c->devices; rest; rest &= rest - 1)
        node_at(s, c->node)->cutoff[__builtin_ctzll(rest)] = cutoff;
}

void suspension_preempt(struct sched *s, int64_t now, struct cell *c, bool needs_memory)
{
    enum method method = turns_method(s, now, c, needs_memory);
    if (method == METHOD_NONE && kernel_of(s, c)->tenant.residue)
        return; /* the pause of an earlier victim has ruled its own out; the next pass plans again
                 */
    assert(c->state == CELL_RUNS && method != METHOD_NONE);
    if (method == METHOD_PAUSE) {
        engine_pause(s, now, c->number);
        return;
    }
    c->suspending = true;
    c->preempted_at = now;
    engine_expect(s, c);
    admit_until(s, c, now + turns_cost(s, c, METHOD_SUSPEND));
    s->totals.pauses++;
    engine_tell(s, SCHED_SUSPEND, SCHED_WARM, c->number);
}

void sched_suspend_failed(struct sched *s, int64_t now, uint32_t cell)
{
    struct cell *c = cell_at(s, cell);
    assert(c->suspending && c->state == CELL_RUNS);
    engine_account(s, now);
    c->suspending = false;
    c->run.retry_at = now + (RETRY_US << MIN(c->run.failures, RETRY_DOUBLINGS_MAX));
    c->run.failures++;
    engine_cancel_preemption(s, c);
    engine_fill(s, now);
}

void sched_suspended(struct sched *s, int64_t now, uint32_t cell)
{
    struct cell *c = cell_at(s, cell);
    struct kernel *k = kernel_of(s, c);
    assert(c->state == CELL_STARTS || c->state == CELL_RUNS || c->state == CELL_PAUSING);
    engine_account(s, now);
    int64_t began = c->suspending ? c->preempted_at : now;
    int64_t allowance = RESTORE_FACTOR * k->offer.restart_us + RESTORE_MARGIN_US;
    c->run = (struct sched_run){.paid_at = c->run.paid_at, .had_turn = true};
    k->has_offer = false;
    k->absence = (struct sched_absence){.active = true,
                                        .began = began,
                                        .productive = cell_served(c, began),
                                        .expires_at = cell_served(c, now) + allowance,
                                        .share = c->need.devices == 1 ? c->need.share : 0,
                                        .node = c->node,
                                        .devices = c->devices};
    admit_until(s, c, now + k->offer.restart_us);
}

/* ---- the absence ---- */

bool suspension_is_returning(const struct sched *s, int64_t now, const struct cell *c)
{
    const struct sched_absence *absence = &kernel_of(s, c)->absence;
    return absence->active && cell_served(c, now) < absence->expires_at;
}

int64_t suspension_cutoff(const struct sched *s, const struct cell *c)
{
    const struct sched_absence *absence = &kernel_of(s, c)->absence;
    int64_t cutoff = c->waiting_since;
    assert(absence->active);
    for (uint64_t rest = absence->devices; rest; rest &= rest - 1)
        cutoff = MAX(cutoff, node_at(s, absence->node)->cutoff[__builtin_ctzll(rest)]);
    return cutoff;
}

uint32_t sched_least_share(const struct sched *s, uint32_t kernel)
{
    const struct kernel *k = s->kernels.items[kernel];
    if (!k->cell || !k->tenant.elastic || !suspension_is_returning(s, s->last, k->cell))
        return 0;
    return MIN(k->absence.share, sched_share_limit(s, kernel));
}

void suspension_attach(struct sched *s, struct cell *c)
{
    struct kernel *k = kernel_of(s, c);
    k->cell = c;
    if (!k->absence.active)
        return;
    c->run = k->absence.run;
    c->served = k->absence.served;
    c->submitted = k->absence.submitted;
    if (c->need.devices == 1)
        c->need.share = MAX(c->need.share, sched_least_share(s, c->kernel));
}

void suspension_detach(struct sched *s, int64_t now, const struct cell *c)
{
    struct kernel *k = kernel_of(s, c);
    k->cell = NULL;
    k->absence.active = suspension_is_returning(s, now, c);
    k->absence.run = c->run;
    k->absence.served = cell_served(c, now);
    k->absence.submitted = c->submitted;
}

void sched_forget_run(struct sched *s, int64_t now, uint32_t kernel)
{
    struct kernel *k = s->kernels.items[kernel];
    if (!k->absence.active)
        return;
    engine_account(s, now);
    k->absence.active = false;
    if (k->cell && k->cell->state == CELL_WAITS) {
        k->cell->run = (struct sched_run){0};
        k->cell->served = 0;
        k->cell->submitted = k->cell->waiting_since;
        queue_reorder(s, now);
    }
    engine_fill(s, now);
}

/* ---- running again ---- */

/* Returns the part of its absence that a run pays for. Its restart overlaps the work of other
 * cells, so the overhead cannot be measured, and is estimated generously. */
static int64_t absence_charge(const struct sched *s, const struct cell *c)
{
    int64_t handover = SUSPENSION_CHARGE_FACTOR * turns_cost(s, c, METHOD_SUSPEND);
    return MIN(c->run.away_us, MAX(handover, s->conf.quantum_us));
}

void suspension_settle(struct sched *s, int64_t now, struct cell *c)
{
    struct kernel *k = kernel_of(s, c);
    if (!k->absence.active || !k->has_offer || c->state != CELL_RUNS)
        return;
    k->absence.active = false;
    c->run.away_us = now - k->absence.began;
    c->turn_began = now;
    turns_charge(s, &c->run, k->absence.productive, absence_charge(s, c));
    /* Saving and restoring count as service, but earn no credit. */
    c->run.paid_at += MIN(cell_served(c, now), k->absence.expires_at) - k->absence.productive;
}

static int64_t bounded(int64_t us)
{
    return MIN(MAX(us, 0), SCHED_SUSPENSION_MAX_US);
}

void sched_offer(struct sched *s, int64_t now, uint32_t kernel, const struct sched_suspension *cost)
{
    struct kernel *k = s->kernels.items[kernel];
    engine_account(s, now);
    k->has_offer = cost != NULL;
    if (cost)
        k->offer = (struct sched_suspension){bounded(cost->save_us), bounded(cost->restart_us)};
    if (!k->cell)
        return;
    suspension_settle(s, now, k->cell);
    engine_fill(s, now);
}
