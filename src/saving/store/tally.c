/* Measures the disk space that roots need, counting shared chunks once. */
#include "base/alloc.h"
#include "store/store_int.h"

struct store_tally {
    struct store *store;
    struct chunk_id *marked; /* by the current root: its work list and its undo log */
    size_t count;
    struct index remote; /* marked chunks that were not on the local disk */
    uint64_t bytes, max; /* of the current root */
    bool only_remote;
};

struct store_tally *store_tally_begin(struct store *s)
{
    struct store_tally *t = xcalloc(1, sizeof *t);
    t->store = s;
    pthread_mutex_lock(&s->collecting); /* garbage collection uses the same mark bit */
    pthread_mutex_lock(&s->lock);
    for (size_t i = 0; i < s->index.cap; i++)
        s->index.slots[i].flags &= (uint8_t)~ENTRY_MARK;
    pthread_mutex_unlock(&s->lock);
    return t;
}

void store_tally_only_remote(struct store_tally *t)
{
    t->only_remote = true;
}

void store_tally_end(struct store_tally *t)
{
    pthread_mutex_unlock(&t->store->collecting);
    index_free(&t->remote);
    free(t->marked);
    free(t);
}

/* Returns false if the chunk is absent or marked already. With the lock held. */
static bool mark_chunk(struct store_tally *t, const struct chunk_id *id, struct entry *ret)
{
    struct entry *local = index_find(&t->store->index, id);
    if (index_find(&t->remote, id) || (local && (local->flags & ENTRY_MARK)))
        return false;
    if (local) {
        local->flags |= ENTRY_MARK;
        *ret = *local;
        return true;
    }
    if (!remote_find(t->store, id, ret))
        return false;
    index_add(&t->remote, ret);
    return true;
}

static void mark_chunks(struct store_tally *t, const struct chunk_id *ids, size_t n)
{
    pthread_mutex_lock(&t->store->lock);
    for (size_t i = 0; i < n; i++) {
        struct entry entry;
        if (!mark_chunk(t, &ids[i], &entry))
            continue;
        if (!t->only_remote || remote_find(t->store, &ids[i], &entry))
            t->bytes += entry.stored;
        if (t->max == UINT64_MAX && !(entry.flags & ENTRY_REFS))
            continue; /* nothing to follow or undo */
        ARRAY_APPEND(t->marked, t->count, ids[i]);
    }
    pthread_mutex_unlock(&t->store->lock);
}

static void undo_marks(struct store_tally *t)
{
    pthread_mutex_lock(&t->store->lock);
    for (size_t i = 0; i < t->count; i++) {
        struct entry *entry = index_find(&t->store->index, &t->marked[i]);
        if (entry)
            entry->flags &= (uint8_t)~ENTRY_MARK;
        index_remove(&t->remote, &t->marked[i]);
    }
    pthread_mutex_unlock(&t->store->lock);
}

int store_tally_add(struct store_tally *t, const struct chunk_id *root, uint64_t max,
                    uint64_t *ret_bytes, struct err *e)
{
    t->count = 0;
    t->bytes = 0;
    t->max = max;
    mark_chunks(t, root, 1);
    for (size_t i = 0; i < t->count && t->bytes <= max; i++) {
        struct chunk c;
        if (!store_refers(t->store, &t->marked[i]))
            continue;
        int rc = store_get(t->store, &t->marked[i], &c, e);
        if (rc < 0)
            return rc;
        mark_chunks(t, c.refs, c.nrefs);
        chunk_free(&c);
    }
    if (t->bytes > max) {
        undo_marks(t);
        return 0;
    }
    *ret_bytes = t->bytes;
    return 1;
}
