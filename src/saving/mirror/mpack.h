/* A mirror pack: an immutable file of chunks that starts with its index, so that a new machine
 * reads one range per pack and truncation loses only the last chunks.
 * docs/internals/formats.md, "Mirror", specifies it. Any thread; no state.
 */
#ifndef REITOS_MIRROR_MPACK_H
#define REITOS_MIRROR_MPACK_H

#include <stdbool.h>

#include "store/pack.h"

#define MPACK_ENTRIES_MAX ((size_t)1 << 16)

struct mpack {
    struct entry *entries; /* heap; in file order */
    size_t n;
    uint64_t bytes; /* of the file */
    bool damaged;   /* `entries` lacks some or all of the chunks that were written */
};

/* Orders the entries, assigns their offsets and `bytes`, and appends the start of the file. */
void mpack_lay_out(struct mpack *p, struct buf *head);
/* Damage is no error. ERR_UNSUPPORTED for a newer format. */
int mpack_read(int fd, struct mpack *ret, struct err *e) WARN_UNUSED;
/* The same for a file of `bytes` bytes, of which `read` fills `out` from `offset`. */
typedef int (*mpack_reader)(void *arg, void *out, size_t len, uint64_t offset, struct err *e);
int mpack_read_with(mpack_reader read, void *arg, uint64_t bytes, struct mpack *ret,
                    struct err *e) WARN_UNUSED;

#endif
