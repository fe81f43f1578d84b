/* What policies see and decide. A policy is a table of small pure functions, one file each in
 * policies/; sched.c does the rest in the same way for all of them. */
#ifndef REITOS_SCHED_POLICY_H
#define REITOS_SCHED_POLICY_H

#include "base/list.h"
#include "sched/sharing.h"
#include "sched/suspension.h"

#define REPLICAS_MAX 8

enum cell_state { CELL_FREE, CELL_WAITS, CELL_STARTS, CELL_RUNS, CELL_PAUSING, CELL_PAUSED };

/* What preemption has done to a run so far. It outlasts a suspension. */
struct sched_run {
    int64_t paid_at;   /* the service that pays for its hand-overs; any beyond that is credit */
    int64_t away_us;   /* how long the last hand-over kept it from running */
    int64_t retry_at;  /* it is not told to suspend before this time */
    uint32_t failures; /* of suspensions, in a row */
    bool had_turn;     /* it has been preempted as a long cell */
};

/* A run between its suspension and its next offer. */
struct sched_absence {
    bool active;
    int64_t began;      /* when it was told to suspend */
    int64_t productive; /* its service until then */
    int64_t expires_at; /* the service at which it no longer counts as restoring */
    /* what it had */
    uint32_t node, share;
    uint64_t devices;
    /* what the kernel's next cell inherits */
    struct sched_run run;
    int64_t served, submitted;
};

struct cell {
    struct list on_node; /* those that have devices there */
    struct sched_need need;
    uint64_t devices;
    uint32_t idle;            /* thousandths of them: its kernel holds more than it needs */
    int64_t submitted, since; /* the latter: when it got devices, or began to run on them */
    int64_t served;           /* microseconds it has run, up to `since` */
    int64_t length;           /* 0: nobody knows */
    double rank;              /* the least is next */
    double
        had; /* part of everything that its user has had lately; for policies with half_life_us */
    int32_t priority; /* of its user; comes before the rank */
    uint32_t number, kernel;
    uint32_t node; /* where it is, or what is being made free for it; SCHED_NONE */
    enum cell_state state;
    bool preemptible;
    bool stays; /* when it has ended, its kernel's process is still on its devices */
    /* see sharing.h */
    struct list growing;   /* in the planner's list while it runs and waits for `wanted_share` */
    uint32_t wanted_share; /* see sched_resize(); 0: none */
    int32_t surcharge;     /* thousandths that it pays beyond its share; may be negative */
    int64_t waiting_since; /* for devices or, if it runs, for `wanted_share` */
    int64_t turn_began;    /* when it was last given devices */
    uint64_t claim;        /* devices of `claim_node` that are being cleared for it */
    uint32_t claim_node;
    /* preemption */
    struct sched_run run;
    uint32_t kept;              /* the least that its latest pause has left on each device */
    bool suspending;            /* it has been told to suspend, and is still in CELL_RUNS */
    int64_t preempted_at;       /* when it was last told to pause or suspend */
    struct sched_need expected; /* its part of the node's `coming` while it leaves */
};

struct kernel {
    struct list idle; /* those that hold devices without a cell, longest first */
    struct sched_need holds;
    uint64_t devices; /* held, or used last */
    int64_t idle_since;
    uint32_t number, user;
    uint32_t node; /* where its process is */
    uint32_t replicas[REPLICAS_MAX];
    uint32_t nreplicas, oldest;
    bool holding, lost;
    uint64_t left; /* devices on which its process still is, though none of its cells is there */
    uint32_t left_share;
    uint64_t required; /* see sched_require() */
    /* see sharing.h */
    struct list resident; /* in its node's list while it has `left` */
    struct sched_tenant tenant;
    uint64_t evicted_pass; /* the planner's last pass that demanded `left` */
    uint64_t planned_pass; /* the last one that made it a victim or promised it memory */
    uint64_t asked_pass;   /* the last one that asked it for memory, and may ask for more */
    uint32_t keep_share;   /* see sched_keep_share() */
    int64_t restore_us;    /* see sched_set_restore_time() */
    bool swapped;          /* it has given up `left_share`, and has not been back */
    /* see suspension.h */
    struct cell *cell; /* NULL: it has none */
    bool has_offer;
    struct sched_suspension offer; /* the latest, also after it was withdrawn */
    struct sched_absence absence;
};

struct node {
    struct list cells;
    struct list like; /* nodes with as many devices available */
    struct sched_size size;
    struct sched_size available; /* free and kept for nobody */
    uint32_t number;
    bool whole;        /* one of the largest, and all its devices are free, or will be */
    uint32_t kernels;  /* whose state is here */
    uint64_t free;     /* devices that nobody has */
    uint64_t withheld; /* devices that nobody is to get */
    uint64_t unusable; /* as last given to sched_withhold(), including those still in use */
    uint16_t left[SCHED_DEVICES]; /* thousandths of each */
    uint8_t island[SCHED_DEVICES];
    uint32_t islands;          /* 0: it is not known which are near each other */
    struct sched_size rest;    /* free */
    struct sched_size coming;  /* what pausing cells give back */
    struct sched_size claimed; /* what is kept for waiting cells; may be more than there is yet */
    /* see sharing.h */
    struct list residents; /* kernels with `left`, longest idle first */
    uint64_t crowded;      /* devices on which a request waits for memory */
    uint64_t draining;     /* devices that take no new tenant, so that a run can return */
    /* During a pass of the planner, in thousandths: taken from `left` for waiting requests, and
     * coming free but not promised yet. */
    uint16_t promised[SCHED_DEVICES], surplus[SCHED_DEVICES];
    uint16_t deferred[SCHED_DEVICES];    /* like `surplus`, of cells that keep running for now */
    uint64_t avoided;                    /* see sched_avoid() */
    int64_t short_since[SCHED_DEVICES];  /* it has lacked headroom since then; 0: it does not */
    int64_t vacant_since[SCHED_DEVICES]; /* it has had no cell since then; SCHED_EVER: it has */
    int64_t cutoff[SCHED_DEVICES];       /* cells that arrive until then go before suspended runs */
};

enum policy_param {
    PARAM_NONE,
    PARAM_HOLD,
    PARAM_THRESHOLD,
    PARAM_REPLICAS,
    PARAM_HALF_LIFE,
    PARAM_GUARANTEE
};

struct sched_policy {
    const char *name;
    bool holds;   /* an idle kernel keeps its devices, for conf.hold_us */
    bool forgets; /* and loses its state with them */
    bool cold;    /* a cell is a job of its own, with a new process */
    bool changes; /* ranks change while cells wait */
    enum sched_stage stage;
    int64_t hold_us, threshold_us, half_life_us;
    uint32_t replicas, spare;
    enum policy_param param; /* what stands after its name: cull:30m */
    /* Who is next: the least number. */
    double (*rank)(const struct sched_conf *conf, const struct cell *c, int64_t now);
    /* How long a cell will still run, as far as can be told. From conf.threshold_us on it is a long
     * one, and may be paused so that a short one starts. NULL: none is. */
    int64_t (*remains)(const struct cell *c, int64_t now);
};

static inline int64_t cell_served(const struct cell *c, int64_t now)
{
    return c->served + (c->state == CELL_RUNS ? now - c->since : 0);
}

double rank_submitted(const struct sched_conf *conf, const struct cell *c, int64_t now);

extern const struct sched_policy sched_reserve, sched_cull, sched_batch, sched_on_demand,
    sched_fair_share, sched_replicated, sched_las, sched_oracle, sched_guarantee;

/* ---- placement.c: which of the nodes that fit ---- */

#define MIX_MAX 24

struct mix { /* needs that come, and how often they have */
    struct sched_need needs[MIX_MAX];
    double often[MIX_MAX], all;
    uint32_t n;
};
void mix_add(struct mix *mix, const struct sched_need *need);

struct sched_placement {
    const char *name;
    /* The node fits. For a share of a device, *device becomes the best one. */
    double (*mark)(const struct node *n, const struct sched_need *need, const struct mix *mix,
                   uint64_t *device);
};

/* ---- place.c: nodes and their devices ---- */

/* A share of a device, and not whole ones. */
static inline bool place_part(const struct sched_need *need)
{
    return need->devices == 1 && need->share < SCHED_WHOLE;
}

bool place_holds(const struct sched_size *a, const struct sched_need *need);
void place_add(struct sched_size *a, const struct sched_need *need);
void place_subtract(struct sched_size *a, const struct sched_need *need);
/* What is free and kept for nobody: now, and when cells have paused. */
struct sched_size place_available(const struct node *n);
struct sched_size place_promised(const struct node *n);
/* More is kept for waiting cells than is free or will be: what comes free is theirs. */
bool place_owes(const struct node *n);
bool place_fits(const struct node *n, const struct sched_need *need,
                const struct sched_size *available);
/* Whether `share` thousandths are free on each of these devices. */
bool place_has_share(const struct node *n, uint64_t devices, uint32_t share);
/* Makes what is free of these devices look taken, until place_reveal() with the same `ret`. */
void place_conceal(struct node *n, uint64_t devices, uint16_t ret[SCHED_DEVICES]);
void place_reveal(struct node *n, uint64_t devices, const uint16_t concealed[SCHED_DEVICES]);
/* Takes devices, those in `prefer` first. */
uint64_t place_take(struct node *n, const struct sched_need *need, uint64_t prefer);
void place_give(struct node *n, const struct sched_need *need, uint64_t devices);

#endif
