/* Messages between shims and the broker, in frames (wire/frame.h). Any thread.
 *
 * Both sides send the whole state of a lease whenever it changes: the shim a report, the broker a
 * decision. Messages are therefore idempotent, and a reconnection only repeats the reports.
 * Device sets have one bit for each device of the broker's inventory. Flags are 0 or 1.
 *
 * Operations, each with its sender:
 *   hello             Client. `version` (1), and in a pod `token`
 *   report, decision  Client, broker. The whole state of a lease, as below.
 *   synced            Client. All leases have been reported; the others of this process have ended.
 *   shim, kernel      Client. The client obeys demands; a kernel's ID, state, PID, start time and
 *                     memory
 *   admin             Both. An administrator's request, and its `result` or `error`
 *   allowance         Broker. The user's limits, and what is left of them
 *   warn, yield, stop
 *                     Broker. Demands to warn a kernel or job, to end its use of a reserved GPU, or
 *                     to stop it
 *   status            Both. A request with `id` and optionally `history`; the reply's `model` is
 *                     the output of `reitos devices -o json`.
 *   pool              Both. A request to the pool, and its reply
 *   inventory, capacity
 *                     Broker. The host's devices; their health and load
 *   error             Broker. The reason for a disconnection. With `refused`, the token is at fault
 *                     and waiting requests fail.
 */
#ifndef REITOS_LEASE_BROKER_PROTOCOL_H
#define REITOS_LEASE_BROKER_PROTOCOL_H

#include "lease/lend.h"

#define BROKER_PROTOCOL 1
#define BROKER_REQUEST_MAX 4096      /* bytes of a frame to the broker */
#define BROKER_REPLY_MAX (4UL << 20) /* bytes of a frame from it */
#define BROKER_TOKEN_MAX 32768       /* bytes of a token in a hello */
#define LEASE_NAME_SIZE 72
#define LEASE_PROCESSES_MAX 64
#define LEASE_DELAY_MAX_US (86400 * SCHED_SECOND)
#define LEASE_HANDOVER_MAX_US (300 * SCHED_SECOND)
#define LEASE_BYTES_MAX (1LL << 48)

/* Has no padding, so reports can be compared with memcmp(). */
struct lease_report {
    char kernel[LEASE_NAME_SIZE];
    int64_t serial;                               /* changes when a request starts or ends */
    int64_t state;                                /* enum loan_state */
    int64_t gpus, share, cores, memory, required; /* the request; see struct loan */
    int64_t implicit, preemptible, rests, hold_until_us;
    int64_t home;     /* devices that its processes see */
    int64_t left;     /* devices that they occupy without a lease */
    int64_t blocked;  /* it cannot release them */
    int64_t refused;  /* the last `release` token that it refused */
    int64_t paused;   /* the last `pause` token that it answered; `state` is the answer */
    int64_t renewals; /* cells that continued under a held lease */
    int64_t cell_serial, cell, run_us; /* the last finished cell, for the usage log */
    int64_t delayed_us;                /* of the present request; see struct usage_entry */
    int64_t offloaded_bytes;           /* for status reports */
    struct loan_loss lapsed;           /* likewise */
    int64_t closed;                    /* this is the kernel's last report */
    int64_t pid;                       /* the process whose CPU time is metered */
    /* Sharing by memory, if the inventory says `shared`. Shares are in thousandths. */
    int64_t reserve, left_share; /* `share` of struct loan; 0: as `share`, and as granted */
    int64_t resizes;             /* changes with either of them */
    int64_t elastic, trimmable, costly, movable, handover_us, allocated, bytes; /* its tenant */
    int64_t restore_us, residue, offloaded;                                     /* likewise */
    int64_t unmovable, offload_us, kept_share, context, exit, prefetches;       /* likewise */
    /* Preemption through savepoints, if the inventory says `suspends`; see suspension.h. */
    int64_t offered, save_us, restart_us, never_stopped;
    int64_t declined;  /* the last `suspend` token that it answered with a failure */
    int64_t suspended; /* while its run is `returning`, the serial of the request that it ended */
    int32_t pids[LEASE_PROCESSES_MAX]; /* processes with GPU memory; unused entries are 0 */
};

/* The message also has `kernel`, `cores`, and as `text` the reason for a wait or a denial. */
struct lease_decision {
    int64_t serial; /* of the report that it answers */
    int64_t granted, devices;
    int64_t denied;         /* a negated enum err_code, or 0 */
    int64_t place;          /* requests ahead of it */
    int64_t limited;        /* it waits because of a user or group limit */
    int64_t contended;      /* another request could use its devices */
    int64_t pause, release; /* tokens that identify a demand; 0: none */
    int64_t used_bytes;     /* memory on its devices at the last demand */
    int64_t deadline_us;    /* monotonic time of its revocation; 0: none */
    int64_t revoked;        /* its GPU processes must be killed */
    int64_t resizes;        /* of the report that it answers */
    int64_t share, resizing, crowded, charge, share_limit, bytes_limit; /* see struct loan_status */
    int64_t least_share, keep_share, left_share;                        /* likewise */
    int64_t suspend; /* a token like `pause`; only after an offer */
};

json_t *lease_report_encode(const struct lease_report *report); /* new reference */
json_t *lease_decision_encode(const struct lease_decision *decision);
/* An absent number is 0. ERR_PROTOCOL names the invalid field. */
int lease_report_decode(const json_t *message, struct lease_report *ret, struct err *e) WARN_UNUSED;
int lease_decision_decode(const json_t *message, struct lease_decision *ret,
                          struct err *e) WARN_UNUSED;
bool lease_name_valid(const char *name); /* printable ASCII without spaces, of bounded length */

#endif
