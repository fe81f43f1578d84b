/* Receives a kernel's buffer stream (state/stream.h) from a socket into a batch of the store.
 *
 * The thread pool reads and stores it in short turns, so a slow or stopped kernel does not keep a
 * thread from other work. If the upload fails, the reason is written to the socket and its data is
 * dropped. Loop thread only, except as noted.
 */
#ifndef REITOS_HISTORY_UPLOAD_H
#define REITOS_HISTORY_UPLOAD_H

#include <stdbool.h>
#include <uv.h>

#include "state/stream.h"

struct upload;

/* Takes ownership of `fd`, and of the file with an offer (state/matcher.h) unless `offer_fd` is -1.
 * `ended` is called once, from the loop, unless the upload is freed
 * first; `failed` is NULL on success. `bytes` is the size of the save, or 0.
 * `sends_code`: the kernel expects a code (history/statecodes.h, or an empty one) and a NUL byte
 * before the reason. */
typedef void (*upload_ended_fn)(void *arg, const struct err *failed);
struct upload *upload_new(uv_loop_t *loop, struct store *store, int fd, int offer_fd,
                          uint64_t bytes, bool sends_code, upload_ended_fn ended, void *arg);
/* If the save may not fit, the batch is in a dry run (store/ceiling.h), which writes nothing if the
 * disk `was_full`. */
void upload_start(struct upload *u, bool was_full);
/* NULL-safe. Cancels a running upload; loop_drain() waits for that. */
void upload_free(struct upload *u);

bool upload_has_ended(const struct upload *u);
/* After the end, on any thread: whether the space budget refused it. NULL-safe. */
bool upload_is_over_budget(const struct upload *u);
/* After the end, on any thread. Hands over the batch that holds the pieces, and lends the stream
 * until the upload is freed. Returns the upload's error if it failed. */
int upload_take(struct upload *u, struct store_batch **ret_batch,
                const struct state_stream **ret_stream, struct err *e) WARN_UNUSED;

/* ---- shared streams (history/statechan.h) ---- */

/* Before the start: the frames are in the memory file `area_fd`, which the upload takes. The upload
 * fails unless that file still starts with `serial` once they have been read. */
void upload_share(struct upload *u, int area_fd, uint64_t serial);
bool upload_is_shared(const struct upload *u); /* NULL-safe */
int upload_socket(const struct upload *u);     /* borrowed, until the start */
/* Before the start: whether the kernel has withdrawn the save or wants it written. */
bool upload_is_decided(const struct upload *u);
/* Before the start. False if the kernel has withdrawn the save, which it can no longer do now. */
bool upload_claim(struct upload *u);
/* Whether the kernel closed its socket before the end, as it does when it dies. */
bool upload_is_orphaned(const struct upload *u);

#endif
