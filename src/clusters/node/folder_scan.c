/* What is on the disk, as chunks. */
#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/alloc.h"
#include "base/sys.h"
#include "node/folder.h"

/* A file that was written within so long before it was looked at may be written once more without
 * another time stamp. */
#define STAMP_NS 20000000

struct scan {
    const struct folder_conf *c;
    struct store *store;
    const struct chunk_id *base;
    dev_t dev;
    struct buf path; /* of the folder that is read, relative; "" or with a slash at its end */
    char *part;      /* FOLDER_PART bytes */
};

static int64_t ns(const struct timespec *t)
{
    return (int64_t)t->tv_sec * 1000000000 + t->tv_nsec;
}

static int compare(const void *a, const void *b)
{
    return strcmp(((const struct folder_entry *)a)->name, ((const struct folder_entry *)b)->name);
}

/* What the others know under a path: it stays so where this disk has nothing to say. 0: nothing. */
static int in_base(const struct scan *s, const char *name, struct folder_entry *ret)
{
    autofree char *path = xasprintf("%s%s", buf_str(&s->path), name);
    struct chunk_id at = *s->base;
    int found = 0;
    for (const char *p = path; *p; p += strcspn(p, "/"), p += *p == '/') {
        struct folder *f;
        autofree char *part = xstrndup(p, strcspn(p, "/"));
        if ((found && ret->kind != FOLDER_SUB) || folder_load(s->store, &at, &f, NULL) < 0)
            return 0;
        const struct folder_entry *x = folder_find(f, part);
        found = x != NULL;
        if (x) {
            *ret = *x;
            at = x->id;
        }
        folder_free(f);
        if (!found)
            return 0;
    }
    return found;
}

/* Something that is not copied. */
static void set_apart(const struct scan *s, const struct folder_entry *before,
                      struct folder_entry *x)
{
    char *name = x->name;
    *x = (struct folder_entry){0};
    if (before && before->apart && s->c->same_base)
        *x = *before;
    else if (!in_base(s, name, x))
        x->kind = FOLDER_NONE;
    x->name = name;
    x->sub = NULL;
    x->apart = 1;
}

/* ---- files ---- */

static int put_content(struct scan *s, int fd, struct folder_entry *x, struct err *e)
{
    autobuf struct buf ids = BUF_INIT(STORE_REFS_MAX * sizeof(struct chunk_id));
    int rc = 0;
    x->size = 0;
    for (;;) {
        size_t len = 0;
        ssize_t n = 0;
        while (len < FOLDER_PART && (n = read(fd, s->part + len, FOLDER_PART - len)) > 0)
            len += (size_t)n;
        if (n < 0)
            return err_errno(e, errno, "%s", x->name);
        if (!len && x->size)
            break;
        rc = store_put(s->c->batch, NULL, 0, s->part, len, &x->id, e);
        if (rc >= 0 && buf_append(&ids, &x->id, sizeof x->id) < 0)
            rc = err_set(e, ERR_TOO_LARGE, "%s%s: too large to be copied to other nodes",
                         buf_str(&s->path), x->name);
        x->size += len;
        if (rc < 0 || len < FOLDER_PART)
            break;
    }
    size_t parts = ids.len / sizeof x->id;
    return rc < 0 || parts < 2 ? rc
                               : store_put(s->c->batch, (const struct chunk_id *)(void *)ids.data,
                                           parts, NULL, 0, &x->id, e);
}

static int is_same(const struct scan *s, const struct folder_entry *x,
                   const struct folder_entry *before)
{
    return before && before->kind == x->kind && !before->apart && before->ino == x->ino && x->ino &&
           before->ctime_ns == x->ctime_ns && store_has(s->store, s->c->batch, &before->id);
}

/* ERR_IO and the like: it cannot be read. What the store says ends the scan. */
static int scan_file(struct scan *s, int dir, const struct folder_entry *before,
                     struct folder_entry *x, struct err *e)
{
    if (is_same(s, x, before)) {
        x->id = before->id;
        x->size = before->size;
        return 0;
    }
    autofd int fd = openat(dir, x->name, O_RDONLY | O_NOFOLLOW | O_NONBLOCK | O_CLOEXEC);
    if (fd < 0) {
        set_apart(s, before, x);
        return 0;
    }
    return put_content(s, fd, x, e);
}

static int scan_link(struct scan *s, int dir, const struct folder_entry *before,
                     struct folder_entry *x, struct err *e)
{
    ssize_t n = readlinkat(dir, x->name, s->part, FOLDER_PART);
    if (n >= 0)
        return store_put(s->c->batch, NULL, 0, s->part, (size_t)n, &x->id, e);
    set_apart(s, before, x);
    return 0;
}

/* ---- folders ---- */

static int scan_dir(struct scan *s, int fd, const struct folder *before, int depth,
                    struct folder **ret, struct err *e);

static int scan_sub(struct scan *s, int dir, const struct folder_entry *before,
                    struct folder_entry *x, int depth, struct err *e)
{
    struct folder_entry known;
    size_t at = s->path.len, shown = 0;
    int fd = openat(dir, x->name, O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC);
    if (fd < 0 || depth > FOLDER_DEPTH_MAX) {
        if (fd >= 0)
            close(fd);
        set_apart(s, before, x);
        return 0;
    }
    buf_add(&s->path, "%s/", x->name);
    int rc = scan_dir(s, fd, before ? before->sub : NULL, depth, &x->sub, e);
    s->path.len = at;
    s->path.data[at] = '\0';
    if (rc < 0)
        return rc;
    for (size_t i = 0; i < x->sub->n; i++)
        shown += x->sub->e[i].kind != FOLDER_NONE;
    /* else a folder that was deleted elsewhere would come back for its hidden files */
    if (!shown && x->sub->n && !in_base(s, x->name, &known)) {
        folder_free(x->sub);
        set_apart(s, before, x);
    }
    return 0;
}

static int is_ours(const struct scan *s, const struct stat *st, const char *name)
{
    return !strncmp(name, ".reitos-", 8) || (name[0] == '.' && !s->c->hidden) ||
           st->st_dev != s->dev || (st->st_dev == s->c->data_dev && st->st_ino == s->c->data_ino);
}

static int scan_entry(struct scan *s, int dir, const struct folder *before, struct folder_entry *x,
                      int depth, struct err *e)
{
    struct stat st;
    const struct folder_entry *was = before ? folder_any(before, x->name) : NULL;
    if (fstatat(dir, x->name, &st, AT_SYMLINK_NOFOLLOW) < 0 || is_ours(s, &st, x->name)) {
        set_apart(s, was, x);
        return 0;
    }
    x->mode = st.st_mode & 0777;
    x->ctime_ns = ns(&st.st_ctim);
    x->ino = sys.wall_us() * 1000 - x->ctime_ns < STAMP_NS ? 0 : st.st_ino;
    if (S_ISREG(st.st_mode)) {
        x->kind = FOLDER_FILE;
        x->mtime_ns = ns(&st.st_mtim);
        return scan_file(s, dir, was, x, e);
    }
    if (S_ISDIR(st.st_mode)) {
        x->kind = FOLDER_SUB;
        return scan_sub(s, dir, was, x, depth + 1, e);
    }
    x->kind = S_ISLNK(st.st_mode) ? FOLDER_LINK : FOLDER_NONE;
    if (x->kind == FOLDER_LINK)
        return scan_link(s, dir, was, x, e);
    set_apart(s, was, x);
    return 0;
}

/* Takes `fd`. */
static int list_names(int fd, struct folder *f, struct err *e)
{
    const struct dirent *d;
    DIR *dir = fdopendir(fd);
    if (!dir) {
        close(fd);
        return err_errno(e, errno, "listing a folder");
    }
    while ((d = readdir(dir))) {
        if (!strcmp(d->d_name, ".") || !strcmp(d->d_name, ".."))
            continue;
        ARRAY_APPEND(f->e, f->n, (struct folder_entry){.name = xstrdup(d->d_name)});
    }
    closedir(dir);
    if (f->n)
        qsort(f->e, f->n, sizeof *f->e, compare);
    return 0;
}

/* Takes `fd`. */
static int scan_dir(struct scan *s, int fd, const struct folder *before, int depth,
                    struct folder **ret, struct err *e)
{
    struct folder *f = xcalloc(1, sizeof *f);
    autofd int dir = dup(fd);
    int rc = list_names(fd, f, e);
    for (size_t i = 0; i < f->n && rc >= 0; i++)
        rc = scan_entry(s, dir, before, &f->e[i], depth, e);
    if (rc >= 0)
        *ret = f;
    else
        folder_free(f);
    return rc;
}

int folder_scan(const struct folder_conf *c, const struct folder *before,
                const struct chunk_id *base, struct folder **ret, struct err *e)
{
    struct stat st;
    autofree char *part = xmalloc(FOLDER_PART);
    int fd = openat(c->root->fd, ".", O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (fd < 0 || fstat(fd, &st) < 0) {
        if (fd >= 0)
            close(fd);
        return err_errno(e, errno, "%s", c->root->path);
    }
    struct scan s = {.c = c,
                     .store = store_of(c->batch),
                     .base = base,
                     .dev = st.st_dev,
                     .path = BUF_INIT(FOLDER_DEPTH_MAX * 300),
                     .part = part};
    int rc = scan_dir(&s, fd, before, 0, ret, e);
    buf_free(&s.path);
    return rc;
}
