/* Sharing a device by memory. The same rules for threads and callbacks apply as in sched.h.
 *
 * A share of a device stands for that part of its memory. An *elastic* cell requests only the share
 * that it needs at first, and grows with sched_resize(). When a cell ends, its kernel may stay
 * resident (sched_stays()). If a request does not fit, the scheduler frees memory in this order:
 *
 * 1. It marks the device as crowded, so that its tenants free cached blocks and shrink.
 * 2. It evicts idle tenants, cheap and long idle ones first (SCHED_EVICT, then sched_left()).
 * 3. It pauses running cells that the policy allows it to (SCHED_PAUSE, then sched_paused()),
 *    or suspends them (suspension.h).
 *
 * A tenant that can be offloaded is asked only for what is missing (sched_keep_share()), and is
 * asked again if another request needs more. Its *unmovable* part, such as its context, stays. An
 * idle tenant loses that part only to a request that could not fit beside it, longest idle first.
 * If the driver cannot swap that part out, it is a *residue*, and a running cell is suspended
 * instead for a request that does not fit beside it.
 *
 * An offloaded tenant that waits for such victims can *prefetch*: it gets their memory as it comes
 * free (sched_idle_share()), so that its copies overlap theirs. Until its cell starts, that memory
 * is like any idle tenant's, and a more urgent request can demand it.
 *
 * This needs conf.memory_stays or conf.quantum_us. The shares on a device never exceed SCHED_WHOLE.
 */
#ifndef REITOS_SCHED_SHARING_H
#define REITOS_SCHED_SHARING_H

#include "sched/sched.h"

#define SCHED_QUANTUM_US (30 * SCHED_SECOND) /* the usual conf.quantum_us */
#define SCHED_TRIM_US (2 * SCHED_SECOND)     /* a request waits this long for tenants to shrink */

enum sched_eviction {
    SCHED_EVICTION_CHEAP,  /* its memory can be swapped out or offloaded */
    SCHED_EVICTION_COSTLY, /* it must be restarted, or is slow to react: others go first */
    SCHED_EVICTION_REFUSED /* it is asked again only if nothing else would help */
};

/* Whether its processes could exit to free their contexts, as of its last idle moment. */
enum sched_exit {
    SCHED_EXIT_SLOW,  /* no obstacle is known, but a trial restore comes first */
    SCHED_EXIT_READY, /* that has passed, so it takes a moment */
    SCHED_EXIT_NEVER  /* something would be lost, so it would refuse */
};

/* What the scheduler knows of a kernel's processes. All zero: the defaults of sched.h. It has no
 * padding, so it can be compared with memcmp(). */
struct sched_tenant {
    bool elastic;       /* its cells split their device's time equally with other elastic ones */
    bool trimmable;     /* it may hold cached blocks */
    bool holds;         /* its user has asked to keep the devices, so its turn does not end */
    bool never_stopped; /* its processes cannot be stopped, so only the driver can pause it */
    enum sched_eviction eviction;
    enum sched_exit exit;
    /* The least share that a pause can leave it; 0 if the driver can swap all of it out. */
    uint32_t residue;
    /* The least share that offloading can leave it: its contexts and unmovable memory. It can keep
     * any larger share, also where the driver could swap it out. 0: it cannot be offloaded. */
    uint32_t unmovable;
    uint32_t context;    /* the share of its contexts, also before it has created them */
    int64_t offload_us;  /* to offload all the rest and reload it; a part costs proportionally */
    uint64_t movable;    /* devices of its node that can replace the one that it requires */
    uint64_t prefetches; /* the device on which it can reload memory before its cell starts */
    int64_t handover_us; /* to swap its memory out and back in */
};

enum sched_demand {
    SCHED_DEMAND_NONE,
    SCHED_DEMAND_TRIM,   /* a request waits for memory on its device */
    SCHED_DEMAND_RELEASE /* or may soon, and needs the memory that it occupies without a cell */
};

void sched_describe(struct sched *s, int64_t now, uint32_t kernel, const struct sched_tenant *t);
/* The part of handover_us that swapping in takes, on a host where each hand-over has a fixed cost;
 * otherwise 0. Such kernels are evicted by cost per share freed, and ahead of demand while others
 * are swapped out. Takes effect with the next decision. */
void sched_set_restore_time(struct sched *s, uint32_t kernel, int64_t us);
enum sched_demand sched_demand(const struct sched *s, uint32_t kernel);
/* Returns the share that may stay of a kernel that is told to pause or to release its devices. Less
 * than `unmovable` means nothing. Any call may change it, so read it afterwards, not in act(). */
uint32_t sched_keep_share(const struct sched *s, uint32_t kernel);
/* Returns the share that a kernel occupies without a cell. Any call may raise it for a prefetch. */
uint32_t sched_idle_share(const struct sched *s, uint32_t kernel);
/* Instead of sched_paused(): `kept` thousandths stay on each of the cell's devices. */
void sched_offloaded(struct sched *s, int64_t now, uint32_t cell, uint32_t kept);
/* Returns whether the waiting cell is kept off a device because its context could not leave. */
bool sched_would_block(const struct sched *s, uint32_t cell);

/* Changes the share of a cell that has one device. The answer, now or later, is SCHED_RESIZED,
 * SCHED_REFUSED, or SCHED_PAUSE and then SCHED_RESUME with the new share. Until then the cell keeps
 * running with the old one. A further call replaces the request. */
void sched_resize(struct sched *s, int64_t now, uint32_t cell, uint32_t share);
/* Reduces the share that a kernel occupies without a cell. A larger value is ignored. */
void sched_shrink(struct sched *s, int64_t now, uint32_t kernel, uint32_t share);

/* Other programs fill much of these devices. A request gets one only if it requires it, or if the
 * node has too few others. Only for a scheduler with one node. */
void sched_avoid(struct sched *s, int64_t now, uint32_t node, uint64_t devices);

uint32_t sched_share(const struct sched *s, uint32_t cell);
/* Thousandths of each of its devices that the cell pays for; SCHED_CHARGED announces changes. */
uint32_t sched_charged_share(const struct sched *s, uint32_t cell);
/* The largest share that the limits of the kernel's user and groups allow one cell. */
uint32_t sched_share_limit(const struct sched *s, uint32_t kernel);

#endif
