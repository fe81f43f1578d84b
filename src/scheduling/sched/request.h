/* Finds the resource request in the source of a cell. Pure functions; any thread.
 *
 * A request is a `%%reitos`, `%reitos need` or `%reitos hold` line that precedes all code. Blank
 * lines, comments and cell magics that execute their body (%%time, %%bash) may come before it.
 * Later lines are not searched, because they may be inside a string; the kernel raises an error
 * if it executes one (python/reitos/resources/resource_requests.py).
 */
#ifndef REITOS_SCHED_REQUEST_H
#define REITOS_SCHED_REQUEST_H

#include <stdbool.h>

#include "base/buf.h"

#define REQUEST_MAX 1024 /* bytes of a request, without its comment */

enum request_kind { REQUEST_NONE, REQUEST_CELL, REQUEST_NEED, REQUEST_HOLD };

struct request_line {
    enum request_kind kind;
    struct slice line;               /* borrowed from the source; excludes the line end */
    char arguments[REQUEST_MAX + 1]; /* spaces normalized, comment removed */
};

/* Sets ret->kind to REQUEST_NONE if the cell has no request.
 * ERR_INVALID: it has several, or one that is too long. */
int request_find(const char *code, struct request_line *ret, struct err *e) WARN_UNUSED;

#endif
