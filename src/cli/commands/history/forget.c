/* reitos forget: a name or a version erased, also from the disk. */
#include <stdio.h>
#include <string.h>

#include "cli/commands/history/versions.h"

/* 12, head, main~3; tags and branches could be names, and are not taken. */
static int is_version(const char *s)
{
    return s[strspn(s, "0123456789")] == 0 || strchr(s, '~') || strstr(s, ".ipynb:") ||
           !strcmp(s, "head");
}

static void print_list(const json_t *answer, const char *key, const char *said)
{
    const json_t *list = json_object_get(answer, key);
    if (!json_array_size(list))
        return;
    fputs(said, stdout);
    json_foreach_item(v, list) {
        if (json_is_string(v))
            printf(" %s", json_string_value(v));
        else
            printf(" %lld", (long long)json_integer_value(v));
    }
    putchar('\n');
}

static void print(const struct cli *c, const json_t *a, const char *what)
{
    long long freed = json_get_int(a, "freed", 0);
    if (json_object_get(a, "version")) {
        printf("Erased version %s; %lld bytes freed\n", what, freed);
        return;
    }
    printf("Erased %s from %lld versions; %lld bytes freed\n", what,
           (long long)json_get_int(a, "versions", 0), freed);
    print_list(a, "lost", "Variables that cannot be restored without it:");
    print_list(a, "held", "WARNING: its objects remain in these variables:");
    print_list(a, "unreadable", "Damaged versions, left unchanged:");
    if (json_get_int(a, "elsewhere", 0))
        printf("Other saved data contains the same bytes: %lld chunks remain\n",
               (long long)json_get_int(a, "elsewhere", 0));
    print_list(a, "mentioned",
               cli_given(c, "sources")
                   ? "Cleared cell source that mentions the variable in versions"
                   : "Cell source still mentions the variable (--sources clears it) in versions");
}

static int run_forget(struct cli *c, struct err *e)
{
    int turned = versions_is_notebook(c->operands[0]) && !versions_is_notebook(c->operands[1]);
    const char *what = c->operands[turned], *of = c->operands[!turned];
    autojson json_t *answer = NULL;
    json_t *q =
        json_pack("{s:s,s:s,s:b,s:b}", "what", "forget", is_version(what) ? "version" : "name",
                  what, "sources", cli_given(c, "sources"), "force", cli_given(c, "force"));
    int rc = versions_ask(c, of, q, VERSIONS_WRITES_STORE | VERSIONS_EXACT_NAME, &answer, e);
    if (rc < 0)
        return rc;
    if (c->json)
        cli_print_json(answer);
    else
        print(c, answer, what);
    if (!c->json)
        puts("Copies may remain in other variables, the notebook file, IPython's history, a "
             "kernel's "
             "stored output, samples beside a script, and a mirror, which erases later and may "
             "keep old copies.");
    const char *remains = json_get_str(answer, "remains", NULL);
    return remains ? err_set(e, ERR_IO,
                             "removed from all versions, but the data may remain on disk: %s. Run "
                             "reitos store gc --exact to erase it",
                             remains)
                   : 0;
}

static const struct cli_option options[] = {
    {"sources", 0, NULL, "also clear the source of cells that mention the variable"},
    {"force", 0, NULL, "erase it even if other variables share its objects and are lost too"},
    CLI_OUTPUT,
    CLI_OPTIONS_END};

const struct cli_command cli_forget = {
    .name = "forget",
    .operands = "NAME|VERSION NOTEBOOK|KERNEL",
    .summary = "erase a variable from all versions, or erase one version",
    .description =
        "This cannot be undone. Versions keep their numbers, and the data is erased from disk "
        "before the command exits. VERSION is a number or head, optionally followed by ~N.\n"
        "The command does not erase the notebook file, cell source and output in the kernel's "
        "journal (kept until the kernel is deleted), or IPython's history file. A kernel that "
        "still has the variable saves it again after the next cell; run %reitos forget NAME in "
        "that kernel.",
    .examples = "reitos forget api_key digits.ipynb\n"
                "reitos forget api_key digits.ipynb --sources\n"
                "reitos forget 12 digits.ipynb",
    .options = options,
    .min = 2,
    .max = 2,
    .run = run_forget,
};
