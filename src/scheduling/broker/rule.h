/* An administrator's decision that lasts: a limit, priority, suspension, reservation or drain.
 *
 * A rule never changes, except that it may be cancelled. Rulebooks can therefore be merged in any
 * order, which is how the brokers of a site agree without a leader. Times are wall-clock
 * microseconds. No I/O; any thread.
 */
#ifndef REITOS_BROKER_RULE_H
#define REITOS_BROKER_RULE_H

#include "base/formats/json.h"
#include "broker/limit_change.h"

#define RULE_NAME_SIZE 128
#define RULE_ID_BYTES 4
#define RULE_PRIORITY_MAX 1000
#define RULE_DEFAULT "default" /* as a subject: each user */
#define RULES_MAX 1000         /* including cancelled ones, which are kept for a while */

enum rule_kind {
    RULE_LIMIT,
    RULE_PRIORITY,
    RULE_SUSPENSION,
    RULE_RESERVATION,
    RULE_DRAIN,
    RULE_KINDS
};

struct rule {
    char id[2 * RULE_ID_BYTES + 1];
    enum rule_kind kind;
    char subject[RULE_NAME_SIZE]; /* USER, @GROUP or RULE_DEFAULT; empty for a drain */
    char host[RULE_NAME_SIZE];    /* of a reservation or drain */
    char by[RULE_NAME_SIZE];
    int64_t created_us, until_us, cancelled_us; /* the last two: 0 for never */
    struct limit_change limit;
    int64_t priority;
    /* a reservation */
    int64_t gpus, from_us, length_us;
    int64_t idle_us; /* others get its GPUs when it has been unused for this long */
    bool weekly;
};

struct rulebook {
    struct rule *rules; /* oldest first; heap */
    size_t count;
};

/* rule.c */
bool rule_is_current(const struct rule *rule, int64_t now_us); /* neither expired nor cancelled */
/* The end of the reservation's hours that include `us`, or 0 outside them. */
int64_t rule_reserved_until(const struct rule *rule, int64_t us);
char *rule_describe(const struct rule *rule); /* a phrase for people; heap */
json_t *rule_model(const struct rule *rule);  /* for `reitos admin rules`; a new reference */
json_t *rule_encode(const struct rule *rule); /* a new reference */
int rule_decode(const json_t *json, struct rule *ret, struct err *e) WARN_UNUSED; /* ERR_PARSE */

/* rule_request.c. Fills in what `request` says (see docs/reference/openapi.yaml), for a rule that
 * has its kind and creation time. `current` is as for limit_change_parse(). ERR_INVALID. */
int rule_read_request(struct rule *rule, const json_t *request, const struct sched_limit *current,
                      struct err *e) WARN_UNUSED;

/* rulebook.c */
struct rulebook rulebook_copy(const struct rulebook *book, int64_t now_us); /* omits old rules */
void rulebook_add(struct rulebook *book, const struct rule *rule); /* cancels what it replaces */
json_t *rulebook_encode(const struct rulebook *book);              /* a new reference */
/* Returns whether `book` changed, or ERR_PARSE, and then leaves it alone. */
int rulebook_merge(struct rulebook *book, const json_t *encoded, int64_t now_us,
                   struct err *e) WARN_UNUSED;
/* Applies the current limit rules for exactly this subject, oldest first. */
void rulebook_amend_limit(const struct rulebook *book, const char *subject, int64_t now_us,
                          struct sched_limit *limit);
/* ERR_CONFLICT: with this reservation, more than the host's `gpus` would be reserved at a time. */
int rulebook_check_reservation(const struct rulebook *book, const struct rule *rule, int64_t gpus,
                               struct err *e) WARN_UNUSED;

#endif
