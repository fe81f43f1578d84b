/* Parts of `reitos admin` that other commands share. Blocking; main thread only. */
#ifndef REITOS_CLI_ADMIN_H
#define REITOS_CLI_ADMIN_H

#include <stdbool.h>

#include "cli/core/cli.h"

/* admin_client.c */
/* Takes `request`. Hosts that did not answer are named on stderr. */
int admin_call(const struct cli *c, json_t *request, json_t **ret, struct err *e) WARN_UNUSED;
/* For root, the kernels and jobs of other users; an empty array for anyone else, without a broker,
 * and after a warning if it fails. A new reference. */
json_t *admin_list_other_users(const struct cli *c);
/* Finds the row of `workloads` that an ID or a unique prefix of one names. `user` may be NULL. */
int admin_pick(const json_t *workloads, const char *id, const char *user, json_t **ret,
               struct err *e) WARN_UNUSED;
/* Stops these rows of the list, and waits until they are gone. */
int admin_stop(const struct cli *c, const json_t *workloads, bool now, struct err *e) WARN_UNUSED;

/* admin_text.c */
void admin_print(const struct cli *c, const char *verb, json_t *result);
void admin_print_allowance(const json_t *allowance); /* see lend_allowance() */

#endif
