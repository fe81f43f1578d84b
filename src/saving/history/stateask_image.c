/* Writes the state of a version as the sealed image that a kernel loads. */
#include <errno.h>
#include <fcntl.h>
#include <sys/mman.h>

#include "base/alloc.h"
#include "history/stateask.h"
#include "mirror/mirror.h"
#include "state/tree.h"
#include "state/version.h"
#include "store/remote.h"

/* An image of all bytes, each compared with its digest (`image` NULL), or one whose buffers are
 * mapped. */
static int write_state(struct store *s, const struct chunk_id *body, struct stateask_image *image,
                       struct err *e)
{
    struct version v = {0};
    int rc = version_get(s, body, &v, e);
    if (rc < 0)
        return rc;
    autofd int fd = memfd_create("reitos-state", MFD_CLOEXEC | MFD_ALLOW_SEALING);
    if (fd < 0)
        rc = err_errno(e, errno, "memory for the state of a kernel");
    else
        rc = state_tree_map(s, &v.tree, NULL, fd, image ? &image->files : NULL, e);
    version_free(&v);
    if (rc >= 0 &&
        fcntl(fd, F_ADD_SEALS, F_SEAL_WRITE | F_SEAL_GROW | F_SEAL_SHRINK | F_SEAL_SEAL) < 0)
        rc = err_errno(e, errno, "sealing the state of a kernel");
    return rc < 0 ? rc : STEAL_FD(fd);
}

int stateask_write_image(struct store *s, const struct chunk_id *body, struct err *e)
{
    return write_state(s, body, NULL, e);
}

int stateask_map(struct store *s, const struct chunk_id *body, struct stateask_image *ret,
                 struct err *e)
{
    struct stateask_image made = {.fd = -1, .files.skip_unavailable = mirror_is_unreachable(s)};
    made.files.lost = json_object();
    remote_prepare_mapping(s, body);
    made.fd = write_state(s, body, &made, e);
    if (made.fd < 0) {
        int rc = made.fd;
        stateask_unmap(&made);
        return rc;
    }
    *ret = made;
    return 0;
}

void stateask_unmap(struct stateask_image *i)
{
    if (i->fd > 0)
        close(i->fd);
    while (i->files.n > 0)
        close(i->files.fds[--i->files.n]);
    json_decref(STEAL(i->files.lost));
    i->fd = -1;
}
