/* Joins histories into runs.
 *
 * A notebook or script is one run, with the programs and ranks that it has started. So is a command
 * with all its steps and their ranks. Commands with different arguments can share a job's folder,
 * as in a sweep, and are separate runs. Any thread; blocks on the jobs' folders.
 */
#ifndef REITOS_RUNS_RUN_GROUPS_H
#define REITOS_RUNS_RUN_GROUPS_H

#include "runs/run_catalog.h"

/* Its histories are borrowed from the catalog. */
struct run {
    struct run_history **members;
    size_t count;
    struct run_history *lead;     /* the notebook, the script, or the current step's lowest rank */
    struct run_history *saver;    /* the same, or else the last step that has savepoints */
    struct run_history *reporter; /* whose progress is shown; it may be a child */
    char *job;                    /* a command's folder; may be NULL */
    const char *state;            /* static */
    int64_t active_us;
};

/* Returns the runs, with the active ones first and then by time. Each history needs its `state`. */
struct run *run_groups_make(const struct run_catalog *c, size_t *ret_count);
void run_groups_free(struct run *runs, size_t count);
/* Returns whether they are the same history, or ranks of one step. */
bool run_groups_are_peers(const struct run_history *a, const struct run_history *b);
/* Returns whether `member` is a rank of the job whose lowest one is `first`. A start with another
 * number of ranks is refused, but leaves empty histories. */
bool run_groups_is_rank_of_job(const struct run_history *first, const struct run_history *member);
/* Returns whether a member takes part in the run's present start, and is not left from another. */
bool run_groups_is_current(const struct run *run, const struct run_history *member);

#endif
