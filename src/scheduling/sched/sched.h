/* The scheduler: which cell gets which devices, and when. The daemon and the simulator run this
 * very code.
 *
 * It is a state machine without clock, threads, memory of its own outside `struct sched`, input or
 * output: whoever drives it tells what has happened and when, and carries out what comes back. The
 * same events give the same actions, on every machine.
 *
 *     s = sched_new(&conf, act, arg);
 *     node = sched_node(s, now, &size);
 *     k = sched_kernel(s, now, user);               // a notebook's kernel is there
 *     c = sched_submit(s, now, k, &need, 0, &e);    // act() says START when it may run
 *     sched_began(s, now, c);                       // its code runs: from here on it is served
 *     sched_ended(s, now, c);                       // devices may go to others
 *     sched_closed(s, now, k);
 *
 * act() is called from within these calls and must not call back. `now` is in microseconds of any
 * clock that does not go backwards. sched_next() tells when sched_tick() is wanted.
 *
 * Devices. A node has up to SCHED_DEVICES of them, numbered from 0; a need is a count of whole ones
 * or a share of one, and of cores and memory. All are granted on one node, or none.
 */
#ifndef REITOS_SCHED_SCHED_H
#define REITOS_SCHED_SCHED_H

#include <stdbool.h>
#include <stdint.h>

#include "base/err.h"

#define SCHED_DEVICES 64
#define SCHED_WHOLE 1000 /* share of a device, in thousandths */
#define SCHED_EVER INT64_MAX
#define SCHED_NONE UINT32_MAX
#define SCHED_SECOND 1000000LL

struct sched_size {
    uint32_t devices;       /* accelerators, 0 to SCHED_DEVICES */
    uint32_t cores, memory; /* memory in MiB */
};

struct sched_need {
    uint32_t devices;
    uint32_t share; /* of each; less than SCHED_WHOLE only with one device */
    uint32_t cores, memory;
};

enum sched_act {
    SCHED_START,  /* the cell may run on node and devices; `how` its kernel gets there */
    SCHED_PAUSE,  /* stop the cell and take its devices away; then sched_paused() */
    SCHED_RESUME, /* a paused one goes on there */
    SCHED_FORGET, /* the kernel's process ends and its state is lost (idle culling) */
    /* Only with conf.memory_stays or conf.quantum_us; see sharing.h. */
    SCHED_EVICT,   /* the idle kernel must leave its devices; then sched_left() */
    SCHED_RESIZED, /* the cell has its new share */
    SCHED_REFUSED, /* it keeps the old one: a limit forbids more, or waiting would deadlock */
    SCHED_CHARGED, /* sched_charged_share() has changed */
    SCHED_SUSPEND  /* only after sched_offer(): save and end the cell; see suspension.h */
};

enum sched_how {
    SCHED_WARM,    /* its process is there and may use these devices */
    SCHED_RESTORE, /* the node has its state */
    SCHED_MOVE,    /* the state has to be brought there first */
    SCHED_COLD     /* there is no state: a new process */
};

struct sched_action {
    enum sched_act act;
    enum sched_how how;
    uint32_t cell, kernel, node;
    uint64_t devices; /* a bit for each */
};

typedef void (*sched_fn)(void *arg, const struct sched_action *a);

/* What one user, or all of a group together, may have; all zero: there is no limit. */
struct sched_limit {
    uint32_t kernels;            /* for whoever starts them; the scheduler does not */
    struct sched_need at_once;   /* beyond it cells wait until others of their user have ended */
    int64_t hours_us, period_us; /* time of whole devices; when it is used up, cells that need some
                                  * are refused until the period is over */
    int64_t begin_us;            /* of any period */
    uint64_t gpu_memory;         /* bytes; for the gate to enforce */
    bool no_gpus;                /* gpu=0: requests for devices are refused */
    bool requests_only;          /* enforce=requests: running cells are never stopped for it */
};

/* What a user has now, and has had. Each scheduler of a cluster has a machine of its own; they tell
 * each other this, so that limits and fair shares hold for all together. */
struct sched_use {
    uint64_t devices, cores, memory; /* the first in thousandths, the last in MiB */
    double share;                    /* fair-share: lately, of one node */
    double device_us;                /* device-microseconds in the period of its limit */
};

/* When a victim that has made an offer (suspension.h) is suspended. */
enum sched_savepoints {
    SCHED_SAVEPOINTS_AUTO,   /* if a pause would not serve, or would cost more */
    SCHED_SAVEPOINTS_ALWAYS, /* in preference to a pause */
    SCHED_SAVEPOINTS_OFF
};

#define SCHED_LOSS_PERCENT 10

struct sched_conf { /* see sched_defaults() */
    const struct sched_policy *policy;
    const struct sched_placement *placement; /* NULL: pack */
    int64_t hold_us;                         /* cull: how long an idle kernel keeps its devices */
    int64_t threshold_us;                    /* las: cells that have run so long give way */
    int64_t half_life_us;                    /* fair-share: use that is so old counts half */
    int64_t patience_us;                     /* for a cell that has waited so long a node is kept */
    uint32_t replicas;                       /* nodes that have a kernel's state */
    uint32_t spare; /* las: one node of so many is kept free for the next short cell; 0: none */
    struct sched_limit limit;
    bool stays; /* las: a paused cell keeps its process, so it goes on with the same devices */
    bool memory_stays; /* a cell with devices is paused only after sched_set_preemptible() */
    bool withholds_on_release; /* sched_withhold() also applies to devices that become free later */
    uint8_t savepoints;        /* enum sched_savepoints */
    uint8_t loss_percent;      /* of a run's time that hand-overs may take; 0: SCHED_LOSS_PERCENT */
    uint16_t guarantee;        /* guarantee: devices that each user can reclaim */
    /* Preemption, with any policy: a cell that has had devices for this long, and can afford a
     * hand-over, gives way to a waiting cell that has had less service. 0: never. */
    int64_t quantum_us;
};

/* Device-microseconds and counts since the beginning. */
struct sched_totals {
    double held;     /* bound to a kernel, whether it runs or not */
    double used;     /* cells ran on them */
    double queued;   /* cell-microseconds: cells that waited for devices */
    uint64_t losses; /* cells whose kernel had lost its state */
    uint64_t pauses, moves, starts;
};

enum sched_stage {
    SCHED_SIMULATED, /* the daemon does not offer it */
    SCHED_LIVE,      /* the daemon offers it */
    SCHED_BOUND      /* it knows what nobody can know: the best that is possible */
};

struct sched;
const struct sched_policy *sched_policy(const char *name); /* NULL: there is none */
const struct sched_policy *const *sched_policies(void);    /* ends with NULL */
const char *sched_policy_name(const struct sched_policy *p);
enum sched_stage sched_policy_stage(const struct sched_policy *p);
struct sched_conf sched_defaults(const struct sched_policy *p);
/* As the daemon has it for one machine, where to pause a process takes no time. `long_us`: from
 * when a cell is a long one (las). */
struct sched_conf sched_machine(const struct sched_policy *p, int64_t long_us);
/* "replicated", "cull:30m": a policy with its parameter, which "+preempt" or "+preempt:1m" may
 * follow. "interactive" is "fair-share+preempt". ERR_INVALID tells names or range. */
int sched_choose(const char *text, struct sched_conf *ret, struct err *e) WARN_UNUSED;

/* "pack", "spread" or "fgd"; see placement.c. NULL: there is none of that name. */
const struct sched_placement *sched_placement(const char *name, struct err *e);
/* "gpu=2 cpu=8 mem=32G gpu-hours=40/7d", or a part of that. ERR_INVALID tells what is wrong. */
int sched_limit_parse(const char *text, struct sched_limit *ret, struct err *e) WARN_UNUSED;

struct sched *sched_new(const struct sched_conf *conf, sched_fn act, void *arg);
void sched_free(struct sched *s);

uint32_t sched_node(struct sched *s, int64_t now, const struct sched_size *size);
/* So many devices more are found there. */
void sched_more(struct sched *s, int64_t now, uint32_t node, uint32_t devices);
/* Devices with the same number, from 0, are near each other: cells with several get such ones. */
void sched_islands(struct sched *s, uint32_t node, const uint8_t *island);
/* From here on nobody gets these devices of the node; others that were withheld are free again.
 * Those that cells have are theirs until the end, and have to be named again then. */
void sched_withhold(struct sched *s, int64_t now, uint32_t node, uint64_t devices);

/* `user`: a small number that its driver has for who owns the kernel. */
uint32_t sched_kernel(struct sched *s, int64_t now, uint32_t user);
/* A group is another number of the same kind: what this user has counts for it, too. `limit` is
 * that of the group, and borrowed as long as the scheduler is there. */
void sched_join(struct sched *s, int64_t now, uint32_t user, uint32_t group,
                const struct sched_limit *limit);
/* For its limit: what this user, or group, has had in this period, before the scheduler was there.
 */
void sched_had(struct sched *s, int64_t now, uint32_t user, int64_t device_us);
struct sched_use sched_use(struct sched *s, int64_t now, uint32_t user);
/* All that this user has on machines that this scheduler does not have. */
void sched_elsewhere(struct sched *s, int64_t now, uint32_t user, const struct sched_use *use);
void sched_closed(struct sched *s, int64_t now, uint32_t kernel); /* it has no cell */

/* ERR_INVALID for a need that no node could ever meet, which tells the largest node; ERR_LIMIT when
 * it is more than one user may have. */
int sched_check(const struct sched *s, const struct sched_need *need, struct err *e) WARN_UNUSED;
/* A kernel has one cell at a time. Returns the cell's number, or fails as sched_check(), or with
 * ERR_LIMIT when its user, or the group, may not have it or has used up the hours. `length_us`: how
 * long it will run, for the oracle; 0 unknown. */
int64_t sched_submit(struct sched *s, int64_t now, uint32_t kernel, const struct sched_need *need,
                     int64_t length_us, struct err *e);
/* Starts a cell on exactly these devices of the kernel's node, regardless of the queue and limits,
 * to restore an earlier grant. Returns its number, or ERR_CONFLICT if they are not free. */
int64_t sched_adopt(struct sched *s, int64_t now, uint32_t kernel, const struct sched_need *need,
                    uint64_t devices);
void sched_began(struct sched *s, int64_t now, uint32_t cell);
void sched_paused(struct sched *s, int64_t now, uint32_t cell);
/* Instead of sched_paused(): the cell keeps running, and is no longer preemptible. */
void sched_pause_failed(struct sched *s, int64_t now, uint32_t cell);
/* Whether the cell's device memory can be moved to the host; see conf.memory_stays. */
void sched_set_preemptible(struct sched *s, uint32_t cell, bool preemptible);
/* Before sched_submit(): the grant must include these devices of the kernel's node; 0: any. */
void sched_require(struct sched *s, uint32_t kernel, uint64_t devices);
/* Charges the user for holding `devices` GPUs without a cell during the last `us`. */
void sched_charge(struct sched *s, int64_t now, uint32_t user, uint32_t devices, int64_t us);
/* It has ended, or is not wanted any more, in whatever state. */
void sched_ended(struct sched *s, int64_t now, uint32_t cell);
/* Before sched_ended(): the kernel's process will still be on the cell's devices. They are not used
 * then, but only cells of this kernel get them, until sched_left() or sched_closed(). */
void sched_stays(struct sched *s, uint32_t cell);
void sched_left(struct sched *s, int64_t now, uint32_t kernel);

int64_t sched_next(const struct sched *s); /* SCHED_EVER: nothing is planned */
void sched_tick(struct sched *s, int64_t now);

struct sched_totals sched_totals(const struct sched *s, int64_t now);
/* Cells that would start before this one; 0: it is next, or runs. */
uint32_t sched_place(const struct sched *s, uint32_t cell);
/* It waits for other cells of its user or group, and not for devices. */
enum sched_whose { SCHED_NOBODYS = 0, SCHED_USERS, SCHED_GROUPS };
enum sched_whose sched_limited(const struct sched *s, uint32_t cell);

#endif
