#include "mirror/sweep.h"

#include <string.h>

#include "base/alloc.h"
#include "base/sys.h"

static bool is_own(const struct view *v, const struct file *f)
{
    return !strcmp(f->writer, v->source->writer);
}

static bool is_abandoned(const struct file *f, const json_t *ended)
{
    return f->stamp < sys.wall_us() - LEASE_US || f->stamp < json_get_int(ended, f->writer, 0);
}

/* A writer that runs may still read the packs that its manifests list. */
static bool has_stopped(const struct view *v, const struct file *f, const json_t *ended)
{
    const json_t *latest = view_latest(v, f->writer, 0);
    struct file newest = *f;
    if (manifest_seen(latest, f->writer) > f->stamp)
        newest.stamp = manifest_seen(latest, f->writer);
    return json_get_bool(latest, "closed", 0) || is_abandoned(&newest, ended);
}

/* Both of our manifests must cover it, so that one damaged file loses nothing. */
static bool is_obsolete_manifest(const struct view *v, const struct file *f, const json_t *ended)
{
    const json_t *previous = view_latest(v, v->source->writer, 1);
    if (json_get_bool(view_manifest(v, f), "damaged", 0))
        return previous && (is_own(v, f) || has_stopped(v, f, ended));
    if (is_own(v, f))
        return f->stamp < manifest_seen(previous, f->writer);
    return f->stamp <= manifest_seen(previous, f->writer) && has_stopped(v, f, ended);
}

static bool has_member(const json_t *array, const json_t *wanted)
{
    size_t i;
    json_t *member;
    json_array_foreach(array, i, member)
    {
        if (json_equal(member, wanted))
            return true;
    }
    return false;
}

bool sweep_wants_manifest(const struct view *v, const json_t *ended)
{
    const json_t *latest = view_latest(v, v->source->writer, 0);
    const json_t *previous = view_latest(v, v->source->writer, 1);
    size_t i;
    json_t *pack;
    json_array_foreach(json_object_get(previous, "packs"), i, pack)
    {
        if (!has_member(json_object_get(latest, "packs"), pack))
            return true;
    }
    for (i = 0; i < v->listing.n; i++) {
        const struct file *f = &v->listing.files[i];
        if (f->kind == FILE_MANIFEST && !is_own(v, f) && has_stopped(v, f, ended) &&
            !is_obsolete_manifest(v, f, ended))
            return true;
    }
    return false;
}

/* Until its writer publishes a later manifest, an unlisted file may be part of a copy in progress.
 */
static bool is_garbage(const struct view *v, const struct file *f, const json_t *ended)
{
    if (f->kind == FILE_MANIFEST || json_object_get(v->listed, f->name))
        return false;
    const json_t *latest = view_latest(v, v->source->writer, 0);
    return f->kind == FILE_TRASH || is_abandoned(f, ended) ||
           f->stamp < manifest_seen(latest, f->writer) ||
           f->stamp < manifest_seen(view_latest(v, f->writer, 0), f->writer);
}

/* Returns how many were removed. */
static int remove_manifests(const struct view *v, const json_t *ended, struct err *e)
{
    int removed = 0;
    for (size_t i = 0; i < v->listing.n; i++) {
        const struct file *f = &v->listing.files[i];
        if (f->kind != FILE_MANIFEST || !is_obsolete_manifest(v, f, ended))
            continue;
        int rc = folder_remove(v->source->folder, f->name, e);
        if (rc < 0)
            return rc;
        removed++;
    }
    return removed;
}

static int fill_trash(const struct view *v, const json_t *ended, struct listing *trash,
                      struct err *e)
{
    struct source *s = v->source;
    trash->files = xcalloc(v->listing.n + 1, sizeof *trash->files);
    for (size_t i = 0; i < v->listing.n; i++) {
        const struct file *f = &v->listing.files[i];
        int rc = 0;
        if (!is_garbage(v, f, ended))
            continue;
        if (f->kind == FILE_TEMPORARY)
            rc = folder_remove(s->folder, f->name, e);
        else if ((rc = folder_trash(s->folder, f, s->writer, &trash->files[trash->n], e)) == 0)
            trash->n++;
        source_progress(s);
        if (rc < 0 && rc != ERR_NOT_FOUND) /* another collector was faster */
            return rc;
    }
    return 0;
}

static int empty_trash(const struct view *v, const struct listing *trash, struct err *e)
{
    for (size_t i = 0; i < trash->n; i++) {
        const struct file *f = &trash->files[i];
        bool listed = json_object_get(v->listed, file_of(FILE_PACK, f->stamp, f->writer).name);
        int rc = listed ? folder_untrash(v->source->folder, f, e)
                        : folder_remove(v->source->folder, f->name, e);
        source_progress(v->source);
        if (rc < 0 && rc != ERR_NOT_FOUND) /* a reader has moved it back */
            return rc;
    }
    return 0;
}

int sweep(struct view *v, const json_t *ended, struct err *e)
{
    autolisting struct listing trash = {0};
    int rc = remove_manifests(v, ended, e);
    if (rc > 0)
        rc = view_scan(v, e);
    if (rc == 0)
        rc = fill_trash(v, ended, &trash, e);
    if (rc == 0 && trash.n)
        rc = view_scan(v, e);
    return rc < 0 ? rc : empty_trash(v, &trash, e);
}
