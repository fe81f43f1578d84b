/* Objects that refuse to be saved: where they are, and what may be saved in their place. */
#include "enc.h"

#define PATH_MAX_CHARS 200

/* "x['a'].fh: open file": where in the name's value the trouble lies. */
static PyObject *frame_path(const struct frame *f, PyObject *path)
{
    PyObject *part = NULL;
    if (f->kind == FRAME_SEQ && f->i > 0)
        part = PyUnicode_FromFormat("%U[%zd]", path, f->i - 1);
    else if (f->kind == FRAME_OBJECTS && f->i > 0)
        part = PyUnicode_FromFormat("%U.flat[%zd]", path, f->i - 1);
    else if (f->key && f->kind == FRAME_ATTRS && PyUnicode_CheckExact(f->key))
        part = PyUnicode_FromFormat("%U.%U", path, f->key);
    else if (f->key && (PyUnicode_CheckExact(f->key) || PyLong_CheckExact(f->key)))
        part = PyUnicode_FromFormat("%U[%R]", path, f->key);
    if (!part) {
        PyErr_Clear();
        Py_INCREF(path);
        part = path;
    }
    return part;
}

PyObject *enc_path(const struct enc *e, PyObject *name)
{
    PyObject *path = Py_NewRef(name);
    for (size_t i = 0; path && i < e->nframes && PyUnicode_GET_LENGTH(path) <= PATH_MAX_CHARS; i++)
        Py_SETREF(path, frame_path(&e->frames[i], path));
    return path;
}

/* The objects that the walk is inside of, outermost first. */
static PyObject *list_owners(const struct enc *e)
{
    PyObject *owners = PyList_New(0);
    for (size_t i = 0; owners && i < e->nframes; i++)
        if (e->frames[i].owner && PyList_Append(owners, e->frames[i].owner) < 0)
            Py_CLEAR(owners);
    return owners;
}

/* The objects and containers that lead to `last`, outermost first, and then `last` unless NULL. */
static PyObject *list_trail(const struct enc *e, PyObject *last)
{
    PyObject *trail = PyList_New(0);
    for (size_t i = 0; trail && i < e->nframes; i++) {
        const struct frame *f = &e->frames[i];
        if ((f->owner && PyList_Append(trail, f->owner) < 0) ||
            (f->obj && PyList_Append(trail, f->obj) < 0))
            Py_CLEAR(trail);
    }
    if (trail && last && PyList_Append(trail, last) < 0)
        Py_CLEAR(trail);
    return trail;
}

int enc_retry(struct enc *e)
{
    PyObject *again = PyObject_CallMethod(e->handlers, "retry", "NO", list_trail(e, e->refused),
                                          e->lost ? e->lost : Py_None);
    if (!again)
        return -1;
    int rc = PyObject_IsTrue(again);
    Py_DECREF(again);
    return rc;
}

PyObject *enc_substitute(struct enc *e, PyObject *v)
{
    if (!PyErr_ExceptionMatches(PyExc_Exception) || PyErr_ExceptionMatches(PyExc_MemoryError))
        return NULL;
    PyObject *type, *error, *trace, *name = e->names[e->name].name;
    PyErr_Fetch(&type, &error, &trace);
    PyErr_NormalizeException(&type, &error, &trace);
    PyObject *found =
        PyObject_CallMethod(e->handlers, "substitute", "OONNONO", v, error, list_owners(e),
                            list_trail(e, v), name, enc_path(e, name), e->lost ? e->lost : Py_None);
    if (found == Py_None) {
        Py_DECREF(found);
        PyErr_Restore(type, error, trace);
        return NULL;
    }
    Py_XDECREF(type);
    Py_XDECREF(error);
    Py_XDECREF(trace);
    return found;
}

bool enc_skip_given_up(const struct enc *e, struct name *name)
{
    PyObject *reason = e->given_up ? PyDict_GetItem(e->given_up, name->name) : NULL;
    if (!reason)
        return false;
    Py_XSETREF(name->reason, Py_NewRef(reason));
    name->state = NAME_FAILED;
    return true;
}

int enc_refuse_cut(const struct enc *e, PyObject *v)
{
    if (PyDict_GET_SIZE(e->cuts) == 0)
        return 0;
    PyObject *address = PyLong_FromVoidPtr(v);
    int is_cut = address ? PyDict_Contains(e->cuts, address) : -1;
    Py_XDECREF(address);
    if (is_cut > 0)
        enc_unsaveable("a part of it cannot be saved");
    return is_cut ? -1 : 0;
}
