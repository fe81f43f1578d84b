#include "mirror/catalog.h"

#include <assert.h>
#include <pthread.h>
#include <string.h>

#include "base/alloc.h"
#include "base/crypto.h"
#include "base/formats/number.h"
#include "store/index.h"

struct pack {
    struct pack_info info;
    struct entry *entries;
    size_t n;
};

struct catalog {
    pthread_mutex_t lock;
    struct storage *storage;
    struct pack *packs; /* by number */
    size_t n;
    uint32_t last_number;
    struct index index;
    uint64_t faults;
    bool loaded;
};

struct catalog *catalog_new(struct storage *s)
{
    struct catalog *c = xcalloc(1, sizeof *c);
    c->storage = s;
    pthread_mutex_init(&c->lock, NULL);
    return c;
}

void catalog_free(struct catalog *c)
{
    if (!c)
        return;
    for (size_t i = 0; i < c->n; i++)
        free(c->packs[i].entries);
    free(c->packs);
    index_free(&c->index);
    pthread_mutex_destroy(&c->lock);
    free(c);
}

/* ---- with the lock held ---- */

static int by_number(const void *key, const void *member)
{
    uint32_t a = *(const uint32_t *)key, b = ((const struct pack *)member)->info.number;
    return COMPARE(a, b);
}

static struct pack *find_pack(const struct catalog *c, uint32_t number)
{
    return c->n ? bsearch(&number, c->packs, c->n, sizeof *c->packs, by_number) : NULL;
}

static void index_pack(struct catalog *c, const struct pack *p)
{
    for (size_t i = 0; i < p->n; i++) {
        const struct entry *known = index_find(&c->index, &p->entries[i].id);
        const struct pack *other = known ? find_pack(c, known->pack) : NULL;
        assert(!known || other);
        if (!other || strcmp(other->info.file.name, p->info.file.name) < 0)
            index_add(&c->index, &p->entries[i]);
    }
}

/* Older copies of the chunks that were just removed count again. */
static void index_all(struct catalog *c)
{
    for (size_t i = 0; i < c->n; i++)
        index_pack(c, &c->packs[i]);
}

static bool unindex(struct catalog *c, const struct entry *n)
{
    const struct entry *known = index_find(&c->index, &n->id);
    if (!known || known->pack != n->pack)
        return false;
    index_remove(&c->index, &n->id);
    return true;
}

/* ---- packs ---- */

uint32_t catalog_add(struct catalog *c, const struct file *f, struct mpack *contents)
{
    pthread_mutex_lock(&c->lock);
    uint32_t number = ++c->last_number;
    ARRAY_RESERVE(c->packs, c->n);
    struct pack *p = &c->packs[c->n++];
    *p = (struct pack){.info = {.file = *f,
                                .number = number,
                                .bytes = contents->bytes,
                                .damaged = contents->damaged},
                       .entries = contents->entries,
                       .n = contents->n};
    *contents = (struct mpack){0};
    for (size_t i = 0; i < p->n; i++) {
        p->entries[i].pack = number;
        p->info.chunk_bytes += p->entries[i].stored;
    }
    index_reserve(&c->index, c->index.n + p->n);
    index_pack(c, p);
    pthread_mutex_unlock(&c->lock);
    return number;
}

void catalog_remove(struct catalog *c, uint32_t number)
{
    pthread_mutex_lock(&c->lock);
    struct pack *p = find_pack(c, number);
    bool used = false;
    if (p) {
        for (size_t i = 0; i < p->n; i++)
            used |= unindex(c, &p->entries[i]);
        free(p->entries);
        memmove(p, p + 1, (size_t)(c->packs + --c->n - p) * sizeof *p);
    }
    if (used)
        index_all(c);
    pthread_mutex_unlock(&c->lock);
}

void catalog_set_loaded(struct catalog *c)
{
    pthread_mutex_lock(&c->lock);
    c->loaded = true;
    pthread_mutex_unlock(&c->lock);
}

static int by_name(const void *a, const void *b)
{
    return strcmp(((const struct pack_info *)a)->file.name,
                  ((const struct pack_info *)b)->file.name);
}

struct pack_info *catalog_packs(struct catalog *c, size_t *ret_n)
{
    pthread_mutex_lock(&c->lock);
    struct pack_info *list = xcalloc(c->n + 1, sizeof *list);
    for (size_t i = 0; i < c->n; i++)
        list[i] = c->packs[i].info;
    *ret_n = c->n;
    pthread_mutex_unlock(&c->lock);
    qsort(list, *ret_n, sizeof *list, by_name);
    return list;
}

bool catalog_pack(struct catalog *c, const char *name, struct pack_info *ret)
{
    bool found = false;
    pthread_mutex_lock(&c->lock);
    for (size_t i = 0; i < c->n && !found; i++) {
        found = !strcmp(c->packs[i].info.file.name, name);
        if (found)
            *ret = c->packs[i].info;
    }
    pthread_mutex_unlock(&c->lock);
    return found;
}

struct entry *catalog_entries(struct catalog *c, uint32_t number, size_t *ret_n)
{
    pthread_mutex_lock(&c->lock);
    const struct pack *p = find_pack(c, number);
    *ret_n = p ? p->n : 0;
    struct entry *copy = xcalloc(*ret_n + 1, sizeof *copy);
    if (*ret_n)
        memcpy(copy, p->entries, p->n * sizeof *copy);
    pthread_mutex_unlock(&c->lock);
    return copy;
}

uint64_t catalog_faults(struct catalog *c)
{
    pthread_mutex_lock(&c->lock);
    uint64_t faults = c->faults;
    pthread_mutex_unlock(&c->lock);
    return faults;
}

void catalog_set_mapped(struct catalog *c, uint32_t number, bool mapped)
{
    pthread_mutex_lock(&c->lock);
    struct pack *p = find_pack(c, number);
    if (p)
        p->info.mapped = mapped;
    pthread_mutex_unlock(&c->lock);
}

/* ---- chunks ---- */

bool catalog_find(struct catalog *c, const struct chunk_id *id, struct entry *ret)
{
    pthread_mutex_lock(&c->lock);
    const struct entry *n = index_find(&c->index, id);
    if (n)
        *ret = *n;
    pthread_mutex_unlock(&c->lock);
    return n != NULL;
}

static void forget_chunk(struct catalog *c, const struct entry *n)
{
    pthread_mutex_lock(&c->lock);
    struct pack *p = find_pack(c, n->pack);
    for (size_t i = 0; p && i < p->n; i++) {
        if (!chunk_id_equal(&p->entries[i].id, &n->id))
            continue;
        memmove(&p->entries[i], &p->entries[i + 1], (--p->n - i) * sizeof *n);
        p->info.damaged = true;
        c->faults++;
        break;
    }
    if (unindex(c, n))
        index_all(c);
    pthread_mutex_unlock(&c->lock);
}

static int locate(struct catalog *c, const struct chunk_id *id, struct entry *ret,
                  struct pack_info *ret_pack, struct err *e)
{
    char text[CHUNK_ID_TEXT];
    int rc = 0;
    pthread_mutex_lock(&c->lock);
    const struct entry *n = index_find(&c->index, id);
    if (n) {
        *ret = *n;
        *ret_pack = find_pack(c, n->pack)->info;
    } else if (c->loaded) {
        rc = err_set(e, ERR_NOT_FOUND, "chunk %s is neither on this machine nor in the mirror",
                     chunk_id_text(id, text));
    } else {
        rc = err_set(e, ERR_UNAVAILABLE, "the mirror cannot be read; see reitos status");
    }
    pthread_mutex_unlock(&c->lock);
    return rc;
}

int catalog_read(struct catalog *c, const struct chunk_id *id, struct entry *ret,
                 struct buf *stored, struct err *e)
{
    struct pack_info p = {0};
    size_t start = stored->len;
    int rc = locate(c, id, ret, &p, e);
    if (rc < 0)
        return rc;
    rc = c->storage->ops->read_chunk(c->storage, p.file.name, p.bytes, ret, stored, e);
    if (rc == 0 && crc32c(0, buf_str(stored) + start, ret->stored) != ret->crc)
        rc = err_set(e, ERR_IO, "%s in the mirror is damaged", p.file.name);
    if (rc == ERR_IO) {
        stored->len = start;
        forget_chunk(c, ret);
    }
    return rc;
}

int catalog_open(struct catalog *c, uint32_t number, struct err *e)
{
    struct file f = {0};
    pthread_mutex_lock(&c->lock);
    struct pack *p = find_pack(c, number);
    if (p) {
        p->info.mapped = true;
        f = p->info.file;
    }
    pthread_mutex_unlock(&c->lock);
    if (!p)
        return err_set(e, ERR_UNAVAILABLE, "a pack of the mirror was rewritten; try again");
    return c->storage->ops->open_pack(c->storage, f.name, e);
}
