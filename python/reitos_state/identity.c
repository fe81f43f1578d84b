#include "identity.h"

#include <string.h>

#define BUCKET_BITS 15
#define SHALLOW 16 /* nested deallocations that need no protection of the stack */

struct identity {
    PyObject ob_base;
    const void *address;           /* NULL once the object has died, or if that would go unseen */
    PyObject *weak;                /* a weak reference to the object, or NULL */
    PyObject *number;              /* the object itself, or NULL */
    Py_hash_t text_hash;           /* of a str; otherwise -1 */
    struct identity *next, **link; /* in a bucket, if `link` is set */
};

static PyTypeObject identity_type;
static destructor class_dealloc; /* of every class statement; it calls that of the base in C */

/* ---- identities that wait for a deallocator, by address ---- */

static struct identity *buckets[1 << BUCKET_BITS];

static struct identity **bucket_of(const void *address)
{
    return &buckets[((uint64_t)(uintptr_t)address * 0x9E3779B97F4A7C15ull) >> (64 - BUCKET_BITS)];
}

static void add_to_bucket(struct identity *self)
{
    self->link = bucket_of(self->address);
    self->next = *self->link;
    if (self->next)
        self->next->link = &self->next;
    *self->link = self;
}

static void remove_from_bucket(struct identity *self)
{
    assert(*self->link == self);
    *self->link = self->next;
    if (self->next)
        self->next->link = self->link;
    self->link = NULL;
}

static void note_death(const PyObject *object)
{
    struct identity *entry = *bucket_of(object);
    /* Other interpreters share the built-in types, but need not share the GIL. */
    if (!entry || PyInterpreterState_Get() != PyInterpreterState_Main())
        return;
    for (; entry; entry = entry->next) {
        if (entry->address == object) {
            remove_from_bucket(entry);
            entry->address = NULL;
        }
    }
}

/* ---- wrapped deallocators ---- */

struct wrapper {
    destructor function, original;
    bool accepts_untracked;
};

__attribute__((noinline)) static void deallocate_slowly(PyObject *object,
                                                        const struct wrapper *wrapper)
{
    note_death(object);
    PyTypeObject *type = Py_TYPE(object);
    if (!PyType_IS_GC(type) || type->tp_dealloc != wrapper->function) {
        wrapper->original(object);
        return;
    }
    /* The original limits its recursion only while it is tp_dealloc, so that is done here, in the
     * way of CPython's subtype_dealloc(). */
    PyObject_GC_UnTrack(object);
    Py_TRASHCAN_BEGIN(object, wrapper->function);
    if (!wrapper->accepts_untracked)
        PyObject_GC_Track(object);
    wrapper->original(object);
    Py_TRASHCAN_END;
}

/* Runs for every list, dict and tuple of the process, so the usual case makes no other call. */
static void deallocate(PyObject *object, const struct wrapper *wrapper)
{
    static unsigned depth; /* of all threads together */
    if (!wrapper->accepts_untracked || depth >= SHALLOW || *bucket_of(object)) {
        deallocate_slowly(object, wrapper);
        return;
    }
    depth++;
    wrapper->original(object);
    depth--;
}

/* Subtypes inherit and call their base's deallocator, so the object does not tell which original is
 * meant. Each therefore has a function of its own, numbered in octal. */
/* clang-format off */
#define EIGHT(F, n) F(n##0) F(n##1) F(n##2) F(n##3) F(n##4) F(n##5) F(n##6) F(n##7)
#define SIXTY_FOUR(F, n) EIGHT(F, n##0) EIGHT(F, n##1) EIGHT(F, n##2) EIGHT(F, n##3) \
                         EIGHT(F, n##4) EIGHT(F, n##5) EIGHT(F, n##6) EIGHT(F, n##7)
#define EACH_WRAPPER(F) SIXTY_FOUR(F, 00) SIXTY_FOUR(F, 01)
#define WRAPPERS 128
#define DEFINE(n) static void deallocate_##n(PyObject *object) { deallocate(object, &wrappers[n]); }
#define LIST(n) {.function = deallocate_##n},

static struct wrapper wrappers[WRAPPERS];
EACH_WRAPPER(DEFINE)
static struct wrapper wrappers[WRAPPERS] = {EACH_WRAPPER(LIST)};
/* clang-format on */

static bool wrap_deallocator(PyTypeObject *type)
{
    if (type->tp_finalize)
        return false; /* Cython calls it only if tp_dealloc is its own */
    for (struct wrapper *wrapper = wrappers; wrapper < wrappers + WRAPPERS; wrapper++) {
        if (!wrapper->original) {
            wrapper->original = type->tp_dealloc;
            wrapper->accepts_untracked = type == &PyList_Type || type == &PyDict_Type ||
                                         type == &PyTuple_Type || !PyType_IS_GC(type);
        }
        if (type->tp_dealloc == wrapper->original || type->tp_dealloc == wrapper->function) {
            type->tp_dealloc = wrapper->function;
            return true;
        }
    }
    return false;
}

/* ---- the type ---- */

/* ndarray.resize() and torch.utils.swap_tensors() refuse weakly referenced objects, and a notebook
 * may count the weak references to its own. */
static bool notices_weak_references(const PyTypeObject *base)
{
    return base == &PyBaseObject_Type || strcmp(base->tp_name, "numpy.ndarray") == 0 ||
           strcmp(base->tp_name, "torch._C.TensorBase") == 0;
}

static int observe(struct identity *self, PyObject *object)
{
    PyTypeObject *base = Py_TYPE(object);
    while (base->tp_dealloc == class_dealloc)
        base = base->tp_base;
    /* The interpreter frees numbers and strings without tp_dealloc. Only their value matters. */
    if (PyLong_CheckExact(object) || PyFloat_CheckExact(object) || PyBool_Check(object) ||
        object == Py_None) {
        self->number = Py_NewRef(object);
    } else if (PyUnicode_CheckExact(object)) {
        self->text_hash = PyObject_Hash(object);
    } else if (Py_TYPE(object)->tp_weaklistoffset && !notices_weak_references(base)) {
        self->weak = PyWeakref_NewRef(object, NULL);
        if (!self->weak)
            return -1;
    } else if (wrap_deallocator(base)) {
        add_to_bucket(self);
    } else {
        self->address = NULL;
    }
    return 0;
}

PyObject *identity_new(PyObject *object)
{
    struct identity *self = (struct identity *)PyType_GenericAlloc(&identity_type, 0);
    if (!self)
        return NULL;
    self->address = object;
    self->text_hash = -1;
    if (observe(self, object) < 0)
        Py_CLEAR(self);
    return (PyObject *)self;
}

bool identity_check(PyObject *object)
{
    return Py_IS_TYPE(object, &identity_type);
}

bool identity_matches(PyObject *identity, PyObject *object)
{
    assert(identity_check(identity));
    const struct identity *self = (struct identity *)identity;
    if (self->address != object)
        return false;
    if (self->text_hash != -1)
        return PyUnicode_CheckExact(object) && PyObject_Hash(object) == self->text_hash;
    return !self->weak || ((PyWeakReference *)self->weak)->wr_object == object;
}

static PyObject *construct(PyTypeObject *type, PyObject *args, PyObject *keywords)
{
    PyObject *object;
    (void)type;
    (void)keywords;
    if (!PyArg_UnpackTuple(args, "Identity", 1, 1, &object))
        return NULL;
    return identity_new(object);
}

static void destroy(PyObject *identity)
{
    struct identity *self = (struct identity *)identity;
    if (self->link)
        remove_from_bucket(self);
    Py_XDECREF(self->weak);
    Py_XDECREF(self->number);
    PyObject_Free(self);
}

static PyObject *matches(PyObject *self, PyObject *object)
{
    return PyBool_FromLong(identity_matches(self, object));
}

static PyMethodDef methods[] = {
    {"matches", matches, METH_O, "matches(object): whether it is certainly the same object."},
    {0},
};

static PyTypeObject identity_type = {
    PyVarObject_HEAD_INIT(NULL, 0).tp_name = "reitos._state.Identity",
    .tp_doc = "Identity(object): recognizes the object without keeping it alive.",
    .tp_basicsize = sizeof(struct identity),
    .tp_flags = Py_TPFLAGS_DEFAULT,
    .tp_new = construct,
    .tp_dealloc = destroy,
    .tp_methods = methods,
};

int identity_register(PyObject *module)
{
    PyObject *sample = PyObject_CallFunction((PyObject *)&PyType_Type, "s(){}", "Sample");
    if (!sample)
        return -1;
    class_dealloc = ((PyTypeObject *)sample)->tp_dealloc;
    Py_DECREF(sample);
    return PyModule_AddType(module, &identity_type);
}
