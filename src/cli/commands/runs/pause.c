/* reitos runs pause: sends the request, and waits until the run has stopped. */
#include "base/alloc.h"
#include "base/messages.h"
#include "cli/commands/runs/runs.h"
#include "cli/core/api.h"
#include "runs/run_pause.h"

#define SILENT_US 10000000
#define WAIT_US 900000000

/* Returns the stage that the request has reached, or an error. */
static int pause_here(struct runs_source *s, const json_t *row, struct err *e)
{
    const struct run *run;
    struct run_pause request;
    int rc = run_table_find(&s->table, json_get_str(row, "id", ""), &run, e);
    if (rc < 0 || (rc = run_pause_request(s->cli->conf.data, run, &request, e)) < 0)
        return rc;
    rc = run_pause_await(&request, SILENT_US, e);
    if (rc < 0 || rc == PAUSE_DONE)
        return rc;
    runs_print_line(stderr, MSG_RUNS_PAUSE_PENDING_TEXT, json_get_str(row, "name", ""));
    if (*request.delay)
        runs_print_line(stderr, "%s", request.delay);
    return run_pause_await(&request, WAIT_US, e);
}

static int pause_through_daemon(const struct cli *c, const json_t *row, struct err *e)
{
    autofree char *route = xasprintf(RUNS_ROUTE "/%s/pause", json_get_str(row, "id", ""));
    autojson json_t *body = json_object(), *answer = NULL;
    int rc = api_call(c, "POST", route, body, &answer, e);
    if (rc < 0)
        return rc;
    return json_get_bool(answer, "paused", 0) ? PAUSE_DONE : PAUSE_PENDING;
}

int runs_pause(struct cli *c, struct err *e)
{
    autoruns struct runs_source source;
    autojson json_t *row = NULL;
    int rc = runs_source_open(c, &source, e);
    if (rc < 0 || (rc = runs_choose(&source, c->operands[1], false, &row, e)) < 0)
        return rc;
    int stage = source.is_remote ? pause_through_daemon(c, row, e) : pause_here(&source, row, e);
    const char *name = json_get_str(row, "name", ""), *id = json_get_str(row, "id", "");
    if (stage < 0)
        return stage;
    if (stage != PAUSE_DONE)
        return err_set(e, ERR_TIMEOUT, MSG_RUNS_PAUSE_PENDING_TEXT, name);
    autojson json_t *answer = json_pack("{s:s,s:b}", "id", id, "paused", 1);
    const char *launcher = json_get_str(row, "launcher", NULL);
    if (c->json)
        runs_print_json(answer);
    else if (launcher)
        runs_print_line(stdout, MSG_RUNS_PAUSED_TASKS_TEXT, name, launcher);
    else if (json_get_str(row, "run_file", NULL) || json_get_bool(row, "batch", 0))
        runs_print_line(stdout, MSG_RUNS_PAUSED_TEXT, name, id);
    else
        runs_print_line(stdout, MSG_RUNS_PAUSED_CELL_TEXT, name);
    return 0;
}
