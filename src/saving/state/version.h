/* The record of a version: what a cell was and did, beside the tree of the state that it left.
 *
 * A record is one chunk: a JSON object as payload, the tree (state/tree.h) as its first and only
 * reference. docs/internals/formats.md, "Version", specifies the fields. Which version comes
 * after which is not in it but in the control records (history/lineage.h). Any thread; calls block
 * on the disk.
 */
#ifndef REITOS_STATE_VERSION_H
#define REITOS_STATE_VERSION_H

#include "base/formats/json.h"
#include "store/store.h"

#define VERSION_RECORD_MAX ((size_t)8 << 20) /* bytes of its text */

/* What a kernel says about a version: known fields of the right types and nothing else of weight.
 * ERR_INVALID names the field. */
int version_check(const json_t *record, struct err *e) WARN_UNUSED;

int version_put(struct store_batch *b, const json_t *record, const struct chunk_id *tree,
                struct chunk_id *ret, struct err *e) WARN_UNUSED;

struct version {
    json_t *record;
    struct chunk_id tree;
};
/* ERR_PARSE for a chunk that is no version, ERR_UNSUPPORTED for a newer format. */
int version_get(struct store *s, const struct chunk_id *id, struct version *ret,
                struct err *e) WARN_UNUSED;
void version_free(struct version *v);

#endif
