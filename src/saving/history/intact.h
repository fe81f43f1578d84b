/* Restores the newest intact ancestor of a version that is damaged.
 *
 * A version that cannot be read at all gives way to that ancestor. One that has lost only some
 * variables does so if the ancestor has one of them: otherwise going back would only lose more.
 * Nothing is deleted, so a checkout still gives what is left of the damaged version.
 *
 * Only ancestors that are wholly on this machine or in its mirror count. With a mirror, the merge
 * (mirror/versions.c) deals with versions that lack some variables.
 */
#ifndef REITOS_HISTORY_INTACT_H
#define REITOS_HISTORY_INTACT_H

#include "history/lineage.h"
#include "history/statechan_own.h"

/* Whether the result of statejob_restore(), or the failure to start it, calls for a search. */
bool intact_is_wanted(const struct statejob *j);

/* On success the job holds the restored ancestor, and `found` (borrowed) is its record. Otherwise
 * `found` is NULL and the job is unchanged. Loop thread only; never calls back inside the call. */
typedef void (*intact_cb)(struct statejob *j, const struct version_ref *found);
void intact_restore(uv_loop_t *loop, const struct head *h, struct statejob *j, intact_cb cb);

#endif
