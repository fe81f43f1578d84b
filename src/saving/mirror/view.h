/* This process's view of the mirror: its files, all writers' manifests and the packs that they
 * list. The mirror's thread only. */
#ifndef REITOS_MIRROR_VIEW_H
#define REITOS_MIRROR_VIEW_H

#include "mirror/manifest.h"
#include "mirror/source.h"

/* A writer republishes well within this time. After it, the writer is presumed dead. */
#define LEASE_US ((int64_t)3600 * 1000000)

struct view {
    struct source *source;
    struct listing listing;
    /* File name -> manifest, with the file's size added as "bytes". Its records are dropped once
     * they are merged. A damaged file has an empty manifest with "damaged". */
    json_t *manifests;
    json_t *listed; /* set of the names of all their packs */
};

void view_init(struct view *v, struct source *s);
void view_free(struct view *v);
/* Lists the folder and reads the manifests that are new. */
int view_scan(struct view *v, struct err *e) WARN_UNUSED;
/* Scans, and brings the catalog up to date. `lost` is called for each pack that leaves the catalog
 * because it has vanished or shrunk. */
int view_refresh(struct view *v, void (*lost)(void *arg, uint32_t pack), void *arg,
                 struct err *e) WARN_UNUSED;
/* Writes a manifest that manifest_write() has encoded as `text`. */
int view_publish(struct view *v, const struct file *f, const json_t *manifest,
                 const struct buf *text, struct err *e) WARN_UNUSED;
/* Reads a manifest again, with its records. New reference. */
int view_read(const struct view *v, const struct file *f, json_t **ret, struct err *e) WARN_UNUSED;
/* The manifest of a file in the listing. Borrowed; NULL for other kinds of file. */
json_t *view_manifest(const struct view *v, const struct file *f);
/* The writer's newest intact manifest (`age` 0), or the one before it (1). NULL if absent. */
json_t *view_latest(const struct view *v, const char *writer, int age);
/* Whether this process wrote the file. */
bool view_is_own(const struct view *v, const struct file *f);
/* Whether a manifest of the file's writer, or one that reflects it, is later than the file. */
bool view_is_published(const struct view *v, const struct file *f);
/* Whether all packs of a manifest are present and intact. */
bool view_is_intact(const struct view *v, const json_t *manifest);

#endif
