#include "sim/trace.h"

#include <assert.h>
#include <string.h>

#include "base/alloc.h"
#include "base/buf.h"
#include "base/fs.h"
#include "base/json.h"
#include "sim/trace_format.h"

#define TRACE_MAX ((size_t)1 << 30)
#define MINUTE (60 * SCHED_SECOND)

struct session {
    int64_t order; /* the identifier if it is a number; others follow in order of appearance */
    uint32_t index;
    char *id;
};

struct builder {
    struct trace_reader reader;
    struct trace trace;
    size_t capacity; /* of trace.cells and sessions */
    struct session *sessions;
    uint32_t session_count;
    json_t *session_indexes, *user_indexes;
};

/* Numbers distinct names from 0. Names are opaque bytes in any encoding. */
static uint32_t intern(json_t *indexes, const char *name)
{
    const json_t *found = json_object_get(indexes, name);
    if (found)
        return (uint32_t)json_integer_value(found);
    uint32_t index = (uint32_t)json_object_size(indexes);
    json_object_set_new_nocheck(indexes, name, json_integer(index));
    return index;
}

/* The value of an identifier like "17" or "17.0", or -1. */
static int64_t numeric_id(const char *id)
{
    char *end;
    double number = strtod(id, &end);
    bool whole = !*end && number >= 0 && number <= UINT32_MAX && number == (uint32_t)number;
    /* "12e3" is more likely part of a hash. */
    return whole && (!strpbrk(id, "eExX") || strpbrk(id, ".+")) ? (int64_t)number : -1;
}

static int read_session(struct builder *b, uint32_t *ret, struct err *e)
{
    const struct table *t = b->reader.table;
    int column = b->reader.columns[TRACE_SESSION];
    const char *id = table_text(t, column >= 0 ? column : b->reader.columns[TRACE_NAME]);
    int64_t number = -1;
    *ret = b->session_count;
    if (column >= 0) {
        if (table_is_missing(t, column) || (*id == '#' && strpbrk(id, "!?")))
            return table_field_error(t, column, "is not a session identifier", e);
        number = numeric_id(id);
        autofree char *key = number < 0 ? xstrdup(id) : xasprintf("%lld", (long long)number);
        *ret = intern(b->session_indexes, key);
    }
    if (*ret == b->session_count)
        b->sessions[b->session_count++] =
            (struct session){.order = number < 0 ? (1LL << 32) + *ret : number,
                             .index = *ret,
                             .id = *id ? xstrdup(id) : xasprintf("%u", *ret)};
    return 0;
}

static uint32_t whole_cores(int64_t thousandths)
{
    return (uint32_t)((thousandths + 999) / 1000);
}

/* Adds the next row. Returns 1, or 0 at the end. */
static int read_cell(struct builder *b, struct err *e)
{
    const struct table *t = b->reader.table;
    int64_t v[TRACE_NUMBERS] = {
        [TRACE_BEGAN] = -1, [TRACE_ENDED] = -1, [TRACE_SHARE] = SCHED_WHOLE};
    int rc = trace_reader_next(&b->reader, v, e), user = b->reader.columns[TRACE_USER];
    if (rc <= 0)
        return rc;
    int64_t began = v[TRACE_BEGAN], ended = v[TRACE_ENDED];
    uint32_t devices = (uint32_t)v[TRACE_DEVICES], share = (uint32_t)v[TRACE_SHARE];
    if (ended >= 0 && began < 0) {
        b->trace.left_out++;
        return 1;
    }
    if (ended < began)
        return table_error(t, e, "deletion_time is earlier than scheduled_time");
    if (devices > 0 && (share == 0 || (devices > 1 && share < SCHED_WHOLE)))
        return table_error(t, e,
                           "cannot request %u thousandths of %u GPUs; gpu_milli must be 1 to "
                           "1000 for one GPU and 1000 for several",
                           share, devices);
    if (b->trace.n == b->capacity) {
        b->capacity = 2 * b->capacity + 256;
        b->trace.cells = xrealloc(b->trace.cells, b->capacity * sizeof *b->trace.cells);
        b->sessions = xrealloc(b->sessions, b->capacity * sizeof *b->sessions);
    }
    struct trace_cell *cell = &b->trace.cells[b->trace.n++];
    *cell = (struct trace_cell){.start = v[TRACE_SUBMITTED],
                                .length = ended >= 0 ? ended - began : v[TRACE_LENGTH],
                                .need = {.devices = devices,
                                         .share = devices ? share : 0,
                                         .cores = whole_cores(v[TRACE_CORES]),
                                         .memory = (uint32_t)v[TRACE_MEMORY]},
                                .user = user < 0 ? 0 : intern(b->user_indexes, table_text(t, user)),
                                .deferrable = v[TRACE_DEFERRABLE]};
    rc = read_session(b, &cell->session, e);
    return rc < 0 ? rc : 1;
}

static int by_session_order(const void *a, const void *b)
{
    const struct session *x = a, *y = b;
    return (x->order > y->order) - (x->order < y->order);
}

/* Numbers the sessions by identifier and moves the identifiers to the trace. */
static void rank_sessions(struct builder *b)
{
    autofree uint32_t *ranks = xcalloc(b->session_count, sizeof *ranks);
    qsort(b->sessions, b->session_count, sizeof *b->sessions, by_session_order);
    b->trace.session_ids = xcalloc(b->session_count, sizeof *b->trace.session_ids);
    for (uint32_t i = 0; i < b->session_count; i++) {
        ranks[b->sessions[i].index] = i;
        b->trace.session_ids[i] = STEAL(b->sessions[i].id);
    }
    for (uint32_t i = 0; i < b->trace.n; i++)
        b->trace.cells[i].session = ranks[b->trace.cells[i].session];
}

int trace_parse(const char *name, const char *text, size_t len, uint64_t seed, struct trace *ret,
                struct err *e)
{
    autojson json_t *users = json_object(), *sessions = json_object();
    struct builder b = {.session_indexes = sessions, .user_indexes = users};
    int rc = trace_reader_open(name, text, len, false, &b.reader, e);
    if (rc < 0)
        return rc;
    do
        rc = read_cell(&b, e);
    while (rc > 0);
    if (rc == 0 && !b.trace.n)
        rc = err_set(e, ERR_PARSE, "%s: the trace has no rows to simulate", name);
    if (rc == 0) {
        rank_sessions(&b);
        b.trace.users = (uint32_t)json_object_size(users);
        b.trace.unknown_columns = trace_reader_unknown_columns(&b.reader);
        trace_order(&b.trace, b.reader.time_unit_us == MINUTE ? MINUTE : 0, seed);
        assert(b.trace.sessions == b.session_count);
        *ret = b.trace;
    } else {
        trace_free(&b.trace);
    }
    for (uint32_t i = 0; i < b.session_count; i++)
        free(b.sessions[i].id);
    free(b.sessions);
    table_close(b.reader.table);
    return rc;
}

int trace_load(const char *path, uint64_t seed, struct trace *ret, struct err *e)
{
    autobuf struct buf b = BUF_INIT(TRACE_MAX);
    int rc = fs_read_path(path, TRACE_MAX, &b, e);
    return rc < 0 ? rc : trace_parse(path, buf_str(&b), b.len, seed, ret, e);
}

void trace_free(struct trace *t)
{
    for (uint32_t i = 0; t->session_ids && i < t->sessions; i++)
        free(t->session_ids[i]);
    free(t->session_ids);
    free(t->unknown_columns);
    free(t->cells);
    *t = (struct trace){0};
}

int trace_parse_nodes(const char *name, const char *text, size_t len, struct sched_size **ret,
                      uint32_t *ret_n, struct err *e)
{
    struct trace_reader r = {0};
    autofree struct sched_size *found = NULL;
    int64_t v[TRACE_NUMBERS] = {0};
    uint32_t n = 0;
    int rc = trace_reader_open(name, text, len, true, &r, e);
    while (rc >= 0 && (rc = trace_reader_next(&r, v, e)) > 0) {
        if (v[TRACE_DEVICES] > SCHED_DEVICES)
            rc = table_error(r.table, e, "%lld GPUs; a host has at most %d",
                             (long long)v[TRACE_DEVICES], SCHED_DEVICES);
        if (n % 256 == 0)
            found = xrealloc(found, (n + 256) * sizeof *found);
        found[n++] = (struct sched_size){.devices = (uint32_t)v[TRACE_DEVICES],
                                         .cores = (uint32_t)(v[TRACE_CORES] / 1000),
                                         .memory = (uint32_t)v[TRACE_MEMORY]};
    }
    if (rc >= 0 && !n)
        rc = err_set(e, ERR_PARSE, "%s: the file lists no hosts", name);
    table_close(r.table);
    if (rc < 0)
        return rc;
    *ret = STEAL(found);
    *ret_n = n;
    return 0;
}

int trace_load_nodes(const char *path, struct sched_size **ret, uint32_t *ret_n, struct err *e)
{
    autobuf struct buf b = BUF_INIT(TRACE_MAX);
    int rc = fs_read_path(path, TRACE_MAX, &b, e);
    return rc < 0 ? rc : trace_parse_nodes(path, buf_str(&b), b.len, ret, ret_n, e);
}

/* ---- order ---- */

static int by_number(const void *a, const void *b)
{
    const uint32_t *x = a, *y = b;
    return (*x > *y) - (*x < *y);
}

/* Sessions become numbers from 0. */
static void number_sessions(struct trace *t)
{
    autofree uint32_t *all = xmalloc((t->n + 1) * sizeof *all);
    for (uint32_t i = 0; i < t->n; i++)
        all[i] = t->cells[i].session;
    qsort(all, t->n, sizeof *all, by_number);
    t->sessions = 0;
    for (uint32_t i = 0; i < t->n; i++)
        if (i == 0 || all[i] != all[i - 1])
            all[t->sessions++] = all[i];
    for (uint32_t i = 0; i < t->n; i++) {
        const uint32_t *found =
            bsearch(&t->cells[i].session, all, t->sessions, sizeof *all, by_number);
        t->cells[i].session = (uint32_t)(found - all);
    }
}

/* By start; those that start together as they came. */
static int by_start(const void *a, const void *b)
{
    const struct trace_cell *x = a, *y = b;
    return x->start != y->start ? (x->start > y->start) - (x->start < y->start)
                                : (x->next > y->next) - (x->next < y->next);
}

static void sort(struct trace *t)
{
    for (uint32_t i = 0; i < t->n; i++)
        t->cells[i].next = i;
    qsort(t->cells, t->n, sizeof *t->cells, by_start);
}

void trace_order(struct trace *t, int64_t spread_us, uint64_t seed)
{
    number_sessions(t);
    sort(t);
    autofree int64_t *latest = xcalloc(t->sessions + 1, sizeof *latest);
    int64_t first = t->n ? t->cells[0].start : 0;
    for (uint32_t i = 0; i < t->n; i++) {
        struct trace_cell *c = &t->cells[i];
        c->start -= first;
        if (spread_us)
            c->start += (int64_t)(trace_random(&seed) % (uint64_t)spread_us);
        if (c->start < latest[c->session])
            c->start = latest[c->session];
        latest[c->session] = c->start;
    }
    sort(t);
    for (uint32_t i = 0; !t->users && i < t->n; i++)
        t->cells[i].user = t->cells[i].session;
    t->users = t->users ? t->users : t->sessions;
    autofree uint32_t *last = xmalloc((t->sessions + 1) * sizeof *last);
    memset(last, 0xff, t->sessions * sizeof *last);
    for (uint32_t i = 0; i < t->n; i++) {
        struct trace_cell *c = &t->cells[i];
        c->next = SCHED_NONE;
        if (last[c->session] != SCHED_NONE)
            t->cells[last[c->session]].next = i;
        last[c->session] = i;
    }
}
