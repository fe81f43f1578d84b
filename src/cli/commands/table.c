#include "cli/commands/table.h"

#include <string.h>

/* clang-format off */
const struct cli_command *const cli_commands[] = {
    &cli_up,
    &cli_run,
    &cli_repeat,
    &cli_compare,
    &cli_repro,
    &cli_mlflow_export,
    &cli_pack,
    &cli_unpack,
    &cli_trace,
    &cli_impact,
    &cli_ps,
    &cli_log,
    &cli_show,
    &cli_diff,
    &cli_why,
    &cli_verify,
    &cli_export,
    &cli_tag,
    &cli_branch,
    &cli_forget,
    &cli_replay,
    &cli_kill,
    &cli_devices,
    &cli_exec,
    &cli_broker,
    &cli_pool,
    &cli_status,
    &cli_doctor,
    &cli_usage,
    &cli_kernelspec,
    &cli_kernel_proxy,
    &cli_store,
    &cli_sim,
    &cli_serve_bench,
    &cli_cluster,
    &cli_site,
    &cli_nodes,
    &cli_move,
    &cli_drain,
    &cli_builtin_help,
    &cli_builtin_version,
    &cli_builtin_completion,
    NULL,
};
/* clang-format on */

const struct cli_command *cli_find(const char *name)
{
    for (size_t i = 0; cli_commands[i]; i++)
        if (!strcmp(cli_commands[i]->name, name))
            return cli_commands[i];
    return NULL;
}
