/* Reads PyTorch's simple tensors through the getters that Python code would call, but without
 * running any. A reader lives for one save.
 *
 * A *simple* tensor is a dense torch.Tensor on the CPU that requires no gradient, and has no
 * gradient, hook, attribute or named dimension. GIL held.
 */
#ifndef REITOS_STATE_TENSOR_READER_H
#define REITOS_STATE_TENSOR_READER_H

#define PY_SSIZE_T_CLEAN
#include <Python.h>
#include <stdbool.h>

enum { TENSOR_FLAGS = 3 };

struct simple_tensor { /* owns its references */
    PyObject *source;  /* the base of a view that shares its storage, or else the storage */
    PyObject *dtype, *size, *stride, *offset;
    PyObject *creation;       /* autograd's number for the kind of view; NULL unless it is one */
    bool flags[TENSOR_FLAGS]; /* conjugated, negated, made in inference mode */
};

struct tensor_reader;

/* `access` is a reitos.state.pytorch.simple_tensors.Access. NULL with an exception. */
struct tensor_reader *tensor_reader_new(PyObject *access);
void tensor_reader_free(struct tensor_reader *reader); /* accepts NULL */

/* Returns 1 if v is a simple tensor, 0 if not, or -1 with an exception. `ret` must be zeroed
 * before, and cleared afterwards whatever the result. */
int tensor_read(struct tensor_reader *reader, PyObject *v, struct simple_tensor *ret);
void tensor_clear(struct simple_tensor *tensor);

/* Finds the bytes of a simple tensor's storage. Returns 1 if they are ordinary memory; 0 if they
 * are shared, pinned, a file's, or belong on a GPU; or -1 with an exception. */
int tensor_read_storage(struct tensor_reader *reader, PyObject *storage, const char **p,
                        size_t *len);

#endif
