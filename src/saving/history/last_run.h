/* The last interactive kernel of a notebook, from which the next one resumes.
 *
 * The lineage's record has the field
 *   last_run  {kernel, version, covered, time, host, boot, job, ended, cell, rival, rival_of}
 * where `time` is that of the last change in microseconds, `job` tells that the kernel ran in a
 * batch scheduler's job, `ended` is the cause of its end (base/process/stop_cause.h) and `cell` the
 * execution count of a cell that it was running then. A kernel that was killed leaves no `ended`,
 * so everything but an explicit request of the user resumes. Kernels of batch tools leave no
 * record. `rival` is the version of another kernel that the kernel `rival_of` displaced as the
 * latest.
 *
 * Loop thread only. A failed write is logged; the next version repeats it.
 */
#ifndef REITOS_HISTORY_LAST_RUN_H
#define REITOS_HISTORY_LAST_RUN_H

#include <stdbool.h>

#include "history/lineage.h"

/* With a lineage appended, the key from which a worker reads its server's mirror status. */
#define LAST_RUN_MIRROR_PREFIX "mirror-status/"

/* A person works with this kernel. Holds its head until head_close(). */
void last_run_track(struct lineages *ls, const char *kernel);
void last_run_track_open(struct head *h); /* the same, only for as long as the head is open */
/* The kernel is being stopped. `cell`: the one that it runs, or 0. `last_cell`: the last one that
 * may have changed its state, or 0. The first cause counts. */
void last_run_end(struct lineages *ls, const char *kernel, const char *cause, int64_t cell,
                  int64_t last_cell);
bool last_run_is_tracked(const struct head *h);
/* Whether a write for this lineage is under way; NULL: for any. None may be at meta_close(). */
bool last_run_is_writing(const struct lineages *ls, const char *lineage);

/* The kernel runs again after it had ended, as one whose ID another program reuses. */
void last_run_reopen(struct head *h);
/* A new process serves the kernel, with its earlier state if `restored`, and otherwise empty. */
void last_run_new_process(struct head *h, bool restored);
/* The kernel has the state of head_version() now, without having saved it. */
void last_run_claim(struct head *h);
/* Updates `record`, the lineage's, for a save that leaves the kernel at `version`. One that is
 * `unchanged` from its parent does not displace the state of another kernel. */
void last_run_plan(struct head *h, json_t *record, uint64_t version, bool covered, bool unchanged);

/* Rereads the record. `run` is borrowed, and NULL if there is none. No publication of `h` may be
 * under way. The callback never runs inside the call. `run` has the field `doubtful` if the file
 * may be another notebook, and on a worker `mirror`, the server's mirror_notebook_status(). */
typedef void (*last_run_cb)(void *arg, const struct err *e, const json_t *run);
void last_run_read(struct head *h, last_run_cb cb, void *arg);
/* Moves the head from a damaged version to this earlier one. The field `damaged` of the record
 * names the former until the kernel's state changes, so that every resume reports it. */
void last_run_fall_back(struct head *h, uint64_t version);
uint64_t last_run_damaged(const struct head *h); /* that version, or 0 */
/* Moves the head to the run's version. */
void last_run_adopt(struct head *h, const json_t *run);
/* What was last read of the record, if it is about this kernel; otherwise NULL. Borrowed. */
const json_t *last_run_own(const struct head *h);

/* The recorded cause, or else the one that follows from where the kernel ran. Borrowed. */
const char *last_run_cause(const json_t *run);
/* {version, saved, cause, cell}, with `saved` in ISO 8601. New reference. */
json_t *last_run_describe(const json_t *run);

#endif
