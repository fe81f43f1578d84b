/* The packs of one store: loading them, appending to the last, reading. */
#include <errno.h>
#include <fcntl.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <unistd.h>
#include <zstd.h>

#include "base/alloc.h"
#include "base/bytes.h"
#include "base/crypto.h"
#include "store/pack_int.h"
#include "store/store_int.h"

/* Outputs, control records and notebooks lie on the same disk, and are worth more than versions. */
#define RESERVE_MAX ((uint64_t)16 << 20)
#define RESERVE_SHARE 20
#define WRITEBACK_MIN ((size_t)1 << 20) /* runs from this size go to the disk at once */
#define ROOM_STEP ((uint64_t)16 << 20)  /* to be written until the disk is asked again */

/* Puts the pack's name before the message, if the caller wants one. */
static int named(const struct store *s, uint32_t number, int code, struct err *e)
{
    char name[PACK_NAME_MAX];
    if (e)
        IGNORE_RESULT(err_wrap(e, "%s/packs/%s", s->path, pack_name(number, "pack", name)));
    return code;
}

int packs_open(const struct store *s, uint32_t number, int *ret_fd, struct err *e)
{
    char name[PACK_NAME_MAX];
    int fd = openat(s->dirfd, pack_name(number, "pack", name), O_RDONLY | O_CLOEXEC);
    if (fd < 0) {
        int r = err_errno(e, errno, "%s/packs/%s", s->path, name);
        if (r == ERR_IO) /* of a share that is away, say: nothing in the pack is damaged */
            r = err_set(e, ERR_UNAVAILABLE, "%s/packs/%s cannot be opened now", s->path, name);
        return r;
    }
    *ret_fd = fd;
    return 0;
}

uint64_t packs_file_bytes(const struct store *s, uint32_t number)
{
    char name[PACK_NAME_MAX];
    struct stat st;
    if (fstatat(s->dirfd, pack_name(number, "pack", name), &st, 0) < 0)
        return 0;
    return (uint64_t)st.st_size;
}

static void add_entries(struct store *s, const struct pack_scan *scan)
{
    for (size_t i = 0; i < scan->n; i++)
        if (!chunk_id_is_none(&scan->entries[i].id))
            index_add(&s->index, &scan->entries[i]);
    s->damaged += scan->damaged;
}

/* A pack without an index was not closed by its writer. */
static int load_unsealed(struct store *s, uint32_t number, struct err *e)
{
    char name[PACK_NAME_MAX];
    autofd int fd = -1;
    struct pack_scan scan;
    int r = packs_open(s, number, &fd, e);
    if (r < 0)
        return r;
    r = pack_scan(fd, number, &scan, e);
    if (r < 0)
        return named(s, number, r, e);
    add_entries(s, &scan);
    s->unread |= scan.unread;
    int final = !s->options.read_only && !scan.unread; /* else another opening may find more */
    if (final && !scan.n && !scan.damaged)
        unlinkat(s->dirfd, pack_name(number, "pack", name), 0);
    /* What a disk without room cannot take is written at the next opening. */
    else if (final && fdatasync(fd) == 0)
        IGNORE_RESULT(pack_index_write(s->dirfd, number, &scan, NULL));
    free(scan.entries);
    return 0;
}

/* A save must not count on chunks that were cut off, and a kernel that mapped them would crash. */
static void drop_truncated(const struct store *s, uint32_t number, struct pack_scan *scan)
{
    char name[PACK_NAME_MAX];
    struct stat st;
    size_t kept = 0;
    if (fstatat(s->dirfd, pack_name(number, "pack", name), &st, 0) < 0)
        return;
    for (size_t i = 0; i < scan->n; i++)
        if (scan->entries[i].offset + scan->entries[i].stored <= (uint64_t)st.st_size)
            scan->entries[kept++] = scan->entries[i];
    scan->damaged += kept < scan->n;
    scan->n = kept;
}

static int load(struct store *s, uint32_t number, struct err *e)
{
    struct pack_scan scan;
    int r = pack_index_read(s->dirfd, number, &scan, e);
    if (r == ERR_NOT_FOUND)
        r = load_unsealed(s, number, e);
    else if (r == 0) {
        drop_truncated(s, number, &scan);
        add_entries(s, &scan);
        free(scan.entries);
    }
    s->bytes += packs_file_bytes(s, number);
    return r;
}

/* From the sizes of the index files. A damaged size must not exhaust
 * memory, so large tables grow as they are filled. */
static size_t estimate_entries(const struct store *s, const uint32_t *numbers, size_t n)
{
    const size_t most = (size_t)1 << 19;
    size_t entries = 0;
    for (size_t i = 0; i < n; i++) {
        char name[PACK_NAME_MAX];
        struct stat st;
        if (fstatat(s->dirfd, pack_name(numbers[i], "idx", name), &st, 0) == 0)
            entries += (size_t)st.st_size / INDEX_ENTRY;
    }
    return entries < most ? entries : most;
}

int packs_load(struct store *s, struct err *e)
{
    uint32_t *numbers = NULL;
    size_t n = 0;
    int r = pack_list(s->dirfd, &numbers, &n, e);
    index_reserve(&s->index, estimate_entries(s, numbers, n));
    for (size_t i = 0; i < n && r == 0; i++) {
        r = load(s, numbers[i], e);
        if (r == ERR_NOT_FOUND && s->options.read_only)
            r = 0; /* collected by the writer while this was opening */
        s->number = numbers[i];
    }
    free(numbers);
    return r;
}

/* ---- appending ---- */

void packs_lock_tail(struct store *s)
{
    pthread_mutex_lock(&s->appending);
    pthread_mutex_lock(&s->lock);
}

void packs_unlock_tail(struct store *s)
{
    pthread_mutex_unlock(&s->lock);
    pthread_mutex_unlock(&s->appending);
}

static void close_pack(struct store *s)
{
    close(s->fd);
    s->fd = -1;
}

/* What lies behind `from` in a pack, and in those up to `last`. */
static void forget_from(struct store *s, uint32_t number, uint64_t from, uint32_t last)
{
    size_t n = 0;
    autofree struct chunk_id *ids = xcalloc(s->index.n + 1, sizeof *ids);
    for (size_t i = 0; i < s->index.cap; i++) {
        const struct entry *at = &s->index.slots[i];
        if (!chunk_id_is_none(&at->id) &&
            ((at->pack == number && at->offset >= from) || (at->pack > number && at->pack <= last)))
            ids[n++] = at->id;
    }
    for (size_t i = 0; i < n; i++)
        index_remove(&s->index, &ids[i]);
}

void packs_lose(struct store *s, uint32_t number, uint64_t from)
{
    forget_from(s, number, from, number);
    if (s->fd >= 0 && s->number == number)
        close_pack(s);
    s->durable = s->written;
    s->losses++;
}

static int is_listed(const uint32_t *numbers, size_t n, uint32_t number)
{
    size_t from = 0;
    while (from < n) { /* ascending */
        size_t at = (from + n) / 2;
        if (numbers[at] == number)
            return 1;
        if (numbers[at] < number)
            from = at + 1;
        else
            n = at;
    }
    return 0;
}

/* A pack that is in use and not there; 0: none. Some disks list files late. */
static uint32_t gone(const struct store *s, const uint32_t *numbers, size_t n)
{
    if (s->fd >= 0 && !is_listed(numbers, n, s->number) && !packs_file_bytes(s, s->number))
        return s->number;
    for (size_t i = 0; i < s->index.cap; i++) {
        const struct entry *at = &s->index.slots[i];
        if (!chunk_id_is_none(&at->id) && !is_listed(numbers, n, at->pack) &&
            !packs_file_bytes(s, at->pack))
            return at->pack;
    }
    return 0;
}

void packs_look(struct store *s)
{
    uint32_t *numbers = NULL, lost;
    size_t n = 0;
    struct stat st;
    if (s->options.read_only || fstat(s->dirfd, &st) < 0 ||
        (st.st_mtim.tv_sec == s->listed.tv_sec && st.st_mtim.tv_nsec == s->listed.tv_nsec) ||
        pack_list(s->dirfd, &numbers, &n, NULL) < 0)
        return;
    s->listed = st.st_mtim;
    while ((lost = gone(s, numbers, n))) {
        if (s->fd >= 0 && lost == s->number) {
            packs_lose(s, lost, 0);
            continue;
        }
        forget_from(s, lost, 0, lost);
        s->losses++;
    }
    free(numbers);
}

int packs_seal(struct store *s, struct err *e)
{
    if (s->fd < 0)
        return 0;
    if (fdatasync(s->fd) < 0) {
        int r = err_errno(e, errno, "%s: pack %u", s->path, s->number);
        packs_lose(s, s->number, s->durable_tail);
        return r;
    }
    s->durable = s->written;
    struct pack_scan scan = {.end = s->tail};
    scan.entries = xcalloc(s->index.n ? s->index.n : 1, sizeof *scan.entries);
    for (size_t i = 0; i < s->index.cap; i++)
        if (s->index.slots[i].pack == s->number && !chunk_id_is_none(&s->index.slots[i].id))
            scan.entries[scan.n++] = s->index.slots[i];
    /* Without room for its index a pack is read whole when it is opened: slower, not wrong. */
    IGNORE_RESULT(pack_index_write(s->dirfd, s->number, &scan, NULL));
    free(scan.entries);
    close_pack(s);
    return 0;
}

void packs_unlink(const struct store *s, uint32_t number)
{
    char name[PACK_NAME_MAX];
    unlinkat(s->dirfd, pack_name(number, "idx", name), 0);
    unlinkat(s->dirfd, pack_name(number, "pack", name), 0);
}

/* No place in a pack ever gets other content, for the sake of those who read beside us: a pack that
 * was cut is not continued. */
void packs_cut(struct store *s, uint32_t number, uint64_t tail)
{
    char name[PACK_NAME_MAX];
    forget_from(s, number, tail, s->number);
    if (s->fd >= 0 && s->number > number) {
        close_pack(s);
        s->durable = s->written; /* what is left was synced before that pack was begun */
    }
    for (uint32_t i = number + 1; i <= s->number; i++)
        packs_unlink(s, i);
    s->room = 0;
    if (packs_file_bytes(s, number) <= tail)
        return;
    unlinkat(s->dirfd, pack_name(number, "idx", name), 0);
    autofd int fd = openat(s->dirfd, pack_name(number, "pack", name), O_WRONLY | O_CLOEXEC);
    /* What is not cut off is dead, and the next collection's. */
    IGNORE_RESULT(fd >= 0 && ftruncate(fd, (off_t)tail) == 0);
    if (s->fd >= 0) {
        s->tail = tail;
        s->durable_tail = s->durable_tail < tail ? s->durable_tail : tail;
        IGNORE_RESULT(packs_seal(s, NULL)); /* a failure counts as one of the disk's */
    }
}

uint64_t packs_disk_room(const struct store *s, uint64_t *ret_reserve)
{
    struct statvfs disk;
    *ret_reserve = 0;
    if (fstatvfs(s->dirfd, &disk) < 0 || disk.f_blocks == 0) /* some do not tell */
        return UINT64_MAX;
    uint64_t share = (uint64_t)disk.f_blocks * disk.f_frsize / RESERVE_SHARE;
    *ret_reserve = share < RESERVE_MAX ? share : RESERVE_MAX;
    return (uint64_t)disk.f_bavail * disk.f_frsize;
}

int store_is_full(const struct store *s)
{
    uint64_t reserve;
    return packs_disk_room(s, &reserve) < reserve;
}

static int disk_has(struct store *s, uint64_t need, struct err *e)
{
    uint64_t reserve;
    if (need > s->room) {
        uint64_t room = packs_disk_room(s, &reserve);
        if (room < reserve || room - reserve < need)
            return err_set(e, ERR_FULL,
                           "%s: the disk is full, except for %llu MiB reserved for outputs and "
                           "notebooks",
                           s->path, (unsigned long long)(room >> 20));
        room -= reserve;
        s->room = room < need + ROOM_STEP ? room : need + ROOM_STEP;
    }
    s->room -= need;
    return 0;
}

static int ready(struct store *s, uint64_t need, struct err *e)
{
    uint64_t limit = s->options.pack_bytes ? s->options.pack_bytes : STORE_PACK_BYTES;
    if (s->allowance.margin) /* at the ceiling, a collection must still be able to copy a pack */
        limit = space_min(limit, space_max(s->allowance.margin / 2, 1 << 20));
    if (s->options.read_only)
        return err_set(e, ERR_DENIED, "%s is open for reading only", s->path);
    if (s->options.quota && !s->exempt && s->bytes + need > s->options.quota)
        return err_set(e, ERR_FULL, "%s: the quota of %llu MiB is used up", s->path,
                       (unsigned long long)(s->options.quota >> 20));
    if (!s->exempt && disk_has(s, need, e) < 0)
        return ERR_FULL;
    if (s->fd >= 0 && s->tail > PACK_HEAD && s->tail + need > limit) {
        int r = packs_seal(s, e);
        if (r < 0)
            return r;
    }
    if (s->fd >= 0)
        return 0;
    int r = pack_create(s->dirfd, s->number + 1, &s->fd, e);
    if (r == ERR_NOT_FOUND) {
        if ((r = recreate_store(s, e)) < 0)
            return r;
        r = pack_create(s->dirfd, s->number + 1, &s->fd, e);
    }
    if (r < 0)
        return named(s, s->number + 1, r, e);
    s->number++;
    s->tail = s->durable_tail = PACK_HEAD;
    s->bytes += PACK_HEAD;
    return 0;
}

/* Nothing may follow a record that was half written: the pack is left without an index, and the
 * next opening finds its whole records by reading it. */
static int write_record(struct store *s, const struct slice *parts, size_t n, uint64_t offset,
                        struct err *e)
{
    int r = pack_pwrite(s->fd, parts, n, offset, e);
    if (r == 0)
        return 0;
    s->was_full |= r == ERR_FULL;
    if (fdatasync(s->fd) == 0) {
        s->durable = s->written;
        close_pack(s);
    } else {
        packs_lose(s, s->number, s->durable_tail);
    }
    return named(s, s->number, r, e);
}

static void advance(struct store *s, uint64_t end)
{
    s->bytes += end - s->tail;
    s->tail = end;
    s->written++;
}

int packs_append_chunk(struct store *s, struct entry *n, const struct slice *body, size_t parts,
                       struct err *e)
{
    uint8_t head[PACK_RECORD_HEAD];
    struct slice all[4] = {{head, sizeof head}};
    uint64_t len = PACK_RECORD_HEAD + (uint64_t)n->stored;
    int r = ready(s, len + 8, e);
    if (r < 0)
        return r;
    n->pack = s->number;
    n->offset = s->tail + PACK_RECORD_HEAD;
    n->touched = s->generation;
    pack_chunk_head(n, head);
    memcpy(all + 1, body, parts * sizeof *body);
    r = write_record(s, all, parts + 1, s->tail, e);
    if (r < 0)
        return r;
    advance(s, pack_align(s->tail + len, 8));
    index_add(&s->index, n);
    return 0;
}

/* Writes whole pieces past the page cache, and releases the lock meanwhile. */
static bool write_direct(struct store *s, const struct slice *data, size_t n, uint64_t offset)
{
    char name[PACK_NAME_MAX];
    struct stat ours, opened;
    autofd int fd =
        openat(s->dirfd, pack_name(s->number, "pack", name), O_WRONLY | O_DIRECT | O_CLOEXEC);
    if (fd < 0 || fstat(s->fd, &ours) < 0 || fstat(fd, &opened) < 0 ||
        ours.st_ino != opened.st_ino) /* a backup was put in its place */
        return false;
    pthread_mutex_unlock(&s->lock);
    int r = pack_pwrite(fd, data, n, offset, NULL);
    pthread_mutex_lock(&s->lock);
    return r == 0;
}

/* What is not written directly, for any reason, goes through the page cache. That also reports a
 * full or failing disk. */
static int write_pieces(struct store *s, const struct slice *data, size_t n, uint64_t offset,
                        bool direct, struct err *e)
{
    size_t whole = n - (data[n - 1].len < STORE_PIECE), done = 0;
    if (direct && whole * STORE_PIECE >= WRITEBACK_MIN && write_direct(s, data, whole, offset))
        done = whole;
    if (s->fd < 0) /* another thread called packs_lose() */
        return err_set(e, ERR_IO, "%s: the disk failed, or files there were removed", s->path);
    return write_record(s, data + done, n - done, offset + done * STORE_PIECE, e);
}

int packs_append_run(struct store *s, struct entry *pieces, const struct slice *data, size_t n,
                     bool direct, struct err *e)
{
    uint8_t head[PACK_RECORD_HEAD], table[PACK_RUN_MAX * PACK_RUN_ENTRY];
    static const uint8_t padding[PACK_PAGE];
    int r = ready(s, n * STORE_PIECE + sizeof head + sizeof table + PACK_PAGE, e);
    if (r < 0)
        return r;
    uint64_t first = pack_run_pieces(s->tail, n);
    uint64_t used = PACK_RECORD_HEAD + n * PACK_RUN_ENTRY;
    pack_run_head(pieces, n, head, table);
    struct slice parts[] = {{head, sizeof head},
                            {table, n * PACK_RUN_ENTRY},
                            {padding, (size_t)(first - s->tail - used)}};
    /* The table goes first, so that a kill leaves a short record and not a damaged one. */
    r = write_record(s, parts, COUNTOF(parts), s->tail, e);
    if (r == 0)
        r = write_pieces(s, data, n, first, direct, e);
    if (r < 0)
        return r;
    for (size_t i = 0; i < n; i++) {
        pieces[i].pack = s->number;
        pieces[i].offset = first + i * STORE_PIECE;
        pieces[i].touched = s->generation;
        index_add(&s->index, &pieces[i]);
    }
    /* The disk then works while the next run is hashed. The sync that follows reports any error. */
    if (n * STORE_PIECE >= WRITEBACK_MIN)
        IGNORE_RESULT(
            sync_file_range(s->fd, (off_t)first, (off_t)(n * STORE_PIECE), SYNC_FILE_RANGE_WRITE));
    advance(s, first + n * STORE_PIECE);
    return 0;
}

void packs_compress(struct entry *n, const struct slice *parts, size_t nparts, int level,
                    struct buf *out)
{
    autobuf struct buf flat = BUF_INIT(PACK_BODY_MAX);
    char *to;
    if (n->plain < 128) /* too short to get smaller */
        return;
    const void *from = parts[0].data;
    if (nparts > 1) {
        for (size_t i = 0; i < nparts; i++)
            if (buf_append(&flat, parts[i].data, parts[i].len) < 0)
                return;
        from = flat.data;
    }
    size_t room = ZSTD_compressBound(n->plain);
    if (buf_reserve(out, room, &to) < 0)
        return;
    size_t len = ZSTD_compress(to, room, from, n->plain, level);
    if (ZSTD_isError(len) || len > n->plain / 10 * 9)
        return;
    out->len = len;
    n->flags |= ENTRY_ZSTD;
    n->stored = (uint32_t)len;
    n->crc = crc32c(0, to, len);
}

/* ---- reading ---- */

static int find(struct store *s, const struct chunk_id *id, struct entry *ret)
{
    pthread_mutex_lock(&s->lock);
    const struct entry *n = index_find(&s->index, id);
    if (n)
        *ret = *n;
    pthread_mutex_unlock(&s->lock);
    return n ? 0 : ERR_NOT_FOUND;
}

/* False: it was not there any more. */
static int forget_damaged(struct store *s, const struct entry *n)
{
    pthread_mutex_lock(&s->lock);
    const struct entry *now = index_find(&s->index, &n->id);
    int there = now && now->pack == n->pack && now->offset == n->offset;
    if (there)
        index_remove(&s->index, &n->id);
    pthread_mutex_unlock(&s->lock);
    return there;
}

int packs_read(struct store *s, const struct chunk_id *id, struct entry *ret, struct buf *body,
               struct err *e)
{
    return packs_read_with(s, id, pack_read, ret, body, e);
}

int packs_read_with(struct store *s, const struct chunk_id *id, pack_read_fn read,
                    struct entry *ret, struct buf *body, struct err *e)
{
    char text[CHUNK_ID_TEXT];
    for (int again = 0;; again++) {
        autofd int fd = -1;
        if (find(s, id, ret) < 0)
            return err_set(e, ERR_NOT_FOUND, "%s: no chunk %s", s->path, chunk_id_text(id, text));
        int r = packs_open(s, ret->pack, &fd, e);
        if (r == ERR_NOT_FOUND && again < 3) {
            pthread_mutex_lock(&s->lock);
            packs_look(s);
            pthread_mutex_unlock(&s->lock);
            continue; /* moved to another pack between the two steps, or gone */
        }
        if (r == 0)
            r = read(fd, ret, body, e);
        if (r == ERR_IO && !forget_damaged(s, ret) && again < 3)
            continue; /* cut off between the two steps */
        return r < 0 ? named(s, ret->pack, r, e) : 0;
    }
}
