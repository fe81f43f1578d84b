/* Lets a busy kernel outlive its Jupyter Server when cells continue automatically.
 *
 * The proxy then stays, writes the output of the cells that were submitted together into the
 * notebook, and stops the kernel after the last. If a new server opens the notebook before then,
 * its proxy adopts the kernel. They meet in the annotation: `unattended` is the journal position of
 * the first of those cells, and `launch` the kernel's command. The kernel keeps its ID, which
 * reitos.jupyter_server reads from CONNECTION_FILE.adopted.
 *
 * Loop thread only. Calls may block on the shim or a file. Failures are logged. */
#ifndef REITOS_CLI_UNATTENDED_H
#define REITOS_CLI_UNATTENDED_H

#include "cli/proxy/window.h"

/* Returns whether the notebook has a kernel to adopt; `identity` then has its ID. */
bool unattended_find(struct identity *identity, const struct kern_conf *conf,
                     const char *connection_file, uint64_t *ret_from);

struct unattended;
/* Borrows its arguments. `from`: of unattended_find(), or 0. */
struct unattended *unattended_new(struct identity *identity, struct kern *kern, uint64_t from);
void unattended_free(struct unattended *u); /* NULL-safe; before kern_close() */
/* Messages are borrowed. The second returns true if `m` must not be relayed. */
void unattended_on_request(struct unattended *u, struct jmsg *request);
bool unattended_on_output(struct unattended *u, struct jmsg *m);
/* The server has gone. Recovers the notebook if the server was saving it, and returns whether the
 * kernel continues without a server. */
bool unattended_begin(struct unattended *u);
enum window_verdict unattended_poll(struct unattended *u); /* call it periodically */

#endif
