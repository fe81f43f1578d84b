/* This node among the others of its cluster: who they are, whether they answer, and what they let
 * us use.
 *
 * Each node writes a control record node/<name> {address, version, zone} and watches those of the
 * others.
 * It keeps a link to each, on which it asks for a sign of life every NODE_BEAT_MS; one that has
 * given none for suspect_us (node/timeouts.h) is down. (When this node itself was too busy to
 * listen, the others get that time on top.) One whose daemon has ended, but not its shim
 * (shimc/keeper.h), has restart_us until the next daemon is there: its kernels live on.
 *
 * A transient node is forgotten when it has gone: soon when it was told to end, and after a while
 * otherwise.
 *
 * What another node offers is found here in a folder of its own, laid out like a data folder:
 *   <data>/nodes/<name>/run/shim.sock           leads to its reitos-shim
 *   <data>/nodes/<name>/run/http.sock           to its gateway
 *   <data>/nodes/<name>/run/read.sock           to its chunks
 *   <data>/nodes/<name>/kernels/<id>/journal    copy of a kernel's journal that is followed
 *
 * Loop thread only.
 *
 * The first line on a link selects one of these services:
 *   beat        Each line from the caller is answered by one JSON line with the node's load, free
 *               capacity and `down`, the nodes that it suspects. A new suspicion is sent
 *               immediately.
 *   shim, http  A byte stream to the node's `run/shim.sock` or `run/http.sock`. The latter trusts
 *               the `X-Reitos-User` header, because only nodes and the daemon's own user can reach
 *               it.
 *   journal     The caller sends the lines `follow KERNEL FROM` and `leave KERNEL`, and receives
 *               frames with `k`, `seq`, `wall` (microseconds), `ch` and message parts. FROM 0
 *               requests the newest 8 to 16 MiB.
 *   meta        Reads, transactions and watches on an on-demand server's metadata store
 *               (`src/common/meta/message.h`), for workers with `--meta
 *               node://NAME@HOST:PORT?key=FILE`.
 *   chunks      `get` with `ids` returns one frame per chunk (`id`, references and payload), then
 *               `got`. `hold` with `k` and `root` returns `held` once everything reachable from
 *               `root` has been fetched, or an `error`.
 */
#ifndef REITOS_NODE_NODE_H
#define REITOS_NODE_NODE_H

#include <stdbool.h>

#include "base/formats/json.h"
#include "meta/meta.h"
#include "node/timeouts.h"
#include "store/store.h"
#include "wire/jmsg.h"

#define NODE_COPIES 3 /* nodes that have a kernel's state, with the one that runs it */
#define NODE_MAX 256  /* of a cluster */

struct node_conf {
    uv_loop_t *loop;
    struct meta *meta;
    struct store *store; /* NULL: no state is kept */
    const char *data;    /* absolute data folder */
    const char *keys;    /* key file of this node (wire/link.h) */
    const char *listen;  /* ADDR:PORT for other nodes */
    const char *address; /* HOST or HOST:PORT where they reach it; "": as `listen` */
    int transient;       /* it is there for a while, and so are its data */
    const char *zone;    /* rack or zone; "": nobody says */
    int64_t copy_rate;   /* MB a second that copies for others' kernels may take; 0: any */
    int64_t heartbeat_timeout_ms;
    int serves_meta; /* `meta` is in SQLite, and the other nodes are this one's workers */
};

struct node_ops {
    void (*up)(void *arg, const char *name);
    void (*down)(void *arg, const char *name, const char *why);
    void (*stood)(
        void *arg); /* this node has stood still for so long that it may have been missed */
    /* A journal that is followed has this message now, here, too. */
    void (*said)(void *arg, const char *kid, struct jmsg *m);
    json_t *(*load)(void *arg); /* what the others are told of this node; new object */
    void (*room)(void *arg);    /* `free` of another one's load has changed. May be NULL */
    /* Another one's load, with each sign of life. May be NULL */
    void (*told)(void *arg, const json_t *load);
    /* node_is_isolated() may have become true although no peer went down. May be NULL. */
    void (*overdue)(void *arg);
};

struct node;
int node_open(const struct node_conf *conf, const struct node_ops *ops, void *arg,
              struct node **ret, struct err *e) WARN_UNUSED;
void node_close(struct node *n); /* NULL-safe; before meta_close() */
const char *node_name(const struct node *n);
char *node_folder(const struct node *n, const char *name); /* heap */
int node_is_up(const struct node *n, const char *name);    /* 1 for this one */
int node_is_member(const struct node *n, const char *name);
/* Whether a peer, which may be down, last reported that it is an on-demand job. */
int node_is_on_demand(const struct node *n, const char *name);
/* The timeouts on which this node fences its own kernels. */
struct timeouts node_fencing_timeouts(const struct node *n);
/* The longest timeouts of any node. Failover may have to wait for that node's vote. */
struct timeouts node_longest_timeouts(const struct node *n);
/* Whether this node has peers and has heard from none of them within its fencing timeout. */
int node_is_isolated(const struct node *n);
/* Whether all peers have just sent a heartbeat, and none of them suspects this node. */
bool node_has_full_contact(const struct node *n);
/* Before work for a kernel: `stood` is told now when this node has just stood still, and not after
 * what has come in meanwhile. */
void node_wake(struct node *n);
/* [{name, address, up, load, version, zone, reason}], this node first; reason: what is wrong with
 * it. */
json_t *node_list(const struct node *n);
/* How far the clocks of nodes that are up are from ours, at most: microseconds. */
int64_t node_skew(const struct node *n);
/* Another one is gone for good: all forget it. When it comes back it joins again. */
void node_remove(struct node *n, const char *name, meta_cb cb, void *arg);

/* ---- versions of kernels (node/chunks.c) ---- */

/* There is another shim. */
void node_keep_port(const struct node *n);
/* Another program had the store until now. */
void node_use_store(struct node *n, struct store *s);

/* Each kernel has NODE_COPIES - 1 nodes beside the one that runs it, chosen by zone and by its id
 * among those that are up (node/rules.h). Whether this one is among them, and its place there (from
 * 1); 0: it is not. */
int node_holds(const struct node *n, const char *kid, const char *runs_at);
/* How many of the nodes that are up, this one among them, say that another is down; out of
 * `ret_all`. */
int node_miss(const struct node *n, const char *name, int *ret_all);
/* Whether a peer's heartbeat timed out so recently that its kernels may still be running. */
int node_is_fencing(const struct node *n, const char *name);

typedef void (*node_cb)(void *arg, const struct err *e); /* `e` NULL: done */
/* Copies a chunk, with all that it refers to, to the others that are to have it; done when a
 * majority has, and an error when it has not in time. What they have is kept until the kernel's
 * next version. A worker copies only to its server. */
void node_spread(struct node *n, const char *kid, const struct chunk_id *root, node_cb cb,
                 void *arg);
/* A kernel of another node has ended: only what is published of it stays here. */
void node_let_go(struct node *n, const char *kid);
/* Brings it here, from any node that has it. May call back at once. */
void node_fetch(struct node *n, const struct chunk_id *root, node_cb cb, void *arg);
/* Reads chunks from the nodes that are up now (store/fallback.h), for one thread other than the
 * loop's. NULL if none is up. */
struct store_fallback *node_open_reader(const struct node *n);

/* ---- journals of kernels (node/mirror.c) ---- */

/* Copies a kernel's journal from another node as it grows, until node_unfollow(). */
void node_follow(struct node *n, const char *name, const char *kid);
void node_unfollow(struct node *n, const char *kid);
uint64_t node_followed(const struct node *n, const char *kid); /* how far the copy goes */
/* A journal of this node has grown. */
void node_grown(struct node *n, const char *kid, uint64_t head);

#endif
