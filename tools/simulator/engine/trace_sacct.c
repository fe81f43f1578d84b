#include "simulator/engine/trace_sacct.h"

#include <assert.h>
#include <ctype.h>
#include <string.h>

#include "base/alloc.h"
#include "base/formats/number.h"
#include "base/formats/text.h"
#include "base/formats/timestamp.h"
#include "simulator/engine/trace_format.h"

#define RECIPE "run sacct -aXP -o JobID,User,Submit,Start,Elapsed,AllocTRES"
#define RULE_SEARCH_LINES 50
#define NODES_MAX 20000
#define SPLIT_CELLS_MAX 10000000 /* a short row can stand for many cells */
#define COUNT_MAX 100000000
#define LENGTH_MAX (3650LL * 86400 * SCHED_SECOND)
#define MIB (1 << 20)

enum field { JOB, USER, ELIGIBLE, SUBMIT, START, END, ELAPSED, TRES, NODES, FIELDS };

/* The alternatives for each field, best first. */
static const char *const field_names[FIELDS][4] = {
    [JOB] = {"JobID", "JobIDRaw"},
    [USER] = {"User", "UID", "Account"},
    [ELIGIBLE] = {"Eligible"},
    [SUBMIT] = {"Submit"},
    [START] = {"Start"},
    [END] = {"End"},
    [ELAPSED] = {"ElapsedRaw", "Elapsed"},
    [TRES] = {"AllocTRES", "ReqTRES", "AllocGRES", "ReqGRES"},
    [NODES] = {"NNodes", "AllocNodes"}};

struct reader {
    struct table *table;
    struct trace_builder *builder;
    int columns[FIELDS];
    bool gres_per_node; /* the GRES fields of Slurm before 20.11 */
    json_t *seen;       /* {run of a job: [its first cell, the cell after its last]} */
    bool has_gpus;
    size_t unfinished;   /* jobs whose run time is unknown */
    int64_t split_cells; /* beyond one for each job */
};

struct resources { /* of all nodes of a job */
    int64_t gpus, typed_gpus, cores, bytes, nodes;
};

/* ---- Aligned columns ---- */

static bool is_rule(struct slice line)
{
    const char *text = line.data;
    for (size_t i = 0; i < line.len; i++)
        if (text[i] != '-' && text[i] != ' ')
            return false;
    return line.len > 2 && *text == '-' && memmem(text, line.len, "- -", 3);
}

static bool delimit_line(struct slice line, struct slice rule, struct buf *out)
{
    const char *text = line.data, *dashes = rule.data;
    size_t start = out->len;
    if (!is_rule(line) && buf_append(out, text, line.len) < 0)
        return false;
    for (size_t i = 1; start + i < out->len && i < rule.len; i++)
        if (dashes[i] == ' ' && dashes[i - 1] == '-' && text[i] == ' ')
            out->data[start + i] = '|';
    return buf_puts(out, "\n") == 0;
}

bool sacct_delimit(struct slice text, struct buf *out)
{
    const char *pos = text.data, *end = pos + text.len;
    struct slice header = {"", 0}, rule = header;
    for (int i = 0; i < RULE_SEARCH_LINES && pos < end && !is_rule(rule); i++) {
        header = rule;
        rule = text_next_line(&pos, end);
    }
    if (!is_rule(rule) || !(memmem(header.data, header.len, "JobID", 5) ||
                            memmem(header.data, header.len, "TRES", 4)))
        return false;
    for (pos = text.data; pos < end;)
        if (!delimit_line(text_next_line(&pos, end), rule, out))
            return false;
    return true;
}

/* ---- Header ---- */

int sacct_reject_json(const char *name, struct slice text, struct err *e)
{
    if (!text.len || *(const char *)text.data != '{' || !memmem(text.data, text.len, "\"jobs\"", 6))
        return 0;
    return err_set(e, ERR_PARSE, "%s: the JSON output of sacct is not supported; " RECIPE, name);
}

static int find_field(const struct table *t, enum field field)
{
    int column = -1;
    for (size_t i = 0; i < COUNTOF(*field_names) && field_names[field][i] && column < 0; i++)
        column = table_find_column(t, field_names[field][i], 0);
    return column;
}

/* Whether the supposed header is a job, as with sacct -n. */
static bool lacks_header(const struct table *t)
{
    for (int i = 0; i < table_column_count(t); i++)
        if (strstr(table_column_name(t, i), "cpu=") && strstr(table_column_name(t, i), "node="))
            return true;
    return false;
}

int sacct_score_header(const struct table *t)
{
    bool has_job = find_field(t, JOB) >= 0;
    if (find_field(t, TRES) >= 0)
        return TRACE_SCORE_FOREIGN + 1 + has_job;
    if (has_job && table_find_column(t, "Elapsed|ElapsedRaw|Submit|AllocCPUS|ExitCode", 0) >= 0)
        return TRACE_SCORE_FOREIGN;
    return lacks_header(t);
}

static int bind_columns(struct reader *r, struct err *e)
{
    struct table *t = r->table;
    const int *c = r->columns;
    for (int i = 0; i < FIELDS; i++)
        r->columns[i] = find_field(t, i);
    const char *missing = NULL;
    if (lacks_header(t))
        missing = "its header (omit -n)";
    else if (c[TRES] < 0)
        missing = "AllocTRES";
    else if (c[JOB] < 0) /* steps could not be told from jobs */
        missing = "JobID";
    else if (c[SUBMIT] < 0 && c[START] < 0 && c[ELIGIBLE] < 0)
        missing = "Submit";
    else if (c[ELAPSED] < 0 && (c[START] < 0 || c[END] < 0))
        missing = "Elapsed";
    if (missing)
        return table_error(t, e, "this output of sacct lacks %s; " RECIPE, missing);
    r->gres_per_node = table_find_column(t, "AllocGRES|ReqGRES", c[TRES]) == c[TRES];
    table_declare_unquoted(t, '|');
    if (c[ELAPSED] >= 0)
        table_declare_numeric(t, c[ELAPSED], "s|sec|seconds");
    return 0;
}

/* ---- Jobs ---- */

static const char *text_of(const struct reader *r, enum field field)
{
    return table_text(r->table, r->columns[field]);
}

static bool has_value(const struct reader *r, enum field field)
{
    return !table_is_missing(r->table, r->columns[field]) &&
           strcasecmp(text_of(r, field), "Unknown") != 0;
}

static bool is_truncated(const char *text)
{
    return *text && text[strlen(text) - 1] == '+';
}

/* Adds one item such as "cpu=8", "gres/gpu:a100=2" or "gpu:2". */
static bool add_resource(char *item, struct resources *sum)
{
    char *value = strchr(item, '=') ? strchr(item, '=') : strrchr(item, ':');
    if (!value)
        return false;
    *value++ = 0;
    const char *name = item + strspn(item, " ");
    name += text_starts_with(name, "gres/") ? 5 : 0;
    if (!strcmp(name, "mem"))
        return number_bytes(value, &sum->bytes) == 0;
    int64_t count, *total = NULL;
    if (!strcmp(name, "gpu"))
        total = &sum->gpus;
    else if (text_starts_with(name, "gpu:"))
        total = &sum->typed_gpus;
    else if (!strcmp(name, "cpu"))
        total = &sum->cores;
    else if (!strcmp(name, "node"))
        total = &sum->nodes;
    if (!total)
        return true;
    if (number_decimal(value, strlen(value), 1, COUNT_MAX - *total, &count) < 0)
        return false;
    *total += count;
    return true;
}

static int read_resources(const struct reader *r, struct resources *ret, struct err *e)
{
    autofree char *list = xstrdup(has_value(r, TRES) ? text_of(r, TRES) : "");
    const char *nodes = text_of(r, NODES);
    if (is_truncated(list))
        return table_field_error(r->table, r->columns[TRES], "is truncated; " RECIPE, e);
    char *rest = list;
    for (char *item; (item = strsep(&rest, ","));)
        if (*item && !add_resource(item, ret))
            return table_field_error(r->table, r->columns[TRES],
                                     "is not a list such as cpu=8,gres/gpu=2,mem=32G", e);
    if (!ret->nodes && has_value(r, NODES) &&
        number_decimal(nodes, strlen(nodes), 1, COUNT_MAX, &ret->nodes) < 0)
        return table_field_error(r->table, r->columns[NODES], "is not a whole number", e);
    if (ret->nodes > NODES_MAX)
        return table_error(r->table, e, "the job has more than %d nodes", NODES_MAX);
    ret->nodes += !ret->nodes;
    ret->gpus = ret->gpus ? ret->gpus : ret->typed_gpus; /* sacct may list a GPU in both ways */
    ret->gpus *= r->gres_per_node ? ret->nodes : 1;
    return 0;
}

static int read_length(const struct reader *r, int64_t *ret, struct err *e)
{
    struct table *t = r->table;
    int column = r->columns[ELAPSED];
    int64_t start, end;
    long double seconds;
    *ret = timestamp_parse_duration(text_of(r, ELAPSED));
    bool is_raw = column >= 0 && table_find_column(t, "ElapsedRaw", column) == column;
    if (is_raw && table_number(t, column, &seconds, NULL) == 0 && seconds >= 0 && seconds < 1e9)
        *ret = (int64_t)(seconds * SCHED_SECOND);
    if (*ret >= 0)
        return 0;
    if (!has_value(r, START) || !has_value(r, END))
        return table_field_error(t, column, "is not a duration such as 1-02:03:04", e);
    int rc = table_time(t, r->columns[START], &start, e);
    if (rc < 0 || (rc = table_time(t, r->columns[END], &end, e)) < 0)
        return rc;
    *ret = end - start;
    return end < start ? table_error(t, e, "End is earlier than Start") : 0;
}

/* A job that depends on another is not waiting for resources until it is eligible. */
static int read_submission(const struct reader *r, int64_t *ret, struct err *e)
{
    for (enum field field = ELIGIBLE; field <= START; field++)
        if (has_value(r, field))
            return table_time(r->table, r->columns[field], ret, e);
    return table_error(r->table, e, "the job has neither a Submit nor a Start time");
}

/* A cell runs on one host, so a job is divided evenly among its nodes. */
static int add_job(struct reader *r, struct trace_cell cell, const struct resources *all,
                   struct err *e)
{
    const char *job = text_of(r, JOB), *user = r->columns[USER] < 0 ? NULL : text_of(r, USER);
    assert(all->nodes > 0);
    int64_t nodes = all->nodes, mib = (all->bytes / nodes + MIB - 1) / MIB;
    if (mib > 1 << 30 || all->gpus > COUNT_MAX)
        return table_error(r->table, e, "the job's resources are out of range");
    r->split_cells += nodes - 1;
    if (r->split_cells > SPLIT_CELLS_MAX)
        return table_error(r->table, e, "the jobs have too many nodes; select a shorter period");
    int rc = 0;
    for (int64_t node = 0; node < nodes && rc == 0; node++) {
        uint32_t gpus = (uint32_t)(all->gpus / nodes + (node < all->gpus % nodes));
        autofree char *id =
            nodes > 1 ? xasprintf("%s/%lld", job, (long long)node + 1) : xstrdup(job);
        cell.need = (struct sched_need){.devices = gpus,
                                        .share = gpus ? SCHED_WHOLE : 0,
                                        .cores = (uint32_t)((all->cores + nodes - 1) / nodes),
                                        .memory = (uint32_t)mib};
        rc = trace_builder_add(r->builder, cell, (struct trace_names){id, false, user}, e);
    }
    r->has_gpus |= all->gpus > 0;
    return rc;
}

/* Reports for consecutive periods both list the jobs that span their boundary, and the earlier one
 * has only the run time so far. */
static int add_or_extend_job(struct reader *r, struct trace_cell cell, const struct resources *all,
                             struct err *e)
{
    struct trace *trace = &r->builder->trace;
    autofree char *key =
        xasprintf("%s|%s|%s", text_of(r, JOB), text_of(r, SUBMIT), text_of(r, START));
    const json_t *cells = json_object_get(r->seen, key);
    if (cell.length > LENGTH_MAX)
        return table_error(r->table, e, "the job's run time is out of range");
    if (!cells) {
        json_int_t first = trace->n;
        int rc = add_job(r, cell, all, e);
        json_object_set_new_nocheck(r->seen, key, json_pack("[II]", first, (json_int_t)trace->n));
        return rc;
    }
    json_int_t end = json_integer_value(json_array_get(cells, 1));
    for (json_int_t i = json_integer_value(json_array_get(cells, 0));
         i < end && trace->cells[i].length < cell.length; i++)
        trace->cells[i].length = cell.length;
    return 0;
}

/* Without Start, a job that is pending or was cancelled in the queue has no time or allocation. */
static bool has_run(const struct reader *r, int64_t length)
{
    int column = r->columns[TRES];
    if (r->columns[START] >= 0 && !has_value(r, START))
        return false;
    return length > 0 ||
           (has_value(r, TRES) && table_find_column(r->table, "ReqTRES|ReqGRES", column) != column);
}

static int read_job(struct reader *r, struct err *e)
{
    struct trace_cell cell = {0};
    struct resources all = {0};
    if (r->columns[TRES] >= table_field_count(r->table) && !r->gres_per_node && has_value(r, START))
        return table_error(r->table, e, "%d columns instead of %d", table_field_count(r->table),
                           table_column_count(r->table));
    if (!isdigit((unsigned char)*text_of(r, JOB)))
        return table_field_error(r->table, r->columns[JOB], "is not a job ID", e);
    if (strchr(text_of(r, JOB), '.')) /* a step uses the resources of its job */
        return 0;
    bool started = r->columns[START] < 0 || has_value(r, START);
    bool measurable = r->columns[ELAPSED] >= 0 || has_value(r, END);
    int rc = started && measurable ? read_length(r, &cell.length, e) : 0;
    if (rc < 0)
        return rc;
    if (started && !measurable) {
        r->unfinished++;
        return 0;
    }
    if (!has_run(r, cell.length)) {
        r->builder->trace.left_out++;
        return 0;
    }
    if (is_truncated(text_of(r, JOB))) /* it may be a step, or one of many tasks of an array */
        return table_field_error(r->table, r->columns[JOB], "is truncated; " RECIPE, e);
    if ((rc = read_submission(r, &cell.start, e)) < 0 || (rc = read_resources(r, &all, e)) < 0)
        return rc;
    return add_or_extend_job(r, cell, &all, e);
}

/* sacct cannot quote values, so the table reader's advice is of no use to its users. */
static int next_row(struct table *t, struct err *e)
{
    int rc = table_next(t, e);
    if (rc >= 0)
        return rc;
    return table_error(t, e,
                       "the row does not match the header, as when a job name or another value "
                       "contains the separator or a quote; " RECIPE);
}

int sacct_read(struct table *t, struct trace_builder *b, struct err *e)
{
    autojson json_t *seen = json_object();
    struct reader r = {.table = t, .builder = b, .seen = seen};
    int rc = bind_columns(&r, e);
    while (rc == 0 && (rc = next_row(t, e)) > 0)
        rc = read_job(&r, e);
    if (!r.has_gpus)
        trace_builder_note(
            b,
            "no job has a GPU; Slurm records GPUs only if AccountingStorageTRES includes gres/gpu");
    if (r.unfinished) {
        autofree char *note = xasprintf(
            "skipped jobs that are still running: %zu; add Elapsed to count them", r.unfinished);
        trace_builder_note(b, note);
    }
    if (r.split_cells)
        trace_builder_note(b,
                           "jobs on several nodes were split into one independent cell per node");
    return rc;
}
