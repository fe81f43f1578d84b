/* Shared by node.c (members, signs of life) and mirror.c (journals). */
#ifndef REITOS_NODE_NODE_OWN_H
#define REITOS_NODE_NODE_OWN_H

#include "base/io/loop.h"
#include "base/list.h"
#include "node/node.h"
#include "node/pull.h"
#include "node/splice.h"

#define READ_SOCKET "read.sock"

struct node {
    struct node_conf conf;
    const struct node_ops *ops;
    void *arg;
    char *data, *address;
    struct link_keys *keys;
    struct link_listener *listener;
    struct registration *registration;
    struct meta_watch *watch;
    struct list peers, guests;
    struct loop_timer *beat;
    char *fault; /* of this node, as people are told; NULL */
    int64_t beat_us;
    struct list followed, followers;    /* of mirror.c */
    struct list held, spreads, servers; /* of chunks.c */
    struct list splices, meta_sessions;
    int64_t copied_us; /* monotonic: until then what has been copied takes, at conf.copy_rate */
};

struct peer {
    struct list link;
    struct node *n;
    char *name, *address, *version, *zone;
    struct link *line;     /* for signs of life; NULL: to be dialled */
    struct link *journals; /* mirror.c; NULL while it is down */
    struct link *chunks;   /* chunks.c; the same */
    struct list fetches;
    int fetching, storing;
    struct loop_timer *pause; /* until the next chunks of a copy are asked for */
    int left;                 /* the cluster; freed when its chunks are stored */
    int up;
    int overdue;                  /* silent for longer than our fencing timeout */
    int64_t away_us;              /* its daemon is being restarted, since then; 0: it is not */
    int tries;                    /* to reach the next one at once */
    int64_t heard_us, dialled_us; /* monotonic */
    int64_t asked_us;             /* the same: it asked us for a sign of life */
    int64_t down_us;              /* the same: since when it is not up */
    int64_t fenced_us;            /* the same: after a timeout, it has frozen its kernels by then */
    int transient;                /* its record goes with it */
    json_t *load;
    struct door *shim, *http, *reads;
    char why[ERR_MSG_MAX]; /* it is down */
    int64_t skew_us;       /* of its clock */
};

struct held { /* what a kernel's last version refers to, for another node */
    struct list link;
    char *kid;
    struct pull *pull;
};

/* Those that are to have a kernel of ours, at most NODE_COPIES - 1. */
size_t node_holders(const struct node *n, const char *kid, struct peer **ret);
struct peer *node_peer(const struct node *n, const char *name); /* NULL: not known */
void peer_free(struct peer *p);
/* Takes whole lines off the front of `in`. `line` may be changed by the callback; < 0 ends it. */
int node_lines(struct buf *in, int (*line)(void *arg, char *text, struct err *e), void *arg,
               struct err *e) WARN_UNUSED;

/* chunks.c */
typedef void (*node_fetched_cb)(void *arg, const struct err *e, struct pull *pull); /* is taken */
int chunks_serve(struct node *n, struct link *l, struct buf *in, struct err *e) WARN_UNUSED;
void chunks_dial(struct peer *p);
void chunks_peer_down(struct peer *p);
void chunks_close(struct node *n);

/* mirror.c. A link by which another node follows journals of ours. */
int mirror_serve(struct node *n, struct link *l, struct buf *in, struct err *e) WARN_UNUSED;
void mirror_dial(struct peer *p); /* what is followed there goes on */
void mirror_close(struct node *n);

#endif
