#include "compare/diff/runs.h"

#include <string.h>

#include "base/alloc.h"
#include "base/formats/timestamp.h"
#include "compare/diff/align.h"
#include "compare/diff/causes.h"
#include "compare/diff/output_diff.h"
#include "compare/diff/state_diff.h"
#include "values/label.h"

struct comparison {
    const struct recorded_run *runs;
    struct state_diff *states;
    struct value_diff_options options;
    json_t *cells, *first_divergence, *first_output_difference;
    size_t close, unmatched[2], unusable;
};

static json_t *summarize_source(const char *source)
{
    source += strspn(source, " \t\r\n");
    return json_string(label_of_text(source, strcspn(source, "\r\n")).text);
}

static json_t *cell_number(size_t index)
{
    return index == ALIGN_NONE ? json_null() : json_integer((json_int_t)index + 1);
}

static json_t *add_row(struct comparison *c, size_t a, size_t b)
{
    const char *source = a == ALIGN_NONE ? c->runs[1].cells[b].source : c->runs[0].cells[a].source;
    json_t *row = json_pack("{s:o,s:o,s:o}", "a", cell_number(a), "b", cell_number(b), "source",
                            summarize_source(source));
    json_array_append_new(c->cells, row);
    return row;
}

static void add_unmatched(struct comparison *c, int side, size_t index)
{
    json_t *row = add_row(c, side ? ALIGN_NONE : index, side ? index : ALIGN_NONE);
    json_set_str(row, "status", side ? "only in B" : "only in A");
    c->unmatched[side]++;
}

static struct state_diff_side side_of(const struct comparison *c, int side, size_t index)
{
    const struct chunk_id *tree = &c->runs[side].cells[index].tree;
    return (struct state_diff_side){c->runs[side].store, chunk_id_is_none(tree) ? NULL : tree,
                                    index + 1, c->unmatched[side] > 0};
}

static void compare_output(struct comparison *c, size_t a, size_t b, json_t *row)
{
    struct output_difference d = output_diff(c->runs[0].cells[a].printed,
                                             c->runs[1].cells[b].printed, &c->options.tolerance);
    bool exceeds = d.verdict == OUTPUT_DIFFERENT;
    if (d.verdict == OUTPUT_IDENTICAL)
        return;
    json_object_set_new(row, "output",
                        json_pack("{s:I,s:s?,s:s?,s:b}", "line", (json_int_t)d.line, "a",
                                  d.has_line[0] ? d.text[0].text : NULL, "b",
                                  d.has_line[1] ? d.text[1].text : NULL, "exceeds_tolerance",
                                  exceeds));
    if (exceeds && !c->first_output_difference)
        c->first_output_difference = row;
    const char *status = json_get_str(row, "status", "");
    if (!strcmp(status, "identical") || !strcmp(status, "close"))
        json_set_str(row, "status", exceeds ? "output differs" : "close");
}

static void add_matched(struct comparison *c, size_t a, size_t b)
{
    const char *unusable_a = c->runs[0].cells[a].unusable,
               *unusable_b = c->runs[1].cells[b].unusable;
    struct state_diff_side sides[] = {side_of(c, 0, a), side_of(c, 1, b)};
    json_t *row = add_row(c, a, b), *result = NULL;
    struct err why = {0};
    if (unusable_a || unusable_b)
        err_set(&why, ERR_NOT_FOUND, "%s: %s", unusable_a ? "A" : "B",
                unusable_a ? unusable_a : unusable_b);
    else if (state_diff_next(c->states, sides, &result, &why) == 0)
        json_object_update_new(row, result);
    if (why.code) {
        json_set_str(row, "status", "not compared");
        json_set_str(row, "reason", label_of_text(why.msg, strlen(why.msg)).text);
        c->unusable++;
    }
    if (!c->options.ignore_output)
        compare_output(c, a, b, row);
    const char *status = json_get_str(row, "status", "");
    c->close += !strcmp(status, "close");
    if (!c->first_divergence && !strcmp(status, "different"))
        c->first_divergence = row;
}

static int match_cells(const struct recorded_run runs[2], size_t *matches, struct err *e)
{
    autofree struct align_cell *all = xcalloc(runs[0].ncells + runs[1].ncells + 1, sizeof *all);
    size_t count = 0;
    for (int side = 0; side < 2; side++)
        for (size_t i = 0; i < runs[side].ncells; i++)
            all[count++] = (struct align_cell){runs[side].cells[i].id, runs[side].cells[i].source};
    return align_cells(all, runs[0].ncells, all + runs[0].ncells, runs[1].ncells, matches, e);
}

static void compare_cells(struct comparison *c, const size_t *matches)
{
    size_t b = 0;
    for (size_t a = 0; a < c->runs[0].ncells; a++) {
        if (matches[a] == ALIGN_NONE) {
            add_unmatched(c, 0, a);
            continue;
        }
        while (b < matches[a])
            add_unmatched(c, 1, b++);
        add_matched(c, a, b++);
    }
    while (b < c->runs[1].ncells)
        add_unmatched(c, 1, b++);
}

static json_t *describe_run(const struct recorded_run *run)
{
    json_t *fields = json_pack("{s:s}", "path", label_of_text(run->path, strlen(run->path)).text);
    static const char *const copied[] = {"id", "started", "seed", "complete", "metrics"};
    for (size_t i = 0; i < COUNTOF(copied); i++)
        json_object_set(fields, copied[i], json_object_get(run->record, copied[i]));
    return fields;
}

static json_t *describe_tolerance(const struct tolerance *t)
{
    return t->enabled ? json_pack("{s:I,s:f,s:f}", "ulp", (json_int_t)t->ulp, "rtol", t->relative,
                                  "atol", t->absolute)
                      : json_null();
}

static const char *choose_verdict(const struct comparison *c, bool unreadable)
{
    if (c->first_divergence)
        return "different";
    if (c->first_output_difference)
        return "output differs";
    if (c->unusable || unreadable || !json_array_size(c->cells))
        return "incomplete";
    if (c->unmatched[0] || c->unmatched[1])
        return "unmatched";
    return c->close ? "close" : "identical";
}

static struct period period_of(const struct recorded_run *run)
{
    int64_t from = timestamp_parse(json_get_str(run->record, "started", ""), DATE_DAY_FIRST);
    int64_t to = timestamp_parse(json_get_str(run->record, "finished", ""), DATE_DAY_FIRST);
    return from < 0 || to < 0 ? (struct period){0, 0}
                              : (struct period){(double)from / 1e6, (double)to / 1e6};
}

int runs_compare(const struct recorded_run runs[2], const struct value_diff_options *options,
                 json_t **ret, struct err *e)
{
    autofree size_t *matches = xcalloc(runs[0].ncells + 1, sizeof *matches);
    int rc = match_cells(runs, matches, e);
    if (rc < 0)
        return rc;
    struct comparison c = {.runs = runs, .options = *options, .cells = json_array()};
    for (int side = 0; side < 2; side++)
        c.options.periods[side] = period_of(&runs[side]);
    c.states = state_diff_new(&c.options);
    json_t *skipped = json_array(), *variable;
    const char *name;
    bool unreadable = false;
    compare_cells(&c, matches);
    json_object_foreach(state_diff_skipped(c.states), name, variable)
    {
        json_array_append(skipped, variable);
        unreadable |= json_get_bool(variable, "unreadable", 0);
    }
    *ret =
        json_pack("{s:s,s:o,s:o,s:o,s:O?,s:o,s:o,s:o}", "verdict", choose_verdict(&c, unreadable),
                  "a", describe_run(&runs[0]), "b", describe_run(&runs[1]), "tolerance",
                  describe_tolerance(&options->tolerance), "first_divergence", c.first_divergence,
                  "causes", causes_find(runs, matches), "cells", c.cells, "not_compared", skipped);
    json_t *incidental = json_array(), *difference;
    json_object_foreach(state_diff_incidental(c.states), name, difference)
        json_array_append(incidental, difference);
    json_object_update_new(*ret, json_pack("{s:O?,s:o}", "first_output_difference",
                                           c.first_output_difference, "incidental", incidental));
    state_diff_free(c.states);
    return 0;
}
