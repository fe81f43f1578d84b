/* Twins: lineages that machines created for one notebook without knowing of each other.
 *
 * A running kernel cannot change its lineage, so each machine keeps its own ID and translates the
 * others on import, as it does version numbers. A record twin/<a>/<b> tells every machine to do so.
 */
#include <string.h>

#include "base/alloc.h"
#include "base/formats/text.h"
#include "mirror/merge_own.h"

struct twins {
    const json_t *ours, *theirs; /* manifests */
    json_t *groups;              /* lineage -> a lower ID in its group */
    json_t *found;               /* their lineage -> ours, for twins that are new */
    json_t *renames;             /* their lineage -> ours, for all twins */
};

static json_t *records_of(const json_t *manifest)
{
    return json_object_get(manifest, "records");
}

static const char *after_prefix(const char *key, const char *prefix)
{
    return text_starts_with(key, prefix) ? key + strlen(prefix) : NULL;
}

static bool has_lineage(const json_t *manifest, const char *lineage)
{
    autofree char *record = xasprintf("lineage/%s", lineage), *file = xasprintf("file/%s", lineage);
    return json_object_get(records_of(manifest), record) ||
           json_object_get(records_of(manifest), file);
}

/* ---- groups ---- */

static const char *group_of(const struct twins *t, const char *lineage)
{
    const char *lower;
    while ((lower = json_get_str(t->groups, lineage, NULL)))
        lineage = lower;
    return lineage;
}

static void join(struct twins *t, const char *a, const char *b)
{
    const char *lower = group_of(t, a), *higher = group_of(t, b);
    int order = strcmp(lower, higher);
    if (order < 0)
        json_set_str(t->groups, higher, lower);
    else if (order > 0)
        json_set_str(t->groups, lower, higher);
}

static void join_recorded(struct twins *t, const json_t *manifest)
{
    const char *key;
    json_t *record;
    json_object_foreach(records_of(manifest), key, record)
    {
        const char *pair = after_prefix(key, "twin/"), *slash = pair ? strchr(pair, '/') : NULL;
        autofree char *first = slash ? xstrndup(pair, (size_t)(slash - pair)) : NULL;
        if (first)
            join(t, first, slash + 1);
    }
}

/* ---- detection ---- */

/* {lineage: file record} for the notebooks of `manifest` that `other` has never heard of. */
static json_t *unknown_files(const json_t *manifest, const json_t *other)
{
    json_t *files = json_object(), *record;
    const char *key;
    json_object_foreach(records_of(manifest), key, record)
    {
        const char *lineage = after_prefix(key, "file/");
        if (!lineage || manifest_covers(other, record) || has_lineage(other, lineage))
            continue;
        autojson json_t *file = mrecord_parse(record);
        if (!strcmp(json_get_str(file, "state", ""), "present"))
            json_object_set(files, lineage, file);
    }
    return files;
}

static bool share_member(const json_t *a, const json_t *b)
{
    json_foreach_item(item, a)
        json_foreach_item(entry, b)
            if (json_equal(item, entry))
                return true;
    return false;
}

static bool has_equal(const json_t *a, const json_t *b, const char *field)
{
    return json_equal(json_object_get(a, field), json_object_get(b, field));
}

/* As for a notebook that the user has named (python/reitos/guest/identity.py). */
static bool has_only_a_path(const json_t *file)
{
    if (json_get_int(file, "inode", 0) || json_object_get(file, "legacy"))
        return false;
    return !json_array_size(json_object_get(file, "ids")) &&
           !json_array_size(json_object_get(file, "sources"));
}

/* The path alone is not enough: the notebook may have been replaced by another one. */
static bool is_same_file(const json_t *a, const json_t *b)
{
    bool same_inode =
        json_get_int(a, "inode", 0) && has_equal(a, b, "inode") &&
        (json_get_int(a, "birth", 0) ? has_equal(a, b, "birth") : has_equal(a, b, "mtime"));
    bool have_no_file = has_only_a_path(a) && has_only_a_path(b);
    return has_equal(a, b, "path") &&
           (same_inode || have_no_file ||
            share_member(json_object_get(a, "ids"), json_object_get(b, "ids")) ||
            share_member(json_object_get(a, "sources"), json_object_get(b, "sources")));
}

static void find_new_twins(struct twins *t)
{
    autojson json_t *ours = unknown_files(t->ours, t->theirs);
    autojson json_t *theirs = unknown_files(t->theirs, t->ours);
    const char *our_id, *their_id;
    json_t *our_file, *their_file;
    json_object_foreach(theirs, their_id, their_file)
    {
        json_object_foreach(ours, our_id, our_file)
        {
            if (!is_same_file(our_file, their_file) ||
                !strcmp(group_of(t, our_id), group_of(t, their_id)))
                continue;
            json_set_str(t->found, their_id, our_id);
            join(t, our_id, their_id);
            break;
        }
    }
}

/* ---- translation ---- */

/* {group: lineage} for the twins that `manifest` has and `other` lacks. */
static json_t *own_twins(const struct twins *t, const json_t *manifest, const json_t *other)
{
    json_t *twins = json_object(), *lower;
    const char *higher;
    json_object_foreach(t->groups, higher, lower)
    {
        const char *members[] = {higher, json_string_value(lower)};
        for (size_t i = 0; i < COUNTOF(members); i++)
            if (has_lineage(manifest, members[i]) && !has_lineage(other, members[i]))
                json_set_str(twins, group_of(t, higher), members[i]);
    }
    return twins;
}

static void plan_renames(struct twins *t)
{
    autojson json_t *ours = own_twins(t, t->ours, t->theirs);
    autojson json_t *theirs = own_twins(t, t->theirs, t->ours);
    const char *group;
    json_t *their_id;
    json_object_foreach(theirs, group, their_id)
    {
        if (json_object_get(ours, group))
            json_object_set(t->renames, json_string_value(their_id), json_object_get(ours, group));
    }
}

/* The lineage that a record belongs to, or NULL. Heap. */
static char *lineage_of(const char *key, const json_t *record)
{
    int64_t number;
    if (after_prefix(key, "kernel/")) {
        autojson json_t *value = mrecord_parse(record);
        return xstrdup(json_get_str(value, "lineage", NULL));
    }
    if (after_prefix(key, "lineage/") || after_prefix(key, "file/"))
        return xstrdup(strchr(key, '/') + 1);
    const char *witness = after_prefix(key, "witness/");
    if (witness)
        return xstrndup(witness, strcspn(witness, "/"));
    return versions_parse_key(key, &number);
}

static void add_renamed(const struct twins *t, const struct merge_context *c, json_t *records,
                        const char *key, json_t *record)
{
    autofree char *from = lineage_of(key, record);
    const char *to = from ? json_get_str(t->renames, from, NULL) : NULL;
    if (!to) {
        json_object_set(records, key, record);
        return;
    }
    /* A machine that has both lineages must see these as new, or it would take them for deleted. */
    bool is_new = json_object_get(t->found, from);
    const char *writer = is_new ? c->writer : mrecord_writer(record);
    int64_t stamp = is_new ? c->stamp : mrecord_stamp(record);
    if (after_prefix(key, "kernel/")) {
        autojson json_t *value = mrecord_parse(record);
        json_set_str(value, "lineage", to);
        autofree char *text = json_text(value);
        json_object_set_new(
            records, key,
            mrecord_new(mrecord_writer(record), mrecord_stamp(record), text, strlen(text)));
        return;
    }
    const char *id = strchr(key, '/') + 1;
    autofree char *renamed = xasprintf("%.*s%s%s", (int)(id - key), key, to, id + strlen(from));
    json_object_set_new(records, renamed,
                        mrecord_new(writer, stamp, mrecord_value(record), mrecord_len(record)));
}

json_t *twins_translate(const json_t *ours, const json_t *theirs, const struct merge_context *c)
{
    autojson json_t *groups = json_object();
    autojson json_t *found = json_object();
    autojson json_t *renames = json_object();
    struct twins t = {ours, theirs, groups, found, renames};
    json_t *translated = json_copy((json_t *)theirs), *value;
    const char *key;
    join_recorded(&t, ours);
    join_recorded(&t, theirs);
    find_new_twins(&t);
    plan_renames(&t);
    if (!json_object_size(renames))
        return translated;
    json_t *records = json_object();
    json_object_foreach(records_of(theirs), key, value) add_renamed(&t, c, records, key, value);
    json_object_foreach(found, key, value)
    {
        autofree char *pair = xasprintf("twin/%s/%s", key, json_string_value(value));
        json_object_set_new(records, pair, mrecord_new(c->writer, c->stamp, "{}", 2));
    }
    json_object_set_new(translated, "records", records);
    return translated;
}
