/* Records become objects. */
#include "dec.h"
#include "instance_dict.h"
#include "mapping.h"

#include <string.h>

static int take_child(struct dframe *f, PyObject *v)
{
    Py_DECREF(v);
    f->i++;
    return 0;
}

static PyObject *string(const uint8_t *p, size_t n)
{
    return PyUnicode_DecodeUTF8((const char *)p, (Py_ssize_t)n, "surrogatepass");
}

/* Takes over the reference to `v`, which may be NULL. */
static PyObject *translated(struct dec *d, PyObject *v)
{
    if (!v || !d->translate)
        return v;
    PyObject *result = PyObject_CallFunctionObjArgs(d->translate, v, NULL);
    Py_DECREF(v);
    return result;
}

/* ---- records without children ---- */

static PyObject *copy_bytes(uint8_t op, const uint8_t *p, size_t n)
{
    if (op == SOP_BIGSTR)
        return string(p, n);
    if (op == SOP_BYTES || op == SOP_BIGBYTES)
        return PyBytes_FromStringAndSize((const char *)p, (Py_ssize_t)n);
    return PyByteArray_FromStringAndSize((const char *)p, (Py_ssize_t)n);
}

/* `p`: the bytes that it was made from. */
static int learn_bytes(struct dec *d, uint64_t buffer, PyObject *v, const void *p)
{
    if (PyUnicode_Check(v) && !PyUnicode_IS_COMPACT_ASCII(v))
        return dec_learn(d, buffer, v, p); /* its bytes are made anew each time */
    const void *own = PyUnicode_Check(v) ? PyUnicode_DATA(v)
                      : PyBytes_Check(v) ? (const void *)PyBytes_AS_STRING(v)
                                         : PyByteArray_AS_STRING(v);
    return dec_learn(d, buffer, own, own);
}

static PyObject *big_bytes(struct dec *d, const struct state_rec *r)
{
    const struct state_buffer *b = state_image_buffer(d->img, d->cur->s->buffers[r->a]);
    PyObject *m = b->extents.data ? dec_mapping(d, r->a) : NULL;
    if (b->extents.data && !m)
        return NULL;
    const uint8_t *p = m ? mapping_data(m) : state_image_bytes(d->img) + b->offset;
    PyObject *v = copy_bytes(r->op, p, (size_t)b->len);
    if (v && learn_bytes(d, r->a, v, p) < 0)
        Py_CLEAR(v);
    Py_XDECREF(m);
    return v;
}

static PyObject *bytes_like(struct dec *d, const struct state_rec *r)
{
    bool big = r->op >= SOP_BIGSTR && r->op <= SOP_BIGBYTEARRAY;
    return big ? big_bytes(d, r) : copy_bytes(r->op, r->data, r->len);
}

static PyObject *interned(const struct state_rec *r)
{
    PyObject *s = string(r->data, r->len);
    if (s)
        PyUnicode_InternInPlace(&s);
    return s;
}

static PyObject *number(const struct state_rec *r)
{
    double v[2];
    switch (r->op) {
    case SOP_INT:
        return PyLong_FromLongLong(r->num);
    case SOP_BIGINT: {
        PyObject *bytes = PyBytes_FromStringAndSize((const char *)r->data, (Py_ssize_t)r->len);
        PyObject *from = PyObject_GetAttrString((PyObject *)&PyLong_Type, "from_bytes");
        PyObject *args = bytes && from ? Py_BuildValue("(Os)", bytes, "little") : NULL;
        PyObject *kw = args ? Py_BuildValue("{sO}", "signed", Py_True) : NULL;
        PyObject *n = kw ? PyObject_Call(from, args, kw) : NULL;
        Py_XDECREF(bytes);
        Py_XDECREF(from);
        Py_XDECREF(args);
        Py_XDECREF(kw);
        return n;
    }
    case SOP_COMPLEX:
        memcpy(v, r->data, 16);
        return PyComplex_FromDoubles(v[0], v[1]);
    default:
        memcpy(v, r->data, 8);
        return PyFloat_FromDouble(v[0]);
    }
}

static PyObject *constant(unsigned op)
{
    PyObject *v = op == SOP_NONE       ? Py_None
                  : op == SOP_TRUE     ? Py_True
                  : op == SOP_FALSE    ? Py_False
                  : op == SOP_ELLIPSIS ? Py_Ellipsis
                                       : Py_NotImplemented;
    Py_INCREF(v);
    return v;
}

static PyObject *by_reference(struct dec *d, const struct state_rec *r)
{
    PyObject *a = string(r->data, r->len), *v = NULL;
    PyObject *b = r->op == SOP_GLOBAL ? string(r->data2, r->len2) : NULL;
    if (a && r->op == SOP_MODULE)
        v = PyObject_CallMethod(d->ctx, "module", "O", a);
    else if (a && b)
        v = PyObject_CallMethod(d->ctx, "find", "OO", a, b);
    Py_XDECREF(a);
    Py_XDECREF(b);
    return v;
}

PyObject *dec_leaf(struct dec *d, const struct state_rec *r)
{
    switch (r->op) {
    case SOP_INT:
    case SOP_BIGINT:
    case SOP_FLOAT:
    case SOP_COMPLEX:
    case SOP_NAN:
        return number(r);
    case SOP_STR:
        return translated(d, string(r->data, r->len));
    case SOP_NAME:
        return translated(d, interned(r));
    case SOP_GLOBAL:
    case SOP_MODULE:
        return by_reference(d, r);
    case SOP_BYTES:
    case SOP_BYTEARRAY:
    case SOP_BIGSTR:
    case SOP_BIGBYTES:
    case SOP_BIGBYTEARRAY:
        return translated(d, bytes_like(d, r));
    default:
        return constant(r->op);
    }
}

static int call_ignored(PyObject *result)
{
    Py_XDECREF(result);
    return result ? 0 : -1;
}

/* ---- sets and dicts ---- */

#define KEY_DEPTH 8 /* of tuples in a key that are looked into */

/* Is the key, or what is in it, an object that is not whole yet, or of a class that is not and has
 * no
 * __hash__ so far? Its hash would come out wrong. */
static bool unfinished(const struct dec *d, PyObject *key, unsigned depth)
{
    if (PyUnicode_CheckExact(key) || PyLong_CheckExact(key))
        return false;
    if (PyTuple_CheckExact(key)) {
        for (Py_ssize_t i = 0; depth < KEY_DEPTH && i < PyTuple_GET_SIZE(key); i++)
            if (unfinished(d, PyTuple_GET_ITEM(key, i), depth + 1))
                return true;
    } else if (Py_TYPE(key)->tp_hash == PyBaseObject_Type.tp_hash && d->classes == 0) {
        return false;
    }
    for (size_t i = d->nframes; i-- > 0;) {
        PyObject *open = d->frames[i].obj;
        if (open == key ||
            (open && PyType_Check(open) && PyObject_TypeCheck(key, (PyTypeObject *)open)))
            return true;
    }
    return false;
}

/* Dict entry (value not NULL) or set member; what cannot be hashed yet comes at the end, and all
 * that follows it in the same container too, so that the order stays. */
static int put_item(struct dec *d, struct dframe *f, PyObject *key, PyObject *value)
{
    PyObject *of = f->rec.op == SOP_FROZENSET ? f->a : f->obj;
    if (!f->late && !unfinished(d, key, 0)) {
        int rc = value ? PyDict_SetItem(of, key, value) : PySet_Add(of, key);
        if (rc == 0 || !PyErr_ExceptionMatches(PyExc_Exception))
            return rc;
        PyErr_Clear();
    }
    if (f->rec.op == SOP_FROZENSET) {
        PyErr_SetString(PyExc_ValueError, "frozenset of what refers to it and hashes by content");
        return -1;
    }
    f->late = true;
    PyObject *item = value ? PyTuple_Pack(3, f->obj, key, value) : PyTuple_Pack(2, f->obj, key);
    int rc = item ? PyList_Append(d->late, item) : -1;
    Py_XDECREF(item);
    return rc;
}

int dec_late(struct dec *d)
{
    int rc = 0;
    for (Py_ssize_t i = 0; rc == 0 && i < PyList_GET_SIZE(d->late); i++) {
        PyObject *item = PyList_GET_ITEM(d->late, i), *of = PyTuple_GET_ITEM(item, 0);
        PyObject *key = PyTuple_GET_ITEM(item, 1);
        if (PyTuple_GET_SIZE(item) == 3)
            rc = PyDict_SetItem(of, key, PyTuple_GET_ITEM(item, 2));
        else if (PyAnySet_Check(of))
            rc = PySet_Add(of, key);
        else
            rc = call_ignored(PyObject_CallFunctionObjArgs(of, key, NULL));
    }
    return rc < 0 ? -1 : PyList_SetSlice(d->late, 0, PyList_GET_SIZE(d->late), NULL);
}

static int accept_pair(struct dec *d, struct dframe *f, PyObject *v)
{
    if (!f->b) {
        f->b = v;
        f->i++;
        return 0;
    }
    PyObject *key = f->b;
    f->b = NULL;
    int rc = put_item(d, f, key, v);
    Py_DECREF(key);
    take_child(f, v);
    return rc;
}

/* ---- instances ---- */

static PyObject *new_instance(struct dec *d, PyObject *cls)
{
    if (cls != d->plain_class) { /* Python's own check that this constructor suits the class */
        PyObject *v = PyObject_CallMethod((PyObject *)&PyBaseObject_Type, "__new__", "O", cls);
        if (v)
            d->plain_class = cls;
        return v;
    }
    return PyBaseObject_Type.tp_new((PyTypeObject *)cls, d->nothing, NULL);
}

static int set_slot(PyObject *obj, PyObject *name, PyObject *v)
{
    PyObject *mro = Py_TYPE(obj)->tp_mro;
    for (Py_ssize_t i = 0; mro && i < PyTuple_GET_SIZE(mro); i++) {
        PyTypeObject *tp = (PyTypeObject *)PyTuple_GET_ITEM(mro, i);
        PyObject *of = PyObject_GetAttrString((PyObject *)tp, "__dict__");
        PyObject *descr = of ? PyObject_GetItem(of, name) : NULL;
        Py_XDECREF(of);
        PyErr_Clear();
        int rc = 1;
        if (descr && Py_TYPE(descr) == &PyMemberDescr_Type)
            rc = Py_TYPE(descr)->tp_descr_set(descr, obj, v);
        Py_XDECREF(descr);
        if (rc <= 0)
            return rc;
    }
    PyErr_Format(PyExc_AttributeError, "no slot %R", name);
    return -1;
}

/* As accept_object(), for the description of an instance. */
static int describe_object(struct dec *d, struct dframe *f, PyObject *v)
{
    bool has_dict = f->rec.flags & STATE_OBJ_DICT;
    uint64_t attrs = has_dict ? 2 : 1 + 2 * f->rec.a;
    int rc = 0;
    if (f->i == 0) {
        dec_made(d, f, PyObject_CallMethod(d->graph, "instance", "(O)", v));
        rc = f->obj ? 0 : -1;
    } else if (has_dict && f->i == 1) {
        rc = PyObject_SetAttrString(f->obj, "shared", v);
    } else if (!f->b) {
        f->b = v;
        f->i++;
        return 0;
    } else {
        PyObject *fields = PyObject_GetAttrString(f->obj, f->i < attrs ? "attributes" : "slots");
        rc = fields ? PyObject_SetItem(fields, f->b, v) : -1;
        Py_XDECREF(fields);
        Py_CLEAR(f->b);
    }
    take_child(f, v);
    return rc;
}

static int accept_object(struct dec *d, struct dframe *f, PyObject *v)
{
    uint64_t attrs = f->rec.flags & STATE_OBJ_DICT ? 2 : 1 + 2 * f->rec.a;
    int rc = 0;
    if (f->i == 0) {
        PyObject *obj = PyType_Check(v) ? new_instance(d, v) : NULL;
        if (!obj && !PyErr_Occurred())
            PyErr_SetString(PyExc_TypeError, "instance of what is no class");
        rc = obj ? 0 : -1;
        dec_made(d, f, obj);
        if (obj && !(f->rec.flags & STATE_OBJ_DICT) && f->rec.a > 0) {
            f->a = PyObject_GenericGetDict(obj, NULL);
            rc = f->a ? 0 : -1;
        }
    } else if (f->rec.flags & STATE_OBJ_DICT && f->i == 1) {
        rc = PyObject_GenericSetDict(f->obj, v, NULL);
    } else if (!f->b) {
        f->b = v;
        f->i++;
        return 0;
    } else {
        rc = f->i < attrs ? PyDict_SetItem(f->a, f->b, v) : set_slot(f->obj, f->b, v);
        Py_CLEAR(f->b);
        if (f->i + 1 == attrs) {
            Py_CLEAR(f->a);
            instance_dict_discard(f->obj);
        }
    }
    take_child(f, v);
    return rc;
}

/* ---- constructors ---- */

static int accept_call(struct dec *d, struct dframe *f, PyObject *v)
{
    if (f->i == 0) {
        f->a = v;
        f->i++;
        return 0;
    }
    PyObject *obj = NULL;
    if (!PyTuple_CheckExact(v))
        PyErr_SetString(PyExc_TypeError, "arguments are no tuple");
    else if (d->graph)
        obj = PyObject_CallMethod(d->graph, "call", "OO", f->a, v);
    else
        obj = translated(d, PyObject_CallObject(f->a, v));
    d->segs[f->seg].foreign = true;
    Py_CLEAR(f->a);
    dec_made(d, f, obj);
    take_child(f, v);
    return obj ? 0 : -1;
}

static int accept_reduce(struct dec *d, struct dframe *f, PyObject *v)
{
    uint64_t items = 2 + f->rec.a, pairs = items + 2 * f->rec.b;
    bool has_setter = f->rec.flags & STATE_RED_SETTER;
    int rc = 0;
    if (f->i < 2)
        return accept_call(d, f, v);
    if (f->i < items) {
        rc = call_ignored(PyObject_CallMethod(f->obj, "append", "(O)", v));
    } else if ((f->i < pairs && !f->b) || (f->i == pairs && has_setter)) {
        f->b = v; /* a key, or a state that waits for its setter */
        f->i++;
        return 0;
    } else if (f->i < pairs) {
        rc = PyObject_SetItem(f->obj, f->b, v);
        Py_CLEAR(f->b);
    } else if (has_setter && d->graph) {
        rc = call_ignored(PyObject_CallMethod(d->graph, "set_state", "OOO", f->obj, f->b, v));
    } else if (has_setter) {
        rc = call_ignored(PyObject_CallFunctionObjArgs(v, f->obj, f->b, NULL));
    } else {
        rc = call_ignored(PyObject_CallMethod(d->ctx, "set_state", "OO", f->obj, v));
    }
    take_child(f, v);
    return rc;
}

static int accept_make(struct dec *d, struct dframe *f, PyObject *v)
{
    int rc = 0;
    PyObject *tag = f->i == 0 || v != Py_None ? string(f->rec.data, f->rec.len) : NULL;
    if (f->i == 0) {
        PyObject *obj = tag ? PyObject_CallMethod(d->ctx, "make", "OO", tag, v) : NULL;
        dec_made(d, f, obj);
        rc = obj ? 0 : -1;
    } else if (v != Py_None) {
        rc = tag ? call_ignored(PyObject_CallMethod(d->ctx, "fill", "OOO", tag, f->obj, v)) : -1;
    }
    Py_XDECREF(tag);
    take_child(f, v);
    return rc;
}

static int accept_array(struct dec *d, struct dframe *f, PyObject *v)
{
    int rc = 0;
    if (d->without_arrays) {
        if (f->i == 0)
            dec_made(d, f, Py_NewRef(Py_None));
        return take_child(f, v);
    }
    if (d->graph && (f->rec.op == SOP_VIEW || f->i == 0)) { /* a base or a dtype must be real */
        Py_SETREF(v, PyObject_CallMethod(d->graph, "realize", "(O)", v));
        if (!v)
            return -1;
    }
    if (f->rec.op == SOP_VIEW && f->i == 0) {
        f->a = v;
        f->i++;
        return 0;
    }
    if (f->rec.op == SOP_VIEW || f->i == 0) {
        PyObject *obj =
            f->rec.op == SOP_VIEW ? dec_view(&f->rec, f->a, v) : dec_array(d, &f->rec, v);
        obj = translated(d, obj);
        dec_made(d, f, obj);
        rc = obj ? 0 : -1;
    } else {
        Py_INCREF(v);
        rc = dec_set_element(f->obj, f->i - 1, v);
    }
    take_child(f, v);
    return rc;
}

/* ---- all ---- */

/* What stands in a set's table for a member that was removed. */
static PyObject *removed_key(void)
{
    static PyObject *key;
    PyObject *v = key ? NULL : PySet_New(NULL);
    if (v && PySet_Add(v, Py_None) == 0 && PySet_Discard(v, Py_None) == 1)
        for (size_t i = 0; i < PySet_MINSIZE && !key; i++)
            key = ((PySetObject *)v)->table[i].key;
    Py_XDECREF(v);
    return key;
}

#define IN_THE_WAY ((Py_hash_t)0x5e7a9d3c1b) /* hash of a gap that no member may take */

/* All gaps of a set are filled until its members are there. */
static int put_gaps(PySetObject *so, const struct state_rec *r)
{
    uint64_t finger, step, slot = 0;
    size_t at = state_varint_get(r->data, r->len, &finger), n = at;
    PyObject *removed = removed_key();
    if (!removed)
        return -1;
    so->finger = (Py_ssize_t)(finger & (uint64_t)so->mask);
    for (; n && at < r->len; at += n) {
        n = state_varint_get(r->data + at, r->len - at, &step);
        slot += step;
        /* Python keeps as many free, and searches for one of them. */
        if (!n || slot > (uint64_t)so->mask || so->table[slot].key ||
            (so->fill + 1) * 5 >= so->mask * 3)
            break;
        so->table[slot] = (setentry){removed, IN_THE_WAY};
        so->fill++;
    }
    return 0;
}

static void open_gaps(PySetObject *so)
{
    for (Py_ssize_t i = 0; i <= so->mask; i++)
        if (so->table[i].key == removed_key())
            so->table[i].hash = -1;
}

/* An empty set with a table like that of the saved one, so that members come in the same order. */
static PyObject *empty_set(const struct state_rec *r)
{
    PyObject *v = PySet_New(NULL);
    PySetObject *so = (PySetObject *)v;
    unsigned log2 = r->flags & (STATE_SET_GAPS - 1);
    if (!v || log2 > 30)
        return v;
    size_t size = (size_t)1 << log2;
    if (size < r->a + 1 || (size > PySet_MINSIZE && size > (r->a + r->len) * 16))
        return v;
    setentry *table = size > PySet_MINSIZE ? PyMem_Calloc(size, sizeof *table) : NULL;
    if (table) {
        so->table = table;
        so->mask = (Py_ssize_t)size - 1;
    }
    if (r->len && so->mask + 1 == (Py_ssize_t)size && put_gaps(so, r) < 0)
        Py_CLEAR(v);
    return v;
}

/* Containers exist before their first child. */
static PyObject *empty(const struct state_rec *r)
{
    Py_ssize_t n = (Py_ssize_t)r->a;
    PyObject *v;
    switch (r->op) {
    case SOP_LIST:
        v = PyList_New(n);
        if (v)
            Py_SET_SIZE(v, 0); /* grows as items come: never shows what is not there */
        return v;
    case SOP_TUPLE:
        v = PyTuple_New(n);
        for (Py_ssize_t i = 0; v && i < n; i++) {
            Py_INCREF(Py_None);
            PyTuple_SET_ITEM(v, i, Py_None);
        }
        return v;
    case SOP_DICT:
        return PyDict_New();
    case SOP_SET:
        return empty_set(r);
    case SOP_FROZENSET:
        return PyFrozenSet_New(NULL); /* gets its members in the end */
    default:
        return NULL;
    }
}

static int accept_item(struct dec *d, struct dframe *f, PyObject *v)
{
    Py_ssize_t i = (Py_ssize_t)f->i;
    int rc = 0;
    switch (f->rec.op) {
    case SOP_LIST:
        PyList_SET_ITEM(f->obj, i, v);
        Py_SET_SIZE(f->obj, i + 1);
        f->i++;
        return 0;
    case SOP_TUPLE: {
        PyObject *none = PyTuple_GET_ITEM(f->obj, i);
        PyTuple_SET_ITEM(f->obj, i, v);
        Py_DECREF(none);
        f->i++;
        return 0;
    }
    case SOP_SET:
        rc = put_item(d, f, v, NULL);
        break;
    default: /* FROZENSET */
        rc = put_item(d, f, v, NULL);
    }
    take_child(f, v);
    return rc;
}

int dec_open(struct dec *d, struct dframe *f)
{
    if (f->rec.op > SOP_FROZENSET)
        return 0; /* made from their first children */
    PyObject *v = empty(&f->rec);
    dec_made(d, f, v);
    if (f->rec.op == SOP_FROZENSET && !(f->a = empty_set(&f->rec)))
        return -1;
    return v ? 0 : -1;
}

int dec_accept(struct dec *d, PyObject *v)
{
    struct dframe *f = &d->frames[d->nframes - 1];
    switch (f->rec.op) {
    case SOP_DICT:
        return accept_pair(d, f, v);
    case SOP_OBJECT:
        return d->graph ? describe_object(d, f, v) : accept_object(d, f, v);
    case SOP_REDUCE:
        return accept_reduce(d, f, v);
    case SOP_MAKE:
        return accept_make(d, f, v);
    case SOP_ARRAY:
    case SOP_VIEW:
        return accept_array(d, f, v);
    default:
        return accept_item(d, f, v);
    }
}

/* A frozenset can be part of a cycle, so it exists before its members, which are collected in a
 * set: no function adds to what others refer to already. */
static void move_members(PySetObject *from, PySetObject *to)
{
    bool small = from->table == from->smalltable;
    memcpy(to->smalltable, from->smalltable, sizeof to->smalltable);
    to->table = small ? to->smalltable : from->table;
    to->fill = from->fill;
    to->used = from->used;
    to->mask = from->mask;
    to->hash = -1;
    memset(from->smalltable, 0, sizeof from->smalltable);
    from->table = from->smalltable;
    from->fill = from->used = 0;
    from->mask = PySet_MINSIZE - 1;
}

PyObject *dec_finish(struct dframe *f)
{
    if (f->rec.flags & STATE_SET_GAPS && (f->rec.op == SOP_SET || f->rec.op == SOP_FROZENSET))
        open_gaps((PySetObject *)(f->a ? f->a : f->obj));
    if (f->rec.op == SOP_FROZENSET)
        move_members((PySetObject *)f->a, (PySetObject *)f->obj);
    PyObject *v = f->obj;
    f->obj = NULL;
    return v;
}
