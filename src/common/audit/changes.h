/* Records the changes that a process makes to files, and first keeps what they would destroy.
 *
 * The variable REITOS_WRITES names a folder. The file `journal` there has a header, which says what
 * to keep, and then the records. python/reitos/autosave/files/journal.py creates and reads it. A
 * process without the variable or the file does nothing here.
 *
 * The normal path, just before a call: resolve the path, keep the file, append the record. A kill
 * between any two steps leaves the file in its place or kept. No step waits for the reader.
 *
 * A file that cannot be kept is recorded without a kept name. If a record cannot be written, the
 * journal gets an execute bit, which needs no disk space. Neither fails the program's call.
 *
 * These functions take no lock, use no heap and preserve errno, so they are safe in any thread, in
 * a signal handler, and between fork and exec. `dir` is as for openat(), and `caller` is the
 * address from which the hook was called.
 */
#ifndef REITOS_AUDIT_CHANGES_H
#define REITOS_AUDIT_CHANGES_H

#include <stdbool.h>

#include "audit/log.h"

#define AUDIT_ENV_WRITES "REITOS_WRITES"

/* Returns false if the call must fail, because its path is marked as refused or is a result that
 * cannot be kept (keeping.h). It ignores the kinds that change nothing. AUDIT_MKDIR stands for any
 * call that makes a new name. */
bool audit_allows_change(enum audit_kind kind, int dir, const char *path, const void *caller);
/* Likewise, for a rename. `flags` are those of renameat2(). */
bool audit_allows_rename(int from_dir, const char *from, int to_dir, const char *to, unsigned flags,
                         const void *caller);
/* Records that a program is about to start whose changes will not be recorded. */
void audit_note_unobserved(const char *program);

/* Leaves the calls of this process's interpreter to Python's audit events. `function` is any of the
 * interpreter's own. NULL ends that, and it does not apply in a fork. Call it through ctypes,
 * with the GIL. */
AUDIT_EXPORT void reitos_audit_exempt(const void *function);
/* Records that Python is about to create a file. Returns false, and records nothing, if the path
 * exists or no journal is named. For ctypes too. */
AUDIT_EXPORT int reitos_audit_if_new(const char *path);
/* Keeps and records a file that Python is about to change in place. For ctypes too. */
AUDIT_EXPORT void reitos_audit_before_update(const char *path);

#endif
