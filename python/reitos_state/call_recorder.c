#include "call_recorder.h"

#include <stddef.h>

#include "call_entries.h"

struct recorder {
    PyObject ob_base;
    vectorcallfunc call;
    PyObject *original, *hook, *name, *reduced;
    PyObject *last_class; /* of a result in the mode "quick"; may be NULL */
    PyObject *weak_references;
};

/* ---- calls ---- */

static Py_ssize_t count_of(PyObject *keywords)
{
    return keywords ? PyTuple_GET_SIZE(keywords) : 0;
}

static PyObject *report(PyObject *hook, PyObject *result, PyObject *const *args, Py_ssize_t count,
                        PyObject *keywords, double seconds)
{
    PyObject *positional = PyTuple_New(count), *named = PyDict_New(), *outcome = NULL;
    bool ok = positional && named;
    for (Py_ssize_t i = 0; ok && i < count; i++)
        PyTuple_SET_ITEM(positional, i, Py_NewRef(args[i]));
    for (Py_ssize_t i = 0; ok && i < count_of(keywords); i++)
        ok = PyDict_SetItem(named, PyTuple_GET_ITEM(keywords, i), args[count + i]) == 0;
    if (ok)
        outcome = PyObject_CallFunction(hook, "OOOd", result, positional, named, seconds);
    Py_XDECREF(positional);
    Py_XDECREF(named);
    return outcome;
}

static PyObject *call_always(PyObject *self, PyObject *const *args, size_t flags,
                             PyObject *keywords)
{
    const struct recorder *r = (struct recorder *)self;
    double started = call_clock();
    PyObject *result = PyObject_Vectorcall(r->original, args, flags, keywords);
    if (!result)
        return NULL;
    PyObject *outcome =
        report(r->hook, result, args, PyVectorcall_NARGS(flags), keywords, call_clock() - started);
    if (!outcome)
        Py_CLEAR(result);
    Py_XDECREF(outcome);
    return result;
}

static bool has_entered_receiver(PyObject *const *args, size_t flags)
{
    return PyVectorcall_NARGS(flags) > 0 && call_entry_find(args[0]);
}

static PyObject *call_entered(PyObject *self, PyObject *const *args, size_t flags,
                              PyObject *keywords)
{
    if (has_entered_receiver(args, flags))
        return call_always(self, args, flags, keywords);
    return PyObject_Vectorcall(((struct recorder *)self)->original, args, flags, keywords);
}

/* What stands for an argument in a quick journal. Borrowed; NULL if nothing can. */
static PyObject *quick_argument(PyObject *v)
{
    if (v == Py_None || PyBool_Check(v) || PyLong_CheckExact(v) || PyBytes_CheckExact(v) ||
        PyUnicode_CheckExact(v))
        return v;
    return (PyObject *)call_entry_find(v);
}

static int note_class(struct recorder *r, PyObject *cls)
{
    if (cls == r->last_class)
        return 0;
    PyObject *outcome = PyObject_CallOneArg(r->hook, cls);
    if (!outcome)
        return -1;
    Py_DECREF(outcome);
    Py_XSETREF(r->last_class, Py_NewRef(cls));
    return 0;
}

static int enter_quickly(struct recorder *r, PyObject *result, PyObject *const *args,
                         Py_ssize_t count, PyObject *keywords)
{
    if (note_class(r, (PyObject *)Py_TYPE(result)) < 0)
        return -1;
    PyObject *journal = PyTuple_New(count + 2);
    if (!journal)
        return -1;
    PyTuple_SET_ITEM(journal, 0, Py_NewRef(r->name));
    PyTuple_SET_ITEM(journal, 1, Py_NewRef(keywords ? keywords : Py_None));
    for (Py_ssize_t i = 0; i < count; i++) {
        PyObject *argument = quick_argument(args[i]);
        if (!argument) {
            Py_DECREF(journal);
            return 0;
        }
        PyTuple_SET_ITEM(journal, i + 2, Py_NewRef(argument));
    }
    struct call_entry *entry = call_entry_add(result);
    if (entry) {
        entry->journal = journal;
        return 0;
    }
    PyErr_Clear(); /* the call has succeeded; a save reports that its result has no entry */
    Py_DECREF(journal);
    return 0;
}

static PyObject *call_quick(PyObject *self, PyObject *const *args, size_t flags, PyObject *keywords)
{
    struct recorder *r = (struct recorder *)self;
    PyObject *result = PyObject_Vectorcall(r->original, args, flags, keywords);
    if (!result || !has_entered_receiver(args, flags) || call_entry_find(result))
        return result;
    Py_ssize_t count = PyVectorcall_NARGS(flags) + count_of(keywords);
    if (enter_quickly(r, result, args, count, keywords) < 0)
        Py_CLEAR(result);
    return result;
}

/* ---- the likeness of the original ---- */

static PyObject *recorder_getattr(PyObject *self, PyObject *name)
{
    static const char *const own[] = {"__call__", "__get__", "__reduce__", "__reduce_ex__"};
    for (size_t i = 0; i < Py_ARRAY_LENGTH(own); i++)
        if (PyUnicode_Check(name) && PyUnicode_CompareWithASCIIString(name, own[i]) == 0)
            return PyObject_GenericGetAttr(self, name);
    return PyObject_GetAttr(((struct recorder *)self)->original, name);
}

static int recorder_setattr(PyObject *self, PyObject *name, PyObject *value)
{
    return PyObject_SetAttr(((struct recorder *)self)->original, name, value);
}

static PyObject *recorder_repr(PyObject *self)
{
    return PyObject_Repr(((struct recorder *)self)->original);
}

static PyObject *recorder_reduce(PyObject *self, PyObject *protocol)
{
    (void)protocol;
    return Py_NewRef(((struct recorder *)self)->reduced);
}

static PyObject *recorder_bind(PyObject *self, PyObject *instance, PyObject *cls)
{
    (void)cls;
    if (!instance || instance == Py_None)
        return Py_NewRef(self);
    return PyMethod_New(self, instance);
}

/* A recorder stays in its library for good, so it takes no part in garbage collection. */
static void recorder_dealloc(PyObject *self)
{
    struct recorder *r = (struct recorder *)self;
    if (r->weak_references)
        PyObject_ClearWeakRefs(self);
    Py_DECREF(r->original);
    Py_DECREF(r->hook);
    Py_DECREF(r->name);
    Py_DECREF(r->reduced);
    Py_XDECREF(r->last_class);
    PyObject_Free(self);
}

static PyMethodDef recorder_methods[] = {
    {"__reduce__", recorder_reduce, METH_NOARGS, NULL},
    {"__reduce_ex__", recorder_reduce, METH_O, NULL},
    {0},
};

#define RECORDER_SLOTS                                                                          \
    .tp_basicsize = sizeof(struct recorder), .tp_dealloc = recorder_dealloc,                    \
    .tp_vectorcall_offset = offsetof(struct recorder, call), .tp_call = PyVectorcall_Call,      \
    .tp_getattro = recorder_getattr, .tp_setattro = recorder_setattr, .tp_repr = recorder_repr, \
    .tp_weaklistoffset = offsetof(struct recorder, weak_references),                            \
    .tp_methods = recorder_methods

static PyTypeObject function_class = {
    PyVarObject_HEAD_INIT(NULL, 0).tp_name = "reitos._state.RecordedFunction",
    .tp_flags = Py_TPFLAGS_DEFAULT | Py_TPFLAGS_HAVE_VECTORCALL,
    RECORDER_SLOTS,
};

static PyTypeObject method_class = {
    PyVarObject_HEAD_INIT(NULL, 0).tp_name = "reitos._state.RecordedMethod",
    .tp_flags = Py_TPFLAGS_DEFAULT | Py_TPFLAGS_HAVE_VECTORCALL | Py_TPFLAGS_METHOD_DESCRIPTOR,
    .tp_descr_get = recorder_bind,
    RECORDER_SLOTS,
};

static vectorcallfunc call_for(const char *mode)
{
    if (strcmp(mode, "always") == 0)
        return call_always;
    if (strcmp(mode, "entered") == 0)
        return call_entered;
    return strcmp(mode, "quick") == 0 ? call_quick : NULL;
}

static PyObject *new_recorder(PyObject *module, PyObject *args)
{
    PyObject *original, *hook, *name, *reduced;
    const char *mode;
    (void)module;
    if (!PyArg_ParseTuple(args, "OsOUO:recorder", &original, &mode, &hook, &name, &reduced))
        return NULL;
    if (!call_for(mode))
        return PyErr_Format(PyExc_ValueError, "unknown mode %s", mode);
    PyTypeObject *cls = Py_TYPE(original)->tp_descr_get ? &method_class : &function_class;
    struct recorder *r = (struct recorder *)PyType_GenericAlloc(cls, 0);
    if (!r)
        return NULL;
    r->call = call_for(mode);
    r->original = Py_NewRef(original);
    r->hook = Py_NewRef(hook);
    r->name = Py_NewRef(name);
    r->reduced = Py_NewRef(reduced);
    return (PyObject *)r;
}

static PyObject *set_immutable(PyObject *module, PyObject *args)
{
    PyTypeObject *cls;
    int is_immutable;
    (void)module;
    if (!PyArg_ParseTuple(args, "O!p:set_immutable", &PyType_Type, &cls, &is_immutable))
        return NULL;
    bool was_immutable = PyType_HasFeature(cls, Py_TPFLAGS_IMMUTABLETYPE);
    cls->tp_flags &= ~Py_TPFLAGS_IMMUTABLETYPE;
    if (is_immutable)
        cls->tp_flags |= Py_TPFLAGS_IMMUTABLETYPE;
    return PyBool_FromLong(was_immutable);
}

int call_recorder_register(PyObject *module)
{
    static PyMethodDef methods[] = {
        {"recorder", new_recorder, METH_VARARGS,
         "recorder(original, mode, hook, name, reduced): see call_recorder.h"},
        {"set_immutable", set_immutable, METH_VARARGS,
         "set_immutable(cls, flag): whether it refuses new attributes. Returns the old flag."},
        {0},
    };
    if (PyModule_AddType(module, &function_class) < 0 ||
        PyModule_AddType(module, &method_class) < 0)
        return -1;
    return PyModule_AddFunctions(module, methods);
}
