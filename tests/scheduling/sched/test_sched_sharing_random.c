/* Seeded schedules of allocations, frees, kills, pauses and suspensions in virtual time. The test
 * keeps its own account of the memory on each GPU, in thousandths. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
/* cmocka needs the four above first */
#include <cmocka.h>
#include <sys/param.h>

#include "base/alloc.h"
#include "sched/sharing.h"
#include "sched/suspension.h"

#define SCHEDULES 10000
#define TENANTS_MAX 8
#define GPUS_MAX 3
#define SECOND SCHED_SECOND
#define MS (SECOND / 1000)
#define EVENTS_MAX 100000
#define NEVER SCHED_EVER

/* Every cell gets a turn within this time, however long the others run. */
#define WAIT_MAX ((6 + 2 * TENANTS_MAX) * SCHED_QUANTUM_US)

enum phase { THINKING, WAITING, GRANTED, RUNNING, GROWING, PAUSING, DONE };

struct tenant {
    enum phase phase;
    uint32_t kernel, cell;
    struct sched_need need;
    struct sched_tenant traits;
    uint64_t home, resident; /* the GPUs that it is bound to, and those that hold its memory */
    uint32_t memory, cached; /* on each; the second is part of the first */
    uint32_t reserved, wanted;
    int cells_left, steps_left;
    int64_t work_left, since, waiting_since;
    int64_t step_at, evicted_at, trimmed_at; /* its timers */
    int64_t work, steps, pauses;             /* of the current cell */
    bool has_cell, refused;
    int64_t saved_at; /* the timer of a suspension, during which it keeps running */
    int64_t arrivals; /* the world's, when its cell was submitted */
    bool offers, restoring;
    uint32_t context; /* what offloading leaves at most; 0: it is swapped out instead */
    uint32_t kept;    /* what is on the GPU while it is offloaded */
    bool is_offloaded, is_paused;
    bool is_checkpointable;    /* the driver can take its context too */
    int64_t paused_at, served; /* the latter counts only the time before its pauses */
};

struct world {
    struct sched *sched;
    struct tenant tenants[TENANTS_MAX];
    uint32_t count, gpus;
    uint64_t random, seed;
    int64_t now, arrivals; /* the latter counts submitted cells */
    bool preempts, all_swappable, multi_gpu, has_offloading;
};

static struct {
    uint64_t evictions, pauses, moves, trims, refusals, kills, concurrent, suspensions,
        failed_saves, offloadings, partial, asked_again, prefetches;
} seen;

#define CHECK(w, condition)                                                    \
    do {                                                                       \
        if (!(condition))                                                      \
            fail_msg("seed %llu at %.3f s: %s", (unsigned long long)(w)->seed, \
                     (double)(w)->now / SECOND, #condition);                   \
    } while (0)

static uint32_t roll(struct world *w, uint32_t sides)
{
    uint64_t x = w->random += 0x9e3779b97f4a7c15;
    x = (x ^ x >> 30) * 0xbf58476d1ce4e5b9;
    x = (x ^ x >> 27) * 0x94d049bb133111eb;
    return (uint32_t)((x ^ x >> 31) % sides);
}

static int64_t copy_time(const struct tenant *t)
{
    return 10 * MS + t->memory * 2 * MS;
}

static uint32_t residue(const struct tenant *t)
{
    return t->context < t->memory ? t->context : t->memory;
}

static uint32_t memory_on_gpu(const struct tenant *t)
{
    return t->is_offloaded ? t->kept : t->memory;
}

/* Offloads what the scheduler asks for. Returns false if that is more than offloading can free. */
static bool offload(struct world *w, struct tenant *t)
{
    uint32_t keep = sched_keep_share(w->sched, t->kernel);
    if (!t->context || (keep < residue(t) && t->is_checkpointable))
        return false;
    if (keep < residue(t) && t->is_offloaded && t->kept == residue(t))
        return false;
    seen.partial += keep > residue(t) && keep < t->memory;
    seen.asked_again += t->is_paused && keep < t->kept;
    t->kept = MIN(memory_on_gpu(t), MAX(keep, residue(t)));
    t->is_offloaded = true;
    return true;
}

static struct tenant *tenant_of(struct world *w, uint32_t kernel)
{
    for (struct tenant *t = w->tenants; t < w->tenants + w->count; t++)
        if (t->phase != DONE && t->kernel == kernel)
            return t;
    fail_msg("an action for a closed kernel");
    return NULL;
}

static void stop_waiting(struct world *w, struct tenant *t)
{
    if (w->preempts && w->all_swappable && !w->has_offloading)
        CHECK(w, w->now - t->waiting_since <= WAIT_MAX);
}

/* Returns whether another cell on its GPU waits, and cannot go on while this one stays. */
static bool is_in_the_way(struct world *w, const struct tenant *t)
{
    uint32_t held = t->reserved, largest = 0;
    for (const struct tenant *other = w->tenants; other < w->tenants + w->count; other++) {
        if (other == t || !(other->home & t->home))
            continue;
        if (other->phase == GROWING || other->phase == PAUSING)
            return true;
        if (other->phase == WAITING && other->is_paused && other->resident) {
            held += residue(other);
            largest = MAX(largest, sched_share(w->sched, other->cell) - residue(other));
        }
    }
    return held + largest > SCHED_WHOLE;
}

/* Bounded absence: once an offloaded run has waited for a quantum, a cell that arrives later does
 * not take its memory, unless the run has to wait for a long cell or a residue anyway. */
static void check_overtaking(struct world *w, const struct tenant *t)
{
    const struct tenant *run = NULL;
    if (t->is_paused || t->restoring)
        return;
    for (const struct tenant *other = w->tenants; other < w->tenants + w->count; other++) {
        if (other == t || other->phase == THINKING || other->phase == DONE)
            continue;
        if (run || !other->is_paused || !other->resident)
            return;
        run = other;
    }
    if (!run || !w->preempts || !(run->home & t->home) || w->multi_gpu)
        return;
    if (run->served < SCHED_QUANTUM_US || t->waiting_since <= run->paused_at + SCHED_QUANTUM_US)
        return;
    CHECK(w, t->reserved + sched_share(w->sched, run->cell) <= SCHED_WHOLE);
}

static void on_action(void *arg, const struct sched_action *a)
{
    struct world *w = arg;
    struct tenant *t = tenant_of(w, a->kernel);
    if (a->act == SCHED_START || a->act == SCHED_RESUME) {
        CHECK(w, t->phase == WAITING);
        CHECK(w, !t->resident || !(t->resident & ~a->devices));
        CHECK(w, !(t->home & ~a->devices) || (t->traits.movable & a->devices));
        seen.moves += (t->home & ~a->devices) != 0;
        stop_waiting(w, t);
        t->home = a->devices;
        t->reserved = sched_share(w->sched, a->cell);
        check_overtaking(w, t);
        t->phase = GRANTED;
        t->is_paused = false;
        t->step_at = w->now;
    } else if (a->act == SCHED_PAUSE) {
        CHECK(w, t->phase == RUNNING || t->phase == GROWING);
        CHECK(w, t->traits.eviction == SCHED_EVICTION_CHEAP && t->saved_at == NEVER);
        if (t->phase == RUNNING) {
            t->work_left -= w->now - t->since;
            t->served += w->now - t->since;
            t->waiting_since = w->now;
        }
        t->phase = PAUSING;
        t->step_at = w->now + copy_time(t);
        t->pauses++;
        seen.pauses++;
    } else if (a->act == SCHED_SUSPEND) {
        CHECK(w, w->preempts && t->offers && !t->restoring && t->saved_at == NEVER);
        CHECK(w, t->phase == RUNNING || t->phase == GROWING);
        t->saved_at = w->now + roll(w, 2000) * MS;
    } else if (a->act == SCHED_RESIZED) {
        t->reserved = sched_share(w->sched, a->cell);
        if (t->phase == GROWING && t->reserved >= t->wanted) {
            stop_waiting(w, t);
            t->step_at = w->now;
        }
    } else if (a->act == SCHED_REFUSED) {
        /* no foreign out-of-memory error */
        CHECK(w, is_in_the_way(w, t));
        CHECK(w, t->traits.eviction != SCHED_EVICTION_CHEAP || t->context);
        t->refused = true;
        t->step_at = w->now;
        seen.refusals++;
    }
}

static void describe(struct world *w, struct tenant *t)
{
    t->traits.trimmable = t->cached && t->resident && !t->is_offloaded;
    t->traits.unmovable = t->traits.context = residue(t);
    t->traits.residue = t->is_checkpointable ? 0 : residue(t);
    t->traits.offload_us = copy_time(t);
    if (t->context)
        t->traits.eviction = t->is_offloaded ? SCHED_EVICTION_COSTLY : SCHED_EVICTION_CHEAP;
    t->traits.handover_us = copy_time(t);
    t->traits.prefetches = t->is_offloaded && w->seed % 3 ? t->resident : 0;
    sched_describe(w->sched, w->now, t->kernel, &t->traits);
}

static void shrink(struct world *w, struct tenant *t)
{
    if (t->phase == RUNNING && t->traits.elastic)
        sched_resize(w->sched, w->now, t->cell, t->memory);
    else if (t->phase == THINKING || t->phase == WAITING)
        sched_shrink(w->sched, w->now, t->kernel, memory_on_gpu(t));
}

static void enqueue(struct world *w, struct tenant *t)
{
    describe(w, t);
    t->phase = WAITING;
    t->waiting_since = w->now;
    t->has_cell = true;
    sched_require(w->sched, t->kernel, t->home);
    int64_t cell = sched_submit(w->sched, w->now, t->kernel, &t->need, 0, NULL);
    CHECK(w, cell >= 0);
    t->cell = (uint32_t)cell;
}

static void submit(struct world *w, struct tenant *t)
{
    uint32_t kind = roll(w, 20), bound = (uint32_t)__builtin_popcountll(t->home);
    t->need = (struct sched_need){.devices = 1, .share = t->memory};
    t->traits.elastic = kind > 2 && bound < 2;
    if (bound > 1 || (kind == 0 && w->multi_gpu))
        t->need = (struct sched_need){.devices = 2, .share = SCHED_WHOLE};
    else if (kind < 2)
        t->need.share = SCHED_WHOLE;
    else if (kind == 2 && t->memory < 500)
        t->need.share = 500;
    if (t->need.devices > 1)
        t->traits.movable = 0;
    t->arrivals = ++w->arrivals;
    t->steps_left = 1 + (int)roll(w, 4);
    t->work = t->steps = t->pauses = t->work_left = t->served = 0;
    enqueue(w, t);
}

static void work(struct world *w, struct tenant *t)
{
    t->phase = RUNNING;
    t->since = w->now;
    t->step_at = w->now + t->work_left;
}

static void close_tenant(struct world *w, struct tenant *t)
{
    bool had_cell = t->has_cell;
    t->resident = 0;
    t->has_cell = false;
    t->step_at = t->evicted_at = t->trimmed_at = t->saved_at = NEVER;
    if (had_cell)
        sched_ended(w->sched, w->now, t->cell);
    t->phase = DONE;
    sched_closed(w->sched, w->now, t->kernel);
}

static void end_cell(struct world *w, struct tenant *t)
{
    /* No thrashing: a pause follows a full turn or an allocation that did not fit, or serves a new
     * cell. */
    int64_t arrivals = w->arrivals - t->arrivals;
    CHECK(w, t->pauses <= 2 * (t->work / SCHED_QUANTUM_US + t->steps) + arrivals + 1);
    t->saved_at = NEVER;
    if (!--t->cells_left) {
        close_tenant(w, t);
        return;
    }
    t->phase = THINKING;
    t->has_cell = false;
    t->step_at = w->now + roll(w, 20000) * MS;
    sched_stays(w->sched, t->cell);
    sched_ended(w->sched, w->now, t->cell);
    shrink(w, t);
}

/* Allocates or frees, and then computes. */
static void take_step(struct world *w, struct tenant *t)
{
    static const uint32_t sizes[] = {20, 100, 400, 1000}, lengths_ms[] = {50, 2000, 20000, 300000};
    if (!t->steps_left--) {
        end_cell(w, t);
        return;
    }
    uint32_t size = 1 + roll(w, sizes[roll(w, COUNTOF(sizes))]);
    t->work_left = (1 + roll(w, lengths_ms[roll(w, COUNTOF(lengths_ms))])) * MS;
    t->work += t->work_left;
    t->steps++;
    if (size > t->reserved && t->traits.elastic) {
        t->phase = GROWING;
        t->wanted = size;
        t->waiting_since = w->now;
        sched_resize(w->sched, w->now, t->cell, size);
        return;
    }
    t->memory = size < t->reserved ? size : t->reserved;
    t->cached = roll(w, t->memory);
    work(w, t);
    shrink(w, t);
    describe(w, t);
}

static void finish_growth(struct world *w, struct tenant *t)
{
    if (t->wanted && !t->refused)
        t->memory = t->wanted;
    t->wanted = 0;
    t->refused = false;
    CHECK(w, t->memory <= t->reserved);
    work(w, t);
}

static void advance(struct world *w, struct tenant *t)
{
    t->step_at = NEVER;
    if (roll(w, 100) == 0) {
        seen.kills++;
        close_tenant(w, t);
    } else if (t->phase == THINKING) {
        submit(w, t);
    } else if (t->phase == GRANTED) {
        t->evicted_at = NEVER;
        t->resident = t->home;
        t->is_offloaded = false;
        if (t->context)
            t->traits.eviction = SCHED_EVICTION_CHEAP;
        finish_growth(w, t);
        sched_began(w->sched, w->now, t->cell);
        sched_set_preemptible(w->sched, t->cell, t->traits.eviction == SCHED_EVICTION_CHEAP);
        describe(w, t);
        t->restoring = false;
        if (t->offers)
            sched_offer(w->sched, w->now, t->kernel,
                        &(struct sched_suspension){SECOND / 2, SECOND / 2});
    } else if (t->phase == GROWING) {
        finish_growth(w, t);
        if (t->context)
            describe(w, t);
    } else if (t->phase == PAUSING) {
        t->is_offloaded = offload(w, t);
        t->paused_at = w->now;
        seen.offloadings += t->is_offloaded;
        if (!t->is_offloaded)
            t->resident = 0;
        t->phase = WAITING;
        t->is_paused = true;
        sched_offloaded(w->sched, w->now, t->cell, t->is_offloaded ? t->kept : 0);
        describe(w, t);
    } else {
        take_step(w, t);
    }
}

/* A cell that waits for memory cannot reach its savepoint. */
static void finish_saving(struct world *w, struct tenant *t)
{
    t->saved_at = NEVER;
    if (t->phase == GROWING || roll(w, 5) == 0) {
        seen.failed_saves++;
        sched_suspend_failed(w->sched, w->now, t->cell);
        return;
    }
    seen.suspensions++;
    t->pauses++;
    t->work_left -= w->now - t->since;
    t->resident = 0;
    t->step_at = NEVER;
    t->restoring = true;
    if (t->traits.elastic)
        t->need.share = 1; /* the scheduler remembers how much it needs */
    sched_suspended(w->sched, w->now, t->cell);
    sched_ended(w->sched, w->now, t->cell);
    enqueue(w, t);
}

static void finish_eviction(struct world *w, struct tenant *t)
{
    t->evicted_at = NEVER;
    if (t->phase != THINKING && t->phase != WAITING)
        return;
    if (t->context && sched_demand(w->sched, t->kernel) != SCHED_DEMAND_RELEASE)
        return;
    if (offload(w, t)) {
        shrink(w, t);
        describe(w, t);
        return;
    }
    CHECK(w, !t->is_paused || !t->context || t->is_checkpointable);
    t->resident = 0;
    seen.evictions++;
    sched_left(w->sched, w->now, t->kernel);
    describe(w, t);
}

static void finish_trim(struct world *w, struct tenant *t)
{
    t->trimmed_at = NEVER;
    if (t->phase == THINKING || t->phase == RUNNING) {
        t->memory -= t->cached;
        seen.trims++;
        shrink(w, t);
    }
    t->cached = 0;
    describe(w, t);
}

/* It fills all that the scheduler allows at once, which check_gpu() then counts. */
static void prefetch(struct world *w, struct tenant *t)
{
    uint32_t allowed = MIN(sched_idle_share(w->sched, t->kernel), t->memory);
    if (t->phase != WAITING || !t->is_offloaded || allowed <= t->kept)
        return;
    CHECK(w, t->traits.prefetches);
    t->kept = allowed;
    seen.prefetches++;
}

static void follow_demands(struct world *w)
{
    for (struct tenant *t = w->tenants; t < w->tenants + w->count; t++) {
        enum sched_demand demand = t->phase == DONE ? 0 : sched_demand(w->sched, t->kernel);
        prefetch(w, t);
        if (demand == SCHED_DEMAND_RELEASE && t->is_paused) /* nobody asks for a residue */
            CHECK(w, sched_keep_share(w->sched, t->kernel) >= t->traits.residue);
        if (demand == SCHED_DEMAND_RELEASE && t->evicted_at == NEVER)
            t->evicted_at = w->now + copy_time(t);
        if (demand && t->traits.trimmable && t->trimmed_at == NEVER)
            t->trimmed_at = w->now + 5 * MS;
    }
}

static void check_gpu(struct world *w, uint64_t gpu)
{
    uint32_t memory = 0, charged = 0, running = 0, elastic = 0;
    bool is_wanted = false, in_transit = false;
    for (struct tenant *t = w->tenants; t < w->tenants + w->count; t++) {
        bool has_grant = t->phase >= GRANTED && t->phase <= PAUSING && t->home & gpu;
        memory += t->resident & gpu ? memory_on_gpu(t) : 0;
        charged += has_grant ? sched_charged_share(w->sched, t->cell) : 0;
        running += has_grant;
        elastic += has_grant && t->traits.elastic;
        is_wanted |= t->phase == WAITING && !t->resident && (t->home | t->traits.movable) & gpu;
        in_transit |= t->saved_at != NEVER || t->phase == PAUSING || t->evicted_at != NEVER ||
                      t->trimmed_at != NEVER || t->phase == GROWING ||
                      (t->phase == WAITING && t->resident);
    }
    CHECK(w, memory <= SCHED_WHOLE);
    CHECK(w, charged <= SCHED_WHOLE && (!elastic || charged + elastic > SCHED_WHOLE));
    if (!w->multi_gpu && !in_transit) /* nobody waits beside an idle GPU */
        CHECK(w, running || !is_wanted);
    seen.concurrent += running > 1;
}

/* Returns false when nothing more will happen. */
static bool run_next_event(struct world *w)
{
    struct tenant *next = NULL;
    int64_t at = NEVER;
    for (struct tenant *t = w->tenants; t < w->tenants + w->count; t++) {
        const int64_t timers[] = {t->step_at, t->evicted_at, t->trimmed_at, t->saved_at};
        for (size_t i = 0; i < COUNTOF(timers); i++)
            if (timers[i] < at) {
                at = timers[i];
                next = t;
            }
    }
    if (sched_next(w->sched) < at) {
        w->now = sched_next(w->sched) > w->now ? sched_next(w->sched) : w->now;
        sched_tick(w->sched, w->now);
        return true;
    }
    if (!next)
        return false;
    w->now = at;
    if (next->step_at == at)
        advance(w, next);
    else if (next->evicted_at == at)
        finish_eviction(w, next);
    else if (next->saved_at == at)
        finish_saving(w, next);
    else
        finish_trim(w, next);
    return true;
}

static void set_up(struct world *w)
{
    static const char *const policies[] = {"interactive", "interactive", "on-demand+preempt",
                                           "on-demand", "fair-share"};
    struct sched_conf conf;
    assert_int_equal(sched_choose(policies[roll(w, COUNTOF(policies))], &conf, NULL), 0);
    conf.stays = conf.memory_stays = true;
    w->sched = sched_new(&conf, on_action, w);
    w->preempts = conf.quantum_us;
    w->gpus = 1 + roll(w, GPUS_MAX);
    w->multi_gpu = w->gpus > 1 && roll(w, 3) == 0;
    w->all_swappable = roll(w, 4) != 0;
    sched_node(w->sched, 0, &(struct sched_size){.devices = w->gpus});
    bool can_move = roll(w, 4) != 0;
    for (uint32_t count = 2 + roll(w, TENANTS_MAX - 1); w->count < count; w->count++) {
        struct tenant *t = &w->tenants[w->count];
        bool swappable = w->all_swappable || roll(w, 2);
        *t = (struct tenant){.kernel = sched_kernel(w->sched, 0, roll(w, 4)),
                             .home = 1ULL << roll(w, w->gpus),
                             .memory = 10,
                             .traits.eviction =
                                 swappable ? SCHED_EVICTION_CHEAP : SCHED_EVICTION_COSTLY,
                             .traits.movable = swappable && can_move ? (1ULL << w->gpus) - 1 : 0,
                             .cells_left = 1 + (int)roll(w, 4),
                             .step_at = roll(w, 30000) * MS,
                             .offers = w->seed % 2 && roll(w, 3),
                             .saved_at = NEVER,
                             .evicted_at = NEVER,
                             .trimmed_at = NEVER};
        if (w->has_offloading && swappable && roll(w, 3)) {
            t->context = 1 + roll(w, roll(w, 2) ? 30 : 250);
            t->traits.movable = 0;
            t->is_checkpointable = roll(w, 4) == 0;
        }
    }
}

static void test_seeded_schedules(void **state)
{
    (void)state;
    for (uint64_t seed = 1; seed <= 2 * SCHEDULES; seed++) {
        struct world w = {.seed = seed, .random = seed << 32, .has_offloading = seed > SCHEDULES};
        set_up(&w);
        for (int events = 0; run_next_event(&w); events++) {
            CHECK(&w, events < EVENTS_MAX);
            follow_demands(&w);
            for (uint32_t gpu = 0; gpu < w.gpus; gpu++)
                check_gpu(&w, 1ULL << gpu);
        }
        for (uint32_t i = 0; i < w.count; i++)
            CHECK(&w, w.tenants[i].phase == DONE); /* no deadlock */
        sched_free(w.sched);
    }
    assert_true(seen.evictions && seen.pauses && seen.moves && seen.trims);
    assert_true(seen.refusals && seen.kills && seen.concurrent);
    assert_true(seen.suspensions && seen.failed_saves && seen.offloadings);
    assert_true(seen.partial && seen.asked_again && seen.prefetches);
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(test_seeded_schedules)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
