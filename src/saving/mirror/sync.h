/* The two halves of a round of synchronization. The mirror's thread only.
 * ERR_CONFLICT: another process got in between; start the round again. */
#ifndef REITOS_MIRROR_SYNC_H
#define REITOS_MIRROR_SYNC_H

#include "mirror/copier.h"
#include "mirror/replica.h"
#include "mirror/selection.h"
#include "mirror/view.h"
#include "store/index.h"

struct sync {
    struct source *source;
    struct view view;
    struct replica replica;
    struct copier *copier;
    json_t *legacy; /* its manifest, until that is merged */
    bool legacy_opened, legacy_read, mappings_restored;
    _Atomic bool was_created;   /* the folder, by this process; any thread may read this */
    bool unpublished;           /* the latest manifest is out of date, or has not been checked */
    enum compaction compaction; /* wanted; the caller raises it */
    struct selection copied;    /* by the last pass */
    json_t *marks;              /* see mirror/backlog.h */
    int64_t budget;             /* a setting of base/files/space.h; the caller's */
    struct space space;         /* as last measured */
    uint64_t fallback_bytes;    /* the part of `space.used` that yields to new versions */
    /* The newest pack that had no manifest at the first pull, and still has none. Stamp 0: none. */
    struct file orphan;
    bool has_pulled, found_no_versions; /* the latter at the first pull */
    /* A quota that the file system does not report has refused this many bytes; 0: none has. */
    uint64_t refused_bytes;
    int64_t refused_us;       /* monotonic */
    bool has_retried;         /* since everything last fitted */
    uint64_t faults;          /* catalog_faults() at the last copier_reset() */
    int64_t metadata_cpu_us;  /* spent on encoding and comparing records; the caller clears it */
    char notice[ERR_MSG_MAX]; /* about damage; "" if none was found */
};

void sync_init(struct sync *y, struct source *s);
void sync_free(struct sync *y);
/* Makes the mirror's chunks readable. With `creates`, a mirror that was never used may be absent.
 */
int sync_refresh(struct sync *y, bool creates, struct err *e) WARN_UNUSED;
/* Merges other writers' manifests into meta.db. */
int sync_pull(struct sync *y, struct err *e) WARN_UNUSED;
/* Publishes what the last sync_pull() found in meta.db. When it succeeds, that is durable in the
 * mirror, except for what `copied` omits. `closing` tells other writers that this one needs no pack
 * any more. */
int sync_push(struct sync *y, bool closing, struct err *e) WARN_UNUSED;
/* After sync_push(): collects garbage in the mirror. */
int sync_collect(struct sync *y, bool closing, struct err *e) WARN_UNUSED;

#endif
