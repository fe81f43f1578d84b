/* Collection: marks what roots and open batches reach, then redoes packs with dead chunks. */
#include <sys/stat.h>
#include <unistd.h>

#include "base/alloc.h"
#include "base/crypto.h"
#include "base/formats/number.h"
#include "base/sys.h"
#include "store/attached.h"
#include "store/store_int.h"

#define COPY_PIECES 128 /* read at a time: 4 MiB */

struct gc {
    struct store *s;
    struct store_gc_options options;
    struct store_gc_result *result;
    uint32_t keep_from; /* what was touched in this generation or later stays */
    size_t unread;      /* chunks of the pack at hand that the disk does not give */
    struct chunk_id *todo;
    size_t n;
};

static int alive(const struct gc *g, const struct entry *n)
{
    return (n->flags & ENTRY_MARK) || n->touched >= g->keep_from;
}

static bool is_live(void *arg, const struct chunk_id *id)
{
    const struct gc *g = arg;
    const struct entry *n = index_find(&g->s->index, id);
    return n && alive(g, n);
}

/* ---- marking ---- */

static void push(struct gc *g, const struct chunk_id *id)
{
    ARRAY_APPEND(g->todo, g->n, *id);
}

static void mark(struct gc *g, const struct chunk_id *id)
{
    pthread_mutex_lock(&g->s->lock);
    struct entry *n = index_find(&g->s->index, id);
    struct entry remote;
    if (!n) { /* what a remote chunk refers to is in the mirror, too */
        g->result->missing += !remote_find(g->s, id, &remote);
    } else if (!(n->flags & ENTRY_MARK)) {
        n->flags |= ENTRY_MARK;
        if (n->flags & ENTRY_REFS)
            push(g, id);
    }
    pthread_mutex_unlock(&g->s->lock);
}

static void visit_root(void *arg, const struct chunk_id *id)
{
    mark(arg, id);
}

static void begin_marking(struct gc *g)
{
    struct store *s = g->s;
    pthread_mutex_lock(&s->lock);
    g->keep_from = ++s->generation;
    for (const struct store_batch *b = s->batches; b; b = b->next)
        if (b->generation < g->keep_from)
            g->keep_from = b->generation;
    for (size_t i = 0; i < s->index.cap; i++)
        s->index.slots[i].flags &= (uint8_t)~ENTRY_MARK;
    pthread_mutex_unlock(&s->lock);
}

/* What open batches may hold are roots, too: all that was put since the first of them began. Last,
 * so that what nothing else reaches can be told. */
static void mark_held(struct gc *g)
{
    struct store *s = g->s;
    pthread_mutex_lock(&s->lock);
    for (size_t i = 0; i < s->index.cap; i++) {
        struct entry *n = &s->index.slots[i];
        if (chunk_id_is_none(&n->id) || n->touched < g->keep_from || (n->flags & ENTRY_MARK))
            continue;
        g->result->held++;
        n->flags |= ENTRY_MARK;
        if (n->flags & ENTRY_REFS)
            push(g, &n->id);
    }
    for (size_t i = 0; i < s->nheld && !g->options.exact; i++) {
        struct entry *n = index_find(&s->index, &s->held[i]);
        if (!n || (n->flags & ENTRY_MARK))
            continue;
        n->flags |= ENTRY_MARK;
        if (n->flags & ENTRY_REFS)
            push(g, &n->id);
    }
    pthread_mutex_unlock(&s->lock);
}

static int mark_all(struct gc *g, struct err *e)
{
    while (g->n) {
        struct chunk_id id = g->todo[--g->n];
        struct chunk c;
        int r = store_get(g->s, &id, &c, e);
        if (r == ERR_IO || r == ERR_NOT_FOUND) {
            g->result->unreadable++; /* what it referred to cannot be told */
            continue;
        }
        if (r < 0)
            return r;
        for (size_t i = 0; i < c.nrefs; i++)
            mark(g, &c.refs[i]);
        chunk_free(&c);
    }
    return 0;
}

/* What the disk did not give may lead to all that seems dead. */
static int certain(const struct gc *g, struct err *e)
{
    if (!g->s->unread || !g->result->missing)
        return 0;
    return err_set(e, ERR_IO,
                   "%s: disk errors at startup left some chunks unread, so "
                   "nothing is collected. Repair the disk and restart, or move packs/*.pack that "
                   "have no .idx away",
                   g->s->path);
}

/* ---- redoing packs ---- */

static int by_offset(const void *a, const void *b)
{
    const struct entry *x = a, *y = b;
    return COMPARE(x->offset, y->offset);
}

struct group { /* the chunks of a sealed pack, which can lose some but gains none */
    struct chunk_id *ids;
    size_t n;
};

static int by_number(const void *a, const void *b)
{
    uint32_t x = *(const uint32_t *)a, y = *(const uint32_t *)b;
    return COMPARE(x, y);
}

/* One group for each of these packs, from a single pass over the index; heap. */
static struct group *group_by_pack(struct store *s, const uint32_t *numbers, size_t n)
{
    struct group *groups = xcalloc(n + 1, sizeof *groups);
    pthread_mutex_lock(&s->lock);
    for (size_t i = 0; i < s->index.cap && n > 0; i++) {
        const struct entry *at = &s->index.slots[i];
        if (chunk_id_is_none(&at->id))
            continue;
        const uint32_t *number = bsearch(&at->pack, numbers, n, sizeof *numbers, by_number);
        if (!number)
            continue;
        struct group *to = &groups[number - numbers];
        ARRAY_APPEND(to->ids, to->n, at->id);
    }
    pthread_mutex_unlock(&s->lock);
    return groups;
}

/* The entries that one pack has now; heap. */
static struct entry *entries_of(struct store *s, uint32_t number, const struct group *group,
                                size_t *ret_n)
{
    size_t n = 0;
    struct entry *list = xcalloc(group->n + 1, sizeof *list);
    pthread_mutex_lock(&s->lock);
    for (size_t i = 0; i < group->n; i++) {
        const struct entry *now = index_find(&s->index, &group->ids[i]);
        if (now && now->pack == number)
            list[n++] = *now;
    }
    pthread_mutex_unlock(&s->lock);
    *ret_n = n;
    return list;
}

/* 1: the entry still lies where it did. With the lock held. */
static int same_place(const struct store *s, const struct entry *n)
{
    const struct entry *now = index_find(&s->index, &n->id);
    return now && now->pack == n->pack && now->offset == n->offset;
}

static int append(struct store *s, struct entry *n, const struct buf *stored, struct err *e)
{
    struct slice bytes = {stored->data, stored->len};
    packs_lock_tail(s);
    s->exempt = 1;
    int r = same_place(s, n) ? packs_append_chunk(s, n, &bytes, 1, e) : 0;
    s->exempt = 0;
    packs_unlock_tail(s);
    return r;
}

/* 1: the bytes of a chunk are in `out`, as they are: a damaged one keeps the checksum that tells.
 * 0: the disk does not give them, and they stay where they are. */
static int take(struct gc *g, int fd, const struct entry *from, struct buf *out)
{
    char *at;
    if (buf_reserve(out, from->stored, &at) < 0 ||
        pack_pread(fd, at, from->stored, from->offset, NULL) < 0) {
        g->unread++;
        return 0;
    }
    g->result->unreadable += crc32c(0, at, from->stored) != from->crc;
    out->len += from->stored;
    return 1;
}

static int copy_chunk(struct gc *g, int fd, const struct entry *from, struct err *e)
{
    struct entry n = *from;
    autobuf struct buf stored = BUF_INIT(PACK_BODY_MAX);
    return take(g, fd, from, &stored) ? append(g->s, &n, &stored, e) : 0;
}

static int append_pieces(struct store *s, struct entry *pieces, struct slice *data, size_t n,
                         struct err *e)
{
    int r = 0;
    size_t count = 0;
    packs_lock_tail(s);
    for (size_t i = 0; i < n; i++) {
        if (!same_place(s, &pieces[i]))
            continue;
        pieces[count] = pieces[i];
        data[count++] = data[i];
    }
    s->exempt = 1;
    if (count)
        r = packs_append_run(s, pieces, data, count, false, e);
    s->exempt = 0;
    packs_unlock_tail(s);
    return r;
}

/* Up to COPY_PIECES pieces (or none), which stay neighbours and get `flags`. */
static int copy_pieces(struct gc *g, int fd, const struct entry *from, size_t n, uint8_t flags,
                       struct err *e)
{
    struct entry moved[COPY_PIECES];
    struct slice data[COPY_PIECES];
    autobuf struct buf stored = BUF_INIT(COPY_PIECES * STORE_PIECE + 1);
    char *room;
    if (buf_reserve(&stored, COPY_PIECES * STORE_PIECE, &room) < 0)
        return err_set(e, ERR_MEMORY, "copying pieces");
    size_t count = 0;
    for (size_t i = 0; i < n; i++) {
        const char *at = stored.data + stored.len;
        if (!take(g, fd, &from[i], &stored))
            continue;
        moved[count] = from[i];
        moved[count].flags |= flags;
        data[count++] = (struct slice){at, from[i].stored};
    }
    return append_pieces(g->s, moved, data, count, e);
}

/* Pieces that can be written as a run: only the last one may be short, since the others' places
 * follow from their number. */
static size_t pieces_from(const struct entry *list, size_t n)
{
    size_t count = 0;
    while (count < n && count < COPY_PIECES &&
           (list[count].flags & (ENTRY_PIECE | ENTRY_ZSTD)) == ENTRY_PIECE &&
           (!count || list[count - 1].stored == STORE_PIECE))
        count++;
    return count;
}

/* 1: compressed and appended; 0: it does not get smaller or is damaged, and nothing was done. */
static int compress_piece(struct store *s, int fd, const struct entry *from, struct err *e)
{
    struct entry n = *from;
    autobuf struct buf stored = BUF_INIT(PACK_BODY_MAX), packed = BUF_INIT(2 * PACK_BODY_MAX);
    if (pack_read_stored(fd, from, &stored, NULL) < 0)
        return 0;
    struct slice plain = {stored.data, stored.len};
    packs_compress(&n, &plain, 1, 3, &packed);
    if (!packed.len)
        return 0;
    int r = append(s, &n, &packed, e);
    return r < 0 ? r : 1;
}

/* Pieces that do not get smaller stay as they are: mappable, and neighbours. */
static int copy_cold(struct gc *g, int fd, const struct entry *list, size_t n, struct err *e)
{
    size_t kept = 0;
    int r = 0;
    for (size_t i = 0; i < n && r >= 0; i++) {
        r = list[i].flags & ENTRY_DENSE ? 0 : compress_piece(g->s, fd, &list[i], e);
        if (r != 1)
            continue;
        r = copy_pieces(g, fd, list + kept, i - kept, ENTRY_DENSE, e);
        kept = i + 1;
    }
    return r < 0 ? r : copy_pieces(g, fd, list + kept, n - kept, ENTRY_DENSE, e);
}

static int copy_all(struct gc *g, int fd, const struct entry *list, size_t n, int cold,
                    struct err *e)
{
    int r = 0;
    for (size_t i = 0; i < n && r == 0;) {
        size_t pieces = pieces_from(list + i, n - i);
        if (!pieces)
            r = copy_chunk(g, fd, list + i, e);
        else if (cold)
            r = copy_cold(g, fd, list + i, pieces, e);
        else
            r = copy_pieces(g, fd, list + i, pieces, 0, e);
        i += pieces ? pieces : 1;
    }
    return r;
}

static void remove_pack(struct store *s, uint32_t number)
{
    uint64_t bytes = packs_file_bytes(s, number);
    packs_unlink(s, number);
    pthread_mutex_lock(&s->lock);
    s->bytes -= bytes < s->bytes ? bytes : s->bytes;
    pthread_mutex_unlock(&s->lock);
}

/* Drops the dead from the list and the index. */
static size_t drop_dead(struct gc *g, struct entry *list, size_t n)
{
    size_t live = 0;
    pthread_mutex_lock(&g->s->lock);
    for (size_t i = 0; i < n; i++) {
        const struct entry *now = index_find(&g->s->index, &list[i].id);
        if (!now || now->pack != list[i].pack)
            continue; /* moved, or found to be damaged */
        if (alive(g, now))
            list[live++] = *now;
        else
            index_remove(&g->s->index, &list[i].id);
    }
    pthread_mutex_unlock(&g->s->lock);
    g->result->dead_chunks += n - live;
    return live;
}

/* After a failure: the old pack still holds what was to be copied. */
static void put_back(struct store *s, const struct entry *list, size_t n)
{
    pthread_mutex_lock(&s->lock);
    for (size_t i = 0; i < n; i++)
        if (!index_find(&s->index, &list[i].id))
            index_add(&s->index, &list[i]);
    pthread_mutex_unlock(&s->lock);
}

/* Copies that end half-way would take the room of what is to be freed. */
static int fits(struct store *s, const struct entry *list, size_t n, struct err *e)
{
    uint64_t need = 0, reserve;
    for (size_t i = 0; i < n; i++)
        need += list[i].flags & ENTRY_PIECE ? STORE_PIECE : list[i].stored + PACK_RECORD_HEAD;
    if (need <= packs_disk_room(s, &reserve))
        return 0;
    return err_set(e, ERR_FULL, "%s: not enough disk space to rewrite a pack; free %llu MiB",
                   s->path, (unsigned long long)((need >> 20) + 1));
}

static int redo(struct gc *g, uint32_t number, struct entry *list, size_t n, int cold,
                struct err *e)
{
    autofd int fd = -1;
    int r = packs_open(g->s, number, &fd, e);
    if (r < 0)
        return r;
    size_t live = drop_dead(g, list, n);
    qsort(list, live, sizeof *list, by_offset);
    r = fits(g->s, list, live, e);
    if (r < 0)
        return r;
    struct store_batch *b = store_begin(g->s);
    g->unread = 0;
    r = copy_all(g, fd, list, live, cold, e);
    if (r == 0)
        r = store_sync(b, e);
    store_end(b);
    if (r < 0)
        put_back(g->s, list, live);
    else if (!g->unread)
        remove_pack(g->s, number);
    g->result->unreadable += g->unread;
    g->result->stuck += g->unread > 0;
    return r;
}

enum verdict { LEAVE, REDO, COMPRESS }; /* a pack; compressed, it is redone, too */

static enum verdict verdict(const struct gc *g, uint32_t number, const struct entry *list, size_t n)
{
    struct store *s = g->s;
    struct pack_scan index = {0};
    char name[PACK_NAME_MAX];
    struct stat st;
    uint64_t stored = 0, live = 0;
    size_t dead = 0, warm = 0;
    for (size_t i = 0; i < n; i++) {
        stored += list[i].stored;
        live += alive(g, &list[i]) ? list[i].stored : 0;
        dead += !alive(g, &list[i]);
        warm += (list[i].flags & (ENTRY_PIECE | ENTRY_ZSTD | ENTRY_DENSE)) == ENTRY_PIECE;
    }
    /* Records that another pack's have replaced are not in the list. */
    int whole =
        pack_index_read(s->dirfd, number, &index, NULL) == 0 && index.n == n && index.damaged == 0;
    free(index.entries);
    if (g->options.cold_s && warm &&
        fstatat(s->dirfd, pack_name(number, "pack", name), &st, 0) == 0 &&
        sys.wall_us() / 1000000 - st.st_mtime >= g->options.cold_s)
        return COMPRESS;
    if (g->options.exact)
        return dead || !whole ? REDO : LEAVE;
    return n == 0 || live * 2 < stored ? REDO : LEAVE;
}

/* ERR_FULL: some packs are as they were, since the disk has no room for what of them stays. */
static int sweep(struct gc *g, struct err *e)
{
    struct store *s = g->s;
    uint32_t *numbers;
    size_t n;
    int full = 0;
    packs_lock_tail(s);
    int r = packs_seal(s, e);
    uint32_t last = s->number;
    packs_unlock_tail(s);
    if (r == 0)
        r = pack_list(s->dirfd, &numbers, &n, e);
    if (r < 0)
        return r;
    autofree struct group *groups = group_by_pack(s, numbers, n);
    for (size_t i = 0; i < n && r == 0 && numbers[i] <= last; i++) {
        size_t count;
        autofree struct entry *list = entries_of(s, numbers[i], &groups[i], &count);
        enum verdict what = verdict(g, numbers[i], list, count);
        if (what != LEAVE)
            r = redo(g, numbers[i], list, count, what == COMPRESS, e);
        if (r == ERR_FULL) {
            full = 1;
            r = 0;
        }
    }
    for (size_t i = 0; i < n; i++)
        free(groups[i].ids);
    free(numbers);
    return r == 0 && full ? ERR_FULL : r;
}

/* Packs without anything alive need no room, and give some to others. */
static int sweep_all(struct gc *g, struct err *e)
{
    struct store_usage before, after;
    store_usage(g->s, &before);
    for (;;) {
        int r = sweep(g, e);
        store_usage(g->s, &after);
        if (r != ERR_FULL || after.bytes >= before.bytes)
            return r;
        before = after;
    }
}

int store_gc(struct store *s, const struct store_gc_options *o, store_roots_fn roots, void *arg,
             struct store_gc_result *ret, struct err *e)
{
    if (s->options.read_only)
        return err_set(e, ERR_DENIED, "%s is open for reading only", s->path);
    struct store_gc_result result = {0};
    struct gc g = {.s = s, .options = *o, .result = &result};
    struct store_usage before, after;
    pthread_mutex_lock(&s->collecting);
    store_usage(s, &before);
    begin_marking(&g);
    int r = roots(arg, visit_root, &g, e);
    if (r == 0)
        r = mark_all(&g, e);
    mark_held(&g);
    if (r == 0)
        r = mark_all(&g, e);
    if (r == 0)
        r = certain(&g, e);
    if (r == 0) {
        attached_sweep(s, is_live, &g);
        r = sweep_all(&g, e);
    }
    pthread_mutex_unlock(&s->collecting);
    free(g.todo);
    if (s->remote)
        s->remote->collected(s->remote_arg, o->exact);
    if (r < 0)
        return r;
    store_usage(s, &after);
    result.chunks = after.chunks;
    result.bytes = after.bytes;
    result.freed = before.bytes > after.bytes ? before.bytes - after.bytes : 0;
    *ret = result;
    return 0;
}
