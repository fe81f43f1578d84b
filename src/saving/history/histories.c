#include "history/histories.h"

#include <assert.h>
#include <string.h>

#include "base/alloc.h"
#include "base/io/loop.h"
#include "base/sys.h"
#include "history/child_runs.h"
#include "history/lineage_own.h"

#define CHANGES_MAX 512 /* of one transaction */
#define GC_POLL_MS 50
#define GC_WAIT_US 30000000

struct history {
    json_t *row; /* borrowed from `rows` */
    struct chunk_id *bodies;
    size_t count;
    int64_t last_us;
    uint64_t bytes;
    bool damaged;
};

struct job {
    struct retention_conf conf;
    char *lineage;   /* to be deleted; NULL for a listing */
    json_t *targets; /* the set of `lineage` and its children */
    size_t stage;    /* in `stages` */
    json_t *rows;    /* lineage -> row of the answer */
    struct history *list;
    size_t count;
    json_t *keys; /* of the records of `targets`, in the order of `stages` */
    size_t deleted;
    struct loop_timer *gc_wait;
    int64_t gc_deadline_us;
    struct err e;
    retention_cb cb;
    void *arg;
};

static size_t running;

bool histories_idle(void)
{
    return running == 0;
}

static void job_end(struct job *j, json_t *answer)
{
    assert(running > 0 && !answer != !j->e.code);
    running--;
    j->cb(j->arg, answer ? NULL : &j->e, answer);
    json_decref(answer);
    for (size_t i = 0; i < j->count; i++)
        free(j->list[i].bodies);
    free(j->list);
    json_decref(j->rows);
    json_decref(j->keys);
    json_decref(j->targets);
    free(j->lineage);
    free(j);
}

/* ---- listing ---- */

static void measure(void *arg)
{
    struct job *j = arg;
    for (size_t i = 0; i < j->count; i++) {
        struct history *h = &j->list[i];
        struct store_tally *tally = store_tally_begin(j->conf.store);
        for (size_t k = 0; k < h->count && !h->damaged; k++) {
            struct err e = {0};
            uint64_t bytes = 0;
            h->damaged = store_tally_add(tally, &h->bodies[k], UINT64_MAX, &bytes, &e) < 0;
            h->bytes += bytes;
        }
        store_tally_end(tally);
    }
}

static int largest_first(const void *a, const void *b)
{
    const struct history *x = a, *y = b;
    return (x->bytes < y->bytes) - (x->bytes > y->bytes);
}

static void on_measured(void *arg)
{
    struct job *j = arg;
    json_t *answer = json_array();
    char time[SYS_TIME_MAX];
    if (j->count)
        qsort(j->list, j->count, sizeof *j->list, largest_first);
    for (size_t i = 0; i < j->count; i++) {
        const struct history *h = &j->list[i];
        json_set_int(h->row, "versions", (json_int_t)h->count);
        json_set_str(h->row, "last_saved", sys_time_iso(h->last_us, time));
        json_object_set_new(h->row, "bytes",
                            h->damaged ? json_null() : json_integer((json_int_t)h->bytes));
        json_array_append(answer, h->row);
    }
    job_end(j, answer);
}

static void on_places(void *arg, const struct err *e, const json_t *places)
{
    struct job *j = arg;
    const char *lineage;
    json_t *row;
    if (e) {
        j->e = *e;
        job_end(j, NULL);
        return;
    }
    json_object_foreach(j->rows, lineage, row)
    {
        if (json_object_get(places, lineage))
            json_object_update(row, json_object_get(places, lineage));
    }
    loop_work(j->conf.loop, measure, on_measured, j);
}

/* ---- deletion ---- */

static void on_collected(void *arg, const struct err *e, const json_t *result)
{
    struct job *j = arg;
    json_t *remains = e ? json_string(e->msg) : NULL;
    if (!e && json_get_int(result, "held", 0))
        remains = json_string("a save is in progress; the next garbage collection frees the rest");
    size_t versions = 0;
    for (size_t i = 0; i < j->count; i++)
        versions += j->list[i].count;
    job_end(j,
            json_pack("{s:s,s:I,s:I,s:o?}", "lineage", j->lineage, "versions", (json_int_t)versions,
                      "freed", (json_int_t)json_get_int(result, "freed", 0), "remains", remains));
}

static void collect_when_idle(void *arg)
{
    struct job *j = arg;
    if (!retention_idle() && sys.mono_us() < j->gc_deadline_us)
        return;
    j->gc_wait = loop_timer_stop(j->gc_wait);
    struct retention_conf c = {.loop = j->conf.loop,
                               .store = j->conf.store,
                               .lineages = j->conf.lineages,
                               .data = j->conf.data,
                               .deleted = j->targets,
                               .erases = true,
                               .exact = 1,
                               .keep = 1};
    retention_run(&c, on_collected, j);
}

/* Versions go first, so that an interrupted deletion leaves a history that can be deleted again. */
static void delete_more(void *arg, int rc, const struct meta_kv *kv, size_t n)
{
    struct job *j = arg;
    struct meta_change changes[CHANGES_MAX];
    size_t count = 0;
    (void)kv, (void)n;
    if (rc != 0) {
        meta_failed(rc, &j->e);
        job_end(j, NULL);
        return;
    }
    while (count < CHANGES_MAX && j->deleted < json_array_size(j->keys)) {
        const char *key = json_string_value(json_array_get(j->keys, j->deleted++));
        changes[count++] = (struct meta_change){key, NULL, 0, META_ANY};
    }
    if (count) {
        meta_txn(j->conf.lineages->m, changes, count, delete_more, j);
        return;
    }
    j->gc_deadline_us = sys.mono_us() + GC_WAIT_US;
    j->gc_wait = loop_timer_start(j->conf.loop, 0, GC_POLL_MS, collect_when_idle, j);
}

static bool is_in_use(const struct job *j, const char *lineage)
{
    return json_get_bool(json_object_get(j->rows, lineage), "in_use", 0) ||
           heads_use(j->conf.lineages, lineage);
}

static void begin_deletion(struct job *j)
{
    const char *lineage;
    json_t *value;
    size_t used = 0;
    json_object_foreach(j->targets, lineage, value)
    {
        autofree char *file = record_key("file", lineage);
        json_array_append_new(j->keys, json_string(file));
        used += is_in_use(j, lineage);
    }
    if (!json_object_get(j->rows, j->lineage))
        err_set(&j->e, ERR_NOT_FOUND, "no history has the ID %.60s", j->lineage);
    else if (is_in_use(j, j->lineage))
        err_set(&j->e, ERR_CONFLICT, "a kernel is using this history; shut it down first");
    else if (used)
        err_set(&j->e, ERR_CONFLICT,
                "a program that this notebook or script started is still running; stop it first");
    if (j->e.code) {
        job_end(j, NULL);
        return;
    }
    delete_more(j, 0, NULL, 0);
}

/* ---- reading the records ---- */

static json_t *add_version(struct job *j, const struct meta_kv *kv, const json_t *value)
{
    const char *id = kv->key + strlen("version/");
    autofree char *lineage = xstrndup(id, strcspn(id, "/"));
    if (j->lineage && !json_object_get(j->targets, lineage))
        return NULL;
    if (!json_object_get(j->rows, lineage)) { /* keys are sorted */
        json_t *row =
            json_pack("{s:s,s:n,s:s,s:i,s:b}", "lineage", lineage, "path", "status", "missing",
                      "tags", 0, "in_use", heads_use(j->conf.lineages, lineage));
        json_object_set_new(j->rows, lineage, row);
        ARRAY_APPEND(j->list, j->count, (struct history){.row = row});
    }
    struct history *h = &j->list[j->count - 1];
    ARRAY_RESERVE(h->bodies, h->count);
    h->damaged |= chunk_id_parse(json_get_str(value, "chunk", ""), &h->bodies[h->count++]) < 0;
    h->last_us = json_get_int(value, "time", 0);
    return h->row;
}

static json_t *add_kernel(struct job *j, const struct meta_kv *kv, const json_t *value)
{
    const struct lineages *ls = j->conf.lineages;
    json_t *row = json_object_get(j->rows, json_get_str(value, "lineage", ""));
    if (row && ls->ops && ls->ops->lives(ls->arg, kv->key + strlen("kernel/")))
        json_set_bool(row, "in_use", true);
    if (row && json_get_str(value, "path", NULL))
        json_object_set(row, "path", json_object_get(value, "path"));
    return row;
}

static json_t *add_path(struct job *j, const struct meta_kv *kv, const json_t *value)
{
    json_t *row = json_object_get(j->rows, json_get_str(value, "lineage", ""));
    if (row) {
        json_set_str(row, "path", kv->key + strlen("notebook/"));
        json_set_str(row, "status", "present");
    }
    return row;
}

static json_t *add_lineage(struct job *j, const struct meta_kv *kv, const json_t *value)
{
    json_t *row = json_object_get(j->rows, kv->key + strlen("lineage/"));
    size_t tags = json_object_size(json_object_get(value, "tags"));
    if (row)
        json_set_int(row, "tags", (json_int_t)tags);
    if (row && json_object_get(value, "deleted"))
        json_set_str(row, "status", "deleted");
    return row;
}

/* `add` returns the row that the record belongs to, or NULL. A malformed record has no value. */
static const struct {
    const char *prefix;
    json_t *(*add)(struct job *j, const struct meta_kv *kv, const json_t *value);
} stages[] = {{"version/", add_version},
              {"kernel/", add_kernel},
              {"notebook/", add_path},
              {"lineage/", add_lineage}};

static void on_records(void *arg, int rc, const struct meta_kv *kv, size_t n)
{
    struct job *j = arg;
    if (rc != 0) {
        meta_failed(rc, &j->e);
        job_end(j, NULL);
        return;
    }
    for (size_t i = 0; i < n; i++) {
        struct record r = {0};
        IGNORE_RESULT(record_read(&r, 0, &kv[i], 1, NULL)); /* its history must stay deletable */
        if (stages[j->stage].add(j, &kv[i], r.value) && j->lineage)
            json_array_append_new(j->keys, json_string_nocheck(kv[i].key));
        record_free(&r);
    }
    if (++j->stage < COUNTOF(stages))
        meta_get(j->conf.lineages->m, stages[j->stage].prefix, 1, on_records, j);
    else if (j->lineage)
        begin_deletion(j);
    else
        lineages_locate(j->conf.lineages, on_places, j);
}

static void on_file_records(void *arg, int rc, const struct meta_kv *kv, size_t n)
{
    struct job *j = arg;
    if (rc != 0) {
        meta_failed(rc, &j->e);
        job_end(j, NULL);
        return;
    }
    autojson json_t *parents = child_runs_find_parents(kv, n);
    const char *child;
    json_t *parent;
    j->targets = json_object();
    json_set_bool(j->targets, j->lineage, true);
    json_object_foreach(parents, child, parent)
    {
        if (!strcmp(json_string_value(parent), j->lineage))
            json_set_bool(j->targets, child, true);
    }
    meta_get(j->conf.lineages->m, stages[0].prefix, 1, on_records, j);
}

static void job_start(const struct retention_conf *c, const char *lineage, retention_cb cb,
                      void *arg)
{
    struct job *j = xcalloc(1, sizeof *j);
    *j = (struct job){.conf = *c,
                      .lineage = xstrdup(lineage),
                      .rows = json_object(),
                      .keys = json_array(),
                      .cb = cb,
                      .arg = arg};
    running++;
    if (lineage)
        meta_get(c->lineages->m, "file/", 1, on_file_records, j);
    else
        meta_get(c->lineages->m, stages[0].prefix, 1, on_records, j);
}

void histories_list(const struct retention_conf *c, retention_cb cb, void *arg)
{
    job_start(c, NULL, cb, arg);
}

void histories_delete(const struct retention_conf *c, const char *lineage, retention_cb cb,
                      void *arg)
{
    assert(lineage);
    job_start(c, lineage, cb, arg);
}
