/* Holds a shim's kernels and jobs to their user's limits while they run, lists them for the broker,
 * and carries out its demands. It polls only while there is something to watch. Loop thread only.
 */
#ifndef REITOS_SHIM_SUPERVISOR_H
#define REITOS_SHIM_SUPERVISOR_H

#include "shim/kernel.h"

struct gpu_tenant;

struct supervisor {
    const struct kernel_host *host;
    struct list *kernels; /* the shim's */
    struct loop_timer *timer;
    uint64_t lend_changes;
    bool has_broker;    /* one that lists kernels */
    json_t *allowances; /* by user, for one poll */
    json_t *reported;   /* by kernel ID: what the broker was last told */
    /* the snapshot of running leases */
    int64_t usage_us;
    bool has_usage, usage_failed;
    /* supervisor_quota.c */
    json_t *warnings; /* by kernel ID or job name: {lease, time} */
    struct list kills;
    /* supervisor_memory.c */
    json_t *memory;               /* by kernel ID: {pid, mib, baseline_mib} */
    struct memory_survey *survey; /* in progress */
    int64_t survey_us;            /* monotonic; no survey starts before this */
    int64_t surveyed_us;          /* monotonic; when the last one ended */
    bool memory_stale;
};

struct supervisor *supervisor_new(const struct kernel_host *host, struct list *kernels);
void supervisor_free(struct supervisor *s);           /* before lend_free() */
void supervisor_kernel_changed(struct supervisor *s); /* also when it has gone */
void supervisor_poll_leases(struct supervisor *s);    /* cheap; call it in each loop iteration */

/* The rest is for the supervisor's own files. */

const json_t *supervisor_allowance(struct supervisor *s, const char *user); /* borrowed; or NULL */

/* supervisor_usage.c */
bool supervisor_publish_usage(struct supervisor *s); /* returns whether there are leases */

/* supervisor_quota.c */
bool supervisor_enforce_quotas(struct supervisor *s); /* returns whether to keep polling */
void supervisor_obey(struct supervisor *s, const json_t *demand); /* warn, yield or stop */
void supervisor_forget_kills(struct supervisor *s);

/* supervisor_memory.c */
/* `for_report`: measure also without a limit. Returns whether to keep polling. */
bool supervisor_watch_memory(struct supervisor *s, bool for_report);
void supervisor_abandon_survey(struct supervisor *s);

#endif
