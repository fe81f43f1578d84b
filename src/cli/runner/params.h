/* The parameters of `reitos run`. Warnings go to stderr; errors are ERR_INVALID. Main thread. */
#ifndef REITOS_CLI_PARAMS_H
#define REITOS_CLI_PARAMS_H

#include "cli/core/cli.h"

/* The caller creates and releases both objects, which have the same keys. */
struct params {
    json_t *values;   /* for the notebook's metadata and the output path */
    json_t *literals; /* Python source, for the injected cell */
};

/* Takes ownership of `value`. NULL is reported as invalid UTF-8. */
int params_set(struct params *p, const char *name, json_t *value, struct err *e) WARN_UNUSED;

/* Applies -b, -f, -y, -p and -r in this order, as papermill does; the last value wins. */
int params_collect(struct params *p, const struct cli *c, struct err *e) WARN_UNUSED;

/* Replaces each {NAME} in `pattern`; {{ and }} are literal braces. The caller frees *ret. */
int params_expand_path(const struct params *p, const char *pattern, char **ret,
                       struct err *e) WARN_UNUSED;

/* Injects the parameters, if any, and warns about those that the notebook does not declare. */
int params_apply(const struct params *p, json_t *notebook, struct err *e) WARN_UNUSED;

#endif
