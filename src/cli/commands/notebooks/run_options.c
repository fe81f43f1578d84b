#include "cli/commands/notebooks/run_options.h"

#include <fnmatch.h>
#include <string.h>

#include "base/alloc.h"
#include "cli/commands/notebooks/run_script.h"

/* clang-format off */
#define COMMON_OPTIONS \
    {"output", 'o', "FILE", "notebook to write (default: NAME.out.ipynb next to the input)"}, \
    {"param", 'p', "NAME=VALUE", \
     "set a parameter to a number, true, false, none, a JSON value or a string; -p NAME VALUE " \
     "follows papermill's rules instead"}, \
    {"parameters-raw", 0, "NAME VALUE", "set a parameter to a string; also -r NAME VALUE"}, \
    {"parameters-file", 'f', "FILE", "read parameters from a YAML or JSON file"}, \
    {"parameters-yaml", 'y', "YAML", "read parameters from a YAML string"}, \
    {"parameters-base64", 'b', "BASE64", "read parameters from base64-encoded YAML"}, \
    {"inject-input-path", 0, NULL, "set the parameter PAPERMILL_INPUT_PATH"}, \
    {"inject-output-path", 0, NULL, "set the parameter PAPERMILL_OUTPUT_PATH"}, \
    {"inject-paths", 0, NULL, "set both path parameters"}, \
    {"kernel", 'k', "NAME", "kernelspec (default: the notebook's, or the configured one)"}, \
    CLI_BROKER, \
    {"shared-shim", 0, NULL, "run in the data folder's shim, where the server lists the kernel"}, \
    {"cwd", 0, "DIR", "working directory of the kernel (default: the notebook's folder)"}, \
    {"timeout", 't', "SECONDS", "interrupt a cell that runs longer, and exit with code 1"}, \
    {"allow-errors", 0, NULL, "continue after a cell raises an error"}, \
    {"resume", 'r', NULL, "save the kernel's state, and continue a run that used this option"}, \
    {"prepare-only", 0, NULL, "inject the parameters and write the notebook without running it"}, \
    {"log-output", 0, NULL, "copy the text output of cells to stderr"}, \
    {"progress-bar", 0, NULL, "print a progress line for each cell (default)"}, \
    {"no-progress-bar", 0, NULL, "do not print progress lines"}, \
    {"record", 0, NULL, "keep each cell's variables, the environment and the data order"}, \
    {"metric", 0, "NAME", "with --record, also note the value of this variable (repeatable)"}, \
    {"seed", 0, "N", "seed Python, NumPy, PyTorch, TensorFlow and DataLoader workers"}, \
    {"deterministic", 0, NULL, \
     "use deterministic algorithms and a fixed thread count; the default seed is 0"}, \
    {"replay-order", 0, "NOTEBOOK", "give DataLoaders the sample order of this recorded run"}, \
    {"order-seed", 0, "N", "change the order of shuffled DataLoaders and nothing else"}
/* clang-format on */

const struct cli_option repeat_options[] = {
    {"plan", 0, NULL, "show which cells would run, why and for how long; run nothing"},
    {"json", 0, NULL, "print the plan as JSON"},
    {"force", 0, NULL, "run and audit every cell"},
    {"keep-changed-files", 0, NULL, "do not restore the output files that were changed since"},
    COMMON_OPTIONS,
    CLI_OPTIONS_END,
};

const struct cli_option run_options[] = {
    COMMON_OPTIONS,
    {"name", 0, "NAME", "with --resume, identify the run of a script or command by this name"},
    {"need", 0, "REQUEST", "lease cores for a script or command, as in cpu=4"},
    {"from", 0, "VERSION", "with --resume, take a script or command back to this savepoint"},
    {"fork", 0, "RUN", "with --name, start at this run's last savepoint, or at that of --from"},
    {"apply", 0, NULL, "with --resume, accept the changes since the savepoint"},
    {"as-saved", 0, NULL, "with --resume, continue without those changes"},
    {"kept", 0, NULL, "with --resume, use the savepoint even if the run would start over"},
    {"elastic", 0, NULL, "with --resume, continue on any number of ranks without asking"},
    {"dry-run", 0, NULL, "with --resume, print those changes and run nothing"},
    {"drill", 0, NULL, "with --resume, kill the run early, continue it, compare and pause it"},
    {"retry", 0, "N", "with --resume, continue after a crash or a stall, N times without progress"},
    {"stall", 0, "SECONDS", "with --resume, call a run stalled after this long; 0 means never"},
    {"requeue", 0, NULL, "with --resume, save and requeue a Slurm job before it ends"},
    {"json", 0, NULL, "with --dry-run or --drill, print the result as JSON"},
    CLI_OPTIONS_END,
};

/* -r means --resume on its own, and a raw parameter in papermill's "-r NAME VALUE". */
static int is_raw_parameter(const struct cli *c, int argc, char **argv)
{
    if (argc < 2 || argv[1][0] == '-' || fnmatch("*.ipynb", argv[1], 0) == 0 ||
        run_script_is_named(argv[1]))
        return 0;
    if (c->noperands)
        return 1;
    /* The next word is the notebook if only options follow it. */
    return argc > 2 && fnmatch("-[-a-z]*", argv[2], 0) != 0;
}

/* Returns `word` with the option's name as in the table. The caller frees it. */
static char *normalize_option(const char *word)
{
    if (word[1] != '-')
        return xstrdup(word);
    size_t len = strcspn(word, "=");
    autofree char *name = xstrndup(word, len);
    for (char *p = name; (p = strchr(p, '_'));)
        *p = '-';
    if (!strcmp(name, "--parameters"))
        return xasprintf("--param%s", word + len);
    return xasprintf("%s%s", strcmp(name, "--execution-timeout") ? name : "--timeout", word + len);
}

int run_options_parse(struct cli *c, int argc, char **argv, struct err *e)
{
    const char *first = c->noperands ? c->operands[0] : "";
    int rc = run_script_refuse_launcher(first, e);
    if (rc < 0)
        return rc;
    int raw = !strcmp(argv[0], "-r") && is_raw_parameter(c, argc, argv);
    autofree char *option = normalize_option(raw ? "--parameters-raw" : argv[0]);
    char *words[] = {option, argc > 1 ? argv[1] : NULL};
    int used = cli_parse_option(c, argc > 1 ? 2 : 1, words, 0, e);
    if (used < 0 && run_script_is_named(first))
        return err_set(e, ERR_INVALID, "cannot use %.60s; put the script's own arguments after --",
                       argv[0]);
    if (used < 0)
        return used;
    struct cli_argument *arg = &c->values[c->nvalues - 1];
    if (used == 1) /* an attached value must point into argv, which outlives `option` */
        arg->value = argv[0] + strlen(argv[0]) - strlen(arg->value);
    if (!conf_word("param|parameters-raw", arg->option->name) || strchr(arg->value, '='))
        return used;
    if (used == argc)
        return err_set(e, ERR_INVALID, "parameter %.60s has no value; use NAME=VALUE or NAME VALUE",
                       arg->value);
    arg->second = argv[used];
    return used + 1;
}
