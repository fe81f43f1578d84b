#include "mirror/expiry.h"

#include <assert.h>
#include <string.h>

#include "base/alloc.h"
#include "base/files/space.h"
#include "base/sys.h"

/* Fallbacks may take this multiple of the current packs' size, or FALLBACK_BYTES if that is more.
 */
#define FALLBACK_FACTOR 2
#define FALLBACK_BYTES ((uint64_t)256 << 20)

bool expiry_is_abandoned(const struct file *f, const json_t *ended)
{
    return f->stamp < sys.wall_us() - LEASE_US || f->stamp < json_get_int(ended, f->writer, 0);
}

bool expiry_has_stopped(const struct view *v, const struct file *f, const json_t *ended)
{
    const json_t *latest = view_latest(v, f->writer, 0);
    struct file newest = *f;
    if (manifest_seen(latest, f->writer) > f->stamp)
        newest.stamp = manifest_seen(latest, f->writer);
    return json_get_bool(latest, "closed", 0) || expiry_is_abandoned(&newest, ended);
}

/* Both of our manifests must cover it, so that one damaged file loses nothing. */
bool expiry_is_replaced(const struct view *v, const struct file *f, const json_t *ended)
{
    const json_t *previous = view_latest(v, v->source->writer, 1);
    if (json_get_bool(view_manifest(v, f), "damaged", 0))
        return previous && (view_is_own(v, f) || expiry_has_stopped(v, f, ended));
    if (view_is_own(v, f))
        return f->stamp < manifest_seen(previous, f->writer);
    return f->stamp <= manifest_seen(previous, f->writer) && expiry_has_stopped(v, f, ended);
}

/* ---- the manifests and their order ---- */

struct item {
    const struct file *file;
    const json_t *manifest;
    bool is_intact, is_fallback, expires;
};

struct plan {
    struct item *items; /* oldest first */
    size_t n;
    json_t *kept;   /* set of the packs of the manifests that are known to stay */
    json_t *erased; /* set of the packs with erased data */
    const struct view *view;
    uint64_t current_bytes; /* of the packs of all manifests but fallbacks */
};

static void plan_free(struct plan *p)
{
    free(p->items);
    json_decref(p->kept);
    json_decref(p->erased);
}

#define autoplan __attribute__((cleanup(plan_free)))

static bool covers(const struct item *later, const struct item *earlier)
{
    return later != earlier &&
           earlier->file->stamp <= manifest_seen(later->manifest, earlier->file->writer);
}

static bool is_usable(const struct item *it)
{
    return it->is_intact && !it->expires;
}

static const struct item *find_successor(const struct plan *p, const struct item *it)
{
    for (size_t i = 0; i < p->n; i++)
        if (is_usable(&p->items[i]) && covers(&p->items[i], it))
            return &p->items[i];
    return NULL;
}

static const struct item *find_predecessor(const struct plan *p, const struct item *it)
{
    for (size_t i = p->n; i-- > 0;)
        if (is_usable(&p->items[i]) && covers(it, &p->items[i]))
            return &p->items[i];
    return NULL;
}

/* Other writers' fallbacks count too: a killed writer cannot remove its own. */
static bool is_fallback(const struct plan *p, const struct item *it, const json_t *ended)
{
    if (expiry_is_replaced(p->view, it->file, ended))
        return true;
    bool has_stopped =
        !view_is_own(p->view, it->file) && expiry_has_stopped(p->view, it->file, ended);
    int successors = 0;
    for (size_t i = 0; i < p->n; i++) {
        const struct item *other = &p->items[i];
        if (!other->is_intact || !covers(other, it))
            continue;
        if (has_stopped || !strcmp(other->file->writer, it->file->writer))
            successors++;
    }
    return successors >= 2;
}

/* ---- their packs ---- */

static void add_names(json_t *set, const json_t *manifest, const char *field)
{
    json_foreach_item(name, json_object_get(manifest, field)) {
        if (json_is_string(name))
            json_set_bool(set, json_string_value(name), true);
    }
}

struct cost {
    uint64_t bytes;
    bool has_erased_data;
};

/* Describes the packs that would stay only because of this manifest. */
static struct cost cost_of(const struct plan *p, const struct item *it)
{
    struct cost cost = {0};
    struct pack_info pack;
    json_foreach_item(member, json_object_get(it->manifest, "packs")) {
        const char *name = json_string_value(member);
        if (json_object_get(p->kept, name) || !catalog_pack(p->view->source->catalog, name, &pack))
            continue;
        cost.bytes += pack.bytes;
        if (json_object_get(p->erased, name))
            cost.has_erased_data = true;
    }
    return cost;
}

/* Returns the bytes that this adds. */
static uint64_t keep(struct plan *p, const struct item *it)
{
    assert(!it->expires);
    uint64_t bytes = cost_of(p, it).bytes;
    add_names(p->kept, it->manifest, "packs");
    return bytes;
}

static struct plan plan_new(const struct view *v, const json_t *state)
{
    struct plan p = {.view = v, .kept = json_object(), .erased = json_object()};
    p.items = xcalloc(v->listing.n + 1, sizeof *p.items);
    add_names(p.erased, state, "erased");
    for (size_t i = 0; i < v->listing.n; i++) {
        struct item it = {.file = &v->listing.files[i]};
        it.manifest = view_manifest(v, it.file);
        if (!it.manifest)
            continue;
        it.is_intact = !json_get_bool(it.manifest, "damaged", 0) && view_is_intact(v, it.manifest);
        add_names(p.erased, it.manifest, "erased");
        p.items[p.n++] = it;
    }
    for (size_t i = 0; i < p.n; i++) {
        p.items[i].is_fallback = is_fallback(&p, &p.items[i], json_object_get(state, "ended"));
        if (!p.items[i].is_fallback)
            p.current_bytes += keep(&p, &p.items[i]);
    }
    return p;
}

uint64_t expiry_fallback_bytes(const struct view *v, const json_t *state)
{
    autoplan struct plan p = plan_new(v, state);
    uint64_t bytes = 0;
    for (size_t i = 0; i < p.n; i++)
        bytes += keep(&p, &p.items[i]);
    return bytes;
}

/* ---- the choice ---- */

static bool is_redundant(const struct plan *p, const struct item *it)
{
    assert(it->is_fallback);
    if (json_get_bool(it->manifest, "damaged", 0))
        return true;
    if (!it->is_intact && view_is_own(p->view, it->file))
        return true;
    const struct item *next = find_successor(p, it);
    if (!next)
        return false;
    int64_t age_us = sys.wall_us() - next->file->stamp;
    if (age_us >= UPLOAD_US)
        return true;
    if (!it->is_intact) /* its packs may still arrive */
        return false;
    const struct item *before = find_predecessor(p, it);
    return before && next->file->stamp - before->file->stamp <= age_us;
}

static bool must_outlast_uploads(const struct plan *p, const struct item *it)
{
    const struct item *before = find_predecessor(p, it);
    if (before && find_predecessor(p, before))
        return false;
    struct storage *storage = p->view->source->storage;
    return storage->ops->may_upload_late(storage);
}

json_t *expiry_choose(const struct view *v, const json_t *state, uint64_t budget)
{
    autoplan struct plan p = plan_new(v, state);
    uint64_t allowed = space_min(space_left(budget, p.current_bytes),
                                 space_max(FALLBACK_FACTOR * p.current_bytes, FALLBACK_BYTES));
    json_t *names = json_object();
    for (size_t i = 0; i < p.n; i++) {
        struct item *it = &p.items[i];
        if (!it->is_fallback)
            continue;
        struct cost cost = cost_of(&p, it);
        if (is_redundant(&p, it))
            it->expires = true;
        else if (cost.has_erased_data || cost.bytes > allowed)
            it->expires = !must_outlast_uploads(&p, it);
        if (it->expires)
            json_set_bool(names, it->file->name, true);
        else
            allowed = space_left(allowed, keep(&p, it));
    }
    return names;
}
