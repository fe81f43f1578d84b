/* The column layouts of trace and node files, and their numeric fields. Errors are those of
 * base/formats/table.h. */
#ifndef REITOS_SIM_TRACE_FORMAT_H
#define REITOS_SIM_TRACE_FORMAT_H

#include "base/formats/table.h"

enum trace_field {
    TRACE_SUBMITTED, /* microseconds, up to and including TRACE_DEFERRABLE */
    TRACE_BEGAN,
    TRACE_ENDED,
    TRACE_LENGTH,
    TRACE_DEFERRABLE,
    TRACE_DEVICES,
    TRACE_SHARE,      /* thousandths of a GPU */
    TRACE_CORES,      /* thousandths */
    TRACE_MEMORY,     /* MiB */
    TRACE_GPU_MEMORY, /* MiB */
    TRACE_STATE,      /* MiB */
    TRACE_NUMBERS,
    TRACE_SESSION = TRACE_NUMBERS, /* rows with equal values run one after another */
    TRACE_NAME,                    /* identifies a row that is a session of its own */
    TRACE_USER,
    TRACE_PREEMPTION,
    TRACE_FIELDS
};

struct trace_reader {
    struct table *table;
    const struct trace_format *format;
    int columns[TRACE_FIELDS]; /* -1: absent */
    int64_t time_unit_us;
    bool start_has_unit; /* in any row so far */
};

/* For table_open(). A header with all required columns scores at least TRACE_FIELDS. */
int trace_score_header(const struct table *t);
int trace_score_node_header(const struct table *t);
/* Between the scores of incomplete and complete headers: for the output of another program. */
#define TRACE_SCORE_FOREIGN 8

/* Finds the columns in a table that was just opened, which the reader borrows. */
int trace_reader_bind(struct table *t, bool nodes, struct trace_reader *ret,
                      struct err *e) WARN_UNUSED;
/* Reads the next row; absent and missing optional fields keep their value. Returns 1, or 0 at the
 * end. */
int trace_reader_next(struct trace_reader *r, int64_t values[TRACE_NUMBERS],
                      struct err *e) WARN_UNUSED;
/* Returns the names of the columns that the format does not define (heap), or NULL. */
char *trace_reader_unknown_columns(const struct trace_reader *r);

#endif
