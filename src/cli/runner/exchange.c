#include "cli/runner/exchange.h"

#include <errno.h>
#include <sys/mman.h>
#include <unistd.h>

#include "base/alloc.h"
#include "base/files/fs.h"
#include "wire/nb.h"

int exchange_open(struct exchange *x, struct err *e)
{
    int fd = memfd_create("reitos-exchange", MFD_CLOEXEC);
    if (fd < 0)
        return err_errno(e, errno, "cannot create a memory file");
    *x = (struct exchange){fd, xasprintf("/proc/%d/fd/%d", (int)getpid(), fd)};
    return 0;
}

void exchange_close(struct exchange *x)
{
    if (x->path)
        close(x->fd);
    free(STEAL(x->path));
}

int exchange_write(struct exchange *x, const json_t *request, struct err *e)
{
    autobuf struct buf text = BUF_INIT(JSON_TEXT_MAX);
    if (nb_write_json(request, &text) < 0)
        return err_set(e, ERR_TOO_LARGE, "the cell's output is too large to cache; use reitos run");
    if (ftruncate(x->fd, 0) < 0 || lseek(x->fd, 0, SEEK_SET) < 0)
        return err_errno(e, errno, "cannot reset the memory file");
    return fs_write_all(x->fd, text.data, text.len, e);
}

int exchange_read(struct exchange *x, json_t **ret, struct err *e)
{
    autobuf struct buf text = BUF_INIT(JSON_TEXT_MAX);
    if (lseek(x->fd, 0, SEEK_SET) < 0)
        return err_errno(e, errno, "cannot rewind the memory file");
    int rc = fs_read_fd(x->fd, JSON_TEXT_MAX, &text, e);
    return rc < 0 ? rc : json_parse_lenient(text.data, text.len, ret, e);
}
