/* A loan is the lease of one kernel or job: what its owner requests, and what has become of that.
 *
 *     NONE --request--> WAITS --grant--> HAS --pause--> STOPPED
 *                                         ^----grant-------'
 *
 * Every state ends in NONE. Whatever the state, the owner's processes may occupy devices without a
 * lease (`left`): from the end of a grant until they vacate them or are granted them again.
 *
 * The owner embeds the loan, initializes it with a compound literal, and sets its public fields.
 * The status is read through loan_status(), and only loan.c can change it. Loop thread only.
 */
#ifndef REITOS_LEASE_LOAN_H
#define REITOS_LEASE_LOAN_H

#include <stdbool.h>
#include <stdint.h>

#include "device/meter.h"
#include "device/usage.h"
#include "sched/need.h"
#include "sched/sharing.h"
#include "sched/suspension.h"

enum loan_state { LOAN_NONE, LOAN_WAITS, LOAN_HAS, LOAN_STOPPED };

enum loan_event {
    LOAN_GRANTED,
    LOAN_PAUSED,  /* stop whatever runs: others get the cores when the callback returns */
    LOAN_RESUMED, /* continue, perhaps on other cores */
    LOAN_DENIED,  /* by the broker; the loan has ended, and its status has the `denial` */
    LOAN_REVOKED, /* by the broker: kill the processes that occupy the GPUs */
    LOAN_WANTED   /* others wait for devices that the kernel's idle process occupies: release them,
                   * then lend_left(); or lend_stays(). Also sent when `share` or `crowded` change */
};

/* Times are monotonic microseconds. Device sets have a bit for each device. */
struct loan_status {
    enum loan_state state;
    bool event_pending; /* `event` has not been delivered yet */
    enum loan_event event;
    const struct err *denial; /* only during LOAN_DENIED */
    /* the grant */
    uint64_t devices;        /* of the latest one, also after it has ended */
    uint32_t *cores, ncores; /* the system's numbers */
    int64_t pid;             /* see lend_runs() */
    bool again;              /* its processes already occupied some of `devices` */
    bool preempting; /* to be paused once its GPU memory is released; comes with LOAN_WANTED */
    /* see suspension.h */
    bool has_offer;
    struct sched_suspension offer; /* the latest, also after it was withdrawn */
    bool suspending;               /* its run is to save and end; comes with LOAN_WANTED */
    bool suspension_failed;        /* such a request of this grant has failed */
    bool stepped_aside;            /* from suspension_done() until the grant ends */
    bool returning;       /* from suspension_done() until the next offer, or suspension_forget() */
    uint32_t least_share; /* see sched_least_share() */
    /* its part of a shared device, in thousandths */
    uint32_t share;       /* of the memory */
    bool resizing;        /* residency_resize() has not been answered; if not, `share` is final */
    bool crowded;         /* another request waits for memory there */
    uint32_t share_limit; /* what its user's limits allow; 0: not known */
    uint64_t bytes_limit; /* what gpu-mem= limits leave for its allocations; 0: there are none */
    /* accounting of the latest request */
    uint32_t charge;              /* thousandths of each device's time that it pays for now */
    int64_t charge_us;            /* since when, during a period of use */
    double charged_us;            /* before that, in thousandths of device-microseconds */
    int64_t asked_us, granted_us; /* the latter is 0 until the owner learns of the first grant */
    int64_t since_us, held_us;    /* start of the current period of use, or 0; sum of the others */
    struct meter_user use;
    /* residency */
    bool gated, resident; /* see residency_update() */
    uint64_t left;        /* the devices that its processes occupy without a lease */
    uint32_t left_share;  /* thousandths of each */
    bool has_grown;       /* the scheduler has raised that last, for a prefetch; with LOAN_WANTED */
    int64_t left_pid;     /* the process, if it does not use the gate */
    int64_t left_us;      /* since when */
    int64_t wanted_us;    /* identifies the demand to release them; 0: none */
    bool refuses;         /* that demand */
    int64_t revoke_us;    /* the broker's deadline for the release; 0: none */
    bool unconfirmed;     /* it ended while others waited, and the broker's demand is expected */
    /* With `preempting` or a demand to release: the thousandths of each device that may stay, which
     * is what it occupies minus what is missing; 0: everything must go. It is a target, so that a
     * repeated or late demand frees nothing twice. It may fall while the tenant is away. */
    uint32_t keep_share;
};

/* The owner's GPU processes. */
struct loan_tenant {
    struct sched_tenant traits;
    uint64_t home;                     /* the devices that they see */
    uint64_t allocated;                /* bytes, on the device or swapped out */
    uint64_t bytes;                    /* the same, with their contexts */
    uint64_t offloaded_bytes;          /* the part that offloading has moved to the host */
    bool can_checkpoint, is_offloaded; /* with the latter, it is stopped, and partly on the host */
    uint32_t kept_share;               /* with is_offloaded: what is really on each device */
    int64_t restore_us;                /* see sched_set_restore_time() */
};

/* What sharing has cost a cell or job since its first grant. */
struct loan_loss {
    int64_t lost_us;  /* paused, delayed, or queued again */
    int64_t total_us; /* of which that is a part: the time with a lease or a request */
};

struct loan {
    const char *kernel; /* its id, for lists; borrowed */
    const char *user;   /* its owner; borrowed */
    void (*tell)(void *arg, enum loan_event what);
    void *arg;
    bool proxy; /* in the broker: every pause sets `preempting`, and awaits lend_answer_pause() */
    /* the request; set before lend_ask() */
    struct sched_need need;
    uint32_t share;     /* of a single device: reserve this instead of need.share; or 0 */
    uint64_t required;  /* devices that the grant must include */
    bool implicit;      /* requested by the gate, and not by a cell's resource request */
    bool never_stopped; /* its owner cannot stop its processes; see struct sched_tenant */
    /* for status reports; set at any time */
    int64_t hold_until_us; /* monotonic: until then its owner keeps it between cells */
    bool rests;            /* and no cell runs now */
    char *blocked;         /* why it cannot release GPUs that others wait for; the owner frees it */
    int64_t delayed_us;    /* see struct usage_entry; the owner resets it when it has been logged */
    struct loan_loss lapsed; /* in this cell's or job's leases that ended for lack of CUDA calls */
    const char *(*notebook)(void *arg); /* returns its path, borrowed, or NULL; optional */

    struct loan_tenant tenant; /* see residency_describe() */

    void *record; /* the back end's, from the first request until lend_close() */
    struct loan_status private_status;
};

/* What the usage log needs to know of a request. */
struct loan_usage {
    struct sched_need need; /* its share is the average that was charged */
    bool implicit;
    int64_t asked_us, granted_us, held_us; /* as in the status, with the current period included */
    int64_t paused_us;                     /* the rest of the time since the grant */
    double joules, measured;               /* as in struct meter_user */
};

static inline const struct loan_status *loan_status(const struct loan *loan)
{
    return &loan->private_status;
}

#ifndef REITOS_LEASE_LOAN_IMPLEMENTATION
#pragma GCC poison private_status
#endif

static inline enum loan_state loan_state(const struct loan *loan)
{
    return loan_status(loan)->state;
}

static inline uint64_t loan_devices(const struct loan *loan)
{
    return loan_status(loan)->devices;
}

static inline uint64_t loan_idle_devices(const struct loan *loan)
{
    return loan_status(loan)->left;
}

static inline int64_t loan_pid(const struct loan *loan)
{
    return loan_status(loan)->pid;
}

struct sched_need loan_reservation(const struct loan *loan); /* `need` with `share` */
uint64_t loan_occupied(const struct loan *loan);             /* devices, with or without a lease */
bool loan_can_be_paused_now(const struct loan *loan); /* its GPU memory is released or offloaded */
bool loan_granted(const struct loan *loan); /* its owner knows that, and may use the grant */
int64_t loan_held(const struct loan *loan); /* microseconds, without pauses */
struct loan_usage loan_usage(const struct loan *loan); /* valid after lend_end() too */
struct loan_loss loan_loss(const struct loan *loan);   /* with `lapsed`; during a request */
/* Returns the times, resources and energy of an entry. All of the time held counts as `run`. */
struct usage_entry loan_usage_entry(const struct loan *loan, const struct loan_usage *usage);

#endif
