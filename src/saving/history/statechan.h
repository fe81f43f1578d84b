/* The state channel: kernels hand over what is to be saved, and are given what is to be restored.
 *
 * Kernel processes connect to <data>/run/state.sock (docs/internals/protocol.md, "State channel").
 * What they send is not trusted: descriptors must be sealed memory files, images are checked record
 * by record, a peer must run under this user. Hashing, compression and disk are the thread pool's
 * work; saves of one kernel are published in order, and the kernel told.
 *
 * Loop thread only.
 */
#ifndef REITOS_KERNEL_STATECHAN_H
#define REITOS_KERNEL_STATECHAN_H

#include <uv.h>

#include "base/formats/json.h"
#include "history/lineage.h"
#include "store/store.h"

enum statechan_life { STATECHAN_GONE, STATECHAN_RUNNING, STATECHAN_STOPPING };

struct conf;
struct statechan;
struct statechan_conf {
    uv_loop_t *loop;
    const char *data; /* absolute folder */
    struct store *store;
    struct lineages *lineages;
    const char *space_budget;          /* the option; NULL: no budget */
    const struct history_limit *limit; /* borrowed; required with a budget */
    int coalesce;                      /* kernels may coalesce large saves */
    bool always_resume;                /* kernels load their state when they start */
    int64_t autosave_interval_s;       /* that kernels should use in long cells; 0: none */
    const struct conf *options;        /* for those on model files; NULL: weights are copied */
    /* May be NULL. A version of a kernel is durable (`failed` NULL), or was not saved. */
    void (*saved)(void *arg, const char *kernel, uint64_t version, const char *failed);
    /* May be NULL: there are no other nodes. A version is copied to them before it is published,
     * and one that is to be restored is brought here. `done` may run within the call. */
    void (*spread)(void *arg, const char *kernel, const struct chunk_id *body,
                   void (*done)(void *done_arg, const struct err *e), void *done_arg);
    void (*fetch)(void *arg, const struct chunk_id *body,
                  void (*done)(void *done_arg, const struct err *e), void *done_arg);
    bool needs_replica; /* a save fails if `spread` does, because this disk ends with its job */
    /* Whether a kernel has a process, on any node. May be NULL: none has. */
    enum statechan_life (*life)(void *arg, const char *kernel);
    void *arg;
};
int statechan_new(const struct statechan_conf *c, struct statechan **ret,
                  struct err *e) WARN_UNUSED;
/* Creates the socket anew, after it was deleted. Connected kernels are not affected. */
int statechan_listen_again(struct statechan *sc, struct err *e) WARN_UNUSED;
/* NULL-safe. Whether a dead process has left a save in shared memory that is not published yet. */
bool statechan_has_orphaned_save(const struct statechan *sc);
/* NULL-safe. Waits for saves under way; kernels keep what was not acknowledged. */
void statechan_free(struct statechan *sc);

/* What is known of a kernel's state, for people: {version, branch, lineage, connected, pending,
 * last_failure}. New reference; NULL for a kernel that keeps none. */
json_t *statechan_status(const struct statechan *sc, const char *kernel);

/* For retention_conf. NULL if `sc` is, or if it has no budget. */
struct budget_watch *statechan_budget(const struct statechan *sc);

/* Total size of the images saved so far: an estimate of the store's growth. */
uint64_t statechan_saved_bytes(const struct statechan *sc);

/* Asks the kernels of a lineage to capture deferred saves as soon as no cell runs. Returns 1 until
 * the cells reported up to `until_us` (monotonic) are durable; poll it. `sc` may be NULL. */
int statechan_flush(struct statechan *sc, const char *lineage, int64_t until_us);

/* The versions of a lineage were written anew (history/forget.h): its kernels tell all of their
 * next state, and not what differs. `sc` may be NULL. */
void statechan_rewritten(const struct statechan *sc, const char *lineage);

#endif
