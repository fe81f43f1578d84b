/* Runs the command of `reitos run --resume -- COMMAND` as a child that seems to be this process: it
 * has the same streams and process group, gets each signal once, and dies if this one is killed.
 * Blocking; one thread. */
#ifndef REITOS_CLI_COMMAND_PROCESS_H
#define REITOS_CLI_COMMAND_PROCESS_H

#include <stdbool.h>

#include "cli/core/cli.h"

struct command_process {
    const struct cli *cli; /* its operands are the command */
    char **environment;
    int patience_s;
    void (*on_long_run)(void *arg); /* once, when the command has run for `patience_s` */
    void *arg;
    void (*on_start)(void *arg); /* after the last fork(), so it may start threads */
    /* Optional; it may suspend the command, which is resumed once it has the signal. */
    void (*on_sigterm)(void *arg, bool is_relayed);
};

struct command_end {
    int status;           /* as from waitpid() */
    bool was_signalled;   /* this process received a signal that may end a job */
    bool was_terminated;  /* one was SIGTERM */
    bool relayed_sigterm; /* it came to this process alone, so only the command has it */
};

/* Those signals stay blocked afterwards. A command that cannot start exits as in a shell. */
int command_process_run(const struct command_process *command, struct command_end *ret,
                        struct err *e) WARN_UNUSED;

/* Linux gives a container's first process no signal that it does not handle, and kills all others
 * when it exits. If this process is that one or its child, the call returns only in a new child.
 * This process relays signals and reaps orphans, waits until the stores of scripts have written
 * their last savepoints, and then ends as the child did. */
int command_process_guard_container(struct err *e) WARN_UNUSED;

/* Ends this process as the command ended. */
_Noreturn void command_process_exit(int status);

#endif
