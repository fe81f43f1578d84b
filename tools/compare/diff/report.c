#include "compare/diff/report.h"

#include <limits.h>
#include <stdbool.h>
#include <string.h>

#include "base/alloc.h"

#define DIFFERENCES_SHOWN 10
#define CELLS_SHOWN 12
#define CAUSES_SHOWN 5 /* of each category */

static bool has_status(const json_t *cell, const char *status)
{
    return !strcmp(json_get_str(cell, "status", ""), status);
}

static size_t count_cells(const json_t *report, const char *status)
{
    size_t count = 0;
    json_foreach_item(cell, json_object_get(report, "cells"))
        count += has_status(cell, status);
    return count;
}

char *report_cell_name(const json_t *cell)
{
    long long a = json_get_int(cell, "a", 0), b = json_get_int(cell, "b", 0);
    return a && b && a != b ? xasprintf("%lld (%lld in B)", a, b) : xasprintf("%lld", a ? a : b);
}

static long long number_in_a(const json_t *cell)
{
    return json_is_object(cell) ? json_get_int(cell, "a", 0) : LLONG_MAX;
}

/* The earlier of the first cells whose variables, and whose output, differ; or JSON's null. */
static const json_t *find_first_difference(const json_t *report)
{
    const json_t *variables = json_object_get(report, "first_divergence");
    const json_t *output = json_object_get(report, "first_output_difference");
    return number_in_a(output) < number_in_a(variables) ? output : variables;
}

char *report_headline(const json_t *report)
{
    const char *verdict = json_get_str(report, "verdict", "");
    const json_t *first = find_first_difference(report);
    size_t close = count_cells(report, "close"),
           compared = close + count_cells(report, "identical");
    const char *agreement = "identical";
    if (close)
        agreement = json_is_object(json_object_get(report, "tolerance"))
                        ? "within the tolerance"
                        : "equal apart from printed times and addresses";
    const char *cells = compared == 1 ? "cell" : "cells";
    if (json_is_object(first)) {
        autofree char *name = report_cell_name(first);
        return xasprintf("The runs %s at cell %s: %s",
                         has_status(first, "different") ? "diverge" : "print different output",
                         name, json_get_str(first, "source", ""));
    }
    if (!strcmp(verdict, "incomplete"))
        return xasprintf("The comparison is incomplete. What could be read of %zu %s is %s.",
                         compared, cells, agreement);
    if (strcmp(verdict, "unmatched") != 0)
        return xasprintf("The runs are %s (%zu %s compared).", agreement, compared, cells);
    if (!compared)
        return xstrdup("The runs have no cells in common.");
    return xasprintf("The runs have different cells. Those that match (%zu) are %s.", compared,
                     agreement);
}

static void describe_numbers(struct buf *out, const json_t *d)
{
    autofree char *shape = json_dumps(json_object_get(d, "shape"), 0);
    autofree char *index = json_dumps(json_object_get(d, "index"), 0);
    const char *a = json_get_str(d, "a", ""), *b = json_get_str(d, "b", "");
    bool scalar = !json_array_size(json_object_get(d, "shape"));
    long long differing = json_get_int(d, "differing", 0);
    const char *bound = differing > 1 ? "up to " : "";
    const char *row = json_get_str(d, "row", NULL);
    if (row)
        buf_add(out, "%lld of %lld rows", differing, (long long)json_get_int(d, "elements", 0));
    else if (scalar)
        buf_add(out, "%s vs %s", a, b);
    else
        buf_add(out, "%lld of %lld elements of %s%s", differing,
                (long long)json_get_int(d, "elements", 0), json_get_str(d, "dtype", ""), shape);
    if (json_object_get(d, "max_ulp"))
        buf_add(out, ", by %s%lld ULP", bound, (long long)json_get_int(d, "max_ulp", 0));
    if (json_object_get(d, "max_relative"))
        buf_add(out, " (absolute %.3g, relative %.3g)",
                json_number_value(json_object_get(d, "max_absolute")),
                json_number_value(json_object_get(d, "max_relative")));
    if (!scalar && json_get_int(d, "non_finite", 0))
        buf_add(out, "; %lld not finite", (long long)json_get_int(d, "non_finite", 0));
    if (row)
        buf_add(out, "; at row %s: %s vs %s", row, a, b);
    else if (!scalar)
        buf_add(out, "; at %s: %s vs %s", index, a, b);
}

static void describe_rows(struct buf *out, const json_t *d)
{
    for (size_t side = 0; side < 2; side++) {
        long long count = json_integer_value(json_array_get(json_object_get(d, "unmatched"), side));
        if (count)
            buf_add(out, "%s%lld %s only in %s (%s%s)", out->len ? "; " : "", count,
                    count == 1 ? "row" : "rows", side ? "B" : "A",
                    json_get_str(d, side ? "b" : "a", ""), count == 1 ? "" : ", ...");
    }
}

char *report_difference(const json_t *difference)
{
    struct buf out = BUF_INIT(BUF_DEFAULT_MAX);
    const char *kind = json_get_str(difference, "kind", "");
    const char *a = json_get_str(difference, "a", NULL), *b = json_get_str(difference, "b", NULL);
    if (!strcmp(kind, "numbers") || json_object_get(difference, "row"))
        describe_numbers(&out, difference);
    else if (!strcmp(kind, "rows"))
        describe_rows(&out, difference);
    else if (!strcmp(kind, "order"))
        buf_add(&out, "in another order, from %s vs %s", a, b);
    else if (!a || !b)
        buf_add(&out, "only in %s", a ? "A" : "B");
    else if (!strcmp(a, b))
        buf_add(&out, "differs after %s", a);
    else
        buf_add(&out, "%s%s vs %s", strcmp(kind, "length") ? "" : "length ", a, b);
    if (!json_get_bool(difference, "exceeds_tolerance", 1))
        buf_add(&out, "; within the tolerance");
    return buf_steal(&out);
}

char *report_output(const json_t *cell)
{
    const json_t *output = json_object_get(cell, "output");
    return xasprintf("line %lld: %s vs %s", (long long)json_get_int(output, "line", 0),
                     json_get_str(output, "a", "(none)"), json_get_str(output, "b", "(none)"));
}

char *report_cause(const json_t *cause)
{
    return xasprintf("%s: %s vs %s", json_get_str(cause, "name", ""),
                     json_get_str(cause, "a", "(none)"), json_get_str(cause, "b", "(none)"));
}

/* --- text ---------------------------------------------------------------------------------- */

static void print_differences(struct buf *out, const json_t *cell)
{
    size_t shown = 0, more = (size_t)json_get_int(cell, "unlisted", 0);
    json_foreach_item(difference, json_object_get(cell, "differences")) {
        if (shown == DIFFERENCES_SHOWN || !json_get_bool(difference, "exceeds_tolerance", 1)) {
            more++;
            continue;
        }
        autofree char *text = report_difference(difference);
        buf_add(out, "  %s: %s\n", json_get_str(difference, "path", ""), text);
        shown++;
    }
    if (more)
        buf_add(out, "  and %zu more; see --html or -o json\n", more);
}

static void print_first_differences(struct buf *out, const json_t *report)
{
    const json_t *first = find_first_difference(report);
    const json_t *variables = json_object_get(report, "first_divergence");
    if (json_is_object(first) && first != variables) {
        autofree char *text = report_output(first), *name = report_cell_name(variables);
        buf_add(out, "  output, %s\n", text);
        if (json_is_object(variables))
            buf_add(out, "Their variables diverge at cell %s: %s\n", name,
                    json_get_str(variables, "source", ""));
        else
            buf_add(
                out,
                "No variable was found to differ; --ignore-output compares only the variables.\n");
    }
    print_differences(out, variables);
}

/* In a long table, a cell is left out if both of its neighbours have its status. */
static bool is_left_out(const json_t *cells, size_t i)
{
    const char *status = json_get_str(json_array_get(cells, i), "status", "");
    return json_array_size(cells) > CELLS_SHOWN && i > 0 &&
           has_status(json_array_get(cells, i - 1), status) &&
           has_status(json_array_get(cells, i + 1), status);
}

static void print_cells(struct buf *out, const json_t *cells)
{
    size_t i, shown = 0;
    json_t *cell;
    buf_add(out, "\n   A     B  STATUS          VARIABLES  MAX RELATIVE  SOURCE\n");
    json_array_foreach(cells, i, cell)
    {
        if (is_left_out(cells, i)) {
            buf_add(out, "%s", is_left_out(cells, i - 1) ? "" : " ...\n");
            continue;
        }
        if (shown++ == CELLS_SHOWN) {
            buf_add(out, "  and %zu more cells; see --html or -o json\n",
                    json_array_size(cells) - i);
            return;
        }
        double relative = json_number_value(json_object_get(cell, "max_relative"));
        autofree char *text = relative > 0 ? xasprintf("%.2e", relative) : xstrdup("");
        /* A precision of 0 prints nothing for the number 0. */
        buf_add(out, "%4.0lld  %4.0lld  %-14s  %9.0lld  %12s  %s\n",
                (long long)json_get_int(cell, "a", 0), (long long)json_get_int(cell, "b", 0),
                json_get_str(cell, "status", ""),
                (long long)json_get_int(cell, "differing_variables", 0), text,
                json_get_str(cell, "reason", json_get_str(cell, "source", "")));
    }
}

static size_t print_category(struct buf *out, const json_t *causes, const char *category)
{
    size_t count = 0;
    json_foreach_item(cause, causes) {
        if (strcmp(json_get_str(cause, "category", ""), category) != 0 || count++ >= CAUSES_SHOWN)
            continue;
        autofree char *text = report_cause(cause);
        buf_add(out, "  %-10s  %s\n", category, text);
    }
    if (count > CAUSES_SHOWN)
        buf_add(out, "  %-10s  and %zu more\n", category, count - CAUSES_SHOWN);
    return count;
}

static void print_causes(struct buf *out, const json_t *report)
{
    static const char *const inputs[] = {"code",     "seed",     "data order",
                                         "packages", "hardware", "settings"};
    const json_t *causes = json_object_get(report, "causes");
    autobuf struct buf same = BUF_INIT(256);
    bool unmatched = count_cells(report, "only in A") || count_cells(report, "only in B");
    if (json_array_size(causes))
        buf_add(out, "\nOther differences (A vs B):\n");
    for (size_t i = 0; i < COUNTOF(inputs); i++)
        if (!print_category(out, causes, inputs[i]) && !(unmatched && !strcmp(inputs[i], "code")))
            buf_add(&same, "%s%s", same.len ? ", " : "", inputs[i]);
    print_category(out, causes, "status");
    print_category(out, causes, "output");
    if (!json_get_bool(json_object_get(report, "a"), "complete", 0) &&
        !json_get_bool(json_object_get(report, "b"), "complete", 0))
        buf_add(out, "\nBoth runs failed or were interrupted.\n");
    if (!json_is_object(find_first_difference(report)))
        return;
    if (same.len)
        buf_add(out, "\nThe same in both runs: %s.\n", buf_str(&same));
    if (json_get_int(json_object_get(report, "a"), "seed", -1) < 0 &&
        json_get_int(json_object_get(report, "b"), "seed", -1) < 0)
        buf_add(out, "Neither run used --seed.\n");
}

static void print_incidental(struct buf *out, const json_t *differences)
{
    size_t i;
    json_t *difference;
    json_array_foreach(differences, i, difference)
    {
        if (i < CAUSES_SHOWN)
            buf_add(out, "%s  %s: %s\n", i ? "" : "\nDifferences that do not count:\n",
                    json_get_str(difference, "path", ""), json_get_str(difference, "reason", ""));
    }
    if (json_array_size(differences) > CAUSES_SHOWN)
        buf_add(out, "  and %zu more; see --html or -o json\n",
                json_array_size(differences) - CAUSES_SHOWN);
}

void report_text(struct buf *out, const json_t *report)
{
    autofree char *headline = report_headline(report);
    size_t i;
    json_t *variable;
    buf_add(out, "%s\n", headline);
    print_first_differences(out, report);
    if (strcmp(json_get_str(report, "verdict", ""), "identical") != 0)
        print_cells(out, json_object_get(report, "cells"));
    print_causes(out, report);
    print_incidental(out, json_object_get(report, "incidental"));
    json_array_foreach(json_object_get(report, "not_compared"), i, variable)
    {
        buf_add(out, "%s  %s: %s\n", i ? "" : "\nVariables not compared:\n",
                json_get_str(variable, "variable", ""), json_get_str(variable, "reason", ""));
    }
}
