#include "audit/keeping.h"

#include <fcntl.h>
#include <inttypes.h>
#include <linux/fs.h>
#include <sched.h>
#include <signal.h>
#include <stdio.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/statfs.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

#define FREE_SHARE 2   /* a kept file takes at most one such part of the free space */
#define CLOCK_SKEW_S 5 /* by which a file server's clock may be ahead */
#define COPIER_STACK_BYTES 8192

/* A mark is an empty file in the journal's folder, named after a file's inode and a time. */
static void name_mark(const struct endangered *file, const char *kind, int64_t time_ns,
                      char mark[AUDIT_PATH_MAX])
{
    snprintf(mark, AUDIT_PATH_MAX, "%s/%s-%" PRId64 "-%ju-%ju", file->folder, kind, time_ns,
             (uintmax_t)file->status->st_dev, (uintmax_t)file->status->st_ino);
}

static bool exists(const char *path)
{
    return syscall(SYS_faccessat, AT_FDCWD, path, F_OK) == 0;
}

static bool make_mark(const char *mark)
{
    return syscall(SYS_mknodat, AT_FDCWD, mark, S_IFREG | 0600, 0) == 0;
}

/* The link `forks` leads to a folder once a fork has a file that this run might write too
 * (fork_claims.py). Only the reader can tell which file that is. */
static bool may_be_forks(const struct endangered *file)
{
    char link[AUDIT_PATH_MAX];
    snprintf(link, sizeof link, "%s/forks", file->folder);
    return file->header->keeps_for_undo && exists(link);
}

/* An append moves a file's times out of the period, so it leaves a mark. */
static bool check_precious(const struct endangered *file)
{
    char mark[AUDIT_PATH_MAX];
    int64_t from = file->header->precious_from_ns, until = file->header->precious_until_ns;
    int64_t modified = audit_nanoseconds(file->status->st_mtim);
    int64_t changed = audit_nanoseconds(file->status->st_ctim);
    if (!until)
        return false;
    name_mark(file, "grown", file->header->period_ns, mark);
    bool is_in_period =
        (from < modified && modified <= until) || (from < changed && changed <= until);
    if (is_in_period && file->kind == AUDIT_APPEND)
        make_mark(mark);
    return is_in_period || exists(mark);
}

static bool is_result(const struct endangered *file)
{
    int64_t modified = audit_nanoseconds(file->status->st_mtim);
    return file->header->results_from_ns < modified && modified <= file->header->precious_until_ns;
}

/* No savepoint knows a file that was created after the last one. Old kernels cannot tell. */
static bool is_new(const struct endangered *file)
{
    struct statx status;
    if (syscall(SYS_statx, AT_FDCWD, file->path, 0, STATX_BTIME, &status) < 0)
        return false;
    return (status.stx_mask & STATX_BTIME) &&
           status.stx_btime.tv_sec > file->header->period_ns / 1000000000 + CLOCK_SKEW_S;
}

static bool has_space(const char *folder, off_t size)
{
    struct statfs disk;
    if (syscall(SYS_statfs, folder, &disk) < 0)
        return false;
    return !disk.f_blocks || (uint64_t)size <= disk.f_bavail * (uint64_t)disk.f_bsize / FREE_SHARE;
}

/* ---- copies ---- */

struct copy {
    const struct endangered *file;
    const char *kept;
    bool may_take_space; /* otherwise only a reflink will do */
    bool is_whole;
};

/* Runs in a process of its own, which closes its descriptors by ending. */
static int write_copy(void *argument)
{
    struct copy *copy = argument;
    const struct stat *was = copy->file->status;
    struct stat now;
    long source = syscall(SYS_openat, AT_FDCWD, copy->file->path, O_RDONLY | O_NONBLOCK);
    long target = syscall(SYS_openat, AT_FDCWD, copy->kept, O_WRONLY | O_CREAT | O_EXCL,
                          (was->st_mode & 0777) | 0600);
    long left = syscall(SYS_ioctl, target, FICLONE, source) == 0 ? 0 : was->st_size;
    for (long sent = copy->may_take_space; left > 0 && sent > 0; left -= sent)
        sent = syscall(SYS_sendfile, target, source, NULL, left);
    syscall(SYS_utimensat, target, NULL, (struct timespec[]){was->st_atim, was->st_mtim}, 0);
    /* Another process may have copied and truncated the file meanwhile. */
    copy->is_whole = !left && syscall(SYS_fstat, source, &now) == 0 &&
                     audit_nanoseconds(now.st_mtim) == audit_nanoseconds(was->st_mtim);
    return 0;
}

/* A process loses its POSIX locks on a file when it closes any descriptor of it, so a child with
 * its own descriptors copies. The child raises no SIGCHLD, and wait() does not report it. */
__attribute__((noinline)) static bool copy_file(struct copy *copy)
{
    _Alignas(16) char stack[COPIER_STACK_BYTES];
    sigset_t all, before;
    sigfillset(&all);
    sigprocmask(SIG_SETMASK, &all, &before);
    int child = clone(write_copy, stack + sizeof stack, CLONE_VM | CLONE_VFORK, copy);
    if (child > 0)
        syscall(SYS_wait4, child, NULL, __WCLONE, NULL);
    sigprocmask(SIG_SETMASK, &before, NULL);
    if (!copy->is_whole)
        syscall(SYS_unlinkat, AT_FDCWD, copy->kept, 0);
    return copy->is_whole;
}

/* ---- places ---- */

static bool make_place(const struct endangered *file, const char *place)
{
    struct stat status;
    syscall(SYS_mkdirat, AT_FDCWD, place, 0700);
    return syscall(SYS_newfstatat, AT_FDCWD, place, &status, AT_SYMLINK_NOFOLLOW) == 0 &&
           S_ISDIR(status.st_mode) &&
           (status.st_uid == geteuid() || status.st_uid == file->status->st_uid);
}

static bool is_on_same_disk(const struct endangered *file, const char *folder)
{
    struct stat status;
    return syscall(SYS_newfstatat, AT_FDCWD, folder, &status, 0) == 0 &&
           status.st_dev == file->status->st_dev;
}

/* Prefers the working directory, and then the outermost writable folder on the file's disk. */
static bool find_precious_place(const struct endangered *file, char place[AUDIT_PATH_MAX])
{
    const char *path = file->path, *working = file->header->working;
    for (int size = 0; path[size] && !is_on_same_disk(file, working); size++) {
        if (path[size] != '/')
            continue;
        snprintf(place, AUDIT_PATH_MAX, "%.*s/", size, path);
        if (!is_on_same_disk(file, place))
            continue;
        snprintf(place, AUDIT_PATH_MAX, "%.*s/" KEPT_SUFFIX "-%u", size, path, geteuid());
        if (make_place(file, place))
            return true;
    }
    snprintf(place, AUDIT_PATH_MAX, "%.511s/" KEPT_SUFFIX, working);
    return make_place(file, place);
}

static void name_kept_file(const struct endangered *file, const char *place,
                           char kept[AUDIT_PATH_MAX])
{
    struct timespec now;
    syscall(SYS_clock_gettime, CLOCK_MONOTONIC, &now);
    snprintf(kept, AUDIT_PATH_MAX, "%.800s/%.150s.%d-%" PRId64 KEPT_SUFFIX, place,
             strrchr(file->path, '/') + 1, (int)getpid(), audit_nanoseconds(now));
}

/* A link keeps a file only if no later call can write to it. */
static bool keep_by_link(const struct endangered *file, const char *kept)
{
    const struct stat *status = file->status;
    bool is_replaceable = status->st_nlink == 1 && status->st_uid == geteuid();
    if (file->kind == AUDIT_UPDATE || (file->kind == AUDIT_REPLACE && !is_replaceable))
        return false;
    return syscall(SYS_linkat, AT_FDCWD, file->path, AT_FDCWD, kept, 0) == 0;
}

static bool destroys_contents(const struct endangered *file)
{
    if (!file->status->st_size)
        return false;
    return file->kind == AUDIT_REMOVE || file->kind == AUDIT_REPLACE || file->kind == AUDIT_UPDATE;
}

/* A large file that is opened for an update may only be read, perhaps by many workers at once. So
 * only a result is copied, by the first of them, and not again while it stays as it is. */
static bool may_copy(const struct endangered *file, bool is_precious)
{
    char mark[AUDIT_PATH_MAX];
    off_t size = file->status->st_size;
    if (!is_precious)
        return size <= file->header->copy_bytes_max;
    if (file->kind != AUDIT_UPDATE || size <= file->header->precious_copy_bytes_max)
        return true;
    name_mark(file, "result", audit_nanoseconds(file->status->st_mtim), mark);
    return is_result(file) && make_mark(mark);
}

static enum kept keep_in(const struct endangered *file, const char *place, bool is_precious,
                         char kept[AUDIT_PATH_MAX])
{
    name_kept_file(file, place, kept);
    bool fits = has_space(place, file->status->st_size);
    /* A small file keeps its inode if space allows, because the program may use it as a lock. */
    bool prefers_link =
        file->kind == AUDIT_REMOVE || file->status->st_size > file->header->copy_bytes_max;
    if (prefers_link && (fits || is_precious) && keep_by_link(file, kept))
        return KEPT_BY_LINK;
    if (copy_file(&(struct copy){file, kept, fits && may_copy(file, is_precious), false}))
        return KEPT_BY_COPY;
    return is_precious && keep_by_link(file, kept) ? KEPT_BY_LINK : NOT_KEPT;
}

static enum kept keep_precious(const struct endangered *file, char kept[AUDIT_PATH_MAX])
{
    char place[AUDIT_PATH_MAX];
    for (int i = 0; i < 2 && find_precious_place(file, place); i++) {
        enum kept outcome = keep_in(file, place, true, kept);
        if (outcome != NOT_KEPT || exists(place)) /* the reader removes the folder if it is empty */
            return outcome;
    }
    return keep_in(file, file->folder, true, kept);
}

enum kept keeping_keep(const struct endangered *file, char kept[AUDIT_PATH_MAX])
{
    char copied[AUDIT_PATH_MAX];
    bool is_precious = check_precious(file) || may_be_forks(file);
    if (!destroys_contents(file) ||
        (!is_precious && (!file->header->keeps_for_undo || is_new(file))))
        return NOT_KEPT;
    name_mark(file, "copied", file->header->period_ns, copied);
    if (file->kind != AUDIT_REMOVE && exists(copied))
        return NOT_KEPT;
    enum kept outcome =
        is_precious ? keep_precious(file, kept) : keep_in(file, file->folder, false, kept);
    if (outcome == KEPT_BY_COPY)
        make_mark(copied);
    if (outcome != NOT_KEPT)
        return outcome;
    audit_before_irreversible();
    *kept = '\0';
    bool is_lost = file->kind != AUDIT_UPDATE && !exists(copied); /* or another process was first */
    return is_lost && is_result(file) ? RESULT_NOT_KEPT : NOT_KEPT;
}

void keeping_replace_by_empty(const struct endangered *file)
{
    if (syscall(SYS_unlinkat, AT_FDCWD, file->path, 0) < 0)
        return;
    long fd = syscall(SYS_openat, AT_FDCWD, file->path, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC,
                      file->status->st_mode & 0777);
    syscall(SYS_fchown, fd, -1, file->status->st_gid);
    syscall(SYS_fchmod, fd, file->status->st_mode & 07777);
    syscall(SYS_close, fd);
}
