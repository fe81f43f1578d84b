/* reitos store: a chunk store looked at from outside. */
#include <stdio.h>
#include <string.h>

#include "base/alloc.h"
#include "cli/commands/history/store_damage.h"
#include "cli/commands/history/store_histories.h"
#include "cli/commands/history/stored.h"
#include "cli/core/api.h"
#include "cli/core/cli.h"
#include "mirror/mirror.h"
#include "store/attached.h"
#include "store/store.h"

static int du(const struct cli *c, struct store *s, struct err *e)
{
    static const struct cli_column columns[] = {
        {"chunks", "CHUNKS", 1}, {"packs", "PACKS", 1}, {"bytes", "BYTES", 1},
        {"stored", "STORED", 1}, {"plain", "PLAIN", 1}, {"damaged", "DAMAGED", 1},
    };
    struct store_usage u;
    store_usage(s, &u);
    autojson json_t *row =
        json_pack("{s:I,s:I,s:I,s:I,s:I,s:I}", "chunks", (json_int_t)u.chunks, "packs",
                  (json_int_t)u.packs, "bytes", (json_int_t)u.bytes, "stored", (json_int_t)u.stored,
                  "plain", (json_int_t)u.plain, "damaged", (json_int_t)u.damaged);
    autojson json_t *histories = NULL;
    int rc = c->noperands == 1 ? store_histories_list(c, s, &histories, e) : 0;
    if (rc < 0)
        return rc;
    struct attached_usage links = attached_usage(s);
    if (c->json) {
        json_set_int(row, "linked", (json_int_t)links.bytes);
        json_set_int(row, "linked_only", (json_int_t)links.sole_bytes);
        json_object_set(row, "histories", histories);
        cli_print_json(row);
        return 0;
    }
    autojson json_t *rows = json_array();
    json_array_append(rows, row);
    cli_print_rows(c, rows, columns, COUNTOF(columns));
    autojson json_t *mirror = mirror_status(s);
    if (mirror)
        printf("That is the local disk. The mirror %s holds %.1f MiB.\n",
               json_get_str(mirror, "folder", ""),
               (double)json_get_int(mirror, "bytes", 0) / (1 << 20));
    if (links.bytes)
        printf("The store also links to %.1f MiB of model files, of which %.1f MiB have no other "
               "hard link.\nDeleting a model frees no space until the histories that use it are "
               "deleted.\n",
               (double)links.bytes / (1 << 20), (double)links.sole_bytes / (1 << 20));
    store_histories_print(c, histories);
    return 0;
}

/* The daemon's store is its own to write: it is asked. */
static int gc(struct cli *c, struct err *e)
{
    static const struct cli_column columns[] = {{"dropped", "VERSIONS DROPPED", 1},
                                                {"dead_chunks", "CHUNKS FREED", 1},
                                                {"freed", "BYTES FREED", 1},
                                                {"chunks", "CHUNKS", 1},
                                                {"bytes", "BYTES", 1},
                                                {"held", "HELD", 1},
                                                {"missing", "MISSING", 1},
                                                {"unreadable", "UNREADABLE", 1}};
    autojson json_t *answer = NULL;
    autojson json_t *body = json_pack("{s:b}", "exact", cli_given(c, "exact"));
    int rc = api_call(c, "POST", "reitos/api/store/gc", body, &answer, e);
    if (rc < 0)
        return rc;
    autojson json_t *rows = json_array();
    json_array_append(rows, answer);
    if (c->json)
        cli_print_json(answer);
    else
        cli_print_rows(c, rows, columns, COUNTOF(columns));
    return 0;
}

static int open_for_reading(const struct cli *c, struct store **ret, struct err *e)
{
    struct store_options o = {.read_only = 1};
    if (c->noperands > 1)
        return store_open(c->operands[1], &o, ret, e);
    int rc = stored_pull(&c->conf, NULL, e);
    return rc < 0 ? rc : mirror_store_open(c->conf.data, c->conf.mirror, &o, ret, e);
}

static int run_store(struct cli *c, struct err *e)
{
    const char *action = c->operands[0];
    struct store *s = NULL;
    if (strcmp(action, "attach") == 0)
        return store_histories_attach(c, e);
    if (c->noperands > 2)
        return err_set(e, ERR_INVALID, "too many arguments; see reitos store --help");
    if (strcmp(action, "gc") == 0 && c->noperands == 1)
        return gc(c, e);
    if (strcmp(action, "delete") == 0)
        return store_histories_delete(c, e);
    if (strcmp(action, "verify") == 0)
        return store_damage_verify(c, e);
    if (strcmp(action, "repair") == 0)
        return store_damage_repair(c, e);
    if (strcmp(action, "du") != 0)
        return err_set(e, ERR_INVALID,
                       "unknown action %.40s; use du, verify, repair, attach, delete or gc (gc "
                       "takes no FOLDER)",
                       action);
    int r = open_for_reading(c, &s, e);
    if (r < 0)
        return r;
    r = du(c, s, e);
    store_close(s);
    return r;
}

static const struct cli_option options[] = {
    {"exact", 0, NULL, "gc: erase every byte of the freed data from disk"},
    CLI_OUTPUT,
    CLI_OPTIONS_END};

const struct cli_command cli_store = {
    .name = "store",
    .operands = "du|verify|gc [FOLDER] | repair | delete NOTEBOOK | attach ID NOTEBOOK",
    .summary = "show, verify, repair or free the storage of saved versions",
    .description =
        "FOLDER defaults to the store in the data folder, which holds the saved versions.\n"
        "du reports the number of chunks, the size of the files, the compressed and uncompressed "
        "size of the chunks, and damaged regions. Without FOLDER it also lists the history of each "
        "notebook, with its size and ID.\n"
        "delete removes all versions of a notebook, or of the history whose ID begins with ID, "
        "tags included. It cannot be undone, and leaves the notebook file alone.\n"
        "attach makes a history that of a notebook. The one that it had stays in the list.\n"
        "verify checks the hash of every chunk, the index (meta.db), and that every version is "
        "complete. It exits with code 1 if it finds "
        "errors. du and verify are read-only and can run while another process writes.\n"
        "repair rebuilds the index from the store, and replaces damaged files. Stop the server "
        "first. What it replaces is kept in the data folder, under replaced/.\n"
        "gc asks the daemon to prune versions according to its retention policy and free "
        "unreferenced chunks.",
    .examples = "reitos store du\nreitos store delete old.ipynb\nreitos store verify /srv/states "
                "-o json\nreitos store gc",
    .options = options,
    .min = 1,
    .max = 3,
    .flags = CLI_READS,
    .writing_actions = "attach|delete|gc|repair",
    .run = run_store,
};
