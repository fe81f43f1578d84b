#include "history/timeline_space.h"

#include <assert.h>

#include "base/alloc.h"
#include "store/ceiling.h"
#include "store/remote.h"

#define TIMELINE_SHARE 3

struct timeline_space timeline_space_measure(struct store *s, const struct budget_plan *p)
{
    uint64_t local = store_file_bytes(s);
    struct timeline_space space = {.total = local + store_room(s),
                                   .stored = space_max(local, remote_bytes(s)),
                                   .is_refused = p->wanted || p->is_full};
    if (p->allowance.budget)
        space.total = space_min(space.total, p->allowance.budget);
    return space;
}

bool timeline_space_is_tight(const struct timeline_space *space)
{
    return space->is_refused || space->stored > space->total / TIMELINE_SHARE;
}

struct point {
    struct history_item *item;
};

static int most_valued_first(const void *a, const void *b)
{
    const struct point *p = a, *q = b;
    const struct history_item *x = p->item, *y = q->item;
    if (x->spacing != y->spacing)
        return x->spacing < y->spacing ? 1 : -1;
    return (x->time_us < y->time_us) - (x->time_us > y->time_us);
}

/* Adds to `*total` the bytes of the versions that stay, and that are `exempt` or not. */
static int tally_versions(struct store_tally *tally, const struct history_item *items, size_t n,
                          bool exempt, uint64_t *total, struct err *e)
{
    for (size_t i = 0; i < n; i++) {
        uint64_t bytes = 0;
        if (items[i].excess || items[i].exempt != exempt)
            continue;
        int rc = store_tally_add(tally, &items[i].body, UINT64_MAX, &bytes, e);
        if (rc < 0)
            return rc;
        *total += bytes;
    }
    return 0;
}

/* Returns 1 if it fits into `*left`. */
static int admit(struct store_tally *tally, const struct history_item *item, uint64_t *left,
                 struct err *e)
{
    uint64_t bytes = 0;
    if (!tally) /* everything fits */
        return 1;
    int fits = store_tally_add(tally, &item->body, *left, &bytes, e);
    *left -= bytes;
    return fits;
}

static int admit_point(struct store_tally *tally, struct history_item *item, uint64_t *left,
                       struct err *e)
{
    assert(item->rank == RANK_TIMELINE);
    struct history_item *parent = item->parent_distance ? item - item->parent_distance : NULL;
    int fits = 1;
    if (parent && parent->excess) /* a latest state that is evicted takes the points with it */
        fits = parent->rank >= RANK_HISTORY ? admit(tally, parent, left, e) : 0;
    if (fits > 0)
        fits = admit(tally, item, left, e);
    if (fits <= 0)
        return fits;
    item->excess = false;
    if (parent)
        parent->excess = false;
    return 0;
}

int timeline_select(struct store *s, const struct timeline_space *space, uint64_t limit,
                    struct history_item *items, size_t n, struct err *e)
{
    autofree struct point *points = xcalloc(n + 1, sizeof *points);
    size_t count = 0;
    for (size_t i = 0; i < n; i++)
        if (items[i].rank == RANK_TIMELINE)
            points[count++].item = &items[i];
    if (!count || space->is_refused)
        return 0;
    qsort(points, count, sizeof *points, most_valued_first);
    struct store_tally *tally = NULL;
    uint64_t exempt = 0, history = 0;
    int rc = 0;
    if (timeline_space_is_tight(space) || (limit && space->stored > limit)) {
        tally = store_tally_begin(s);
        rc = tally_versions(tally, items, n, true, &exempt, e);
        if (rc >= 0)
            rc = tally_versions(tally, items, n, false, &history, e);
    }
    uint64_t left = space_left(space->total, exempt + history) / TIMELINE_SHARE;
    if (limit)
        left = space_min(left, space_left(limit, history));
    for (size_t i = 0; i < count && rc >= 0; i++)
        rc = admit_point(tally, points[i].item, &left, e);
    if (tally)
        store_tally_end(tally);
    return rc;
}
