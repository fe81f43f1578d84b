#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
/* cmocka needs the four above first */
#include <cmocka.h>
#include <string.h>

#include "base/alloc.h"
#include "base/formats/number.h"
#include "common/plot/plot.h"
#include "simulator/engine/stats.h"

#define SECOND SCHED_SECOND
#define MINUTE (60 * SECOND)

static struct trace parse(const char *text)
{
    struct trace t;
    struct err e = {0};
    if (trace_parse("t.csv", text, strlen(text), 1, &t, &e) < 0)
        fail_msg("%s", e.msg);
    return t;
}

/* ---- traces ---- */

static void test_formats(void **state)
{
    static const struct {
        const char *text;
        uint32_t n, sessions, left_out;
        struct trace_cell last;
    } all[] = {
        {"session,start_s,duration_s,gpus\n7,100,5,2\n7,110.5,0.25,1\n",
         2,
         1,
         0,
         {10500000, 250000, {1, 1000, 0, 0}, 0, SCHED_NONE, 0, 0, 0, 0, 0}},
        {"session,start_s,duration_s,gpus,gpu_milli,cpu_milli,memory_mib\r\n1,0,1,1,250,1500,"
         "64\r\n",
         1,
         1,
         0,
         {0, SECOND, {1, 250, 2, 64}, 0, SCHED_NONE, 0, 0, 0, 0, 0}},
        {"submit_s,duration_s,gpus,vc\n9,3,1,a\n4,2,8,b",
         2,
         2,
         0,
         {5 * SECOND, 3 * SECOND, {1, 1000, 0, 0}, 0, SCHED_NONE, 0, 0, 0, 0, 0}},
        {"session,start_s,duration_s,gpus,user\n1,0,1,1,ann\n2,5,1,1,bob\n3,7,2,1,ann\n",
         3,
         3,
         0,
         {7 * SECOND, 2 * SECOND, {1, 1000, 0, 0}, 2, SCHED_NONE, 0, 0, 0, 0, 0}},
        {"session,start_s,duration_s,gpus\n8,0,1,1\n9,5,1,1\n",
         2,
         2,
         0,
         {5 * SECOND, SECOND, {1, 1000, 0, 0}, 1, SCHED_NONE, 1, 0, 0, 0, 0}},
        {"name,cpu_milli,memory_mib,num_gpu,gpu_milli,gpu_spec,qos,pod_phase,creation_time,"
         "deletion_time,"
         "scheduled_time\na,6000,10,0,0,,LS,Running,0,90,30\nb,1,1,1,460,V100,BE,Pending,5,9,\n",
         1,
         1,
         1,
         {0, MINUTE, {0, 0, 6, 10}, 0, SCHED_NONE, 0, 0, 0, 0, 0}},
    };
    (void)state;
    for (size_t i = 0; i < COUNTOF(all); i++) {
        struct trace t = parse(all[i].text);
        assert_int_equal(t.n, all[i].n);
        assert_int_equal(t.sessions, all[i].sessions);
        assert_int_equal(t.left_out, all[i].left_out);
        const struct trace_cell *c = &t.cells[t.n - 1], *want = &all[i].last;
        assert_int_equal(c->start, want->start);
        assert_int_equal(c->length, want->length);
        assert_memory_equal(&c->need, &want->need, sizeof c->need);
        assert_int_equal(c->session, want->session);
        assert_int_equal(c->user, want->user);
        assert_int_equal(c->next, want->next);
        trace_free(&t);
    }
}

static void test_bad_traces(void **state)
{
    static const char *const all[][2] = {
        {"", "t.csv:1: the file is empty"},
        {"a,b\n1,2\n",
         "t.csv:1: the header lacks required columns: start_s, duration_s, gpus, session"},
        {"submit_s,duration_s,gpus,vc\n", "no rows to simulate"},
        {"submit_s,duration_s,gpus,vc\n1,2,1,x\n1,-2,1,x\n",
         "t.csv:3: column 2 (duration_s): \"-2\" is not a number from 0 to 315360000"},
        {"submit_s,duration_s,gpus,vc\n1,2,1.5,x\n", "column 3 (gpus): \"1.5\""},
        {"submit_s,duration_s,gpus,vc\n1,99999999999,1,x\n", "column 2 (duration_s)"},
        {"submit_s,duration_s,gpus,vc\n1,2\n", "t.csv:2: 2 columns instead of 4"},
        {"submit_s,duration_s,gpus,vc\n1,2,3,4,5\n", "t.csv:2: more than 4 columns"},
        {"submit_s,duration_s,gpus,vc\n\n,1,1,x\n", "t.csv:3: column 1 (submit_s): \"\""},
        {"session,start_s,duration_s,gpus,gpu_milli,cpu_milli,memory_mib\n1,0,1,2,500,0,0\n",
         "500 thousandths of 2 GPUs"}};
    (void)state;
    for (size_t i = 0; i < COUNTOF(all); i++) {
        struct trace t;
        struct err e = {0};
        assert_int_equal(trace_parse("t.csv", all[i][0], strlen(all[i][0]), 1, &t, &e), ERR_PARSE);
        if (!strstr(e.msg, all[i][1]))
            fail_msg("\"%s\" instead of \"%s\"", e.msg, all[i][1]);
    }
}

/* Whole minutes are spread, and a session's cells stay in their order. */
static void test_spread(void **state)
{
    struct trace t = parse("session,seq,start_min,duration_min,gpus\n"
                           "5,0,3,1,1\n5,1,3,2,1\n8,0,3,9,1\n5,2,3,3,1\n5,3,4,4,1\n");
    int64_t length = 0, last = 0;
    (void)state;
    assert_int_equal(t.sessions, 2);
    for (uint32_t i = 0; i < t.n; i++) {
        const struct trace_cell *c = &t.cells[i];
        assert_true(c->start >= last && c->start < 2 * MINUTE);
        last = c->start;
        if (c->session)
            continue;
        assert_true(c->length > length);
        length = c->length;
        if (c->next != SCHED_NONE)
            assert_int_equal(t.cells[c->next].length, length + MINUTE);
    }
    assert_int_equal(length, 4 * MINUTE);
    trace_free(&t);
}

static void test_nodes(void **state)
{
    static const char head[] = "sn,cpu_milli,memory_mib,gpu,model\n";
    struct sched_size *nodes;
    uint32_t n;
    struct err e;
    (void)state;
    autofree char *good = xasprintf("%sa,\"32,000\",1024,0,\nb,\"96,000\",2048,8,A10\n", head);
    assert_int_equal(trace_parse_nodes("n.csv", good, strlen(good), &nodes, &n, &e), 0);
    assert_int_equal(n, 2);
    assert_int_equal(nodes[1].devices, 8);
    assert_int_equal(nodes[1].cores, 96);
    free(nodes);
    autofree char *bad = xasprintf("%sa,1,1,65,\n", head);
    assert_int_equal(trace_parse_nodes("n.csv", bad, strlen(bad), &nodes, &n, &e), ERR_PARSE);
    assert_non_null(strstr(e.msg, "n.csv:2: 65 GPUs"));
}

static void test_synthetic(void **state)
{
    static const char *const names[] = {"classroom", "crunch:20", "adobe-like:20"};
    struct trace a, b;
    struct err e;
    (void)state;
    for (size_t i = 0; i < COUNTOF(names); i++) {
        assert_int_equal(trace_synthetic(names[i], 3, &a, &e), 0);
        assert_int_equal(trace_synthetic(names[i], 3, &b, &e), 0);
        assert_true(a.n > 500);
        assert_int_equal(a.n, b.n);
        assert_memory_equal(a.cells, b.cells, a.n * sizeof *a.cells);
        trace_free(&b);
        assert_int_equal(trace_synthetic(names[i], 4, &b, &e), 0);
        assert_true(a.n != b.n || memcmp(a.cells, b.cells, a.n * sizeof *a.cells));
        trace_free(&a);
        trace_free(&b);
    }
    assert_int_equal(trace_synthetic("lecture", 1, &a, &e), ERR_INVALID);
    assert_non_null(strstr(e.msg, "adobe-like, crunch, classroom"));
    assert_int_equal(trace_synthetic("crunch:0", 1, &a, &e), ERR_INVALID);
    assert_non_null(strstr(e.msg, "from 1 to 1000000"));
}

/* ---- runs ---- */

static struct sim_result run(const struct trace *t, const char *policy, uint32_t hosts,
                             struct sim_costs costs)
{
    struct sched_size nodes[16];
    struct sim_conf conf = {.costs = costs, .nodes = nodes, .nnodes = hosts, .sample_us = MINUTE};
    struct sim_result r;
    for (uint32_t i = 0; i < hosts; i++)
        nodes[i] = (struct sched_size){4, 1000, 1 << 20};
    assert_int_equal(sched_choose(policy, &conf.sched, NULL), 0);
    sim_run(t, &conf, &r);
    return r;
}

/* Worked out by hand: one host with four GPUs. */
static void test_by_hand(void **state)
{
    struct trace t = parse("session,start_s,duration_s,gpus\n"
                           "1,0,1200,4\n" /* runs at once */
                           "2,60,60,1\n"  /* waits until 1201 */
                           "1,100,60,4\n" /* is sent when the first has ended, at 1201 */
                           "3,110,10,9\n" /* never */);
    struct sim_result r =
        run(&t, "replicated", 1, (struct sim_costs){.warm = SECOND, .restore = SECOND});
    (void)state;
    assert_int_equal(r.refused, 1);
    assert_string_equal(r.refusal.msg, "no node can provide gpu=9; the largest has gpu=4");
    assert_int_equal(r.cells[0].began, SECOND);
    assert_int_equal(r.cells[0].ended, 1201 * SECOND);
    assert_int_equal(r.cells[1].submitted, 60 * SECOND);
    assert_int_equal(r.cells[1].began, 1202 * SECOND);
    assert_int_equal(r.cells[2].submitted, 1201 * SECOND);
    assert_int_equal(r.cells[2].began, 1263 * SECOND);
    assert_int_equal(r.cells[3].began, -1);
    assert_float_equal(r.totals.used, (1200 * 4 + 60 + 60 * 4) * 1e6, 1);
    assert_float_equal(r.totals.held, (1201 * 4 + 61 + 61 * 4) * 1e6, 1);
    assert_float_equal(r.totals.queued, (1141 + 61) * 1e6, 1);
    assert_int_equal(r.nsamples, 22);
    assert_float_equal(r.samples[0].held, 240e6, 1);
    struct stats s = stats_of(&t, &r);
    assert_float_equal(s.started_1s, 1. / 3, 1e-9);
    assert_float_equal(s.started_1s_short, 0, 1e-9);
    assert_float_equal(s.stretch_long, 1. / 1200, 1e-9);
    assert_int_equal(s.delays[0], 62 * SECOND);
    assert_int_equal(s.delays[3], 1142 * SECOND);
    sim_result_free(&r);
    trace_free(&t);
}

/* Ann has used all GPUs for an hour, and sends five cells; Bob sends one after them. */
static void test_fairness(void **state)
{
    static const struct {
        const char *policy;
        double light_s, heavy_s, jain;
    } all[] = {{"on-demand", 3300, 2850, 0.59527}, {"fair-share", 3000, 2900, 0.60587}};
    struct trace t = parse("session,start_s,duration_s,gpus,user\n1,0,3600,4,ann\n2,300,60,4,ann\n"
                           "3,300,60,4,ann\n4,300,60,4,ann\n5,300,60,4,ann\n6,300,60,4,ann\n"
                           "7,600,60,4,bob\n");
    (void)state;
    for (size_t i = 0; i < COUNTOF(all); i++) {
        struct sim_result r = run(&t, all[i].policy, 1, (struct sim_costs){0});
        struct stats s = stats_of(&t, &r);
        assert_float_equal(s.light_s, all[i].light_s, 1e-6);
        assert_float_equal(s.heavy_s, all[i].heavy_s, 1e-6);
        assert_float_equal(s.jain, all[i].jain, 1e-4);
        sim_result_free(&r);
    }
    trace_free(&t);
}

/* What a long cell pays for giving way. */
static void test_pause(void **state)
{
    struct trace t =
        parse("session,start_s,duration_s,gpus,preemption\n1,0,3600,4,checkpoint\n2,1800,60,4,\n");
    struct sim_result r =
        run(&t, "las", 1, (struct sim_costs){.pause = 2 * SECOND, .resume = 3 * SECOND});
    (void)state;
    assert_int_equal(r.cells[0].pauses, 1);
    assert_int_equal(r.cells[1].began, 1802 * SECOND);
    assert_int_equal(r.cells[0].ended, (3600 + 2 + 60 + 3) * SECOND);
    assert_float_equal(r.totals.used, 3660 * 4e6, 1);
    sim_result_free(&r);
    trace_free(&t);
}

/* Whatever the policy: each cell runs for its time and in its turn, and the same comes out again.
 */
static void test_all_policies(void **state)
{
    const struct sched_policy *const *all = sched_policies();
    struct trace t;
    (void)state;
    assert_int_equal(trace_synthetic("crunch:30", 1, &t, NULL), 0);
    for (size_t p = 0; all[p]; p++) {
        struct sim_result r = run(&t, sched_policy_name(all[p]), 12, sim_costs);
        struct sim_result again = run(&t, sched_policy_name(all[p]), 12, sim_costs);
        double used = 0;
        for (uint32_t i = 0; i < t.n; i++) {
            const struct trace_cell *c = &t.cells[i];
            const struct sim_cell *x = &r.cells[i];
            if (c->need.devices > 4) {
                assert_int_equal(x->began, -1);
                continue;
            }
            used += (double)c->length * c->need.devices;
            assert_true(x->submitted >= c->start && x->began >= x->submitted);
            assert_true(x->ended - x->began >= c->length);
            assert_true(x->pauses || x->ended - x->began == c->length);
            assert_true(c->next == SCHED_NONE || r.cells[c->next].submitted >= x->ended);
        }
        assert_true(r.totals.used > used * (1 - 1e-9) && r.totals.used < used * (1 + 1e-9));
        assert_true(r.totals.held >= r.totals.used);
        assert_memory_equal(r.cells, again.cells, t.n * sizeof *r.cells);
        assert_int_equal(r.events, again.events);
        sim_result_free(&r);
        sim_result_free(&again);
    }
    trace_free(&t);
}

static void test_plot(void **state)
{
    autobuf struct buf b = BUF_INIT(BUF_DEFAULT_MAX);
    static const double x[] = {0, 50}, y[] = {0, 30};
    static const double tops[][2] = {{1, 1}, {7, 7}, {95, 100}, {384, 400}, {0, .001}, {1e6, 1e6}};
    (void)state;
    for (size_t i = 0; i < COUNTOF(tops); i++) {
        struct plot_axis a = plot_linear("", tops[i][0]);
        assert_true(a.nticks >= 2 && a.nticks <= 10);
        assert_float_equal(a.to, tops[i][1], 1e-9);
    }
    struct plot_axis across = plot_linear("days", 50), up = plot_linear("GPUs", 30);
    plot_svg(&b, "a & b", &across, &up, &(struct plot_line){"<las>", x, y, 2}, 1);
    assert_non_null(strstr(buf_str(&b), "a &#38; b"));
    assert_non_null(strstr(buf_str(&b), "&#60;las>"));
    assert_non_null(strstr(buf_str(&b), "d=\"M70.0 380.0L640.0 44.0\""));
}

static void test_numbers(void **state)
{
    static const struct {
        const char *text;
        int64_t us; /* -1: refused */
    } all[] = {{"1s", SECOND},
               {"1.5m", 90 * SECOND},
               {"200ms", 200000},
               {"0.5h", 30 * MINUTE},
               {"2d", 2880 * MINUTE},
               {"0s", 0},
               {"5", -1},
               {"s", -1},
               {"-1s", -1},
               {"1.s", -1},
               {"1.2.3s", -1},
               {"1 s", SECOND},
               {"2MIN", 2 * MINUTE},
               {"4000d", -1},
               {"99999999999999999999s", -1}};
    (void)state;
    for (size_t i = 0; i < COUNTOF(all); i++) {
        int64_t us = -1;
        assert_int_equal(number_time(all[i].text, &us), all[i].us < 0 ? ERR_INVALID : 0);
        assert_int_equal(us, all[i].us);
    }
}

static void test_bytes(void **state)
{
    (void)state;
    static const struct {
        const char *text;
        int64_t bytes;
    } all[] = {{"4096", 4096}, {"0.5K", 512}, {"1.25G", 5LL << 28}, {"3T", 3LL << 40}, {"", -1},
               {"8X", -1},     {"8.G", -1},   {"1.5", -1},          {"-1", -1},        {"G", -1}};
    for (size_t i = 0; i < COUNTOF(all); i++) {
        int64_t bytes = -1;
        assert_int_equal(number_bytes(all[i].text, &bytes), all[i].bytes < 0 ? ERR_INVALID : 0);
        assert_int_equal(bytes, all[i].bytes);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_formats),      cmocka_unit_test(test_bad_traces),
        cmocka_unit_test(test_spread),       cmocka_unit_test(test_nodes),
        cmocka_unit_test(test_synthetic),    cmocka_unit_test(test_by_hand),
        cmocka_unit_test(test_fairness),     cmocka_unit_test(test_pause),
        cmocka_unit_test(test_all_policies), cmocka_unit_test(test_plot),
        cmocka_unit_test(test_numbers),      cmocka_unit_test(test_bytes)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
