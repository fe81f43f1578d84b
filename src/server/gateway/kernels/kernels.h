/* The daemon's view of its kernels: models from the shim, the clients of each, their sessions.
 *
 * A session is a record in its kernel's annotation ({"sessions": [{id, path, name, type}]}), which
 * the shim keeps: so sessions live exactly as long as their kernels, also when the daemon is
 * killed. Loop thread only; a `struct kernel` is valid until the shim reports it gone.
 */
#ifndef REITOS_GATEWAY_KERNELS_H
#define REITOS_GATEWAY_KERNELS_H

#include "base/list.h"
#include "base/process/stop_cause.h"
#include "base/sys.h"
#include "gateway/core/gw.h"
#include "gateway/kernels/cluster_ops.h"
#include "wire/jsession.h"

/* A reitos-shim that kernels are known from. */
struct host {
    struct list link;
    struct gw *gw;
    char *name;         /* of the node; NULL: this one, or there are no others */
    struct shimc *shim; /* NULL: gone, or not reached */
    int asked;          /* which kernels it has, and how they are */
    bool probing;       /* a ping is unanswered, and cells wait for it */
};

struct kernel {
    struct list link;
    struct gw *gw;
    struct host *host;
    char *id;
    json_t *model; /* as reported by the shim (shimc/shimc.h) */
    struct {       /* an annotation that was sent to the shim and is not yet in its reports */
        json_t *value;
        int64_t deadline_us; /* monotonic */
    } pending_annotation;
    uint64_t head; /* journal position known to be written */
    char last_activity[SYS_TIME_MAX];
    int64_t last_activity_us;
    struct list clients; /* struct client of channels.c */
    size_t nclients;
    /* for the messages that channels.c adds */
    struct jsession header_session;
    bool unused; /* this daemon started it, and no client has sent it a cell */
    struct {     /* the large message that sockets are busy with, by framing: legacy, v1 */
        uint64_t seq;
        struct ws_shared *frame;
    } large[2];
    struct cells *cells;   /* of a kernel that does not keep its state (cells.h); else NULL */
    struct replay *replay; /* the last one; NULL */
    struct resume *resume; /* what each client session has received; NULL until first needed */
    struct list unbegun;   /* struct sent: for a kernel of another node, in case that is lost */
    size_t nunbegun;
    struct jmsg *unanswered;    /* the cell that has begun on this node; or NULL */
    int64_t epoch;              /* shim/delivery.h; negative until a new host has reported it */
    int64_t lost_us;            /* monotonic: its node tells nothing of it since then; 0: it does */
    struct host *claimed;       /* says that it runs it, too; the records are asked */
    int left;                   /* its host has given it up, for one that is still to say so */
    int taken;                  /* this node has begun to take it over */
    int begins;                 /* that is still under way: the records do not name this node yet */
    int64_t copied_us;          /* monotonic: copies.c has looked at it */
    int under_replicated;       /* the last attempt to replicate its state failed */
    struct rules_left *left_by; /* the daemon's, freed with the kernel; NULL until needed */
    struct loop_timer *confirm; /* until its new host is asked whether it has it; NULL */
    int absent;                 /* its host is up, and does not */
    int found; /* from before this node began, and may be another's now: nothing is made of it */
    struct host *moves_to; /* once its process here has ended; NULL */
    int leaving;           /* to another node: what is sent waits */
    int coming;            /* from another node, which waits until its journal is copied */
    int64_t tried_us;      /* monotonic: it was last to leave, with all others or for its cell */
    json_t *transfer;      /* cluster/transfer.c: a copy of its record, with secrets; or NULL */
    bool fetches_transfer;
    int64_t owned_us; /* cluster/fence.c, monotonic: the metadata store named this node then */
    bool queries_owner;
    const struct host *claims; /* cluster/cell_target.c: it is about to use resources there */
    int64_t claims_until_us;   /* monotonic */
    /* cluster/move.c: the node that its migration has named, while that lasts; or NULL */
    const struct host *destination;
};

extern const struct shimc_ops kernels_shim_ops; /* `arg` is the struct host */
void kernels_lost(struct host *h);              /* its node or shim is gone */
/* Its node or shim is gone, and nobody goes on with it. */
void kernels_forget(struct kernel *k, const char *why);
/* One of ours. `why` is logged; `cause`: see base/process/stop_cause.h. */
void kernels_stop(struct kernel *k, const char *why, const char *cause);
void kernels_keep(struct kernel *k); /* it was found here, and is ours */
/* Another host runs it now; this node's process of it, if there is one, ends. */
void kernels_move(struct kernel *k, struct host *to);
/* Its end here was part of that: 1, and it goes on there. */
int kernels_gone_here(struct kernel *k);
void kernels_ask(struct host *h);    /* how its kernels are: what it told before may be unheard */
void kernels_left(struct kernel *k); /* its host has given it up for another one */
/* A client's message. What cannot be sent now waits. */
void kernel_send(struct kernel *k, struct jmsg *m);
/* One that its host gives back, since the kernel leaves: it goes first. */
void kernel_send_later(struct kernel *k, struct jmsg *m);
void kernel_send_rest(struct kernel *k); /* its host can be reached again */
void kernel_found(struct kernel *k);     /* there is another shim, which has it */
/* Its host has reported its epoch, which also applies to what was sent there before the report. */
void kernel_set_epoch(struct kernel *k, int64_t epoch);
/* Cancels a migration. `contested`: the target did not answer, and may run the pending cells.
 * `cell_stays`: why no node has taken its cell that has stepped aside; or NULL. */
void kernel_cancel_move(struct kernel *k, bool contested, const char *cell_stays);
void kernel_drop_sent(struct kernel *k); /* the kernel is gone */
/* Its shim has nothing more to do, and the last cell that it knew then had the id `heard`: one that
 * is on its way to it is kept. */
void kernel_forget_heard(struct kernel *k, const char *heard);
/* Its journal says `m`, which may be a cell that it has begun, or has answered without. */
void kernel_begun(struct kernel *k, struct jmsg *m);
/* A page of another gateway has everything up to `seq`. */
void channels_seen(struct kernel *k, const char *session, uint64_t seq);
char *kernel_journal_dir(const struct kernel *k);                 /* or of the copy here. Heap */
struct kernel *kernels_find(const struct gw *gw, const char *id); /* NULL when unknown */
struct list *kernels_list(const struct gw *gw);                   /* of struct kernel */
struct list *kernels_hosts(const struct gw *gw);                  /* of the other nodes */
const char *kernel_state(const struct kernel *k);
json_t *kernel_rest_model(const struct kernel *k); /* Jupyter's kernel model, new reference */

/* `k` is NULL when `e` is not. */
typedef void (*kernel_cb)(void *arg, const struct err *e, struct kernel *k);
struct kernel_start {
    const char *name;  /* kernelspec; NULL: the default */
    json_t *request;   /* borrowed, and completed: for the shim, in place of that; or NULL */
    const char *id;    /* NULL: a fresh one */
    const char *user;  /* who starts it: cells count as theirs */
    const char *path;  /* notebook path relative to the root: its folder is the cwd; may be NULL */
    json_t *env;       /* borrowed object of strings, or NULL */
    json_t *sessions;  /* borrowed array for the annotation, or NULL */
    const char *after; /* the node that has run it until now, and is gone; NULL: none */
    int restore;       /* with its state from there */
    int left;          /* it has left that node, and nothing was lost */
    int from_job;      /* that node was an on-demand job */
    const char *need;  /* with `after`: the request of `%reitos need`; NULL: as in the kernelspec */
    int64_t epoch;     /* with `after`; see shim/delivery.h */
    json_t *transfer;  /* with `after`: its transfer record, borrowed; or NULL */
    int resume;        /* with the state of its notebook's last kernel, if that was not shut down */
};
void kernels_start(struct gw *gw, const struct kernel_start *s, kernel_cb cb, void *arg);
/* Starts the zygote of the default kernel and its spares. */
void kernels_prepare(struct gw *gw);
/* An operation of the shim on one kernel that answers `r` with `status` (or the error). */
void kernels_op(struct gw *gw, struct http_req *r, const char *op, const char *kid, int status);
/* Replaces the sessions of a kernel (array taken) and tells the shim. */
void kernel_set_sessions(struct kernel *k, json_t *sessions);
json_t *kernel_sessions(const struct kernel *k);     /* borrowed array; NULL when there are none */
const char *kernel_notebook(const struct kernel *k); /* path that its outputs go to; NULL */

/* channels.c: something of the kernel changed for its clients. */
void channels_grown(struct kernel *k);
void channels_status(struct kernel *k, const char *state); /* a status message of our own */
void channels_drop(struct kernel *k);                      /* closes every client */
void channels_moved(struct kernel *k);                     /* its journal is in another folder */

struct kernels *kernels_new(struct gw *gw, struct err *e); /* NULL on error */
void kernels_free(struct kernels *k);
int kernels_count(const struct gw *gw);
int kernels_connections(const struct gw *gw);

extern const struct route kernels_routes[], sessions_routes[], channels_routes[], reitos_routes[],
    replay_routes[];

#endif
