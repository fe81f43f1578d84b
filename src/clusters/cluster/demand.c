/* Routes for whoever starts nodes on demand (cli/provision/gpu_jobs.c): which cells wait for
 * resources that their node lacks, and what to show in them meanwhile. Reports for a cell that is
 * not "movable" yet also drive the check of its kernel. */
#include <string.h>

#include "base/alloc.h"
#include "cluster/cluster.h"
#include "gateway/kernels/kernels.h"
#include "node/node.h"
#include "sched/need.h"

#define TEXT_MAX 2000
#define SHIM_MS 5000

/* NULL if the kernel has no such cell. New reference. */
static json_t *waiting_cell(const struct kernel *k, const json_t *nodes)
{
    struct sched_need need = {0};
    const char *text = json_get_str(k->model, "lacks", "");
    if (!*text || k->lost_us || need_parse(text, strlen(text), &need, NULL) < 0)
        return NULL;
    return json_pack("{s:s,s:s,s:s,s:I,s:I,s:I,s:s*,s:b,s:I,s:I,s:s}", "kernel", k->id, "cell",
                     json_get_str(k->model, "lacks_cell", ""), "need", text, "devices",
                     (json_int_t)need.devices, "cores", (json_int_t)need.cores, "memory",
                     (json_int_t)need.memory, "node", room_node_that_has(k->gw, nodes, &need),
                     "movable", json_get_bool(k->model, "movable", 0), "job_of_cell",
                     (json_int_t)json_get_int(k->model, "lacks_job", 0), "kernel_memory",
                     (json_int_t)json_get_int(k->model, "leaving_mib", 0), "last_node",
                     json_get_str(k->model, "last_node", ""));
}

static void get_demand(struct gw *gw, struct http_req *r, const char *const *p)
{
    (void)p;
    json_t *cells = json_array();
    autojson json_t *nodes = gw->cluster ? node_list(cluster_node(gw)) : NULL;
    list_foreach_entry(struct kernel, kernel, kernels_list(gw), link) {
        json_t *cell = nodes ? waiting_cell(kernel, nodes) : NULL;
        if (cell)
            json_array_append_new(cells, cell);
    }
    http_reply_json(r, 200, cells);
}

static void on_reported(void *arg, const struct err *e, json_t *reply)
{
    (void)reply;
    if (e)
        http_reply_err(arg, e);
    else
        http_reply_json(arg, 200, json_object());
}

static void post_demand(struct gw *gw, struct http_req *r, const char *const *p)
{
    struct err e = {0};
    autojson json_t *body = NULL;
    if (http_body_json(r, &body, &e) < 0) {
        http_reply_err(r, &e);
        return;
    }
    const struct kernel *k = kernels_find(gw, p[0]);
    const char *cell = json_get_str(body, "cell", ""), *text = json_get_str(body, "text", "");
    if (!k || k->host->name || !gw->shim)
        err_set(&e, ERR_NOT_FOUND, "Kernel does not exist: %.64s", p[0]);
    else if (!*cell || !*text || strlen(cell) > TEXT_MAX || strlen(text) > TEXT_MAX)
        err_set(&e, ERR_INVALID, "cell and text must be strings of 1 to %d bytes", TEXT_MAX);
    if (!k || e.code) {
        http_reply_err(r, &e);
        return;
    }
    if (gw->cluster && json_get_bool(body, "continues", 0))
        room_let_continue(k, cell);
    shimc_call(gw->shim,
               json_pack("{s:s,s:s,s:s,s:s,s:b,s:b}", "op", "lack", "k", p[0], "cell", cell, "text",
                         text, "failed", json_get_bool(body, "failed", 0), "check",
                         !json_get_bool(k->model, "movable", 0)),
               SHIM_MS, on_reported, r);
}

const struct route demand_routes[] = {
    {METHOD(GET), "reitos/api/demand", get_demand, NULL, ROUTE_NO_ACTIVITY},
    {METHOD(POST), "reitos/api/kernels/{}/demand", post_demand, NULL, ROUTE_NO_ACTIVITY},
    {0},
};
