#include "cluster/takeover.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/alloc.h"
#include "base/files/fs.h"
#include "base/io/loop.h"
#include "base/log.h"
#include "cluster/cluster.h"
#include "cluster/relaunch.h"
#include "history/lineage.h"
#include "meta/meta.h"
#include "node/rules.h"

#define LOOK_MS 50
#define AGAIN_US 1000000 /* until a kernel that could not be taken over is tried again */
#define CONTEST_MS 100
#define CONTEST_TRIES 100
#define MEMBER_TRIES 30 /* until all nodes are known that there are */

struct takeover {
    struct gw *gw;
    struct node *n;
    struct loop_timer *look;
    struct list contests;
    struct rules_fence fence;
    char *former; /* name of this node when it last had its data; "": there were none */
    int ended;    /* and freed by the answer to the last question about the records */
};

/* ---- beginning ---- */

/* This node reserves a kernel in its record and gets its state before the process begins: so when
 * two nodes begin, one of them fails here, and none begins without the state. */
struct begin {
    struct gw *gw;
    char *kid, *from;
    int left; /* its node has given it up; else that is lost */
    struct head *head;
    kernel_cb cb;
    void *arg;
    int from_job; /* noted at the start, because the node is soon forgotten */
};

static void begin_end(struct begin *b, const struct err *e)
{
    struct kernel *k = kernels_find(b->gw, b->kid);
    if (e) {
        log_info("cannot take over kernel", "kernel", b->kid, "reason", e->msg,
                 NULL); /* as a rule a third one has it */
        if (k)
            k->taken = 0;
        if (b->head)
            head_give_back(b->head);
    }
    if (k)
        k->begins = 0;
    head_release(b->head);
    if (!k || k->host->name)
        head_close(b->gw->lineages, b->kid); /* it is read anew the next time */
    if (b->cb)
        b->cb(b->arg, e, e ? NULL : k);
    free(b->kid);
    free(b->from);
    free(b);
}

static void on_written(void *arg)
{
    (void)arg; /* what goes wrong has been logged */
}

/* One that keeps its state has done the same when it said hello. */
static void on_started(void *arg, const struct err *e, struct kernel *k)
{
    struct begin *b = arg;
    (void)k;
    if (!e && head_is_foreign(b->head))
        head_take(b->head, on_written, NULL);
    begin_end(b, e);
}

static void start(struct begin *b, struct kernel *k)
{
    struct takeover *t = cluster_takeover(b->gw);
    autofree char *there = node_folder(t->n, k->host->name);
    autofree char *from = xasprintf("%s/kernels/%s", there, k->id);
    autofree char *to = xasprintf("%s/kernels/%s", t->gw->data, k->id);
    const json_t *session = json_array_get(kernel_sessions(k), 0);
    log_info("taking over a kernel", "kernel", k->id, "node", k->host->name, NULL);
    node_unfollow(t->n, k->id);
    if (rename(from, to) < 0)
        log_warn("earlier output of the kernel is not available on this node", "kernel", k->id,
                 NULL);
    autojson json_t *request = relaunch_request(k->model, !*t->gw->conf->meta);
    struct kernel_start s = {.request = request,
                             .user = json_get_str(k->model, "user", ""),
                             .name = json_get_str(k->model, "name", NULL),
                             .id = k->id,
                             .path = json_get_str(session, "path", NULL),
                             .sessions = kernel_sessions(k),
                             .after = k->host->name,
                             .left = b->left,
                             .transfer = k->transfer,
                             .from_job = b->from_job,
                             .need = json_get_str(k->model, "standing_need", NULL),
                             .epoch = b->left ? json_get_int(k->model, "epoch", 0) : sys.wall_us(),
                             .restore = !json_is_false(json_object_get(k->model, "keeps_state"))};
    kernels_start(t->gw, &s, on_started, b);
}

/* The state is here. */
static void on_fetched(void *arg, const struct err *e)
{
    struct begin *b = arg;
    struct err gone;
    struct kernel *k = kernels_find(b->gw, b->kid);
    err_set(&gone, ERR_CONFLICT, "the kernel is running on another node");
    if (e || !b->gw->cluster || !k || !k->host->name || strcmp(k->host->name, b->from) != 0 ||
        (!b->left && !k->lost_us))
        begin_end(b, e ? e : &gone);
    else
        start(b, k);
}

static void on_version(void *arg, const struct err *e, const struct version_ref *v, size_t n)
{
    struct begin *b = arg;
    (void)n;
    if (e)
        begin_end(b, e);
    else
        cluster_fetch(b->gw, &v->body, on_fetched, b);
}

static void on_reserved(void *arg, const struct err *e)
{
    struct begin *b = arg;
    if (e || !head_version(b->head))
        on_fetched(b, e);
    else
        lineage_version(b->gw->lineages, head_lineage(b->head), head_version(b->head), on_version,
                        b);
}

static void on_head(void *arg, const struct err *e, struct head *h)
{
    struct begin *b = arg;
    struct err taken;
    const struct node *n = cluster_node(b->gw);
    const struct kernel *k = n ? kernels_find(b->gw, b->kid) : NULL;
    b->head = h;
    if (!e && k && !b->left &&
        !rules_may_take(head_taker(h), node_is_up(n, head_taker(h)), node_name(n),
                        sys.mono_us() - k->lost_us)) {
        err_set(&taken, ERR_CONFLICT, "node %s is taking over the kernel", head_taker(h));
        e = &taken;
    }
    if (e)
        begin_end(b, e);
    else
        head_reserve(h, b->from, on_reserved, b);
}

void takeover_begin(struct takeover *t, struct kernel *k, int left, kernel_cb cb, void *arg)
{
    struct begin *b = xcalloc(1, sizeof *b);
    *b = (struct begin){.gw = t->gw,
                        .kid = xstrdup(k->id),
                        .from = xstrdup(k->host->name),
                        .left = left,
                        .cb = cb,
                        .arg = arg,
                        .from_job = node_is_on_demand(t->n, k->host->name)};
    const char *notebook =
        json_get_str(json_object_get(k->model, "annotation"), "notebook", kernel_notebook(k));
    k->taken = k->begins = 1;
    k->tried_us = sys.mono_us();
    if (notebook)
        head_bind(t->gw->lineages, k->id, notebook);
    head_open(t->gw->lineages, k->id, on_head, b);
}

static void consider(struct takeover *t, struct kernel *k, int64_t now)
{
    struct rules_lost lost = {.for_us = now - k->lost_us,
                              .absent = k->absent,
                              .place = node_holds(t->n, k->id, k->host->name),
                              .begun = k->taken || !t->gw->shim || now - k->tried_us < AGAIN_US};
    lost.miss = node_miss(t->n, k->host->name, &lost.all);
    /* A worker can reserve a kernel only through its server, which has then merely stalled. */
    const char *server = meta_server(t->gw->meta);
    if (server && !k->absent && strcmp(server, k->host->name) == 0)
        return;
    enum rules_turn turn = rules_turn(&lost, node_longest_timeouts(t->n));
    if (turn == RULES_FORGET) {
        kernels_forget(k, "its node is down and no other node has a replica of its state");
    } else if (turn == RULES_TAKE && !node_is_fencing(t->n, k->host->name)) {
        takeover_begin(t, k, 0, NULL, NULL);
    }
}

/* ---- alone ---- */

static void obey(struct takeover *t, int todo)
{
    int on = todo & RULES_STOP;
    if (!(todo & (RULES_STOP | RULES_GO)) || !t->gw->shim)
        return;
    const char *why =
        t->fence.stood_us
            ? "this node stalled; pausing kernels until the metadata store confirms ownership"
            : "cannot reach any other node or the metadata store; pausing kernels";
    log_warn(on ? why : "resuming kernels", NULL);
    shimc_call(t->gw->shim, json_pack("{s:s,s:b}", "op", "freeze", "on", on), 5000, NULL, NULL);
}

static void give_back(void *arg, const struct err *e, struct head *h)
{
    (void)arg;
    if (e)
        return;
    head_give_back(h);
    head_release(h);
}

/* This node has begun to go on with a kernel of another, and that one is still, or again, named by
 * its record. It is left to it, unless a version of ours is faster: then the record names us. */
static int withdraw(const struct takeover *t, const struct kernel *k, const json_t *record)
{
    if (k->host->name || strcmp(json_get_str(record, "taker", ""), node_name(t->n)) != 0)
        return 0;
    head_open(t->gw->lineages, k->id, give_back, NULL);
    return 1;
}

/* A kernel of ours that the records give to another node, which we may not reach, or that was
 * stopped there. 1: it does not stay. */
static int check_record(struct takeover *t, const struct meta_kv *kv)
{
    autojson json_t *record = NULL;
    struct kernel *k = kernels_find(t->gw, kv->key + strlen("kernel/"));
    if (!k || k->host->name || k->begins || json_parse(kv->value, kv->len, &record, NULL) < 0)
        return 0;
    const char *node = json_get_str(record, "node", "");
    struct host *by = cluster_host(t->gw, node);
    if (strcmp(node, node_name(t->n)) != 0 && json_get_bool(record, "ended", 0))
        kernels_stop(k, "kernel was stopped while this node was unreachable", STOP_SHUT_DOWN);
    else if (by && !withdraw(t, k, record))
        kernels_move(k, by);
    else
        return 0;
    return 1;
}

/* Returns whether another node has reserved a kernel that runs here. That node writes its name into
 * the record only once its process has started, and would then discard any cell that ran here. */
static bool is_being_taken(const struct takeover *t, const struct meta_kv *kv)
{
    autojson json_t *record = NULL;
    const struct kernel *k = kernels_find(t->gw, kv->key + strlen("kernel/"));
    if (!k || k->host->name || k->begins || json_parse(kv->value, kv->len, &record, NULL) < 0)
        return false;
    return json_object_get(record, "taker") != NULL;
}

static void on_probe(void *arg, int rc, const struct meta_kv *kv, size_t n)
{
    struct takeover *t = arg;
    if (t->ended) {
        free(t);
        return;
    }
    bool is_confirmed = rc == 0;
    for (size_t i = 0; i < n && rc == 0; i++) {
        check_record(t, &kv[i]);
        /* Only the pause after a stall has a deadline, which a taker that has died needs. */
        if (t->fence.stood_us && is_being_taken(t, &kv[i]))
            is_confirmed = false;
    }
    obey(t, rules_fence_answer(&t->fence, is_confirmed));
}

static void check_alone(struct takeover *t, int64_t now)
{
    /* A server holds the metadata store itself, and is alone whenever a job has just ended. */
    int is_cut_off = node_is_isolated(t->n) && *t->gw->conf->meta;
    int todo = rules_fence(&t->fence, node_fencing_timeouts(t->n), is_cut_off, now);
    obey(t, todo);
    if (todo & RULES_ASK)
        meta_get(t->gw->meta, "kernel/", 1, on_probe, t);
}

/* ---- looking ---- */

static void on_look(void *arg)
{
    struct takeover *t = arg;
    int left = 0;
    int64_t now = sys.mono_us();
    if (t->gw->ending) /* its kernels end, and it takes none */
        return;
    check_alone(t, now);
    list_foreach_entry(struct kernel, k, kernels_list(t->gw), link) {
        if (!k->lost_us)
            continue;
        left = 1;
        if (t->fence.stopped) /* it is this node that is lost, as far as can be told */
            k->lost_us = now;
        else
            consider(t, k, now);
    }
    if (!left && !t->fence.stopped && !node_is_isolated(t->n))
        t->look = loop_timer_stop(t->look);
}

void takeover_look(struct takeover *t)
{
    if (!t->look)
        t->look = loop_timer_start(t->gw->loop, 0, LOOK_MS, on_look, t);
}

void takeover_stood(struct takeover *t)
{
    if (!t || t->gw->ending)
        return;
    rules_stood(&t->fence, sys.mono_us());
    check_alone(t, sys.mono_us()); /* before anything that clients have sent meanwhile */
    takeover_look(t);
}

/* ---- two nodes have it ---- */

struct contest {
    struct list link;
    struct takeover *t; /* NULL: it has ended; the answer is still to come */
    char *kid;
    struct host *by; /* NULL: it was found here */
    int tries;
    struct loop_timer *timer;
};

static void contest_ask(void *arg);

static void contest_end(struct contest *c, struct kernel *k)
{
    if (k && c->by)
        k->claimed = NULL;
    list_remove(&c->link);
    loop_timer_stop(c->timer);
    free(c->kid);
    free(c);
}

/* The new node writes its name there when the kernel's process begins: a moment after it tells us.
 */
static void on_record(void *arg, int rc, const struct meta_kv *kv, size_t n)
{
    struct contest *c = arg;
    autojson json_t *record = NULL;
    struct kernel *k = c->t ? kernels_find(c->t->gw, c->kid) : NULL;
    const char *by = !c->t ? "" : c->by->name ? c->by->name : node_name(c->t->n);
    if (rc == 0 && n == 1 && json_parse(kv->value, kv->len, &record, NULL) == 0 && k &&
        !strcmp(json_get_str(record, "node", ""), by) && !withdraw(c->t, k, record)) {
        kernels_move(k, c->by);
        kernels_ask(c->by);
        contest_end(c, k);
    } else if (!k || k->host == c->by || ++c->tries > CONTEST_TRIES) {
        contest_end(c, k);
    } else {
        c->timer = loop_timer_start(c->t->gw->loop, CONTEST_MS, 0, contest_ask, c);
    }
}

/* It has been this node's under another name, or that of one that is no member any more. */
static void inherit(void *arg, const struct err *e, struct head *h)
{
    (void)arg;
    if (e)
        return; /* its next version does it */
    if (head_is_foreign(h))
        head_take(h, on_written, NULL);
    head_release(h);
}

static void on_own_record(void *arg, int rc, const struct meta_kv *kv, size_t n)
{
    struct contest *c = arg;
    struct takeover *t = c->t;
    struct kernel *k = t ? kernels_find(t->gw, c->kid) : NULL;
    autojson json_t *record = NULL;
    if (k && rc == 0 && n == 1)
        IGNORE_RESULT(json_parse(kv->value, kv->len, &record, NULL)); /* as if there were none */
    const char *node = json_get_str(record, "node", "");
    int inherits = *node && !json_get_bool(record, "ended", 0) &&
                   (!strcmp(node, t->former) || !node_is_member(t->n, node));
    int early = inherits && strcmp(node, t->former) != 0 && ++c->tries <= MEMBER_TRIES;
    if (k && k->found && (rc != 0 || early)) {
        c->timer = loop_timer_start(t->gw->loop, CONTEST_MS, 0, contest_ask, c);
        return;
    }
    if (k && k->found && (!record || inherits || !check_record(t, kv))) {
        kernels_keep(k);
        if (inherits)
            head_open(t->gw->lineages, k->id, inherit, NULL);
    }
    contest_end(c, NULL);
}

static void contest_ask(void *arg)
{
    struct contest *c = arg;
    autofree char *key = xasprintf("kernel/%s", c->kid);
    c->timer = loop_timer_stop(c->timer);
    meta_get(c->t->gw->meta, key, 0, c->by ? on_record : on_own_record, c);
}

static void contest_begin(struct takeover *t, const struct kernel *k, struct host *by)
{
    struct contest *c = xcalloc(1, sizeof *c);
    *c = (struct contest){.t = t, .kid = xstrdup(k->id), .by = by};
    list_append(&t->contests, &c->link);
    contest_ask(c);
}

void takeover_contest(struct takeover *t, struct kernel *k, struct host *by)
{
    if (k->claimed)
        return;
    k->claimed = by;
    contest_begin(t, k, by);
}

void takeover_found(struct takeover *t, const struct kernel *k)
{
    contest_begin(t, k, NULL);
}

/* Its name when it last had its data, from where this one's stands from now on. Heap. */
static char *former_name(const struct gw *gw, const char *name)
{
    struct err e = {0};
    autofree char *path = xasprintf("%s/node", gw->data);
    autobuf struct buf former = BUF_INIT(256);
    int rc = fs_read_path(path, former.max, &former, NULL);
    if (rc == 0 && !strcmp(buf_str(&former), name))
        return buf_steal(&former);
    if (fs_write_path(path, name, strlen(name), 0600, &e) < 0)
        log_warn("cannot save the node name", "reason", e.msg, NULL);
    return rc == 0 ? buf_steal(&former) : xstrdup("");
}

struct takeover *takeover_new(struct gw *gw, struct node *n)
{
    struct takeover *t = xcalloc(1, sizeof *t);
    t->gw = gw;
    t->n = n;
    t->former = former_name(gw, node_name(n));
    list_init(&t->contests);
    return t;
}

void takeover_free(struct takeover *t)
{
    if (!t)
        return;
    loop_timer_stop(t->look);
    list_foreach_entry(struct contest, c, &t->contests, link) {
        list_remove(&c->link);
        c->t = NULL;
        if (c->timer)
            contest_end(c, NULL);
    }
    free(t->former);
    t->ended = 1;
    if (!t->fence.asked)
        free(t);
}
