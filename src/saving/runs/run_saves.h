/* Reads a history's last savepoint, its size and its copy in the mirror from the chunk store.
 *
 * The results stay in the history until its versions change. Reads from the mirror share a time
 * budget, and stop at the first failure; what they would have found stays unknown until a later
 * call. A version that is absent counts as damaged only if the mirror cannot have it.
 * Any thread; calls block.
 */
#ifndef REITOS_RUNS_RUN_SAVES_H
#define REITOS_RUNS_RUN_SAVES_H

#include "runs/run_history.h"
#include "store/store.h"

struct run_reader {
    struct store *store; /* NULL: nothing can be read */
    bool is_mirror_down;
    int64_t mirror_budget_us; /* what is left of it */
};

/* Makes `save` describe `version`, which may be NULL. The caller releases save->autosave. */
void run_save_read(struct run_reader *r, const struct version_ref *version, struct run_save *save);

/* Updates h->saves.newest, h->saves.savepoint and the unsaved cells. */
void run_saves_read(struct run_reader *r, struct run_history *h);
/* Updates the other fields, unless that was done too recently for its cost. Needs h->state. */
void run_saves_measure(struct run_reader *r, struct run_history *h);

/* Returns what a restore would load: a script's savepoint, or a notebook's newest version. */
const struct run_save *run_saves_latest(const struct run_history *h);
/* Returns the name of a savepoint that the user can choose, or else NULL. Borrowed. */
const char *run_saves_name(const struct run_history *h, uint64_t version);
size_t run_saves_count(const struct run_history *h); /* of those savepoints */
bool run_saves_is_unfinished(const struct run_history *h);
bool run_saves_is_damaged(const struct run_history *h);

#endif
