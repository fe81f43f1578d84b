#include "late.h"

#include <sys/mman.h>
#include <sys/stat.h>

#include "base/alloc.h"
#include "dec.h"

#define CAPSULE "reitos._state.late"

struct late {
    struct dec d;
    void *bytes;
    size_t len;
    uint32_t *users; /* by segment: others that refer to it and were not brought yet */
    bool *brought;
    PyObject *buffers;
};

static void late_free(PyObject *v)
{
    struct late *l = PyCapsule_GetPointer(v, CAPSULE);
    if (l->d.img) {
        dec_clear(&l->d);
        state_image_close(l->d.img);
    }
    if (l->bytes)
        munmap(l->bytes, l->len);
    Py_XDECREF(l->buffers);
    free(l->users);
    free(l->brought);
    free(l);
}

static struct late *late_of(PyObject *v)
{
    return PyCapsule_GetPointer(v, CAPSULE);
}

static int open_image(struct late *l, int fd)
{
    struct stat st;
    struct err e = {0};
    if (fstat(fd, &st) < 0 || st.st_size == 0) {
        PyErr_SetString(PyExc_ValueError, "no image");
        return -1;
    }
    void *p = mmap(NULL, (size_t)st.st_size, PROT_READ, MAP_PRIVATE, fd, 0);
    if (p == MAP_FAILED) {
        PyErr_SetFromErrno(PyExc_OSError);
        return -1;
    }
    l->bytes = p;
    l->len = (size_t)st.st_size;
    if (state_image_open(p, l->len, &l->d.img, &e) < 0) {
        l->d.img = NULL;
        PyErr_SetString(PyExc_ValueError, e.msg);
        return -1;
    }
    if (!state_image_whole(l->d.img)) {
        PyErr_SetString(PyExc_ValueError, "the image tells only what differs from another");
        return -1;
    }
    return 0;
}

static void prepare(struct late *l)
{
    uint32_t n = state_image_segs(l->d.img);
    l->d.segs = PyMem_RawCalloc((size_t)n + 1, sizeof *l->d.segs);
    l->users = xcalloc((size_t)n + 1, sizeof *l->users);
    l->brought = xcalloc((size_t)n + 1, sizeof *l->brought);
    for (uint32_t i = 0; l->d.segs && i < n; i++) {
        const struct state_seg *s = l->d.segs[i].s = state_image_seg(l->d.img, i);
        for (uint32_t k = 0; k < s->nimports; k++)
            l->users[s->imports[k]]++;
    }
}

static bool is_large(const struct state_image *img, unsigned long long least)
{
    unsigned long long n = 0;
    for (uint32_t i = 0; i < state_image_segs(img); i++)
        n += state_image_seg(img, i)->objects;
    return n >= least;
}

static PyObject *new_context(PyObject *globals)
{
    PyObject *module = PyImport_ImportModule("reitos.state.objects.load");
    PyObject *context = module ? PyObject_CallMethod(module, "Context", "O", globals) : NULL;
    Py_XDECREF(module);
    return context;
}

/* 1 when it is done, 0 when the state is small. */
static int begin(struct late *l, PyObject *globals, unsigned long long least, PyObject *context)
{
    if (open_image(l, l->d.fd) < 0)
        return -1;
    if (!is_large(l->d.img, least))
        return 0;
    prepare(l);
    l->d.ctx = context ? Py_NewRef(context) : new_context(globals);
    l->d.nothing = PyTuple_New(0);
    l->d.late = l->d.ctx ? PyObject_GetAttrString(l->d.ctx, "late") : NULL;
    if (!l->d.segs)
        PyErr_NoMemory();
    return l->d.segs && l->d.ctx && l->d.nothing && l->d.late && dec_map_all(&l->d) == 0 ? 1 : -1;
}

PyObject *state_late(PyObject *self, PyObject *args)
{
    int fd;
    unsigned long long least;
    PyObject *globals, *packs, *buffers, *context = NULL;
    (void)self;
    if (!PyArg_ParseTuple(args, "iO!O!OK|O:late", &fd, &PyDict_Type, &globals, &PyTuple_Type,
                          &packs, &buffers, &least, &context))
        return NULL;
    struct buffers *known = buffers == Py_None ? NULL : buffers_of(buffers);
    struct late *l = known || buffers == Py_None ? xcalloc(1, sizeof *l) : NULL;
    PyObject *v = l ? PyCapsule_New(l, CAPSULE, late_free) : NULL;
    if (!v) {
        free(l);
        return NULL;
    }
    l->buffers = Py_NewRef(buffers);
    l->d = (struct dec){.fd = fd, .packs = packs, .known = known};
    int rc = begin(l, globals, least, context);
    l->d.packs = NULL;
    if (rc > 0)
        return v;
    Py_DECREF(v);
    return rc < 0 ? NULL : Py_NewRef(Py_None);
}

/* ---- what is in it ---- */

/* Also imported: __hash__ and __eq__ of the notebook's classes look for it. */
static bool is_code(const struct state_image *img, const struct state_seg *s)
{
    struct state_rec r;
    const uint8_t *p = state_image_bytes(img) + s->offset;
    if (state_rec_read(p, (size_t)s->len, &r, NULL) <= 0)
        return false;
    return r.op == SOP_MODULE || r.op == SOP_GLOBAL ||
           (r.op == SOP_MAKE && ((r.len == 8 && memcmp(r.data, "function", 8) == 0) ||
                                 (r.len == 5 && memcmp(r.data, "class", 5) == 0)));
}

static PyObject *text(struct slice s)
{
    return PyUnicode_DecodeUTF8(s.data, (Py_ssize_t)s.len, "replace");
}

static PyObject *segment(const struct state_image *img, const struct state_seg *s)
{
    bool missing = s->kind == STATE_SEG_MISSING;
    PyObject *name = dec_name(s), *reason = missing ? text(s->reason) : Py_NewRef(Py_None);
    PyObject *v = name && reason
                      ? Py_BuildValue("(OIKNO)", name, s->order, (unsigned long long)s->objects,
                                      PyBool_FromLong(is_code(img, s)), reason)
                      : NULL;
    Py_XDECREF(name);
    Py_XDECREF(reason);
    return v;
}

PyObject *state_contents(PyObject *self, PyObject *v)
{
    (void)self;
    struct late *l = late_of(v);
    if (!l)
        return NULL;
    const struct state_image *img = l->d.img;
    PyObject *segments = PyList_New(0), *libraries = PyList_New(0);
    int rc = segments && libraries ? 0 : -1;
    for (uint32_t i = 0; rc == 0 && i < state_image_segs(img); i++) {
        PyObject *s = segment(img, state_image_seg(img, i));
        rc = s ? PyList_Append(segments, s) : -1;
        Py_XDECREF(s);
    }
    for (uint32_t i = 0; rc == 0 && i < state_image_libs(img); i++) {
        PyObject *name = text(state_image_lib(img, i)->name);
        rc = name ? PyList_Append(libraries, name) : -1;
        Py_XDECREF(name);
    }
    PyObject *both = rc == 0 ? PyTuple_Pack(2, segments, libraries) : NULL;
    Py_XDECREF(segments);
    Py_XDECREF(libraries);
    return both;
}

static struct late *segment_of(PyObject *v, unsigned i)
{
    struct late *l = late_of(v);
    if (l && (i >= state_image_segs(l->d.img) || l->d.segs[i].s->kind == STATE_SEG_MISSING)) {
        PyErr_SetString(PyExc_IndexError, "no such segment");
        return NULL;
    }
    return l;
}

PyObject *state_imports(PyObject *self, PyObject *args)
{
    PyObject *v;
    unsigned i;
    int inner;
    (void)self;
    if (!PyArg_ParseTuple(args, "OIp:imports", &v, &i, &inner))
        return NULL;
    struct late *l = segment_of(v, i);
    return l ? dec_imports(&l->d, i, inner) : NULL;
}

/* ---- values ---- */

/* What others might have referred to in this segment, and it in others. */
static void let_go(struct late *l, uint32_t i)
{
    const struct state_seg *s = l->d.segs[i].s;
    l->brought[i] = true;
    for (uint32_t k = 0; k < s->nimports; k++) {
        uint32_t to = s->imports[k];
        if (--l->users[to] == 0 && l->brought[to])
            dec_drop(&l->d, to);
    }
    if (l->users[i] == 0)
        dec_drop(&l->d, i);
}

static PyObject *bring(struct late *l, uint32_t i)
{
    PyObject *value, *reason;
    int rc = dec_value(&l->d, i, &value, &reason);
    if (rc != 0)
        return rc > 0 ? Py_NewRef(Py_None) : NULL;
    PyObject *entry = dec_info_of(&l->d, i);
    PyObject *v =
        entry ? PyTuple_Pack(3, value ? value : Py_None, value ? Py_None : reason, entry) : NULL;
    Py_XDECREF(entry);
    if (v)
        let_go(l, i);
    Py_XDECREF(value);
    return v;
}

PyObject *state_bring(PyObject *self, PyObject *args)
{
    PyObject *v;
    unsigned i;
    double seconds;
    (void)self;
    if (!PyArg_ParseTuple(args, "OId:bring", &v, &i, &seconds))
        return NULL;
    struct late *l = segment_of(v, i);
    if (l && l->brought[i]) {
        PyErr_SetString(PyExc_ValueError, "it has been brought");
        return NULL;
    }
    if (!l)
        return NULL;
    int collecting = PyGC_Disable();
    dec_hurry(&l->d, seconds);
    PyObject *found = bring(l, i);
    if (collecting)
        PyGC_Enable();
    return found;
}
