/* A restored state of which values are made when they are wanted, and not all at once. It holds
 * what segments may refer to in each other until no other one is left that does, so that names
 * share after all what they shared. GIL held. */
#ifndef REITOS_STATE_LATE_H
#define REITOS_STATE_LATE_H

#define PY_SSIZE_T_CLEAN
#include <Python.h>

/* late(fd, globals, packs, buffers, least[, context]) -> what the next ones take; None for a state
 * of fewer objects than `least`. The descriptors are not needed any longer. `buffers` may be None.
 * `context` makes the objects; the default is reitos.state.objects.load.Context(globals). */
PyObject *state_late(PyObject *self, PyObject *args);

/* contents(late) -> (segments, libraries). A segment is (name or None for the ambient state, place
 * in the namespace, count of objects, whether it is a function or class, reason or None): the last
 * is of names that were not saved. */
PyObject *state_contents(PyObject *self, PyObject *v);

/* imports(late, i, inner) -> names that segment i refers to, see enc_info() */
PyObject *state_imports(PyObject *self, PyObject *args);

/* bring(late, i, seconds) -> (value, reason, entry as of enc_info()); None when the time is up:
 * the next call goes on. Once for each segment. */
PyObject *state_bring(PyObject *self, PyObject *args);

#endif
