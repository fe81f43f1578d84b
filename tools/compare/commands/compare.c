/* reitos compare: where two recorded runs diverge. */
#include <math.h>
#include <stdio.h>
#include <string.h>

#include "base/alloc.h"
#include "base/files/fs.h"
#include "cli/commands/history/stored.h"
#include "cli/commands/table.h"
#include "compare/commands/compare_input.h"
#include "compare/diff/report.h"

enum { EXIT_SAME, EXIT_DIFFERENT, EXIT_TROUBLE }; /* as for diff(1) */

static int parse_limit(const struct cli *c, const char *option, double *ret, struct err *e)
{
    const char *text = cli_value(c, option);
    char *end = NULL;
    *ret = text ? strtod(text, &end) : 0;
    if (text && (end == text || *end || !isfinite(*ret) || *ret < 0))
        return err_set(e, ERR_INVALID, "--%s: \"%.40s\" is not a non-negative number such as 1e-6",
                       option, text);
    return 0;
}

static int parse_tolerance(const struct cli *c, struct tolerance *t, struct err *e)
{
    int64_t ulp;
    int rc = cli_number(c, "ulp", 0, &ulp, e);
    if (rc < 0 || (rc = parse_limit(c, "rtol", &t->relative, e)) < 0)
        return rc;
    t->ulp = (uint64_t)ulp;
    t->enabled = cli_given(c, "ulp") || cli_given(c, "rtol") || cli_given(c, "atol");
    return parse_limit(c, "atol", &t->absolute, e);
}

static int write_html(const char *path, const json_t *report, struct err *e)
{
    autobuf struct buf page = BUF_INIT(BUF_DEFAULT_MAX);
    report_html(&page, report);
    return fs_write_path(path, page.data, page.len, 0, e);
}

static int print_report(const struct cli *c, const json_t *report)
{
    const char *verdict = json_get_str(report, "verdict", "");
    autobuf struct buf text = BUF_INIT(BUF_DEFAULT_MAX);
    if (c->json) {
        cli_print_json(report);
    } else {
        report_text(&text, report);
        fputs(buf_str(&text), stdout);
    }
    if (conf_word("identical|close", verdict))
        return EXIT_SAME;
    return strcmp(verdict, "incomplete") ? EXIT_DIFFERENT : EXIT_TROUBLE;
}

static int compare_notebooks(const struct cli *c, struct compare_input in[2], struct err *e)
{
    const char *ignored[CLI_VALUES_MAX + 1] = {0}, *data_b = cli_value(c, "data-b");
    const char *html = cli_value(c, "html"), *suffix = html ? strrchr(html, '.') : NULL;
    struct value_diff_options options = {.ignored = ignored,
                                         .ignore_output = cli_given(c, "ignore-output")};
    autojson json_t *report = NULL;
    for (int i = 0; cli_nth(c, "ignore", i); i++)
        ignored[i] = cli_nth(c, "ignore", i);
    if (suffix && !strcmp(suffix, ".ipynb"))
        return err_set(e, ERR_INVALID, "--html would overwrite the notebook %s; name an HTML file",
                       html);
    int rc = parse_tolerance(c, &options.tolerance, e);
    for (int side = 0; side < 2 && rc >= 0; side++)
        rc = compare_input_read(&in[side], c->operands[side], e);
    if (rc >= 0)
        rc = stored_pull(&c->conf, NULL, e);
    if (rc < 0 || (rc = compare_input_resolve(&in[0], c->conf.data, NULL, e)) < 0)
        return rc;
    rc = compare_input_resolve(&in[1], data_b ? data_b : c->conf.data,
                               data_b ? NULL : in[0].run.store, e);
    if (rc >= 0)
        rc = runs_compare((struct recorded_run[]){in[0].run, in[1].run}, &options, &report, e);
    if (rc >= 0 && html)
        rc = write_html(html, report, e);
    return rc < 0 ? rc : print_report(c, report);
}

static int run_compare(struct cli *c, struct err *e)
{
    struct compare_input in[2] = {0};
    int rc = compare_notebooks(c, in, e);
    compare_input_free(&in[1]);
    compare_input_free(&in[0]);
    return rc < 0 ? ERR_INVALID : rc; /* every error exits with EXIT_TROUBLE */
}

static const struct cli_option compare_options[] = {
    {"ulp", 0, "N", "accept floats that are up to N units in the last place apart"},
    {"rtol", 0, "X", "accept floats with a relative difference of up to X"},
    {"atol", 0, "X", "accept floats with an absolute difference of up to X"},
    {"ignore", 0, "PATTERN", "skip these variables or paths; * matches any text (repeatable)"},
    {"ignore-output", 0, NULL, "do not let printed output decide whether the runs agree"},
    {"html", 0, "FILE", "also write a report with a plot of the divergence per cell"},
    {"data-b", 0, "DIR", "data folder of the second run, if it is another one"},
    CLI_OUTPUT,
    CLI_OPTIONS_END};

const struct cli_command cli_compare = {
    .name = "compare",
    .operands = "A.ipynb B.ipynb",
    .summary = "find where two recorded runs diverge",
    .description = "Compares the variables and printed output after each cell of two outputs of "
                   "reitos run --record, "
                   "bitwise unless a tolerance is given. Names the first cell and variable that "
                   "differ, and differences in code, seed, data order, packages and hardware.\n"
                   "Exits with 0 if the runs agree, 1 if they differ and 2 on an error.",
    .examples = "reitos compare a.ipynb b.ipynb\n"
                "reitos compare a.ipynb b.ipynb --rtol 1e-5 --ignore 'start*' --html report.html",
    .options = compare_options,
    .min = 2,
    .max = 2,
    .flags = CLI_READS,
    .run = run_compare,
};
