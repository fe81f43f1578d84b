/* Shared by the files that implement `struct lend`. */
#ifndef REITOS_LEASE_LEND_OWN_H
#define REITOS_LEASE_LEND_OWN_H

#include "lease/lend.h"

#define CORES_MAX 4096
#define WAITS_MAX 100 /* cells that other nodes hear of */

struct lend {
    uv_loop_t *loop;
    struct lend_conf conf;
    struct remote *remote; /* with a broker; then `sched`, `devices` and `meter` are NULL */
    json_t *timeline;
    struct sched *sched;
    uint32_t node; /* this machine */
    struct devices *devices;
    uint32_t ndevices; /* that the scheduler knows */
    struct meter *meter;
    struct loop_timer *often; /* counters of processors turn over */
    uint32_t cores[CORES_MAX];
    bool taken[CORES_MAX]; /* as `cores` */
    size_t ncores;
    json_t *users; /* their numbers by name */
    struct groups *groups;
    struct loan **loans; /* by the scheduler's number of their cells */
    uint32_t nloans, nopen;
    uint64_t changes; /* of what others hear of this machine */
    struct loan *asking;
    struct list told; /* loans with something to be told */
    struct list
        idle;     /* loans whose kernels' processes are on devices without a cell, longest first */
    uint64_t bad; /* devices that are not lent */
    uint64_t held_back, leaving; /* see hotplug.h */
    struct loop_timer *soon;
    struct loop_timer *begun; /* somebody has begun to use what he has */
};

const char *lend_device_id(const struct lend *l, size_t index);
void lend_pause_soon(struct lend *l, struct loan *loan);
/* Whether a queued request is bound to one of the devices that `idle` occupies. */
bool residency_blocks_bound_request(const struct lend *l, const struct loan *idle);

#endif
