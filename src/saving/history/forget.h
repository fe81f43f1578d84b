/* Erasing: a name from all versions of a lineage, or one version. What only they held is gone from
 * the disk before it is told, or `remains` says why not: the store is collected in its exact mode,
 * again when saves that were under way have ended, for which it waits half a minute.
 *
 * Loop thread only. The callback runs once, never inside the call. forget_idle() before
 * meta_close() and store_close().
 */
#ifndef REITOS_KERNEL_FORGET_H
#define REITOS_KERNEL_FORGET_H

#include <uv.h>

#include "base/formats/json.h"
#include "history/lineage.h"
#include "store/store.h"

struct forget_conf {
    uv_loop_t *loop;
    const char *data; /* the data folder; borrowed until the callback */
    struct store *store;
    struct lineages *lineages;
    const char *lineage;
    uint64_t version; /* the one to erase; 0: `name` from all */
    const char *name;
    int sources; /* also blank the source of cells that mention the name */
    int force;   /* also when other names cannot be restored without it */
};
/* `answer` is borrowed:
 *   name     {name, versions: how many were changed, lost, held: [names], unreadable: [versions],
 *            mentioned: [versions whose cell has the name in its source], freed: bytes,
 *            elsewhere: chunks of it that something else holds, too, remains}
 *   version  {version, freed, remains}
 *   remains: null, or why its bytes may still be on the disk, until an exact collection can free
 * them. ERR_CONFLICT: others are lost with it, or a kernel stands on the version; ERR_NOT_FOUND. */
typedef void (*forget_cb)(void *arg, const struct err *e, const json_t *answer);
void forget_run(const struct forget_conf *c, forget_cb cb, void *arg);
int forget_idle(void);

/* Takes one version out of its lineage's record and of a list: children get its parent, and so do
 * branches that named it; tags go. Pure. */
void forget_unlink(json_t *lineage, struct version_ref *v, size_t n, uint64_t number);

#endif
