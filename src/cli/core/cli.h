/* What all commands share: option parsing, help text and result tables.
 * One file per command; each exports a `struct cli_command`.
 *
 * Exit codes: 0 done, 1 the work failed, 2 wrong use, 3 a service is not available, 130 and 143
 * ended by SIGINT and SIGTERM. Results go to stdout; progress and errors to stderr, errors as one
 * line "reitos COMMAND: what happened, to which thing; what to do". One thread.
 */
#ifndef REITOS_CLI_CLI_H
#define REITOS_CLI_CLI_H

#include "base/buf.h"
#include "base/config/conf.h"
#include "base/err.h"
#include "base/formats/json.h"

struct cli_option {
    const char *name; /* without dashes; NULL ends a table */
    char letter;      /* 0: none */
    const char *meta; /* NULL: a switch. "json|table": one of these words */
    const char *help;
};

#define CLI_OUTPUT                                                    \
    {                                                                 \
        "output", 'o', "json|table", "output format (default: table)" \
    }
#define CLI_BROKER                                                                            \
    {                                                                                         \
        "broker", 0, "SOCKET|none", "the host's broker (default: as configured, or detected)" \
    }
#define CLI_OPTIONS_END     \
    {                       \
        NULL, 0, NULL, NULL \
    }

struct cli;
/* Returns the exit code, or a negative error that the caller prints. */
typedef int (*cli_run_fn)(struct cli *c, struct err *e);

enum {
    CLI_RAW = 1,     /* everything after the name is handed on as it is */
    CLI_NO_CONF = 2, /* works without a valid configuration */
    CLI_PASS = 4,    /* options that are unknown here are operands: another program knows them */
    CLI_READS = 8,   /* it only reads saved state, except for its `writing_actions` */
};

struct cli_command {
    const char *name;
    const char *operands;    /* "NOTEBOOK", "[KERNEL...]", "" */
    const char *summary;     /* one line */
    const char *description; /* paragraphs, or NULL */
    const char *examples;    /* lines of commands, or NULL */
    const struct cli_option *options;
    int min, max; /* operands; max -1: any number */
    int flags;
    const char *writing_actions; /* values of the first operand, as in "gc|delete"; or NULL */
    cli_run_fn run;
    /* Optional replacement for cli_parse_option; the option is argv[0]. */
    int (*parse_option)(struct cli *c, int argc, char **argv, struct err *e);
};

/* A heading in the list of commands. It covers those from `first` up to the next heading. */
struct cli_group {
    const char *title;
    const struct cli_command *first;
};

extern const struct cli_option cli_globals[];

#define CLI_VALUES_MAX 256

struct cli_argument {
    const struct cli_option *option;
    const char *value;  /* "" for switches */
    const char *second; /* for an option with two values, otherwise NULL */
};

struct cli {
    const struct cli_command *command;
    char **operands;
    int noperands;
    struct conf conf;                           /* of commands without CLI_NO_CONF */
    struct cli_argument values[CLI_VALUES_MAX]; /* options as given, in order */
    int nvalues;
    int json;               /* -o json */
    int starts_with_dashes; /* `--` precedes all operands */
    char **after_dashes;    /* the first of `operands` after `--`; NULL without one */
};

/* Takes the words after the command's name apart. `c->command` is set; operands are collected in
 * `c->operands` (room for argc pointers is made by the caller). ERR_INVALID. */
int cli_parse(struct cli *c, int argc, char **argv, struct err *e) WARN_UNUSED;
/* Parses the option at argv[i]. Returns the number of entries used, or ERR_INVALID. */
int cli_parse_option(struct cli *c, int argc, char **argv, int i, struct err *e) WARN_UNUSED;
int cli_given(const struct cli *c, const char *option);
const char *cli_value(const struct cli *c, const char *option);      /* the last one, or NULL */
const char *cli_nth(const struct cli *c, const char *option, int n); /* n-th from 0, or NULL */
/* A number of seconds or lines; `def` when not given. */
int cli_number(const struct cli *c, const char *option, int64_t def, int64_t *ret,
               struct err *e) WARN_UNUSED;

/* Texts (cli_text.c). `commands` ends with NULL, and `groups` with an entry of NULLs. */
void cli_help(struct buf *out, const struct cli_command *const *commands,
              const struct cli_group *groups);
void cli_help_command(struct buf *out, const struct cli_command *cmd);
void cli_man(struct buf *out, const struct cli_command *const *commands);
void cli_completion(struct buf *out, const struct cli_command *const *commands);

/* Prints `rows` (array of objects, borrowed): as JSON, or the columns as an aligned table. */
struct cli_column {
    const char *key, *title;
    int right; /* aligned */
};
void cli_print_rows(const struct cli *c, const json_t *rows, const struct cli_column *columns,
                    size_t n);
void cli_format_rows(struct buf *out, const json_t *rows, const struct cli_column *columns,
                     size_t n);
void cli_print_json(const json_t *v);

#endif
