/* Makes the disk be what a merge has given. */
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/alloc.h"
#include "base/sys.h"
#include "node/folder.h"

struct apply {
    const struct folder_conf *c;
    struct store *store;
    int late; /* something has changed meanwhile */
    struct err *e;
};

static int apply_level(struct apply *a, int dir, const struct folder *mine,
                       const struct folder *next);

/* Whether the disk is as it was read; `mine` NULL: nothing was there. */
static int is_as_read(struct apply *a, int dir, const char *name, const struct folder_entry *mine)
{
    struct stat st;
    int there = fstatat(dir, name, &st, AT_SYMLINK_NOFOLLOW) == 0;
    int64_t ctime_ns = there ? (int64_t)st.st_ctim.tv_sec * 1000000000 + st.st_ctim.tv_nsec : 0;
    int same = mine ? there && (mine->kind == FOLDER_SUB ? S_ISDIR(st.st_mode)
                                                         : ctime_ns == mine->ctime_ns)
                    : !there;
    a->late |= !same;
    return same;
}

/* ---- what goes ---- */

static int remove_entry(struct apply *a, int dir, const struct folder_entry *mine)
{
    static const struct folder nothing;
    if (!is_as_read(a, dir, mine->name, mine))
        return 0;
    if (mine->kind != FOLDER_SUB) {
        if (unlinkat(dir, mine->name, 0) < 0 && errno != ENOENT)
            return err_errno(a->e, errno, "removing %s", mine->name);
        return 0;
    }
    autofd int fd = openat(dir, mine->name, O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC);
    int rc = fd < 0 ? 0 : apply_level(a, fd, mine->sub, &nothing);
    /* it stays for what is not copied, or is new */
    if (rc >= 0)
        IGNORE_RESULT(unlinkat(dir, mine->name, AT_REMOVEDIR));
    return rc;
}

/* ---- what comes ---- */

static int write_part(struct apply *a, int fd, const struct chunk *c)
{
    for (size_t done = 0; done < c->len;) {
        ssize_t n = write(fd, c->data + done, c->len - done);
        if (n < 0)
            return err_errno(a->e, errno, "writing");
        done += (size_t)n;
    }
    return 0;
}

static int write_content(struct apply *a, int fd, const struct folder_entry *x)
{
    struct chunk c, part;
    int rc = store_get(a->store, &x->id, &c, a->e);
    if (rc < 0)
        return rc;
    if (!c.nrefs)
        rc = write_part(a, fd, &c);
    for (size_t i = 0; i < c.nrefs && rc >= 0; i++) {
        rc = store_get(a->store, &c.refs[i], &part, a->e);
        if (rc < 0)
            break;
        rc = write_part(a, fd, &part);
        chunk_free(&part);
    }
    chunk_free(&c);
    return rc;
}

static int fill_file(struct apply *a, int fd, const struct folder_entry *x, const struct stat *old)
{
    struct timespec times[2] = {{.tv_nsec = UTIME_OMIT},
                                {x->mtime_ns / 1000000000, x->mtime_ns % 1000000000}};
    int rc = write_content(a, fd, x);
    if (rc < 0)
        return rc;
    if (old)
        IGNORE_RESULT(fchown(fd, old->st_uid, old->st_gid)); /* only root may; else ours */
    return fchmod(fd, x->mode) < 0 || futimens(fd, times) < 0 ? err_errno(a->e, errno, "writing")
                                                              : 0;
}

/* The disk is not waited for: the caller does that for all files at once. */
static int write_file(struct apply *a, int dir, const struct folder_entry *x,
                      const struct folder_entry *mine)
{
    char hex[25], temp[48];
    struct stat old;
    int replaces = mine && fstatat(dir, x->name, &old, AT_SYMLINK_NOFOLLOW) == 0;
    sys_random_hex(hex, 12);
    snprintf(temp, sizeof temp, ".reitos-%s.tmp", hex);
    autofd int fd = openat(dir, temp, O_WRONLY | O_CREAT | O_EXCL | O_NOFOLLOW | O_CLOEXEC, 0600);
    if (fd < 0)
        return err_errno(a->e, errno, "%s", x->name);
    int rc = fill_file(a, fd, x, replaces ? &old : NULL);
    if (rc >= 0 && is_as_read(a, dir, x->name, mine) && renameat(dir, temp, dir, x->name) == 0)
        return 0;
    unlinkat(dir, temp, 0);
    return rc < 0 ? err_wrap(a->e, "%s", x->name) : 0;
}

static int write_link(struct apply *a, int dir, const struct folder_entry *x)
{
    struct chunk c;
    int rc = store_get(a->store, &x->id, &c, a->e);
    if (rc < 0)
        return rc;
    if (symlinkat(c.data, dir, x->name) < 0)
        rc = errno == EEXIST ? (a->late = 1) : err_errno(a->e, errno, "%s", x->name);
    chunk_free(&c);
    return rc;
}

static int enter(struct apply *a, int dir, const struct folder_entry *x,
                 const struct folder_entry *mine)
{
    static const struct folder nothing;
    struct folder *loaded = NULL;
    if (!mine && mkdirat(dir, x->name, 0700) < 0 && errno != EEXIST)
        return err_errno(a->e, errno, "%s", x->name);
    autofd int fd = openat(dir, x->name, O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC);
    if (fd < 0) {
        a->late = 1;
        return 0;
    }
    if ((!mine || mine->mode != x->mode) && fchmod(fd, x->mode) < 0)
        return err_errno(a->e, errno, "%s", x->name);
    int rc = x->sub ? 0 : folder_load(a->store, &x->id, &loaded, a->e);
    if (rc >= 0)
        rc = apply_level(a, fd, mine ? mine->sub : &nothing, x->sub ? x->sub : loaded);
    folder_free(loaded);
    return rc;
}

static int put_entry(struct apply *a, int dir, const struct folder_entry *x,
                     const struct folder_entry *mine)
{
    int rc = 0;
    if (mine && mine->kind != x->kind) {
        rc = remove_entry(a, dir, mine);
        mine = NULL;
    }
    if (rc < 0)
        return rc;
    if (x->kind == FOLDER_SUB)
        return enter(a, dir, x, mine);
    if (!is_as_read(a, dir, x->name, mine))
        return 0;
    if (x->kind == FOLDER_FILE)
        return write_file(a, dir, x, mine);
    rc = mine ? remove_entry(a, dir, mine) : 0;
    return rc < 0 ? rc : write_link(a, dir, x);
}

static int same(const struct folder_entry *a, const struct folder_entry *b)
{
    return a->kind == b->kind && a->mode == b->mode && a->mtime_ns == b->mtime_ns &&
           chunk_id_equal(&a->id, &b->id);
}

static int apply_level(struct apply *a, int dir, const struct folder *mine,
                       const struct folder *next)
{
    int rc = 0;
    for (size_t i = 0; i < mine->n && rc >= 0; i++)
        if (!mine->e[i].apart && !folder_any(next, mine->e[i].name))
            rc = remove_entry(a, dir, &mine->e[i]);
    for (size_t i = 0; i < next->n && rc >= 0; i++) {
        const struct folder_entry *x = &next->e[i], *was = folder_any(mine, x->name);
        if (!x->apart && !(was && (was->apart || same(was, x))))
            rc = put_entry(a, dir, x, was);
    }
    return rc;
}

int folder_apply(const struct folder_conf *c, const struct folder *mine, const struct folder *next,
                 struct err *e)
{
    struct apply a = {.c = c, .store = store_of(c->batch), .e = e};
    int rc = apply_level(&a, c->root->fd, mine, next);
    return rc < 0 ? rc : a.late;
}
