#include "cli/commands/admin/usage_trace.h"

#include <stdio.h>
#include <string.h>
#include <unistd.h>

#include "base/alloc.h"
#include "base/files/fs.h"
#include "base/formats/table.h"

#define NAME_LENGTH_MAX 256
#define ROW_MAX 4096

struct trace_output {
    struct buf csv;
    size_t rows;
    bool too_large;
};

static void add_row(void *arg, struct usage_entry *entry)
{
    struct trace_output *output = arg;
    output->too_large |= output->csv.len + ROW_MAX > output->csv.max;
    if (entry->run <= 0 || output->too_large) /* blocking others while idle is not demand */
        return;
    output->rows++;
    /* Periods of unleased use may overlap, so each is a session of its own. */
    autofree char *session = entry->unleased || !*entry->kernel
                                 ? xasprintf("unleased-%zu", output->rows)
                                 : xstrndup(entry->kernel, NAME_LENGTH_MAX);
    autofree char *user = xstrndup(*entry->user ? entry->user : "unknown", NAME_LENGTH_MAX);
    table_write_field(&output->csv, session);
    buf_add(&output->csv, ",%.6f,%.6f,%u,%u,%u,%u,",
            (double)entry->end_us / 1e6 - entry->held - entry->waited, entry->held, entry->devices,
            entry->share ? entry->share : 1000, entry->cores * 1000, entry->memory);
    table_write_field(&output->csv, user);
    buf_add(&output->csv, "\n");
}

int usage_trace_export(const struct conf *conf, const struct usage_query *q, const char *path,
                       struct err *e)
{
    struct trace_output output = {.csv = BUF_INIT(BUF_DEFAULT_MAX)};
    struct usage_query query = {
        .from_us = q->from_us, .to_us = q->to_us, .visit = add_row, .arg = &output};
    struct usage sum;
    buf_add(&output.csv, "session,start_s,duration_s,gpus,gpu_milli,cpu_milli,memory_mib,user\n");
    int rc = usage_report(conf, &query, &sum, e);
    if (rc >= 0 && sum.unreadable)
        fprintf(stderr, "reitos usage: skipped unreadable lines: %llu\n",
                (unsigned long long)sum.unreadable);
    if (rc >= 0 && output.too_large)
        rc = err_set(e, ERR_TOO_LARGE, "the trace exceeds 1 GiB; use --since or --before");
    if (rc >= 0 && !output.rows)
        rc = err_set(e, ERR_NOT_FOUND, "no usage is recorded in this period; no trace was written");
    if (rc >= 0)
        rc = strcmp(path, "-") != 0
                 ? fs_write_path(path, output.csv.data, output.csv.len, 0, e)
                 : fs_write_all(STDOUT_FILENO, output.csv.data, output.csv.len, e);
    usage_free(&sum);
    buf_free(&output.csv);
    return rc;
}
