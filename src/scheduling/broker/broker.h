/* The broker: one queue for the devices and cores of a host, shared by the shims of all users.
 * Clients are untrusted; see docs/administration/lab-server.md. Loop thread only. */
#ifndef REITOS_BROKER_BROKER_H
#define REITOS_BROKER_BROKER_H

#include <stdbool.h>
#include <uv.h>

#include "base/config/conf.h"

#define BROKER_LARGE_REQUEST_MAX 65536 /* bytes of a message with a token or a pool's snapshot */

/* All pointers are borrowed until broker_close(). */
struct broker_conf {
    const struct conf *options; /* devices, policy and limits */
    const char *socket, *data;
    const char *metrics_file;    /* NULL: metrics.prom in `data` */
    const char *site;            /* folder written by `reitos site join`; NULL: a single host */
    const char *admin_group;     /* whose members are administrators; NULL: none */
    const char *token_key_file;  /* NULL: clients are identified only by their uid */
    const char *host_name;       /* NULL: from `site`, or else the system's */
    int64_t revoke_after_us;     /* 0: never */
    int64_t unleased_timeout_us; /* 0: never */
    const struct broker_pool_ops *pool_ops; /* broker/pool_ops.h; NULL: there is no fabric */
    const struct pool_host_conf *pool;      /* for pool_ops->open() */
};

struct broker;
/* Restores the recorded leases and starts serving. ERR_CONFLICT: another broker uses `data`. */
int broker_open(uv_loop_t *loop, const struct broker_conf *conf, struct broker **ret,
                struct err *e) WARN_UNUSED;
void broker_close(
    struct broker *b); /* leases stay recorded for the next broker; not from a callback */

#endif
