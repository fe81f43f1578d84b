/* Selects and runs a command. Includes the commands that describe the program itself. */
#include <signal.h>
#include <stdio.h>
#include <string.h>

#include "base/alloc.h"
#include "base/config/data_folder.h"
#include "base/crypto.h"
#include "base/files/fs.h"
#include "cli/commands/table.h"

static int run_help(struct cli *c, struct err *e);
static int run_version(struct cli *c, struct err *e);
static int run_completion(struct cli *c, struct err *e);

static const struct cli_option no_options[] = {CLI_OPTIONS_END};
static const struct cli_option version_options[] = {CLI_OUTPUT, CLI_OPTIONS_END};

const struct cli_command cli_builtin_help = {
    .name = "help",
    .operands = "[COMMAND]",
    .summary = "show help for a command",
    .options = no_options,
    .max = 1,
    .flags = CLI_NO_CONF,
    .run = run_help,
};
const struct cli_command cli_builtin_version = {
    .name = "version",
    .operands = "",
    .summary = "print the version",
    .options = version_options,
    .flags = CLI_NO_CONF,
    .run = run_version,
};
const struct cli_command cli_builtin_completion = {
    .name = "completion",
    .operands = "bash",
    .summary = "print shell completion",
    .examples = "eval \"$(reitos completion bash)\"",
    .options = no_options,
    .min = 1,
    .max = 1,
    .flags = CLI_NO_CONF,
    .run = run_completion,
};

/* --- small commands ------------------------------------------------------------------------ */

static int print_text(struct buf *b)
{
    fputs(buf_str(b), stdout);
    return 0;
}

/* Commands that exist only as %reitos magics. */
static int is_magic(const char *name)
{
    return conf_word("checkout|recompute|exclude|include|keep|need|hold|on|off", name);
}

static int unknown_command(const char *name, struct err *e)
{
    const char *names[64];
    size_t n = 0;
    while (cli_commands[n] && n < COUNTOF(names)) {
        names[n] = cli_commands[n]->name;
        n++;
    }
    const char *near = conf_nearest(name, names, n);
    if (is_magic(name))
        return err_set(e, ERR_INVALID, "%s is a notebook command; run it in a cell: %%reitos %s",
                       name, name);
    if (near)
        return err_set(e, ERR_INVALID, "unknown command %.64s; did you mean %s?", name, near);
    return err_set(e, ERR_INVALID, "unknown command %.64s; see reitos help", name);
}

static int run_help(struct cli *c, struct err *e)
{
    autobuf struct buf b = BUF_INIT(BUF_DEFAULT_MAX);
    if (!c->noperands) {
        cli_help(&b, cli_commands, cli_groups);
        return print_text(&b);
    }
    const struct cli_command *cmd = cli_find(c->operands[0]);
    if (!cmd)
        return unknown_command(c->operands[0], e);
    cli_help_command(&b, cmd);
    return print_text(&b);
}

static int run_version(struct cli *c, struct err *e)
{
    (void)e;
    if (c->json)
        printf("{\"version\": \"%s\"}\n", REITOS_VERSION);
    else
        printf("reitos %s\n", REITOS_VERSION);
    return 0;
}

static int run_completion(struct cli *c, struct err *e)
{
    autobuf struct buf b = BUF_INIT(BUF_DEFAULT_MAX);
    if (strcmp(c->operands[0], "bash") != 0)
        return err_set(e, ERR_INVALID, "no completion for %.40s; only bash is supported",
                       c->operands[0]);
    cli_completion(&b, cli_commands);
    return print_text(&b);
}

/* --- entry --------------------------------------------------------------------------------- */

/* The commands read the daemon's configuration, so that all agree on folders and kernels. */
static int load_conf(struct cli *c, struct err *e)
{
    const char *data = cli_value(c, "data");
    static const char *const flags[] = {"--data", "--mirror", "--broker"};
    const char *argv[2 * COUNTOF(flags) + 2] = {"reitos"};
    int argc = 1, used;
    for (size_t i = 0; i < COUNTOF(flags); i++)
        if (cli_given(c, flags[i] + 2)) {
            argv[argc++] = flags[i];
            argv[argc++] = cli_value(c, flags[i] + 2);
        }
    if (data && !*data)
        return err_set(e, ERR_INVALID, "--data: the path is empty");
    return conf_load(&c->conf, argc, (char **)argv, &used, e);
}

/* Reading a mirror merges its records into a data folder, which then depends on it for their
 * contents. A mirror that the user only looks at therefore gets a data folder of its own. */
static int visit_mirror(struct cli *c, struct err *e)
{
    const char *actions = c->command->writing_actions;
    if (!(c->command->flags & CLI_READS) || !cli_given(c, "mirror") || !*c->conf.mirror)
        return 0;
    if (actions && c->noperands && conf_word(actions, c->operands[0]))
        return 0;
    struct conf usual;
    char *argv[] = {(char *)"reitos", (char *)"--data", (char *)c->conf.data, NULL};
    int used, rc = conf_load(&usual, 3, argv, &used, NULL);
    bool is_own = rc == 0 && !strcmp(usual.mirror, c->conf.mirror);
    conf_free(&usual);
    if (is_own)
        return 0;
    char digest[SHA256_HEX];
    sha256_hex(c->conf.mirror, strlen(c->conf.mirror), digest);
    autofree char *own = (char *)c->conf.data; /* the configuration owns its strings */
    c->conf.data = xasprintf("%s/visited/%.16s", own, digest);
    rc = fs_mkdirs(c->conf.data, 0700, e);
    /* For child processes, which would otherwise visit it from there. */
    return rc < 0 ? rc : data_folder_remember_mirror(c->conf.data, c->conf.mirror, e);
}

static int run_command(struct cli *c, int argc, char **argv, struct err *e)
{
    const struct cli_command *cmd = c->command;
    if (cmd->flags & CLI_RAW) {
        for (int i = 0; i < argc; i++)
            c->operands[c->noperands++] = argv[i];
    } else {
        int r = cli_parse(c, argc, argv, e);
        if (r < 0)
            return r;
    }
    if (cli_given(c, "help")) {
        autobuf struct buf b = BUF_INIT(BUF_DEFAULT_MAX);
        cli_help_command(&b, cmd);
        return print_text(&b);
    }
    if (!(cmd->flags & CLI_NO_CONF)) {
        int r = load_conf(c, e);
        if (r >= 0)
            r = visit_mirror(c, e);
        if (r < 0)
            return r;
    }
    return cmd->run(c, e);
}

/* Words before the command: --data DIR, --help, --version, --man. Returns the index of the
 * command's name, argc when there is none. */
static int leading_options(struct cli *c, int argc, char **argv, struct err *e)
{
    static const struct cli_command none = {.name = "", .options = no_options};
    int i = 1;
    c->command = &none;
    while (i < argc && argv[i][0] == '-' && argv[i][1]) {
        int used = cli_parse_option(c, argc, argv, i, e);
        if (used < 0)
            return used;
        i += used;
    }
    return i;
}

/* "--man" and "--version", alone: 1 when served. */
static int informational(int argc, char **argv)
{
    autobuf struct buf b = BUF_INIT(BUF_DEFAULT_MAX);
    if (argc == 2 && !strcmp(argv[1], "--version"))
        return printf("reitos %s\n", REITOS_VERSION) > 0;
    if (argc != 2 || strcmp(argv[1], "--man") != 0)
        return 0;
    cli_man(&b, cli_commands);
    print_text(&b);
    return 1;
}

static int dispatch(struct cli *c, int argc, char **argv, struct err *e)
{
    int i = leading_options(c, argc, argv, e);
    if (i < 0)
        return i;
    if (i >= argc) {
        autobuf struct buf b = BUF_INIT(BUF_DEFAULT_MAX);
        cli_help(&b, cli_commands, cli_groups);
        if (!cli_given(c, "help")) {
            fputs(buf_str(&b), stderr);
            return 2;
        }
        return print_text(&b);
    }
    c->command = cli_find(argv[i]);
    if (!c->command)
        return unknown_command(argv[i], e);
    return run_command(c, argc - i - 1, argv + i + 1, e);
}

int cli_main(int argc, char **argv)
{
    struct err e = {0};
    if (informational(argc, argv))
        return 0;
    struct cli *c = xcalloc(1, sizeof(*c));
    c->operands = xcalloc((size_t)argc + 1, sizeof(char *));
    json_setup();
    signal(SIGPIPE, SIG_IGN);
    int r = dispatch(c, argc, argv, &e);
    const char *name = c->command ? c->command->name : "";
    if (r < 0)
        fprintf(stderr, "reitos%s%s: %s\n", *name ? " " : "", name, e.msg);
    if (fflush(stdout) != 0 && r >= 0)
        r = 1; /* the reader of our output went away, or the disk is full */
    conf_free(&c->conf);
    free(c->operands);
    free(c);
    return r < 0 ? err_exit(r) : r;
}
