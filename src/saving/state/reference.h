/* A reference is a chunk that stands for up to 128 consecutive pieces of a buffer which a model
 * file holds. It has their offset and digests, and refers to a chunk that describes the file
 * (docs/internals/formats.md, "References"). Internal to the state tree. Any thread.
 */
#ifndef REITOS_STATE_REFERENCE_H
#define REITOS_STATE_REFERENCE_H

#include <stdbool.h>

#include "base/formats/json.h"
#include "store/store.h"

#define REFERENCE_PIECES_MAX 128
#define REFERENCE_DIGEST 16 /* bytes */

struct reference {
    struct chunk_id file;
    uint64_t offset, len; /* bytes */
    uint8_t digests[REFERENCE_PIECES_MAX][REFERENCE_DIGEST];
};

/* False if the chunk is no reference. */
bool reference_parse(const struct chunk *c, struct reference *ret);

/* Stores a reference to one piece, which `file` holds at `offset`. */
int reference_put_piece(struct store_batch *b, const struct chunk_id *file, uint64_t offset,
                        struct slice piece, struct chunk_id *ret, struct err *e) WARN_UNUSED;
/* Stores a reference to piece number `i` of `whole`. */
int reference_put_part(struct store_batch *b, const struct reference *whole, size_t i,
                       struct chunk_id *ret, struct err *e) WARN_UNUSED;
/* If the `n` chunks refer to consecutive pieces of one file, stores one reference to all and
 * returns 1. Otherwise returns 0, or an error of the store. */
int reference_merge(struct store_batch *b, const struct chunk_id *ids, size_t n,
                    struct chunk_id *ret, struct err *e) WARN_UNUSED;

/* Copies the bytes `from` to `to` (exclusive) to `out`, and verifies them. ERR_GONE, naming the
 * file and its model, if the file is missing or differs. */
int reference_read(struct store *s, const struct reference *r, uint64_t from, uint64_t to,
                   char *out, struct err *e) WARN_UNUSED;
/* Appends to `list` what a kernel needs to read it to position `at` of a buffer. */
int reference_describe(struct store *s, const struct reference *r, uint64_t at, json_t *list,
                       struct err *e) WARN_UNUSED;

#endif
