/* The broker backend of `struct lend`. remote.c keeps the connection and the broker's description
 * of the host; remote_loan.c mirrors each loan. Private to this folder; loop thread only.
 *
 * Calls change local state and schedule a synchronization. Nothing is granted without a decision of
 * the broker, and nothing is taken away because the connection is lost.
 */
#ifndef REITOS_LEASE_REMOTE_H
#define REITOS_LEASE_REMOTE_H

#include "lease/backend.h"
#include "lease/broker_link.h"
#include "lease/broker_protocol.h"

struct remote {
    struct lend *lend;
    char *path;
    struct broker_link *link;     /* NULL while disconnected */
    bool ready, synced;           /* the inventory has arrived; all loans have been reported */
    char *fault;                  /* why it is not ready */
    int64_t dial_us;              /* monotonic time of the next connection attempt */
    int64_t lost_us;              /* monotonic time at which it last ceased to be ready */
    int64_t serial;               /* the last one used, for requests and queries */
    json_t *inventory, *capacity; /* the last such messages; may be NULL */
    json_t *allowance;            /* likewise */
    bool is_pod;                  /* it has a pod's token */
    uint64_t inaccessible;        /* devices of the inventory that this process cannot see */
    struct sched *checker;        /* a scheduler of the host's size, only for sched_check() */
    struct list loans, queries;
    struct loop_timer *timer;
};

/* A loan's `record`. */
struct remote_loan {
    struct list link;
    struct remote *remote;
    struct loan *loan;
    struct lease_report report, sent;
    struct lease_decision decision; /* all zero while disconnected */
    json_t *message;                /* that carried the decision */
    int64_t granted_serial;
    int64_t pausing;    /* the token of the pause in progress */
    int64_t suspending; /* likewise, of the suspension */
    int64_t ended_us;   /* monotonic */
    bool leaving;       /* its processes see a GPU that is returning to the pool */
    bool revoked;       /* LOAN_REVOKED was delivered */
};

/* remote.c */
void remote_start(struct lend *l, const char *path); /* replaces the back end */
struct remote *remote_backend(const struct lend *l); /* asserts that this is the back end */
void remote_wake(struct remote *r);

/* remote_loan.c; see struct lend_ops */
int remote_loan_ask(struct lend *l, struct loan *loan, struct err *e);
struct loan_usage remote_loan_again(struct lend *l, struct loan *loan);
void remote_loan_end(struct lend *l, struct loan *loan, bool stays, int64_t pid);
void remote_loan_close(struct lend *l, struct loan *loan);
void remote_loan_changed(struct lend *l, struct loan *loan);
void remote_loan_note_cell(struct lend *l, struct loan *loan, int64_t cell, int64_t run_us);
void remote_loan_set_processes(struct lend *l, struct loan *loan, const int32_t *pids);
void remote_loan_described(struct lend *l, struct loan *loan);
void remote_loan_resize(struct lend *l, struct loan *loan);
void remote_loan_set_preemptible(struct lend *l, struct loan *loan, bool preemptible);
void remote_loan_finish_preemption(struct lend *l, struct loan *loan);
void remote_loan_suspension_failed(struct lend *l, struct loan *loan);
uint32_t remote_loan_place(const struct lend *l, const struct loan *loan);
enum sched_whose remote_loan_limited(const struct lend *l, const struct loan *loan);
bool remote_loan_contended(const struct lend *l, const struct loan *loan);
char *remote_loan_describe_wait(struct lend *l, const struct loan *loan);
/* Carries out the last decision, which may call loan->tell, and reports any change. */
void remote_loan_sync(struct remote_loan *m);

#endif
