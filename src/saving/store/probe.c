#include "store/probe.h"

#include <errno.h>
#include <fcntl.h>
#include <unistd.h>

#include "base/alloc.h"
#include "store/store_int.h"

int store_probe(struct store *s, struct err *e)
{
    static const char page[PACK_PAGE];
    struct capacity capacity = ceiling_capacity(s);
    int rc = ceiling_require(s, &capacity, sizeof page, e);
    if (rc < 0)
        return rc;
    autofree char *packs = xasprintf("%s/packs", s->path);
    if (access(packs, W_OK | X_OK) < 0 && errno != ENOENT) /* a save recreates a deleted folder */
        return err_errno(e, errno, "cannot write to %s", packs);
    /* Unnamed, so that a crash leaves nothing behind. Saves do not need this kind of file. */
    autofd int fd = open(packs, O_TMPFILE | O_WRONLY | O_CLOEXEC, 0600);
    if (fd < 0 && (errno == ENOSPC || errno == EDQUOT))
        return err_errno(e, errno, "cannot write to %s", packs);
    if (fd < 0)
        return 0;
    if (pack_pwrite(fd, &(struct slice){page, sizeof page}, 1, 0, e) < 0)
        return err_wrap(e, "%s", packs);
    if (fdatasync(fd) < 0)
        return err_errno(e, errno, "%s: syncing", packs);
    return 0;
}
