/* All kernels, and the devices and leases of every reachable node, in one reply. */
#include <assert.h>

#include "base/alloc.h"
#include "gateway/dashboard/dashboard.h"
#include "gateway/kernels/kernels.h"

struct overview {
    struct http_req *request;
    json_t *reply;
    size_t references; /* one per unanswered shim, and one while the queries are being sent */
};

struct host_query {
    struct overview *overview;
    json_t *entry; /* owned by the reply */
};

static void release_overview(struct overview *overview)
{
    assert(overview->references > 0);
    if (--overview->references > 0)
        return;
    http_reply_json(overview->request, 200, overview->reply);
    free(overview);
}

static void on_host_reply(void *arg, const struct err *e, json_t *devices)
{
    autofree struct host_query *query = arg;
    if (e)
        json_set_str(query->entry, "error", e->msg);
    else
        json_object_update_missing(query->entry, devices);
    json_object_del(query->entry, "re");
    release_overview(query->overview);
}

/* `node` is NULL for this node. */
static void query_host(struct overview *overview, const char *node, struct shimc *shim)
{
    if (!shim)
        return;
    struct host_query *query = xcalloc(1, sizeof *query);
    *query = (struct host_query){overview, json_pack("{s:s?}", "node", node)};
    json_array_append_new(json_object_get(overview->reply, "hosts"), query->entry);
    overview->references++;
    shimc_call(shim, json_pack("{s:s,s:b}", "op", "devices", "history", 1),
               DASHBOARD_SHIM_TIMEOUT_MS, on_host_reply, query);
}

static json_t *summarize_kernels(const struct gw *gw)
{
    json_t *kernels = json_array();
    list_foreach_entry(const struct kernel, k, kernels_list(gw), link) {
        json_array_append_new(kernels,
                              json_pack("{s:s,s:s,s:s,s:s,s:s,s:s?,s:I}", "id", k->id, "notebook",
                                        shimc_notebook(json_object_get(k->model, "annotation")),
                                        "user", json_get_str(k->model, "user", ""), "state",
                                        json_get_str(k->model, "state", ""), "last_activity",
                                        k->last_activity, "node", k->host->name, "unfinished",
                                        (json_int_t)json_get_int(k->model, "unfinished", 0)));
    }
    return kernels;
}

void dashboard_get_overview(struct gw *gw, struct http_req *r, const char *const *p)
{
    (void)p;
    struct overview *overview = xcalloc(1, sizeof *overview);
    *overview = (struct overview){
        .request = r,
        .reply = json_pack("{s:f,s:o,s:[]}", "now", (double)sys.wall_us() / 1e6, "kernels",
                           summarize_kernels(gw), "hosts"),
        .references = 1,
    };
    query_host(overview, NULL, gw->shim);
    list_foreach_entry(const struct host, host, kernels_hosts(gw), link)
        query_host(overview, host->name, host->shim);
    release_overview(overview);
}
