#include "runs/run_saves.h"

#include <fnmatch.h>
#include <string.h>
#include <sys/param.h>

#include "history/timeline.h"
#include "state/version.h"
#include "store/extent.h"
#include "store/remote.h"

#define MEASURING_SHARE 20      /* a history takes at most one part in this many of a core */
#define MIRROR_CANDIDATES_MAX 4 /* versions that are checked for being whole there */

/* ---- names ---- */

/* A script that starts over leaves the savepoints of its earlier execution behind for a while. */
static bool is_abandoned(const struct run_history *h, const char *name)
{
    const json_t *status = h->state.status;
    if (strcmp(json_get_str(status, "kind", ""), "script") != 0)
        return false;
    return !timeline_same_execution(name, json_get_str(status, "execution", name));
}

/* Returns the highest version with a name in this field of the lineage, or NULL. */
static const struct version_ref *find_last(const struct run_history *h, const char *field,
                                           bool accepts_snapshot)
{
    const struct version_ref *last = NULL;
    const char *name;
    json_t *number;
    json_object_foreach(json_object_get(h->records.lineage, field), name, number)
    {
        if (is_abandoned(h, name) || !fnmatch("*-left", name, 0))
            continue;
        if (!accepts_snapshot && !fnmatch("*-snapshot", name, 0))
            continue;
        const struct version_ref *version =
            version_ref_find(h->versions, h->version_count, (uint64_t)json_integer_value(number));
        if (version && (!last || version->number > last->number))
            last = version;
    }
    return last;
}

static const struct version_ref *find_savepoint(const struct run_history *h)
{
    const struct version_ref *found = find_last(h, "autosaves", false);
    if (!found)
        found = find_last(h, "autosaves", true);
    return found ? found : find_last(h, "timeline", true);
}

static const char *find_name(const struct run_history *h, uint64_t version)
{
    const char *name;
    json_t *number;
    json_object_foreach(json_object_get(h->records.lineage, "autosaves"), name, number)
    {
        if ((uint64_t)json_integer_value(number) == version)
            return name;
    }
    return timeline_name_of(h->records.lineage, version);
}

const char *run_saves_name(const struct run_history *h, uint64_t version)
{
    const char *name = find_name(h, version);
    if (!name || !h->state.is_script)
        return name;
    const char *current = find_name(h, h->saves.savepoint.version);
    return current && timeline_same_execution(name, current) ? name : NULL;
}

size_t run_saves_count(const struct run_history *h)
{
    size_t count = 0;
    for (size_t i = 0; i < h->version_count; i++)
        count += run_saves_name(h, h->versions[i].number) != NULL;
    return count;
}

bool run_saves_is_unfinished(const struct run_history *h)
{
    return find_last(h, "autosaves", true) != NULL;
}

const struct run_save *run_saves_latest(const struct run_history *h)
{
    return h->state.is_script ? &h->saves.savepoint : &h->saves.newest;
}

bool run_saves_is_damaged(const struct run_history *h)
{
    if (h->records.revision && !h->records.lineage)
        return true;
    return run_saves_latest(h)->is_damaged || h->saves.is_incomplete;
}

/* ---- single versions ---- */

static int get_version(struct run_reader *r, struct run_save *save, struct version *ret)
{
    struct err e = {0};
    if (!r->store)
        return ERR_UNAVAILABLE;
    if (store_has(r->store, NULL, &save->body) || (!remote_of(r->store) && !r->is_mirror_down))
        return version_get(r->store, &save->body, ret, &e);
    save->was_fetched = true;
    if (r->is_mirror_down || r->mirror_budget_us <= 0)
        return ERR_UNAVAILABLE;
    int64_t start_us = sys.mono_us();
    int rc = version_get(r->store, &save->body, ret, &e);
    r->mirror_budget_us -= sys.mono_us() - start_us;
    r->is_mirror_down = rc == ERR_UNAVAILABLE;
    return rc;
}

void run_save_read(struct run_reader *r, const struct version_ref *version, struct run_save *save)
{
    if (version && save->is_read && chunk_id_equal(&save->body, &version->body)) {
        save->version = version->number; /* a merge with the mirror can change it */
        return;
    }
    json_decref(save->autosave);
    *save = (struct run_save){0};
    if (!version)
        return;
    save->body = version->body;
    save->version = version->number;
    save->time_us = MAX(version->time_us, 0);
    struct version stored;
    int rc = version->lost ? ERR_IO : get_version(r, save, &stored);
    if (rc < 0) {
        save->is_damaged = rc != ERR_UNAVAILABLE && rc != ERR_UNSUPPORTED;
        return;
    }
    save->is_read = true;
    save->cell = json_get_int(json_object_get(stored.record, "cell"), "execution_count", 0);
    save->start_us = sys_time_parse(json_get_str(stored.record, "started", ""));
    save->is_script = json_get_bool(json_object_get(stored.record, "origin"), "script", 0);
    save->autosave = json_incref(json_object_get(stored.record, "autosave"));
    int64_t captured_us = sys_time_parse(json_get_str(save->autosave, "time", ""));
    if (captured_us > 0)
        save->time_us = captured_us;
    version_free(&stored);
}

/* As run_save_read(), but copies the newest version instead of reading it a second time. */
static void read_unless_newest(struct run_reader *r, const struct run_history *h,
                               const struct version_ref *version, struct run_save *save)
{
    if (!version || version->number != h->saves.newest.version) {
        run_save_read(r, version, save);
        return;
    }
    json_decref(save->autosave);
    *save = h->saves.newest;
    json_incref(save->autosave);
}

static const struct version_ref *find_parent(const struct run_history *h,
                                             const struct version_ref *version)
{
    return version_ref_find(h->versions, (size_t)(version - h->versions), version->parent);
}

/* Reads the log entries without state with which the line that leads to `last` ends. */
static void read_unsaved(struct run_reader *r, struct run_history *h,
                         const struct version_ref *last)
{
    if (last && last->autosave)
        last = find_parent(h, last);
    const struct version_ref *first = NULL;
    for (const struct version_ref *v = last; v && v->coalesced; v = find_parent(h, v))
        first = v;
    run_save_read(r, first, &h->saves.first_unsaved);
    run_save_read(r, first ? last : NULL, &h->saves.last_unsaved);
}

void run_saves_read(struct run_reader *r, struct run_history *h)
{
    const struct version_ref *newest = h->version_count ? &h->versions[h->version_count - 1] : NULL;
    read_unsaved(r, h, newest);
    if (newest)
        newest = version_ref_find_saved(h->versions, h->version_count, newest->number);
    run_save_read(r, newest, &h->saves.newest);
    read_unless_newest(r, h, find_savepoint(h), &h->saves.savepoint);
}

/* ---- sizes and places ---- */

static bool add_to_extent(struct run_reader *r, struct extent *x, const struct chunk_id *root)
{
    int64_t start_us = sys.mono_us();
    size_t remote_before = x->only_remote;
    x->remote_deadline_us = r->is_mirror_down ? 0 : start_us + r->mirror_budget_us;
    int rc = extent_add(x, root);
    if (x->only_remote > remote_before)
        r->mirror_budget_us -= sys.mono_us() - start_us;
    if (rc < 0)
        r->mirror_budget_us = 0;
    return rc == 0;
}

static void measure_size(struct run_reader *r, struct run_history *h)
{
    const struct run_save *latest = run_saves_latest(h);
    struct extent x = {.store = r->store};
    bool is_complete = !latest->version || add_to_extent(r, &x, &latest->body);
    h->saves.needs_mirror = x.only_remote > 0;
    h->saves.is_incomplete = x.absent && !r->is_mirror_down;
    for (size_t i = 0; i < h->version_count && is_complete; i++)
        is_complete = add_to_extent(r, &x, &h->versions[i].body);
    extent_free(&x);
    h->saves.bytes = x.bytes;
    h->saves.has_size = is_complete && !(x.absent && r->is_mirror_down);
    h->saves.measured_digest = h->versions_digest;
}

/* A mirror that is short of space gets a version without its large variables. */
static bool is_whole_in_mirror(struct run_reader *r, const struct chunk_id *root)
{
    struct extent x = {.store = r->store};
    bool is_complete = add_to_extent(r, &x, root);
    extent_free(&x);
    return is_complete && !x.only_local && !x.absent;
}

static const struct version_ref *find_mirrored(struct run_reader *r, const struct run_history *h)
{
    size_t candidates = 0;
    for (size_t i = h->version_count; i-- > 0;) {
        const struct version_ref *v = &h->versions[i];
        if (v->number > run_saves_latest(h)->version || !extent_is_mirrored(r->store, &v->body))
            continue;
        if (h->state.is_script && !v->autosave)
            continue;
        if (chunk_id_equal(&v->body, &h->saves.mirrored.body))
            return v;
        if (candidates++ < MIRROR_CANDIDATES_MAX && is_whole_in_mirror(r, &v->body))
            return v;
    }
    return NULL;
}

void run_saves_measure(struct run_reader *r, struct run_history *h)
{
    struct run_saves *saves = &h->saves;
    int64_t start_us = sys.mono_us();
    if (!r->store || start_us < saves->next_measurement_us)
        return;
    if (!saves->has_size || saves->is_incomplete || saves->measured_digest != h->versions_digest)
        measure_size(r, h);
    if (remote_of(r->store))
        read_unless_newest(r, h, find_mirrored(r, h), &saves->mirrored);
    saves->next_measurement_us = start_us + MEASURING_SHARE * (sys.mono_us() - start_us);
}
