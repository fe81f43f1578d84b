/* NumPy arrays: memory is written once, with its owner; views refer to the owner. */
#include "enc.h"
#include "np.h"

#include "device_buffer.h"
#include "mapping.h"
#include "state/pages.h"

struct extent { /* where an array's elements are */
    const char *low;
    size_t len;
    Py_ssize_t size; /* of an element */
    char kind;       /* np_dtype */
};

static int extent_of(const struct np_array *a, struct extent *ret)
{
    Py_ssize_t low, high;
    if (np_dtype(a->descr, &ret->size, &ret->kind) < 0)
        return -1;
    if (np_extent(a->nd, a->dims, a->strides, ret->size, &low, &high) < 0) {
        enc_unsaveable("array of impossible shape");
        return -1;
    }
    ret->low = a->data + low;
    ret->len = (size_t)(high - low);
    return 0;
}

static int put_shape(struct enc *e, const struct np_array *a, uint8_t op, uint8_t flags)
{
    struct out *o = &e->cur->out;
    size_t n = (size_t)a->nd * sizeof *a->dims;
    if (a->flags & NP_WRITEABLE)
        flags |= STATE_ARR_WRITEABLE;
    if (out_byte(o, op) < 0 || out_byte(o, flags) < 0 || out_byte(o, (uint8_t)a->nd) < 0)
        return -1;
    return out_bytes(o, a->dims, n) < 0 ? -1 : out_bytes(o, a->strides, n);
}

/* ---- memory of its own ---- */

static int put_objects(struct enc *e, PyObject *v, const struct extent *x)
{
    struct np_array *a = (struct np_array *)v;
    size_t n = x->len / sizeof(PyObject *);
    if (put_shape(e, a, SOP_ARRAY, STATE_ARR_OBJECTS) < 0 || out_number(&e->cur->out, n) < 0 ||
        enc_memo(e, v, true, NULL) < 0 || enc_push(e, FRAME_OBJECTS, v, (Py_ssize_t)n) < 0)
        return -1;
    e->frames[e->nframes - 1].items = a->data;
    return enc_value(e, a->descr);
}

/* NumPy allocates for a shape as many bytes as it has elements, whatever the strides say. */
static bool dense(const struct np_array *a, const struct extent *x)
{
    Py_ssize_t n = x->size;
    for (int i = 0; i < a->nd; i++)
        if (__builtin_mul_overflow(n, a->dims[i], &n))
            return false;
    return n == (Py_ssize_t)x->len;
}

/* May others than this process's code write to it? */
static bool is_foreign(const struct np_array *a)
{
    while (a->base && np_is_array(a->base))
        a = (const struct np_array *)a->base;
    /* pyarrow's to_pandas() allocates a frame's blocks, and may also lend the bytes of a file. */
    if (a->base && PyCapsule_IsValid(a->base, "arrow::Buffer"))
        return !pages_is_private(a->data);
    return a->base ? mapping_foreign(a->base) : !(a->flags & NP_OWNDATA);
}

static int put_owner(struct enc *e, PyObject *v, const struct extent *x)
{
    struct np_array *a = (struct np_array *)v;
    struct out *o;
    uint32_t buffer;
    if (x->low != a->data || !dense(a, x)) {
        enc_unsaveable("array of unusual layout in memory of an unknown owner");
        return -1;
    }
    if (x->kind == 'O')
        return put_objects(e, v, x);
    if (x->len >= STATE_BUFFER_MIN) {
        if (put_shape(e, a, SOP_ARRAY, STATE_ARR_BUFFER) < 0 || enc_keep(e, v) < 0 ||
            enc_buffer(e, x->low, x->low, x->len, is_foreign(a), &buffer) < 0 ||
            out_number(&e->cur->out, buffer) < 0)
            return -1;
    } else {
        if (put_shape(e, a, SOP_ARRAY, 0) < 0)
            return -1;
        o = &e->cur->out;
        if (out_number(o, x->len) < 0 || out_bytes(o, x->low, x->len) < 0)
            return -1;
    }
    return enc_memo(e, v, true, NULL) < 0 ? -1 : enc_value(e, a->descr);
}

/* A placeholder array is saved as if it held the bytes of its source. */
static int put_device_array(struct enc *e, PyObject *v, PyObject *source)
{
    struct np_array *a = (struct np_array *)v;
    PyObject *size = PyObject_GetAttrString(source, "size");
    Py_ssize_t len = size ? PyLong_AsSsize_t(size) : -1, stride = 1;
    struct np_array shape = {.nd = 1, .dims = &len, .strides = &stride, .flags = NP_WRITEABLE};
    uint32_t buffer;
    Py_XDECREF(size);
    if (PyErr_Occurred() || put_shape(e, &shape, SOP_ARRAY, STATE_ARR_BUFFER) < 0 ||
        enc_keep(e, v) < 0 || enc_buffer(e, source, NULL, (size_t)len, true, &buffer) < 0)
        return -1;
    e->buffers[e->nbuffers - 1].source = source;
    if (out_number(&e->cur->out, buffer) < 0 || enc_memo(e, v, true, NULL) < 0)
        return -1;
    return enc_value(e, a->descr);
}

/* ---- views ---- */

static int put_view(struct enc *e, PyObject *v, PyObject *base, int64_t offset)
{
    struct np_array *a = (struct np_array *)v;
    if (put_shape(e, a, SOP_VIEW, 0) < 0 || out_number(&e->cur->out, state_zigzag(offset)) < 0)
        return -1;
    struct memo_entry *m;
    if (enc_memo(e, v, true, &m) < 0)
        return -1;
    m->flags |= MEMO_BUILDING;
    e->building++;
    if (enc_push(e, FRAME_BUILT, NULL, m - e->memo.entries) < 0)
        return -1;
    PyObject *both = PyTuple_Pack(2, base, a->descr);
    int rc = both ? enc_push(e, FRAME_HIDDEN, both, 2) : -1;
    Py_XDECREF(both);
    return rc;
}

/* Memory whose owner is not an object that could be written: the first array that shows it stands
 * for it. 0: `v` is that array; 1: done. */
static int enc_shown(struct enc *e, PyObject *v, const struct extent *x)
{
    struct place *r = places_find(&e->shown, x->low, x->len);
    if (!r) {
        if (x->len)
            places_add(&e->shown, x->low, x->len, v);
        return enc_keep(e, v);
    }
    if (r->array == v)
        return 0;
    if (x->low < r->p || x->low + x->len > r->p + r->len) {
        int noted = x->kind == 'b' ? enc_note_overlap(e, v, x->low, x->len) : 0;
        if (noted == 0)
            enc_unsaveable("array that overlaps another in memory of an unknown owner");
        return noted > 0 && out_byte(&e->cur->out, SOP_NONE) == 0 ? 1 : -1;
    }
    PyObject *base = enc_array_of(e, r);
    if (!base)
        return -1;
    return put_view(e, v, base, ((struct np_array *)v)->data - r->p) < 0 ? -1 : 1;
}

static int enc_first(struct enc *e, PyObject *v, const struct extent *x)
{
    int rc = enc_shown(e, v, x);
    return rc ? (rc < 0 ? -1 : 0) : put_owner(e, v, x);
}

int enc_reserve_memory(struct enc *e, PyObject *v)
{
    struct extent x = {.kind = '?'};
    if (PyByteArray_CheckExact(v))
        x = (struct extent){PyByteArray_AS_STRING(v), (size_t)PyByteArray_GET_SIZE(v), 1, 'b'};
    else if (np_is_exact(v) && !((struct np_array *)v)->base &&
             extent_of((struct np_array *)v, &x) < 0)
        return -1;
    if (x.kind != 'b' || !x.len)
        return 0;
    const struct place *r = places_find(&e->shown, x.low, x.len);
    if (!r) {
        places_add(&e->shown, x.low, x.len, v);
        return enc_keep(e, v);
    }
    if (r->array != v && PyByteArray_CheckExact(v) && enc_note_overlap(e, v, x.low, x.len) == 0)
        enc_unsaveable("its memory is that of a tensor that was met earlier");
    return PyErr_Occurred() ? -1 : 0;
}

/* Where the memory of a base begins that other than array objects own. 0: it shows no memory. */
static int base_memory(PyObject *base, const char **ret, size_t *len)
{
    if (!PyBytes_CheckExact(base) && !PyByteArray_CheckExact(base) && !PyMemoryView_Check(base))
        return 0;
    Py_buffer view;
    if (PyObject_GetBuffer(base, &view, PyBUF_SIMPLE) < 0) {
        PyErr_Clear();
        return 0;
    }
    *ret = view.buf;
    *len = (size_t)view.len;
    PyBuffer_Release(&view);
    return 1;
}

static bool within(const struct extent *x, const char *low, size_t len)
{
    return x->len == 0 || (x->low >= low && x->low + x->len <= low + len);
}

/* An array of a derived class owns its memory, and is made from a plain one that shows it: then a
 * second plain one stands for the memory. */
static int enc_own(struct enc *e, PyObject *v, const struct extent *x)
{
    const struct place *r = places_find(&e->shown, x->low, x->len);
    if (r && r->array == v)
        return put_owner(e, v, x);
    int rc = enc_shown(e, v, x);
    if (rc)
        return rc < 0 ? -1 : 0;
    PyObject *whole = PyObject_CallMethod(v, "view", NULL);
    if (x->len)
        e->shown.list[e->shown.n - 1]->array = whole;
    rc = whole && enc_keep(e, whole) == 0 ? put_view(e, v, whole, 0) : -1;
    Py_XDECREF(whole);
    return rc;
}

static bool is_building(struct enc *e, PyObject *v)
{
    struct memo_entry *m = memo_find(&e->memo, v);
    return m && m->flags & MEMO_BUILDING;
}

/* Whose memory it shows. An array of a derived class is made from a plain one, which cannot refer
 * to it then, but to what that shows. Others put an object in between: Handlers.base_of(). */
static PyObject *base_of(struct enc *e, const struct np_array *a)
{
    PyObject *at = a->base;
    while (np_is_array(at) && ((struct np_array *)at)->base && is_building(e, at))
        at = ((struct np_array *)at)->base;
    if (np_is_array(at) || PyMemoryView_Check(at) || mapping_check(at))
        return at;
    PyObject *base = PyObject_CallMethod(e->handlers, "base_of", "O", at);
    int rc = !base ? -1 : np_is_array(base) ? enc_keep(e, base) : 1;
    Py_XDECREF(base);
    return rc < 0 ? NULL : rc ? at : base;
}

static int enc_based(struct enc *e, PyObject *v, PyObject *base, const struct extent *x)
{
    struct np_array *a = (struct np_array *)v;
    const char *low = NULL;
    size_t len = 0;
    bool known = false;
    if (np_is_array(base)) {
        struct extent of;
        if (extent_of((struct np_array *)base, &of) < 0)
            return -1;
        low = ((struct np_array *)base)->data;
        len = of.len - (size_t)(low - of.low);
        if (of.kind == x->kind && of.low == low) /* else decoding could not check the bounds */
            known = true;
        if (known && ((struct np_array *)base)->flags & NP_OWNDATA && !within(x, low, len)) {
            enc_unsaveable("view of memory that its array has given back");
            return -1;
        }
    } else {
        known = base_memory(base, &low, &len);
    }
    if (known && within(x, low, len))
        return put_view(e, v, base, x->len ? a->data - low : 0);
    if (x->kind == 'O') {
        enc_unsaveable("object array in memory of an unknown owner");
        return -1;
    }
    return enc_first(e, v, x);
}

int enc_array(struct enc *e, PyObject *v)
{
    struct np_array *a = (struct np_array *)v;
    struct extent x;
    if (extent_of(a, &x) < 0)
        return -1;
    if (x.kind == '?' || a->nd > STATE_DIMS_MAX) {
        if (!a->base)
            return enc_reduce(e, v);
        enc_unsaveable("view of elements that hold references");
        return -1;
    }
    if (!a->base)
        return e->tensors && x.kind == 'b' ? enc_first(e, v, &x) : put_owner(e, v, &x);
    if (device_buffer_source(a->base))
        return put_device_array(e, v, device_buffer_source(a->base));
    PyObject *base = base_of(e, a);
    if (!base)
        return -1;
    if (mapping_check(base))
        return enc_first(e, v, &x);
    return is_building(e, base) ? enc_own(e, v, &x) : enc_based(e, v, base, &x);
}
