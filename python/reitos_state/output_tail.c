#include "output_tail.h"

#define TAIL_LENGTH 4096

static Py_UCS4 ring[TAIL_LENGTH];
static size_t appended;         /* characters so far */
static const void *last_stream; /* only compared */
static PyObject *plain_write;   /* TextIOWrapper.write */

static void append(const PyObject *stream, PyObject *text)
{
    Py_ssize_t length = PyUnicode_GET_LENGTH(text);
    const void *data = PyUnicode_DATA(text);
    int kind = PyUnicode_KIND(text);
    if (length == 0)
        return;
    if (stream != last_stream)
        ring[appended++ % TAIL_LENGTH] = '\n';
    last_stream = stream;
    for (Py_ssize_t i = Py_MAX(0, length - TAIL_LENGTH); i < length; i++)
        ring[appended++ % TAIL_LENGTH] = PyUnicode_READ(kind, data, i);
}

static PyObject *write_and_record(PyObject *stream, PyObject *text)
{
    PyObject *arguments[] = {stream, text};
    PyObject *result = PyObject_Vectorcall(plain_write, arguments, 2, NULL);
    if (result && PyUnicode_Check(text))
        append(stream, text);
    return result;
}

static PyObject *recording_write(PyObject *Py_UNUSED(module), PyObject *stream)
{
    static PyMethodDef method = {"write", write_and_record, METH_O,
                                 "write($self, text, /)\n--\n\n"};
    if (!plain_write)
        plain_write = PyObject_GetAttrString((PyObject *)Py_TYPE(stream), "write");
    if (!plain_write)
        return NULL;
    return PyCFunction_New(&method, stream);
}

static PyObject *output_tail(PyObject *Py_UNUSED(module), PyObject *Py_UNUSED(ignored))
{
    static Py_UCS4 text[TAIL_LENGTH];
    Py_ssize_t length = 0;
    size_t at = 0;
    if (appended > TAIL_LENGTH) { /* the rest of a secret would not be recognized */
        at = appended - TAIL_LENGTH;
        while (at < appended && ring[at % TAIL_LENGTH] > ' ')
            at++;
    }
    for (; at < appended; at++)
        text[length++] = ring[at % TAIL_LENGTH];
    return PyUnicode_FromKindAndData(PyUnicode_4BYTE_KIND, text, length);
}

int output_tail_register(PyObject *module)
{
    static PyMethodDef functions[] = {
        {"recording_write", recording_write, METH_O, "See output_tail.h."},
        {"output_tail", output_tail, METH_NOARGS, "See output_tail.h."},
        {0},
    };
    return PyModule_AddFunctions(module, functions);
}
