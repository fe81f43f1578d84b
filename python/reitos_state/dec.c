#include "dec.h"

#include "base/sys.h"

#define CLOCK_EACH 256   /* records */
#define CHECK_EACH 50000 /* they are only looked at */

static int fail(const char *what)
{
    PyErr_SetString(PyExc_ValueError, what);
    return -1;
}

PyObject *dec_name(const struct state_seg *s)
{
    if (s->kind == STATE_SEG_AMBIENT)
        return Py_NewRef(Py_None);
    return PyUnicode_DecodeUTF8(s->name.data, (Py_ssize_t)s->name.len, "replace");
}

int dec_stays(const struct dec *d, PyObject *name)
{
    if (d->only) {
        int wanted = PySet_Contains(d->only, name);
        return wanted < 0 ? -1 : !wanted;
    }
    return d->stay ? PySet_Contains(d->stay, name) : 0;
}

static int push(struct dec *d, const struct state_rec *r, uint64_t index)
{
    if (d->nframes == d->frames_cap) {
        size_t cap = d->frames_cap ? d->frames_cap * 2 : 256;
        struct dframe *p = PyMem_RawRealloc(d->frames, cap * sizeof *p);
        if (!p) {
            PyErr_NoMemory();
            return -1;
        }
        d->frames = p;
        d->frames_cap = cap;
    }
    d->frames[d->nframes++] =
        (struct dframe){.rec = *r, .index = index, .seg = (uint32_t)(d->cur - d->segs)};
    return 0;
}

void dec_made(struct dec *d, struct dframe *f, PyObject *obj)
{
    f->obj = obj;
    d->classes += obj && PyType_Check(obj);
    if (obj && PyCode_Check(obj))
        d->segs[f->seg].coded = true;
    if (f->rec.indexed && obj) {
        Py_INCREF(obj);
        d->segs[f->seg].objects[f->index] = obj;
    }
}

/* ---- segments ---- */

void dec_hurry(struct dec *d, double seconds)
{
    d->until = sys.mono_us() + (int64_t)(seconds * 1e6);
}

/* 1: the time is up. */
static int check(struct dec *d, uint32_t i)
{
    struct dseg *s = &d->segs[i];
    struct err e = {0};
    int rc = s->checked ? 0 : 1;
    while (rc > 0) {
        rc = state_image_walk(d->img, i, &s->walk, CHECK_EACH, &e);
        if (rc > 0 && d->until && sys.mono_us() > d->until)
            return 1;
    }
    if (rc < 0) {
        s->state = DSEG_OPEN; /* as one that fails while it is read */
        return fail(e.msg);
    }
    s->checked = true;
    return 0;
}

static int begin(struct dec *d, uint32_t i)
{
    struct dseg *s = &d->segs[i];
    s->state = DSEG_OPEN;
    d->cur = s;
    for (int rc = 1; rc > 0;) /* what another one needs is begun now */
        if ((rc = check(d, i)) < 0)
            return -1;
    s->p = state_image_bytes(d->img) + s->s->offset;
    s->end = s->p + s->s->len;
    s->objects = PyMem_RawCalloc(s->s->objects + 1, sizeof *s->objects);
    s->slots = PyMem_RawCalloc(STATE_SLOTS, sizeof *s->slots);
    if (!s->objects || !s->slots) {
        PyErr_NoMemory();
        return -1;
    }
    return 0;
}

static PyObject *object_of(const struct dseg *s, uint64_t index)
{
    PyObject *v = s->objects ? s->objects[index] : NULL;
    if (!v) {
        fail("reference to what is not made yet");
        return NULL;
    }
    Py_INCREF(v);
    return v;
}

/* The segment to read first, so that `i` is read in the order in which it was written. */
static uint32_t outermost(struct dec *d, uint32_t i)
{
    for (;;) {
        uint32_t o = d->segs[i].s->opener;
        if (o == STATE_NO_OPENER || d->segs[o].state != DSEG_NEW)
            return i;
        i = o;
    }
}

static PyObject *shares(const struct dseg *s)
{
    PyObject *name = dec_name(s->s);
    PyObject *text = name ? PyUnicode_FromFormat(DEC_SHARES_WITH " %S: %U", name, s->reason) : NULL;
    Py_XDECREF(name);
    return text;
}

/* For a reference from one of d->only to another variable: that variable's live value. NULL
 * without an exception if the object has to be made from the image. */
static PyObject *live_object(const struct dec *d, const struct dseg *s, uint64_t index)
{
    PyObject *name = dec_name(s->s), *found = NULL;
    if (name && name != Py_None && dec_stays(d, name) > 0) {
        found = index == 0 && d->live ? PyDict_GetItemWithError(d->live, name) : NULL;
        if (!found && !PyErr_Occurred() && d->copied)
            PySet_Add(d->copied, name); /* a failure leaves the exception for the caller */
    }
    Py_XDECREF(name);
    return Py_XNewRef(found);
}

/* A reference into another segment, which is read first if need be: then NULL without an
 * exception, and the frame that was pushed delivers the object. */
static PyObject *xref(struct dec *d, const struct state_rec *r)
{
    uint32_t i = d->cur->s->imports[r->a];
    struct dseg *s = &d->segs[i];
    PyObject *live = d->only ? live_object(d, s, r->b) : NULL;
    if (live || (d->only && PyErr_Occurred()))
        return live;
    if (s->state == DSEG_FAILED) {
        PyObject *text = shares(s);
        if (text)
            PyErr_SetObject(PyExc_ValueError, text);
        Py_XDECREF(text);
        return NULL;
    }
    if (s->state != DSEG_NEW)
        return object_of(s, r->b);
    struct state_rec wait = *r;
    wait.a = i;
    if (push(d, &wait, 0) < 0)
        return NULL;
    begin(d, outermost(d, i));
    return NULL;
}

/* ---- the loop ---- */

static PyObject *leaf(struct dec *d, const struct state_rec *r)
{
    switch (r->op) {
    case SOP_REF:
        return object_of(d->cur, d->cur->n - r->a);
    case SOP_SLOT:
        if (!d->cur->slots[r->a]) {
            fail("reference to an empty slot");
            return NULL;
        }
        return object_of(d->cur, d->cur->slots[r->a] - 1);
    case SOP_XREF:
        return xref(d, r);
    default:
        return dec_leaf(d, r);
    }
}

static void enter_slot(struct dseg *s, const struct state_rec *r, uint64_t index)
{
    bool global = r->op == SOP_GLOBAL;
    if (r->op == SOP_NAME || r->op == SOP_MODULE || global)
        s->slots[state_slot(r->data, r->len, global ? r->data2 : NULL, r->len2)] = index + 1;
}

/* Reads one record. *ret: the object when it is whole at once, NULL when a frame waits. */
static int next(struct dec *d, PyObject **ret)
{
    struct dseg *s = d->cur;
    struct state_rec r;
    int64_t n = state_rec_read(s->p, (size_t)(s->end - s->p), &r, NULL);
    if (n < 0)
        return fail("malformed record");
    s->p += n;
    uint64_t index = s->n;
    *ret = NULL;
    bool container = r.op >= SOP_TUPLE && r.op != SOP_GLOBAL && r.op != SOP_MODULE;
    if (container) {
        s->n += r.indexed;
        return push(d, &r, index) < 0 ? -1 : dec_open(d, &d->frames[d->nframes - 1]);
    }
    PyObject *v = leaf(d, &r); /* references count from before this record */
    if (!v)
        return PyErr_Occurred() ? -1 : 0;
    if (r.indexed) {
        Py_INCREF(v);
        s->objects[index] = v;
        s->n++;
        enter_slot(s, &r, index);
    }
    *ret = v;
    return 0;
}

/* The topmost frame has all its children: its object goes to the frame below. */
static PyObject *finish(struct dec *d)
{
    struct dframe *f = &d->frames[d->nframes - 1];
    PyObject *v = dec_finish(f);
    if (!v)
        return NULL;
    d->cur = &d->segs[f->seg];
    d->classes -= PyType_Check(v);
    d->nframes--;
    Py_XDECREF(f->a);
    Py_XDECREF(f->b);
    return v;
}

/* The root of the current segment is whole: whoever waited for the segment goes on. */
static PyObject *end(struct dec *d, PyObject *root)
{
    struct dseg *s = d->cur;
    s->state = DSEG_DONE;
    s->root = root;
    struct dframe f = d->frames[--d->nframes]; /* an XREF */
    struct dseg *of = &d->segs[f.rec.a];
    d->cur = &d->segs[f.seg];
    return object_of(of, f.rec.b);
}

static bool whole(const struct dframe *f)
{
    return f->i == f->rec.children;
}

/* Hands v to the frames that wait; returns the root when the outermost is whole. */
static int deliver(struct dec *d, PyObject *v, PyObject **ret)
{
    while (v) {
        if (d->nframes == 0) {
            d->cur->state = DSEG_DONE;
            *ret = v;
            return 0;
        }
        struct dframe *f = &d->frames[d->nframes - 1];
        if (f->rec.op == SOP_XREF) {
            v = end(d, v);
            if (!v)
                return -1;
            continue;
        }
        if (dec_accept(d, v) < 0)
            return -1;
        f = &d->frames[d->nframes - 1];
        if (!whole(f))
            return 0;
        v = finish(d);
        if (!v)
            return -1;
    }
    return 0;
}

static void drop_frames(struct dec *d)
{
    d->classes = 0;
    while (d->nframes > 0) {
        struct dframe *f = &d->frames[--d->nframes];
        Py_XDECREF(f->obj);
        Py_XDECREF(f->a);
        Py_XDECREF(f->b);
    }
}

static bool time_is_up(struct dec *d)
{
    return d->until && d->nframes > 0 && ++d->steps % CLOCK_EACH == 0 && sys.mono_us() > d->until;
}

/* NULL without an exception: the time is up, and the next call goes on. */
static PyObject *run(struct dec *d)
{
    PyObject *root = NULL;
    while (!root) {
        PyObject *v;
        if (time_is_up(d) || next(d, &v) < 0)
            return NULL;
        if (!v) { /* a frame waits; one without children is whole already */
            struct dframe *f = &d->frames[d->nframes - 1];
            if (f->rec.op == SOP_XREF || !whole(f))
                continue;
            v = finish(d);
            if (!v)
                return NULL;
        }
        if (deliver(d, v, &root) < 0)
            return NULL;
    }
    return root;
}

/* A segment that was read in the middle of one that has failed may hold an object of that, which
 * will never be whole. 1: there was such a segment; it has failed, too, and others may hold its. */
static int fail_users(struct dec *d)
{
    int found = 0;
    for (uint32_t i = 0; i < state_image_segs(d->img); i++) {
        struct dseg *s = &d->segs[i];
        for (uint32_t k = 0; s->state == DSEG_DONE && k < s->s->nimports; k++) {
            const struct dseg *of = &d->segs[s->s->imports[k]];
            if (of->state != DSEG_FAILED)
                continue;
            if (!(s->reason = shares(of)))
                return -1;
            s->state = DSEG_FAILED;
            Py_CLEAR(s->root);
            found = 1;
        }
    }
    return found;
}

/* Takes the exception, as the reason of every segment that was being read. */
static int failed(struct dec *d)
{
    if (!d->until && PyErr_ExceptionMatches(PyExc_KeyboardInterrupt))
        return -1;
    d->unbound |= PyErr_ExceptionMatches(PyExc_NameError);
    PyObject *type, *value, *trace;
    PyErr_Fetch(&type, &value, &trace);
    PyErr_NormalizeException(&type, &value, &trace);
    if (trace) /* a rehearsal looks where the exception has come from */
        PyException_SetTraceback(value, trace);
    PyObject *text = PyObject_CallMethod(d->ctx, "reason", "(O)", value);
    for (uint32_t i = 0; text && i < state_image_segs(d->img); i++) {
        struct dseg *s = &d->segs[i];
        if (s->state != DSEG_OPEN)
            continue;
        s->state = DSEG_FAILED;
        Py_INCREF(text);
        s->reason = text;
    }
    Py_XDECREF(type);
    Py_XDECREF(value);
    Py_XDECREF(trace);
    int rc = text ? PyList_SetSlice(d->late, 0, PyList_GET_SIZE(d->late), NULL) : -1;
    Py_XDECREF(text);
    while (rc >= 0 && (rc = fail_users(d)) > 0)
        continue;
    return rc;
}

/* Reads on until the outermost segment that was begun is whole. 1: the time is up. */
static int go_on(struct dec *d)
{
    struct dseg *s = &d->segs[d->first];
    s->root = run(d);
    if (!s->root && !PyErr_Occurred())
        return 1;
    if (s->root && dec_late(d) == 0)
        return 0;
    Py_CLEAR(s->root);
    s->state = DSEG_OPEN;
    drop_frames(d);
    return -1;
}

int dec_value(struct dec *d, uint32_t i, PyObject **ret, PyObject **reason)
{
    struct dseg *s = &d->segs[i];
    *ret = NULL;
    int rc = d->nframes > 0 ? go_on(d) : 0; /* what the last call left */
    if (rc > 0 || (rc < 0 && failed(d) < 0))
        return rc;
    if (s->state == DSEG_NEW) {
        d->first = outermost(d, i);
        rc = check(d, d->first);
        if (rc == 0)
            rc = begin(d, d->first) < 0 ? -1 : go_on(d);
        if (rc == 0 && !s->root)
            rc = fail("segment is not read by the one that opens it");
        if (rc < 0 && s->state != DSEG_FAILED)
            s->state = DSEG_OPEN; /* also when one that it needs first has failed */
        if (rc > 0 || (rc < 0 && failed(d) < 0))
            return rc;
    }
    *reason = s->reason;
    *ret = Py_XNewRef(s->root);
    return 0;
}

void dec_drop(struct dec *d, uint32_t i)
{
    struct dseg *s = &d->segs[i];
    for (uint64_t k = 0; s->objects && k < s->s->objects; k++)
        Py_XDECREF(s->objects[k]);
    for (uint32_t k = 0; s->maps && k < s->s->nbuffers; k++)
        Py_XDECREF(s->maps[k]);
    PyMem_RawFree(s->maps);
    PyMem_RawFree(s->objects);
    PyMem_RawFree(s->slots);
    s->maps = NULL;
    s->objects = NULL;
    s->slots = NULL;
    Py_CLEAR(s->root);
}

void dec_again(struct dec *d)
{
    d->unbound = false;
    for (uint32_t i = 0; i < state_image_segs(d->img); i++) {
        struct dseg *s = &d->segs[i];
        if (s->state != DSEG_FAILED)
            continue;
        dec_drop(d, i);
        Py_CLEAR(s->reason);
        *s = (struct dseg){.s = s->s};
    }
}

void dec_clear(struct dec *d)
{
    drop_frames(d);
    PyMem_RawFree(d->frames);
    for (uint32_t i = 0; d->segs && i < state_image_segs(d->img); i++) {
        dec_drop(d, i);
        Py_XDECREF(d->segs[i].reason);
    }
    PyMem_RawFree(d->segs);
    Py_XDECREF(d->ctx);
    Py_XDECREF(d->late);
    Py_XDECREF(d->nothing);
}
