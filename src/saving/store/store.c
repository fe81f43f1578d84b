#include "store/store.h"

#include <assert.h>
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <string.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/alloc.h"
#include "base/bytes.h"
#include "base/crypto.h"
#include "base/files/fs.h"
#include "base/formats/text.h"
#include "store/fallback.h"
#include "store/store_int.h"

#define FORMAT_TEXT "reitos-store 1\n"

/* ---- opening and closing ---- */

static int busy(const struct store *s, struct err *e)
{
    char text[32] = "";
    ssize_t n = pread(s->lock_fd, text, sizeof text - 1, 0);
    text[n > 0 ? strcspn(text, "\n") : 0] = '\0';
    return err_set(e, ERR_BUSY, "%s is in use by process %s; stop it first", s->path,
                   *text ? text : "(unknown)");
}

static int take_lock(struct store *s, struct err *e)
{
    autofree char *path = xasprintf("%s/lock", s->path);
    s->lock_fd = open(path, O_RDWR | O_CREAT | O_CLOEXEC, 0600);
    if (s->lock_fd < 0)
        return err_errno(e, errno, "%s", path);
    if (flock(s->lock_fd, LOCK_EX | LOCK_NB) < 0)
        return errno == EWOULDBLOCK ? busy(s, e) : err_errno(e, errno, "%s", path);
    char pid[32];
    int len = snprintf(pid, sizeof pid, "%d\n", (int)getpid());
    /* The number is a help to people only; a full disk may not keep a store from being read. */
    if (ftruncate(s->lock_fd, 0) == 0)
        IGNORE_RESULT(pwrite(s->lock_fd, pid, (size_t)len, 0));
    return 0;
}

long format_of_store(const char *text)
{
    return text_starts_with(text, "reitos-store ") ? strtol(text + 13, NULL, 10) : 0;
}

static int check_format(struct store *s, struct err *e)
{
    autofree char *path = xasprintf("%s/format", s->path);
    autobuf struct buf text = BUF_INIT(STORE_FORMAT_MAX);
    int r = fs_read_path(path, STORE_FORMAT_MAX, &text, e);
    if (r == 0 && !strncmp(buf_str(&text), FORMAT_TEXT, text.len) &&
        !format_of_store(buf_str(&text)))
        r = err_set(e, ERR_NOT_FOUND, "%s is cut off", path); /* packs name their format, too */
    if (r == ERR_NOT_FOUND && !s->options.read_only)
        return fs_write_path(path, FORMAT_TEXT, strlen(FORMAT_TEXT), 0600, e);
    if (r < 0)
        return r;
    long format = format_of_store(buf_str(&text));
    if (!format)
        return err_set(e, ERR_INVALID,
                       "%s is not a store format file; run `reitos store repair`, or move it away",
                       path);
    if (format != STORE_FORMAT)
        return err_set(e, ERR_UNSUPPORTED,
                       "%s has format %ld, this program knows %d: use the program that wrote it",
                       s->path, format, STORE_FORMAT);
    return 0;
}

static int open_parts(struct store *s, struct err *e)
{
    autofree char *packs = xasprintf("%s/packs", s->path);
    int r = s->options.read_only ? 0 : fs_mkdirs(s->path, 0700, e);
    if (r == 0 && !s->options.read_only)
        r = take_lock(s, e);
    if (r == 0)
        r = check_format(s, e);
    if (r == 0 && !s->options.read_only)
        r = fs_mkdirs(packs, 0700, e);
    if (r < 0)
        return r;
    s->dirfd = open(packs, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (s->dirfd < 0)
        return err_errno(e, errno, "%s", packs);
    return s->options.defers_loading ? 0 : packs_load(s, e);
}

int store_load(struct store *s, struct err *e)
{
    if (!s->options.defers_loading)
        return 0;
    s->options.defers_loading = 0;
    return packs_load(s, e);
}

static bool is_removed(int fd)
{
    struct stat st;
    return fd < 0 || (fstat(fd, &st) == 0 && st.st_nlink == 0);
}

int recreate_store(struct store *s, struct err *e)
{
    autofree char *packs = xasprintf("%s/packs", s->path);
    autofree uint32_t *numbers = NULL;
    size_t n = 0;
    int r = fs_mkdirs(packs, 0700, e);
    if (r == 0 && is_removed(s->lock_fd)) {
        int old = s->lock_fd;
        r = take_lock(s, e);
        if (old >= 0)
            close(old);
        if (r < 0 && s->lock_fd >= 0)
            close(STEAL_FD(s->lock_fd));
    }
    if (r < 0 || (r = check_format(s, e)) < 0)
        return r;
    autofd int fd = open(packs, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    r = fd < 0 ? err_errno(e, errno, "%s", packs) : pack_list(fd, &numbers, &n, e);
    if (r == 0 && n > 0)
        r = err_set(e, ERR_CONFLICT, "%s was replaced while it was in use; restart the server",
                    s->path);
    if (r < 0)
        return r;
    packs_look(s);
    s->bytes = s->damaged = 0;
    /* Other threads use the descriptor without the lock. */
    return dup3(fd, s->dirfd, O_CLOEXEC) < 0 ? err_errno(e, errno, "%s", packs) : 0;
}

int store_open(const char *path, const struct store_options *o, struct store **ret, struct err *e)
{
    struct store *s = xcalloc(1, sizeof *s);
    s->path = xstrdup(path);
    s->options = *o;
    s->fd = s->dirfd = s->lock_fd = -1;
    s->generation = 1;
    pthread_mutex_init(&s->appending, NULL);
    pthread_mutex_init(&s->lock, NULL);
    pthread_mutex_init(&s->collecting, NULL);
    pthread_cond_init(&s->synced, NULL);
    int r = open_parts(s, e);
    if (r < 0) {
        store_close(s);
        return r;
    }
    *ret = s;
    return 0;
}

void store_close(struct store *s)
{
    if (!s)
        return;
    if (s->remote)
        s->remote->close(s->remote_arg);
    if (packs_seal(s, NULL) < 0) /* then the next opening reads the pack whole */
        close(s->fd);
    if (s->dirfd >= 0)
        close(s->dirfd);
    if (s->lock_fd >= 0)
        close(s->lock_fd);
    index_free(&s->index);
    pthread_cond_destroy(&s->synced);
    pthread_mutex_destroy(&s->collecting);
    pthread_mutex_destroy(&s->lock);
    pthread_mutex_destroy(&s->appending);
    free(s->held);
    free(s->path);
    free(s);
}

/* ---- batches ---- */

const char *store_path(const struct store *s)
{
    return s->path;
}

struct store_batch *store_begin(struct store *s)
{
    struct store_batch *b = xcalloc(1, sizeof *b);
    b->store = s;
    pthread_mutex_lock(&s->lock);
    b->generation = ++s->generation;
    b->losses = s->losses;
    b->alone = !s->batches;
    b->number = s->number;
    b->tail = s->fd >= 0 ? s->tail : UINT64_MAX;
    b->bytes = s->bytes;
    b->next = s->batches;
    b->link = &s->batches;
    if (b->next)
        b->next->link = &b->next;
    s->batches = b;
    pthread_mutex_unlock(&s->lock);
    return b;
}

void store_end(struct store_batch *b)
{
    if (!b)
        return;
    pthread_mutex_lock(&b->store->lock);
    *b->link = b->next;
    if (b->next)
        b->next->link = b->link;
    pthread_mutex_unlock(&b->store->lock);
    index_free(&b->dry.skipped);
    free(b);
}

void store_drop(struct store_batch *b)
{
    struct store *s = b->store;
    if (pthread_mutex_trylock(&s->collecting) != 0)
        return;
    pthread_mutex_lock(&s->lock);
    if (b->alone && b->generation == s->generation && !s->syncing) {
        packs_cut(s, b->number, b->tail);
        s->bytes = b->bytes;
    }
    pthread_mutex_unlock(&s->lock);
    pthread_mutex_unlock(&s->collecting);
}

void store_exempt(struct store_batch *b)
{
    b->exempt = 1;
}

struct store *store_of(const struct store_batch *b)
{
    return b->store;
}

int store_is_oldest(const struct store_batch *b)
{
    pthread_mutex_lock(&b->store->lock);
    int oldest = !b->next;
    pthread_mutex_unlock(&b->store->lock);
    return oldest;
}

/* With the lock held: 1 when the chunk is there, which also keeps it for open batches. */
static int touch(struct store *s, const struct chunk_id *id)
{
    struct entry *n = index_find(&s->index, id);
    if (n)
        n->touched = s->generation;
    return n != NULL;
}

int store_has(struct store *s, struct store_batch *b, const struct chunk_id *id)
{
    pthread_mutex_lock(&s->lock);
    int there = b ? touch(s, id) : index_find(&s->index, id) != NULL;
    pthread_mutex_unlock(&s->lock);
    return there;
}

int store_refers(struct store *s, const struct chunk_id *id)
{
    struct entry n;
    return (remote_find_local(s, id, &n) || remote_find(s, id, &n)) && (n.flags & ENTRY_REFS);
}

/* ---- putting ---- */

int store_put(struct store_batch *b, const struct chunk_id *refs, size_t nrefs, const void *data,
              size_t len, struct chunk_id *ret, struct err *e)
{
    if (len > STORE_CHUNK_MAX || nrefs > STORE_REFS_MAX)
        return err_set(e, ERR_TOO_LARGE, "a chunk of %zu bytes and %zu references", len, nrefs);
    struct store *s = b->store;
    uint8_t count[4];
    put_le32(count, (uint32_t)nrefs);
    struct slice body[3] = {{count, sizeof count}, {refs, nrefs * sizeof *refs}, {data, len}};
    struct entry n = {.flags = nrefs ? ENTRY_REFS : 0};
    int r = chunk_id_of(chunk_algo_default(), body, 3, &n.id);
    if (r < 0)
        return err_set(e, r, "hashing a chunk");
    if (store_has(s, b, &n.id)) {
        store_stream_consumed(b, data, len);
        *ret = n.id;
        return 0;
    }
    n.plain = n.stored = (uint32_t)(sizeof count + nrefs * sizeof *refs + len);
    for (int i = 0; i < 3; i++)
        n.crc = crc32c(n.crc, body[i].data, body[i].len);
    autobuf struct buf packed = BUF_INIT(2 * PACK_BODY_MAX);
    packs_compress(&n, body, 3, 1, &packed);
    struct slice small = {packed.data, packed.len};
    packs_lock_tail(s);
    s->exempt = b->exempt;
    /* Another thread may have put it meanwhile. */
    if (!touch(s, &n.id) && (r = ceiling_admit(b, &n, 1, e)) > 0)
        r = packs_append_chunk(s, &n, packed.len ? &small : body, packed.len ? 1 : 3, e);
    s->exempt = 0;
    packs_unlock_tail(s);
    store_stream_consumed(b, data, len);
    if (r == 0)
        *ret = n.id;
    return r;
}

size_t store_pieces(size_t len)
{
    return (len + STORE_PIECE - 1) / STORE_PIECE;
}

struct entry piece_entry(const struct slice *piece)
{
    /* In one part: after a separate count of references, BLAKE3 would hash the first KiBs of each
     * piece without its vector instructions. */
    uint8_t flat[4 + STORE_PIECE];
    struct slice body = {flat, 4 + piece->len};
    put_le32(flat, 0);
    memcpy(flat + 4, piece->data, piece->len);
    struct entry n = {.flags = ENTRY_PIECE,
                      .stored = (uint32_t)piece->len,
                      .plain = (uint32_t)piece->len,
                      .crc = crc32c(0, flat + 4, piece->len)};
    IGNORE_RESULT(chunk_id_of(chunk_algo_default(), &body, 1, &n.id)); /* its own algorithm */
    return n;
}

/* A very large save would fill the page cache at the expense of the user's data, and allocating
 * fresh pages is most of its cost. Evicting each sealed pack lets the next one reuse its pages. */
static void evict_pack(const struct store *s, uint32_t number)
{
    autofd int fd = -1;
    if (packs_open(s, number, &fd, NULL) == 0)
        IGNORE_RESULT(posix_fadvise(fd, 0, 0, POSIX_FADV_DONTNEED)); /* only costs memory */
}

int put_run(struct store_batch *b, const struct entry *entries, const struct slice *pieces,
            size_t n, bool direct, struct err *e)
{
    struct store *s = b->store;
    struct entry fresh[PACK_RUN_MAX];
    struct slice data[PACK_RUN_MAX];
    size_t count = 0;
    int r = 0;
    packs_lock_tail(s);
    for (size_t i = 0; i < n; i++) {
        if (touch(s, &entries[i].id))
            continue;
        fresh[count] = entries[i];
        data[count++] = pieces[i];
    }
    s->exempt = b->exempt;
    uint32_t pack = s->number;
    if (count && (r = ceiling_admit(b, fresh, count, e)) > 0)
        r = packs_append_run(s, fresh, data, count, direct, e);
    s->exempt = 0;
    int sealed = s->number != pack;
    packs_unlock_tail(s);
    b->piece_bytes += count * STORE_PIECE;
    if (sealed && b->piece_bytes > STORE_CACHED_BYTES)
        evict_pack(s, pack);
    return r;
}

int store_put_pieces(struct store_batch *b, const void *data, size_t len, struct chunk_id *ids,
                     struct err *e)
{
    struct entry entries[PACK_RUN_MAX];
    struct slice pieces[PACK_RUN_MAX];
    size_t all = store_pieces(len);
    for (size_t first = 0; first < all; first += PACK_RUN_MAX) {
        size_t n = all - first < PACK_RUN_MAX ? all - first : PACK_RUN_MAX;
        for (size_t i = 0; i < n; i++) {
            size_t at = (first + i) * STORE_PIECE;
            pieces[i].data = (const char *)data + at;
            pieces[i].len = len - at < STORE_PIECE ? len - at : STORE_PIECE;
            entries[i] = piece_entry(&pieces[i]);
            ids[first + i] = entries[i].id;
        }
        int r = put_run(b, entries, pieces, n, false, e);
        if (r < 0)
            return r;
        store_stream_consumed(b, pieces[0].data, (n - 1) * STORE_PIECE + pieces[n - 1].len);
    }
    return 0;
}

/* With the lock held, which is released meanwhile. */
static int sync_pack(struct store *s, struct err *e)
{
    uint64_t covered = s->written, tail = s->tail, from = s->durable_tail;
    uint32_t number = s->number;
    autofd int fd = fcntl(s->fd, F_DUPFD_CLOEXEC, 0); /* the pack may be closed meanwhile */
    s->syncing = 1;
    pthread_mutex_unlock(&s->lock);
    int r = fd >= 0 && fdatasync(fd) == 0 ? 0 : err_errno(e, errno, "%s: syncing", s->path);
    pthread_mutex_lock(&s->lock);
    s->syncing = 0;
    if (r < 0) {
        packs_lose(s, number, from);
    } else if (s->durable < covered) {
        s->durable = covered;
        if (s->number == number)
            s->durable_tail = tail;
    }
    pthread_cond_broadcast(&s->synced);
    return r;
}

/* One thread syncs; those that come meanwhile wait, and one of them syncs what it did not
 * cover. */
int store_sync(struct store_batch *b, struct err *e)
{
    struct store *s = b->store;
    int r = 0;
    assert(!b->dry.active);
    pthread_mutex_lock(&s->lock);
    uint64_t want = s->written;
    while (s->durable < want && r == 0) {
        if (s->syncing)
            pthread_cond_wait(&s->synced, &s->lock);
        else
            r = sync_pack(s, e);
    }
    packs_look(s);
    if (r == 0 && s->losses != b->losses)
        r = err_set(e, ERR_IO, "%s: the disk failed, or files there were removed", s->path);
    pthread_mutex_unlock(&s->lock);
    return r;
}

/* ---- getting ---- */

/* Takes a body apart where it lies. */
static int parse_body(const struct entry *n, struct buf *body, struct chunk *ret)
{
    struct chunk c = {0};
    if (n->flags & ENTRY_PIECE) {
        c.data = body->data;
        c.len = body->len;
    } else {
        if (body->len < 4)
            return ERR_IO;
        c.nrefs = get_le32(body->data);
        if (c.nrefs > STORE_REFS_MAX || body->len - 4 < c.nrefs * CHUNK_ID_BYTES)
            return ERR_IO;
        c.refs = (struct chunk_id *)(void *)(body->data + 4);
        c.data = body->data + 4 + c.nrefs * CHUNK_ID_BYTES;
        c.len = body->len - 4 - c.nrefs * CHUNK_ID_BYTES;
    }
    c.memory = buf_steal(body);
    *ret = c;
    return 0;
}

static __thread struct store_fallback *fallback;

void store_use_fallback(struct store_fallback *f)
{
    fallback = f;
}

int store_get(struct store *s, const struct chunk_id *id, struct chunk *ret, struct err *e)
{
    char text[CHUNK_ID_TEXT];
    struct entry n;
    if (fallback && !remote_find_local(s, id, &n) && !remote_find(s, id, &n))
        return fallback->get(fallback, id, ret, e);
    autobuf struct buf body = BUF_INIT(PACK_BODY_MAX);
    int r = s->remote ? remote_read(s, id, &n, &body, e) : packs_read(s, id, &n, &body, e);
    if (r == 0 && parse_body(&n, &body, ret) < 0)
        r = err_set(e, ERR_IO, "%s: chunk %s is malformed", s->path, chunk_id_text(id, text));
    return r;
}

void chunk_free(struct chunk *c)
{
    free(c->memory);
    *c = (struct chunk){0};
}

int store_locate(struct store *s, const struct chunk_id *id, struct store_place *ret, int *ret_fd,
                 struct err *e)
{
    char text[CHUNK_ID_TEXT];
    for (int again = 0;; again++) {
        struct entry n;
        bool local = remote_find_local(s, id, &n);
        if (!local && !remote_find(s, id, &n))
            return err_set(e, ERR_NOT_FOUND, "%s: no chunk %s", s->path, chunk_id_text(id, text));
        if ((n.flags & (ENTRY_PIECE | ENTRY_ZSTD)) != ENTRY_PIECE)
            return err_set(e, ERR_UNSUPPORTED, "chunk %s cannot be mapped",
                           chunk_id_text(id, text));
        if (!local)
            return remote_locate(s, &n, ret, ret_fd, e);
        int r = ret_fd ? packs_open(s, n.pack, ret_fd, e) : 0;
        if (r == ERR_NOT_FOUND && again < 3)
            continue; /* moved meanwhile */
        if (r == 0)
            *ret = (struct store_place){n.pack, n.offset, n.plain};
        return r;
    }
}
