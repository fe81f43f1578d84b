/* The interface between `struct lend` and its back ends: local.h, which schedules this host, and
 * remote.h, which forwards to a broker. Private to this folder; loop thread only. */
#ifndef REITOS_LEASE_BACKEND_H
#define REITOS_LEASE_BACKEND_H

#include "lease/lend.h"
#include "lease/loan_transitions.h"
#include "lease/residency.h"

#define WAITS_MAX 100 /* waiting cells that are reported to other nodes */

/* Unless described here, an operation implements the function of that name in lend.h, residency.h,
 * allowance.h or hotplug.h. */
struct lend_ops {
    /* Applies what may change while loans are open. Returns whether nothing else differs. */
    bool (*reconfigure)(struct lend *l, const struct lend_conf *conf);
    void (*destroy)(struct lend *l); /* frees l->backend; all loans are closed */

    int (*check)(const struct lend *l, const struct sched_need *need, struct err *e);
    int (*ask)(struct lend *l, struct loan *loan, struct err *e);
    struct loan_usage (*again)(struct lend *l, struct loan *loan);
    /* With `stays`, the owner's processes remain on the devices; `pid` is as for loan_stay(). */
    void (*end)(struct lend *l, struct loan *loan, bool stays, int64_t pid);
    void (*close)(struct lend *l, struct loan *loan); /* it has ended; frees loan->record */
    void (*set_preemptible)(struct lend *l, struct loan *loan, bool preemptible);
    void (*resize)(struct lend *l, struct loan *loan); /* to loan->share; it is granted */

    /* These follow the change of the loan's status. */
    void (*runs)(struct lend *l, struct loan *loan);
    void (*left)(struct lend *l, struct loan *loan);
    void (*shrunk)(struct lend *l, struct loan *loan);    /* its `left_share` */
    void (*described)(struct lend *l, struct loan *loan); /* its `tenant` */
    void (*stays)(struct lend *l, struct loan *loan);
    void (*finish_preemption)(struct lend *l, struct loan *loan);
    void (*offered)(struct lend *l, struct loan *loan); /* or withdrawn; see suspension.h */
    void (*suspension_failed)(struct lend *l, struct loan *loan);
    void (*forget_run)(struct lend *l, struct loan *loan);

    uint32_t (*place)(const struct lend *l, const struct loan *loan);
    enum sched_whose (*limited)(const struct lend *l, const struct loan *loan);
    bool (*contended)(const struct lend *l, const struct loan *loan);
    char *(*describe_wait)(struct lend *l, const struct loan *loan); /* it waits or is paused */

    const char *(*device_id)(const struct lend *l, size_t index);
    const char *(*device_name)(const struct lend *l, size_t index);
    uint64_t (*device_bytes)(const struct lend *l, size_t index);
    uint64_t (*outside_bytes)(const struct lend *l, size_t index);
    const char *(*outside_names)(const struct lend *l, size_t index);
    uint32_t (*running_share)(const struct lend *l, size_t index);
    bool (*device_lost)(const struct lend *l, size_t index); /* at the last poll */
    bool (*simulates)(const struct lend *l);
    void (*query)(struct lend *l, bool history, lend_model_fn done, void *arg);
    json_t *(*room)(struct lend *l);
    json_t *(*allowance)(struct lend *l, const char *user);

    /* Optional: for a back end that schedules. */
    void (*look)(struct lend *l);
    void (*poll_devices)(struct lend *l);
    void (*charge)(struct lend *l, const char *user, uint32_t devices, int64_t us);
    void (*elsewhere)(struct lend *l, const json_t *users);

    /* Optional: for a back end whose scheduler is in another process. */
    bool (*unreachable)(const struct lend *l);
    void (*note_cell)(struct lend *l, struct loan *loan, int64_t cell, int64_t run_us);
    void (*set_processes)(struct lend *l, struct loan *loan, const int32_t *pids);
    unsigned (*load_elsewhere)(const struct lend *l, uint64_t device);
    struct footprint (*footprint_elsewhere)(const struct lend *l, uint64_t device);
    bool (*devices_known)(const struct lend *l);
    uint64_t (*inaccessible)(const struct lend *l);
    const char *(*unmanaged)(const struct lend *l);
    const char *(*pool_broker)(const struct lend *l);
    bool (*send)(struct lend *l, json_t *message); /* borrows it */
};

struct lend {
    uv_loop_t *loop;
    const struct lend_ops *ops; /* until lend_set(), a local back end without a scheduler */
    void *backend;
    bool is_set;
    json_t *timeline;
    void (*listener)(void *arg, const json_t *message); /* see lend_listen(); may be NULL */
    void *listener_arg;
    /* The back end keeps these up to date. */
    struct lend_conf conf;
    bool suspends;     /* see suspension_enabled() */
    uint32_t nopen;    /* loans that have a record */
    uint32_t ndevices; /* that the scheduler knows */
    uint64_t bad;      /* devices that are withheld */
    uint64_t leaving;  /* see hotplug.h */
    uint64_t changes;  /* see lend_changes() */
};

/* Destroys the current back end, if any, and installs this one. */
void lend_replace_backend(struct lend *l, const struct lend_ops *ops, void *backend);
json_t *lend_device_ids(const struct lend *l, uint64_t devices); /* new reference to an array */

#endif
