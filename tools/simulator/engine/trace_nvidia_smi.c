#include "simulator/engine/trace_nvidia_smi.h"

#include <assert.h>
#include <ctype.h>
#include <string.h>

#include "base/alloc.h"
#include "base/formats/number.h"
#include "base/formats/text.h"
#include "simulator/engine/trace_format.h"

#define RECIPE \
    "run nvidia-smi --query-gpu=timestamp,index,utilization.gpu,memory.used --format=csv -l 10"
#define UTILIZATION "utilization.gpu|utilization.gpu pct|utilization.gpu percent"
#define MIB (1 << 20)
#define BUSY_PERCENT 5           /* a display alone causes a few percent */
#define HELD_BYTES (256LL * MIB) /* less than a CUDA context takes */
#define GAP_INTERVALS 3          /* a longer gap means that the log was interrupted */
#define INTERVAL_MIN_US 50000    /* rows that are closer belong to one poll */
#define INTERVAL_MAX_US (86400 * SCHED_SECOND)
#define SLOW_GAPS 3 /* equal gaps that show another interval */
#define SLOW_INTERVAL_MAX_US (3600 * SCHED_SECOND)
#define POLL_MAX_US (2 * SCHED_SECOND) /* between the rows of one slow poll */
#define POLL_ROWS_MAX 20
#define NAME_GPUS "add index to nvidia-smi's --query-gpu, or uuid if the log covers several hosts"

struct sample {
    int64_t time, bytes;
    int64_t interval; /* of the log at this time */
    uint32_t gpu, row;
    bool busy;
};

struct reader {
    struct table *table;
    int time, host, gpu, utilization, memory; /* columns, or -1 */
    json_t *gpus;                             /* {name: number} */
    struct buf samples;
    size_t unreported; /* rows without a utilization */
    bool has_fraction, has_percentage;
};

/* ---- Samples ---- */

/* Whether the supposed header is the output of another mode: noheader, or the default table. */
static bool is_other_output(const struct table *t)
{
    for (int i = 0; i < table_column_count(t); i++) {
        const char *text = table_column_name(t, i);
        bool is_timestamp = strlen(text) == 23 && text[4] == '/' && text[19] == '.';
        if (is_timestamp || text_starts_with(text, "NVIDIA-SMI"))
            return true;
    }
    return false;
}

int nvidia_smi_reject_monitor(const char *name, struct slice text, struct err *e)
{
    const char *pos = text.data;
    if (!text.len || *pos != '#')
        return 0;
    struct slice header = text_next_line(&pos, pos + text.len);
    if (!memmem(header.data, header.len, " gpu ", 5) || !memmem(header.data, header.len, " sm ", 4))
        return 0;
    return err_set(e, ERR_PARSE, "%s: nvidia-smi dmon and pmon are not supported; " RECIPE, name);
}

int nvidia_smi_score_header(const struct table *t)
{
    if (table_find_column(t, UTILIZATION "|memory.used MiB|power.draw W|used_gpu_memory MiB", 0) >=
        0)
        return TRACE_SCORE_FOREIGN + (table_find_column(t, "timestamp", 0) >= 0);
    return is_other_output(t);
}

/* The best name comes first. Only data center GPUs report a serial number. */
static int find_gpu_column(const struct table *t)
{
    static const char *const names[] = {"uuid|gpu_uuid", "index|pci.bus_id|gpu_bus_id",
                                        "serial|gpu_serial"};
    int column = -1;
    for (size_t i = 0; i < COUNTOF(names) && column < 0; i++)
        column = table_find_column(t, names[i], 0);
    return column;
}

static int bind_columns(struct reader *r, struct err *e)
{
    struct table *t = r->table;
    r->time = table_find_column(t, "timestamp|time", 0);
    r->host = table_find_column(t, "host|hostname|node", 0);
    r->gpu = find_gpu_column(t);
    r->utilization = table_find_column(t, UTILIZATION, 0);
    r->memory = table_find_column(t, "memory.used MiB|memory.used", 0);
    if (is_other_output(t))
        return table_error(t, e, "this output of nvidia-smi has no CSV header; " RECIPE);
    if (r->time < 0 || r->utilization < 0)
        return table_error(t, e, "this log of nvidia-smi lacks %s; " RECIPE,
                           r->time < 0 ? "timestamp" : "utilization.gpu");
    table_declare_numeric(t, r->utilization, "%|percent");
    if (r->memory >= 0)
        table_declare_numeric(t, r->memory, "MiB");
    return 0;
}

/* nvidia-smi writes "[N/A]", "[Not Supported]" or "[Unknown Error]". */
static bool is_reported(const struct table *t, int column)
{
    return !table_is_missing(t, column) && *table_text(t, column) != '[';
}

static int read_amount(struct table *t, int column, long double max, long double *ret,
                       struct err *e)
{
    int rc = table_number(t, column, ret, e);
    if (rc == 0 && (*ret < 0 || *ret > max))
        return table_field_error(t, column, "is out of range", e);
    return rc;
}

static uint32_t number_gpu(struct reader *r)
{
    const char *host = table_text(r->table, r->host);
    autofree char *name = xasprintf("%s%s%s", host, *host ? "/" : "",
                                    r->gpu < 0 ? "0" : table_text(r->table, r->gpu));
    if (!json_object_get(r->gpus, name))
        json_object_set_new_nocheck(r->gpus, name,
                                    json_integer((json_int_t)json_object_size(r->gpus)));
    return (uint32_t)json_integer_value(json_object_get(r->gpus, name));
}

static int read_sample(struct reader *r, struct err *e)
{
    struct table *t = r->table;
    struct sample sample = {.row = (uint32_t)(r->samples.len / sizeof sample)};
    long double percent, mib = 0;
    if (r->utilization >= table_field_count(t) || r->time >= table_field_count(t))
        return table_error(t, e, "%d columns instead of %d", table_field_count(t),
                           table_column_count(t));
    if (!is_reported(t, r->utilization)) {
        r->unreported++;
        return 0;
    }
    if (r->gpu >= 0 && *table_text(t, r->gpu) == '[')
        return table_field_error(t, r->gpu, "does not identify a GPU; " NAME_GPUS, e);
    int rc = table_time(t, r->time, &sample.time, e);
    if (rc < 0 || (rc = read_amount(t, r->utilization, 100, &percent, e)) < 0)
        return rc;
    if (is_reported(t, r->memory) && (rc = read_amount(t, r->memory, 1 << 30, &mib, e)) < 0)
        return rc;
    r->has_fraction |= percent > 0 && percent < 1;
    r->has_percentage |= percent > 1 || strchr(table_text(t, r->utilization), '%');
    sample.busy = percent >= BUSY_PERCENT;
    sample.bytes = (int64_t)(mib * MIB);
    sample.gpu = number_gpu(r);
    return buf_append(&r->samples, &sample, sizeof sample) < 0 ? table_error(t, e, "too many rows")
                                                               : 0;
}

/* When a poll fails, the log gets a sentence such as "Failed to initialize NVML: Unknown Error". */
static bool is_message(const struct table *t)
{
    const char *text = table_text(t, 0);
    return table_field_count(t) == 1 && isalpha((unsigned char)*text) && strchr(text, ' ');
}

static int read_samples(struct reader *r, struct trace_builder *b, struct err *e)
{
    int rc = 0;
    size_t messages = 0;
    while (rc == 0 && (rc = table_next(r->table, e)) > 0) {
        bool skip = is_message(r->table);
        messages += skip;
        rc = skip ? 0 : read_sample(r, e);
    }
    if (messages) {
        autofree char *note = xasprintf("skipped lines with an error message: %zu", messages);
        trace_builder_note(b, note);
    }
    if (r->unreported) {
        autofree char *note = xasprintf(
            "skipped rows without a utilization, as of a GPU in MIG mode: %zu", r->unreported);
        trace_builder_note(b, note);
    }
    /* nvidia-smi buffers its output, so a log that is still being written ends within a row. */
    if (rc < 0 && r->samples.len && table_ends_unterminated(r->table)) {
        trace_builder_note(b, "skipped the incomplete last row");
        return 0;
    }
    if (rc == 0 && !r->samples.len)
        return table_error(
            r->table, e,
            "no row reports utilization.gpu; nvidia-smi does not measure it in MIG mode");
    return rc;
}

/* ---- Cells ---- */

static int compare_samples(const void *left, const void *right)
{
    const struct sample *a = left, *b = right;
    if (a->gpu != b->gpu)
        return COMPARE(a->gpu, b->gpu);
    return COMPARE(a->time, b->time);
}

static int compare_rows(const void *left, const void *right)
{
    const struct sample *a = left, *b = right;
    if (a->gpu != b->gpu)
        return COMPARE(a->gpu, b->gpu);
    return COMPARE(a->row, b->row);
}

/* Sorts the samples of each GPU, and counts the neighbours whose rows and times differ in order. */
static size_t sort_samples(struct sample *samples, size_t count,
                           int (*compare)(const void *, const void *))
{
    size_t inversions = 0;
    qsort(samples, count, sizeof *samples, compare);
    for (const struct sample *s = samples; s + 1 < samples + count; s++)
        inversions += s[1].gpu == s->gpu && (s[1].row < s->row || s[1].time < s->time);
    return inversions;
}

static int compare_times(const void *a, const void *b)
{
    return (*(const int64_t *)a > *(const int64_t *)b) -
           (*(const int64_t *)a < *(const int64_t *)b);
}

/* The lower median of the times between samples of one GPU, or -1 if there are none. */
static int64_t find_interval(const struct sample *samples, size_t count)
{
    autofree int64_t *gaps = xcalloc(count, sizeof *gaps);
    size_t n = 0;
    for (size_t i = 1; i < count; i++)
        if (samples[i].gpu == samples[i - 1].gpu)
            gaps[n++] = samples[i].time - samples[i - 1].time;
    qsort(gaps, n, sizeof *gaps, compare_times);
    return n ? gaps[(n - 1) / 2] : -1;
}

/* Returns the time to the same GPU's next sample, or -1. */
static int64_t find_gap(const struct sample *s, const struct sample *end)
{
    return s + 1 < end && s[1].gpu == s->gpu ? s[1].time - s->time : -1;
}

static bool is_continued(const struct sample *s, const struct sample *end)
{
    int64_t gap = find_gap(s, end);
    return gap >= 0 && gap <= GAP_INTERVALS * s->interval;
}

/* Whether the next gaps are about equal, and show a longer interval than `usual`. */
static bool is_slower_log(const struct sample *s, const struct sample *end, int64_t usual)
{
    int64_t gap = find_gap(s, end);
    if (gap <= GAP_INTERVALS * usual || gap > SLOW_INTERVAL_MAX_US)
        return false;
    for (int i = 1; i < SLOW_GAPS; i++)
        if (llabs(find_gap(s + i, end) - gap) > gap / 10)
            return false;
    return true;
}

/* A log may have been restarted with a longer interval. Returns the number of interruptions. */
static size_t assign_intervals(struct sample *samples, size_t count, int64_t usual)
{
    const struct sample *end = samples + count;
    size_t interruptions = 0;
    for (size_t i = 0; i < count; i++)
        samples[i].interval = usual;
    for (struct sample *s = samples; s < end; s++) {
        if (is_slower_log(s, end, usual))
            for (int i = 0; i <= SLOW_GAPS; i++)
                s[i].interval = find_gap(s, end);
        interruptions += find_gap(s, end) >= 0 && !is_continued(s, end);
    }
    return interruptions;
}

struct session { /* consecutive samples of one GPU */
    const struct sample *first, *last;
    int64_t end;
    char *id;
};

static int add_cell(struct trace_builder *b, const struct session *s, int64_t from, int64_t to,
                    int64_t bytes, struct err *e)
{
    struct trace_cell cell = {.start = from,
                              .length = to - from,
                              .need = {.devices = 1, .share = SCHED_WHOLE},
                              .gpu_memory = bytes};
    return trace_builder_add(b, cell, (struct trace_names){s->id, true, NULL}, e);
}

/* Empty cells at its ends make a session last as long as the memory was held. */
static int add_session(struct trace_builder *b, const struct session *s, struct err *e)
{
    int rc =
        s->first->busy ? 0 : add_cell(b, s, s->first->time, s->first->time, s->first->bytes, e);
    for (const struct sample *at = s->first; at <= s->last && rc == 0; at++) {
        int64_t from = at->time, bytes = 0;
        if (!at->busy)
            continue;
        for (; at <= s->last && at->busy; at++)
            bytes = at->bytes > bytes ? at->bytes : bytes;
        rc = add_cell(b, s, from, at <= s->last ? at->time : s->end, bytes, e);
        at--;
    }
    return rc < 0 || s->last->busy ? rc : add_cell(b, s, s->end, s->end, s->last->bytes, e);
}

static bool is_in_use(const struct sample *s)
{
    return s->busy || s->bytes >= HELD_BYTES;
}

/* A sample stands for the time until the next one, or for one interval if none follows. */
static int add_sessions(const struct reader *r, struct trace_builder *b, struct err *e)
{
    const struct sample *at = (const void *)r->samples.data;
    const struct sample *end = at + r->samples.len / sizeof *at;
    void *gpu = json_object_iter(r->gpus); /* in the order of their numbers */
    int rc = 0;
    for (uint32_t sessions = 0; at < end && rc == 0; at++) {
        for (; json_integer_value(json_object_iter_value(gpu)) < at->gpu; sessions = 0)
            gpu = json_object_iter_next(r->gpus, gpu);
        if (!is_in_use(at))
            continue;
        struct session s = {.first = at};
        while (is_continued(at, end) && is_in_use(at + 1))
            at++;
        s.last = at;
        s.end = is_continued(at, end) ? at[1].time : at->time + at->interval;
        s.id = xasprintf("gpu %s session %u", json_object_iter_key(gpu), ++sessions);
        rc = add_session(b, &s, e);
        free(s.id);
    }
    return rc;
}

/* The logs of several hosts have the same indexes. Each is in order, so time goes back only a few
 * times in the file, but their samples alternate once they are sorted. */
static int sort_and_check_overlap(const struct reader *r, struct sample *samples, size_t count,
                                  struct trace_builder *b, struct err *e)
{
    size_t restarts = sort_samples(samples, count, compare_rows);
    size_t alternations = sort_samples(samples, count, compare_samples);
    if (alternations <= 2 * restarts)
        return 0;
    if (alternations > count / 10)
        return table_error(r->table, e, "several logs cover the same time and GPU; " NAME_GPUS);
    trace_builder_note(b, "some rows cover the same time and GPU, as when clocks go back, and "
                          "count once; if the log covers several hosts, query uuid");
    return 0;
}

static int convert_samples(struct reader *r, struct trace_builder *b, struct err *e)
{
    struct sample *samples = (void *)r->samples.data;
    size_t count = r->samples.len / sizeof *samples;
    assert(samples); /* read_samples() fails without one */
    if (r->has_fraction && !r->has_percentage)
        return table_error(r->table, e,
                           "utilization.gpu has fractions of 1; format the column as percentages");
    int rc = sort_and_check_overlap(r, samples, count, b, e);
    if (rc < 0)
        return rc;
    int64_t interval = find_interval(samples, count);
    if (interval < 0 || interval > INTERVAL_MAX_US)
        return table_error(r->table, e,
                           "the log needs at least two samples of a GPU within a day; " RECIPE);
    /* Without an index, the rows of one poll look like a fast log that is often interrupted. */
    size_t interruptions = assign_intervals(samples, count, interval);
    bool has_polls = interval < INTERVAL_MIN_US ||
                     (interval < POLL_MAX_US && interruptions > count / POLL_ROWS_MAX);
    if (interval == 0 || (r->gpu < 0 && has_polls))
        return table_error(r->table, e, "several rows have the same time and GPU; " NAME_GPUS);
    rc = add_sessions(r, b, e);
    if (rc == 0 && !b->trace.n)
        return table_error(r->table, e, "no GPU is in use in this log of nvidia-smi");
    autofree char *note =
        xasprintf("read an nvidia-smi log (GPUs: %zu, interval: %g s); each period with a "
                  "utilization of at least %d %% is a cell",
                  json_object_size(r->gpus), (double)interval / SCHED_SECOND, BUSY_PERCENT);
    trace_builder_note(b, note);
    return rc;
}

int nvidia_smi_read(struct table *t, struct trace_builder *b, struct err *e)
{
    struct reader r = {.table = t, .gpus = json_object(), .samples = BUF_INIT(BUF_DEFAULT_MAX)};
    int rc = bind_columns(&r, e);
    if (rc == 0)
        rc = read_samples(&r, b, e);
    if (rc == 0)
        rc = convert_samples(&r, b, e);
    json_decref(r.gpus);
    buf_free(&r.samples);
    return rc;
}
