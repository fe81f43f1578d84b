/* The session ID for messages that are sent to clients in a kernel's name.
 *
 * A client takes a change of header.session for a restart. JupyterLab then silently discards the
 * messages that it has received but not yet handled, such as those behind a widget that is loading.
 * Whoever adds a message to a kernel's stream must therefore repeat the session of the previous
 * one.
 *
 * A zeroed value is ready for use, and owns no memory. One thread at a time.
 */
#ifndef REITOS_WIRE_JSESSION_H
#define REITOS_WIRE_JSESSION_H

#include "wire/jmsg.h"

#define JSESSION_ID_MAX 128 /* bytes, with the NUL; kernels use UUIDs */

struct jsession {
    char id[JSESSION_ID_MAX];
};

/* Remembers the session of `m`, which is on its way to clients. Keeps the previous one if the
 * header is unreadable, or if its session is empty or too long. */
void jsession_follow(struct jsession *s, struct jmsg *m);
/* Returns the last session, or a fixed one before the first. It is valid until the next change. */
const char *jsession_id(const struct jsession *s);

#endif
