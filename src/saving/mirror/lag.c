#include "mirror/lag.h"

#include <assert.h>
#include <string.h>
#include <sys/param.h>

#define INTERVALS 2
#define FAILING_MIN_S 5
#define SLOW_MIN_S 30 /* a healthy mirror may pause this long between copies */
#define LIMIT_MAX_S 600
#define REMINDER_FACTOR 4

void lag_note_save(struct lag *lag, struct lag_save save)
{
    assert(lag->n <= LAG_SAVES_MAX);
    if (lag->n < LAG_SAVES_MAX)
        lag->n++;
    lag->waiting[lag->n - 1] = save;
}

/* Returns whether any save has arrived. */
static bool remove_arrived(struct lag *lag, int64_t until_us)
{
    size_t arrived = 0;
    while (arrived < lag->n && lag->waiting[arrived].wall_us < until_us)
        lag->mirrored_us = lag->waiting[arrived++].wall_us;
    lag->n -= arrived;
    memmove(lag->waiting, lag->waiting + arrived, lag->n * sizeof *lag->waiting);
    return arrived > 0;
}

static int64_t limit_us(const struct lag_check *check)
{
    int64_t seconds = LIMIT_MAX_S;
    if (check->interval_s > 0 && check->interval_s < LIMIT_MAX_S / INTERVALS)
        seconds = INTERVALS * check->interval_s;
    int64_t least_s = check->is_failing ? FAILING_MIN_S : SLOW_MIN_S;
    return MAX(seconds, least_s) * 1000000;
}

enum lag_event lag_step(struct lag *lag, const struct lag_check *check)
{
    bool has_progressed = remove_arrived(lag, check->until_us);
    int64_t waited_us = lag->n ? check->mono_us - lag->waiting[0].mono_us : 0;
    if (waited_us < limit_us(check)) {
        if (!lag->is_overdue || !has_progressed)
            return LAG_NOTHING;
        lag->is_overdue = false;
        lag->reported_failing_us = 0;
        return LAG_CAUGHT_UP;
    }
    int64_t *reported_us = check->is_failing ? &lag->reported_failing_us : &lag->reported_slow_us;
    if (waited_us < REMINDER_FACTOR * *reported_us)
        return LAG_NOTHING;
    *reported_us = waited_us;
    lag->is_overdue = true;
    return LAG_OVERDUE;
}
