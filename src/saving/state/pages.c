#include "state/pages.h"

#include <errno.h>
#include <fcntl.h>
#include <stdbool.h>
#include <sys/ioctl.h>
#include <sys/syscall.h>
#include <unistd.h>

#include "base/alloc.h"

/* From Linux's own headers (userfaultfd.h, fs.h), which Debian 12 has in an older version. */
#define UFFD_API_NUMBER 0xaaull
#define UFFD_USER_ONLY 1
#define UFFD_WP_UNPOPULATED (1ull << 13)
#define UFFD_WP_ASYNC (1ull << 15)
#define UFFD_MODE_WP 2ull
#define UFFD_WRITEPROTECT 1ull

struct uffd_api {
    uint64_t api, features, ioctls;
};
struct uffd_range {
    uint64_t start, len;
};
struct uffd_register {
    struct uffd_range range;
    uint64_t mode, ioctls;
};
struct uffd_protect {
    struct uffd_range range;
    uint64_t mode;
};
#define UFFD_IO_API _IOWR(0xaa, 0x3f, struct uffd_api)
#define UFFD_IO_REGISTER _IOWR(0xaa, 0x00, struct uffd_register)
#define UFFD_IO_PROTECT _IOWR(0xaa, 0x06, struct uffd_protect)

struct scan_region {
    uint64_t start, end, categories;
};
struct scan {
    uint64_t size, flags, start, end, walk_end, vec, vec_len, max_pages;
    uint64_t inverted, all_of, any_of, returned;
};
#define SCAN_IO _IOWR('f', 16, struct scan)
#define SCAN_PROTECT 1ull    /* pages that match, in the same step */
#define SCAN_ONLY_ASYNC 2ull /* EPERM where some are not watched */
#define PAGE_WRITTEN (1ull << 1)
#define PAGE_PRESENT (1ull << 3)
#define PAGE_SWAPPED (1ull << 4) /* also one that is watched and has never been used */

#define MAP_ENTRY_PRESENT (1ull << 63)
#define MAP_ENTRY_SHARED (1ull << 61) /* or of a file */

bool pages_is_private(const void *a)
{
    uint64_t entry;
    autofd int map = open("/proc/self/pagemap", O_RDONLY | O_CLOEXEC);
    off_t at = (off_t)((uintptr_t)a / PAGES_SIZE * sizeof entry);
    if (map < 0 || pread(map, &entry, sizeof entry, at) != (ssize_t)sizeof entry)
        return false;
    return (entry & (MAP_ENTRY_PRESENT | MAP_ENTRY_SHARED)) == MAP_ENTRY_PRESENT;
}

struct pages {
    int uffd, map;
};

int pages_open(struct pages **ret, struct err *e)
{
    struct uffd_api api = {.api = UFFD_API_NUMBER, .features = UFFD_WP_UNPOPULATED | UFFD_WP_ASYNC};
    struct scan probe = {.size = sizeof probe, .any_of = PAGE_WRITTEN};
    int uffd = (int)syscall(SYS_userfaultfd, O_CLOEXEC | O_NONBLOCK | UFFD_USER_ONLY);
    int map = uffd < 0 ? -1 : open("/proc/self/pagemap", O_RDONLY | O_CLOEXEC);
    if (map < 0 || ioctl(uffd, UFFD_IO_API, &api) < 0 || ioctl(map, SCAN_IO, &probe) < 0) {
        int error = errno;
        if (uffd >= 0)
            close(uffd);
        if (map >= 0)
            close(map);
        err_errno(e, error, "watching pages");
        return ERR_UNSUPPORTED;
    }
    struct pages *p = xcalloc(1, sizeof *p);
    *p = (struct pages){uffd, map};
    *ret = p;
    return 0;
}

void pages_close(struct pages *p)
{
    if (!p)
        return;
    close(p->uffd);
    close(p->map);
    free(p);
}

/* The whole pages of a buffer. */
static bool whole(const void *a, size_t len, struct uffd_range *ret)
{
    uint64_t from = ((uintptr_t)a + PAGES_SIZE - 1) / PAGES_SIZE * PAGES_SIZE;
    uint64_t to = ((uintptr_t)a + len) / PAGES_SIZE * PAGES_SIZE;
    *ret = (struct uffd_range){from, to > from ? to - from : 0};
    return to > from;
}

int pages_watch(struct pages *p, const void *a, size_t len, struct err *e)
{
    struct uffd_register watch = {.mode = UFFD_MODE_WP};
    struct uffd_protect protect = {.mode = UFFD_WRITEPROTECT};
    if (!whole(a, len, &watch.range))
        return 0;
    protect.range = watch.range;
    if (ioctl(p->uffd, UFFD_IO_REGISTER, &watch) < 0 ||
        ioctl(p->uffd, UFFD_IO_PROTECT, &protect) < 0)
        return err_errno(e, errno, "watching pages");
    return 0;
}

void pages_unwatch(struct pages *p, const void *a, size_t len)
{
    struct uffd_protect unprotect = {.mode = 0};
    if (whole(a, len, &unprotect.range)) /* a page that stays protected costs one more fault */
        IGNORE_RESULT(ioctl(p->uffd, UFFD_IO_PROTECT, &unprotect));
}

static int scan(struct pages *p, struct uffd_range r, struct scan s, pages_cb cb, void *arg,
                struct err *e)
{
    struct scan_region found[256];
    s.size = sizeof s;
    s.start = r.start;
    s.end = r.start + r.len;
    s.vec = (uintptr_t)found;
    s.vec_len = sizeof found / sizeof *found;
    while (s.start < s.end) {
        int n = ioctl(p->map, SCAN_IO, &s);
        if (n < 0 && errno == EINTR)
            continue;
        if (n < 0)
            return err_set(e, errno == EPERM ? ERR_GONE : ERR_IO, "looking at pages");
        for (int i = 0; i < n; i++)
            cb(arg, (const char *)(uintptr_t)found[i].start, (const char *)(uintptr_t)found[i].end);
        s.start = s.walk_end;
    }
    return 0;
}

int pages_written(struct pages *p, const void *a, size_t len, pages_cb cb, void *arg, struct err *e)
{
    struct uffd_range r;
    if (!whole(a, len, &r))
        return 0;
    struct scan written = {
        .flags = SCAN_PROTECT | SCAN_ONLY_ASYNC, .all_of = PAGE_WRITTEN, .returned = PAGE_WRITTEN};
    struct scan dropped = {.inverted = PAGE_PRESENT | PAGE_SWAPPED,
                           .all_of = PAGE_PRESENT | PAGE_SWAPPED,
                           .returned = PAGE_WRITTEN};
    int rc = scan(p, r, written, cb, arg, e);
    return rc < 0 ? rc : scan(p, r, dropped, cb, arg, e);
}
