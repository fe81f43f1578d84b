/* Shared by shim.c (server), shim_client.c (connections) and shim_ops.c (operations). */
#ifndef REITOS_KERNEL_SHIM_OWN_H
#define REITOS_KERNEL_SHIM_OWN_H

#include "base/io/loop.h"
#include "base/io/outq.h"
#include "base/list.h"
#include "gpu/gpu_host.h"
#include "shim/kernel.h"
#include "shim/shim.h"
#include "shim/standby.h"
#include "shim/supervisor.h"
#include "shimc/keeper.h"
#include "wire/frame.h"

#define SHIM_CLIENT_QUEUE ((size_t)64 << 20) /* a client that reads slower is dropped */
#define SHIM_CLIENTS_MAX 1000
#define SHIM_PROTOCOL 1

struct shim {
    const struct shim_conf *conf;
    uv_loop_t loop;
    struct kernel_host host;
    struct list kernels, clients;
    size_t nclients, nhello;
    uv_pipe_t listener;
    struct keeper *keeper;
    struct supervisor *supervisor;
    struct standby *standby;
    uv_prepare_t flush; /* tells clients what happened in this round of the loop */
    uv_signal_t term, intr;
    uv_timer_t late, soft; /* run while growth or the model of a kernel is held back */
    struct loop_timer *tick, *grace, *end;
    int grace_s;
    int ending, ended;
    int signals; /* SIGTERM and SIGINT received while ending, or that caused it */
    int served;  /* somebody said hello once */
    int frozen;  /* kernels' processes are stopped: this node is alone */
    int idle;    /* the grace timer runs because there is nothing to keep */
    uint64_t messages;
    char *socket_path;
    int lock;
};

struct client {
    struct list link;
    struct shim *shim;
    uv_pipe_t pipe;
    struct buf in;
    struct outq out;
    int hello, closed;
    int daemon;          /* decides about our end */
    int guest;           /* another node's: nothing is kept for it */
    int room;            /* it wants to know what is free here */
    uint64_t room_known; /* lend_changes() when it was told */
    int64_t room_us;     /* and the time */
    struct list answers; /* that wait for something */
    json_t *owned;       /* keys: kernels that end with this connection; NULL: none */
    struct job_run *run; /* if the client is a script */
};

/* shim.c */
struct kernel *shim_find(struct shim *s, const char *id);
void shim_add(struct shim *s, struct kernel *k);
void shim_check_idle(struct shim *s); /* a client or kernel went or came: grace, end */
void shim_end(struct shim *s, int now, int keep);

/* shim_client.c */
void client_accept(struct shim *s);
void client_close(struct client *c);
void client_send(struct client *c, const json_t *head);
void client_send_with(struct client *c, const json_t *head, const struct jmsg *m);
void client_flush(struct client *c);
void client_own(struct client *c, const char *kid); /* it alone ends the kernel by closing */

/* shim_jobs.c */
int shim_job_request(struct client *c, const json_t *request, json_t *result, struct err *e);
int shim_run_report(struct client *c, const json_t *report, struct err *e);

/* shim_ops.c */
int shim_dispatch(struct client *c, const struct frame *f, struct err *e);
void shim_forget_answers(struct client *c);

#endif
