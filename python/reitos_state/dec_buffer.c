/* Where the bytes of large buffers come from. */
#include "dec.h"
#include "mapping.h"
#include "references.h"
#include "span.h"

#define MAPPED_BUFFERS_MAX 16384 /* a quarter of the mappings that Linux allows by default */

bool dec_is_mapped(const struct dec *d, const struct state_buffer *b)
{
    if (b->len == 0)
        return false;
    return b->len >= STATE_BUFFER_MIN || b->extents.data ||
           state_image_buffers(d->img) <= MAPPED_BUFFERS_MAX;
}

static int file_of(struct dec *d, uint64_t number)
{
    if (number == 0)
        return d->fd;
    if (!d->packs || number > (uint64_t)PyTuple_GET_SIZE(d->packs)) {
        PyErr_SetString(PyExc_ValueError, "the image lacks the files that its buffers lie in");
        return -1;
    }
    return (int)PyLong_AsLong(PyTuple_GET_ITEM(d->packs, (Py_ssize_t)number - 1));
}

static int map_extents(struct dec *d, PyObject *m, struct slice extents)
{
    struct state_extent x;
    size_t at = 0;
    while (state_extent_next(&extents, &x) > 0) { /* checked when the image was opened */
        int fd = file_of(d, x.file);
        if (fd < 0 || mapping_put(m, at, fd, x.offset, (size_t)x.len) < 0)
            return -1;
        at += (size_t)x.len;
    }
    return 0;
}

static PyObject *map(struct dec *d, const struct state_buffer *b)
{
    struct slice extents = b->extents;
    struct state_extent first;
    if (!extents.data || state_extent_next(&extents, &first) <= 0)
        return mapping_private((size_t)b->len, d->fd, b->offset);
    PyObject *m = mapping_new((size_t)b->len, first.offset);
    if (m && map_extents(d, m, b->extents) < 0)
        Py_CLEAR(m);
    return m;
}

static PyObject *take_stored(struct dec *d, uint64_t index)
{
    struct dseg *s = d->cur;
    if (!s->maps)
        return map(d, state_image_buffer(d->img, s->s->buffers[index]));
    PyObject *m = s->maps[index];
    s->maps[index] = NULL;
    if (!m)
        PyErr_SetString(PyExc_OSError, "a large array could not be mapped");
    return m;
}

PyObject *dec_mapping(struct dec *d, uint64_t index)
{
    const struct state_buffer *b = state_image_buffer(d->img, d->cur->s->buffers[index]);
    PyObject *m = take_stored(d, index);
    if (m && b->references.len > 0)
        Py_SETREF(m, references_load(d->img, b, m));
    return m;
}

int dec_map_all(struct dec *d)
{
    for (uint32_t i = 0; i < state_image_segs(d->img); i++) {
        struct dseg *s = &d->segs[i];
        if (s->s->nbuffers == 0)
            continue;
        s->maps = PyMem_RawCalloc(s->s->nbuffers, sizeof *s->maps);
        if (!s->maps) {
            PyErr_NoMemory();
            return -1;
        }
        for (uint32_t k = 0; k < s->s->nbuffers; k++) {
            const struct state_buffer *b = state_image_buffer(d->img, s->s->buffers[k]);
            s->maps[k] = dec_is_mapped(d, b) ? map(d, b) : NULL;
            PyErr_Clear(); /* told when the value is made */
        }
    }
    return 0;
}

int dec_learn(struct dec *d, uint64_t index, const void *key, const void *p)
{
    const struct state_seg *s = d->cur->s;
    const struct state_buffer *b = state_image_buffer(d->img, s->buffers[index]);
    if (!d->known || b->len < SPAN_BUFFER_MIN)
        return 0;
    PyObject *name = dec_name(s);
    if (!name)
        return -1;
    if (name != Py_None)
        PyUnicode_InternInPlace(&name); /* compared by identity later */
    buffers_restored(d->known, key, p, (size_t)b->len, name, (uint32_t)index);
    Py_DECREF(name);
    return 0;
}
