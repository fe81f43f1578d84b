/* The options of `reitos run`, including the spellings that papermill uses. */
#ifndef REITOS_CLI_RUN_OPTIONS_H
#define REITOS_CLI_RUN_OPTIONS_H

#include "cli/core/cli.h"

extern const struct cli_option run_options[];
extern const struct cli_option repeat_options[];

/* Implements cli_command.parse_option. */
int run_options_parse(struct cli *c, int argc, char **argv, struct err *e) WARN_UNUSED;

#endif
