/* reitos run: connects a run with the recorder, if an option asks for it. */
#include "base/sys.h"
#include "cli/commands/notebooks/command_process.h"
#include "cli/commands/notebooks/run_choice.h"
#include "cli/commands/notebooks/run_drill.h"
#include "cli/commands/notebooks/run_job.h"
#include "cli/commands/notebooks/run_options.h"
#include "cli/commands/notebooks/run_script.h"
#include "cli/commands/notebooks/run_supervisor.h"
#include "compare/commands/recorded_run.h"
#include "compare/commands/recorder.h"

static int run_plain(struct run *r, const struct cli *c, struct err *e)
{
    return run_notebook(r, c, (struct run_steps){0}, e);
}

static int run_run(struct cli *c, struct err *e)
{
    int rc = run_supervisor_check(c, e);
    if (rc >= 0 && !sys.env("REITOS_STEP")) /* a job knows its steps by their process IDs */
        rc = command_process_guard_container(e);
    if (rc < 0)
        return rc;
    if (cli_given(c, "drill"))
        return run_drill(c, e);
    if (run_supervisor_is_requested(c))
        return run_supervisor(c, e);
    rc = run_choice_export(c, e);
    if (rc < 0)
        return rc;
    if (run_script_is_requested(c))
        return run_script(c, e);
    if (run_job_is_named(c))
        return run_job(c, e);
    rc = run_script_refuse_launcher(c->operands[0], e);
    if (rc < 0)
        return rc;
    if (c->noperands > 2)
        return err_set(e, ERR_INVALID, "unexpected argument %.64s; see reitos help run",
                       c->operands[2]);
    return run_command(c, recorder_is_requested(c) ? run_recorded : run_plain, e);
}

const struct cli_command cli_run = {
    .name = "run",
    .operands = "NOTEBOOK [OUTPUT] | SCRIPT.py [-- ARG...] | --resume -- COMMAND...",
    .summary = "run a notebook from top to bottom, or a script",
    .description = "Starts a kernel, runs the code cells in order and writes the result to OUTPUT. "
                   "No daemon is needed. Use - for standard input or output. The output file is "
                   "saved periodically and when the run stops.\n"
                   "Parameters are injected after the cell tagged parameters, or at the top. "
                   "Parameter options can be repeated. Cells tagged skip-execution are not run.\n"
                   "The first error stops the run with exit code 1, unless --allow-errors is given "
                   "or the cell is tagged raises-exception. sys.exit(0) stops it with exit code 0. "
                   "Ctrl-C interrupts the cell, saves the notebook and exits with code 130.\n"
                   "With --resume, a run that failed, timed out or was killed continues at the "
                   "first unfinished or changed cell. The first run must also use --resume.\n"
                   "If a setting or input has changed since the savepoint, the run prints its plan "
                   "and exits with code 2. Repeat it with --apply or --as-saved.\n"
                   "With --record, the variables after each cell are kept for reitos compare.\n"
                   "A script runs as under plain Python. With --resume it takes savepoints, and "
                   "the same command continues it after a kill. -o then names its run file "
                   "(default: NAME.resume). --from goes back to an earlier savepoint, also for "
                   "a day after the script has finished.\n"
                   "With --resume -- COMMAND, the Python programs that the command starts take "
                   "savepoints in their own interpreters. Their run files are in "
                   "NAME.resume.d, and -o sets NAME.\n"
                   "With --drill, a script or command is killed soon after an early savepoint, "
                   "continued and then paused. The exit code is 0 if the repeated steps match, "
                   "and otherwise 1. The same command without --drill continues the run.",
    .examples = "reitos run train.ipynb\n"
                "reitos run train.ipynb -o out/lr3.ipynb -p lr=0.001 -p layers='[64, 32]'\n"
                "reitos run train.ipynb out.ipynb -p lr 0.001 -r tag 007 -f params.yaml\n"
                "reitos run report.ipynb --timeout 600 --allow-errors\n"
                "reitos run overnight.ipynb --resume\n"
                "reitos run train.py --resume -- --epochs 90\n"
                "reitos run train.py --resume --from 4 --apply -- --epochs 90 --lr 0.01\n"
                "reitos run train.py --resume --drill -- --epochs 90\n"
                "reitos run --resume -- python -m lab.train --epochs 90\n"
                "reitos run train.ipynb a.ipynb --record --seed 7 --deterministic",
    .options = run_options,
    .parse_option = run_options_parse,
    .min = 1,
    .max = -1,
    .run = run_run,
};
