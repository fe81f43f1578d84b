/* Chooses the versions that are pruned for their age. retention.c applies the choice. */
#include "history/retention.h"

#define HOUR_US ((int64_t)3600 * 1000000)
#define DAY_US (24 * HOUR_US)

/* Versions of one slot stand for one another; slots of what is not thinned are never equal. */
static int64_t slot_of(int64_t time_us, int64_t now_us)
{
    int64_t age = now_us - time_us;
    if (age < DAY_US)
        return -1;
    return age < 7 * DAY_US ? time_us / HOUR_US : -2 - time_us / DAY_US;
}

size_t retention_plan(const struct version_ref *v, size_t n, const unsigned char *pinned,
                      int64_t now_us, unsigned char *drop)
{
    size_t gone = 0;
    int64_t later = -1; /* slot of the next newer version that is thinned */
    for (size_t i = n; i-- > 0;) {
        int64_t slot = n - i <= RETENTION_NEWEST ? -1 : slot_of(v[i].time_us, now_us);
        int thinned = slot != -1 && (slot == later || v[i].coalesced);
        drop[i] = (thinned || v[i].autosave) && !pinned[i];
        gone += drop[i];
        if (!v[i].coalesced && !v[i].autosave) /* neither can stand in for other versions */
            later = slot;
    }
    return gone;
}
