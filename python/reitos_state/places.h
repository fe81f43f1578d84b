/* Memory that arrays show, by address, so that whoever shows it later finds the array that stands
 * for it.
 *
 * Places do not overlap. They are kept in the order of insertion, too: places_pop_to takes back
 * the newest. Arrays are not referenced: the encoder keeps them alive. GIL held.
 */
#ifndef REITOS_STATE_PLACES_H
#define REITOS_STATE_PLACES_H

#define PY_SSIZE_T_CLEAN
#include <Python.h>

struct place {
    const char *p;
    size_t len; /* > 0 */
    PyObject *array;
    PyObject *storage;      /* NULL unless enc_tensor.c has added it; see enc_array_of() */
    struct place *child[2]; /* at lower and at higher addresses */
};

struct places { /* all zero: none */
    struct place **list;
    size_t n;
    struct place *root;
};

/* One that overlaps these bytes; NULL: none does. */
struct place *places_find(struct places *t, const char *p, size_t len);
/* The bytes must overlap no place. */
struct place *places_add(struct places *t, const char *p, size_t len, PyObject *array);
void places_pop_to(struct places *t, size_t n);
void places_free(struct places *t);

#endif
