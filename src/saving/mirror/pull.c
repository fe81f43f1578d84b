/* Reading the mirror: its packs, and the records of other writers. */
#include <errno.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/alloc.h"
#include "base/formats/text.h"
#include "mirror/backlog.h"
#include "mirror/legacy.h"
#include "mirror/reached.h"
#include "mirror/rollback.h"
#include "mirror/sync.h"
#include "mirror/thread.h"

void sync_init(struct sync *y, struct source *s)
{
    *y = (struct sync){.source = s,
                       .replica = {.source = s},
                       .copier = copier_new(s, false),
                       .marks = json_object(),
                       .unpublished = true,
                       .compaction = COMPACT_SPARSE};
    view_init(&y->view, s);
}

void sync_free(struct sync *y)
{
    view_free(&y->view);
    replica_free(&y->replica);
    copier_free(y->copier);
    json_decref(y->legacy);
    json_decref(y->marks);
    selection_free(&y->copied);
}

/* ---- packs ---- */

static void on_lost(void *arg, uint32_t pack)
{
    struct sync *y = arg;
    if (!copier_needs(y->copier, pack))
        return;
    copier_reset(y->copier);
    y->unpublished = true;
}

static int create_folder(const struct source *s, struct err *e)
{
    if (!s->storage->ops->prepare)
        return ERR_NOT_FOUND;
    int rc = s->storage->ops->prepare(s->storage, replica_exists(s->data), e);
    if (rc == ERR_UNAVAILABLE && !reached_includes(s->data, s->home))
        return ERR_CONFIG; /* a wrong location, and not an outage */
    return rc;
}

static void note_damage(struct sync *y)
{
    for (size_t i = 0; i < y->view.listing.n && !*y->notice; i++) {
        const struct file *f = &y->view.listing.files[i];
        struct pack_info p;
        if (json_get_bool(view_manifest(&y->view, f), "damaged", 0))
            snprintf(y->notice, sizeof y->notice,
                     "The manifest %s is truncated or damaged; the last whole one is used.",
                     f->name);
        else if (catalog_pack(y->source->catalog, f->name, &p) && p.damaged)
            snprintf(y->notice, sizeof y->notice, "The pack %s is truncated or damaged.", f->name);
    }
}

int sync_refresh(struct sync *y, bool creates, struct err *e)
{
    int rc = y->legacy_opened ? 0 : legacy_open(y->source, e);
    y->legacy_opened = rc == 0;
    if (rc == 0)
        rc = view_refresh(&y->view, on_lost, y, e);
    if (rc == ERR_NOT_FOUND && creates && (rc = create_folder(y->source, e)) == 0) {
        y->was_created = true;
        rc = view_refresh(&y->view, on_lost, y, e);
    }
    /* An old data folder is still readable if the mirror cannot be created in it. */
    if (rc == 0 ||
        (y->source->legacy && access(y->source->storage->name, F_OK) < 0 && errno == ENOENT))
        catalog_set_loaded(y->source->catalog);
    if (rc == 0)
        note_damage(y);
    return rc;
}

/* ---- records ---- */

struct checker {
    struct source *source;
    struct copier *walk;
    bool is_intact; /* all packs of the manifest are */
    struct err error;
};

static bool is_whole(void *arg, const struct chunk_id *root)
{
    struct checker *c = arg;
    struct err e = {0};
    struct entry n;
    /* Then its writer left the large variables out. The small ones are better than old values. */
    if (c->is_intact)
        return source_find(c->source, root, &n);
    int rc = c->error.code ? 1 : copier_root(c->walk, root, &e);
    if (rc < 0)
        c->error = e;
    return rc != 0;
}

static int update_replica(struct sync *y, struct err *e)
{
    int64_t start_us = thread_cpu_us();
    int rc = source_enter(y->source, e);
    if (rc < 0)
        return rc;
    rc = replica_update(&y->replica, e);
    source_leave(y->source);
    y->metadata_cpu_us += thread_cpu_us() - start_us;
    return rc;
}

/* Gives `theirs` records of its own, in which notebooks that are not whole have their state from
 * the newest manifest where they are. Returns how many those are. */
static int roll_back(const struct sync *y, json_t *theirs, const struct merge_context *context,
                     struct err *e)
{
    json_t *records = json_copy(json_object_get(theirs, "records"));
    json_object_set_new(theirs, "records", records);
    size_t count = 0;
    for (size_t i = y->view.listing.n; i-- > 0;) {
        const struct file *f = &y->view.listing.files[i];
        autojson json_t *earlier = NULL;
        if (f->kind != FILE_MANIFEST || f->stamp > manifest_seen(theirs, f->writer))
            continue;
        int rc = view_read(&y->view, f, &earlier, e);
        if (rc == ERR_NOT_FOUND)
            return err_set(e, ERR_CONFLICT, "a manifest was removed during the merge");
        if (rc < 0)
            return rc;
        source_progress(y->source);
        count += rollback_notebooks(records, earlier, y->replica.state, context);
        if (!json_get_bool(earlier, "damaged", 0) && view_is_intact(&y->view, earlier))
            break;
    }
    return (int)count;
}

static int merge(struct sync *y, json_t *published, struct err *e)
{
    autojson json_t *theirs = json_copy(published);
    struct source *s = y->source;
    struct checker checker = {
        .source = s, .walk = copier_new(s, true), .is_intact = view_is_intact(&y->view, theirs)};
    bool suspect = json_get_int(theirs, "incomplete", 0) || !checker.is_intact;
    autojson json_t *live = replica_kernels(&y->replica);
    struct merge_context context = {.writer = s->writer,
                                    .stamp = source_stamp(s),
                                    .live = live,
                                    .are_lost =
                                        json_object_size(live) && !replica_has_shim(&y->replica),
                                    .is_whole = suspect ? is_whole : NULL,
                                    .arg = &checker};
    int rolled_back = checker.is_intact ? 0 : roll_back(y, theirs, &context, e);
    if (rolled_back < 0) {
        copier_free(checker.walk);
        return rolled_back;
    }
    size_t fallbacks;
    int64_t start_us = thread_cpu_us();
    autojson json_t *merged = merge_manifests(y->replica.state, theirs, &context, &fallbacks);
    y->metadata_cpu_us += thread_cpu_us() - start_us;
    copier_free(checker.walk);
    if (checker.error.code)
        return err_set(e, checker.error.code, "%s", checker.error.msg);
    int rc = source_enter(s, e);
    if (rc < 0)
        return rc;
    rc = replica_apply(&y->replica, merged, theirs, e);
    source_leave(s);
    if (rc == 0 && (fallbacks || rolled_back) && !checker.is_intact)
        snprintf(y->notice, sizeof y->notice,
                 "A pack is truncated or missing; notebooks resume from their last whole version.");
    return rc < 0 ? rc : update_replica(y, e);
}

static int merge_legacy(struct sync *y, struct err *e)
{
    if (!y->source->legacy)
        return 0;
    int rc = y->legacy_read ? 0 : legacy_read(y->source, &y->legacy, e);
    y->legacy_read = rc == 0;
    if (manifest_seen(y->legacy, LEGACY_WRITER) > manifest_seen(y->replica.state, LEGACY_WRITER))
        rc = merge(y, y->legacy, e);
    if (rc == 0)
        json_decref(STEAL(y->legacy));
    return rc;
}

/* Whether no manifest is left of the mirror that this machine last published to. */
static bool was_emptied(const struct sync *y)
{
    const char *name, *writer;
    json_t *manifest, *stamp;
    json_object_foreach(y->view.manifests, name, manifest)
    {
        json_object_foreach(json_object_get(manifest, "seen"), writer, stamp)
        {
            if (manifest_seen(y->replica.state, writer))
                return false;
        }
    }
    return json_array_size(json_object_get(y->replica.state, "packs")) > 0;
}

/* Another machine may have continued any notebook before the mirror was emptied. */
static void mark_all_notebooks(struct sync *y)
{
    json_t *records = json_object_get(y->replica.state, "records"), *record;
    const char *key;
    json_object_foreach(records, key, record)
    {
        if (!text_starts_with(key, "lineage/"))
            continue;
        int64_t time_us = backlog_run_time(records, key + 8);
        if (time_us > 0 && time_us < INT64_MAX)
            backlog_mark(y->source->storage, y->marks, key + 8, time_us + 1);
    }
}

/* A pack without a manifest is from a machine that was lost during a copy or an upload, or is still
 * at it. Only the first pull searches, because the second cause is the usual one afterwards. */
static void update_orphan(struct sync *y)
{
    if (y->has_pulled) {
        if (view_is_published(&y->view, &y->orphan))
            y->orphan = (struct file){0};
        return;
    }
    y->has_pulled = true;
    y->found_no_versions = !replica_has_versions(&y->replica);
    const json_t *ended = json_object_get(y->replica.state, "ended"); /* their versions are here */
    for (size_t i = 0; i < y->view.listing.n; i++) {
        const struct file *f = &y->view.listing.files[i];
        if (f->kind != FILE_PACK || json_object_get(ended, f->writer))
            continue;
        if (!view_is_published(&y->view, f))
            y->orphan = *f;
    }
}

int sync_pull(struct sync *y, struct err *e)
{
    int rc = update_replica(y, e);
    backlog_read(y->source->storage, &y->view.listing, y->marks);
    if (rc == 0 && was_emptied(y))
        mark_all_notebooks(y);
    /* Newest first: a new machine then numbers versions as the last one did. */
    for (size_t i = y->view.listing.n; rc == 0 && i-- > 0;) {
        const struct file *f = &y->view.listing.files[i];
        json_t *manifest = view_manifest(&y->view, f);
        if (!manifest || json_get_bool(manifest, "damaged", 0))
            continue;
        if (f->stamp <= manifest_seen(y->replica.state, f->writer)) {
            json_object_del(manifest, "records");
        } else if (json_object_get(manifest, "records")) {
            rc = merge(y, manifest, e);
        } else { /* merged once, but meta.db has been replaced since */
            json_object_clear(y->view.manifests);
            rc = err_set(e, ERR_CONFLICT, "the metadata store was replaced");
        }
    }
    if (rc == 0)
        rc = merge_legacy(y, e);
    if (rc == 0)
        update_orphan(y);
    return rc;
}
