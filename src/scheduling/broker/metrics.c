/* The broker's figures as a file in Prometheus's text format, so that it needs no network port. */
#include <string.h>

#include "base/alloc.h"
#include "base/files/fs.h"
#include "base/io/loop.h"
#include "base/log.h"
#include "base/sys.h"
#include "broker/broker_own.h"
#include "lease/residency.h"

struct metrics_job {
    struct broker *broker;
    char *path;
    struct buf text;
    struct err error;
};

static const struct {
    const char *name, *help;
    size_t offset;
} counters[] = {
    {"leases_total", "Finished leases.", offsetof(struct account_totals, leases)},
    {"gpu_seconds_total", "GPU time charged, including running leases.",
     offsetof(struct account_totals, gpu_seconds)},
    {"unleased_gpu_seconds_total", "GPU time used without a lease.",
     offsetof(struct account_totals, unleased_seconds)},
    {"wait_seconds_total", "Time spent waiting or paused, including current and cancelled waits.",
     offsetof(struct account_totals, wait_seconds)},
    {"energy_joules_total", "Energy of finished leases.", offsetof(struct account_totals, joules)},
    {"revocations_total", "Holders that missed the deadline.",
     offsetof(struct account_totals, revocations)},
    {"rejections_total", "Clients disconnected for misbehaving.",
     offsetof(struct account_totals, rejections)},
};

static void add_header(struct buf *text, const char *name, const char *type, const char *help)
{
    buf_add(text, "# HELP reitos_broker_%s %s\n# TYPE reitos_broker_%s %s\n", name, help, name,
            type);
}

static void add_gauge(struct buf *text, const char *name, const char *help, int64_t value)
{
    add_header(text, name, "gauge", help);
    buf_add(text, "reitos_broker_%s %lld\n", name, (long long)value);
}

static void add_gauges(struct buf *text, struct broker *b)
{
    uint64_t leased = 0, idle = 0;
    int64_t waiting = 0, clients = 0;
    list_foreach(it, &b->leases)
    {
        const struct loan *loan = &container_of(it, struct lease, link)->loan;
        leased |= loan_state(loan) == LOAN_HAS ? loan_devices(loan) : 0;
        idle |= loan_idle_devices(loan);
        waiting += loan_state(loan) == LOAN_WAITS || loan_state(loan) == LOAN_STOPPED;
    }
    list_foreach(it, &b->clients) clients++;
    add_gauge(text, "gpus", "Devices of the host.",
              __builtin_popcountll(b->devices & ~b->detached));
    add_gauge(text, "gpus_leased", "Devices with a lease.", __builtin_popcountll(leased));
    add_gauge(text, "gpus_idle_resident", "Devices with only an idle process.",
              __builtin_popcountll(idle & ~leased));
    add_gauge(text, "gpus_withheld", "Devices that are lost or used without a lease.",
              __builtin_popcountll(residency_withheld_devices(b->lend) & ~b->detached));
    add_gauge(text, "waiting_requests", "Queued or paused requests.", waiting);
    add_gauge(text, "clients", "Open connections.", clients);
    add_gauge(text, "updated_timestamp_seconds", "When these figures were written.",
              sys.wall_us() / SCHED_SECOND);
}

static void add_counters(struct buf *text, struct broker *b)
{
    for (size_t i = 0; i < COUNTOF(counters); i++) {
        add_header(text, counters[i].name, "counter", counters[i].help);
        list_foreach_entry(const struct account, account, &b->accounts, link) {
            struct account_totals totals = running_usage_totals(b, account);
            double value;
            memcpy(&value, (const char *)&totals + counters[i].offset, sizeof value);
            buf_add(text, "reitos_broker_%s{user=\"", counters[i].name);
            for (const char *c = account->name; *c; c++) /* winbind names are DOMAIN\user */
                buf_add(text, "%s%c", strchr("\\\"", *c) ? "\\" : "", *c);
            buf_add(text, "\"} %.15g\n", value);
        }
    }
}

static void write_file(void *arg)
{
    struct metrics_job *job = arg;
    job->error.code = fs_write_path(job->path, job->text.data, job->text.len, 0644, &job->error);
}

static void finish_job(void *arg)
{
    struct metrics_job *job = arg;
    if (job->error.code < 0 && !job->broker->metrics_failed)
        log_warn("cannot write the metrics file", "reason", job->error.msg, NULL);
    job->broker->metrics_failed = job->error.code < 0;
    job->broker->writing_metrics = false;
    buf_free(&job->text);
    free(job->path);
    free(job);
}

void broker_write_metrics(struct broker *b)
{
    if (b->writing_metrics)
        return;
    struct metrics_job *job = xcalloc(1, sizeof *job);
    job->broker = b;
    job->path = b->conf.metrics_file ? xstrdup(b->conf.metrics_file)
                                     : xasprintf("%s/metrics.prom", b->data);
    buf_init(&job->text, BUF_DEFAULT_MAX);
    add_gauges(&job->text, b);
    add_counters(&job->text, b);
    b->writing_metrics = true;
    loop_work(b->loop, write_file, finish_job, job);
}
