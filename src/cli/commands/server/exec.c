/* reitos exec: runs a command under the CUDA gate, in the same queue as notebook cells. */
#include <ctype.h>
#include <errno.h>
#include <string.h>

#include "base/alloc.h"
#include "base/sys.h"
#include "cli/commands/server/exec_shim.h"
#include "cli/core/ask.h"
#include "cli/core/operand_command.h"
#include "gate/defaults.h"
#include "gate/visible.h"
#include "shimc/terminal_gate.h"

#define ASK_MS 5000

/* "exec:4711:python" */
static char *job_name(const char *program)
{
    const char *slash = strrchr(program, '/');
    char *name = xasprintf(GATE_JOB_PREFIX "%d:%.20s", (int)getpid(), slash ? slash + 1 : program);
    for (char *at = name; *at; at++)
        if (!isascii(*at) || !isgraph((unsigned char)*at))
            *at = '_';
    return name;
}

static int enter_gate(const json_t *gate, const char *program, unsigned gpus, struct err *e)
{
    char visible[GATE_TEXT_MAX];
    const char *others = sys.env("LD_PRELOAD"), *tenant = sys.env(GATE_ENV_TENANT);
    autofree char *preload = xasprintf("%s%s%s", json_get_str(gate, "library", ""),
                                       others ? ":" : "", others ? others : "");
    /* Within a cell or another job it shares that lease; otherwise it would wait for its parent. */
    autofree char *name = tenant && *tenant ? xstrdup(tenant) : job_name(program);
    if (setenv("LD_PRELOAD", preload, 1) < 0 || setenv(GATE_ENV_TENANT, name, 1) < 0 ||
        setenv(GATE_ENV_SOCKET, json_get_str(gate, "socket", ""), 1) < 0 ||
        setenv(VISIBLE_ENV, visible_placeholder(gpus, visible), 1) < 0)
        return err_errno(e, errno, "cannot set the environment");
    for (size_t i = 0; i < COUNTOF(gate_defaults); i++)
        if (setenv(gate_defaults[i].name, gate_defaults[i].value, 0) < 0)
            return err_errno(e, errno, "cannot set the environment");
    return 0;
}

static int run_exec(struct cli *c, struct err *e)
{
    autojson json_t *answer = NULL;
    int64_t gpus;
    terminal_gate_leave(); /* the command is a job of its own */
    int rc = cli_number(c, "gpus", 1, &gpus, e);
    if (rc == 0 && *c->conf.broker)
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
        return err_set(e, ERR_UNAVAILABLE, "no GPU queue runs for %s; start reitosd --lend-gpus",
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
    .description =
        "The command starts at once and waits for a lease at its first use of CUDA. Its "
        "child processes share the lease. Requires a broker, or a daemon started with --lend-gpus. "
        "The exit code is the command's.",
    .examples = "reitos exec -- python train.py\nreitos exec --gpus 2 -- torchrun --nproc-per-node "
                "2 train.py\nreitos exec -- bash",
    .options = options,
    .min = 1,
    .max = -1,
    .run = run_exec,
};
