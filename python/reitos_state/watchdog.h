/* Reports the progress of a save to reitos.state.saving.watchdog, which decides when to give up.
 *
 * A save that is stuck in Python code, or in a system call, is reached by a *tick*: a signal from
 * a one-shot timer, whose Python handler sets the next one. Native code therefore sees at most one
 * tick per call. Ticks end with the walk over the variables.
 *
 * Our own C code runs no signal handlers, because other threads could then change the data that it
 * is copying. It calls watchdog_check(), which runs Python only to abandon an interrupted save.
 *
 * One save is watched at a time. Outside of it, and in other threads, the C functions do nothing.
 *
 * For Python, with times in seconds:
 *   begin_watchdog(abandon, path, tick, grace)  A file at `path` counts as an interrupt. `grace`
 *       after an interrupt, watchdog_check() calls abandon() once. With a `tick` of 0, no signal is
 *       sent. Otherwise WATCHDOG_SIGNAL must have a handler. Raises OSError without a timer.
 *   end_watchdog()
 *   interrupt_watchdog()  Reports a SIGINT that a Python handler has received.
 *   poll_watchdog()  Sets the next tick. Returns the variable that is being walked or None, the
 *       number of objects that were walked so far, and whether the grace period is over.
 */
#ifndef REITOS_STATE_WATCHDOG_H
#define REITOS_STATE_WATCHDOG_H

#include <Python.h>

/* Around a walk over the variables. A reducer may start another, which counts as part of it. */
void watchdog_begin_walk(void);
void watchdog_end_walk(void);

/* The walk has reached `variable`, which must stay alive until the walk ends. */
void watchdog_note_variable(PyObject *variable);

/* Counts progress. Returns -1 with an exception if the save is abandoned. Needs the GIL. */
int watchdog_check(void);

int watchdog_register(PyObject *module);

#endif
