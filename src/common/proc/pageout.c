#include "proc/pageout.h"

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <sys/uio.h>
#include <unistd.h>

#include "base/alloc.h"
#include "base/files/fs.h"
#include "proc/kproc.h"

#ifndef MADV_PAGEOUT
#define MADV_PAGEOUT 21 /* Linux 5.4 */
#endif
#define PIECE ((uintptr_t)32 << 20) /* at a time: a slow disk takes a third of a second for it */
#define MEMINFO_MAX ((size_t)1 << 16)
#define MAPS_MAX ((size_t)64 << 20)
#define SWAP_SPARE 10 /* per cent of it stay free for everybody else */

static int64_t kib(const char *meminfo, const char *name)
{
    const char *at = strstr(meminfo, name);
    return at ? strtoll(at + strlen(name), NULL, 10) : 0;
}

enum pageout_what pageout_choose(const char *meminfo, int64_t percent)
{
    int64_t swap = kib(meminfo, "SwapTotal:"), left = kib(meminfo, "SwapFree:");
    if (kib(meminfo, "MemAvailable:") * 100 >= kib(meminfo, "MemTotal:") * percent)
        return PAGEOUT_NOTHING;
    return left * 100 > swap * SWAP_SPARE ? PAGEOUT_ALL : PAGEOUT_FILES;
}

struct run {
    struct pageout *p;
    enum pageout_what least; /* of all that was chosen on the way */
    int errnum;
};

/* Asked before each piece, since others use memory and swap, too. */
static enum pageout_what choose(struct run *r)
{
    autobuf struct buf b = BUF_INIT(MEMINFO_MAX);
    enum pageout_what what = PAGEOUT_NOTHING;
    if (!atomic_load(&r->p->stop) && !r->errnum &&
        fs_read_path("/proc/meminfo", b.max, &b, NULL) == 0)
        what = pageout_choose(buf_str(&b), r->p->percent);
    r->least = what < r->least ? what : r->least;
    return what;
}

/* Pages that others have mapped, too, stay: Linux sees to that. */
static void move_out(struct run *r, int fd, uintptr_t from, uintptr_t to, bool is_file)
{
    for (uintptr_t at = from; at < to; at += PIECE) {
        struct iovec v = {(void *)at, to - at < PIECE ? to - at : PIECE};
        enum pageout_what what = choose(r);
        if (what == PAGEOUT_NOTHING || (what == PAGEOUT_FILES && !is_file))
            return;
        if (syscall(SYS_process_madvise, fd, &v, 1, MADV_PAGEOUT, 0) < 0 &&
            (errno == EPERM || errno == ENOSYS))
            r->errnum = errno; /* else this memory is locked, or belongs to a device */
    }
}

static void visit(void *arg, pid_t pid)
{
    struct run *r = arg;
    char path[64];
    snprintf(path, sizeof path, "/proc/%d/maps", pid);
    autofd int fd = (int)syscall(SYS_pidfd_open, pid, 0);
    if (fd < 0 && (errno == EPERM || errno == ENOSYS))
        r->errnum = errno;
    autobuf struct buf b = BUF_INIT(MAPS_MAX);
    if (fd < 0 || r->errnum || fs_read_path(path, b.max, &b, NULL) < 0)
        return; /* it has just ended */
    for (const char *line = buf_str(&b); *line; line += *line == '\n') {
        char *end; /* "7f00-7f10 rw-p 00000000 08:01 1234  /path", all but the inode hexadecimal */
        uintptr_t from = strtoull(line, &end, 16), to = *end ? strtoull(end + 1, &end, 16) : 0;
        for (int i = 0; i < 3; i++)
            end += *end ? 1 + strcspn(end + 1, " \n") : 0;
        move_out(r, fd, from, to, strtoull(end, NULL, 10) != 0);
        line += strcspn(line, "\n");
    }
}

int pageout_run(struct pageout *p, struct err *e)
{
    struct run r = {.p = p, .least = PAGEOUT_ALL};
    if (choose(&r) != PAGEOUT_NOTHING)
        kproc_each(p->pid, visit, &r);
    if (r.errnum)
        return err_errno(e, r.errnum, "moving memory of a paused cell to swap");
    return r.least == PAGEOUT_ALL;
}
