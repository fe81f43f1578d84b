/* The store's side of the space budget (base/files/space.h). Any thread. Not part of
 * libreitos-store's interface. */
#ifndef REITOS_STORE_CEILING_H
#define REITOS_STORE_CEILING_H

#include "base/files/space.h"
#include "store/store.h"

/* From now on, a batch that is not small fails with ERR_FULL at the ceiling. */
void store_set_ceiling(struct store *s, const struct allowance *a);
/* `bytes` of store_usage(), without its walk over the index. */
uint64_t store_file_bytes(struct store *s);
/* Makes a new tally count the bytes in the remote, instead of all. */
void store_tally_only_remote(struct store_tally *t);

#endif
