#include "mirror/folder_storage.h"

#include <errno.h>
#include <fcntl.h>
#include <sys/stat.h>

#include "base/alloc.h"
#include "base/config/data_folder.h"
#include "base/files/fs.h"
#include "mirror/fetch.h"
#include "mirror/folder.h"

#define SYNC_BYTES ((uint64_t)16 << 20) /* so that no single call looks like a stall */

struct folder {
    struct storage storage;
    char *dir, *path;
    struct fetcher *fetcher;
    int fd; /* of the file that is being written */
    uint64_t unsynced_bytes;
};

static struct folder *folder_of(struct storage *s)
{
    return (struct folder *)s;
}

/* A DIR that has vanished is usually an unmounted share, and must not be created on the local disk
 * below its mount point. */
static int prepare(struct storage *s, bool was_used, struct err *e)
{
    const char *dir = folder_of(s)->dir;
    if (was_used && access(dir, F_OK) < 0 && errno == ENOENT)
        return err_set(e, ERR_UNAVAILABLE,
                       "%s does not exist; mount it, or create it to start a new mirror", dir);
    int rc = data_folder_check_mounted(dir, e);
    return rc < 0 ? rc : fs_mkdirs(s->name, 0700, e);
}

static int list(struct storage *s, struct listing *ret, struct err *e)
{
    return folder_list(s->name, ret, e);
}

static int64_t size(struct storage *s, const char *name, struct err *e)
{
    struct stat st;
    autofree char *path = xasprintf("%s/%s", s->name, name);
    if (stat(path, &st) < 0)
        return err_errno(e, errno == ESTALE ? ENOENT : errno, "%s", path);
    return st.st_size;
}

static int read_file(struct storage *s, const char *name, struct buf *out, struct err *e)
{
    autofd int fd = folder_open(s->name, name, e);
    if (fd < 0)
        return fd;
    int rc = fs_read_fd(fd, out->max, out, e);
    return rc < 0 ? err_wrap(e, "%s/%s", s->name, name) : 0;
}

static int read_index(struct storage *s, const char *pack, struct mpack *ret, struct err *e)
{
    autofd int fd = folder_open(s->name, pack, e);
    if (fd < 0)
        return fd;
    return mpack_read(fd, ret, e) < 0 ? err_wrap(e, "%s/%s", s->name, pack) : 0;
}

static int create(struct storage *s, const struct file *f, struct err *e)
{
    struct folder *folder = folder_of(s);
    folder->unsynced_bytes = 0;
    folder->fd = folder_create(s->name, f, e);
    return folder->fd < 0 ? folder->fd : 0;
}

static int append(struct storage *s, struct slice bytes, struct err *e)
{
    struct folder *folder = folder_of(s);
    if (fs_write_all(folder->fd, bytes.data, bytes.len, e) < 0)
        return err_wrap(e, "%s", s->name);
    folder->unsynced_bytes += bytes.len;
    if (folder->unsynced_bytes < SYNC_BYTES)
        return 0;
    if (fdatasync(folder->fd) < 0)
        return err_errno(e, errno, "%s", s->name);
    /* The local store has the same bytes; a second copy would only crowd the page cache. */
    IGNORE_RESULT(posix_fadvise(folder->fd, 0, 0, POSIX_FADV_DONTNEED));
    folder->unsynced_bytes = 0;
    return 0;
}

static int finish(struct storage *s, const struct file *f, int rc, struct err *e)
{
    return folder_finish(s->name, f, STEAL_FD(folder_of(s)->fd), rc, e);
}

static int create_mark(struct storage *s, const char *name)
{
    autofree char *path = xasprintf("%s/%s", s->name, name);
    return mknod(path, S_IFREG | 0600, 0) < 0 ? err_errno(NULL, errno, "%s", path) : 0;
}

static int trash(struct storage *s, const struct file *f, const struct file *to, struct err *e)
{
    return folder_trash(s->name, f, to, e);
}

static int restore(struct storage *s, const char *pack, struct err *e)
{
    autofd int fd = folder_open(s->name, pack, e);
    return fd < 0 ? fd : 0;
}

static int remove_file(struct storage *s, const char *name, struct err *e)
{
    return folder_remove(s->name, name, e);
}

static struct space measure(struct storage *s, uint64_t used)
{
    return space_measure(s->name, used);
}

static bool may_upload_late(struct storage *s)
{
    return folder_may_upload_late(s->name);
}

static int read_chunk(struct storage *s, const char *pack, uint64_t pack_bytes,
                      const struct entry *n, struct buf *out, struct err *e)
{
    (void)pack_bytes;
    return fetch_read(folder_of(s)->fetcher, pack, n, out, e);
}

static int open_pack(struct storage *s, const char *pack, struct err *e)
{
    return fetch_open(folder_of(s)->fetcher, pack, e);
}

static void close_folder(struct storage *s)
{
    struct folder *folder = folder_of(s);
    fetcher_stop(folder->fetcher);
    free(folder->dir);
    free(folder->path);
    free(folder);
}

int folder_storage_open(const char *dir, struct storage **ret, struct err *e)
{
    static const struct storage_ops ops = {
        .prepare = prepare,
        .list = list,
        .size = size,
        .read_file = read_file,
        .read_index = read_index,
        .create = create,
        .append = append,
        .finish = finish,
        .create_mark = create_mark,
        .trash = trash,
        .restore = restore,
        .remove = remove_file,
        .measure = measure,
        .may_upload_late = may_upload_late,
        .read_chunk = read_chunk,
        .open_pack = open_pack,
        .close = close_folder,
    };
    struct folder *folder = xcalloc(1, sizeof *folder);
    folder->dir = xstrdup(dir);
    folder->path = xasprintf("%s/mirror", dir);
    folder->storage.ops = &ops;
    folder->storage.name = folder->path;
    folder->storage.stall = "the file system does not respond";
    int rc = fetcher_start(folder->path, &folder->fetcher, e);
    if (rc < 0)
        close_folder(&folder->storage);
    else
        *ret = &folder->storage;
    return rc;
}
