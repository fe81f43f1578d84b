/* Removes the manifests and packs that nobody needs, without locks.
 *
 * A collector renames an unlisted pack to its own trash name, reads the manifests again, and
 * removes the pack only if it is still unlisted. A writer publishes its manifest, and then checks
 * that each pack still has its name. Whichever acts second sees the other, so a manifest that was
 * checked keeps its packs. mirror/expiry.h decides which manifests go.
 * The mirror's thread only.
 */
#ifndef REITOS_MIRROR_SWEEP_H
#define REITOS_MIRROR_SWEEP_H

#include "mirror/view.h"

/* `ended` maps the writers that held this data folder before to a stamp after their last file. */

/* Whether publishing the same contents again would let sweep() remove more. */
bool sweep_wants_manifest(const struct view *v, const json_t *ended);
/* Removes what expiry_choose() selects, and returns the number of those manifests. Call only while
 * this writer's latest manifest, if it has one, has been checked. */
int sweep(struct view *v, const json_t *state, uint64_t budget, struct err *e) WARN_UNUSED;
/* For a mirror that has no room for a manifest. Removes the packs that only deleted histories need,
 * although the manifests that `state` replaces still list them. Returns how many it gave up. */
int sweep_deleted(struct view *v, const json_t *state, struct err *e) WARN_UNUSED;

#endif
