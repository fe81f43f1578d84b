/* Decides when the saves of one kernel or script are overdue in the mirror.
 *
 * A save waits until a copy that started after it has succeeded. The mirror is overdue once a save
 * has waited for two savepoint intervals: the newest mirrored savepoint of a loop is then three
 * intervals old. A process that saves nothing is never overdue.
 *
 * The report is repeated whenever the wait has quadrupled. A slow link is late with every large
 * savepoint, so its limit stays raised after it has caught up. That of a failure is reset.
 *
 * No I/O and no clock; one thread at a time. A zeroed struct is ready for use.
 */
#ifndef REITOS_MIRROR_LAG_H
#define REITOS_MIRROR_LAG_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#define LAG_SAVES_MAX 32 /* beyond it, a new save replaces the last one */

struct lag_save {
    int64_t wall_us, mono_us;
};

struct lag {
    struct lag_save waiting[LAG_SAVES_MAX]; /* oldest first */
    size_t n;
    int64_t mirrored_us; /* wall clock, of the newest save that has arrived; 0: none */
    int64_t reported_slow_us, reported_failing_us; /* the waits at the last reports */
    bool is_overdue;
};

struct lag_check {
    int64_t mono_us;
    int64_t until_us;   /* wall clock; what was saved before it is mirrored */
    int64_t interval_s; /* between savepoints; 0: none are taken */
    bool is_failing;
};

enum lag_event { LAG_NOTHING, LAG_OVERDUE, LAG_CAUGHT_UP };

void lag_note_save(struct lag *lag, struct lag_save save);
/* Returns what to report now. */
enum lag_event lag_step(struct lag *lag, const struct lag_check *check);

#endif
