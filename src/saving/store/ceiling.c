#include "store/ceiling.h"

#include <assert.h>

#include "store/store_int.h"

#define HEADERS_SHARE 16 /* of free space: an allowance for the headers and padding of records */

void store_set_ceiling(struct store *s, const struct allowance *a)
{
    pthread_mutex_lock(&s->lock);
    s->allowance = *a;
    pthread_mutex_unlock(&s->lock);
}

uint64_t store_file_bytes(struct store *s)
{
    pthread_mutex_lock(&s->lock);
    uint64_t bytes = s->bytes;
    pthread_mutex_unlock(&s->lock);
    return bytes;
}

struct capacity ceiling_capacity(struct store *s)
{
    struct capacity c = {.quota = SPACE_UNLIMITED};
    pthread_mutex_lock(&s->lock);
    uint64_t reserve, available = packs_disk_room(s, &reserve);
    /* Only then does the user's disk quota count, because a soft one may be exceeded for days. */
    if (s->was_full)
        available = space_min(available, space_measure(s->path, 0).free);
    c.disk = space_left(available, reserve);
    if (s->options.quota)
        c.quota = space_left(s->options.quota, s->bytes);
    pthread_mutex_unlock(&s->lock);
    return c;
}

int ceiling_require(const struct store *s, const struct capacity *c, uint64_t bytes, struct err *e)
{
    if (bytes > c->quota)
        return err_set(e, ERR_FULL, "%s: the quota of %llu MiB is used up", s->path,
                       (unsigned long long)(s->options.quota >> 20));
    if (bytes > c->disk)
        return err_set(e, ERR_FULL, "%s: the disk is full, or would be after this save", s->path);
    return 0;
}

uint64_t store_room(struct store *s)
{
    struct capacity c = ceiling_capacity(s);
    uint64_t available = space_min(c.disk, c.quota);
    uint64_t room = SPACE_UNLIMITED;
    pthread_mutex_lock(&s->lock);
    if (s->allowance.ceiling)
        room = space_max(space_left(s->allowance.ceiling, s->bytes), s->allowance.small);
    pthread_mutex_unlock(&s->lock);
    return space_min(room, available - available / HEADERS_SHARE);
}

bool store_is_over_ceiling(const struct store_batch *b)
{
    return b && b->is_refused;
}

void store_dry_run_begin(struct store_batch *b, uint64_t written)
{
    assert(!b->dry.active);
    b->dry =
        (struct dry_run){.active = true, .after = written, .capacity = ceiling_capacity(b->store)};
}

bool store_dry_run_end(struct store_batch *b)
{
    bool has_skipped = b->dry.skipped.n > 0;
    b->admitted -= b->dry.skipped_bytes;
    index_free(&b->dry.skipped);
    b->dry = (struct dry_run){0};
    return has_skipped;
}

/* `bytes` are counted in b->admitted already. Asks the file system once per MiB. */
static bool fits(const struct store_batch *b, uint64_t bytes)
{
    const struct store *s = b->store;
    const struct allowance *a = &s->allowance;
    uint64_t unwritten = b->dry.skipped_bytes + bytes;
    if (!a->ceiling || b->exempt || b->admitted <= a->small)
        return true;
    if (s->bytes + unwritten > a->ceiling)
        return false;
    if (!a->margin || b->admitted >> 20 == (b->admitted - bytes) >> 20)
        return true;
    return space_measure(s->path, 0).free >= a->margin + unwritten;
}

/* The most that a pack needs beside the data of these chunks, which form one record. */
static uint64_t record_overhead(const struct entry *entries, size_t n)
{
    if (entries[0].flags & ENTRY_PIECE)
        return PACK_RECORD_HEAD + n * PACK_RUN_ENTRY + PACK_PAGE;
    return PACK_RECORD_HEAD + sizeof(uint64_t);
}

int ceiling_admit(struct store_batch *b, const struct entry *entries, size_t n, struct err *e)
{
    uint64_t bytes = 0;
    for (size_t i = 0; i < n; i++)
        if (!index_find(&b->dry.skipped, &entries[i].id))
            bytes += entries[i].flags & ENTRY_PIECE ? STORE_PIECE : entries[i].stored;
    b->admitted += bytes;
    if (!fits(b, bytes)) {
        b->is_refused = true;
        return err_set(e, ERR_FULL, "the space budget is used up (see --space-budget)");
    }
    if (!b->dry.active)
        return 1;
    if (bytes)
        b->dry.file_bytes += bytes + record_overhead(entries, n);
    if (ceiling_require(b->store, &b->dry.capacity, b->dry.file_bytes, e) < 0)
        return ERR_FULL;
    if (b->admitted <= b->dry.after)
        return 1;
    for (size_t i = 0; i < n; i++)
        index_add(&b->dry.skipped, &entries[i]);
    b->dry.skipped_bytes += bytes;
    return 0;
}
