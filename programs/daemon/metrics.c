/* GET /metrics: Prometheus text. */
#include <dirent.h>
#include <stdio.h>
#include <string.h>
#include <sys/resource.h>
#include <unistd.h>

#include "base/alloc.h"
#include "base/files/fs.h"
#include "base/sys.h"
#include "cluster/cluster.h"
#include "daemon/metrics.h"
#include "gateway/core/events.h"
#include "gateway/kernels/kernels.h"
#include "gateway/terminals/terminals.h"
#include "meta/meta.h"
#include "mirror/mirror.h"
#include "node/node.h"

#define SERIES_MAX 2048 /* methods, handlers and statuses are few; more are not counted apart */

static const double bounds[] = {.005, .01, .025, .05, .075, .1, .25, .5, .75, 1, 2.5, 5, 7.5, 10};

struct series {
    const char *method, *handler; /* static text: method names and route patterns */
    int status;
    uint64_t buckets[COUNTOF(bounds)], count;
    double sum;
};

struct metrics {
    struct series series[SERIES_MAX];
    size_t n;
};

struct metrics *metrics_new(void)
{
    return xcalloc(1, sizeof(struct metrics));
}

void metrics_free(struct metrics *m)
{
    free(m);
}

void metrics_request(struct gw *gw, const char *method, const char *handler, int status,
                     double seconds)
{
    struct metrics *m = gw->metrics;
    struct series *s = NULL;
    for (size_t i = 0; i < m->n && !s; i++) {
        struct series *it = &m->series[i];
        if (it->status == status && !strcmp(it->handler, handler) && !strcmp(it->method, method))
            s = it;
    }
    if (!s && m->n == SERIES_MAX)
        return;
    if (!s) {
        s = &m->series[m->n++];
        s->method = method;
        s->handler = handler;
        s->status = status;
    }
    for (size_t i = 0; i < COUNTOF(bounds); i++)
        s->buckets[i] += seconds <= bounds[i];
    s->count++;
    s->sum += seconds;
}

static void head(struct buf *b, const char *name, const char *type, const char *help)
{
    buf_add(b, "# HELP %s %s\n# TYPE %s %s\n", name, help, name, type);
}

static void gauge(struct buf *b, const char *name, const char *help, double v)
{
    head(b, name, "gauge", help);
    buf_add(b, "%s %.17g\n", name, v);
}

static void put_requests(const struct metrics *m, struct buf *b)
{
    static const char name[] = "http_request_duration_seconds";
    head(b, name, "histogram", "Duration of HTTP requests in seconds.");
    for (size_t i = 0; i < m->n; i++) {
        const struct series *s = &m->series[i];
        char labels[256];
        snprintf(labels, sizeof labels, "method=\"%s\",handler=\"%s\",status_code=\"%d\"",
                 s->method, s->handler, s->status);
        for (size_t k = 0; k < COUNTOF(bounds); k++)
            buf_add(b, "%s_bucket{%s,le=\"%g\"} %llu\n", name, labels, bounds[k],
                    (unsigned long long)s->buckets[k]);
        buf_add(b, "%s_bucket{%s,le=\"+Inf\"} %llu\n%s_sum{%s} %.9g\n%s_count{%s} %llu\n", name,
                labels, (unsigned long long)s->count, name, labels, s->sum, name, labels,
                (unsigned long long)s->count);
    }
}

static void put_label(struct buf *b, const char *s)
{
    for (; *s; s++) {
        if (*s == '"' || *s == '\\')
            buf_add(b, "\\%c", *s);
        else if (*s == '\n')
            buf_add(b, "\\n");
        else
            buf_add(b, "%c", *s);
    }
}

static void put_kernels(const struct gw *gw, struct buf *b)
{
    autojson json_t *by_type = json_object();
    autojson json_t *by_state = json_object();
    list_foreach_entry(const struct kernel, k, kernels_list(gw), link) {
        const char *type = json_get_str(k->model, "name", "");
        const char *state = json_get_str(k->model, "state", "starting"); /* also "asleep" */
        json_set_int(by_type, type, json_get_int(by_type, type, 0) + 1);
        json_set_int(by_state, state, json_get_int(by_state, state, 0) + 1);
    }
    const struct {
        const char *name, *label, *help;
        json_t *counts;
    } families[] = {
        {"kernel_currently_running_total", "type", "Number of running kernels by type.", by_type},
        {"reitos_kernels", "state", "Number of kernels by execution state.", by_state},
    };
    for (size_t i = 0; i < COUNTOF(families); i++) {
        const char *key;
        json_t *n;
        head(b, families[i].name, "gauge", families[i].help);
        json_object_foreach(families[i].counts, key, n)
        {
            buf_add(b, "%s{%s=\"", families[i].name, families[i].label);
            put_label(b, key);
            buf_add(b, "\"} %lld\n", (long long)json_integer_value(n));
        }
    }
}

static void put_process(struct buf *b)
{
    autobuf struct buf statm = BUF_INIT(4096);
    struct rusage u;
    if (fs_read_path("/proc/self/statm", 4096, &statm, NULL) == 0) {
        const char *resident = strchr(buf_str(&statm), ' ');
        double pages = resident ? (double)strtoll(resident, NULL, 10) : 0;
        gauge(b, "process_resident_memory_bytes", "Resident memory size in bytes.",
              pages * (double)sysconf(_SC_PAGESIZE));
    }
    int fds = -3; /* ".", ".." and the folder itself */
    DIR *d = opendir("/proc/self/fd");
    while (d && readdir(d))
        fds++;
    if (d) {
        closedir(d);
        gauge(b, "process_open_fds", "Number of open file descriptors.", fds);
    }
    if (getrusage(RUSAGE_SELF, &u) == 0) {
        head(b, "process_cpu_seconds_total", "counter",
             "Total user and system CPU time spent in seconds.");
        buf_add(b, "process_cpu_seconds_total %.6f\n",
                (double)(u.ru_utime.tv_sec + u.ru_stime.tv_sec) +
                    (double)(u.ru_utime.tv_usec + u.ru_stime.tv_usec) / 1e6);
    }
}

static void put_mirror(struct gw *gw, struct buf *b)
{
    static const char *const states[] = {"current", "copying", "failing", "stalled"};
    autojson json_t *status = mirror_status(gw->store);
    if (!status)
        return;
    head(b, "reitos_mirror_state", "gauge", "1 for the state of the mirror, if there is one.");
    for (size_t i = 0; i < COUNTOF(states); i++)
        buf_add(b, "reitos_mirror_state{state=\"%s\"} %d\n", states[i],
                !strcmp(json_get_str(status, "state", ""), states[i]));
    gauge(b, "reitos_mirror_bytes", "Size of the packs in the mirror.",
          (double)json_get_int(status, "bytes", 0));
    gauge(b, "reitos_mirror_timestamp_seconds",
          "All versions saved before this time are in the mirror.",
          (double)mirror_until_us(gw->store) / 1e6);
}

static void put_cluster(const struct gw *gw, struct buf *b)
{
    if (!cluster_node(gw))
        return;
    gauge(b, "reitos_etcd_available", "1 if this node reaches an etcd that has a quorum.",
          meta_health(gw->meta) != META_UNAVAILABLE);
    gauge(b, "reitos_etcd_full", "1 if etcd is reachable and refuses writes for lack of space.",
          meta_health(gw->meta) == META_FULL);
    autojson json_t *nodes = node_list(cluster_node(gw));
    const json_t *own_load = json_object_get(json_array_get(nodes, 0), "load");
    gauge(b, "reitos_under_replicated_kernels",
          "Kernels of this node whose latest version has no replica.",
          (double)json_get_int(own_load, "under_replicated", 0));
    head(b, "reitos_node_up", "gauge", "1 if this node receives the named node's heartbeats.");
    json_foreach_item(node, nodes) {
        buf_add(b, "reitos_node_up{node=\"");
        put_label(b, json_get_str(node, "name", ""));
        buf_add(b, "\"} %d\n", json_get_bool(node, "up", 0));
    }
}

static void get_metrics(struct gw *gw, struct http_req *r, const char *const *p)
{
    (void)p;
    struct buf b = BUF_INIT(BUF_DEFAULT_MAX);
    put_requests(gw->metrics, &b);
    put_kernels(gw, &b);
    gauge(&b, "terminal_currently_running_total", "Number of running terminals.",
          terminals_count(gw));
    gauge(&b, "jupyter_server_last_activity_timestamp_seconds",
          "Timestamp of last seen activity on this Jupyter Server",
          (double)gw_last_activity(gw) / 1e6);
    gauge(&b, "jupyter_server_started_timestamp_seconds",
          "Timestamp of when this Jupyter Server was started", (double)gw->started_us / 1e6);
    gauge(&b, "jupyter_server_active_duration_seconds",
          "Number of seconds this Jupyter Server has been active",
          (double)(sys.wall_us() - gw->started_us) / 1e6);
    gauge(&b, "reitos_kernel_connections", "Number of open kernel WebSocket connections.",
          kernels_connections(gw));
    gauge(&b, "reitos_event_subscribers", "Number of open event WebSocket connections.",
          (double)events_subscribers(gw));
    head(&b, "reitos_info", "gauge", "REITOS version.");
    buf_add(&b, "reitos_info{version=\"" REITOS_VERSION "\"} 1\n");
    gauge(&b, "reitos_store_full", "1 if the data folder's disk is too full to save state.",
          gw->store && store_is_full(gw->store));
    put_cluster(gw, &b);
    put_mirror(gw, &b);
    put_process(&b);
    http_reply_buf(r, 200, "text/plain; version=0.0.4; charset=utf-8", &b);
}

const struct route metrics_routes[] = {
    {METHOD(GET), "metrics", get_metrics, NULL, ROUTE_NO_ACTIVITY},
    {0},
};
