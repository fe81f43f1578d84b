/* Kernels that leave their node while it is well: POST reitos/api/kernels/{}/move {node, deadline}.
 * All of a node: drain.c.
 *
 * The kernel's node waits until the kernel has nothing to do, and lets it give up its process with
 * all state saved (op "leave" of the shim). Then it asks the other node to go on with it
 * (".../take"), which first gets what it lacks of the journal. What pages send meanwhile waits at
 * their gateways.
 *
 * A cell that has stepped aside goes along (kernels/shim/kernel_relocate.c). The other node then
 * first checks that it has the cell's files. If all nodes refuse, the cell continues here.
 */
#include <stdlib.h>
#include <string.h>

#include "base/alloc.h"
#include "base/io/loop.h"
#include "base/log.h"
#include "cluster/cell_files.h"
#include "cluster/cell_target.h"
#include "cluster/cluster.h"
#include "cluster/takeover.h"
#include "gateway/kernels/kernels.h"
#include "node/home.h"
#include "wire/httpc.h"

#define COPY_MS 5
#define KNOWN_TRIES 400
#define COPY_TRIES 2000

struct move {
    struct gw *gw;
    char *kid, *to;  /* to: who is asked; NULL: nobody yet */
    int begun, any;  /* any: whoever has most room takes it */
    json_t *refused; /* {name: true}; NULL: none */
    bool unanswered; /* a node may have started the kernel without saying so */
    json_t *cell;    /* {need, head, paths, signatures} of one that has stepped aside; or NULL */
    moved_cb cb;
    void *arg;
};

static void move_end(struct move *m, const struct err *e)
{
    struct kernel *k = kernels_find(m->gw, m->kid);
    if (e && m->begun && k && k->leaving && !m->gw->ending)
        kernel_cancel_move(k, m->unanswered, m->cell ? e->msg : NULL);
    if (k && m->begun) {
        k->destination = NULL;
        cell_target_settle(k);
    }
    if (m->cb)
        m->cb(m->arg, m->kid, e);
    else if (e)
        log_info("cannot migrate kernel", "kernel", m->kid, "reason", e->msg, NULL);
    free(m->kid);
    free(m->to);
    json_decref(m->refused);
    json_decref(m->cell);
    free(m);
}

static void offer(struct move *m, const struct err *refusal);

static void refused_by(struct move *m, const struct err *why)
{
    if (!m->any || m->unanswered) { /* two nodes must not start it in the same epoch */
        move_end(m, why);
        return;
    }
    m->refused = m->refused ? m->refused : json_object();
    json_set_bool(m->refused, m->to, true);
    offer(m, why);
}

static void on_taken(void *arg, const struct err *e, struct httpc_response *r)
{
    struct move *m = arg;
    struct err why = {0};
    autojson json_t *answer = NULL;
    struct kernel *k = kernels_find(m->gw, m->kid);
    struct host *to = cluster_host(m->gw, m->to);
    m->unanswered |= e != NULL;
    if (e)
        err_set(&why, e->code, "%s: %s", m->to, e->msg);
    else if (r->status != 200 && json_parse(buf_str(&r->body), r->body.len, &answer, NULL) == 0)
        err_set(&why, ERR_UNAVAILABLE, "%s: %s", m->to, json_get_str(answer, "message", "refused"));
    else if (r->status != 200)
        err_set(&why, ERR_UNAVAILABLE, "%s: refused", m->to);
    if (why.code) {
        refused_by(m, &why);
        return;
    }
    if (k && to)
        kernels_move(k, to);
    move_end(m, NULL);
}

/* Returns the next node to ask, or NULL with the reason in `e`. */
static const struct host *choose_target(const struct move *m, struct kernel *k, struct err *e)
{
    if (!m->cell) {
        err_set(e, ERR_UNAVAILABLE, "no other node accepts the kernel");
        return m->any ? cluster_roomiest(m->gw, m->refused) : cluster_host(m->gw, m->to);
    }
    struct cell_target_query query = {.need = json_get_str(m->cell, "need", ""),
                                      .may_queue = m->gw->draining || !m->any,
                                      .only = m->any ? NULL : m->to,
                                      .refused = m->refused};
    const struct host *to = cell_target_find(k, &query, e);
    cell_target_claim(k, to);
    return to;
}

/* Asks a node to go on with it. `refusal`: what the last one has said; NULL: there was none. */
static void offer(struct move *m, const struct err *refusal)
{
    struct err e = {0};
    struct kernel *k = kernels_find(m->gw, m->kid);
    err_set(&e, ERR_UNAVAILABLE, "the kernel has stopped");
    const struct host *to = k ? choose_target(m, k, &e) : NULL;
    if (!to || !to->shim) {
        move_end(m, refusal ? refusal : &e);
        return;
    }
    if (m->any) {
        free(m->to);
        m->to = xstrdup(to->name);
    }
    autofree char *path = xasprintf("reitos/api/kernels/%s/take", m->kid);
    json_int_t head = json_get_int(m->cell, "head", (int64_t)k->head);
    cluster_ask(m->gw, m->to, path, json_pack("{s:I,s:O*}", "head", head, "cell", m->cell),
                on_taken, m);
}

/* The files that its cells have written are where the other node finds them. */
static void on_files_published(void *arg)
{
    offer(arg, NULL);
}

static void on_source_examined(void *arg, json_t *signatures)
{
    struct move *m = arg;
    struct err e;
    if (signatures) {
        json_object_set(m->cell, "signatures", signatures);
        home_sync(cluster_home(m->gw), on_files_published, m);
        return;
    }
    err_set(&e, ERR_TIMEOUT, "timed out checking the cell's files");
    move_end(m, &e);
}

static void on_left(void *arg, const struct err *e, json_t *reply)
{
    struct move *m = arg;
    struct err gone;
    if (e || !m->gw->cluster) {
        err_set(&gone, ERR_GONE, "the daemon of kernel %s has stopped", m->kid);
        move_end(m, e ? e : &gone);
    } else if (json_object_get(reply, "cell")) {
        m->cell = json_copy(json_object_get(reply, "cell"));
        cell_files_examine(m->gw->loop, json_object_get(m->cell, "paths"), on_source_examined, m);
    } else {
        home_sync(cluster_home(m->gw), on_files_published, m);
    }
}

void move_kernel(struct kernel *k, const char *to, int64_t deadline_s, moved_cb cb, void *arg)
{
    struct gw *gw = k->gw;
    struct err e = {0};
    const struct host *h = to ? cluster_host(gw, to) : cluster_roomiest(gw, NULL);
    struct move *m = xcalloc(1, sizeof *m);
    *m = (struct move){.gw = gw, .kid = xstrdup(k->id), .any = !to, .cb = cb, .arg = arg};
    if (!h || !h->shim)
        err_set(&e, ERR_UNAVAILABLE, "%s", to ? "no such node is up" : "no other node is up");
    else if (k->leaving || !gw->shim)
        err_set(&e, ERR_BUSY, "kernel %s is already migrating", k->id);
    if (e.code) {
        move_end(m, &e);
        return;
    }
    m->to = to ? xstrdup(to) : NULL;
    m->begun = k->leaving = 1;
    k->destination = to ? h : NULL;
    shimc_call(gw->shim, json_pack("{s:s,s:s}", "op", "leave", "k", k->id), (int)deadline_s * 1000,
               on_left, m);
}

/* ---- one kernel ---- */

struct post {
    struct gw *gw;
    struct http_req *r;
};

static void on_moved(void *arg, const char *kid, const struct err *e)
{
    struct post *p = arg;
    const struct kernel *k = kernels_find(p->gw, kid);
    if (e) {
        http_reply_err(p->r, e);
    } else {
        const char *at = k && k->host->name ? k->host->name : node_name(cluster_node(p->gw));
        http_reply_json(p->r, 200, json_pack("{s:s,s:s}", "kernel", kid, "node", at));
    }
    free(p);
}

static void post_move(struct gw *gw, struct http_req *r, const char *const *p)
{
    struct err e = {0};
    autojson json_t *body = NULL;
    struct kernel *k = kernels_find(gw, p[0]);
    int64_t deadline = 0;
    if (http_body_json(r, &body, &e) == 0) {
        deadline = json_get_int(body, "deadline", MOVE_S);
        if (!k)
            err_set(&e, ERR_NOT_FOUND, "Kernel does not exist: %.64s", p[0]);
        else if (!gw->cluster)
            err_set(&e, ERR_UNAVAILABLE, "there are no other nodes");
        else if (deadline < 1 || deadline > HTTP_HOLD_S - 10)
            err_set(&e, ERR_INVALID, "deadline must be 1 to %d seconds", HTTP_HOLD_S - 10);
    }
    if (e.code) {
        http_reply_err(r, &e);
        return;
    }
    struct post *call = xcalloc(1, sizeof *call);
    *call = (struct post){gw, r};
    if (!strcmp(json_get_str(body, "node", ""), node_name(cluster_node(gw)))) {
        on_moved(call, k->id, NULL); /* it is here */
        return;
    }
    move_kernel(k, json_get_str(body, "node", NULL), deadline, on_moved, call);
}

/* ---- at the other node ---- */

struct taking {
    struct gw *gw;
    struct http_req *r;
    char *kid;
    uint64_t head;
    json_t *cell; /* as in struct move */
    int tries;
    bool follows; /* it is counted in the kernel's `coming` */
    struct loop_timer *timer;
};

static void taking_end(struct taking *t, const struct err *e)
{
    struct kernel *k = kernels_find(t->gw, t->kid);
    if (k && t->follows && k->coming && --k->coming == 0)
        cluster_listen(k);
    if (e)
        http_reply_err(t->r, e);
    else
        http_reply_json(t->r, 200, json_object());
    loop_timer_stop(t->timer);
    json_decref(t->cell);
    free(t->kid);
    free(t);
}

/* It did not start here. What is left of it here goes, and this node may be the next that has it.
 */
static void stays_there(struct kernel *k)
{
    k->taken = 0;
    if (k->gw->shim)
        shimc_call(k->gw->shim, json_pack("{s:s,s:s,s:b}", "op", "stop", "k", k->id, "now", 1),
                   5000, NULL, NULL);
    channels_moved(k);
    cluster_listen(k);
}

static void on_started(void *arg, const struct err *e, struct kernel *k)
{
    const struct taking *t = arg;
    if (e && (k = kernels_find(t->gw, t->kid)) && k->host->name)
        stays_there(k);
    taking_end(arg, e);
}

static void on_transfer(void *arg, const struct err *e)
{
    struct taking *t = arg;
    struct err gone;
    struct kernel *k = kernels_find(t->gw, t->kid);
    err_set(&gone, ERR_UNAVAILABLE, "this node cannot take kernel %s any more", t->kid);
    /* The request may have been delayed until after its sender has restarted or failed over. */
    bool is_withdrawn = k && t->cell && !json_get_bool(k->transfer, "handed_over", 0);
    if (e || !t->gw->cluster || t->gw->ending || !k || !k->host->name || is_withdrawn)
        taking_end(t, e ? e : &gone);
    else
        takeover_begin(cluster_takeover(t->gw), k, 1, on_started, t);
}

static void wait_for_copy(void *arg)
{
    struct taking *t = arg;
    struct kernel *k = kernels_find(t->gw, t->kid);
    struct err e = {0};
    const struct node *n = cluster_node(t->gw); /* NULL: the daemon ends */
    if (n && !k && !t->gw->ending && ++t->tries <= KNOWN_TRIES)
        return; /* a node that has just joined may be asked before it has the list of kernels */
    if (n && k && !t->follows) {
        t->follows = true;
        k->coming++;
        cluster_listen(k);
    }
    if (t->gw->ending)
        err_set(&e, ERR_UNAVAILABLE, "this node is shutting down");
    else if (!n || !k || !k->host->name)
        err_set(&e, ERR_NOT_FOUND, "kernel %s is unknown to this node", t->kid);
    else if (node_followed(n, t->kid) < t->head && ++t->tries > COPY_TRIES)
        err_set(&e, ERR_TIMEOUT, "timed out replicating the kernel's output");
    else if (node_followed(n, t->kid) < t->head)
        return;
    t->timer = loop_timer_stop(t->timer);
    if (e.code)
        taking_end(t, &e);
    else
        transfer_fetch(k, on_transfer, t);
}

static void await_journal(struct taking *t)
{
    t->timer = loop_timer_start(t->gw->loop, 0, COPY_MS, wait_for_copy, t);
}

static void on_target_examined(void *arg, json_t *signatures)
{
    struct taking *t = arg;
    struct err e;
    const char *path = cell_files_find_difference(
        json_object_get(t->cell, "paths"), json_object_get(t->cell, "signatures"), signatures);
    if (!path) {
        await_journal(t);
        return;
    }
    if (signatures)
        err_set(&e, ERR_CONFLICT, "%s is missing or different there", path);
    else
        err_set(&e, ERR_TIMEOUT, "timed out checking the cell's files");
    taking_end(t, &e);
}

static void on_files(void *arg)
{
    struct taking *t = arg;
    if (t->cell && !t->gw->ending) /* a node that is ending refuses in any case */
        cell_files_examine(t->gw->loop, json_object_get(t->cell, "paths"), on_target_examined, t);
    else
        await_journal(t);
}

static void post_take(struct gw *gw, struct http_req *r, const char *const *p)
{
    struct err e = {0};
    autojson json_t *body = NULL;
    if (gw->ending)
        err_set(&e, ERR_UNAVAILABLE, "this node is shutting down");
    if (e.code || http_body_json(r, &body, &e) < 0) {
        http_reply_err(r, &e);
        return;
    }
    struct taking *t = xcalloc(1, sizeof *t);
    *t = (struct taking){.gw = gw, .r = r, .kid = xstrdup(p[0])};
    t->head = (uint64_t)json_get_int(body, "head", 0);
    t->cell = json_incref(json_object_get(body, "cell"));
    home_sync(cluster_home(gw), on_files, t);
}

const struct route move_routes[] = {
    {METHOD(POST), "reitos/api/kernels/{}/move", post_move, NULL, ROUTE_NO_ACTIVITY},
    {METHOD(POST), "reitos/api/kernels/{}/take", post_take, NULL, ROUTE_NO_ACTIVITY},
    {0},
};
