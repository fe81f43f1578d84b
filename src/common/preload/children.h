/* What a preloaded library defines for children.c, which replaces the C library's functions that
 * start programs. */
#ifndef REITOS_PRELOAD_CHILDREN_H
#define REITOS_PRELOAD_CHILDREN_H

#include "preload/child_environment.h"

struct child_program {
    const char *path;
    bool is_searched; /* a path without a slash is looked up in PATH */
};

/* Returns whether the program is to get the library, and may set `offered` and `is_needed`. The
 * other fields are set. It may run after vfork() or in a signal handler. */
bool children_want_library(struct child_program program, struct child_environment *e);

#endif
