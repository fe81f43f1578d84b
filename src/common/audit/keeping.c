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

static bool is_precious(const struct endangered *file)
{
    int64_t from = file->header->precious_from_ns, until = file->header->precious_until_ns;
    int64_t modified = audit_nanoseconds(file->status->st_mtim);
    int64_t changed = audit_nanoseconds(file->status->st_ctim);
    return (from < modified && modified <= until) || (from < changed && changed <= until);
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

/* Names the mark of a file that has been copied: in this period, or as it is now if it is a result,
 * which may be large. The reader removes only the first kind. */
static void name_claim(const struct endangered *file, char claim[AUDIT_PATH_MAX])
{
    const struct stat *status = file->status;
    snprintf(claim, AUDIT_PATH_MAX, "%s/%s-%" PRId64 "-%ju-%ju", file->folder,
             is_result(file) ? "result" : "copied",
             is_result(file) ? audit_nanoseconds(status->st_mtim) : file->header->period_ns,
             (uintmax_t)status->st_dev, (uintmax_t)status->st_ino);
}

static bool is_claimed(const char *claim)
{
    return syscall(SYS_faccessat, AT_FDCWD, claim, F_OK) == 0;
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

/* A large file that is opened for an update may only be read, so that has a limit. */
static bool may_copy(const struct endangered *file)
{
    off_t size = file->status->st_size;
    if (!is_precious(file))
        return size <= file->header->copy_bytes_max;
    return file->kind != AUDIT_UPDATE || is_result(file) ||
           size <= file->header->precious_copy_bytes_max;
}

static bool needs_keeping(const struct endangered *file)
{
    if (file->kind != AUDIT_REMOVE && file->kind != AUDIT_REPLACE && file->kind != AUDIT_UPDATE)
        return false;
    if (!file->status->st_size)
        return false;
    return is_precious(file) || (file->header->keeps_for_undo && !is_new(file));
}

enum kept keeping_keep(const struct endangered *file, char kept[AUDIT_PATH_MAX])
{
    char place[AUDIT_PATH_MAX], claim[AUDIT_PATH_MAX];
    if (!needs_keeping(file))
        return NOT_KEPT;
    name_claim(file, claim);
    if (file->kind != AUDIT_REMOVE && is_claimed(claim))
        return NOT_KEPT;
    if (!is_precious(file) || !find_precious_place(file, place))
        snprintf(place, sizeof place, "%s", file->folder);
    name_kept_file(file, place, kept);
    bool fits = has_space(place, file->status->st_size);
    /* A small file keeps its inode if space allows, because the program may use it as a lock. */
    bool prefers_link =
        file->kind == AUDIT_REMOVE || file->status->st_size > file->header->copy_bytes_max;
    if (prefers_link && (fits || is_precious(file)) && keep_by_link(file, kept))
        return KEPT_BY_LINK;
    if (copy_file(&(struct copy){file, kept, fits && may_copy(file), false})) {
        syscall(SYS_mknodat, AT_FDCWD, claim, S_IFREG | 0600, 0);
        return KEPT_BY_COPY;
    }
    bool is_lost =
        file->kind != AUDIT_UPDATE && !is_claimed(claim); /* or another process was first */
    if (is_lost && is_precious(file) && keep_by_link(file, kept))
        return KEPT_BY_LINK;
    *kept = '\0';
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
