#include <inttypes.h>
#include <stdio.h>
#include <string.h>

#include "base/alloc.h"
#include "base/formats/text.h"
#include "mirror/merge_own.h"

#define DIGITS 10

static const char *const name_kinds[] = {"branches", "tags", "autosaves", "timeline"};

char *versions_key(const char *lineage, int64_t number)
{
    return xasprintf("version/%s/%010" PRId64, lineage, number);
}

char *versions_parse_key(const char *key, int64_t *ret_number)
{
    if (!text_starts_with(key, "version/"))
        return NULL;
    const char *lineage = key + 8, *slash = strchr(lineage, '/');
    if (!slash || strspn(slash + 1, "0123456789") != DIGITS || slash[1 + DIGITS])
        return NULL;
    *ret_number = strtoll(slash + 1, NULL, 10);
    return xstrndup(lineage, (size_t)(slash - lineage));
}

json_t *versions_read(const json_t *records)
{
    json_t *versions = json_object(), *record;
    const char *key;
    json_object_foreach((json_t *)records, key, record)
    {
        int64_t number;
        autofree char *lineage = versions_parse_key(key, &number);
        json_t *value = lineage ? mrecord_parse(record) : NULL;
        if (!value)
            continue;
        if (!json_object_get(versions, lineage))
            json_object_set_new(versions, lineage, json_object());
        json_object_set_new(json_object_get(versions, lineage), strrchr(key, '/') + 1, value);
    }
    return versions;
}

json_t *versions_get(const json_t *versions, const char *lineage, int64_t number)
{
    char text[32];
    snprintf(text, sizeof text, "%010" PRId64, number);
    return json_object_get(json_object_get(versions, lineage), text);
}

/* Parents have lower numbers; anything else ends the chain, so that no walk can loop. */
static int64_t parent_of(const json_t *versions, const char *lineage, int64_t number)
{
    int64_t parent = json_get_int(versions_get(versions, lineage, number), "parent", 0);
    return parent > 0 && parent < number ? parent : 0;
}

static void map_field(json_t *object, const char *field, const char *lineage, reference_fn fn,
                      void *arg)
{
    int64_t number = json_get_int(object, field, 0);
    if (number > 0)
        json_set_int(object, field, fn(arg, lineage, number));
}

static void map_names(json_t *names, const char *lineage, reference_fn fn, void *arg)
{
    const char *name;
    json_t *number;
    void *next;
    json_object_foreach_safe(names, next, name, number)
    {
        map_field(names, name, lineage, fn, arg);
        if (!json_get_int(names, name, 0))
            json_object_del(names, name);
    }
}

void versions_map_references(const char *key, json_t *value, reference_fn fn, void *arg)
{
    if (text_starts_with(key, "kernel/")) {
        const char *lineage = json_get_str(value, "lineage", "");
        map_field(value, "head", lineage, fn, arg);
        map_field(value, "autosave", lineage, fn, arg);
    } else if (text_starts_with(key, "lineage/")) {
        for (size_t i = 0; i < COUNTOF(name_kinds); i++)
            map_names(json_object_get(value, name_kinds[i]), key + 8, fn, arg);
        map_field(json_object_get(value, "last_run"), "version", key + 8, fn, arg);
        map_field(json_object_get(value, "last_run"), "rival", key + 8, fn, arg);
    }
}

/* ---- concurrent names ---- */

struct family {
    const json_t *versions;
    const char *lineage;
};

static bool descends_from(struct family f, int64_t number, int64_t ancestor)
{
    while (number > ancestor)
        number = parent_of(f.versions, f.lineage, number);
    return number == ancestor;
}

static int64_t time_of(struct family f, int64_t number)
{
    return json_get_int(versions_get(f.versions, f.lineage, number), "time", 0);
}

/* The earlier version keeps the name. The suffix of the other is the same on every machine. */
static void split_name(struct family f, json_t *names, const char *name, int64_t a, int64_t b)
{
    bool a_first = time_of(f, a) < time_of(f, b);
    int64_t earlier = a_first ? a : b, later = a_first ? b : a;
    autofree char *other = xasprintf("%s.%06" PRIx64, name, (uint64_t)time_of(f, later) & 0xffffff);
    json_set_int(names, name, earlier);
    json_set_int(names, other, later);
}

static void unite_name(struct family f, const char *kind, json_t *names, const char *name,
                       int64_t other)
{
    int64_t number = json_get_int(names, name, 0);
    bool is_branch = !strcmp(kind, "branches");
    if (number == other || (is_branch && descends_from(f, number, other)))
        return;
    bool is_autosave = !strcmp(kind, "autosaves") || !strcmp(kind, "timeline");
    bool supersedes = (is_branch && descends_from(f, other, number)) ||
                      (is_autosave && time_of(f, other) > time_of(f, number));
    if (!number || supersedes)
        json_set_int(names, name, other);
    else if (!is_autosave)
        split_name(f, names, name, number, other);
}

/* 0 if they have none. */
static int64_t common_ancestor(struct family f, int64_t a, int64_t b)
{
    while (a != b && a > 0 && b > 0) {
        if (a > b)
            a = parent_of(f.versions, f.lineage, a);
        else
            b = parent_of(f.versions, f.lineage, b);
    }
    return a == b ? a : 0;
}

/* The run with the later change resumes, and names the other (history/last_run.h). */
static void unite_runs(struct family f, json_t *winner, const json_t *loser)
{
    const json_t *later = json_object_get(winner, "last_run");
    const json_t *earlier = json_object_get(loser, "last_run");
    if (json_get_int(earlier, "time", 0) > json_get_int(later, "time", 0)) {
        earlier = later;
        later = json_object_get(loser, "last_run");
    }
    json_t *run = json_deep_copy(later);
    int64_t rival = json_get_int(earlier, "version", 0);
    int64_t shared = common_ancestor(f, rival, json_get_int(later, "version", 0));
    if (rival > 0 && rival != shared && json_get_int(earlier, "time", 0) > time_of(f, shared)) {
        json_set_int(run, "rival", rival);
        json_object_set(run, "rival_of", json_object_get(later, "kernel"));
    }
    json_object_set_new(winner, "last_run", run);
}

/* A witness is kept only while its log is listed (history/witnesses.h). */
static void unite_witnessed(json_t *winner, const json_t *loser)
{
    json_t *logs = json_deep_copy(json_object_get(loser, "witnessed"));
    json_object_update(logs, json_object_get(winner, "witnessed"));
    json_object_set_new(winner, "witnessed", logs); /* does nothing if the loser has none */
}

void versions_unite_names(const json_t *versions, const char *lineage, json_t *winner,
                          const json_t *loser)
{
    struct family f = {versions, lineage};
    for (size_t i = 0; i < COUNTOF(name_kinds); i++) {
        const char *kind = name_kinds[i], *name;
        json_t *number;
        json_object_foreach(json_object_get(loser, kind), name, number)
        {
            if (!json_is_object(json_object_get(winner, kind)))
                json_object_set_new(winner, kind, json_object());
            if (versions_get(versions, lineage, json_integer_value(number)))
                unite_name(f, kind, json_object_get(winner, kind), name,
                           json_integer_value(number));
        }
    }
    unite_witnessed(winner, loser);
    unite_runs(f, winner, loser);
    if (!json_object_get(loser, "deleted")) /* one machine still uses the notebook */
        json_object_del(winner, "deleted");
}

bool versions_fast_forward(const json_t *versions, json_t *kernel, const json_t *lineage)
{
    struct family f = {versions, json_get_str(kernel, "lineage", "")};
    const json_t *run = json_object_get(lineage, "last_run");
    int64_t head = json_get_int(kernel, "head", 0), latest = json_get_int(run, "version", 0);
    if (head <= 0 || latest <= head || !descends_from(f, latest, head))
        return false;
    const char *name, *branch = NULL;
    json_t *tip;
    json_object_foreach(json_object_get(lineage, "branches"), name, tip)
    {
        if (json_integer_value(tip) == latest)
            branch = name;
    }
    json_object_update_new(kernel, json_pack("{s:I,s:s?,s:b}", "head", (json_int_t)latest, "branch",
                                             branch, "covered", json_get_bool(run, "covered", 0)));
    json_object_del(kernel, "autosave");
    return true;
}

/* ---- damage ---- */

struct fallback {
    const json_t *versions;
    const struct merge_context *context;
};

static int64_t keep_if_whole(void *arg, const char *lineage, int64_t number)
{
    const struct fallback *f = arg;
    struct chunk_id root;
    const char *chunk = json_get_str(versions_get(f->versions, lineage, number), "chunk", "");
    bool whole = chunk_id_parse(chunk, &root) == 0 && f->context->is_whole(f->context->arg, &root);
    return whole ? number : 0;
}

/* Without a whole ancestor it stays: a restore then saves the variables that are intact. */
static bool move_back(struct fallback *f, const char *lineage, json_t *object, const char *field)
{
    int64_t damaged = json_get_int(object, field, 0), number = damaged;
    while (number > 0 && !keep_if_whole(f, lineage, number))
        number = parent_of(f->versions, lineage, number);
    if (number <= 0 || number == damaged)
        return false;
    json_set_int(object, field, number);
    json_set_bool(object, "covered", false);
    return true;
}

bool versions_fall_back(const json_t *versions, const char *key, json_t *value,
                        const struct merge_context *c)
{
    struct fallback f = {versions, c};
    if (text_starts_with(key, "kernel/"))
        return move_back(&f, json_get_str(value, "lineage", ""), value, "head");
    if (!text_starts_with(key, "lineage/"))
        return false;
    map_names(json_object_get(value, "autosaves"), key + 8, keep_if_whole, &f);
    map_names(json_object_get(value, "timeline"), key + 8, keep_if_whole, &f);
    json_t *run = json_object_get(value, "last_run");
    if (!move_back(&f, key + 8, run, "version"))
        return false;
    int64_t time = time_of((struct family){versions, key + 8}, json_get_int(run, "version", 0));
    json_set_int(run, "time", time);
    json_set_bool(run, "fallback", true);
    json_object_del(run, "cell");
    return true;
}
