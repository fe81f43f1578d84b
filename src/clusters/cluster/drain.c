/* All kernels leave this node: POST reitos/api/nodes/{}/drain, and cluster_retire() when it ends.
 *
 * Idle ones go first, a few at a time. Those that work wait in the shim until their cell ends or
 * steps aside. A cell is asked to step aside once it can, and another node has its resources free.
 * What cannot leave is asked again, unless the node ends. */
#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "base/alloc.h"
#include "base/files/fs.h"
#include "base/io/loop.h"
#include "base/log.h"
#include "base/process/stop_deadline.h"
#include "cluster/cell_target.h"
#include "cluster/cluster.h"
#include "gateway/kernels/kernels.h"
#include "node/node.h"

#define LOOK_MS 50
#define AT_ONCE 8
#define SHIM_MS 5000
#define AGAIN_US 1000000 /* a kernel that stays is asked again */
#define RETIRE_MS 8000   /* a node that ends waits so long for its kernels to be taken */

struct draining {
    struct gw *gw;
    struct loop_timer *look, *late;
    json_t *failures;  /* {kernel ID: why its last migration failed} */
    json_t *obstacles; /* {kernel ID: why its running cell does not step aside} */
    int64_t asked_us;  /* monotonic; when the running cells were last asked */
    int64_t began_us, retire_s;
    void (*retired)(void *arg); /* NULL: the node stays */
    void *arg;
};

static int is_busy(const struct kernel *k)
{
    return !strcmp(kernel_state(k), "busy");
}

/* The next one that is to leave; `since`: those that were asked later are not. NULL: none for now.
 */
static struct kernel *next(const struct gw *gw, int64_t since)
{
    struct kernel *idle = NULL, *works = NULL;
    int go = 0;
    list_foreach_entry(struct kernel, k, kernels_list(gw), link) {
        if (k->host->name)
            continue;
        go += k->leaving && !is_busy(k);
        if (k->leaving || k->tried_us >= since)
            continue;
        if (is_busy(k))
            works = works ? works : k;
        else
            idle = idle ? idle : k;
    }
    return !idle ? works : go < AT_ONCE ? idle : NULL;
}

static int any_leaves(const struct gw *gw)
{
    list_foreach_entry(const struct kernel, k, kernels_list(gw), link)
        if (!k->host->name && k->leaving)
            return 1;
    return 0;
}

static void on_moved(void *arg, const char *kid, const struct err *e)
{
    const struct gw *gw = arg;
    if (!e || (gw->drain && !strcmp(json_get_str(gw->drain->failures, kid, ""), e->msg)))
        return; /* it is retried every second, possibly for hours */
    if (gw->drain)
        json_set_str(gw->drain->failures, kid, e->msg);
    log_info("cannot migrate kernel yet; retrying", "kernel", kid, "reason", e->msg, NULL);
    /* Nobody asked for this drain, so nobody would notice that the job's GPUs stay allocated. */
    if (e->code == ERR_BUSY && gw->conf->node_on_demand && gw->shim && gw->cluster)
        shimc_call(gw->shim,
                   json_pack("{s:s,s:s,s:s}", "op", "keeps_job", "k", kid, "node",
                             node_name(cluster_node(gw))),
                   5000, NULL, NULL);
}

struct question {
    struct gw *gw;
    char *kid;
};

static json_t *step_aside_request(const struct kernel *k, bool now)
{
    return json_pack("{s:s,s:s,s:b}", "op", "step_aside", "k", k->id, "now", now);
}

/* The shim has said what the running cell needs, or why it cannot step aside. */
static void on_cell_described(void *arg, const struct err *e, json_t *reply)
{
    autofree struct question *q = arg;
    autofree char *kid = q->kid;
    struct draining *d = q->gw->drain;
    struct kernel *k = d && !d->retired ? kernels_find(q->gw, kid) : NULL;
    if (!k || k->host->name)
        return;
    json_object_del(d->obstacles, kid);
    if (e && e->code != ERR_BUSY) /* the cell has ended, or the shim is an older one */
        return;
    struct err why = {0};
    struct cell_target_query query = {.need = json_get_str(reply, "need", "")};
    const struct host *to = e ? NULL : cell_target_find(k, &query, &why);
    if (!to) {
        json_set_str(d->obstacles, kid, e ? e->msg : why.msg);
        return;
    }
    if (*query.need)
        cell_target_claim(k, to);
    shimc_call(q->gw->shim, step_aside_request(k, true), SHIM_MS, NULL, NULL);
}

/* A node that is ending could not continue a cell that no other node takes. The cells of GPU jobs
 * have their own way to move. */
static void ask_running_cells(struct draining *d)
{
    struct gw *gw = d->gw;
    if (d->retired || gw->conf->node_on_demand || !gw->shim ||
        sys.mono_us() - d->asked_us < AGAIN_US)
        return;
    d->asked_us = sys.mono_us();
    list_foreach_entry(const struct kernel, k, kernels_list(gw), link) {
        if (k->host->name || !k->leaving || !is_busy(k))
            continue;
        struct question *q = xcalloc(1, sizeof *q);
        *q = (struct question){.gw = gw, .kid = xstrdup(k->id)};
        shimc_call(gw->shim, step_aside_request(k, false), SHIM_MS, on_cell_described, q);
    }
}

static void retire_end(void *arg)
{
    struct draining *d = arg;
    struct gw *gw = d->gw;
    void (*retired)(void *arg) = d->retired;
    void *owner = d->arg;
    drain_stop(gw);
    if (gw->conf->node_transient)
        copies_give(gw, retired, owner);
    else
        retired(owner);
}

static void look(void *arg)
{
    struct draining *d = arg;
    struct gw *gw = d->gw;
    struct kernel *k;
    if (!gw->draining) {
        drain_stop(gw);
        return;
    }
    int taken = cluster_roomiest(gw, NULL) != NULL;
    while (taken && (k = next(gw, d->retired ? d->began_us : sys.mono_us() - AGAIN_US))) {
        k->tried_us = sys.mono_us();
        move_kernel(k, NULL, d->retired ? d->retire_s : MOVE_S, on_moved, gw);
    }
    ask_running_cells(d);
    if (d->retired && (!taken || !any_leaves(gw)))
        retire_end(d);
}

static struct draining *drain(struct gw *gw)
{
    gw->draining = 1;
    if (gw->drain)
        return gw->drain;
    gw->drain = xcalloc(1, sizeof *gw->drain);
    gw->drain->gw = gw;
    gw->drain->failures = json_object();
    gw->drain->obstacles = json_object();
    gw->drain->look = loop_timer_start(gw->loop, 0, LOOK_MS, look, gw->drain);
    return gw->drain;
}

static void suspend_cells(const struct gw *gw)
{
    if (gw->conf->node_on_demand && gw->shim)
        shimc_call(gw->shim, json_pack("{s:s}", "op", "expiring"), 5000, NULL, NULL);
}

void cluster_retire(struct gw *gw, void (*retired)(void *arg), void *arg)
{
    int ms = RETIRE_MS;
    /* A job drains before it stops its daemon, unless the batch system signals all processes. */
    if (gw->conf->node_on_demand && !gw->draining) {
        suspend_cells(gw);
        ms = stop_kernels_ms(stop_deadline_left_ms());
    }
    struct draining *d = drain(gw);
    d->began_us = sys.mono_us();
    d->retired = retired;
    d->arg = arg;
    d->retire_s = (ms + 999) / 1000;
    d->late = loop_timer_start(gw->loop, (uint64_t)ms, 0, retire_end, d);
}

void drain_follow_host(struct gw *gw, int drained)
{
    if (gw->ending)
        return;
    gw->draining = drained;
    if (drained)
        drain(gw);
    else
        drain_restore(gw); /* the user's own drain continues */
}

void drain_stop(struct gw *gw)
{
    if (!gw->drain)
        return;
    loop_timer_stop(gw->drain->look);
    loop_timer_stop(gw->drain->late);
    json_decref(gw->drain->failures);
    json_decref(gw->drain->obstacles);
    free(gw->drain);
    gw->drain = NULL;
}

/* While this file exists, the node is drained and its cells wait for another node. Heap. */
static char *marker_path(const struct gw *gw)
{
    return xasprintf("%s/drained", gw->data);
}

void drain_restore(struct gw *gw)
{
    autofree char *marker = marker_path(gw);
    bool drained = access(marker, F_OK) == 0;
    if (drained)
        drain(gw);
    if (gw->shim)
        shimc_call(gw->shim, json_pack("{s:s,s:b}", "op", "drain", "on", drained), 5000, NULL,
                   NULL);
}

/* A temporary drain, as when a service stops, leaves a persistent one in place. */
static int record_drain(const struct gw *gw, const json_t *request, struct err *e)
{
    autofree char *marker = marker_path(gw);
    if (!json_get_bool(request, "on", 1))
        return unlink(marker) == 0 || errno == ENOENT ? 0 : err_errno(e, errno, "%s", marker);
    if (json_get_bool(request, "persistent", 0) && fs_write_path(marker, "", 0, 0600, e) < 0)
        return err_wrap(e, "cannot record the drain (use --temporary)");
    return 0;
}

static void post_drain(struct gw *gw, struct http_req *r, const char *const *p)
{
    struct err e = {0};
    autojson json_t *body = NULL;
    if (!gw->cluster || strcmp(p[0], node_name(cluster_node(gw))) != 0)
        err_set(&e, ERR_NOT_FOUND, "node %.64s is unknown or down; see `reitos nodes`", p[0]);
    else if (gw->ending)
        err_set(&e, ERR_UNAVAILABLE, "this node is shutting down");
    else if (http_body_json(r, &body, &e) == 0 && record_drain(gw, body, &e) == 0) {
        gw->draining = json_get_bool(body, "on", 1);
        if (gw->draining)
            drain(gw);
        drain_restore(gw);
        if (json_get_bool(body, "expiring", 0))
            suspend_cells(gw);
        http_reply_json(r, 200, json_pack("{s:s,s:b}", "node", p[0], "draining", gw->draining));
        return;
    }
    http_reply_err(r, &e);
}

/* New reference. */
static json_t *blocking_reason(const struct kernel *k)
{
    if (!cluster_roomiest(k->gw, NULL))
        return json_string("no other node accepts kernels");
    const json_t *aside = json_object_get(k->model, "aside");
    if (json_object_get(aside, "stays"))
        return json_sprintf("its cell continues here: %s", json_get_str(aside, "stays", ""));
    if (aside)
        return json_string("migrating");
    if (!is_busy(k))
        return json_string(json_get_str(k->gw->drain->failures, k->id, "migrating"));
    const char *obstacle = json_get_str(k->gw->drain->obstacles, k->id, NULL);
    if (obstacle)
        return json_sprintf("a cell is running, and cannot move: %s", obstacle);
    return json_string("a cell is running");
}

static void get_drain(struct gw *gw, struct http_req *r, const char *const *p)
{
    if (!gw->cluster || strcmp(p[0], node_name(cluster_node(gw))) != 0) {
        http_reply_status(r, 404, "the node is unknown or down; see `reitos nodes`");
        return;
    }
    json_t *kernels = json_array();
    list_foreach_entry(const struct kernel, k, kernels_list(gw), link) {
        if (k->host->name || !gw->drain)
            continue;
        const char *path = shimc_notebook(json_object_get(k->model, "annotation"));
        json_array_append_new(kernels, json_pack("{s:s,s:s,s:o}", "id", k->id, "path", path,
                                                 "reason", blocking_reason(k)));
    }
    http_reply_json(
        r, 200,
        json_pack("{s:s,s:b,s:o}", "node", p[0], "draining", gw->draining, "kernels", kernels));
}

const struct route drain_routes[] = {
    {METHOD(GET), "reitos/api/nodes/{}/drain", get_drain, NULL, ROUTE_NO_ACTIVITY},
    {METHOD(POST), "reitos/api/nodes/{}/drain", post_drain, NULL, ROUTE_NO_ACTIVITY},
    {0},
};
