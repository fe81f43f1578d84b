/* One kernel of the shim: its life, its messages, its model (shimc/shimc.h).
 *
 * Lives in a checked state machine (shim/kstate.h). Everything that it says goes to its journal;
 * requests go through its execute queue. Loop thread only. Callbacks of the host and of waiters
 * may call any function here; a kernel is freed only from the loop, after host->gone.
 */
#ifndef REITOS_KERNEL_KERNEL_H
#define REITOS_KERNEL_KERNEL_H

#include <uv.h>

#include "base/formats/json.h"
#include "base/list.h"
#include "base/process/stop_cause.h"
#include "shim/kstate.h"
#include "shim/zygote.h"
#include "wire/jmsg.h"

struct kernel;
struct lend;

struct kernel_host {
    uv_loop_t *loop;
    struct zctx *zctx;
    const char *data, *runtime, *hash_seed; /* the folders are as in struct shim_conf */
    char *carbon;                           /* what the grid emits, see device/carbon.h; NULL */
    uint64_t journal_limit;                 /* bytes */
    int others;                             /* there are other nodes, to which a kernel can go */
    char *free_gpu_node;                    /* one of them that has a free GPU; or NULL */
    bool drained;                           /* cells wait until their kernel has migrated */
    bool expiring;                          /* its job is near the time limit */
    int64_t sleep_s;      /* the process of a kernel idle for so long is dropped; 0: never */
    int64_t reclaim_s;    /* a kernel idle for so long releases memory; 0: never */
    bool auto_continue;   /* the option; see base/config/auto_continue.h */
    bool has_peers;       /* they may resume its kernels, unlike the jobs of an on-demand server */
    char *notify_command; /* NULL until a client has set these options */
    int64_t notify_after_s;
    struct zygotes *zygotes;
    struct lend *lend;
    struct gpu_host *gpus;
    struct sampler *sampler;
    void *arg;
    /* `urgent`: not only a part of a cell that more follows in a moment. */
    void (*grown)(void *arg, struct kernel *k, int urgent);
    /* `urgent`: more than busy, idle and times. */
    void (*changed)(void *arg, struct kernel *k, int urgent);
    void (*gone)(void *arg, struct kernel *k); /* take it off the list; it is freed next */
};

struct kernel_link { /* first member of struct kernel: for the host's bookkeeping */
    struct list link;
    int grown, changed;
    int64_t told_us;
};

/* Starts a kernel from a `start` request. Errors before there is a process. */
int kernel_start(const struct kernel_host *host, const json_t *request, struct kernel **ret,
                 struct err *e) WARN_UNUSED;
/* A dead kernel from the folder that a shim left behind, kept when its journal holds messages that
 * nobody acknowledged. ERR_GONE when there is nothing to keep. */
int kernel_recover(const struct kernel_host *host, const char *id, struct kernel **ret,
                   struct err *e) WARN_UNUSED;

const char *kernel_id(const struct kernel *k);
json_t *kernel_model(const struct kernel *k); /* new reference */
uint64_t kernel_head(const struct kernel *k);
uint64_t kernel_journal_bytes(const struct kernel *k);
enum kstate kernel_state(const struct kernel *k);
bool kernel_has_work(const struct kernel *k);  /* a cell runs or waits */
bool kernel_has_owner(const struct kernel *k); /* it ends with a proxy or a run, not a daemon */

/* `cb` runs once. READY: it serves (e NULL), or it died or was stopped first. GONE: e is NULL.
 * LEFT: see kernel_leave(). */
enum kernel_event { KERNEL_READY, KERNEL_GONE, KERNEL_LEFT };
typedef void (*kernel_cb)(void *arg, struct kernel *k, const struct err *e);
void kernel_wait(struct kernel *k, enum kernel_event what, kernel_cb cb, void *arg);
/* Its model was given out: a failed start leaves it as dead instead of removing it. */
void kernel_shown(struct kernel *k);

/* Sets variables for its later processes. `env` is borrowed and may be NULL; only strings count. */
void kernel_update_environment(struct kernel *k, json_t *env);
/* `cwd`: its folder from now on; NULL: as before. `resume`: the new process asks for the state of
 * the notebook's last kernel, and otherwise starts empty. */
void kernel_restart(struct kernel *k, const char *cwd, bool resume);
void kernel_interrupt(struct kernel *k);
/* `keep`: leave the folder when messages in it were not acknowledged. `cause`: see
 * base/process/stop_cause.h; for one that resumes, a running cell may take a savepoint first. */
void kernel_stop(struct kernel *k, int now, int keep, const char *cause);
void kernel_annotate(struct kernel *k, json_t *annotation); /* borrowed */
/* Shows `text` in the cell with this message ID, if it waits for resources that this node lacks,
 * and extends its wait. With `failed`, the cell fails with that text instead. */
void kernel_lack_report(struct kernel *k, const char *cell, const char *text, bool failed);
/* Asks whether the kernel could migrate for that cell. Repeat it until the model has "movable", or
 * the cell has failed with the reason. */
void kernel_check_movable(struct kernel *k);
void kernel_drain_changed(struct kernel *k); /* after host->drained has changed */
/* Shows in its last cell why it has just refused to leave `node`, an on-demand job or pod. */
void kernel_warn_keeps_job(struct kernel *k, const char *node);
/* What follows the news that variables are gone, should its process die; NULL: nothing. */
void kernel_notice(struct kernel *k, const char *text);
void kernel_ack(struct kernel *k, uint64_t seq);
int kernel_send(struct kernel *k, struct jmsg *m, struct err *e) WARN_UNUSED; /* of a client */
void kernel_heard(struct kernel *k, struct jmsg *m); /* the daemon sends it: the model tells */
/* One that was sent to the node which has run the kernel until now: a cell that waited there behind
 * one that was lost is aborted, as after an error. It runs only if it was first sent in the current
 * `epoch` (shim/delivery.h). */
int kernel_send_again(struct kernel *k, struct jmsg *m, int64_t epoch, struct err *e) WARN_UNUSED;
/* Another node may have started the kernel too: fails the queued cells, which may run there. */
void kernel_new_epoch(struct kernel *k, int64_t epoch);
void kernel_tick(struct kernel *k); /* every 10 s: heartbeat, limits */
void kernel_doze(struct kernel *k); /* host->sleep_s or host->reclaim_s has changed */
/* It gives up its process when its work is done and its state saved, and gets no other one: another
 * node goes on with it. KERNEL_LEFT tells, or why it cannot. */
void kernel_leave(struct kernel *k);
int kernel_left(const struct kernel *k);
void kernel_stay(struct kernel *k); /* it serves here after all */
/* It is stopped next, in whatever it does, and another node goes on with what was saved. */
void kernel_abandon(struct kernel *k);
/* After KERNEL_LEFT: what waits for it, one after the other; NULL: nothing any more. */
struct jmsg *kernel_hand_over(struct kernel *k);
/* Before that. Returns 1 if a cell that has stepped aside is to go along, and describes it in
 * `result`. What waits behind it is then lent to `pass`, in place of kernel_hand_over(). Returns 0
 * without such a cell, and an error if it must stay. */
typedef void kernel_pass_fn(void *arg, struct jmsg *m);
int kernel_hand_over_cell(struct kernel *k, kernel_pass_fn *pass, void *arg, json_t *result,
                          struct err *e) WARN_UNUSED;
bool kernel_has_handed_over_cell(const struct kernel *k); /* another node may be starting it */
void kernel_pin_cell(struct kernel *k, const char *why);  /* none has, so it continues here */
/* Sets `need` in `result` to the running cell's resources, and with `now` asks it to step aside.
 * ERR_BUSY says why it cannot move. */
int kernel_step_aside(struct kernel *k, bool now, json_t *result, struct err *e) WARN_UNUSED;
/* This node has lost all others: no process of the kernel runs until it is told to go on. */
void kernel_freeze(struct kernel *k, int on);
/* No other node continues its cell before `until_us` (monotonic); see kernel_fence.c. */
void kernel_fence_renew(struct kernel *k, int64_t until_us);
/* Updates the transfer record (kernel_transfer.c), as after a save. */
void kernel_transfer_refresh(struct kernel *k);
/* Adds that record's fields to `record`. They include secrets. */
int kernel_transfer_export(struct kernel *k, json_t *record, struct err *e) WARN_UNUSED;

/* What a page may have read of a journal beyond what is there to go on with: a copy of another
 * node's, or what had reached the disk when the machine lost its power. */
#define KERNEL_TAKE_GAP 1000000

#endif
