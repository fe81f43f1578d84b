/* Objects that are not plain builtins: how each type is written is decided once, in Python
 * (reitos.state.objects.save.Handlers.strategy), and carried out here. */
#include "enc.h" /* Python.h must precede the system's headers */

#include <math.h>

#include "base/sys.h"
#include "identity.h"
#include "instance_dict.h"
#include "np.h"
#include "span.h"
#include "watch.h"

/* First item of a strategy, as reitos.state.common.saved_as has them. */
enum { BY_PLAIN, BY_REDUCE, BY_HANDLER, BY_REFUSAL, BY_NUMBER };
/* First item of what a handler returns. */
enum {
    AS_GLOBAL,
    AS_MODULE,
    AS_MAKE,
    AS_REDUCE,
    AS_ALIAS,
    AS_BYTES,
    AS_FIELDS,
    AS_AFTER,
    AS_OTHER
};

static PyObject *strategy(struct enc *e, PyTypeObject *tp)
{
    struct memo_entry *m = memo_find(&e->types, tp);
    if (m)
        return (PyObject *)(uintptr_t)m->index;
    PyObject *s = PyObject_CallMethod(e->handlers, "strategy", "O", tp);
    if (!s || enc_keep(e, s) < 0 || enc_keep(e, (PyObject *)tp) < 0) {
        Py_XDECREF(s);
        return NULL;
    }
    Py_DECREF(s); /* e->keep has it */
    m = memo_add(&e->types, tp);
    if (!m)
        return PyErr_NoMemory();
    m->index = (uintptr_t)s;
    return s;
}

/* The object's constructor is about to be written: until then nothing can refer to it.
 * `inspects`: the constructor may read its arguments, so they must be complete. */
static int begin_building(struct enc *e, PyObject *v, bool inspects)
{
    struct memo_entry *m;
    if (enc_keep(e, v) < 0 || enc_memo(e, v, true, &m) < 0)
        return -1;
    m->flags |= MEMO_BUILDING;
    e->building += inspects;
    return enc_push(e, inspects ? FRAME_BUILT : FRAME_WHOLE, NULL, m - e->memo.entries);
}

static int put_make(struct enc *e, PyObject *v, PyObject *how)
{
    Py_ssize_t n;
    const char *tag = PyUnicode_AsUTF8AndSize(PyTuple_GET_ITEM(how, 1), &n);
    if (!tag || enc_keep(e, how) < 0 || out_op(&e->cur->out, SOP_MAKE, (uint64_t)n) < 0 ||
        out_bytes(&e->cur->out, tag, (size_t)n) < 0)
        return -1;
    PyObject *state = PyTuple_GetSlice(how, 3, 4);
    int rc = state ? enc_push(e, FRAME_HIDDEN, state, 1) : -1;
    Py_XDECREF(state);
    bool inspects = v != how && !PyMethod_Check(v); /* v is `how` in put_after() */
    if (rc == 0) /* functions made by one def share their code, and nothing else */
        rc = PyCode_Check(v) || PyLong_CheckExact(v) ? enc_local(e, v)
                                                     : begin_building(e, v, inspects);
    return rc < 0 ? -1 : enc_value(e, PyTuple_GET_ITEM(how, 2));
}

int enc_id(struct enc *e, PyObject *v, PyObject *of)
{
    PyObject *how = Py_BuildValue("(is(O)O)", AS_MAKE, "id", of, Py_None);
    int rc = how ? put_make(e, v, how) : -1;
    Py_XDECREF(how);
    return rc;
}

/* ---- classes ---- */

/* The notebook's class is not written yet. */
static bool waits(struct enc *e, PyObject *cls)
{
    struct memo_entry *m = memo_find(&e->memo, cls);
    if (!m || !(m->flags & MEMO_RESERVED))
        return !m;
    return e->names[m->seg].state == NAME_WAITS || e->names[m->seg].late;
}

/* `cls` comes first. It may refer to v, which is then written where that is met. */
static int put_after(struct enc *e, PyObject *cls, PyObject *v)
{
    PyObject *how = Py_BuildValue("(is(OO)O)", AS_MAKE, "instance", cls, v, Py_None);
    int rc = how ? put_make(e, how, how) : -1;
    Py_XDECREF(how);
    return rc;
}

/* A class that another one derives from may have a list of those, or of their instances: they can
 * only be made when it is there, and not within the arguments of one of them. */
static int put_class(struct enc *e, PyObject *v, PyObject *how)
{
    PyObject *first = PyTuple_GET_ITEM(how, 4);
    for (Py_ssize_t i = 0; i < PyTuple_GET_SIZE(first); i++) {
        if (!waits(e, PyTuple_GET_ITEM(first, i)))
            continue;
        struct memo_entry *own = memo_find(&e->memo, v);
        if (own)
            e->names[own->seg].late = true;
        return put_after(e, PyTuple_GET_ITEM(first, i), v);
    }
    return put_make(e, v, how);
}

/* ---- the reduce protocol ---- */

/* Whether `r` just calls v's type, a value type in C such as datetime, with a tuple of its own. */
static bool is_value_call(PyObject *v, PyObject *r)
{
    PyTypeObject *tp = Py_TYPE(v);
    if (!PyType_HasFeature(tp, Py_TPFLAGS_IMMUTABLETYPE) || tp->tp_dictoffset != 0 ||
        !PyTuple_CheckExact(r) || PyTuple_GET_SIZE(r) != 2)
        return false;
    PyObject *args = PyTuple_GET_ITEM(r, 1);
    return PyTuple_GET_ITEM(r, 0) == (PyObject *)tp && PyTuple_CheckExact(args) &&
           Py_REFCNT(args) == 1;
}

/* Whether writing v leaves no trace of its address, so that it may be freed afterwards. */
static bool is_forgotten(PyObject *v)
{
    bool text = PyBytes_CheckExact(v) || (PyUnicode_CheckExact(v) && !PyUnicode_CHECK_INTERNED(v));
    return text && Py_REFCNT(v) == 1;
}

/* The record of put_reduce(), without its temporaries: data has millions of such values. */
static int put_value_call(struct enc *e, PyObject *v, PyObject *r)
{
    PyObject *args = PyTuple_GET_ITEM(r, 1);
    for (Py_ssize_t i = 0; i < PyTuple_GET_SIZE(args); i++)
        if (!is_forgotten(PyTuple_GET_ITEM(args, i)) && enc_keep(e, PyTuple_GET_ITEM(args, i)) < 0)
            return -1;
    struct out *o = &e->cur->out;
    if (out_byte(o, SOP_REDUCE) < 0 || out_byte(o, 0) < 0 || out_number(o, 0) < 0 ||
        out_number(o, 0) < 0)
        return -1;
    bool shared = Py_REFCNT(v) > 2; /* by more than what led here and enc_object() */
    if (!shared && e->ids->step == IDS_MET && !Py_TYPE(v)->tp_weaklistoffset)
        e->cur->objects++;
    else if (begin_building(e, v, true) < 0)
        return -1;
    return enc_push(e, FRAME_HIDDEN, r, 2);
}

static int put_reduce(struct enc *e, PyObject *v, PyObject *r)
{
    if (is_value_call(v, r))
        return put_value_call(e, v, r);
    unsigned char flags;
    Py_ssize_t items, pairs;
    PyObject *call, *rest, *parts = PyObject_CallMethod(e->handlers, "parts", "OO", v, r);
    if (!parts || !PyArg_ParseTuple(parts, "bnnO!O!", &flags, &items, &pairs, &PyTuple_Type, &call,
                                    &PyTuple_Type, &rest)) {
        Py_XDECREF(parts);
        return -1;
    }
    struct out *o = &e->cur->out;
    int rc = enc_keep(e, parts) < 0 || out_byte(o, SOP_REDUCE) < 0 || out_byte(o, flags) < 0 ||
             out_number(o, (uint64_t)items) < 0 || out_number(o, (uint64_t)pairs) < 0 ||
             enc_push(e, FRAME_HIDDEN, rest, PyTuple_GET_SIZE(rest)) < 0 ||
             begin_building(e, v, true) < 0 || enc_push(e, FRAME_HIDDEN, call, 2) < 0;
    Py_DECREF(parts);
    return rc ? -1 : 0;
}

int enc_local_reduce(struct enc *e, PyObject *v, PyObject *reduced)
{
    struct out *o = &e->cur->out;
    int rc = enc_keep(e, reduced) < 0 || out_byte(o, SOP_REDUCE) < 0 || out_byte(o, 0) < 0 ||
             out_number(o, 0) < 0 || out_number(o, 0) < 0 || enc_local(e, v) < 0 ||
             enc_push(e, FRAME_HIDDEN, reduced, 2) < 0;
    return rc ? -1 : 0;
}

/* v stands for another object, which may be known, and is made as its handler says otherwise. */
static int put_alias(struct enc *e, PyObject *v, PyObject *how)
{
    PyObject *of = PyTuple_GET_ITEM(how, 1);
    int known = enc_known(e, of);
    if (known)
        return known < 0 ? -1 : 0;
    uint64_t index = e->cur->objects;
    uint32_t seg = e->cur->id;
    if (put_make(e, v, PyTuple_GET_ITEM(how, 2)) < 0)
        return -1;
    struct memo_entry *m = memo_add(&e->memo, of);
    if (!m) {
        PyErr_NoMemory();
        return -1;
    }
    m->seg = seg;
    m->index = index;
    return 0;
}

/* Memory that v stands for, as a bytearray. */
static int put_bytes(struct enc *e, PyObject *v, PyObject *how)
{
    unsigned long long address;
    Py_ssize_t n;
    int foreign;
    uint32_t buffer;
    if (!PyArg_ParseTuple(how, "iKnp", &(int){0}, &address, &n, &foreign) || enc_keep(e, v) < 0)
        return -1;
    const void *p = (const void *)(uintptr_t)address;
    struct out *o = &e->cur->out;
    if ((size_t)n >= STATE_BUFFER_MIN) {
        if (enc_buffer(e, p, p, (size_t)n, foreign, &buffer) < 0 ||
            out_op(o, SOP_BIGBYTEARRAY, buffer) < 0)
            return -1;
    } else if (out_op(o, SOP_BYTEARRAY, (uint64_t)n) < 0 || out_bytes(o, p, (size_t)n) < 0) {
        return -1;
    }
    return enc_memo(e, v, true, NULL);
}

static int put_plain(struct enc *e, PyObject *v, PyObject *dict, PyObject *slots);

/* `how` has the dict or None, the slots or None, and whether the class can be imported. */
static int put_fields(struct enc *e, PyObject *v, PyObject *how)
{
    PyObject *dict = PyTuple_GET_ITEM(how, 1), *slots = PyTuple_GET_ITEM(how, 2);
    if (PyTuple_GET_ITEM(how, 3) == Py_False && waits(e, (PyObject *)Py_TYPE(v)))
        return put_after(e, (PyObject *)Py_TYPE(v), v);
    if (dict == Py_None)
        dict = NULL;
    if (slots == Py_None)
        slots = NULL;
    return put_plain(e, v, dict, slots);
}

static int enc_how(struct enc *e, PyObject *v, PyObject *how)
{
    switch (PyLong_AsLong(PyTuple_GET_ITEM(how, 0))) {
    case AS_GLOBAL:
        return enc_global(e, v, PyTuple_GET_ITEM(how, 1), PyTuple_GET_ITEM(how, 2));
    case AS_MODULE:
        return enc_module(e, v, PyTuple_GET_ITEM(how, 1));
    case AS_MAKE:
        return PyTuple_GET_SIZE(how) > 4 ? put_class(e, v, how) : put_make(e, v, how);
    case AS_ALIAS:
        return put_alias(e, v, how);
    case AS_FIELDS:
        return put_fields(e, v, how);
    case AS_AFTER:
        return put_after(e, PyTuple_GET_ITEM(how, 1), v);
    case AS_OTHER:
        return enc_value(e, PyTuple_GET_ITEM(how, 1));
    case AS_BYTES:
        return put_bytes(e, v, how);
    default:
        return put_reduce(e, v, PyTuple_GET_ITEM(how, 1));
    }
}

static int enc_by(struct enc *e, PyObject *v, PyObject *how)
{
    if (!how)
        return -1;
    int rc = enc_how(e, v, how);
    Py_DECREF(how);
    return rc;
}

/* A reducer may do anything, and no cell should wait for it again and again. */
static int refuse_slow(struct enc *e, PyObject *v)
{
    if (!e->slow || PyDict_GET_SIZE(e->slow) == 0)
        return 0;
    PyObject *key = PyLong_FromVoidPtr(v);
    PyObject *known = key ? PyDict_GetItemWithError(e->slow, key) : NULL;
    Py_XDECREF(key);
    if (!known || !identity_matches(PyTuple_GET_ITEM(known, 0), v))
        return PyErr_Occurred() ? -1 : 0;
    PyObject *took = PyTuple_GET_ITEM(known, 1);
    if (PyFloat_AS_DOUBLE(took) >= e->slow_max_s)
        enc_unsaveable("it took %R s to save, which is not done again", took);
    else if (!e->patient)
        enc_unsaveable("it took %R s to save: that is left for when the kernel is idle", took);
    return PyErr_Occurred() ? -1 : 0;
}

static int note_slow(struct enc *e, PyObject *v, double took)
{
    if (!e->slow || took < e->slow_s)
        return 0;
    took = time_budget_call_cost(&e->time, took);
    if (took < e->slow_s)
        return 0;
    PyObject *key = PyLong_FromVoidPtr(v);
    PyObject *how = Py_BuildValue("(Nd)", identity_new(v), round(took * 10) / 10);
    int rc = key && how ? PyDict_SetItem(e->slow, key, how) : -1;
    Py_XDECREF(key);
    Py_XDECREF(how);
    return rc;
}

/* What a handler, or else a type's __reduce_ex__, gives for an object. */
static PyObject *ask(struct enc *e, PyObject *v, PyObject *handler, PyObject *method)
{
    if (refuse_slow(e, v) < 0)
        return NULL;
    int64_t begin = sys.mono_us();
    PyObject *r =
        handler ? PyObject_CallOneArg(handler, v) : PyObject_CallFunction(method, "Oi", v, 4);
    if (r && note_slow(e, v, (double)(sys.mono_us() - begin) / 1e6) < 0)
        Py_CLEAR(r);
    if (r && enc_find_temporaries(e, r) < 0)
        Py_CLEAR(r);
    return r;
}

int enc_reduce(struct enc *e, PyObject *v)
{
    /* from the type, as pickle does: an instance's own attributes have no say */
    PyObject *method = PyObject_GetAttrString((PyObject *)Py_TYPE(v), "__reduce_ex__");
    PyObject *r = method ? ask(e, v, NULL, method) : NULL;
    Py_XDECREF(method);
    int rc = -1;
    if (r && PyUnicode_Check(r))
        rc = enc_by(e, v, PyObject_CallMethod(e->handlers, "named", "OO", v, r));
    else if (r)
        rc = put_reduce(e, v, r);
    Py_XDECREF(r);
    return rc;
}

/* ---- plain instances ---- */

/* A library's own instance of its class, like dataclasses.MISSING: there is one of it. 0: none. */
static int enc_singleton(struct enc *e, PyObject *v, PyObject *s)
{
    PyObject *own = PyTuple_GET_ITEM(s, 3);
    if (own == Py_None)
        return 0;
    PyObject *id = PyLong_FromVoidPtr(v);
    PyObject *where = id ? PyDict_GetItemWithError(own, id) : NULL;
    Py_XDECREF(id);
    if (!where)
        return PyErr_Occurred() ? -1 : 0;
    return enc_global(e, v, PyTuple_GET_ITEM(where, 0), PyTuple_GET_ITEM(where, 1)) < 0 ? -1 : 1;
}

/* Names and values of the slots that are set; NULL with an exception. */
static PyObject *slots_of(PyObject *v, PyObject *descriptors)
{
    PyObject *list = PyList_New(0);
    for (Py_ssize_t i = 0; list && i < PyTuple_GET_SIZE(descriptors); i++) {
        PyObject *pair = PyTuple_GET_ITEM(descriptors, i);
        descrgetfunc get = Py_TYPE(PyTuple_GET_ITEM(pair, 1))->tp_descr_get;
        PyObject *value = get(PyTuple_GET_ITEM(pair, 1), v, (PyObject *)Py_TYPE(v));
        if (!value && PyErr_ExceptionMatches(PyExc_AttributeError)) {
            PyErr_Clear();
            continue;
        }
        if (!value || PyList_Append(list, PyTuple_GET_ITEM(pair, 0)) < 0 ||
            PyList_Append(list, value) < 0)
            Py_CLEAR(list);
        Py_XDECREF(value);
    }
    return list;
}

static int put_plain(struct enc *e, PyObject *v, PyObject *dict, PyObject *slots)
{
    struct out *o = &e->cur->out;
    /* someone else holds the attributes' dict: it is an object of its own */
    bool shared = dict && Py_REFCNT(dict) > 2;
    uint8_t flags = (uint8_t)((shared ? STATE_OBJ_DICT : 0) | (slots ? STATE_OBJ_SLOTS : 0));
    Py_ssize_t n = dict ? PyDict_GET_SIZE(dict) : 0;
    if (out_byte(o, SOP_OBJECT) < 0 || out_byte(o, flags) < 0 ||
        out_number(o, shared ? 1 : (uint64_t)n) < 0 ||
        (slots && out_number(o, (uint64_t)PyList_GET_SIZE(slots) / 2) < 0) ||
        enc_memo(e, v, true, NULL) < 0)
        return -1;
    if (slots &&
        (enc_keep(e, slots) < 0 || enc_push(e, FRAME_HIDDEN, slots, PyList_GET_SIZE(slots)) < 0))
        return -1;
    int rc = 0;
    if (shared) {
        PyObject *one = PyTuple_Pack(1, dict);
        rc = one ? enc_push(e, FRAME_HIDDEN, one, 1) : -1;
        Py_XDECREF(one);
    } else if (n > 0) {
        rc = enc_push(e, FRAME_ATTRS, dict, n);
    }
    return rc < 0 ? -1 : enc_value(e, (PyObject *)Py_TYPE(v));
}

static int enc_plain(struct enc *e, PyObject *v, PyObject *s)
{
    PyObject *cls = (PyObject *)Py_TYPE(v);
    if (PyTuple_GET_ITEM(s, 4) == Py_None && waits(e, cls)) /* the notebook's may refer to it */
        return put_after(e, cls, v);
    int single = enc_singleton(e, v, s);
    if (single)
        return single < 0 ? -1 : 0;
    PyObject *dict = NULL, *slots = NULL;
    bool is_compact = instance_dict_is_absent(v);
    size_t first = e->nframes;
    if (PyTuple_GET_ITEM(s, 1) == Py_True && !(dict = PyObject_GenericGetDict(v, NULL)))
        return -1;
    if (PyTuple_GET_ITEM(s, 2) != Py_None && !(slots = slots_of(v, PyTuple_GET_ITEM(s, 2)))) {
        Py_XDECREF(dict);
        return -1;
    }
    int rc = put_plain(e, v, dict, slots);
    if (is_compact && e->nframes > first && e->frames[first].obj == dict)
        e->frames[first].items = v;
    Py_XDECREF(dict);
    Py_XDECREF(slots);
    return rc;
}

/* A time or text of NumPy's has the type of its elements made when it is asked. New reference to
 * the one before, if that is equal: then it is known. */
static PyObject *own_dtype(struct enc *e, PyObject *v)
{
    PyObject *dtype = PyObject_GetAttrString(v, "dtype");
    int same = dtype && e->dtype ? PyObject_RichCompareBool(dtype, e->dtype, Py_EQ) : 0;
    if (same > 0) {
        Py_INCREF(e->dtype);
        Py_SETREF(dtype, e->dtype);
    } else if (dtype && (same < 0 || enc_keep(e, dtype) < 0)) {
        Py_CLEAR(dtype);
    }
    if (dtype)
        e->dtype = dtype;
    return dtype;
}

static int put_number(struct enc *e, PyObject *v, PyObject *function, PyObject *dtype)
{
    struct out *o = &e->cur->out;
    bool shared = Py_REFCNT(v) > 2; /* by more than what led here and enc_object() */
    Py_buffer bytes;
    if (PyObject_GetBuffer(v, &bytes, PyBUF_SIMPLE) < 0)
        return -1;
    int rc = out_byte(o, SOP_REDUCE) < 0 || out_byte(o, 0) < 0 || out_number(o, 0) < 0 ||
             out_number(o, 0) < 0;
    if (shared)
        rc = rc || enc_keep(e, v) < 0 || enc_memo(e, v, true, NULL) < 0;
    else
        e->cur->objects++;
    rc = rc || enc_value(e, function) < 0 || out_op(o, SOP_TUPLE, 2) < 0;
    e->cur->objects++; /* the tuple */
    rc = rc || enc_value(e, dtype) < 0 || out_op(o, SOP_BYTES, (uint64_t)bytes.len) < 0 ||
         out_bytes(o, bytes.buf, (size_t)bytes.len) < 0;
    e->cur->objects++; /* the bytes */
    PyBuffer_Release(&bytes);
    return rc ? -1 : 0;
}

/* A number of NumPy's, of which training leaves thousands in a list: the same record that its
 * reducer leads to, without asking that. */
static int enc_number(struct enc *e, PyObject *v, PyObject *s)
{
    PyObject *function = PyTuple_GET_ITEM(s, 1), *dtype = PyTuple_GET_ITEM(s, 2);
    if (dtype != Py_None)
        return put_number(e, v, function, dtype);
    dtype = own_dtype(e, v);
    int rc = dtype ? put_number(e, v, function, dtype) : -1;
    Py_XDECREF(dtype);
    return rc;
}

/* ---- named tuples ---- */

static int put_tuple_head(struct enc *e, Py_ssize_t n)
{
    e->cur->objects++;
    return out_op(&e->cur->out, SOP_TUPLE, (uint64_t)n);
}

int enc_no_state(struct enc *e)
{
    static const uint8_t nothing[] = {SOP_NONE, SOP_NONE, SOP_NONE}; /* items, attributes, slots */
    return put_tuple_head(e, 3) < 0 ? -1 : out_bytes(&e->cur->out, nothing, sizeof nothing);
}

/* Returns 1 if the variable is written again because of a cycle (Handlers.wrapping()). */
static int has_met_cycle(const struct enc *e)
{
    static PyObject *name;
    if (!name && !(name = PyUnicode_InternFromString("deferred")))
        return -1;
    PyObject *deferred = PyObject_GetAttr(e->handlers, name);
    int rc = deferred ? deferred != Py_None : -1;
    Py_XDECREF(deferred);
    return rc;
}

/* Writes the record of classes.container() without its temporaries. Returns 1 then, and 0 if that
 * handler has to. */
static int enc_named_tuple(struct enc *e, PyObject *v)
{
    static const char tag[] = "container";
    PyObject *cls = (PyObject *)Py_TYPE(v);
    int is_special = waits(e, cls) ? 1 : has_met_cycle(e);
    if (is_special)
        return is_special < 0 ? -1 : 0;
    if (out_op(&e->cur->out, SOP_MAKE, strlen(tag)) < 0 ||
        out_bytes(&e->cur->out, tag, strlen(tag)) < 0 || enc_push(e, FRAME_NO_STATE, NULL, 0) < 0 ||
        begin_building(e, v, true) < 0)
        return -1;
    /* Both classes become references, which add no frame. */
    int failed = put_tuple_head(e, 3) < 0 || enc_value(e, cls) < 0 ||
                 enc_value(e, (PyObject *)&PyTuple_Type) < 0 ||
                 put_tuple_head(e, PyTuple_GET_SIZE(v)) < 0 ||
                 enc_push(e, FRAME_SEQ, v, PyTuple_GET_SIZE(v)) < 0;
    return failed ? -1 : 1;
}

/* Only the strategies of named tuples and of torch.Tensor have a third item. */
static int enc_handled(struct enc *e, PyObject *v, PyObject *s)
{
    if (PyTuple_GET_SIZE(s) > 2) {
        PyObject *third = PyTuple_GET_ITEM(s, 2);
        int written = third == (PyObject *)&PyTuple_Type ? enc_named_tuple(e, v)
                                                         : enc_simple_tensor(e, v, third);
        if (written)
            return written < 0 ? -1 : 0;
    }
    return enc_by(e, v, ask(e, v, PyTuple_GET_ITEM(s, 1), NULL));
}

static int dispatch(struct enc *e, PyObject *v)
{
    if (np_ready() && np_is_exact(v))
        return enc_array(e, v);
    if (span_check(v))
        return enc_span(e, v);
    PyObject *s = strategy(e, Py_TYPE(v));
    if (!s)
        return -1;
    switch (PyLong_AsLong(PyTuple_GET_ITEM(s, 0))) {
    case BY_PLAIN:
        return enc_plain(e, v, s);
    case BY_REDUCE:
        return enc_reduce(e, v);
    case BY_HANDLER:
        return enc_handled(e, v, s);
    case BY_NUMBER:
        return enc_number(e, v, s);
    default:
        enc_unsaveable("%U", PyTuple_GET_ITEM(s, 1));
        return -1;
    }
}

int enc_library_object(struct enc *e, PyObject *v)
{
    if (!watch_is_importable(v))
        return 0;
    PyObject *how = PyObject_CallMethod(e->handlers, "library_object", "(O)", v);
    if (how == Py_None) {
        Py_DECREF(how);
        return 0;
    }
    return enc_by(e, v, how) < 0 ? -1 : 1;
}

static int add_code(struct seg *s, PyObject *v)
{
    if (!s->codes && !(s->codes = PyList_New(0)))
        return -1;
    return PyList_Append(s->codes, v);
}

static int put_substitute(struct enc *e, PyObject *v)
{
    PyObject *found = enc_substitute(e, v);
    int rc = found ? enc_how(e, PyTuple_GET_ITEM(found, 0), PyTuple_GET_ITEM(found, 1)) : -1;
    Py_XDECREF(found);
    return rc;
}

int enc_object(struct enc *e, PyObject *v)
{
    Py_INCREF(v); /* its reducer may take it out of where it was found */
    int rc = PyCode_Check(v) ? add_code(e->cur, v) : 0;
    size_t frames = e->nframes, written = e->cur->out.len;
    uint32_t segments = e->nsegs;
    if (rc == 0 && (enc_refuse_cut(e, v) < 0 || dispatch(e, v) < 0)) {
        bool untouched = e->nframes == frames && e->nsegs == segments && e->cur->out.len == written;
        rc = untouched ? put_substitute(e, v) : -1;
    }
    if (rc < 0 && !e->refused)
        e->refused = Py_NewRef(v);
    if (rc == 0 && e->nframes > frames)
        Py_XSETREF(e->frames[frames].owner, Py_NewRef(v));
    Py_DECREF(v);
    return rc;
}
