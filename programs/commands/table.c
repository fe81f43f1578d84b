#include "cli/commands/table.h"

#include <string.h>

/* clang-format off */
const struct cli_command *const cli_commands[] = {
    &cli_up,
    &cli_status,
    &cli_ps,
    &cli_kill,
    &cli_kernelspec,
    &cli_kernel_proxy,
    &cli_kernel_store,
    &cli_doctor,

    &cli_run,
    &cli_runs,
    &cli_repeat,
    &cli_pack,
    &cli_unpack,

    &cli_compare,
    &cli_repro,
    &cli_mlflow_export,
    &cli_trace,
    &cli_impact,

    &cli_log,
    &cli_show,
    &cli_diff,
    &cli_why,
    &cli_tag,
    &cli_branch,
    &cli_verify,
    &cli_export,
    &cli_recover,
    &cli_forget,
    &cli_replay,
    &cli_store,

    &cli_devices,
    &cli_exec,
    &cli_usage,
    &cli_broker,
    &cli_admin,
    &cli_pool,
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

const struct cli_group cli_groups[] = {
    {"Server and kernels", &cli_up},
    {"Running notebooks", &cli_run},
    {"Reproducibility", &cli_compare},
    {"Versions", &cli_log},
    {"GPUs and other resources", &cli_devices},
    {"Clusters", &cli_cluster},
    {"About this program", &cli_builtin_help},
    {NULL, NULL},
};
/* clang-format on */

const struct cli_command *cli_find(const char *name)
{
    for (size_t i = 0; cli_commands[i]; i++)
        if (!strcmp(cli_commands[i]->name, name))
            return cli_commands[i];
    return NULL;
}
