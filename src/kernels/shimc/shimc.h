/* A connection to reitos-shim: start, talk to and stop kernels. Used by the daemon and by the
 * command line (run, ps, kill, log, kernel-proxy).
 *
 * The shim of a data folder listens on <data>/run/shim.sock. It tells its clients when a kernel's
 * journal has grown; clients read the journal files themselves (journal/journal.h) at the path
 * given by shimc_journal_dir(). Loop thread only. All callbacks run on the loop, never inside the
 * call that caused them. Requests have a deadline.
 *
 * Kernel model, as the shim reports it (JSON object):
 *   id, name (kernelspec), state ("starting" | "idle" | "busy" | "restarting" | "asleep" | "dead"),
 *   reason ("" or why it died: "killed by signal 9 (SIGKILL)", "exit code 1", "out of memory"),
 *   via ("zygote" | "spare" | "spawn"), pid, started, last_activity (ISO text), head (journal
 *   seq), acked, missed_beats (heartbeats without an answer), journal_error ("" or why its output
 *   cannot be written now: it waits in memory, at most 64 MiB), waiting (queued cells),
 *   running (msg_id or ""), running_seq (journal position of that request, 0 when none),
 *   execution_count, heard (msg_id of the last cell that the daemon has sent; "" none),
 *   keeps_state (whether a process that follows a crash restores; null before it has served),
 *   reset (journal position when it was last restarted on request, 0 never),
 *   input (null, or the running cell's unanswered input_request: msg_id, session, cell_id, prompt,
 *   password),
 *   awake ("" or why its process was not dropped when it was idle),
 *   lacks ("" or what its next cell needs and this machine does not have: "gpu=1"),
 *   annotation (object: opaque to the shim, kept with the kernel; the daemon stores sessions
 *   in it)
 */
#ifndef REITOS_KERNEL_SHIMC_H
#define REITOS_KERNEL_SHIMC_H

#include <stdbool.h>
#include <uv.h>

#include "base/config/conf.h"
#include "base/formats/json.h"
#include "wire/jmsg.h"

/* The notebook that a kernel with this annotation belongs to, as `run` and the proxy note it, else
 * of its first session; "" when there is none. Borrowed. */
const char *shimc_notebook(const json_t *annotation);

#define SHIM_FENCE_LEASE_MS 3000 /* of the operation `owned`; see shim/kernel_fence.c */

struct shimc;

struct shimc_ops {
    void (*grown)(void *arg, const char *kid, uint64_t head);   /* journal has new messages */
    void (*changed)(void *arg, const char *kid, json_t *model); /* borrowed; also for new ones */
    /* Removed for good; `left`: another node goes on with it. */
    void (*gone)(void *arg, const char *kid, int left);
    void (*down)(void *arg, const struct err *why); /* the shim is gone */
    /* A kernel that leaves had this message to answer. May be NULL. */
    void (*waits)(void *arg, const char *kid, struct jmsg *m);
    /* What is free for cells here has changed: lend_room(), borrowed. Only for who
     * has sent "elsewhere". May be NULL. */
    void (*room)(void *arg, json_t *room);
};

/* `e` is NULL on success; `reply` is borrowed. */
typedef void (*shimc_cb)(void *arg, const struct err *e, json_t *reply);

struct shimc_conf {
    const char *data;    /* data folder */
    const char *runtime; /* of a private shim (base/config/private_shim.h); NULL: the shared shim */
    const char *shim;    /* path of the reitos-shim program */
    const char *role;    /* "daemon" (NULL), "cli", "guest": keeps nothing alive */
    int grace_s;         /* the shim ends its kernels when nobody is attached for so long */
    int sleep_s;         /* the daemon's: processes of kernels idle for so long are dropped */
    int64_t reclaim_s;   /* the daemon's: kernels idle for so long release memory */
    int journal_limit_mib;   /* per kernel */
    const struct conf *lend; /* its options of devices; a daemon's overrule others; NULL: none */
    int start;               /* start a shim when none answers */
};

/* Whether the shim can replace a daemon with these options (shim/standby.h). Proxies, clusters and
 * JupyterHub manage their daemons themselves. */
bool shimc_has_standby(const struct conf *c);
/* Connects (blocking, at most 5 s when the shim has to be started). */
int shimc_open(uv_loop_t *loop, const struct shimc_conf *conf, const struct shimc_ops *ops,
               void *arg, struct shimc **ret, struct err *e) WARN_UNUSED;
int shimc_ready(const struct shimc *c); /* `changed` has told of each kernel that was there */
/* Detaches: kernels live on for the grace period. */
void shimc_close(struct shimc *c);
/* For a shim that does not end: kills it and all that it has started. Blocks until they are gone,
 * for `ms` at most. Returns how many are left. */
int shimc_kill(struct shimc *c, int ms);

/* One operation of shim/shim.h. `request` is taken; "op" names it. cb may be NULL. */
void shimc_call(struct shimc *c, json_t *request, int timeout_ms, shimc_cb cb, void *arg);
/* Sends a client's message to the kernel (any channel); `m` is borrowed. */
void shimc_send(struct shimc *c, const char *kid, struct jmsg *m);
/* Resends a message that was first sent in the kernel's `epoch` (shim/delivery.h). */
void shimc_send_again(struct shimc *c, const char *kid, struct jmsg *m, int64_t epoch);
/* "<data>/kernels/<kid>/journal" in the caller's buffer. */
char *shimc_journal_dir(const struct shimc *c, const char *kid); /* heap string */

#endif
