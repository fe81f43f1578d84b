/* reitos sim: the daemon's scheduler on recorded or made-up work, in virtual time. */
#include <inttypes.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#include "base/alloc.h"
#include "base/files/input.h"
#include "base/formats/number.h"
#include "base/sys.h"
#include "cli/core/cli.h"
#include "simulator/commands/simlive.h"
#include "simulator/commands/simmodel.h"
#include "simulator/commands/simout.h"
#include "simulator/engine/stats.h"

#define HOSTS_MAX 100000
#define SPEED_MAX 100000
#define UNLIMITED (1U << 30) /* cores and MiB of hosts of which only the GPUs are known */

struct job {
    const struct cli *cli;
    struct trace trace;
    struct sched_size *nodes;
    uint32_t first, last, step; /* numbers of hosts */
    int64_t speed;              /* beside the daemon, so many times as fast; 0: it is not asked */
    struct sim_costs costs;
    struct sim_model model;
    int64_t gpu_memory;       /* bytes; 0: GPUs are not shared by memory */
    struct sched_limit limit; /* of each user */
    const struct sched_placement *placement;
    struct carbon *carbon; /* NULL */
    struct simout *out;    /* NULL */
    json_t *rows;
    /* of the run in progress */
    const char *policy;
    uint32_t hosts;
    int64_t began_us, told_us;
};

/* ---- what is wanted ---- */

static int read_number(const struct cli *c, const char *option, int64_t def, int64_t least,
                       int64_t most, int64_t *ret, struct err *e)
{
    int rc = cli_number(c, option, def, ret, e);
    if (rc == 0 && (*ret < least || *ret > most))
        return err_set(e, ERR_INVALID, "--%s: expected a number from %" PRId64 " to %" PRId64,
                       option, least, most);
    return rc;
}

/* "hosts=48..64" or "hosts=44..64:4" */
static int read_sweep(struct job *j, const char *text, struct err *e)
{
    int64_t first, last, step = 1;
    const char *from = strncmp(text, "hosts=", 6) ? "" : text + 6, *dots = strstr(from, "..");
    const char *to = dots ? dots + 2 : "", *colon = strchr(to, ':');
    size_t len = colon ? (size_t)(colon - to) : strlen(to);
    if (!dots || number_decimal(from, (size_t)(dots - from), 1, HOSTS_MAX, &first) < 0 ||
        number_decimal(to, len, 1, HOSTS_MAX, &last) < 0 ||
        (colon && number_decimal(colon + 1, strlen(colon + 1), 1, HOSTS_MAX, &step) < 0) ||
        first < 1 || last < first || step < 1)
        return err_set(
            e, ERR_INVALID,
            "--sweep: \"%.40s\" is not of the form hosts=48..64 or hosts=44..64:4, from 1 to "
            "%d",
            text, HOSTS_MAX);
    j->first = (uint32_t)first;
    j->last = (uint32_t)last;
    j->step = (uint32_t)step;
    return 0;
}

static int read_speed(struct job *j, struct err *e)
{
    static const char *const others[] = {"hosts",       "gpus",       "nodes",       "sweep",
                                         "policy",      "gpu-memory", "host-memory", "host-idle",
                                         "checkpoints", "savepoints", "state-size"};
    for (size_t i = 0; i < COUNTOF(others); i++)
        if (cli_given(j->cli, others[i]))
            return err_set(e, ERR_INVALID,
                           "--live uses the daemon's host, GPUs and policy; omit --%s", others[i]);
    return read_number(j->cli, "live", 1, 1, SPEED_MAX, &j->speed, e);
}

static int read_hosts(struct job *j, struct err *e)
{
    const struct cli *c = j->cli;
    const char *file = cli_value(c, "nodes"), *sweep = cli_value(c, "sweep");
    int64_t hosts, gpus, memory = (int64_t)UNLIMITED << 20;
    int rc = read_number(c, "gpus", 8, 0, SCHED_DEVICES, &gpus, e);
    if (rc >= 0)
        rc = simmodel_read_size(c, "host-memory", &memory, e);
    if (rc < 0)
        return rc;
    if (file && cli_given(c, "host-memory"))
        return err_set(e, ERR_INVALID, "--nodes gives each host's memory; omit --host-memory");
    if (!file + !sweep + !cli_given(c, "hosts") != 2)
        return err_set(e, ERR_INVALID,
                       "specify the hosts with exactly one of --hosts 52, --sweep hosts=48..64 and "
                       "--nodes FILE");
    j->step = 1;
    if (file) {
        rc = trace_load_nodes(file, &j->nodes, &j->last, e);
        j->first = j->last;
        return rc;
    }
    if (sweep) {
        rc = read_sweep(j, sweep, e);
    } else {
        rc = read_number(c, "hosts", 0, 1, HOSTS_MAX, &hosts, e);
        j->first = j->last = (uint32_t)hosts;
    }
    if (rc < 0)
        return rc;
    j->nodes = xcalloc(j->last, sizeof *j->nodes);
    for (uint32_t i = 0; i < j->last; i++)
        j->nodes[i] = (struct sched_size){(uint32_t)gpus, UNLIMITED, (uint32_t)(memory >> 20)};
    return 0;
}

static int read_work(struct job *j, struct err *e)
{
    const char *file = cli_value(j->cli, "trace"), *name = cli_value(j->cli, "synthetic");
    int64_t seed;
    int rc = cli_number(j->cli, "seed", 1, &seed, e);
    if (rc < 0)
        return rc;
    if (!file == !name)
        return err_set(e, ERR_INVALID,
                       "specify the workload with either --trace FILE or --synthetic NAME");
    return file ? trace_load(file, (uint64_t)seed, &j->trace, e)
                : trace_synthetic(name, (uint64_t)seed, &j->trace, e);
}

static int read_gpu_memory(struct job *j, struct err *e)
{
    int rc = simmodel_read_size(j->cli, "gpu-memory", &j->gpu_memory, e);
    if (rc < 0 || !j->gpu_memory)
        return rc;
    for (uint32_t i = 0; i < j->trace.n; i++)
        if (j->trace.cells[i].gpu_memory)
            return 0;
    return err_set(e, ERR_INVALID,
                   "--gpu-memory: the workload has no memory sizes; add a gpu_memory_mib column");
}

static int check_standard_input(const struct cli *c, struct err *e)
{
    static const char *const inputs[] = {"trace", "nodes", "carbon"};
    int readers = 0;
    for (size_t i = 0; i < COUNTOF(inputs); i++) {
        const char *path = cli_value(c, inputs[i]);
        readers += path && *path == '-' && (!path[1] || path[1] == ':');
    }
    if (readers > 1)
        return err_set(e, ERR_INVALID,
                       "only one of --trace, --nodes and --carbon can read standard input");
    return 0;
}

static void print_notes(const struct trace *t)
{
    if (t->left_out)
        fprintf(stderr, "reitos sim: skipped %u rows that were never scheduled\n", t->left_out);
    if (t->unknown_columns)
        fprintf(stderr, "reitos sim: ignoring unknown columns: %s\n", t->unknown_columns);
    for (const char *note = t->notes; note && *note; note = strchr(note, '\n') + 1)
        fprintf(stderr, "reitos sim: %.*s\n", (int)strcspn(note, "\n"), note);
}

static int read_options(struct job *j, struct err *e)
{
    const char *text;
    struct sched_conf conf;
    int rc = cli_given(j->cli, "live") ? read_speed(j, e) : read_hosts(j, e);
    if (rc >= 0 && (text = cli_value(j->cli, "user-limit")))
        rc = sched_limit_parse(text, &j->limit, e) < 0 ? err_wrap(e, "--user-limit")
             : j->limit.kernels
                 ? err_set(e, ERR_INVALID, "--user-limit: kernels= is not simulated; omit it")
                 : 0;
    if (rc >= 0 && (text = cli_value(j->cli, "placement")) &&
        !(j->placement = sched_placement(text, e)))
        rc = err_wrap(e, "--placement");
    if (rc >= 0 && (text = cli_value(j->cli, "carbon")))
        rc = carbon_open_with(text, input_read, &j->carbon, e) < 0 ? err_wrap(e, "--carbon") : 0;
    if (rc >= 0)
        rc = simmodel_read_costs(j->cli, &j->costs, e);
    if (rc >= 0)
        rc = simmodel_read(j->cli, &j->model, e);
    for (int i = 0; rc >= 0 && (text = cli_nth(j->cli, "policy", i)); i++)
        rc = sched_choose(text, &conf, e) < 0 ? err_wrap(e, "--policy") : 0;
    if (rc >= 0)
        rc = read_work(j, e);
    return rc < 0 || !j->speed ? rc : simlive_prepare(&j->trace, j->speed, e);
}

/* ---- results ---- */

static double round_to(double v, double parts)
{
    return (double)(int64_t)(v * parts + .5) / parts;
}

static json_t *row_of(const struct job *j, const struct sched_conf *conf,
                      const struct sim_result *r)
{
    enum sched_stage stage = sched_policy_stage(conf->policy);
    bool live = stage != SCHED_SIMULATED && stage != SCHED_BOUND;
    const char *note = live ? "live" : stage == SCHED_BOUND ? "a bound, not a policy" : "";
    struct stats s = stats_of(&j->trace, r);
    json_t *delays = json_pack("{s:f,s:f,s:f,s:f,s:f}", "mean", round_to(s.mean, 1e6), "p50",
                               (double)s.delays[0] / 1e6, "p95", (double)s.delays[1] / 1e6, "p99",
                               (double)s.delays[2] / 1e6, "max", (double)s.delays[3] / 1e6);
    json_t *users = json_pack("{s:I,s:f,s:f,s:f}", "count", (json_int_t)j->trace.users, "jain",
                              round_to(s.jain, 1e6), "light_delay_s", round_to(s.light_s, 1e3),
                              "heavy_delay_s", round_to(s.heavy_s, 1e3));
    return json_pack("{s:s,s:I,s:I,s:f,s:f,s:I,s:f,s:f,s:o,s:f,s:I,s:I,s:I,s:I,s:b,s:s,s:o}",
                     "policy", j->policy, "hosts", (json_int_t)j->hosts, "cells",
                     (json_int_t)j->trace.n, "gpu_hours_held", round_to(r->totals.held / 3.6e9, 10),
                     "gpu_hours_used", round_to(r->totals.used / 3.6e9, 10), "state_losses",
                     (json_int_t)r->totals.losses, "started_1s", round_to(s.started_1s, 1e6),
                     "started_1s_short", round_to(s.started_1s_short, 1e6), "delay_s", delays,
                     "stretch_long", round_to(s.stretch_long, 1e6), "pauses",
                     (json_int_t)r->totals.pauses, "moves", (json_int_t)r->totals.moves, "refused",
                     (json_int_t)r->refused, "events", (json_int_t)r->events, "live", live, "note",
                     note, "users", users);
}

/* Of the deferrable cells. */
static json_t *carbon_row(const struct job *j, const struct sim_result *r)
{
    struct stats_carbon s = stats_carbon_of(&j->trace, r, j->carbon);
    return json_pack("{s:I,s:I,s:f,s:f,s:f}", "deferrable", (json_int_t)s.cells, "deferred",
                     (json_int_t)s.deferred, "deferred_s", round_to(s.mean_s, 10), "g_per_kwh",
                     round_to(s.grams, 1e3), "g_per_kwh_at_once", round_to(s.at_once, 1e3));
}

static void print_carbon_notes(const struct job *j)
{
    bool has_deferrable = false;
    for (uint32_t i = 0; i < j->trace.n; i++)
        has_deferrable |= j->trace.cells[i].deferrable > 0;
    if (!has_deferrable)
        fprintf(stderr, "reitos sim: --carbon has no effect, because no cell has deferrable_s\n");
    if (carbon_guessed(j->carbon) > 0)
        fprintf(stderr, "reitos sim: some cells run in hours that the carbon file lacks, and count "
                        "with its mean\n");
}

static void print_carbon(const json_t *rows)
{
    json_foreach_item(row, rows) {
        const json_t *c = json_object_get(row, "carbon");
        double is = json_real_value(json_object_get(c, "g_per_kwh"));
        double was = json_real_value(json_object_get(c, "g_per_kwh_at_once"));
        if (was > 0)
            printf("%s, %lld hosts: the %lld deferrable cells run at %.0f g CO2e/kWh instead "
                   "of %.0f (%.0f %% less), and they start %.1f hours later.\n",
                   json_get_str(row, "policy", ""), (long long)json_get_int(row, "hosts", 0),
                   (long long)json_get_int(c, "deferrable", 0), is, was, 100 * (1 - is / was),
                   json_real_value(json_object_get(c, "deferred_s")) / 3600);
    }
}

static void set_text(json_t *row, const char *key, double value, int decimals, const char *unit)
{
    json_object_set_new(row, key, json_sprintf("%.*f%s", decimals, value, unit));
}

static bool has_short_cell(const struct trace *t)
{
    for (uint32_t i = 0; i < t->n; i++)
        if (t->cells[i].length <= STATS_SHORT)
            return true;
    return false;
}

static void print_table(const struct cli *c, const json_t *rows, bool has_short)
{
    static const struct cli_column columns[] = {{"policy", "POLICY", 0},
                                                {"hosts", "HOSTS", 1},
                                                {"held", "GPU-H HELD", 1},
                                                {"used", "USED", 1},
                                                {"state_losses", "STATE LOST", 1},
                                                {"all", "IN 1 S", 1},
                                                {"short", "SHORT IN 1 S", 1},
                                                {"mean", "DELAY", 1},
                                                {"p50", "P50", 1},
                                                {"p95", "P95", 1},
                                                {"p99", "P99", 1},
                                                {"stretch", "LONG +", 1},
                                                {"fair", "FAIR", 1},
                                                {"note", "NOTE", 0}};
    autojson json_t *shown = json_deep_copy(rows);
    json_foreach_item(row, shown) {
        const json_t *delays = json_object_get(row, "delay_s");
        if (!json_is_null(json_object_get(row, "gpu_hours_held")))
            set_text(row, "held", json_real_value(json_object_get(row, "gpu_hours_held")), 0, "");
        set_text(row, "used", json_real_value(json_object_get(row, "gpu_hours_used")), 0, "");
        set_text(row, "all", 100 * json_real_value(json_object_get(row, "started_1s")), 2, " %");
        if (has_short)
            set_text(row, "short", 100 * json_real_value(json_object_get(row, "started_1s_short")),
                     2, " %");
        set_text(row, "mean", json_real_value(json_object_get(delays, "mean")), 2, " s");
        set_text(row, "p50", json_real_value(json_object_get(delays, "p50")), 2, " s");
        set_text(row, "p95", json_real_value(json_object_get(delays, "p95")), 2, " s");
        set_text(row, "p99", json_real_value(json_object_get(delays, "p99")), 2, " s");
        set_text(row, "fair",
                 json_real_value(json_object_get(json_object_get(row, "users"), "jain")), 2, "");
        set_text(row, "stretch", 100 * json_real_value(json_object_get(row, "stretch_long")), 2,
                 " %");
    }
    cli_print_rows(c, shown, columns, COUNTOF(columns));
}

static void print_results(const struct job *j)
{
    if (j->cli->json) {
        cli_print_json(j->rows);
    } else {
        print_table(j->cli, j->rows, has_short_cell(&j->trace));
        print_carbon(j->rows);
    }
    if (j->carbon)
        print_carbon_notes(j);
}

/* ---- runs ---- */

static void on_progress(void *arg, uint32_t ended)
{
    struct job *j = arg;
    int64_t now = sys.mono_us();
    if (!isatty(STDERR_FILENO) || now - j->began_us < 1000000 || now - j->told_us < 200000)
        return;
    j->told_us = now;
    fprintf(stderr, "\r\033[K%s, %u hosts: %.0f %%", j->policy, j->hosts,
            100.0 * ended / j->trace.n);
}

static void tell_refused(const struct job *j, const struct sim_result *r)
{
    if (r->refused)
        fprintf(stderr,
                "reitos sim: %" PRIu64
                " of %u cells were rejected with %u hosts; first reason: %s\n",
                r->refused, j->trace.n, j->hosts, r->refusal.msg);
}

static int run_one(struct job *j, const char *policy, int first, struct err *e)
{
    struct sim_conf conf = {.costs = j->costs,
                            .model = j->model,
                            .nodes = j->nodes,
                            .nnodes = j->hosts,
                            .gpu_memory = j->gpu_memory,
                            .sample_us = j->out ? simout_sample_us(j->out) : 0,
                            .carbon = j->carbon,
                            .clock_us = sys.mono_us,
                            .progress = on_progress,
                            .arg = j};
    struct sim_result r;
    int rc = sched_choose(policy, &conf.sched, e);
    if (rc < 0)
        return rc;
    conf.sched.limit = j->limit;
    conf.sched.placement = j->placement;
    if (sched_policy_stage(conf.sched.policy) == SCHED_BOUND)
        conf.costs = (struct sim_costs){0};
    j->policy = policy;
    j->told_us = 0;
    j->began_us = sys.mono_us();
    sim_run(&j->trace, &conf, &r);
    double wall = (double)(sys.mono_us() - j->began_us) / 1e6;
    if (j->told_us)
        fprintf(stderr, "\r\033[K");
    if (first)
        tell_refused(j, &r);
    json_t *row = row_of(j, &conf.sched, &r);
    json_array_append_new(j->rows, row);
    json_set_int(row, "suspensions", (json_int_t)r.suspensions);
    if (j->model.host_idle)
        json_set_int(row, "host_starts", (json_int_t)r.host_starts);
    if (j->gpu_memory)
        json_set_int(row, "evictions", (json_int_t)r.evictions);
    if (j->carbon)
        json_object_set_new(row, "carbon", carbon_row(j, &r));
    if (j->out)
        rc = simout_run(j->out, policy, j->hosts, &r, e);
    json_object_set_new(row, "wall_s", json_real(wall));
    json_object_set_new(row, "decision_us",
                        json_pack("{s:i,s:i,s:i}", "p50", sim_took(&r, 50), "p99", sim_took(&r, 99),
                                  "max", sim_took(&r, 100)));
    sim_result_free(&r);
    return rc;
}

static int run_hosts(struct job *j, struct err *e)
{
    static const char *const usual[] = {"reserve",     "cull:30m",   "batch-fcfs", "on-demand",
                                        "fair-share",  "replicated", "las",        "oracle",
                                        "interactive", "guarantee",  NULL};
    const char *policy;
    int rc = 0;
    for (int i = 0; rc >= 0; i++) {
        policy = cli_given(j->cli, "policy") ? cli_nth(j->cli, "policy", i) : usual[i];
        if (!policy)
            break;
        rc = run_one(j, policy, i == 0, e);
    }
    return rc < 0 || !j->out ? rc : simout_pictures(j->out, j->hosts, e);
}

/* ---- beside the daemon ---- */

static int add_live(struct job *j, const struct sim_conf *conf, const char *who,
                    struct sim_result *r, struct err *e)
{
    json_t *row = row_of(j, &conf->sched, r);
    json_object_set_new(row, "note", json_sprintf("the %s", who));
    json_array_append_new(j->rows, row);
    int rc = j->out ? simout_run(j->out, who, j->hosts, r, e) : 0;
    json_object_set_new(row, "wall_s", json_real((double)(sys.mono_us() - j->began_us) / 1e6));
    sim_result_free(r);
    return rc;
}

static int run_daemon(struct job *j, const struct sim_conf *conf, struct err *e)
{
    static const char *const unknown[] = {"gpu_hours_held", "pauses", "moves", "events"};
    struct sim_result r;
    j->began_us = sys.mono_us();
    int rc = simlive_run(j->cli, &j->trace, on_progress, j, &r, e);
    if (j->told_us)
        fprintf(stderr, "\r\033[K");
    if (rc >= 0)
        rc = add_live(j, conf, "daemon", &r, e);
    for (size_t i = 0; rc >= 0 && i < COUNTOF(unknown); i++)
        json_object_set_new(json_array_get(j->rows, 1), unknown[i], json_null());
    return rc;
}

/* The same cells in the simulator, with the daemon's policy and devices, and in the daemon. */
static int run_live(struct job *j, struct err *e)
{
    struct sched_size machine;
    struct sim_result r;
    /* A signal pauses any cell on simulated devices, and a cell that sleeps has no savepoint. */
    struct sim_conf conf = {
        .costs = j->costs,
        .model = {.checkpoints = SIM_CHECKPOINTS_ALL, .savepoints = SCHED_SAVEPOINTS_OFF},
        .nodes = &machine,
        .nnodes = 1,
        .sample_us = j->out ? simout_sample_us(j->out) : 0};
    int rc = simlive_daemon(j->cli, &conf.sched, &machine, e);
    if (rc < 0)
        return rc;
    machine.memory = UNLIMITED;
    j->hosts = 1;
    j->policy = sched_policy_name(conf.sched.policy);
    j->began_us = sys.mono_us();
    sim_run(&j->trace, &conf, &r);
    if (r.refused)
        rc = err_set(e, ERR_INVALID, "--live: %s", r.refusal.msg);
    int added = add_live(j, &conf, "simulator", &r, rc < 0 ? NULL : e);
    rc = rc < 0 ? rc : added < 0 ? added : run_daemon(j, &conf, e);
    return rc < 0 || !j->out ? rc : simout_pictures(j->out, j->hosts, e);
}

/* Without what depends on the machine. */
static int write_summary(const struct job *j, struct err *e)
{
    autojson json_t *rows = json_deep_copy(j->rows);
    json_foreach_item(row, rows) {
        json_object_del(row, "wall_s");
        json_object_del(row, "decision_us");
    }
    return simout_summary(j->out, rows, e);
}

static int run_sim(struct cli *c, struct err *e)
{
    struct job j = {.cli = c, .rows = json_array()};
    const char *out = cli_value(c, "out");
    int rc = check_standard_input(c, e);
    if (rc >= 0)
        rc = read_options(&j, e);
    if (rc >= 0)
        rc = read_gpu_memory(&j, e);
    if (rc >= 0)
        print_notes(&j.trace);
    if (rc >= 0 && out)
        rc = simout_open(out, &j.trace, &j.out, e);
    if (rc >= 0 && j.speed)
        rc = run_live(&j, e);
    for (j.hosts = j.first; rc >= 0 && !j.speed && j.hosts <= j.last; j.hosts += j.step)
        rc = run_hosts(&j, e);
    if (rc >= 0 && out)
        rc = write_summary(&j, e);
    if (rc >= 0)
        print_results(&j);
    simout_close(j.out);
    carbon_close(j.carbon);
    trace_free(&j.trace);
    free(j.nodes);
    json_decref(j.rows);
    return rc < 0 ? rc : 0;
}

static const struct cli_option options[] = {
    {"trace", 0, "FILE",
     "recorded workload: a CSV file, the output of sacct or a log of nvidia-smi; - is standard "
     "input"},
    {"synthetic", 0, "NAME[:SESSIONS]", "synthetic workload: adobe-like, classroom or crunch"},
    {"hosts", 0, "N", "number of hosts"},
    {"gpus", 0, "N", "GPUs per host (default: 8)"},
    {"nodes", 0, "NODES_FILE", "read heterogeneous hosts from a CSV file"},
    {"sweep", 0, "hosts=A..B[:STEP]", "run once for each host count in the range"},
    {"policy", 0, "NAME[:PARAMETER]",
     "reserve, cull:30m, batch-fcfs, on-demand, fair-share:1d, replicated:3, las:10m, oracle, "
     "guarantee:1 or interactive; +preempt[:TIME] may follow; repeatable (default: all)"},
    {"gpu-memory", 0, "SIZE", "memory of each GPU; cells of known size then share a GPU"},
    {"context-size", 0, "SIZE",
     "the part of a kernel's GPU memory that offloading leaves on the GPU (default: 400M)"},
    {"live", 0, "SPEED",
     "also replay the workload on the running daemon's simulated devices, SPEED times faster"},
    {"cost", 0, "NAME=TIME", "duration of an action, such as cold=1m: " SIMMODEL_COSTS},
    {"checkpoints", 0, "WHICH",
     "cells that the driver can pause: those on one GPU (single, the default), all or off"},
    {"savepoints", 0, "WHEN",
     "preemption through savepoints, as in the daemon: auto (the default), always or off"},
    {"state-size", 0, "SIZE", "saved state of a cell whose size the workload lacks (default: 1G)"},
    {"host-memory", 0, "SIZE",
     "memory of each host, for requests and the driver's checkpoints (default: unlimited)"},
    {"host-idle", 0, "TIME",
     "hosts start on demand, and stop after this long without a cell (default: they always run)"},
    {"placement", 0, "NAME",
     "host selection: least free capacity (pack, the default), most free capacity (spread) or "
     "least fragmentation (fgd)"},
    {"carbon", 0, "FILE[:COLUMN]",
     "hourly grid carbon intensity; deferrable cells wait for a cleaner hour"},
    {"user-limit", 0, "LIMIT",
     "per-user quota, such as 'gpu=2 cpu=8 gpu-hours=40/7d' (default: no limit)"},
    {"seed", 0, "N", "random seed (default: 1)"},
    {"out", 0, "DIR", "write a summary, per-cell results and plots to this folder"},
    CLI_OUTPUT,
    CLI_OPTIONS_END};

const struct cli_command cli_sim = {
    .name = "sim",
    .operands = "",
    .summary = "compare scheduling policies on a recorded or synthetic workload",
    .description = "Runs the scheduler in virtual time. For each policy and host count, reports "
                   "GPU-hours held and used, cells that lost their kernel's state, the share of "
                   "all cells and of short cells (up to 10 minutes) that started within a second, "
                   "start delays, and the slowdown of long cells.\n"
                   "Results are deterministic.\n"
                   "With --live, the running daemon also executes the workload: each session is a "
                   "kernel whose cells sleep.",
    .examples = "reitos sim --synthetic classroom:300 --hosts 12 --gpus 4 --out result\n"
                "reitos sim --trace june.csv --hosts 52 --policy replicated --policy cull:30m\n"
                "reitos sim --trace june.csv --sweep hosts=44..64:4 -o json\n"
                "sacct -aXP -o JobID,User,Submit,Start,Elapsed,AllocTRES | "
                "reitos sim --trace - --hosts 4\n"
                "reitos sim --synthetic classroom:16 --live 9",
    .options = options,
    .run = run_sim,
};
