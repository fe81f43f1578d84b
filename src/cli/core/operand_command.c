#include "cli/core/operand_command.h"

#include <assert.h>
#include <errno.h>
#include <signal.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#include "base/alloc.h"

#define EXIT_NOT_EXECUTABLE 126
#define EXIT_NOT_FOUND 127

int exec_operand_command(const struct cli *c)
{
    assert(c->noperands > 0);
    autofree char **argv = xcalloc((size_t)c->noperands + 1, sizeof *argv);
    memcpy(argv, c->operands, (size_t)c->noperands * sizeof *argv);
    signal(SIGPIPE, SIG_DFL); /* ignored signals would be inherited */
    signal(SIGXFSZ, SIG_DFL);
    execvp(argv[0], argv);
    int error = errno;
    fprintf(stderr, "reitos %s: cannot run %s: %s\n", c->command->name, argv[0], strerror(error));
    return error == ENOENT ? EXIT_NOT_FOUND : EXIT_NOT_EXECUTABLE;
}
