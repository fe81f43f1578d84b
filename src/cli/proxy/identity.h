/* Ties a proxy's kernel to its history: through the notebook and, under Jupyter Server, through
 * the server's kernel ID. Calls block on the shim or the daemon for a bounded time. One thread. */
#ifndef REITOS_CLI_IDENTITY_H
#define REITOS_CLI_IDENTITY_H

#include <stdbool.h>

#include "base/sys.h"
#include "cli/core/cli.h"
#include "cli/proxy/client_end.h"

struct identity {
    const struct cli *cli; /* borrowed */
    char id[SYS_UUID_MAX];
    json_t *annotation;
    char *marker;    /* a file that exists until the kernel is stopped on purpose; may be NULL */
    bool restore;    /* the previous proxy with this ID was killed, or lost its shim */
    bool resume;     /* the kernel is to ask for the state of the notebook's last one */
    bool is_restart; /* the user has restarted the kernel, and wants it empty */
    bool relaunched; /* identity_bind() has replaced the process, which looks like a crash */
    /* From reitos.jupyter_server: the notebook of a session that took the running kernel. */
    char *session_file;
    char *id_file;
    struct client_end end;
};

/* Assigns a random ID, and the notebook that JPY_SESSION_NAME names. */
void identity_init(struct identity *i, const struct cli *c, const char *kernel_name,
                   const char *connection_file);
/* Takes the ID from the file's name if it has one, and stops a leftover kernel with that ID.
 * With `keeps_id`, the kernel keeps its random ID, and `id_file` names it for the server. */
int identity_claim(struct identity *i, const char *connection_file, bool keeps_id,
                   struct err *e) WARN_UNUSED;
/* Takes the notebook that VS Code's client `session` has named. False if it already has one. */
bool identity_name(struct identity *i, const char *path, const char *session);
/* Takes the notebook in `session_file`. False if there is none, or if it already has one. */
bool identity_name_from_server(struct identity *i);
/* After either, joins the notebook's history. A kernel that `is_unused` may be restarted, so that
 * it resumes. */
int identity_bind(struct identity *i, bool is_unused, struct err *e) WARN_UNUSED;
/* Sends `annotation` to the shim. */
int identity_annotate(const struct identity *i, struct err *e) WARN_UNUSED;
/* Whether a person works with the kernel in a notebook, rather than a batch tool or a console. */
bool identity_is_interactive(const struct identity *i);
/* The kernel is stopped on purpose. After a `restart`, the next one with this ID starts empty. */
void identity_release(struct identity *i, bool restart);
/* After the kernel has stopped: waits until its last saves are durable and mirrored, as far as the
 * daemon's deadlines allow. The daemon may not outlive a server in a container or a job. */
int identity_flush(const struct identity *i, struct err *e) WARN_UNUSED;
void identity_free(struct identity *i);

#endif
