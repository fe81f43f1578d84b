#include "sender_clone.h"

#include <assert.h>
#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <signal.h>
#include <stdint.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <unistd.h>

#include "base/alloc.h"
#include "base/err.h"

#define POLL_MS 5

/* ---- in the clone: another thread may have held any lock, so only system calls are safe ---- */

static void volunteer_for_oom_killer(void)
{
    long fd = syscall(SYS_openat, AT_FDCWD, "/proc/self/oom_score_adj", O_WRONLY | O_CLOEXEC);
    if (fd >= 0) /* otherwise only the sender's check of memory protects the kernel */
        IGNORE_RESULT(syscall(SYS_write, fd, "1000", 4));
}

/* Lets the kernel write to the whole pages of a range without copying them, or free them. */
static void unmap_pages(const char *start, const char *end)
{
    size_t page = (size_t)getpagesize();
    start += -(uintptr_t)start % page;
    end -= (uintptr_t)end % page;
    if (start < end) /* pages that stay cost only memory */
        IGNORE_RESULT(syscall(SYS_munmap, start, end - start));
}

/* A page stays mapped until the daemon has read it. Linux before 5.17 may otherwise let the kernel
 * overwrite it while the socket refers to it. */
static int send_frames(const struct frame_writer *w, const struct slice *frames, size_t count,
                       bool may_unmap)
{
    const struct slice *oldest = frames;
    const char *run_start = NULL, *run_end = NULL; /* of adjacent frames that were read */
    size_t mapped = 0;                             /* bytes sent, from `oldest` on */
    for (size_t i = 0; i < count; i++) {
        int error = frame_writer_send(w, frames[i].data, frames[i].len);
        if (error)
            return error;
        mapped += frames[i].len;
        while (may_unmap && mapped > 0 && mapped - oldest->len >= frame_writer_referenced(w)) {
            if (oldest->data != run_end)
                run_start = oldest->data;
            run_end = (const char *)oldest->data + oldest->len;
            unmap_pages(run_start, run_end);
            mapped -= oldest++->len;
        }
    }
    return frame_writer_drain(w);
}

/* ---- in the kernel ---- */

static int by_address(const void *a, const void *b)
{
    uintptr_t x = (uintptr_t)((const struct slice *)a)->data;
    uintptr_t y = (uintptr_t)((const struct slice *)b)->data;
    return (x > y) - (x < y);
}

static bool are_disjoint(const struct slice *frames, size_t count)
{
    autofree struct slice *sorted = xcalloc(count, sizeof *sorted);
    memcpy(sorted, frames, count * sizeof *sorted);
    qsort(sorted, count, sizeof *sorted, by_address);
    for (size_t i = 1; i < count; i++)
        if ((uintptr_t)sorted[i - 1].data + sorted[i - 1].len > (uintptr_t)sorted[i].data)
            return false;
    return true;
}

pid_t sender_clone_start(const struct frame_writer *w, const struct slice *frames, size_t count)
{
    assert(count > 0);
    bool may_unmap = are_disjoint(frames, count);
    pid_t kernel = getpid();
    pid_t clone = (pid_t)syscall(SYS_clone, 0L, NULL, NULL, NULL, NULL);
    if (clone != 0)
        return clone;
    struct frame_writer unchecked = *w;
    unchecked.check = NULL;
    volunteer_for_oom_killer();
    bool is_attached = prctl(PR_SET_PDEATHSIG, SIGKILL) == 0 && getppid() == kernel;
    int error = is_attached ? send_frames(&unchecked, frames, count, may_unmap) : ESRCH;
    syscall(SYS_exit_group, error); /* a preloaded library may replace _exit() */
    __builtin_unreachable();
}

int sender_clone_wait(pid_t clone, const struct frame_writer *w)
{
    /* The clone has the writer's deadline, unless it is stopped. */
    int status = 0, error = 0, stopped_ms = 0;
    while (!error) {
        long changed =
            syscall(SYS_wait4, clone, &status, __WCLONE | WNOHANG | WUNTRACED | WCONTINUED, NULL);
        if (changed < 0 || (changed && WIFSIGNALED(status)))
            return ESRCH;
        if (changed && WIFEXITED(status))
            return WEXITSTATUS(status);
        poll(NULL, 0, POLL_MS);
        stopped_ms = WIFSTOPPED(status) ? stopped_ms + POLL_MS : 0;
        error = stopped_ms > w->timeout_ms ? ESRCH : w->check(w->arg);
    }
    kill(clone, SIGKILL);
    syscall(SYS_wait4, clone, NULL, __WCLONE, NULL);
    return error;
}
