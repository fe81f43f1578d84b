#include "history/budget.h"

#include "base/alloc.h"
#include "store/ceiling.h"
#include "store/remote.h"

struct notebook {
    struct history_item *items;
    size_t n;
    enum history_rank rank;
};

struct ledger {
    struct store_tally *tally;
    struct budget_plan *plan;
    uint64_t total;        /* of what stays */
    uint64_t forced;       /* the total at which the refused save fits */
    uint64_t spare;        /* for small states and histories, whose removal would gain nothing */
    uint64_t small_excess; /* of the small states that stay beyond the budget */
};

static uint64_t warning_level(const struct budget_plan *p)
{
    return p->allowance.budget / 4 * 3;
}

bool budget_is_tight(const struct budget_plan *p)
{
    return p->wanted || p->used > warning_level(p);
}

static int most_valued_first(const void *a, const void *b)
{
    const struct notebook *x = a, *y = b;
    int64_t x_us = x->items[x->n - 1].time_us, y_us = y->items[y->n - 1].time_us;
    if (x->rank != y->rank)
        return (int)x->rank - (int)y->rank;
    return (x_us < y_us) - (x_us > y_us);
}

static size_t list_closed(struct history_item *items, size_t n, struct notebook *out)
{
    size_t count = 0;
    for (size_t i = 0; i < n;) {
        struct notebook nb = {.items = &items[i], .rank = RANK_KEPT};
        for (; i < n && items[i].lineage == nb.items->lineage; i++, nb.n++)
            if (items[i].rank == RANK_CLOSED || items[i].rank == RANK_REMOVED)
                nb.rank = items[i].rank;
        if (nb.rank != RANK_KEPT)
            out[count++] = nb;
    }
    qsort(out, count, sizeof *out, most_valued_first);
    return count;
}

/* Returns 1 if the item stays. */
static int admit(struct ledger *l, const struct history_item *item, uint64_t limit, struct err *e)
{
    uint64_t left = space_left(limit, l->total), bytes = 0;
    if (item->excess)
        return 0;
    int fits = store_tally_add(l->tally, &item->body, space_max(left, l->spare), &bytes, e);
    l->total += bytes;
    if (bytes > left)
        l->spare -= bytes;
    return fits;
}

/* Notebooks arrive most valued first, so a full list loses the one that is least at risk. */
static void add_at_risk(struct budget_plan *p, const struct notebook *nb)
{
    p->at_risk_count = space_min(p->at_risk_count + 1, BUDGET_AT_RISK_MAX);
    for (size_t i = p->at_risk_count - 1; i > 0; i--)
        p->at_risk[i] = p->at_risk[i - 1];
    p->at_risk[0] = nb->items;
}

/* Whether a notebook of this size, which has just been admitted, may have to go. */
static bool is_at_risk(struct ledger *l, uint64_t bytes)
{
    const struct budget_plan *p = l->plan;
    if (bytes > l->spare)
        return l->total > space_min(warning_level(p), l->forced);
    if (l->total <= space_min(p->allowance.budget, l->forced))
        return false;
    l->small_excess += bytes;
    return l->small_excess > l->spare || l->total > space_min(p->allowance.ceiling, l->forced);
}

static int admit_notebook(struct ledger *l, const struct notebook *nb, bool is_last, struct err *e)
{
    struct budget_plan *p = l->plan;
    uint64_t limit = l->forced, before = l->total;
    if (nb->rank == RANK_REMOVED)
        limit = space_min(limit, p->allowance.budget);
    else if (nb->items->is_overdue && !is_last)
        limit = space_min(limit, p->allowance.whole_budget);
    if (nb->rank == RANK_CLOSED && p->spares_closed)
        limit = SPACE_UNLIMITED;
    int fits = 1;
    for (size_t i = nb->n; i-- > 0 && fits > 0;)
        if (nb->items[i].rank == nb->rank)
            fits = admit(l, &nb->items[i], limit, e);
    for (size_t i = 0; i < nb->n && fits == 0; i++)
        nb->items[i].excess |= nb->items[i].rank != RANK_KEPT;
    if (fits > 0 && nb->rank == RANK_CLOSED && is_at_risk(l, l->total - before))
        add_at_risk(p, nb);
    return fits;
}

static int select_items(struct ledger *l, struct history_item *items, size_t n, struct err *e)
{
    struct budget_plan *p = l->plan;
    const struct allowance *a = &p->allowance;
    int rc = 0;
    for (size_t i = 0; i < n && rc >= 0; i++) {
        items[i].exempt = items[i].rank != RANK_HISTORY;
        if (items[i].rank == RANK_KEPT)
            rc = admit(l, &items[i], SPACE_UNLIMITED, e);
    }
    /* Nothing is given up for a save that cannot fit anyway. */
    if (p->wanted && l->total + p->wanted <= a->ceiling)
        l->forced = space_left(a->ceiling, p->wanted + a->small);
    autofree struct notebook *closed = xcalloc(n + 1, sizeof *closed);
    size_t count = list_closed(items, n, closed);
    for (size_t i = 0; i < count && rc >= 0; i++)
        rc = admit_notebook(l, &closed[i], i == 0, e);
    if (rc < 0)
        return rc;
    uint64_t target = space_min(a->budget, l->forced);
    uint64_t left = space_max(space_left(target, l->total), l->spare);
    p->compacts = p->used > l->forced || p->used > l->total + left + a->small;
    return history_limit_distribute(l->tally, left, items, n, e);
}

int budget_select(struct store *s, struct budget_plan *p, struct history_item *items, size_t n,
                  struct err *e)
{
    struct ledger l = {.tally = store_tally_begin(s),
                       .plan = p,
                       .forced = SPACE_UNLIMITED,
                       .spare = p->allowance.small / 2};
    if (remote_of(s))
        store_tally_only_remote(l.tally);
    int rc = select_items(&l, items, n, e);
    store_tally_end(l.tally);
    return rc;
}
