/* State shared by the files of the broker. Loop thread only; times are monotonic microseconds.
 *
 * Invariants: a grant is in the ledger before it is announced; a closed connection frees no device;
 * NVML is polled before a device changes hands, and what foreign processes use is not granted.
 *
 * A file calls only files that come after it here. Events go upwards through operation tables
 * (struct relay_ops, struct broker_pool_ops) and the scheduler's callbacks.
 *
 *     life cycle       broker, client; a pool (tools/pools/broker)
 *     administration   admin, admin_rules, admin_relay, workloads, enforcement, terms, reservations
 *     leases           revocation, recovery, lease
 *     announcements    publish, decision, lease_record, status
 *     accounting       unleased, metrics, running_usage, admin_store, access, peer, account
 */
#ifndef REITOS_BROKER_BROKER_OWN_H
#define REITOS_BROKER_BROKER_OWN_H

#include "base/io/listener.h"
#include "broker/admin.h"
#include "broker/broker.h"
#include "broker/container.h"
#include "broker/identities.h"
#include "broker/ledger.h"
#include "broker/pool_ops.h"
#include "broker/site.h"
#include "device/usage.h"
#include "lease/broker_link.h"

#define CHARGE_INTERVAL_US (60 * SCHED_SECOND) /* between log entries for time without a lease */

/* A Unix user, or one of the Hub's. Lives as long as the broker. */
struct account {
    struct list link;
    uid_t uid; /* or an ID of identities.h */
    char *name;
    json_t *memberships;   /* {@GROUP: whether it is a member}; a cache */
    bool is_administrator; /* at its last connection; only for display */
    unsigned clients, leases;
    int64_t budget_us; /* rate limit: when its requests so far will have been paid for */
    int64_t logged_us; /* its last rejection in the log */
    struct account_totals {
        double leases, gpu_seconds, wait_seconds, unleased_seconds, joules, revocations, rejections;
    } totals;
};

struct broker_client {
    struct list link;
    struct broker *broker;
    struct account *account;
    struct process process; /* with its account's uid */
    char pod[POD_UID_SIZE]; /* empty outside Kubernetes */
    int depth;              /* see container_depth() */
    bool needs_token, is_refused;
    struct broker_link *connection;
    int64_t hello_deadline_us;    /* 0 after the hello */
    json_t *capacity, *allowance; /* the last ones sent */
    bool is_shim;                 /* it lists its kernels and obeys demands */
    json_t *kernels;              /* by ID, as it has described them */
    int64_t memory_mib;           /* of all of them */
};

/* The broker's half of a loan: one kernel or job. */
struct lease {
    struct list link;
    struct broker *broker;
    struct account *account;
    struct broker_client *client; /* NULL while its owner is disconnected */
    struct process owner;
    /* report.pids and report.pid, as far as they belong to the account */
    struct process processes[LEASE_PROCESSES_MAX + 1];
    pid_t reported_pids[LEASE_PROCESSES_MAX + 1]; /* the same, in the owner's PID namespace */
    struct loan loan;
    struct lease_report report;
    struct lease_decision decision, sent;
    char *denial, *sent_text;
    bool has_prefetched; /* a report has said that its tenant can */
    uint64_t vacating;   /* devices that it is giving up */
    size_t slot;
    struct ledger_record recorded;
    int64_t blocked_us; /* for how long it has ignored demands, since others began to wait */
    int64_t unpaid_us;  /* device-microseconds of that which are still to be charged */
    bool kill_failed;
    int64_t exhausted_us; /* since when it has had GPUs beyond its quota; 0: it has not */
    struct displacement { /* from a reserved GPU */
        enum {
            DISPLACEMENT_STARTED,
            DISPLACEMENT_WARNED,
            DISPLACEMENT_DEMANDED,
            DISPLACEMENT_KILLED
        } step;
        int64_t since_us; /* of this step; 0: it is in nobody's way */
        bool preempted;
    } displacement;
};

/* The devices that it is granted, or occupies while idle. */
static inline uint64_t lease_occupied(const struct lease *lease)
{
    return loan_occupied(&lease->loan);
}

struct broker {
    uv_loop_t *loop;
    struct broker_conf conf;
    char *data; /* absolute */
    struct lend *lend;
    struct site *site;             /* NULL on a single host */
    struct identities *identities; /* NULL without a token key */
    struct list strangers;         /* temporary accounts of pods that have not authenticated */
    const struct broker_pool_ops *pool_ops; /* NULL unless a pool is open */
    struct pool_host *pool;                 /* private to those operations */
    struct admin admin;
    struct ledger *ledger;
    bool slot_used[LEDGER_SLOTS];
    struct listener listener;
    uv_poll_t *acceptor;
    struct loop_timer *ticker, *publisher;
    struct list accounts, clients, leases, intrusions;
    json_t *inventory;
    uint64_t devices;  /* all of them */
    uint64_t detached; /* slots of the pool that hold no GPU */
    uint64_t ticks;
    int64_t tick_us;
    struct err ledger_fault;
    bool serving; /* the recorded leases have been restored */
    bool homes_changed, writing_metrics, metrics_failed;
    bool has_running_usage, running_usage_failed;
};

/* account.c */
struct account *account_get(struct broker *b, uid_t uid);
bool account_spend(struct account *account, unsigned requests); /* false: over its rate limit */
void account_log_usage(struct broker *b, struct account *account, struct usage_entry entry);
/* Logs and charges device time that the scheduler has not counted. `kernel` NULL: unleased use. */
void account_charge(struct broker *b, struct account *account, const char *kernel,
                    int64_t device_us);

/* client.c */
struct broker_client *broker_client_open(struct broker *b, int fd); /* takes fd; NULL: refused */
/* Handles one message. After an error the client must be closed. */
int broker_client_receive(void *client, json_t *message, struct err *e);
void broker_client_close(struct broker_client *client);
void broker_client_reject(struct broker_client *client, const char *why); /* also closes it */

/* peer.c */
void peer_identify(struct broker_client *client, pid_t pid, uid_t uid); /* sets its account */
/* Moves a container's client to the account that its token names. */
int peer_authenticate(struct broker_client *client, const json_t *hello, struct err *e) WARN_UNUSED;
void peer_forget_strangers(struct broker *b, bool all);                  /* the idle ones, or all */
uid_t peer_owner(const struct broker *b, const struct process *process); /* its account's uid */
/* Identifies processes by the PIDs that the client knows them by, and overwrites `pids`. A process
 * of another user, or outside the client's PID namespace, is all zero. */
void peer_find_processes(struct broker_client *client, pid_t *pids, size_t count,
                         struct process *out);

/* lease.c */
struct lease *lease_new(struct broker *b, const struct process *owner, const char *kernel,
                        size_t slot);
int lease_receive_report(struct broker_client *client, const json_t *message, struct err *e);
void lease_detach(struct lease *lease); /* its connection is lost */
void lease_vacate(struct lease *lease); /* frees all its resources */
void lease_close(struct lease *lease);  /* vacates it, erases its record and frees it */
void lease_deny(struct lease *lease, int code, const char *why); /* its waiting request */
void lease_free(struct lease *lease);                            /* keeps its record */
void lease_settle(struct lease *lease);                          /* charges unpaid_us */
/* Counts a suspension as failed if the client has not answered in time. */
void lease_check_suspension(struct lease *lease);

/* broker.c */
void broker_tick(void *arg); /* the periodic work of the broker `arg`; its ticker calls this */

/* publish.c */
void publish_now(struct broker *b); /* records and announces what has changed */
void publish_soon(struct broker *b);
void publish_records(struct broker *b, bool usage);      /* lease_record() for all leases */
void publish_decisions(struct broker *b, bool progress); /* decision_announce() for all leases */

/* decision.c */
/* Sends a changed decision. A change only of the queue position needs `progress`. */
void decision_announce(struct lease *lease, bool progress);
/* Denies a report for which there is no lease. `code` is an enum err_code. */
void decision_send_refusal(struct broker_client *client, const struct lease_report *report,
                           int code, const char *why);

/* lease_record.c. With `usage`, the time and energy used so far are recorded too. */
int lease_record(struct lease *lease, bool usage, struct err *e) WARN_UNUSED;

/* recovery.c */
void recovery_restore(struct broker *b);

/* revocation.c */
void revocation_check(struct lease *lease, int64_t elapsed_us); /* may close the lease */

/* unleased.c */
extern const struct device_audit unleased_audit;
/* Charges and forgets unleased use that was last seen before `poll_us`. */
void unleased_settle(struct broker *b, int64_t poll_us);
json_t *unleased_model(struct broker *b); /* [{user, device, pid, seconds}] */

/* status.c */
/* Polls the devices, and publishes a new inventory if there are more. */
int status_update_inventory(struct broker *b, struct err *e) WARN_UNUSED;
void status_send_capacity(struct broker *b, struct broker_client *only); /* NULL: to all */
json_t *status_model(struct broker_client *client, bool history);

/* running_usage.c */
struct account_totals running_usage_totals(struct broker *b, const struct account *account);
void running_usage_log_wait(struct lease *lease); /* its request ended without a grant */
void running_usage_publish(struct broker *b);     /* for `reitos usage` */

/* metrics.c */
void broker_write_metrics(struct broker *b); /* in the background */

#endif
