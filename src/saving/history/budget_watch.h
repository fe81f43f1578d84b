/* Enforces the space budget: measures the space, starts pruning and words the notices.
 *
 * A warning names the closed notebooks that are at risk. Once a kernel reports that a cell has
 * shown it, their day of grace starts (history/budget_warnings.h). Running further cells does not
 * shorten it. A save that needs the space does not wait for that day, but it does wait one cell, so
 * that the warning precedes the removal.
 *
 * Loop thread only. Every function but budget_watch_start() accepts NULL, which is no watch.
 */
#ifndef REITOS_HISTORY_BUDGET_WATCH_H
#define REITOS_HISTORY_BUDGET_WATCH_H

#include "history/budget.h"
#include "history/retention.h"

struct budget_watch_conf {
    uv_loop_t *loop;
    struct store *store;
    struct lineages *lineages;
    const char *data; /* borrowed, as is `limit` */
    const struct history_limit *limit;
    int64_t setting; /* base/files/space.h */
    /* Shows a notice in the running kernels. Returns false if there is none. `code` is from
     * history/statecodes.h, or NULL. */
    bool (*notify)(void *arg, const char *text, const char *code);
    /* No pruning is due, and a save can take this many bytes. */
    void (*settled)(void *arg, uint64_t room);
    void *arg;
};

struct budget_watch *budget_watch_start(const struct budget_watch_conf *c);
void budget_watch_stop(struct budget_watch *w); /* runs the loop until pruning has ended */
/* Call before a save: other files may have grown. */
void budget_watch_measure(struct budget_watch *w);
/* The bytes that all undo logs may hold. They are in the data folder, also with a mirror. */
uint64_t budget_watch_undo_budget(struct budget_watch *w);
/* Prunes soon if that is due. `wanted`: the bytes of a save that was refused, or 0. Unless its
 * user `is_warned`, closed notebooks stay, and the warning is sent if they are in the way. */
void budget_watch_check(struct budget_watch *w, uint64_t wanted, bool is_warned, bool is_savepoint);
/* A stream begins. If it fails or is abandoned beside another save, its pieces stay as garbage. */
void budget_watch_note_stream(struct budget_watch *w);
/* The disk or quota refused a save. Collects such garbage soon, and prunes the timelines. */
void budget_watch_note_full(struct budget_watch *w);
/* A kernel works with the lineage, which withdraws the warning about it. */
void budget_watch_note_opened(struct budget_watch *w, const char *lineage);
/* A cell has shown this warning about closed notebooks, or follows one that has. */
void budget_watch_count_warned_cell(struct budget_watch *w, const char *text);
/* That warning for a new kernel, if pruning waits for it. Borrowed, or NULL. */
const char *budget_watch_unread_warning(const struct budget_watch *w);

/* For retention.c, around each run. `at_risk` is {lineage: path}, or NULL if the run could not
 * tell; `removed` is an array of paths. */
struct budget_plan budget_watch_begin(struct budget_watch *w);
void budget_watch_end(struct budget_watch *w, json_t *at_risk, const json_t *removed);
/* Whether a warning named the lineage at least a day ago, and after its last save, which another
 * machine may have made. */
bool budget_watch_is_overdue(const struct budget_watch *w, const char *lineage, int64_t saved_us);

#endif
