/* The part of `struct lend` that concerns memory resident on GPUs: who is in whose way, preemption,
 * and the state of the devices. Loop thread only. Device sets have a bit for each device. */
#ifndef REITOS_LEASE_RESIDENCY_H
#define REITOS_LEASE_RESIDENCY_H

#include "lease/lend.h"

/* `gated`: the owner has processes that initialized CUDA. `resident`: they have memory on a GPU. */
void residency_update(struct lend *l, struct loan *loan, bool gated, bool resident);
bool residency_wanted(const struct loan *loan);        /* it is idle on a GPU and must release it */
bool residency_is_background(const struct loan *loan); /* a worker of a sticky context */
/* Whether a request waits for memory that this loan occupies. A background job does
 * not contend for the lease of another one, or they would swap at every call. */
bool residency_contended(const struct lend *l, const struct loan *loan);
void residency_set_preemptible(struct lend *l, struct loan *loan, bool preemptible);
/* Answers `preempting`: the loan is paused or, if its memory is still there, keeps running. */
void residency_finish_preemption(struct lend *l, struct loan *loan);
void residency_describe(struct lend *l, struct loan *loan, const struct loan_tenant *tenant);
/* For the broker, if there is one: `pids` of struct lease_report. After residency_describe(). */
void residency_set_processes(struct lend *l, struct loan *loan, const int32_t *pids);

bool residency_is_shared(const struct lend *l);         /* GPUs are shared by memory */
uint64_t residency_idle_contexts(const struct lend *l); /* see struct lend_conf */
/* Requests another share of its one device for a granted loan; see sched_resize(). The status has
 * the answer, at once or after LOAN_WANTED. */
void residency_resize(struct lend *l, struct loan *loan, uint32_t share);
/* Reduces the share that the loan occupies without a lease. A larger one is ignored. */
void residency_shrink_idle(struct lend *l, struct loan *loan, uint32_t share);
/* Whether the broker has been away for longer than a restart takes, so that nothing is decided. */
bool residency_unreachable(const struct lend *l);

/* For choosing home GPUs: the load on `device` of one loan, and of all outside this shim. */
unsigned residency_load(const struct loan *loan, uint64_t home, uint64_t device);
unsigned residency_load_elsewhere(const struct lend *l, uint64_t device);
/* The broker's GPUs that this pod was not given. They also count as lost. */
uint64_t residency_inaccessible_devices(const struct lend *l);
/* Why the broker can lease none of this pod's GPUs, as a static string; NULL if it can. */
const char *residency_unmanaged(const struct lend *l);
unsigned residency_gpu_count(const struct lend *l); /* that responded to the last poll */
bool residency_devices_known(const struct lend *l); /* false until the broker has run once */
/* Why the loan waits, for its user; the caller frees it. NULL if it does not wait. */
char *residency_describe_wait(struct lend *l, const struct loan *loan);

/* What a set of tenants occupies on one device. */
struct footprint {
    uint32_t share, running; /* thousandths: of all, and of those with a lease */
    uint64_t evictable;      /* bytes of those that have not refused to leave */
};
void residency_add_footprint(struct footprint *sum, const struct loan *loan, uint64_t device);
/* That of the tenants of all other shims. */
struct footprint residency_footprint_elsewhere(const struct lend *l, uint64_t device);

/* Bytes of all `devices` without the driver's reserve, as CUDA reports them; 0: unknown. */
uint64_t residency_capacity(const struct lend *l, uint64_t devices);
/* What programs outside the queue left of that at the last poll. Shares are thousandths of this. */
uint64_t residency_usable(const struct lend *l, uint64_t devices);
/* Those programs on one device, as in struct device. Valid until the next poll. */
const char *residency_outside_names(const struct lend *l, uint64_t device);
uint64_t residency_same_model(const struct lend *l, uint64_t device); /* other whole GPUs like it */
json_t *residency_models(const struct lend *l); /* {name: true} of all devices; a new reference */
uint32_t residency_running_share(const struct lend *l, uint64_t device); /* that grants reserve */
/* For the broker: polls NVML, within its deadline. */
uint64_t residency_used_bytes(struct lend *l, uint64_t devices);
/* Polls NVML likewise. With a broker, it reports the broker's last poll. */
uint64_t residency_responding_devices(struct lend *l);
/* These report the last poll. Withheld devices are lost, or left to a foreign process. */
uint64_t residency_lost_devices(const struct lend *l);
uint64_t residency_withheld_devices(const struct lend *l);
char *residency_device_list(const struct lend *l, uint64_t devices); /* "UUID,UUID"; heap */

#endif
