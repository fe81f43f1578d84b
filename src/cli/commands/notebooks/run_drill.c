#include "cli/commands/notebooks/run_drill.h"

#include <errno.h>
#include <string.h>
#include <unistd.h>

#include "base/alloc.h"
#include "base/config/installed.h"
#include "cli/commands/notebooks/run_choice.h"
#include "cli/commands/notebooks/run_job.h"
#include "cli/commands/notebooks/run_script.h"
#include "cli/core/python_module.h"
#include "cli/runner/run_origin.h"

#define OWN_ARGS 3 /* that reitos.script.drill.command takes before those of `reitos run` */

static int check_program(const struct cli *c, struct err *e)
{
    const char *first = c->operands[0];
    if (run_script_is_requested(c)) {
        if (access(first, R_OK) < 0)
            return err_set(e, ERR_INVALID, "%s: %s", first, strerror(errno));
        return 0;
    }
    if (run_job_is_named(c))
        return 0;
    int rc = run_script_refuse_launcher(first, e);
    if (rc < 0)
        return rc;
    return err_set(e, ERR_INVALID,
                   "--drill is for scripts and commands; in a notebook, put %%reitos drill above "
                   "the code of the long cell");
}

static int check_request(const struct cli *c, struct err *e)
{
    int rc = run_choice_check(c, e);
    if (rc < 0)
        return rc;
    if (cli_given(c, "dry-run"))
        return err_set(e, ERR_INVALID, "give either --drill or --dry-run");
    if (cli_given(c, "from"))
        return err_set(e, ERR_INVALID,
                       "give either --drill or --from; a drill continues at the last savepoint");
    const char *launcher = run_origin_find_launcher();
    if (!strcmp(basename(c->operands[0]), "srun")) /* its tasks are children of Slurm */
        launcher = "srun";
    if (launcher)
        return err_set(e, ERR_INVALID,
                       "--drill cannot kill the tasks of %s; run it as a single task, as in "
                       "reitos run --resume --drill -- torchrun ARGS",
                       launcher);
    rc = check_program(c, e);
    return rc < 0 ? rc : run_script_check_options(c, e);
}

/* Appends the options that both attempts get, and returns the new end. The words are on the heap.
 */
static char **add_options(const struct cli *c, char **end)
{
    for (int i = 0; i < c->nvalues; i++) {
        const struct cli_option *option = c->values[i].option;
        if (conf_word("drill|json|apply", option->name))
            continue;
        if (option->meta)
            *end++ = xasprintf("--%s=%s", option->name, c->values[i].value);
        else
            *end++ = xasprintf("--%s", option->name);
    }
    return end;
}

static void add_operands(const struct cli *c, char **end)
{
    int before_dashes = c->starts_with_dashes ? 0 : 1;
    for (int i = 0; i < c->noperands; i++) {
        if (i == before_dashes)
            *end++ = xstrdup("--");
        *end++ = xstrdup(c->operands[i]);
    }
}

int run_drill(const struct cli *c, struct err *e)
{
    struct paths paths;
    int rc = check_request(c, e);
    if (rc < 0)
        return rc;
    size_t count = OWN_ARGS + (size_t)c->nvalues + 1 + (size_t)c->noperands;
    autofree char **args = xcalloc(count + 1, sizeof *args);
    args[0] = xstrdup(c->conf.data);
    args[1] = xstrdup(cli_given(c, "json") ? "json" : "text");
    args[2] = xstrdup(cli_given(c, "apply") ? "--apply" : "");
    add_operands(c, add_options(c, args + OWN_ARGS));
    paths_find(&paths, &c->conf);
    struct python_module module = {.python = paths.python,
                                   .name = "reitos.script.drill.command",
                                   .args = (const char *const *)args,
                                   .isolated = true};
    rc = python_module_exec(&module, e);
    paths_free(&paths);
    for (char **word = args; *word; word++)
        free(*word);
    return rc;
}
