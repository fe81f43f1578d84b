/* Acts on a thread that is given by its identifier: raises an exception in it, or traces it in
 * Pythons without sys.monitoring (state/objects/line_gate.py). */
#ifndef REITOS_STATE_THREAD_TRACE_H
#define REITOS_STATE_THREAD_TRACE_H

#define PY_SSIZE_T_CLEAN
#include <Python.h>

int thread_trace_register(PyObject *module); /* adds its functions; -1 with an exception */

#endif
