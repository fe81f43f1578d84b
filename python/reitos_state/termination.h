/* Delays the default action of SIGTERM, so that a kernel can take a savepoint first.
 *
 * catch_termination(fd, seconds) installs a handler unless the process has one of its own, and
 * returns whether ours is installed. On SIGTERM the handler adds 1 to the eventfd `fd`, restores
 * the default action and schedules another SIGTERM after `seconds`. The process therefore ends even
 * if no Python code can run. Python's signal module still reports SIG_DFL, which libraries check
 * before they install a handler. Forked children and the process's own signals are not delayed. A
 * call after the first SIGTERM reschedules the second.
 */
#ifndef REITOS_STATE_TERMINATION_H
#define REITOS_STATE_TERMINATION_H

#include <Python.h>

PyObject *state_catch_termination(PyObject *self, PyObject *args);

#endif
