#include "cli/commands/history/store_histories.h"

#include <stdio.h>
#include <string.h>

#include "base/alloc.h"
#include "base/files/disk_reserve.h"
#include "base/io/loop.h"
#include "cli/commands/history/versions.h"
#include "cli/core/api.h"
#include "cli/core/cluster_api.h"
#include "history/histories.h"
#include "mirror/mirror.h"

#define ID_SHOWN 8
#define MIB (1024.0 * 1024.0)

struct reply {
    json_t *answer;
    struct err why;
};

static void on_reply(void *arg, const struct err *e, const json_t *answer)
{
    struct reply *r = arg;
    if (e)
        r->why = *e;
    else
        r->answer = json_deep_copy(answer);
}

/* Deletes `lineage`, or lists all histories if that is NULL. */
static int run_here(const struct cli *c, struct store *store, const char *lineage, json_t **ret,
                    struct err *e)
{
    autofree char *url = xasprintf("sqlite:%s/meta.db", c->conf.data);
    struct meta *meta = NULL;
    struct reply r = {0};
    uv_loop_t loop;
    uv_loop_init(&loop);
    int rc = meta_open(&loop, url, &meta, e);
    if (rc >= 0) {
        struct retention_conf conf = {
            .loop = &loop, .store = store, .lineages = lineages_new(meta), .data = c->conf.data};
        lineages_track_files(conf.lineages, &loop, c->conf.data, NULL);
        lineages_watch_folders(conf.lineages, c->conf.data);
        if (lineage)
            histories_delete(&conf, lineage, on_reply, &r);
        else
            histories_list(&conf, on_reply, &r);
        uv_run(&loop, UV_RUN_DEFAULT);
        meta_close(meta);
        lineages_free(conf.lineages);
    }
    loop_fini(&loop);
    *ret = r.answer;
    return r.why.code ? err_set(e, r.why.code, "%s", r.why.msg) : rc;
}

int store_histories_list(const struct cli *c, struct store *store, json_t **ret, struct err *e)
{
    autofree char *node = cluster_local_node(c), *database = xasprintf("%s/meta.db", c->conf.data);
    if (node) {
        autojson json_t *answer = NULL;
        int rc = api_call(c, "GET", "reitos/api/store/histories", NULL, &answer, e);
        *ret = json_incref(json_object_get(answer, "histories"));
        return rc;
    }
    if (access(database, F_OK) < 0) {
        *ret = json_array();
        return 0;
    }
    disk_reserve_use(c->conf.data); /* SQLite needs space even to read */
    return run_here(c, store, NULL, ret, e);
}

static json_t *table_row(const json_t *history)
{
    const char *status = json_get_str(history, "status", "");
    const char *path = json_get_str(history, "path", NULL);
    const json_t *bytes = json_object_get(history, "bytes");
    json_t *row = json_copy((json_t *)history);
    json_object_set_new(row, "id",
                        json_sprintf("%.*s", ID_SHOWN, json_get_str(history, "lineage", "")));
    json_object_set_new(row, "size",
                        json_is_integer(bytes)
                            ? json_sprintf("%.1f", json_number_value(bytes) / MIB)
                            : json_string("DAMAGED"));
    json_object_set_new(row, "last_saved",
                        json_sprintf("%.16s", json_get_str(history, "last_saved", "")));
    if (!path)
        json_set_str(row, "path", "(no notebook)");
    else if (strcmp(status, "present") != 0)
        json_object_set_new(row, "path", json_sprintf("%s (%s)", path, status));
    return row;
}

void store_histories_print(const struct cli *c, const json_t *histories)
{
    static const struct cli_column columns[] = {
        {"id", "ID", 0},     {"size", "SIZE(MIB)", 1},        {"versions", "VERSIONS", 1},
        {"tags", "TAGS", 1}, {"last_saved", "SAVED(UTC)", 0}, {"path", "NOTEBOOK", 0}};
    if (!json_array_size(histories))
        return;
    autojson json_t *rows = json_array();
    json_foreach_item(history, histories)
        json_array_append_new(rows, table_row(history));
    printf("\n");
    cli_print_rows(c, rows, columns, COUNTOF(columns));
}

static int delete_lineage(const struct cli *c, const char *lineage, json_t **ret, struct err *e)
{
    autojson json_t *daemon = NULL;
    if (api_daemon(c, &daemon, NULL) >= 0) {
        autofree char *route = xasprintf("reitos/api/store/histories/%s", lineage);
        autojson json_t *body = json_object(); /* selects the long timeout */
        return api_call(c, "DELETE", route, body, ret, e);
    }
    struct store *store = NULL;
    int rc = mirror_store_open(c->conf.data, c->conf.mirror, &(struct store_options){0}, &store, e);
    if (rc >= 0)
        rc = run_here(c, store, lineage, ret, e);
    store_close(store);
    return rc;
}

int store_histories_delete(const struct cli *c, struct err *e)
{
    autojson json_t *log = NULL, *answer = NULL;
    if (c->noperands != 2 || !*c->operands[1])
        return err_set(e, ERR_INVALID, "delete needs a notebook or an ID; see reitos store du");
    disk_reserve_use(c->conf.data);
    int rc = versions_ask(c, c->operands[1], json_pack("{s:s,s:i}", "what", "log", "limit", 1),
                          VERSIONS_EXACT_NAME, &log, e);
    if (rc >= 0)
        rc = delete_lineage(c, json_get_str(log, "lineage", ""), &answer, e);
    if (rc < 0)
        return rc;
    if (c->json) {
        cli_print_json(answer);
        return 0;
    }
    long long versions = json_get_int(answer, "versions", 0);
    printf("Deleted %lld version%s and freed %.1f MiB.\n", versions, versions == 1 ? "" : "s",
           (double)json_get_int(answer, "freed", 0) / MIB);
    if (json_get_str(answer, "remains", NULL))
        printf("Some space was not freed: %s\n", json_get_str(answer, "remains", ""));
    return 0;
}

int store_histories_attach(const struct cli *c, struct err *e)
{
    autojson json_t *answer = NULL;
    if (c->noperands != 3 || !*c->operands[1])
        return err_set(e, ERR_INVALID, "attach needs an ID and a notebook; see reitos store du");
    int rc = versions_attach(c, c->operands[1], c->operands[2], &answer, e);
    if (rc < 0)
        return rc;
    if (c->json)
        cli_print_json(answer);
    else
        printf("Attached history %.*s to %s. If the notebook has a kernel, shut it down and reopen "
               "the notebook.\n",
               ID_SHOWN, json_get_str(answer, "lineage", ""), c->operands[2]);
    return 0;
}
