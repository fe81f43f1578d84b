/* Finds the run that a user means. The first rule that fits any run decides. */
#include <fnmatch.h>
#include <string.h>

#include "base/alloc.h"
#include "base/messages.h"
#include "cli/commands/runs/runs.h"
#include "cli/core/api.h"
#include "cli/core/served.h"
#include "runs/run_json.h"

#define ID_PREFIX_MIN 4 /* a shorter word is more likely a mistyped name */
#define CANDIDATES_SHOWN 6

/* Texts are repaired as those of the rows are. */
struct query {
    const char *name;
    const char *path; /* the name as an absolute path */
    bool is_file;
};

static bool has(const json_t *row, const char *field, const char *text)
{
    return !strcmp(json_get_str(row, field, ""), text);
}

static bool has_path(const json_t *row, const struct query *q)
{
    return has(row, "path", q->path) || has(row, "run_file", q->path) ||
           has(row, "history_file", q->path);
}

static bool owns_path(const json_t *row, const struct query *q)
{
    return has_path(row, q) && !json_get_bool(row, "detached", 0);
}

static bool has_name(const json_t *row, const struct query *q)
{
    const char *name = json_get_str(row, "name", "");
    return !strcmp(name, q->name) || !strcmp(basename(name), q->name);
}

/* The runs that --name or -o have named share their script with the one that is called by it. */
static bool has_name_and_path(const json_t *row, const struct query *q)
{
    return has_name(row, q) && owns_path(row, q);
}

/* A file here that has no run is not the file of that name in another folder. */
static bool has_only_name(const json_t *row, const struct query *q)
{
    const char *path = json_get_str(row, "path", "");
    if (!has_name(row, q))
        return false;
    if (!q->is_file || *path != '/' || access(path, F_OK) < 0) /* as for another machine's run */
        return true;
    autofree char *theirs = realpath(path, NULL), *ours = realpath(q->path, NULL);
    return theirs && ours && !strcmp(theirs, ours);
}

/* "job.sh" has the folder job.resume.d, and "a.ipynb" is run as a.out.ipynb. */
static bool has_derived_path(const json_t *row, const struct query *q)
{
    if (fnmatch("*.@(py|sh|ipynb)", q->path, FNM_EXTMATCH) != 0)
        return false;
    autofree char *stem = xstrndup(q->path, (size_t)(strrchr(q->path, '.') - q->path));
    autofree char *output = xasprintf("%s.out.ipynb", stem);
    autofree char *file = xasprintf("%s.resume", stem), *job = xasprintf("%s.resume.d", stem);
    if (!fnmatch("*.ipynb", q->path, 0))
        return has(row, "path", output);
    return has(row, "run_file", file) || has(row, "run_file", job);
}

static bool has_id(const json_t *row, const struct query *q)
{
    const json_t *ids = json_object_get(row, "histories");
    size_t length = strlen(q->name);
    for (size_t i = 0; length >= ID_PREFIX_MIN && i < json_array_size(ids); i++) {
        const char *id = json_string_value(json_array_get(ids, i));
        if (id && !strncmp(id, q->name, length))
            return true;
    }
    return false;
}

static bool is_unfinished(const json_t *row, const struct query *q)
{
    (void)q;
    return !has(row, "state", "finished") && !has(row, "state", "closed");
}

static json_t *select_rows(const json_t *rows, bool (*fits)(const json_t *, const struct query *),
                           const struct query *q)
{
    json_t *selected = json_array();
    json_foreach_item(row, rows)
        if (fits(row, q))
            json_array_append(selected, row);
    return selected;
}

static json_t *find_candidates(const struct cli *c, const json_t *rows, const char *name,
                               bool is_strict)
{
    static bool (*const rules[])(const json_t *, const struct query *) = {
        has_name_and_path, owns_path, has_path, has_derived_path, has_only_name, has_id};
    autofree char *trimmed = xstrndup(name, strlen(name) - !fnmatch("?*/", name, 0));
    struct served place;
    served_find(c, trimmed, &place);
    autojson json_t *text = run_json_text(trimmed), *path = run_json_text(place.file);
    served_free(&place);
    bool is_file = !fnmatch("*.@(py|ipynb)", name, FNM_EXTMATCH) && access(name, F_OK) == 0;
    struct query q = {json_string_value(text), json_string_value(path), is_file};
    for (size_t i = 0; q.name && i < COUNTOF(rules); i++) {
        autojson json_t *found = select_rows(rows, rules[i], &q);
        autojson json_t *unfinished = select_rows(found, is_unfinished, &q);
        if (!is_strict && json_array_size(unfinished) == 1)
            return STEAL(unfinished);
        if (json_array_size(found))
            return STEAL(found);
    }
    return NULL;
}

static int report_ambiguity(const char *name, const json_t *rows, struct err *e)
{
    autobuf struct buf text = BUF_INIT(BUF_DEFAULT_MAX);
    for (size_t i = 0; i < json_array_size(rows) && i < CANDIDATES_SHOWN; i++) {
        const json_t *row = json_array_get(rows, i);
        buf_add(&text, "%s%.8s (%.60s, %s)", i ? ", " : "", json_get_str(row, "id", ""),
                json_get_str(row, "name", ""), json_get_str(row, "state", ""));
    }
    if (json_array_size(rows) > CANDIDATES_SHOWN)
        buf_add(&text, ", ...");
    return err_set(e, ERR_INVALID, MSG_RUNS_AMBIGUOUS_TEXT, name, json_array_size(rows),
                   buf_str(&text));
}

int runs_choose(struct runs_source *s, const char *name, bool is_strict, json_t **ret,
                struct err *e)
{
    autojson json_t *list = NULL;
    int rc = runs_source_list(s, false, &list, e);
    if (rc < 0)
        return rc;
    runs_warn_of_mirror(list);
    autojson json_t *found =
        find_candidates(s->cli, json_object_get(list, "runs"), name, is_strict);
    if (!found)
        return err_set(e, ERR_NOT_FOUND, MSG_RUNS_NOT_FOUND_TEXT, name);
    if (json_array_size(found) > 1)
        return report_ambiguity(name, found, e);
    *ret = json_incref(json_array_get(found, 0));
    return 0;
}

static int find_run(const struct cli *c, const char *name, bool is_strict, json_t **ret,
                    struct err *e)
{
    autoruns struct runs_source source;
    autojson json_t *row = NULL;
    const struct run *run;
    int rc = runs_source_open(c, &source, e);
    if (rc < 0 || (rc = runs_choose(&source, name, is_strict, &row, e)) < 0)
        return rc;
    const char *id = json_get_str(row, "id", "");
    autofree char *route = xasprintf(RUNS_ROUTE "/%s", id);
    if (source.is_remote)
        return api_call(c, "GET", route, NULL, ret, e);
    rc = run_table_find(&source.table, id, &run, e);
    if (rc >= 0)
        *ret = run_table_describe(&source.table, run);
    return rc;
}

int runs_find(const struct cli *c, const char *name, json_t **ret, struct err *e)
{
    return find_run(c, name, false, ret, e);
}

int runs_find_only(const struct cli *c, const char *name, json_t **ret, struct err *e)
{
    return find_run(c, name, true, ret, e);
}
