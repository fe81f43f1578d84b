/* Puts a preloaded library into the environment of a program that is about to start.
 *
 * The child gets the library in LD_PRELOAD, beside those that its parent has chosen, and the
 * variables that the library needs. It keeps every variable that it is given.
 *
 * These functions run between vfork() and exec(), so they take no lock and do not use the heap.
 * Environments are as for execve(), and may be NULL. */
#ifndef REITOS_PRELOAD_CHILD_ENVIRONMENT_H
#define REITOS_PRELOAD_CHILD_ENVIRONMENT_H

#include <stdbool.h>
#include <stddef.h>

#define PRELOAD_ENV "LD_PRELOAD"

struct child_environment {
    char *const *given;                   /* what the parent passes */
    const char *library;                  /* its path */
    char *const *offered;                 /* entries to add, unless `given` has their names */
    bool (*is_needed)(const char *entry); /* selects among those; NULL for all */
};

/* Returns the bytes that child_environment_build() needs. */
size_t child_environment_size(const struct child_environment *e);
/* Builds the environment in `space`. It borrows all entries but LD_PRELOAD. Returns where the
 * added entries start; they are the last ones. */
char **child_environment_build(const struct child_environment *e, char **space);

/* Returns the entry of `env` that has `name`, or NULL. `name` may be followed by "=VALUE". Of
 * several entries the last one counts, as it does for the dynamic linker. */
char *child_environment_find(char *const *env, const char *name);
/* Returns the value of that entry, or "". */
char *child_environment_value(char *const *env, const char *name);

#endif
