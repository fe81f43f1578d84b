/* Ties a proxy's kernel to its history: through the notebook and, under Jupyter Server, through
 * the server's kernel ID. Calls block on the shim or the daemon for a bounded time. One thread. */
#ifndef REITOS_CLI_IDENTITY_H
#define REITOS_CLI_IDENTITY_H

#include <stdbool.h>

#include "base/sys.h"
#include "cli/core/cli.h"
#include "wire/jmsg.h"

struct identity {
    const struct cli *cli; /* borrowed */
    char id[SYS_UUID_MAX];
    json_t *annotation;
    char *marker; /* a file that exists until the kernel is stopped on purpose; may be NULL */
    bool restore; /* the previous proxy with this ID was killed, or lost its shim */
};

/* Assigns a random ID, and the notebook that JPY_SESSION_NAME names. */
void identity_init(struct identity *i, const struct cli *c, const char *kernel_name);
/* Takes the ID from the file's name if it has one, and stops a leftover kernel with that ID. */
int identity_claim(struct identity *i, const char *connection_file, struct err *e) WARN_UNUSED;
/* Binds the kernel to its notebook if `request` is VS Code's start-up code. */
int identity_observe(struct identity *i, struct jmsg *request, struct err *e) WARN_UNUSED;
/* Makes the next kernel with this ID start empty. */
void identity_release(struct identity *i);
void identity_free(struct identity *i);

#endif
