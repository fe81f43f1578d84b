/* Puts the gate back into the environment of a program that a gated process starts.
 *
 * The child gets the gate in LD_PRELOAD, beside the libraries that its parent has chosen. If its
 * environment was built from scratch, it also gets the parent's variables that name the queue.
 * Nothing changes if it has REITOS_GATE_INHERIT=off, or if neither environment names a queue.
 *
 * These functions run between vfork() and exec(), so they take no lock and do not use the heap.
 * Environments are as for execve(), and may be NULL. */
#ifndef REITOS_GATE_CHILD_ENVIRONMENT_H
#define REITOS_GATE_CHILD_ENVIRONMENT_H

#include <stddef.h>

#define PRELOAD_ENV "LD_PRELOAD"

struct child_environment {
    char *const *given;  /* what the parent passes */
    char *const *parent; /* its own */
    const char *gate;    /* the library's path */
};

/* Returns the bytes that child_environment_build() needs, or 0 if `given` needs no change. */
size_t child_environment_size(const struct child_environment *e);
/* Builds the environment in `space`, with LD_PRELOAD first. It borrows the other entries. */
void child_environment_build(const struct child_environment *e, char **space);

#endif
