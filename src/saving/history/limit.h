/* The size limit of version history (--history-limit).
 *
 * The limit applies to chunks that only prunable versions refer to. Notebooks share it fairly, so
 * that one large model does not displace the history of small notebooks.
 *
 * Any thread; calls block on the disk.
 */
#ifndef REITOS_HISTORY_LIMIT_H
#define REITOS_HISTORY_LIMIT_H

#include <stdbool.h>

#include "store/store.h"

/* Garbage in packs can double this, and latest states come on top. It suits a 10 GiB home. */
#define HISTORY_LIMIT_DEFAULT_MIB 2048

struct history_limit {
    uint64_t bytes; /* 0: no limit */
    /* Older versions are exempt, so a new node does not prune the past of an existing cluster. */
    int64_t since_us;
    /* The last states of runs before this time are exempt: earlier releases promised to keep them.
     */
    int64_t runs_since_us;
};

/* Resolves `option`: MiB, or "auto" for the default in <data>/history-limit.json. That file
 * gets a limit only in a data folder without a store, so call this before store_open(). Errors:
 * ERR_INVALID for a malformed option or file, and those of the disk. */
int history_limit_load(const char *data, const char *option, struct history_limit *ret,
                       struct err *e) WARN_UNUSED;

/* Under the space budget (history/budget.h), the last rank is pruned first. */
enum history_rank {
    RANK_KEPT,
    RANK_CLOSED,  /* the latest state of a notebook without a kernel, even if its file is missing */
    RANK_REMOVED, /* the same, of a notebook that the user deleted through the server */
    RANK_HISTORY,
    RANK_TIMELINE, /* see history/timeline_space.h */
};

struct history_item {
    struct chunk_id body;
    size_t lineage; /* any number that is equal within a lineage */
    int64_t time_us;
    enum history_rank rank;
    bool exempt;
    bool is_overdue; /* a warning named its notebook at least a day ago */
    bool excess;     /* the result: the version does not fit */
    /* Of RANK_TIMELINE. */
    uint64_t spacing;       /* see timeline_spacing() */
    size_t parent_distance; /* how many items earlier its parent is; 0: none */
};

/* Sets `excess`. Items are grouped by lineage, oldest first. Errors: those of store_get(). */
int history_limit_select(struct store *s, uint64_t bytes, struct history_item *items, size_t n,
                         struct err *e) WARN_UNUSED;
/* The same for the items that are not `excess` yet, with `left` bytes beyond those in `tally`. */
int history_limit_distribute(struct store_tally *tally, uint64_t left, struct history_item *items,
                             size_t n, struct err *e) WARN_UNUSED;

#endif
