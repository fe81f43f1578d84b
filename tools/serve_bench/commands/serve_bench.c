/* reitos serve-bench: peak throughput and cost of served models within a latency SLA. */
#include <errno.h>
#include <signal.h>
#include <stdio.h>
#include <sys/resource.h>

#include "base/alloc.h"
#include "base/files/fs.h"
#include "base/io/loop.h"
#include "cli/commands/table.h"
#include "serve_bench/commands/serve_bench_options.h"
#include "serve_bench/commands/serve_bench_text.h"
#include "serve_bench/load/report.h"

#define RESERVED_DESCRIPTORS 64
#define PROGRESS_INTERVAL_MS 15000

struct session {
    struct serve_bench_options options;
    uv_loop_t loop;
    struct transport *transport;
    uv_signal_t interrupt, terminate;
    int stop_signal; /* 0 until one arrives */
    json_t *notes;   /* sentences on what may distort the result */
};

static void print_running(void *arg)
{
    const struct schedule *schedule = arg;
    size_t answered = 0;
    for (size_t i = 0; i < schedule->count; i++)
        answered += schedule->requests[i].latency_us >= 0;
    fprintf(stderr, "  %zu of %zu requests answered\n", answered, schedule->count);
}

static int execute_schedule(void *arg, struct schedule *schedule, struct err *e)
{
    struct session *s = arg;
    if (schedule->length_us / 1000 > PROGRESS_INTERVAL_MS)
        fprintf(stderr, "Sending %.2f requests/s for %.0f s\n", load_total_rate(&schedule->load),
                (double)schedule->length_us / 1e6);
    struct loop_timer *timer = loop_timer_start(&s->loop, PROGRESS_INTERVAL_MS,
                                                PROGRESS_INTERVAL_MS, print_running, schedule);
    int rc = loadgen_run(&s->loop, s->transport, &s->options.generator, schedule, e);
    loop_timer_stop(timer);
    return rc;
}

static void on_stop_signal(uv_signal_t *handle, int number)
{
    struct session *s = handle->data;
    s->stop_signal = number;
    err_set(&s->transport->broken, ERR_GONE, "interrupted");
}

static void watch_signal(struct session *s, uv_signal_t *handle, int number)
{
    uv_signal_init(&s->loop, handle);
    handle->data = s;
    uv_signal_start_oneshot(handle, on_stop_signal, number);
}

/* A run starts only if it fits, but its responses can take any time. */
static void on_time_limit(void *arg)
{
    struct session *s = arg;
    err_set(&s->transport->broken, ERR_LIMIT,
            "the time ran out while responses were outstanding; raise --max-time");
}

static void print_progress(const struct bench *b, const struct run_summary *run)
{
    autofree char *name = report_mix_name(b, &run->load);
    fprintf(stderr, "%s on %s at %.1f requests/s: %s (%zu sent, %zu late, %zu failed%s%s)\n", name,
            b->devices[run->load.device].name, load_total_rate(&run->load),
            verdict_name(run->verdict), run->sent, run->late, run->failed,
            run->backlog_growing ? ", backlog growing" : "",
            run->generator_saturated ? ", generator saturated" : "");
}

/* Otherwise requests would fail here, and count against the server. */
static int reserve_descriptors(size_t connections, struct err *e)
{
    struct rlimit limit;
    if (getrlimit(RLIMIT_NOFILE, &limit) < 0)
        return err_errno(e, errno, "cannot read the limit of open files");
    limit.rlim_cur = limit.rlim_max;
    if (limit.rlim_cur < connections + RESERVED_DESCRIPTORS || setrlimit(RLIMIT_NOFILE, &limit) < 0)
        return err_set(e, ERR_LIMIT, "cannot open %zu connections; lower --max-in-flight",
                       connections);
    return 0;
}

static int connect_to_contexts(struct session *s, struct err *e)
{
    const struct serve_bench_options *o = &s->options;
    int rc = 0;
    s->transport = sticky_client_open(&s->loop);
    if (!o->workload.batch && o->bench.devices[0].price > 0)
        json_array_append_new(
            s->notes, json_string("each call counts as one inference; if it has more, set batch"));
    for (size_t i = 0; rc == 0 && i < o->ntargets; i++)
        rc = sticky_client_add_model(s->transport, o->targets[i].model, &o->targets[i].sticky, e);
    return rc;
}

static int connect_to_servers(struct session *s, struct err *e)
{
    struct serve_bench_options *o = &s->options;
    s->transport = http_client_open(&s->loop, &o->workload);
    for (const struct serve_bench_target *t = o->targets; t < o->targets + o->ntargets; t++) {
        int batch = http_client_add_model(s->transport, t->device, t->model, &t->url,
                                          o->input_paths[t->model], s->notes, e);
        if (batch < 0)
            return batch;
        o->bench.devices[t->device].batch[t->model] = (unsigned)batch;
    }
    size_t limit = http_client_in_flight_limit(s->transport);
    if (o->generator.max_in_flight > limit)
        o->generator.max_in_flight = limit;
    return reserve_descriptors(o->generator.max_in_flight, e);
}

static int write_file(const char *folder, const char *name, const struct buf *text, struct err *e)
{
    autofree char *path = xasprintf("%s/%s", folder, name);
    if (text->len)
        return fs_write_path(path, text->data, text->len, 0, e);
    /* The plot of an earlier measurement must not appear to belong to this one. */
    return unlink(path) < 0 && errno != ENOENT ? err_errno(e, errno, "cannot remove %s", path) : 0;
}

static int write_files(const char *folder, const struct bench *b, const json_t *report,
                       struct err *e)
{
    autobuf struct buf json = BUF_INIT(BUF_DEFAULT_MAX);
    autobuf struct buf latency = BUF_INIT(BUF_DEFAULT_MAX);
    autobuf struct buf sharing = BUF_INIT(BUF_DEFAULT_MAX);
    autofree char *text = json_text(report);
    buf_add(&json, "%s\n", text);
    report_plot_latency(b, &latency);
    report_plot_sharing(b, &sharing);
    int rc = write_file(folder, "report.json", &json, e);
    if (rc >= 0)
        rc = write_file(folder, "latency.svg", &latency, e);
    return rc < 0 ? rc : write_file(folder, "sharing.svg", &sharing, e);
}

static int publish_report(const struct cli *c, const struct session *s, bool complete,
                          struct err *e)
{
    const struct bench *b = &s->options.bench;
    autojson json_t *report = report_json(b);
    json_set_bool(report, "complete", complete);
    json_object_set(report, "notes", s->notes);
    if (c->json)
        cli_print_json(report);
    else
        serve_bench_print_report(report, cli_given(c, "demand"));
    const char *folder = cli_value(c, "out");
    return folder ? write_files(folder, b, report, e) : 0;
}

static int measure_and_report(const struct cli *c, struct session *s, struct err *e)
{
    struct bench *b = &s->options.bench;
    const char *folder = cli_value(c, "out");
    int rc = s->options.sticky ? connect_to_contexts(s, e) : connect_to_servers(s, e);
    if (rc < 0 || (folder && (rc = fs_mkdirs(folder, 0777, e)) < 0))
        return rc;
    json_foreach_item(note, s->notes) /* before minutes are spent */
        fprintf(stderr, "Note: %s.\n", json_string_value(note));
    b->execute = execute_schedule;
    b->progress = print_progress;
    b->arg = s;
    watch_signal(s, &s->interrupt, SIGINT);
    watch_signal(s, &s->terminate, SIGTERM);
    uv_update_time(&s->loop);
    uint64_t limit_ms = (uint64_t)b->budget_us / 1000 + 1;
    struct loop_timer *limit = loop_timer_start(&s->loop, limit_ms, limit_ms, on_time_limit, s);
    rc = bench_measure(b, e);
    loop_timer_stop(limit);
    /* The runs may have taken many minutes, so they are reported even after a failure. */
    int published = b->npeaks ? publish_report(c, s, rc == 0, e) : 0;
    uv_close((uv_handle_t *)&s->interrupt, NULL);
    uv_close((uv_handle_t *)&s->terminate, NULL);
    if (published < 0)
        return published;
    return s->stop_signal ? 128 + s->stop_signal : rc;
}

static int run_serve_bench(struct cli *c, struct err *e)
{
    autofree struct session *s = xcalloc(1, sizeof *s);
    autojson json_t *notes = json_array();
    s->notes = notes;
    int rc = serve_bench_options_read(c, &s->options, e);
    if (rc == 0 && (rc = uv_loop_init(&s->loop)) < 0)
        rc = err_errno(e, -rc, "cannot create an event loop");
    if (rc == 0) {
        rc = measure_and_report(c, s, e);
        if (s->transport)
            s->transport->close(s->transport);
        loop_fini(&s->loop);
    }
    serve_bench_options_free(&s->options);
    return rc;
}

const struct cli_command cli_serve_bench = {
    .name = "serve-bench",
    .operands = "URL...",
    .summary = "measure the throughput and cost of served models within a latency SLA",
    .description =
        "Sends open-loop load to models behind KServe v2 or OpenAI-compatible servers, and "
        "searches for "
        "the highest rate that meets the SLA. Models on the same server are measured alone and "
        "together.\n"
        "The search overloads the servers. Use only servers that you may load-test.",
    .examples =
        "reitos serve-bench http://127.0.0.1:8000/v2/models/resnet50 --sla 100ms\n"
        "reitos serve-bench http://127.0.0.1:8080/v1/chat/completions --sla 5s --price 1.2\n"
        "reitos serve-bench http://127.0.0.1:8080/v1 --first-token 500ms\n"
        "reitos serve-bench http://127.0.0.1:8000/v2/models/{resnet18,resnet50} --sla 750ms \\\n"
        "    --price 0.35 --demand 300 --out result",
    .options = serve_bench_option_table,
    .max = -1,
    .flags = CLI_NO_CONF,
    .run = run_serve_bench,
};
