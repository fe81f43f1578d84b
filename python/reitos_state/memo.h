/* What has been written already: object address -> where its record is.
 *
 * Entries are kept in the order of insertion, so that a name that turns out unsaveable can be taken
 * back: memo_pop_to removes the newest. Objects are not referenced: the encoder keeps alive what it
 * puts in. Needs the GIL only as its caller does.
 */
#ifndef REITOS_STATE_MEMO_H
#define REITOS_STATE_MEMO_H

#include <stddef.h>
#include <stdint.h>

enum {
    MEMO_NAME = 1,     /* interned string or global: known in one segment only */
    MEMO_BUILDING = 2, /* its constructor's arguments are being written: cannot be referred to */
    MEMO_FIXED = 4,    /* a tuple or frozenset whose items are being written */
    MEMO_RESERVED =
        8,           /* a function or class with a segment of its own: `seg` is the name's number */
    MEMO_LOCAL = 32, /* a text or bytes: as NAME, without a slot */
    MEMO_KEPT = 16,  /* value of a name that is left out: `seg` is the name's number */
};

struct memo_entry {
    const void *key;
    uint64_t index;
    uint32_t seg, gen; /* gen: the segment's serial number, for NAME and LOCAL */
    uint32_t depth;    /* MEMO_FIXED: constructors under way when it was begun */
    uint16_t slot;     /* MEMO_NAME */
    uint16_t flags;
};

struct memo {
    struct memo_entry *entries;
    uint32_t *table; /* 0: empty; else entry + 1 within `mask`, and the key's hash above it */
    uint32_t n, cap, mask;
};

int memo_init(struct memo *m); /* -1: no memory */
void memo_free(struct memo *m);
struct memo_entry *memo_find(const struct memo *m, const void *key); /* NULL: not in it */
/* Adds an entry for a key that is not in it. The pointer holds until the next call. NULL: no
 * memory. */
struct memo_entry *memo_add(struct memo *m, const void *key);
void memo_pop_to(struct memo *m, uint32_t n);

#endif
