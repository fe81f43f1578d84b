/* Checkpoints in a libreitos-store; docs/tools/les.md specifies the format. One thread, on rank 0.
 * Errors are those of the store, ERR_CONFLICT for another configuration and ERR_IO for damage. */
#ifndef LES_CLI_CHECKPOINT_H
#define LES_CLI_CHECKPOINT_H

#include <store/store.h>

/* The caller sets and owns everything but `store`. */
struct checkpoint {
    const char *folder, *configuration;
    double *state;
    size_t bytes; /* of `state` */
    struct store *store;
};

/* Creates and locks the folder. Loads the latest checkpoint, or sets *step to -1 if there is none.
 */
int checkpoint_open(struct checkpoint *c, int64_t *step, struct err *e) WARN_UNUSED;
/* The previous checkpoint stays valid until this one is durable. */
int checkpoint_save(struct checkpoint *c, int64_t step, struct err *e) WARN_UNUSED;
void checkpoint_close(struct checkpoint *c);

#endif
