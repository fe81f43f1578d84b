/* A rack of a fabric: one service that attaches devices to this host.
 * Calls block. One thread at a time, except for interrupt(). */
#ifndef REITOS_POOL_FABRIC_H
#define REITOS_POOL_FABRIC_H

#include <stdbool.h>
#include <stdint.h>

#include "base/err.h"

#define FABRIC_BLOCKS_MAX 256 /* in one rack */
#define FABRIC_TEXT_SIZE 64
#define FABRIC_URI_SIZE 256

enum block_kind { BLOCK_GPU, BLOCK_NVME, BLOCK_KINDS };

enum block_state {
    BLOCK_UNKNOWN, /* its rack does not answer, or no longer lists it */
    BLOCK_FREE,
    BLOCK_ATTACHED,    /* to this host */
    BLOCK_PARTIAL,     /* linked to this host, but not composed */
    BLOCK_CHANGING,    /* the fabric is working on it */
    BLOCK_ELSEWHERE,   /* attached to another host, or reserved by another client */
    BLOCK_UNAVAILABLE, /* failed, disabled or unhealthy */
};

/* A resource block with one GPU or NVMe drive. All text but `uri` is printable ASCII. */
struct block {
    char uri[FABRIC_URI_SIZE];
    char model[FABRIC_TEXT_SIZE];
    char identity[FABRIC_TEXT_SIZE]; /* "GPU-" and the UUID, or a drive's serial number; or "" */
    char zone[FABRIC_TEXT_SIZE], pcie_switch[FABRIC_TEXT_SIZE]; /* "": not reported */
    enum block_kind kind;
    enum block_state state;
    bool reachable; /* it shares a zone with this host */
};

struct fabric {
    const struct fabric_ops *ops;
};

struct fabric_ops {
    /* Fills up to FABRIC_BLOCKS_MAX blocks, and returns their number. */
    int (*discover)(struct fabric *f, struct block *blocks, struct err *e);
    /* Succeeds once the fabric shows the block in that state, so it can be repeated. After an error
     * the change may have been applied wholly or in part. ERR_CONFLICT: the block is not free. */
    int (*set_attached)(struct fabric *f, const char *uri, bool attached, struct err *e);
    void (*interrupt)(struct fabric *f); /* fails the current and all later calls; any thread */
    void (*close)(struct fabric *f);
};

struct redfish_conf {
    const char *url;             /* scheme, host and port */
    const char *user, *password; /* NULL: no login */
    const char *ca;              /* PEM file; NULL: the system's certificate authorities */
    const char *system;          /* the Id, HostName or UUID of this host's ComputerSystem */
    int64_t timeout_us;          /* of each call */
};

/* Copies `conf`, and sends no request. ERR_CONFIG. */
int redfish_open(const struct redfish_conf *conf, struct fabric **ret, struct err *e) WARN_UNUSED;
/* Eight GPUs and four drives on two switches, in memory. All are free at first. */
struct fabric *simulated_fabric_open(void);

#endif
