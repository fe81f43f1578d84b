/* A pool of devices in a fabric, which are attached to this host on request; see
 * docs/tools/pools.md. Loop thread only. Requests run one at a time, and calls to the
 * fabric run in the thread pool.
 *
 * Invariants: a claim is in the journal before the fabric is asked to attach its device, and is
 * erased only after the fabric shows that the device is not attached. A device in use is never
 * detached. A request is committed entirely or not at all.
 */
#ifndef REITOS_POOL_POOL_H
#define REITOS_POOL_POOL_H

#include <uv.h>

#include "pools/fabric/hook.h"
#include "pools/fabric/request.h"

#define POOL_SIMULATED "simulated"
#define POOL_QUEUE_TIMEOUT_S 600

/* Strings are needed only during pool_open(). All but `urls` may be NULL. */
struct pool_conf {
    const char *urls;           /* one per rack, separated by commas; or POOL_SIMULATED */
    const char *credentials;    /* file with USER:PASSWORD, once or for each rack */
    const char *ca, *system;    /* see struct fabric_conf; the default system is the host name */
    const char *quota, *owners; /* see policy.h */
    const char *hook;           /* the site's program, or POOL_NO_HOOK; NULL: nvidia-smi drains */
    int64_t timeout_us;         /* of each step */
    bool peer_to_peer;          /* see struct fabric_conf */
    bool shares_drives;         /* a drive may go to another user than its last one */
    bool has_real_gpus;         /* the host's are not simulated */
};

/* The host's side. The functions may read the table, but must not submit requests. */
struct pool_host_ops {
    /* Claims or slots have changed. GPUs with a claim that is not attached must not be leased. */
    void (*changed)(void *arg);
    bool (*has_free_slot)(void *arg);                           /* for one more GPU */
    bool (*is_visible)(void *arg, const struct pool_device *d); /* after it was attached */
    /* The next call attaches `d`. Until another does, find_arrival() returns the identity of the
     * only device of that kind that the host has gained since, on the heap; or NULL. */
    void (*expect_arrival)(void *arg, const struct pool_device *d);
    char *(*find_arrival)(void *arg, const struct pool_device *d);
    void (*close_device)(void *arg, const struct pool_device *d); /* it has been drained */
    bool (*is_in_use)(void *arg, const struct pool_device *d);
    bool (*is_running)(void *arg, const char *process);
    char *(*find_path)(void *arg, const struct pool_device *d); /* its name on the host, or NULL */
};

struct pool;
/* Reads the journal in `data`. Nothing else happens until pool_start(). ERR_CONFIG, ERR_PARSE. */
int pool_open(uv_loop_t *loop, const struct pool_conf *conf, const char *data, struct pool **ret,
              struct err *e) WARN_UNUSED;
/* Finishes or undoes what the journal has in progress, and begins to serve requests. */
void pool_start(struct pool *p, const struct pool_host_ops *ops, void *arg);
void pool_close(struct pool *p); /* NULL-safe; drops requests without a reply; not in a callback */

const struct pool_table *pool_devices(const struct pool *p);
json_t *pool_report(const struct pool *p); /* the result of `list`; new reference */

/* Takes `reply`: {result}, or {error, text} and after a refusal also {nearest}. */
typedef void (*pool_reply_fn)(void *arg, json_t *reply);
/* Calls `done` once, possibly before it returns. */
void pool_submit(struct pool *p, json_t *message, const struct pool_caller *caller,
                 pool_reply_fn done, void *arg);
/* Drops the requests of `arg` without a reply. One that is not committed yet is rolled back. */
void pool_cancel(struct pool *p, const void *arg);

#endif
