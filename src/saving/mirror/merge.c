#include <inttypes.h>
#include <stdio.h>
#include <string.h>

#include "base/alloc.h"
#include "base/formats/text.h"
#include "mirror/merge_own.h"

#define NUMBER_MAX 9999999999

struct merge {
    const json_t *ours, *theirs;
    const struct merge_context *context;
    json_t *records;        /* the result */
    json_t *versions;       /* ours, and theirs as they are taken over; see versions_read() */
    json_t *their_versions; /* under their numbers */
    json_t *numbers;        /* key of their version -> its number here */
    json_t *present;        /* set of the local keys of their records */
    json_t *named;          /* set of the keys of versions that a record refers to */
    size_t fallbacks;
};

static json_t *records_of(const json_t *manifest)
{
    return json_object_get(manifest, "records");
}

static bool names_versions(const char *key)
{
    return text_starts_with(key, "kernel/") || text_starts_with(key, "lineage/");
}

static bool is_live_kernel(const struct merge *m, const char *key)
{
    return text_starts_with(key, "kernel/") && json_object_get(m->context->live, key + 7);
}

/* Stores `value` as a change of `origin`'s writer or, if that is NULL, of the merge itself. */
static void set_value(struct merge *m, const char *key, const json_t *value, const json_t *origin)
{
    autofree char *text = json_text(value);
    const char *writer = origin ? mrecord_writer(origin) : m->context->writer;
    int64_t stamp = origin ? mrecord_stamp(origin) : m->context->stamp;
    json_object_set_new(m->records, key, mrecord_new(writer, stamp, text, strlen(text)));
}

/* Makes our record a change that they have not seen, so that they take it back. */
static void reassert(struct merge *m, const char *key)
{
    const json_t *record = json_object_get(m->records, key);
    json_object_set_new(m->records, key,
                        mrecord_new(m->context->writer, m->context->stamp, mrecord_value(record),
                                    mrecord_len(record)));
}

static int64_t add_named(void *arg, const char *lineage, int64_t number)
{
    autofree char *key = versions_key(lineage, number);
    json_set_bool(arg, key, true);
    return number;
}

static void collect_named(struct merge *m, const char *key, const json_t *record)
{
    autojson json_t *value = names_versions(key) ? mrecord_parse(record) : NULL;
    if (value)
        versions_map_references(key, value, add_named, m->named);
}

/* ---- version numbers ---- */

static int by_text(const void *a, const void *b)
{
    return strcmp(*(const char *const *)a, *(const char *const *)b);
}

/* Heap; the keys are borrowed and NULL-terminated. */
static const char **sorted_keys(const json_t *object)
{
    const char **keys = xcalloc(json_object_size(object) + 1, sizeof *keys), *key;
    size_t n = 0;
    json_t *value;
    json_object_foreach((json_t *)object, key, value) keys[n++] = key;
    qsort(keys, n, sizeof *keys, by_text);
    return keys;
}

static const char *time_text(const json_t *version, char out[32])
{
    snprintf(out, 32, "%" PRId64, json_get_int(version, "time", 0));
    return out;
}

/* Returns {time: number} of our versions, and sets *ret_next to the first unused number. */
static json_t *index_by_time(const struct merge *m, const char *lineage, int64_t *ret_next)
{
    autofree char *key = xasprintf("lineage/%s", lineage);
    autojson json_t *record = mrecord_parse(json_object_get(m->records, key));
    json_t *by_time = json_object(), *version;
    const char *digits;
    char time[32];
    *ret_next = json_get_int(record, "next", 1);
    json_object_foreach(json_object_get(m->versions, lineage), digits, version)
    {
        int64_t number = strtoll(digits, NULL, 10);
        json_set_int(by_time, time_text(version, time), number);
        if (number >= *ret_next)
            *ret_next = number + 1;
    }
    return by_time;
}

static void assign_numbers(struct merge *m, const char *lineage, const json_t *versions)
{
    int64_t next;
    char time[32];
    autojson json_t *by_time = index_by_time(m, lineage, &next);
    autofree const char **order = sorted_keys(versions);
    for (const char **digits = order; *digits; digits++) {
        int64_t theirs = strtoll(*digits, NULL, 10);
        autofree char *key = versions_key(lineage, theirs);
        int64_t ours =
            json_get_int(by_time, time_text(json_object_get(versions, *digits), time), 0);
        bool deleted_here = manifest_covers(m->ours, json_object_get(records_of(m->theirs), key));
        if (!ours && next <= NUMBER_MAX && (!deleted_here || json_object_get(m->named, key))) {
            ours = theirs > next ? theirs : next;
            next = ours + 1;
        }
        if (ours > 0)
            json_set_int(m->numbers, key, ours);
    }
}

static int64_t local_number(void *arg, const char *lineage, int64_t theirs)
{
    const struct merge *m = arg;
    autofree char *key = versions_key(lineage, theirs);
    return json_get_int(m->numbers, key, 0);
}

static void set_parent(json_t *version, int64_t parent, bool gap)
{
    json_set_int(version, "parent", parent);
    if (gap)
        json_set_bool(version, "gap", true);
}

/* Their version with our numbers. Its parent becomes the nearest ancestor that exists here. */
static json_t *translate_version(struct merge *m, const char *lineage, int64_t theirs, int64_t ours)
{
    json_t *version = json_copy(versions_get(m->their_versions, lineage, theirs));
    for (bool gap = false;; gap = true) {
        int64_t parent =
            json_get_int(versions_get(m->their_versions, lineage, theirs), "parent", 0);
        if (parent <= 0 || parent >= theirs) {
            set_parent(version, 0, gap);
            return version;
        }
        int64_t local = local_number(m, lineage, parent);
        if (local && local < ours) {
            set_parent(version, local, gap);
            return version;
        }
        theirs = parent;
    }
}

/* ---- their changes ---- */

static bool is_later(const json_t *a, const json_t *b)
{
    if (mrecord_stamp(a) != mrecord_stamp(b))
        return mrecord_stamp(a) > mrecord_stamp(b);
    return strcmp(mrecord_writer(a), mrecord_writer(b)) > 0;
}

static bool is_concurrent(const struct merge *m, const json_t *our_record)
{
    return our_record && !manifest_covers(m->theirs, our_record);
}

static bool theirs_wins(const struct merge *m, const char *key, const json_t *theirs)
{
    const json_t *ours = json_object_get(m->records, key);
    return !is_concurrent(m, ours) || is_later(theirs, ours);
}

static void take_version(struct merge *m, const char *lineage, int64_t number, const json_t *record)
{
    int64_t local = local_number(m, lineage, number);
    if (!local)
        return;
    autofree char *key = versions_key(lineage, local);
    json_set_bool(m->present, key, true);
    bool seen = manifest_covers(m->ours, record);
    if (json_object_get(m->records, key) && (seen || !theirs_wins(m, key, record)))
        return;
    json_t *version = translate_version(m, lineage, number, local);
    set_value(m, key, version,
              seen ? NULL : record); /* if seen, it was deleted and is named again */
    if (!json_object_get(m->versions, lineage))
        json_object_set_new(m->versions, lineage, json_object());
    json_object_set_new(json_object_get(m->versions, lineage), strrchr(key, '/') + 1, version);
}

/* `next` is local, because it depends on the numbers that were assigned here. */
static void take_lineage(struct merge *m, const char *key, json_t *value, const json_t *record)
{
    const json_t *our_record = json_object_get(m->records, key);
    autojson json_t *ours = mrecord_parse(our_record);
    if (json_get_int(ours, "next", 0) > json_get_int(value, "next", 0))
        json_object_set(value, "next", json_object_get(ours, "next"));
    if (!ours || !is_concurrent(m, our_record)) {
        set_value(m, key, value, record);
        return;
    }
    json_object_set(ours, "next", json_object_get(value, "next"));
    bool wins = is_later(record, our_record);
    const json_t *winner = wins ? value : ours;
    autojson json_t *united = json_deep_copy(winner);
    versions_unite_names(m->versions, key + strlen("lineage/"), united, wins ? ours : value);
    const json_t *origin = wins ? record : our_record;
    set_value(m, key, united, json_equal(united, winner) ? origin : NULL);
}

static void take_other(struct merge *m, const char *key, json_t *record)
{
    json_set_bool(m->present, key, true);
    if (manifest_covers(m->ours, record))
        return;
    if (is_live_kernel(m, key) && json_object_get(m->records, key)) {
        reassert(m, key);
        return;
    }
    autojson json_t *value = names_versions(key) ? mrecord_parse(record) : NULL;
    if (value)
        versions_map_references(key, value, local_number, m);
    if (value && m->context->is_whole)
        m->fallbacks += versions_fall_back(m->versions, key, value, m->context);
    if (value && text_starts_with(key, "lineage/"))
        take_lineage(m, key, value, record);
    else if (value && theirs_wins(m, key, record))
        set_value(m, key, value, record);
    else if (theirs_wins(m, key, record))
        json_object_set(m->records, key, record);
}

static void take_changes(struct merge *m)
{
    const char *key;
    json_t *record;
    int64_t number;
    json_object_foreach(records_of(m->theirs), key, record)
    {
        if (!manifest_covers(m->ours, record))
            collect_named(m, key, record);
    }
    json_object_foreach(m->their_versions, key, record) assign_numbers(m, key, record);
    json_object_foreach(records_of(m->theirs), key, record)
    {
        autofree char *lineage = versions_parse_key(key, &number);
        if (lineage)
            take_version(m, lineage, number, record);
    }
    json_object_foreach(records_of(m->theirs), key, record)
    {
        if (!text_starts_with(key, "version/"))
            take_other(m, key, record);
    }
}

/* ---- their deletions ---- */

static bool was_deleted(const struct merge *m, const char *key, const json_t *record)
{
    return !json_object_get(m->present, key) && manifest_covers(m->theirs, record);
}

static void take_deletions(struct merge *m)
{
    const char *key;
    json_t *record;
    json_object_clear(m->named);
    json_object_foreach(records_of(m->ours), key, record)
    {
        if (text_starts_with(key, "version/") || !was_deleted(m, key, record))
            continue;
        if (is_live_kernel(m, key))
            reassert(m, key);
        else
            json_object_del(m->records, key);
    }
    json_object_foreach(m->records, key, record) collect_named(m, key, record);
    json_object_foreach(records_of(m->ours), key, record)
    {
        if (!text_starts_with(key, "version/") || !was_deleted(m, key, record))
            continue;
        if (json_object_get(m->named, key))
            reassert(m, key);
        else
            json_object_del(m->records, key);
    }
}

/* ---- consistency ---- */

static bool exists(const struct merge *m, const char *lineage, int64_t number)
{
    autofree char *key = versions_key(lineage, number);
    return json_object_get(m->records, key) != NULL;
}

static void repair_parent(struct merge *m, const char *lineage, int64_t number, json_t *version)
{
    int64_t first = json_get_int(version, "parent", 0), parent = first, child = number;
    while (parent > 0 && parent < child && !exists(m, lineage, parent)) {
        child = parent;
        parent = json_get_int(versions_get(m->versions, lineage, child), "parent", 0);
    }
    if (parent == first || !exists(m, lineage, number))
        return;
    autofree char *key = versions_key(lineage, number);
    set_parent(version, parent < child ? parent : 0, true);
    set_value(m, key, version, json_object_get(m->records, key));
}

/* Afterwards the record exists if any version does, and `next` is above them all. */
static void repair_lineage(struct merge *m, const char *lineage, json_t *versions)
{
    const char *digits;
    json_t *version;
    int64_t next = 0;
    json_object_foreach(versions, digits, version)
    {
        int64_t number = strtoll(digits, NULL, 10);
        repair_parent(m, lineage, number, version);
        if (number >= next && exists(m, lineage, number))
            next = number + 1;
    }
    autofree char *key = xasprintf("lineage/%s", lineage);
    const json_t *record = json_object_get(m->records, key);
    autojson json_t *value = mrecord_parse(record);
    if (next <= json_get_int(value, "next", 0))
        return;
    if (!value)
        value = json_pack("{s:{},s:{}}", "branches", "tags");
    json_set_int(value, "next", next);
    set_value(m, key, value, record);
}

static void advance_lost_kernel(struct merge *m, const char *id)
{
    autofree char *key = xasprintf("kernel/%s", id);
    autojson json_t *kernel = mrecord_parse(json_object_get(m->records, key));
    autofree char *lineage_key = xasprintf("lineage/%s", json_get_str(kernel, "lineage", ""));
    const json_t *record = json_object_get(m->records, lineage_key);
    autojson json_t *lineage = mrecord_parse(record);
    bool is_news = record != json_object_get(records_of(m->ours), lineage_key);
    if (is_news && versions_fast_forward(m->versions, kernel, lineage))
        set_value(m, key, kernel, NULL);
}

json_t *merge_manifests(const json_t *ours, const json_t *published, const struct merge_context *c,
                        size_t *ret_fallbacks)
{
    autojson json_t *theirs = twins_translate(ours, published, c);
    autojson json_t *versions = versions_read(records_of(ours));
    autojson json_t *their_versions = versions_read(records_of(theirs));
    autojson json_t *numbers = json_object(), *present = json_object(), *named = json_object();
    struct merge m = {.ours = ours,
                      .theirs = theirs,
                      .context = c,
                      .records = json_copy(records_of(ours)),
                      .versions = versions,
                      .their_versions = their_versions,
                      .numbers = numbers,
                      .present = present,
                      .named = named};
    const char *key;
    json_t *value, *merged = json_copy((json_t *)ours);
    take_changes(&m);
    take_deletions(&m);
    json_object_foreach(versions, key, value) repair_lineage(&m, key, value);
    if (c->are_lost)
        json_object_foreach((json_t *)c->live, key, value) advance_lost_kernel(&m, key);
    json_object_set_new(merged, "records", m.records);
    json_object_set_new(merged, "seen", json_copy(json_object_get(ours, "seen")));
    json_object_foreach(json_object_get(theirs, "seen"), key, value)
        manifest_see(merged, key, json_integer_value(value));
    json_object_foreach(m.records, key, value)
        manifest_see(merged, mrecord_writer(value), mrecord_stamp(value));
    *ret_fallbacks = m.fallbacks;
    return merged;
}
