#include "state/matcher.h"

#include <assert.h>
#include <errno.h>
#include <fcntl.h>
#include <string.h>
#include <sys/param.h>
#include <unistd.h>

#include "base/alloc.h"
#include "base/bytes.h"
#include "base/files/fs.h"
#include "base/formats/number.h"
#include "state/reference.h"
#include "store/attached.h"

#define CURSORS_MAX 8     /* related models may agree at the start of a tensor */
#define CANDIDATES_MAX 32 /* ranges that are compared with one piece */
#define MISSES_MAX 16     /* consecutive pieces that differ, after which a range is given up */
#define VARIETY_MIN 16    /* distinct byte values; as in model_catalog.py */
#define RUN_BYTES ((size_t)32 << 20) /* the longest run of pieces in a pack */

struct file {
    const json_t *offered;
    enum { FILE_UNSEEN, FILE_USABLE, FILE_REFUSED } state;
    struct stat status; /* when it was first opened */
    struct chunk_id id; /* of its description; none until a piece refers to it */
};

struct range {
    uint64_t key; /* its first 8 bytes */
    uint64_t offset, end;
    struct file *file;
};

struct cursor { /* a range that recent pieces have matched */
    struct range rest;
    int fd;
    unsigned misses; /* 0: it holds the current piece, which ends at rest.offset */
};

struct matcher {
    json_t *offer, *dependencies;
    const char *mirror; /* "" without one */
    struct file *files;
    struct range *ranges; /* sorted by key */
    size_t nranges;
    struct cursor cursors[CURSORS_MAX];
    size_t ncursors;
};

/* ---- the offer ---- */

static int compare_ranges(const void *a, const void *b)
{
    const struct range *x = a, *y = b;
    if (x->key != y->key)
        return COMPARE(x->key, y->key);
    if (x->file != y->file)
        return COMPARE(x->file, y->file);
    return COMPARE(x->offset, y->offset);
}

static void add_ranges(struct matcher *m, struct file *file)
{
    const json_t *list = json_object_get(file->offered, "ranges");
    m->ranges = xrealloc(m->ranges, (m->nranges + json_array_size(list) + 1) * sizeof *m->ranges);
    json_foreach_item(item, list) {
        json_int_t key, offset, end;
        if (json_unpack(item, "[III]", &key, &offset, &end) == 0 && 0 <= offset && offset < end)
            m->ranges[m->nranges++] =
                (struct range){(uint64_t)key, (uint64_t)offset, (uint64_t)end, file};
    }
}

struct matcher *matcher_new(json_t *offer)
{
    const json_t *files = json_object_get(offer, "files");
    if (json_array_size(files) == 0)
        return NULL;
    struct matcher *m = xcalloc(1, sizeof *m);
    m->offer = json_incref(offer);
    m->dependencies = json_array();
    m->mirror = json_get_str(offer, "mirror", "");
    m->files = xcalloc(json_array_size(files), sizeof *m->files);
    for (size_t i = 0; i < json_array_size(files); i++) {
        m->files[i].offered = json_array_get(files, i);
        add_ranges(m, &m->files[i]);
    }
    if (m->nranges > 0)
        qsort(m->ranges, m->nranges, sizeof *m->ranges, compare_ranges);
    return m;
}

static void close_cursors(struct matcher *m)
{
    while (m->ncursors > 0)
        close(m->cursors[--m->ncursors].fd);
}

void matcher_free(struct matcher *m)
{
    if (!m)
        return;
    close_cursors(m);
    json_decref(m->offer);
    json_decref(m->dependencies);
    free(m->files);
    free(m->ranges);
    free(m);
}

json_t *matcher_dependencies(const struct matcher *m)
{
    if (!m || json_array_size(m->dependencies) == 0)
        return NULL;
    return json_incref(m->dependencies);
}

/* ---- files ---- */

static json_int_t modified_ns(const struct stat *st)
{
    uint64_t ns = (uint64_t)st->st_mtim.tv_sec * 1000000000 + (uint64_t)st->st_mtim.tv_nsec;
    return (json_int_t)ns;
}

static const char *path_of(const struct file *f)
{
    return json_get_str(f->offered, "path", "");
}

/* A version in a mirror must not depend on the local disk of one machine. */
static bool is_reachable(const struct matcher *m, const struct file *f)
{
    struct stat mirror;
    if (!*m->mirror || fs_network_type(path_of(f)))
        return true;
    return stat(m->mirror, &mirror) == 0 && mirror.st_dev == f->status.st_dev;
}

/* A fresh download may not be on the disk yet. Read-only file systems have nothing to flush. */
static bool make_durable(int fd)
{
    return fdatasync(fd) == 0 || errno == EINVAL || errno == EROFS;
}

/* Returns -1 if the file cannot be used, or has changed during this save. */
static int open_file(const struct matcher *m, struct file *f)
{
    struct stat st;
    if (f->state == FILE_REFUSED)
        return -1;
    autofd int fd = open(path_of(f), O_RDONLY | O_NONBLOCK | O_CLOEXEC);
    bool usable = fd >= 0 && fstat(fd, &st) == 0 && S_ISREG(st.st_mode);
    if (usable && f->state == FILE_UNSEEN) {
        f->status = st;
        usable = is_reachable(m, f) && make_durable(fd);
    }
    if (!usable || st.st_ino != f->status.st_ino || modified_ns(&st) != modified_ns(&f->status)) {
        f->state = FILE_REFUSED;
        return -1;
    }
    f->state = FILE_USABLE;
    return STEAL_FD(fd);
}

/* Stores the description of a file, and protects the file if it can. */
static int depend_on(struct matcher *m, struct store_batch *b, struct file *f, int fd,
                     struct err *e)
{
    struct stat st = f->status, linked;
    const char *path = path_of(f);
    /* With the inode and time, a file that replaces this one gets a link of its own. */
    autojson json_t *description = json_pack("{s:s,s:s,s:s,s:I,s:I}", "path", path, "name",
                                             json_get_str(f->offered, "name", ""), "model",
                                             json_get_str(f->offered, "model", ""), "inode",
                                             (json_int_t)st.st_ino, "modified", modified_ns(&st));
    autofree char *text = json_text(description);
    int rc = store_put(b, NULL, 0, text, strlen(text), &f->id, e);
    if (rc < 0)
        return rc;
    autofree char *link = attached_path(store_of(b), &f->id);
    /* A link on this machine would hide a deletion that breaks the version on all others. */
    if (!*m->mirror && attached_add(b, &f->id, fd) && stat(link, &linked) == 0) {
        path = link;
        if (linked.st_ino != st.st_ino) /* a reflink */
            st = linked;
    }
    json_array_append_new(m->dependencies, json_pack("[sIII]", path, (json_int_t)st.st_ino,
                                                     (json_int_t)st.st_size, modified_ns(&st)));
    return 0;
}

/* ---- matching ---- */

/* Zeros and masks equal a model's by coincidence, and must not make a variable depend on it. */
static bool is_varied(struct slice piece)
{
    bool seen[256] = {false};
    const uint8_t *bytes = piece.data;
    unsigned count = 0;
    for (size_t i = 0; i < piece.len && count < VARIETY_MIN; i++) {
        count += !seen[bytes[i]];
        seen[bytes[i]] = true;
    }
    return count == VARIETY_MIN;
}

/* Moves the cursor past `piece`. False if the cursor is of no further use. */
static bool advance(struct cursor *c, struct slice piece)
{
    char held[STORE_PIECE];
    assert(piece.len <= sizeof held);
    if (piece.len > c->rest.end - c->rest.offset ||
        pread(c->fd, held, piece.len, (off_t)c->rest.offset) != (ssize_t)piece.len)
        return false;
    c->rest.offset += piece.len;
    c->misses++;
    if (memcmp(held, piece.data, piece.len) == 0)
        c->misses = 0;
    return c->misses <= MISSES_MAX;
}

static void advance_cursors(struct matcher *m, struct slice piece)
{
    size_t kept = 0;
    for (size_t i = 0; i < m->ncursors; i++) {
        if (advance(&m->cursors[i], piece))
            m->cursors[kept++] = m->cursors[i];
        else
            close(m->cursors[i].fd);
    }
    m->ncursors = kept;
}

static size_t first_range_from(const struct matcher *m, uint64_t key)
{
    size_t low = 0, high = m->nranges;
    while (low < high) {
        size_t middle = low + (high - low) / 2;
        if (m->ranges[middle].key < key)
            low = middle + 1;
        else
            high = middle;
    }
    return low;
}

/* If any ranges start with `piece`, they replace the cursors. */
static void start_cursors(struct matcher *m, struct slice piece)
{
    uint64_t key = get_le64(piece.data);
    size_t first = first_range_from(m, key), end = MIN(m->nranges, first + CANDIDATES_MAX);
    size_t started = 0;
    for (size_t i = first; i < end && m->ranges[i].key == key && started < CURSORS_MAX; i++) {
        struct cursor c = {.rest = m->ranges[i], .fd = open_file(m, m->ranges[i].file)};
        if (c.fd < 0)
            continue;
        if (!advance(&c, piece) || c.misses > 0) {
            close(c.fd);
            continue;
        }
        if (started++ == 0)
            close_cursors(m);
        m->cursors[m->ncursors++] = c;
    }
}

/* Prefers a file that the save depends on already. */
static const struct cursor *matching_cursor(const struct matcher *m)
{
    const struct cursor *found = NULL;
    for (const struct cursor *c = m->cursors; c < m->cursors + m->ncursors; c++) {
        if (c->misses > 0)
            continue;
        if (!chunk_id_is_none(&c->rest.file->id))
            return c;
        if (!found)
            found = c;
    }
    return found;
}

static const struct cursor *find_piece(struct matcher *m, struct slice piece)
{
    advance_cursors(m, piece);
    if (!matching_cursor(m) && piece.len == STORE_PIECE)
        start_cursors(m, piece);
    const struct cursor *found = matching_cursor(m);
    return found && is_varied(piece) ? found : NULL;
}

static int put_reference(struct matcher *m, struct store_batch *b, const struct cursor *c,
                         struct slice piece, struct chunk_id *ret, struct err *e)
{
    struct file *f = c->rest.file;
    int rc = 0;
    if (chunk_id_is_none(&f->id))
        rc = depend_on(m, b, f, c->fd, e);
    if (rc == 0)
        rc = reference_put_piece(b, &f->id, c->rest.offset - piece.len, piece, ret, e);
    store_stream_consumed(b, piece.data, piece.len);
    return rc;
}

int matcher_put_reference(struct matcher *m, struct store_batch *b, struct slice piece,
                          struct chunk_id *ret, struct err *e)
{
    const struct cursor *c = m ? find_piece(m, piece) : NULL;
    if (!c)
        return 0;
    int rc = put_reference(m, b, c, piece, ret, e);
    return rc < 0 ? rc : 1;
}

int matcher_put_pieces(struct matcher *m, struct store_batch *b, const void *data, size_t len,
                       struct chunk_id *ids, struct err *e)
{
    const char *bytes = data;
    size_t stored = 0; /* pieces that are copied wait, so that they are stored in long runs */
    for (size_t at = 0; m && at < len; at += STORE_PIECE) {
        struct slice piece = {bytes + at, MIN(STORE_PIECE, len - at)};
        const struct cursor *c = find_piece(m, piece);
        int rc = 0;
        if (c || at - stored == RUN_BYTES) {
            rc = store_put_pieces(b, bytes + stored, at - stored, ids + stored / STORE_PIECE, e);
            stored = at;
        }
        if (c && rc == 0) {
            rc = put_reference(m, b, c, piece, &ids[at / STORE_PIECE], e);
            stored += piece.len;
        }
        if (rc < 0)
            return rc;
    }
    return store_put_pieces(b, bytes + stored, len - stored, ids + stored / STORE_PIECE, e);
}
