#include "enc.h"
#include "device_buffer.h"
#include "instance_dict.h"
#include "np.h"
#include "tensor_reader.h"
#include "watchdog.h"

#include <malloc.h>
#include <math.h>
#include <stdarg.h>

#define CHECK_STEPS 64      /* between checks of the time budget */
#define ITEMS_EACH 1024     /* of a container in one step */
#define TRIM_OBJECTS 200000 /* the C library would keep the memory that so many have needed */

int out_grow(struct out *o, size_t n)
{
    size_t cap = o->cap ? o->cap : 256;
    while (cap - o->len < n)
        cap *= 2;
    uint8_t *p = PyMem_RawRealloc(o->p, cap);
    if (!p) {
        PyErr_NoMemory();
        return -1;
    }
    o->p = p;
    o->cap = cap;
    return 0;
}

int u32s_add(struct u32s *l, uint32_t v)
{
    if (l->n == l->cap) {
        uint32_t cap = l->cap ? l->cap * 2 : 8, *p = PyMem_RawRealloc(l->p, cap * sizeof *p);
        if (!p) {
            PyErr_NoMemory();
            return -1;
        }
        l->p = p;
        l->cap = cap;
    }
    l->p[l->n++] = v;
    return 0;
}

PyObject *enc_unsaveable(const char *fmt, ...)
{
    PyObject *module = PyImport_ImportModule("reitos.state.common.errors");
    PyObject *type = module ? PyObject_GetAttrString(module, "Unsaveable") : NULL;
    Py_XDECREF(module);
    if (!type)
        return NULL;
    va_list ap;
    va_start(ap, fmt);
    PyErr_FormatV(type, fmt, ap);
    va_end(ap);
    Py_DECREF(type);
    return NULL;
}

int enc_keep(struct enc *e, PyObject *v)
{
    return PyList_Append(e->keep, v);
}

int enc_buffer(struct enc *e, const void *key, const void *p, size_t len, bool foreign,
               uint32_t *ret)
{
    if (e->nbuffers == e->buffers_cap) {
        uint32_t cap = e->buffers_cap ? e->buffers_cap * 2 : 16;
        struct region *list = PyMem_RawRealloc(e->buffers, cap * sizeof *list);
        if (!list) {
            PyErr_NoMemory();
            return -1;
        }
        e->buffers = list;
        e->buffers_cap = cap;
    }
    e->buffers[e->nbuffers] = (struct region){key, p, len, foreign, NULL};
    if (enc_limit_temporary(e, &e->buffers[e->nbuffers]) < 0)
        return -1;
    *ret = e->cur->buffers.n;
    return u32s_add(&e->cur->buffers, e->nbuffers++);
}

int enc_push(struct enc *e, enum frame_kind kind, PyObject *obj, Py_ssize_t n)
{
    if (e->nframes == e->frames_cap) {
        size_t cap = e->frames_cap ? e->frames_cap * 2 : 256;
        struct frame *p = PyMem_RawRealloc(e->frames, cap * sizeof *p);
        if (!p) {
            PyErr_NoMemory();
            return -1;
        }
        e->frames = p;
        e->frames_cap = cap;
    }
    Py_XINCREF(obj);
    e->frames[e->nframes++] = (struct frame){.obj = obj, .n = n, .kind = (uint8_t)kind};
    return 0;
}

int enc_memo(struct enc *e, PyObject *v, bool always, struct memo_entry **ret)
{
    uint64_t index = e->cur->objects++;
    if (ret)
        *ret = NULL;
    if (e->ids->step == IDS_SOUGHT && ids_find(e->ids, v) < 0)
        return -1;
    if (!always && Py_REFCNT(v) == 1)
        return 0; /* nothing but the container that led here refers to it */
    struct memo_entry *m = memo_find(&e->memo, v);
    if (m && m->flags & MEMO_RESERVED && !e->names[m->seg].late) {
        m->flags = MEMO_RESERVED; /* the first record of its own segment */
    } else if (m && m->flags & MEMO_RESERVED) {
        e->names[m->seg].late = false;
        m->flags = 0;
        m->seg = e->cur->id;
        m->index = index;
    } else {
        m = memo_add(&e->memo, v);
        if (!m) {
            PyErr_NoMemory();
            return -1;
        }
        m->seg = e->cur->id;
        m->index = index;
    }
    if (ret)
        *ret = m;
    return 0;
}

/* ---- segments ---- */

static int begin_segment(struct enc *e, uint32_t i, uint32_t opener)
{
    if (e->nsegs == e->segs_cap) {
        uint32_t cap = e->segs_cap ? e->segs_cap * 2 : 64;
        struct seg *p = PyMem_RawRealloc(e->segs, cap * sizeof *p);
        if (!p) {
            PyErr_NoMemory();
            return -1;
        }
        e->segs = p;
        e->segs_cap = cap;
    }
    struct name *name = &e->names[i];
    struct seg *s = &e->segs[e->nsegs];
    *s = (struct seg){.name = name->name,
                      .id = e->nsegs,
                      .order = name->order,
                      .opener = opener,
                      .gen = ++e->gen,
                      .undo = e->nundo,
                      .kind = name->kind,
                      .owner = i};
    s->slots = PyMem_RawCalloc(STATE_SLOTS, sizeof *s->slots);
    s->type = PyUnicode_FromString(Py_TYPE(name->value)->tp_name);
    if (!s->slots || !s->type) {
        PyMem_RawFree(s->slots);
        Py_XDECREF(s->type);
        if (!PyErr_Occurred())
            PyErr_NoMemory();
        return -1;
    }
    name->seg = e->nsegs++;
    name->state = NAME_OPEN;
    e->cur = s;
    return 0;
}

static void end_segment(struct enc *e)
{
    while (e->nundo > e->cur->undo) {
        const struct overwritten *o = &e->undo[--e->nundo];
        e->memo.entries[o->entry] = o->was;
    }
    PyMem_RawFree(e->cur->slots);
    e->cur->slots = NULL;
}

static void free_segment(struct seg *s)
{
    PyMem_RawFree(s->slots);
    PyMem_RawFree(s->out.p);
    PyMem_RawFree(s->imports.p);
    PyMem_RawFree(s->inner.p);
    PyMem_RawFree(s->buffers.p);
    Py_XDECREF(s->type);
    Py_XDECREF(s->codes);
}

/* ---- references ---- */

static int import_of(struct enc *e, uint32_t seg, uint32_t *ret)
{
    struct u32s *l = &e->cur->imports;
    for (uint32_t i = l->n; i-- > 0;) { /* the newest is the likeliest */
        if (l->p[i] == seg) {
            *ret = i;
            return 0;
        }
    }
    *ret = l->n;
    return u32s_add(&e->cur->inner, 0) < 0 ? -1 : u32s_add(l, seg);
}

static int put_xref(struct enc *e, uint32_t seg, uint64_t index)
{
    uint32_t import;
    if (import_of(e, seg, &import) < 0 || out_op(&e->cur->out, SOP_XREF, import) < 0)
        return -1;
    e->cur->inner.p[import] |= index != 0;
    return out_number(&e->cur->out, index);
}

static int put_ref(struct enc *e, uint32_t seg, uint64_t index)
{
    if (seg == e->cur->id)
        return out_op(&e->cur->out, SOP_REF, e->cur->objects - index);
    return put_xref(e, seg, index);
}

/* A function or class that has a name: its segment is written here and now, so that whoever reads
 * in the same order meets everything that it refers to. */
static int known_name(struct enc *e, struct memo_entry *m, PyObject *v)
{
    struct name *name = &e->names[m->seg];
    if (name->state == NAME_FAILED) {
        enc_unsaveable("%U: %U", name->name, name->reason);
        return -1;
    }
    if (name->late)
        return 0;
    if (name->state != NAME_WAITS) {
        if (m->flags & MEMO_BUILDING) {
            enc_unsaveable("refers to itself in its constructor's arguments");
            return -1;
        }
        return put_ref(e, name->seg, 0) < 0 ? -1 : 1;
    }
    uint32_t outer = e->cur->id, i = m->seg;
    if (put_xref(e, e->nsegs, 0) < 0 || enc_push(e, FRAME_SEGEND, NULL, outer) < 0 ||
        begin_segment(e, i, outer) < 0)
        return -1;
    return enc_object(e, v) < 0 ? -1 : 1;
}

/* The value of a name that was to be left out: it has to be written with the others. */
static int met(struct enc *e, const struct memo_entry *m)
{
    if (PySet_Add(e->met, e->names[m->seg].name) == 0)
        enc_unsaveable("value of a name that is left out");
    return -1;
}

int enc_known(struct enc *e, PyObject *v)
{
    struct memo_entry *m = memo_find(&e->memo, v);
    if (!m)
        return 0;
    if (m->flags & MEMO_KEPT)
        return met(e, m);
    if (m->flags & MEMO_RESERVED)
        return known_name(e, m, v);
    if (m->flags & (MEMO_NAME | MEMO_LOCAL)) {
        if (m->gen != e->cur->gen)
            return 0;
        if (m->flags & MEMO_NAME && e->cur->slots[m->slot] == m->index + 1)
            return out_op(&e->cur->out, SOP_SLOT, m->slot) < 0 ? -1 : 1;
        return put_ref(e, e->cur->id, m->index) < 0 ? -1 : 1;
    }
    if (m->flags & MEMO_BUILDING || (m->flags & MEMO_FIXED && m->depth < e->building)) {
        Py_XSETREF(e->refused, Py_NewRef(v));
        enc_unsaveable("refers to itself in its constructor's arguments");
        return -1;
    }
    return put_ref(e, m->seg, m->index) < 0 ? -1 : 1;
}

static int remember(struct enc *e, const struct memo_entry *m)
{
    if (e->nundo == e->undo_cap) {
        uint32_t cap = e->undo_cap ? e->undo_cap * 2 : 64;
        struct overwritten *p = PyMem_RawRealloc(e->undo, cap * sizeof *p);
        if (!p) {
            PyErr_NoMemory();
            return -1;
        }
        e->undo = p;
        e->undo_cap = cap;
    }
    e->undo[e->nundo++] = (struct overwritten){(uint32_t)(m - e->memo.entries), *m};
    return 0;
}

/* What has no identity across names is known in its segment only, so that what one name says does
 * not depend on others. NULL with an exception. */
static struct memo_entry *know_here(struct enc *e, PyObject *v, uint16_t flags)
{
    struct memo_entry *m = memo_find(&e->memo, v);
    if (m && e->cur->opener != STATE_NO_OPENER && remember(e, m) < 0)
        return NULL;
    if (!m)
        m = memo_add(&e->memo, v);
    if (!m) {
        PyErr_NoMemory();
        return NULL;
    }
    m->flags = flags;
    m->gen = e->cur->gen;
    m->seg = e->cur->id;
    m->index = e->cur->objects++;
    return m;
}

/* Enters a name that the current segment did not know into memo and name cache. */
static int put_name(struct enc *e, PyObject *v, unsigned slot)
{
    struct memo_entry *m = know_here(e, v, MEMO_NAME);
    if (!m)
        return -1;
    m->slot = (uint16_t)slot;
    e->cur->slots[slot] = m->index + 1;
    return 0;
}

int enc_local(struct enc *e, PyObject *v)
{
    if (Py_REFCNT(v) == 1) {
        e->cur->objects++;
        return 0;
    }
    return know_here(e, v, MEMO_LOCAL) ? 0 : -1;
}

int enc_global(struct enc *e, PyObject *v, PyObject *module, PyObject *name)
{
    Py_ssize_t nm, nn;
    const char *m = PyUnicode_AsUTF8AndSize(module, &nm);
    const char *n = m ? PyUnicode_AsUTF8AndSize(name, &nn) : NULL;
    if (!n || PySet_Add(e->libs, module) < 0)
        return -1;
    struct out *o = &e->cur->out;
    if (out_op(o, SOP_GLOBAL, (uint64_t)nm) < 0 || out_bytes(o, m, (size_t)nm) < 0 ||
        out_number(o, (uint64_t)nn) < 0 || out_bytes(o, n, (size_t)nn) < 0 ||
        enc_keep(e, v) < 0) /* may be made anew at each access, like a builtin method */
        return -1;
    return put_name(e, v,
                    state_slot((const uint8_t *)m, (size_t)nm, (const uint8_t *)n, (size_t)nn));
}

int enc_module(struct enc *e, PyObject *v, PyObject *name)
{
    Py_ssize_t n;
    const char *p = PyUnicode_AsUTF8AndSize(name, &n);
    if (!p || PySet_Add(e->libs, name) < 0 || out_op(&e->cur->out, SOP_MODULE, (uint64_t)n) < 0 ||
        out_bytes(&e->cur->out, p, (size_t)n) < 0)
        return -1;
    return put_name(e, v, state_slot((const uint8_t *)p, (size_t)n, NULL, 0));
}

/* ---- builtin values ---- */

/* `bytes`: made for it, where its own are no UTF-8. */
static int enc_long_str(struct enc *e, PyObject *v, PyObject *bytes, const char *p, size_t n)
{
    uint32_t buffer;
    const void *key = bytes ? (const void *)v : p;
    if (enc_keep(e, bytes ? bytes : v) < 0 ||
        enc_buffer(e, key, p, n, bytes != NULL, &buffer) < 0 ||
        out_op(&e->cur->out, SOP_BIGSTR, buffer) < 0)
        return -1;
    return enc_memo(e, v, true, NULL);
}

static int enc_named(struct enc *e, PyObject *v, const char *module, const char *name)
{
    PyObject *m = PyUnicode_InternFromString(module), *n = PyUnicode_InternFromString(name);
    int known = enc_known(e, v);
    int rc = !m || !n || known < 0 ? -1 : known ? 0 : enc_global(e, v, m, n);
    Py_XDECREF(m);
    Py_XDECREF(n);
    return rc;
}

static int enc_str(struct enc *e, PyObject *v)
{
    if (v == e->suppress) /* argparse knows it by identity */
        return enc_named(e, v, "argparse", "SUPPRESS");
    Py_ssize_t chars = PyUnicode_GET_LENGTH(v);
    int known = chars > 1 && (Py_REFCNT(v) > 1) ? enc_known(e, v) : 0;
    if (known)
        return known < 0 ? -1 : 0;
    PyObject *bytes = NULL;
    const char *p = PyUnicode_DATA(v);
    size_t n = (size_t)chars;
    if (!PyUnicode_IS_COMPACT_ASCII(v)) {
        bytes = PyUnicode_AsEncodedString(v, "utf-8", "surrogatepass");
        if (!bytes)
            return -1;
        p = PyBytes_AS_STRING(bytes);
        n = (size_t)PyBytes_GET_SIZE(bytes);
    }
    struct out *o = &e->cur->out;
    int rc = e->secrets ? enc_secret(e, v, p, n) : 0;
    if (rc != 0) {
        rc = rc < 0;
    } else if (n >= STATE_BUFFER_MIN) {
        rc = enc_long_str(e, v, bytes, p, n) < 0;
    } else if (chars > 1 && PyUnicode_CHECK_INTERNED(v)) {
        rc = out_op(o, SOP_NAME, n) < 0 || out_bytes(o, p, n) < 0 ||
             put_name(e, v, state_slot((const uint8_t *)p, n, NULL, 0)) < 0;
    } else {
        rc = out_op(o, SOP_STR, n) < 0 || out_bytes(o, p, n) < 0;
        if (!rc && chars > 1)
            rc = enc_local(e, v) < 0;
        else
            e->cur->objects++; /* one object in all processes */
    }
    Py_XDECREF(bytes);
    return rc ? -1 : 0;
}

static int enc_bigint(struct enc *e, PyObject *v)
{
    PyObject *bits = PyObject_CallMethod(v, "bit_length", NULL);
    size_t n = bits ? PyLong_AsSize_t(bits) / 8 + 1 : 0;
    Py_XDECREF(bits);
    if (!n || PyErr_Occurred())
        return -1;
    PyObject *bytes = PyObject_CallMethod(v, "to_bytes", "ns", (Py_ssize_t)n, "little");
    if (!bytes) { /* negative: the sign needs a keyword */
        PyErr_Clear();
        PyObject *method = PyObject_GetAttrString(v, "to_bytes");
        PyObject *args = Py_BuildValue("(ns)", (Py_ssize_t)n, "little");
        PyObject *kw = Py_BuildValue("{sO}", "signed", Py_True);
        bytes = method && args && kw ? PyObject_Call(method, args, kw) : NULL;
        Py_XDECREF(method);
        Py_XDECREF(args);
        Py_XDECREF(kw);
    }
    if (!bytes)
        return -1;
    int rc = out_op(&e->cur->out, SOP_BIGINT, n) < 0 ||
             out_bytes(&e->cur->out, PyBytes_AS_STRING(bytes), n) < 0;
    Py_DECREF(bytes);
    return rc ? -1 : 0;
}

static int enc_int(struct enc *e, PyObject *v)
{
    int overflow;
    long long n = PyLong_AsLongLongAndOverflow(v, &overflow);
    if (overflow)
        return enc_bigint(e, v);
    if (n >= 0 && n < 128)
        return out_byte(&e->cur->out, (uint8_t)(SOP_SMALL + n));
    PyObject *of = ids_object(e, v);
    if (of)
        return enc_id(e, v, of);
    return out_op(&e->cur->out, SOP_INT, state_zigzag(n));
}

static int enc_float(struct enc *e, PyObject *v)
{
    double d = PyFloat_AS_DOUBLE(v);
    if (!isnan(d))
        return out_byte(&e->cur->out, SOP_FLOAT) < 0 ? -1 : out_bytes(&e->cur->out, &d, 8);
    if (v == e->nan)
        return enc_named(e, v, "numpy", "nan");
    int known = enc_known(e, v); /* equal to itself only by identity */
    if (known)
        return known < 0 ? -1 : 0;
    if (out_byte(&e->cur->out, SOP_NAN) < 0 || out_bytes(&e->cur->out, &d, 8) < 0)
        return -1;
    return enc_memo(e, v, false, NULL);
}

static int enc_complex(struct enc *e, PyObject *v)
{
    Py_complex c = PyComplex_AsCComplex(v);
    double d[2] = {c.real, c.imag};
    return out_byte(&e->cur->out, SOP_COMPLEX) < 0 ? -1 : out_bytes(&e->cur->out, d, 16);
}

static int enc_bytes(struct enc *e, PyObject *v, const char *p, size_t n, bool mutable)
{
    struct out *o = &e->cur->out;
    uint32_t buffer;
    if (mutable && e->tensors && enc_reserve_memory(e, v) < 0)
        return -1;
    int concealed = mutable ? 0 : enc_secret(e, v, p, n);
    if (concealed)
        return concealed < 0 ? -1 : 0;
    if (n >= STATE_BUFFER_MIN) {
        if (enc_keep(e, v) < 0 || enc_buffer(e, p, p, n, false, &buffer) < 0 ||
            out_op(o, mutable ? SOP_BIGBYTEARRAY : SOP_BIGBYTES, buffer) < 0)
            return -1;
    } else if (out_op(o, mutable ? SOP_BYTEARRAY : SOP_BYTES, n) < 0 || out_bytes(o, p, n) < 0) {
        return -1;
    }
    if (n <= 1 && !mutable) {
        e->cur->objects++; /* one object in all processes */
        return 0;
    }
    return mutable || n >= STATE_BUFFER_MIN ? enc_memo(e, v, false, NULL) : enc_local(e, v);
}

/* Until it has all its items, no constructor's arguments may refer to it: they would show it with
 * only some of them. */
static int begin_fixed(struct enc *e, struct memo_entry *m)
{
    m->flags |= MEMO_FIXED;
    m->depth = e->building;
    return enc_push(e, FRAME_WHOLE, NULL, m - e->memo.entries);
}

static int enc_tuple(struct enc *e, PyObject *v)
{
    Py_ssize_t n = PyTuple_GET_SIZE(v);
    struct memo_entry *m;
    if (out_op(&e->cur->out, SOP_TUPLE, (uint64_t)n) < 0 || enc_memo(e, v, false, &m) < 0)
        return -1;
    if (m && begin_fixed(e, m) < 0)
        return -1;
    return enc_push(e, FRAME_SEQ, v, n);
}

/* Its size and its gaps decide the order of iteration. */
static int set_table(struct enc *e, PyObject *v)
{
    struct out *o = &e->cur->out, gaps = {0};
    uint8_t log2 = (uint8_t)__builtin_ctzll((unsigned long long)((PySetObject *)v)->mask + 1);
    int rc = set_gaps(v, &gaps);
    if (rc == 0 && gaps.len == 0)
        rc = out_byte(o, log2);
    else if (rc == 0)
        rc = out_op(o, log2 | STATE_SET_GAPS, gaps.len) < 0 ? -1 : out_bytes(o, gaps.p, gaps.len);
    PyMem_RawFree(gaps.p);
    return rc;
}

static int enc_set(struct enc *e, PyObject *v, bool frozen)
{
    struct memo_entry *m;
    Py_ssize_t n = PySet_GET_SIZE(v);
    if (out_byte(&e->cur->out, frozen ? SOP_FROZENSET : SOP_SET) < 0 || set_table(e, v) < 0 ||
        out_number(&e->cur->out, (uint64_t)n) < 0 || enc_memo(e, v, false, &m) < 0)
        return -1;
    if (m && frozen && begin_fixed(e, m) < 0)
        return -1;
    PyObject *items = set_order(v);
    int rc = items && n > 0 ? ids_meet(e->ids, items, PyList_GET_ITEM(items, 0)) : 0;
    if (rc == 0)
        rc = items ? enc_push(e, FRAME_HIDDEN, items, n) : -1;
    Py_XDECREF(items);
    return rc;
}

/* The notebook's own namespace, or that of the builtin functions. */
static int enc_namespace(struct enc *e, PyObject *v)
{
    PyObject *module = PyUnicode_FromString(v == e->live ? "__main__" : "builtins");
    PyObject *name = PyUnicode_FromString("__dict__");
    int rc = module && name ? enc_global(e, v, module, name) : -1;
    Py_XDECREF(module);
    Py_XDECREF(name);
    return rc;
}

static int enc_container(struct enc *e, PyObject *v, PyTypeObject *tp)
{
    if (tp == &PyDict_Type && (v == e->live || v == e->builtins))
        return enc_namespace(e, v);
    if (tp == &PyDict_Type) {
        PyObject *first;
        if (out_op(&e->cur->out, SOP_DICT, (uint64_t)PyDict_GET_SIZE(v)) < 0 ||
            enc_memo(e, v, false, NULL) < 0 ||
            (PyDict_Next(v, &(Py_ssize_t){0}, &first, NULL) && ids_meet(e->ids, v, first) < 0))
            return -1;
        return enc_push(e, FRAME_DICT, v, PyDict_GET_SIZE(v));
    }
    if (tp == &PyList_Type) {
        if (out_op(&e->cur->out, SOP_LIST, (uint64_t)PyList_GET_SIZE(v)) < 0 ||
            enc_memo(e, v, false, NULL) < 0)
            return -1;
        return enc_push(e, FRAME_SEQ, v, PyList_GET_SIZE(v));
    }
    if (tp == &PyTuple_Type)
        return enc_tuple(e, v);
    if (tp == &PySet_Type || tp == &PyFrozenSet_Type)
        return enc_set(e, v, tp == &PyFrozenSet_Type);
    if (tp == &PyBytes_Type)
        return enc_bytes(e, v, PyBytes_AS_STRING(v), (size_t)PyBytes_GET_SIZE(v), false);
    if (tp == &PyByteArray_Type)
        return enc_bytes(e, v, PyByteArray_AS_STRING(v), (size_t)PyByteArray_GET_SIZE(v), true);
    if (PyCapsule_CheckExact(v) && device_buffer_source(v))
        return enc_source(e, v, device_buffer_source(v));
    return enc_object(e, v);
}

static int enc_constant(struct enc *e, PyObject *v)
{
    int op = v == Py_None       ? SOP_NONE
             : v == Py_True     ? SOP_TRUE
             : v == Py_False    ? SOP_FALSE
             : v == Py_Ellipsis ? SOP_ELLIPSIS
                                : SOP_NOTIMPL;
    return out_byte(&e->cur->out, (uint8_t)op);
}

int enc_value(struct enc *e, PyObject *v)
{
    PyTypeObject *tp = Py_TYPE(v);
    if (tp == &PyUnicode_Type)
        return enc_str(e, v);
    if (tp == &PyLong_Type)
        return enc_int(e, v);
    if (tp == &PyFloat_Type)
        return enc_float(e, v);
    if (v == Py_None || tp == &PyBool_Type || v == Py_Ellipsis || v == Py_NotImplemented)
        return enc_constant(e, v);
    if (tp == &PyComplex_Type)
        return enc_complex(e, v);
    if (tp == &PyTuple_Type && PyTuple_GET_SIZE(v) == 0) {
        e->cur->objects++; /* one object in all processes */
        return out_op(&e->cur->out, SOP_TUPLE, 0);
    }
    bool single = tp == &PyBytes_Type && PyBytes_GET_SIZE(v) <= 1;
    bool shared = Py_REFCNT(v) > 1 && !single;
    int known = shared ? enc_known(e, v) : 0;
    if (shared && !known)
        known = enc_library_object(e, v);
    if (known)
        return known < 0 ? -1 : 0;
    return enc_container(e, v, tp);
}

/* ---- the loop ---- */

static void pop_frame(struct enc *e)
{
    struct frame *f = &e->frames[--e->nframes];
    Py_XDECREF(f->obj);
    if (f->kind == FRAME_ATTRS && f->items && f->items == f->owner)
        instance_dict_discard(f->owner);
    Py_XDECREF(f->key);
    Py_XDECREF(f->value);
    Py_XDECREF(f->owner);
}

static int changed(struct enc *e)
{
    e->raced = e->time.shared_gil;
    enc_unsaveable("changed while it was saved");
    return -1;
}

static int step_seq(struct enc *e, struct frame *f)
{
    bool list = PyList_Check(f->obj);
    if (list && PyList_GET_SIZE(f->obj) != f->n)
        return changed(e);
    size_t self = e->nframes;
    while (f->i < f->n) {
        Py_ssize_t i = f->i++;
        PyObject *v = list ? PyList_GET_ITEM(f->obj, i) : PyTuple_GET_ITEM(f->obj, i);
        if (enc_value(e, v) < 0)
            return -1;
        if (e->nframes != self)
            return 0;
        f = &e->frames[self - 1];
        if (list && PyList_GET_SIZE(f->obj) != f->n)
            return changed(e);
        if (f->i % ITEMS_EACH == 0)
            return 0;
    }
    pop_frame(e);
    return 0;
}

static int step_dict(struct enc *e, struct frame *f)
{
    size_t self = e->nframes;
    if (f->value) { /* its key has been written */
        PyObject *v = f->value;
        f->value = NULL;
        int rc = enc_value(e, v);
        Py_DECREF(v);
        if (rc < 0 || e->nframes != self)
            return rc;
    }
    PyObject *key, *value;
    while (f = &e->frames[self - 1], PyDict_Next(f->obj, &f->pos, &key, &value)) {
        if (++f->i > f->n)
            return changed(e);
        if (enc_value(e, key) < 0)
            return -1;
        f = &e->frames[self - 1];
        Py_INCREF(key);
        Py_XSETREF(f->key, key);
        if (e->nframes != self) {
            Py_INCREF(value);
            f->value = value;
            return 0;
        }
        if (enc_value(e, value) < 0)
            return -1;
        if (e->nframes != self || e->frames[self - 1].i % ITEMS_EACH == 0)
            return 0;
    }
    if (f->i != f->n)
        return changed(e);
    pop_frame(e);
    return 0;
}

static int step_objects(struct enc *e, struct frame *f)
{
    size_t self = e->nframes;
    while (f->i < f->n) {
        PyObject *v = ((PyObject **)f->items)[f->i++];
        if (enc_value(e, v ? v : Py_None) < 0)
            return -1;
        if (e->nframes != self)
            return 0;
        f = &e->frames[self - 1];
        if (f->i % ITEMS_EACH == 0)
            return 0;
    }
    pop_frame(e);
    return 0;
}

static int step(struct enc *e)
{
    struct frame *f = &e->frames[e->nframes - 1];
    switch (f->kind) {
    case FRAME_SEQ:
    case FRAME_HIDDEN:
        return step_seq(e, f);
    case FRAME_DICT:
    case FRAME_ATTRS:
        return step_dict(e, f);
    case FRAME_OBJECTS:
        return step_objects(e, f);
    case FRAME_BUILT:
        e->memo.entries[f->n].flags &= (uint16_t)~MEMO_BUILDING;
        e->building--;
        break;
    case FRAME_WHOLE:
        e->memo.entries[f->n].flags &= (uint16_t) ~(MEMO_FIXED | MEMO_BUILDING);
        break;
    case FRAME_NO_STATE:
        if (enc_no_state(e) < 0)
            return -1;
        break;
    default: /* FRAME_SEGEND */
        end_segment(e);
        e->names[e->cur->owner].state = NAME_DONE;
        e->cur = &e->segs[f->n];
    }
    pop_frame(e);
    return 0;
}

static void drop_frames(struct enc *e)
{
    while (e->nframes > 0)
        pop_frame(e);
    e->building = 0;
    Py_CLEAR(e->refused);
}

/* ---- reasons ---- */

/* The text of the exception that is set, and clears it. NULL: one that is not about this value. */
static PyObject *reason_of(struct enc *e, PyObject *name)
{
    if (PyErr_ExceptionMatches(PyExc_KeyboardInterrupt) || e->time.stopped)
        return NULL;
    PyObject *type, *value, *trace;
    PyErr_Fetch(&type, &value, &trace);
    PyErr_NormalizeException(&type, &value, &trace);
    PyObject *path = enc_path(e, name);
    PyObject *text = path ? PyObject_CallMethod(e->handlers, "reason", "OO", path, value) : NULL;
    Py_XDECREF(path);
    Py_XDECREF(type);
    Py_XDECREF(value);
    Py_XDECREF(trace);
    return text;
}

/* ---- names ---- */

struct mark {
    uint32_t memo, segs, buffers;
    size_t shown;
};

static void take_back(struct enc *e, struct mark m)
{
    drop_frames(e);
    memo_pop_to(&e->memo, m.memo);
    while (e->nsegs > m.segs) {
        struct seg *s = &e->segs[--e->nsegs];
        struct name *name = &e->names[s->owner];
        name->state = NAME_WAITS;
        name->late = false;
        if (name->code) {
            struct memo_entry *own = memo_find(&e->memo, name->value);
            own->flags = MEMO_RESERVED;
            own->seg = s->owner;
        }
        free_segment(s);
    }
    e->nbuffers = m.buffers;
    places_pop_to(&e->shown, m.shown);
    e->nundo = 0;
}

/* Writes what is on the stack. */
static int walk(struct enc *e, PyObject *variable)
{
    Py_ssize_t kept = 0;
    for (unsigned n = 1; e->nframes > 0; n++) {
        bool reduced = PyList_GET_SIZE(e->keep) != kept; /* which can take any time */
        kept = PyList_GET_SIZE(e->keep);
        bool is_due = reduced || n % CHECK_STEPS == 0;
        if (is_due && (time_budget_check(&e->time, variable) < 0 || watchdog_check() < 0))
            return -1;
        if (step(e) < 0)
            return -1;
    }
    return time_budget_check(&e->time, variable);
}

static int enc_name(struct enc *e, uint32_t i)
{
    struct name *name = &e->names[i];
    if (name->state == NAME_DONE || name->state == NAME_KEPT || enc_skip_given_up(e, name))
        return 0;
    watchdog_note_variable(name->name);
    struct mark m = {e->memo.n, e->nsegs, e->nbuffers, e->shown.n};
    e->name = i;
    PyObject *begun = PyObject_CallMethod(e->handlers, "begin_variable", "O", name->name);
    if (!begun)
        return -1;
    Py_DECREF(begun);
    Py_ssize_t cuts = PyDict_GET_SIZE(e->cuts);
    int rc = begin_segment(e, i, STATE_NO_OPENER);
    if (rc == 0)
        rc = name->code ? enc_object(e, name->value) : enc_value(e, name->value);
    if (rc == 0)
        rc = walk(e, name->name);
    if (rc == 0 && PyDict_GET_SIZE(e->cuts) > cuts) { /* Handlers.retry() repeats the variable */
        enc_unsaveable("a part of it cannot be saved");
        rc = -1;
    }
    if (rc == 0) {
        end_segment(e);
        name->state = NAME_DONE;
        return 0;
    }
    if (e->met && PySet_GET_SIZE(e->met) > 0)
        return -1;
    if (e->raced) { /* better to delay a request than to lose the variable */
        PyErr_Clear();
        e->raced = e->time.shared_gil = false;
        e->time.seconds = INFINITY;
        take_back(e, m);
        return enc_name(e, i);
    }
    name->reason = reason_of(e, name->name);
    int again = name->reason ? enc_retry(e) : -1;
    take_back(e, m);
    if (again > 0) {
        Py_CLEAR(name->reason);
        return enc_name(e, i);
    }
    name->state = NAME_FAILED;
    return again;
}

/* Values that may be met elsewhere as the same object. Numbers and texts have no identity. */
static bool has_identity(PyObject *v)
{
    PyTypeObject *tp = Py_TYPE(v);
    return v != Py_None && tp != &PyLong_Type && tp != &PyFloat_Type && tp != &PyUnicode_Type &&
           tp != &PyBool_Type && tp != &PyComplex_Type && tp != &PyBytes_Type &&
           !PyModule_Check(v) && !PyCFunction_Check(v) && v != Py_Ellipsis &&
           v != Py_NotImplemented && !(tp == &PyTuple_Type && PyTuple_GET_SIZE(v) == 0);
}

static int reserve_kept(struct enc *e, uint32_t i)
{
    PyObject *v = e->names[i].value;
    if (!has_identity(v) || memo_find(&e->memo, v))
        return 0;
    struct memo_entry *m = memo_add(&e->memo, v);
    if (!m) {
        PyErr_NoMemory();
        return -1;
    }
    m->flags = MEMO_KEPT;
    m->seg = i;
    return e->ids->step == IDS_SOUGHT ? ids_find(e->ids, v) : 0;
}

/* Names that are bound to one function or class share the segment of the first of them. */
static int reserve(struct enc *e, uint32_t i)
{
    struct name *name = &e->names[i];
    if (e->tensors && enc_reserve_memory(e, name->value) < 0)
        return -1;
    bool code_like = PyFunction_Check(name->value) || PyType_Check(name->value);
    if (name->state == NAME_KEPT && !code_like)
        return reserve_kept(e, i);
    if (!code_like)
        return 0;
    PyObject *own = PyObject_CallMethod(e->handlers, "is_code", "O", name->value);
    if (!own)
        return -1;
    bool code = own == Py_True;
    Py_DECREF(own);
    if (!code || memo_find(&e->memo, name->value))
        return 0;
    if (name->state == NAME_KEPT)
        return reserve_kept(e, i);
    struct memo_entry *m = memo_add(&e->memo, name->value);
    if (!m) {
        PyErr_NoMemory();
        return -1;
    }
    m->flags = MEMO_RESERVED;
    m->seg = i;
    name->code = true;
    return 0;
}

int enc_run(struct enc *e)
{
    PyObject *numpy = np_ready() ? PyImport_AddModule("numpy") : NULL;
    PyObject *argparse = PyDict_GetItemString(PyImport_GetModuleDict(), "argparse");
    e->suppress = argparse && PyModule_Check(argparse)
                      ? PyDict_GetItemString(PyModule_GetDict(argparse), "SUPPRESS")
                      : NULL;
    e->nan = numpy ? PyDict_GetItemString(PyModule_GetDict(numpy), "nan") : NULL;
    PyObject *modules = PyImport_GetModuleDict();
    e->tensors = numpy && (PyDict_GetItemString(modules, "torch") ||
                           PyDict_GetItemString(modules, "pyarrow") ||
                           PyDict_GetItemString(modules, "polars"));
    for (uint32_t i = 0; i < e->nnames; i++)
        if (reserve(e, i) < 0)
            return -1;
    /* the ambient state, which is restored before names, so that none of it lies with a name */
    for (uint32_t i = 0; i < e->nnames; i++)
        if (e->names[i].kind == STATE_SEG_AMBIENT && enc_name(e, i) < 0)
            return -1;
    /* then code: it refers to little data, and may then be read without the data that uses it */
    for (int code = 1; code >= 0; code--)
        for (uint32_t i = 0; i < e->nnames; i++)
            if (e->names[i].code == code && enc_name(e, i) < 0)
                return -1;
    return 0;
}

void enc_clear(struct enc *e)
{
    drop_frames(e);
    uint64_t objects = 0;
    for (uint32_t i = 0; i < e->nsegs; i++) {
        objects += e->segs[i].objects;
        free_segment(&e->segs[i]);
    }
    for (uint32_t i = 0; i < e->nnames; i++)
        Py_XDECREF(e->names[i].reason);
    memo_free(&e->memo);
    memo_free(&e->types);
    PyMem_RawFree(e->segs);
    PyMem_RawFree(e->names);
    PyMem_RawFree(e->frames);
    PyMem_RawFree(e->buffers);
    places_free(&e->shown);
    places_free(&e->temporaries);
    tensor_reader_free(e->tensor_reader);
    PyMem_RawFree(e->undo);
    Py_XDECREF(e->keep);
    Py_XDECREF(e->libs);
    Py_XDECREF(e->cuts);
    Py_XDECREF(e->handlers);
    if (objects >= TRIM_OBJECTS && !e->time.stopped)
        malloc_trim(0);
}
