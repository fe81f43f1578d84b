/* Runs the command that the user gave as operands. One thread. */
#ifndef REITOS_CLI_OPERAND_COMMAND_H
#define REITOS_CLI_OPERAND_COMMAND_H

#include "cli/core/cli.h"

/* Replaces this process. On failure, prints the reason and returns a shell's exit code: 127 if the
 * program was not found, otherwise 126. */
int exec_operand_command(const struct cli *c);

#endif
