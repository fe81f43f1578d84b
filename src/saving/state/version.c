#include "state/version.h"

#include <string.h>

#include "base/alloc.h"
#include "state/known_keys.h"

#define FORMAT 1

struct field {
    const char *name;
    json_type type;
    int required;
};

static int check_fields(const json_t *o, const char *of, const struct field *fields, size_t n,
                        struct err *e)
{
    if (!json_is_object(o))
        return err_set(e, ERR_INVALID, "%s is missing or not an object", of);
    for (size_t i = 0; i < n; i++) {
        const json_t *v = json_object_get(o, fields[i].name);
        int number = fields[i].type == JSON_REAL && json_is_number(v);
        if (v ? json_typeof(v) != fields[i].type && !number : fields[i].required)
            return err_set(e, ERR_INVALID, "%s: %s is %s", of, fields[i].name,
                           v ? "of a wrong type" : "missing");
    }
    return 0;
}

int version_check(const json_t *record, struct err *e)
{
    static const struct field outer[] = {
        {"kind", JSON_STRING, 1},     {"started", JSON_STRING, 1}, {"seconds", JSON_REAL, 1},
        {"notes", JSON_ARRAY, 0},     {"reads", JSON_ARRAY, 0},    {"writes", JSON_ARRAY, 0},
        {"effects", JSON_OBJECT, 0},  {"includes", JSON_ARRAY, 0}, {"coalesced", JSON_TRUE, 0},
        {"settings", JSON_OBJECT, 0}, {"cell_id", JSON_STRING, 0}, {"files", JSON_OBJECT, 0}};
    static const struct field cell[] = {{"source", JSON_STRING, 1},
                                        {"status", JSON_STRING, 1},
                                        {"execution_count", JSON_INTEGER, 0},
                                        {"error", JSON_STRING, 0}};
    int rc = check_fields(record, "record", outer, COUNTOF(outer), e);
    const json_t *c = json_object_get(record, "cell");
    if (rc == 0 && (c || !strcmp(json_get_str(record, "kind", ""), "cell")))
        rc = check_fields(c, "cell", cell, COUNTOF(cell), e);
    return rc;
}

int version_put(struct store_batch *b, const json_t *record, const struct chunk_id *tree,
                struct chunk_id *ret, struct err *e)
{
    autojson json_t *whole = json_deep_copy(record);
    int rc = known_keys_apply(store_path(store_of(b)), KEYS_HIDE, whole, e);
    if (rc < 0)
        return rc;
    json_set_int(whole, "format", FORMAT);
    autobuf struct buf text = BUF_INIT(VERSION_RECORD_MAX);
    if (json_write(whole, &text) < 0)
        return err_set(e, ERR_TOO_LARGE, "record of a version: more than %zu bytes",
                       VERSION_RECORD_MAX);
    return store_put(b, tree, 1, text.data, text.len, ret, e);
}

static int read_version(const struct chunk *c, struct version *ret, struct err *e)
{
    autojson json_t *record = NULL;
    if (c->nrefs != 1)
        return err_set(e, ERR_PARSE, "not a version record");
    int rc = json_parse(c->data, c->len, &record, e);
    if (rc < 0)
        return rc;
    int64_t format = json_get_int(record, "format", 0);
    if (format > FORMAT)
        return err_set(e, ERR_UNSUPPORTED, "version of format %lld, this program reads %d",
                       (long long)format, FORMAT);
    if ((rc = version_check(record, e)) < 0)
        return err_set(e, ERR_PARSE, "not a version record");
    ret->tree = c->refs[0];
    ret->record = STEAL(record);
    return 0;
}

int version_get(struct store *s, const struct chunk_id *id, struct version *ret, struct err *e)
{
    struct chunk c;
    int rc = store_get(s, id, &c, e);
    if (rc < 0)
        return rc;
    rc = read_version(&c, ret, e);
    if (rc == 0 && memmem(c.data, c.len, KEY_MARKER, strlen(KEY_MARKER)))
        IGNORE_RESULT(
            known_keys_apply(store_path(s), KEYS_SHOW, ret->record, NULL)); /* cannot fail */
    chunk_free(&c);
    char text[CHUNK_ID_TEXT];
    if (rc < 0 && e)
        err_wrap(e, "chunk %s", chunk_id_text(id, text));
    return rc;
}

void version_free(struct version *v)
{
    json_decref(v->record);
    v->record = NULL;
}
