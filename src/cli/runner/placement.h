/* Chooses the shim in which a run's kernel executes.
 *
 * A run gets a private shim (base/config/private_shim.h), so that it depends on no other program.
 * The exception is a run that must queue for resources on a host without a broker: that queue is in
 * the data folder's shared shim. Blocking. */
#ifndef REITOS_CLI_RUNNER_PLACEMENT_H
#define REITOS_CLI_RUNNER_PLACEMENT_H

#include "cli/core/kern.h"

struct placement {
    char *runtime; /* of the private shim; NULL: the shared shim */
    char *broker;  /* the socket that the private shim uses; "": none */
};

/* `kernel` describes the kernel that will run `notebook`. */
int placement_choose(const struct cli *c, const json_t *notebook, const struct kern_conf *kernel,
                     struct placement *ret, struct err *e) WARN_UNUSED;
void placement_free(struct placement *p);
/* Prints a warning if the kernel that `model` describes could not get this process's priority. */
void placement_check_priority(const json_t *model);

#endif
