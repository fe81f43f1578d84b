/* Finds the strings that may contain a secret, so that Python sees only those. */
#include "enc.h"

/* A shorter secret is recognized only as a whole string. */
#define SUBSTRING_MIN 8

static bool may_contain_secret(PyObject *needles, const char *p, size_t n)
{
    for (Py_ssize_t i = 0; i < PyTuple_GET_SIZE(needles); i++) {
        PyObject *needle = PyTuple_GET_ITEM(needles, i);
        size_t length = (size_t)PyBytes_GET_SIZE(needle);
        bool can_match = length == n || (length < n && length >= SUBSTRING_MIN);
        if (can_match && memmem(p, n, PyBytes_AS_STRING(needle), length))
            return true;
    }
    return false;
}

int enc_secrets_option(struct enc *e, PyObject *option)
{
    PyObject *needles, *conceal;
    if (!option)
        return 0;
    if (!PyTuple_Check(option)) {
        PyErr_SetString(PyExc_TypeError, "secrets must be a tuple");
        return -1;
    }
    if (!PyArg_ParseTuple(option, "O!O:secrets", &PyTuple_Type, &needles, &conceal))
        return -1;
    for (Py_ssize_t i = 0; i < PyTuple_GET_SIZE(needles); i++) {
        if (!PyBytes_Check(PyTuple_GET_ITEM(needles, i))) {
            PyErr_SetString(PyExc_TypeError, "each secret must be bytes");
            return -1;
        }
    }
    e->secrets = PyTuple_GET_SIZE(needles) > 0 ? needles : NULL;
    e->conceal = conceal;
    return 0;
}

int enc_secret(struct enc *e, PyObject *v, const char *p, size_t n)
{
    bool is_bulk_data = PyBytes_Check(v) && n >= STATE_BUFFER_MIN;
    /* A short interned string is a name or a word, which a secret can equal by chance. */
    bool is_word = PyUnicode_Check(v) && n < KEY_BYTES_MIN && PyUnicode_CHECK_INTERNED(v);
    if (!e->secrets || is_bulk_data || is_word || !may_contain_secret(e->secrets, p, n))
        return 0;
    const struct name *owner = &e->names[e->cur->owner];
    PyObject *name =
        owner->kind == STATE_SEG_AMBIENT ? PyUnicode_New(0, 0) : Py_NewRef(owner->name);
    PyObject *is_variable = owner->value == v ? Py_True : Py_False;
    PyObject *reduced =
        name ? PyObject_CallFunctionObjArgs(e->conceal, v, name, is_variable, NULL) : NULL;
    Py_XDECREF(name);
    if (!reduced)
        return -1;
    int rc = 0;
    if (reduced != Py_None)
        rc = enc_local_reduce(e, v, reduced) < 0 ? -1 : 1;
    Py_DECREF(reduced);
    return rc;
}
