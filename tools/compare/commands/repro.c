/* `reitos repro` and `reitos mlflow-export`: parses the options and runs
 * tools/compare/python/reitos/repro. */
#include "base/alloc.h"
#include "cli/commands/notebooks/run_options.h"
#include "cli/commands/table.h"
#include "cli/core/kern.h"
#include "cli/core/python_module.h"
#include "cli/runner/run_io.h"
#include "compare/commands/recorder.h"

/* {command, program, data, operands, options: [[name, value, second value]]}; NULL unless all of it
 * is UTF-8. */
static json_t *describe_call(const struct cli *c, const char *program)
{
    json_t *operands = json_array(), *options = json_array();
    autojson json_t *request =
        json_pack("{s:s,s:s,s:s,s:o,s:o}", "command", c->command->name, "program", program, "data",
                  c->conf.data, "operands", operands, "options", options);
    int rc = request ? 0 : -1;
    for (int i = 0; i < c->noperands && rc == 0; i++)
        rc = json_array_append_new(operands, json_string(c->operands[i]));
    for (int i = 0; i < c->nvalues && rc == 0; i++)
        rc = json_array_append_new(options, json_pack("[s,s,s?]", c->values[i].option->name,
                                                      c->values[i].value, c->values[i].second));
    return rc == 0 ? STEAL(request) : NULL;
}

/* Replaces this process, so it returns only on failure. */
static int exec_command(struct cli *c, struct err *e)
{
    struct paths paths;
    paths_find(&paths, &c->conf);
    autofree char *python = xstrdup(paths.python);
    autojson json_t *request = describe_call(c, paths.self);
    paths_free(&paths);
    if (!request)
        return err_set(e, ERR_INVALID, "arguments must be valid UTF-8");
    autofree char *text = json_text(request);
    struct python_module module = {
        .python = python, .name = "reitos.repro.command", .args = (const char *[]){text, NULL}};
    return python_module_exec(&module, e);
}

static int run_repro(struct cli *c, struct err *e)
{
    autojson json_t *notebook = NULL;
    if (run_io_is_stream(c->operands[0]))
        return err_set(e, ERR_INVALID, "the notebook runs several times, so it must be a file");
    int rc = run_io_read_notebook(c->operands[0], &notebook, e);
    return rc < 0 ? rc : exec_command(c, e);
}

/* All notebooks are checked first, so that a bad one leaves no partial export. */
static int run_export(struct cli *c, struct err *e)
{
    for (int i = 0; i < c->noperands; i++) {
        autojson json_t *notebook = NULL;
        const json_t *record;
        if (run_io_is_stream(c->operands[i]))
            return err_set(e, ERR_INVALID, "%s: the notebook must be a file", c->operands[i]);
        int rc = run_io_read_notebook(c->operands[i], &notebook, e);
        if (rc < 0 || (rc = recorder_find(notebook, c->operands[i], &record, e)) < 0)
            return rc;
    }
    return exec_command(c, e);
}

static const struct cli_option repro_options[] = {
    {"metric", 0, "NAME", "the variable that holds the result (required)"},
    {"times", 0, "N", "number of runs on the same processor (default: 2)"},
    {"orders", 0, "N", "number of runs with other data orders; 0 skips them (default: 5)"},
    {"rtol", 0, "X", "accepted relative difference between CPU and GPU (default: 1e-4)"},
    {"margin", 0, "X", "accepted change under other data orders, such as 0.01 or 2% (default: 5%)"},
    {"seed", 0, "N", "seed of the runs (default: 0)"},
    {"ignore", 0, "PATTERN", "as for reitos compare (repeatable)"},
    {"out", 0, "DIR", "folder for the recorded runs (default: NAME.repro next to the notebook)"},
    {"param", 'p', "NAME=VALUE", "set a parameter, as for reitos run"},
    {"parameters-file", 'f', "FILE", "read parameters from a YAML or JSON file"},
    {"kernel", 'k', "NAME", "kernelspec (default: the notebook's, or the configured one)"},
    {"cwd", 0, "DIR", "working directory of the kernel (default: the notebook's folder)"},
    {"timeout", 't', "SECONDS", "time limit for each cell"},
    CLI_BROKER,
    CLI_OUTPUT,
    CLI_OPTIONS_END};

static const struct cli_option export_options[] = {
    {"out", 0, "DIR", "folder of the MLflow database and artifacts (required)"},
    {"experiment", 0, "NAME", "experiment to add the runs to (default: reitos)"},
    CLI_OUTPUT,
    CLI_OPTIONS_END};

const struct cli_command cli_repro = {
    .name = "repro",
    .operands = "NOTEBOOK",
    .summary = "test whether a notebook's result is reproducible",
    .description = "Runs the notebook several times, seeded and in deterministic mode, and tests "
                   "three expectations: the metric is identical on the same processor, agrees "
                   "between CPU and GPU, and is comparable under other data orders.\n"
                   "Exits with 0 if all tests that ran passed, 1 if not and 2 on an error.",
    .examples = "reitos repro train.ipynb --metric accuracy\n"
                "reitos repro train.ipynb --metric loss --orders 10 --margin 0.02 -p epochs=3",
    .options = repro_options,
    .parse_option = run_options_parse,
    .min = 1,
    .max = 1,
    .run = run_repro,
};

const struct cli_command cli_mlflow_export = {
    .name = "mlflow-export",
    .operands = "NOTEBOOK...",
    .summary = "export recorded runs to MLflow",
    .description = "Adds outputs of reitos run --record to a local MLflow store, with their "
                   "parameters, metrics and environment. Requires the MLflow client.",
    .examples = "reitos mlflow-export a.ipynb b.ipynb --out tracking",
    .options = export_options,
    .min = 1,
    .max = -1,
    .run = run_export,
};
