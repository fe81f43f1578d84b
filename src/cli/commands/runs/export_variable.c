/* reitos runs export: becomes the run's Python, which loads a variable and writes it to a file. */
#include <string.h>

#include "base/alloc.h"
#include "base/config/installed.h"
#include "base/messages.h"
#include "cli/commands/runs/runs.h"
#include "cli/core/python_module.h"

int runs_export(struct cli *c, struct err *e)
{
    if (c->noperands == 3)
        return err_set(e, ERR_INVALID, "usage: reitos runs export RUN [VARIABLE FILE]");
    autojson json_t *run = NULL;
    int rc = runs_find(c, c->operands[1], &run, e);
    if (rc < 0)
        return rc;
    autofree char *version = xstrdup(cli_value(c, "from"));
    const char *state = version ? "chosen" : json_get_str(run, "state", "");
    if (!version && !strcmp(json_get_str(run, "kind", ""), "script")) {
        long long last = json_get_int(run, "version", 0);
        runs_print_files_hint(run);
        if (!last)
            return err_set(e, ERR_NOT_FOUND, MSG_RUNS_NO_SAVEPOINT_TEXT, c->operands[1]);
        version = xasprintf("%lld", last);
    }
    autofree char *histories = json_dumps(json_object_get(run, "histories"), 0);
    bool has_variable = c->noperands == 4;
    autofree char *data = xasprintf("--data=%s", c->conf.data);
    autofree char *mirror = xasprintf("--mirror=%s", *c->conf.mirror ? c->conf.mirror : "none");
    const char *path = json_get_str(run, "script", json_get_str(run, "path", ""));
    const char *args[] = {json_get_str(run, "lineage", ""),
                          histories,
                          version ? version : "",
                          state,
                          path,
                          has_variable ? c->operands[2] : "",
                          has_variable ? c->operands[3] : "",
                          data,
                          mirror,
                          NULL};
    const char *own = json_get_str(json_object_get(run, "invocation"), "python", "");
    struct paths paths;
    paths_find(&paths, &c->conf);
    struct python_module module = {.python = access(own, X_OK) == 0 ? own : paths.python,
                                   .name = "reitos.exporting.command",
                                   .args = args};
    rc = python_module_exec(&module, e);
    paths_free(&paths);
    return rc;
}
