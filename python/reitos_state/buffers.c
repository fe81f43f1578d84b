#include "buffers.h"

#include <string.h>

#include "base/alloc.h"
#include "pinned.h"
#include "state/pages.h"

#define XXH_INLINE_ALL
#include <xxhash.h>

/* Looks in a row that find little changed, after which a rewritten buffer is watched again. Hashing
 * it that often costs about as much as the faults of one more rewrite. */
#define CALM_MAX 8
#define SAMPLE_PIECES (STATE_BUFFER_MIN / STATE_PIECE) /* one of them is sampled */
#define BUCKETS 4093                                   /* a prime, because addresses are aligned */

struct buffers {
    struct buffer *list;
    size_t n;
    size_t *buckets; /* by key: position + 1 of the first entry; NULL before the first is added */
    struct pages *pages; /* NULL: none is watched */
    struct pinned_probe pinned;
};

struct digest digest_of(const void *p, size_t len)
{
    XXH128_hash_t h = XXH3_128bits(p, len);
    return (struct digest){h.low64, h.high64};
}

static bool differ(struct digest *was, const void *p, size_t len)
{
    struct digest is = digest_of(p, len);
    bool same = is.low == was->low && is.high == was->high;
    *was = is;
    return !same;
}

/* ---- one buffer ---- */

static void drop_base(struct buffer *b)
{
    free(STEAL(b->base.changed));
    Py_CLEAR(b->base.name);
}

static void buffer_free(struct buffer *b)
{
    drop_base(b);
    free(b->changed);
    free(b->digests);
    Py_CLEAR(b->name);
}

static size_t piece_len(const struct buffer *b, size_t i)
{
    size_t at = i * STATE_PIECE;
    return b->len - at < STATE_PIECE ? b->len - at : STATE_PIECE;
}

static void take_digests(struct buffer *b)
{
    b->digests = xcalloc(b->pieces, sizeof *b->digests);
    for (size_t i = 0; i < b->pieces; i++)
        b->digests[i] = digest_of(b->p + i * STATE_PIECE, piece_len(b, i));
}

static void compare(struct buffer *b)
{
    for (size_t i = 0; i < b->pieces; i++)
        if (differ(&b->digests[i], b->p + i * STATE_PIECE, piece_len(b, i)))
            b->changed[i] = 1;
}

static bool is_sample(size_t piece)
{
    return piece % SAMPLE_PIECES == SAMPLE_PIECES / 2;
}

/* Returns whether most samples have changed since the last image, even if that was withdrawn. */
static bool compare_samples(struct buffer *b)
{
    size_t samples = 0, changed = 0;
    for (size_t i = SAMPLE_PIECES / 2; i < b->pieces; i += SAMPLE_PIECES, samples++) {
        bool differs = differ(&b->digests[i], b->p + i * STATE_PIECE, piece_len(b, i));
        b->changed[i] |= differs;
        changed += b->is_withdrawn ? differs : b->changed[i];
    }
    return 2 * changed > samples;
}

static void assume_rewritten(struct buffer *b)
{
    memset(b->changed, 1, b->pieces);
    for (size_t i = 0; i < b->pieces; i++)
        if (!is_sample(i))
            b->digests[i] = (struct digest){0};
    b->rewritten = true;
    b->is_withdrawn = false;
    b->calm = 0;
}

static void start_sampling(struct buffer *b)
{
    assert(!b->digests && b->len >= STATE_BUFFER_MIN);
    b->digests = xcalloc(b->pieces, sizeof *b->digests);
    compare_samples(b);
    assume_rewritten(b);
}

static void mark(void *arg, const char *from, const char *to)
{
    struct buffer *b = arg;
    size_t first = (size_t)(from - b->p) / STATE_PIECE;
    size_t last = (size_t)(to - 1 - b->p) / STATE_PIECE;
    memset(b->changed + first, 1, last - first + 1);
}

/* What lies on pages that it shares with others. A page may be larger than a piece. */
static void compare_edges(struct buffer *b, bool tell)
{
    uintptr_t from = (uintptr_t)b->p, to = from + b->len;
    size_t head = (PAGES_SIZE - from % PAGES_SIZE) % PAGES_SIZE, tail = to % PAGES_SIZE;
    if (head && differ(&b->head, b->p, head) && tell)
        mark(b, b->p, b->p + head);
    if (tail && differ(&b->tail, b->p + b->len - tail, tail) && tell)
        mark(b, b->p + b->len - tail, b->p + b->len);
}

/* Pinning memory for writing faults its pages in as a write does. So of a watched buffer, only the
 * pieces that count as written can have become pinned. */
static bool became_pinned(struct buffers *t, const struct buffer *b)
{
    bool pinned = pinned_contains(&t->pinned, b->p);
    for (size_t i = 0; i < b->pieces && !pinned; i++)
        pinned = b->changed[i] && pinned_contains(&t->pinned, b->p + i * STATE_PIECE);
    return pinned || pinned_contains(&t->pinned, b->p + b->len - 1);
}

/* Each watch splits a mapping, and Linux limits their number. */
static bool can_watch(const struct buffers *t, const struct buffer *b, bool foreign)
{
    return !foreign && b->len >= STATE_BUFFER_MIN && t->pages &&
           !pinned_overlaps(&t->pinned, b->p, b->len);
}

/* From now on. False: it cannot be watched, and has digests instead. */
static bool watch(struct buffers *t, struct buffer *b, bool foreign)
{
    if (can_watch(t, b, foreign) && pages_watch(t->pages, b->p, b->len, NULL) == 0) {
        compare_edges(b, false);
        return true;
    }
    if (!b->digests)
        take_digests(b);
    return false;
}

static size_t count_changed(const struct buffer *b)
{
    size_t n = 0;
    for (size_t i = 0; i < b->pieces; i++)
        n += b->changed[i];
    return n;
}

bool buffer_differs(const struct buffer *b)
{
    return !b->saved || b->unread || memchr(b->changed, 1, b->pieces) != NULL;
}

size_t buffer_changed_bytes(const struct buffer *b)
{
    return (b->unread ? b->pieces : count_changed(b)) * STATE_PIECE;
}

void buffer_compare_window(struct buffer *b, size_t first, const char *data, size_t len)
{
    size_t i = first;
    for (size_t at = 0; at < len; at += STATE_PIECE, i++)
        if (differ(&b->digests[i], data + at, piece_len(b, i)))
            b->changed[i] = 1;
    if (i == b->pieces)
        b->unread = false;
}

/* Watching b would hide the writes that such a buffer has yet to learn of. */
static bool overlaps_watched(const struct buffers *t, const struct buffer *b)
{
    for (const struct buffer *other = t->list; other < t->list + t->n; other++)
        if (!other->digests && b->p < other->p + other->len && other->p < b->p + b->len)
            return true;
    return false;
}

static void stop_watching(struct buffers *t, struct buffer *b, enum buffer_look when)
{
    if (when == LOOK_EXACT) {
        take_digests(b);
        compare_edges(b, true); /* a thread may have written between the look and now */
        if (pages_written(t->pages, b->p, b->len, mark, b, NULL) < 0)
            memset(b->changed, 1, b->pieces);
    } else {
        start_sampling(b);
    }
    pages_unwatch(t->pages, b->p, b->len);
}

/* Watching costs a fault for each page that is written, hashing a look at every byte. */
static void choose(struct buffers *t, struct buffer *b, bool foreign, enum buffer_look when)
{
    size_t n = count_changed(b);
    b->rewritten = b->name && n > b->pieces / 2;
    b->calm = n <= b->pieces / 4 ? b->calm + 1 : 0;
    if (!b->digests && b->rewritten) {
        stop_watching(t, b, when);
    } else if (b->digests && b->calm >= CALM_MAX && can_watch(t, b, foreign) &&
               !overlaps_watched(t, b) && watch(t, b, foreign)) {
        compare(b); /* written between the look and now */
        free(STEAL(b->digests));
    }
}

/* Memory that is being watched is private, whatever its owner now suggests: Tensor.numpy() makes a
 * storage look borrowed. Only pinning lets a write escape the watch. */
static void look(struct buffers *t, struct buffer *b, bool foreign, enum buffer_look when)
{
    if (b->digests && b->rewritten && when != LOOK_EXACT && compare_samples(b)) {
        assume_rewritten(b);
        return;
    }
    if (b->digests) {
        compare(b);
    } else if (!t->pages || pages_written(t->pages, b->p, b->len, mark, b, NULL) < 0 ||
               became_pinned(t, b)) {
        memset(b->changed, 1, b->pieces); /* mapped anew, or pinned since the last look */
        if (when == LOOK_EXACT)
            watch(t, b, foreign);
        else
            start_sampling(b);
        return;
    } else {
        compare_edges(b, true);
    }
    choose(t, b, foreign, when);
}

/* ---- the table ---- */

void buffers_begin(struct buffers *t)
{
    pinned_refresh(&t->pinned);
    for (size_t i = 0; i < t->n; i++)
        t->list[i].used = false;
}

size_t buffers_changed_bytes(const struct buffers *t)
{
    size_t bytes = 0;
    for (size_t i = 0; i < t->n; i++)
        if (t->list[i].used)
            bytes += buffer_changed_bytes(&t->list[i]);
    return bytes;
}

static size_t *bucket_of(struct buffers *t, const void *key)
{
    return &t->buckets[(uintptr_t)key % BUCKETS];
}

static size_t *link_to(struct buffers *t, size_t i)
{
    size_t *link = bucket_of(t, t->list[i].key);
    while (*link != i + 1) {
        assert(*link != 0);
        link = &t->list[*link - 1].next;
    }
    return link;
}

static void set_key(struct buffers *t, struct buffer *b, const void *key)
{
    b->key = key;
    b->next = *bucket_of(t, key);
    *bucket_of(t, key) = (size_t)(b - t->list) + 1;
}

static void drop(struct buffers *t, size_t i)
{
    buffer_free(&t->list[i]);
    *link_to(t, i) = t->list[i].next;
    if (i == --t->n)
        return;
    *link_to(t, t->n) = i + 1;
    t->list[i] = t->list[t->n];
}

struct buffer *buffers_find(struct buffers *t, const void *key, size_t len)
{
    if (!t->buckets)
        return NULL;
    for (size_t at = *bucket_of(t, key); at; at = t->list[at - 1].next)
        if (t->list[at - 1].key == key && t->list[at - 1].len == len)
            return &t->list[at - 1];
    return NULL;
}

/* Looking at a buffer makes its pages count as not written: one that was there before and overlaps
 * it would miss that. */
static struct buffer *add(struct buffers *t, const void *key, const char *p, size_t len)
{
    const struct buffer *stale = buffers_find(t, key, len);
    if (stale)
        drop(t, (size_t)(stale - t->list));
    if (!t->buckets)
        t->buckets = xcalloc(BUCKETS, sizeof *t->buckets);
    for (size_t i = t->n; p && len >= STATE_BUFFER_MIN && i-- > 0;)
        if (!t->list[i].digests && p < t->list[i].p + t->list[i].len && t->list[i].p < p + len)
            drop(t, i);
    ARRAY_RESERVE(t->list, t->n);
    struct buffer *b = &t->list[t->n++];
    size_t pieces = (len + STATE_PIECE - 1) / STATE_PIECE;
    *b = (struct buffer){.p = p, .len = len, .pieces = pieces, .changed = xmalloc(pieces)};
    set_key(t, b, key);
    memset(b->changed, 1, pieces);
    return b;
}

struct buffer *buffers_look(struct buffers *t, const void *key, const void *p, size_t len,
                            bool foreign, enum buffer_look when)
{
    struct buffer *b = buffers_find(t, key, len);
    if (len < STATE_BUFFER_MIN)
        when = LOOK_EXACT;
    if (b) {
        b->p = p;
        b->unread = false; /* the key may have been a device buffer's */
        look(t, b, foreign, when);
    } else {
        b = add(t, key, p, len);
        if (when == LOOK_REWRITTEN)
            start_sampling(b);
        else
            watch(t, b, foreign);
    }
    b->used = true;
    return b;
}

bool buffers_had(const struct buffers *t, PyObject *name, uint32_t index, size_t len)
{
    for (const struct buffer *b = t->list; b < t->list + t->n; b++) {
        if (!b->name || b->index != index || b->len != len || b->name == Py_None)
            continue;
        if (PyUnicode_Compare(b->name, name) == 0)
            return true;
    }
    return false;
}

struct buffer *buffers_look_device(struct buffers *t, const void *key, size_t len, uint64_t stamp)
{
    struct buffer *b = buffers_find(t, key, len);
    if (b && b->p && b->digests) { /* its digests hold wherever the content is now */
        b->p = NULL;
        b->stamp = 0;
    }
    if (b && b->p) /* host memory that had this key is gone */
        drop(t, (size_t)(b - t->list));
    if (!(b = buffers_find(t, key, len))) {
        b = add(t, key, NULL, len);
        b->digests = xcalloc(b->pieces, sizeof *b->digests);
    }
    b->unread |= stamp == 0 || stamp != b->stamp;
    b->hashed_on_device &= !b->unread;
    b->stamp = stamp;
    b->used = true;
    return b;
}

void buffers_move_to_device(struct buffers *t, const void *p, size_t len, const void *key,
                            uint64_t stamp)
{
    struct buffer *b = buffers_find(t, key, len);
    if (b)
        drop(t, (size_t)(b - t->list));
    if (!(b = buffers_find(t, p, len)))
        return;
    b->p = p;
    look(t, b, true, LOOK_EXACT); /* the entry may be of memory that was at this address before */
    if (!b->digests)
        take_digests(b);
    *link_to(t, (size_t)(b - t->list)) = b->next;
    set_key(t, b, key);
    b->p = NULL;
    b->stamp = stamp;
}

void buffers_restored(struct buffers *t, const void *key, const void *p, size_t len, PyObject *name,
                      uint32_t index)
{
    struct buffer *b = add(t, key, p, len);
    watch(t, b, key != p);
    memset(b->changed, 0, b->pieces);
    Py_INCREF(name);
    b->name = name;
    b->index = index;
    b->saved = true;
}

void buffers_keep_base(struct buffers *t)
{
    for (size_t i = 0; i < t->n; i++) {
        struct buffer *b = &t->list[i];
        drop_base(b);
        if (!b->used)
            continue;
        b->base.changed = memcpy(xmalloc(b->pieces), b->changed, b->pieces);
        b->base.name = b->saved ? Py_XNewRef(b->name) : NULL;
        b->base.index = b->index;
    }
}

void buffers_withdraw(struct buffers *t)
{
    for (size_t i = 0; i < t->n; i++) {
        struct buffer *b = &t->list[i];
        if (!b->base.changed)
            continue;
        for (size_t piece = 0; piece < b->pieces; piece++)
            b->changed[piece] |= b->base.changed[piece];
        b->is_withdrawn = true;
        b->saved = b->base.name != NULL;
        if (b->saved) { /* a new one keeps its name, as a hint for buffers_had() */
            Py_XSETREF(b->name, Py_NewRef(b->base.name));
            b->index = b->base.index;
        }
        drop_base(b);
    }
}

int buffers_saved(struct buffers *t, PyObject *names, PyObject *written)
{
    for (size_t i = t->n; i-- > 0;) {
        struct buffer *b = &t->list[i];
        int stays = b->used;
        if (!stays && b->saved && b->name != Py_None) { /* of a name that is as it was */
            stays = PyDict_Contains(names, b->name);
            if (stays > 0)
                stays = !PyDict_Contains(written, b->name);
        }
        if (stays < 0)
            return -1;
        if (b->used) {
            memset(b->changed, 0, b->pieces);
            b->saved = true;
            b->is_withdrawn = false;
        }
        b->used = false;
        if (!stays)
            drop(t, i);
    }
    return 0;
}

int buffers_forget(struct buffers *t, PyObject *names)
{
    for (size_t i = t->n; i-- > 0;) {
        PyObject *name = t->list[i].name;
        int stays = names && name ? PySet_Contains(names, name) : 0;
        if (stays < 0)
            return -1;
        if (!stays)
            drop(t, i);
    }
    return 0;
}

struct buffer *buffers_at(struct buffers *t, size_t i)
{
    return i < t->n ? &t->list[i] : NULL;
}

struct pages *buffers_pages(struct buffers *t)
{
    return t->pages;
}

bool buffers_pinned(struct buffers *t, const struct buffer *b)
{
    pinned_refresh(&t->pinned);
    return pinned_overlaps(&t->pinned, b->p, b->len);
}

/* ---- for Python ---- */

#define CAPSULE "reitos._state.buffers"

static void capsule_free(PyObject *v)
{
    struct buffers *t = PyCapsule_GetPointer(v, CAPSULE);
    buffers_forget(t, NULL);
    pages_close(t->pages);
    free(t->list);
    free(t->buckets);
    free(t);
}

PyObject *buffers_new(bool watch)
{
    struct buffers *t = xcalloc(1, sizeof *t);
    if (watch && pages_open(&t->pages, NULL) < 0)
        t->pages = NULL;
    PyObject *v = PyCapsule_New(t, CAPSULE, capsule_free);
    if (!v) {
        pages_close(t->pages);
        free(t);
    }
    return v;
}

bool buffers_watch(const struct buffers *t)
{
    return t->pages != NULL;
}

struct buffers *buffers_of(PyObject *v)
{
    return PyCapsule_GetPointer(v, CAPSULE);
}
