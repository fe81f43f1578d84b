/* The scheduler's state, and what its files share. Private to this folder. */
#ifndef REITOS_SCHED_ENGINE_H
#define REITOS_SCHED_ENGINE_H

#include "sched/policy.h"
#include "sched/slots.h"
#include "sched/users.h"

/* One pass of the planner over the requests. Its marks are valid until the next pass. */
struct planner {
    uint64_t pass;       /* starts at 2, so that 0 is neither this pass nor the one before */
    int64_t replan_us;   /* when time alone changes a decision; SCHED_EVER: never */
    bool has_marks;      /* some node is crowded or has promises */
    bool knows_costs;    /* sched_set_restore_time() has been used */
    bool knows_refusals; /* some tenant has refused to leave, or would have */
    struct list growing; /* cells with a `wanted_share` */
    const struct cell *requester; /* the one that is being served; or NULL */
    struct ranked *order;
    size_t order_capacity;
    uint64_t fair_share, fair_share_pass; /* see policies/guarantee.c */
};

struct sched {
    struct sched_conf conf;
    sched_fn act;
    void *arg;
    struct slots nodes, kernels, cells;
    struct users users;
    struct mix mix;
    uint32_t *waiting, nwaiting, waiting_cap; /* by rank, least first */
    struct list idle;                         /* kernels that hold devices without a cell */
    uint32_t favoured;                        /* a cell that has waited for too long; SCHED_NONE */
    struct sched_totals totals;
    int64_t last;
    uint64_t held, used;                 /* thousandths of devices, now */
    int64_t surcharge;                   /* the sum of the cells' */
    struct list like[SCHED_DEVICES + 1]; /* nodes by the number of devices available */
    uint32_t most, nmost;                /* devices of the largest nodes, and how many these are */
    uint32_t whole, nspare;              /* how many of them are free, and have to be */
    struct planner planner;
};

static inline struct node *node_at(const struct sched *s, uint32_t i)
{
    return s->nodes.items[i];
}

static inline struct cell *cell_at(const struct sched *s, uint32_t i)
{
    return s->cells.items[i];
}

static inline struct kernel *kernel_of(const struct sched *s, const struct cell *c)
{
    return s->kernels.items[c->kernel];
}

static inline bool planner_enabled(const struct sched *s)
{
    return s->conf.memory_stays || s->conf.quantum_us;
}

/* A process that has been stopped still uses the devices that it has seen. */
static inline uint64_t bound_devices(const struct sched *s, const struct cell *c)
{
    return s->conf.stays && c->state == CELL_PAUSED ? c->devices : kernel_of(s, c)->required;
}

static inline bool cell_is_leaving(const struct cell *c)
{
    return c->state == CELL_PAUSING || c->suspending;
}

static inline uint32_t cell_wanted_share(const struct cell *c)
{
    return c->wanted_share ? c->wanted_share : c->need.share;
}

/* sched.c */
void engine_account(struct sched *s, int64_t now); /* before anything changes */
void engine_tell(struct sched *s, enum sched_act act, enum sched_how how, uint32_t cell);
void engine_changed(struct sched *s, uint32_t node); /* after its free resources have changed */
/* These two leave the cell in the queue. The first returns whether it has started. */
bool engine_place(struct sched *s, int64_t now, uint32_t cell);
void engine_start(struct sched *s, uint32_t cell, uint32_t node, uint64_t devices);
void engine_pause(struct sched *s, int64_t now, uint32_t cell);
void engine_expect(struct sched *s, struct cell *c); /* counts its resources as coming free */
void engine_cancel_preemption(struct sched *s, const struct cell *c); /* undoes that */
void engine_fill(struct sched *s, int64_t now); /* starts whatever can start */

/* queue.c */
void queue_add(struct sched *s, int64_t now, uint32_t cell);
void queue_remove(struct sched *s, uint32_t cell);
void queue_reorder(struct sched *s, int64_t now);

/* residents.c */
void residents_add(struct sched *s, struct kernel *k, uint64_t devices, uint32_t share);
/* Frees the share that the kernel occupies without a cell. It keeps its place in the order of
 * eviction until residents_settle(). */
void residents_give(struct sched *s, struct kernel *k);
void residents_settle(struct kernel *k);
void residents_set_share(struct sched *s, struct cell *c, uint32_t share); /* it fits */
void residents_stop_growing(struct cell *c);
/* The devices of sched_avoid() that this request can do without. */
uint64_t residents_avoided(const struct sched *s, const struct cell *c, const struct node *n);
/* After the cells on these devices have changed. `gone`, if not NULL, has just left them. */
void residents_split_time(struct sched *s, uint32_t node, uint64_t devices, struct cell *gone);

/* residues.c */
/* Returns whether the kernel, once idle, could be neither swapped out nor restarted. */
bool residues_cannot_leave(const struct kernel *k);
bool residues_is_paused(const struct kernel *k); /* and its residue cannot be taken */
/* Returns the sum of the paused cells' residues on the device. `except` may be NULL. */
uint32_t residues_of_paused(struct node *n, uint64_t device, const struct kernel *except);
/* Returns whether each of those cells could return while running cells hold the share `held`. */
bool residues_can_return(struct node *n, uint64_t device, uint32_t held);
/* Returns the devices to which a run could not return if this request left its context there. */
uint64_t residues_closed_devices(const struct sched *s, const struct cell *c);
/* Returns whether the running cell's residue, if any, allows a pause for the planner's requester.
 */
bool residues_allow_pause(const struct sched *s, const struct cell *c);

/* planner.c. Between the two calls, memory that is promised to requests does not count as free. */
void planner_begin(struct sched *s, int64_t now);
void planner_end(struct sched *s);
/* Whether `deadline` has passed. If not, the planner runs again at that time. */
bool planner_reached(struct sched *s, int64_t now, int64_t deadline);
void planner_demand_release(struct sched *s, struct kernel *k, uint32_t keep_share);
/* Returns whether the cell is a long run that has been paused or suspended, and waits to return. */
bool planner_awaits_return(const struct sched *s, int64_t now, const struct cell *c);
/* Returns the devices of the node that could serve the request. */
uint64_t planner_candidates(const struct sched *s, const struct cell *c, const struct node *n);

/* turns.c. Times may lie in the past, and are SCHED_EVER for "never". */
enum method { METHOD_NONE, METHOD_PAUSE, METHOD_SUSPEND };
bool turns_can_pause(const struct sched *s, const struct cell *c);
/* Returns how the cell would be preempted. `needs_memory`: the request lacks host memory. */
enum method turns_method(const struct sched *s, int64_t now, const struct cell *c,
                         bool needs_memory);
int64_t turns_cost(const struct sched *s, const struct cell *c, enum method method);
/* Charges a hand-over to a run that has had `served` microseconds of service. */
void turns_charge(const struct sched *s, struct sched_run *run, int64_t served, int64_t loss_us);
/* Charges the overhead of its absence to an offloaded cell that has just been given its devices. */
void turns_charge_offloading(const struct sched *s, struct cell *c);
bool turns_apply(const struct sched *s, const struct cell *c); /* whether its turn ever ends */
int64_t turns_length(const struct sched *s, int64_t now, const struct cell *c); /* a whole turn */
/* Returns from when the running cell can be preempted, if a policy asks for that. */
int64_t turns_available_at(const struct sched *s, int64_t now, const struct cell *c);
/* Returns from when the running cell `c` must give way to the requester. */
int64_t turns_yields_at(const struct sched *s, int64_t now, const struct cell *requester,
                        const struct cell *c);

/* suspension.c */
/* A run is charged for its absence, up to this many times its offer, or one quantum. */
#define SUSPENSION_CHARGE_FACTOR 2
/* Pauses or suspends the running cell, as turns_method() says. */
void suspension_preempt(struct sched *s, int64_t now, struct cell *c, bool needs_memory);
void suspension_attach(struct sched *s, struct cell *c); /* a new cell inherits an absent run */
void suspension_detach(struct sched *s, int64_t now, const struct cell *c); /* before it ends */
/* Ends the absence and charges it, if the cell runs and its kernel has made an offer. */
void suspension_settle(struct sched *s, int64_t now, struct cell *c);
/* Returns whether the cell continues a suspended run, and still waits or restores. */
bool suspension_is_returning(const struct sched *s, int64_t now, const struct cell *c);
/* Returns the time until which new cells go before the returning one. */
int64_t suspension_cutoff(const struct sched *s, const struct cell *c);

/* yield.c: who gives way under a policy that distinguishes long cells from short ones */
bool yield_long(const struct sched *s, const struct cell *c, int64_t now);
/* Running cells of a node that would have to be paused for `need`, the fewest, into `ret`. Returns
 * their count, or -1 when that is not enough. */
int yield_plan(struct sched *s, const struct node *n, const struct sched_need *need, int64_t now,
               const struct cell *ret[SCHED_DEVICES]);
/* The same for particular devices: the cells on them, or -1 if one of these cannot be paused. */
int yield_devices(struct sched *s, const struct node *n, uint64_t devices, int64_t now,
                  const struct cell *ret[SCHED_DEVICES]);
/* What it costs to pause these: little when they are few, and will run for long anyway. */
double yield_loss(const struct sched_conf *conf, const struct cell *const *cells, int n,
                  int64_t now);

/* policies/guarantee.c. Returns false under other policies. */
bool guarantee_reclaims(struct sched *s, const struct cell *requester, const struct cell *victim);

/* headroom.c: after the requests of a pass, evicts tenants so that swapped-out ones can return */
void headroom_keep(struct sched *s, int64_t now);

/* victims.c: who must leave a device so that a request fits */

/* Which tenants a plan may count on. Each level includes those before. */
enum horizon {
    HORIZON_NOW,     /* those that can be evicted or paused now */
    HORIZON_SHORT,   /* for a preempted run: the short cells that it has given way to */
    HORIZON_SOON,    /* running cells that can be paused after their turn, and spared contexts */
    HORIZON_FINITE,  /* running cells that cannot, but will finish */
    HORIZON_REFUSED, /* idle tenants that have refused to leave */
    HORIZON_NEVER
};

struct victim {
    struct kernel *kernel;
    struct cell *cell;   /* NULL: it is idle */
    uint32_t share;      /* that it frees */
    bool is_divisible;   /* it offloads that share, and could offload less */
    uint32_t seniority;  /* how many of the node's tenants have been idle for longer */
    uint32_t preference; /* the lowest goes first */
    double price;        /* and among equals the lowest of this */
    enum horizon horizon;
};

/* A tenant that can be offloaded appears twice: with its movable and its unmovable part. Every item
 * has at least one thousandth. */
struct victims {
    struct victim items[SCHED_WHOLE];
    uint32_t count;
    uint32_t freed; /* the sum of their shares */
    uint32_t cost;
    bool trimmable; /* another tenant of the device may hold cached blocks */
};

/* Chooses tenants of the device that together free `missing` thousandths. False: impossible. */
bool victims_choose(struct sched *s, int64_t now, const struct cell *requester, struct node *n,
                    unsigned device, uint32_t missing, enum horizon horizon, struct victims *ret);
/* Returns the part of a tenant's `share` that no earlier request of this pass has asked for. */
uint32_t victims_unclaimed(const struct sched *s, const struct kernel *k, uint32_t share);
/* For an idle kernel: whether its return would keep its user waiting, and is likely; */
bool victims_is_spared(int64_t now, const struct kernel *k);
/* and the expected cost for each thousandth that it frees, or 0 without a restore time. */
double victims_price(int64_t now, const struct kernel *k);

#endif
