/* Collects the uses of files that the recorder's audit hook cannot see: those of native code
 * (open_hooks.h) and those of workers. reitos.autosave.files.inputs.unaudited reads them.
 *
 * The process that records is the *owner*. Its native code writes to a private log, and asks the
 * main thread to read that log before its next bytecode. Workers write both their native and their
 * Python calls to a shared log, which leaves out repetitions. That log is a System V segment, so it
 * needs no file or descriptor, and disappears with its last process. A worker marks its entries
 * with its *origin*, a number for the place that has started it.
 *
 * A report never fails the program's call. If a log is full or stays locked, its reader gets a LOST
 * entry for that origin. Without System V segments, spawned workers report nothing.
 *
 *   watch_uses(callback, packages)  Makes this process the owner, and empties the logs. callback()
 *                                   is to call take_uses(False); None pauses the private log.
 *                                   Workers leave out what the frozenset `packages` reads.
 *   take_uses(of_workers)           Empties a log. Returns [(origin, pid, use, path, size, mtime)].
 *   expect_worker(origin)           Sets the origin of the next workers. Returns the segment's ID.
 *   mute_workers(origin)            Stops their reports of reads, until the next watch_uses().
 *   join_owner(segment, origin, packages)  Makes this spawned process a worker.
 *   hooking(function)               Returns a wrapper that first hooks any new libraries.
 *   lead_changes_to(handle)         Calls open_hooks_lead_to().
 *
 * A spawned worker loads these functions alone, as the module `_file_uses` of the same file. */
#ifndef REITOS_STATE_FILE_USES_H
#define REITOS_STATE_FILE_USES_H

#define PY_SSIZE_T_CLEAN
#include <Python.h>

/* The values of reitos.state.common.audit_events.Use, and USE_LOST. */
enum file_use { USE_LOST, USE_READ, USE_WRITE, USE_APPEND, USE_LIST, USE_CONNECT, USE_START };

enum file_use file_use_of_flags(int flags);

/* Logs a use of `path`, which is relative to the descriptor `folder`. `fd` is the open file, or -1.
 * Any thread, with or without the GIL. Keeps errno. */
void file_uses_report(enum file_use use, int folder, const char *path, int fd);

int file_uses_register(PyObject *module);

#endif
