/* Whether a batch fits the space budget (base/files/space.h), the quota and the disk. Any thread.
 * Not part of libreitos-store's interface. */
#ifndef REITOS_STORE_CEILING_H
#define REITOS_STORE_CEILING_H

#include <stdbool.h>

#include "base/files/space.h"
#include "store/store.h"

/* From now on, a batch that is not small fails with ERR_FULL at the ceiling. */
void store_set_ceiling(struct store *s, const struct allowance *a);
/* Whether the ceiling, as opposed to a quota or a full disk, has failed a put. NULL-safe. */
bool store_is_over_ceiling(const struct store_batch *b);
/* The bytes that a batch can add within the ceiling, the quota and the disk. */
uint64_t store_room(struct store *s);
/* Starts a dry run, in which a batch that does not fit fails without having filled the disk: new
 * chunks beyond the batch's first `written` bytes are only counted. */
void store_dry_run_begin(struct store_batch *b, uint64_t written);
/* Ends it, if there is one. Returns whether chunks were left out; all must then be put again. */
bool store_dry_run_end(struct store_batch *b);
/* `bytes` of store_usage(), without its walk over the index. */
uint64_t store_file_bytes(struct store *s);
/* Makes a new tally count the bytes in the remote, instead of all. */
void store_tally_only_remote(struct store_tally *t);

#endif
