/* Serves the table of runs (runs/run_table.h).
 *
 * Requests take turns, because they share one catalog that remembers what has been read. A turn
 * asks the shim for its leases, fetches the records, and does the rest in the thread pool. One turn
 * answers all listings that were waiting when it started. A shim that does not answer only leaves
 * the leases out. A slow disk holds up one thread, and requests beyond the queue's bound get 503.
 */
#include "daemon/runs_api.h"

#include <assert.h>
#include <string.h>

#include "base/alloc.h"
#include "base/config/installed.h"
#include "base/files/disk_reserve.h"
#include "base/io/loop.h"
#include "daemon/state.h"
#include "gateway/kernels/kernels.h"
#include "mirror/mirror.h"
#include "runs/run_deletion.h"
#include "runs/run_json.h"
#include "runs/run_pause.h"
#include "runs/run_table.h"

#define QUEUE_MAX 64
#define SHIM_MS 2000
#define MEASURING_US 1000000 /* of one listing; later ones measure the remaining runs */
#define MIRROR_US 2000000    /* likewise */
#define PAUSE_US 3000000

enum verb { VERB_LIST, VERB_SHOW, VERB_PAUSE, VERB_DELETE };

struct request {
    struct http_req *http;
    enum verb verb;
    char *id;
    bool is_forced;
};

/* The thread pool has it, and the catalog, from on_fetched() until on_answered(). */
struct turn {
    struct request request; /* borrowed from the queue */
    size_t count;           /* of the requests that it answers */
    struct store *store;
    json_t *kernels, *leases, *answer;
    char *body; /* the answer as text */
    struct run_deletion *deletion;
    struct err e;
};

struct runs_api {
    struct gw *gw;
    struct run_catalog catalog;
    struct request queue[QUEUE_MAX];
    size_t waiting; /* including those of the turn */
    struct turn turn;
    bool is_stopping;
};

/* ---- in the thread pool; it reads only those fields of gw that never change ---- */

static void add_notebook(const struct gw *gw, json_t *row)
{
    bool is_notebook = !strcmp(json_get_str(row, "kind", ""), "notebook");
    bool has_file = is_notebook && !json_get_bool(row, "detached", 0);
    const char *path = has_file ? json_get_str(row, "path", NULL) : NULL;
    json_object_set_new(row, "notebook", state_served_path(gw, path));
}

static json_t *list_runs(const struct gw *gw, struct run_table *table)
{
    json_t *list = run_table_list(table, MEASURING_US), *rows = json_object_get(list, "runs");
    struct store_usage usage = {0};
    json_foreach_item(row, rows)
        add_notebook(gw, row);
    if (table->sources.store)
        store_usage(table->sources.store, &usage);
    json_set_int(list, "stored", (json_int_t)usage.bytes);
    return list;
}

static json_t *show_run(const struct gw *gw, struct run_table *table, const struct run *run)
{
    json_t *details = run_table_describe(table, run);
    autofree char *program = installed_program("reitos");
    add_notebook(gw, details);
    json_object_set_new(
        details, "cli",
        json_pack("[o,s,o]", run_json_text(program), "--data", run_json_text(gw->data)));
    return details;
}

static int pause_run(const struct gw *gw, const struct run *run, struct turn *turn)
{
    struct run_pause request;
    int stage = run_pause_request(gw->data, run, &request, &turn->e);
    if (stage >= 0)
        stage = run_pause_await(&request, PAUSE_US, &turn->e);
    if (stage >= 0)
        turn->answer = json_pack("{s:s,s:b}", "id", run->lead->id, "paused", stage == PAUSE_DONE);
    return stage;
}

static int act(const struct gw *gw, struct run_table *table, struct turn *turn)
{
    const struct request *request = &turn->request;
    const struct run *run;
    if (request->verb == VERB_LIST) {
        turn->answer = list_runs(gw, table);
        return 0;
    }
    int rc = run_table_find(table, request->id, &run, &turn->e);
    if (rc < 0)
        return rc;
    if (request->verb == VERB_PAUSE)
        return pause_run(gw, run, turn);
    if (request->verb == VERB_DELETE)
        return run_deletion_plan(run, request->is_forced, &turn->deletion, &turn->e);
    turn->answer = show_run(gw, table, run);
    return 0;
}

static void find_answer(void *arg)
{
    struct runs_api *api = arg;
    struct turn *turn = &api->turn;
    autojson json_t *mirror = mirror_status(turn->store);
    struct run_sources sources = {.data = api->gw->data,
                                  .store = turn->store,
                                  .mirror = mirror,
                                  .kernels = turn->kernels,
                                  .leases = turn->leases,
                                  .mirror_budget_us = MIRROR_US};
    struct run_table table;
    run_catalog_update(&api->catalog);
    run_table_build(&api->catalog, &sources, &table);
    if (act(api->gw, &table, turn) >= 0 && turn->answer)
        turn->body = json_text(turn->answer);
    json_decref(STEAL(turn->answer));
    run_table_free(&table);
}

/* ---- on the loop ---- */

static void start_turn(struct runs_api *api);

static void end_turn(struct runs_api *api)
{
    struct turn *turn = &api->turn;
    int status = turn->request.verb == VERB_PAUSE ? 202 : 200;
    assert(turn->count > 0 && (turn->body || turn->e.code));
    for (size_t i = 0; i < turn->count; i++) {
        if (turn->body)
            http_reply(api->queue[i].http, status, "application/json", turn->body,
                       strlen(turn->body));
        else
            http_reply_err(api->queue[i].http, &turn->e);
        free(api->queue[i].id);
    }
    api->waiting -= turn->count;
    memmove(api->queue, api->queue + turn->count, api->waiting * sizeof *api->queue);
    json_decref(turn->kernels);
    json_decref(turn->leases);
    free(turn->body);
    *turn = (struct turn){0};
    start_turn(api);
}

static void on_deleted(void *arg, const struct err *e, const json_t *answer)
{
    struct runs_api *api = arg;
    if (e)
        api->turn.e = *e;
    else
        api->turn.body = json_text(answer);
    end_turn(api);
}

static void on_answered(void *arg)
{
    struct runs_api *api = arg;
    if (!api->turn.deletion) {
        end_turn(api);
        return;
    }
    struct retention_conf conf = state_retention(api->gw);
    disk_reserve_use(api->gw->data); /* deleting records is a write, too */
    api->catalog.next_full_read_us = 0;
    run_deletion_apply(STEAL(api->turn.deletion), &conf, on_deleted, api);
}

static void on_fetched(void *arg, const struct err *e)
{
    struct runs_api *api = arg;
    struct turn *turn = &api->turn;
    if (e) {
        turn->e = *e;
        end_turn(api);
        return;
    }
    turn->store = api->gw->store;
    turn->kernels = json_array();
    list_foreach_entry(const struct kernel, k, kernels_list(api->gw), link)
        json_array_append_new(turn->kernels, json_deep_copy(k->model));
    loop_work(api->gw->loop, find_answer, on_answered, api);
}

static void on_devices(void *arg, const struct err *e, json_t *devices)
{
    struct runs_api *api = arg;
    if (!e)
        api->turn.leases = json_deep_copy(json_object_get(devices, "loans"));
    run_catalog_fetch(&api->catalog, api->gw->meta, on_fetched, api);
}

static void start_turn(struct runs_api *api)
{
    struct turn *turn = &api->turn;
    if (turn->count || !api->waiting || api->is_stopping)
        return;
    turn->request = api->queue[0];
    while (turn->count < api->waiting && api->queue[turn->count].verb == VERB_LIST)
        turn->count++;
    if (!turn->count)
        turn->count = 1;
    if (turn->request.verb == VERB_SHOW || turn->request.verb == VERB_DELETE)
        run_catalog_expire(&api->catalog, turn->request.id); /* savepoints may have been pruned */
    if (api->gw->shim)
        shimc_call(api->gw->shim, json_pack("{s:s}", "op", "devices"), SHIM_MS, on_devices, api);
    else
        on_devices(api, NULL, NULL);
}

static void enqueue(struct gw *gw, struct http_req *r, enum verb verb, const char *id)
{
    if (!gw->runs) {
        gw->runs = xcalloc(1, sizeof *gw->runs);
        gw->runs->gw = gw;
    }
    struct runs_api *api = gw->runs;
    const char *force = http_query(r, "force");
    if (api->waiting == QUEUE_MAX) {
        http_reply_status(r, 503, "too many requests are waiting for the list of runs");
        return;
    }
    api->queue[api->waiting++] =
        (struct request){r, verb, xstrdup(id), force && !strcmp(force, "1")};
    start_turn(api);
}

static void get_runs(struct gw *gw, struct http_req *r, const char *const *p)
{
    (void)p;
    enqueue(gw, r, VERB_LIST, NULL);
}

static void get_run(struct gw *gw, struct http_req *r, const char *const *p)
{
    enqueue(gw, r, VERB_SHOW, p[0]);
}

static void post_pause(struct gw *gw, struct http_req *r, const char *const *p)
{
    enqueue(gw, r, VERB_PAUSE, p[0]);
}

static void delete_run(struct gw *gw, struct http_req *r, const char *const *p)
{
    enqueue(gw, r, VERB_DELETE, p[0]);
}

void runs_api_stop(struct gw *gw)
{
    struct runs_api *api = gw->runs;
    if (!api)
        return;
    api->is_stopping = true;
    while (api->turn.count)
        uv_run(gw->loop, UV_RUN_ONCE);
    for (size_t i = 0; i < api->waiting; i++) {
        http_reply_status(api->queue[i].http, 503, "the server is stopping");
        free(api->queue[i].id);
    }
    run_catalog_free(&api->catalog);
    free(STEAL(gw->runs));
}

const struct route runs_routes[] = {
    {METHOD(GET), "reitos/api/runs", get_runs, NULL, ROUTE_NO_ACTIVITY},
    {METHOD(GET), "reitos/api/runs/{}", get_run, NULL, ROUTE_NO_ACTIVITY},
    {METHOD(DELETE), "reitos/api/runs/{}", delete_run, NULL, 0},
    {METHOD(POST), "reitos/api/runs/{}/pause", post_pause, NULL, 0},
    {0},
};
