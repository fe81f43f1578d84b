/* The part of `reitos store` that deals with the histories of notebooks. Blocking. */
#ifndef REITOS_CLI_STORE_HISTORIES_H
#define REITOS_CLI_STORE_HISTORIES_H

#include "cli/core/cli.h"
#include "store/store.h"

/* The rows of histories_list() for the data folder, whose store is `store`. New reference. */
int store_histories_list(const struct cli *c, struct store *store, json_t **ret,
                         struct err *e) WARN_UNUSED;
void store_histories_print(const struct cli *c, const json_t *histories); /* NULL-safe */
/* reitos store delete NOTEBOOK|ID, with or without a daemon. */
int store_histories_delete(const struct cli *c, struct err *e) WARN_UNUSED;
/* reitos store attach ID NOTEBOOK, likewise. */
int store_histories_attach(const struct cli *c, struct err *e) WARN_UNUSED;

#endif
