#include "namespace.h"

#include "identity.h"
#include "memo.h"

struct item {
    PyObject *key, *value;
    void *context;
};

/* 1 to select the item, 0 to skip it, or -1 with an exception. */
typedef int (*item_test)(struct item item);

enum part { KEYS, VALUES };

static inline PyObject *select_items(PyObject *names, item_test test, void *context, enum part part)
{
    if (!PyDict_Check(names))
        return PyErr_Format(PyExc_TypeError, "the namespace must be a dict");
    PyObject *found = PyList_New(0), *key, *value;
    for (Py_ssize_t at = 0; found && PyDict_Next(names, &at, &key, &value);) {
        PyObject *wanted = Py_NewRef(part == KEYS ? key : value); /* a __hash__ may remove it */
        int rc = test((struct item){key, value, context});
        if (rc < 0 || (rc > 0 && PyList_Append(found, wanted) < 0))
            Py_CLEAR(found);
        Py_DECREF(wanted);
    }
    return found;
}

/* ---- tests ---- */

static bool is_ascii(PyObject *key)
{
    return PyUnicode_CheckExact(key) && PyUnicode_IS_COMPACT_ASCII(key);
}

static inline bool is_numbered(PyObject *key, const char *prefix)
{
    if (!is_ascii(key))
        return false;
    const char *name = PyUnicode_DATA(key);
    size_t length = (size_t)PyUnicode_GET_LENGTH(key), start = strlen(prefix);
    return length > start && memcmp(name, prefix, start) == 0 &&
           strspn(name + start, "0123456789") == length - start;
}

static inline int is_input(struct item item)
{
    return is_numbered(item.key, "_i") && PyUnicode_CheckExact(item.value);
}

static int is_result(struct item item)
{
    return is_numbered(item.key, "_");
}

static inline int is_odd(struct item item)
{
    if (!is_ascii(item.key))
        return !PyUnicode_CheckExact(item.key) || !PyUnicode_IsIdentifier(item.key);
    const char *name = PyUnicode_DATA(item.key), *end = name; /* faster than Unicode's tables */
    while (Py_ISALNUM(*end) || *end == '_')
        end++;
    return end == name || end - name != PyUnicode_GET_LENGTH(item.key) || Py_ISDIGIT(*name);
}

static int is_special(struct item item)
{
    return is_odd(item) || (PyUnicode_READ_CHAR(item.key, 0) == '_' && !is_result(item));
}

static int is_class(struct item item)
{
    return PyType_Check(item.value);
}

static int is_in_memo(struct item item)
{
    return memo_find(item.context, item.value) != NULL;
}

static int is_absent(struct item item)
{
    int rc = PyDict_Contains(item.context, item.key);
    return rc < 0 ? rc : !rc;
}

/* ---- functions ---- */

static PyObject *odd_keys(PyObject *self, PyObject *names)
{
    (void)self;
    return select_items(names, is_odd, NULL, KEYS);
}

static PyObject *result_names(PyObject *self, PyObject *names)
{
    (void)self;
    return select_items(names, is_result, NULL, KEYS);
}

static PyObject *special_keys(PyObject *self, PyObject *names)
{
    (void)self;
    return select_items(names, is_special, NULL, KEYS);
}

static PyObject *classes_in(PyObject *self, PyObject *names)
{
    (void)self;
    return select_items(names, is_class, NULL, VALUES);
}

static PyObject *without_inputs(PyObject *self, PyObject *names)
{
    (void)self;
    if (!PyDict_Check(names))
        return PyErr_Format(PyExc_TypeError, "the namespace must be a dict");
    PyObject *rest = PyDict_Copy(names);
    PyObject *inputs = rest ? select_items(rest, is_input, NULL, KEYS) : NULL;
    if (!inputs)
        Py_CLEAR(rest);
    for (Py_ssize_t i = 0; rest && i < PyList_GET_SIZE(inputs); i++) {
        if (PyDict_DelItem(rest, PyList_GET_ITEM(inputs, i)) < 0)
            Py_CLEAR(rest);
    }
    Py_XDECREF(inputs);
    return rest;
}

static PyObject *names_bound_to(PyObject *self, PyObject *args)
{
    PyObject *names, *values;
    (void)self;
    if (!PyArg_ParseTuple(args, "OO!:names_bound_to", &names, &PyList_Type, &values))
        return NULL;
    struct memo memo;
    bool ok = memo_init(&memo) == 0;
    for (Py_ssize_t i = 0; ok && i < PyList_GET_SIZE(values); i++) {
        PyObject *value = PyList_GET_ITEM(values, i);
        ok = memo_find(&memo, value) || memo_add(&memo, value);
    }
    PyObject *found = ok ? select_items(names, is_in_memo, &memo, KEYS) : PyErr_NoMemory();
    memo_free(&memo);
    return found;
}

static PyObject *absent_from(PyObject *self, PyObject *args)
{
    PyObject *names, *others;
    (void)self;
    if (!PyArg_ParseTuple(args, "O!O:absent_from", &PyDict_Type, &names, &others))
        return NULL;
    return select_items(others, is_absent, names, KEYS);
}

/* Adds the item to `changed` unless its identity matches. Returns whether it has one, or -1. */
static int compare(PyObject *key, PyObject *value, PyObject *identities, PyObject *changed)
{
    PyObject *identity = PyDict_GetItemWithError(identities, key);
    if (identity && !identity_check(identity)) {
        PyErr_SetString(PyExc_TypeError, "expected a dict of Identity objects");
        return -1;
    }
    if (identity && identity_matches(identity, value))
        return 1;
    return PyErr_Occurred() || PyDict_SetItem(changed, key, value) < 0 ? -1 : identity != NULL;
}

/* Gives `identities` the order of `names`, followed by its other keys. */
static int align(PyObject *identities, PyObject *names)
{
    PyObject *sorted = PyDict_New(), *key;
    int rc = sorted ? 0 : -1;
    for (Py_ssize_t at = 0; rc == 0 && PyDict_Next(names, &at, &key, NULL);) {
        PyObject *identity = PyUnicode_CheckExact(key) ? PyDict_GetItem(identities, key) : NULL;
        if (identity)
            rc = PyDict_SetItem(sorted, key, identity);
    }
    if (rc == 0 && (rc = PyDict_Merge(sorted, identities, 0)) == 0) {
        PyDict_Clear(identities);
        rc = PyDict_Update(identities, sorted);
    }
    Py_XDECREF(sorted);
    return rc;
}

/* The two dicts are usually in the same order. Stepping through both then needs no lookup, and does
 * not read the keys, which are scattered in memory. Returns the number of known keys, or -1. */
static Py_ssize_t compare_all(PyObject *names, PyObject *identities, PyObject *changed)
{
    PyObject *key, *value, *expected, *identity;
    Py_ssize_t known = 0, misplaced = 0, cursor = 0;
    for (Py_ssize_t at = 0; PyDict_Next(names, &at, &key, &value);) {
        Py_ssize_t next = cursor;
        bool in_step = PyDict_Next(identities, &next, &expected, &identity) && expected == key;
        if (in_step)
            cursor = next;
        if (in_step && identity_check(identity) && identity_matches(identity, value)) {
            known++;
        } else if (!is_input((struct item){key, value, NULL})) {
            Py_INCREF(key); /* its __hash__ may change the namespace */
            Py_INCREF(value);
            int rc = compare(key, value, identities, changed);
            Py_DECREF(key);
            Py_DECREF(value);
            if (rc < 0)
                return -1;
            known += rc;
            misplaced += rc && !in_step;
        }
    }
    return misplaced > known / 4 && align(identities, names) < 0 ? -1 : known;
}

static PyObject *rebound(PyObject *self, PyObject *args)
{
    PyObject *names, *identities;
    (void)self;
    if (!PyArg_ParseTuple(args, "O!O!:rebound", &PyDict_Type, &names, &PyDict_Type, &identities))
        return NULL;
    PyObject *changed = PyDict_New();
    Py_ssize_t known = changed ? compare_all(names, identities, changed) : -1;
    if (known < 0) {
        Py_XDECREF(changed);
        return NULL;
    }
    if (known == PyDict_GET_SIZE(identities))
        return Py_BuildValue("(N[])", changed);
    return Py_BuildValue("(NN)", changed, select_items(identities, is_absent, names, KEYS));
}

static PyMethodDef methods[] = {
    {"without_inputs", without_inputs, METH_O, "See namespace.h."},
    {"odd_keys", odd_keys, METH_O, "See namespace.h."},
    {"result_names", result_names, METH_O, "See namespace.h."},
    {"special_keys", special_keys, METH_O, "See namespace.h."},
    {"classes_in", classes_in, METH_O, "See namespace.h."},
    {"names_bound_to", names_bound_to, METH_VARARGS, "See namespace.h."},
    {"absent_from", absent_from, METH_VARARGS, "See namespace.h."},
    {"rebound", rebound, METH_VARARGS, "See namespace.h."},
    {0},
};

int namespace_register(PyObject *module)
{
    return PyModule_AddFunctions(module, methods);
}
