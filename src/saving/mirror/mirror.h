/* A mirror: the copy of a data folder's saved state in a shared folder or an S3 bucket.
 *
 * The process that holds the store's lock runs a thread that copies new chunks and metadata there,
 * and merges what other machines have published into meta.db. Chunks that are only in the mirror
 * are read when they are needed (store/remote.h). No call waits for the mirror without a deadline,
 * and a mirror that fails is no error here: the status reports it, and the thread catches up later.
 *
 * The mirror belongs to its store. store_close() first waits for the last changes to be copied, for
 * as long as that makes progress but at most two minutes, and logs a warning if they were not.
 * Any thread. Functions that take a store accept NULL, and one without a mirror.
 */
#ifndef REITOS_MIRROR_MIRROR_H
#define REITOS_MIRROR_MIRROR_H

#include <stdbool.h>

#include "base/files/space.h"
#include "base/formats/json.h"
#include "store/store.h"

/* Opens <data>/store with `mirror`: a folder, an s3:// URL, "" for none, or NULL for the one that
 * the data folder remembers. Returns when the mirror's metadata is in meta.db (unless `read_only`),
 * or the mirror has failed or not responded for 5 s. */
int mirror_store_open(const char *data, const char *mirror, const struct store_options *o,
                      struct store **ret, struct err *e) WARN_UNUSED;
/* For commands that only read: merges the mirror's metadata into meta.db, unless a process that
 * holds the store does so anyway. Publishes nothing, and the data folder does not remember the
 * mirror. `ret_status` may be NULL; after a merge or an attempt at one, it gets the
 * mirror_status(). */
int mirror_pull(const char *data, const char *mirror, json_t **ret_status,
                struct err *e) WARN_UNUSED;

/* Fails with the reason if this data folder has never managed to read this mirror, a bucket or an
 * unmounted drive, so that it is unknown whether earlier work exists. Waits for the first attempt.
 */
int mirror_require_read(struct store *s, struct err *e) WARN_UNUSED;

/* Another process waits for the store and will continue the copy: store_close() need not finish it.
 */
void mirror_hand_over(struct store *s);

/* Makes reads of pieces fail, so that a stopping daemon need not wait for the check of large
 * arrays. Saves read no pieces. */
void mirror_cancel_reads(struct store *s);

/* Reports a change of the metadata record `key`. Other changes are noticed within 2 s. */
void mirror_changed(struct store *s, const char *key);
/* Starts copying now. Returns a ticket for mirror_flush_done(). */
uint64_t mirror_flush(struct store *s);
/* Whether all that was saved before the ticket is mirrored, or the attempt has failed or stalled.
 */
bool mirror_flush_done(struct store *s, uint64_t ticket);
/* {folder, state, reason, notice, mirrored_until, bytes, packs}; see the schema Mirror in
 * docs/reference/openapi.yaml. New reference; NULL without a mirror. */
json_t *mirror_status(struct store *s);
/* Wall clock; every version that was published before it is mirrored. 0 if none is known to be. */
int64_t mirror_until_us(struct store *s);

/* What a kernel of this lineage must know: {problem, behind, orphan, empty, until, unread, full}.
 * `problem` is why its saves do not reach the mirror, or null. `behind` is the time of its mark
 * (mirror/backlog.h), and `orphan` that of the newest pack without a manifest; each may be 0.
 * `empty`: no notebook had a version when the store was opened. `until`: the version that was its
 * newest at this time is mirrored. `unread`: this process has yet to learn what it holds.
 * `full`: the problem is that its state does not fit.
 * `in_container` is added, with the folder, if that is on a container's own layer.
 * New reference; NULL without a mirror. */
json_t *mirror_notebook_status(struct store *s, const char *lineage);
/* Whether other machines may never learn of a save: the mirror fails, or this process found it
 * missing and created it, perhaps below the mount point of an absent share. */
bool mirror_is_doubtful(struct store *s);
/* Whether a restore, which cannot map a bucket, is getting data from it. */
bool mirror_is_downloading(struct store *s);
/* Whether reads cannot be expected to succeed soon. */
bool mirror_is_unreachable(struct store *s);
/* Sets the budget (base/files/space.h), and returns the space as of the last round. *ret_wanted is
 * the smallest number of bytes that a notebook lacks there, or 0. The store must have a mirror. */
struct space mirror_budget(struct store *s, int64_t setting, uint64_t *ret_wanted);

#endif
