#include "data_walk.h"

#include <frameobject.h>
#include <stdbool.h>

#include "base/err.h"
#include "np.h"

struct walk {
    PyObject *queue;       /* list of all that was reached */
    PyObject *labels;      /* dict by id() */
    PyObject *referrers;   /* dict by id(), of sets */
    PyObject *data_types;  /* set of id() */
    PyObject *plain_dtype; /* borrowed: the last one that holds no objects */
    PyObject *key, *label; /* of the object that is being read */
};

/* As SCALARS in reachable.py. */
static bool is_scalar(PyObject *v)
{
    return v == Py_None || PyBool_Check(v) || PyLong_CheckExact(v) || PyFloat_CheckExact(v) ||
           PyComplex_CheckExact(v) || PyUnicode_CheckExact(v) || PyBytes_CheckExact(v) ||
           PyCode_Check(v) || Py_IS_TYPE(v, &PyFrame_Type);
}

/* As Reachable.add(). It runs within tp_traverse, so it makes nothing that could start the
 * collector. */
static int add(PyObject *v, void *arg)
{
    const struct walk *w = arg;
    if (is_scalar(v))
        return 0;
    PyObject *key = PyLong_FromVoidPtr(v);
    if (!key)
        return -1;
    PyObject *referrers = PyDict_GetItem(w->referrers, key);
    Py_ssize_t known = PyDict_GET_SIZE(w->labels);
    int rc = referrers ? PySet_Add(referrers, w->key) : 0;
    if (rc == 0 && !PyDict_SetDefault(w->labels, key, w->label))
        rc = -1;
    if (rc == 0 && PyDict_GET_SIZE(w->labels) > known)
        rc = PyList_Append(w->queue, v);
    Py_DECREF(key);
    return rc;
}

/* 1: the collector sees all that v refers to, and Python need not. -1 with an exception. */
static int is_data(struct walk *w, PyObject *v)
{
    PyObject *type = PyLong_FromVoidPtr(Py_TYPE(v));
    int found = type ? PySet_Contains(w->data_types, type) : -1;
    Py_XDECREF(type);
    if (found <= 0 || !np_is_array(v))
        return found;
    if (!np_is_exact(v))
        return 0;
    PyObject *dtype = ((struct np_array *)v)->descr;
    Py_ssize_t size;
    char kind = 'b';
    if (dtype != w->plain_dtype && np_dtype(dtype, &size, &kind) < 0)
        return -1;
    if (kind == 'b')
        w->plain_dtype = dtype;
    return kind == 'b';
}

static int add_referents(struct walk *w, PyObject *v)
{
    traverseproc traverse = Py_TYPE(v)->tp_traverse;
    bool is_ours = v == w->queue || v == w->labels; /* they change meanwhile */
    if (!PyObject_IS_GC(v) || !traverse || is_ours)
        return 0;
    w->key = PyLong_FromVoidPtr(v);
    w->label = w->key ? PyObject_GetItem(w->labels, w->key) : NULL;
    int rc = w->label ? traverse(v, add, w) : -1;
    Py_CLEAR(w->key);
    Py_CLEAR(w->label);
    return rc;
}

static PyObject *walk_data(PyObject *self, PyObject *args)
{
    struct walk w = {0};
    Py_ssize_t at, labels_max;
    (void)self;
    if (!PyArg_ParseTuple(args, "O!nO!O!O!n:walk_data", &PyList_Type, &w.queue, &at, &PyDict_Type,
                          &w.labels, &PyDict_Type, &w.referrers, &PySet_Type, &w.data_types,
                          &labels_max))
        return NULL;
    if (at < 0)
        return PyErr_Format(PyExc_ValueError, "the position must not be negative");
    IGNORE_RESULT(np_ready()); /* without NumPy, nothing is an array */
    for (; at < PyList_GET_SIZE(w.queue) && PyDict_GET_SIZE(w.labels) < labels_max; at++) {
        PyObject *v = PyList_GET_ITEM(w.queue, at);
        int found = is_data(&w, v);
        if (found < 0 || (found && add_referents(&w, v) < 0))
            return NULL;
        if (!found)
            break;
    }
    return PyLong_FromSsize_t(at);
}

int data_walk_register(PyObject *module)
{
    static PyMethodDef methods[] = {
        {"walk_data", walk_data, METH_VARARGS,
         "walk_data(queue, position, labels, referrers, data_types, labels_max) -> position\n\n"
         "Adds what the objects from that position on refer to, up to the first that is no data."},
        {0},
    };
    return PyModule_AddFunctions(module, methods);
}
