/* `reitos impact`: lists the functions that a change can affect in a recorded run. */
#include <limits.h>
#include <string.h>

#include "base/alloc.h"
#include "base/files/fs.h"
#include "cli/commands/table.h"
#include "cli/core/kern.h"
#include "cli/core/python_module.h"
#include "impact/analysis/report.h"
#include "impact/analysis/selection.h"

#define CHANGES_MAX ((size_t)64 << 20)
#define CHANGES_TIMEOUT_S 600
#define TOP_DEFAULT 20

/* Sets *ret to the reply of tools/impact/python/reitos/trace/changes.py. */
static int read_changes(const struct cli *c, const char *revision, json_t **ret, struct err *e)
{
    autobuf struct buf text = BUF_INIT(CHANGES_MAX);
    struct paths paths;
    paths_find(&paths, &c->conf);
    struct python_module module = {.python = paths.python,
                                   .name = "reitos.trace.changes",
                                   .args = (const char *[]){revision, NULL},
                                   .isolated = true};
    struct child child = {.output = &text, .timeout_s = CHANGES_TIMEOUT_S};
    int status = 0;
    int rc = python_module_run(&module, child, &status, e);
    if (rc == 0 && status)
        rc = err_set(e, ERR_IO, "%s failed", paths.python);
    paths_free(&paths);
    if (rc < 0 || (rc = json_parse(buf_str(&text), text.len, ret, e)) < 0)
        return err_wrap(e, "--diff");
    const char *error = json_get_str(*ret, "error", NULL);
    return error ? err_set(e, ERR_INVALID, "--diff: %s", error) : 0;
}

/* Selects the patterns of a list, and appends those that are in the trace to `found`. */
static void select_recorded(struct recordings *all, const json_t *patterns,
                            const struct recorded_function **changed, json_t *found)
{
    json_foreach_item(pattern, patterns) {
        if (selection_add(all, json_string_value(pattern), true, changed))
            json_array_append(found, pattern);
    }
}

/* A trace of the old version lacks an added function, so other code stands in for it. */
static json_t *select_added(struct recordings *all, const json_t *additions, bool has_query,
                            const struct recorded_function **changed)
{
    json_t *list = json_array();
    json_foreach_item(addition, additions) {
        const char *function = json_get_str(addition, "function", "");
        if (selection_add(all, function, true, changed))
            continue;
        json_t *found = json_array();
        select_recorded(all, json_object_get(addition, "overrides"), changed, found);
        bool is_covered = has_query && json_get_bool(addition, "is_helper", 0);
        if (!json_array_size(found) && !is_covered)
            select_recorded(all, json_object_get(addition, "fallback"), changed, found);
        json_array_append_new(list,
                              json_pack("{s:s,s:o}", "function", function, "queried_as", found));
    }
    return list;
}

/* Fills `changed`, and adds the query to `report`. */
static int select_functions(const struct cli *c, struct recordings *all,
                            const struct recorded_function **changed, json_t *report, struct err *e)
{
    autojson json_t *changes = NULL;
    json_t *query = json_array(), *not_run = json_array();
    json_object_set_new(report, "query", query);
    json_object_set_new(report, "not_run", not_run);
    json_object_set_new(report, "not_analyzed", json_array());
    json_object_set_new(report, "added", json_array());
    for (int n = 0; n < c->noperands; n++) {
        if (!selection_add(all, c->operands[n], false, changed))
            return selection_explain(all, c->operands[n], e);
        json_array_append_new(query, json_string(c->operands[n]));
    }
    if (!cli_given(c, "diff"))
        return 0;
    int rc = read_changes(c, cli_value(c, "diff"), &changes, e);
    if (rc < 0)
        return rc;
    json_foreach_item(pattern, json_object_get(changes, "functions")) {
        bool ran = selection_add(all, json_string_value(pattern), true, changed);
        json_array_append(ran ? query : not_run, pattern);
    }
    json_object_set_new(
        report, "added",
        select_added(all, json_object_get(changes, "added"), json_array_size(query) > 0, changed));
    json_object_set(report, "not_analyzed", json_object_get(changes, "not_analyzed"));
    return 0;
}

static int print_impact(const struct cli *c, struct recordings *all, struct err *e)
{
    autofree const struct recorded_function **changed = xcalloc(all->count, sizeof *changed);
    autojson json_t *report = json_object();
    int64_t top;
    int rc = cli_number(c, "top", TOP_DEFAULT, &top, e);
    if (rc < 0 || (rc = select_functions(c, all, changed, report, e)) < 0)
        return rc;
    struct graph graph;
    struct impact impact;
    graph_build(all, &graph);
    impact_compute(&graph, changed, &impact);
    json_object_update_new(report, report_build(&graph, changed, &impact));
    impact_free(&impact);
    graph_free(&graph);
    const char *format = cli_value(c, "output");
    if (c->json)
        cli_print_json(report);
    else if (format && !strcmp(format, "dot"))
        report_print_dot(report, stdout);
    else
        report_print_table(report, cli_given(c, "all") ? LLONG_MAX : top, stdout);
    return 0;
}

static int run_impact(struct cli *c, struct err *e)
{
    struct recordings all;
    if (!cli_given(c, "trace"))
        return err_set(e, ERR_INVALID, "needs --trace DIR, as written by reitos trace");
    if (!c->noperands && !cli_given(c, "diff"))
        return err_set(e, ERR_INVALID, "needs a FUNCTION or --diff REV; see reitos help impact");
    int rc = recordings_load(cli_value(c, "trace"), &all, e);
    if (rc < 0)
        return rc;
    rc = print_impact(c, &all, e);
    recordings_free(&all);
    return rc;
}

static const struct cli_option options[] = {
    {"trace", 0, "DIR", "folder that reitos trace wrote (required)"},
    {"diff", 0, "REV", "query the functions that differ between a git revision and the work tree"},
    {"top", 0, "N", "list N functions in the table, nearest first (default: 20)"},
    {"all", 0, NULL, "list all affected functions in the table"},
    {"output", 'o', "json|table|dot", "output format (default: table)"},
    CLI_OPTIONS_END};

const struct cli_command cli_impact = {
    .name = "impact",
    .operands = "[FUNCTION...]",
    .summary = "list the functions that a change can affect, in every traced process",
    .description = "FUNCTION is NAME, CLASS.NAME or FILE:NAME; the name * selects all functions. A "
                   "function is affected if it ran after FUNCTION began, in the same process or in "
                   "one that a chain of messages reached. The nearest are listed first.",
    .examples =
        "reitos impact normalize --trace run1\nreitos impact --diff HEAD --trace run1 -o json",
    .options = options,
    .max = -1,
    .run = run_impact,
};
