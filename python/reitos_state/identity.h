/* _state.Identity(object): recognizes an object later, without keeping it alive.
 *
 * id() cannot do that, because a new object often gets the address of one that has just died. Weak
 * references cannot either: lists, dicts and tuples have none, and ndarray.resize() refuses an
 * array that has one. For such types, tp_dealloc is wrapped for the life of the process.
 *
 * A match is never wrong. An object whose death cannot be observed matches nothing, not even
 * itself. Callers hold the GIL.
 */
#ifndef REITOS_STATE_IDENTITY_H
#define REITOS_STATE_IDENTITY_H

#define PY_SSIZE_T_CLEAN
#include <Python.h>
#include <stdbool.h>

/* Adds the type to the module. Returns -1 with an exception on failure. */
int identity_register(PyObject *module);

/* Returns a new reference, or NULL with an exception. */
PyObject *identity_new(PyObject *object);

bool identity_check(PyObject *object); /* whether it is an Identity */

/* Runs no Python code and cannot fail. */
bool identity_matches(PyObject *identity, PyObject *object);

#endif
