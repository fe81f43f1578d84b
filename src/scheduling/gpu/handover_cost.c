#include "gpu/handover_cost.h"

#include <stdlib.h>
#include <sys/param.h>

#include "base/formats/number.h"

#define SPREAD_MIB 512 /* sizes that are closer say more about noise than about bandwidth */

static int compare(const void *left, const void *right)
{
    int64_t a = *(const int64_t *)left, b = *(const int64_t *)right;
    return COMPARE(a, b);
}

static int64_t nth_smallest(int64_t *values, size_t count, size_t n)
{
    qsort(values, count, sizeof *values, compare);
    return MAX(values[n], 0);
}

/* The Theil-Sen estimator, which ignores outliers. A busy host only ever adds time, so the fixed
 * part is the lower quartile instead of the median. */
void handover_cost_add(struct handover_cost *cost, uint64_t bytes, int64_t us)
{
    struct handover_sample *s = cost->samples;
    int64_t values[HANDOVER_SAMPLES * HANDOVER_SAMPLES / 2];
    s[cost->count++ % HANDOVER_SAMPLES] = (struct handover_sample){(int64_t)(bytes >> 20), us};
    size_t count = MIN(cost->count, HANDOVER_SAMPLES), pairs = 0;
    for (size_t i = 0; i < count; i++)
        for (size_t k = 0; k < count; k++)
            if (s[i].mib - s[k].mib >= SPREAD_MIB)
                values[pairs++] = (s[i].us - s[k].us) * 1024 / (s[i].mib - s[k].mib);
    if (pairs)
        cost->per_gib_us = nth_smallest(values, pairs, pairs / 2);
    for (size_t i = 0; i < count; i++)
        values[i] = s[i].us - s[i].mib * cost->per_gib_us / 1024;
    cost->fixed_us = nth_smallest(values, count, count / 4);
}

int64_t handover_cost_us(const struct handover_cost *cost, uint64_t bytes)
{
    return cost->fixed_us + (int64_t)(bytes >> 20) * cost->per_gib_us / 1024;
}
