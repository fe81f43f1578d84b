#include "thread_frames.h"

static PyObject *current_frames(PyObject *self, PyObject *unused)
{
    (void)self, (void)unused;
    PyObject *function = PySys_GetObject("_current_frames");
    if (!function)
        return PyErr_Format(PyExc_AttributeError, "sys._current_frames has been removed");
    int was_enabled = PyGC_Disable();
    PyObject *frames = PyObject_CallNoArgs(function);
    if (was_enabled)
        PyGC_Enable();
    return frames;
}

int thread_frames_register(PyObject *module)
{
    static PyMethodDef methods[] = {
        {"current_frames", current_frames, METH_NOARGS,
         "current_frames(): the innermost frame of each thread, by its identifier."},
        {0},
    };
    return PyModule_AddFunctions(module, methods);
}
