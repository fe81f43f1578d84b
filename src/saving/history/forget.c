#include "history/forget.h"

#include <stdlib.h>
#include <string.h>

#include "base/alloc.h"
#include "base/io/loop.h"
#include "base/log.h"
#include "history/lineage_own.h"
#include "history/retention.h"
#include "history/undo_logs.h"
#include "history/witnesses.h"
#include "state/forget.h"
#include "state/known_keys.h"
#include "state/version.h"

#define WAIT_MS 50     /* until another collection has ended */
#define SAVES_MS 30000 /* at most, for saves that were under way */

struct held { /* a control record as it was read */
    char *key;
    uint64_t revision;
};

struct forgetting {
    struct forget_conf conf;
    char *lineage, *name;
    int tries;
    struct held *records; /* of versions; those of other kinds follow */
    struct version_ref *v;
    unsigned char *changed;
    size_t n, nrecords;
    struct store_batch *batch; /* of the rewriting; then one that began when all was written */
    int alone;                 /* saves that were under way then had ended before the collection */
    int waited;                /* ms, for these */
    bool has_witnesses;        /* they could not be deleted */
    json_int_t freed;
    struct state_forget f;
    json_t *mentioned, *unreadable, *family; /* family: the lineage's record */
    json_t **kernels;                        /* of those that stood on the version */
    struct loop_timer *wait;
    struct err e; /* code 0: none */
    json_t *answer;
    forget_cb cb;
    void *arg;
};

static int running;

int forget_idle(void)
{
    return !running;
}

/* What one try has read. */
static void clear(struct forgetting *g)
{
    for (size_t i = 0; i < g->nrecords; i++) {
        free(g->records[i].key);
        if (g->kernels)
            json_decref(g->kernels[i]);
    }
    free(g->records);
    free(g->kernels);
    free(g->v);
    free(g->changed);
    store_end(g->batch);
    state_forget_free(&g->f);
    json_decref(g->mentioned);
    json_decref(g->unreadable);
    json_decref(g->family);
    g->records = NULL;
    g->kernels = NULL;
    g->v = NULL;
    g->changed = NULL;
    g->batch = NULL;
    g->mentioned = g->unreadable = g->family = NULL;
    g->n = g->nrecords = 0;
}

static void end(struct forgetting *g)
{
    running--;
    g->cb(g->arg, g->e.code ? &g->e : NULL, g->e.code ? NULL : g->answer);
    clear(g);
    json_decref(g->answer);
    loop_timer_stop(g->wait);
    free(g->lineage);
    free(g->name);
    free(g);
}

static void keep(struct forgetting *g, const struct meta_kv *kv)
{
    ARRAY_APPEND(g->records, g->nrecords, (struct held){xstrdup(kv->key), kv->revision});
}

/* ---- collection ---- */

static json_t *keys(const json_t *o)
{
    json_t *list = json_array(), *v;
    const char *key;
    json_object_foreach((json_t *)o, key, v) json_array_append_new(list, json_string(key));
    return list;
}

static json_t *answer(struct forgetting *g, const char *remains)
{
    size_t versions = 0, elsewhere = 0;
    if (g->conf.version)
        return json_pack("{s:s,s:I,s:I,s:s?}", "lineage", g->lineage, "version",
                         (json_int_t)g->conf.version, "freed", g->freed, "remains", remains);
    for (size_t i = 0; i < g->n; i++)
        versions += g->changed[i];
    for (size_t i = 0; i < g->f.ngone; i++)
        elsewhere += (size_t)store_has(g->conf.store, NULL, &g->f.gone[i]);
    return json_pack("{s:s,s:s,s:I,s:o,s:o,s:O,s:O,s:I,s:I,s:s?}", "lineage", g->lineage, "name",
                     g->name, "versions", (json_int_t)versions, "lost", keys(g->f.lost), "held",
                     keys(g->f.held), "mentioned", g->mentioned, "unreadable", g->unreadable,
                     "elsewhere", (json_int_t)elsewhere, "freed", g->freed, "remains", remains);
}

static void collect(void *arg);

/* A save that is under way keeps all that was put since it began. */
static void wait_for_saves(void *arg)
{
    struct forgetting *g = arg;
    g->wait = loop_timer_stop(g->wait);
    g->waited += WAIT_MS;
    if (store_is_oldest(g->batch) || g->waited >= SAVES_MS)
        collect(g);
    else
        g->wait = loop_timer_start(g->conf.loop, WAIT_MS, 0, wait_for_saves, g);
}

static void on_collected(void *arg, const struct err *e, const json_t *result)
{
    struct forgetting *g = arg;
    int held = !g->alone && json_get_int(result, "held", 0);
    const char *remains = NULL;
    if (e && e->code == ERR_BUSY) {
        collect(g);
        return;
    }
    g->freed += json_get_int(result, "freed", 0);
    if (held && g->waited < SAVES_MS) {
        wait_for_saves(g);
        return;
    }
    if (e)
        remains = e->msg;
    else if (g->has_witnesses)
        remains = "the witnesses could not be deleted, and may have samples";
    else if (held)
        remains = "a save in progress may need them";
    else if (json_get_int(result, "stuck", 0))
        remains = "their pack file holds live data that cannot be read";
    else if (g->conf.lineages->node)
        remains = "other nodes have replicas, which they drop after the kernel's next cell";
    g->answer = answer(g, remains);
    end(g);
}

static void collect(void *arg)
{
    struct forgetting *g = arg;
    g->wait = loop_timer_stop(g->wait);
    if (!retention_idle()) {
        g->wait = loop_timer_start(g->conf.loop, WAIT_MS, 0, collect, g);
        return;
    }
    g->alone = store_is_oldest(g->batch);
    struct retention_conf c = {.loop = g->conf.loop,
                               .store = g->conf.store,
                               .lineages = g->conf.lineages,
                               .exact = 1,
                               .erases = true};
    retention_run(&c, on_collected, g);
}

/* ---- writing ---- */

static void start(struct forgetting *g);

static void erase_witness_files(void *arg)
{
    struct forgetting *g = arg;
    struct err e = {0};
    if (undo_logs_erase_witnesses(g->conf.data, g->lineage, &e) < 0) {
        log_warn("cannot erase witnesses", "reason", e.msg, NULL);
        g->has_witnesses = true;
    }
}

static void on_witnesses_erased(void *arg, const struct err *e)
{
    struct forgetting *g = arg;
    g->has_witnesses = e != NULL;
    loop_work(g->conf.loop, erase_witness_files, collect, g);
}

static void on_written(void *arg, int rc, const struct meta_kv *kv, size_t n)
{
    struct forgetting *g = arg;
    (void)kv, (void)n;
    store_end(g->batch);
    g->batch = NULL;
    if (rc == ERR_CONFLICT && ++g->tries < LINEAGE_TRIES) {
        clear(g);
        start(g);
    } else if (rc != 0) {
        meta_failed(rc, &g->e);
        end(g);
    } else {
        lineages_rewritten(g->conf.lineages, g->lineage);
        g->batch = store_begin(g->conf.store);
        /* Any witness may have samples of a variable. That of a version goes with it. */
        witnesses_collect(g->conf.lineages, g->conf.version ? NULL : g->lineage,
                          on_witnesses_erased, g);
    }
}

struct changes {
    struct meta_change *list;
    size_t n;
};

/* `text` is taken; NULL: the record goes. */
static void add(struct changes *c, const struct held *h, char *text)
{
    c->list[c->n++] = (struct meta_change){h->key, text, text ? strlen(text) : 0, h->revision};
}

static void write_all(struct forgetting *g, struct changes *c)
{
    meta_txn(g->conf.lineages->m, c->list, c->n, on_written, g);
    for (size_t i = 0; i < c->n; i++)
        free((void *)(uintptr_t)c->list[i].value);
    free(c->list);
}

/* ---- one version ---- */

void forget_unlink(json_t *lineage, struct version_ref *v, size_t n, uint64_t number)
{
    const struct version_ref *gone = version_ref_find(v, n, number);
    json_t *branches = json_object_get(lineage, "branches"), *tags, *at;
    uint64_t up = gone ? gone->parent : 0;
    const char *name;
    void *next;
    json_object_foreach_safe(branches, next, name, at)
    {
        if ((uint64_t)json_integer_value(at) != number)
            continue;
        if (up)
            json_integer_set(at, (json_int_t)up);
        else
            json_object_del(branches, name);
    }
    tags = json_object_get(lineage, "tags");
    json_object_foreach_safe(tags, next, name, at)
    {
        if ((uint64_t)json_integer_value(at) == number)
            json_object_del(tags, name);
    }
    for (size_t i = 0; i < n; i++) {
        if (v[i].parent == number) {
            v[i].parent = up;
            v[i].gap = 1;
        }
    }
}

static void write_unlinked(struct forgetting *g)
{
    const struct version_ref *gone = version_ref_find(g->v, g->n, g->conf.version);
    struct changes c = {xcalloc(g->nrecords + 1, sizeof *c.list), 0};
    uint64_t up = gone->parent;
    for (size_t i = 0; i < g->n; i++) {
        if (&g->v[i] == gone)
            add(&c, &g->records[i], NULL);
        else if (g->v[i].parent == gone->number)
            g->changed[i] = 1;
    }
    forget_unlink(g->family, g->v, g->n, gone->number);
    for (size_t i = 0; i < g->n; i++)
        if (g->changed[i])
            add(&c, &g->records[i], version_ref_text(&g->v[i]));
    add(&c, &g->records[g->n], json_text(g->family));
    for (size_t i = g->n + 1; i < g->nrecords; i++) {
        json_set_int(g->kernels[i], "head", (json_int_t)up);
        add(&c, &g->records[i], json_text(g->kernels[i]));
    }
    write_all(g, &c);
}

static int stands_on(const struct forgetting *g, const json_t *kernel)
{
    return !strcmp(json_get_str(kernel, "lineage", ""), g->lineage) &&
           (uint64_t)json_get_int(kernel, "head", 0) == g->conf.version;
}

static int refuse_head(struct forgetting *g)
{
    return err_set(&g->e, ERR_CONFLICT,
                   "a kernel is at version %llu: run a cell or check out another version first",
                   (unsigned long long)g->conf.version);
}

/* Records of kernels that stood on the version: those that have ended stand on the one before. */
static void on_kernels(void *arg, int rc, const struct meta_kv *kv, size_t n)
{
    struct forgetting *g = arg;
    const struct lineages *ls = g->conf.lineages;
    g->kernels = xcalloc(g->nrecords + n + 1, sizeof *g->kernels);
    for (size_t i = 0; i < n && rc == 0; i++) {
        struct record r = {0};
        rc = record_read(&r, 0, &kv[i], 1, &g->e);
        if (rc == 0 && stands_on(g, r.value)) {
            if (ls->ops && ls->ops->lives(ls->arg, kv[i].key + strlen("kernel/")))
                rc = refuse_head(g);
            keep(g, &kv[i]);
            g->kernels[g->nrecords - 1] = json_incref(r.value);
        }
        record_free(&r);
    }
    if (rc == 0) {
        write_unlinked(g);
        return;
    }
    if (!g->e.code)
        meta_failed(rc, &g->e);
    end(g);
}

static void on_family(void *arg, int rc, const struct meta_kv *kv, size_t n)
{
    struct forgetting *g = arg;
    struct record r = {0};
    if (record_read(&r, rc, kv, n, &g->e) == 0 && !r.value)
        err_set(&g->e, ERR_NOT_FOUND, "nothing has been saved yet");
    if (g->e.code) {
        end(g);
        return;
    }
    g->family = json_incref(r.value);
    record_free(&r);
    keep(g, kv);
    meta_get(g->conf.lineages->m, "kernel/", 1, on_kernels, g);
}

static void forget_version(struct forgetting *g)
{
    uint64_t number = g->conf.version;
    autofree char *key = record_key("lineage", g->lineage);
    if (!version_ref_find(g->v, g->n, number))
        err_set(&g->e, ERR_NOT_FOUND, "no version %llu", (unsigned long long)number);
    else if (lineages_stand_on(g->conf.lineages, g->lineage, number))
        refuse_head(g);
    if (g->e.code)
        end(g);
    else
        meta_get(g->conf.lineages->m, key, 0, on_family, g);
}

/* ---- a name ---- */

static void blank(json_t *record)
{
    json_t *cell = json_object_get(record, "cell");
    json_set_str(cell, "source", "");
    json_object_del(cell, "error");
    json_object_del(cell, "error_code");
    json_object_del(record, "notes");
}

static int rewrite_one(struct forgetting *g, size_t i, struct err *e)
{
    struct version old = {0};
    struct chunk_id tree;
    int rc = version_get(g->conf.store, &g->v[i].body, &old, e);
    if (rc < 0)
        return rc;
    tree = old.tree;
    rc = state_forget_tree(&g->f, g->conf.store, g->batch, &old.tree, &tree, e);
    const char *source = json_get_str(json_object_get(old.record, "cell"), "source", "");
    int mentions = state_mentions(source, strlen(source), g->name);
    if (mentions)
        json_array_append_new(g->mentioned, json_integer((json_int_t)g->v[i].number));
    if (mentions && g->conf.sources) {
        IGNORE_RESULT(known_keys_apply(store_path(g->conf.store), KEYS_ERASE, old.record,
                                       NULL)); /* cannot fail */
        blank(old.record);
    }
    if (mentions) { /* they may show its value */
        json_object_del(json_object_get(old.record, "autosave"), "output");
        json_object_del(json_object_get(old.record, "autosave"), "counters");
    }
    if (rc > 0 || (rc == 0 && mentions && g->conf.sources)) {
        rc = version_put(g->batch, old.record, &tree, &g->v[i].body, e);
        g->changed[i] = rc >= 0;
    }
    version_free(&old);
    return rc;
}

static void rewrite(void *arg)
{
    struct forgetting *g = arg;
    g->batch = store_begin(g->conf.store);
    store_exempt(g->batch); /* for a quota that is used up this is the way out */
    for (size_t i = 0; i < g->n; i++) {
        struct err why = {0};
        int rc = rewrite_one(g, i, &why);
        if (rc == ERR_IO || rc == ERR_NOT_FOUND || rc == ERR_PARSE) {
            json_array_append_new(g->unreadable, json_integer((json_int_t)g->v[i].number));
        } else if (rc < 0) {
            g->e = why;
            return;
        }
    }
    if (store_sync(g->batch, &g->e) >= 0)
        g->e.code = 0;
}

static void refuse_losses(struct forgetting *g)
{
    autobuf struct buf names = BUF_INIT(ERR_MSG_MAX);
    const char *name;
    json_t *v;
    json_object_foreach(g->f.lost, name, v)
    {
        if (buf_printf(&names, "%s%s", names.len ? ", " : "", name) < 0)
            break;
    }
    err_set(&g->e, ERR_CONFLICT,
            "these variables share objects with %s and cannot be restored without it: %s. --force "
            "erases them too",
            g->name, buf_str(&names));
}

static void rewritten(void *arg)
{
    struct forgetting *g = arg;
    struct changes c = {xcalloc(g->n + 1, sizeof *c.list), 0};
    for (size_t i = 0; i < g->n; i++)
        if (g->changed[i])
            add(&c, &g->records[i], version_ref_text(&g->v[i]));
    if (!g->e.code && json_object_size(g->f.lost) && !g->conf.force)
        refuse_losses(g);
    else if (!g->e.code && !c.n)
        err_set(&g->e, ERR_NOT_FOUND, "no version has a variable %.60s", g->name);
    if (!g->e.code) {
        write_all(g, &c);
        return;
    }
    for (size_t i = 0; i < c.n; i++)
        free((void *)(uintptr_t)c.list[i].value);
    free(c.list);
    end(g);
}

static void forget_name(struct forgetting *g)
{
    g->f = (struct state_forget){.name = g->name, .sources = g->conf.sources};
    g->mentioned = json_array();
    g->unreadable = json_array();
    loop_work(g->conf.loop, rewrite, rewritten, g);
}

/* ---- from the question on ---- */

static void on_versions(void *arg, int rc, const struct meta_kv *kv, size_t n)
{
    struct forgetting *g = arg;
    g->v = xcalloc(n + 1, sizeof *g->v);
    g->changed = xcalloc(n + 1, 1);
    for (size_t i = 0; i < n && rc == 0; i++) {
        keep(g, &kv[i]);
        rc = version_ref_read(&kv[i], &g->v[i], &g->e);
    }
    g->n = n;
    if (rc != 0 && !g->e.code)
        meta_failed(rc, &g->e);
    if (rc != 0)
        end(g);
    else if (g->conf.version)
        forget_version(g);
    else
        forget_name(g);
}

static void start(struct forgetting *g)
{
    autofree char *prefix = xasprintf("version/%s/", g->lineage);
    meta_get(g->conf.lineages->m, prefix, 1, on_versions, g);
}

void forget_run(const struct forget_conf *c, forget_cb cb, void *arg)
{
    struct forgetting *g = xcalloc(1, sizeof *g);
    *g = (struct forgetting){.conf = *c,
                             .lineage = xstrdup(c->lineage),
                             .name = xstrdup(c->name ? c->name : ""),
                             .cb = cb,
                             .arg = arg};
    running++;
    start(g);
}
