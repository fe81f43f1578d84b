/* Stores a long sequence of pieces from two reused windows of memory.
 *
 * The caller fills one window and adds each piece while it is still in the processor's cache, which
 * hashes it. Meanwhile a second thread writes the other window as one run. On a local file system
 * it bypasses the page cache, whose new pages cost more than hashing does.
 *
 * A failed write is reported by every later submit or wait, and nothing more is written. Pieces are
 * in the store after a successful wait, and durable after store_sync().
 *
 * One thread at a time; submitting, waiting and freeing block on the disk. Not part of
 * libreitos-store's interface.
 */
#ifndef REITOS_STORE_PIECE_WRITER_H
#define REITOS_STORE_PIECE_WRITER_H

#include "store/store.h"

#define PIECE_WINDOW_BYTES ((size_t)16 << 20)

struct piece_writer;

/* Borrows `batch`, which may take other chunks but must not be dropped or ended before the writer
 * is freed. ERR_MEMORY. */
int piece_writer_new(struct store_batch *batch, struct piece_writer **ret,
                     struct err *e) WARN_UNUSED;
void piece_writer_free(struct piece_writer *w); /* NULL-safe */

/* The window to fill, until the next submit. */
char *piece_writer_window(const struct piece_writer *w);
/* `piece` starts at a multiple of STORE_PIECE in that window. Only its last one may be short. */
struct chunk_id piece_writer_add(struct piece_writer *w, struct slice piece);
/* Waits for the previous window, and starts writing this one. Errors: those of the store. */
int piece_writer_submit(struct piece_writer *w, struct err *e) WARN_UNUSED;
int piece_writer_wait(struct piece_writer *w, struct err *e) WARN_UNUSED;

#endif
