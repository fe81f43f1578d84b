/* Records the cells that finished since the output notebook was last written, so that --resume
 * does not repeat them after a crash.
 *
 * The log of NAME is .NAME.resume in the same folder. Each line is {"done": N, "cell": {...}},
 * where N counts cells as nbresume.h does. `out` is the output path. All calls block. */
#ifndef REITOS_CLI_RESUME_LOG_H
#define REITOS_CLI_RESUME_LOG_H

#include "base/formats/json.h"

/* Appends and syncs one record. */
int resume_log_append(const char *out, size_t done, json_t *cell, struct err *e) WARN_UNUSED;

/* Applies the records that continue `notebook`, which was read from `out`. Stops at a truncated
 * or mismatched record. A missing log is not an error. */
int resume_log_replay(const char *out, json_t *notebook, struct err *e) WARN_UNUSED;

/* Call after writing the notebook. */
void resume_log_remove(const char *out);

#endif
