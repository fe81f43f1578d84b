/* The event log of libreitos-audit.so, which `reitos repeat` preloads into a kernel and its
 * children. The log is a memory file that all of them map;
 * tools/common/python/reitos/audit/events.py creates and reads it.
 *
 * Recording takes no lock, allocates nothing and preserves errno, so it is safe in any thread and
 * between fork and exec. It does nothing in a process that has no log. A full log drops events,
 * which the reader detects.
 */
#ifndef REITOS_AUDIT_LOG_H
#define REITOS_AUDIT_LOG_H

#include <stdbool.h>
#include <stdint.h>

#define AUDIT_EXPORT __attribute__((visibility("default")))
#define AUDIT_ENV_LOG "REITOS_AUDIT_LOG"

enum audit_kind {
    AUDIT_READ = 'r',
    AUDIT_STAT = 's',
    AUDIT_LIST = 'l',
    AUDIT_READLINK = 'k',
    AUDIT_EXECUTE = 'x',
    AUDIT_REPLACE = 'w', /* the previous content does not matter */
    AUDIT_UPDATE = 'u',  /* it does */
    AUDIT_APPEND = 'a',
    AUDIT_REMOVE = 'd',
    AUDIT_MKDIR = 'm',
    AUDIT_LINKED = 'h',  /* the file gets a further name; only in the journal of changes */
    AUDIT_CREATED = 'n', /* recorded after the call; the path was absent before it */
    AUDIT_INODE = 'N',   /* the status of a file just after its exclusive creation */
    AUDIT_GETENV = 'e',
    AUDIT_CONNECT = 'c',
    AUDIT_LISTEN = 'b',
    AUDIT_ACCEPT = 'i',   /* the listening address, a newline and the peer */
    AUDIT_ORIGIN = 'o',   /* the peer as which an outgoing connection is accepted */
    AUDIT_DATAGRAM = 'g', /* a bound address, to which anyone can send */
    AUDIT_RESOLVE = 'h',
    AUDIT_UNTRACEABLE = 'v',
};

/* Records `path`, relative to the descriptor `dir`, with its status. Call before the access. */
void audit_record_path(enum audit_kind kind, int dir, const char *path);
/* Records `text` with the status of the descriptor `fd`, if that is not negative. */
void audit_record_text(enum audit_kind kind, const char *text, int fd);
bool audit_is_active(void);
bool audit_is_paused(void); /* in the calling thread; see reitos_audit_pause() */
/* The value of `name` in the NULL-terminated `env`, or NULL. */
const char *audit_find_variable(char *const *env, const char *name);
/* Calls the guard, if this very process has set one. It is then not safe in a signal handler. */
void audit_before_irreversible(void);
/* The same, before a change to a file, if the guard has asked for all of those. */
void audit_before_change(void);

/* The functions below are called through ctypes. */

/* Has `guard` called, in the acting thread, before each connection, datagram, program, and change
 * to a file that cannot be kept. It may end the process, and must first cancel a pending alarm():
 * that ends a process whose guard waits for the GIL for ever. Forks do not inherit the guard.
 * If `with_files` is not 0, it also precedes the changes to files that can be kept. */
AUDIT_EXPORT void reitos_audit_guard(void (*guard)(void), int with_files);
/* Maps the log at `path`. Returns 0 or an errno value. Call once, before recording starts. */
AUDIT_EXPORT int reitos_audit_attach(const char *path);
/* The address of the first event, or NULL without a log. */
AUDIT_EXPORT const char *reitos_audit_events(void);
/* Returns the bytes of events so far, or -1 if the log is full. Duplicates are suppressed only
 * between two marks. */
AUDIT_EXPORT int64_t reitos_audit_mark(void);
AUDIT_EXPORT int64_t reitos_audit_position(void); /* the same, without setting a mark */
/* Both apply to the calling thread and return the previous value. */
AUDIT_EXPORT int reitos_audit_pause(int pause);
AUDIT_EXPORT uint64_t reitos_audit_tag(uint64_t tag);
AUDIT_EXPORT void reitos_audit_text(int kind, const char *text);
/* Records the loaded shared libraries as read: the dynamic loader bypasses the hooks. */
AUDIT_EXPORT void reitos_audit_libraries(void);

#endif
