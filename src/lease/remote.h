/* The broker backend of `struct lend`. remote.c keeps the connection and the broker's description
 * of the host; remote_loan.c mirrors each loan. Private to this folder; loop thread only.
 *
 * Calls change local state and schedule a synchronization. Nothing is granted without a decision of
 * the broker, and nothing is taken away because the connection is lost.
 */
#ifndef REITOS_LEASE_REMOTE_H
#define REITOS_LEASE_REMOTE_H

#include "lease/broker_link.h"
#include "lease/broker_protocol.h"
#include "lease/lend_own.h"

struct remote {
    struct lend *lend;
    char *path;
    struct broker_link *link;     /* NULL while disconnected */
    bool ready, synced;           /* the inventory has arrived; all loans have been reported */
    char *fault;                  /* why it is not ready */
    int64_t dial_us;              /* monotonic time of the next connection attempt */
    int64_t serial;               /* the last one used, for requests and queries */
    json_t *inventory, *capacity; /* the last such messages; may be NULL */
    struct sched *checker;        /* a scheduler of the host's size, only for sched_check() */
    struct list loans, queries;
    struct loop_timer *timer;
};

struct remote_loan {
    struct list link;
    struct remote *remote;
    struct loan *loan;
    struct lease_report report, sent;
    struct lease_decision decision; /* all zero while disconnected */
    json_t *message;                /* that carried the decision */
    int64_t granted_serial;
    int64_t pausing;  /* the token of the pause in progress */
    int64_t ended_us; /* monotonic */
    bool leaving;     /* its processes see a GPU that is returning to the pool */
    bool revoked;     /* LOAN_REVOKED was delivered */
};

/* remote.c */
struct remote *remote_new(struct lend *l, const char *path);
void remote_free(struct remote *r); /* NULL-safe; all loans are closed */
void remote_wake(struct remote *r);
void remote_query(struct remote *r, bool history, lend_model_fn done, void *arg);
const char *remote_device_id(const struct remote *r, size_t index);
json_t *remote_room(struct remote *r);

/* remote_loan.c; these correspond to functions of lend.h and residency.h */
void remote_loan_open(struct remote *r, struct loan *loan); /* does nothing if it is open */
void remote_loan_ask(struct remote *r, struct loan *loan);
void remote_loan_end(struct loan *loan, int64_t ungated_pid);
void remote_loan_close(struct loan *loan);
void remote_loan_answer_pause(struct loan *loan, bool paused);
char *remote_loan_describe_wait(const struct loan *loan);
/* Carries out the last decision, which may call loan->tell, and reports any change. */
void remote_loan_sync(struct remote_loan *m);

#endif
