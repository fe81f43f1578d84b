#include "simulator/engine/trace_format.h"

#include <string.h>

#include "base/alloc.h"
#include "base/formats/number.h"
#include "base/formats/timestamp.h"
#include "sched/sched.h"

#define MINUTE (60 * SCHED_SECOND)
#define YEAR (365LL * 1440 * MINUTE)
#define MIB (1 << 20)
#define MILLION 1000000

struct trace_format {
    int64_t time_unit_us;
    struct {
        const char *name;
        bool required;
    } fields[TRACE_FIELDS];
    const char *unused; /* "a|b": columns of the published file that are not needed */
};

static const struct trace_format trace_formats[] = {
    {SCHED_SECOND,
     {[TRACE_SESSION] = {"session", true},
      [TRACE_SUBMITTED] = {"start_s", true},
      [TRACE_LENGTH] = {"duration_s", true},
      [TRACE_DEVICES] = {"gpus", true},
      [TRACE_SHARE] = {"gpu_milli", false},
      [TRACE_CORES] = {"cpu_milli", false},
      [TRACE_MEMORY] = {"memory_mib", false},
      [TRACE_GPU_MEMORY] = {"gpu_memory_mib", false},
      [TRACE_STATE] = {"state_mib", false},
      [TRACE_PREEMPTION] = {"preemption", false},
      [TRACE_USER] = {"user", false},
      [TRACE_DEFERRABLE] = {"deferrable_s", false}},
     ""},
    {MINUTE, /* Adobe */
     {[TRACE_SESSION] = {"session", true},
      [TRACE_SUBMITTED] = {"start_min", true},
      [TRACE_LENGTH] = {"duration_min", true},
      [TRACE_DEVICES] = {"gpus", true}},
     "seq"},
    {SCHED_SECOND, /* Philly */
     {[TRACE_SUBMITTED] = {"submit_s", true},
      [TRACE_LENGTH] = {"duration_s", true},
      [TRACE_DEVICES] = {"gpus", true},
      [TRACE_USER] = {"vc", false}},
     ""},
    {SCHED_SECOND, /* Alibaba */
     {[TRACE_NAME] = {"name", false},
      [TRACE_CORES] = {"cpu_milli", true},
      [TRACE_MEMORY] = {"memory_mib", true},
      [TRACE_DEVICES] = {"num_gpu", true},
      [TRACE_SHARE] = {"gpu_milli", true},
      [TRACE_SUBMITTED] = {"creation_time", true},
      [TRACE_ENDED] = {"deletion_time", true},
      [TRACE_BEGAN] = {"scheduled_time", true}},
     "gpu_spec|qos|pod_phase"},
};

static const struct trace_format node_format = {SCHED_SECOND,
                                                {[TRACE_CORES] = {"cpu_milli", true},
                                                 [TRACE_MEMORY] = {"memory_mib", true},
                                                 [TRACE_DEVICES] = {"gpu", true}},
                                                "sn|model"};

static const int64_t field_max[TRACE_NUMBERS] = {
    [TRACE_SUBMITTED] = 100 * YEAR, [TRACE_BEGAN] = 100 * YEAR, [TRACE_ENDED] = 100 * YEAR,
    [TRACE_LENGTH] = 10 * YEAR,     [TRACE_DEFERRABLE] = YEAR,  [TRACE_DEVICES] = 100000,
    [TRACE_SHARE] = SCHED_WHOLE,    [TRACE_CORES] = 1000000000, [TRACE_MEMORY] = 1 << 30,
    [TRACE_GPU_MEMORY] = 1 << 24,   [TRACE_STATE] = 1 << 24};

/* Counts the required columns that are present; a complete format beats all incomplete ones. */
static int score_format(const struct table *t, const struct trace_format *format)
{
    int found = 0, required = 0;
    for (int i = 0; i < TRACE_FIELDS; i++)
        if (format->fields[i].required) {
            required++;
            found += table_find_column(t, format->fields[i].name, 0) >= 0;
        }
    return found == required ? TRACE_FIELDS + found : found;
}

static const struct trace_format *closest_trace_format(const struct table *t)
{
    const struct trace_format *best = trace_formats;
    for (size_t i = 1; i < COUNTOF(trace_formats); i++)
        if (score_format(t, &trace_formats[i]) > score_format(t, best))
            best = &trace_formats[i];
    return best;
}

int trace_score_header(const struct table *t)
{
    return score_format(t, closest_trace_format(t));
}

int trace_score_node_header(const struct table *t)
{
    return score_format(t, &node_format);
}

static const char *field_units(const struct trace_reader *r, int field)
{
    if (field <= TRACE_DEFERRABLE)
        return r->time_unit_us == MINUTE ? "m|min|minutes" : "s|sec|seconds";
    if (field == TRACE_DEVICES)
        return "gpu|gpus|count";
    return field >= TRACE_MEMORY ? "M|MB|Mi|MiB" : "m|milli|millicores";
}

static int bind_columns(struct trace_reader *r, struct err *e)
{
    autobuf struct buf missing = BUF_INIT(ERR_MSG_MAX);
    for (int i = 0; i < TRACE_FIELDS; i++) {
        const char *name = r->format->fields[i].name;
        int column = r->columns[i] = name ? table_find_column(r->table, name, 0) : -1;
        if (column < 0 && r->format->fields[i].required)
            buf_add(&missing, "%s%s", missing.len ? ", " : "", name);
        if (column < 0)
            continue;
        if (table_find_column(r->table, name, column + 1) >= 0)
            return table_error(r->table, e, "column %s appears more than once", name);
        if (i < TRACE_NUMBERS)
            table_declare_numeric(r->table, column, field_units(r, i));
        if (i > TRACE_DEVICES && i < TRACE_NUMBERS)
            table_declare_whole(r->table, column);
        if (i == TRACE_USER)
            table_declare_text(r->table, column);
    }
    if (missing.len)
        return table_error(r->table, e, "the header lacks required columns: %s", buf_str(&missing));
    return 0;
}

int trace_reader_bind(struct table *t, bool nodes, struct trace_reader *ret, struct err *e)
{
    struct trace_reader r = {.table = t};
    r.format = nodes ? &node_format : closest_trace_format(t);
    r.time_unit_us = r.format->time_unit_us;
    int rc = bind_columns(&r, e);
    if (rc == 0)
        *ret = r;
    return rc;
}

/* Reads "20 min", "00:20:00" or "8Gi". Returns -1 for anything else. */
static int64_t read_with_unit(const char *text, int field)
{
    int64_t value;
    if (field <= TRACE_DEFERRABLE)
        return number_time(text, &value) == 0 ? value : timestamp_parse_duration(text);
    if (field >= TRACE_MEMORY && strpbrk(text, "KGTkgt") && number_bytes(text, &value) == 0)
        return (value + MIB - 1) / MIB;
    return -1;
}

/* Converts to `unit` with six decimals, like number_decimal(). Returns -1 if out of range. */
static int64_t scale_number(long double number, int64_t unit, int64_t max)
{
    if (number < 0 || number * unit > max)
        return -1;
    int64_t millionths = (int64_t)(number * MILLION + 1e-3L); /* 0.1 is inexact in binary */
    if (unit == 1)
        return millionths % MILLION ? -1 : millionths / MILLION;
    return millionths * (unit / MILLION);
}

static int read_field(struct trace_reader *r, int field, int64_t *ret, struct err *e)
{
    int column = r->columns[field];
    const char *text = table_text(r->table, column);
    int64_t unit = field <= TRACE_DEFERRABLE ? r->time_unit_us : 1, max = field_max[field];
    long double number;
    struct err why;
    int rc = table_number(r->table, column, &number, &why);
    int64_t value = rc == 0 ? scale_number(number, unit, max) : read_with_unit(text, field);
    r->start_has_unit |= field == TRACE_SUBMITTED && strpbrk(text, "smSM:");
    if (rc < 0 && value < 0) {
        if (field > TRACE_ENDED || !strpbrk(text, ":/-"))
            return err_set(e, rc, "%s", why.msg);
        rc = table_time(r->table, column, &value, e);
        if (rc < 0)
            return rc;
    }
    if (value < 0 || value > max) {
        autofree char *range = xasprintf("is not a %snumber from 0 to %lld",
                                         unit == 1 ? "whole " : "", (long long)(max / unit));
        return table_field_error(r->table, column, range, e);
    }
    *ret = value;
    return 0;
}

int trace_reader_next(struct trace_reader *r, int64_t values[TRACE_NUMBERS], struct err *e)
{
    int rc = table_next(r->table, e);
    if (rc <= 0)
        return rc;
    for (int i = 0; i < TRACE_FIELDS; i++) {
        if (r->columns[i] >= table_field_count(r->table))
            return table_error(r->table, e, "%d columns instead of %d", table_field_count(r->table),
                               table_column_count(r->table));
        bool optional = !r->format->fields[i].required || i == TRACE_BEGAN;
        if (i >= TRACE_NUMBERS || (optional && table_is_missing(r->table, r->columns[i])))
            continue;
        rc = read_field(r, i, &values[i], e);
        if (rc < 0)
            return rc;
    }
    return 1;
}

char *trace_reader_unknown_columns(const struct trace_reader *r)
{
    struct buf names = BUF_INIT(2 * TABLE_ROW_MAX);
    for (int column = 0; column < table_column_count(r->table); column++) {
        const char *name = table_column_name(r->table, column);
        bool known = !*name || table_find_column(r->table, r->format->unused, column) == column;
        for (int i = 0; i < TRACE_FIELDS; i++)
            known |= r->columns[i] == column;
        if (!known)
            buf_add(&names, "%s%s", names.len ? ", " : "", name);
    }
    return names.data;
}
