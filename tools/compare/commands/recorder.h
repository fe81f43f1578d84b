/* The runner's side of reproducible runs: seeds, deterministic modes, data order and the run
 * record.
 *
 * tools/compare/python/reitos/repro does the work in the kernel, in a step before the first cell
 * and after each one. This module keeps its replies in the notebook's metadata.reitos.record, which
 * docs/internals/formats.md specifies. One thread.
 */
#ifndef REITOS_CLI_RECORDER_H
#define REITOS_CLI_RECORDER_H

#include <stdbool.h>

#include "cli/core/cli.h"

struct recorder;

/* Whether any option asks for this module. */
bool recorder_is_requested(const struct cli *c);
/* Removes the record of an earlier run, which does not describe the new outputs. */
void recorder_clear(json_t *notebook);

/* Sets *ret to the record of the notebook at `path`, borrowed. ERR_INVALID, saying what to do. */
int recorder_find(const json_t *notebook, const char *path, const json_t **ret,
                  struct err *e) WARN_UNUSED;

/* `notebook` is borrowed until recorder_free() and changed in place. `out` is the absolute path of
 * the output notebook, or NULL for a stream. ERR_INVALID for options that cannot be used. */
int recorder_open(const struct cli *c, json_t *notebook, const char *out, struct recorder **ret,
                  struct err *e) WARN_UNUSED;
void recorder_free(struct recorder *r); /* NULL-safe */

/* The seed that the options select, or -1. */
int64_t recorder_seed(const struct recorder *r);
/* Adds the variables that the kernel needs at startup to `env`. */
void recorder_prepare_kernel(const struct recorder *r, json_t *env);

/* Sets *ret_code to the Python code of a step, which the caller frees. `executed` is the cell that
 * has just ended, or NULL before the first one. */
int recorder_begin_step(struct recorder *r, const json_t *executed, bool failed, char **ret_code,
                        struct err *e) WARN_UNUSED;
/* Call once that code has succeeded. */
int recorder_end_step(struct recorder *r, struct err *e) WARN_UNUSED;
/* Marks the record complete or not, and warns of options that had no effect. Call it before the
 * notebook is saved for the last time. */
void recorder_finish(struct recorder *r, bool complete);

#endif
