/* Lays out what was encoded as one image and writes it. */
#include "enc.h"

#include <errno.h>
#include <unistd.h>

#include "base/alloc.h"

int enc_write_at(int fd, const void *p, size_t n, uint64_t at)
{
    const char *c = p;
    while (n > 0) {
        ssize_t done = pwrite(fd, c, n, (off_t)at);
        if (done < 0 && errno == EINTR)
            continue;
        if (done <= 0) {
            PyErr_SetFromErrno(PyExc_OSError);
            return -1;
        }
        c += done;
        at += (uint64_t)done;
        n -= (size_t)done;
    }
    return 0;
}

struct slice enc_text(PyObject *s)
{
    Py_ssize_t n = 0;
    const char *p = s ? PyUnicode_AsUTF8AndSize(s, &n) : "";
    PyErr_Clear(); /* a name with surrogates has no UTF-8; it was refused before */
    return (struct slice){p ? p : "", p ? (size_t)n : 0};
}

static bool without_segment(const struct name *n)
{
    return n->state == NAME_FAILED || n->state == NAME_KEPT;
}

static uint32_t count_others(const struct enc *e)
{
    uint32_t n = 0;
    for (uint32_t i = 0; i < e->nnames; i++)
        n += without_segment(&e->names[i]);
    return n;
}

/* One entry for each segment, and then one for each name that was not saved, or left out. */
static void table_segs(const struct enc *e, struct state_seg *list)
{
    uint64_t at = STATE_HEAD;
    for (uint32_t i = 0; i < e->nsegs; i++) {
        const struct seg *s = &e->segs[i];
        if (s->same) {
            *list++ = (struct state_seg){.kind = STATE_SEG_KEPT,
                                         .name = enc_text(s->name),
                                         .offset = STATE_HEAD,
                                         .order = s->order,
                                         .opener = STATE_NO_OPENER};
            continue;
        }
        *list++ = (struct state_seg){.kind = s->kind,
                                     .name = enc_text(s->name),
                                     .type = enc_text(s->type),
                                     .offset = at,
                                     .len = s->out.len,
                                     .objects = s->objects,
                                     .order = s->order,
                                     .opener = s->opener,
                                     .imports = s->imports.p,
                                     .nimports = s->imports.n,
                                     .buffers = s->buffers.p,
                                     .nbuffers = s->buffers.n};
        at += s->out.len;
    }
    for (uint32_t i = 0; i < e->nnames; i++) {
        const struct name *n = &e->names[i];
        bool kept = n->state == NAME_KEPT;
        const char *type = kept ? "" : Py_TYPE(n->value)->tp_name;
        if (without_segment(n))
            *list++ = (struct state_seg){.kind = kept ? STATE_SEG_KEPT : STATE_SEG_MISSING,
                                         .name = enc_text(n->name),
                                         .type = {type, strlen(type)},
                                         .reason = enc_text(n->reason),
                                         .offset = STATE_HEAD,
                                         .order = n->order,
                                         .opener = STATE_NO_OPENER};
    }
}

static int table_libs(PyObject *libs, struct state_lib **ret, uint32_t *ret_n)
{
    uint32_t n = (uint32_t)PyList_GET_SIZE(libs);
    struct state_lib *list = xcalloc(n + 1, sizeof *list);
    for (uint32_t i = 0; i < n; i++) {
        PyObject *pair = PyList_GET_ITEM(libs, i);
        list[i].name = enc_text(PyTuple_GET_ITEM(pair, 0));
        list[i].version = enc_text(PyTuple_GET_ITEM(pair, 1));
    }
    *ret = list;
    *ret_n = n;
    return 0;
}

static int write_toc(struct enc *e, int fd, PyObject *libs, const struct state_buffer *buffers,
                     uint64_t at, uint64_t *ret_len)
{
    uint32_t nsegs = e->nsegs + count_others(e), nlibs;
    autofree struct state_seg *segs = xcalloc(nsegs + 1, sizeof *segs);
    autofree struct state_lib *list = NULL;
    autobuf struct buf toc = BUF_INIT(BUF_DEFAULT_MAX);
    uint8_t head[STATE_HEAD];
    table_segs(e, segs);
    table_libs(libs, &list, &nlibs);
    if (state_toc_write(&toc, segs, nsegs, buffers, e->nbuffers, list, nlibs) < 0) {
        PyErr_SetString(PyExc_OverflowError, "table of contents is too large");
        return -1;
    }
    *ret_len = at + toc.len;
    state_head_write(head, *ret_len, at, toc.len);
    return enc_write_at(fd, toc.data, toc.len, at) < 0 ? -1
                                                       : enc_write_at(fd, head, sizeof head, 0);
}

static int write_segments(const struct enc *e, int fd, uint64_t *at)
{
    for (uint32_t i = 0; i < e->nsegs; i++) {
        const struct out *o = &e->segs[i].out;
        if (e->segs[i].same)
            continue;
        if (enc_write_at(fd, o->p, o->len, *at) < 0)
            return -1;
        *at += o->len;
    }
    return 0;
}

struct laid { /* buffers in the image */
    struct state_buffer *list;
    struct buf *runs; /* of each */
};

/* From here on the image is the last state. */
static int remember(const struct enc *e, PyObject *names, PyObject *info)
{
    buffers_keep_base(e->known);
    for (uint32_t i = 0; i < e->nsegs; i++) {
        const struct seg *s = &e->segs[i];
        for (uint32_t k = 0; k < s->buffers.n; k++) {
            const struct region *r = &e->buffers[s->buffers.p[k]];
            struct buffer *b = buffers_find(e->known, r->key, r->len);
            if (!b)
                continue; /* another one overlaps it */
            PyObject *name = s->kind == STATE_SEG_AMBIENT ? Py_None : s->name;
            Py_INCREF(name);
            Py_XSETREF(b->name, name);
            b->index = k;
        }
    }
    return buffers_saved(e->known, names, info);
}

static int write_parts(struct enc *e, int fd, PyObject *libs, struct laid *l)
{
    uint64_t at = STATE_HEAD, len = 0;
    if (write_segments(e, fd, &at) < 0 || enc_write_buffers(e, fd, l->list, l->runs, &at) < 0 ||
        write_toc(e, fd, libs, l->list, at, &len) < 0)
        return -1;
    if (ftruncate(fd, (off_t)len) < 0) { /* the file may have been longer */
        PyErr_SetFromErrno(PyExc_OSError);
        return -1;
    }
    return 0;
}

int enc_image(struct enc *e, int fd, PyObject *names, PyObject *info)
{
    PyObject *libs = PyObject_CallMethod(e->handlers, "libraries", "O", e->libs);
    if (!libs)
        return -1;
    struct laid l = {xcalloc(e->nbuffers + 1, sizeof *l.list),
                     xcalloc(e->nbuffers + 1, sizeof *l.runs)};
    for (uint32_t i = 0; i < e->nbuffers; i++)
        l.runs[i] = (struct buf)BUF_INIT(BUF_DEFAULT_MAX);
    int rc = write_parts(e, fd, libs, &l);
    for (uint32_t i = 0; i < e->nbuffers; i++)
        buf_free(&l.runs[i]);
    free(l.list);
    free(l.runs);
    Py_DECREF(libs);
    return rc < 0 || !e->known ? rc : remember(e, names, info);
}
