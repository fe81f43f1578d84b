/* Decides when a run rewrites its output notebook.
 *
 * Saving after every cell costs O(cells^2) bytes. The interval instead grows with the size of the
 * notebook, which bounds the bytes written per second. No I/O; times are monotonic microseconds. */
#ifndef REITOS_CLI_AUTOSAVE_H
#define REITOS_CLI_AUTOSAVE_H

#include <stddef.h>
#include <stdint.h>

struct autosave {
    int64_t saved_us;
    size_t saved_bytes;   /* size of the last save */
    size_t total_bytes;   /* of all saves */
    size_t pending_bytes; /* output of the cells that finished since the last save */
    size_t pending_cells;
};

void autosave_record_save(struct autosave *a, int64_t now_us, size_t bytes);
void autosave_record_cell(struct autosave *a, size_t output_bytes);

/* `cell_us`: run time of the current cell. `cell_bytes`: its output, unless already recorded. */
int autosave_is_due(const struct autosave *a, int64_t now_us, int64_t cell_us, size_t cell_bytes);

#endif
