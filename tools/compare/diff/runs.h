/* Compares two recorded runs. One thread; calls block on the disk. */
#ifndef REITOS_COMPARE_RUNS_H
#define REITOS_COMPARE_RUNS_H

#include "compare/diff/value_diff.h"

struct recorded_cell {
    const json_t *entry;  /* its element of the record's `cells` */
    char *id, *source;    /* heap */
    char *printed;        /* heap; its standard output and displayed text */
    const char *unusable; /* static; why its state cannot be compared, or NULL */
    struct chunk_id tree; /* none: no variables */
};

struct recorded_run {
    const char *path;     /* of the output notebook */
    const json_t *record; /* its metadata.reitos.record; not trusted */
    struct store *store;
    struct recorded_cell *cells;
    size_t ncells;
};

/* Sets *ret to a new report, as docs/internals/formats.md specifies it. ERR_TOO_LARGE. */
int runs_compare(const struct recorded_run runs[2], const struct value_diff_options *options,
                 json_t **ret, struct err *e) WARN_UNUSED;

#endif
