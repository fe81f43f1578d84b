/* reitos up: the daemon, in the foreground. */
#include <errno.h>
#include <unistd.h>

#include "base/alloc.h"
#include "base/config/installed.h"
#include "cli/core/cli.h"

static int run_up(struct cli *c, struct err *e)
{
    const char *data = cli_value(c, "data"), *mirror = cli_value(c, "mirror");
    autofree char *program = installed_program("reitosd");
    autofree char **argv = xcalloc((size_t)c->noperands + 6, sizeof(char *));
    int n = 0;
    argv[n++] = program;
    if (data) {
        argv[n++] = (char *)"--data";
        argv[n++] = (char *)data;
    }
    if (mirror) {
        argv[n++] = (char *)"--mirror";
        argv[n++] = (char *)mirror;
    }
    for (int i = 0; i < c->noperands; i++)
        argv[n++] = c->operands[i];
    execv(program, argv);
    return err_errno(e, errno, "%s", program);
}

static const struct cli_option options[] = {CLI_OPTIONS_END};

const struct cli_command cli_up = {
    .name = "up",
    .operands = "[REITOSD_OPTIONS]",
    .summary = "start the daemon and print its URL",
    .description = "Runs reitosd in the foreground with the same options: see reitosd --help.",
    .examples = "reitos up\nreitos up --root ~/notebooks --listen 127.0.0.1:0",
    .options = options,
    .max = -1,
    .flags = CLI_RAW | CLI_NO_CONF,
    .run = run_up,
};
