#include "cli/commands/notebooks/run_choice.h"

#include <fnmatch.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#include "base/alloc.h"
#include "base/sys.h"
#include "cli/runner/resume_plan.h"

#define VARIABLE "REITOS_CONTINUE"
#define DRY_RUN "REITOS_DRY_RUN" /* "text" or "json"; see script/common/dry_run.py */
#define FORK "REITOS_FORK"       /* see script/back/fork_request.py */
#define ANSWERS "apply|as-saved"
#define VERSION_DIGITS_MAX 15

int run_choice_check_from(const struct cli *c, struct err *e)
{
    const char *version = cli_value(c, "from");
    if (!version)
        return 0;
    size_t digits = strspn(version, "0123456789");
    if (version[digits] || digits > VERSION_DIGITS_MAX || strspn(version, "0") == digits)
        return err_set(e, ERR_INVALID,
                       "--from needs the number of a savepoint, as `reitos runs show` lists them");
    return 0;
}

static int check_fork(const struct cli *c, struct err *e)
{
    if (!cli_given(c, "fork"))
        return 0;
    if (!*cli_value(c, "fork"))
        return err_set(e, ERR_INVALID, "--fork needs a run, as `reitos runs` lists them");
    if (!cli_given(c, "name"))
        return err_set(e, ERR_INVALID, "--fork needs --name, which names the new run");
    if (cli_given(c, "drill"))
        return err_set(e, ERR_INVALID, "give either --drill or --fork");
    return 0;
}

int run_choice_check(const struct cli *c, struct err *e)
{
    static const char *const choices[] = {"apply", "as-saved", "dry-run", "from", "fork",   "drill",
                                          "retry", "stall",    "requeue", "kept", "elastic"};
    static const char *const writing[] = {"prepare-only", "record",     "seed",
                                          "replay-order", "order-seed", "deterministic"};
    for (size_t i = 0; i < COUNTOF(choices); i++)
        if (cli_given(c, choices[i]) && !cli_given(c, "resume"))
            return err_set(e, ERR_INVALID,
                           "--%s needs --resume; put the script's own arguments after --",
                           choices[i]);
    if (cli_given(c, "apply") && cli_given(c, "as-saved"))
        return err_set(e, ERR_INVALID, "give either --apply or --as-saved");
    if (cli_given(c, "json") && !cli_given(c, "dry-run") && !cli_given(c, "drill"))
        return err_set(
            e, ERR_INVALID,
            "--json needs --dry-run or --drill; put the script's own arguments after --");
    for (size_t i = 0; i < COUNTOF(writing); i++)
        if (cli_given(c, "dry-run") && cli_given(c, writing[i]))
            return err_set(e, ERR_INVALID, "--dry-run runs nothing; leave out --%s", writing[i]);
    int rc = check_fork(c, e);
    return rc < 0 ? rc : run_choice_check_from(c, e);
}

/* An answer to the plan overrules the one that the environment has. Its other words stay. */
static void export_answer(const char *answer)
{
    autofree char *old = xstrdup(sys.env(VARIABLE) ? sys.env(VARIABLE) : "");
    autofree char *words = xstrdup(answer);
    char *rest = old;
    for (char *word; (word = strsep(&rest, ", \t\n"));) {
        if (!*word || (conf_word(ANSWERS, word) && conf_word(ANSWERS, answer)))
            continue;
        autofree char *before = words;
        words = xasprintf("%s,%s", before, word);
    }
    sys_set_env(VARIABLE, words);
}

int run_choice_export(const struct cli *c, struct err *e)
{
    int rc = run_choice_check(c, e);
    if (rc < 0)
        return rc;
    static const char *const words[] = {"apply", "as-saved", "kept", "elastic"};
    for (size_t i = 0; i < COUNTOF(words); i++)
        if (cli_given(c, words[i]))
            export_answer(words[i]);
    if (cli_given(c, "dry-run"))
        sys_set_env(DRY_RUN, cli_given(c, "json") ? "json" : "text");
    if (cli_given(c, "fork")) {
        const char *version = cli_given(c, "from") ? cli_value(c, "from") : "0";
        autofree char *request = xasprintf("%s %s", version, cli_value(c, "fork"));
        sys_set_env(FORK, request);
    }
    return 0;
}

bool run_choice_goes_back(const struct cli *c)
{
    return cli_given(c, "from") && !cli_given(c, "fork");
}

bool run_choice_is_fork(void)
{
    return sys.env(FORK) != NULL;
}

bool run_choice_answer_requeue(void)
{
    const char *count = sys.env("SLURM_RESTART_COUNT");
    struct resume_rules given = resume_rules_parse(sys.env(VARIABLE));
    if (!count || !strcmp(count, "0") || isatty(STDIN_FILENO) || sys.env(DRY_RUN))
        return false;
    if (given.accepts_any_edit) /* --apply was meant for the plan of the job's first attempt */
        sys_set_env("REITOS_SHOWN_PLAN", "earlier");
    if (given.accepts_any_edit || given.accepts_changed_code || given.starts_edited_again)
        return false;
    export_answer("as-saved");
    return true;
}

bool run_choice_can_start_dry(const struct cli *c)
{
    const char *program = basename(c->operands[0]);
    for (int i = 1; i < c->noperands; i++) /* with these, a launcher starts no new Python */
        if (!fnmatch("--no[-_]p*", c->operands[i], 0) || !fnmatch("--run[-_]p*", c->operands[i], 0))
            return false;
    return conf_word("torchrun|accelerate", program) || run_choice_starts_python(c);
}

bool run_choice_starts_python(const struct cli *c)
{
    const char *program = basename(c->operands[0]);
    if (fnmatch("python*([0-9.])", program, FNM_EXTMATCH) != 0)
        return false;
    for (int i = 1; i < c->noperands; i++) {
        const char *word = c->operands[i];
        if (word[0] != '-' || !strcmp(word, "-m"))
            return true;
        if (!conf_word("-u|-B|-O|-OO|-P|-s", word))
            return false;
    }
    return false;
}

void run_choice_print_start(const struct cli *c, const char *code, const char *text)
{
    if (!cli_given(c, "json")) {
        puts(text);
        return;
    }
    autojson json_t *plan = json_pack("{s:s,s:[],s:{s:s,s:s}}", "outcome", "no-savepoint",
                                      "changes", "reason", "code", code, "text", text);
    autofree char *line = json_text(plan);
    puts(line);
}
