#include "mirror/rollback.h"

#include <assert.h>
#include <string.h>

#include "base/alloc.h"
#include "base/formats/text.h"
#include "mirror/merge_own.h"

struct rollback {
    json_t *records;
    const json_t *earlier; /* records */
    const json_t *ours;    /* a manifest */
    const struct merge_context *context;
    const char *lineage;
};

static json_t *find_version(const struct rollback *r, const json_t *records, int64_t number)
{
    autofree char *key = versions_key(r->lineage, number);
    return json_object_get(records, key);
}

static int64_t field_of(const json_t *record, const char *field)
{
    autojson json_t *value = mrecord_parse(record);
    return json_get_int(value, field, 0);
}

static bool is_whole(const struct rollback *r, const json_t *version)
{
    struct chunk_id root;
    return mrecord_root(version, &root) && r->context->is_whole(r->context->arg, &root);
}

static int64_t head_of(const json_t *lineage)
{
    return json_get_int(json_object_get(lineage, "last_run"), "version", 0);
}

/* Returns the numbers of the versions that a notebook resumes and continues from. */
static json_t *list_current(const json_t *lineage)
{
    json_t *numbers = json_array(), *number;
    const char *name;
    if (head_of(lineage) > 0)
        json_array_append_new(numbers, json_integer(head_of(lineage)));
    json_object_foreach(json_object_get(lineage, "autosaves"), name, number)
        json_array_append(numbers, number);
    return numbers;
}

static bool can_resume(const struct rollback *r, const json_t *records, const json_t *lineage)
{
    autojson json_t *numbers = list_current(lineage);
    json_foreach_item(number, numbers)
        if (!is_whole(r, find_version(r, records, json_integer_value(number))))
            return false;
    return true;
}

/* Whether the earlier head is at least as recent as what the merge would fall back to. */
static bool loses_nothing(const struct rollback *r, int64_t head, int64_t earlier_head)
{
    if (head <= 0 || is_whole(r, find_version(r, r->records, head)))
        return head == earlier_head;
    while (head > earlier_head) {
        const json_t *version = find_version(r, r->records, head);
        if (is_whole(r, version))
            return false;
        int64_t parent = field_of(version, "parent");
        if (parent >= head)
            break;
        head = parent;
    }
    return true;
}

/* Adds the records of the earlier state's versions: all of them, or none. */
static bool restore_versions(struct rollback *r, const json_t *lineage)
{
    autojson json_t *numbers = list_current(lineage), *restored = json_object();
    json_foreach_item(number, numbers) {
        autofree char *key = versions_key(r->lineage, json_integer_value(number));
        json_t *old = json_object_get(r->earlier, key), *now = json_object_get(r->records, key);
        if (now && field_of(now, "time") != field_of(old, "time"))
            return false; /* the two writers have numbered their versions differently */
        if (is_whole(r, now))
            continue;
        if (now && manifest_covers(r->ours, old))
            return false; /* it was rewritten to erase a value, which our copy must lose too */
        json_object_set(restored, key, old);
    }
    json_object_update(r->records, restored);
    return json_array_size(numbers) > 0;
}

static bool roll_back(struct rollback *r, const char *key)
{
    const json_t *record = json_object_get(r->records, key);
    autojson json_t *now = mrecord_parse(record);
    autojson json_t *old = mrecord_parse(json_object_get(r->earlier, key));
    if (!now || !old || manifest_covers(r->ours, record))
        return false;
    if (can_resume(r, r->records, now) || !can_resume(r, r->earlier, old))
        return false;
    if (!loses_nothing(r, head_of(now), head_of(old)) || !restore_versions(r, old))
        return false;
    json_t *run = json_object_get(old, "last_run");
    if (json_is_object(run)) {
        json_set_bool(run, "fallback", true);
        json_object_set(now, "last_run", run);
    }
    json_t *autosaves = json_object_get(old, "autosaves");
    if (json_object_size(autosaves))
        json_object_set(now, "autosaves", autosaves);
    autofree char *text = json_text(now);
    json_object_set_new(
        r->records, key,
        mrecord_new(mrecord_writer(record), mrecord_stamp(record), text, strlen(text)));
    return true;
}

size_t rollback_notebooks(json_t *records, const json_t *earlier, const json_t *ours,
                          const struct merge_context *c)
{
    json_t *earlier_records = json_object_get(earlier, "records"), *record;
    assert(c->is_whole && records != earlier_records);
    struct rollback r = {
        .records = records, .earlier = earlier_records, .ours = ours, .context = c};
    const char *key;
    size_t count = 0;
    json_object_foreach(earlier_records, key, record)
    {
        if (!text_starts_with(key, "lineage/"))
            continue;
        r.lineage = key + 8;
        count += roll_back(&r, key);
    }
    return count;
}
