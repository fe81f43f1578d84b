/* A manifest: one writer's metadata records, and the packs that hold their chunks.
 *
 * Each record carries the writer and stamp of its last change, and `seen` is a version vector. A
 * record that a manifest has seen and does not contain was deleted, so no tombstones are needed.
 * docs/internals/formats.md, "Mirror", specifies the file. Pure functions; any thread.
 */
#ifndef REITOS_MIRROR_MANIFEST_H
#define REITOS_MIRROR_MANIFEST_H

#include <stdbool.h>

#include "base/formats/json.h"
#include "store/hash.h"

#define MANIFEST_FORMAT 1
#define MANIFEST_MAX ((size_t)256 << 20)

/* {seen: {}, records: {}, packs: [], files: {}}. New reference. */
json_t *manifest_new(void);
/* These four fields are valid in the result. ERR_PARSE if the text is truncated or damaged,
 * ERR_UNSUPPORTED for a newer format. */
int manifest_parse(const char *text, size_t len, json_t **ret, struct err *e) WARN_UNUSED;
int manifest_write(const json_t *manifest, struct buf *out, struct err *e) WARN_UNUSED;

/* The latest stamp of `writer` whose changes the manifest reflects, or 0. */
int64_t manifest_seen(const json_t *manifest, const char *writer);
void manifest_see(json_t *manifest, const char *writer, int64_t stamp);
bool manifest_covers(const json_t *manifest, const json_t *record);

/* Records are immutable. Returns NULL if `value` is not UTF-8. */
json_t *mrecord_new(const char *writer, int64_t stamp, const char *value, size_t len);
const char *mrecord_writer(const json_t *record);
int64_t mrecord_stamp(const json_t *record);
const char *mrecord_value(const json_t *record);
size_t mrecord_len(const json_t *record);
/* The value as a new JSON object; NULL if it is none, or if `record` is NULL. */
json_t *mrecord_parse(const json_t *record);
/* The chunk that the value names in its field "chunk", if any. */
bool mrecord_root(const json_t *record, struct chunk_id *ret);

#endif
