#include "runs/run_catalog.h"

#include <assert.h>
#include <string.h>

#include "base/alloc.h"
#include "history/child_runs.h"
#include "history/lineage_own.h"
#include "history/notebook_index.h"

#define FULL_READ_US 60000000
#define SINGLE_READS_MAX 32 /* beyond it, one read of all versions is cheaper */
#define ID_CHARACTERS "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-_"

/* In the order of reading. A later kind's path replaces that of an earlier one. */
enum kind { LINEAGES, KERNELS, NOTEBOOKS, FILES, VERSIONS, KIND_COUNT };
static const char *const prefixes[] = {"lineage/", "kernel/", "notebook/", "file/", "version/"};

struct record_list {
    struct meta_kv *items; /* with keys and values on the heap */
    size_t count;
};

struct run_fetch {
    struct meta *meta;
    struct record_list lists[KIND_COUNT];
    size_t reads;    /* that have been answered */
    json_t *changed; /* the IDs of the lineages whose versions are to be read */
    bool is_full;
    run_catalog_cb cb;
    void *arg;
};

struct run_history *run_catalog_find(const struct run_catalog *c, const char *id)
{
    int64_t position = id ? json_get_int(c->positions, id, -1) : -1;
    return position < 0 ? NULL : c->histories[position];
}

void run_catalog_expire(struct run_catalog *c, const char *id)
{
    struct run_history *h = run_catalog_find(c, id);
    assert(!c->fetch);
    if (h)
        h->versions_revision = 0;
}

/* ---- fetching, on the loop ---- */

static void free_fetch(struct run_fetch *f)
{
    for (size_t kind = 0; kind < KIND_COUNT; kind++) {
        for (size_t i = 0; i < f->lists[kind].count; i++) {
            free((char *)f->lists[kind].items[i].key);
            free((char *)f->lists[kind].items[i].value);
        }
        free(f->lists[kind].items);
    }
    json_decref(f->changed);
    free(f);
}

static void copy_records(struct record_list *list, const struct meta_kv *kv, size_t n)
{
    list->items = xrealloc(list->items, (list->count + n + 1) * sizeof *kv);
    for (size_t i = 0; i < n; i++) {
        char *text = kv[i].len ? xstrndup(kv[i].value, kv[i].len) : xstrdup("");
        list->items[list->count++] =
            (struct meta_kv){xstrdup(kv[i].key), text, strlen(text), kv[i].revision};
    }
}

static void find_changed(struct run_catalog *c, const struct meta_kv *lineages, size_t n)
{
    struct run_fetch *f = c->fetch;
    for (size_t i = 0; i < n && !f->is_full; i++) {
        const char *id = lineages[i].key + strlen(prefixes[LINEAGES]);
        const struct run_history *h = run_catalog_find(c, id);
        if (!h || h->versions_revision != lineages[i].revision)
            json_array_append_new(f->changed, json_string_nocheck(id));
        f->is_full = json_array_size(f->changed) > SINGLE_READS_MAX;
    }
}

/* Returns NULL after the last read. Heap. */
static char *next_prefix(const struct run_fetch *f)
{
    if (f->reads < VERSIONS)
        return xstrdup(prefixes[f->reads]);
    if (f->is_full)
        return f->reads == VERSIONS ? xstrdup(prefixes[VERSIONS]) : NULL;
    const char *id = json_string_value(json_array_get(f->changed, f->reads - VERSIONS));
    return id ? xasprintf("%s%s/", prefixes[VERSIONS], id) : NULL;
}

static void on_records(void *arg, int rc, const struct meta_kv *kv, size_t n)
{
    struct run_catalog *c = arg;
    struct run_fetch *f = c->fetch;
    if (rc != 0) {
        struct err e = {0};
        meta_failed(rc, &e);
        c->fetch = NULL;
        f->cb(f->arg, &e);
        free_fetch(f);
        return;
    }
    if (f->reads == LINEAGES)
        find_changed(c, kv, n);
    copy_records(&f->lists[f->reads < VERSIONS ? f->reads : VERSIONS], kv, n);
    f->reads++;
    autofree char *prefix = next_prefix(f);
    if (prefix)
        meta_get(f->meta, prefix, 1, on_records, c);
    else
        f->cb(f->arg, NULL);
}

void run_catalog_fetch(struct run_catalog *c, struct meta *meta, run_catalog_cb cb, void *arg)
{
    assert(!c->fetch);
    c->fetch = xmalloc(sizeof *c->fetch);
    *c->fetch = (struct run_fetch){.meta = meta,
                                   .changed = json_array(),
                                   .is_full = sys.mono_us() >= c->next_full_read_us,
                                   .cb = cb,
                                   .arg = arg};
    meta_get(meta, prefixes[LINEAGES], 1, on_records, c);
}

/* ---- parsing ---- */

/* Frees the parts that each table finds again. */
static void reset_history(struct run_history *h)
{
    json_decref(h->records.lineage);
    json_decref(h->records.keys);
    free(h->records.path);
    free(h->records.parent);
    h->records = (struct run_records){0};
    json_decref(h->state.status);
    json_decref(h->state.run_file);
    free(h->state.kernel);
    h->state = (struct run_state){0};
}

static void free_history(struct run_history *h)
{
    reset_history(h);
    json_decref(h->saves.newest.autosave);
    json_decref(h->saves.first_unsaved.autosave);
    json_decref(h->saves.last_unsaved.autosave);
    json_decref(h->saves.savepoint.autosave);
    json_decref(h->saves.mirrored.autosave);
    run_status_cache_free(&h->status_cache);
    free(h->versions);
    free(h->id);
    free(h);
}

/* Returns NULL for a malformed ID, which must not become part of a path. */
static struct run_history *find_or_add(struct run_catalog *c, const char *id)
{
    struct run_history *h = run_catalog_find(c, id);
    if (h || !*id || id[strspn(id, ID_CHARACTERS)])
        return h;
    h = xcalloc(1, sizeof *h);
    h->id = xstrdup(id);
    json_set_int(c->positions, id, (json_int_t)c->count);
    ARRAY_APPEND(c->histories, c->count, h);
    return h;
}

/* Returns a new reference, or NULL if the record is malformed. */
static json_t *parse_record(const struct meta_kv *kv)
{
    autojson json_t *value = NULL;
    if (json_parse(kv->value, kv->len, &value, NULL) < 0 || !json_is_object(value))
        return NULL;
    return STEAL(value);
}

/* `h` and `path` may be NULL. */
static void add_key(struct run_history *h, const char *key, const char *path)
{
    if (!h)
        return;
    if (!h->records.keys)
        h->records.keys = json_array();
    json_array_append_new(h->records.keys, json_string_nocheck(key));
    if (!path)
        return;
    free(h->records.path);
    h->records.path = xstrdup(path);
}

static void add_lineage(struct run_catalog *c, const char *id, const struct meta_kv *kv)
{
    struct run_history *h = find_or_add(c, id);
    if (!h)
        return;
    h->records.lineage = parse_record(kv);
    h->records.revision = kv->revision;
    h->records.has_lost_path = json_object_get(h->records.lineage, "deleted") != NULL;
}

static void add_kernel(struct run_catalog *c, const char *id, const struct meta_kv *kv)
{
    (void)id;
    autojson json_t *record = parse_record(kv);
    add_key(find_or_add(c, json_get_str(record, "lineage", "")), kv->key,
            json_get_str(record, "path", NULL));
}

static void add_notebook(struct run_catalog *c, const char *path, const struct meta_kv *kv)
{
    autojson json_t *record = parse_record(kv);
    add_key(find_or_add(c, json_get_str(record, "lineage", "")), kv->key, path);
}

static void add_file(struct run_catalog *c, const char *id, const struct meta_kv *kv)
{
    struct run_history *h = find_or_add(c, id);
    struct notebook_index index = {0};
    if (!h || notebook_index_load(&index, id, kv->value, NULL) < 0) {
        add_key(h, kv->key, NULL);
        return;
    }
    add_key(h, kv->key, index.entries[0]->file.path);
    h->records.has_lost_path |= index.entries[0]->state != NOTEBOOK_PRESENT;
    notebook_index_free(&index);
}

static void add_version(struct run_catalog *c, const char *rest, const struct meta_kv *kv)
{
    autofree char *id = xstrndup(rest, strcspn(rest, "/"));
    struct run_history *h = find_or_add(c, id);
    struct version_ref version = {0};
    struct err e = {0};
    if (!h)
        return;
    if (version_ref_read(kv, &version, &e) < 0)
        version = (struct version_ref){.number = strtoull(basename(rest), NULL, 10), .lost = true};
    ARRAY_APPEND(h->versions, h->version_count, version);
    h->versions_digest = 31 * h->versions_digest + kv->revision;
}

static void add_records(struct run_catalog *c, enum kind kind,
                        void (*add)(struct run_catalog *, const char *, const struct meta_kv *))
{
    const struct record_list *list = &c->fetch->lists[kind];
    for (size_t i = 0; i < list->count; i++)
        add(c, list->items[i].key + strlen(prefixes[kind]), &list->items[i]);
}

static void drop_outdated_versions(struct run_catalog *c)
{
    for (size_t i = 0; i < c->count; i++) {
        struct run_history *h = c->histories[i];
        if (!c->fetch->is_full && h->versions_revision == h->records.revision)
            continue;
        h->version_count = 0;
        h->versions_digest = 0;
        h->versions_revision = h->records.revision;
    }
}

static void drop_deleted_histories(struct run_catalog *c)
{
    size_t kept = 0;
    for (size_t i = 0; i < c->count; i++) {
        struct run_history *h = c->histories[i];
        if (h->records.revision || h->records.keys || h->version_count) {
            json_set_int(c->positions, h->id, (json_int_t)kept);
            c->histories[kept++] = h;
        } else {
            json_object_del(c->positions, h->id);
            free_history(h);
        }
    }
    c->count = kept;
}

void run_catalog_update(struct run_catalog *c)
{
    assert(c->fetch);
    if (!c->positions)
        c->positions = json_object();
    for (size_t i = 0; i < c->count; i++)
        reset_history(c->histories[i]);
    add_records(c, LINEAGES, add_lineage);
    add_records(c, KERNELS, add_kernel);
    add_records(c, NOTEBOOKS, add_notebook);
    add_records(c, FILES, add_file);
    drop_outdated_versions(c);
    add_records(c, VERSIONS, add_version);
    drop_deleted_histories(c);
    const struct record_list *files = &c->fetch->lists[FILES];
    autojson json_t *parents = child_runs_find_parents(files->items, files->count);
    for (size_t i = 0; i < c->count; i++)
        c->histories[i]->records.parent = xstrdup(json_get_str(parents, c->histories[i]->id, NULL));
    if (c->fetch->is_full)
        c->next_full_read_us = sys.mono_us() + FULL_READ_US;
    free_fetch(STEAL(c->fetch));
}

void run_catalog_free(struct run_catalog *c)
{
    assert(!c->fetch);
    for (size_t i = 0; i < c->count; i++)
        free_history(c->histories[i]);
    free(c->histories);
    json_decref(c->positions);
    *c = (struct run_catalog){0};
}
