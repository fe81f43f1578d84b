/* The back end of `struct lend` that schedules this host, in a shim without a broker and in the
 * broker. Private to this folder; loop thread only. */
#ifndef REITOS_LEASE_LOCAL_H
#define REITOS_LEASE_LOCAL_H

#include "lease/backend.h"

#define CORES_MAX 4096
/* The first Monday after the epoch: the periods of limits count from then. */
#define MONDAY_US (4 * 86400 * SCHED_SECOND)

struct local {
    struct lend *lend;
    struct sched *sched; /* NULL until local_start(), as are `devices`, `meter` and `groups` */
    uint32_t node;       /* this host */
    struct devices *devices;
    int64_t reported_us;             /* monotonic: when they were last polled for a report, */
    uint64_t reported_state;         /* and a digest of the tenants' memory at that time */
    uint64_t held_back;              /* see hotplug.h */
    uint64_t outside[SCHED_DEVICES]; /* bytes that programs outside the queue use */
    struct meter *meter;
    uint32_t cores[CORES_MAX]; /* the system's numbers */
    bool taken[CORES_MAX];     /* indexed like `cores` */
    size_t ncores;
    json_t *users; /* the scheduler's numbers, by name */
    json_t *terms; /* those of them who have terms: why devices are barred, or "" */
    struct groups *groups;
    struct loan **loans; /* by the scheduler's number of their cells; has gaps */
    uint32_t nloans;
    struct loan *asking; /* is being submitted, and has no number yet */
    struct list records; /* all loans that have one */
    struct list events;  /* loans with a pending event */
    struct list idle;    /* loans that occupy devices without a lease, longest first */
    int64_t release_timeout_us;
    struct loop_timer *event_timer;
    struct loop_timer *plan_timer;  /* see local_demand_releases() */
    struct loop_timer *poll_timer;  /* energy counters wrap around if they are not read */
    struct loop_timer *start_timer; /* measures after a period of use has started */
};

/* A loan's `record`. */
struct local_loan {
    struct loan *loan;
    struct list link, event_link, idle_link;
    uint32_t user;                /* the scheduler's number */
    int64_t refused_until_us;     /* monotonic: until then, other tenants are evicted instead */
    enum sched_eviction eviction; /* as the scheduler knows it, */
    bool holds;                   /* and likewise */
    uint32_t owner, cell;         /* the scheduler's numbers of the kernel and of the request */
    bool fresh;                   /* its period of use is metered from the next measurement on */
};

/* local.c: the scheduler's decisions */
void local_install(struct lend *l); /* without a scheduler: it rejects every request */
int local_start(struct lend *l, const struct lend_conf *conf, struct err *e) WARN_UNUSED;
struct local *local_backend(const struct lend *l); /* asserts that this is the back end */
struct local_loan *local_record(const struct loan *loan);
struct loan *local_idle_loan(const struct list *link);     /* an element of `idle` */
void local_notify(struct local *local, struct loan *loan); /* LOAN_WANTED, unless one is pending */

/* local_contention.c: who is in whose way */
/* How long a tenant may take to release its devices: REITOS_RELEASE_TIMEOUT, or the default. */
int64_t local_read_release_timeout_us(void);
/* Devices that are withheld, granted, or occupied by an idle tenant that cannot leave. */
int local_count_unavailable(const struct local *local);
void local_describe(struct local *local, struct loan *loan); /* passes its `tenant` on */
/* Passes the scheduler's demands on to the loans, now and whenever time alone changes them. */
void local_demand_releases(struct local *local);
void local_demand_releases_soon(struct local *local);
bool local_contended(const struct lend *l, const struct loan *loan);
/* "gpu=1 cpu=2", or for an elastic request "1.5 GiB of GPU memory". */
void local_describe_request(const struct lend *l, const struct loan *loan, char out[NEED_TEXT_MAX]);
/* Returns the seconds until preemption is expected to serve the request, or -1 if unknown. */
int64_t local_expected_wait_s(const struct lend *l, const struct loan *loan);
char *local_describe_wait(struct lend *l, const struct loan *loan);

/* local_users.c: users and groups */
uint32_t local_user_number(struct local *local, const char *name); /* registers a new user */
void local_restore_hours(struct local *local);
json_t *local_users_model(struct local *local); /* `users` of lend_room() */
void local_elsewhere(struct lend *l, const json_t *users);

/* local_terms.c: limits that change */
json_t *local_allowance(struct lend *l, const char *user);
uint64_t local_permitted_devices(const struct lend *l, const struct loan *loan);
const char *local_why_barred(const struct lend *l, const struct loan *loan); /* or "" */
uint64_t local_bytes_limit(struct local *local, const struct loan *loan);    /* as in its status */
const char *local_limiting_group(const struct lend *l, const struct loan *loan);

/* local_status.c: reports */
void local_query(struct lend *l, bool history, lend_model_fn done, void *arg);
json_t *local_room(struct lend *l);

#endif
