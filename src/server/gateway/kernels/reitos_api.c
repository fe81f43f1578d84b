/* /reitos/api: what Jupyter's API has no words for. docs/reference/openapi.yaml describes it. */
#include <stdlib.h>

#include "base/alloc.h"
#include "gateway/kernels/kernels.h"
#include "gateway/kernels/outputs.h"
#include "history/statechan.h"
#include "journal/journal.h"

/* The shim's models, with everything that Jupyter's leave out. */
static void list_models(struct gw *gw, struct http_req *r, const char *const *p)
{
    (void)p;
    json_t *a = json_array();
    list_foreach_entry(const struct kernel, k, kernels_list(gw), link) {
        json_t *m = json_copy(k->model);
        json_object_del(m, "relaunch"); /* its environment may hold secrets */
        json_set_int(m, "head", (json_int_t)k->head);
        json_set_int(m, "connections", (json_int_t)k->nclients);
        const char *node = k->host->name ? k->host->name : gw->cluster_ops->local_node(gw);
        if (node)
            json_set_str(m, "node", node);
        json_t *state = statechan_status(gw->statechan, k->id);
        if (state)
            json_object_set_new(m, "versions", state);
        json_array_append_new(a, m);
    }
    http_reply_json(r, 200, json_pack("{s:o}", "kernels", a));
}

/* The journal's record of the request that runs now. */
static int read_running(const struct kernel *k, struct jmsg **ret, struct err *e)
{
    uint64_t seq = (uint64_t)json_get_int(k->model, "running_seq", 0);
    if (!seq)
        return err_set(e, ERR_NOT_FOUND, "no cell is running in kernel %s", k->id);
    autofree char *dir = kernel_journal_dir(k);
    struct jreader *reader = NULL;
    int rc = jreader_open(dir, seq, &reader, e);
    if (rc == 0)
        rc = jreader_next(reader, ret, NULL, e);
    jreader_close(reader);
    if (rc == 0)
        return err_set(e, ERR_NOT_FOUND, "the running request is not in the journal");
    return rc < 0 ? rc : 0;
}

static void get_running(struct gw *gw, struct http_req *r, const char *const *p)
{
    struct err e = {0};
    autojmsg struct jmsg *m = NULL;
    autojson json_t *meta = NULL;
    const struct jhead *h;
    const struct kernel *k = kernels_find(gw, p[0]);
    if (!k)
        err_set(&e, ERR_NOT_FOUND, "Kernel does not exist: %.64s", p[0]);
    else if (read_running(k, &m, &e) == 0 && jmsg_head(m, &h, &e) == 0 &&
             jmsg_json(m, JPART_METADATA, &meta, &e) == 0) {
        http_reply_json(r, 200,
                        json_pack("{s:s,s:s,s:s}", "msg_id", h->msg_id, "session", h->session,
                                  "cell_id", json_get_str(meta, "cellId", "")));
        return;
    }
    http_reply_err(r, &e);
}

static void answered(void *arg, const struct err *e, json_t *reply)
{
    if (e)
        http_reply_err(arg, e);
    else
        http_reply_json(arg, 200, json_incref(reply));
}

static void ask_shim(struct gw *gw, struct http_req *r, const char *op)
{
    if (gw->shim)
        shimc_call(gw->shim, json_pack("{s:s}", "op", op), 5000, answered, r);
    else
        http_reply_status(r, 503, "the server is starting; try again");
}

static void get_stats(struct gw *gw, struct http_req *r, const char *const *p)
{
    (void)p;
    ask_shim(gw, r, "stats");
}

static void get_devices(struct gw *gw, struct http_req *r, const char *const *p)
{
    (void)p;
    ask_shim(gw, r, "devices");
}

const struct route reitos_routes[] = {
    {METHOD(GET), "reitos/api/kernels", list_models, NULL, ROUTE_NO_ACTIVITY},
    {METHOD(GET), "reitos/api/kernels/{}/running", get_running, NULL, ROUTE_NO_ACTIVITY},
    {METHOD(GET), "reitos/api/kernels/{}/outputs", outputs_get, NULL, ROUTE_NO_ACTIVITY},
    {METHOD(GET), "reitos/api/stats", get_stats, NULL, ROUTE_NO_ACTIVITY},
    {METHOD(GET), "reitos/api/devices", get_devices, NULL, ROUTE_NO_ACTIVITY},
    {0},
};
