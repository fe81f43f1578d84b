#include "memo.h"

#include <stdlib.h>
#include <string.h>

#define MEMO_MIN 1024u

#define GROUP_BITS 9 /* of an address */
#define PLACE_BITS 5 /* the objects that are entered are at least 32 bytes apart */

/* Neighbours in memory get neighbouring places. The items of a long list were mostly allocated in
 * their order, so several of them share one cache miss in the table. */
static uint32_t hash_of(const void *key)
{
    uint64_t address = (uintptr_t)key;
    uint32_t group = (uint32_t)((address >> GROUP_BITS) * 0x9E3779B97F4A7C15ull >> 32);
    uint32_t place = (uint32_t)(address & ((1u << GROUP_BITS) - 1)) >> PLACE_BITS;
    return group + place + (place << 28); /* the high bits tell neighbours apart */
}

int memo_init(struct memo *m)
{
    memset(m, 0, sizeof *m);
    m->cap = MEMO_MIN / 2;
    m->mask = MEMO_MIN - 1;
    m->entries = malloc(m->cap * sizeof *m->entries);
    m->table = calloc(MEMO_MIN, sizeof *m->table);
    return m->entries && m->table ? 0 : -1;
}

void memo_free(struct memo *m)
{
    free(m->entries);
    free(m->table);
    memset(m, 0, sizeof *m);
}

struct memo_entry *memo_find(const struct memo *m, const void *key)
{
    uint32_t hash = hash_of(key);
    for (uint32_t i = hash & m->mask; m->table[i]; i = (i + 1) & m->mask) {
        if ((m->table[i] ^ hash) & ~m->mask)
            continue; /* which saves a cache miss on another key's entry */
        struct memo_entry *entry = &m->entries[(m->table[i] & m->mask) - 1];
        if (entry->key == key)
            return entry;
    }
    return NULL;
}

static void insert(struct memo *m, uint32_t entry)
{
    uint32_t hash = hash_of(m->entries[entry].key), i = hash & m->mask;
    while (m->table[i])
        i = (i + 1) & m->mask;
    m->table[i] = (hash & ~m->mask) | (entry + 1);
}

static int grow(struct memo *m)
{
    if (m->cap >= UINT32_MAX / 8)
        return -1;
    uint32_t cap = m->cap * 2, *table = calloc((size_t)cap * 2, sizeof *table);
    struct memo_entry *entries = realloc(m->entries, cap * sizeof *entries);
    if (entries)
        m->entries = entries;
    if (!table || !entries) {
        free(table);
        return -1;
    }
    free(m->table);
    m->table = table;
    m->cap = cap;
    m->mask = cap * 2 - 1;
    for (uint32_t i = 0; i < m->n; i++)
        insert(m, i);
    return 0;
}

struct memo_entry *memo_add(struct memo *m, const void *key)
{
    if (m->n == m->cap && grow(m) < 0)
        return NULL;
    struct memo_entry *e = &m->entries[m->n];
    memset(e, 0, sizeof *e);
    e->key = key;
    insert(m, m->n++);
    return e;
}

/* Entries were inserted in this order, so that the newest ends its run of occupied places. */
void memo_pop_to(struct memo *m, uint32_t n)
{
    while (m->n > n) {
        uint32_t entry = m->n--, i = hash_of(m->entries[entry - 1].key) & m->mask;
        while ((m->table[i] & m->mask) != entry)
            i = (i + 1) & m->mask;
        m->table[i] = 0;
    }
}
