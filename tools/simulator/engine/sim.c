#include "simulator/engine/sim.h"

#include <sys/param.h>

#include "base/alloc.h"
#include "sched/policy.h"
#include "sched/suspension.h"
#include "simulator/engine/processes.h"

#define PARK_US 100000 /* the daemon's wait for the end of an iteration, before it offloads */

enum kind {
    ARRIVES,
    BEGINS,
    PROTECTED,
    ENDS,
    PARKED,
    PAUSED,
    PAUSE_FAILED,
    SUSPENDED,
    RETURNS,
    EVICTED
};

struct event {
    int64_t at;
    uint64_t order; /* of events at one time: as they were planned */
    uint32_t cell, run;
    enum kind kind;
};

struct cell_run { /* of a cell, until it has ended */
    int64_t left, since;
    uint32_t number; /* the scheduler's */
    uint32_t runs;   /* tells an end that was planned before a pause */
    uint32_t share;  /* of a GPU's memory, if it shares by memory; otherwise 0 */
    uint32_t speed;  /* in thousandths; concurrent cells split their GPU's time */
    bool is_running;
    bool is_protected; /* it has a rehearsed savepoint */
};

struct sim {
    const struct trace *t;
    const struct sim_conf *conf;
    struct sim_result *result;
    struct sched *sched;
    struct event *heap;
    size_t n, cap;
    struct cell_run *runs;
    uint32_t *cells, ncells; /* of the trace, by the scheduler's number */
    uint32_t *kernels;       /* by session; SCHED_NONE */
    struct processes processes;
    bool shares_gpus;
    bool preempts;    /* as the daemon does, and not as a bound */
    bool has_demands; /* some kernel may have to free memory */
    bool has_started; /* the cell that is being submitted */
    uint64_t pauses;
    double saving; /* device-microseconds, which the scheduler counts as used */
    uint32_t submitting;
    uint64_t order;
    uint32_t ended; /* cells */
    int64_t now;
};

/* ---- what is to come: a heap ---- */

static bool before(const struct event *a, const struct event *b)
{
    return a->at != b->at ? a->at < b->at : a->order < b->order;
}

static void plan(struct sim *s, int64_t at, enum kind kind, uint32_t cell)
{
    if (s->n == s->cap) {
        s->cap = 2 * s->cap + 256;
        s->heap = xrealloc(s->heap, s->cap * sizeof *s->heap);
    }
    struct event e = {at, s->order++, cell, s->runs[cell].runs, kind};
    size_t i = s->n++;
    for (; i > 0 && before(&e, &s->heap[(i - 1) / 2]); i = (i - 1) / 2)
        s->heap[i] = s->heap[(i - 1) / 2];
    s->heap[i] = e;
}

static struct event next(struct sim *s)
{
    struct event first = s->heap[0], last = s->heap[--s->n];
    size_t i = 0;
    for (size_t k = 1; k < s->n; k = 2 * i + 1) {
        k += k + 1 < s->n && before(&s->heap[k + 1], &s->heap[k]);
        if (!before(&s->heap[k], &last))
            break;
        s->heap[i] = s->heap[k];
        i = k;
    }
    s->heap[i] = last;
    return first;
}

/* ---- what the scheduler wants ---- */

static uint32_t kernel_for(const struct sim *s, uint32_t cell)
{
    return s->kernels[s->t->cells[cell].session];
}

static struct sched_suspension suspension_cost(const struct sim *s, uint32_t cell)
{
    const struct sim_costs *c = &s->conf->costs;
    int64_t state = costs_state(&s->conf->model, &s->t->cells[cell]);
    return (struct sched_suspension){.save_us = c->exit + costs_for_size(c->save, state),
                                     .restart_us = c->restart + costs_for_size(c->load, state)};
}

static void plan_end(struct sim *s, uint32_t cell)
{
    struct cell_run *r = &s->runs[cell];
    r->since = s->now;
    r->is_running = true;
    plan(s, s->now + r->left * SCHED_WHOLE / r->speed, ENDS, cell);
}

static void cancel_end(struct sim *s, struct cell_run *r)
{
    int64_t done = (s->now - r->since) * r->speed / SCHED_WHOLE;
    r->left -= done < r->left ? done : r->left;
    r->is_running = false;
    r->runs++;
}

static void change_speed(struct sim *s, uint32_t cell, uint32_t speed)
{
    struct cell_run *r = &s->runs[cell];
    bool was_running = r->is_running;
    if (was_running)
        cancel_end(s, r);
    r->speed = speed;
    if (was_running)
        plan_end(s, cell);
}

/* Offloads what the scheduler asks of a kernel. An idle one that cannot do so leaves its GPU. */
static void evict(struct sim *s, uint32_t cell)
{
    uint32_t kernel = kernel_for(s, cell);
    struct process *p = &s->processes.items[kernel];
    if (p->evicted_at)
        return;
    int64_t cost = processes_offload(&s->processes, kernel, sched_keep_share(s->sched, kernel));
    if (cost < 0)
        cost = processes_evict(&s->processes, kernel);
    s->result->evictions += !p->is_pausing;
    p->evicted_at = s->now + cost + 1;
    plan(s, p->evicted_at, EVICTED, cell);
}

/* A demand may grow with any call of the scheduler, which does not announce that. */
static void serve_demands(struct sim *s)
{
    s->has_demands = false;
    for (uint32_t kernel = 0; kernel < s->processes.count; kernel++) {
        const struct trace_cell *c = s->processes.items[kernel].cell;
        if (c && sched_demand(s->sched, kernel) == SCHED_DEMAND_RELEASE) {
            s->has_demands = true;
            evict(s, (uint32_t)(c - s->t->cells));
        }
    }
}

static bool can_offload(const struct sim *s, uint32_t cell)
{
    return s->runs[cell].share && costs_can_offload(&s->conf->model, &s->t->cells[cell]);
}

static void preempt(struct sim *s, const struct sched_action *a, uint32_t cell)
{
    cancel_end(s, &s->runs[cell]);
    if (a->act == SCHED_SUSPEND) {
        int64_t cost = suspension_cost(s, cell).save_us;
        uint32_t held = s->t->cells[cell].need.devices * sched_charged_share(s->sched, a->cell);
        s->saving += (double)cost * held / SCHED_WHOLE;
        s->result->suspensions++;
        plan(s, s->now + cost, SUSPENDED, cell);
    } else if (can_offload(s, cell)) {
        s->processes.items[a->kernel].is_pausing = true;
        plan(s, s->now + PARK_US, PARKED, cell);
    } else {
        int64_t cost = processes_swap_out(&s->processes, a->kernel);
        if (cost < 0) {
            plan(s, s->now, PAUSE_FAILED, cell);
            return;
        }
        plan(s, s->now + cost, PAUSED, cell);
    }
    s->result->cells[cell].pauses++;
    s->pauses++;
}

static void act(void *arg, const struct sched_action *a)
{
    struct sim *s = arg;
    s->has_demands |= a->act == SCHED_EVICT;
    if (a->cell == SCHED_NONE)
        return;
    /* a cell may start before sched_submit() has told its number */
    uint32_t cell = s->submitting;
    if (a->cell < s->ncells && s->cells[a->cell] != SCHED_NONE)
        cell = s->cells[a->cell];
    struct cell_run *r = &s->runs[cell];
    if (a->act == SCHED_CHARGED) {
        change_speed(s, cell, sched_charged_share(s->sched, a->cell));
    } else if (a->act == SCHED_PAUSE || a->act == SCHED_SUSPEND) {
        preempt(s, a, cell);
    } else {
        if (r->share)
            r->speed = r->share; /* until SCHED_CHARGED, which follows unless that is right */
        s->has_started |= cell == s->submitting;
        int64_t delay = processes_start(&s->processes, s->now, a, &s->t->cells[cell], r->share);
        plan(s, s->now + delay, BEGINS, cell);
    }
}

/* ---- what happens ---- */

static void follow(struct sim *s, uint32_t cell)
{
    const struct trace_cell *c = &s->t->cells[cell];
    if (c->next == SCHED_NONE) {
        processes_close(&s->processes, s->kernels[c->session]);
        sched_closed(s->sched, s->now, s->kernels[c->session]);
        return;
    }
    int64_t start = s->t->cells[c->next].start;
    plan(s, start > s->now ? start : s->now, ARRIVES, c->next);
}

static void remember(struct sim *s, uint32_t number, uint32_t cell)
{
    if (number >= s->ncells) {
        uint32_t n = 2 * number + 64;
        s->cells = xrealloc(s->cells, n * sizeof *s->cells);
        for (; s->ncells < n; s->ncells++)
            s->cells[s->ncells] = SCHED_NONE;
    }
    s->cells[number] = cell;
    s->runs[cell].number = number;
}

/* Whether it comes later, when the grid emits less. */
static bool defer(struct sim *s, uint32_t cell)
{
    const struct trace_cell *c = &s->t->cells[cell];
    struct sim_cell *r = &s->result->cells[cell];
    if (!s->conf->carbon || !c->deferrable || r->deferred)
        return false;
    int64_t from = carbon_first(s->conf->carbon);
    r->deferred =
        carbon_plan(s->conf->carbon, from + s->now, c->deferrable).start_us - from - s->now;
    if (r->deferred)
        plan(s, s->now + r->deferred, ARRIVES, cell);
    return r->deferred > 0;
}

/* Tells the scheduler what it costs to take the cell's kernel off its GPUs. */
static void describe(struct sim *s, uint32_t cell, uint64_t movable)
{
    const struct sim_costs *c = &s->conf->costs;
    uint32_t share = s->runs[cell].share;
    struct sched_tenant traits = {
        .elastic = share > 0, .movable = movable, .handover_us = c->pause + c->resume};
    if (share)
        traits.handover_us = processes_handover(&s->processes, share);
    if (can_offload(s, cell)) {
        traits.context = processes_share(&s->processes, s->conf->model.context);
        traits.unmovable = MIN(traits.context, share);
        traits.offload_us = 2 * processes_copy_time(&s->processes, share - traits.unmovable);
    }
    if (!costs_can_checkpoint(&s->conf->model, &s->t->cells[cell])) {
        traits.eviction = SCHED_EVICTION_COSTLY;
        traits.residue = traits.unmovable;
    }
    if (traits.residue)
        traits.handover_us = traits.offload_us;
    if (s->shares_gpus || s->preempts)
        sched_describe(s->sched, s->now, kernel_for(s, cell), &traits);
}

/* Returns what the cell requests. A cell that needs more memory than a GPU has gets all of it. */
static struct sched_need prepare_request(struct sim *s, uint32_t cell)
{
    const struct trace_cell *c = &s->t->cells[cell];
    struct cell_run *r = &s->runs[cell];
    struct sched_need need = c->need;
    r->speed = SCHED_WHOLE;
    if (s->shares_gpus && c->gpu_memory && need.devices == 1 && need.share == SCHED_WHOLE) {
        r->share = processes_share(&s->processes, c->gpu_memory);
        need.share = r->share;
    }
    describe(s, cell, 0);
    return need;
}

/* Returns devices that keep the kernel on its node, or 0. The daemon migrates a kernel only if its
 * node is full, whereas the scheduler's placement would move it to pack the nodes. */
static uint64_t home_devices(const struct sim *s, uint32_t cell)
{
    const struct sched_policy *policy = s->conf->sched.policy;
    const struct trace_cell *c = &s->t->cells[cell];
    if (policy->holds || policy->cold || policy->stage == SCHED_BOUND)
        return 0;
    if (s->conf->nnodes == 1 || s->shares_gpus || c->need.share != SCHED_WHOLE)
        return 0;
    return processes_home_devices(&s->processes, kernel_for(s, cell), c);
}

/* Returns the shared GPU that a process gets when it initializes CUDA and cannot leave, or 0. */
static uint64_t bind_device(struct sim *s, uint32_t cell)
{
    if (s->conf->nnodes > 1 || !s->runs[cell].share)
        return 0;
    if (costs_can_checkpoint(&s->conf->model, &s->t->cells[cell]))
        return 0;
    return processes_bind(&s->processes, kernel_for(s, cell));
}

/* Queues a new cell, or the rest of a suspended one. */
static void submit(struct sim *s, uint32_t cell)
{
    uint32_t kernel = kernel_for(s, cell);
    struct sched_need need = prepare_request(s, cell);
    uint64_t home = home_devices(s, cell);
    uint64_t bound = bind_device(s, cell);
    s->submitting = cell;
    s->has_started = false;
    sched_require(s->sched, kernel, home | bound);
    int64_t number = sched_submit(s->sched, s->now, kernel, &need, s->runs[cell].left,
                                  s->result->refused ? NULL : &s->result->refusal);
    sched_require(s->sched, kernel, bound);
    if (number < 0) {
        s->result->cells[cell].began = -1;
        s->processes.items[kernel].awaited = 0;
        s->result->refused++;
        sched_forget_run(s->sched, s->now, kernel);
        follow(s, cell);
        return;
    }
    remember(s, (uint32_t)number, cell);
    if (home && !s->has_started) /* those devices are promised to another cell */
        sched_tick(s->sched, s->now);
}

static void arrives(struct sim *s, uint32_t cell)
{
    const struct trace_cell *c = &s->t->cells[cell];
    struct sim_cell *r = &s->result->cells[cell];
    if (defer(s, cell))
        return;
    if (s->kernels[c->session] == SCHED_NONE)
        s->kernels[c->session] = sched_kernel(s->sched, s->now, c->user);
    r->submitted = s->now;
    r->began = r->ended = -1;
    s->runs[cell].left = c->length;
    const struct process *p = &s->processes.items[s->kernels[c->session]];
    if (p->share && p->place == PROCESS_EXITED)
        plan(s, MAX(s->now, p->evicted_at) + s->conf->costs.restore, RETURNS, cell);
    else
        submit(s, cell);
}

static void offer(struct sim *s, uint32_t cell)
{
    if (s->result->cells[cell].ended >= 0)
        return;
    struct sched_suspension cost = suspension_cost(s, cell);
    s->runs[cell].is_protected = true;
    sched_offer(s->sched, s->now, kernel_for(s, cell), &cost);
}

static void begins(struct sim *s, uint32_t cell)
{
    const struct trace_cell *c = &s->t->cells[cell];
    const struct cell_run *r = &s->runs[cell];
    int64_t protect = s->conf->costs.protect;
    if (s->result->cells[cell].began < 0) {
        s->result->cells[cell].began = s->now;
        if (s->preempts && c->length > protect && costs_can_suspend(&s->conf->model, c))
            plan(s, s->now + protect, PROTECTED, cell);
    }
    sched_began(s->sched, s->now, r->number);
    sched_set_preemptible(s->sched, r->number,
                          costs_can_checkpoint(&s->conf->model, c) || can_offload(s, cell));
    plan_end(s, cell);
    if (r->is_protected)
        offer(s, cell);
}

static void finish_pause(struct sim *s, uint32_t cell)
{
    struct process *p = &s->processes.items[kernel_for(s, cell)];
    uint32_t kept = p->place == PROCESS_RESIDENT ? p->share - p->offloaded : 0;
    p->is_pausing = false;
    if (!kept &&
        s->t->cells[cell].need.devices == 1) /* the driver can restore it on any GPU of its node */
        describe(s, cell, UINT64_MAX);
    processes_paused(&s->processes, kernel_for(s, cell));
    sched_offloaded(s->sched, s->now, s->runs[cell].number, kept);
}

static void finish_eviction(struct sim *s, uint32_t cell)
{
    struct process *p = &s->processes.items[kernel_for(s, cell)];
    if (p->evicted_at != s->now) /* it has been given its GPU again, or closed */
        return;
    p->evicted_at = 0;
    s->processes.overlap_us = p->place == PROCESS_RESIDENT ? p->copy_us : 0;
    if (p->is_pausing)
        finish_pause(s, cell);
    else if (p->place == PROCESS_RESIDENT)
        sched_shrink(s->sched, s->now, kernel_for(s, cell), p->share - p->offloaded);
    else
        sched_left(s->sched, s->now, kernel_for(s, cell));
    s->processes.overlap_us = 0;
}

static void fail_pause(struct sim *s, uint32_t cell)
{
    plan_end(s, cell);
    sched_pause_failed(s->sched, s->now, s->runs[cell].number);
}

static void end_lease(struct sim *s, uint32_t cell)
{
    uint32_t number = s->runs[cell].number;
    s->cells[number] = SCHED_NONE;
    processes_ended(&s->processes, s->now, kernel_for(s, cell));
    sched_ended(s->sched, s->now, number);
}

static void finish_suspension(struct sim *s, uint32_t cell)
{
    s->processes.items[kernel_for(s, cell)].place = PROCESS_SUSPENDED;
    sched_suspended(s->sched, s->now, s->runs[cell].number);
    end_lease(s, cell);
    plan(s, s->now + s->conf->costs.restart, RETURNS, cell);
}

static void ends(struct sim *s, uint32_t cell)
{
    struct cell_run *r = &s->runs[cell];
    s->result->cells[cell].ended = s->now;
    s->ended++;
    r->is_running = false;
    if (r->share && s->t->cells[cell].next != SCHED_NONE)
        sched_stays(s->sched, r->number);
    end_lease(s, cell);
    if (r->is_protected)
        sched_offer(s->sched, s->now, kernel_for(s, cell), NULL);
    follow(s, cell);
}

static void happens(struct sim *s, const struct event *e)
{
    static void (*const handlers[])(struct sim *, uint32_t) = {[ARRIVES] = arrives,
                                                               [BEGINS] = begins,
                                                               [PROTECTED] = offer,
                                                               [ENDS] = ends,
                                                               [PARKED] = evict,
                                                               [PAUSED] = finish_pause,
                                                               [PAUSE_FAILED] = fail_pause,
                                                               [SUSPENDED] = finish_suspension,
                                                               [RETURNS] = submit,
                                                               [EVICTED] = finish_eviction};
    if (e->kind == ENDS && e->run != s->runs[e->cell].runs) /* it was preempted before */
        return;
    handlers[e->kind](s, e->cell);
}

/* Restricts a policy that preempts to what the daemon can do: a paused process stays on its node,
 * not every cell can be paused, and no node is kept free. */
static struct sched_conf configure_scheduler(struct sim *s)
{
    struct sched_conf conf = s->conf->sched;
    s->shares_gpus = s->conf->gpu_memory && conf.policy->stage == SCHED_LIVE;
    if (conf.policy->stage != SCHED_BOUND)
        s->preempts = conf.quantum_us || conf.policy->remains || conf.guarantee;
    conf.memory_stays |= s->shares_gpus || s->preempts;
    conf.savepoints = (uint8_t)s->conf->model.savepoints;
    if (s->preempts) {
        conf.stays = true;
        conf.spare = 0;
    }
    return conf;
}

static void begin(struct sim *s)
{
    autofree bool *known = xcalloc(s->t->sessions + 1, 1);
    for (uint32_t i = 0; i < s->t->sessions; i++)
        s->kernels[i] = SCHED_NONE;
    for (uint32_t i = 0; i < s->conf->nnodes; i++)
        sched_node(s->sched, 0, &s->conf->nodes[i]);
    for (uint32_t i = 0; i < s->t->n; i++) {
        const struct trace_cell *c = &s->t->cells[i];
        if (!known[c->session])
            plan(s, c->start, ARRIVES, i);
        known[c->session] = true;
    }
}

static void sample(struct sim *s, int64_t until)
{
    struct sim_result *r = s->result;
    for (int64_t at; (at = (int64_t)(r->nsamples + 1) * s->conf->sample_us) <= until;) {
        if (r->nsamples % 1024 == 0)
            r->samples = xrealloc(r->samples, (r->nsamples + 1024) * sizeof *r->samples);
        r->samples[r->nsamples++] = sched_totals(s->sched, at);
    }
}

/* The next thing that happens: a timer of the scheduler's, or an event. */
static void step(struct sim *s, bool timer)
{
    int64_t from = s->conf->clock_us ? s->conf->clock_us() : 0;
    if (timer) {
        sched_tick(s->sched, s->now);
    } else {
        struct event ev = next(s);
        happens(s, &ev);
    }
    if (s->has_demands)
        serve_demands(s);
    if (s->conf->clock_us) {
        int64_t took = s->conf->clock_us() - from;
        s->result->took[took < SIM_SLOW ? took : SIM_SLOW]++;
    }
}

void sim_run(const struct trace *t, const struct sim_conf *conf, struct sim_result *ret)
{
    *ret = (struct sim_result){.cells = xcalloc(t->n + 1, sizeof *ret->cells)};
    struct sim s = {.t = t, .conf = conf, .result = ret};
    s.runs = xcalloc(t->n + 1, sizeof *s.runs);
    s.kernels = xcalloc(t->sessions + 1, sizeof *s.kernels);
    if (conf->clock_us)
        ret->took = xcalloc(SIM_SLOW + 1, sizeof *ret->took);
    s.processes = (struct processes){.conf = conf,
                                     .count = t->sessions,
                                     .items = xcalloc(t->sessions + 1, sizeof(struct process)),
                                     .hosts = xcalloc(conf->nnodes + 1, sizeof(struct host))};
    struct sched_conf sched = configure_scheduler(&s);
    s.sched = sched_new(&sched, act, &s);
    begin(&s);
    while (s.n > 0) {
        int64_t timer = sched_next(s.sched), at = timer <= s.heap[0].at ? timer : s.heap[0].at;
        if (conf->sample_us)
            sample(&s, at);
        s.now = at;
        step(&s, timer <= at);
        if (++ret->events % 65536 == 0 && conf->progress)
            conf->progress(conf->arg, s.ended);
    }
    ret->ended = s.now;
    ret->totals = sched_totals(s.sched, s.now);
    ret->totals.pauses = s.pauses; /* the scheduler also counts those that failed */
    ret->totals.used -= s.saving;
    ret->host_starts = s.processes.boots;
    sched_free(s.sched);
    free(s.heap);
    free(s.runs);
    free(s.cells);
    free(s.kernels);
    free(s.processes.items);
    free(s.processes.hosts);
}

uint32_t sim_took(const struct sim_result *r, double percent)
{
    double left = (double)r->events * percent / 100;
    uint32_t us = 0;
    while (us < SIM_SLOW && (left -= r->took[us]) > 0)
        us++;
    return us;
}

void sim_result_free(struct sim_result *r)
{
    free(r->took);
    free(r->cells);
    free(r->samples);
    *r = (struct sim_result){0};
}
