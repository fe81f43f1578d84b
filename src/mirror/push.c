/* Writing the mirror: packs first, then the manifest, then the check that sweep.h describes. */
#include <stdio.h>
#include <string.h>

#include "base/alloc.h"
#include "base/sys.h"
#include "mirror/sweep.h"
#include "mirror/sync.h"
#include "mirror/thread.h"
#include "store/remote.h"

#define HEARTBEAT_US (LEASE_US / 6)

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

/* Returns 1 if a root lacks chunks for the first time. It may merely have been pruned since the
 * records were read, so it is believed only if the next round still has it. */
static int upload_roots(struct sync *y, const struct chunk_id *roots, size_t n, struct err *e)
{
    struct index incomplete = {0};
    bool surprising = false;
    copier_begin(y->copier);
    for (size_t i = 0; i < n; i++) {
        int whole = copier_root(y->copier, &roots[i], e);
        if (whole < 0) {
            index_free(&incomplete);
            return whole;
        }
        if (whole)
            continue;
        surprising |= !index_find(&y->incomplete, &roots[i]);
        index_add(&incomplete, &(struct entry){.id = roots[i]});
    }
    index_free(&y->incomplete);
    y->incomplete = incomplete;
    int rc = copier_flush(y->copier, e);
    return rc < 0 ? rc : surprising;
}

static int upload(struct sync *y, enum compaction how, struct err *e)
{
    size_t n;
    autofree struct chunk_id *roots = list_roots(y->replica.state, &n);
    hold_roots(y->source, roots, n);
    int rc = upload_roots(y, roots, n, e);
    if (rc == 0)
        rc = copier_compact(y->copier, how, e);
    hold_roots(y->source, NULL, 0);
    if (rc < 0)
        copier_reset(y->copier);
    return rc > 0 ? err_set(e, ERR_CONFLICT, "versions were pruned during the copy") : rc;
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

static bool is_closed(const struct sync *y, bool closing)
{
    return closing && !json_array_size(json_object_get(y->replica.state, "mapped"));
}

static int publish(struct sync *y, bool closing, struct err *e)
{
    struct source *s = y->source;
    json_t *state = y->replica.state;
    struct file f = file_of(FILE_MANIFEST, source_stamp(s), s->writer);
    autobuf struct buf text = BUF_INIT(MANIFEST_MAX);
    int64_t start_us = thread_cpu_us();
    manifest_see(state, s->writer, f.stamp);
    json_object_set_new(state, "packs", list_packs(y));
    json_object_set_new(state, "incomplete", json_integer((json_int_t)y->incomplete.n));
    json_object_set_new(state, "closed", json_boolean(is_closed(y, closing)));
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
    return rc;
}

int sync_push(struct sync *y, bool closing, struct err *e)
{
    struct source *s = y->source;
    const json_t *latest = view_latest(&y->view, s->writer, 0);
    const json_t *state = y->replica.state;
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
    if (!y->unpublished)
        return 0;
    int rc = upload(y, COMPACT_SMALL, e);
    if (rc == 0)
        rc = publish(y, closing, e);
    struct err ignored = {0}; /* that the mirror is full remains the error to report */
    if (rc == ERR_FULL && y->compaction != COMPACT_SMALL &&
        sweep_deleted(&y->view, state, &ignored) > 0)
        return err_set(e, ERR_CONFLICT, "space was freed for another attempt");
    return rc;
}

/* ---- garbage ---- */

static int compact(struct sync *y, bool closing, struct err *e)
{
    copier_reset(y->copier);
    y->unpublished = true;
    int rc = upload(y, y->compaction, e);
    if (rc < 0)
        return rc;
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
    /* Two manifests are kept, so it takes two to replace what they list or fail to cover. */
    for (int i = 0; i < 2 && rc == 0 && sweep_wants_manifest(&y->view, ended); i++)
        rc = publish(y, closing, e);
    return rc < 0 ? rc : sweep(&y->view, ended, e);
}
