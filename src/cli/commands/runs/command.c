/* reitos runs: its options, the choice of an action, and the two actions that only read. */
#include <limits.h>
#include <string.h>

#include "base/alloc.h"
#include "base/messages.h"
#include "cli/commands/runs/runs.h"
#include "cli/core/terminal_text.h"

static int read_list(const struct cli *c, json_t **ret, struct err *e)
{
    autoruns struct runs_source source;
    int rc = runs_source_open(c, &source, e);
    return rc < 0 ? rc : runs_source_list(&source, true, ret, e);
}

static bool has_damage(const json_t *list)
{
    const json_t *rows = json_object_get(list, "runs");
    json_foreach_item(row, rows)
        if (json_get_bool(row, "damaged", 0))
            return true;
    return false;
}

static int list_runs(struct cli *c, struct err *e)
{
    autojson json_t *list = NULL;
    int rc = read_list(c, &list, e);
    if (rc >= 0 && has_damage(list)) { /* a garbage collection may have moved chunks meanwhile */
        json_decref(STEAL(list));
        rc = read_list(c, &list, e);
    }
    if (rc < 0)
        return rc;
    if (c->json) {
        runs_print_json(list);
        return 0;
    }
    if (json_array_size(json_object_get(list, "runs")))
        runs_print_list(list);
    else
        runs_print_line(stdout, MSG_RUNS_NONE_TEXT, c->conf.data);
    runs_warn_of_mirror(list);
    if (has_damage(list))
        runs_print_line(stderr, MSG_RUNS_DAMAGED_TEXT);
    return 0;
}

static int show_run(struct cli *c, struct err *e)
{
    autojson json_t *run = NULL;
    int rc = runs_find(c, c->operands[1], &run, e);
    if (rc < 0)
        return rc;
    if (c->json)
        runs_print_json(run);
    else
        runs_print_details(run);
    return 0;
}

static const struct action {
    const char *name, *usage;
    int min, max; /* operands, with the action's name */
    const char *options;
    cli_run_fn run;
} actions[] = {
    {"list", "", 0, 1, "json|output", list_runs},
    {"show", "RUN", 2, 2, "json|output", show_run},
    {"continue", "RUN [-- ARGUMENT...]", 2, INT_MAX, "from|apply|as-saved|dry-run|json",
     runs_continue},
    {"export", "RUN [VARIABLE FILE]", 2, 4, "from", runs_export},
    {"pause", "RUN", 2, 2, "json|output", runs_pause},
    {"delete", "RUN", 2, 2, "json|output|force", runs_delete},
};

static int run_action(struct cli *c, const struct action *action, struct err *e)
{
    if (c->noperands < action->min || c->noperands > action->max)
        return err_set(e, ERR_INVALID, "usage: reitos runs %s %s", action->name, action->usage);
    for (int i = 0; i < c->nvalues; i++) {
        const char *option = c->values[i].option->name;
        if (!conf_word("data|mirror", option) && !conf_word(action->options, option))
            return err_set(e, ERR_INVALID, "%s has no option --%s", action->name, option);
    }
    c->json |= cli_given(c, "json");
    return action->run(c, e);
}

static int dispatch_action(struct cli *c, struct err *e)
{
    const char *name = c->noperands ? c->operands[0] : "list";
    for (size_t i = 0; i < COUNTOF(actions); i++)
        if (!strcmp(actions[i].name, name))
            return run_action(c, &actions[i], e);
    return err_set(e, ERR_INVALID,
                   "unknown action %.40s; use show, continue, export, pause or delete", name);
}

static int run_runs(struct cli *c, struct err *e)
{
    int rc = dispatch_action(c, e);
    if (rc >= 0)
        return rc;
    autofree char *clean = terminal_text_clean(e->msg); /* it may quote a name */
    return err_set(e, rc, "%s", clean);
}

static const struct cli_option options[] = {
    {"json", 0, NULL, "print JSON, as -o json does"},
    {"from", 0, "VERSION", "continue, export: use this savepoint instead of the last"},
    {"apply", 0, NULL, "continue: accept the changes that the plan lists"},
    {"as-saved", 0, NULL, "continue: keep the saved code and settings"},
    {"dry-run", 0, NULL, "continue: only show the plan"},
    {"force", 0, NULL, "delete: also if it has tags, or may be running on another host"},
    CLI_OUTPUT,
    CLI_OPTIONS_END};

const struct cli_command cli_runs = {
    .name = "runs",
    .operands = "[show|continue|pause|delete RUN | export RUN [VARIABLE FILE]]",
    .summary = "list notebooks' and scripts' runs, and continue, pause or delete one",
    .description =
        "Without an action, lists the runs of the data folder and its mirror. No server is needed. "
        "RUN is a name or an ID from the list, or the path of a script, a run file or a notebook.\n"
        "show lists a run's savepoints; * marks the one at which it continues.\n"
        "continue repeats its command in its folder. Arguments after -- replace the script's.\n"
        "export writes one variable to a new file, whose ending gives the format: .safetensors, "
        ".pt, .npz, .npy, .json or .pkl. A folder gets save_pretrained(). Without a variable, it "
        "lists the models and optimizers.\n"
        "pause makes it take a savepoint and stop.\n"
        "delete removes its savepoints, also from the mirror, and a script's run files. It cannot "
        "be undone. A notebook keeps the versions of its cells.",
    .examples = "reitos runs\nreitos runs show train.py\n"
                "reitos runs continue train.py --from 12 --apply -- --lr 0.01\n"
                "reitos runs export train.py model model.pt\nreitos runs pause train.py",
    .options = options,
    .max = -1,
    .flags = CLI_READS,
    .writing_actions = "continue|pause|delete",
    .run = run_runs,
};
