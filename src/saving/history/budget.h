/* Decides what the space budget (base/files/space.h) prunes: history first, then the latest states
 * of deleted notebooks, then those of the notebooks that have been closed longest.
 *
 * A closed notebook goes only if a refused save needs the space, or if it is beyond the budget and
 * `is_overdue`. In the second case the most recent one stays. With a mirror, the budget applies to
 * the mirror. A recent unfinished run is kept unless the refused save is a savepoint; see
 * rank_of_latest() in retention.c. Any thread; calls block on the disk.
 */
#ifndef REITOS_HISTORY_BUDGET_H
#define REITOS_HISTORY_BUDGET_H

#include "base/files/space.h"
#include "history/limit.h"

#define BUDGET_AT_RISK_MAX 20 /* notebooks that one warning names */

struct budget_plan {
    struct allowance allowance;
    uint64_t used;      /* bytes on disk */
    uint64_t wanted;    /* bytes of a save that was refused; 0: none */
    bool is_savepoint;  /* that save is one, so unfinished runs may make way for it */
    bool is_full;       /* the disk or the quota has refused a save */
    bool spares_closed; /* the user of the refused save has yet to see the warning */
    /* Results. */
    const struct history_item *at_risk[BUDGET_AT_RISK_MAX]; /* of notebooks, the next to go first */
    size_t at_risk_count;
    bool compacts; /* garbage must go too */
};

/* Whether the plan could prune or warn. */
bool budget_is_tight(const struct budget_plan *p);
/* Sets `excess` in further items, and overwrites `exempt`. Items as for history_limit_select(). */
int budget_select(struct store *s, struct budget_plan *p, struct history_item *items, size_t n,
                  struct err *e) WARN_UNUSED;

#endif
