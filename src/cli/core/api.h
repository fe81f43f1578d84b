/* What commands ask of the running daemon. Blocking. */
#ifndef REITOS_CLI_API_H
#define REITOS_CLI_API_H

#include "cli/core/cli.h"

#define API_MS 5000
#define API_WORK_MS 600000 /* with a body: there may be work to be done */

/* What the daemon of the data folder has left for us: {url, token, pid, started, root}; new
 * reference. ERR_UNAVAILABLE when none runs. */
int api_daemon(const struct cli *c, json_t **ret, struct err *e) WARN_UNUSED;
/* Its answer to a request, `path` below the base URL; new reference. Errors carry its message. */
int api_call(const struct cli *c, const char *method, const char *path, const json_t *body,
             json_t **ret, struct err *e) WARN_UNUSED;

#endif
