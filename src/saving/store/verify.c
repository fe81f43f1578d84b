/* Looking at a whole store: what it takes, and whether it is sound. */
#include "base/alloc.h"
#include "base/formats/number.h"
#include "store/scrub.h"
#include "store/store_int.h"

void store_usage(struct store *s, struct store_usage *ret)
{
    struct store_usage u = {0};
    uint32_t *numbers;
    size_t n;
    pthread_mutex_lock(&s->lock);
    u.chunks = s->index.n;
    u.bytes = s->bytes;
    u.damaged = s->damaged;
    for (size_t i = 0; i < s->index.cap; i++) {
        u.stored += s->index.slots[i].stored; /* 0 in empty slots */
        u.plain += s->index.slots[i].plain;
    }
    pthread_mutex_unlock(&s->lock);
    if (pack_list(s->dirfd, &numbers, &n, NULL) == 0) {
        u.packs = n;
        free(numbers);
    }
    *ret = u;
}

static int by_place(const void *a, const void *b)
{
    const struct entry *x = a, *y = b;
    if (x->pack != y->pack)
        return COMPARE(x->pack, y->pack);
    return COMPARE(x->offset, y->offset);
}

static struct entry *all_entries(struct store *s, size_t *ret_n)
{
    size_t n = 0;
    pthread_mutex_lock(&s->lock);
    struct entry *list = xcalloc(s->index.n + 1, sizeof *list);
    for (size_t i = 0; i < s->index.cap; i++)
        if (!chunk_id_is_none(&s->index.slots[i].id))
            list[n++] = s->index.slots[i];
    pthread_mutex_unlock(&s->lock);
    if (n)
        qsort(list, n, sizeof *list, by_place);
    *ret_n = n;
    return list;
}

static void report(const struct store_check *c, const struct chunk_id *id, const char *what)
{
    if (c->report)
        c->report(c->arg, id, what);
}

/* The number of faults. */
static int64_t check_refs(struct store *s, const struct store_check *c, const struct chunk_id *id)
{
    struct chunk body;
    struct err e;
    int64_t faults = 0;
    if (store_get(s, id, &body, &e) < 0) {
        report(c, id, e.msg);
        return 1;
    }
    for (size_t i = 0; i < body.nrefs; i++) {
        char text[CHUNK_ID_TEXT];
        struct entry remote;
        if (store_has(s, NULL, &body.refs[i]) || remote_find(s, &body.refs[i], &remote))
            continue;
        err_set(&e, ERR_NOT_FOUND, "refers to %s, which is missing",
                chunk_id_text(&body.refs[i], text));
        report(c, id, e.msg);
        faults++;
    }
    chunk_free(&body);
    return faults;
}

static int64_t check_one(struct store *s, const struct store_check *c, const struct entry *n,
                         bool with_refs)
{
    struct entry now;
    struct err e = {0};
    autobuf struct buf body = BUF_INIT(PACK_BODY_MAX);
    int r = packs_read(s, &n->id, &now, &body, &e);
    if (r == ERR_NOT_FOUND && !store_has(s, NULL, &n->id))
        return 0; /* collected meanwhile */
    if (r == 0 && !pack_body_is(&now, &body)) {
        r = err_set(&e, ERR_IO, "its content does not match its hash");
        pthread_mutex_lock(&s->lock);
        index_remove(&s->index, &n->id);
        pthread_mutex_unlock(&s->lock);
    }
    if (r < 0) {
        report(c, &n->id, e.msg);
        return 1;
    }
    return with_refs && (now.flags & ENTRY_REFS) ? check_refs(s, c, &n->id) : 0;
}

static int64_t check_all(struct store *s, const struct store_check *c, bool with_refs,
                         struct err *e)
{
    size_t n;
    int64_t faults = 0;
    int r = 0;
    autofree struct entry *list = all_entries(s, &n);
    for (size_t i = 0; i < n && r == 0; i++) {
        faults += check_one(s, c, &list[i], with_refs);
        if (c->progress && (i % 256 == 0 || i + 1 == n) && c->progress(c->arg, i + 1, n))
            r = err_set(e, ERR_TIMEOUT, "%s: the check was interrupted", s->path);
    }
    pthread_mutex_lock(&s->lock);
    if (s->damaged)
        report(c, NULL, "regions of pack files are damaged; their contents are unknown");
    faults += (int64_t)s->damaged;
    pthread_mutex_unlock(&s->lock);
    return r < 0 ? r : faults;
}

int64_t store_verify(struct store *s, const struct store_check *c, struct err *e)
{
    return check_all(s, c, true, e);
}

int64_t scrub_check(struct store *s, const struct store_check *c, struct err *e)
{
    return check_all(s, c, false, e);
}
