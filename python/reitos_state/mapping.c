#include "mapping.h"

#include <sys/mman.h>
#include <unistd.h>

struct mapping {
    PyObject_HEAD void *p;
    size_t len;
    size_t skipped;  /* bytes at `p` that precede the data */
    PyObject *owner; /* NULL: it is mapped here */
    bool foreign;
    struct mapping *previous, *next; /* in `mapped` */
};

static struct mapping *mapped; /* all that are mapped here */

static PyTypeObject *mapping_type;

static void mapping_dealloc(PyObject *self)
{
    struct mapping *m = (struct mapping *)self;
    PyTypeObject *tp = Py_TYPE(self);
    if (m->p && !m->owner) {
        if (m->next)
            m->next->previous = m->previous;
        *(m->previous ? &m->previous->next : &mapped) = m->next;
        munmap(m->p, m->len);
    }
    Py_XDECREF(m->owner);
    tp->tp_free(self);
    Py_DECREF(tp);
}

int mapping_setup(void)
{
    static PyType_Slot slots[] = {
        {Py_tp_dealloc, (void *)mapping_dealloc},
        {Py_tp_doc, (void *)"Memory of a restored array: a private mapping of the saved state."},
        {0, NULL},
    };
    static PyType_Spec spec = {
        .name = "reitos._state.Mapping",
        .basicsize = sizeof(struct mapping),
        .flags = Py_TPFLAGS_DEFAULT | Py_TPFLAGS_DISALLOW_INSTANTIATION,
        .slots = slots,
    };
    if (!mapping_type)
        mapping_type = (PyTypeObject *)PyType_FromSpec(&spec);
    return mapping_type ? 0 : -1;
}

PyObject *mapping_new(size_t len, uint64_t offset)
{
    struct mapping *m = (struct mapping *)mapping_type->tp_alloc(mapping_type, 0);
    if (!m)
        return NULL;
    m->skipped = offset % (size_t)getpagesize();
    len += m->skipped;
    void *p = mmap(NULL, len, PROT_NONE, MAP_PRIVATE | MAP_ANONYMOUS | MAP_NORESERVE, -1, 0);
    if (p == MAP_FAILED) {
        PyErr_SetFromErrno(PyExc_OSError);
        Py_DECREF(m);
        return NULL;
    }
    m->p = p;
    m->len = len;
    m->next = mapped;
    if (mapped)
        mapped->previous = m;
    mapped = m;
    return (PyObject *)m;
}

PyObject *mapping_private(size_t len, int fd, uint64_t offset)
{
    PyObject *m = mapping_new(len, offset);
    if (m && mapping_put(m, 0, fd, offset, len) < 0)
        Py_CLEAR(m);
    return m;
}

bool mapping_contains(const char *p, size_t len)
{
    for (const struct mapping *m = mapped; m; m = m->next)
        if ((char *)m->p <= p && p + len <= (char *)m->p + m->len)
            return true;
    return false;
}

PyObject *mapping_of(void *p, size_t len, PyObject *owner, bool foreign)
{
    struct mapping *m = (struct mapping *)mapping_type->tp_alloc(mapping_type, 0);
    if (!m)
        return NULL;
    Py_INCREF(owner);
    m->p = p;
    m->len = len;
    m->owner = owner;
    m->foreign = foreign;
    return (PyObject *)m;
}

bool mapping_foreign(PyObject *v)
{
    return !mapping_check(v) || ((struct mapping *)v)->foreign;
}

/* Here and below, `start` and `end` count from m->p, and `offset` belongs to `start`. */
static int map_range(struct mapping *m, size_t start, size_t end, int fd, uint64_t offset)
{
    int flags = MAP_PRIVATE | MAP_FIXED;
    if (fd < 0)
        flags |= MAP_ANONYMOUS;
    char *address = (char *)m->p + start;
    void *p = mmap(address, end - start, PROT_READ | PROT_WRITE, flags, fd, (off_t)offset);
    if (p == MAP_FAILED)
        PyErr_SetFromErrno(PyExc_OSError);
    return p == MAP_FAILED ? -1 : 0;
}

static int read_range(struct mapping *m, size_t start, size_t end, int fd, uint64_t offset)
{
    size_t first_page = start - start % (size_t)getpagesize();
    if (mprotect((char *)m->p + first_page, end - first_page, PROT_READ | PROT_WRITE) < 0) {
        PyErr_SetFromErrno(PyExc_OSError);
        return -1;
    }
    for (size_t at = start; at < end;) {
        ssize_t n = pread(fd, (char *)m->p + at, end - at, (off_t)(offset + at - start));
        if (n > 0) {
            at += (size_t)n;
        } else if (n == 0) {
            PyErr_SetString(PyExc_OSError, "a file of the saved state is truncated");
            return -1;
        } else if (errno != EINTR) {
            PyErr_SetFromErrno(PyExc_OSError);
            return -1;
        }
    }
    return 0;
}

int mapping_put(PyObject *v, size_t at, int fd, uint64_t offset, size_t len)
{
    struct mapping *m = (struct mapping *)v;
    size_t page = (size_t)getpagesize();
    size_t start = m->skipped + at, end = start + len;
    assert(end <= m->len);
    if (start % page != offset % page)
        return read_range(m, start, end, fd, offset);
    if (at == 0)
        return map_range(m, 0, end, fd, offset - start);
    /* These bytes share a page with the previous range, which mapping them would replace. */
    size_t head = Py_MIN(len, (page - start % page) % page);
    if (head > 0 && read_range(m, start, start + head, fd, offset) < 0)
        return -1;
    return head < len ? map_range(m, start + head, end, fd, offset + head) : 0;
}

void *mapping_data(PyObject *m)
{
    const struct mapping *mapping = (struct mapping *)m;
    return (char *)mapping->p + mapping->skipped;
}

bool mapping_check(PyObject *v)
{
    return Py_TYPE(v) == mapping_type;
}
