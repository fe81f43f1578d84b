/* Running the cells of a branch again, in a kernel that does not keep its state. They are given to
 * the kernel's execute queue all at once, so that what a user sends meanwhile comes after them, and
 * an error stops them and what waits for them. */
#include <stdlib.h>
#include <string.h>

#include "base/alloc.h"
#include "base/formats/text.h"
#include "gateway/kernels/cells.h"
#include "history/stateask.h"
#include "journal/cellrun.h"
#include "state/known_keys.h"

#define MAY_FAIL "_f" /* ends the id of a cell that failed at first, too */

struct replay {
    char token[SYS_UUID_MAX];
    json_t *progress; /* as the API gives it */
};

struct replay *replay_free(struct replay *r)
{
    if (r) {
        json_decref(r->progress);
        free(r);
    }
    return NULL;
}

int replay_omits(const char *error)
{
    return error && (text_starts_with(error, "KeyboardInterrupt") || !strcmp(error, "abort"));
}

static int is_running(const struct replay *r)
{
    return r && !strcmp(json_get_str(r->progress, "state", ""), "running");
}

/* ---- as the journal tells it ---- */

static void note(struct replay *r, const struct cellrun *run, int went, uint64_t n, uint64_t of)
{
    if (!is_running(r) || !text_starts_with(run->msg_id, r->token))
        return;
    if (went) {
        json_set_int(r->progress, "done", (json_int_t)n);
        if (n == of)
            json_set_str(r->progress, "state", "done");
        return;
    }
    json_set_str(r->progress, "state", "failed");
    json_set_str(r->progress, "error", run->error ? run->error : run->status);
    json_set_str(r->progress, "source", run->source);
}

/* The next number of an id, 0 when there is none. */
static uint64_t number(const char **at)
{
    char *end;
    if (**at != '_' || (*at)[1] < '0' || (*at)[1] > '9')
        return 0;
    uint64_t n = strtoull(*at + 1, &end, 10);
    *at = end;
    return n;
}

uint64_t replay_ran(struct replay *r, const struct cellrun *run)
{
    const char *at = run->msg_id + strcspn(run->msg_id, "_");
    uint64_t version = number(&at), n = number(&at), of = number(&at);
    int may_fail = !strcmp(at, MAY_FAIL);
    int went = !strcmp(run->status, "ok") || (may_fail && !strcmp(run->status, "error"));
    if (!n || !of)
        return 0; /* of another's making */
    note(r, run, went, n, of);
    return went && n == of ? version : 0;
}

/* ---- the request ---- */

struct call {
    struct gw *gw;
    struct http_req *r;
    char *kid;
    json_t *question;
    struct head *head;
};

static void call_end(struct call *c, const struct err *e)
{
    if (e)
        http_reply_err(c->r, e);
    head_release(c->head);
    json_decref(c->question);
    free(c->kid);
    free(c);
}

/* The cells to run, oldest first. */
static int plan(const struct kernel *k, const json_t *answer, json_t *cells, struct err *e)
{
    const json_t *versions = json_object_get(answer, "versions");
    const char *name = json_get_str(k->model, "name", "");
    if (json_object_get(answer, "other_lineage"))
        return err_set(e, ERR_INVALID, "only the notebook's own cells can be replayed");
    if (*json_get_str(answer, "unread", ""))
        return err_set(e, ERR_IO, "cannot read all cells: %s", json_get_str(answer, "unread", ""));
    json_foreach_item(v, versions) {
        if (strcmp(json_get_str(v, "restore", ""), "replay") != 0)
            break;
        const char *of = json_get_str(v, "kernel", "");
        if (strcmp(of, name) != 0)
            return err_set(e, ERR_INVALID,
                           "version %lld was saved by kernel type %s, but this kernel is %s",
                           (long long)json_get_int(v, "version", 0), of, name);
        const json_t *cell = json_object_get(v, "cell");
        const char *marker = strstr(json_get_str(cell, "source", ""), KEY_MARKER);
        if (marker)
            return err_set(e, ERR_NOT_FOUND,
                           "a cell needs the key %.20s, which is not on this machine", marker);
        if (!replay_omits(json_get_str(cell, "error", NULL)))
            json_array_insert(cells, 0, v);
    }
    if (!json_array_size(cells))
        return err_set(e, ERR_NOT_FOUND, "there are no cells to replay");
    return 0;
}

static struct jmsg *request(const char *id, const json_t *cell, int may_fail)
{
    char now[SYS_TIME_MAX];
    sys_time_iso(sys.wall_us(), now);
    autojson json_t *header = json_pack("{s:s,s:s,s:s,s:s,s:s,s:s}", "msg_id", id, "msg_type",
                                        "execute_request", "session", CELLRUN_REPLAY_SESSION,
                                        "username", "reitos", "date", now, "version", "5.3");
    autojson json_t *content = json_pack(
        "{s:s,s:b,s:b,s:{},s:b,s:b}", "code", json_get_str(cell, "source", ""), "silent", 0,
        "store_history", 0, "user_expressions", "allow_stdin", 0, "stop_on_error", !may_fail);
    return jmsg_from_json(JCHAN_SHELL, header, NULL, NULL, content);
}

static void start(struct kernel *k, const json_t *cells)
{
    size_t i, n = json_array_size(cells);
    json_t *v;
    double seconds = 0;
    long long version = json_get_int(json_array_get(cells, n - 1), "version", 0);
    replay_free(k->replay);
    k->replay = xcalloc(1, sizeof *k->replay);
    sys_uuid(k->replay->token);
    json_array_foreach(cells, i, v)
    {
        const json_t *cell = json_object_get(v, "cell");
        int may_fail = strcmp(json_get_str(cell, "status", ""), "ok") != 0;
        autofree char *id = xasprintf("%s_%lld_%zu_%zu%s", k->replay->token, version, i + 1, n,
                                      may_fail ? MAY_FAIL : "");
        autojmsg struct jmsg *m = request(id, cell, may_fail);
        seconds += json_number_value(json_object_get(v, "seconds"));
        shimc_send(k->gw->shim, k->id, m);
    }
    k->replay->progress =
        json_pack("{s:s,s:I,s:I,s:i,s:f}", "state", "running", "version", (json_int_t)version,
                  "cells", (json_int_t)n, "done", 0, "seconds", seconds);
}

static void on_history(void *arg, const struct err *e, json_t *answer,
                       const struct stateask_image *image)
{
    struct call *c = arg;
    struct err why = {0};
    struct kernel *k = kernels_find(c->gw, c->kid);
    autojson json_t *cells = json_array();
    (void)image;
    if (e)
        why = *e;
    else if (!k || !c->gw->shim)
        err_set(&why, ERR_NOT_FOUND, "Kernel does not exist: %.64s", c->kid);
    else if (is_running(k->replay))
        err_set(&why, ERR_CONFLICT, "a replay is already running in this kernel");
    else if (plan(k, answer, cells, &why) == 0) {
        start(k, cells);
        cells_grown(k);
        http_reply_json(c->r, 202, json_deep_copy(k->replay->progress));
    }
    call_end(c, why.code ? &why : NULL);
}

static void on_head(void *arg, const struct err *e, struct head *h)
{
    struct call *c = arg;
    struct stateask_conf conf = {c->gw->loop, c->gw->store, c->gw->lineages, c->gw->data};
    c->head = h;
    if (e)
        call_end(c, e);
    else
        stateask(&conf, head_lineage(h), head_version(h), head_branch(h), c->question, on_history,
                 c);
}

static void post_replay(struct gw *gw, struct http_req *r, const char *const *p)
{
    struct err e = {0};
    autojson json_t *body = NULL;
    const struct kernel *k = kernels_find(gw, p[0]);
    if (!k)
        err_set(&e, ERR_NOT_FOUND, "Kernel does not exist: %.64s", p[0]);
    else if (!gw->store)
        err_set(&e, ERR_UNAVAILABLE, "version history is unavailable: see the daemon's log");
    else if (json_is_true(json_object_get(k->model, "keeps_state")))
        err_set(&e, ERR_CONFLICT, "this kernel saves its state, so there is nothing to replay");
    else if (http_body_json(r, &body, &e) >= 0) {
        struct call *c = xcalloc(1, sizeof *c);
        json_t *version = json_object_get(body, "version");
        json_t *q = json_pack("{s:s,s:i}", "what", "history", "limit", INT32_MAX);
        if (version)
            json_object_set(q, "version", version);
        *c = (struct call){.gw = gw, .r = r, .kid = xstrdup(k->id), .question = q};
        head_open(gw->lineages, c->kid, on_head, c);
        return;
    }
    http_reply_err(r, &e);
}

static void get_replay(struct gw *gw, struct http_req *r, const char *const *p)
{
    struct err e = {0};
    const struct kernel *k = kernels_find(gw, p[0]);
    if (k && k->replay) {
        http_reply_json(r, 200, json_deep_copy(k->replay->progress));
        return;
    }
    err_set(&e, ERR_NOT_FOUND,
            k ? "no replay has been started for this kernel" : "Kernel does not exist: %.64s",
            p[0]);
    http_reply_err(r, &e);
}

const struct route replay_routes[] = {
    {METHOD(GET), "reitos/api/kernels/{}/replay", get_replay, NULL, ROUTE_NO_ACTIVITY},
    {METHOD(POST), "reitos/api/kernels/{}/replay", post_replay, NULL, 0},
    {0},
};
