/* What users have and have had, so that a policy can be fair to them, and limits be kept. Part of
 * the scheduler; see sched.h for limits. */
#ifndef REITOS_SCHED_USERS_H
#define REITOS_SCHED_USERS_H

#include "sched/sched.h"

struct user;
struct users {
    struct user *items; /* by number */
    uint32_t n;
    uint64_t devices, cores, memory; /* of all nodes */
    double weight;                   /* of what is used now; that of earlier has weighed less */
    int64_t half_life, since;        /* the weight was 1 then */
    int64_t now;
    uint64_t pass; /* through the queue */
    struct sched_limit limit;
};

void users_free(struct users *u);
void users_node(struct users *u, const struct sched_size *size);
/* To be called before anything that changes who has what. */
void users_now(struct users *u, int64_t now);
void users_had(struct users *u, uint32_t user, int64_t device_us);
struct sched_use users_use(struct users *u, uint32_t user);
void users_elsewhere(struct users *u, uint32_t user, const struct sched_use *use);
void users_charge(struct users *u, uint32_t user, uint32_t devices, int64_t us);
void users_take(struct users *u, uint32_t user, const struct sched_need *need);
void users_give(struct users *u, uint32_t user, const struct sched_need *need);

/* The part of everything that a user has had lately. Cells that are asked about in one pass through
 * the queue count for those behind them. */
void users_pass(struct users *u);
double users_share(struct users *u, uint32_t user, const struct sched_need *need);

/* From now on what this user has counts for the group, too. `limit` is borrowed. */
void users_join(struct users *u, uint32_t user, uint32_t group, const struct sched_limit *limit);
/* With that, who would have more at once than allowed? */
enum sched_whose users_beyond(const struct users *u, uint32_t user, const struct sched_need *need);
/* ERR_LIMIT: it is more than anybody may have at once. */
int users_ever(const struct users *u, const struct sched_need *need, struct err *e) WARN_UNUSED;
/* ERR_LIMIT: it is more than this user or the group may ever have, or the hours are used up. */
int users_check(struct users *u, uint32_t user, const struct sched_need *need,
                struct err *e) WARN_UNUSED;

#endif
