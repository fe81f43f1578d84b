#include "daemon/usage_export.h"

#include <string.h>

#include "base/alloc.h"
#include "base/io/loop.h"
#include "base/sys.h"
#include "cluster/cluster.h"
#include "device/usage_report.h"
#include "node/node.h"

#define PAGE_BYTES ((size_t)8 << 20)
#define TIME_MAX_US 253402300800000000LL /* the year 10000 */

struct export_job {
    const struct conf *conf;
    struct http_req *request;
    struct usage_query query;
    int64_t skip;      /* entries on earlier pages; negative: list days instead */
    bool omits_leases; /* another node serves the same broker's */
    json_t *items;
    size_t bytes;
    bool more;
    char *response;
    struct err error;
};

static void add_entry(void *arg, struct usage_entry *entry)
{
    struct export_job *job = arg;
    if (job->omits_leases && !entry->is_footprint)
        return;
    if (job->skip > 0) {
        job->skip--;
    } else if (job->bytes >= PAGE_BYTES) {
        job->more = true;
    } else {
        autofree char *line = usage_format(entry);
        job->bytes += line ? strlen(line) : 0;
        json_array_append_new(job->items, json_string(line ? line : "{}")); /* then unreadable */
    }
}

/* Runs on the thread pool. */
static void read_log(void *arg)
{
    struct export_job *job = arg;
    struct usage usage;
    struct err why = {0};
    bool lists_days = job->skip < 0;
    job->query.by = lists_days ? USAGE_DAY : USAGE_NOTEBOOK; /* which fills in notebook names */
    job->query.visit = lists_days ? NULL : add_entry;
    job->query.arg = job;
    autojson json_t *items = json_array();
    job->items = items;
    if (usage_report(job->conf, &job->query, &usage, &why) < 0) {
        job->error = why;
        return;
    }
    for (size_t i = 0; lists_days && i < usage.n; i++)
        json_array_append_new(items, json_string(usage.rows[i].key));
    autojson json_t *response =
        json_pack("{s:O,s:b,s:I,s:s,s:b}", lists_days ? "days" : "lines", items, "more", job->more,
                  "unreadable", (json_int_t)usage.unreadable, "broker", job->conf->broker,
                  "footprints", true);
    job->response = json_text(response);
    usage_free(&usage);
}

static void send_response(void *arg)
{
    struct export_job *job = arg;
    if (job->response)
        http_reply(job->request, 200, "application/json", job->response, strlen(job->response));
    else
        http_reply_err(job->request, &job->error);
    free(job->response);
    free(job);
}

static void post_usage(struct gw *gw, struct http_req *r, const char *const *p)
{
    struct err e = {0};
    autojson json_t *body = NULL;
    int rc = http_body_json(r, &body, &e);
    int64_t from_us = json_get_int(body, "from", 0);
    int64_t to_us = json_get_int(body, "to", 0);
    if (!gw->cluster || strcmp(p[0], node_name(cluster_node(gw))) != 0)
        rc = err_set(&e, ERR_NOT_FOUND, "node %.64s is unknown or down; see `reitos nodes`", p[0]);
    else if (from_us < 0 || from_us > TIME_MAX_US || to_us < 0 || to_us > TIME_MAX_US)
        rc = err_set(&e, ERR_INVALID, "from and to must be microseconds since 1970");
    if (rc < 0) {
        http_reply_err(r, &e);
        return;
    }
    struct export_job *job = xcalloc(1, sizeof *job);
    *job = (struct export_job){
        .conf = gw->conf,
        .request = r,
        .query = {.from_us = from_us, .to_us = to_us, .running = json_get_bool(body, "running", 0)},
        .skip = json_get_int(body, "skip", -1),
        .omits_leases = !json_get_bool(body, "leases", 1)};
    if (json_get_bool(body, "footprints", 0))
        job->query.footprints = gw->conf->data;
    loop_work(gw->loop, read_log, send_response, job);
}

const struct route usage_export_routes[] = {
    {METHOD(POST), "reitos/api/nodes/{}/usage", post_usage, NULL, ROUTE_NO_ACTIVITY},
    {0},
};
