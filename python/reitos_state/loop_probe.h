/* Lets Python code run between two iterations of a cell's loop, at the cost of one comparison per
 * iteration (reitos.autosave). All functions need the GIL.
 *
 * LoopProbe(handler) belongs to one loop statement, which is compiled as
 *
 *     for TARGET in probe.enter(probe.mark, ITERABLE):
 *
 *   due        set it to True, from any thread: the next iteration first resets it and calls
 *              handler.on_boundary(). A `while` loop reads it itself.
 *   tracked    while true, `mark` is handler.mark(), and enter() stores the result of
 *              handler.on_enter(mark, iterable, iterator) as the iteration's `origin`. Unless that
 *              is None, handler.on_first_item(origin, item) follows.
 *   iteration  the running Iteration, or None. The probe does not keep it alive, so the iterator is
 *              released exactly when it would be without the probe.
 *
 * An Iteration has `iterator`, `origin` and `count`, the number of items requested. An exception of
 * the handler propagates to the loop.
 */
#ifndef REITOS_STATE_LOOP_PROBE_H
#define REITOS_STATE_LOOP_PROBE_H

#define PY_SSIZE_T_CLEAN
#include <Python.h>

/* Adds LoopProbe to the module. Returns -1 with an exception set on failure. */
int loop_probe_register(PyObject *module);

#endif
