/* Verifies consecutive pieces at little more than the cost of reading them.
 *
 * The pack stays open along a run, so Linux reads ahead. A restore waits for this check, so it
 * compares the checksum that was stored with each piece, and not the slower digest. A piece that
 * repeats is read once.
 *
 * One thread at a time; calls block on the disk. Not part of libreitos-store's interface.
 */
#ifndef REITOS_STORE_PIECE_CHECKER_H
#define REITOS_STORE_PIECE_CHECKER_H

#include <stdbool.h>

#include "store/store.h"

struct piece_checker;

struct piece_checker *piece_checker_new(struct store *s); /* borrows `s` */
void piece_checker_free(struct piece_checker *c);

/* True if the local disk has the piece intact, uncompressed and of this length. False proves
 * nothing: store_get() then finds the chunk elsewhere, or reports the error. */
bool piece_checker_confirms(struct piece_checker *c, const struct chunk_id *id, uint64_t len);

#endif
