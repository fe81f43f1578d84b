/* Ties a proxy's kernel to its history: through the notebook and, under Jupyter Server, through
 * the server's kernel ID. Calls block on the shim or the daemon for a bounded time. One thread. */
#ifndef REITOS_CLI_IDENTITY_H
#define REITOS_CLI_IDENTITY_H

#include <stdbool.h>

#include "base/sys.h"
#include "cli/core/cli.h"
#include "cli/proxy/client_end.h"
#include "wire/jmsg.h"

struct identity {
    const struct cli *cli; /* borrowed */
    char id[SYS_UUID_MAX];
    json_t *annotation;
    char *marker; /* a file that exists until the kernel is stopped on purpose; may be NULL */
    bool restore; /* the previous proxy with this ID was killed, or lost its shim */
    bool resume;  /* the kernel is to ask for the state of the notebook's last one */
    struct client_end end;
};

/* Assigns a random ID, and the notebook that JPY_SESSION_NAME names. */
void identity_init(struct identity *i, const struct cli *c, const char *kernel_name,
                   const char *connection_file);
/* Takes the ID from the file's name if it has one, and stops a leftover kernel with that ID. */
int identity_claim(struct identity *i, const char *connection_file, struct err *e) WARN_UNUSED;
/* Binds the kernel to its notebook if `request` is VS Code's start-up code. Returns 1 if it has
 * restarted the kernel so that it resumes. */
int identity_observe(struct identity *i, struct jmsg *request, struct err *e) WARN_UNUSED;
/* Whether a person works with the kernel in a notebook, rather than a batch tool or a console. */
bool identity_is_interactive(const struct identity *i);
/* The kernel is stopped on purpose. After a `restart`, the next one with this ID starts empty. */
void identity_release(struct identity *i, bool restart);
/* After the kernel has stopped: waits until its last saves are durable and mirrored, as far as the
 * daemon's deadlines allow. The daemon may not outlive a server in a container or a job. */
int identity_flush(const struct identity *i, struct err *e) WARN_UNUSED;
void identity_free(struct identity *i);

#endif
