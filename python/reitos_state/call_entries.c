#include "call_entries.h"

#include <stddef.h>
#include <stdint.h>
#include <structmember.h>

#include "base/sys.h"

enum { BUCKETS = 4096, HOOKS_MAX = 128 };

/* The slots that a class had before they were hooked. */
struct hook {
    PyTypeObject *type;
    destructor dealloc;
    iternextfunc next;
    sendfunc send;
};

static struct call_entry *buckets[BUCKETS];
static struct hook dealloc_hooks[HOOKS_MAX], next_hooks[HOOKS_MAX];
static PyTypeObject entry_class;
static destructor python_dealloc; /* that of every class statement */

double call_clock(void)
{
    return (double)sys.mono_us() * 1e-6;
}

/* ---- the table ---- */

static struct call_entry **link_to(const PyObject *v)
{
    struct call_entry **link = &buckets[((uintptr_t)v >> 4) % BUCKETS];
    while (*link && (*link)->target != v)
        link = &(*link)->next;
    return link;
}

struct call_entry *call_entry_find(PyObject *v)
{
    return *link_to(v);
}

/* Returns the table's reference to the entry of `v`, or NULL. Runs no Python code. */
static struct call_entry *take_entry(const PyObject *v)
{
    struct call_entry **link = link_to(v), *entry = *link;
    if (entry) {
        *link = entry->next;
        entry->target = NULL;
        entry->next = NULL;
    }
    return entry;
}

static void release_entry(struct call_entry *entry)
{
    if (entry) {
        Py_CLEAR(entry->weak); /* its callback is the entry */
        Py_DECREF(entry);
    }
}

/* ---- hooks ---- */

/* That of the class or of its nearest base, or NULL. */
static struct hook *find_hook(struct hook *hooks, const PyTypeObject *type)
{
    for (; type; type = type->tp_base)
        for (size_t i = 0; i < HOOKS_MAX && hooks[i].type; i++)
            if (hooks[i].type == type)
                return &hooks[i];
    return NULL;
}

/* A slot may call that of its base, and the hook could not tell the two calls apart. */
static struct hook *add_hook(struct hook *hooks, PyTypeObject *type)
{
    for (size_t i = 0; i < HOOKS_MAX; i++) {
        if (!hooks[i].type) {
            hooks[i].type = (PyTypeObject *)Py_NewRef(type);
            return &hooks[i];
        }
        if (PyType_IsSubtype(type, hooks[i].type) || PyType_IsSubtype(hooks[i].type, type))
            break;
    }
    PyErr_Format(PyExc_TypeError, "the calls of %s cannot be recorded", type->tp_name);
    return NULL;
}

static void hooked_dealloc(PyObject *v)
{
    const struct hook *hook = find_hook(dealloc_hooks, Py_TYPE(v));
    struct call_entry *entry = take_entry(v);
    assert(hook);
    hook->dealloc(v);
    release_entry(entry); /* afterwards, because the collector must not meet a dying object */
}

static int hook_dealloc(PyTypeObject *type)
{
    if (type->tp_dealloc == hooked_dealloc)
        return 0;
    /* These deallocators compare the slot with themselves. */
    if (type->tp_dealloc == python_dealloc || type->tp_finalize) {
        PyErr_Format(PyExc_TypeError, "%s has no weak references", type->tp_name);
        return -1;
    }
    struct hook *hook = add_hook(dealloc_hooks, type);
    if (!hook)
        return -1;
    hook->dealloc = type->tp_dealloc;
    type->tp_dealloc = hooked_dealloc;
    return 0;
}

static void count_item(PyObject *v, bool has_item, double started)
{
    struct call_entry *entry = call_entry_find(v);
    if (!entry)
        return;
    entry->seconds += call_clock() - started;
    if (has_item)
        entry->items++;
    else
        entry->has_ended = true;
}

static PyObject *hooked_next(PyObject *v)
{
    const struct hook *hook = find_hook(next_hooks, Py_TYPE(v));
    assert(hook);
    if (!call_entry_find(v))
        return hook->next(v);
    double started = call_clock();
    PyObject *item = hook->next(v);
    count_item(v, item != NULL, started);
    return item;
}

/* `yield from` uses this slot instead. */
static PySendResult hooked_send(PyObject *v, PyObject *sent, PyObject **item)
{
    const struct hook *hook = find_hook(next_hooks, Py_TYPE(v));
    assert(hook && hook->send);
    double started = call_clock();
    PySendResult result = hook->send(v, sent, item);
    count_item(v, result == PYGEN_NEXT, started);
    return result;
}

static PyObject *count_items(PyObject *module, PyObject *args)
{
    PyTypeObject *type;
    (void)module;
    if (!PyArg_ParseTuple(args, "O!:count_items", &PyType_Type, &type))
        return NULL;
    if (type->tp_iternext == hooked_next)
        Py_RETURN_NONE;
    PyObject *method = PyObject_GetAttrString((PyObject *)type, "__next__");
    if (!method)
        return NULL;
    struct hook *hook = NULL;
    if (Py_IS_TYPE(method, &PyWrapperDescr_Type) && PyDescr_TYPE(method) == type)
        hook = add_hook(next_hooks, type);
    else
        PyErr_Format(PyExc_TypeError, "%s has no native __next__() of its own", type->tp_name);
    if (hook) {
        hook->next = type->tp_iternext;
        type->tp_iternext = hooked_next;
        memcpy(&((PyWrapperDescrObject *)method)->d_wrapped, &type->tp_iternext, sizeof(void *));
        if (type->tp_as_async && type->tp_as_async->am_send) {
            hook->send = type->tp_as_async->am_send;
            type->tp_as_async->am_send = hooked_send;
        }
    }
    Py_DECREF(method);
    return hook ? Py_NewRef(Py_None) : NULL;
}

/* ---- entries ---- */

struct call_entry *call_entry_add(PyObject *v)
{
    bool is_weak = Py_TYPE(v)->tp_weaklistoffset != 0;
    if (!is_weak && hook_dealloc(Py_TYPE(v)) < 0)
        return NULL;
    struct call_entry *entry = (struct call_entry *)PyType_GenericAlloc(&entry_class, 0);
    if (!entry)
        return NULL;
    if (is_weak) {
        entry->weak = PyWeakref_NewRef(v, (PyObject *)entry);
        if (!entry->weak) {
            Py_DECREF(entry);
            return NULL;
        }
    }
    release_entry(take_entry(v));
    entry->target = v;
    *link_to(v) = entry;
    return entry;
}

static void entry_dealloc(PyObject *self)
{
    struct call_entry *entry = (struct call_entry *)self;
    assert(!entry->target && !entry->weak);
    Py_XDECREF(entry->journal);
    PyObject_Free(self);
}

/* The callback of its weak reference. */
static PyObject *entry_call(PyObject *self, PyObject *args, PyObject *named)
{
    const struct call_entry *entry = (struct call_entry *)self;
    (void)args;
    (void)named;
    if (entry->target)
        release_entry(take_entry(entry->target));
    Py_RETURN_NONE;
}

static PyObject *entry_target(PyObject *self, void *unused)
{
    const struct call_entry *entry = (struct call_entry *)self;
    (void)unused;
    if (entry->weak)
        return PyObject_CallNoArgs(entry->weak);
    return Py_NewRef(entry->target ? entry->target : Py_None);
}

static PyObject *add_entry(PyObject *module, PyObject *v)
{
    (void)module;
    return Py_XNewRef((PyObject *)call_entry_add(v));
}

static PyObject *find_entry(PyObject *module, PyObject *v)
{
    PyObject *entry = (PyObject *)call_entry_find(v);
    (void)module;
    return Py_NewRef(entry ? entry : Py_None);
}

static PyMemberDef entry_members[] = {
    {"journal", T_OBJECT, offsetof(struct call_entry, journal), 0, NULL},
    {"items", T_LONGLONG, offsetof(struct call_entry, items), READONLY, NULL},
    {"seconds", T_DOUBLE, offsetof(struct call_entry, seconds), READONLY, NULL},
    {"has_ended", T_BOOL, offsetof(struct call_entry, has_ended), 0, NULL},
    {0},
};

static PyGetSetDef entry_properties[] = {
    {"target", entry_target, NULL, "The object, or None if it is gone.", NULL},
    {0},
};

static PyTypeObject entry_class = {
    PyVarObject_HEAD_INIT(NULL, 0).tp_name = "reitos._state.CallEntry",
    .tp_basicsize = sizeof(struct call_entry),
    .tp_flags = Py_TPFLAGS_DEFAULT,
    .tp_dealloc = entry_dealloc,
    .tp_call = entry_call,
    .tp_members = entry_members,
    .tp_getset = entry_properties,
};

int call_entries_register(PyObject *module)
{
    static PyMethodDef methods[] = {
        {"add_call_entry", add_entry, METH_O, "add_call_entry(v): see call_entries.h"},
        {"find_call_entry", find_entry, METH_O, "find_call_entry(v): its entry, or None"},
        {"count_items", count_items, METH_VARARGS,
         "count_items(cls): the entries of this native iterator count their items from now on."},
        {0},
    };
    PyObject *probe = PyObject_CallFunction((PyObject *)&PyType_Type, "s(){}", "probe");
    if (!probe)
        return -1;
    python_dealloc = ((PyTypeObject *)probe)->tp_dealloc;
    Py_DECREF(probe);
    if (PyModule_AddType(module, &entry_class) < 0)
        return -1;
    return PyModule_AddFunctions(module, methods);
}
