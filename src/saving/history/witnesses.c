#include "history/witnesses.h"

#include <assert.h>
#include <string.h>

#include "base/alloc.h"
#include "base/log.h"
#include "history/lineage_own.h"

#define PREFIX "witness/"
#define NAME_BYTES_MAX 128
#define NAME_CHARACTERS "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-_"

bool witness_is_valid_name(const char *log)
{
    size_t length = strspn(log, NAME_CHARACTERS);
    return length > 0 && length <= NAME_BYTES_MAX && !log[length];
}

char *witness_key(const char *lineage, const char *log)
{
    return xasprintf(PREFIX "%s/%s", lineage, log);
}

/* ---- the lineage's record ---- */

/* Returns the version of the savepoint with this log, or 0. */
static int64_t find_savepoint(const json_t *lineage, const char *log)
{
    const char *name = json_get_str(json_object_get(lineage, "witnessed"), log, NULL);
    return name ? json_get_int(json_object_get(lineage, "autosaves"), name, 0) : 0;
}

bool witness_is_wanted(const json_t *lineage, const char *log)
{
    return find_savepoint(lineage, log) > 0;
}

/* Returns the name that a save takes, or NULL. */
static const char *find_new_name(const json_t *save)
{
    const char *name;
    json_t *is_assigned;
    json_object_foreach(json_object_get(save, "autosaves"), name, is_assigned)
    {
        if (json_is_true(is_assigned))
            return name;
    }
    return NULL;
}

json_t *witnesses_apply_save(json_t *lineage, const json_t *save)
{
    autojson json_t *kept = json_object();
    json_t *dropped = json_array(), *name;
    const char *log;
    json_object_foreach(json_object_get(lineage, "witnessed"), log, name)
    {
        if (witness_is_wanted(lineage, log) &&
            !json_object_get(json_object_get(save, "autosaves"), json_string_value(name)))
            json_object_set(kept, log, name);
        else
            json_array_append_new(dropped, json_string(log));
    }
    const char *new_log = json_get_str(save, "undo_log", "");
    const char *new_name = find_new_name(save);
    if (new_name && witness_is_valid_name(new_log))
        json_set_str(kept, new_log, new_name);
    if (json_object_size(kept))
        json_object_set(lineage, "witnessed", kept);
    else
        json_object_del(lineage, "witnessed");
    return dropped;
}

/* ---- one witness ---- */

static void on_put(void *arg, int rc, const struct meta_kv *kv, size_t n)
{
    struct err e = {0};
    (void)arg, (void)kv, (void)n;
    if (rc == 0)
        return;
    meta_failed(rc, &e);
    log_warn("cannot store the witness of a savepoint", "reason", e.msg, NULL);
}

void witness_put(struct lineages *ls, const char *lineage, const char *log, const char *text)
{
    assert(witness_is_valid_name(log) && strlen(text) <= WITNESS_TEXT_MAX);
    autojson json_t *record = json_pack("{s:s}", "text", text);
    autofree char *key = witness_key(lineage, log), *value = json_text(record);
    meta_put(ls->m, key, value, strlen(value), META_ANY, on_put, NULL);
}

struct lookup {
    witness_cb cb;
    void *arg;
};

static void on_got(void *arg, int rc, const struct meta_kv *kv, size_t n)
{
    autofree struct lookup *l = arg;
    struct record r = {0};
    struct err e = {0};
    rc = record_read(&r, rc, kv, n, &e);
    l->cb(l->arg, rc < 0 ? &e : NULL, json_get_str(r.value, "text", NULL));
    record_free(&r);
}

void witness_get(struct lineages *ls, const char *lineage, const char *log, witness_cb cb,
                 void *arg)
{
    struct lookup *l = xmalloc(sizeof *l);
    *l = (struct lookup){cb, arg};
    autofree char *key = witness_key(lineage, log);
    meta_get(ls->m, key, 0, on_got, l);
}

/* ---- collection: each witness in turn, its lineage, and then its version ---- */

struct sweep {
    struct meta *meta;
    char *erased;
    json_t *keys;
    size_t next;   /* of `keys` */
    char *lineage; /* of that key */
    witnesses_done_cb done;
    void *arg;
};

static const char *current_key(const struct sweep *s)
{
    return json_string_value(json_array_get(s->keys, s->next));
}

static void finish(struct sweep *s, int rc)
{
    struct err e = {0};
    if (rc != 0)
        meta_failed(rc, &e);
    s->done(s->arg, rc != 0 ? &e : NULL);
    json_decref(s->keys);
    free(s->erased);
    free(s->lineage);
    free(s);
}

static void check_current(struct sweep *s);

static void on_settled(void *arg, int rc, const struct meta_kv *kv, size_t n)
{
    struct sweep *s = arg;
    (void)kv, (void)n;
    s->next++;
    if (rc != 0)
        finish(s, rc);
    else
        check_current(s);
}

static void delete_current(struct sweep *s)
{
    meta_put(s->meta, current_key(s), NULL, 0, META_ANY, on_settled, s);
}

static void on_version(void *arg, int rc, const struct meta_kv *kv, size_t n)
{
    if (rc == 0 && n == 0)
        delete_current(arg);
    else
        on_settled(arg, rc, kv, n);
}

static void on_lineage(void *arg, int rc, const struct meta_kv *kv, size_t n)
{
    struct sweep *s = arg;
    struct record r = {0};
    if (rc != 0) {
        finish(s, rc);
        return;
    }
    IGNORE_RESULT(record_read(&r, rc, kv, n, NULL)); /* a repair would not restore `witnessed` */
    int64_t number = find_savepoint(r.value, strrchr(current_key(s), '/') + 1);
    record_free(&r);
    if (number <= 0) {
        delete_current(s);
        return;
    }
    autofree char *key = version_key(s->lineage, (uint64_t)number);
    meta_get(s->meta, key, 0, on_version, s);
}

static void check_current(struct sweep *s)
{
    if (!current_key(s)) {
        finish(s, 0);
        return;
    }
    const char *id = current_key(s) + strlen(PREFIX);
    free(s->lineage);
    s->lineage = xstrndup(id, strcspn(id, "/"));
    autofree char *key = record_key("lineage", s->lineage);
    if (s->erased && !strcmp(s->lineage, s->erased))
        delete_current(s);
    else
        meta_get(s->meta, key, 0, on_lineage, s);
}

static void on_listed(void *arg, int rc, const struct meta_kv *kv, size_t n)
{
    struct sweep *s = arg;
    if (rc != 0) {
        finish(s, rc);
        return;
    }
    for (size_t i = 0; i < n; i++)
        json_array_append_new(s->keys, json_string_nocheck(kv[i].key));
    check_current(s);
}

void witnesses_collect(struct lineages *ls, const char *erased, witnesses_done_cb done, void *arg)
{
    struct sweep *s = xmalloc(sizeof *s);
    *s = (struct sweep){
        .meta = ls->m, .erased = xstrdup(erased), .keys = json_array(), .done = done, .arg = arg};
    meta_get(ls->m, PREFIX, 1, on_listed, s);
}
