#include "history/survey.h"

#include <string.h>

#include "base/alloc.h"
#include "base/formats/text.h"
#include "history/lineage_own.h"
#include "store/closure.h"

char *survey_read_version(const json_t *texts, const char *key, struct version_ref *ret)
{
    const json_t *text = json_object_get(texts, key);
    struct meta_kv kv = {key, json_string_value(text), json_string_length(text), 0};
    if (!kv.value || !text_starts_with(key, "version/"))
        return NULL;
    const char *id = key + strlen("version/"), *slash = strchr(id, '/');
    return slash && version_ref_read(&kv, ret, NULL) == 0 ? xstrndup(id, (size_t)(slash - id))
                                                          : NULL;
}

/* lineage -> the highest number of its versions */
static json_t *find_last_numbers(json_t *texts)
{
    json_t *last = json_object(), *text;
    const char *key;
    json_object_foreach(texts, key, text)
    {
        struct version_ref v;
        autofree char *lineage = survey_read_version(texts, key, &v);
        if (lineage && (int64_t)v.number > json_get_int(last, lineage, 0))
            json_set_int(last, lineage, (json_int_t)v.number);
    }
    return last;
}

json_t *survey_index(const struct records *r)
{
    json_t *faults = json_array(), *value;
    const char *name;
    if (r->damage.code) {
        json_t *sentence = json_string(r->damage.msg); /* NULL unless the path is UTF-8 */
        json_array_append_new(faults, sentence ? sentence : json_string("meta.db is damaged"));
    }
    json_object_foreach(r->texts, name, value)
    {
        if (!records_is_malformed(r->texts, name))
            continue;
        json_t *sentence = json_sprintf("the record %s is malformed", name);
        json_array_append_new(faults, sentence ? sentence : json_string("a key is malformed"));
    }
    autojson json_t *last = find_last_numbers(r->texts);
    json_object_foreach(last, name, value)
    {
        autofree char *key = record_key("lineage", name);
        autojson json_t *record = records_parse(r->texts, key);
        bool is_reported = json_object_get(r->texts, key) && records_is_malformed(r->texts, key);
        if (!is_reported && json_get_int(record, "next", 0) <= json_integer_value(value))
            json_array_append_new(
                faults, json_sprintf("the record %s is %s", key, record ? "outdated" : "missing"));
    }
    return faults;
}

static json_t *describe(const json_t *texts, const char *key, const char *lineage,
                        const struct version_ref *v)
{
    char chunk[CHUNK_ID_TEXT];
    autofree char *file_key = record_key("file", lineage);
    autojson json_t *file = records_parse(texts, file_key);
    return json_pack("{s:s,s:s,s:I,s:s?,s:s,s:b}", "key", key, "lineage", lineage, "version",
                     (json_int_t)v->number, "notebook", json_get_str(file, "path", NULL), "chunk",
                     chunk_id_text(&v->body, chunk), "lost", v->lost);
}

int survey_versions(struct store *s, json_t *texts, bool only_local, json_t **ret, struct err *e)
{
    autojson json_t *damaged = json_array();
    struct closure closure = {.store = s};
    const char *key;
    json_t *text;
    int rc = 0;
    json_object_foreach(texts, key, text)
    {
        struct version_ref v;
        autofree char *lineage = survey_read_version(texts, key, &v);
        if (!lineage || (only_local && !store_has(s, NULL, &v.body)))
            continue;
        rc = closure_is_whole(&closure, &v.body, e);
        if (rc < 0)
            break;
        if (rc == 0)
            json_array_append_new(damaged, describe(texts, key, lineage, &v));
    }
    closure_free(&closure);
    if (rc >= 0)
        *ret = STEAL(damaged);
    return rc < 0 ? rc : 0;
}
