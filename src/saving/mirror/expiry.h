/* Decides when manifests, and with them their packs, leave the mirror.
 *
 * A mounted bucket may return from fsync() before it has uploaded a file, upload in any order, and
 * delete at once. A manifest that two others have replaced therefore stays as a *fallback*, until
 * one that covers it is UPLOAD_US old. Fallbacks are pruned so that the gap between two is at most
 * the age of the later one. Their number is then logarithmic, and a machine that is lost with an
 * upload delay of T loses at most the work of 2 T.
 *
 * A fallback goes early if it holds erased data or takes too much space. On a FUSE mount the oldest
 * two never do: one is presumed uploaded, and the other will succeed it. An upload that takes
 * longer than UPLOAD_US can still leave the mirror without a whole version.
 *
 * Nothing here changes the mirror. The mirror's thread only.
 */
#ifndef REITOS_MIRROR_EXPIRY_H
#define REITOS_MIRROR_EXPIRY_H

#include "mirror/view.h"

#define UPLOAD_US ((int64_t)15 * 60 * 1000000)

/* `ended` maps the writers that held this data folder before to a stamp after their last file. */

/* Whether the file is older than its writer's end, or than the lease. */
bool expiry_is_abandoned(const struct file *f, const json_t *ended);
/* Whether the file's writer has stopped. One that runs may read the packs that it has listed. */
bool expiry_has_stopped(const struct view *v, const struct file *f, const json_t *ended);
/* Whether this writer's last two manifests replace the manifest `f`. */
bool expiry_is_replaced(const struct view *v, const struct file *f, const json_t *ended);

/* `state` is this writer's next manifest. */

/* The size of the packs that only fallbacks list. */
uint64_t expiry_fallback_bytes(const struct view *v, const json_t *state);
/* Returns the set of the names of the manifests to remove, as a new reference. Fallbacks may fill
 * the mirror up to `budget` bytes; with 0, only those stay that need no pack of their own. */
json_t *expiry_choose(const struct view *v, const json_t *state, uint64_t budget);

#endif
