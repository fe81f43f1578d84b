#include "finalizers.h"

static PyObject *has_finalizer(PyObject *self, PyObject *object)
{
    (void)self;
    return PyBool_FromLong(Py_TYPE(object)->tp_finalize != NULL);
}

static PyObject *call_finalizer(PyObject *self, PyObject *object)
{
    (void)self;
    if (PyObject_IS_GC(object)) /* only these remember that they have been finalized */
        PyObject_CallFinalizer(object);
    Py_RETURN_NONE;
}

int finalizers_register(PyObject *module)
{
    static PyMethodDef methods[] = {
        {"has_finalizer", has_finalizer, METH_O, "has_finalizer(object): whether it has __del__."},
        {"call_finalizer", call_finalizer, METH_O, "call_finalizer(object): see finalizers.h"},
        {0},
    };
    return PyModule_AddFunctions(module, methods);
}
