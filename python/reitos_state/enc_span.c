/* Writes spans (span.h), and resolves memory that overlaps without a known owner.
 *
 * The first object that shows some memory stands for it, and later ones are its views. If a later
 * one reaches beyond it, the pass only notes that. The next pass starts with one object for each
 * union. That object keeps all its parts alive, so no address is used after its memory was freed.
 */
#include "enc.h"
#include "np.h"
#include "span.h"

#define SMALL_BUFFERS_MAX 12288 /* of a variable; the store allows 16,384 buffers of any size */

/* ---- overlaps ---- */

static int append_extent(PyObject *list, PyObject *v, const char *p, size_t len)
{
    PyObject *extent = Py_BuildValue("(KnO)", (unsigned long long)(uintptr_t)p, (Py_ssize_t)len, v);
    if (!extent)
        return -1;
    int rc = PyList_Append(list, extent);
    Py_DECREF(extent);
    return rc;
}

int enc_note_overlap(struct enc *e, PyObject *v, const char *p, size_t len)
{
    if (PyList_GET_SIZE(e->unions) > 0)
        return 0;
    if (!e->overlaps) {
        PyObject *list = PyList_New(0);
        int rc = list ? enc_keep(e, list) : -1;
        Py_XDECREF(list);
        if (rc < 0)
            return -1;
        e->overlaps = list;
    }
    if (append_extent(e->overlaps, v, p, len) < 0)
        return -1;
    /* Noted now, because its variable may yet fail and be taken back. */
    const struct place *first = places_find(&e->shown, p, len);
    assert(first);
    return append_extent(e->overlaps, first->array, first->p, first->len) < 0 ? -1 : 1;
}

int enc_merge_overlaps(struct enc *e)
{
    if (!e->overlaps)
        return 0;
    for (size_t i = 0; i < e->shown.n; i++) {
        const struct place *r = e->shown.list[i];
        if (append_extent(e->overlaps, r->array, r->p, r->len) < 0)
            return -1;
    }
    PyObject *module = PyImport_ImportModule("reitos.state.objects.column_memory");
    PyObject *unions = module ? PyObject_CallMethod(module, "find_unions", "O", e->overlaps) : NULL;
    Py_XDECREF(module);
    if (!unions)
        return -1;
    assert(PyList_GET_SIZE(unions) > 0);
    int rc = PyList_SetSlice(e->unions, 0, 0, unions);
    Py_DECREF(unions);
    return rc < 0 ? -1 : 1;
}

int enc_reserve_unions(struct enc *e)
{
    for (Py_ssize_t i = 0; i < PyList_GET_SIZE(e->unions); i++) {
        unsigned long long address;
        Py_ssize_t len;
        PyObject *v;
        if (!PyArg_ParseTuple(PyList_GET_ITEM(e->unions, i), "KnO", &address, &len, &v))
            return -1;
        places_add(&e->shown, (const char *)(uintptr_t)address, (size_t)len, v);
    }
    return 0;
}

/* ---- records: arrays where NumPy is loaded, since those are restored without a copy ---- */

PyObject *enc_byte_dtype(void)
{
    static PyObject *dtype;
    if (!dtype)
        dtype = PyObject_CallMethod(PyImport_AddModule("numpy"), "dtype", "s", "u1");
    return dtype;
}

int enc_byte_vector(struct out *o, uint8_t op, uint8_t flags, size_t len)
{
    const uint8_t head[] = {op, flags | STATE_ARR_WRITEABLE, 1};
    const int64_t length_and_stride[] = {(int64_t)len, 1};
    if (out_bytes(o, head, sizeof head) < 0)
        return -1;
    return out_bytes(o, length_and_stride, sizeof length_and_stride);
}

static int put_content(struct enc *e, PyObject *v, bool as_array)
{
    const struct span *s = (struct span *)v;
    struct out *o = &e->cur->out;
    bool large = s->len >= STATE_BUFFER_MIN ||
                 (s->len >= SPAN_BUFFER_MIN && e->cur->buffers.n < SMALL_BUFFERS_MAX);
    uint32_t buffer;
    int rc;
    if (as_array)
        rc = enc_byte_vector(o, SOP_ARRAY, large ? STATE_ARR_BUFFER : 0, s->len);
    else
        rc = out_byte(o, large ? SOP_BIGBYTEARRAY : SOP_BYTEARRAY);
    if (rc < 0 || enc_memo(e, v, true, NULL) < 0)
        return -1;
    if (large) {
        const void *key = s->temporary ? enc_position_key(e) : s->p;
        if (enc_buffer(e, key, s->p, s->len, s->foreign, &buffer) < 0 || out_number(o, buffer) < 0)
            return -1;
    } else if (out_number(o, s->len) < 0 || out_bytes(o, s->p, s->len) < 0) {
        return -1;
    }
    return as_array ? enc_value(e, enc_byte_dtype()) : 0;
}

static int put_part(struct enc *e, PyObject *v, struct place *whole, bool as_array)
{
    static const char tag[] = "memoryview";
    const struct span *s = (struct span *)v;
    Py_ssize_t offset = s->p - whole->p, len = (Py_ssize_t)s->len;
    struct out *o = &e->cur->out;
    PyObject *children, *base = enc_array_of(e, whole);
    if (!base)
        return -1;
    if (as_array) {
        if (enc_byte_vector(o, SOP_VIEW, 0, s->len) < 0 || out_number(o, state_zigzag(offset)) < 0)
            return -1;
        children = PyTuple_Pack(2, base, enc_byte_dtype());
    } else {
        if (out_op(o, SOP_MAKE, strlen(tag)) < 0 || out_bytes(o, tag, strlen(tag)) < 0)
            return -1;
        children = Py_BuildValue("((Onns(n)O)O)", base, offset, len, "B", len, Py_False, Py_None);
    }
    bool failed = !children || enc_memo(e, v, true, NULL) < 0 || enc_keep(e, children) < 0 ||
                  enc_push(e, FRAME_HIDDEN, children, 2) < 0;
    Py_XDECREF(children);
    return failed ? -1 : 0;
}

int enc_span(struct enc *e, PyObject *v)
{
    const struct span *s = (struct span *)v;
    bool as_array = np_ready();
    if (enc_keep(e, v) < 0 || (as_array && !enc_byte_dtype()))
        return -1;
    struct place *r = places_find(&e->shown, s->p, s->len);
    if (!r && e->omit_columns)
        return out_byte(&e->cur->out, SOP_NONE);
    if (!r && s->len > 0)
        places_add(&e->shown, s->p, s->len, v);
    if (!r || r->array == v)
        return put_content(e, v, as_array);
    if (r->p <= s->p && s->p + s->len <= r->p + r->len)
        return put_part(e, v, r, as_array);
    /* What still overlaps in the second pass was made for that pass, and may be copied. */
    if (enc_note_overlap(e, v, s->p, s->len) < 0)
        return -1;
    return put_content(e, v, as_array);
}
