/* Names a range of cells by their execution counts, for messages. */
#ifndef REITOS_BASE_FORMATS_CELL_RANGE_H
#define REITOS_BASE_FORMATS_CELL_RANGE_H

#include "base/alloc.h"
#include "base/formats/json.h"

/* Returns "cell [3]" or "cells [3] to [5]" for [first, last], and NULL for other values. Heap. */
static inline char *cell_range_describe(const json_t *range)
{
    long long first = json_integer_value(json_array_get(range, 0));
    long long last = json_integer_value(json_array_get(range, 1));
    if (first < 1 || last < 1)
        return NULL;
    if (first == last)
        return xasprintf("cell [%lld]", last);
    return xasprintf("cells [%lld] to [%lld]", first, last);
}

#endif
