/* Reads the table of runs from the data folder, beside whichever process holds its store.
 *
 * It merges the mirror's records, asks the shim for kernels and leases, reads the records, and only
 * then opens the store: a reader sees no chunk that was written after it has opened. A mirror or a
 * shim that fails leaves its part of the table empty, and is waited for only once.
 */
#include "base/alloc.h"
#include "base/files/disk_reserve.h"
#include "base/io/loop.h"
#include "base/messages.h"
#include "cli/commands/history/stored.h"
#include "cli/commands/runs/runs.h"
#include "cli/core/api.h"
#include "cli/core/ask.h"
#include "cli/core/cluster_api.h"
#include "mirror/mirror.h"
#include "runs/run_json.h"

#define SHIM_MS 5000
#define MIRROR_BUDGET_US 10000000

static void pull_mirror(struct runs_source *s)
{
    const struct conf *conf = &s->cli->conf;
    struct err e = {0};
    if (stored_pull(conf, &s->mirror, &e) < 0)
        s->mirror = json_pack("{s:o,s:o}", "folder", run_json_text(conf->mirror), "reason",
                              run_json_text(e.msg));
}

static void query_shim(struct runs_source *s)
{
    struct err e = {0};
    int rc = ask_shim(s->cli, json_pack("{s:s}", "op", "list"), SHIM_MS, &s->kernels, &e);
    if (rc >= 0)
        rc = ask_shim(s->cli, json_pack("{s:s}", "op", "devices"), SHIM_MS, &s->devices, &e);
    if (rc < 0 && rc != ERR_UNAVAILABLE && rc != ERR_NOT_FOUND) /* these two: no shim runs */
        runs_print_line(stderr, MSG_RUNS_KERNELS_UNKNOWN_TEXT, e.msg);
}

static void on_fetched(void *failure, const struct err *e)
{
    if (e)
        *(struct err *)failure = *e;
}

static int read_records(struct runs_source *s, struct err *e)
{
    const char *data = s->cli->conf.data;
    autofree char *path = xasprintf("%s/meta.db", data), *url = xasprintf("sqlite:%s", path);
    autofree char *peers = xasprintf("%s/nodes", data);
    struct err failure = {0};
    if (access(path, F_OK) < 0 && access(peers, F_OK) == 0)
        return err_set(e, ERR_UNAVAILABLE, "%s belongs to a cluster node; start its daemon", data);
    if (access(path, F_OK) < 0)
        return 0;
    disk_reserve_use(data); /* SQLite needs space even to read */
    int rc = meta_open(&s->loop, url, &s->meta, e);
    if (rc < 0)
        return rc;
    run_catalog_fetch(&s->catalog, s->meta, on_fetched, &failure);
    uv_run(&s->loop, UV_RUN_DEFAULT);
    if (failure.code)
        return err_set(e, failure.code, "%s", failure.msg);
    run_catalog_update(&s->catalog);
    return 0;
}

static int open_store(struct runs_source *s, struct err *e)
{
    const struct conf *conf = &s->cli->conf;
    bool has_failed = json_get_str(s->mirror, "reason", NULL) != NULL;
    struct store_options options = {.read_only = 1};
    int rc = mirror_store_open(conf->data, has_failed ? "" : conf->mirror, &options, &s->store, e);
    if (rc >= 0 && !has_failed) {
        json_decref(s->mirror);
        s->mirror = mirror_status(s->store);
    }
    return rc == ERR_NOT_FOUND ? 0 : rc;
}

int runs_source_open(const struct cli *c, struct runs_source *ret, struct err *e)
{
    autofree char *node = cluster_local_node(c);
    *ret = (struct runs_source){.cli = c, .is_remote = node != NULL};
    uv_loop_init(&ret->loop);
    if (ret->is_remote)
        return 0;
    pull_mirror(ret);
    query_shim(ret);
    int rc = read_records(ret, e);
    if (rc >= 0 && ret->meta)
        rc = open_store(ret, e);
    if (rc < 0)
        return rc;
    struct run_sources sources = {.data = c->conf.data,
                                  .store = ret->store,
                                  .mirror = ret->mirror,
                                  .kernels = json_object_get(ret->kernels, "kernels"),
                                  .leases = json_object_get(ret->devices, "loans"),
                                  .mirror_budget_us = MIRROR_BUDGET_US};
    run_table_build(&ret->catalog, &sources, &ret->table);
    return 0;
}

void runs_source_close(struct runs_source *s)
{
    run_table_free(&s->table);
    run_catalog_free(&s->catalog);
    if (s->meta)
        meta_close(s->meta);
    store_close(s->store);
    json_decref(s->mirror);
    json_decref(s->kernels);
    json_decref(s->devices);
    loop_fini(&s->loop);
}

int runs_source_list(struct runs_source *s, bool with_sizes, json_t **ret, struct err *e)
{
    if (s->is_remote)
        return api_call(s->cli, "GET", RUNS_ROUTE, NULL, ret, e);
    *ret = run_table_list(&s->table, with_sizes ? INT64_MAX : 0);
    return 0;
}
