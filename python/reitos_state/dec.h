/* The decoder: makes the objects of an image, with a stack of its own.
 *
 * One `struct dec` lives for one call of decode(). Segments are checked before they are read; what
 * only Python can tell (whether a class is one, whether a constructor accepts its arguments) shows
 * as an exception, and the name is missing with that reason. Nothing is bound to a name before all
 * of its value is there. GIL held throughout; the cyclic collector is off meanwhile.
 */
#ifndef REITOS_STATE_DEC_H
#define REITOS_STATE_DEC_H

#define PY_SSIZE_T_CLEAN
#include <Python.h>
#include <stdbool.h>

#include "buffers.h"
#include "state/image.h"

/* Starts the reason of a name that fails only because another has; Python's _state.SHARES_WITH.
 * Python recognizes the reason through this shared constant. */
#define DEC_SHARES_WITH "shares objects with"

enum dseg_state { DSEG_NEW, DSEG_OPEN, DSEG_DONE, DSEG_FAILED };

struct dseg {
    const struct state_seg *s;
    PyObject **objects; /* made so far; NULL until then */
    uint64_t *slots;    /* object + 1 */
    PyObject **maps;    /* of its buffers, where they were mapped ahead; else NULL */
    PyObject *root, *reason;
    uint64_t n; /* indexed records read */
    const uint8_t *p, *end;
    struct state_walk walk; /* of its check */
    uint8_t state;
    bool checked, coded; /* it is well-formed; code objects are in it */
    bool told;           /* its name has been given its value */
    bool foreign;        /* code of libraries made some of it, and may have left something out */
};

struct dframe { /* a record whose children are being made */
    struct state_rec rec;
    PyObject *obj; /* the object, once it is made */
    PyObject *a;   /* OBJECT: its dict; REDUCE: function; VIEW: base; FROZENSET: what is filled */
    PyObject *b;   /* what waits for the next child: a key, or a state */
    uint64_t i, index;
    uint32_t seg;
    bool late; /* a container that gets the rest of its items at the end */
};

struct dec {
    struct state_image *img;
    struct dseg *segs, *cur;
    struct dframe *frames;
    size_t nframes, frames_cap;
    PyObject *ctx; /* reitos.state.objects.load.Context */
    PyObject *
        late; /* the context's list of (container, key, value) whose keys could not be hashed yet */
    PyObject *plain_class; /* borrowed: object.__new__ is known to suit it */
    PyObject *nothing;     /* () */
    PyObject *packs;       /* borrowed tuple of descriptors: the image's other files; may be NULL */
    PyObject *stay;        /* borrowed set of names that are not made; may be NULL */
    PyObject *only;        /* borrowed set: no other names are made; may be NULL */
    PyObject *live;        /* borrowed dict of values to refer to instead of copies; may be NULL */
    PyObject *copied;      /* borrowed set that gets the names read for `only`; may be NULL */
    PyObject *graph;     /* borrowed; may be NULL. It is then `ctx` too; see decode() in module.c */
    PyObject *translate; /* owned; may be NULL. See decode() in module.c */
    struct buffers *known; /* NULL; else learns of the large buffers */
    int fd;                /* -1: the image is in memory only */
    uint32_t first;        /* segment that is read outermost */
    int64_t until;         /* when to pause, as sys.mono_us() tells it; 0: never */
    unsigned steps;        /* since the clock was looked at */
    size_t classes;        /* that are being made */
    bool without_arrays;   /* each array is None */
    bool unbound;          /* something has failed for want of a name */
};

/* None for the ambient state; new reference. */
PyObject *dec_name(const struct state_seg *s);
int dec_stays(const struct dec *d, PyObject *name); /* 1, 0, or -1 with an exception */
/* Makes the value of segment i: *ret is a new reference, or NULL with a borrowed *reason when it
 * cannot be made. 1: the time is up, and the next call for whatever segment goes on where this one
 * stopped. -1: an exception, with which all ends. */
int dec_value(struct dec *d, uint32_t i, PyObject **ret, PyObject **reason);
void dec_hurry(struct dec *d, double seconds); /* until the next pause; without it there is none */
void dec_drop(struct dec *d, uint32_t i);      /* what others could refer to in segment i */
void dec_again(struct dec *d);                 /* forgets all failures */
void dec_clear(struct dec *d);

/* dec_obj.c: the topmost frame is new. */
int dec_open(struct dec *d, struct dframe *f);
/* A child of the topmost frame is there (reference taken over). */
int dec_accept(struct dec *d, PyObject *v);
/* The record itself, made from all children; new reference. */
PyObject *dec_finish(struct dframe *f);
/* A record without children. */
PyObject *dec_leaf(struct dec *d, const struct state_rec *r);
void dec_made(struct dec *d, struct dframe *f, PyObject *obj);
int dec_late(struct dec *d); /* fills in what could not be hashed earlier */

/* dec_buffer.c: buffer number `index` of the current segment as a mapping, see mapping.h; new
 * reference, once for each. */
PyObject *dec_mapping(struct dec *d, uint64_t index);
/* False if it is empty, or small and one of so many that it is copied from the image instead. */
bool dec_is_mapped(const struct dec *d, const struct state_buffer *b);
int dec_map_all(struct dec *d); /* from here on, no descriptor is needed */
/* `p` has the bytes of buffer number `index` of the current segment now; `key` as in buffers.h. */
int dec_learn(struct dec *d, uint64_t index, const void *key, const void *p);

/* dec_info.c: as enc_info() does, into a dict; `changed` is whether code of libraries had a hand in
 * the value, which may then be written in other words than it was. */
int dec_info(struct dec *d, PyObject *info);
PyObject *dec_info_of(struct dec *d, uint32_t i); /* the entry of one segment; new reference */
/* Names of the segments that segment i refers to; `inner`: to more than their value. */
PyObject *dec_imports(struct dec *d, uint32_t i, bool inner);

/* dec_array.c */
PyObject *dec_array(struct dec *d, const struct state_rec *r, PyObject *dtype);
PyObject *dec_view(const struct state_rec *r, PyObject *base, PyObject *dtype);
int dec_set_element(PyObject *array, uint64_t i, PyObject *v); /* reference taken over */

#endif
