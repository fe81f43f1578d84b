/* A run steps aside for a short cell, with the local back end and through a broker that is lost at
 * seeded steps. The broker and the shim's back end run in this process, each on its own loop, with
 * a virtual clock and one simulated device. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
/* cmocka needs the four above first */
#include <cmocka.h>
#include <signal.h>
#include <string.h>

#include "base/alloc.h"
#include "base/files/fs.h"
#include "base/io/loop.h"
#include "base/log.h"
#include "base/sys.h"
#include "broker/broker_own.h"
#include "lease/remote.h"
#include "lease/suspension.h"

#define SCHEDULES 150
#define STEP_US (SCHED_SECOND / 4)
#define STEPS_MAX 4000
#define FAULTS_PER_SCHEDULE 3
#define STEPS_PER_FAULT 10

#define AWAIT(condition)                               \
    for (int steps = 0; !(condition); steps++, step()) \
        if (steps == STEPS_MAX)                        \
    fail_msg("schedule %u: never %s", schedule, #condition)

static const struct sched_suspension cost = {.save_us = 2 * SCHED_SECOND,
                                             .restart_us = SCHED_SECOND};
static char folder[] = "/dev/shm/reitos-suspension-XXXXXX"; /* restarts call fsync() */
static struct conf options;
static struct broker_conf conf = {
    .options = &options, .data = folder, .revoke_after_us = SCHED_SECOND};
static uv_loop_t broker_loop, shim_loop;
static struct broker *broker;
static struct lend *lend;
static struct loan run, cell;
static _Atomic int64_t now_us = SCHED_SECOND;
static unsigned schedule, seed, faults_left;

static int64_t virtual_clock(void)
{
    return ++now_us;
}

/* Neither owner is ever paused, denied or revoked. */
static void on_event(void *arg, enum loan_event event)
{
    (void)arg;
    assert_true(event == LOAN_GRANTED || event == LOAN_WANTED);
}

static void start_broker(void)
{
    assert_int_equal(broker_open(&broker_loop, &conf, &broker, NULL), 0);
    broker->ticker = loop_timer_stop(broker->ticker); /* it follows the real clock */
}

/* A broker that stops tells its clients nothing, and its successor has only the ledger. */
static void inject_fault(void)
{
    faults_left--;
    if (rand_r(&seed) % 3) {
        broker_close(broker);
        start_broker();
        return;
    }
    list_foreach(it, &broker->clients)
        broker_client_close(container_of(it, struct broker_client, link));
}

static void step_broker(void)
{
    if (faults_left && rand_r(&seed) % STEPS_PER_FAULT == 0)
        inject_fault();
    uv_run(&broker_loop, UV_RUN_NOWAIT);
    broker_tick(broker);
    remote_wake(remote_backend(lend));
}

static void step(void)
{
    now_us += STEP_US;
    if (lend_has_broker(lend))
        step_broker();
    lend_look(lend);
    uv_run(&shim_loop, UV_RUN_NOWAIT);
    assert_false(loan_occupied(&run) & loan_occupied(&cell));
}

static void take_some_steps(void)
{
    for (int steps = rand_r(&seed) % 6; steps > 0; steps--)
        step();
}

static void ask(struct loan *loan)
{
    assert_in_range(lend_ask(lend, loan, NULL), 0, 1);
}

static bool notice_has(const char *words)
{
    autofree char *text = residency_describe_wait(lend, &cell);
    return text && strstr(text, words);
}

/* Returns whether the status report shows the run at this step of a suspension. */
static bool status_is(const char *suspension)
{
    autojson json_t *model = lend_model(lend_has_broker(lend) ? broker->lend : lend);
    size_t i;
    json_t *row;
    json_array_foreach(json_object_get(model, "loans"), i, row)
    {
        if (!strcmp(json_get_str(row, "kernel", ""), run.kernel))
            return !strcmp(json_get_str(row, "suspension", ""), suspension);
    }
    return false;
}

/* Leaves the run with a request to step aside, and the cell waiting. */
static void contend(const char *socket)
{
    struct lend_conf local = {.policy = sched_policy("on-demand"),
                              .quantum_us = SCHED_SECOND,
                              .simulated = 1,
                              .groups = "",
                              .broker = socket};
    lend = lend_new(&shim_loop);
    assert_int_equal(lend_set(lend, &local, NULL), 0);
    run = (struct loan){.kernel = "run",
                        .user = "ada",
                        .tell = on_event,
                        .never_stopped = true,
                        .need = {.devices = 1, .share = SCHED_WHOLE}};
    cell = run;
    cell.kernel = "cell";
    AWAIT(suspension_enabled(lend));
    suspension_offer(lend, &run, &cost);
    ask(&run);
    AWAIT(loan_granted(&run));
    ask(&cell);
    AWAIT(loan_status(&run)->suspending);
    assert_true(loan_granted(&run));
}

static void step_aside(void)
{
    suspension_done(lend, &run);
    take_some_steps();
    lend_end(lend, &run);
}

static void finish(void)
{
    faults_left = 0;
    lend_end(lend, &cell);
    AWAIT(loan_granted(&run));
    for (int i = 0; i < 20; i++) /* reconnects, so that the broker hears of the end */
        step();
    lend_close(lend, &run);
    lend_close(lend, &cell);
    AWAIT(list_empty(&broker->leases));
    lend_free(lend);
    uv_run(&shim_loop, UV_RUN_NOWAIT);
}

static void test_notices_and_status_follow_each_step(void **state)
{
    (void)state;
    const char *sockets[] = {NULL, conf.socket};
    for (size_t i = 0; i < COUNTOF(sockets); i++) {
        contend(sockets[i]);
        AWAIT(notice_has("Starts in about 5 s.") && notice_has("is saving") && status_is("saving"));
        suspension_failed(lend, &run);
        AWAIT(notice_has("could not step aside") && status_is("failed"));
        assert_false(notice_has("Starts in"));
        assert_true(loan_granted(&run));
        AWAIT(loan_status(&run)->suspending && notice_has("is saving"));
        assert_false(notice_has("Starts in"));
        step_aside();
        ask(&run);
        AWAIT(loan_granted(&cell) && status_is("queued"));
        suspension_forget(lend, &run);
        AWAIT(status_is(""));
        finish();
    }
}

static void test_the_notice_says_that_a_long_run_cannot_step_aside(void **state)
{
    (void)state;
    contend(NULL);
    suspension_failed(lend, &run);
    lend_end(lend, &cell);
    lend_end(lend, &run);
    ask(&run);
    AWAIT(loan_granted(&run));
    suspension_offer(lend, &run, NULL);
    ask(&cell);
    AWAIT(notice_has("cannot step aside"));
    finish();
}

static void test_the_broker_revokes_nothing_from_a_run_that_is_late(void **state)
{
    (void)state;
    contend(conf.socket);
    AWAIT(notice_has("could not step aside"));
    assert_true(loan_granted(&run));
    step_aside();
    ask(&run);
    AWAIT(loan_granted(&cell) && status_is("queued"));
    finish();
}

/* After a restart of the broker, the run may be granted again before the cell has asked again. */
static void act_as_run(void)
{
    if (loan_state(&run) == LOAN_NONE)
        ask(&run);
    else if (loan_status(&run)->suspending && rand_r(&seed) % 4 == 0)
        suspension_failed(lend, &run);
    else if (loan_status(&run)->suspending)
        step_aside();
    else if (loan_granted(&run))
        suspension_offer(lend, &run, &cost);
}

static void test_seeded_faults_lose_no_lease(void **state)
{
    (void)state;
    for (schedule = 1; schedule <= SCHEDULES; schedule++) {
        seed = schedule;
        faults_left = 1;
        contend(conf.socket);
        faults_left = FAULTS_PER_SCHEDULE;
        for (int rounds = 0; !loan_granted(&cell) || loan_state(&run) == LOAN_NONE; rounds++) {
            assert_in_range(rounds, 0, STEPS_MAX);
            take_some_steps();
            act_as_run();
        }
        take_some_steps();
        finish();
    }
}

static int set_up(void **state)
{
    (void)state;
    assert_non_null(mkdtemp(folder));
    signal(SIGPIPE, SIG_IGN);
    log_setup(LOG_ERROR, 0, "test");
    sys.mono_us = virtual_clock;
    conf_defaults(&options);
    options.simulated = options.lend_preempt = 1;
    conf.socket = xasprintf("%s/socket", folder);
    uv_loop_init(&broker_loop);
    uv_loop_init(&shim_loop);
    start_broker();
    return 0;
}

static int tear_down(void **state)
{
    (void)state;
    struct fs_root parent;
    broker_close(broker);
    uv_run(&broker_loop, UV_RUN_NOWAIT);
    assert_int_equal(fs_root_open("/dev/shm", &parent, NULL), 0);
    assert_int_equal(fs_remove_tree(&parent, folder + strlen("/dev/shm/"), NULL), 0);
    fs_root_close(&parent);
    return 0;
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_notices_and_status_follow_each_step),
        cmocka_unit_test(test_the_notice_says_that_a_long_run_cannot_step_aside),
        cmocka_unit_test(test_the_broker_revokes_nothing_from_a_run_that_is_late),
        cmocka_unit_test(test_seeded_faults_lose_no_lease),
    };
    return cmocka_run_group_tests(tests, set_up, tear_down);
}
