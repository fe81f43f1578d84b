/* The gateway among others: every node serves the kernels of all.
 *
 * What a page asks about a kernel, its session or its notebook is answered by the node that runs
 * the kernel; this one passes request and answer on (cluster_forward()). Channels are served here,
 * from a copy of the kernel's journal (node/node.h), so that a page keeps its connection and its
 * place. New kernels go where the fewest are for each core.
 *
 * Loop thread only. Without --nodes nothing of this exists: gw->cluster is NULL.
 */
#ifndef REITOS_GATEWAY_CLUSTER_H
#define REITOS_GATEWAY_CLUSTER_H

#include "gateway/core/gw.h"
#include "store/hash.h"

struct kernel;
struct host;
struct sched_need;

/* Serve requests that other nodes forward, as in struct http_conf. `arg` is the struct gw. */
struct cluster_handlers {
    void (*handle)(void *arg, struct http_req *r);
    int (*upgrade)(void *arg, struct http_req *r, const struct ws_ops **ops, void **ws_arg);
    void (*done)(void *arg, struct http_req *r, int status, double seconds);
};

/* Call after kernels_new(). `handlers` is copied. */
int cluster_begin(struct gw *gw, const struct cluster_handlers *handlers,
                  struct err *e) WARN_UNUSED;
void cluster_end(struct gw *gw); /* before meta_close() */
/* 1: another node answers this request. */
int cluster_forward(struct gw *gw, struct http_req *r);
/* Follows the journal of a kernel of another node, or does no more: as pages here listen to it, and
 * as this node is to go on with it when that one is lost. */
void cluster_listen(struct kernel *k);
/* As statechan_conf has them. */
void cluster_spread(struct gw *gw, const char *kid, const struct chunk_id *body,
                    void (*done)(void *arg, const struct err *e), void *arg);
void cluster_fetch(struct gw *gw, const struct chunk_id *body,
                   void (*done)(void *arg, const struct err *e), void *arg);
void cluster_copy_anew(void *gw); /* versions have other chunks than before */
/* Asks another node's gateway, as other gateways do; `body` is taken. */
struct httpc_response;
void cluster_ask(struct gw *gw, const char *node, const char *path, json_t *body,
                 void (*cb)(void *arg, const struct err *e, struct httpc_response *r), void *arg);
struct host *cluster_host(const struct gw *gw, const char *name); /* NULL: no other node */
/* The node, not this one, that has the fewest kernels for each core; NULL: there is none that takes
 * any. `but`: not those in this object; may be NULL. */
struct host *cluster_roomiest(const struct gw *gw, const json_t *but);
/* It tells which kernels it has, or most miss it. */
int cluster_knows(const struct gw *gw, const char *node);
struct node *cluster_node(const struct gw *gw); /* NULL: there are no others */
struct takeover *cluster_takeover(const struct gw *gw);
struct home *cluster_home(const struct gw *gw); /* NULL: all have one folder, or are one */
struct room *cluster_room(const struct gw *gw); /* as cluster_node() */

/* move.c: one of our kernels goes to another node; `to` NULL: wherever there is most room, and to
 * the next one when that refuses. Waits for the end of its cell, for `deadline_s` at most. `cb`
 * NULL: logs when it cannot. May call back at once. A cell that has stepped aside goes along, and
 * limits the choice of nodes (cell_target.h, cell_files.h). */
#define MOVE_S 60
typedef void (*moved_cb)(void *arg, const char *kid, const struct err *e);
void move_kernel(struct kernel *k, const char *to, int64_t deadline_s, moved_cb cb, void *arg);

/* drain.c: this node is ending (gw->ending), and its kernels go to others. `retired` is told,
 * within some seconds, when all have gone that can: what is left ends with the shim. */
void cluster_retire(struct gw *gw, void (*retired)(void *arg), void *arg);
void drain_follow_host(struct gw *gw, int drained); /* by an administrator, or no longer */
void drain_stop(struct gw *gw);                     /* kernels leave no more */
/* Resumes a drain that outlives the daemon, and reports it to a new shim. */
void drain_restore(struct gw *gw);

/* copies.c */
struct copies;
struct copies *copies_new(struct gw *gw);
void copies_free(struct copies *c); /* NULL-safe */
void copies_look(struct copies *c); /* a node has come or gone */
/* As node_spread(). After a failure the kernel counts as under-replicated, and is retried. */
void copies_replicate(struct gw *gw, const char *kid, const struct chunk_id *body,
                      void (*done)(void *arg, const struct err *e), void *arg);
/* Others get all versions that are here and that they lack. When they have them, the empty file
 * COPIES_GIVEN in the data folder says so: nobody needs that any more. */
#define COPIES_GIVEN "given"
void copies_give(struct gw *gw, void (*done)(void *arg), void *arg);

/* transfer.c */
void transfer_follow(struct kernel *k); /* keeps k->transfer current; call it with each model */
/* Updates k->transfer now. May call back at once. */
void transfer_fetch(struct kernel *k, void (*done)(void *arg, const struct err *e), void *arg);
void transfer_on_save(struct gw *gw,
                      const char *kid); /* a local kernel's record may have changed */

/* fence.c */
struct fence;
struct fence *fence_new(struct gw *gw);
void fence_free(struct fence *f); /* NULL-safe */

/* balance.c */
struct balance;
struct balance *balance_new(struct gw *gw);
void balance_free(struct balance *b); /* NULL-safe */

/* room.c */
struct room;
struct room *room_new(struct gw *gw);
void room_begin(struct room *r); /* there is another shim. NULL-safe */
void room_free(struct room *r);  /* NULL-safe */
json_t *
room_free_now(const struct room *r); /* {devices, cores, memory (MiB), users}; new reference */
void room_told(struct room *r, json_t *room); /* by this node's shim: lend_room(). NULL-safe */
void room_look(struct room *r);               /* other nodes have more or less, or are gone */
json_t *room_has(const struct room *r);       /* what is free when no cell runs; new reference */
void room_wait(struct room *r); /* a cell here waits for what others may have. NULL-safe */
/* Whether an entry of node_list() accepts kernels and has the resources. `kind` is "free", or "has"
 * if the cell may wait for them. */
bool room_suffices(const json_t *node, const char *kind, const struct sched_need *need);
/* Another node in `nodes`, a node_list(), that has these resources; borrowed, or NULL. */
const char *room_node_that_has(const struct gw *gw, const json_t *nodes,
                               const struct sched_need *need);
/* Since this node last leased a GPU or received a kernel. Call it with each heartbeat. */
int64_t room_gpu_idle_s(struct room *r);
/* A cell that has left a job stays on the server until this call, in case the user cancelled it. */
void room_let_continue(const struct kernel *k, const char *cell);
extern const struct route cluster_routes[], move_routes[], drain_routes[], demand_routes[];

#endif
