/* reitos forget: a name or a version erased, also from the disk. */
#include <stdio.h>
#include <string.h>

#include "cli/commands/versions.h"

/* 12, head, main~3; tags and branches could be names, and are not taken. */
static int is_version(const char *s)
{
    return s[strspn(s, "0123456789")] == 0 || strchr(s, '~') || !strcmp(s, "head");
}

static void print_list(const json_t *answer, const char *key, const char *said)
{
    const json_t *list = json_object_get(answer, key), *v;
    size_t i;
    if (!json_array_size(list))
        return;
    fputs(said, stdout);
    json_array_foreach(list, i, v)
    {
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
        printf("version %s is erased; %lld bytes freed\n", what, freed);
        return;
    }
    printf("%s is erased from %lld versions; %lld bytes freed\n", what,
           (long long)json_get_int(a, "versions", 0), freed);
    print_list(a, "lost", "cannot be restored without it:");
    print_list(a, "held", "STILL THERE are objects of it, in:");
    print_list(a, "unreadable", "damaged, and left as they are, are versions:");
    if (json_get_int(a, "elsewhere", 0))
        printf("the same bytes are still there as part of something else: %lld chunks\n",
               (long long)json_get_int(a, "elsewhere", 0));
    print_list(a, "mentioned",
               cli_given(c, "sources")
                   ? "their source is blank now, for it mentioned the name: versions"
                   : "their source mentions it and is kept (--sources blanks it): versions");
}

static int run_forget(struct cli *c, struct err *e)
{
    int turned = versions_is_notebook(c->operands[0]) && !versions_is_notebook(c->operands[1]);
    const char *what = c->operands[turned], *of = c->operands[!turned];
    autojson json_t *answer = NULL;
    json_t *q =
        json_pack("{s:s,s:s,s:b,s:b}", "what", "forget", is_version(what) ? "version" : "name",
                  what, "sources", cli_given(c, "sources"), "force", cli_given(c, "force"));
    int rc = versions_ask(c, of, q, 1, &answer, e);
    if (rc < 0)
        return rc;
    if (c->json)
        cli_print_json(answer);
    else
        print(c, answer, what);
    const char *remains = json_get_str(answer, "remains", NULL);
    return remains
               ? err_set(e, ERR_IO,
                         "no version has it any more, but its bytes may still be on the disk: %s. "
                         "reitos store gc --exact erases them then",
                         remains)
               : 0;
}

static const struct cli_option options[] = {
    {"sources", 0, NULL, "also blank the source of cells that mention the name"},
    {"force", 0, NULL, "also when other names share its objects and are lost with it"},
    CLI_OUTPUT,
    CLI_OPTIONS_END};

const struct cli_command cli_forget = {
    .name = "forget",
    .operands = "NAME|VERSION NOTEBOOK|KERNEL",
    .summary = "erase a name from all versions, or one version",
    .description =
        "There is no way back. The versions keep their numbers; the bytes are gone from the disk "
        "when the command ends. A version is a number, head, or one of them with ~N.\n"
        "Not erased are: the notebook file, what cells have said and their source in the kernel's "
        "journal (until the kernel is deleted), and IPython's own history file. A kernel that "
        "still has the name saves it again after its next cell: use %reitos forget NAME there.",
    .examples = "reitos forget api_key digits.ipynb\n"
                "reitos forget api_key digits.ipynb --sources\n"
                "reitos forget 12 digits.ipynb",
    .options = options,
    .min = 2,
    .max = 2,
    .run = run_forget,
};
