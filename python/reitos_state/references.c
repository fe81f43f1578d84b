#include "references.h"

#include "mapping.h"
#include "state/piece_digest.h"

PyObject *references_load(const struct state_image *img, const struct state_buffer *b,
                          PyObject *stored)
{
    unsigned long long total = 0;
    for (uint32_t i = 0; i < state_image_buffers(img); i++)
        if (state_image_buffer(img, i)->references.len > 0)
            total += state_image_buffer(img, i)->len;
    PyObject *module = PyImport_ImportModule("reitos.state.objects.model_references");
    if (!module)
        return NULL;
    PyObject *view = PyMemoryView_FromMemory(mapping_data(stored), (Py_ssize_t)b->len, PyBUF_READ);
    PyObject *loaded = PyObject_CallMethod(module, "load", "y#NK", b->references.data,
                                           (Py_ssize_t)b->references.len, view, total);
    Py_DECREF(module);
    assert(!loaded || mapping_check(loaded));
    return loaded;
}

static PyObject *private_memory(PyObject *self, PyObject *args)
{
    Py_ssize_t len;
    int fd = -1;
    unsigned long long offset = 0;
    (void)self;
    if (!PyArg_ParseTuple(args, "n|iK:private_memory", &len, &fd, &offset))
        return NULL;
    if (len <= 0)
        return PyErr_Format(PyExc_ValueError, "the length must be positive");
    PyObject *m = mapping_private((size_t)len, fd, offset);
    if (!m)
        return NULL;
    return Py_BuildValue("(NN)", m, PyMemoryView_FromMemory(mapping_data(m), len, PyBUF_WRITE));
}

static PyObject *reference_digests(PyObject *self, PyObject *data)
{
    Py_buffer view;
    (void)self;
    if (PyObject_GetBuffer(data, &view, PyBUF_SIMPLE) < 0)
        return NULL;
    size_t len = (size_t)view.len, pieces = (len + STATE_PIECE - 1) / STATE_PIECE;
    PyObject *digests = PyBytes_FromStringAndSize(NULL, (Py_ssize_t)(pieces * PIECE_DIGEST_BYTES));
    for (size_t i = 0; digests && i < pieces; i++)
        piece_digest((char *)view.buf + i * STATE_PIECE, Py_MIN(STATE_PIECE, len - i * STATE_PIECE),
                     PyBytes_AS_STRING(digests) + i * PIECE_DIGEST_BYTES);
    PyBuffer_Release(&view);
    return digests;
}

int references_register(PyObject *module)
{
    static PyMethodDef methods[] = {
        {"private_memory", private_memory, METH_VARARGS,
         "private_memory(length, fd=-1, offset=0) -> (mapping, view): zeros, or part of a file.\n"
         "The view is valid only while the mapping lives."},
        {"reference_digests", reference_digests, METH_O,
         "reference_digests(data): the digests of its pieces, concatenated."},
        {0},
    };
    return PyModule_AddFunctions(module, methods);
}
