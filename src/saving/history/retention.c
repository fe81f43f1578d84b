#include "history/retention.h"

#include <stdlib.h>
#include <string.h>

#include "base/alloc.h"
#include "base/io/loop.h"
#include "base/log.h"
#include "base/sys.h"
#include "history/budget_watch.h"
#include "history/child_runs.h"
#include "history/lineage_own.h"
#include "history/timeline.h"
#include "history/timeline_space.h"
#include "history/undo_logs.h"
#include "history/witnesses.h"
#include "store/ceiling.h"
#include "store/remote.h"
#include "store/tops.h"

#define DAY_US ((int64_t)86400 * 1000000)
#define CHANGES_MAX 512 /* of one transaction */

/* ---- one run ---- */

struct run {
    struct retention_conf conf;
    json_t *names;     /* of versions: lineage -> {branches, tags} */
    json_t *revisions; /* of those records */
    json_t *heads;     /* where kernels stand: lineage -> [{key, revision, head, lives}] */
    json_t *used;      /* lineages of kernels that are there */
    json_t *parents;   /* see child_runs_find_parents() */
    json_t *gone;    /* deleted lineage -> whether the histories of all its children are gone too */
    json_t *damaged; /* set of the lineages with a record that cannot be read */
    json_t *pruned;  /* set of the chunks of the versions that this run has dropped */
    bool lost_root;  /* a record that names a chunk cannot be read */
    bool lost_kernel; /* likewise that of a live kernel, whose lineage is unknown */
    /* With a size limit, a first pass over the metadata only measures. That takes time, so the pass
     * that prunes reads tags and heads again. */
    int measuring;
    bool has_measured;
    struct history_item *items;
    json_t *keys;   /* of `items` */
    json_t *excess; /* set of the keys of versions beyond the limit */
    struct budget_plan plan;
    struct timeline_space space;
    json_t *places;  /* see lineages_locate(); NULL while space is ample */
    json_t *evicted; /* paths of the notebooks that lose their latest state */
    size_t dropped, writing;
    uv_async_t *wake; /* the pool asks for the roots */
    uv_sem_t given;
    struct chunk_id *roots;
    size_t nroots;
    int roots_rc;
    struct store_gc_result result;
    struct err e;
    retention_cb cb;
    void *arg;
};

static const struct run *running; /* NULL: none */

int retention_idle(void)
{
    return !running;
}

static void close_async(uv_handle_t *h)
{
    free(h);
}

static const char *path_of(const struct run *r, const char *lineage)
{
    return json_get_str(json_object_get(r->places, lineage), "path", "an unnamed notebook");
}

/* See budget_watch_end(). New reference. */
static json_t *list_at_risk(const struct run *r)
{
    if ((budget_is_tight(&r->plan) && !r->has_measured) || r->conf.keep || r->lost_kernel)
        return NULL;
    json_t *at_risk = json_object();
    for (size_t i = 0; i < r->plan.at_risk_count; i++) {
        const json_t *key = json_array_get(r->keys, (size_t)(r->plan.at_risk[i] - r->items));
        const char *id = json_string_value(key) + strlen("version/");
        autofree char *lineage = xstrndup(id, strcspn(id, "/"));
        if (!heads_use(r->conf.lineages, lineage))
            json_set_str(at_risk, lineage, path_of(r, lineage));
    }
    return at_risk;
}

static void run_end(struct run *r)
{
    autojson json_t *result = json_pack(
        "{s:I,s:I,s:I,s:I,s:I,s:I,s:I,s:I,s:I}", "dropped", (json_int_t)r->dropped, "chunks",
        (json_int_t)r->result.chunks, "bytes", (json_int_t)r->result.bytes, "dead_chunks",
        (json_int_t)r->result.dead_chunks, "freed", (json_int_t)r->result.freed, "held",
        (json_int_t)r->result.held, "missing", (json_int_t)r->result.missing, "unreadable",
        (json_int_t)r->result.unreadable, "stuck", (json_int_t)r->result.stuck);
    if (running == r) { /* and not one that was refused */
        running = NULL;
        autojson json_t *at_risk = list_at_risk(r);
        budget_watch_end(r->conf.budget, at_risk, r->evicted);
    }
    r->cb(r->arg, r->e.code ? &r->e : NULL, r->e.code ? NULL : result);
    uv_close((uv_handle_t *)r->wake, close_async);
    uv_sem_destroy(&r->given);
    json_decref(r->names);
    json_decref(r->revisions);
    json_decref(r->heads);
    json_decref(r->used);
    json_decref(r->parents);
    json_decref(r->gone);
    json_decref(r->damaged);
    json_decref(r->pruned);
    json_decref(r->keys);
    json_decref(r->excess);
    json_decref(r->places);
    json_decref(r->evicted);
    free(r->items);
    free(r->roots);
    free(r);
}

/* ---- collection ---- */

/* The served folder, where nodes copy it (node/home.h): as it is, and as it was before. */
static void on_files(void *arg, int rc, const struct meta_kv *kv, size_t n)
{
    static const char *const keys[] = {"root", "before"};
    struct run *r = arg;
    autojson json_t *v = NULL;
    if (r->roots_rc == 0)
        r->roots_rc = rc;
    if (rc == 0 && n == 1 && json_parse(kv->value, kv->len, &v, NULL) < 0)
        r->lost_root = true;
    for (size_t i = 0; v && i < COUNTOF(keys); i++)
        r->nroots += chunk_id_parse(json_get_str(v, keys[i], ""), &r->roots[r->nroots]) == 0;
    uv_sem_post(&r->given);
}

/* On the loop, once the collection has begun: what is published from now on is safe already. */
static void on_roots(void *arg, int rc, const struct meta_kv *kv, size_t n)
{
    struct run *r = arg;
    r->roots = xcalloc(n + 2, sizeof *r->roots);
    r->roots_rc = rc;
    for (size_t i = 0; i < n && r->roots_rc == 0; i++) {
        struct version_ref v;
        if (version_ref_read(&kv[i], &v, NULL) == 0)
            r->roots[r->nroots++] = v.body;
        else
            r->lost_root = true;
    }
    meta_get(r->conf.lineages->m, "files", 0, on_files, r);
}

static void on_wake(uv_async_t *a)
{
    struct run *r = a->data;
    meta_get(r->conf.lineages->m, "version/", 1, on_roots, r);
}

struct visitor {
    const json_t *pruned;
    store_visit_fn visit;
    void *arg;
};

static void visit_unless_pruned(void *arg, const struct chunk_id *id)
{
    const struct visitor *v = arg;
    char text[CHUNK_ID_TEXT];
    if (!json_object_get(v->pruned, chunk_id_text(id, text)))
        v->visit(v->arg, id);
}

static int give_roots(void *arg, store_visit_fn visit, void *visit_arg, struct err *e)
{
    struct run *r = arg;
    uv_async_send(r->wake);
    uv_sem_wait(&r->given);
    if (r->roots_rc != 0)
        return err_set(e, r->roots_rc < 0 ? r->roots_rc : ERR_UNAVAILABLE,
                       "cannot read version metadata; garbage collection skipped");
    for (size_t i = 0; i < r->nroots; i++)
        visit(visit_arg, &r->roots[i]);
    if (!r->lost_root)
        return 0;
    struct visitor v = {r->pruned, visit, visit_arg};
    return store_visit_tops(r->conf.store, visit_unless_pruned, &v, e);
}

static void collect(void *arg)
{
    struct run *r = arg;
    /* Garbage that stayed behind would pass for the lost root in the next run. */
    struct store_gc_options o = {.exact = r->conf.exact || r->plan.compacts || r->lost_root,
                                 .cold_s = r->conf.cold_s};
    if (store_gc(r->conf.store, &o, give_roots, r, &r->result, &r->e) >= 0)
        r->e.code = 0;
    const char *lineage;
    json_t *is_childless;
    json_object_foreach(r->gone, lineage, is_childless)
    {
        if (!r->e.code && r->conf.data && json_is_true(is_childless))
            child_runs_remove_files(r->conf.data, lineage);
    }
}

static void finish(void *arg)
{
    struct run *r = arg;
    if (!r->e.code && r->conf.erases && r->lost_root)
        err_set(&r->e, ERR_IO,
                "a damaged metadata record may refer to the data; run `reitos store repair`");
    run_end(r);
}

/* Undo logs go last, so that they stay whenever the store refuses to collect. */
static void collected(void *arg)
{
    struct run *r = arg;
    if (r->e.code || !r->conf.data || r->lost_kernel) {
        finish(r);
        return;
    }
    autojson json_t *closed = json_object();
    const char *lineage;
    json_t *record;
    json_object_foreach(r->names, lineage, record)
    {
        if (!json_object_get(r->used, lineage) && !json_object_get(r->damaged, lineage))
            json_set_bool(closed, lineage, true);
    }
    if (r->conf.deleted)
        json_object_update(closed, r->conf.deleted);
    undo_logs_collect(r->conf.loop, r->conf.lineages, r->conf.data, closed, finish, r);
}

/* ---- thinning ---- */

static void on_witnesses_collected(void *arg, const struct err *e)
{
    struct run *r = arg;
    if (e)
        log_warn("cannot remove the witnesses of savepoints", "reason", e->msg, NULL);
    loop_work(r->conf.loop, collect, collected, r);
}

static void thinned(struct run *r)
{
    if (r->e.code)
        run_end(r);
    else
        witnesses_collect(r->conf.lineages, NULL, on_witnesses_collected, r);
}

static void on_dropped(void *arg, int rc, const struct meta_kv *kv, size_t n)
{
    struct run *r = arg;
    (void)kv, (void)n;
    if (rc != 0 && rc != ERR_CONFLICT && !r->e.code) /* a conflict: it was used, and stays */
        meta_failed(rc, &r->e);
    if (--r->writing == 0)
        thinned(r);
}

static int is_named(const json_t *names, uint64_t number)
{
    const char *name;
    json_t *v;
    json_object_foreach((json_t *)names, name, v)
    {
        if ((uint64_t)json_integer_value(v) == number)
            return 1;
    }
    return 0;
}

/* As opposed to a branch that a user has named. */
static bool is_run_branch(const char *name)
{
    return !strncmp(name, "run-", 4) && name[4] && !name[4 + strspn(name + 4, "0123456789")];
}

/* `ended_runs`: whether the last state of a run counts although its kernel is gone. */
static bool is_pinned(const struct run *r, const char *lineage, uint64_t number, bool ended_runs)
{
    const json_t *names = json_object_get(r->names, lineage);
    const char *name;
    size_t i;
    json_t *v;
    json_array_foreach(json_object_get(r->heads, lineage), i, v)
    {
        if ((uint64_t)json_get_int(v, "head", 0) == number &&
            (ended_runs || json_get_bool(v, "lives", 0)))
            return true;
    }
    json_object_foreach(json_object_get(names, "branches"), name, v)
    {
        if ((uint64_t)json_integer_value(v) == number && (ended_runs || !is_run_branch(name)))
            return true;
    }
    return is_named(json_object_get(names, "tags"), number) ||
           (uint64_t)json_get_int(json_object_get(names, "last_run"), "version", 0) == number ||
           lineages_stand_on(r->conf.lineages, lineage, number);
}

/* Versions of one lineage, as they were read. */
struct family {
    const char *lineage;
    const struct meta_kv *kv;
    struct version_ref *v;
    unsigned char *drop;
    size_t n;
};

static uint64_t parent_that_stays(const struct family *f, uint64_t parent)
{
    const struct version_ref *v;
    while ((v = version_ref_find(f->v, f->n, parent)) && f->drop[v - f->v])
        parent = v->parent;
    return parent;
}

static void count_dropped(struct run *r, const struct version_ref *v)
{
    char text[CHUNK_ID_TEXT];
    r->dropped++;
    json_set_bool(r->pruned, chunk_id_text(&v->body, text), true);
}

/* One transaction for each that goes, with the new parents of its children. */
static void drop_one(struct run *r, struct family *f, size_t at)
{
    struct meta_change c[CHANGES_MAX];
    char *texts[CHANGES_MAX];
    size_t n = 0;
    uint64_t up = parent_that_stays(f, f->v[at].parent);
    c[n++] = (struct meta_change){f->kv[at].key, NULL, 0, f->kv[at].revision};
    for (size_t i = 0; i < f->n && n < CHANGES_MAX; i++) {
        if (f->drop[i] || f->v[i].parent != f->v[at].number)
            continue;
        struct version_ref moved = f->v[i];
        moved.parent = up;
        moved.gap = 1;
        texts[n] = version_ref_text(&moved);
        c[n] = (struct meta_change){f->kv[i].key, texts[n], strlen(texts[n]), f->kv[i].revision};
        n++;
    }
    if (n < CHANGES_MAX) {
        r->writing++;
        count_dropped(r, &f->v[at]);
        meta_txn(r->conf.lineages->m, c, n, on_dropped, r);
    }
    for (size_t i = 1; i < n; i++)
        free(texts[i]);
}

/* The lineage's record goes with the last versions, in the same transaction. */
static void drop_all(struct run *r, const struct family *f)
{
    autofree char *key = record_key("lineage", f->lineage), *file = record_key("file", f->lineage);
    r->writing++;
    meta_put(r->conf.lineages->m, file, NULL, 0, META_ANY, on_dropped, r);
    for (size_t i = 0; i < f->n; i++)
        count_dropped(r, &f->v[i]);
    for (size_t i = 0, n; i < f->n; i += n) {
        struct meta_change c[CHANGES_MAX];
        for (n = 0; i + n < f->n && n < CHANGES_MAX - 1; n++)
            c[n] = (struct meta_change){f->kv[i + n].key, NULL, 0, f->kv[i + n].revision};
        if (i + n == f->n)
            c[n] = (struct meta_change){key, NULL, 0, META_ANY};
        r->writing++;
        meta_txn(r->conf.lineages->m, c, n + (i + n == f->n), on_dropped, r);
    }
}

static int is_deleted(const struct run *r, const char *lineage)
{
    int64_t when = json_get_int(json_object_get(r->names, lineage), "deleted", 0);
    return when && sys.wall_us() - when > RETENTION_DELETED_US &&
           !json_object_get(r->used, lineage);
}

/* Of a console or batch tool. No later kernel returns to it, and every run leaves another. */
static bool is_transient(const struct run *r, const char *lineage)
{
    return json_get_bool(json_object_get(r->names, lineage), "transient", 0) &&
           !json_object_get(r->used, lineage);
}

/* An execution names its autosaves KEY and KEY-SUFFIX, and any of them may be the one to continue.
 */
static bool is_of_latest_execution(const struct family *f, json_t *autosaves, uint64_t number)
{
    const char *name, *latest = NULL, *own = NULL;
    json_t *value;
    json_object_foreach(autosaves, name, value)
    {
        json_int_t named = json_integer_value(value);
        if ((uint64_t)named == number)
            own = name;
        if (version_ref_find(f->v, f->n, (uint64_t)named) &&
            named > (latest ? json_get_int(autosaves, latest, 0) : 0))
            latest = name;
    }
    return own && latest && timeline_same_execution(own, latest);
}

static bool is_current_autosave(const struct run *r, const struct family *f,
                                const struct version_ref *v)
{
    const json_t *record = json_object_get(r->names, f->lineage);
    if (!v->autosave || version_ref_is_superseded(v, record))
        return false;
    return sys.wall_us() - v->time_us < RETENTION_AUTOSAVE_US ||
           (!is_transient(r, f->lineage) &&
            is_of_latest_execution(f, json_object_get(record, "autosaves"), v->number));
}

/* The version's name in a timeline that has not expired, or NULL. */
static const char *timeline_point(const struct run *r, const struct family *f,
                                  const struct version_ref *v)
{
    const json_t *record = json_object_get(r->names, f->lineage);
    const char *point = v->autosave ? timeline_name_of(record, v->number) : NULL, *name;
    json_t *number;
    if (!point || timeline_has_just_finished(record, point, sys.wall_us()))
        return point;
    json_object_foreach(json_object_get(record, "autosaves"), name, number)
    {
        const struct version_ref *last =
            version_ref_find(f->v, f->n, (uint64_t)json_integer_value(number));
        if (last && timeline_same_execution(name, point) && is_current_autosave(r, f, last))
            return point;
    }
    return NULL;
}

/* Heap. A pinned version that is coalesced also pins its ancestors up to one with state, and a
 * pinned autosave the state before its cell. Timelines count with the `ended_runs`. */
static unsigned char *find_pinned(const struct run *r, const struct family *f, bool ended_runs)
{
    unsigned char *pinned = xcalloc(f->n + 1, 1);
    size_t newest = f->n - 1;
    while (newest > 0 && f->v[newest].autosave)
        newest--;
    pinned[newest] = !f->v[newest].autosave && (ended_runs || !is_transient(r, f->lineage));
    for (size_t i = f->n; i-- > 0;) {
        bool counts_runs = ended_runs || f->v[i].time_us < r->conf.limit.runs_since_us;
        pinned[i] =
            pinned[i] || f->v[i].keep || is_pinned(r, f->lineage, f->v[i].number, counts_runs) ||
            is_current_autosave(r, f, &f->v[i]) || (ended_runs && timeline_point(r, f, &f->v[i]));
        const struct version_ref *parent = version_ref_find(f->v, i, f->v[i].parent);
        if (pinned[i] && (f->v[i].coalesced || f->v[i].autosave) && parent)
            pinned[parent - f->v] = 1;
    }
    return pinned;
}

/* ---- ranks under the space budget ---- */

static bool is_open(const struct run *r, const struct family *f)
{
    const json_t *run = json_object_get(json_object_get(r->names, f->lineage), "last_run");
    bool may_run_elsewhere = remote_of(r->conf.store) && !json_object_get(run, "ended") &&
                             sys.wall_us() - f->v[f->n - 1].time_us < DAY_US;
    return may_run_elsewhere || json_object_get(r->used, f->lineage) ||
           heads_use(r->conf.lineages, f->lineage);
}

static bool has_status(const struct run *r, const struct family *f, const char *status)
{
    return !strcmp(json_get_str(json_object_get(r->places, f->lineage), "status", ""), status);
}

static bool has_deleted_notebook(const struct run *r, const struct family *f)
{
    const char *parent = json_get_str(r->parents, f->lineage, NULL);
    if (parent && !json_object_get(r->used, parent))
        return json_object_get(json_object_get(r->names, parent), "deleted") != NULL;
    return has_status(r, f, "deleted");
}

static bool has_recent_savepoint(const struct run *r, const struct family *f)
{
    for (size_t i = 0; i < f->n; i++)
        if (sys.wall_us() - f->v[i].time_us < RETENTION_AUTOSAVE_US &&
            is_current_autosave(r, f, &f->v[i]))
            return true;
    return false;
}

/* A missing file may have been moved, or be on another git branch. An unfinished run may be waiting
 * in a queue, so it makes way only for a savepoint: abandoned runs must not leave a new one without
 * protection. */
static enum history_rank rank_of_latest(const struct run *r, const struct family *f)
{
    if (is_open(r, f))
        return RANK_KEPT;
    if (has_deleted_notebook(r, f))
        return RANK_REMOVED;
    return has_recent_savepoint(r, f) && !r->plan.is_savepoint ? RANK_KEPT : RANK_CLOSED;
}

static bool has_lasting_name(const json_t *record, uint64_t number)
{
    const char *name;
    json_t *v;
    if (is_named(json_object_get(record, "tags"), number))
        return true;
    json_object_foreach(json_object_get(record, "branches"), name, v)
    {
        if ((uint64_t)json_integer_value(v) == number && !is_run_branch(name))
            return true;
    }
    return false;
}

/* Heap. `kept`: the versions that the history limit does not apply to. */
static enum history_rank *find_ranks(const struct run *r, const struct family *f,
                                     const unsigned char *kept)
{
    const json_t *record = json_object_get(r->names, f->lineage);
    const struct history_limit *limit = &r->conf.limit;
    enum history_rank latest = rank_of_latest(r, f), *ranks = xcalloc(f->n, sizeof *ranks);
    for (size_t i = 0; i < f->n; i++) {
        const struct version_ref *v = &f->v[i];
        bool was_promised = v->time_us < json_get_int(record, "budget_since", INT64_MAX) &&
                            (kept[i] || !limit->bytes || v->time_us < limit->since_us);
        if (was_promised || v->keep || has_lasting_name(record, v->number))
            ranks[i] = RANK_KEPT;
        else if (kept[i])
            ranks[i] = latest;
        else
            ranks[i] = RANK_HISTORY;
    }
    for (size_t i = f->n; i-- > 0;) {
        const struct version_ref *parent = version_ref_find(f->v, i, f->v[i].parent);
        if (kept[i] && ranks[i] == RANK_KEPT && (f->v[i].coalesced || f->v[i].autosave) && parent)
            ranks[parent - f->v] = RANK_KEPT;
    }
    return ranks;
}

/* Returns whether the latest state does not fit. Older ones then go too, or they would pass for
 * the latest. */
static bool evict(struct run *r, struct family *f, const unsigned char *kept)
{
    autofree enum history_rank *ranks = find_ranks(r, f, kept);
    bool evicts = false;
    for (size_t i = 0; i < f->n; i++)
        evicts |= kept[i] && ranks[i] != RANK_KEPT && json_object_get(r->excess, f->kv[i].key);
    if (!evicts)
        return false;
    for (size_t i = 0; i < f->n; i++)
        f->drop[i] |= ranks[i] != RANK_KEPT;
    log_warn("removed saved state to free space", "notebook", path_of(r, f->lineage), NULL);
    json_array_append_new(r->evicted, json_string(path_of(r, f->lineage)));
    return true;
}

/* ---- applying the plan ---- */

static bool stays(const struct family *f, const json_t *number)
{
    const struct version_ref *v =
        version_ref_find(f->v, f->n, (uint64_t)json_integer_value(number));
    return v && !f->drop[v - f->v];
}

static void record_eviction(json_t *record, const struct family *f)
{
    json_t *autosaves = json_object_get(record, "autosaves"), *v;
    const char *name;
    void *next;
    json_object_foreach_safe(autosaves, next, name, v)
    {
        if (!stays(f, v))
            json_object_del(autosaves, name);
    }
    if (stays(f, json_object_get(json_object_get(record, "last_run"), "version")))
        return;
    json_object_del(record, "last_run");
    json_set_int(record, "evicted", sys.wall_us());
}

/* Removes the branches of runs whose last state is gone. After a conflict the next pass does it. */
static void drop_run_branches(struct run *r, const struct family *f, bool evicted)
{
    struct meta *m = r->conf.lineages->m;
    autojson json_t *record = json_deep_copy(json_object_get(r->names, f->lineage));
    json_t *branches = json_object_get(record, "branches"), *v;
    size_t before = json_object_size(branches);
    const char *name;
    void *next;
    json_object_foreach_safe(branches, next, name, v)
    {
        if (is_run_branch(name) && !stays(f, v))
            json_object_del(branches, name);
    }
    if (evicted)
        record_eviction(record, f);
    if (evicted || json_object_size(branches) < before) {
        autofree char *key = record_key("lineage", f->lineage), *text = json_text(record);
        r->writing++;
        meta_put(m, key, text, strlen(text), (uint64_t)json_get_int(r->revisions, f->lineage, 0),
                 on_dropped, r);
    }
}

/* Likewise their kernel records. */
static void drop_run_kernels(struct run *r, const struct family *f)
{
    struct meta *m = r->conf.lineages->m;
    if (r->conf.lineages->node) /* a node that comes back must still find that its kernel ended */
        return;
    json_foreach_item(v, json_object_get(r->heads, f->lineage)) {
        if (json_get_bool(v, "lives", 0) || !json_get_int(v, "head", 0) ||
            stays(f, json_object_get(v, "head")))
            continue;
        r->writing++;
        meta_put(m, json_get_str(v, "key", ""), NULL, 0, (uint64_t)json_get_int(v, "revision", 0),
                 on_dropped, r);
    }
}

static bool is_expired_child(const struct run *r, const struct family *f, const char *parent)
{
    if (json_object_get(r->used, parent) || json_object_get(r->damaged, parent) || is_open(r, f))
        return false;
    if (is_deleted(r, parent))
        return true;
    if (!r->conf.data || sys.wall_us() - f->v[f->n - 1].time_us < RETENTION_DELETED_US)
        return false;
    return child_runs_is_orphan(r->conf.data, json_object_get(r->names, f->lineage), parent,
                                json_object_get(r->names, parent));
}

static void thin_family(struct run *r, struct family *f)
{
    const char *parent = json_get_str(r->parents, f->lineage, NULL);
    bool has_expired = parent && is_expired_child(r, f, parent);
    if (parent && (!json_object_get(r->names, parent) || is_deleted(r, parent)))
        json_set_bool(r->gone, parent, has_expired && json_get_bool(r->gone, parent, 1));
    if (has_expired || is_deleted(r, f->lineage)) {
        drop_all(r, f);
        return;
    }
    autofree unsigned char *pinned = find_pinned(r, f, true);
    autofree unsigned char *exempt = find_pinned(r, f, false);
    retention_plan(f->v, f->n, pinned, sys.wall_us(), f->drop);
    for (size_t i = 0; i < f->n; i++)
        if (!exempt[i] && json_object_get(r->excess, f->kv[i].key))
            f->drop[i] = 1;
    bool evicted = evict(r, f, exempt);
    if (is_transient(r, f->lineage) && !memchr(f->drop, 0, f->n)) {
        drop_all(r, f);
    } else {
        for (size_t i = 0; i < f->n; i++)
            if (f->drop[i])
                drop_one(r, f, i);
        drop_run_branches(r, f, evicted);
    }
    drop_run_kernels(r, f);
}

/* Whether the history limit applies to the latest state. For a file that is merely missing, it
 * takes an explicit limit and `reitos store gc --exact`. */
static bool limits_latest(const struct run *r, const struct family *f)
{
    bool is_explicit = !r->conf.limit.since_us;
    if (has_status(r, f, "missing"))
        return is_explicit && r->conf.exact;
    return has_deleted_notebook(r, f) &&
           (is_explicit || sys.wall_us() - f->v[f->n - 1].time_us > 7 * DAY_US);
}

static void add_damaged_items(struct run *r, const struct family *f)
{
    size_t first = json_array_size(r->keys);
    r->items = xrealloc(r->items, (first + f->n) * sizeof *r->items);
    for (size_t i = 0; i < f->n; i++) {
        if (chunk_id_is_none(&f->v[i].body))
            continue;
        r->items[json_array_size(r->keys)] = (struct history_item){
            .body = f->v[i].body, .lineage = first, .rank = RANK_KEPT, .exempt = true};
        json_array_append_new(r->keys, json_string(f->kv[i].key));
    }
}

/* Whether an autosave is pinned by a timeline alone. `kept` as in find_ranks(). */
static bool is_only_point(const struct run *r, const struct family *f, size_t i,
                          const unsigned char *kept)
{
    return !kept[i] && timeline_point(r, f, &f->v[i]) &&
           !is_pinned(r, f->lineage, f->v[i].number, true);
}

/* It stays out of the versions' selections. `positions`: in r->items, of the earlier versions. */
static struct history_item point_item(const struct run *r, const struct family *f, size_t i,
                                      const size_t *positions)
{
    const struct version_ref *v = &f->v[i], *parent = version_ref_find(f->v, i, v->parent);
    return (struct history_item){.body = v->body,
                                 .lineage = positions[0],
                                 .time_us = v->time_us,
                                 .rank = RANK_TIMELINE,
                                 .excess = true,
                                 .spacing = timeline_spacing(timeline_point(r, f, v)),
                                 .parent_distance =
                                     parent ? positions[i] - positions[parent - f->v] : 0};
}

static void add_items(struct run *r, const struct family *f)
{
    autofree unsigned char *pinned = find_pinned(r, f, true);
    autofree unsigned char *kept = find_pinned(r, f, false);
    autofree enum history_rank *ranks = find_ranks(r, f, kept);
    bool is_limited = limits_latest(r, f);
    bool is_overdue = budget_watch_is_overdue(r->conf.budget, f->lineage, f->v[f->n - 1].time_us);
    size_t first = json_array_size(r->keys);
    r->items = xrealloc(r->items, (first + f->n) * sizeof *r->items);
    autofree size_t *positions = xcalloc(f->n, sizeof *positions);
    for (size_t i = 0; i < f->n; i++) {
        positions[i] = json_array_size(r->keys);
        if (f->v[i].autosave && !pinned[i]) { /* it goes anyway, and must not displace others */
            json_set_bool(r->excess, f->kv[i].key, true);
            continue;
        }
        bool counts = !kept[i] || (ranks[i] != RANK_KEPT && is_limited);
        int exempt = !counts || f->v[i].time_us < r->conf.limit.since_us;
        struct history_item *item = &r->items[positions[i]];
        *item = (struct history_item){.body = f->v[i].body,
                                      .lineage = first,
                                      .time_us = f->v[i].time_us,
                                      .rank = ranks[i],
                                      .exempt = exempt};
        if (is_only_point(r, f, i, kept))
            *item = point_item(r, f, i, positions);
        item->is_overdue = is_overdue;
        json_array_append_new(r->keys, json_string(f->kv[i].key));
    }
}

/* The default limit would leave a large model no timeline, so only a limit that was set applies.
 * A cluster has no budget that could take its place. */
static uint64_t limit_of_timelines(const struct run *r)
{
    bool is_explicit = !r->conf.limit.since_us;
    return is_explicit || r->conf.lineages->node ? r->conf.limit.bytes : 0;
}

/* Points keep the packs around them too full to be rewritten otherwise. */
static bool must_compact_points(const struct run *r)
{
    bool is_short = r->space.is_refused || r->space.stored > r->space.total / 3 * 2;
    for (size_t i = 0; i < json_array_size(r->keys) && is_short; i++)
        if (r->items[i].rank == RANK_TIMELINE && (r->items[i].excess || r->conf.only_budget))
            return true;
    return false;
}

static void measure_items(void *arg)
{
    struct run *r = arg;
    size_t n = json_array_size(r->keys);
    if (r->conf.limit.bytes && !r->conf.only_budget &&
        history_limit_select(r->conf.store, r->conf.limit.bytes, r->items, n, &r->e) < 0)
        return;
    if (budget_is_tight(&r->plan) && budget_select(r->conf.store, &r->plan, r->items, n, &r->e) < 0)
        return;
    if (timeline_select(r->conf.store, &r->space, limit_of_timelines(r), r->items, n, &r->e) < 0)
        return;
    r->plan.compacts |= must_compact_points(r);
    for (size_t i = 0; i < n; i++)
        if (r->items[i].excess)
            json_set_bool(r->excess, json_string_value(json_array_get(r->keys, i)), true);
}

static void on_names(void *arg, int rc, const struct meta_kv *kv, size_t n);

static void on_measured(void *arg)
{
    struct run *r = arg;
    r->measuring = 0;
    r->has_measured = !r->e.code;
    if (r->e.code || (r->conf.only_over_limit && !json_object_size(r->excess) && !r->plan.compacts))
        run_end(r);
    else
        meta_get(r->conf.lineages->m, "lineage/", 1, on_names, r);
}

/* `lineage`: NULL if it is unknown. */
static void note_damage(struct run *r, const char *key, const char *lineage)
{
    if (!r->measuring)
        log_warn("a metadata record is damaged, so what it may refer to is kept; run `reitos store "
                 "repair`",
                 "record", key, NULL);
    if (lineage)
        json_set_bool(r->damaged, lineage, true);
}

static void process_family(struct run *r, struct family *f)
{
    for (size_t i = 0; i < f->n; i++) {
        if (version_ref_read(&f->kv[i], &f->v[i], NULL) == 0)
            continue;
        f->v[i] = (struct version_ref){0};
        r->lost_root = true;
        note_damage(r, f->kv[i].key, f->lineage);
    }
    if (r->conf.keep || r->lost_kernel)
        return;
    /* Without the lineage's record, its tags and savepoints are unknown. */
    bool is_intact =
        json_object_get(r->names, f->lineage) && !json_object_get(r->damaged, f->lineage);
    if (r->measuring && is_intact)
        add_items(r, f);
    else if (r->measuring)
        add_damaged_items(r, f);
    else if (is_intact)
        thin_family(r, f);
}

static void on_versions(void *arg, int rc, const struct meta_kv *kv, size_t n)
{
    struct run *r = arg;
    struct version_ref *v = xcalloc(n + 1, sizeof *v);
    unsigned char *drop = xcalloc(n + 1, 1);
    r->writing = 1; /* until all are under way */
    for (size_t i = 0, end; i < n && rc == 0; i = end) {
        const char *key = kv[i].key, *id = key + strlen("version/");
        const char *slash = id + strcspn(id, "/"); /* or the end of a damaged key */
        autofree char *lineage = xstrndup(id, (size_t)(slash - id));
        for (end = i + 1; end < n && !strncmp(kv[end].key, key, (size_t)(slash - key) + 1);)
            end++;
        struct family f = {lineage, kv + i, v + i, drop + i, end - i};
        process_family(r, &f);
    }
    free(v);
    free(drop);
    if (r->measuring && rc == 0)
        loop_work(r->conf.loop, measure_items, on_measured, r);
    else
        on_dropped(r, rc, NULL, 0);
}

/* What an ended kernel left is also named by a branch, so only a live one can depend on its record.
 */
static void note_damaged_kernel(struct run *r, const char *key, bool lives)
{
    const char *lineage, *own = NULL;
    json_t *record;
    json_object_foreach(r->names, lineage, record)
    {
        const char *kernel = json_get_str(json_object_get(record, "last_run"), "kernel", "");
        if (!strcmp(kernel, key + strlen("kernel/")))
            own = lineage;
    }
    note_damage(r, key, lives ? own : NULL);
    r->lost_kernel |= lives && !own;
}

static void on_heads(void *arg, int rc, const struct meta_kv *kv, size_t n)
{
    struct run *r = arg;
    struct record kernel = {0};
    const struct lineages_ops *ops = r->conf.lineages->ops;
    rc = rc ? meta_failed(rc, &r->e) : 0;
    for (size_t i = 0; i < n && rc == 0; i++) {
        int lives = !ops || ops->lives(r->conf.lineages->arg, kv[i].key + strlen("kernel/"));
        if (record_read(&kernel, 0, &kv[i], 1, NULL) != 0 || !json_is_object(kernel.value)) {
            note_damaged_kernel(r, kv[i].key, lives);
            continue;
        }
        const char *lineage = json_get_str(kernel.value, "lineage", "");
        if (!json_object_get(r->heads, lineage))
            json_object_set_new(r->heads, lineage, json_array());
        json_array_append_new(
            json_object_get(r->heads, lineage),
            json_pack("{s:s,s:I,s:I,s:b}", "key", kv[i].key, "revision", (json_int_t)kv[i].revision,
                      "head", (json_int_t)json_get_int(kernel.value, "head", 0), "lives", lives));
        if (lives)
            json_set_bool(r->used, lineage, true);
    }
    record_free(&kernel);
    if (rc != 0)
        run_end(r);
    else
        meta_get(r->conf.lineages->m, "version/", 1, on_versions, r);
}

static void on_names(void *arg, int rc, const struct meta_kv *kv, size_t n)
{
    struct run *r = arg;
    struct record lineage = {0};
    rc = rc ? meta_failed(rc, &r->e) : 0;
    for (size_t i = 0; i < n && rc == 0; i++) {
        const char *id = kv[i].key + strlen("lineage/");
        if (record_read(&lineage, 0, &kv[i], 1, NULL) != 0 ||
            !json_is_object(json_object_get(lineage.value, "branches")) ||
            !json_is_object(json_object_get(lineage.value, "tags"))) {
            note_damage(r, kv[i].key, id);
            continue;
        }
        json_object_set(r->names, id, lineage.value);
        json_set_int(r->revisions, id, (json_int_t)lineage.revision);
    }
    record_free(&lineage);
    if (rc != 0)
        run_end(r);
    else
        meta_get(r->conf.lineages->m, "kernel/", 1, on_heads, r);
}

static void on_file_records(void *arg, int rc, const struct meta_kv *kv, size_t n)
{
    struct run *r = arg;
    if (rc != 0) {
        meta_failed(rc, &r->e);
        run_end(r);
        return;
    }
    r->parents = child_runs_find_parents(kv, n);
    meta_get(r->conf.lineages->m, "lineage/", 1, on_names, r);
}

static void on_places(void *arg, const struct err *e, const json_t *places)
{
    struct run *r = arg;
    if (e) /* then no notebook counts as removed */
        log_warn("cannot locate notebooks", "reason", e->msg, NULL);
    r->places = json_deep_copy(places);
    meta_get(r->conf.lineages->m, "file/", 1, on_file_records, r);
}

static void on_paired(void *arg, const struct err *e)
{
    struct run *r = arg;
    const struct retention_conf *c = &r->conf;
    uint64_t stored = store_file_bytes(c->store) + remote_bytes(c->store);
    if (e) {
        r->e = *e;
        run_end(r);
    } else if (budget_is_tight(&r->plan) || (c->limit.bytes && stored > c->limit.bytes)) {
        lineages_locate(c->lineages, on_places, r);
    } else {
        meta_get(c->lineages->m, "file/", 1, on_file_records, r);
    }
}

void retention_run(const struct retention_conf *c, retention_cb cb, void *arg)
{
    struct run *r = xcalloc(1, sizeof *r);
    *r = (struct run){
        .conf = *c, .names = json_object(), .heads = json_object(), .cb = cb, .arg = arg};
    r->revisions = json_object();
    r->used = json_object();
    r->gone = c->deleted ? json_copy(c->deleted) : json_object();
    r->damaged = json_object();
    r->pruned = json_object();
    r->keys = json_array();
    r->excess = json_object();
    r->evicted = json_array();
    r->wake = xcalloc(1, sizeof *r->wake);
    r->wake->data = r;
    uv_async_init(c->loop, r->wake, on_wake);
    uv_sem_init(&r->given, 0);
    if (running) {
        err_set(&r->e, ERR_BUSY, "garbage collection is already running");
        loop_work(c->loop, NULL, collected, r);
        return;
    }
    running = r;
    r->plan = budget_watch_begin(c->budget);
    r->space = timeline_space_measure(c->store, &r->plan);
    r->measuring = c->limit.bytes > 0 || budget_is_tight(&r->plan) || c->only_budget ||
                   (!c->keep && timeline_space_is_tight(&r->space));
    pairing_check(&c->lineages->pairing, c->lineages->m, c->store, on_paired, r);
}
