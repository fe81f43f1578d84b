/* --apply, --as-saved and --dry-run: the user's answer to the plan for continuing a run.
 *
 * The answer reaches the run's processes as words of REITOS_CONTINUE. They make the plan
 * (python/reitos/autosave/planning). */
#ifndef REITOS_CLI_RUN_CHOICE_H
#define REITOS_CLI_RUN_CHOICE_H

#include <stdbool.h>

#include "cli/core/cli.h"

/* Checks that the options fit together. ERR_INVALID. */
int run_choice_check(const struct cli *c, struct err *e) WARN_UNUSED;

/* Checks the options, and adds their words to the environment. Call it before threads start. */
int run_choice_export(const struct cli *c, struct err *e) WARN_UNUSED;

/* Makes a notebook continue as saved if Slurm has requeued its job, and the command has no answer
 * of its own. Returns whether it has done so. Its --apply accepts no newer change. */
bool run_choice_answer_requeue(void);

/* Whether --from takes the run itself back. With --fork, it names a savepoint of the original. */
bool run_choice_goes_back(const struct cli *c);
/* Whether this process or the command around it has --fork. Call run_choice_export() first. */
bool run_choice_is_fork(void);
/* Whether the command is Python itself, with a script or module that the hook will see. */
bool run_choice_starts_python(const struct cli *c);

/* Checks the value of --from, if it is given. run_choice_export() includes this. */
int run_choice_check_from(const struct cli *c, struct err *e) WARN_UNUSED;

/* Whether the command is sure to reach our hook before it runs any of the user's code. */
bool run_choice_can_start_dry(const struct cli *c);

/* Prints the result of a dry run that has no savepoint to compare with. */
void run_choice_print_start(const struct cli *c, const char *code, const char *text);

#endif
