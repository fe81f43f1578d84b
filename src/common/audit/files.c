/* Hooks for the libc functions that take a path. Calls within libc bypass interposition, so
 * fopen, opendir and the like need their own. */
#include <errno.h>
#include <fcntl.h>
#include <linux/fs.h>
#include <string.h>
#include <sys/types.h>

#include "audit/changes.h"
#include "audit/hook.h"

#define CALLER __builtin_return_address(0)
/* Tells both the log and the journal of a call, and evaluates to whether it may happen. */
#define ALLOWS(kind, dir, path) \
    (audit_record_path(kind, dir, path), audit_allows_change(kind, dir, path, CALLER))

static void record(enum audit_kind kind, const char *path)
{
    audit_record_path(kind, AT_FDCWD, path);
}

static enum audit_kind kind_of_open(int flags)
{
    enum audit_kind kind = AUDIT_UPDATE;
    if (flags & (O_PATH | O_DIRECTORY))
        kind = AUDIT_STAT;
    else if ((flags & O_TRUNC) && !(flags & O_EXCL))
        kind = AUDIT_REPLACE;
    else if ((flags & O_ACCMODE) == O_RDONLY && !(flags & O_CREAT))
        kind = AUDIT_READ;
    else if ((flags & O_ACCMODE) == O_WRONLY && (flags & O_APPEND))
        kind = AUDIT_APPEND;
    return kind;
}

/* Rust's tempfile, and so safetensors, renames with a direct system call. The inode shows where to.
 */
static void record_inode(int dir, const char *path, int flags, int fd)
{
    if (fd >= 0 && (flags & O_CREAT) && (flags & O_EXCL))
        audit_record_path(AUDIT_INODE, dir, path);
}

static enum audit_kind kind_of_fopen(const char *mode)
{
    if (*mode == 'w')
        return strchr(mode, 'x') ? AUDIT_UPDATE : AUDIT_REPLACE;
    if (strchr(mode, '+'))
        return AUDIT_UPDATE;
    return *mode == 'a' ? AUDIT_APPEND : AUDIT_READ;
}

static bool allows_rename(int from_dir, const char *from, int to_dir, const char *to,
                          unsigned flags, const void *caller)
{
    audit_record_path(AUDIT_UPDATE, from_dir, from);
    audit_record_path(flags & (RENAME_EXCHANGE | RENAME_NOREPLACE) ? AUDIT_UPDATE : AUDIT_REPLACE,
                      to_dir, to);
    return audit_allows_rename(from_dir, from, to_dir, to, flags, caller);
}

static void record_untraceable(const char *what)
{
    audit_record_text(AUDIT_UNTRACEABLE, what, -1);
}

static bool allows_link(int dir, const char *path, const void *caller)
{
    record_untraceable("a new link");
    return audit_allows_change(AUDIT_MKDIR, dir, path, caller);
}

static bool allows_chmod(int dir, const char *path, const void *caller)
{
    audit_record_path(AUDIT_UPDATE, dir, path);
    return audit_allows_change(AUDIT_APPEND, dir, path, caller);
}

/* The call fails with EACCES unless `is_allowed`. */
#define HOOK_GUARDED(type, name, params, args, is_allowed, failure, after)                     \
    HOOK_AROUND(type, name, params, args, if (!(is_allowed)) return (errno = EACCES, failure), \
                after)
#define HOOK_CHANGE(name, params, args, is_allowed) \
    HOOK_GUARDED(int, name, params, args, is_allowed, -1, (void)0)
#define HOOK_FOPEN(name, params, args) \
    HOOK_GUARDED(void *, name, params, args, ALLOWS(kind_of_fopen(m), AT_FDCWD, p), NULL, (void)0)
/* On the supported ABIs, open's variadic mode is passed like a named argument. */
#define HOOK_OPEN(name, params, args, dir)                                     \
    HOOK_GUARDED(int, name, params, args, ALLOWS(kind_of_open(f), dir, p), -1, \
                 record_inode(dir, p, f, result))

HOOK_OPEN(open, (const char *p, int f, mode_t m), (p, f, m), AT_FDCWD);
HOOK_OPEN(open64, (const char *p, int f, mode_t m), (p, f, m), AT_FDCWD);
HOOK_OPEN(openat, (int d, const char *p, int f, mode_t m), (d, p, f, m), d);
HOOK_OPEN(openat64, (int d, const char *p, int f, mode_t m), (d, p, f, m), d);
HOOK_OPEN(__open_2, (const char *p, int f), (p, f), AT_FDCWD);
HOOK_OPEN(__open64_2, (const char *p, int f), (p, f), AT_FDCWD);
HOOK_OPEN(__openat_2, (int d, const char *p, int f), (d, p, f), d);
HOOK_OPEN(__openat64_2, (int d, const char *p, int f), (d, p, f), d);
HOOK_CHANGE(creat, (const char *p, mode_t m), (p, m), ALLOWS(AUDIT_REPLACE, AT_FDCWD, p));
HOOK_CHANGE(creat64, (const char *p, mode_t m), (p, m), ALLOWS(AUDIT_REPLACE, AT_FDCWD, p));
HOOK_FOPEN(fopen, (const char *p, const char *m), (p, m));
HOOK_FOPEN(fopen64, (const char *p, const char *m), (p, m));
HOOK_FOPEN(freopen, (const char *p, const char *m, void *s), (p, m, s));
HOOK_FOPEN(freopen64, (const char *p, const char *m, void *s), (p, m, s));

HOOK64(int, stat, (const char *p, void *s), (p, s), record(AUDIT_STAT, p));
HOOK64(int, lstat, (const char *p, void *s), (p, s), record(AUDIT_STAT, p));
HOOK64(int, fstatat, (int d, const char *p, void *s, int f), (d, p, s, f),
       audit_record_path(AUDIT_STAT, d, p));
HOOK64(int, __xstat, (int v, const char *p, void *s), (v, p, s), record(AUDIT_STAT, p));
HOOK64(int, __lxstat, (int v, const char *p, void *s), (v, p, s), record(AUDIT_STAT, p));
HOOK64(int, __fxstatat, (int v, int d, const char *p, void *s, int f), (v, d, p, s, f),
       audit_record_path(AUDIT_STAT, d, p));
HOOK(int, statx, (int d, const char *p, int f, unsigned m, void *s), (d, p, f, m, s),
     audit_record_path(AUDIT_STAT, d, p));
HOOK(int, access, (const char *p, int m), (p, m), record(AUDIT_STAT, p));
HOOK(int, eaccess, (const char *p, int m), (p, m), record(AUDIT_STAT, p));
HOOK(int, euidaccess, (const char *p, int m), (p, m), record(AUDIT_STAT, p));
HOOK(int, faccessat, (int d, const char *p, int m, int f), (d, p, m, f),
     audit_record_path(AUDIT_STAT, d, p));
HOOK(int, chdir, (const char *p), (p), (record(AUDIT_STAT, p), record(AUDIT_READLINK, p)));
HOOK(ssize_t, readlink, (const char *p, char *b, size_t n), (p, b, n), record(AUDIT_READLINK, p));
HOOK(ssize_t, readlinkat, (int d, const char *p, char *b, size_t n), (d, p, b, n),
     audit_record_path(AUDIT_READLINK, d, p));

HOOK(void *, opendir, (const char *p), (p), record(AUDIT_LIST, p));
HOOK(void *, fdopendir, (int d), (d), audit_record_path(AUDIT_LIST, d, "."));
HOOK64(int, scandir, (const char *p, void *l, void *f, void *c), (p, l, f, c),
       record(AUDIT_LIST, p));
HOOK64(int, glob, (const char *p, int f, void *e, void *g), (p, f, e, g),
       record_untraceable("glob(3)"));
HOOK64(int, ftw, (const char *p, void *v, int n), (p, v, n), record_untraceable("ftw(3)"));
HOOK64(int, nftw, (const char *p, void *v, int n, int f), (p, v, n, f),
       record_untraceable("nftw(3)"));
HOOK(void *, fts_open, (void *p, int f, void *c), (p, f, c), record_untraceable("fts(3)"));
HOOK(void *, fts64_open, (void *p, int f, void *c), (p, f, c), record_untraceable("fts(3)"));

HOOK_CHANGE(mkdir, (const char *p, mode_t m), (p, m), ALLOWS(AUDIT_MKDIR, AT_FDCWD, p));
HOOK_CHANGE(mkdirat, (int d, const char *p, mode_t m), (d, p, m), ALLOWS(AUDIT_MKDIR, d, p));
HOOK_CHANGE(rmdir, (const char *p), (p), ALLOWS(AUDIT_REMOVE, AT_FDCWD, p));
HOOK_CHANGE(remove, (const char *p), (p), ALLOWS(AUDIT_REMOVE, AT_FDCWD, p));
HOOK_CHANGE(unlink, (const char *p), (p), ALLOWS(AUDIT_REMOVE, AT_FDCWD, p));
HOOK_CHANGE(unlinkat, (int d, const char *p, int f), (d, p, f), ALLOWS(AUDIT_REMOVE, d, p));
HOOK_CHANGE(truncate, (const char *p, off_t n), (p, n), ALLOWS(AUDIT_UPDATE, AT_FDCWD, p));
HOOK_CHANGE(truncate64, (const char *p, off_t n), (p, n), ALLOWS(AUDIT_UPDATE, AT_FDCWD, p));
HOOK_CHANGE(chmod, (const char *p, mode_t m), (p, m), allows_chmod(AT_FDCWD, p, CALLER));
HOOK_CHANGE(fchmodat, (int d, const char *p, mode_t m, int f), (d, p, m, f),
            allows_chmod(d, p, CALLER));
HOOK_CHANGE(rename, (const char *p, const char *q), (p, q),
            allows_rename(AT_FDCWD, p, AT_FDCWD, q, 0, CALLER));
HOOK_CHANGE(renameat, (int d, const char *p, int e, const char *q), (d, p, e, q),
            allows_rename(d, p, e, q, 0, CALLER));
HOOK_CHANGE(renameat2, (int d, const char *p, int e, const char *q, unsigned f), (d, p, e, q, f),
            allows_rename(d, p, e, q, f, CALLER));
/* A write through the new name changes the source too, so the undo must know both names. */
HOOK_CHANGE(link, (const char *p, const char *q), (p, q),
            audit_allows_change(AUDIT_LINKED, AT_FDCWD, p, CALLER) &&
                allows_link(AT_FDCWD, q, CALLER));
HOOK_CHANGE(linkat, (int d, const char *p, int e, const char *q, int f), (d, p, e, q, f),
            audit_allows_change(AUDIT_LINKED, d, p, CALLER) && allows_link(e, q, CALLER));
HOOK_CHANGE(symlink, (const char *p, const char *q), (p, q), allows_link(AT_FDCWD, q, CALLER));
HOOK_CHANGE(symlinkat, (const char *p, int e, const char *q), (p, e, q), allows_link(e, q, CALLER));

#define HOOK_TEMPORARY(name, params, args)                                                   \
    HOOK_AROUND(int, name, params, args, (void)0, (void)ALLOWS(AUDIT_CREATED, AT_FDCWD, p)); \
    HOOK_AROUND(int, name##64, params, args, (void)0, (void)ALLOWS(AUDIT_CREATED, AT_FDCWD, p))

HOOK_TEMPORARY(mkstemp, (char *p), (p));
HOOK_TEMPORARY(mkostemp, (char *p, int f), (p, f));
HOOK_TEMPORARY(mkstemps, (char *p, int n), (p, n));
HOOK_TEMPORARY(mkostemps, (char *p, int n, int f), (p, n, f));
HOOK_AROUND(char *, mkdtemp, (char *p), (p), (void)0,
            (void)ALLOWS(AUDIT_CREATED, AT_FDCWD, result));
