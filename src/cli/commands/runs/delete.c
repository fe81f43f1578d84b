/* reitos runs delete. It takes the store if that is free, and otherwise asks the daemon. Beside
 * another run's store process, it changes only the records and files (runs/run_deletion.h). */
#include <string.h>

#include "base/alloc.h"
#include "base/messages.h"
#include "cli/commands/runs/runs.h"
#include "cli/core/api.h"
#include "mirror/mirror.h"
#include "runs/run_deletion.h"

#define STORING_WAIT_US 30000000
#define POLL_MS 50

struct outcome {
    json_t *answer;
    struct err why;
};

static void on_deleted(void *arg, const struct err *e, const json_t *answer)
{
    struct outcome *outcome = arg;
    if (e)
        outcome->why = *e;
    else
        outcome->answer = json_deep_copy(answer);
}

/* `store` is NULL if another process holds it. */
static int delete_here(struct runs_source *s, const char *id, struct store *store, json_t **ret,
                       struct err *e)
{
    const struct conf *conf = &s->cli->conf;
    struct retention_conf retention = {.loop = &s->loop, .store = store, .data = conf->data};
    struct outcome outcome = {0};
    struct run_deletion *plan;
    const struct run *run;
    int rc = history_limit_load(conf->data, conf->history_limit, &retention.limit, e);
    if (rc < 0 || (rc = run_table_find(&s->table, id, &run, e)) < 0)
        return rc;
    rc = run_deletion_plan(run, cli_given(s->cli, "force"), &plan, e);
    if (rc < 0)
        return rc;
    retention.lineages = lineages_new(s->meta);
    lineages_track_files(retention.lineages, &s->loop, conf->data, NULL);
    lineages_watch_folders(retention.lineages, conf->data);
    run_deletion_apply(plan, &retention, on_deleted, &outcome);
    uv_run(&s->loop, UV_RUN_DEFAULT);
    meta_close(STEAL(s->meta));
    lineages_free(retention.lineages);
    if (outcome.why.code)
        return err_set(e, outcome.why.code, "%s", outcome.why.msg);
    *ret = outcome.answer;
    return 0;
}

static int delete_through_daemon(const struct cli *c, const char *id, json_t **ret, struct err *e)
{
    autofree char *route = xasprintf(RUNS_ROUTE "/%s?force=%d", id, cli_given(c, "force"));
    autojson json_t *body = json_object(); /* selects the long timeout */
    return api_call(c, "DELETE", route, body, ret, e);
}

static int delete_run(const struct cli *c, const char *id, json_t **ret, struct err *e)
{
    autoruns struct runs_source source;
    struct store *store = NULL;
    int rc = runs_source_open(c, &source, e);
    if (rc < 0)
        return rc;
    if (source.is_remote)
        return delete_through_daemon(c, id, ret, e);
    rc = mirror_store_open(c->conf.data, c->conf.mirror, &(struct store_options){0}, &store, e);
    if (rc == ERR_BUSY) {
        rc = delete_through_daemon(c, id, ret, e);
        return rc == ERR_UNAVAILABLE ? delete_here(&source, id, NULL, ret, e) : rc;
    }
    if (rc >= 0)
        rc = delete_here(&source, id, store, ret, e);
    store_close(store); /* updates the mirror */
    return rc;
}

/* Finds the run, and lets the store process of one that has just ended write its last records. */
static int find_and_await(const struct cli *c, json_t **ret_row, struct err *e)
{
    autoruns struct runs_source source;
    const struct run *run;
    int rc = runs_source_open(c, &source, e);
    if (rc >= 0)
        rc = runs_choose(&source, c->operands[1], true, ret_row, e);
    if (rc < 0 || source.is_remote)
        return rc;
    rc = run_table_find(&source.table, json_get_str(*ret_row, "id", ""), &run, e);
    int64_t deadline_us = sys.mono_us() + STORING_WAIT_US;
    while (rc >= 0 && run_deletion_must_wait(run) && sys.mono_us() < deadline_us)
        uv_sleep(POLL_MS);
    return rc;
}

static void report(const struct cli *c, const json_t *row, const json_t *answer)
{
    const char *name = json_get_str(row, "name", "");
    const json_t *files = json_object_get(answer, "files");
    long long savepoints = json_get_int(answer, "savepoints", 0);
    if (!strcmp(json_get_str(row, "kind", ""), "script"))
        runs_print_line(stdout, MSG_RUNS_DELETED_SCRIPT_TEXT, name, savepoints);
    else
        runs_print_line(stdout, MSG_RUNS_DELETED_SAVEPOINTS_TEXT, name, savepoints,
                        (long long)json_get_int(answer, "kept_versions", 0),
                        json_get_str(row, "id", ""));
    json_foreach_item(file, files)
        runs_print_line(stdout, "Removed %s", json_string_value(file));
    if (*c->conf.mirror)
        runs_print_line(stdout, MSG_RUNS_DELETED_IN_MIRROR_TEXT, c->conf.mirror);
    if (json_is_null(json_object_get(answer, "freed")))
        runs_print_line(stdout, MSG_RUNS_SPACE_FREED_LATER_TEXT);
}

int runs_delete(struct cli *c, struct err *e)
{
    autojson json_t *row = NULL, *answer = NULL;
    int rc = find_and_await(c, &row, e);
    if (rc < 0 || (rc = delete_run(c, json_get_str(row, "id", ""), &answer, e)) < 0)
        return rc;
    if (c->json)
        runs_print_json(answer);
    else
        report(c, row, answer);
    return 0;
}
