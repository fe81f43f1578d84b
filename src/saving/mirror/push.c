/* Writing the mirror: packs first, then the manifest, then the check that sweep.h describes. */
#include <stdio.h>
#include <string.h>

#include "base/alloc.h"
#include "base/config/bucket_url.h"
#include "base/files/cache_space.h"
#include "base/formats/text.h"
#include "base/sys.h"
#include "mirror/backlog.h"
#include "mirror/expiry.h"
#include "mirror/sweep.h"
#include "mirror/sync.h"
#include "mirror/thread.h"
#include "store/remote.h"

#define HEARTBEAT_US (LEASE_US / 6)
#define QUICK_BYTES ((uint64_t)64 << 20) /* other notebooks do not wait for a larger copy */
#define REFUSAL_US 300000000             /* until a copy that a quota refused is tried again */
#define FIRST_REFUSAL_US 10000000        /* the quota may have been full for only a moment */
#define REFUSAL_DIVISOR 4
#define ORPHAN_US ((int64_t)30 * 86400 * 1000000) /* for the mark of an unknown notebook */

/* ---- chunks ---- */

static struct chunk_id *list_roots(const json_t *manifest, size_t *ret_n)
{
    json_t *records = json_object_get(manifest, "records"), *record;
    struct chunk_id *roots = xcalloc(json_object_size(records) + 1, sizeof *roots);
    const char *key;
    *ret_n = 0;
    json_object_foreach(records, key, record) *ret_n += mrecord_root(record, &roots[*ret_n]);
    return roots;
}

static void hold_roots(struct source *s, const struct chunk_id *roots, size_t n)
{
    if (source_enter(s, NULL) < 0)
        return;
    remote_hold(s->store, roots, n);
    source_leave(s);
}

/* Returns how many more bytes of chunks the mirror may take. */
static uint64_t measure_room(struct sync *y)
{
    size_t n;
    uint64_t used = 0;
    autofree struct pack_info *packs = catalog_packs(y->source->catalog, &n);
    for (size_t i = 0; i < n; i++)
        used += packs[i].bytes;
    int64_t pause_us = y->has_retried ? REFUSAL_US : FIRST_REFUSAL_US;
    bool retries = y->refused_bytes && sys.mono_us() - y->refused_us > pause_us;
    y->has_retried = y->copied.omitted && (y->has_retried || retries);
    if (used < y->space.used || retries)
        y->refused_bytes = 0;
    y->space = y->source->storage->ops->measure(y->source->storage, used);
    y->fallback_bytes = expiry_fallback_bytes(&y->view, y->replica.state);
    if (!bucket_url_has_scheme(y->source->home))
        y->space.caches = cache_space_used(y->source->home);
    uint64_t usable = copier_usable_bytes(&y->space);
    if (y->refused_bytes) {
        y->space.free = space_min(y->space.free, y->refused_bytes);
        usable = space_min(usable, y->refused_bytes / REFUSAL_DIVISOR);
    }
    struct allowance a = space_allowance(&y->space, y->budget);
    return space_min(usable, space_max(space_left(a.ceiling, used), a.small));
}

/* A root that lacks chunks for the first time may merely have been pruned since the records were
 * read, so it is believed only if the next round still has it. */
static bool has_new_damage(const struct index *before, const struct index *now)
{
    for (size_t i = 0; i < now->cap; i++)
        if (!chunk_id_is_none(&now->slots[i].id) && !index_find(before, &now->slots[i].id))
            return true;
    return false;
}

static int copy_what_fits(struct sync *y, uint64_t quick, struct err *e)
{
    for (uint64_t room = measure_room(y);;) {
        struct selection s = {.room = room, .quick = quick};
        int rc = selection_copy(&s, y->copier, json_object_get(y->replica.state, "records"), e);
        if (rc == 0) {
            bool surprising = has_new_damage(&y->copied.damaged, &s.damaged);
            selection_free(&y->copied);
            y->copied = s;
            return surprising;
        }
        selection_free(&s);
        if (rc != ERR_FULL || !room)
            return rc;
        copier_reset(y->copier);
        y->refused_bytes = space_max(s.planned, 1);
        y->refused_us = sys.mono_us();
        room = space_min(room, s.planned) / REFUSAL_DIVISOR;
    }
}

static int upload(struct sync *y, enum compaction how, uint64_t quick, struct err *e)
{
    size_t n;
    autofree struct chunk_id *roots = list_roots(y->replica.state, &n);
    hold_roots(y->source, roots, n);
    int rc = copy_what_fits(y, quick, e);
    if (rc == 0)
        rc = copier_compact(y->copier, how, e);
    hold_roots(y->source, NULL, 0);
    if (rc < 0)
        copier_reset(y->copier);
    return rc > 0 ? err_set(e, ERR_CONFLICT, "versions were pruned during the copy") : rc;
}

/* ---- marks ---- */

static bool is_published(const struct sync *y, const json_t *record)
{
    const char *name;
    json_t *manifest;
    json_object_foreach(y->view.manifests, name, manifest)
    {
        if (manifest_covers(manifest, record))
            return true;
    }
    return false;
}

/* `failed`: no manifest can be written, so every change is behind. */
static void mark_behind(struct sync *y, bool failed)
{
    json_t *records = json_object_get(y->replica.state, "records"), *record;
    const char *key;
    json_object_foreach(records, key, record)
    {
        if (!text_starts_with(key, "lineage/"))
            continue;
        const char *lineage = key + 8;
        if (json_object_get(y->copied.behind, lineage) || (failed && !is_published(y, record)))
            backlog_mark(y->source->storage, y->marks, lineage, backlog_run_time(records, lineage));
    }
}

static bool has_caught_up(const struct sync *y, const char *lineage, int64_t mark_us)
{
    return json_object_get(y->copied.whole, lineage) &&
           !json_object_get(y->copied.behind, lineage) &&
           backlog_run_time(json_object_get(y->replica.state, "records"), lineage) >= mark_us;
}

/* Other machines may have set these last runs back, and take a record only if it is new to them. */
static void renew_caught_up(struct sync *y)
{
    json_t *records = json_object_get(y->replica.state, "records"), *mark;
    const char *lineage;
    json_object_foreach(y->marks, lineage, mark)
    {
        autofree char *key = xasprintf("lineage/%s", lineage);
        const json_t *old = json_object_get(records, key);
        if (has_caught_up(y, lineage, json_integer_value(mark)))
            json_object_set_new(records, key,
                                mrecord_new(y->source->writer, source_stamp(y->source),
                                            mrecord_value(old), mrecord_len(old)));
    }
}

static void clear_marks(struct sync *y)
{
    const json_t *records = json_object_get(y->replica.state, "records");
    autojson json_t *marks = json_copy(y->marks);
    const char *lineage;
    json_t *mark;
    json_object_foreach(marks, lineage, mark)
    {
        int64_t mark_us = json_integer_value(mark);
        bool is_orphan = !backlog_run_time(records, lineage) && mark_us < sys.wall_us() - ORPHAN_US;
        if (is_orphan || has_caught_up(y, lineage, mark_us))
            backlog_clear(y->source->storage, y->marks, lineage);
    }
}

/* ---- the manifest ---- */

/* Kernels outlive a daemon, and so do their mappings. */
static void update_mappings(struct sync *y)
{
    struct catalog *catalog = y->source->catalog;
    struct pack_info p;
    size_t i, n;
    json_t *name;
    json_array_foreach(json_object_get(y->replica.state, "mapped"), i, name)
    {
        if (!y->mappings_restored && json_is_string(name) &&
            catalog_pack(catalog, json_string_value(name), &p))
            catalog_set_mapped(catalog, p.number, true);
    }
    y->mappings_restored = true;
    autofree struct pack_info *packs = catalog_packs(catalog, &n);
    autojson json_t *kernels = replica_kernels(&y->replica);
    json_t *mapped = json_array();
    for (i = 0; i < n; i++) {
        if (packs[i].mapped && json_object_size(kernels))
            json_array_append_new(mapped, json_string(packs[i].file.name));
        else if (packs[i].mapped)
            catalog_set_mapped(catalog, packs[i].number, false);
    }
    y->unpublished |= !json_equal(mapped, json_object_get(y->replica.state, "mapped"));
    json_object_set_new(y->replica.state, "mapped", mapped);
}

static json_t *list_packs(const struct sync *y)
{
    size_t n;
    autofree struct pack_info *packs = catalog_packs(y->source->catalog, &n);
    json_t *names = json_array();
    for (size_t i = 0; i < n; i++)
        if (packs[i].mapped || copier_needs(y->copier, packs[i].number))
            json_array_append_new(names, json_string(packs[i].file.name));
    return names;
}

/* Lists the packs that may hold erased data, so that no writer keeps them for a fallback. With
 * `adds`, which needs an exact compaction first, those are all that are not needed. */
static void update_erased(struct sync *y, bool adds)
{
    size_t i, n;
    autofree struct pack_info *packs = catalog_packs(y->source->catalog, &n);
    json_t *names = json_array(), *name;
    if (adds) {
        for (i = 0; i < n; i++)
            if (!copier_needs(y->copier, packs[i].number))
                json_array_append_new(names, json_string(packs[i].file.name));
    } else {
        json_array_foreach(json_object_get(y->replica.state, "erased"), i, name)
        {
            if (json_is_string(name) && json_object_get(y->view.listed, json_string_value(name)))
                json_array_append(names, name);
        }
    }
    json_object_set_new(y->replica.state, "erased", names);
}

static bool is_closed(const struct sync *y, bool closing)
{
    return closing && !json_array_size(json_object_get(y->replica.state, "mapped"));
}

static int publish(struct sync *y, bool closing, struct err *e)
{
    struct source *s = y->source;
    json_t *state = y->replica.state;
    mark_behind(y, false);
    renew_caught_up(y);
    struct file f = file_of(FILE_MANIFEST, source_stamp(s), s->writer);
    autobuf struct buf text = BUF_INIT(MANIFEST_MAX);
    int64_t start_us = thread_cpu_us();
    size_t incomplete = y->copied.damaged.n + y->copied.omitted;
    manifest_see(state, s->writer, f.stamp);
    json_object_set_new(state, "packs", list_packs(y));
    update_erased(y, false);
    json_set_int(state, "incomplete", (json_int_t)incomplete);
    json_set_bool(state, "closed", is_closed(y, closing));
    int rc = source_enter(s, e);
    if (rc < 0)
        return rc;
    rc = replica_save(&y->replica, &text, e);
    source_leave(s);
    y->metadata_cpu_us += thread_cpu_us() - start_us;
    if (rc == 0)
        rc = view_publish(&y->view, &f, state, &text, e);
    if (rc < 0)
        return rc;
    y->unpublished = false;
    rc = sync_refresh(y, false, e); /* sets it again if a needed pack has gone */
    const json_t *latest = view_latest(&y->view, s->writer, 0);
    if (rc == 0 && (y->unpublished || manifest_seen(latest, s->writer) != f.stamp))
        rc = err_set(e, ERR_CONFLICT, "files of the mirror were removed during the copy");
    y->unpublished = rc < 0;
    if (rc == 0)
        clear_marks(y);
    return rc;
}

static int publish_small_first(struct sync *y, bool closing, struct err *e)
{
    int rc = upload(y, COMPACT_SMALL, QUICK_BYTES, e);
    if (rc == 0 && y->copied.deferred) {
        mark_behind(y, false); /* the job may end during the large copy */
        if (y->copied.advanced)
            rc = publish(y, false, e);
        y->unpublished = true;
        if (rc == 0)
            rc = upload(y, COMPACT_SMALL, SPACE_UNLIMITED, e);
    }
    if (rc == 0)
        rc = publish(y, closing, e);
    if (rc < 0 && rc != ERR_CONFLICT) {
        mark_behind(y, true);
        y->refused_bytes = 0; /* nothing fits, so the next attempt is cheap */
    }
    return rc;
}

/* Whether more would be copied if the fallbacks gave up their space. */
static bool needs_fallback_space(struct sync *y)
{
    if (!y->copied.omitted)
        return false;
    uint64_t room = measure_room(y);
    if (!y->fallback_bytes)
        return false;
    return y->refused_bytes || y->copied.retry_room <= room + y->fallback_bytes;
}

/* Returns whether it has removed anything. `is_full`: not even a manifest could be written. */
static bool free_space(struct sync *y, bool is_full)
{
    struct err ignored = {0}; /* that the mirror is full remains the error to report */
    if (!is_full && !needs_fallback_space(y))
        return false;
    const json_t *latest = view_latest(&y->view, y->source->writer, 0);
    if (view_is_intact(&y->view, latest) && sweep(&y->view, y->replica.state, 0, &ignored) > 0)
        return true;
    if (!is_full || y->compaction == COMPACT_SMALL)
        return false;
    return sweep_deleted(&y->view, y->replica.state, &ignored) > 0;
}

int sync_push(struct sync *y, bool closing, struct err *e)
{
    struct source *s = y->source;
    const json_t *latest = view_latest(&y->view, s->writer, 0);
    update_mappings(y);
    if (y->replica.made_garbage && y->compaction == COMPACT_SMALL)
        y->compaction = COMPACT_SPARSE;
    if (catalog_faults(s->catalog) != y->faults) {
        y->faults = catalog_faults(s->catalog);
        copier_reset(y->copier);
        y->unpublished = true;
    }
    bool is_ours =
        json_equal(json_object_get(latest, "packs"), json_object_get(y->replica.state, "packs")) &&
        manifest_seen(latest, s->writer) >= manifest_seen(y->replica.state, s->writer);
    y->unpublished |= y->replica.changed || !is_ours ||
                      sys.wall_us() - manifest_seen(latest, s->writer) > HEARTBEAT_US ||
                      json_get_bool(latest, "closed", 0) != is_closed(y, closing);
    y->replica.changed = false;
    if (closing) /* the last chance */
        y->refused_bytes = 0;
    y->unpublished |= measure_room(y) >= y->copied.retry_room;
    if (!y->unpublished)
        return 0;
    int rc = publish_small_first(y, closing, e);
    if ((rc == 0 || rc == ERR_FULL) && free_space(y, rc == ERR_FULL)) {
        y->unpublished = true;
        return err_set(e, ERR_CONFLICT, "space was freed for another attempt");
    }
    return rc;
}

/* ---- garbage ---- */

static int compact(struct sync *y, bool closing, struct err *e)
{
    copier_reset(y->copier);
    y->unpublished = true;
    int rc = upload(y, y->compaction, SPACE_UNLIMITED, e);
    if (rc < 0)
        return rc;
    update_erased(y, y->compaction == COMPACT_EXACT);
    autojson json_t *packs = list_packs(y);
    if (json_equal(packs, json_object_get(y->replica.state, "packs")))
        y->unpublished = false;
    else
        rc = publish(y, closing, e);
    if (rc == 0) {
        y->compaction = COMPACT_SMALL;
        y->replica.made_garbage = false;
    }
    return rc;
}

int sync_collect(struct sync *y, bool closing, struct err *e)
{
    int rc = y->compaction == COMPACT_SMALL ? 0 : compact(y, closing, e);
    const json_t *ended = json_object_get(y->replica.state, "ended");
    /* Two manifests are current, so it takes two to replace what they list or fail to cover. */
    for (int i = 0; i < 2 && rc == 0 && sweep_wants_manifest(&y->view, ended); i++)
        rc = publish(y, closing, e);
    if (rc < 0)
        return rc;
    uint64_t budget = needs_fallback_space(y) ? 0 : space_allowance(&y->space, y->budget).budget;
    rc = sweep(&y->view, y->replica.state, budget, e);
    return rc < 0 ? rc : 0;
}
