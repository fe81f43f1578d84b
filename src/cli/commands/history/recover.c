/* reitos recover: writes the cells of a history as a new notebook. It changes no history. */
#include <errno.h>
#include <fcntl.h>
#include <stdbool.h>
#include <stdio.h>
#include <unistd.h>

#include "base/alloc.h"
#include "base/files/fs.h"
#include "base/formats/shell_word.h"
#include "cli/commands/history/recovered_cells.h"
#include "cli/commands/history/versions.h"
#include "cli/core/cluster_api.h"
#include "wire/nb.h"

static int fill(int fd, const struct buf *text, struct err *e)
{
    int rc = fs_write_all(fd, text->data, text->len, e);
    if (rc >= 0 && fsync(fd) < 0)
        return err_errno(e, errno, "fsync");
    return rc;
}

/* O_EXCL also refuses a link, even one that leads nowhere. */
static int create_notebook(const char *path, json_t *cells, struct err *e)
{
    autojson json_t *notebook = json_pack("{s:O,s:{},s:i,s:i}", "cells", cells, "metadata",
                                          "nbformat", 4, "nbformat_minor", 5);
    autobuf struct buf text = BUF_INIT(JSON_TEXT_MAX);
    int rc = nb_write(notebook, &text);
    if (rc < 0)
        return err_set(e, rc, "cannot write %s: %s", path, err_text(rc));
    autofd int fd = open(path, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0666);
    if (fd < 0 && errno == EEXIST)
        return err_set(e, ERR_INVALID, "%s exists and was not changed; give a new name as FILE",
                       path);
    if (fd < 0)
        return err_errno(e, errno, "cannot create %s", path);
    if (fill(fd, &text, e) >= 0)
        return 0;
    unlink(path);
    return err_wrap(e, "cannot write %s", path);
}

static void warn_of_missing_versions(const json_t *answer)
{
    const json_t *versions = json_object_get(answer, "versions");
    long long damaged = json_get_int(answer, "damaged", 0);
    bool has_gap = false;
    json_foreach_item(version, versions)
        has_gap |= json_get_bool(version, "gap", 0);
    if (has_gap)
        fputs("Some versions were pruned or erased, so cells may be missing or outdated.\n",
              stderr);
    if (damaged)
        fprintf(stderr,
                "Damaged versions that were left out: %lld. Cells may be missing or outdated; "
                "reitos log marks those versions.\n",
                damaged);
}

static void report(const struct cli *c, const char *path, size_t count, const json_t *answer)
{
    const char *name = c->operands[0];
    autofree char *node = cluster_local_node(c); /* a cluster cannot attach histories */
    autofree char *word = shell_word("%s", path);
    const char *lineage = json_get_str(answer, "lineage", NULL);
    bool has_own_file = name != path && access(name, F_OK) == 0;
    printf("Wrote %zu cell%s to %s. Markdown, outputs and code that never ran are not saved.\n",
           count, count == 1 ? "" : "s", word);
    if (lineage && !has_own_file && !node)
        printf("To give it the saved variables too, run: reitos store attach %.8s %s\n", lineage,
               word);
}

static int run_recover(struct cli *c, struct err *e)
{
    const char *name = c->operands[0], *path = c->operands[c->noperands - 1];
    if (!versions_is_notebook(path))
        return err_set(e, ERR_INVALID, "give the new notebook a name that ends in .ipynb as FILE");
    autojson json_t *answer = NULL;
    int rc = versions_ask(c, name, json_pack("{s:s}", "what", "cells"), 0, &answer, e);
    if (rc < 0)
        return rc;
    autojson json_t *cells = recovered_cells_build(json_object_get(answer, "versions"));
    warn_of_missing_versions(answer);
    if (!json_array_size(cells))
        return err_set(e, ERR_NOT_FOUND, "%s: its versions hold no cells", name);
    rc = create_notebook(path, cells, e);
    if (rc >= 0)
        report(c, path, json_array_size(cells), answer);
    return rc;
}

static const struct cli_option options[] = {CLI_OPTIONS_END};

const struct cli_command cli_recover = {
    .name = "recover",
    .operands = "NOTEBOOK|ID [FILE]",
    .summary = "write the saved cells of a deleted notebook as a new one",
    .description =
        "Writes each code cell as it last ran, in the order in which the cells first ran. FILE "
        "defaults to NOTEBOOK, and must not exist. ID is that of a history in reitos runs or "
        "reitos store du. Markdown, outputs and code that never ran are not saved.",
    .examples = "reitos recover digits.ipynb\nreitos recover 3f2a1b7c digits-old.ipynb",
    .options = options,
    .min = 1,
    .max = 2,
    .flags = CLI_READS,
    .run = run_recover,
};
