#include "history/lineage.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/alloc.h"
#include "base/formats/json.h"
#include "base/formats/text.h"
#include "base/log.h"
#include "base/sys.h"
#include "history/lineage_own.h"

#define NAME_MAX_BYTES 128

/* ---- records ---- */

void record_free(struct record *r)
{
    json_decref(r->value);
    *r = (struct record){0};
}

int record_read(struct record *r, int rc, const struct meta_kv *kv, size_t n, struct err *e)
{
    record_free(r);
    if (rc != 0)
        return meta_failed(rc, e);
    if (n == 0)
        return 0;
    rc = json_parse(kv->value, kv->len, &r->value, e);
    if (rc < 0)
        return e ? err_wrap(e, "metadata record %s", kv->key) : rc;
    r->revision = kv->revision;
    return 0;
}

int meta_failed(int rc, struct err *e)
{
    return err_set(e, rc < 0 ? rc : ERR_UNAVAILABLE, "metadata store: %s",
                   rc < 0 ? err_text(rc) : "the outcome of the write is unknown");
}

char *record_key(const char *kind, const char *name)
{
    return xasprintf("%s/%s", kind, name);
}

void record_get(struct meta *m, const char *kind, const char *name, meta_cb cb, void *arg)
{
    autofree char *key = record_key(kind, name);
    meta_get(m, key, 0, cb, arg);
}

void record_put(struct meta *m, const char *kind, const char *name, const json_t *value,
                uint64_t revision, meta_cb cb, void *arg)
{
    autofree char *key = record_key(kind, name), *text = json_text(value);
    meta_put(m, key, text, strlen(text), revision, cb, arg);
}

void record_remove_oldest(json_t *names)
{
    const char *name, *oldest = NULL;
    json_t *number;
    json_object_foreach(names, name, number)
    {
        if (!oldest || json_integer_value(number) < json_get_int(names, oldest, 0))
            oldest = name;
    }
    json_object_del(names, oldest);
}

char *version_key(const char *lineage, uint64_t number)
{
    return xasprintf("version/%s/%010llu", lineage, (unsigned long long)number);
}

json_t *lineage_record_new(void)
{
    return json_pack("{s:i,s:{},s:{}}", "next", 1, "branches", "tags");
}

char *path_moved(const char *path, const char *from, const char *to)
{
    size_t n = strlen(from);
    if (strncmp(path, from, n) != 0 || (path[n] && path[n] != '/'))
        return NULL;
    return xasprintf("%s%s", to, path + n);
}

/* ---- versions ---- */

struct query {
    uint64_t number; /* 0: all */
    versions_cb cb;
    void *arg;
};

int version_ref_read(const struct meta_kv *kv, struct version_ref *ret, struct err *e)
{
    struct record r = {0};
    int rc = record_read(&r, 0, kv, 1, e);
    const char *slash = strrchr(kv->key, '/');
    if (rc == 0) {
        ret->number = strtoull(slash + 1, NULL, 10);
        ret->parent = (uint64_t)json_get_int(r.value, "parent", 0);
        ret->time_us = json_get_int(r.value, "time", 0);
        ret->keep = json_get_bool(r.value, "keep", 0);
        ret->gap = json_get_bool(r.value, "gap", 0);
        ret->coalesced = json_get_bool(r.value, "coalesced", 0);
        ret->autosave = json_get_bool(r.value, "autosave", 0);
        ret->lost = json_get_bool(r.value, "lost", 0);
        if (chunk_id_parse(json_get_str(r.value, "chunk", ""), &ret->body) < 0)
            rc = err_set(e, ERR_PARSE, "metadata record %s names no chunk", kv->key);
    }
    record_free(&r);
    return rc;
}

char *version_ref_text(const struct version_ref *v)
{
    char chunk[CHUNK_ID_TEXT];
    autojson json_t *record =
        json_pack("{s:s,s:I,s:I}", "chunk", chunk_id_text(&v->body, chunk), "parent",
                  (json_int_t)v->parent, "time", (json_int_t)v->time_us);
    if (v->keep)
        json_set_bool(record, "keep", true);
    if (v->gap)
        json_set_bool(record, "gap", true);
    if (v->coalesced)
        json_set_bool(record, "coalesced", true);
    if (v->autosave)
        json_set_bool(record, "autosave", true);
    if (v->lost)
        json_set_bool(record, "lost", true);
    return json_text(record);
}

int version_ref_is_superseded(const struct version_ref *v, const json_t *lineage)
{
    static const char *const kinds[] = {"autosaves", "tags", "branches"};
    for (size_t i = 0; v->autosave && i < COUNTOF(kinds); i++) {
        const char *name;
        json_t *number;
        json_object_foreach(json_object_get(lineage, kinds[i]), name, number)
        {
            if ((uint64_t)json_integer_value(number) == v->number)
                return 0;
        }
    }
    return v->autosave;
}

const struct version_ref *version_ref_find(const struct version_ref *v, size_t n, uint64_t number)
{
    size_t low = 0, high = n;
    while (low < high) {
        size_t mid = low + (high - low) / 2;
        if (v[mid].number < number)
            low = mid + 1;
        else
            high = mid;
    }
    return low < n && v[low].number == number ? &v[low] : NULL;
}

const struct version_ref *version_ref_find_saved(const struct version_ref *v, size_t n,
                                                 uint64_t number)
{
    const struct version_ref *found = version_ref_find(v, n, number);
    while (found && found->coalesced)
        found = version_ref_find(v, (size_t)(found - v), found->parent);
    return found;
}

static void on_versions(void *arg, int rc, const struct meta_kv *kv, size_t n)
{
    struct query *q = arg;
    struct err e = {0};
    struct version_ref *v = xcalloc(n + 1, sizeof *v);
    if (rc != 0)
        meta_failed(rc, &e);
    for (size_t i = 0; i < n && rc == 0; i++)
        rc = version_ref_read(&kv[i], &v[i], &e);
    if (rc == 0 && n == 0 && q->number)
        rc = err_set(&e, ERR_NOT_FOUND, "no version %llu", (unsigned long long)q->number);
    q->cb(q->arg, rc ? &e : NULL, v, rc ? 0 : n);
    free(q);
    free(v);
}

static struct query *query_new(uint64_t number, versions_cb cb, void *arg)
{
    struct query *q = xcalloc(1, sizeof *q);
    *q = (struct query){number, cb, arg};
    return q;
}

void lineage_versions(struct lineages *ls, const char *lineage, versions_cb cb, void *arg)
{
    autofree char *prefix = xasprintf("version/%s/", lineage);
    meta_get(ls->m, prefix, 1, on_versions, query_new(0, cb, arg));
}

void lineage_version(struct lineages *ls, const char *lineage, uint64_t number, versions_cb cb,
                     void *arg)
{
    autofree char *key = version_key(lineage, number);
    meta_get(ls->m, key, 0, on_versions, query_new(number, cb, arg));
}

/* ---- names ---- */

struct naming {
    struct lineages *ls;
    char *lineage, *name;
    const char *kind; /* NULL: only read */
    uint64_t number;
    int tries;
    struct record r;
    lineage_cb cb;
    void *arg;
};

static void naming_end(struct naming *g, const struct err *e)
{
    g->cb(g->arg, e, e ? NULL : g->r.value);
    record_free(&g->r);
    free(g->lineage);
    free(g->name);
    free(g);
}

static void naming_read(struct naming *g);

static void on_named(void *arg, int rc, const struct meta_kv *kv, size_t n)
{
    struct naming *g = arg;
    struct err e = {0};
    (void)kv, (void)n;
    if (rc == ERR_CONFLICT && ++g->tries < LINEAGE_TRIES) {
        naming_read(g);
        return;
    }
    if (rc != 0)
        meta_failed(rc, &e);
    else
        heads_named(g->ls, g->lineage, g->kind, g->name, g->number);
    naming_end(g, rc ? &e : NULL);
}

static void on_naming_read(void *arg, int rc, const struct meta_kv *kv, size_t n)
{
    struct naming *g = arg;
    struct err e = {0};
    rc = record_read(&g->r, rc, kv, n, &e);
    if (rc == 0 && !g->r.value)
        rc = err_set(&e, ERR_NOT_FOUND, "nothing has been saved yet");
    if (rc || !g->kind) {
        naming_end(g, rc ? &e : NULL);
        return;
    }
    if (!json_object_get(g->r.value, g->kind)) /* only `autosaves` is optional */
        json_object_set_new(g->r.value, g->kind, json_object());
    json_t *names = json_object_get(g->r.value, g->kind);
    if (!g->number && !json_object_get(names, g->name)) {
        err_set(&e, ERR_NOT_FOUND, "no %s is called %s", *g->kind == 't' ? "tag" : "branch",
                g->name);
        naming_end(g, &e);
        return;
    }
    if (g->number)
        json_set_int(names, g->name, (json_int_t)g->number);
    else
        json_object_del(names, g->name);
    autofree char *text = json_text(g->r.value);
    autofree char *key = record_key("lineage", g->lineage);
    meta_put(g->ls->m, key, text, strlen(text), g->r.revision, on_named, g);
}

static void naming_read(struct naming *g)
{
    record_get(g->ls->m, "lineage", g->lineage, on_naming_read, g);
}

void lineage_get(struct lineages *ls, const char *lineage, lineage_cb cb, void *arg)
{
    struct naming *g = xcalloc(1, sizeof *g);
    *g = (struct naming){.ls = ls, .lineage = xstrdup(lineage), .cb = cb, .arg = arg};
    naming_read(g);
}

/* A name that could be taken for a number would never be found. */
static int valid_name(const char *name, struct err *e)
{
    size_t n = strlen(name);
    if (n == 0 || n > NAME_MAX_BYTES || strspn(name, "0123456789") == n || strpbrk(name, " /\t\n"))
        return err_set(
            e, ERR_INVALID,
            "%.40s: a name must have 1 to %d bytes, no spaces or slashes, and not be a number",
            name, NAME_MAX_BYTES);
    return 0;
}

void lineage_name(struct lineages *ls, const char *lineage, const char *kind, const char *name,
                  uint64_t number, lineage_cb cb, void *arg)
{
    struct err e = {0};
    if (number && (!strcmp(name, "head") || strchr(name, '~')))
        err_set(&e, ERR_INVALID, "%.40s: head and ~ already refer to versions; choose another name",
                name);
    if (e.code || valid_name(name, &e) < 0) {
        cb(arg, &e, NULL);
        return;
    }
    struct naming *g = xcalloc(1, sizeof *g);
    *g = (struct naming){.ls = ls,
                         .lineage = xstrdup(lineage),
                         .name = xstrdup(name),
                         .kind = kind,
                         .number = number,
                         .cb = cb,
                         .arg = arg};
    naming_read(g);
}

/* ---- notebooks ---- */

struct lookup {
    char *what;
    lineage_id_cb cb;
    void *arg;
};

/* A record {lineage, and of a kernel: head}. */
static void on_lookup(void *arg, int rc, const struct meta_kv *kv, size_t n)
{
    struct lookup *l = arg;
    struct err e = {0};
    struct record r = {0};
    rc = record_read(&r, rc, kv, n, &e);
    if (rc == 0 && n == 0)
        rc = err_set(&e, ERR_NOT_FOUND, "%s: no version of it has been saved", l->what);
    else if (rc == 0 && n > 1)
        rc = err_set(&e, ERR_INVALID, "%s: more than one %s matches; give more of the id", l->what,
                     *kv->key == 'k' ? "kernel" : "history");
    bool is_own = rc == 0 && text_starts_with(kv->key, "lineage/");
    l->cb(l->arg, rc ? &e : NULL,
          is_own ? kv->key + strlen("lineage/") : json_get_str(r.value, "lineage", ""),
          (uint64_t)json_get_int(r.value, "head", 0));
    record_free(&r);
    free(l->what);
    free(l);
}

static void look_up(struct lineages *ls, const char *kind, const char *what, int prefix,
                    lineage_id_cb cb, void *arg)
{
    struct lookup *l = xcalloc(1, sizeof *l);
    *l = (struct lookup){xstrdup(what), cb, arg};
    autofree char *key = record_key(kind, what);
    meta_get(ls->m, key, prefix, on_lookup, l);
}

void paths_find_lineage(struct lineages *ls, const char *path, lineage_id_cb cb, void *arg)
{
    look_up(ls, "notebook", path, 0, cb, arg);
}

void lineage_by_id(struct lineages *ls, const char *prefix, lineage_id_cb cb, void *arg)
{
    look_up(ls, "lineage", prefix, 1, cb, arg);
}

void lineage_of_kernel(struct lineages *ls, const char *prefix, lineage_id_cb cb, void *arg)
{
    look_up(ls, "kernel", prefix, 1, cb, arg);
}
