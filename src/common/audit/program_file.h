/* Finds a program's file, and decides whether libreitos-audit.so can enter it. It uses direct
 * system calls and no heap, so it may run after vfork() or in a signal handler. It changes errno.
 */
#ifndef REITOS_AUDIT_PROGRAM_FILE_H
#define REITOS_AUDIT_PROGRAM_FILE_H

#include <limits.h>

#include "preload/children.h"

/* Writes the path of the executable file to `out`, or returns false. Calls `on_miss`, if that is
 * not NULL, with each path that it has tried in vain. */
bool program_file_find(struct child_program program, char out[PATH_MAX],
                       void (*on_miss)(const char *path));

/* Whether the program at `path` would load `library` silently, and make its calls through it. */
bool program_file_can_load(const char *path, const char *library);

#endif
