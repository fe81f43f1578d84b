/* Suspensions and credit in virtual time: single decisions, and seeded classes beside trainings. */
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

#define S SCHED_SECOND
#define HOUR (3600 * S)
#define NEVER SCHED_EVER
#define STUDENTS 30
#define CLASSES 40
#define GPU(thousandths) ((struct sched_need){.devices = 1, .share = (thousandths)})

enum phase { IDLE, WAITING, GRANTED, RESTORING, RUNNING, SAVING, PAUSING };

/* A kernel that obeys the scheduler. */
struct actor {
    /* what it does */
    struct sched_need need;
    int64_t length, think; /* of a cell, 0 for a training; until the next one, 0 if there is none */
    struct sched_suspension cost; /* all zero: it makes no offer */
    int64_t handover;             /* through the driver; 0: that is impossible */
    bool never_stopped;
    int failures; /* of its next savepoints */
    /* what has happened */
    enum phase phase;
    uint32_t kernel, cell;
    int64_t next, asked, since, worked, longest_wait;
    int suspensions, pauses, finished, resizes, refusals;
};

static struct {
    struct sched *sched;
    struct actor actors[STUDENTS + 2];
    uint32_t count;
    int64_t now;
} lab;

static void on_action(void *arg, const struct sched_action *action)
{
    (void)arg;
    struct actor *a = &lab.actors[action->kernel];
    a->resizes += action->act == SCHED_RESIZED;
    a->refusals += action->act == SCHED_REFUSED;
    if (action->act == SCHED_START || action->act == SCHED_RESUME) {
        assert_int_equal(a->phase, WAITING);
        a->longest_wait = MAX(a->longest_wait, lab.now - a->asked);
        a->phase = GRANTED;
        a->next = lab.now;
    } else if (action->act == SCHED_SUSPEND || action->act == SCHED_PAUSE) {
        assert_int_equal(a->phase, RUNNING); /* and so never while it restores */
        a->worked += lab.now - a->since;
        a->phase = action->act == SCHED_SUSPEND ? SAVING : PAUSING;
        a->next = lab.now + (a->phase == SAVING ? a->cost.save_us : a->handover / 2);
    }
}

static void submit(struct actor *a)
{
    a->phase = WAITING;
    a->asked = lab.now;
    int64_t cell = sched_submit(lab.sched, lab.now, a->kernel, &a->need, 0, NULL);
    assert_true(cell >= 0);
    a->cell = (uint32_t)cell;
}

static void work(struct actor *a)
{
    a->phase = RUNNING;
    a->since = lab.now;
    a->next = a->length ? lab.now + a->length : NEVER;
    if (a->cost.save_us)
        sched_offer(lab.sched, lab.now, a->kernel, &a->cost);
}

static void finish_saving(struct actor *a)
{
    if (a->failures) {
        a->failures--;
        work(a);
        sched_suspend_failed(lab.sched, lab.now, a->cell);
        return;
    }
    a->suspensions++;
    sched_suspended(lab.sched, lab.now, a->cell);
    sched_ended(lab.sched, lab.now, a->cell);
    /* Half of its restart, the imports, needs no lease. */
    a->phase = IDLE;
    a->next = lab.now + a->cost.restart_us / 2;
}

static void advance(struct actor *a)
{
    a->next = NEVER;
    switch (a->phase) {
    case IDLE:
        submit(a);
        break;
    case GRANTED:
        a->phase = RESTORING;
        a->next = lab.now + (a->pauses ? a->handover / 2 : 0);
        a->next += a->suspensions ? a->cost.restart_us / 2 : 0;
        sched_began(lab.sched, lab.now, a->cell);
        sched_set_preemptible(lab.sched, a->cell, a->handover != 0);
        break;
    case RESTORING:
        work(a);
        break;
    case RUNNING:
        a->finished++;
        a->phase = IDLE;
        a->next = a->think ? lab.now + a->think : NEVER;
        sched_ended(lab.sched, lab.now, a->cell);
        break;
    case SAVING:
        finish_saving(a);
        break;
    case PAUSING:
        a->pauses++;
        a->phase = WAITING;
        a->asked = lab.now;
        sched_paused(lab.sched, lab.now, a->cell);
        break;
    case WAITING:
        fail();
    }
}

static void run_until(int64_t end)
{
    for (;;) {
        struct actor *first = lab.actors;
        for (uint32_t i = 1; i < lab.count; i++)
            if (lab.actors[i].next < first->next)
                first = &lab.actors[i];
        int64_t at = MIN(first->next, sched_next(lab.sched));
        lab.now = MIN(MAX(at, lab.now), end);
        if (at > end)
            return;
        if (at == first->next)
            advance(first);
        else
            sched_tick(lab.sched, lab.now);
    }
}

static struct sched_conf settings(const char *policy)
{
    struct sched_conf conf;
    assert_int_equal(sched_choose(policy, &conf, NULL), 0);
    conf.stays = conf.memory_stays = true;
    conf.spare = 0;
    return conf;
}

static int close_lab(void **state)
{
    (void)state;
    sched_free(STEAL(lab.sched));
    lab.now = lab.count = 0;
    return 0;
}

static void open_lab(struct sched_conf conf, uint32_t gpus)
{
    close_lab(NULL);
    lab.sched = sched_new(&conf, on_action, NULL);
    sched_node(lab.sched, 0, &(struct sched_size){.devices = gpus, .cores = 2, .memory = 1000});
}

static struct actor *add(struct actor actor)
{
    struct sched_tenant traits = {.elastic = actor.need.devices == 1,
                                  .handover_us = actor.handover,
                                  .never_stopped = actor.never_stopped};
    actor.kernel = sched_kernel(lab.sched, lab.now, lab.count);
    assert_int_equal(actor.kernel, lab.count++);
    lab.actors[actor.kernel] = actor;
    sched_describe(lab.sched, lab.now, actor.kernel, &traits);
    return &lab.actors[actor.kernel];
}

static struct actor *add_training(void)
{
    return add((struct actor){.need = GPU(900), .cost = {2 * S, 8 * S}});
}

static struct actor *add_student(int64_t arrival)
{
    return add((struct actor){.need = GPU(200), .length = 5 * S, .next = arrival});
}

static int64_t time_lost(const struct actor *a)
{
    return lab.now - a->worked - (a->phase == RUNNING ? lab.now - a->since : 0);
}

static void test_the_first_hand_over_is_advanced_and_then_paid_for(void **state)
{
    (void)state;
    open_lab(settings("fair-share+preempt:2s"), 1);
    add_training();
    struct actor *first = add_student(5 * S), *second = add_student(20 * S);
    run_until(20 * S);
    assert_int_equal(first->longest_wait, 2 * S);
    /* It was away from 5 s to 16 s, which takes 110 s to earn, of which it had 5 s. */
    int64_t expected = (16 + 105 + 2) * S;
    assert_int_equal(sched_expected_start(lab.sched, second->cell), expected);
    run_until(HOUR);
    assert_int_equal(second->longest_wait, expected - 20 * S);
}

static void test_a_slow_batch_of_short_cells_is_charged_only_for_its_overhead(void **state)
{
    (void)state;
    open_lab(settings("interactive"), 1);
    struct actor *training = add_training();
    for (int i = 0; i < 20; i++)
        add((struct actor){.need = GPU(900), .length = 5 * S, .think = 120 * S, .next = 600 * S});
    run_until(10 * HOUR);
    int64_t work = 0;
    for (const struct actor *a = training + 1; a <= training + 20; a++)
        work += a->finished * a->length;
    assert_true(work > HOUR); /* it is left to fair share */
    assert_in_range(time_lost(training) - work, 1, HOUR);
    assert_in_range(time_lost(training), 1, 5 * HOUR);
}

static void test_growth_is_refused_only_if_no_cell_can_grow(void **state)
{
    (void)state;
    open_lab(settings("interactive"), 1);
    struct actor *training = add((struct actor){.need = GPU(350)});
    struct actor *student = add((struct actor){.need = GPU(50)});
    run_until(S);
    sched_resize(lab.sched, lab.now, student->cell, 820);
    sched_resize(lab.sched, lab.now, training->cell, 660);
    assert_int_equal(training->resizes, 1);
    assert_int_equal(student->refusals, 0);
    sched_resize(lab.sched, lab.now, training->cell, 990);
    assert_int_equal(student->refusals + training->refusals, 1);
}

static void test_later_cells_wait_only_for_the_copy_while_credit_lasts(void **state)
{
    (void)state;
    open_lab(settings("interactive"), 1);
    add((struct actor){.need = GPU(900), .handover = 10 * S});
    struct actor *student = add_student(600 * S);
    student->think = 20 * S;
    run_until(775 * S);
    assert_int_equal(student->finished, 6);
    assert_int_equal(student->longest_wait, 5 * S);
}

static void test_the_setting_bounds_the_loss(void **state)
{
    (void)state;
    for (uint8_t percent = 5; percent <= 20; percent *= 2) {
        struct sched_conf conf = settings("interactive");
        conf.loss_percent = percent;
        open_lab(conf, 1);
        struct actor *training = add((struct actor){.need = GPU(900), .handover = 10 * S});
        add_student(S)->think = S;
        run_until(HOUR);
        int64_t allowed = HOUR * percent / 100;
        assert_in_range(training->pauses * training->handover, allowed * 3 / 4, allowed + 10 * S);
    }
}

static void test_the_method_follows_cost_and_setting(void **state)
{
    (void)state;
    const struct sched_need cores = {.cores = 2}, memory = {.cores = 1, .memory = 600};
    const struct {
        struct sched_need need;
        enum sched_savepoints mode;
        int handover_s, never_stopped, pauses, suspensions;
    } cases[] = {
        {GPU(900), SCHED_SAVEPOINTS_AUTO, .handover_s = 4, .pauses = 1},
        {GPU(900), SCHED_SAVEPOINTS_AUTO, .handover_s = 30, .suspensions = 1},
        {GPU(900), SCHED_SAVEPOINTS_ALWAYS, .handover_s = 4, .suspensions = 1},
        {GPU(900), SCHED_SAVEPOINTS_OFF, .handover_s = 30, .pauses = 1},
        {GPU(900), SCHED_SAVEPOINTS_OFF, .suspensions = 0},
        {cores, SCHED_SAVEPOINTS_AUTO, .pauses = 1},
        {cores, SCHED_SAVEPOINTS_ALWAYS, .suspensions = 1},
        {cores, SCHED_SAVEPOINTS_AUTO, .never_stopped = true, .suspensions = 1},
        {cores, SCHED_SAVEPOINTS_OFF, .never_stopped = true},
        {memory, SCHED_SAVEPOINTS_AUTO, .suspensions = 1},
    };
    for (size_t i = 0; i < COUNTOF(cases); i++) {
        struct sched_conf conf = settings("las:1m");
        conf.savepoints = (uint8_t)cases[i].mode;
        open_lab(conf, 1);
        struct actor *training = add((struct actor){.need = cases[i].need,
                                                    .cost = {2 * S, 8 * S},
                                                    .handover = cases[i].handover_s * S,
                                                    .never_stopped = cases[i].never_stopped});
        struct actor *student = add_student(100 * S);
        student->need = cases[i].need;
        run_until(HOUR);
        assert_int_equal(training->pauses, cases[i].pauses);
        assert_int_equal(training->suspensions, cases[i].suspensions);
        assert_int_equal(student->finished, cases[i].pauses + cases[i].suspensions);
        assert_int_equal(training->phase, RUNNING);
    }
}

static void test_the_cheaper_run_steps_aside_and_spares_its_neighbour(void **state)
{
    (void)state;
    open_lab(settings("interactive"), 2);
    struct actor *costly = add_training(), *cheap = add_training();
    costly->cost.restart_us *= 2;
    add_student(HOUR)->length = 25 * S;
    run_until(2 * HOUR);
    assert_int_equal(cheap->suspensions, 1);
    assert_int_equal(costly->suspensions, 0);
}

static void test_one_hand_over_of_two_gpus_serves_all_who_wait(void **state)
{
    (void)state;
    open_lab(settings("interactive"), 2);
    struct actor *job =
        add((struct actor){.need = {.devices = 2, .share = SCHED_WHOLE}, .cost = {2 * S, 8 * S}});
    for (int i = 0; i < STUDENTS; i++)
        add_student((5 + i) * S)->need.share = 400;
    run_until(80 * S);
    assert_int_equal(job->suspensions, 1);
    assert_int_equal(job->phase, RUNNING);
    for (int i = 1; i <= STUDENTS; i++)
        assert_int_equal(lab.actors[i].finished, 1);
}

static void test_no_run_steps_aside_before_all_victims_can(void **state)
{
    (void)state;
    open_lab(settings("interactive"), 2);
    struct actor *cheap = add_training(), *costly = add_training(), *student = add_student(S);
    costly->cost.restart_us = 398 * S; /* so its first turn lasts 200 s */
    student->need = (struct sched_need){.devices = 2, .share = SCHED_WHOLE};
    run_until(199 * S);
    assert_int_equal(time_lost(cheap), 0);
    run_until(210 * S);
    assert_int_equal(student->finished, 1);
}

static void test_a_stream_of_cells_does_not_starve_the_run(void **state)
{
    (void)state;
    open_lab(settings("interactive"), 1);
    struct actor *training = add_training();
    for (int i = 1; i <= 4; i++) {
        struct actor *student = add_student(i * S);
        student->think = S / 10;
        student->length += i * S / 3;
    }
    run_until(HOUR);
    assert_in_range(training->longest_wait, 0, 12 * S);
    assert_in_range(time_lost(training), 1, HOUR * 11 / 100);
}

static void test_two_runs_alternate_without_thrashing(void **state)
{
    (void)state;
    for (int students = 0; students <= 1; students++) {
        open_lab(settings("interactive"), 1);
        struct actor *a = add_training(), *b = add_training();
        if (students)
            add_student(S)->think = 60 * S;
        run_until(2 * HOUR);
        assert_in_range(time_lost(a), 0, HOUR * 115 / 100);
        assert_in_range(time_lost(b), 0, HOUR * 115 / 100);
        for (uint32_t i = 0; i < lab.count; i++)
            assert_in_range(lab.actors[i].longest_wait, 0, 330 * S);
    }
}

static void test_a_failed_savepoint_is_repeated_after_growing_delays(void **state)
{
    (void)state;
    open_lab(settings("interactive"), 1);
    add_training()->failures = 2;
    struct actor *student = add_student(100 * S);
    run_until(HOUR);
    assert_int_equal(student->longest_wait, (2 + 30 + 2 + 60 + 2) * S);
}

static void test_a_restoring_run_keeps_its_former_share(void **state)
{
    (void)state;
    enum { OFFERS, IS_FORGOTTEN, STAYS_SILENT, OUTCOMES };
    for (int outcome = 0; outcome < OUTCOMES; outcome++) {
        open_lab(settings("interactive"), 1);
        struct actor *training = add_training();
        add_student(100 * S);
        run_until(103 * S);
        training->need.share = 10; /* the new process has only a context */
        run_until(108 * S);
        assert_int_equal(training->phase, RESTORING);
        sched_resize(lab.sched, lab.now, training->cell, 20);
        assert_int_equal(sched_share(lab.sched, training->cell), 900);
        if (outcome != OFFERS)
            training->cost.save_us = 0;
        if (outcome == IS_FORGOTTEN)
            sched_forget_run(lab.sched, lab.now, training->kernel);
        run_until(outcome == STAYS_SILENT ? 200 * S : 112 * S);
        sched_resize(lab.sched, lab.now, training->cell, 20);
        assert_int_equal(sched_share(lab.sched, training->cell), 20);
    }
}

static int64_t between(unsigned *seed, int least_s, int most_s)
{
    return least_s * S + rand_r(seed) % ((most_s - least_s) * S);
}

static void test_seeded_classes_beside_two_trainings(void **state)
{
    (void)state;
    for (unsigned class = 1; class <= CLASSES; class ++) {
        unsigned seed = class;
        open_lab(settings("interactive"), 2);
        for (int i = 0; i < 2; i++)
            add_training()->cost.restart_us = between(&seed, 5, 20);
        for (int i = 0; i < STUDENTS; i++) {
            struct actor *student = add_student(between(&seed, 1, 120));
            student->length = between(&seed, 1, 6);
            student->think = between(&seed, 20, 120);
        }
        for (uint32_t i = 0; class % 2 && i < lab.count; i++) /* nobody can change GPUs */
            sched_require(lab.sched, i, 1ULL << i % 2);
        run_until(HOUR);
        for (uint32_t i = 0; i < 2; i++)
            assert_in_range(time_lost(&lab.actors[i]), 1, HOUR * 15 / 100);
        for (uint32_t i = 2; i < lab.count; i++)
            lab.actors[i].think = 0;
        run_until(2 * HOUR);
        for (uint32_t i = 2; i < lab.count; i++) {
            assert_int_equal(lab.actors[i].phase, IDLE);
            assert_in_range(lab.actors[i].longest_wait, 0, 480 * S);
        }
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_the_first_hand_over_is_advanced_and_then_paid_for),
        cmocka_unit_test(test_a_slow_batch_of_short_cells_is_charged_only_for_its_overhead),
        cmocka_unit_test(test_growth_is_refused_only_if_no_cell_can_grow),
        cmocka_unit_test(test_later_cells_wait_only_for_the_copy_while_credit_lasts),
        cmocka_unit_test(test_the_setting_bounds_the_loss),
        cmocka_unit_test(test_the_method_follows_cost_and_setting),
        cmocka_unit_test(test_the_cheaper_run_steps_aside_and_spares_its_neighbour),
        cmocka_unit_test(test_one_hand_over_of_two_gpus_serves_all_who_wait),
        cmocka_unit_test(test_no_run_steps_aside_before_all_victims_can),
        cmocka_unit_test(test_a_stream_of_cells_does_not_starve_the_run),
        cmocka_unit_test(test_two_runs_alternate_without_thrashing),
        cmocka_unit_test(test_a_failed_savepoint_is_repeated_after_growing_delays),
        cmocka_unit_test(test_a_restoring_run_keeps_its_former_share),
        cmocka_unit_test(test_seeded_classes_beside_two_trainings),
    };
    return cmocka_run_group_tests(tests, NULL, close_lab);
}
