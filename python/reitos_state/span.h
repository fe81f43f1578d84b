/* A span is a range of memory that a native library owns, such as one buffer of an Arrow array. It
 * keeps its owner alive, so it must not outlive the save that made it. GIL held.
 *
 * The encoder writes a span as an array of bytes, or as a view of whatever already stands for that
 * memory (enc_span.c).
 */
#ifndef REITOS_STATE_SPAN_H
#define REITOS_STATE_SPAN_H

#define PY_SSIZE_T_CLEAN
#include <Python.h>
#include <stdbool.h>

/* Spans of this many bytes become buffers of the image. It is below STATE_BUFFER_MIN because
 * readers of CSV and Parquet files divide a large table into small chunks. */
#define SPAN_BUFFER_MIN ((size_t)32 << 10)

struct span {
    PyObject_HEAD const char *p;
    size_t len;
    PyObject *owner;
    bool foreign;   /* it may change without a write by this process */
    bool temporary; /* it is recreated for each save */
};

/* Adds Span(address, length, owner, foreign, temporary=False) to the module. -1 with an exception.
 */
int span_register(PyObject *module);
/* Returns a new foreign span, or NULL with an exception. */
PyObject *span_of(const char *p, size_t len, PyObject *owner);
bool span_check(PyObject *v);

#endif
