#include "cli/commands/history/listed_history.h"

#include <assert.h>
#include <string.h>
#include <unistd.h>

#include "base/alloc.h"
#include "base/formats/text.h"
#include "cli/commands/history/versions.h"
#include "cli/commands/runs/runs.h"
#include "cli/core/served.h"
#include "cli/core/terminal_text.h"

static bool is_notebook(const json_t *run)
{
    return !strcmp(json_get_str(run, "kind", ""), "notebook");
}

/* A notebook that exists has its own history, and does not inherit that of a namesake. */
static bool is_namesake(const char *name, const json_t *run)
{
    if (!versions_is_notebook(name) || access(name, F_OK) < 0)
        return false;
    return !strcmp(basename(name), basename(json_get_str(run, "path", "")));
}

static bool is_notebook_at(const struct cli *c, const char *name, const json_t *run)
{
    struct served place;
    served_find(c, name, &place);
    bool has_path = !strcmp(json_get_str(run, "path", ""), place.file);
    served_free(&place);
    return has_path && is_notebook(run);
}

static bool is_id(const char *name)
{
    return !name[strspn(name, "0123456789abcdef-")];
}

static bool is_accepted(const struct cli *c, const char *name, bool is_exact, const json_t *run)
{
    if (is_id(name)) /* it names one history, and not any of those that the run has */
        return text_starts_with(json_get_str(run, "lineage", ""), name);
    if (is_namesake(name, run))
        return false;
    return !is_exact || is_notebook_at(c, name, run);
}

static int add_to_error(struct err *e, int code, const char *addition)
{
    autofree char *cause = xstrdup(e->msg), *clean = terminal_text_clean(addition);
    return err_set(e, code, "%s; %s", cause, clean);
}

int listed_history_find(const struct cli *c, const char *name, bool is_exact, json_t **ret,
                        struct err *e)
{
    assert(e->code == ERR_NOT_FOUND);
    autojson json_t *run = NULL;
    struct err why = {0};
    int rc = is_exact ? runs_find_only(c, name, &run, &why) : runs_find(c, name, &run, &why);
    if (rc == ERR_NOT_FOUND)
        return rc;
    bool is_existing_notebook = versions_is_notebook(name) && access(name, F_OK) == 0;
    if (rc < 0 && is_existing_notebook)
        return add_to_error(e, ERR_NOT_FOUND, why.msg);
    if (rc < 0)
        return err_set(e, rc, "%s", why.msg);
    if (!json_get_int(run, "versions", 0))
        return err_set(e, ERR_NOT_FOUND, "%s: no saved versions", name);
    if (!is_accepted(c, name, is_exact, run)) {
        autofree char *hint =
            xasprintf("for the history that was saved for %.200s, give its ID, %.8s",
                      json_get_str(run, "path", ""), json_get_str(run, "lineage", ""));
        return add_to_error(e, ERR_NOT_FOUND, hint);
    }
    *e = (struct err){0};
    *ret = STEAL(run);
    return 0;
}

void listed_history_announce(const json_t *run)
{
    if (is_notebook(run))
        runs_print_line(stderr, "This is history %.8s, which was saved for %s.",
                        json_get_str(run, "lineage", ""), json_get_str(run, "path", ""));
}
