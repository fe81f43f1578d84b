/* Compares the states of two runs, one pair of cells after another.
 *
 * Variables with the same chunks in both states are not read, and a variable that neither run has
 * changed since the previous pair keeps its result. One thread; calls block on the disk.
 */
#ifndef REITOS_COMPARE_STATE_DIFF_H
#define REITOS_COMPARE_STATE_DIFF_H

#include "compare/diff/value_diff.h"

struct state_diff;
/* `options` is borrowed until state_diff_free(). */
struct state_diff *state_diff_new(const struct value_diff_options *options);
void state_diff_free(struct state_diff *d);

struct state_diff_side {
    struct store *store;
    const struct chunk_id *tree; /* NULL: no variables */
    size_t cell;                 /* from 1; IPython keeps the cell's result as _N */
    bool has_extra_cells;        /* they explain variables that the other run lacks */
};

/* Sets *ret to a new object with the fields `status`, `differing_variables`, `max_relative`,
 * `differences` and `unlisted` of a cell in docs/internals/formats.md. Errors are those of
 * graph_open(). */
int state_diff_next(struct state_diff *d, const struct state_diff_side sides[2], json_t **ret,
                    struct err *e) WARN_UNUSED;

/* {name: {variable, reason, unreadable}} of the variables that some pair left out. Borrowed. */
json_t *state_diff_skipped(const struct state_diff *d);
/* {path: difference} of the differences that do not count, as first found. Borrowed. */
json_t *state_diff_incidental(const struct state_diff *d);

#endif
