/* Finds the pieces of one save that model files already hold, and stores references (reference.h)
 * in their place.
 *
 * The kernel offers ranges of files, each with its first bytes. An offer is only a hint: each
 * piece is compared with the file in full. Whatever is malformed, unreadable or different is
 * copied. One thread at a time; calls block on the disk.
 *
 * If references are allowed, the `welcome` has `model_files`: `{folders, mirror}`. A kernel may
 * then send an *offer* as a second descriptor of `stream`, or as the field `model_files` of a
 * save's record, which is not stored. An offer is `{mirror, files: [{path, name, model, ranges}]}`.
 * Each range is `[first 8 bytes as a signed number, offset, end]`.
 *
 * Before it publishes the version, the daemon sends `referenced` with a JSON list of `[path, inode,
 * size, modification time in ns]`.
 */
#ifndef REITOS_STATE_MATCHER_H
#define REITOS_STATE_MATCHER_H

#include "base/formats/json.h"
#include "store/store.h"

struct matcher;

/* Keeps a reference to `offer`, which may be NULL. Returns NULL if it lists no file. */
struct matcher *matcher_new(json_t *offer);
void matcher_free(struct matcher *m); /* NULL-safe */

/* As store_put_pieces(), which is all that it does if `m` is NULL. Each call takes the same batch,
 * and may continue the buffer of the last call. */
int matcher_put_pieces(struct matcher *m, struct store_batch *b, const void *data, size_t len,
                       struct chunk_id *ids, struct err *e) WARN_UNUSED;

/* For a caller that stores pieces itself: returns 1 if a reference was stored in place of the next
 * piece, and 0 if no file holds it or `m` is NULL. */
int matcher_put_reference(struct matcher *m, struct store_batch *b, struct slice piece,
                          struct chunk_id *ret, struct err *e) WARN_UNUSED;

/* The files that the references depend on, as a list of [path, inode, size, modification time in
 * ns]. A new reference, or NULL if there are none. NULL-safe. */
json_t *matcher_dependencies(const struct matcher *m);

#endif
