/* Decides which points of timelines (history/timeline.h) fit. They get a third of the space that
 * the other versions leave within the budget, the quota and the disk. A further save of their size
 * therefore always has space, and so has the one after it. They get none after a refused save.
 *
 * The versions are chosen first, without regard to the points. Widely spaced points come before
 * the others, so that a few still cover a whole run.
 *
 * Any thread; calls block on the disk.
 */
#ifndef REITOS_HISTORY_TIMELINE_SPACE_H
#define REITOS_HISTORY_TIMELINE_SPACE_H

#include "history/budget.h"

struct timeline_space {
    uint64_t total;  /* bytes that saved state may take */
    uint64_t stored; /* of those, including garbage */
    bool is_refused; /* a save did not fit */
};

struct timeline_space timeline_space_measure(struct store *s, const struct budget_plan *p);
/* Whether some points may not fit. */
bool timeline_space_is_tight(const struct timeline_space *space);
/* Items of RANK_TIMELINE arrive with `excess` set, and lose it if they fit. So does the state
 * before their cell, which continuing needs. `limit`: if not 0, the history limit, of which the
 * points get what the versions leave. Errors: those of store_get(). */
int timeline_select(struct store *s, const struct timeline_space *space, uint64_t limit,
                    struct history_item *items, size_t n, struct err *e) WARN_UNUSED;

#endif
