#include "mirror/sweep.h"

#include "base/alloc.h"
#include "mirror/copier.h"
#include "mirror/expiry.h"
#include "mirror/merge_own.h"

static bool has_member(const json_t *array, const json_t *wanted)
{
    json_foreach_item(member, array) {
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
        if (f->kind == FILE_MANIFEST && !view_is_own(v, f) && expiry_has_stopped(v, f, ended) &&
            !expiry_is_replaced(v, f, ended))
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
    return f->kind == FILE_TRASH || expiry_is_abandoned(f, ended) ||
           f->stamp < manifest_seen(latest, f->writer) ||
           f->stamp < manifest_seen(view_latest(v, f->writer, 0), f->writer);
}

/* Returns how many were removed. */
static int remove_manifests(const struct view *v, const json_t *names, struct err *e)
{
    int removed = 0;
    for (size_t i = 0; i < v->listing.n; i++) {
        const struct file *f = &v->listing.files[i];
        if (!json_object_get(names, f->name))
            continue;
        int rc = v->source->storage->ops->remove(v->source->storage, f->name, e);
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
        trash->files[trash->n] = file_trashed(f, s->writer);
        if (f->kind == FILE_TEMPORARY)
            rc = s->storage->ops->remove(s->storage, f->name, e);
        else if ((rc = s->storage->ops->trash(s->storage, f, &trash->files[trash->n], e)) == 0)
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
        struct storage *s = v->source->storage;
        struct file pack = file_of(FILE_PACK, f->stamp, f->writer);
        int rc = json_object_get(v->listed, pack.name) ? s->ops->restore(s, pack.name, e)
                                                       : s->ops->remove(s, f->name, e);
        source_progress(v->source);
        if (rc < 0 && rc != ERR_NOT_FOUND) /* a reader has moved it back */
            return rc;
    }
    return 0;
}

static bool has_other_writers(const struct view *v, const json_t *ended)
{
    for (size_t i = 0; i < v->listing.n; i++) {
        const struct file *f = &v->listing.files[i];
        if (f->kind == FILE_MANIFEST && !view_is_own(v, f) && !expiry_has_stopped(v, f, ended))
            return true;
    }
    return false;
}

static int remove_packs(struct view *v, const json_t *ended, struct err *e)
{
    autolisting struct listing trash = {0};
    v->source->storage->has_other_writers = has_other_writers(v, ended);
    int rc = fill_trash(v, ended, &trash, e);
    if (rc == 0 && trash.n)
        rc = view_scan(v, e);
    return rc < 0 ? rc : empty_trash(v, &trash, e);
}

int sweep(struct view *v, const json_t *state, uint64_t budget, struct err *e)
{
    autojson json_t *expired = expiry_choose(v, state, budget);
    int removed = remove_manifests(v, expired, e);
    int rc = removed > 0 ? view_scan(v, e) : removed;
    if (rc == 0)
        rc = remove_packs(v, json_object_get(state, "ended"), e);
    return rc < 0 ? rc : removed;
}

/* ---- a full mirror ---- */

/* Versions that were merely pruned count: their successors are not in the mirror yet. */
static int mark_remaining(struct copier *walk, const json_t *manifest, const json_t *state,
                          struct err *e)
{
    const char *key;
    json_t *record;
    json_object_foreach(json_object_get(manifest, "records"), key, record)
    {
        int64_t number;
        struct chunk_id root;
        autofree char *lineage = versions_parse_key(key, &number);
        autofree char *owner = xasprintf("lineage/%s", lineage ? lineage : "");
        bool deleted = lineage && !json_object_get(json_object_get(state, "records"), owner);
        int rc = !deleted && mrecord_root(record, &root) ? copier_root(walk, &root, e) : 0;
        if (rc < 0)
            return rc;
    }
    return 0;
}

static int mark_manifests(const struct view *v, struct copier *walk, const json_t *state,
                          struct err *e)
{
    int rc = mark_remaining(walk, state, state, e);
    for (size_t i = 0; i < v->listing.n && rc == 0; i++) {
        autojson json_t *manifest = NULL;
        if (v->listing.files[i].kind != FILE_MANIFEST)
            continue;
        rc = view_read(v, &v->listing.files[i], &manifest, e);
        if (rc == 0)
            rc = mark_remaining(walk, manifest, state, e);
    }
    return rc;
}

/* Changes only this process's copy of the manifest. Returns how many packs it no longer lists. */
static int unlist_unneeded(const struct view *v, json_t *manifest, const struct copier *walk)
{
    json_t *before = json_object_get(manifest, "packs"), *after = json_array();
    struct pack_info p;
    json_foreach_item(name, before) {
        if (!catalog_pack(v->source->catalog, json_string_value(name), &p) || p.mapped ||
            copier_needs(walk, p.number))
            json_array_append(after, name);
    }
    int unlisted = (int)(json_array_size(before) - json_array_size(after));
    json_object_set_new(manifest, "packs", after);
    return unlisted;
}

int sweep_deleted(struct view *v, const json_t *state, struct err *e)
{
    const json_t *ended = json_object_get(state, "ended");
    struct copier *walk = copier_new(v->source, true);
    int rc = mark_manifests(v, walk, state, e), unlisted = 0;
    for (size_t i = 0; i < v->listing.n && rc == 0; i++) {
        const struct file *f = &v->listing.files[i];
        bool replaced = f->kind == FILE_MANIFEST && f->stamp <= manifest_seen(state, f->writer) &&
                        (view_is_own(v, f) || expiry_has_stopped(v, f, ended));
        if (replaced)
            unlisted += unlist_unneeded(v, view_manifest(v, f), walk);
    }
    copier_free(walk);
    if (rc == 0)
        rc = view_scan(v, e);
    if (rc == 0)
        rc = remove_packs(v, ended, e);
    return rc < 0 ? rc : unlisted;
}
