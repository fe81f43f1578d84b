#include "cli/runner/autosave.h"

#include <assert.h>

#define UNTHROTTLED_BYTES 128000 /* lets a small notebook be saved after every cell */
#define SLOW_CELL_US 1000000
#define QUICK_DELAY_MAX_US 60000000
#define PARTIAL_OUTPUT_US 5000000
#define US_PER_BYTE 1        /* 1 MB/s */
#define QUICK_US_PER_BYTE 50 /* 20 kB/s: quick cells are cheap to repeat */

void autosave_record_save(struct autosave *a, int64_t now_us, size_t bytes)
{
    *a = (struct autosave){
        .saved_us = now_us, .saved_bytes = bytes, .total_bytes = a->total_bytes + bytes};
}

void autosave_record_cell(struct autosave *a, size_t output_bytes)
{
    a->pending_bytes += output_bytes;
    a->pending_cells++;
}

int autosave_is_due(const struct autosave *a, int64_t now_us, int64_t cell_us, size_t cell_bytes)
{
    assert(now_us >= a->saved_us);
    int64_t elapsed_us = now_us - a->saved_us;
    size_t bytes = a->saved_bytes + a->pending_bytes + cell_bytes;
    if (!a->pending_cells && elapsed_us < PARTIAL_OUTPUT_US)
        return 0;
    if (a->total_bytes + bytes <= UNTHROTTLED_BYTES)
        return 1;
    int urgent = cell_us >= SLOW_CELL_US || elapsed_us >= QUICK_DELAY_MAX_US;
    return elapsed_us >= (int64_t)bytes * (urgent ? US_PER_BYTE : QUICK_US_PER_BYTE);
}
