/* Encrypted streams of bytes between nodes.
 *
 * Both ends show a certificate of the same authority and speak TLS 1.3; a peer is known by the name
 * in its certificate. A node's key file holds, in PEM, its private key, its certificate and that of
 * the authority (docs/administration/clusters.md, "Keys and certificates").
 *
 * Loop thread only. A link lives from link_dial(), or the listener's callback, until `closed` was
 * called or link_close(); no callback follows then. Callbacks may close the link.
 */
#ifndef REITOS_WIRE_LINK_H
#define REITOS_WIRE_LINK_H

#include <uv.h>

#include "base/buf.h"
#include "base/err.h"

#define LINK_NAME_MAX 64
#define LINK_OPEN_MS 3000
#define LINK_OUT_MAX ((size_t)1 << 30)

struct link_keys;
int link_keys_load(const char *path, struct link_keys **ret, struct err *e) WARN_UNUSED;
void link_keys_free(struct link_keys *k);              /* NULL-safe */
const char *link_keys_name(const struct link_keys *k); /* of this node */

struct link;
struct link_ops {
    void (*open)(void *arg, struct link *l); /* may be NULL; it can send from now on */
    /* `in` has more; takes away what it has read (buf_consume()). Negative closes the link. */
    int (*data)(void *arg, struct buf *in, struct err *e);
    void (*drained)(void *arg); /* may be NULL; all that was to be sent is on its way */
    /* The link is gone. ERR_GONE: nobody takes connections there, or no way leads there. */
    void (*closed)(void *arg, const struct err *why);
};

/* `address`: HOST:PORT. `node`: who has to answer there. */
struct link *link_dial(uv_loop_t *loop, const struct link_keys *k, const char *address,
                       const char *node, const struct link_ops *ops, void *arg);
const char *link_peer(const struct link *l); /* its name, once open */
/* Its host has taken the connection, be it that no daemon has answered yet. */
int link_is_taken(const struct link *l);
struct buf *link_out(struct link *l); /* append, then link_flush() */
void link_flush(struct link *l);
size_t link_pending(const struct link *l);  /* bytes that wait to be sent */
void link_pause(struct link *l, int pause); /* reads nothing for now */
void link_close(struct link *l);            /* NULL-safe; what waits is not sent */

/* Takes connections. `accept` gets each once its peer is known, and calls link_own(). `fd`: a
 * socket that listens at `address` already, and is taken; -1: there is none. */
struct link_listener;
int link_listen(uv_loop_t *loop, const struct link_keys *k, const char *address, int fd,
                void (*accept)(void *arg, struct link *l), void *arg, struct link_listener **ret,
                struct err *e) WARN_UNUSED;
void link_listener_close(struct link_listener *s); /* NULL-safe; its links stay */
int link_listener_port(const struct link_listener *s);
int link_listener_fd(const struct link_listener *s);
void link_own(struct link *l, const struct link_ops *ops, void *arg);

#endif
