#include "simulator/engine/trace.h"

#include <string.h>
#include <strings.h>

#include "base/alloc.h"
#include "base/buf.h"
#include "base/files/input.h"
#include "base/formats/number.h"
#include "base/formats/timestamp.h"
#include "simulator/engine/trace_format.h"
#include "simulator/engine/trace_nvidia_smi.h"
#include "simulator/engine/trace_sacct.h"

#define TRACE_MAX ((size_t)1 << 30)
#define MINUTE (60 * SCHED_SECOND)
#define DAY (1440 * MINUTE)
#define SERIAL_SPAN_MAX 3660 /* days */

static uint32_t whole_cores(int64_t thousandths)
{
    return (uint32_t)((thousandths + 999) / 1000);
}

static int read_preemption(const struct trace_reader *r, enum trace_preemption *ret, struct err *e)
{
    static const char *const names[] = {[TRACE_PREEMPTION_NEVER] = "never",
                                        [TRACE_PREEMPTION_CHECKPOINT] = "checkpoint",
                                        [TRACE_PREEMPTION_SAVEPOINT] = "savepoint",
                                        [TRACE_PREEMPTION_BOTH] = "both"};
    int column = r->columns[TRACE_PREEMPTION];
    if (column < 0)
        return 0;
    const char *text = table_text(r->table, column);
    /* "None" could mean a missing value as well as "never", so it is refused. */
    if (table_is_missing(r->table, column) && strcasecmp(text, "none") != 0)
        return 0;
    for (size_t i = TRACE_PREEMPTION_NEVER; i < COUNTOF(names); i++)
        if (!strcasecmp(text, names[i])) {
            *ret = (enum trace_preemption)i;
            return 0;
        }
    return table_field_error(r->table, column, "is not never, checkpoint, savepoint or both", e);
}

/* Adds the next row. Returns 1, or 0 at the end. */
static int read_cell(struct trace_reader *r, struct trace_builder *b, struct err *e)
{
    const struct table *t = r->table;
    int64_t v[TRACE_NUMBERS] = {
        [TRACE_BEGAN] = -1, [TRACE_ENDED] = -1, [TRACE_SHARE] = SCHED_WHOLE};
    int rc = trace_reader_next(r, v, e), user = r->columns[TRACE_USER];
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
    int session = r->columns[TRACE_SESSION];
    const char *id = table_text(t, session >= 0 ? session : r->columns[TRACE_NAME]);
    if (session >= 0 && (table_is_missing(t, session) || (*id == '#' && strpbrk(id, "!?"))))
        return table_field_error(t, session, "is not a session identifier", e);
    struct trace_cell cell = {.start = v[TRACE_SUBMITTED],
                              .length = ended >= 0 ? ended - began : v[TRACE_LENGTH],
                              .need = {.devices = devices,
                                       .share = devices ? share : 0,
                                       .cores = whole_cores(v[TRACE_CORES]),
                                       .memory = (uint32_t)v[TRACE_MEMORY]},
                              .gpu_memory = v[TRACE_GPU_MEMORY] << 20,
                              .state = v[TRACE_STATE] << 20,
                              .deferrable = v[TRACE_DEFERRABLE]};
    rc = read_preemption(r, &cell.preemption, e);
    if (rc < 0)
        return rc;
    rc = trace_builder_add(
        b, cell, (struct trace_names){id, session >= 0, user < 0 ? NULL : table_text(t, user)}, e);
    return rc < 0 ? rc : 1;
}

/* A spreadsheet writes an unformatted date as days since 1900, which is also a valid number of
 * seconds. It is taken for a date only if, as seconds, the whole trace would start within the run
 * time of one cell. */
static void convert_date_serials(struct trace_builder *b, int64_t unit)
{
    int64_t first = INT64_MAX, last = 0, longest = 0;
    bool has_fraction = false;
    struct trace_cell *cells = b->trace.cells, *end = cells + b->trace.n;
    for (const struct trace_cell *c = cells; c < end; c++) {
        first = c->start < first ? c->start : first;
        last = c->start > last ? c->start : last;
        longest = c->length > longest ? c->length : longest;
        has_fraction |= c->start % unit != 0;
    }
    if (first >= last || first < TIMESTAMP_SERIAL_MIN * unit ||
        last > TIMESTAMP_SERIAL_MAX * unit || last - first > SERIAL_SPAN_MAX * unit)
        return;
    if (!has_fraction || last - first >= longest) {
        trace_builder_note(b,
                           "the start times look like a spreadsheet's date numbers, but were "
                           "not read as dates; if they are, format the cells as dates and times");
        return;
    }
    for (struct trace_cell *c = cells; c < end; c++)
        c->start = (c->start * (DAY / unit) + SCHED_SECOND / 2) / SCHED_SECOND * SCHED_SECOND;
    b->spread_us = 0;
    trace_builder_note(b, "the start times were read as a spreadsheet's date numbers (days); if "
                          "they are not, add their unit, as in \"46095.5 s\"");
}

static int read_cells(struct table *t, struct trace_builder *b, struct err *e)
{
    struct trace_reader r;
    int rc = trace_reader_bind(t, false, &r, e);
    if (rc < 0)
        return rc;
    do
        rc = read_cell(&r, b, e);
    while (rc > 0);
    b->spread_us = r.time_unit_us == MINUTE ? MINUTE : 0;
    b->trace.unknown_columns = trace_reader_unknown_columns(&r);
    if (rc == 0 && b->trace.n && !r.start_has_unit)
        convert_date_serials(b, r.time_unit_us);
    return rc;
}

static const struct source {
    table_score_fn score;
    int (*read)(struct table *t, struct trace_builder *b, struct err *e);
} sources[] = {{trace_score_header, read_cells},
               {sacct_score_header, sacct_read},
               {nvidia_smi_score_header, nvidia_smi_read}};

static const struct source *closest_source(const struct table *t)
{
    const struct source *best = sources;
    for (size_t i = 1; i < COUNTOF(sources); i++)
        if (sources[i].score(t) > best->score(t))
            best = &sources[i];
    return best;
}

static int score_header(const struct table *t)
{
    return closest_source(t)->score(t);
}

int trace_parse(const char *name, const char *text, size_t len, uint64_t seed, struct trace *ret,
                struct err *e)
{
    autobuf struct buf delimited = BUF_INIT(TRACE_MAX);
    struct table *t = NULL;
    struct trace_builder b;
    struct slice all = {text, len};
    int rc = sacct_reject_json(name, all, e);
    if (rc < 0 || (rc = nvidia_smi_reject_monitor(name, all, e)) < 0)
        return rc;
    if (sacct_delimit(all, &delimited)) {
        text = delimited.data;
        len = delimited.len;
    }
    rc = table_open(name, text, len, score_header, &t, e);
    if (rc < 0)
        return rc;
    trace_builder_init(&b);
    rc = closest_source(t)->read(t, &b, e);
    if (rc == 0 && !b.trace.n)
        rc = err_set(e, ERR_PARSE, "%s: the trace has no rows to simulate", name);
    if (rc == 0)
        trace_builder_finish(&b, seed, ret);
    trace_builder_free(&b);
    table_close(t);
    return rc;
}

int trace_load(const char *path, uint64_t seed, struct trace *ret, struct err *e)
{
    autobuf struct buf b = BUF_INIT(TRACE_MAX);
    int rc = input_read(path, TRACE_MAX, &b, e);
    return rc < 0 ? rc : trace_parse(input_name(path), buf_str(&b), b.len, seed, ret, e);
}

void trace_free(struct trace *t)
{
    for (uint32_t i = 0; t->session_ids && i < t->sessions; i++)
        free(t->session_ids[i]);
    free(t->session_ids);
    free(t->unknown_columns);
    free(t->notes);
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
    int rc = table_open(name, text, len, trace_score_node_header, &r.table, e);
    if (rc == 0)
        rc = trace_reader_bind(r.table, true, &r, e);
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
    int rc = input_read(path, TRACE_MAX, &b, e);
    return rc < 0 ? rc : trace_parse_nodes(input_name(path), buf_str(&b), b.len, ret, ret_n, e);
}

/* ---- order ---- */

static int by_number(const void *a, const void *b)
{
    const uint32_t *x = a, *y = b;
    return COMPARE(*x, *y);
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
    return x->start != y->start ? COMPARE(x->start, y->start) : COMPARE(x->next, y->next);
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
