#include "loop_probe.h"

#include <assert.h>
#include <stddef.h>
#include <structmember.h>

struct iteration;

struct probe {
    PyObject ob_base;
    PyObject *due; /* an object, because the interpreter has a fast path for reading such members */
    PyObject *handler;
    struct iteration *iteration; /* borrowed; it clears this field when it is freed */
    char tracked;
};

struct iteration {
    PyObject ob_base;
    PyObject *const *attention; /* the next item takes the slow path unless this is False */
    Py_ssize_t count;
    /* The items of a long range are computed here, which saves a second indirect call. */
    Py_ssize_t range_length; /* 0 for any other iterable */
    long range_start, range_step;
    PyObject *range;
    iternextfunc next;
    PyObject *iterator;
    PyObject *origin;
    struct probe *probe;
};

#define LONG_RANGE 1000 /* items; for fewer, reading its bounds costs more than it saves */

static PyObject *const first_item_pending = Py_True;

/* ---- Iteration ---- */

static inline PyObject *advance(struct iteration *self)
{
    Py_ssize_t index = self->count++;
    if (index < self->range_length)
        return PyLong_FromLong(self->range_start + index * self->range_step);
    return self->range ? NULL : self->next(self->iterator);
}

static int read_bound(PyObject *range, const char *name, long *ret)
{
    PyObject *value = PyObject_GetAttrString(range, name);
    *ret = value ? PyLong_AsLong(value) : -1;
    Py_XDECREF(value);
    return !PyErr_Occurred() && *ret > LONG_MIN / 2 && *ret < LONG_MAX / 2;
}

/* Does nothing unless `iterable` is a long range whose items cannot overflow. */
static void adopt_range(struct iteration *self, PyObject *iterable)
{
    long stop;
    if (!PyRange_Check(iterable))
        return;
    Py_ssize_t length = PyObject_Size(iterable);
    if (length >= LONG_RANGE && read_bound(iterable, "start", &self->range_start) &&
        read_bound(iterable, "step", &self->range_step) && read_bound(iterable, "stop", &stop)) {
        self->range = Py_NewRef(iterable);
        self->range_length = length;
    }
    PyErr_Clear(); /* its own iterator handles numbers of any size */
}

static PyObject *iteration_get_iterator(PyObject *object, void *closure)
{
    const struct iteration *self = (struct iteration *)object;
    (void)closure;
    if (!self->range)
        return Py_NewRef(self->iterator);
    PyObject *rest = PySequence_GetSlice(self->range, self->count, self->range_length);
    PyObject *iterator = rest ? PyObject_GetIter(rest) : NULL;
    Py_XDECREF(rest);
    return iterator;
}

__attribute__((noinline, cold)) static PyObject *iteration_next_slow(struct iteration *self)
{
    struct probe *probe = self->probe;
    int observes = self->attention == &first_item_pending && self->count == 0;
    self->attention = &probe->due;
    if (self->count > 0 && probe->due != Py_False) {
        Py_XSETREF(probe->due, Py_NewRef(Py_False));
        PyObject *result = PyObject_CallMethod(probe->handler, "on_boundary", NULL);
        if (!result)
            return NULL;
        Py_DECREF(result);
    }
    PyObject *item = advance(self);
    if (!item || !observes)
        return item;
    PyObject *result =
        PyObject_CallMethod(probe->handler, "on_first_item", "OO", self->origin, item);
    if (!result)
        Py_CLEAR(item);
    Py_XDECREF(result);
    return item;
}

static PyObject *iteration_next(PyObject *object)
{
    struct iteration *self = (struct iteration *)object;
    if (*self->attention != Py_False)
        return iteration_next_slow(self);
    return advance(self);
}

static int iteration_traverse(PyObject *object, visitproc visit, void *arg)
{
    const struct iteration *self = (struct iteration *)object;
    Py_VISIT(self->iterator);
    Py_VISIT(self->origin);
    Py_VISIT(self->probe);
    return 0;
}

static void iteration_dealloc(PyObject *object)
{
    struct iteration *self = (struct iteration *)object;
    PyObject_GC_UnTrack(object);
    if (self->probe->iteration == self)
        self->probe->iteration = NULL;
    Py_DECREF(self->iterator);
    Py_XDECREF(self->range);
    Py_XDECREF(self->origin);
    Py_DECREF(self->probe);
    PyObject_GC_Del(object);
}

static PyMemberDef iteration_members[] = {
    {"origin", T_OBJECT, offsetof(struct iteration, origin), 0, NULL},
    {"count", T_PYSSIZET, offsetof(struct iteration, count), 0, NULL},
    {NULL, 0, 0, 0, NULL},
};

static PyGetSetDef iteration_getters[] = {
    {"iterator", iteration_get_iterator, NULL, NULL, NULL},
    {NULL, NULL, NULL, NULL, NULL},
};

/* Neither type has tp_clear: every cycle through them also passes through the handler's dict. */
static PyTypeObject iteration_type = {
    PyVarObject_HEAD_INIT(NULL, 0).tp_name = "reitos._state.Iteration",
    .tp_basicsize = sizeof(struct iteration),
    .tp_flags = Py_TPFLAGS_DEFAULT | Py_TPFLAGS_HAVE_GC,
    .tp_dealloc = iteration_dealloc,
    .tp_traverse = iteration_traverse,
    .tp_iter = PyObject_SelfIter,
    .tp_iternext = iteration_next,
    .tp_members = iteration_members,
    .tp_getset = iteration_getters,
};

/* ---- LoopProbe ---- */

/* A class written in Python may be changed while the loop runs. */
static PyObject *next_by_current_type(PyObject *iterator)
{
    iternextfunc next = Py_TYPE(iterator)->tp_iternext;
    if (!next)
        return PyErr_Format(PyExc_TypeError, "'%s' object is not an iterator",
                            Py_TYPE(iterator)->tp_name);
    return next(iterator);
}

static PyObject *probe_enter(PyObject *object, PyObject *const *args, Py_ssize_t nargs)
{
    struct probe *self = (struct probe *)object;
    if (nargs != 2)
        return PyErr_Format(PyExc_TypeError, "enter() takes a mark and an iterable");
    PyObject *iterator = PyObject_GetIter(args[1]);
    if (!iterator)
        return NULL;
    struct iteration *made = PyObject_GC_New(struct iteration, &iteration_type);
    if (!made) {
        Py_DECREF(iterator);
        return NULL;
    }
    const PyTypeObject *type = Py_TYPE(iterator);
    assert(type->tp_iternext);
    made->next = type->tp_flags & Py_TPFLAGS_HEAPTYPE ? next_by_current_type : type->tp_iternext;
    made->attention = &self->due;
    made->count = 0;
    made->iterator = iterator;
    made->origin = made->range = NULL;
    made->range_length = 0;
    adopt_range(made, args[1]);
    made->probe = (struct probe *)Py_NewRef(object);
    self->iteration = made;
    PyObject_GC_Track(made);
    if (!self->tracked)
        return (PyObject *)made;
    made->origin =
        PyObject_CallMethod(self->handler, "on_enter", "OOO", args[0], args[1], iterator);
    if (!made->origin) {
        Py_DECREF(made);
        return NULL;
    }
    if (made->origin != Py_None)
        made->attention = &first_item_pending;
    return (PyObject *)made;
}

static PyObject *probe_mark(PyObject *object, void *closure)
{
    const struct probe *self = (struct probe *)object;
    (void)closure;
    return self->tracked ? PyObject_CallMethod(self->handler, "mark", NULL) : Py_NewRef(Py_None);
}

static PyObject *probe_new(PyTypeObject *type, PyObject *args, PyObject *keywords)
{
    PyObject *handler;
    (void)keywords;
    if (!PyArg_ParseTuple(args, "O:LoopProbe", &handler))
        return NULL;
    struct probe *self = (struct probe *)type->tp_alloc(type, 0);
    if (self) {
        self->due = Py_NewRef(Py_False);
        self->handler = Py_NewRef(handler);
    }
    return (PyObject *)self;
}

static int probe_traverse(PyObject *object, visitproc visit, void *arg)
{
    const struct probe *self = (struct probe *)object;
    Py_VISIT(self->due);
    Py_VISIT(self->handler);
    return 0;
}

static void probe_dealloc(PyObject *object)
{
    struct probe *self = (struct probe *)object;
    assert(!self->iteration); /* it would hold a reference */
    PyObject_GC_UnTrack(object);
    Py_XDECREF(self->due);
    Py_XDECREF(self->handler);
    Py_TYPE(object)->tp_free(object);
}

static PyMethodDef probe_methods[] = {
    {"enter", (PyCFunction)(void (*)(void))probe_enter, METH_FASTCALL, NULL},
    {NULL, NULL, 0, NULL},
};

static PyMemberDef probe_members[] = {
    {"due", T_OBJECT_EX, offsetof(struct probe, due), 0, NULL},
    {"tracked", T_BOOL, offsetof(struct probe, tracked), 0, NULL},
    {"iteration", T_OBJECT, offsetof(struct probe, iteration), READONLY, NULL},
    {NULL, 0, 0, 0, NULL},
};

static PyGetSetDef probe_getters[] = {
    {"mark", probe_mark, NULL, NULL, NULL},
    {NULL, NULL, NULL, NULL, NULL},
};

static PyTypeObject probe_type = {
    PyVarObject_HEAD_INIT(NULL, 0).tp_name = "reitos._state.LoopProbe",
    .tp_basicsize = sizeof(struct probe),
    .tp_flags = Py_TPFLAGS_DEFAULT | Py_TPFLAGS_HAVE_GC,
    .tp_new = probe_new,
    .tp_dealloc = probe_dealloc,
    .tp_traverse = probe_traverse,
    .tp_methods = probe_methods,
    .tp_members = probe_members,
    .tp_getset = probe_getters,
};

int loop_probe_register(PyObject *module)
{
    return PyType_Ready(&iteration_type) < 0 ? -1 : PyModule_AddType(module, &probe_type);
}
