#include "mirror/manifest.h"

#include <stdio.h>
#include <string.h>

#include "base/alloc.h"
#include "base/crypto.h"
#include "base/formats/text.h"
#include "meta/meta.h"
#include "mirror/folder.h"

#define MAGIC "reitos-mirror "
#define HEADER_MAX 64

json_t *manifest_new(void)
{
    return json_pack("{s:{},s:{},s:[],s:{}}", "seen", "records", "packs", "files");
}

static void format_header(const char *body, size_t len, char out[HEADER_MAX])
{
    snprintf(out, HEADER_MAX, MAGIC "%d %zu %08x\n", MANIFEST_FORMAT, len, crc32c(0, body, len));
}

static bool is_valid_record(const json_t *manifest, const json_t *record)
{
    return json_array_size(record) == 3 && mrecord_writer(record) && mrecord_stamp(record) > 0 &&
           mrecord_value(record) && mrecord_len(record) <= META_VALUE_MAX &&
           manifest_covers(manifest, record);
}

static bool is_valid(const json_t *manifest)
{
    json_t *seen = json_object_get(manifest, "seen"), *packs = json_object_get(manifest, "packs");
    json_t *records = json_object_get(manifest, "records");
    json_t *files = json_object_get(manifest, "files"), *v;
    const char *key;
    size_t i;
    bool valid = json_is_object(seen) && json_is_array(packs) && json_is_object(records) &&
                 json_is_object(files);
    json_object_foreach(seen, key, v) valid &= json_integer_value(v) > 0;
    json_object_foreach(records, key, v) valid &= is_valid_record(manifest, v);
    json_object_foreach(files, key, v) valid &= json_is_string(v);
    json_array_foreach(packs, i, v)
    {
        struct file f;
        valid &= json_is_string(v) && file_parse(json_string_value(v), &f) && f.kind == FILE_PACK;
    }
    return valid;
}

int manifest_parse(const char *text, size_t len, json_t **ret, struct err *e)
{
    char expected[HEADER_MAX];
    const char *newline = len ? memchr(text, '\n', len < HEADER_MAX ? len : HEADER_MAX) : NULL;
    if (!newline)
        return err_set(e, ERR_PARSE, "it has no header");
    size_t header_len = (size_t)(newline + 1 - text);
    autofree char *header = xstrndup(text, header_len);
    bool has_magic = text_starts_with(header, MAGIC);
    if (has_magic && strtol(header + strlen(MAGIC), NULL, 10) > MANIFEST_FORMAT)
        return err_set(e, ERR_UNSUPPORTED, "a newer release wrote it; upgrade REITOS");
    format_header(newline + 1, len - header_len, expected);
    if (strcmp(header, expected) != 0)
        return err_set(e, ERR_PARSE, "it is truncated or damaged");
    autojson json_t *manifest = NULL;
    if (json_parse(newline + 1, len - header_len, &manifest, NULL) < 0 || !is_valid(manifest))
        return err_set(e, ERR_PARSE, "its contents are invalid");
    *ret = STEAL(manifest);
    return 0;
}

int manifest_write(const json_t *manifest, struct buf *out, struct err *e)
{
    char header[HEADER_MAX];
    autobuf struct buf body = BUF_INIT(MANIFEST_MAX - HEADER_MAX);
    int rc = json_write(manifest, &body);
    if (rc == 0) {
        format_header(body.data, body.len, header);
        rc = buf_puts(out, header);
    }
    if (rc == 0)
        rc = buf_append(out, body.data, body.len);
    if (rc < 0)
        return err_set(e, rc, "the metadata exceeds %zu MiB; delete some histories",
                       MANIFEST_MAX >> 20);
    return 0;
}

int64_t manifest_seen(const json_t *manifest, const char *writer)
{
    return json_get_int(json_object_get(manifest, "seen"), writer, 0);
}

void manifest_see(json_t *manifest, const char *writer, int64_t stamp)
{
    if (stamp > manifest_seen(manifest, writer))
        json_set_int(json_object_get(manifest, "seen"), writer, stamp);
}

bool manifest_covers(const json_t *manifest, const json_t *record)
{
    return mrecord_stamp(record) <= manifest_seen(manifest, mrecord_writer(record));
}

json_t *mrecord_new(const char *writer, int64_t stamp, const char *value, size_t len)
{
    return json_pack("[s,I,s%]", writer, (json_int_t)stamp, value, len);
}

const char *mrecord_writer(const json_t *record)
{
    return json_string_value(json_array_get(record, 0));
}

int64_t mrecord_stamp(const json_t *record)
{
    return json_integer_value(json_array_get(record, 1));
}

const char *mrecord_value(const json_t *record)
{
    return json_string_value(json_array_get(record, 2));
}

size_t mrecord_len(const json_t *record)
{
    return json_string_length(json_array_get(record, 2));
}

json_t *mrecord_parse(const json_t *record)
{
    autojson json_t *value = NULL;
    if (!record || json_parse(mrecord_value(record), mrecord_len(record), &value, NULL) < 0)
        return NULL;
    return json_is_object(value) ? STEAL(value) : NULL;
}

/* Searches instead of parsing, because every publication visits every record. */
bool mrecord_root(const json_t *record, struct chunk_id *ret)
{
    static const char field[] = "\"chunk\":\"";
    char text[CHUNK_ID_TEXT];
    const char *at = record ? strstr(mrecord_value(record), field) : NULL;
    if (!at)
        return false;
    snprintf(text, sizeof text, "%s", at + strlen(field));
    return chunk_id_parse(text, ret) == 0;
}
