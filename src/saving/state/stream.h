/* Stores the buffer data that a kernel streams ahead of an image (docs/internals/formats.md).
 *
 * A stream is a sequence of frames: an 8-byte length, then that many bytes. A length of zero ends
 * it. Each frame is cut into pieces, which are numbered from 0 across frames. The image then refers
 * to them by number. Memory use is two 16 MiB windows (store/piece_writer.h) and 37 bytes per
 * piece.
 *
 *     void *to = state_stream_space(s, &len);
 *     int ended = state_stream_advance(s, read(fd, to, len), &e);
 *
 * The input is not trusted. One thread at a time; advancing blocks on the disk.
 */
#ifndef REITOS_STATE_STREAM_H
#define REITOS_STATE_STREAM_H

#include "state/matcher.h"
#include "store/store.h"

struct state_stream;

/* `batch` is borrowed, and keeps the pieces from garbage collection. */
struct state_stream *state_stream_new(struct store_batch *batch);
void state_stream_free(struct state_stream *s); /* NULL-safe */
/* Gives up a stream that has not ended, and waits for its last write. Call it, or free the stream,
 * before the batch is dropped or ended. */
void state_stream_abort(struct state_stream *s);
/* Takes ownership of `m` (may be NULL), through which all later pieces are stored. */
void state_stream_set_matcher(struct state_stream *s, struct matcher *m);
struct matcher *state_stream_matcher(const struct state_stream *s); /* borrowed */

/* Where the next bytes belong; *ret_len > 0. Only until the stream has ended or failed. */
void *state_stream_space(struct state_stream *s, size_t *ret_len);
/* Takes `len` bytes that were written there. Returns 1 if they end the stream, and otherwise 0.
 * Errors: those of the store, and ERR_TOO_LARGE beyond STATE_TREE_BYTES_MAX. */
int state_stream_advance(struct state_stream *s, size_t len, struct err *e) WARN_UNUSED;

uint64_t state_stream_bytes(const struct state_stream *s); /* in its pieces so far */
/* The ids of the pieces from number `first` that make up `len` > 0 bytes, of which only the last
 * may be short. NULL if the stream has no such pieces or has not ended. Valid until it is freed. */
const struct chunk_id *state_stream_pieces(const struct state_stream *s, uint64_t first,
                                           uint64_t len);

#endif
