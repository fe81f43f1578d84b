#include "mirror/view.h"

#include <string.h>

#include "base/alloc.h"

#define ATTEMPTS 8 /* while other writers replace their files */

void view_init(struct view *v, struct source *s)
{
    *v = (struct view){.source = s, .manifests = json_object(), .listed = json_object()};
}

void view_free(struct view *v)
{
    listing_free(&v->listing);
    json_decref(v->manifests);
    json_decref(v->listed);
}

json_t *view_manifest(const struct view *v, const struct file *f)
{
    return json_object_get(v->manifests, f->name);
}

json_t *view_latest(const struct view *v, const char *writer, int age)
{
    for (size_t i = v->listing.n; i-- > 0;) {
        json_t *manifest = view_manifest(v, &v->listing.files[i]);
        if (manifest && !json_get_bool(manifest, "damaged", 0) &&
            !strcmp(v->listing.files[i].writer, writer) && age-- == 0)
            return manifest;
    }
    return NULL;
}

bool view_is_own(const struct view *v, const struct file *f)
{
    return !strcmp(f->writer, v->source->writer);
}

bool view_is_published(const struct view *v, const struct file *f)
{
    const char *name;
    json_t *manifest;
    json_object_foreach(v->manifests, name, manifest)
    {
        if (f->stamp < manifest_seen(manifest, f->writer))
            return true;
    }
    return false;
}

/* ---- manifests ---- */

static int64_t file_bytes(const struct view *v, const char *name, struct err *e)
{
    struct storage *s = v->source->storage;
    int64_t bytes = s->ops->size(s, name, e);
    source_progress(v->source);
    return bytes;
}

int view_read(const struct view *v, const struct file *f, json_t **ret, struct err *e)
{
    autobuf struct buf text = BUF_INIT(MANIFEST_MAX);
    struct storage *s = v->source->storage;
    int rc = s->ops->read_file(s, f->name, &text, e);
    if (rc < 0 && rc != ERR_TOO_LARGE)
        return rc;
    if (rc == 0)
        rc = manifest_parse(buf_str(&text), text.len, ret, e);
    if (rc == 0 && manifest_seen(*ret, f->writer) != f->stamp) {
        json_decref(STEAL(*ret));
        rc = ERR_PARSE; /* renamed by hand: its name would make it look unmerged for ever */
    }
    if (rc == ERR_PARSE || rc == ERR_TOO_LARGE) {
        *ret = manifest_new();
        json_set_bool(*ret, "damaged", true);
        return 0;
    }
    return rc < 0 ? err_wrap(e, "%s/%s", s->name, f->name) : 0;
}

static int scan_manifest(struct view *v, const struct file *f, json_t *manifests, struct err *e)
{
    int64_t bytes = file_bytes(v, f->name, e);
    if (bytes < 0)
        return (int)bytes;
    json_t *manifest = view_manifest(v, f);
    if (json_get_int(manifest, "bytes", -1) != bytes) {
        int rc = view_read(v, f, &manifest, e);
        if (rc < 0)
            return rc;
        json_set_int(manifest, "bytes", bytes);
        json_object_set_new(v->manifests, f->name, manifest);
    }
    json_object_set(manifests, f->name, manifest);
    return 0;
}

static void collect_packs(struct view *v)
{
    const char *name;
    json_t *manifest;
    json_object_clear(v->listed);
    json_object_foreach(v->manifests, name, manifest)
    {
        json_foreach_item(pack, json_object_get(manifest, "packs"))
            json_set_bool(v->listed, json_string_value(pack), true);
    }
}

int view_scan(struct view *v, struct err *e)
{
    int rc = ERR_NOT_FOUND;
    /* A manifest is removed only after its successor exists, so a new listing has that one. */
    for (int attempt = 0; attempt < ATTEMPTS && rc == ERR_NOT_FOUND; attempt++) {
        rc = v->source->storage->ops->list(v->source->storage, &v->listing, e);
        source_progress(v->source);
        if (rc < 0)
            return rc;
        autojson json_t *manifests = json_object();
        for (size_t i = 0; i < v->listing.n && rc == 0; i++)
            if (v->listing.files[i].kind == FILE_MANIFEST)
                rc = scan_manifest(v, &v->listing.files[i], manifests, e);
        if (rc == 0) {
            json_decref(v->manifests);
            v->manifests = STEAL(manifests);
            collect_packs(v);
        }
    }
    return rc == ERR_NOT_FOUND ? err_set(e, ERR_CONFLICT, "the mirror keeps changing") : rc;
}

int view_publish(struct view *v, const struct file *f, const json_t *manifest,
                 const struct buf *text, struct err *e)
{
    struct storage *s = v->source->storage;
    int rc = s->ops->create(s, f, e);
    if (rc < 0)
        return rc;
    rc = s->ops->finish(s, f, s->ops->append(s, (struct slice){text->data, text->len}, e), e);
    source_progress(v->source);
    if (rc < 0)
        return rc;
    json_t *summary = json_copy((json_t *)manifest);
    json_object_del(summary, "records");
    json_object_set_new(summary, "seen", json_copy(json_object_get(manifest, "seen")));
    json_set_int(summary, "bytes", (json_int_t)text->len);
    json_object_set_new(v->manifests, f->name, summary);
    return 0;
}

/* ---- packs ---- */

/* Returns 1 if a pack of the catalog is still there at its size. One in the trash counts only if it
 * is listed and can be moved back: its collector may not have seen the manifest that lists it. */
static int is_present(const struct view *v, const struct pack_info *p, struct err *e)
{
    if (!listing_find(&v->listing, p->file.name)) {
        if (!json_object_get(v->listed, p->file.name))
            return 0;
        int rc = v->source->storage->ops->restore(v->source->storage, p->file.name, e);
        if (rc < 0)
            return rc == ERR_NOT_FOUND ? 0 : rc;
    }
    int64_t bytes = file_bytes(v, p->file.name, e);
    if (bytes < 0)
        return bytes == ERR_NOT_FOUND ? 0 : (int)bytes;
    return (uint64_t)bytes == p->bytes;
}

static int drop_lost_packs(const struct view *v, void (*lost)(void *, uint32_t), void *arg,
                           struct err *e)
{
    size_t n;
    autofree struct pack_info *packs = catalog_packs(v->source->catalog, &n);
    for (size_t i = 0; i < n; i++) {
        int present = is_present(v, &packs[i], e);
        if (present < 0)
            return present;
        if (present)
            continue;
        catalog_remove(v->source->catalog, packs[i].number);
        lost(arg, packs[i].number);
    }
    return 0;
}

static int load_pack(const struct view *v, const char *name, struct err *e)
{
    struct file f;
    struct mpack contents;
    int rc = v->source->storage->ops->read_index(v->source->storage, name, &contents, e);
    if (rc < 0)
        return rc;
    if (!file_parse(name, &f))
        abort(); /* manifest_parse() has checked it */
    catalog_add(v->source->catalog, &f, &contents);
    source_progress(v->source);
    return 0;
}

/* Returns how many listed packs do not exist. */
static int load_listed_packs(const struct view *v, struct err *e)
{
    const char *name;
    json_t *unused;
    struct pack_info known;
    int absent = 0;
    json_object_foreach(v->listed, name, unused)
    {
        int rc = catalog_pack(v->source->catalog, name, &known) ? 0 : load_pack(v, name, e);
        if (rc < 0 && rc != ERR_NOT_FOUND)
            return rc;
        absent += rc == ERR_NOT_FOUND;
    }
    return absent;
}

int view_refresh(struct view *v, void (*lost)(void *arg, uint32_t pack), void *arg, struct err *e)
{
    autojson json_t *before = NULL;
    for (int attempt = 0; attempt < ATTEMPTS; attempt++) {
        int rc = view_scan(v, e);
        /* New packs first, so that a chunk that has moved is never absent from the catalog. */
        int absent = rc < 0 ? rc : load_listed_packs(v, e);
        rc = absent < 0 ? absent : drop_lost_packs(v, lost, arg, e);
        absent = rc < 0 ? rc : load_listed_packs(v, e);
        if (absent < 0)
            return absent;
        /* An absent pack is lost only if the manifests that list it have not been replaced. */
        if (!absent || json_equal(before, v->listed))
            return 0;
        json_decref(before);
        before = json_copy(v->listed);
    }
    return err_set(e, ERR_CONFLICT, "the mirror keeps changing");
}

bool view_is_intact(const struct view *v, const json_t *manifest)
{
    struct pack_info p;
    json_foreach_item(name, json_object_get(manifest, "packs")) {
        if (!catalog_pack(v->source->catalog, json_string_value(name), &p) || p.damaged)
            return false;
    }
    return true;
}
