#include "cli/commands/history/store_damage.h"

#include <fnmatch.h>
#include <inttypes.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#include "base/alloc.h"
#include "base/files/disk_reserve.h"
#include "base/formats/text.h"
#include "base/sys.h"
#include "cli/commands/history/stored.h"
#include "history/pairing.h"
#include "history/repair.h"
#include "history/survey.h"
#include "mirror/mirror.h"
#include "store/scrub.h"

#define ID_SHOWN 8

struct verify {
    json_t *faults;
    size_t lost; /* versions that a repair could not recover */
    int64_t began_us, told_us;
    int terminal;
};

static void add_fault(struct verify *v, const char *chunk, const char *what)
{
    json_t *fault = json_pack("{s:s,s:s}", "chunk", chunk, "fault", what);
    if (!fault) /* a path in it is not UTF-8 */
        fault = json_pack("{s:s,s:s}", "chunk", chunk, "fault", "damaged");
    json_array_append_new(v->faults, fault);
}

static void on_fault(void *arg, const struct chunk_id *id, const char *what)
{
    char text[CHUNK_ID_TEXT];
    add_fault(arg, id ? chunk_id_text(id, text) : "", what);
}

static int on_progress(void *arg, uint64_t done, uint64_t all)
{
    struct verify *v = arg;
    int64_t now = sys.mono_us();
    if (v->terminal && now - v->began_us > 1000000 && now - v->told_us > 200000) {
        v->told_us = now;
        fprintf(stderr, "\r%" PRIu64 " of %" PRIu64 " chunks", done, all);
    }
    if (v->told_us && done == all)
        fprintf(stderr, "\r%*s\r", 60, "");
    return 0;
}

/* The URL of the data folder's metadata store (heap); NULL for a node that does not say. */
static char *find_index(const char *data, const char *configured)
{
    autofree char *database = xasprintf("%s/meta.db", data), *peers = xasprintf("%s/nodes", data);
    if (*configured)
        return text_starts_with(configured, "node:") ? NULL : xstrdup(configured);
    if (access(database, F_OK) < 0 && access(peers, F_OK) == 0)
        return NULL;
    return xasprintf("sqlite:%s", database);
}

/* ---- verify ---- */

struct target {
    char *store, *data; /* `data` is NULL for a store outside a data folder */
    char *url;          /* NULL if the index is unknown */
    struct identity identity;
    struct records records;
};

static void find_target(const struct cli *c, struct target *t)
{
    if (c->noperands == 1) {
        t->data = xstrdup(c->conf.data);
        t->store = xasprintf("%s/store", t->data);
        t->url = find_index(t->data, c->conf.meta);
        return;
    }
    t->store = xstrdup(c->operands[1]);
    autofree char *real = realpath(t->store, NULL);
    autofree char *database = xasprintf("%s/../meta.db", t->store);
    autofree char *identity = xasprintf("%s/identity", t->store);
    const char *name = real ? strrchr(real, '/') : "";
    if (strcmp(name, "/store") != 0 || (access(database, F_OK) < 0 && access(identity, F_OK) < 0))
        return;
    t->data = xstrndup(real, (size_t)(name - real));
    t->url = find_index(t->data, "");
}

/* Each is read before what a running daemon writes earlier: identity, index, store. */
static int open_target(const struct cli *c, struct target *t, struct store **ret, struct err *e)
{
    struct store_options o = {.read_only = 1};
    int rc = t->url ? identity_read(t->store, &t->identity, e) : 0;
    if (rc == 0 && t->url)
        rc = records_read(t->url, &t->records, e);
    if (rc == 0 && c->noperands == 1 && *c->conf.mirror && !t->records.damage.code) {
        rc = stored_pull(&c->conf, NULL, e);
        records_free(&t->records);
        if (rc == 0 && t->url)
            rc = records_read(t->url, &t->records, e);
    }
    if (rc < 0)
        return rc;
    rc = t->data ? mirror_store_open(t->data, c->noperands == 1 ? c->conf.mirror : NULL, &o, ret, e)
                 : store_open(t->store, &o, ret, e);
    if (rc == ERR_NOT_FOUND && json_object_size(t->records.texts))
        return err_wrap(e, "the store is incomplete, so run `reitos store repair`");
    return rc;
}

static const char *notebook_of(const json_t *row)
{
    return json_get_str(row, "notebook", json_get_str(row, "lineage", ""));
}

static int check_index(const struct target *t, struct store *s, struct verify *v, struct err *e)
{
    const char *path = records_path(t->url);
    autojson json_t *faults = survey_index(&t->records), *versions = NULL;
    struct err why = {0};
    json_foreach_item(fault, faults)
        add_fault(v, "", json_string_value(fault));
    if (!t->records.damage.code && pairing_inspect(path, s, &t->identity, &t->records, &why) < 0)
        add_fault(v, "", why.msg);
    if (mirror_is_unreachable(s)) {
        fprintf(stderr, "Warning: the mirror is unreachable, so versions were not checked.\n");
        return 0;
    }
    int rc = survey_versions(s, t->records.texts, !path, &versions, e);
    json_foreach_item(row, versions) {
        autofree char *what =
            xasprintf("version %lld of %s is incomplete",
                      (long long)json_get_int(row, "version", 0), notebook_of(row));
        if (json_get_bool(row, "lost", 0))
            v->lost++;
        else
            add_fault(v, json_get_str(row, "chunk", ""), what);
    }
    return rc;
}

static int verify(const struct cli *c, const struct target *t, struct store *s, struct err *e)
{
    static const struct cli_column columns[] = {{"chunk", "CHUNK", 0}, {"fault", "FAULT", 0}};
    struct store_usage u;
    autojson json_t *faults = json_array();
    struct verify v = {
        .faults = faults, .began_us = sys.mono_us(), .terminal = isatty(STDERR_FILENO)};
    struct store_check check = {on_fault, on_progress, &v};
    store_usage(s, &u);
    int64_t rc = t->data ? scrub_check(s, &check, e) : store_verify(s, &check, e);
    if (rc >= 0 && t->url)
        rc = check_index(t, s, &v, e);
    else if (t->data)
        fprintf(stderr,
                "Warning: versions were not checked; set REITOS_META to the URL of etcd.\n");
    if (rc < 0)
        return (int)rc;
    size_t n = json_array_size(faults);
    if (c->json) {
        autojson json_t *all = json_pack("{s:I,s:O,s:I}", "chunks", (json_int_t)u.chunks, "faults",
                                         faults, "lost", (json_int_t)v.lost);
        cli_print_json(all);
    } else if (n) {
        cli_print_rows(c, faults, columns, COUNTOF(columns));
    } else {
        printf("%" PRIu64 " chunks, no errors\n", u.chunks);
    }
    if (!c->json && v.lost)
        printf("Versions that an earlier repair could not complete: %zu\n", v.lost);
    return n ? err_set(e, ERR_IO, "errors found: %zu%s", n,
                       t->data ? "; stop the server and run `reitos store repair`" : "")
             : 0;
}

int store_damage_verify(const struct cli *c, struct err *e)
{
    struct target t = {0};
    struct store *s = NULL;
    find_target(c, &t);
    if (t.data)
        disk_reserve_use(t.data); /* SQLite needs space even to read */
    int rc = open_target(c, &t, &s, e);
    if (rc == 0)
        rc = verify(c, &t, s, e);
    store_close(s);
    records_free(&t.records);
    free(t.store);
    free(t.data);
    free(t.url);
    return rc;
}

/* ---- repair ---- */

static void print_recovered(const json_t *row)
{
    const char *id = json_get_str(row, "lineage", ""), *path = json_get_str(row, "notebook", NULL);
    long long count = json_get_int(row, "versions", 0), newest = json_get_int(row, "newest", 0);
    printf("Recovered %lld version%s of %s.\n", count, count == 1 ? "" : "s",
           path ? path : "unknown notebooks");
    if (!path)
        printf("  To use them: reitos store attach %.*s NOTEBOOK, then %%reitos log and %%reitos "
               "checkout.\n",
               ID_SHOWN, id);
    else if (!json_get_bool(row, "attached", 0))
        printf("  The notebook has another history. To use this one: reitos store attach %.*s "
               "NOTEBOOK\n",
               ID_SHOWN, id);
    else if (!json_get_bool(row, "resumes", 0) && !fnmatch("*.ipynb", path, 0))
        printf("  The notebook does not resume from them. The newest: %%reitos checkout %lld\n",
               newest);
}

static void print_lost(const json_t *versions)
{
    autojson json_t *counts = json_object();
    const char *notebook;
    json_t *count;
    json_foreach_item(version, versions) {
        notebook = notebook_of(version);
        json_set_int(counts, notebook, json_get_int(counts, notebook, 0) + 1);
    }
    json_object_foreach(counts, notebook, count)
    {
        printf("Incomplete versions of %s: %lld. A checkout restores what is left of one.\n",
               notebook, (long long)json_integer_value(count));
    }
}

static void print_report(const json_t *report)
{
    const json_t *recovered = json_object_get(report, "recovered");
    const char *kept = json_get_str(report, "kept", NULL);
    int64_t packs = json_get_int(report, "packs", 0);
    bool index = json_get_bool(report, "index", 0);
    if (packs)
        printf("Copied the intact data out of %lld pack file%s.\n", (long long)packs,
               packs == 1 ? "" : "s");
    if (index)
        printf("Rebuilt the index. Tags cannot be rebuilt, so add those that are missing again.\n");
    json_foreach_item(item, recovered)
        print_recovered(item);
    print_lost(json_object_get(report, "lost"));
    if (kept)
        printf("What was replaced is in %s.\n", kept);
    else if (!index)
        printf("Nothing to repair.\n");
}

int store_damage_repair(const struct cli *c, struct err *e)
{
    if (c->noperands > 1)
        return err_set(e, ERR_INVALID, "repair takes no FOLDER; name the data folder with --data");
    autofree char *url = find_index(c->conf.data, c->conf.meta);
    if (!url)
        return err_set(e, ERR_CONFIG,
                       "%s belongs to a cluster node; set REITOS_META to the URL of etcd, or to "
                       "sqlite:%s/meta.db if the metadata was kept here",
                       c->conf.data, c->conf.data);
    struct verify v = {.began_us = sys.mono_us(), .terminal = isatty(STDERR_FILENO)};
    struct repair_conf conf = {c->conf.data, c->conf.mirror, url, {NULL, on_progress, &v}};
    autojson json_t *report = NULL;
    disk_reserve_use(c->conf.data);
    int rc = repair_run(&conf, &report, e);
    if (rc == 0 && c->json)
        cli_print_json(report);
    else if (rc == 0)
        print_report(report);
    return rc;
}
