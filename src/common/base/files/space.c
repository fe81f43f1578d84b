#include "base/files/space.h"

#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <sys/quota.h>
#include <sys/statvfs.h>
#include <sys/syscall.h>
#include <unistd.h>

#include "base/alloc.h"
#include "base/files/fs.h"

#ifndef SYS_quotactl_fd
#define SYS_quotactl_fd 443 /* since Linux 5.14, on every supported architecture */
#endif

#define QUOTA_BLOCK 1024
#define FLOOR_BYTES ((uint64_t)2 << 30)
#define FLOOR_SHARE 10
#define SMALL_BYTES ((uint64_t)16 << 20)
#define SMALL_SHARE 16
#define UNDO_SHARE 2
#define CACHE_SHARE 2 /* what can be recomputed must not displace all saved state */

/* statvfs() reflects the quota of a project or folder, but not that of a user. */
static void apply_quota(const char *folder, struct space *s)
{
    struct dqblk quota = {0};
    unsigned command = QCMD((unsigned)Q_GETQUOTA, USRQUOTA);
    autofd int fd = open(folder, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (fd < 0 || syscall(SYS_quotactl_fd, fd, command, geteuid(), &quota) < 0)
        return; /* there is none, or the file system does not report it */
    uint64_t limit = quota.dqb_bsoftlimit * QUOTA_BLOCK;
    if (!limit)
        limit = quota.dqb_bhardlimit * QUOTA_BLOCK;
    if (!limit)
        return;
    s->capacity = space_min(s->capacity, limit);
    s->free = space_min(s->free, space_left(limit, quota.dqb_curspace));
}

struct space space_measure(const char *folder, uint64_t used)
{
    struct statvfs disk;
    if (statvfs(folder, &disk) < 0 || disk.f_blocks == 0)
        return (struct space){.free = SPACE_UNLIMITED, .used = used};
    struct space s = {(uint64_t)disk.f_blocks * disk.f_frsize,
                      (uint64_t)disk.f_bavail * disk.f_frsize, used, 0, 0};
    apply_quota(folder, &s);
    return s;
}

int64_t space_setting(const char *option)
{
    if (!strcmp(option, "auto"))
        return SPACE_AUTO;
    return (int64_t)strtoll(option, NULL, 10) << 20;
}

struct allowance space_allowance(const struct space *s, int64_t setting)
{
    uint64_t available = s->used + s->caches + s->undo + s->free;
    struct allowance a = {.budget = (uint64_t)setting};
    if (!setting || (setting == SPACE_AUTO && !s->capacity))
        return (struct allowance){.budget = SPACE_UNLIMITED,
                                  .whole_budget = SPACE_UNLIMITED,
                                  .ceiling = SPACE_UNLIMITED,
                                  .small = SMALL_BYTES,
                                  .cache_budget = SPACE_UNLIMITED,
                                  .cache_ceiling = SPACE_UNLIMITED,
                                  .undo_budget = SPACE_UNLIMITED};
    /* Without the floor, a program that fills the volume for a moment would erase all state. */
    if (setting == SPACE_AUTO)
        a.budget = space_max(available / 2, space_min(s->capacity / FLOOR_SHARE, FLOOR_BYTES));
    a.whole_budget = a.budget;
    a.ceiling = a.budget + a.budget / 2;
    a.small = space_min(a.budget / SMALL_SHARE, SMALL_BYTES);
    if (setting == SPACE_AUTO)
        a.margin = space_left(available, a.ceiling);
    a.cache_budget = a.budget / CACHE_SHARE;
    a.cache_ceiling = space_min(a.ceiling / CACHE_SHARE, space_left(a.ceiling, s->used));
    a.budget -= space_min(s->caches, a.cache_budget);
    a.undo_budget = a.budget / UNDO_SHARE;
    a.budget -= space_min(s->undo, a.undo_budget);
    return a;
}
