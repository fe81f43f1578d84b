/* The state of kernels: the store and who may ask for what is in it; thinning and collection. */
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "base/alloc.h"
#include "base/config/private_shim.h"
#include "base/files/disk_reserve.h"
#include "base/files/store_problem.h"
#include "base/formats/text.h"
#include "base/io/loop.h"
#include "base/log.h"
#include "cluster/cluster.h"
#include "daemon/mirror_api.h"
#include "daemon/state.h"
#include "gateway/core/gw.h"
#include "gateway/kernels/kernels.h"
#include "history/forget.h"
#include "history/histories.h"
#include "history/last_run.h"
#include "history/retention.h"
#include "history/stateask.h"
#include "history/statechan.h"
#include "mirror/mirror.h"
#include "node/node.h"
#include "node/rules.h"

#define THIN_MS ((uint64_t)3600 * 1000)
#define COLD_S (24 * 3600)
#define SKEW_US ((int64_t)3600 * 1000000)
#define RETRY_MS 1000 /* while another program has the store */
#define FLUSH_POLL_MS 20
#define FLUSH_US 20000000 /* that a tag waits for deferred saves */
#define LIMIT_CHECKS 8    /* per history limit's worth of saved bytes */

struct state {
    struct loop_timer *thin, *retry;
    struct history_limit limit;
    struct mirror_api *mirror;
    bool over_limit;        /* at the start, and not checked since */
    uint64_t checked_bytes; /* statechan_saved_bytes() at the last check of the limit */
    int flushing;           /* requests that wait for deferred saves */
};

/* ---- versions ---- */

struct ask_call {
    struct gw *gw;
    struct http_req *r;
    json_t *question;
    struct head *head;
    char *lineage;
    struct loop_timer *flush;
    int64_t received_us;
};

static void ask_end(struct ask_call *c)
{
    head_release(c->head);
    json_decref(c->question);
    free(c->lineage);
    free(c);
}

static void ask_failed(struct ask_call *c, const struct err *e)
{
    http_reply_err(c->r, e);
    ask_end(c);
}

static void on_answer(void *arg, const struct err *e, json_t *answer,
                      const struct stateask_image *image)
{
    struct ask_call *c = arg;
    (void)image; /* is for kernels */
    if (e) {
        ask_failed(c, e);
        return;
    }
    if (!strcmp(json_get_str(c->question, "what", ""), "forget"))
        statechan_rewritten(c->gw->statechan, json_get_str(answer, "lineage", ""));
    http_reply_json(c->r, 200, json_incref(answer));
    ask_end(c);
}

static void run_query(struct ask_call *c, uint64_t at)
{
    struct stateask_conf conf = {c->gw->loop, c->gw->store, c->gw->lineages, c->gw->data};
    stateask(&conf, c->lineage, at, c->head ? head_branch(c->head) : NULL, c->question, on_answer,
             c);
}

static void poll_flush(void *arg)
{
    struct ask_call *c = arg;
    struct err e = {0};
    int pending = statechan_flush(c->gw->statechan, c->lineage, c->received_us);
    if (pending && sys.mono_us() < c->received_us + FLUSH_US)
        return;
    c->flush = loop_timer_stop(c->flush);
    c->gw->state->flushing--;
    if (!pending && c->gw->statechan) {
        run_query(c, c->head ? head_version(c->head) : 0);
        return;
    }
    err_set(&e, ERR_BUSY,
            "the latest cells are not saved yet; try again when the running cell has finished, or "
            "give a version number");
    ask_failed(c, &e);
}

static int needs_flush(const json_t *question)
{
    const char *what = json_get_str(question, "what", "");
    if (!strcmp(what, "flush"))
        return 1;
    return (!strcmp(what, "tag") || !strcmp(what, "branch")) &&
           !strcmp(json_get_str(question, "version", ""), "head");
}

static void ask_lineage(void *arg, const struct err *e, const char *lineage, uint64_t at)
{
    struct ask_call *c = arg;
    if (e) {
        ask_failed(c, e);
        return;
    }
    c->lineage = xstrdup(lineage);
    c->received_us = sys.mono_us();
    if (!needs_flush(c->question) || !statechan_flush(c->gw->statechan, lineage, c->received_us)) {
        run_query(c, at);
        return;
    }
    c->gw->state->flushing++;
    c->flush = loop_timer_start(c->gw->loop, FLUSH_POLL_MS, FLUSH_POLL_MS, poll_flush, c);
}

static void on_notebook(void *arg, const struct err *e, const json_t *answer)
{
    on_answer(arg, e, (json_t *)answer, NULL);
}

static void ask_head(void *arg, const struct err *e, struct head *h)
{
    struct ask_call *c = arg;
    c->head = h;
    if (!e && !strcmp(json_get_str(c->question, "what", ""), "notebook"))
        head_describe_notebook(h, on_notebook, c);
    else
        ask_lineage(c, e, e ? NULL : head_lineage(h), e ? 0 : head_version(h));
}

/* The question is the body of a POST, or the query of a GET: numbers there may be text. */
static int read_question(struct http_req *r, json_t **ret, struct err *e)
{
    static const char *const keys[] = {"what", "version", "from", "to", "name"};
    if (http_method(r) == HTTP_POST)
        return http_body_json(r, ret, e);
    json_t *q = json_pack("{s:s}", "what", "log");
    for (size_t i = 0; i < COUNTOF(keys); i++) {
        const char *v = http_query(r, keys[i]);
        if (v)
            json_set_str(q, keys[i], v);
    }
    const char *limit = http_query(r, "limit");
    if (limit)
        json_set_int(q, "limit", strtoll(limit, NULL, 10));
    *ret = q;
    return 0;
}

static int changes(const json_t *question)
{
    const char *what = json_get_str(question, "what", "");
    return !strcmp(what, "tag") || !strcmp(what, "branch") || !strcmp(what, "forget") ||
           !strcmp(what, "autosave");
}

static struct ask_call *ask_new(struct gw *gw, struct http_req *r)
{
    struct err e = {0};
    autojson json_t *question = NULL;
    if (!gw->store)
        err_set(&e, ERR_UNAVAILABLE, "the state of kernels is not kept: see the daemon's log");
    else if (read_question(r, &question, &e) == 0 && http_method(r) != HTTP_POST &&
             changes(question))
        err_set(&e, ERR_INVALID, "use POST to modify versions");
    if (e.code) {
        http_reply_err(r, &e);
        return NULL;
    }
    struct ask_call *c = xcalloc(1, sizeof *c);
    *c = (struct ask_call){.gw = gw, .r = r, .question = STEAL(question)};
    return c;
}

static void ask_kernel(struct gw *gw, struct http_req *r, const char *const *p)
{
    struct ask_call *c = ask_new(gw, r);
    if (c)
        head_open(gw->lineages, p[0], ask_head, c);
}

static void ask_notebook(struct gw *gw, struct http_req *r, const char *const *p)
{
    (void)p;
    struct ask_call *c = ask_new(gw, r);
    const char *path = http_query(r, "notebook"), *lineage = http_query(r, "lineage");
    if (c && lineage)
        ask_lineage(c, NULL, lineage, 0);
    else if (c)
        lineage_of_notebook(gw->lineages, path ? path : "", ask_lineage, c);
}

/* ---- the store ---- */

static void get_store(struct gw *gw, struct http_req *r, const char *const *p)
{
    struct store_usage u;
    (void)p;
    if (!gw->store) {
        http_reply_status(r, 503, "the state of kernels is not kept");
        return;
    }
    store_usage(gw->store, &u);
    http_reply_json(r, 200,
                    json_pack("{s:I,s:I,s:I,s:I,s:I,s:I,s:I}", "chunks", (json_int_t)u.chunks,
                              "packs", (json_int_t)u.packs, "bytes", (json_int_t)u.bytes, "stored",
                              (json_int_t)u.stored, "plain", (json_int_t)u.plain, "damaged",
                              (json_int_t)u.damaged, "quota",
                              (json_int_t)gw->conf->state_quota << 20));
}

/* A clock that is wrong here would make versions old for all nodes. */
static int is_clock_doubtful(const struct gw *gw)
{
    const struct node *n = cluster_node(gw);
    int doubt = n && node_skew(n) > SKEW_US;
    if (doubt)
        log_warn("no versions are pruned: the clocks of nodes are more than an hour apart "
                 "(`reitos nodes`)",
                 NULL);
    return doubt;
}

static void load_limit(const struct gw *gw)
{
    struct err why = {0};
    if (history_limit_load(gw->data, gw->conf->history_limit, &gw->state->limit, &why) < 0)
        log_error("version history has no size limit", "reason", why.msg, NULL);
}

struct retention_conf state_retention(const struct gw *gw)
{
    if (*gw->conf->mirror) /* another machine may have changed it */
        load_limit(gw);
    return (struct retention_conf){.loop = gw->loop,
                                   .store = gw->store,
                                   .lineages = gw->lineages,
                                   .data = gw->data,
                                   .cold_s = COLD_S,
                                   .limit = gw->state->limit,
                                   .budget = statechan_budget(gw->statechan),
                                   .keep = is_clock_doubtful(gw)};
}

static void gc_done(void *arg, const struct err *e, const json_t *result)
{
    if (e)
        http_reply_err(arg, e);
    else
        http_reply_json(arg, 200, json_deep_copy(result));
}

static void post_gc(struct gw *gw, struct http_req *r, const char *const *p)
{
    struct err e = {0};
    autojson json_t *body = NULL;
    (void)p;
    if (!gw->store)
        err_set(&e, ERR_UNAVAILABLE, "the state of kernels is not kept");
    else if (http_body_json(r, &body, &e) == 0) {
        struct retention_conf c = state_retention(gw);
        c.exact = json_get_bool(body, "exact", 0);
        retention_run(&c, gc_done, r);
        return;
    }
    http_reply_err(r, &e);
}

struct listing {
    struct gw *gw;
    struct http_req *r;
};

json_t *state_served_path(const struct gw *gw, const char *path)
{
    size_t n = strcmp(gw->root.path, "/") ? strlen(gw->root.path) : 0;
    if (path && *path != '/')
        return json_string(path);
    if (!path || strncmp(path, gw->root.path, n) != 0 || path[n] != '/')
        return json_null();
    return json_string(path + n + 1);
}

static void on_histories(void *arg, const struct err *e, const json_t *answer)
{
    autofree struct listing *l = arg;
    struct store_usage usage;
    if (e) {
        http_reply_err(l->r, e);
        return;
    }
    json_t *rows = json_deep_copy(answer);
    json_foreach_item(row, rows) {
        json_object_set_new(row, "notebook",
                            state_served_path(l->gw, json_get_str(row, "path", NULL)));
    }
    store_usage(l->gw->store, &usage);
    http_reply_json(l->r, 200,
                    json_pack("{s:I,s:I,s:o}", "stored", (json_int_t)usage.bytes, "limit",
                              (json_int_t)l->gw->state->limit.bytes, "histories", rows));
}

static bool require_store(const struct gw *gw, struct http_req *r)
{
    if (!gw->store)
        http_reply_status(r, 503, "the state of kernels is not kept");
    return gw->store != NULL;
}

static void get_histories(struct gw *gw, struct http_req *r, const char *const *p)
{
    (void)p;
    if (!require_store(gw, r))
        return;
    struct retention_conf c = state_retention(gw);
    struct listing *l = xmalloc(sizeof *l);
    *l = (struct listing){gw, r};
    histories_list(&c, on_histories, l);
}

static void delete_history(struct gw *gw, struct http_req *r, const char *const *p)
{
    if (!require_store(gw, r))
        return;
    struct retention_conf c = state_retention(gw);
    disk_reserve_use(gw->data); /* deleting records is a write, too */
    histories_delete(&c, p[0], gc_done, r);
}

const struct route state_routes[] = {
    {METHOD(GET) | METHOD(POST), "reitos/api/kernels/{}/versions", ask_kernel, NULL,
     ROUTE_NO_ACTIVITY},
    {METHOD(GET) | METHOD(POST), "reitos/api/versions", ask_notebook, NULL, ROUTE_NO_ACTIVITY},
    {METHOD(GET), "reitos/api/store", get_store, NULL, ROUTE_NO_ACTIVITY},
    {METHOD(POST), "reitos/api/store/gc", post_gc, NULL, ROUTE_NO_ACTIVITY},
    {METHOD(GET), "reitos/api/store/histories", get_histories, NULL, ROUTE_NO_ACTIVITY},
    {METHOD(DELETE), "reitos/api/store/histories/{}", delete_history, NULL, 0},
    {0},
};

static void enforce_limit(struct gw *gw);

static void thinned(void *arg, const struct err *e, const json_t *result)
{
    if (e && e->code != ERR_BUSY)
        log_warn("cannot prune versions", "reason", e->msg, NULL);
    else if (!e)
        log_debug("versions pruned", "dropped",
                  json_get_int(result, "dropped", 0) ? "some" : "none", NULL);
    enforce_limit(arg); /* for what was saved meanwhile */
}

/* Large saves can fill a disk long before the hourly run. */
static void enforce_limit(struct gw *gw)
{
    struct state *s = gw->state;
    if (!s->thin || !retention_idle())
        return;
    uint64_t saved = statechan_saved_bytes(gw->statechan);
    uint64_t step = s->limit.bytes ? s->limit.bytes / LIMIT_CHECKS : RETENTION_STEP_BYTES;
    if (saved - s->checked_bytes < step && !s->over_limit)
        return;
    s->over_limit = false;
    s->checked_bytes = saved;
    struct retention_conf c = state_retention(gw);
    c.only_over_limit = 1;
    c.cold_s = 0;
    retention_run(&c, thinned, gw);
}

static void on_saved(void *arg, const char *kernel, uint64_t version, const char *failed)
{
    (void)kernel, (void)version, (void)failed;
    enforce_limit(arg);
}

static void thin(void *arg)
{
    const struct gw *gw = arg;
    struct retention_conf c = state_retention(gw);
    disk_reserve_keep(gw->data);
    retention_run(&c, thinned, arg);
}

static int lives(void *arg, const char *kernel)
{
    struct gw *gw = arg;
    return kernels_find(gw, kernel) || private_shim_has_kernel(gw->data, kernel);
}

static int left_by(void *arg, const char *kernel, const char *node)
{
    struct kernel *k = kernels_find(arg, kernel);
    if (!k)
        return 0;
    if (!k->left_by)
        k->left_by = xcalloc(1, sizeof *k->left_by);
    return rules_left(k->left_by, !k->host->name && !k->claimed && cluster_knows(arg, node),
                      sys.mono_us());
}

static void spread(void *arg, const char *kernel, const struct chunk_id *body,
                   void (*done)(void *done_arg, const struct err *e), void *done_arg)
{
    cluster_spread(arg, kernel, body, done, done_arg);
}

static void fetch(void *arg, const struct chunk_id *body,
                  void (*done)(void *done_arg, const struct err *e), void *done_arg)
{
    cluster_fetch(arg, body, done, done_arg);
}

static struct store_fallback *open_reader(void *arg)
{
    const struct node *n = cluster_node(arg);
    return n ? node_open_reader(n) : NULL;
}

static const struct lineages_ops lineages_ops = {lives, cluster_copy_anew, left_by, fetch,
                                                 open_reader};

static enum statechan_life life(void *arg, const char *kernel)
{
    const struct kernel *k = kernels_find(arg, kernel);
    if (k && *json_get_str(k->model, "stop_cause", ""))
        return STATECHAN_STOPPING;
    return k && json_get_int(k->model, "pid", 0) ? STATECHAN_RUNNING : STATECHAN_GONE;
}

static char *describe_mirror(void *arg, const char *lineage)
{
    const struct gw *gw = arg;
    if (!gw->store)
        return NULL;
    autojson json_t *status = mirror_notebook_status(gw->store, lineage);
    return status ? json_text(status) : NULL;
}

static int open_store(struct gw *gw, struct err *e)
{
    struct store_options o = {.quota = (uint64_t)gw->conf->state_quota << 20};
    load_limit(gw);
    int rc = mirror_store_open(gw->data, gw->conf->mirror, &o, &gw->store, e);
    uv_update_time(gw->loop);         /* that may have taken seconds, which timers must not count */
    if (rc == 0 && *gw->conf->mirror) /* a new machine has just received the user's limit */
        load_limit(gw);
    meta_serve_computed(gw->meta, LAST_RUN_MIRROR_PREFIX, describe_mirror, gw);
    struct statechan_conf c = {.loop = gw->loop,
                               .data = gw->data,
                               .store = gw->store,
                               .lineages = gw->lineages,
                               .options = gw->conf,
                               .limit = &gw->state->limit,
                               .coalesce = !gw->conf->save_every_cell,
                               .always_resume = gw->conf->always_resume,
                               .autosave_interval_s = gw->conf->autosave_interval,
                               .saved = on_saved,
                               .spread = spread,
                               .fetch = fetch,
                               .needs_replica = meta_server(gw->meta) != NULL,
                               .life = life,
                               .arg = gw};
    /* One node's small disk must not prune the versions of a whole cluster. */
    if (*gw->conf->mirror || (!*gw->conf->nodes && !text_starts_with(gw->conf->meta, "etcd:")))
        c.space_budget = gw->conf->space_budget;
    return rc < 0 ? rc : statechan_new(&c, &gw->statechan, e);
}

static void retry(void *arg);

/* `waiting`: it has been said why there is no store. */
static void begin(struct gw *gw, int waiting)
{
    struct state *s = gw->state;
    struct err e = {0};
    int rc = open_store(gw, &e);
    s->retry = loop_timer_stop(s->retry);
    if (rc == ERR_BUSY)
        s->retry = loop_timer_start(gw->loop, RETRY_MS, 0, retry, gw);
    if (rc < 0 && !(waiting && rc == ERR_BUSY)) {
        if (rc == ERR_BUSY)
            log_warn("another process has the store; kernels are saved once it hands that over",
                     NULL);
        else
            log_error("the state of kernels is not kept", "reason", e.msg, NULL);
        store_problem_set(gw->data, e.msg);
    }
    if (rc < 0)
        return;
    if (waiting) {
        store_problem_set(gw->data, NULL);
        lineages_refresh(gw->lineages);
        if (cluster_node(gw))
            node_use_store(cluster_node(gw), gw->store);
        log_info("the state of kernels is kept from now on", NULL);
    }
    /* Short sessions reach neither the hourly run nor a step of the limit. */
    struct store_usage usage;
    store_usage(gw->store, &usage);
    s->over_limit = s->limit.bytes && usage.stored > s->limit.bytes;
    s->thin = loop_timer_start(gw->loop, THIN_MS, THIN_MS, thin, gw);
}

/* A command such as `reitos run --resume` writes to the store until it ends. */
static void retry(void *arg)
{
    begin(arg, 1);
}

static void on_notebook_written(struct gw *gw, const char *path)
{
    lineage_written(gw->lineages, path, false);
}

void state_begin(struct gw *gw)
{
    gw->state = xcalloc(1, sizeof *gw->state);
    gw->lineages = lineages_new(gw->meta);
    lineages_watch(gw->lineages, &lineages_ops, gw);
    gw->state->mirror = mirror_api_start(gw);
    store_problem_set(gw->data, NULL); /* that of an earlier daemon */
    if (gw->conf->state)               /* first, because it imports the mirror's records */
        begin(gw, 0);
    /* Each node of a cluster has its own replica of a file, so only the path identifies it. */
    if (!*gw->conf->nodes && !text_starts_with(gw->conf->meta, "etcd:"))
        lineages_track_files(gw->lineages, gw->loop, gw->data, gw->root.path);
    gw->notebook_written = on_notebook_written;
}

void state_stop(struct gw *gw)
{
    if (!gw->state)
        return;
    gw->state->thin = loop_timer_stop(gw->state->thin);
    gw->state->retry = loop_timer_stop(gw->state->retry);
    mirror_api_stop(STEAL(gw->state->mirror));
    statechan_free(gw->statechan);
    gw->statechan = NULL;
    store_problem_set(gw->data, NULL);
    while (gw->following || last_run_is_writing(gw->lineages, NULL))
        uv_run(gw->loop, UV_RUN_ONCE);
    while (!retention_idle() || !forget_idle() || !histories_idle() || gw->state->flushing)
        uv_run(gw->loop, UV_RUN_ONCE);
}

void state_free(struct gw *gw)
{
    lineages_free(gw->lineages);
    store_close(gw->store);
    free(gw->state);
}
