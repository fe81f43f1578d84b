/* The broker's side of `reitos admin`; docs/administration/lab-server.md describes the behaviour.
 * Private to this folder; loop thread only. */
#ifndef REITOS_BROKER_ADMIN_H
#define REITOS_BROKER_ADMIN_H

#include "base/list.h"
#include "broker/process.h"
#include "broker/rule.h"

struct account;
struct broker;
struct broker_client;

/* A reservation of this host, during its hours. */
struct reservation {
    struct rule rule;
    uint64_t devices;
    int64_t end_us;  /* wall clock */
    int64_t used_us; /* monotonic; when a member last held or awaited a GPU; 0: never */
    bool in_use;     /* others are barred from its devices */
    bool awaited;    /* a member waits for a GPU */
};

struct admin {
    char host[RULE_NAME_SIZE];
    struct rulebook book;
    struct reservation *reservations;
    size_t nreservations;
    bool draining;
    json_t *groups;      /* names, with @, that have had terms; NULL until there has been a rule */
    struct list calls;   /* requests that await an answer */
    struct list kills;   /* processes that must be gone by a deadline */
    struct relay *relay; /* NULL on a single host */
    uint64_t saved_changes; /* lend_changes() when fair-share history was last saved */
    bool saving_shares, shares_failed;
};

/* admin.c: life cycle, authorization and requests */
int admin_open(struct broker *b, struct err *e) WARN_UNUSED; /* before leases are restored */
void admin_tick(struct broker *b);
void admin_close(struct broker *b); /* after site_close() and loop_drain() */
bool admin_is_authorized(const struct broker *b, const struct account *account);
void admin_receive(struct broker_client *client, json_t *request); /* replies, now or later */
void admin_forget_client(struct broker_client *client);

/* admin_rules.c. Each returns the result for the client in *ret. */
int admin_add_rule(struct broker *b, enum rule_kind kind, const json_t *request, json_t **ret,
                   struct err *e) WARN_UNUSED;
/* With RULE_KINDS, `subject` is the ID of the rule. */
int admin_cancel_rules(struct broker *b, enum rule_kind kind, const json_t *request, json_t **ret,
                       struct err *e) WARN_UNUSED;
json_t *admin_rules_model(struct broker *b);

/* admin_store.c: files in the data folder */
int admin_load_rules(struct broker *b, struct err *e) WARN_UNUSED;
int admin_save_rules(struct broker *b, const struct rulebook *book, struct err *e) WARN_UNUSED;
void admin_log_change(struct broker *b, const char *by, const char *action, const char *detail);
/* Any thread. The most recent entries, as {log: [...]}. */
int admin_read_log(const char *data, const char *host, json_t **ret, struct err *e) WARN_UNUSED;
void admin_load_shares(struct broker *b);
void admin_save_shares(struct broker *b); /* in the background */

/* admin_relay.c: the other brokers of a site, through etcd */
struct relay_ops {
    /* An administrator on `origin` has made a request. Answer it with relay_reply(). */
    void (*called)(struct broker *b, const char *origin, const char *id, json_t *request);
    /* `host` has answered a relay_call(). */
    void (*replied)(struct broker *b, const char *id, const char *host, const json_t *part);
};
struct relay *relay_open(struct broker *b, const struct relay_ops *ops); /* borrows `ops` */
void relay_stop(struct relay *r); /* NULL-safe; before site_close(), after which it is free()d */
void relay_tick(struct relay *r);
void relay_publish_rules(struct relay *r);
void relay_call(struct relay *r, const char *id, json_t *request);
void relay_end_call(struct relay *r, const char *id);
void relay_reply(struct relay *r, const char *origin, const char *id, const json_t *part);

/* access.c */
bool access_covers(struct account *account, const char *subject); /* a user, or a group with @ */
bool access_is_barred(const struct reservation *reservation, struct account *account);
uint64_t access_barred_devices(struct broker *b, struct account *account);

/* terms.c: what the rules mean for each user now */
struct sched_limit terms_limit(struct broker *b, const char *subject); /* without suspensions */
void terms_apply(struct broker *b);
void terms_rules_changed(struct broker *b); /* also looks up group membership again */
void terms_send_allowances(struct broker *b, struct broker_client *only); /* NULL: to all */

/* reservations.c */
bool reservations_update(struct broker *b); /* returns whether barred devices may have changed */

/* enforcement.c: ends leases that break a limit or a reservation, and processes that must stop */
void enforcement_tick(struct broker *b);
void enforcement_kill_later(struct broker *b, const struct process *process, int64_t delay_us);
void enforcement_close(struct broker *b);

/* workloads.c: all users' kernels and jobs on this host */
int workloads_receive(struct broker_client *client, const json_t *message,
                      struct err *e) WARN_UNUSED;
json_t *workloads_model(struct broker *b); /* {kernels, hosts, users} */
int workloads_stop(struct broker *b, const json_t *request, json_t **ret,
                   struct err *e) WARN_UNUSED;

#endif
