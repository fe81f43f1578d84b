/* Erases inputs from the archive of IPython's history (docs/internals/formats.md, "Ambient
 * state"). Blocks on the store, so call it from a worker thread. */
#ifndef REITOS_STATE_FORGET_INPUTS_H
#define REITOS_STATE_FORGET_INPUTS_H

#include "store/store.h"

/* Overwrites with spaces each input that mentions `name`, and returns their number. Returns 0 for
 * data that is not an archive, and stops at an entry that exceeds `len` bytes. */
int state_blank_archived_inputs(char *data, size_t len, const char *name);

/* The same for the stored buffer `*id` of `len` bytes. Returns 1 after replacing `*id` with a
 * buffer added to `batch`, 0 if nothing changed, or an error code. */
int state_forget_archived_inputs(struct store_batch *batch, const char *name, uint64_t len,
                                 struct chunk_id *id, struct err *e);

#endif
