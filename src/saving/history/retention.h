/* Which versions stay, and the collection of what only the others held.
 *
 * Kept for ever: what a tag or a user's branch names, where a live kernel stands, and the latest
 * state of each notebook. The last state of every other run (a branch `run-N`) stays at any age. Of
 * the rest: all of the last day and the newest RETENTION_NEWEST of each lineage; then the last one
 * of each hour for a week; then the last one of each day. Versions whose parent goes get the
 * nearest ancestor that stays. Of a notebook that was deleted RETENTION_DELETED_US ago nothing
 * stays. Versions that are not kept for ever must also fit the size limit (history/limit.h). An
 * autosave stays while it is current: without a time limit if it is of a notebook's latest
 * unfinished execution, and otherwise for RETENTION_AUTOSAVE_US. Only the space budget
 * (history/budget.h) removes the latest state of a closed notebook, which includes those autosaves.
 * Earlier autosaves stay while they are in the timeline of such an execution, or of one that has
 * just finished, and fit (history/timeline_space.h). Undo logs follow the autosaves
 * (history/undo_logs.h).
 *
 * The history of a child process (history/child_runs.h) goes with that of its deleted parent. If no
 * savepoint leads to it for another reason, it goes RETENTION_DELETED_US after its last save.
 *
 * A lineage with a damaged record keeps all its versions, and the others are pruned as usual. If
 * the record named a chunk, the collection frees only what this run has pruned.
 */
#ifndef REITOS_KERNEL_RETENTION_H
#define REITOS_KERNEL_RETENTION_H

#include <uv.h>

#include "base/formats/json.h"
#include "history/limit.h"
#include "history/lineage.h"
#include "store/store.h"

#define RETENTION_NEWEST 100
#define RETENTION_DELETED_US ((int64_t)30 * 86400 * 1000000)
#define RETENTION_AUTOSAVE_US ((int64_t)7 * 86400 * 1000000)
/* Without a size limit, prune whenever this many bytes were saved: autosaves leave garbage. */
#define RETENTION_STEP_BYTES ((uint64_t)4 << 30)

/* Pure: sets drop[i] for versions that go. `v` by number; `pinned[i]` stay. Returns how many go. */
size_t retention_plan(const struct version_ref *v, size_t n, const unsigned char *pinned,
                      int64_t now_us, unsigned char *drop);

struct retention_conf {
    uv_loop_t *loop;
    struct store *store;
    struct lineages *lineages;
    const char *data; /* the data folder; NULL: undo logs stay. Outlives the run, as does: */
    json_t *deleted;  /* the set of the lineages whose records the caller has deleted, or NULL */
    bool erases;      /* fail, after collecting, if a damaged record keeps garbage alive */
    int64_t cold_s;   /* pieces of packs older than this are compressed; 0: none */
    int exact;        /* leave no dead byte behind */
    int keep;         /* all versions: how old they are is not known */
    struct history_limit limit;
    int only_over_limit;         /* do nothing unless the history exceeds `limit` or the budget */
    bool only_budget;            /* `limit` only says what earlier releases promised */
    struct budget_watch *budget; /* NULL: no space budget */
};
/* `result`: {dropped, chunks, bytes, dead_chunks, freed, held, missing, unreadable, stuck};
 * borrowed. */
typedef void (*retention_cb)(void *arg, const struct err *e, const json_t *result);
/* Thins all lineages, then collects. Loop thread only; one at a time (ERR_BUSY); `cb` runs once,
 * never inside the call. Ends before meta_close() and store_close(): retention_idle(). */
void retention_run(const struct retention_conf *c, retention_cb cb, void *arg);
int retention_idle(void);

#endif
