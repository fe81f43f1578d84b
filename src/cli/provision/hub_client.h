/* Requests to the JupyterHub service that creates worker pods (docs/internals/formats.md).
 * Blocking, for at most 15 s; any thread. Arguments are borrowed. */
#ifndef REITOS_CLI_HUB_CLIENT_H
#define REITOS_CLI_HUB_CLIENT_H

#include "cli/provision/provider.h"

/* Calls --service with the current contents of --token-file. `id` is a worker's, or "" for all.
 * `body` may be NULL, and so may `ret` if the status is not needed.
 *
 * ERR_UNAVAILABLE: the request may or may not have taken effect; repeat it later.
 * ERR_NOT_FOUND, ERR_DENIED: the service has refused it. ERR_CONFIG: it cannot be sent. */
int hub_client_call(const struct cli *c, const char *method, const char *id, const json_t *body,
                    struct job_status *ret, struct err *e) WARN_UNUSED;
/* Interprets a response, with the same results. Pure. */
int hub_client_parse(int status, const void *body, size_t len, struct job_status *ret,
                     struct err *e) WARN_UNUSED;

#endif
