#include "history/timeline.h"

#include <stdlib.h>
#include <string.h>

#include "base/alloc.h"
#include "history/lineage_own.h"

#define SPACINGS_KEPT 6 /* as in python/reitos/state/common/timeline.py */
#define NAME_BYTES_MAX 80
#define ORDINAL_MAX ((uint64_t)1 << 40)

/* 0 for a malformed name. */
static uint64_t ordinal_of(const char *name)
{
    const char *dash = strrchr(name, '-');
    if (!dash || strlen(name) > NAME_BYTES_MAX || dash[1 + strspn(dash + 1, "0123456789")])
        return 0;
    uint64_t ordinal = strtoull(dash + 1, NULL, 10);
    return ordinal < ORDINAL_MAX ? ordinal : 0;
}

uint64_t timeline_spacing(const char *name)
{
    uint64_t ordinal = ordinal_of(name);
    return ordinal & -ordinal;
}

bool timeline_same_execution(const char *a, const char *b)
{
    size_t length = strcspn(a, "-");
    return length == strcspn(b, "-") && !strncmp(a, b, length);
}

/* The first point stays, because a run may go wrong early and be noticed late. */
static bool is_thinned_by(const char *name, const char *newest)
{
    size_t series_length = (size_t)(strrchr(newest, '-') - newest) + 1;
    uint64_t ordinal = ordinal_of(name);
    if (strncmp(name, newest, series_length) != 0 || ordinal == 1)
        return false;
    return ordinal + SPACINGS_KEPT * timeline_spacing(name) <= ordinal_of(newest);
}

static json_t *ensure_object(json_t *lineage, const char *field)
{
    if (!json_is_object(json_object_get(lineage, field)))
        json_object_set_new(lineage, field, json_object());
    return json_object_get(lineage, field);
}

static void add_point(json_t *lineage, const char *newest, uint64_t number)
{
    json_t *names = ensure_object(lineage, "timeline"), *value;
    const char *name;
    void *next;
    json_object_foreach_safe(names, next, name, value)
    {
        if (is_thinned_by(name, newest))
            json_object_del(names, name);
    }
    json_set_int(names, newest, (json_int_t)number);
    while (json_object_size(names) > TIMELINE_NAMES_MAX)
        record_remove_oldest(names);
}

static bool has_execution(json_t *names, const char *key)
{
    const char *name;
    json_t *value;
    json_object_foreach(names, name, value)
    {
        if (timeline_same_execution(name, key))
            return true;
    }
    return false;
}

static void remove_execution(json_t *names, const char *key)
{
    const char *name;
    json_t *value;
    void *next;
    json_object_foreach_safe(names, next, name, value)
    {
        if (timeline_same_execution(name, key))
            json_object_del(names, name);
    }
}

static void note_finished(json_t *lineage, const json_t *save, int64_t now_us)
{
    const char *name;
    json_t *value;
    json_object_foreach(json_object_get(save, "autosaves"), name, value)
    {
        autofree char *key = xstrndup(name, strcspn(name, "-"));
        if (json_get_bool(save, "script", 0))
            remove_execution(json_object_get(lineage, "timeline"), key);
        else if (has_execution(json_object_get(lineage, "timeline"), key))
            json_set_int(ensure_object(lineage, "finished"), key, now_us);
    }
}

bool timeline_has_just_finished(const json_t *lineage, const char *name, int64_t now_us)
{
    autofree char *key = xstrndup(name, strcspn(name, "-"));
    int64_t finished_us = json_get_int(json_object_get(lineage, "finished"), key, 0);
    return finished_us > 0 && finished_us > now_us - TIMELINE_LIFETIME_US;
}

/* An execution that has gone back is unfinished again, and keeps its points. */
static void remove_expired(json_t *lineage, int64_t now_us)
{
    json_t *finished = json_object_get(lineage, "finished"), *value;
    json_t *names = json_object_get(lineage, "timeline");
    const char *key;
    void *next;
    json_object_foreach_safe(finished, next, key, value)
    {
        if (timeline_has_just_finished(lineage, key, now_us) && has_execution(names, key))
            continue;
        if (!has_execution(json_object_get(lineage, "autosaves"), key))
            remove_execution(names, key);
        json_object_del(finished, key);
    }
}

void timeline_apply_save(json_t *lineage, const json_t *save, uint64_t number, int64_t now_us)
{
    const char *name = json_get_str(save, "timeline", "");
    if (!json_get_bool(save, "autosave", 0))
        note_finished(lineage, save, now_us);
    else if (ordinal_of(name))
        add_point(lineage, name, number);
    remove_expired(lineage, now_us);
}

const char *timeline_name_of(const json_t *lineage, uint64_t number)
{
    const char *name;
    json_t *value;
    json_object_foreach(json_object_get(lineage, "timeline"), name, value)
    {
        if ((uint64_t)json_integer_value(value) == number)
            return name;
    }
    return NULL;
}
