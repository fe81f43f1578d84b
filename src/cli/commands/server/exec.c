/* reitos exec: runs a command under the CUDA gate, in the same queue as notebook cells. */
#include <errno.h>
#include <string.h>

#include "base/alloc.h"
#include "base/formats/text.h"
#include "base/sys.h"
#include "cli/commands/server/exec_shim.h"
#include "cli/commands/server/job_gate.h"
#include "cli/core/ask.h"
#include "cli/core/operand_command.h"
#include "gate/visible.h"
#include "shimc/terminal_gate.h"

#define ASK_MS 5000

/* Within a cell or another job it shares that lease; otherwise it would wait for its parent. The
 * job of `reitos run` is the exception, because the queue does not choose its GPUs. Heap. */
static char *choose_tenant(const char *program)
{
    const char *tenant = sys.env(GATE_ENV_TENANT);
    if (!tenant || !*tenant || text_starts_with(tenant, GATE_RUN_PREFIX))
        return job_gate_name(GATE_JOB_PREFIX, program);
    return xstrdup(tenant);
}

static int enter_gate(const json_t *gate, const char *program, unsigned gpus, struct err *e)
{
    char visible[GATE_TEXT_MAX];
    autofree char *tenant = choose_tenant(program);
    if (setenv(VISIBLE_ENV, visible_placeholder(gpus, visible), 1) < 0)
        return err_errno(e, errno, "cannot set the environment");
    return job_gate_enter(gate, tenant, e);
}

static int run_exec(struct cli *c, struct err *e)
{
    autojson json_t *answer = NULL;
    int64_t gpus;
    terminal_gate_leave(); /* the command is a job of its own */
    int rc = cli_number(c, "gpus", 1, &gpus, e);
    if (rc == 0 && (*c->conf.broker || c->conf.lend_gpus))
        rc = exec_shim_retain(c, e);
    if (rc < 0)
        return rc;
    rc = ask_shim(c, json_pack("{s:s}", "op", "devices"), ASK_MS, &answer, e);
    if (rc < 0 && rc != ERR_UNAVAILABLE)
        return rc;
    const json_t *gate = json_object_get(answer, "gate");
    size_t installed = json_array_size(json_object_get(answer, "devices"));
    if (*c->conf.broker && strcmp(json_get_str(answer, "broker", ""), c->conf.broker) != 0)
        return err_set(e, ERR_CONFLICT,
                       "the daemon of %s does not use the broker at %s; restart it", c->conf.data,
                       c->conf.broker);
    if (!installed && json_get_bool(answer, "unavailable", 0))
        return err_set(e, ERR_UNAVAILABLE, "%s", json_get_str(answer, "fault", ""));
    if (!gate && !*c->conf.broker)
        return err_set(e, ERR_UNAVAILABLE,
                       "no GPU queue runs for %s; set lend-gpus, and restart any server",
                       c->conf.data);
    if (!gate || !installed)
        return err_set(e, ERR_UNAVAILABLE, "this host has no usable GPU; run reitos doctor --gpu");
    if (gpus < 1 || (size_t)gpus > installed)
        return err_set(e, ERR_INVALID, "--gpus must be from 1 to %zu on this host", installed);
    rc = enter_gate(gate, c->operands[0], (unsigned)gpus, e);
    if (rc < 0)
        return rc;
    return exec_operand_command(c);
}

static const struct cli_option options[] = {
    {"gpus", 0, "N", "number of GPUs that the command sees (default: 1)"},
    CLI_BROKER,
    CLI_OPTIONS_END};

const struct cli_command cli_exec = {
    .name = "exec",
    .operands = "-- COMMAND [ARGUMENT...]",
    .summary = "run a command in the same GPU queue as notebook cells",
    .description = "The command starts at once and waits for a lease at its first use of CUDA. Its "
                   "child processes share the lease. Requires a broker, or the option lend-gpus. "
                   "The exit code is the command's.",
    .examples = "reitos exec -- python train.py\nreitos exec --gpus 2 -- torchrun --nproc-per-node "
                "2 train.py\nreitos exec -- bash",
    .options = options,
    .min = 1,
    .max = -1,
    .run = run_exec,
};
