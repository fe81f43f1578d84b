/* Decides when the cell at the front of a kernel's queue starts.
 *
 *     IDLE --> a hold --> LEASING --> RUNNING --> IDLE
 *
 * A cell may skip steps, and returns to IDLE from any state when it is refused or withdrawn. Every
 * check tries the holds again in order, so one may follow any other. No hold applies to a cell that
 * has requested its lease, because the resources would be unused while it waits.
 *
 * No I/O, and time comes from base/sys.h, so tests run it in virtual time. One thread. Callbacks
 * must not call the functions that change the machine.
 *
 * To add a hold, give it a state and a place in find_next_state(), and call
 * kernel_retry_admission() when its cause may have ended.
 */
#ifndef REITOS_SHIM_ADMISSION_H
#define REITOS_SHIM_ADMISSION_H

#include <stdbool.h>

#include "sched/need.h"
#include "wire/jmsg.h"

enum admission_state {
    ADMISSION_IDLE,
    /* the holds */
    ADMISSION_SEEKING_GPU,   /* until the kernel migrates to a node with a free GPU */
    ADMISSION_EVICTING,      /* until its process is replaced, because others need its GPU */
    ADMISSION_LACKING,       /* until it migrates to a node that has the requested resources */
    ADMISSION_DRAINED,       /* until it migrates to any other node */
    ADMISSION_DEFERRED,      /* until the planned start */
    ADMISSION_RELEASING_GPU, /* until its processes have left their GPU */
    /* past the holds */
    ADMISSION_LEASING, /* until it has the lease, and a process that can use it */
    ADMISSION_RUNNING,
    ADMISSION_STATES
};

#define HOLD_OFF (-1)
struct cell_request {
    struct sched_need need;
    int64_t hold_us;  /* the kernel keeps the lease for so long; 0: unchanged; or HOLD_OFF */
    int64_t defer_us; /* the cell may start so much later; 0: it is not deferrable */
};

#define ADMISSION_ELSEWHERE 1

/* Cells and texts are borrowed. */
struct admission_ops {
    bool (*seeks_gpu)(void *arg, struct jmsg *cell);
    bool (*is_evicting)(void *arg);
    /* 0 or an error. ADMISSION_ELSEWHERE: only another node could meet it, and `e` says why. */
    int (*read_request)(void *arg, struct jmsg *cell, struct cell_request *ret, struct err *e);
    bool (*is_drained)(void *arg, struct jmsg *cell);
    /* Called once for a cell. Returns its start in wall-clock microseconds, or 0 for now. */
    int64_t (*plan_deferral)(void *arg, struct jmsg *cell, int64_t within_us);
    void (*end_deferral)(void *arg, struct jmsg *cell); /* that time has come */
    bool (*is_releasing_gpu)(void *arg, bool requests_gpu);
    /* Both return as admission_check(). The first is called once, and then the second. */
    int (*request_lease)(void *arg, struct jmsg *cell, const struct cell_request *request,
                         struct err *e);
    int (*poll_lease)(void *arg, struct err *e);
    /* Why the cell waits for another node. `update` replaces the last text; NULL removes it. */
    void (*show_node_wait)(void *arg, struct jmsg *cell, const char *text, bool update);
    void (*changed)(void *arg, bool urgent); /* a query below has a new answer */
    /* Replaces the timer that calls admission_tick(). Monotonic microseconds; 0 stops it. */
    void (*set_timer)(void *arg, int64_t due_us);
};

struct admission;
struct admission *admission_new(const struct admission_ops *ops, void *arg);
void admission_free(struct admission *a); /* calls nothing; the owner stops the timer */

/* Returns 1 if `cell` starts now, 0 if it waits, or the error with which it is refused. Unless it
 * is refused, the machine keeps a reference and accepts no other cell until admission_end(). */
int admission_check(struct admission *a, struct jmsg *cell, struct err *e) WARN_UNUSED;
/* `cell` has finished or left the queue. Other messages than the current cell are ignored. */
void admission_end(struct admission *a, const struct jmsg *cell);

/* These two return whether the owner must check the cell again. The timer may fire early. */
bool admission_tick(struct admission *a) WARN_UNUSED;
/* Progress in finding a node for admission_lacking_cell(), which extends the wait. With `failed`,
 * the cell is refused with `text`. A report for another cell is ignored. */
bool admission_report(struct admission *a, const char *cell_id, const char *text,
                      bool failed) WARN_UNUSED;

void admission_migration_started(struct admission *a); /* ends the search for a GPU */
void admission_migration_failed(struct admission *a);  /* a cell that a drain holds may run here */
void admission_allow_seeking(struct admission *a);     /* without waiting for the retry interval */

enum admission_state admission_state(const struct admission *a); /* as of the last check */
bool admission_seeks_gpu(const struct admission *a);
bool admission_awaits_drain(const struct admission *a);
bool admission_shows_wait(const struct admission *a); /* for a node or a planned start */
/* The request for which a node is sought, or NULL; and its cell's message ID, or "". Borrowed. */
const struct sched_need *admission_lacks(const struct admission *a);
const char *admission_lacking_cell(const struct admission *a);

#endif
