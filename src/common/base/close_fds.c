#include "base/close_fds.h"

#include <assert.h>
#include <dirent.h>
#include <fcntl.h>
#include <limits.h>
#include <sched.h>
#include <sys/syscall.h>
#include <unistd.h>

#define NR_CLOSE_RANGE 436 /* older headers lack it and its flag */
#define UNSHARE_TABLE 2U
#define FD_LAST INT_MAX /* gVisor rejects the customary ~0U */
#define UNLISTED_FDS_MAX 65536

/* Returns -1 for "." and "..". strtol() is not async-signal-safe. */
static int parse_fd(const char *name)
{
    if (*name == '.')
        return -1;
    int fd = 0;
    for (; *name; name++)
        fd = 10 * fd + (*name - '0');
    return fd;
}

/* Trying every number instead takes seconds in a sandbox. Returns false without /proc. */
static bool close_listed(int first, int last)
{
    long folder = syscall(SYS_openat, AT_FDCWD, "/proc/thread-self/fd", O_RDONLY | O_CLOEXEC);
    if (folder < 0)
        return false;
    _Alignas(struct dirent64) char entries[2048];
    long len;
    while ((len = syscall(SYS_getdents64, folder, entries, sizeof entries)) > 0) {
        for (long at = 0; at < len;) {
            const struct dirent64 *entry = (const void *)(entries + at);
            int fd = parse_fd(entry->d_name);
            if (first <= fd && fd <= last && fd != folder)
                syscall(SYS_close, fd);
            at += entry->d_reclen;
        }
    }
    syscall(SYS_close, folder);
    return len == 0;
}

static void close_between(int first, int last)
{
    assert(0 <= first && first <= last);
    if (syscall(NR_CLOSE_RANGE, first, last, 0) == 0 || close_listed(first, last))
        return;
    for (int fd = first; fd <= last && fd < UNLISTED_FDS_MAX; fd++)
        syscall(SYS_close, fd);
}

void close_fds_from(int first)
{
    close_between(first, FD_LAST);
}

bool close_fds_in_thread(int kept)
{
    /* Containers often allow close_range() and deny unshare(). */
    if (syscall(NR_CLOSE_RANGE, kept + 1, FD_LAST, UNSHARE_TABLE) < 0) {
        if (syscall(SYS_unshare, CLONE_FILES) < 0)
            return false;
        close_fds_from(kept + 1);
    }
    if (kept > 0)
        close_between(0, kept - 1);
    return true;
}
