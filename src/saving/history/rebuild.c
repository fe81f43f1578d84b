#include "history/rebuild.h"

#include <assert.h>
#include <string.h>

#include "base/alloc.h"
#include "base/formats/number.h"
#include "base/formats/text.h"
#include "base/process/stop_cause.h"
#include "base/sys.h"
#include "history/lineage_own.h"
#include "history/notebook_index.h"
#include "history/survey.h"
#include "history/timeline.h"
#include "state/image.h"
#include "state/tree.h"
#include "state/version.h"
#include "store/closure.h"
#include "store/tops.h"

#define NUMBER_MAX 1000000000 /* keys have ten digits */

struct item {
    char *lineage;
    struct version_ref v; /* of one that is recovered, number and parent come last */
    json_t *origin;       /* NULL: it has none */
    json_t *sources;      /* the hash of its cell, if that identifies a notebook */
    int64_t order_us;
    bool is_indexed, is_whole;
};

struct rebuild {
    struct store *store;
    json_t *texts;
    struct item *items; /* by lineage, then by time */
    size_t count;
    json_t *seen;                /* set of the items' chunks and origins */
    char nameless[SYS_UUID_MAX]; /* the lineage of versions without an origin */
    struct closure closure;
    json_t *report;
    struct err e;
};

struct family { /* the items of one lineage */
    struct item *items;
    size_t count;
    json_t *record;
};

static void put(struct rebuild *r, const char *kind, const char *name, const json_t *value)
{
    autofree char *key = record_key(kind, name), *text = json_text(value);
    json_set_str(r->texts, key, text);
}

static json_t *get(const struct rebuild *r, const char *kind, const char *name)
{
    autofree char *key = record_key(kind, name);
    return records_parse(r->texts, key);
}

/* ---- finding versions ---- */

static bool is_usable_origin(const json_t *origin)
{
    const char *id = json_get_str(origin, "lineage", "");
    int64_t number = json_get_int(origin, "number", 0);
    return *id && !strchr(id, '/') && number > 0 && number < NUMBER_MAX;
}

/* False if the chunk is no version, or is damaged. */
static bool read_chunk(struct rebuild *r, struct item *item)
{
    struct version version = {0};
    struct err why = {0};
    int rc = version_get(r->store, &item->v.body, &version, &why);
    if (rc < 0 && rc != ERR_PARSE && rc != ERR_IO && rc != ERR_NOT_FOUND && rc != ERR_TOO_LARGE)
        r->e = why;
    if (rc < 0)
        return false;
    json_t *origin = json_object_get(version.record, "origin");
    item->origin = is_usable_origin(origin) ? json_incref(origin) : NULL;
    item->sources = json_array();
    notebook_hash_source(item->sources,
                         json_get_str(json_object_get(version.record, "cell"), "source", ""));
    if (!item->is_indexed) {
        int64_t started_us = sys_time_parse(json_get_str(version.record, "started", ""));
        item->v.time_us = json_get_int(item->origin, "time", started_us);
        item->v.coalesced = json_get_bool(version.record, "coalesced", 0);
        item->v.autosave = json_get_bool(item->origin, "autosave", 0);
        item->v.keep = !item->origin;
    }
    version_free(&version);
    return true;
}

/* A version that `forget` rewrote has the origin of its earlier chunk, which must stay dead. */
static char *origin_key(const json_t *origin)
{
    return xasprintf("%s/%lld/%lld", json_get_str(origin, "lineage", ""),
                     (long long)json_get_int(origin, "number", 0),
                     (long long)json_get_int(origin, "time", 0));
}

static void item_free(struct item *item)
{
    free(item->lineage);
    json_decref(item->origin);
    json_decref(item->sources);
}

static void add_item(struct rebuild *r, struct item *item)
{
    char chunk[CHUNK_ID_TEXT];
    autofree char *key = origin_key(item->origin);
    json_set_bool(r->seen, chunk_id_text(&item->v.body, chunk), true);
    json_set_bool(r->seen, key, true);
    item->order_us = json_get_int(item->origin, "time", item->v.time_us);
    ARRAY_APPEND(r->items, r->count, *item);
}

static void add_indexed(struct rebuild *r)
{
    const char *key;
    json_t *text;
    json_object_foreach(r->texts, key, text)
    {
        struct item item = {.is_indexed = true};
        item.lineage = survey_read_version(r->texts, key, &item.v);
        if (!item.lineage)
            continue;
        read_chunk(r, &item); /* the record stays in any case */
        add_item(r, &item);
    }
}

static void add_unindexed(void *arg, const struct chunk_id *id)
{
    struct rebuild *r = arg;
    struct item item = {.v.body = *id};
    char chunk[CHUNK_ID_TEXT];
    if (r->e.code || json_object_get(r->seen, chunk_id_text(id, chunk)) || !read_chunk(r, &item))
        return;
    autofree char *key = origin_key(item.origin);
    item.is_whole = closure_is_whole(&r->closure, id, &r->e) == 1;
    item.lineage = xstrdup(json_get_str(item.origin, "lineage", r->nameless));
    if (item.origin && json_object_get(r->seen, key))
        item_free(&item);
    else
        add_item(r, &item);
}

static int by_lineage_and_time(const void *a, const void *b)
{
    const struct item *x = a, *y = b;
    int order = strcmp(x->lineage, y->lineage);
    return order ? order : COMPARE(x->order_us, y->order_us);
}

/* Garbage collection leaves parts of pruned versions. Only at the end of a lineage is an incomplete
 * version likely to be a damaged one, whose other variables are worth having. */
static void drop_remnants(struct rebuild *r)
{
    size_t first = r->count;
    autojson json_t *has_later = json_object();
    for (size_t i = r->count; i-- > 0;) {
        struct item *item = &r->items[i];
        bool is_remnant = !item->is_indexed && !item->is_whole;
        if (!is_remnant)
            json_set_bool(has_later, item->lineage, true);
        if (is_remnant && json_object_get(has_later, item->lineage))
            item_free(item);
        else
            r->items[--first] = *item;
    }
    r->count -= first;
    memmove(r->items, r->items + first, r->count * sizeof *r->items);
}

/* ---- one lineage ---- */

/* The newest earlier item that was saved as the parent of item `at`; or else, with *ret_gap, the
 * newest that can be a parent. */
static uint64_t find_parent(const struct family *f, size_t at, int *ret_gap)
{
    const json_t *origin = f->items[at].origin;
    int64_t parent = json_get_int(origin, "parent", -1);
    uint64_t nearest = 0;
    for (size_t i = at; parent != 0 && i-- > 0 && (origin || !nearest);) {
        const struct item *item = &f->items[i];
        int64_t number = json_get_int(item->origin, "number", (int64_t)item->v.number);
        if (number == parent)
            return item->v.number;
        if (!nearest && !item->v.autosave && (!origin || number < parent))
            nearest = item->v.number;
    }
    *ret_gap = parent != 0;
    return nearest;
}

/* Returns how many versions were recovered. */
static size_t index_versions(struct rebuild *r, const struct family *f)
{
    int64_t next = json_get_int(f->record, "next", 1);
    size_t added = 0;
    for (size_t i = 0; i < f->count; i++) {
        const struct item *item = &f->items[i];
        int64_t number =
            item->is_indexed ? (int64_t)item->v.number : json_get_int(item->origin, "number", 0);
        next = number >= next ? number + 1 : next;
    }
    for (size_t i = 0; i < f->count; i++) {
        struct item *item = &f->items[i];
        if (item->is_indexed)
            continue;
        item->v.parent = find_parent(f, i, &item->v.gap);
        item->v.number = (uint64_t)json_get_int(item->origin, "number", 0);
        autofree char *own = version_key(item->lineage, item->v.number);
        if (item->v.number <= item->v.parent || json_object_get(r->texts, own))
            item->v.number = (uint64_t)next++;
        assert(item->v.parent < item->v.number);
        autofree char *key = version_key(item->lineage, item->v.number);
        autofree char *text = version_ref_text(&item->v);
        json_set_str(r->texts, key, text);
        added++;
    }
    json_set_int(f->record, "next", next);
    return added;
}

static char *run_name(uint64_t number)
{
    return xasprintf("run-%llu", (unsigned long long)number);
}

/* Every tip gets a branch, which protects it as it does the last state of a run. */
static void name_tips(const struct family *f)
{
    json_t *branches = json_object_get(f->record, "branches"), *number;
    autojson json_t *reached = json_object();
    const char *branch;
    json_object_foreach(branches, branch, number)
    {
        autofree char *name = run_name((uint64_t)json_integer_value(number));
        json_set_bool(reached, name, true);
    }
    for (size_t i = f->count; i-- > 0;) {
        const struct version_ref *v = &f->items[i].v;
        autofree char *name = run_name(v->number), *parent = run_name(v->parent);
        if (v->autosave)
            continue;
        if (!json_object_get(reached, name) && !json_object_get(branches, name))
            json_set_int(branches, name, (json_int_t)v->number);
        json_set_bool(reached, parent, true);
    }
}

/* Repeats what each save did to the names of savepoints. */
static void name_autosaves(const struct family *f)
{
    if (!json_is_object(json_object_get(f->record, "autosaves")))
        json_object_set_new(f->record, "autosaves", json_object());
    json_t *names = json_object_get(f->record, "autosaves"), *assigned;
    for (size_t i = 0; i < f->count; i++) {
        const struct item *item = &f->items[i];
        const char *name;
        json_object_foreach(json_object_get(item->origin, "autosaves"), name, assigned)
        {
            json_object_del(names, name);
            if (json_is_true(assigned) && item->v.autosave)
                json_set_int(names, name, (json_int_t)item->v.number);
        }
        timeline_apply_save(f->record, item->origin, item->v.number, item->v.time_us);
    }
}

/* Returns whether the notebook now resumes from a recovered version. */
static bool update_last_run(struct rebuild *r, const struct family *f)
{
    const struct item *last = NULL;
    for (size_t i = 0; i < f->count; i++)
        if (json_get_bool(f->items[i].origin, "interactive", 0))
            last = &f->items[i];
    const json_t *run = json_object_get(f->record, "last_run");
    if (!last || (run && (last->is_indexed || json_get_int(run, "time", 0) > last->order_us)))
        return false;
    const char *kernel = json_get_str(last->origin, "kernel", "");
    json_int_t head = (json_int_t)(last->v.autosave ? last->v.parent : last->v.number);
    json_object_set_new(f->record, "last_run",
                        json_pack("{s:s,s:I,s:I,s:s}", "kernel", kernel, "version", head, "time",
                                  (json_int_t)last->v.time_us, "ended", STOP_SERVER));
    /* After a crash the kernel itself is started again, from its own record. */
    autojson json_t *own = get(r, "kernel", kernel);
    if (!own)
        own = json_pack("{s:s}", "lineage", last->lineage);
    if (*kernel && !strcmp(json_get_str(own, "lineage", ""), last->lineage)) {
        json_set_int(own, "head", head);
        json_object_del(own, "autosave");
        json_object_del(own, "covered");
        put(r, "kernel", kernel, own);
    }
    return !last->is_indexed;
}

static const char *notebook_of(const struct family *f)
{
    const char *path = NULL;
    for (size_t i = f->count; !path && i-- > 0;)
        path = json_get_str(f->items[i].origin, "notebook", NULL);
    return path;
}

static void rebuild_family(struct rebuild *r, struct family *f)
{
    const char *lineage = f->items[0].lineage;
    autojson json_t *before = get(r, "lineage", lineage);
    autojson json_t *record = before ? json_deep_copy(before) : lineage_record_new();
    f->record = record;
    size_t added = index_versions(r, f);
    if (!added && json_equal(before, record))
        return;
    name_tips(f);
    name_autosaves(f);
    bool resumes = update_last_run(r, f);
    put(r, "lineage", lineage, record);
    const struct item *newest = NULL;
    for (size_t i = 0; i < f->count; i++)
        if (!f->items[i].is_indexed && !(newest && f->items[i].v.autosave))
            newest = &f->items[i];
    if (newest)
        json_array_append_new(r->report,
                              json_pack("{s:s,s:s?,s:I,s:I,s:b}", "lineage", lineage, "notebook",
                                        notebook_of(f), "versions", (json_int_t)added, "newest",
                                        (json_int_t)newest->v.number, "resumes", resumes));
}

/* ---- notebooks ---- */

/* Results, which IPython names with an underscore, do not count. In doubt it has some. */
static bool has_variables(struct store *s, const struct chunk_id *body)
{
    struct version version = {0};
    struct state_tree_names names = {0};
    bool has_one = version_get(s, body, &version, NULL) < 0 ||
                   state_tree_names(s, &version.tree, &names, NULL) < 0;
    for (size_t i = 0; i < names.n && !has_one; i++)
        has_one = names.list[i].kind != STATE_SEG_AMBIENT && names.list[i].name[0] != '_';
    state_tree_names_free(&names);
    version_free(&version);
    return has_one;
}

static bool has_work(const struct rebuild *r, const char *lineage)
{
    for (size_t i = r->count; i-- > 0;)
        if (!strcmp(r->items[i].lineage, lineage) && has_variables(r->store, &r->items[i].v.body))
            return true;
    return false;
}

static bool is_known_by_path(const struct family *f)
{
    return json_get_bool(f->items[f->count - 1].origin, "by_path", 0);
}

/* A notebook that was opened after the loss has a new history, which it keeps if that has work. */
static void attach_file(const struct rebuild *r, struct notebook_index *x, const struct family *f)
{
    const char *lineage = f->items[0].lineage, *path = notebook_of(f);
    if (!path || *path != '/' || is_known_by_path(f) || notebook_index_get(x, lineage))
        return;
    autojson json_t *sources = json_array();
    for (size_t i = f->count; i-- > 0 && json_array_size(sources) < NOTEBOOK_CELLS_MAX;)
        json_array_extend(sources, f->items[i].sources);
    const struct notebook_entry *owner = notebook_index_find(x, path, 0);
    notebook_index_import(x, lineage, path, NULL, sources);
    struct notebook_entry *own = notebook_index_get(x, lineage);
    if (own->file.mtime_ns / 1000 <= f->items[f->count - 1].order_us)
        own->doubtful = false; /* its cells are those that it had at the last save */
    if (owner && own->state == NOTEBOOK_EARLIER && !has_work(r, owner->lineage))
        IGNORE_RESULT(notebook_index_attach(x, lineage, path, NULL)); /* the report tells */
}

static void attach_files(struct rebuild *r, const struct family *families, size_t count)
{
    const char *home = sys.env("HOME"), *key;
    autofree char *real_home = home ? realpath(home, NULL) : NULL;
    struct notebook_index x = {.home = real_home};
    json_t *value;
    json_object_foreach(r->texts, key, value)
    {
        if (text_starts_with(key, "file/")) /* a malformed one is replaced */
            IGNORE_RESULT(
                notebook_index_load(&x, key + strlen("file/"), json_string_value(value), NULL));
    }
    for (size_t i = 0; i < count; i++)
        attach_file(r, &x, &families[i]);
    for (size_t i = 0; i < x.count; i++) {
        autofree char *file = record_key("file", x.entries[i]->lineage);
        autofree char *text = notebook_entry_text(&x, x.entries[i]);
        if (x.entries[i]->dirty)
            json_set_str(r->texts, file, text);
    }
    size_t i;
    json_array_foreach(r->report, i, value)
    {
        const struct notebook_entry *n = notebook_index_get(&x, json_get_str(value, "lineage", ""));
        json_set_bool(value, "attached", n && n->state == NOTEBOOK_PRESENT);
    }
    notebook_index_free(&x);
}

static void attach_path(struct rebuild *r, const struct family *f)
{
    const char *lineage = f->items[0].lineage, *path = notebook_of(f);
    if (!path || !is_known_by_path(f))
        return;
    autojson json_t *record = get(r, "notebook", path),
                    *own = json_pack("{s:s}", "lineage", lineage);
    const char *owner = json_get_str(record, "lineage", "");
    bool is_attached = !strcmp(owner, lineage) || !has_work(r, owner);
    if (is_attached)
        put(r, "notebook", path, own);
    json_foreach_item(row, r->report)
        if (!strcmp(json_get_str(row, "lineage", ""), lineage))
            json_set_bool(row, "attached", is_attached);
}

/* ---- all ---- */

static int newest_first(const void *a, const void *b)
{
    const struct family *f = a, *g = b;
    int64_t x = f->items[f->count - 1].order_us, y = g->items[g->count - 1].order_us;
    return (x < y) - (x > y);
}

static void remove_malformed(json_t *texts)
{
    const char *key;
    json_t *text;
    void *next;
    json_object_foreach_safe(texts, next, key, text)
    {
        if (records_is_malformed(texts, key))
            json_object_del(texts, key);
    }
}

static void rebuild_all(struct rebuild *r)
{
    remove_malformed(r->texts);
    if (!r->count)
        return;
    qsort(r->items, r->count, sizeof *r->items, by_lineage_and_time);
    drop_remnants(r);
    autofree struct family *families = xcalloc(r->count + 1, sizeof *families);
    size_t count = 0;
    for (size_t i = 0; i < r->count; i++) {
        if (!i || strcmp(r->items[i].lineage, r->items[i - 1].lineage) != 0)
            families[count++].items = &r->items[i];
        families[count - 1].count++;
    }
    qsort(families, count, sizeof *families, newest_first);
    for (size_t i = 0; i < count; i++)
        rebuild_family(r, &families[i]);
    attach_files(r, families, count);
    for (size_t i = 0; i < count; i++)
        attach_path(r, &families[i]);
}

int rebuild_records(struct store *s, json_t *texts, json_t **ret, struct err *e)
{
    struct rebuild r = {.store = s, .texts = texts, .closure.store = s};
    r.seen = json_object();
    sys_uuid(r.nameless);
    add_indexed(&r);
    int rc = store_visit_tops(s, add_unindexed, &r, e);
    if (rc == 0 && r.e.code)
        rc = err_set(e, r.e.code, "%s", r.e.msg);
    if (rc == 0) {
        *ret = r.report = json_array();
        rebuild_all(&r);
    }
    for (size_t i = 0; i < r.count; i++)
        item_free(&r.items[i]);
    free(r.items);
    json_decref(r.seen);
    closure_free(&r.closure);
    return rc;
}
