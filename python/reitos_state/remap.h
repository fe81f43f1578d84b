/* Replaces the pages of large buffers by private mappings of a file with the same bytes, so that
 * Linux can drop them and read them again on demand. Addresses do not change.
 *
 * Only two kinds of memory qualify. Private mappings of a file, such as restored buffers
 * (mapping.h) or weights from safetensors, already behave like their replacement. Blocks of glibc's
 * malloc() are safe too: free() and realloc() cope with a split mapping, and calloc() never assumes
 * that reused pages are zero. Other allocators, such as jemalloc and mimalloc, expect zeros after
 * MADV_DONTNEED, where a file mapping would return the old bytes.
 *
 * The GIL is held throughout. Sizes are bytes.
 */
#ifndef REITOS_STATE_REMAP_H
#define REITOS_STATE_REMAP_H

#define PY_SSIZE_T_CLEAN
#include <Python.h>

/* host_buffers(buffers) -> [(address, length, remappable)]. The table is as of the last save, so a
 * buffer may have been freed since. */
PyObject *state_host_buffers(PyObject *self, PyObject *buffers);

/* remap(buffers, address, length, fd, offset, file_backed=False) -> bool. Maps that part of the
 * file over whole pages of one buffer. Comparison and replacement happen while all threads are
 * stopped (pause.h), and pages written since the last save stay marked. False: the bytes differ, or
 * the buffer does not qualify. `file_backed`: the caller has seen that the pages are a private
 * mapping of a file. Raises OSError. Memory is unchanged unless the result is true. */
PyObject *state_remap(PyObject *self, PyObject *args);

#endif
