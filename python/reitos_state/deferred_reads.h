/* Logs the reads of a place that opens many files, such as a data set's loader, so that no Python
 * code runs for each of them. reitos.autosave.files.inputs.deferred_reads sets the rules and reads
 * the log. GIL held.
 *
 *   stack_key(frame)  Returns bytes that identify the frame's place, and those of its callers.
 *   defer_reads(rules, log, limit)
 *       `rules` is a dict from such a key to (site, suffixes), or to None if its reads are to be
 *       ignored. `log` is a dict of at most `limit` entries, from the absolute path of a regular
 *       file to [size, mtime_ns, site, ...], with its state at the first read. A site that reads a
 *       logged file again gets the attribute has_repeated = True. */
#ifndef REITOS_STATE_DEFERRED_READS_H
#define REITOS_STATE_DEFERRED_READS_H

#define PY_SSIZE_T_CLEAN
#include <Python.h>

/* The running frame is about to open `path` for reading. Returns 1 if a rule has dealt with that, 0
 * if the recorder has to, or -1 with an exception. */
int deferred_reads_take(PyObject *path);

int deferred_reads_register(PyObject *module);

#endif
