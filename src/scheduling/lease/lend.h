/* Lends this machine's devices and cores to cells: the scheduler (sched/sched.h) with the real
 * machine around it. One for each shim, and one in the broker; loop thread only. Behind it is
 * one of two back ends (backend.h). With a broker's client, all answers arrive as events.
 *
 *     loan->need = need;
 *     rc = lend_ask(l, loan, &e);    // 1: it has all, 0: loan->tell(LOAN_GRANTED) comes later
 *     lend_end(l, loan);             // in whatever state
 *     lend_close(l, loan);           // its kernel goes
 *
 * A process that has used GPUs stays on them until it ends. When its cell is over it need not pay
 * for them, but only cells of its kernel get them; when others wait, it is told to release them.
 *
 * Callbacks come from the loop and never from within a call. A loan is part of its owner's memory
 * and must be closed before that goes.
 */
#ifndef REITOS_KERNEL_LEND_H
#define REITOS_KERNEL_LEND_H

#include <uv.h>

#include "base/formats/json.h"
#include "base/list.h"
#include "lease/loan.h"

struct lend_conf {
    const struct sched_policy *policy;
    const char *data;         /* the folder with the journal of usage; NULL: nothing was used */
    struct sched_limit limit; /* of each user; its periods begin on Mondays, 0:00 UTC */
    const char *groups;       /* limits of them: see groups.h; borrowed for the call */
    int64_t half_life_us;     /* fair-share */
    int64_t long_us;          /* las: sched_conf.threshold_us */
    int64_t quantum_us;       /* sched_conf.quantum_us */
    enum sched_savepoints savepoints;
    uint8_t loss_percent;   /* sched_conf.loss_percent */
    uint32_t idle_contexts; /* for which memory queries leave room on each GPU */
    uint32_t simulated;     /* made-up devices */
    int64_t hold_us;        /* the longest time for which a kernel may keep what it has */
    int64_t page_out;       /* las: see pageout.h; 0: never */
    bool gpus;
    bool exclusive; /* GPUs are not shared by memory */
    /* as in struct devices_conf */
    const char *ignore;
    const char *hotplug; /* borrowed for the call */
    bool (*is_own)(void *arg, int64_t pid);
    const struct device_audit *audit;
    void *arg;
    const char *broker; /* its socket; then only `page_out` applies. NULL or "": none */
};

struct lend;
struct lend *lend_new(uv_loop_t *loop);
/* What is to be lent, and how; nothing until then. ERR_BUSY when it is not what holds already, and
 * there are loans that have not been closed. */
int lend_set(struct lend *l, const struct lend_conf *conf, struct err *e) WARN_UNUSED;
bool lend_is_set(const struct lend *l);
bool lend_has_broker(const struct lend *l);
void lend_free(struct lend *l); /* all loans have been closed */

/* ERR_INVALID: this machine could never meet the need. */
int lend_check(const struct lend *l, const struct sched_need *need, struct err *e) WARN_UNUSED;
/* The need has been checked. ERR_LIMIT: its user has used up the hours. */
int lend_ask(struct lend *l, struct loan *loan, struct err *e) WARN_UNUSED;
/* From now on this process uses what was lent. */
void lend_runs(struct lend *l, struct loan *loan, int64_t pid);
/* Its kernel's next cell goes on with what it has, as if it had just got that. Returns the usage
 * of the cell before. */
struct loan_usage lend_again(struct lend *l, struct loan *loan);
void lend_end(struct lend *l, struct loan *loan);
void lend_close(struct lend *l, struct loan *loan);
void lend_left(struct lend *l, struct loan *loan);  /* its process has ended */
void lend_stays(struct lend *l, struct loan *loan); /* it will not, for now */
/* To be called now and then while somebody waits: a cell may have become a long one since. */
void lend_look(struct lend *l);
uint32_t lend_place(const struct lend *l, const struct loan *loan);  /* how many are before it */
json_t *lend_devices(const struct lend *l, const struct loan *loan); /* ids of those that it has */
/* Whose limit on concurrent use makes the loan wait, if any. It must have a request. A
 * broker does not say whose, so all count as the user's. */
enum sched_whose lend_limited(const struct lend *l, const struct loan *loan);
bool lend_simulates(const struct lend *l);    /* the devices are made up */
int64_t lend_hold_most(const struct lend *l); /* microseconds */
int64_t lend_page_out(const struct lend *l);  /* per cent of memory that are to be available */
bool lend_gpus(const struct lend *l);         /* who has no loan is not to see any GPU */
/* lend_model() from either backend, with `history` also timeline.h. `done` may be called at once;
 * it borrows the model, which is NULL if the backend was closed first. */
typedef void (*lend_model_fn)(void *arg, json_t *model);
void lend_query(struct lend *l, bool history, lend_model_fn done, void *arg);
/* After lend_end() or lend_again(): describes the finished cell for the broker's usage log. */
void lend_note_cell(struct lend *l, struct loan *loan, int64_t cell, int64_t run_us);
/* Counts time on devices without a lease against a user's quota and fair share. */
void lend_charge(struct lend *l, const char *user, uint32_t devices, int64_t us);
void lend_poll_devices(struct lend *l); /* does nothing with a broker, which polls them itself */

/* For the broker: these need the local back end. */
json_t *lend_model(struct lend *l);        /* devices, cores, loans */
void lend_refresh_figures(struct lend *l); /* of the devices, before a model is shown to a user */
/* Before lend_end() of a proxy: whether the client's processes stay on the devices. */
void lend_set_resident(struct loan *loan, bool resident);
void lend_answer_pause(struct lend *l, struct loan *loan, bool paused);
/* Restores a grant of loan->need on these devices and on need.cores `cores`, regardless of limits.
 * Its usage continues from `earlier`. ERR_CONFLICT: the resources are not free. */
int lend_adopt(struct lend *l, struct loan *loan, uint64_t devices, const uint32_t *cores,
               const struct loan_usage *earlier) WARN_UNUSED;
/* Likewise, for devices that a proxy's client occupies without a lease. */
int lend_adopt_idle(struct lend *l, struct loan *loan, uint64_t devices) WARN_UNUSED;

/* For other nodes. {devices, cores, memory (MiB)}: what is free; has: the same when no cell runs;
 * waits: [{kernel, need}], cells that could start where that is; users: {name: [devices in
 * thousandths, cores, MiB, share, device-us]}, see struct sched_use. Both lists are bounded.
 * With a broker, users is empty, and requests_gpu is set while a loan has or awaits a GPU. */
json_t *lend_room(struct lend *l);
uint64_t lend_changes(const struct lend *l); /* another number when that may be different */
void lend_elsewhere(struct lend *l, const json_t *users); /* what they have on all other nodes */

#endif
