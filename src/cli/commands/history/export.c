/* reitos export: writes a version as one self-contained image (docs/internals/formats.md). */
#include <string.h>
#include <sys/stat.h>

#include "base/alloc.h"
#include "cli/commands/history/versions.h"
#include "mirror/mirror.h"
#include "state/tree.h"
#include "store/store.h"

static int find_tree(const struct cli *c, struct chunk_id *ret, struct err *e)
{
    autojson json_t *answer = NULL;
    const char *version = c->noperands > 1 ? c->operands[1] : "head";
    json_t *question = json_pack("{s:s,s:s}", "what", "show", "version", version);
    if (!question)
        return err_set(e, ERR_INVALID, "the name of the version is not valid UTF-8");
    int rc = versions_ask(c, c->operands[0], question, 0, &answer, e);
    if (rc < 0)
        return rc;
    if (json_get_bool(answer, "coalesced", 0) ||
        !strcmp(json_get_str(answer, "restore", ""), "replay"))
        return err_set(e, ERR_INVALID, "version %.64s has no saved variables; choose another one",
                       version);
    if (chunk_id_parse(json_get_str(answer, "tree", ""), ret) < 0)
        return err_set(e, ERR_UNSUPPORTED, "the daemon is too old to export; restart it");
    return 0;
}

static int run_export(struct cli *c, struct err *e)
{
    struct stat output;
    struct chunk_id tree;
    struct store *store;
    if (fstat(STDOUT_FILENO, &output) < 0 || !S_ISREG(output.st_mode) || output.st_size)
        return err_set(e, ERR_INVALID, "redirect the output to a new file with >");
    struct store_options o = {.read_only = 1};
    int rc = find_tree(c, &tree, e);
    if (rc >= 0)
        rc = mirror_store_open(c->conf.data, c->conf.mirror, &o, &store, e);
    if (rc < 0)
        return rc;
    rc = state_tree_map(store, &tree, cli_value(c, "for"), STDOUT_FILENO, NULL, e);
    store_close(store);
    return rc < 0 ? rc : 0;
}

static const struct cli_option options[] = {
    {"for", 0, "NAME", "leave out the large arrays that the variable NAME does not refer to"},
    CLI_OPTIONS_END};

const struct cli_command cli_export = {
    .name = "export",
    .operands = "NOTEBOOK|KERNEL [VERSION]",
    .summary = "write the variables of a version to a file",
    .description = "The image goes to standard output, which must be an empty file. "
                   "reitos.load() and reitos.sticky() use it to load a version in another process. "
                   "VERSION is a number, tag or branch (default: head).",
    .examples = "reitos export train.ipynb trained > trained.image",
    .options = options,
    .min = 1,
    .max = 2,
    .flags = CLI_READS,
    .run = run_export,
};
