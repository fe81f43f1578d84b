/* One kernel's save status and lease, from its status file, the state channel and the shim. */
#include <string.h>

#include "base/alloc.h"
#include "base/io/loop.h"
#include "gateway/dashboard/dashboard.h"
#include "gateway/kernels/kernels.h"
#include "history/last_run.h"
#include "history/statechan.h"

#define STATUS_FILE_BYTES 65536 /* as in python/reitos/kernel/status_file.py */

struct status_call {
    struct gw *gw;
    struct http_req *request;
    char *kernel_id, *path;
    json_t *report; /* NULL if the kernel has written none, or is rewriting it */
    json_t *reply;
};

static void finish_call(struct status_call *call)
{
    http_reply_json(call->request, 200, call->reply);
    json_decref(call->report);
    free(call->kernel_id);
    free(call->path);
    free(call);
}

static void on_devices(void *arg, const struct err *e, json_t *devices)
{
    struct status_call *call = arg;
    if (e || json_get_bool(devices, "unavailable", 0)) {
        json_set_str(call->reply, "devices_error", e ? e->msg : json_get_str(devices, "fault", ""));
        finish_call(call);
        return;
    }
    json_t *leases = json_array();
    json_foreach_item(lease, json_object_get(devices, "loans")) {
        if (!strcmp(json_get_str(lease, "kernel", ""), call->kernel_id))
            json_array_append(leases, lease);
    }
    json_foreach_item(tenant, json_object_get(devices, "tenants")) {
        if (!strcmp(json_get_str(tenant, "kernel", ""), call->kernel_id))
            json_object_set(call->reply, "tenant", tenant);
    }
    json_object_update_new(
        call->reply, json_pack("{s:o,s:i,s:i}", "leases", leases, "gpus",
                               (int)json_array_size(json_object_get(devices, "devices")), "cores",
                               (int)json_array_size(json_object_get(devices, "cores"))));
    finish_call(call);
}

/* Runs in the thread pool. */
static void read_report(void *arg)
{
    struct status_call *call = arg;
    autobuf struct buf text = BUF_INIT(BUF_DEFAULT_MAX);
    if (fs_read_path(call->path, STATUS_FILE_BYTES, &text, NULL) < 0 ||
        json_parse(buf_str(&text), strlen(buf_str(&text)), &call->report, NULL) < 0)
        call->report = NULL;
}

static void query_devices(struct status_call *call)
{
    if (call->gw->shim && call->gw->kernels) /* shutdown frees the kernels, then the shim */
        shimc_call(call->gw->shim, json_pack("{s:s}", "op", "devices"), DASHBOARD_SHIM_TIMEOUT_MS,
                   on_devices, call);
    else
        finish_call(call);
}

static void on_lineage(void *arg, const struct err *e, const json_t *record)
{
    struct status_call *call = arg;
    const json_t *run = e ? NULL : json_object_get(record, "last_run");
    if (json_get_int(run, "version", 0))
        json_object_set_new(call->reply, "restorable", last_run_describe(run));
    if (e && e->code == ERR_NOT_FOUND)
        json_set_bool(call->reply, "empty_history", true);
    query_devices(call);
}

/* The channel is examined after the file, in the order in which a save passes through them. */
static void on_report(void *arg)
{
    struct status_call *call = arg;
    json_t *versions = statechan_status(call->gw->statechan, call->kernel_id);
    json_object_update_new(call->reply,
                           json_pack("{s:O?,s:o?}", "report", call->report, "versions", versions));
    if (versions &&
        !json_get_int(versions, "version", 0)) /* an earlier kernel may have saved some */
        lineage_get(call->gw->lineages, json_get_str(versions, "lineage", ""), on_lineage, call);
    else
        query_devices(call);
}

void dashboard_get_kernel_status(struct gw *gw, struct http_req *r, const char *const *p)
{
    const struct kernel *k = kernels_find(gw, p[0]);
    if (!k) { /* not an error: Jupyter Server also runs kernels of its own */
        http_reply_json(r, 200, json_pack("{s:b}", "managed", 0));
        return;
    }
    struct status_call *call = xcalloc(1, sizeof *call);
    *call = (struct status_call){
        .gw = gw,
        .request = r,
        .kernel_id = xstrdup(k->id),
        .path = xasprintf("%s/kernels/%s/status", gw->data, k->id),
        .reply = json_pack("{s:b,s:s,s:O?,s:O?}", "managed", 1, "state",
                           json_get_str(k->model, "state", ""), "keeps_state",
                           json_object_get(k->model, "keeps_state"), "input",
                           json_object_get(k->model, "input")),
    };
    loop_work(gw->loop, read_report, on_report, call);
}
