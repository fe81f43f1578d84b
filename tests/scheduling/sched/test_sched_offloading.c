/* Partial offloading, in virtual time. First single decisions, and then a lab in which a training
 * fills a GPU and students run short cells beside it. Shares are thousandths of 24 GiB. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
/* cmocka needs the four above first */
#include <cmocka.h>
#include <stdlib.h>
#include <sys/param.h>

#include "base/alloc.h"
#include "sched/sharing.h"
#include "sched/suspension.h"

#define SECOND SCHED_SECOND
#define MS (SECOND / 1000)
#define NEVER SCHED_EVER
#define CONTEXT 17
#define TRAINING (SCHED_WHOLE - 4 * CONTEXT)
#define COPY_US 2400 /* for a thousandth, in one direction */
#define ACTORS_MAX 9
#define WAITS_MAX 4096

enum phase { IDLE, WAITING, GRANTED, LOADING, RUNNING, PAUSING, SAVING, PAUSED };

struct actor {
    uint32_t kernel, cell;
    uint32_t share, resident; /* all its memory, and the part that is on the GPU */
    struct sched_tenant traits;
    enum phase phase;
    bool refused;
    /* in the lab */
    int64_t next, freed_at, since, lost;
    uint32_t target;
    unsigned exits;
};

static struct {
    struct sched *sched;
    int64_t now;
    struct actor actors[ACTORS_MAX];
    size_t count;
    uint64_t random;
    int64_t think_us, work_us, longest_absence;
    int64_t waits[WAITS_MAX];
    size_t nwaits;
} lab;

static void on_action(void *arg, const struct sched_action *action)
{
    (void)arg;
    struct actor *a = &lab.actors[action->kernel];
    if (action->act == SCHED_START || action->act == SCHED_RESUME)
        a->phase = GRANTED;
    else if (action->act == SCHED_PAUSE)
        a->phase = PAUSING;
    else if (action->act == SCHED_SUSPEND)
        a->phase = SAVING;
    else if (action->act == SCHED_REFUSED)
        a->refused = true;
}

static int open_lab(void **state)
{
    (void)state;
    struct sched_conf conf;
    assert_int_equal(sched_choose("interactive", &conf, NULL), 0);
    conf.stays = conf.memory_stays = true;
    lab = (typeof(lab)){.sched = sched_new(&conf, on_action, NULL)};
    sched_node(lab.sched, 0, &(struct sched_size){.devices = 1});
    return 0;
}

static int close_lab(void **state)
{
    (void)state;
    sched_free(lab.sched);
    return 0;
}

static void describe(struct actor *a)
{
    sched_describe(lab.sched, lab.now, a->kernel, &a->traits);
}

static struct actor *add(uint32_t share)
{
    struct actor *a = &lab.actors[lab.count];
    int64_t copies = 2 * COPY_US * (int64_t)(share - CONTEXT);
    *a = (struct actor){.kernel = sched_kernel(lab.sched, lab.now, (uint32_t)lab.count++),
                        .share = share,
                        .traits = {.elastic = true,
                                   .residue = CONTEXT,
                                   .unmovable = CONTEXT,
                                   .context = CONTEXT,
                                   .offload_us = copies,
                                   .handover_us = copies},
                        .next = NEVER,
                        .freed_at = NEVER};
    describe(a);
    return a;
}

static void submit(struct actor *a)
{
    a->phase = WAITING;
    sched_require(lab.sched, a->kernel, 1);
    struct sched_need need = {.devices = 1, .share = a->share};
    int64_t cell = sched_submit(lab.sched, lab.now, a->kernel, &need, 0, NULL);
    assert_true(cell >= 0);
    a->cell = (uint32_t)cell;
}

static void begin(struct actor *a)
{
    assert_int_equal(a->phase, GRANTED);
    a->phase = RUNNING;
    sched_began(lab.sched, lab.now, a->cell);
    sched_set_preemptible(lab.sched, a->cell, a->traits.unmovable != 0);
}

static void end(struct actor *a)
{
    a->phase = IDLE;
    sched_stays(lab.sched, a->cell);
    sched_ended(lab.sched, lab.now, a->cell);
}

static void pass(int64_t us)
{
    lab.now += us;
    sched_tick(lab.sched, lab.now);
}

static uint32_t keep(const struct actor *a)
{
    return sched_keep_share(lab.sched, a->kernel);
}

static bool is_asked(const struct actor *a)
{
    return sched_demand(lab.sched, a->kernel) == SCHED_DEMAND_RELEASE;
}

/* Frees exactly what the scheduler has asked for. */
static void comply(struct actor *a)
{
    if (a->phase == PAUSING) {
        a->phase = PAUSED;
        sched_offloaded(lab.sched, lab.now, a->cell, keep(a));
        return;
    }
    assert_true(is_asked(a));
    if (keep(a) < CONTEXT)
        sched_left(lab.sched, lab.now, a->kernel);
    else
        sched_shrink(lab.sched, lab.now, a->kernel, keep(a));
}

static struct actor *start_training(uint32_t share)
{
    struct actor *training = add(share);
    submit(training);
    begin(training);
    pass(600 * SECOND);
    return training;
}

/* Adds a kernel that has run a cell, and has only its context left on the GPU. */
static struct actor *add_idle_context(enum sched_exit exit)
{
    struct actor *a = add(40);
    submit(a);
    begin(a);
    end(a);
    sched_shrink(lab.sched, lab.now, a->kernel, CONTEXT);
    a->traits.eviction = SCHED_EVICTION_COSTLY;
    a->traits.exit = exit;
    describe(a);
    return a;
}

static struct actor *start_student(struct actor *training, uint32_t share)
{
    struct actor *a = add(share);
    submit(a);
    comply(training);
    begin(a);
    return a;
}

static void test_only_the_missing_share_moves(void **state)
{
    (void)state;
    struct actor *training = start_training(TRAINING), *first = add(100), *second = add(50);
    submit(first);
    assert_int_equal(training->phase, PAUSING);
    assert_int_equal(keep(training), SCHED_WHOLE - 100);
    submit(second); /* while it is being paused */
    assert_int_equal(keep(training), SCHED_WHOLE - 150);
    comply(training);
    begin(first);
    begin(second);
    sched_resize(lab.sched, lab.now, first->cell, 130); /* while it is away */
    assert_int_equal(keep(training), SCHED_WHOLE - 180);
    comply(training);
    assert_int_equal(sched_share(lab.sched, first->cell), 130);
    end(first);
    end(second);
    assert_int_equal(keep(first), SCHED_WHOLE - TRAINING - 50);
    assert_false(is_asked(second)); /* the training fits beside all of it */
    comply(first);
    assert_int_equal(training->phase, GRANTED);
}

static void test_a_small_pause_is_preferred_to_a_cheap_suspension(void **state)
{
    (void)state;
    struct actor *training = start_training(TRAINING);
    sched_offer(lab.sched, lab.now, training->kernel, &(struct sched_suspension){SECOND, SECOND});
    submit(add(100));
    assert_int_equal(training->phase, PAUSING);
}

static void test_idle_contexts_outlast_a_wait_for_the_training(void **state)
{
    (void)state;
    struct actor *idle = add_idle_context(SCHED_EXIT_READY), *training = add(TRAINING);
    submit(training);
    begin(training);
    submit(add(SCHED_WHOLE - TRAINING)); /* that would fit without the context */
    assert_false(is_asked(idle));
    pass(SCHED_QUANTUM_US - 1);
    assert_false(is_asked(idle));
    pass(1);
    assert_false(is_asked(idle));
    assert_int_equal(keep(training), TRAINING - CONTEXT);
}

static void test_the_least_recently_used_context_that_can_leave_does(void **state)
{
    (void)state;
    struct actor *idle[4];
    for (size_t i = 0; i < COUNTOF(idle); i++)
        idle[i] = add_idle_context(i ? SCHED_EXIT_READY : SCHED_EXIT_NEVER);
    struct actor *training = start_training(TRAINING), *student = start_student(training, 60);
    end(student);
    assert_int_equal(keep(student), CONTEXT);
    for (size_t i = 0; i < COUNTOF(idle); i++)
        assert_int_equal(is_asked(idle[i]), i == 1);
    comply(student);
    comply(idle[1]);
    assert_int_equal(training->phase, GRANTED);
}

static void test_a_late_exit_lets_no_new_context_delay_the_training(void **state)
{
    (void)state;
    struct actor *training = start_training(TRAINING), *late = start_student(training, 200);
    late->traits = (struct sched_tenant){
        .elastic = true, .context = CONTEXT, .eviction = SCHED_EVICTION_REFUSED};
    describe(late);
    end(late);
    pass(SCHED_QUANTUM_US + SECOND);
    struct actor *newcomer = add(40);
    submit(newcomer);
    assert_int_equal(newcomer->phase, WAITING);
    assert_int_equal(keep(training), SCHED_WHOLE - 200);
    pass(6 * SCHED_QUANTUM_US); /* the refusal has lasted */
    assert_true(keep(training) < SCHED_WHOLE - 200);
}

static void test_a_kernel_that_cannot_leave_needs_room_for_its_context(void **state)
{
    (void)state;
    for (int i = 0; i < 3; i++)
        add_idle_context(SCHED_EXIT_NEVER);
    struct actor *training = start_training(TRAINING), *fourth = add(60), *fifth = add(60);
    fourth->traits.exit = fifth->traits.exit = SCHED_EXIT_NEVER;
    describe(fourth);
    describe(fifth);
    submit(fourth);
    comply(training);
    begin(fourth);
    submit(fifth);
    assert_true(sched_would_block(lab.sched, fifth->cell));
    assert_false(is_asked(training));
    fifth->traits.exit = SCHED_EXIT_SLOW;
    describe(fifth);
    comply(training);
    assert_int_equal(fifth->phase, GRANTED);
}

static void test_new_cells_pass_an_absent_run_for_one_quantum(void **state)
{
    (void)state;
    struct actor *training = start_training(TRAINING), *first = start_student(training, 100);
    pass(SCHED_QUANTUM_US - SECOND);
    struct actor *second = start_student(training, 100), *late = add(100);
    pass(SECOND / 2);
    sched_resize(lab.sched, lab.now, first->cell, CONTEXT);
    end(first);
    pass(SECOND);
    submit(late);
    assert_int_equal(late->phase, WAITING);
    end(second);
    comply(second);
    assert_int_equal(training->phase, GRANTED);
    assert_int_equal(late->phase, WAITING);
}

/* Returns how long the training then keeps its GPU from the next student. */
static int64_t time_until_next_pause(int64_t work_us, int64_t leave_us)
{
    struct actor *training = add(TRAINING);
    submit(training);
    begin(training);
    pass(SCHED_QUANTUM_US);
    struct actor *student = start_student(training, 100);
    pass(work_us);
    end(student);
    pass(leave_us);
    comply(student);
    begin(training);
    int64_t returned = lab.now;
    for (submit(student); training->phase == RUNNING;)
        pass(100 * MS);
    return lab.now - returned;
}

static void test_the_work_of_students_is_not_charged(void **state)
{
    (void)state;
    assert_int_equal(time_until_next_pause(10 * SECOND, 0),
                     10 * SECOND); /* as long as it was away */
}

static void test_the_wait_for_their_memory_is_charged(void **state)
{
    (void)state;
    assert_in_range(time_until_next_pause(0, 10 * SECOND), 70 * SECOND, 75 * SECOND);
}

static void test_a_cell_that_needs_a_residue_waits_for_the_run_to_step_aside(void **state)
{
    (void)state;
    struct actor *training = start_training(TRAINING), *large = add(100);
    sched_offer(lab.sched, lab.now, training->kernel, &(struct sched_suspension){SECOND, SECOND});
    large->traits = (struct sched_tenant){.elastic = true, .eviction = SCHED_EVICTION_COSTLY};
    describe(large);
    struct actor *other = start_student(training, 100);
    large->share = CONTEXT;
    submit(large);
    comply(training);
    begin(large);
    sched_resize(lab.sched, lab.now, large->cell, SCHED_WHOLE);
    assert_false(large->refused);
    end(other);
    comply(other);
    begin(training);
    pass(10 * SECOND);
    assert_int_equal(training->phase, SAVING);
    comply(other);
    sched_suspended(lab.sched, lab.now, training->cell);
    sched_ended(lab.sched, lab.now, training->cell);
    assert_int_equal(sched_share(lab.sched, large->cell), SCHED_WHOLE);
}

/* ---- the lab ---- */

static int64_t roll(int64_t limit)
{
    uint64_t x = lab.random += 0x9e3779b97f4a7c15;
    x = (x ^ x >> 30) * 0xbf58476d1ce4e5b9;
    x = (x ^ x >> 27) * 0x94d049bb133111eb;
    return (int64_t)((x ^ x >> 31) % (uint64_t)limit);
}

static bool is_training(const struct actor *a)
{
    return a == lab.actors;
}

/* Starts the copies that the scheduler's decisions ask for. Returns whether it has told it so. */
static bool follow(struct actor *a)
{
    if (a->freed_at != NEVER)
        return false;
    if (a->phase == GRANTED) {
        begin(a);
        a->phase = LOADING;
        a->next = lab.now + COPY_US * (int64_t)(a->share - a->resident);
        a->resident = a->share;
        return true;
    }
    if (a->phase == PAUSING && a->next != NEVER)
        return false;
    if (a->phase == PAUSING)
        a->since = lab.now;
    if (a->phase == PAUSING || is_asked(a)) {
        a->target = keep(a) < CONTEXT ? 0 : keep(a);
        a->freed_at = lab.now + COPY_US * (int64_t)(a->resident - a->target);
    }
    return false;
}

static void finish_freeing(struct actor *a)
{
    a->freed_at = NEVER;
    a->resident = a->target;
    a->exits += !a->target;
    if (a->phase == PAUSING) {
        a->phase = PAUSED;
        sched_offloaded(lab.sched, lab.now, a->cell, a->target);
    } else if (a->target) {
        sched_shrink(lab.sched, lab.now, a->kernel, a->target);
    } else {
        sched_left(lab.sched, lab.now, a->kernel);
    }
}

static void advance(struct actor *a)
{
    a->next = NEVER;
    if (a->phase == IDLE) {
        a->since = lab.now;
        submit(a);
    } else if (a->phase == RUNNING) {
        a->next = lab.now + roll(2 * lab.think_us);
        end(a);
    } else if (is_training(a)) {
        a->phase = a->phase == LOADING ? RUNNING : a->phase;
        a->lost += lab.now - a->since;
        lab.longest_absence = MAX(lab.longest_absence, lab.now - a->since);
    } else {
        a->phase = RUNNING;
        a->next = lab.now + lab.work_us / 5 + roll(lab.work_us * 8 / 5);
        assert_true(lab.nwaits < WAITS_MAX);
        lab.waits[lab.nwaits++] = lab.now - a->since;
    }
}

static void run_next_event(void)
{
    int64_t at = sched_next(lab.sched);
    struct actor *next = NULL;
    for (struct actor *a = lab.actors; a < lab.actors + lab.count; a++)
        if (MIN(a->next, a->freed_at) < at) {
            at = MIN(a->next, a->freed_at);
            next = a;
        }
    assert_true(at != NEVER);
    lab.now = MAX(lab.now, at);
    if (!next)
        sched_tick(lab.sched, lab.now);
    else if (next->freed_at == at)
        finish_freeing(next);
    else
        advance(next);
    for (size_t i = 0; i < lab.count;)
        i = follow(&lab.actors[i]) ? 0 : i + 1;
}

static int compare_times(const void *left, const void *right)
{
    int64_t a = *(const int64_t *)left, b = *(const int64_t *)right;
    return (a > b) - (a < b);
}

/* Returns the part of the class's time that the training has lost, in per cent. */
static int64_t hold_class(size_t students, int64_t think_us, int64_t work_us, int64_t length_us)
{
    struct actor *training = start_training(TRAINING);
    training->resident = TRAINING;
    lab.think_us = think_us;
    lab.work_us = work_us;
    for (size_t i = 0; i < students; i++)
        add(CONTEXT + 11 + (uint32_t)roll(52))->next = lab.now + roll(think_us);
    for (int64_t until = lab.now + length_us; lab.now < until;)
        run_next_event();
    qsort(lab.waits, lab.nwaits, sizeof *lab.waits, compare_times);
    return 100 * training->lost / length_us;
}

static void test_a_class_waits_briefly_and_costs_the_training_little(void **state)
{
    for (uint64_t seed = 1; seed <= 20; seed++) {
        close_lab(state);
        open_lab(state);
        lab.random = seed << 32;
        assert_in_range(hold_class(4, 30 * SECOND, 275 * MS, 3600 * SECOND), 1, 9);
        assert_in_range(lab.waits[lab.nwaits / 2], 1, SECOND / 2);
        assert_in_range(lab.waits[lab.nwaits * 95 / 100], 1, 2 * SECOND);
        for (size_t i = 0; i < lab.count; i++)
            assert_int_equal(lab.actors[i].exits, 0);
    }
}

static void test_a_class_that_never_rests_does_not_starve_the_training(void **state)
{
    for (uint64_t seed = 1; seed <= 20; seed++) {
        close_lab(state);
        open_lab(state);
        lab.random = seed << 32;
        assert_in_range(hold_class(8, SECOND, 2 * SECOND, 900 * SECOND), 1, 60);
        assert_in_range(lab.longest_absence, 1, SCHED_QUANTUM_US + 10 * SECOND);
    }
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, open_lab, close_lab)

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(test_only_the_missing_share_moves),
        TEST(test_a_small_pause_is_preferred_to_a_cheap_suspension),
        TEST(test_idle_contexts_outlast_a_wait_for_the_training),
        TEST(test_the_least_recently_used_context_that_can_leave_does),
        TEST(test_a_late_exit_lets_no_new_context_delay_the_training),
        TEST(test_a_kernel_that_cannot_leave_needs_room_for_its_context),
        TEST(test_new_cells_pass_an_absent_run_for_one_quantum),
        TEST(test_the_work_of_students_is_not_charged),
        TEST(test_the_wait_for_their_memory_is_charged),
        TEST(test_a_cell_that_needs_a_residue_waits_for_the_run_to_step_aside),
        TEST(test_a_class_waits_briefly_and_costs_the_training_little),
        TEST(test_a_class_that_never_rests_does_not_starve_the_training)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
