/* Replaces the program with execve() if it would end while it loads a savepoint.
 *
 * prepare_restart(arguments, environment, folder, descriptors) takes lists of bytes, a path and a
 * list of numbers. From then on, a fatal signal, exit() or os._exit() starts that program, as does
 * restart() from any thread. The program gets those descriptors, and the signal mask, ignored
 * signals and umask of the first call. A further call only replaces the program. cancel_restart()
 * ends this. Forked children are not affected. If execve() fails, the process ends as it would
 * have, and restart() raises OSError.
 */
#ifndef REITOS_STATE_RESTART_H
#define REITOS_STATE_RESTART_H

#include <Python.h>

PyObject *state_prepare_restart(PyObject *self, PyObject *args);
PyObject *state_cancel_restart(PyObject *self, PyObject *unused);
PyObject *state_restart(PyObject *self, PyObject *unused);

#endif
