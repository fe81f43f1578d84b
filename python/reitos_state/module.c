/* reitos._state: encode() and decode(). */
#include "enc.h" /* Python.h must precede the system's headers */

#include <sys/mman.h>
#include <sys/stat.h>

#include "arrow_abi.h"
#include "base/retry_policy.h"
#include "call_entries.h"
#include "call_recorder.h"
#include "data_walk.h"
#include "dec.h"
#include "deferred_reads.h"
#include "detached.h"
#include "device_buffer.h"
#include "effects.h"
#include "faults.h"
#include "file_uses.h"
#include "finalizers.h"
#include "frames.h"
#include "identity.h"
#include "interrupt_filter.h"
#include "late.h"
#include "mapping.h"
#include "namespace.h"
#include "np.h"
#include "open_files.h"
#include "output_tail.h"
#include "raw_descriptors.h"
#include "references.h"
#include "remap.h"
#include "restart.h"
#include "sender.h"
#include "span.h"
#include "termination.h"
#include "thread_frames.h"
#include "thread_trace.h"
#include "watch.h"
#include "watchdog.h"

static PyObject *make(const char *module, const char *cls, PyObject *globals)
{
    PyObject *m = PyImport_ImportModule(module);
    PyObject *v = m ? PyObject_CallMethod(m, cls, "O", globals) : NULL;
    Py_XDECREF(m);
    return v;
}

/* An option; borrowed, NULL where it was not given. `options`: a dict or None. */
static PyObject *given(PyObject *options, const char *key)
{
    return options != Py_None ? PyDict_GetItemString(options, key) : NULL;
}

static PyObject *given_bytes(PyObject *options, const char *key)
{
    PyObject *v = given(options, key);
    return v && PyBytes_Check(v) ? v : NULL;
}

/* The live namespace: options["globals"], else that of __main__. Borrowed. */
static PyObject *live_globals(PyObject *options)
{
    PyObject *g = given(options, "globals");
    if (!g) {
        PyObject *main = PyImport_AddModule("__main__");
        g = main ? PyModule_GetDict(main) : NULL;
    }
    if (g && !PyDict_Check(g)) {
        PyErr_SetString(PyExc_TypeError, "globals must be a dict");
        return NULL;
    }
    return g;
}

/* ---- encode ---- */

#define AGAIN 2

/* What encode() was asked for; all borrowed, NULL what was not given. */
struct wish {
    PyObject *names, *ambient, *only, *met, *info, *sizes, *changed, *check;
    PyObject *nothing; /* "" */
    PyObject *unions;  /* as in struct enc */
    int fd;
};

static int list_names(struct enc *e, const struct wish *w, PyObject *items)
{
    Py_ssize_t n = PyDict_GET_SIZE(items);
    e->names = PyMem_RawCalloc((size_t)n + 1, sizeof *e->names);
    if (!e->names) {
        PyErr_NoMemory();
        return -1;
    }
    PyObject *name, *value;
    for (Py_ssize_t i = 0, at = 0; i < n && PyDict_Next(items, &at, &name, &value); i++) {
        if (!PyUnicode_CheckExact(name) || !PyUnicode_AsUTF8(name)) {
            PyErr_Clear(); /* reached through globals() only; nothing can mention it */
            continue;
        }
        int wanted = w->only ? PySet_Contains(w->only, name) : 1;
        if (wanted < 0)
            return -1;
        e->names[e->nnames++] = (struct name){.name = name,
                                              .value = value,
                                              .order = (uint32_t)i,
                                              .state = wanted ? NAME_WAITS : NAME_KEPT,
                                              .kind = STATE_SEG_NAME};
    }
    if (w->ambient)
        e->names[e->nnames++] = (struct name){.name = w->nothing,
                                              .value = w->ambient,
                                              .order = (uint32_t)n,
                                              .kind = STATE_SEG_AMBIENT};
    return 0;
}

static int report_one(PyObject *report, PyObject *name, const char *how, PyObject *reason)
{
    PyObject *v = Py_BuildValue("(sO)", how, reason ? reason : Py_None);
    int rc = v ? PyDict_SetItem(report, name, v) : -1;
    Py_XDECREF(v);
    return rc;
}

static PyObject *enc_report(const struct enc *e)
{
    PyObject *report = PyDict_New();
    for (uint32_t i = 0; report && i < e->nnames; i++) {
        const struct name *n = &e->names[i];
        if (n->kind == STATE_SEG_NAME && n->state != NAME_KEPT &&
            report_one(report, n->name, n->reason ? "missing" : "exact", n->reason) < 0)
            Py_CLEAR(report);
    }
    return report;
}

/* Of these names the image says only that they are as they were. */
static int leave_out(struct enc *e, PyObject *names)
{
    for (uint32_t i = 0; i < e->nsegs; i++) {
        struct seg *s = &e->segs[i];
        if (s->kind != STATE_SEG_NAME || s->buffers.n > 0 || s->opener != STATE_NO_OPENER)
            continue;
        int same = PySet_Contains(names, s->name);
        if (same < 0)
            return -1;
        s->same = same;
    }
    return 0;
}

static int report_sizes(const struct enc *e, const struct wish *w)
{
    if (w->sizes && enc_sizes(e, w->sizes) < 0)
        return -1;
    if (e->known && w->changed)
        return enc_changed_buffers(e, w->changed);
    return 0;
}

/* 1 when the image is to be written, 0 when it is not, AGAIN when all has to be encoded anew. */
static int encode_all(struct enc *e, const struct wish *w)
{
    if (e->omit_columns && PyObject_SetAttrString(e->handlers, "share_columns", Py_False) < 0)
        return -1;
    watchdog_begin_walk();
    bool has_failed = enc_reserve_unions(e) < 0 || enc_run(e) < 0;
    watchdog_end_walk();
    if (has_failed) {
        if (!w->met || PySet_GET_SIZE(w->met) == 0)
            return -1;
        PyErr_Clear();
        return 0;
    }
    int again = enc_merge_overlaps(e);
    if (!again)
        again = ids_again(e);
    if (again)
        return again < 0 ? -1 : AGAIN;
    if (e->known && enc_info(e, w->info) < 0)
        return -1;
    if (report_sizes(e, w) < 0)
        return -1;
    if (!w->check)
        return 1;
    PyObject *go = PyObject_CallNoArgs(w->check);
    int rc = go ? PyObject_IsTrue(go) : -1;
    if (rc > 0 && PySet_Check(go) && leave_out(e, go) < 0)
        rc = -1;
    Py_XDECREF(go);
    return rc;
}

/* Without limits, no reducer counts as slow. */
static int take_slow_options(struct enc *e, PyObject *options)
{
    PyObject *limits = given(options, "slow_limits");
    if (!limits)
        return 0;
    e->slow = given(options, "slow");
    return PyArg_Parse(limits, "(dd)", &e->slow_s, &e->slow_max_s) ? 0 : -1;
}

/* NULL without an exception: to be called again. */
static PyObject *encode_items(PyObject *items, const struct wish *w, PyObject *options,
                              struct ids *ids)
{
    PyObject *globals = live_globals(options), *report = NULL;
    PyObject *known = given(options, "buffers");
    PyObject *stop = given(options, "stop");
    struct enc e = {.ids = ids,
                    .live = globals,
                    .builtins = PyEval_GetBuiltins(),
                    .met = w->met,
                    .unions = w->unions,
                    .omit_columns = given(options, "omit_columns") == Py_True,
                    .streaming = given(options, "streaming"),
                    .rewritten = given_bytes(options, "rewritten"),
                    .lost = given(options, "lost"),
                    .given_up = given(options, "refused"),
                    .patient = given(options, "patient") == Py_True,
                    .stop_fd = stop ? (int)PyLong_AsLong(stop) : -1};
    if (!globals || PyErr_Occurred() || (known && !(e.known = buffers_of(known))) ||
        enc_secrets_option(&e, given(options, "secrets")) < 0)
        return NULL;
    if (take_slow_options(&e, options) < 0)
        return NULL;
    if (time_budget_init(&e.time, given(options, "seconds"), given(options, "costs"), e.stop_fd) <
        0)
        return NULL;
    if (memo_init(&e.memo) < 0 || memo_init(&e.types) < 0)
        PyErr_NoMemory();
    else if ((e.keep = PyList_New(0)) && (e.libs = PySet_New(NULL)) &&
             (e.handlers = make("reitos.state.objects.save", "Handlers", globals)) &&
             (e.cuts = PyObject_GetAttrString(e.handlers, "cuts")) &&
             list_names(&e, w, items) == 0) {
        int go = encode_all(&e, w);
        if (go == 1 && enc_image(&e, w->fd, w->names, w->info) == 0)
            report = enc_report(&e);
        else if (go == 0)
            report = Py_NewRef(Py_None);
    }
    enc_clear(&e);
    return report;
}

/* A value of the right kind among the options; *ret stays NULL without one. */
static int option(PyObject *options, const char *key, int (*fits)(PyObject *v), PyObject **ret)
{
    PyObject *v = given(options, key);
    if (v && v != Py_None && !fits(v)) {
        PyErr_Format(PyExc_TypeError, "option %s is of a wrong type", key);
        return -1;
    }
    *ret = v == Py_None ? NULL : v;
    return 0;
}

static int is_dict(PyObject *v)
{
    return PyDict_Check(v);
}

static int is_tuple(PyObject *v)
{
    return PyTuple_Check(v);
}

static int is_capsule(PyObject *v)
{
    return PyCapsule_CheckExact(v);
}

static int is_set(PyObject *v)
{
    return PyAnySet_Check(v);
}

static PyObject *state_encode(PyObject *self, PyObject *args)
{
    PyObject *options = Py_None;
    struct wish w = {0};
    (void)self;
    if (!PyArg_ParseTuple(args, "O!i|O:encode", &PyDict_Type, &w.names, &w.fd, &options))
        return NULL;
    if (options != Py_None && !PyDict_Check(options)) {
        PyErr_SetString(PyExc_TypeError, "options must be a dict");
        return NULL;
    }
    if (option(options, "only", is_set, &w.only) < 0 ||
        option(options, "met", is_set, &w.met) < 0 ||
        option(options, "info", is_dict, &w.info) < 0 ||
        option(options, "sizes", is_dict, &w.sizes) < 0 ||
        option(options, "changed", is_dict, &w.changed) < 0 ||
        option(options, "check", PyCallable_Check, &w.check) < 0)
        return NULL;
    w.ambient = given(options, "ambient");
    if ((w.only && !w.met) || (given(options, "buffers") && !w.info)) {
        PyErr_SetString(PyExc_TypeError, "option only wants met, buffers wants info");
        return NULL;
    }
    PyObject *items = PyDict_Copy(w.names);
    w.nothing = PyUnicode_FromString("");
    w.unions = PyList_New(0);
    int collecting = PyGC_Disable(); /* finalizers would be user code */
    struct ids ids = {0};
    PyObject *report = NULL;
    while (items && w.nothing && w.unions && !report && !PyErr_Occurred())
        report = encode_items(items, &w, options, &ids);
    ids_clear(&ids);
    if (collecting)
        PyGC_Enable();
    Py_XDECREF(items);
    Py_XDECREF(w.nothing);
    Py_XDECREF(w.unions);
    return report;
}

static PyObject *state_buffers(PyObject *self, PyObject *args)
{
    int watch = 1;
    (void)self;
    return PyArg_ParseTuple(args, "|p:buffers", &watch) ? buffers_new(watch) : NULL;
}

static PyObject *state_forget(PyObject *self, PyObject *args)
{
    (void)self;
    PyObject *v, *names = NULL;
    if (!PyArg_ParseTuple(args, "O|O!:forget", &v, &PySet_Type, &names))
        return NULL;
    struct buffers *t = buffers_of(v);
    return t && buffers_forget(t, names) == 0 ? Py_NewRef(Py_None) : NULL;
}

static PyObject *state_withdraw(PyObject *self, PyObject *v)
{
    (void)self;
    struct buffers *t = buffers_of(v);
    if (!t)
        return NULL;
    buffers_withdraw(t);
    Py_RETURN_NONE;
}

static PyObject *state_watches(PyObject *self, PyObject *v)
{
    (void)self;
    struct buffers *t = buffers_of(v);
    return t ? PyBool_FromLong(buffers_watch(t)) : NULL;
}

/* ---- decode ---- */

static int restore_ambient(struct dec *d, PyObject *options)
{
    PyObject *take = given(options, "ambient");
    for (uint32_t i = 0; take && i < state_image_segs(d->img); i++) {
        PyObject *v, *reason;
        if (d->segs[i].s->kind != STATE_SEG_AMBIENT)
            continue;
        if (dec_value(d, i, &v, &reason) < 0)
            return -1;
        PyObject *done = v ? PyObject_CallFunctionObjArgs(take, v, NULL) : NULL;
        Py_XDECREF(v);
        if (done && !d->translate && PyCallable_Check(done)) {
            Py_INCREF(done);
            d->translate = done;
        }
        Py_XDECREF(done);
        if (v && !done)
            return -1;
    }
    return 0;
}

/* A name that was not saved is reported as it was then. */
static int report_missing(PyObject *report, PyObject *name, const struct state_seg *s)
{
    PyObject *text = PyUnicode_DecodeUTF8(s->reason.data, (Py_ssize_t)s->reason.len, "replace");
    int rc = text ? report_one(report, name, "missing", text) : -1;
    Py_XDECREF(text);
    return rc;
}

static int restore_name(struct dec *d, uint32_t i, PyObject *name, PyObject *report,
                        PyObject *values)
{
    PyObject *v, *reason = NULL;
    if (dec_value(d, i, &v, &reason) < 0)
        return -1;
    if (!v)
        return report_one(report, name, "missing", reason);
    PyObject *entry = Py_BuildValue("(IOO)", d->segs[i].s->order, name, v);
    int rc = entry ? PyList_Append(values, entry) : -1;
    Py_XDECREF(entry);
    Py_DECREF(v);
    d->segs[i].told = true;
    return rc < 0 ? -1 : report_one(report, name, "exact", NULL);
}

static int bind(PyObject *globals, PyObject *values)
{
    if (PyList_Sort(values) < 0) /* by place: no two are equal in it and in the name */
        return -1;
    for (Py_ssize_t i = 0; i < PyList_GET_SIZE(values); i++) {
        PyObject *entry = PyList_GET_ITEM(values, i);
        if (PyDict_SetItem(globals, PyTuple_GET_ITEM(entry, 1), PyTuple_GET_ITEM(entry, 2)) < 0)
            return -1;
    }
    return 0;
}

static int restore_new(struct dec *d, PyObject *report, PyObject *values)
{
    for (uint32_t i = 0; i < state_image_segs(d->img); i++) {
        const struct state_seg *s = d->segs[i].s;
        if (s->kind == STATE_SEG_AMBIENT || d->segs[i].told)
            continue;
        PyObject *name = dec_name(s);
        int rc = name ? dec_stays(d, name) : -1;
        if (rc == 0)
            rc = s->kind == STATE_SEG_MISSING ? report_missing(report, name, s)
                                              : restore_name(d, i, name, report, values);
        Py_XDECREF(name);
        if (rc < 0)
            return -1;
    }
    return 0;
}

/* Whoever puts an object into a set or dict runs its class's __hash__ and __eq__, which may look at
 * names. What fails for that is made once more while the other names are bound in `live`. */
static int restore_names(struct dec *d, PyObject *live, PyObject *report, PyObject *values)
{
    PyObject *before = NULL;
    int rc = restore_new(d, report, values);
    for (Py_ssize_t n = 0; rc == 0 && d->unbound && PyList_GET_SIZE(values) > n;) {
        n = PyList_GET_SIZE(values);
        if ((!before && !(before = PyDict_Copy(live))) || bind(live, values) < 0)
            rc = -1;
        dec_again(d);
        if (rc == 0)
            rc = restore_new(d, report, values);
    }
    if (before) {
        PyDict_Clear(live); /* all that was in it lives in `before` or `values` */
        rc = PyDict_Update(live, before) < 0 ? -1 : rc;
        Py_DECREF(before);
    }
    return rc;
}

/* Makes the names that have failed once more, for as long as `remedy` has something to try. */
static int retry_names(struct dec *d, PyObject *remedy, PyObject *live, PyObject *report,
                       PyObject *values)
{
    for (;;) {
        PyObject *answer = PyObject_CallFunctionObjArgs(remedy, report, values, NULL);
        int again = answer ? PyObject_IsTrue(answer) : -1;
        Py_XDECREF(answer);
        if (again <= 0)
            return again;
        dec_again(d);
        if (restore_names(d, live, report, values) < 0)
            return -1;
    }
}

static int decode_options(struct dec *d, PyObject *options, PyObject **ret_info)
{
    PyObject *known;
    if (option(options, "packs", is_tuple, &d->packs) < 0 ||
        option(options, "info", is_dict, ret_info) < 0 ||
        option(options, "only", is_set, &d->only) < 0 ||
        option(options, "live", is_dict, &d->live) < 0 ||
        option(options, "copied", is_set, &d->copied) < 0 ||
        option(options, "stay", is_set, &d->stay) < 0 ||
        option(options, "buffers", is_capsule, &known) < 0)
        return -1;
    d->graph = given(options, "graph");
    d->without_arrays = given(options, "without_arrays") == Py_True;
    return known && !(d->known = buffers_of(known)) ? -1 : 0;
}

static PyObject *context_of(const struct dec *d, PyObject *live)
{
    return d->graph ? Py_NewRef(d->graph) : make("reitos.state.objects.load", "Context", live);
}

static PyObject *decode_image(struct state_image *img, int fd, PyObject *globals, PyObject *options)
{
    struct dec d = {.img = img, .fd = fd};
    PyObject *info;
    if (decode_options(&d, options, &info) < 0)
        return NULL;
    PyObject *report = NULL, *values = PyList_New(0);
    /* functions belong to the live namespace, also where their names are bound elsewhere first */
    PyObject *live = given(options, "globals"), *remedy = given(options, "remedy");
    uint32_t n = state_image_segs(img);
    d.segs = PyMem_RawCalloc((size_t)n + 1, sizeof *d.segs);
    for (uint32_t i = 0; d.segs && i < n; i++)
        d.segs[i].s = state_image_seg(img, i);
    if (!d.segs)
        PyErr_NoMemory();
    else if (values && (d.nothing = PyTuple_New(0)) &&
             (d.ctx = context_of(&d, live ? live : globals)) &&
             (d.late = PyObject_GetAttrString(d.ctx, "late")))
        report = PyDict_New();
    if (report && (restore_ambient(&d, options) < 0 ||
                   restore_names(&d, live ? live : globals, report, values) < 0 ||
                   (remedy && retry_names(&d, remedy, live ? live : globals, report, values) < 0) ||
                   (info && dec_info(&d, info) < 0) || bind(globals, values) < 0))
        Py_CLEAR(report);
    dec_clear(&d);
    Py_XDECREF(d.translate);
    Py_XDECREF(values);
    return report;
}

static PyObject *decode_bytes(const void *p, size_t len, int fd, PyObject *globals,
                              PyObject *options)
{
    struct state_image *img;
    struct err e = {0};
    if (state_image_open(p, len, &img, &e) < 0) {
        PyErr_SetString(PyExc_ValueError, e.msg);
        return NULL;
    }
    if (!state_image_whole(img)) {
        state_image_close(img);
        PyErr_SetString(PyExc_ValueError, "the image tells only what differs from another");
        return NULL;
    }
    int collecting = PyGC_Disable();
    PyObject *report = decode_image(img, fd, globals, options);
    if (collecting)
        PyGC_Enable();
    state_image_close(img);
    return report;
}

static PyObject *decode_fd(int fd, PyObject *globals, PyObject *options)
{
    struct stat st;
    if (fstat(fd, &st) < 0)
        return PyErr_SetFromErrno(PyExc_OSError);
    if (st.st_size == 0)
        return decode_bytes("", 0, fd, globals, options);
    void *p = mmap(NULL, (size_t)st.st_size, PROT_READ, MAP_PRIVATE, fd, 0);
    if (p == MAP_FAILED)
        return PyErr_SetFromErrno(PyExc_OSError);
    PyObject *report = decode_bytes(p, (size_t)st.st_size, fd, globals, options);
    munmap(p, (size_t)st.st_size);
    return report;
}

static PyObject *state_decode(PyObject *self, PyObject *args)
{
    PyObject *source, *globals, *options = Py_None;
    (void)self;
    if (!PyArg_ParseTuple(args, "OO!|O:decode", &source, &PyDict_Type, &globals, &options))
        return NULL;
    if (options != Py_None && !PyDict_Check(options)) {
        PyErr_SetString(PyExc_TypeError, "options must be a dict");
        return NULL;
    }
    if (PyLong_Check(source)) {
        int fd = (int)PyLong_AsLong(source);
        return fd == -1 && PyErr_Occurred() ? NULL : decode_fd(fd, globals, options);
    }
    Py_buffer view;
    if (PyObject_GetBuffer(source, &view, PyBUF_SIMPLE) < 0)
        return NULL;
    PyObject *report = decode_bytes(view.buf, (size_t)view.len, -1, globals, options);
    PyBuffer_Release(&view);
    return report;
}

/* For objects that have memory and no NumPy array that owns it. */
static PyObject *state_memory(PyObject *self, PyObject *args)
{
    unsigned long long p;
    Py_ssize_t n;
    int foreign;
    PyObject *owner, *bytes;
    (void)self;
    if (!PyArg_ParseTuple(args, "KnOpO:memory", &p, &n, &owner, &foreign, &bytes) ||
        np_import() < 0)
        return NULL;
    if (!np_is_dtype(bytes) || n <= 0 || !p) {
        PyErr_SetString(PyExc_ValueError, "no memory, or no type of bytes");
        return NULL;
    }
    Py_ssize_t stride = 1;
    void *at = (void *)(uintptr_t)p;
    PyObject *m = mapping_of(at, (size_t)n, owner, foreign);
    PyObject *v = m ? np_new(bytes, 1, &n, &stride, at, m, true) : NULL;
    Py_XDECREF(m);
    return v;
}

static PyObject *state_memory_file(PyObject *self, PyObject *name)
{
    (void)self;
    const char *text = PyUnicode_AsUTF8(name);
    int fd = text ? memfd_create(text, MFD_CLOEXEC | MFD_ALLOW_SEALING) : -1;
    if (fd < 0)
        return text ? PyErr_SetFromErrno(PyExc_OSError) : NULL;
    return PyLong_FromLong(fd);
}

/* No thread may see the namespace in between: the lock is held, and no code runs. */
static PyObject *state_order(PyObject *self, PyObject *args)
{
    PyObject *ns, *names;
    (void)self;
    if (!PyArg_ParseTuple(args, "O!O!:order", &PyDict_Type, &ns, &PyList_Type, &names))
        return NULL;
    PyObject *sorted = PyDict_New(), *found;
    for (Py_ssize_t i = 0; sorted && i < PyList_GET_SIZE(names); i++) {
        PyObject *name = PyList_GET_ITEM(names, i);
        if ((found = PyDict_GetItemWithError(ns, name)) && PyDict_SetItem(sorted, name, found) < 0)
            Py_CLEAR(sorted);
    }
    if (!sorted || PyErr_Occurred() || PyDict_Merge(sorted, ns, 0) < 0) {
        Py_XDECREF(sorted);
        return NULL;
    }
    PyDict_Clear(ns); /* all that was in it lives in `sorted` */
    int rc = PyDict_Update(ns, sorted);
    Py_DECREF(sorted);
    return rc < 0 ? NULL : Py_NewRef(Py_None);
}

static PyObject *state_count_crash(PyObject *self, PyObject *args)
{
    (void)self;
    int fruitless, retries;
    double worked_s, lost_s;
    if (!PyArg_ParseTuple(args, "iddi", &fruitless, &worked_s, &lost_s, &retries))
        return NULL;
    fruitless = retry_count_crash(fruitless, worked_s, lost_s);
    return Py_BuildValue("iN", fruitless, PyBool_FromLong(retry_is_allowed(fruitless, retries)));
}

static PyObject *state_changed_bytes(PyObject *self, PyObject *buffers)
{
    const struct buffers *t = buffers_of(buffers);
    (void)self;
    return t ? PyLong_FromSize_t(buffers_changed_bytes(t)) : NULL;
}

static PyMethodDef methods[] = {
    {"changed_bytes", state_changed_bytes, METH_O,
     "changed_bytes(buffers): within encode()'s check(), the buffer bytes that it would write."},
    {"encode", state_encode, METH_VARARGS,
     "encode(names, fd, options=None) -> {name: ('exact', None) or ('missing', reason)}\n\n"
     "Writes an image of the values of `names` into the file fd, from its start.\n"
     "Options: 'globals', the live namespace; 'ambient', a value that is no name's; 'stop', a\n"
     "descriptor: BlockingIOError once it is readable; 'seconds' and 'costs' (time_budget.h);\n"
     "'secrets' and 'sizes' (enc.h).\n\n"
     "Only what differs from the last image: 'buffers', as buffers() made them, are compared;\n"
     "'only' is a set of the names that are written, the others being as they were. The result is\n"
     "None when values of others turned up, whose names are added to the set 'met'; or when\n"
     "'check()' is false, which is called before anything is written; when it is a set, these "
     "names\n"
     "are left out, too. 'info' is a dict that gets\n"
     "{name: (digest, root, imports, inner, changed)} (enc.h)."},
    {"buffers", state_buffers, METH_VARARGS,
     "buffers(watch=True): remembers large buffers from image to image. watch: by the system."},
    {"forget", state_forget, METH_VARARGS,
     "forget(buffers, names=set()): the next image has all of them but those of `names`."},
    {"withdraw", state_withdraw, METH_O, "withdraw(buffers): see buffers.h"},
    {"watches", state_watches, METH_O, "watches(buffers): whether the system watches them."},
    {"decode", state_decode, METH_VARARGS,
     "decode(image, globals, options=None) -> report as of encode\n\n"
     "Binds the names of an image (a file descriptor or bytes) in `globals`. With a descriptor,\n"
     "large arrays are private mappings of the file. Before any name is made,\n"
     "options['ambient'] is called with the value that was saved as such. 'packs': descriptors of\n"
     "the other files that the image needs. 'buffers' and 'info' learn of this state as they do\n"
     "in encode(), so that the next image can tell differences from it. 'stay': a set of names\n"
     "that are left as they are; none of the others may share objects with them.\n"
     "If 'ambient' returns a function, each text, bytes, array and result of a constructor is\n"
     "replaced by what that returns for it. It must return an array of objects unchanged.\n"
     "'remedy'(report, [(place, name, value)]): whether to try the missing names again.\n"
     "'only': a set of the names to make; 'live' and 'copied' go with it (dec.h).\n"
     "'graph': an object whose methods describe instances and calls, so that none is made or run\n"
     "(autosave/walk/graph.py). With 'without_arrays', each array is None."},
    {"host_buffers", state_host_buffers, METH_O, "host_buffers(buffers): see remap.h"},
    {"remap", state_remap, METH_VARARGS,
     "remap(buffers, address, length, fd, offset, file_backed=False): see remap.h"},
    {"late", state_late, METH_VARARGS,
     "late(fd, globals, packs, buffers, least): an image whose values are made when they are "
     "wanted "
     "(late.h)"},
    {"contents", state_contents, METH_O,
     "contents(late) -> ([(name, place, objects, is_code, reason)], libraries)"},
    {"imports", state_imports, METH_VARARGS,
     "imports(late, i, inner): names that segment i refers to"},
    {"bring", state_bring, METH_VARARGS,
     "bring(late, i, seconds) -> (value, reason, info) of segment i, or None when the time is up"},
    {"order", state_order, METH_VARARGS, "order(namespace, names): lets it begin with these names"},
    {"memory", state_memory, METH_VARARGS,
     "memory(address, length, owner, foreign, numpy.dtype('u1')): an array that shows memory of\n"
     "`owner`. foreign: others than this process's code may write to it."},
    {"read_arrow_stream", state_read_arrow_stream, METH_VARARGS, "See arrow_abi.h."},
    {"write_arrow_stream", state_write_arrow_stream, METH_VARARGS, "See arrow_abi.h."},
    {"device_array", state_device_array, METH_VARARGS,
     "device_array(source, numpy.dtype('u1')): a placeholder for its bytes (device_buffer.h)."},
    {"device_bytes", state_device_bytes, METH_O,
     "device_bytes(source): a placeholder that is saved as its bytes (device_buffer.h)."},
    {"piece_digests", state_piece_digests, METH_O,
     "piece_digests(data): 16 bytes for each piece, as buffers.h compares them."},
    {"moved_to_device", state_moved_to_device, METH_VARARGS,
     "moved_to_device(buffers, address, length, source, stamp): a restored buffer was copied."},
    {"owner_if_stale", state_owner_if_stale, METH_VARARGS,
     "owner_if_stale(buffers, source): its variable, if it may differ from the last state."},
    {"memory_file", state_memory_file, METH_O,
     "memory_file(name): descriptor of one that can be sealed"},
    {"effects", state_effects, METH_O,
     "effects(dict or None): notes what is done outside the process as keys (event, what)."},
    {"mute_effects", state_mute_effects, METH_O, "mute_effects(flag): see effects.h"},
    {"watch_writes", state_watch_writes, METH_O, "watch_writes(function): see effects.h"},
    {"watch_reads", state_watch_reads, METH_O, "watch_reads(function): see effects.h"},
    {"watch_compilations", state_watch_compilations, METH_O,
     "watch_compilations(function): see effects.h"},
    {"watch_connections", state_watch_connections, METH_O,
     "watch_connections(function): see effects.h"},
    {"signal_thread_faults", state_signal_thread_faults, METH_VARARGS,
     "signal_thread_faults(number): see faults.h"},
    {"prepare_restart", state_prepare_restart, METH_VARARGS,
     "prepare_restart(arguments, environment, folder, descriptors): see restart.h"},
    {"cancel_restart", state_cancel_restart, METH_NOARGS, "cancel_restart(): see restart.h"},
    {"restart", state_restart, METH_NOARGS, "restart(): see restart.h"},
    {"watch_raw_descriptors", state_watch_raw_descriptors, METH_NOARGS,
     "watch_raw_descriptors(): see raw_descriptors.h"},
    {"keep_descriptors", state_keep_descriptors, METH_O,
     "keep_descriptors(table): see raw_descriptors.h"},
    {"catch_termination", state_catch_termination, METH_VARARGS,
     "catch_termination(fd, seconds): see termination.h"},
    {"outlast_termination", state_outlast_termination, METH_VARARGS,
     "outlast_termination(pid, seconds): see termination.h"},
    {"count_crash", state_count_crash, METH_VARARGS,
     "count_crash(fruitless, worked, lost, retries) -> (fruitless, may retry): see retry_policy.h"},
    {"gate", state_gate, METH_O,
     "gate(function or None): is called before code objects run (effects.h)."},
    {0},
};

static struct PyModuleDef definition = {
    PyModuleDef_HEAD_INIT, .m_name = "reitos._state",
    .m_doc = "A kernel's namespace as an image, and back (docs/internals/formats.md).",
    .m_size = -1, .m_methods = methods};

PyMODINIT_FUNC PyInit__state(void);
PyMODINIT_FUNC PyInit__state(void)
{
    static int (*const parts[])(PyObject *) = {
        watch_setup,
        identity_register,
        frames_register,
        span_register,
        references_register,
        call_entries_register,
        call_recorder_register,
        sender_register,
        watchdog_register,
        data_walk_register,
        namespace_register,
        detached_register,
        thread_trace_register,
        output_tail_register,
        interrupt_filter_register,
        open_files_register,
        file_uses_register,
        deferred_reads_register,
        finalizers_register,
        thread_frames_register,
    };
    PyObject *module = mapping_setup() < 0 ? NULL : PyModule_Create(&definition);
    for (size_t i = 0; module && i < sizeof parts / sizeof *parts; i++)
        if (parts[i](module) < 0)
            Py_CLEAR(module);
    if (module && PyModule_AddStringConstant(module, "SHARES_WITH", DEC_SHARES_WITH) < 0)
        Py_CLEAR(module);
    return module;
}
