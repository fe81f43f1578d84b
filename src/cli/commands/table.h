/* The command table, which drives dispatch, help, the man page and shell completion.
 * To add a command, declare it here and list it in its group in table.c. Main thread only. */
#ifndef REITOS_CLI_TABLE_H
#define REITOS_CLI_TABLE_H

#include "cli/core/cli.h"

extern const struct cli_command cli_admin;
extern const struct cli_command cli_branch;
extern const struct cli_command cli_builtin_completion;
extern const struct cli_command cli_builtin_help;
extern const struct cli_command cli_builtin_version;
extern const struct cli_command cli_cluster;
extern const struct cli_command cli_compare;
extern const struct cli_command cli_mlflow_export;
extern const struct cli_command cli_repro;
extern const struct cli_command cli_site;
extern const struct cli_command cli_devices;
extern const struct cli_command cli_exec;
extern const struct cli_command cli_broker;
extern const struct cli_command cli_diff;
extern const struct cli_command cli_doctor;
extern const struct cli_command cli_drain;
extern const struct cli_command cli_export;
extern const struct cli_command cli_runs;
extern const struct cli_command cli_forget;
extern const struct cli_command cli_impact;
extern const struct cli_command cli_kernel_proxy;
extern const struct cli_command cli_kernel_store;
extern const struct cli_command cli_kernelspec;
extern const struct cli_command cli_kill;
extern const struct cli_command cli_log;
extern const struct cli_command cli_move;
extern const struct cli_command cli_nodes;
extern const struct cli_command cli_pack;
extern const struct cli_command cli_pool;
extern const struct cli_command cli_ps;
extern const struct cli_command cli_recover;
extern const struct cli_command cli_replay;
extern const struct cli_command cli_run;
extern const struct cli_command cli_repeat;
extern const struct cli_command cli_serve_bench;
extern const struct cli_command cli_show;
extern const struct cli_command cli_sim;
extern const struct cli_command cli_status;
extern const struct cli_command cli_store;
extern const struct cli_command cli_tag;
extern const struct cli_command cli_trace;
extern const struct cli_command cli_unpack;
extern const struct cli_command cli_up;
extern const struct cli_command cli_usage;
extern const struct cli_command cli_verify;
extern const struct cli_command cli_why;

extern const struct cli_command *const cli_commands[]; /* in help order; NULL-terminated */
extern const struct cli_group cli_groups[];            /* in the same order */

const struct cli_command *cli_find(const char *name); /* NULL if unknown */

/* Runs the command in argv, prints any error, and returns the exit code. */
int cli_main(int argc, char **argv);

#endif
