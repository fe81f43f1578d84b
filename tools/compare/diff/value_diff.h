/* Compares one variable of two stored states by value.
 *
 * Memory layout, devices, object identity, the order of dicts and sets, and the bytecode of
 * functions do not count. Figures, widgets, progress bars and loggers are skipped: they hold times
 * and addresses. The graphs' thread only.
 */
#ifndef REITOS_COMPARE_VALUE_DIFF_H
#define REITOS_COMPARE_VALUE_DIFF_H

#include "base/formats/json.h"
#include "compare/diff/incidental.h"
#include "values/element.h"

#define VALUE_DIFF_LISTED_MAX 20 /* differences of one variable that are described */
#define VALUE_DIFF_DEPTH_MAX 400

struct value_diff_options {
    struct tolerance tolerance;
    const char *const *ignored; /* patterns for paths, in which * is any text; NULL-terminated */
    struct period periods[2];   /* when the runs took place */
    bool ignore_output;         /* for runs_compare() */
};

bool value_diff_is_ignored(const struct value_diff_options *options, const char *path);

/* Returns a new object:
 *   differences   as in docs/internals/formats.md, each with an `identity` that is the same in
 *                 all variables that share the object. Those beyond the tolerance are preferred.
 *   incidental    likewise, with a `reason`: some of those that do not count (incidental.h)
 *   count         of all differences, listed or not
 *   exceeds       whether any is beyond the tolerance
 *   max_relative  the largest relative difference between numbers
 *   error         present if part of the variable could not be read */
json_t *value_diff(struct graph graphs[2], const uint32_t roots[2], const char *name,
                   const struct value_diff_options *options);

#endif
