/* Large buffers as they were saved last, so that only what has changed is copied.
 *
 * One table for each kernel process, kept from save to save. A buffer is known by its address and
 * length: whatever object shows that memory, bytes that nobody has written are those that were
 * saved. Memory of an allocator is watched page by page (state/pages.h); memory that others may
 * write to unseen, a buffer that was recently rewritten, and all of them where the system
 * cannot watch, are hashed piece by piece.
 *
 * Inside a loop, a rewritten buffer is only sampled. It is sent whole for as long as most samples
 * change, and its other digests are zero, so that the next full comparison finds them changed.
 *
 *     buffers_begin(t)
 *     b = buffers_look(t, p, p, len, foreign, when)   // b->changed says which pieces differ
 *     ... the image is written; b->name, b->index tell where the buffer is in it ...
 *     buffers_saved(t, names, written)
 *
 * GIL held throughout. A process that is forked begins anew.
 */
#ifndef REITOS_STATE_BUFFERS_H
#define REITOS_STATE_BUFFERS_H

#define PY_SSIZE_T_CLEAN
#include <Python.h>
#include <stdbool.h>

#include "state/image.h"

struct digest { /* XXH3, 128 bits */
    uint64_t low, high;
};
struct digest digest_of(const void *p, size_t len);

struct buffer_base {  /* a buffer's fields before the last image, for buffers_withdraw() */
    uint8_t *changed; /* NULL: it is not in that image */
    PyObject *name;   /* NULL: it was not saved */
    uint32_t index;
};

struct buffer {
    const void *key; /* what it is known by: p, or the object whose bytes are made anew each time */
    const char *p;   /* NULL: it is on a device (device_buffer.h) */
    size_t len, pieces;
    uint8_t *changed;         /* by piece: since it was saved */
    struct digest *digests;   /* by piece; NULL: its pages are watched */
    struct digest head, tail; /* of the bytes before and behind the whole pages */
    PyObject *name;           /* whose buffer it is in the last state; None: the ambient state's */
    uint32_t index;           /* which of its buffers */
    uint8_t calm;             /* looks in a row that found little changed */
    bool rewritten;           /* most of it has changed since it was saved */
    bool saved;               /* it is in the last state; else all pieces are changed */
    uint64_t stamp;           /* on a device: of the contents that were last compared */
    bool unread;              /* on a device: `changed` is out of date */
    bool hashed_on_device;    /* its digests already describe the changed pieces */
    size_t next;              /* private: position + 1 of the next entry in its bucket */
    bool used;                /* in the image that is being written */
    bool is_withdrawn;        /* `changed` includes the pieces of a withdrawn image */
    struct buffer_base base;
};

enum buffer_look {
    LOOK_EXACT,
    LOOK_IN_LOOP,   /* what was rewritten is likely to be rewritten again */
    LOOK_REWRITTEN, /* likewise, and so is this buffer if it is new */
};

struct buffers;
PyObject *buffers_new(bool watch);           /* opaque to Python; false: everything is hashed */
struct buffers *buffers_of(PyObject *v);     /* NULL with an exception when it is none */
bool buffers_watch(const struct buffers *t); /* whether the system can */

/* For remap.c. */
struct buffer *buffers_at(struct buffers *t, size_t i);         /* NULL past the last */
struct pages *buffers_pages(struct buffers *t);                 /* NULL: none is watched */
bool buffers_pinned(struct buffers *t, const struct buffer *b); /* a GPU may write to it */

void buffers_begin(struct buffers *t); /* of an image */

/* NULL: no memory. The result holds until the table is looked at for another one. `foreign`: others
 * may write to it. */
struct buffer *buffers_look(struct buffers *t, const void *key, const void *p, size_t len,
                            bool foreign, enum buffer_look when);
/* Whether the last state has a buffer of this length as number `index` of `name`. */
bool buffers_had(const struct buffers *t, PyObject *name, uint32_t index, size_t len);
struct buffer *buffers_find(struct buffers *t, const void *key, size_t len);
/* As buffers_look(), for a buffer on a device. Equal stamps, other than 0, imply equal contents.
 * After a new stamp it counts as changed until all windows have been compared, in order. */
struct buffer *buffers_look_device(struct buffers *t, const void *key, size_t len, uint64_t stamp);
/* `data` holds the `len` bytes of a device buffer that start at piece `first`. */
void buffer_compare_window(struct buffer *b, size_t first, const char *data, size_t len);
/* The restored buffer at `p`, if there is one, continues as the device buffer `key`. */
void buffers_move_to_device(struct buffers *t, const void *p, size_t len, const void *key,
                            uint64_t stamp);
bool buffer_differs(const struct buffer *b);
size_t buffer_changed_bytes(const struct buffer *b); /* an upper bound, in whole pieces */
/* Bytes that the current image has to copy, rounded up to whole pieces. */
size_t buffers_changed_bytes(const struct buffers *t);
/* Call it when an image is complete, before its buffers get their names. */
void buffers_keep_base(struct buffers *t);
/* The last image will never be stored, so the next is a delta of the state before it. That next
 * image must write all the names that the last one wrote. */
void buffers_withdraw(struct buffers *t);
/* A state was written. Buffers of names that are gone, or were written without them, are forgotten:
 * `names` is a dict of all, `written` one of those that are new in it. */
int buffers_saved(struct buffers *t, PyObject *names, PyObject *written);
/* A buffer was made from the last state, where it is number `index` of `name`. */
void buffers_restored(struct buffers *t, const void *key, const void *p, size_t len, PyObject *name,
                      uint32_t index);
/* The last state is not to be had, but for what these names have of it (a set; NULL: none). */
int buffers_forget(struct buffers *t, PyObject *names);

#endif
