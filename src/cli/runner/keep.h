/* The state of a run's kernel (reitos run --resume): kept by this program while it runs, or by the
 * daemon that holds the data folder's store; and what earlier runs have left there.
 *
 * Versions belong to the notebook that the run writes. Loop thread only; calls run the loop until
 * they are done.
 */
#ifndef REITOS_CLI_KEEP_H
#define REITOS_CLI_KEEP_H

#include <stdbool.h>
#include <uv.h>

#include "base/formats/json.h"
#include "cli/core/cli.h"

struct keep;
/* `out`: absolute path of the notebook that is written. */
int keep_open(uv_loop_t *loop, const struct cli *c, const char *out, struct keep **ret,
              struct err *e) WARN_UNUSED;
/* The kernel that is to be started under this id has its versions in the notebook's lineage. */
const char *keep_kernel(const struct keep *k);
const char *keep_store_path(const struct keep *k);
/* A question of history/stateask.h; `question` is taken, *ret a new reference. */
int keep_ask(struct keep *k, json_t *question, json_t **ret, struct err *e) WARN_UNUSED;
/* Whether there is a mirror, and no kernel has saved this notebook to it from this data folder. */
bool keep_is_new_here(const struct keep *k);
/* From now on the kernel finds somebody who keeps its state. No questions afterwards. */
int keep_serve(struct keep *k, struct err *e) WARN_UNUSED;
/* After keep_serve(): if another process holds the store and then exits, this one takes its place.
 * If a daemon starts while this one holds the store, the loop is stopped for keep_hand_over(). */
int keep_stand_by(struct keep *k, struct err *e) WARN_UNUSED;
void keep_hand_over(struct keep *k); /* not in a callback */
void keep_close(struct keep *k);     /* NULL-safe; what the kernel has sent is stored first */
/* The kernel was one that the next resumes from: keep_close() records that it has ended. */
void keep_record_end(struct keep *k, const char *kernel);
/* Puts a batch notebook's exit code into its status (run_origin.h). NULL-safe. */
void keep_publish_end(const struct keep *k, int code);

/* For runs that keep nothing: a program that was killed may have left its socket, on which their
 * kernels would wait. */
void keep_tidy(const struct cli *c);

#endif
