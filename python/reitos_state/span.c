#include "span.h"

static PyTypeObject *span_type;

PyObject *span_of(const char *p, size_t len, PyObject *owner)
{
    struct span *s = (struct span *)span_type->tp_alloc(span_type, 0);
    if (!s)
        return NULL;
    s->p = p;
    s->len = len;
    s->owner = Py_NewRef(owner);
    s->foreign = true;
    return (PyObject *)s;
}

static PyObject *span_new(PyTypeObject *type, PyObject *args, PyObject *keywords)
{
    unsigned long long address;
    Py_ssize_t len;
    PyObject *owner;
    int foreign, temporary = 0;
    (void)type; /* it has no subclasses */
    (void)keywords;
    if (!PyArg_ParseTuple(args, "KnOp|p:Span", &address, &len, &owner, &foreign, &temporary))
        return NULL;
    if (len < 0 || (len > 0 && address == 0))
        return PyErr_Format(PyExc_ValueError, "a column has an invalid buffer");
    struct span *s = (struct span *)span_of((const char *)(uintptr_t)address, (size_t)len, owner);
    if (!s)
        return NULL;
    s->foreign = foreign || temporary;
    s->temporary = temporary;
    return (PyObject *)s;
}

static void span_dealloc(PyObject *self)
{
    PyTypeObject *type = Py_TYPE(self);
    Py_DECREF(((struct span *)self)->owner);
    type->tp_free(self);
    Py_DECREF(type);
}

static int span_get_buffer(PyObject *self, Py_buffer *view, int flags)
{
    const struct span *s = (struct span *)self;
    return PyBuffer_FillInfo(view, self, (void *)(uintptr_t)s->p, (Py_ssize_t)s->len, 1, flags);
}

int span_register(PyObject *module)
{
    static PyType_Slot slots[] = {
        {Py_tp_new, (void *)span_new},
        {Py_tp_dealloc, (void *)span_dealloc},
        {Py_bf_getbuffer, (void *)span_get_buffer},
        {Py_tp_doc, (void *)"Memory of a native library: see span.h"},
        {0, NULL},
    };
    static PyType_Spec spec = {.name = "reitos._state.Span",
                               .basicsize = sizeof(struct span),
                               .flags = Py_TPFLAGS_DEFAULT,
                               .slots = slots};
    if (!span_type && !(span_type = (PyTypeObject *)PyType_FromSpec(&spec)))
        return -1;
    return PyModule_AddType(module, span_type);
}

bool span_check(PyObject *v)
{
    return Py_TYPE(v) == span_type;
}
