/* Memory that arrays lie in and that is no array's own. GIL held.
 *
 * A private file mapping: writes stay in this process, and the mapping goes with the last array. Or
 * memory of another object, like a tensor's, which is kept as long. */
#ifndef REITOS_STATE_MAPPING_H
#define REITOS_STATE_MAPPING_H

#define PY_SSIZE_T_CLEAN
#include <Python.h>
#include <stdbool.h>
#include <stdint.h>

int mapping_setup(void); /* makes the type; once */
/* Room for len > 0 bytes, of which nothing is there yet. It starts at the same position in a page
 * as the file offset `offset`, so that bytes from there can be mapped. */
PyObject *mapping_new(size_t len, uint64_t offset);
/* len > 0 writable bytes: those at any `offset` of fd, or zeros if fd is -1. */
PyObject *mapping_private(size_t len, int fd, uint64_t offset);
/* Whether the range lies in a live result of either. */
bool mapping_contains(const char *p, size_t len);
/* Places bytes at `offset` of fd at `at` in it; call it in ascending order of `at`. They are mapped
 * where the page size allows that, and otherwise read. -1 with an exception. */
int mapping_put(PyObject *m, size_t at, int fd, uint64_t offset, size_t len);
/* `foreign`: others than this process's code may write to it. */
PyObject *mapping_of(void *p, size_t len, PyObject *owner, bool foreign);
bool mapping_foreign(PyObject *v); /* also for what is no mapping */
void *mapping_data(PyObject *m);
bool mapping_check(PyObject *v);

#endif
