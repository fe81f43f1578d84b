/* reitos show, diff, why, verify, tag, branch, and the list of reitos log. Questions are those of
 * history/stateask.h, asked here of the data folder itself. */
#include "cli/commands/history/versions.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "base/alloc.h"
#include "base/formats/shell_word.h"
#include "base/io/loop.h"
#include "cli/commands/history/listed_history.h"
#include "cli/commands/history/stored.h"
#include "cli/core/api.h"
#include "cli/core/ask.h"
#include "cli/core/cluster_api.h"
#include "cli/core/served.h"
#include "history/stateask.h"
#include "history/version_names.h"
#include "mirror/mirror.h"

struct reader {
    uv_loop_t loop;
    const char *data;
    struct meta *meta;
    struct store *store;
    struct lineages *lineages;
    const json_t *question;
    json_t *answer;
    int erases;
    const char *id; /* of a kernel or a history, as it was given */
    struct served at;
    char *kernel;    /* that runs for the notebook, or NULL */
    char *lineage;   /* of the notebook */
    char *elsewhere; /* the lineage, when the daemon that holds the store is to be asked */
    int unknown;     /* nothing of it was ever saved */
    struct err why;  /* code 0: answered */
};

static void on_answer(void *arg, const struct err *e, json_t *answer,
                      const struct stateask_image *image)
{
    struct reader *r = arg;
    (void)image; /* is for kernels */
    if (e)
        r->why = *e;
    else
        r->answer = json_incref(answer);
}

static void put_question(struct reader *r, const char *lineage, uint64_t at)
{
    struct stateask_conf conf = {&r->loop, r->store, r->lineages, r->data};
    if (!r->store)
        r->elsewhere = xstrdup(lineage);
    else
        stateask(&conf, lineage, at, NULL, (json_t *)r->question, on_answer, r);
}

static void on_kernel(void *arg, const struct err *e, const char *lineage, uint64_t at)
{
    struct reader *r = arg;
    int here = !e && !strcmp(lineage, r->lineage); /* else it has saved nothing yet */
    put_question(r, r->lineage, here ? at : 0);
}

static void on_lineage(void *arg, const struct err *e, const char *lineage, uint64_t at)
{
    struct reader *r = arg;
    if (e) {
        r->why = *e;
        r->unknown = e->code == ERR_NOT_FOUND;
    } else if (r->kernel) {
        r->lineage = xstrdup(lineage);
        lineage_of_kernel(r->lineages, r->kernel, on_kernel, r);
    } else {
        put_question(r, lineage, at);
    }
}

static int reader_open(struct reader *r, const struct cli *c, struct err *e)
{
    autofree char *db = xasprintf("%s/meta.db", c->conf.data);
    autofree char *url = xasprintf("sqlite:%s", db);
    autofree char *peers = xasprintf("%s/nodes", c->conf.data);
    int rc = stored_pull(&c->conf, NULL, e);
    if (rc < 0)
        return rc;
    if (access(db, F_OK) < 0 && access(peers, F_OK) == 0)
        return err_set(
            e, ERR_UNAVAILABLE,
            "%s belongs to a cluster node; start its daemon, or run this on another node",
            c->conf.data);
    if (access(db, F_OK) < 0)
        return err_set(e, ERR_NOT_FOUND, "%s: no saved versions found; check --data", c->conf.data);
    struct store_options o = {.read_only = !r->erases};
    r->data = c->conf.data;
    rc = mirror_store_open(c->conf.data, c->conf.mirror, &o, &r->store, e);
    if (rc >= 0 || (r->erases && rc == ERR_BUSY))
        rc = meta_open(&r->loop, url, &r->meta, e);
    if (rc >= 0) {
        r->lineages = lineages_new(r->meta);
        lineages_track_files(r->lineages, &r->loop, c->conf.data, NULL);
        lineages_watch_folders(r->lineages, c->conf.data);
    }
    return rc < 0 ? rc : 0;
}

static void reader_close(struct reader *r)
{
    if (r->meta)
        meta_close(r->meta);
    lineages_free(r->lineages);
    store_close(r->store);
    loop_fini(&r->loop);
    served_free(&r->at);
    free(r->kernel);
    free(r->lineage);
}

int versions_is_notebook(const char *name)
{
    size_t n = strlen(name);
    return n > 6 && !strcmp(name + n - 6, ".ipynb");
}

/* A history without a notebook is named by the ID that `reitos store du` shows. */
static void on_kernel_or_history(void *arg, const struct err *e, const char *lineage, uint64_t at)
{
    struct reader *r = arg;
    if (e && e->code == ERR_NOT_FOUND)
        lineage_by_id(r->lineages, r->id, on_lineage, r);
    else
        on_lineage(r, e, lineage, at);
}

static void find_lineage(struct reader *r, const struct cli *c, const char *of)
{
    autojson json_t *kernels = NULL;
    served_find(c, of, &r->at);
    if (!versions_is_notebook(of) && access(of, F_OK) < 0) { /* nor a script's run file */
        r->id = of;
        lineage_of_kernel(r->lineages, of, on_kernel_or_history, r);
        return;
    }
    IGNORE_RESULT(ask_kernels(c, &kernels, NULL)); /* versions can be read without a shim */
    const char *proxied = served_kernel(kernels, r->at.file);
    r->kernel = xstrdup(proxied ? proxied : served_kernel(kernels, r->at.path));
    lineage_of_notebook(r->lineages, r->at.file, on_lineage, r);
}

/* Says where else to look. */
static int explain(struct reader *r, const char *of, struct err *e)
{
    if (!versions_is_notebook(of))
        return err_set(
            e, ERR_NOT_FOUND,
            "%s: not a notebook or a kernel with saved versions; reitos ps lists kernels", of);
    if (r->at.root && !r->at.path && access(of, F_OK) < 0)
        return err_set(e, ERR_NOT_FOUND, "%s is not in the served folder, %s", of, r->at.root);
    return err_set(e, ERR_NOT_FOUND, "%s: no saved versions", of);
}

/* A log lists a history that no file has claimed, unless the notebook has versions of its own. */
static void on_other_histories(void *arg, const struct err *e, const json_t *answer)
{
    struct reader *r = arg;
    if (e)
        r->why = *e;
    json_foreach_item(other, json_object_get(answer, "others")) {
        const char *lineage = json_get_str(other, "lineage", "");
        if (!json_get_bool(other, "unmatched", 0))
            continue;
        fprintf(stderr,
                "%s history %.8s, which was recorded for this path but is not attached to the "
                "file. To attach it, run: reitos store attach %.8s NOTEBOOK\n",
                r->unknown ? "This is" : "There is also", lineage, lineage);
        if (r->unknown) {
            r->unknown = 0;
            r->why = (struct err){0};
            put_question(r, lineage, 0);
        }
    }
}

static void on_attached(void *arg, const struct err *e, const char *lineage, uint64_t at)
{
    struct reader *r = arg;
    (void)at;
    if (e)
        r->why = *e;
    else
        r->answer = json_pack("{s:s,s:o?}", "lineage", lineage, "path", json_string(r->at.file));
}

static void on_found_to_attach(void *arg, const struct err *e, const char *lineage, uint64_t at)
{
    struct reader *r = arg;
    (void)at;
    if (e)
        r->why = *e;
    else
        lineage_attach(r->lineages, lineage, r->at.file, on_attached, r);
}

int versions_attach(const struct cli *c, const char *id, const char *notebook, json_t **ret,
                    struct err *e)
{
    autofree char *node = cluster_local_node(c);
    if (node)
        return err_set(e, ERR_INVALID,
                       "a cluster identifies notebooks by path; give the file the path that reitos "
                       "store du lists");
    struct reader r = {0};
    uv_loop_init(&r.loop);
    int rc = reader_open(&r, c, e);
    if (rc >= 0) {
        served_find(c, notebook, &r.at);
        lineage_by_id(r.lineages, id, on_found_to_attach, &r);
        uv_run(&r.loop, UV_RUN_DEFAULT);
    }
    reader_close(&r);
    if (r.why.code)
        return err_set(e, r.why.code, "%s", r.why.msg);
    *ret = r.answer;
    return rc;
}

static int ask_data_folder(const struct cli *c, const char *of, json_t *question, int erases,
                           json_t **ret, struct err *e)
{
    struct reader r = {.question = question, .erases = erases};
    uv_loop_init(&r.loop);
    int rc = reader_open(&r, c, e);
    if (rc >= 0) {
        find_lineage(&r, c, of);
        uv_run(&r.loop, UV_RUN_DEFAULT);
        if (!r.id && json_get_bool(question, "unclaimed", 0)) {
            lineage_describe_notebook(r.lineages, r.at.file, on_other_histories, &r);
            uv_run(&r.loop, UV_RUN_DEFAULT);
        }
        rc = r.unknown    ? explain(&r, of, e)
             : r.why.code ? err_set(e, r.why.code, "%s", r.why.msg)
                          : 0;
    }
    reader_close(&r);
    if (rc >= 0 && r.elsewhere) {
        autofree char *path = xasprintf("reitos/api/versions?lineage=%s", r.elsewhere);
        rc = api_call(c, "POST", path, question, &r.answer, e);
    }
    free(r.elsewhere);
    json_decref(question);
    *ret = r.answer;
    return rc;
}

static bool lists_damage(const json_t *answer)
{
    const json_t *versions = json_object_get(answer, "versions");
    json_foreach_item(version, versions)
        if (json_object_get(version, "damaged"))
            return true;
    return false;
}

/* A reader sees the store as it was when opened, so a version that was saved before the index was
 * read looks damaged. A second reader has every version that the first one listed. */
static int ask_and_confirm_damage(const struct cli *c, const char *of, json_t *question,
                                  json_t **ret, struct err *e)
{
    autojson json_t *owned = question, *later = NULL;
    int rc = ask_data_folder(c, of, json_incref(owned), 0, ret, e);
    if (rc < 0 || !lists_damage(*ret))
        return rc;
    rc = ask_data_folder(c, of, json_incref(owned), 0, &later, e);
    json_t *versions = json_object_get(*ret, "versions"), *first;
    size_t i;
    json_array_foreach(versions, i, first)
    {
        int64_t number =
            json_object_get(first, "damaged") ? json_get_int(first, "version", -1) : -1;
        json_foreach_item(second, json_object_get(later, "versions")) {
            if (json_get_int(second, "version", 0) == number)
                json_array_set(versions, i, second);
        }
    }
    return rc;
}

/* Moves the version of a first operand NOTEBOOK:VERSION into the question. */
static int take_version(json_t *question, const char *version, struct err *e)
{
    const char *what = json_get_str(question, "what", "");
    bool is_diff = !strcmp(what, "diff") && !json_object_get(question, "to");
    bool reads_one = !strcmp(what, "show") || !strcmp(what, "verify") || !strcmp(what, "why");
    if (!is_diff && (!reads_one || strcmp(json_get_str(question, "version", "head"), "head") != 0))
        return err_set(e, ERR_INVALID, "give the notebook without :%.40s here", version);
    if (is_diff)
        json_object_set(question, "to", json_object_get(question, "from"));
    if (json_set_str(question, is_diff ? "from" : "version", version) < 0)
        return err_set(e, ERR_INVALID, "the name of the version is not valid UTF-8");
    return 0;
}

/* Asks about the history that a file, a kernel or an ID has. `question` is borrowed. */
static int ask_directly(const struct cli *c, const char *of, json_t *question, int flags,
                        json_t **ret, struct err *e)
{
    autofree char *node = cluster_local_node(c);
    if (node)
        return cluster_query_versions(c, of, question, ret, e);
    if (flags & VERSIONS_WRITES_STORE)
        return ask_data_folder(c, of, json_incref(question), 1, ret, e);
    return ask_and_confirm_damage(c, of, json_incref(question), ret, e);
}

/* Asks about the run that `reitos runs` knows as `name`. `e` is as for listed_history_find(). */
static int ask_listed(const struct cli *c, const char *name, json_t *question, int flags,
                      json_t **ret, struct err *e)
{
    autojson json_t *run = NULL;
    int rc = listed_history_find(c, name, flags & VERSIONS_EXACT_NAME, &run, e);
    if (rc < 0)
        return rc;
    if (!(flags & VERSIONS_QUIET))
        listed_history_announce(run);
    const char *lineage = json_get_str(run, "lineage", "");
    autofree char *node = cluster_local_node(c);
    if (!node)
        return ask_directly(c, lineage, question, flags, ret, e);
    autofree char *route = xasprintf("reitos/api/versions?lineage=%s", lineage);
    return api_call(c, "POST", route, question, ret, e);
}

/* Tells a name without a history from a history that lacks the version or variable asked for. */
static bool has_own_history(const struct cli *c, const char *name)
{
    autojson json_t *question = json_pack("{s:s,s:i}", "what", "log", "limit", 0), *log = NULL;
    struct err why = {0};
    return ask_directly(c, name, question, 0, &log, &why) != ERR_NOT_FOUND;
}

int versions_ask(const struct cli *c, const char *of, json_t *question, int flags, json_t **ret,
                 struct err *e)
{
    autojson json_t *owned = question;
    size_t length = access(of, F_OK) < 0 ? version_notebook_length(of) : 0;
    if (length && take_version(owned, of + length + 1, e) < 0)
        return ERR_INVALID;
    autofree char *node = cluster_local_node(c), *name = xstrndup(of, length ? length : strlen(of));
    struct served here;
    served_find(c, "any.ipynb", &here); /* other notebooks are relative to the current folder */
    json_set_str(owned, "beside", node ? here.path : here.file);
    served_free(&here);
    int rc = ask_directly(c, name, owned, flags, ret, e);
    if (rc != ERR_NOT_FOUND || has_own_history(c, name))
        return rc;
    return ask_listed(c, name, owned, flags, ret, e);
}

static int ask(const struct cli *c, json_t *question, json_t **ret, struct err *e)
{
    return versions_ask(c, c->operands[0], question, 0, ret, e);
}

/* ---- tables ---- */

static void join(struct buf *b, const json_t *names)
{
    json_foreach_item(name, names)
        buf_add(b, "%s%s", b->len ? " " : "", json_string_value(name));
}

/* Heap. An automatic savepoint shows how far its cell had come. */
static char *summary_of(const json_t *v)
{
    const json_t *autosave = json_object_get(v, "autosave");
    if (!autosave)
        return xstrdup(json_get_str(v, "summary", ""));
    const char *place = json_get_str(autosave, "counters", json_get_str(autosave, "where", ""));
    const char *output = json_get_str(autosave, "output", "");
    return xasprintf("[%lld] %s%s%s", (long long)json_get_int(v, "execution_count", 0), place,
                     *output ? " | " : "", output);
}

static const char *status_of(const json_t *v)
{
    if (!strcmp(json_get_str(v, "kind", ""), "savepoint"))
        return "savepoint";
    if (!strcmp(json_get_str(v, "ename", ""), "CellPaused"))
        return "paused";
    return json_get_str(v, "status", "");
}

static json_t *version_row(const json_t *v, int64_t head)
{
    struct buf names = BUF_INIT(1 << 16);
    int64_t number = json_get_int(v, "version", 0);
    char mark[24], seconds[24];
    snprintf(mark, sizeof mark, "%s%lld", number == head ? "* " : "", (long long)number);
    snprintf(seconds, sizeof seconds, "%.3f", json_number_value(json_object_get(v, "seconds")));
    join(&names, json_object_get(v, "branches"));
    join(&names, json_object_get(v, "tags"));
    const json_t *autosave = json_object_get(v, "autosave");
    const char *started = json_get_str(autosave, "time", json_get_str(v, "started", ""));
    autofree char *summary = summary_of(v);
    autofree char *when = xstrndup(started, 19);
    autofree char *status =
        xasprintf("%s%s", status_of(v), json_get_bool(v, "coalesced", 0) ? ", saved together" : "");
    json_t *row =
        json_pack("{s:s,s:O?,s:s,s:s,s:s,s:s,s:s}", "version", mark, "parent",
                  json_object_get(v, "parent"), "started", when, "seconds", seconds, "status",
                  json_get_str(v, "damaged", NULL) ? "DAMAGED" : status, "names", buf_str(&names),
                  "summary", json_get_str(v, "damaged", summary));
    buf_free(&names);
    return row;
}

int versions_log(struct cli *c, struct err *e)
{
    static const struct cli_column columns[] = {
        {"version", "VERSION", 1}, {"parent", "PARENT", 1}, {"started", "STARTED(UTC)", 0},
        {"seconds", "SECONDS", 1}, {"status", "STATUS", 0}, {"names", "BRANCHES,TAGS", 0},
        {"summary", "CELL", 0},
    };
    int64_t limit;
    autojson json_t *answer = NULL;
    int rc = cli_number(c, "lines", 50, &limit, e);
    if (rc >= 0)
        rc = ask(
            c,
            json_pack("{s:s,s:I,s:b}", "what", "log", "limit", (json_int_t)limit, "unclaimed", 1),
            &answer, e);
    if (rc < 0)
        return rc;
    if (c->json) {
        cli_print_json(answer);
        return 0;
    }
    autojson json_t *rows = json_array();
    json_foreach_item(v, json_object_get(answer, "versions"))
        json_array_append_new(rows, version_row(v, json_get_int(answer, "head", 0)));
    cli_print_rows(c, rows, columns, COUNTOF(columns));
    return 0;
}

/* Only a diff has `values`, the last two columns. */
static void print_names(const struct cli *c, json_t *names, int values)
{
    static const struct cli_column columns[] = {{"name", "NAME", 0},      {"change", "CHANGE", 0},
                                                {"type", "TYPE", 0},      {"bytes", "BYTES", 1},
                                                {"reason", "MISSING", 0}, {"before", "BEFORE", 0},
                                                {"value", "VALUE", 0}};
    for (size_t i = json_array_size(names); i-- > 0;)
        if (json_get_bool(json_array_get(names, i), "internal", 0))
            json_array_remove(names, i);
    cli_print_rows(c, names, columns, COUNTOF(columns) - (values ? 0 : 2));
}

static int run_show(struct cli *c, struct err *e)
{
    autojson json_t *answer = NULL;
    const char *version = c->noperands > 1 ? c->operands[1] : "head";
    int rc = ask(c, json_pack("{s:s,s:s}", "what", "show", "version", version), &answer, e);
    if (rc < 0)
        return rc;
    if (c->json) {
        cli_print_json(answer);
        return 0;
    }
    const json_t *cell = json_object_get(answer, "cell");
    printf("version %lld, %s, %s, %.3f s\n\n%s\n\n", (long long)json_get_int(answer, "version", 0),
           json_get_str(answer, "started", ""), status_of(answer),
           json_number_value(json_object_get(answer, "seconds")), json_get_str(cell, "source", ""));
    autofree char *notebook = shell_word("%s", c->operands[0]);
    if (!strcmp(json_get_str(answer, "restore", ""), "replay"))
        printf("no saved variables: the kernel (%s) does not save its state\n"
               "restore with: reitos replay %s %lld\n",
               json_get_str(answer, "kernel", ""), notebook,
               (long long)json_get_int(answer, "version", 0));
    else
        print_names(c, json_object_get(answer, "names"), 0);
    return 0;
}

static void add_changes(json_t *rows, const json_t *answer, const char *change)
{
    json_foreach_item(name, json_object_get(answer, change)) {
        json_set_str(name, "change", change);
        json_array_append(rows, name);
    }
}

static int run_diff(struct cli *c, struct err *e)
{
    autojson json_t *answer = NULL;
    json_t *q = json_pack("{s:s}", "what", "diff");
    if (c->noperands > 1)
        json_set_str(q, "from", c->operands[1]);
    if (c->noperands > 2)
        json_set_str(q, "to", c->operands[2]);
    int rc = ask(c, q, &answer, e);
    if (rc < 0)
        return rc;
    if (c->json) {
        cli_print_json(answer);
        return 0;
    }
    autojson json_t *rows = json_array();
    add_changes(rows, answer, "added");
    add_changes(rows, answer, "changed");
    add_changes(rows, answer, "removed");
    print_names(c, rows, 1);
    return 0;
}

static void print_why(const json_t *answer)
{
    const json_t *cell = json_object_get(answer, "cell");
    printf("%s%s\n", json_get_str(answer, "said", ""), cell ? ":\n" : "");
    if (cell)
        printf("%s\n", json_get_str(cell, "source", ""));
}

static int run_why(struct cli *c, struct err *e)
{
    autojson json_t *answer = NULL;
    int rc = ask(c, json_pack("{s:s,s:s}", "what", "why", "name", c->operands[1]), &answer, e);
    if (rc < 0)
        return rc;
    if (c->json)
        cli_print_json(answer);
    else
        print_why(answer);
    return 0;
}

static int run_verify(struct cli *c, struct err *e)
{
    autojson json_t *answer = NULL;
    const char *version = c->noperands > 1 ? c->operands[1] : "head";
    int rc = ask(c, json_pack("{s:s,s:s}", "what", "verify", "version", version), &answer, e);
    if (rc < 0)
        return rc;
    json_t *missing = json_object_get(answer, "missing");
    if (c->json) {
        cli_print_json(answer);
    } else {
        printf("version %lld: %lld variables read\n", (long long)json_get_int(answer, "version", 0),
               (long long)json_get_int(answer, "names", 0));
        if (json_array_size(missing))
            print_names(c, missing, 0);
    }
    return json_array_size(missing) ? 1 : 0;
}

/* Makes the latest cells durable, so that `head` includes them. */
static int flush_saves(const struct cli *c, struct err *e)
{
    autojson json_t *daemon = NULL, *answer = NULL;
    struct err why = {0};
    if (api_daemon(c, &daemon, &why) < 0)
        return 0; /* saves are deferred only under a daemon */
    return versions_ask(c, c->operands[0], json_pack("{s:s}", "what", "flush"),
                        VERSIONS_WRITES_STORE | VERSIONS_QUIET, &answer, e);
}

static int name_version(struct cli *c, const char *what, struct err *e)
{
    int of_head = !cli_given(c, "delete") && (c->noperands < 3 || !strcmp(c->operands[2], "head"));
    if (of_head && flush_saves(c, e) < 0)
        return e->code;
    autojson json_t *answer = NULL;
    json_t *q = json_pack("{s:s,s:s}", "what", what, "name", c->operands[1]);
    if (!cli_given(c, "delete"))
        json_set_str(q, "version", c->noperands > 2 ? c->operands[2] : "head");
    int rc = ask(c, q, &answer, e);
    if (rc >= 0 && c->json)
        cli_print_json(answer);
    return rc < 0 ? rc : 0;
}

static int run_tag(struct cli *c, struct err *e)
{
    return name_version(c, "tag", e);
}

static int run_branch(struct cli *c, struct err *e)
{
    return name_version(c, "branch", e);
}

#define VERSION_WORDS                                                                  \
    "A version is a number, a tag, a branch or head. Append ~N for its Nth ancestor. " \
    "NOTEBOOK:VERSION is a version of another notebook. "                              \
    "The default is head: the kernel's current version, or the newest."

static const struct cli_option output_option[] = {CLI_OUTPUT, CLI_OPTIONS_END};
static const struct cli_option name_options[] = {
    {"delete", 'd', NULL, "delete the tag or branch"}, CLI_OUTPUT, CLI_OPTIONS_END};

const struct cli_command cli_show = {
    .name = "show",
    .operands = "NOTEBOOK|KERNEL [VERSION]",
    .summary = "show a version's cell and variables",
    .description = VERSION_WORDS,
    .examples = "reitos show digits.ipynb\nreitos show digits.ipynb 12",
    .options = output_option,
    .min = 1,
    .max = 2,
    .flags = CLI_READS,
    .run = run_show,
};
const struct cli_command cli_diff = {
    .name = "diff",
    .operands = "NOTEBOOK|KERNEL [FROM [TO]]",
    .summary = "list the variables that differ between two versions",
    .description = VERSION_WORDS
    " TO defaults to head. Without FROM, shows the changes made by the last cell.",
    .examples = "reitos diff digits.ipynb 11 12\nreitos diff digits.ipynb head~3 head",
    .options = output_option,
    .min = 1,
    .max = 3,
    .flags = CLI_READS,
    .run = run_diff,
};
const struct cli_command cli_why = {
    .name = "why",
    .operands = "NOTEBOOK|KERNEL NAME",
    .summary = "show the cell that last changed a variable",
    .examples = "reitos why digits.ipynb model",
    .options = output_option,
    .min = 2,
    .max = 2,
    .flags = CLI_READS,
    .run = run_why,
};
const struct cli_command cli_verify = {
    .name = "verify",
    .operands = "NOTEBOOK|KERNEL [VERSION]",
    .summary = "check the integrity of a version",
    .description = VERSION_WORDS " Exits with code 1 if a variable is missing or damaged.",
    .examples = "reitos verify digits.ipynb",
    .options = output_option,
    .min = 1,
    .max = 2,
    .flags = CLI_READS,
    .run = run_verify,
};
const struct cli_command cli_tag = {
    .name = "tag",
    .operands = "NOTEBOOK|KERNEL NAME [VERSION]",
    .summary = "create a tag that points to a fixed version",
    .description = VERSION_WORDS,
    .examples =
        "reitos tag digits.ipynb before-tuning 12\nreitos tag digits.ipynb -d before-tuning",
    .options = name_options,
    .min = 2,
    .max = 3,
    .run = run_tag,
};
const struct cli_command cli_branch = {
    .name = "branch",
    .operands = "NOTEBOOK|KERNEL NAME [VERSION]",
    .summary = "create a branch that follows new versions",
    .description = VERSION_WORDS " The branch advances when a version is saved on top of it.",
    .examples = "reitos branch digits.ipynb larger-model 12",
    .options = name_options,
    .min = 2,
    .max = 3,
    .run = run_branch,
};
