/* The encoder: walks Python objects with a stack of its own and writes records.
 *
 * One `struct enc` lives for one call of encode(). Functions return 0, or -1 with a Python
 * exception set; the name that is being written is then taken back and reported as missing. GIL
 * held throughout; the cyclic collector is off meanwhile. Objects made by reducers are kept until
 * the end, so that addresses stay unique.
 */
#ifndef REITOS_STATE_ENC_H
#define REITOS_STATE_ENC_H

#define PY_SSIZE_T_CLEAN
#include <Python.h>
#include <stdbool.h>
#include <string.h>

#include "buffers.h"
#include "memo.h"
#include "places.h"
#include "state/image.h"
#include "time_budget.h"

struct out { /* growing bytes */
    uint8_t *p;
    size_t len, cap;
};

struct u32s {
    uint32_t *p, n, cap;
};

struct seg {
    PyObject *name, *type, *reason; /* str; reason only of what is missing */
    PyObject *codes;                /* list: code that a use of the value may run; NULL: none */
    struct out out;
    uint64_t objects;
    uint64_t *slots;                     /* while it is open: object + 1 by slot */
    struct u32s imports, inner, buffers; /* inner: by import, whether more than its root is meant */
    uint32_t gen, order, opener, id, owner; /* owner: the name */
    uint32_t undo;                          /* length of the list when it began */
    uint8_t kind;
    bool same; /* as in the last state: the image says only that */
};

enum frame_kind {
    FRAME_SEQ,      /* items of a list or tuple */
    FRAME_HIDDEN,   /* as SEQ, but parts that a path does not show */
    FRAME_DICT,     /* keys and values */
    FRAME_ATTRS,    /* as DICT, attributes */
    FRAME_OBJECTS,  /* elements of an object array, by address */
    FRAME_BUILT,    /* the constructor's arguments of memo entry i are written */
    FRAME_WHOLE,    /* the parts of the tuple or method of memo entry i are written */
    FRAME_NO_STATE, /* a named tuple is written, apart from its empty state */
    FRAME_SEGEND,   /* a segment within segment i ends */
};

struct frame {
    PyObject *obj;         /* what is walked */
    PyObject *key, *value; /* of DICT: for the path; not yet written */
    PyObject *owner;       /* in its first frame, the object whose parts these are */
    void *items;           /* of OBJECTS; of ATTRS, the owner if its dict is temporary */
    Py_ssize_t i, n, pos;  /* n: count, or the entry or segment that is named above */
    uint8_t kind;
};

struct region {      /* memory out of line */
    const void *key; /* buffers.h */
    const char *p;
    size_t len;
    bool foreign;     /* others may write to it */
    PyObject *source; /* borrowed; NULL unless it is on a device or on disk (device_buffer.h) */
};

struct overwritten { /* what a segment within another knows by itself; back when that one goes on */
    uint32_t entry;
    struct memo_entry was;
};

enum name_state { NAME_WAITS, NAME_OPEN, NAME_DONE, NAME_FAILED, NAME_KEPT };

struct name {
    PyObject *name, *value; /* borrowed */
    PyObject *reason;       /* owned; of NAME_FAILED */
    uint32_t order, seg;
    uint8_t state, kind;
    bool code; /* a function or class of the notebook, with a segment of its own */
    bool late; /* that has begun, but not with the class: another one comes first */
};

enum ids_step { IDS_MET, IDS_SOUGHT, IDS_KNOWN }; /* how often all was written before */

struct ids {
    PyObject *in; /* list: keys of dicts and sets, of which the first looks like an id(); or NULL */
    PyObject
        *of; /* dict: those that do, and the objects that they belong to; None: not found yet */
    enum ids_step step;
};

struct enc {
    struct ids *ids;
    struct time_budget time;
    bool raced; /* a container changed size after the time budget had let other threads run */
    struct memo memo, types; /* types: index holds the strategy (enc_obj.c) */
    struct seg *segs, *cur;
    struct name *names;
    struct tensor_reader *tensor_reader; /* NULL until a tensor is met */
    struct frame *frames;
    struct region *buffers;
    struct places shown; /* memory whose owner is none that we know, and the first array of it */
    PyObject *overlaps;  /* borrowed list, or NULL: what did not fit into `shown` (enc_span.c) */
    PyObject *unions;    /* borrowed list: what an earlier pass made of its overlaps */
    struct places temporaries; /* the first byte of each buffer that a reducer has made */
    uint64_t held_bytes;       /* of those that stay in memory */
    struct overwritten *undo;
    PyObject *dtype;           /* borrowed: of the last number that has one of its own */
    PyObject *nan;             /* borrowed: numpy's, which is one object; NULL without */
    PyObject *suppress;        /* borrowed: argparse's, likewise */
    PyObject *handlers;        /* reitos.state.objects.save.Handlers */
    PyObject *live, *builtins; /* borrowed: namespaces that are not data */
    PyObject *refused;         /* the object at which the current name has failed, or NULL */
    PyObject *given_up;        /* borrowed dict {name: why it is not written}, or NULL */
    PyObject *keep;            /* list: temporaries */
    PyObject *libs;            /* set: modules that by-reference objects come from */
    PyObject *met;             /* set, or NULL: names left out whose values turned up; then the rest
                                  is of no use */
    PyObject *lost;            /* dict {name: {path: why}} of resources that were replaced by
                                  placeholders; NULL: they fail the name */
    PyObject *cuts;            /* the handlers' dict whose keys are the addresses of objects that
                                  a placeholder replaces as a whole */
    struct buffers *known;     /* NULL: all buffers are written whole */
    PyObject *streaming;       /* borrowed (buffer_stream.h); NULL: buffers go into the image */
    PyObject *rewritten;       /* borrowed; NULL outside loops: see memory_sample_covers() */
    PyObject *slow;            /* dict {address: (Identity, seconds)} of
                                  objects whose reducers took long; NULL: none is noted */
    double slow_s, slow_max_s; /* of one reducer: see slow_reducer_s in timers.py */
    PyObject *secrets;         /* borrowed: tuple of the secrets as UTF-8; NULL: there are none */
    PyObject *conceal;         /* borrowed: see enc_secret() */
    bool patient;              /* they are written all the same, within limits */
    bool omit_columns; /* spans are None unless they show an array: for finding mutable aliases */
    int stop_fd;       /* readable: stop, with BlockingIOError; -1: never */
    uint32_t nsegs, segs_cap, nnames, nbuffers, buffers_cap, nundo, undo_cap, gen;
    bool tensors;  /* `shown` has all arrays, since a library is loaded whose tensors or columns do
                      not tell whose memory they use */
    uint32_t name; /* the one that is being written, with the code that it leads to */
    uint32_t building; /* constructors whose arguments are being written */
    size_t nframes, frames_cap;
};

/* enc.c */
int enc_value(struct enc *e, PyObject *v);
int enc_push(struct enc *e, enum frame_kind kind, PyObject *obj, Py_ssize_t n);
int enc_keep(struct enc *e, PyObject *v); /* alive until the end */
/* `key`: as in buffers.h; `foreign`: others may write to it. */
int enc_buffer(struct enc *e, const void *key, const void *p, size_t len, bool foreign,
               uint32_t *ret);
/* A new object of the current segment. `always`: also if nobody else refers to it. */
int enc_memo(struct enc *e, PyObject *v, bool always, struct memo_entry **ret);
/* The same for what has no identity across names: a text, bytes, code. */
int enc_local(struct enc *e, PyObject *v);
/* Emits a reference if v was written before: 1 done, 0 not known. */
int enc_known(struct enc *e, PyObject *v);
int enc_global(struct enc *e, PyObject *v, PyObject *module, PyObject *name);
int enc_module(struct enc *e, PyObject *v, PyObject *name);
PyObject *enc_unsaveable(const char *fmt, ...); /* sets the exception, NULL */

/* Writes all names; a name that fails is taken back and has a reason. */
int enc_run(struct enc *e);
void enc_clear(struct enc *e);

/* enc_obj.c */
int enc_object(struct enc *e, PyObject *v); /* everything that is not a plain builtin */

/* Emits a reference if an import creates v (watch.h): 1 done, 0 it is saved by value. */
int enc_library_object(struct enc *e, PyObject *v);
int enc_reduce(struct enc *e, PyObject *v);
int enc_no_state(struct enc *e);                      /* for FRAME_NO_STATE */
int enc_id(struct enc *e, PyObject *v, PyObject *of); /* the number v is id(of) */
/* Writes the string v as `reduced`, a function and its arguments. */
int enc_local_reduce(struct enc *e, PyObject *v, PyObject *reduced);

/* enc_secrets.c */
#define KEY_BYTES_MIN 20 /* of a key in messages/key-formats.txt that can be interned */
/* Takes the option "secrets", (secrets, conceal), which may be NULL. */
int enc_secrets_option(struct enc *e, PyObject *option);
/* If the n bytes at p, which are the str or bytes v, contain one of e->secrets, calls
 * conceal(v, variable, whether v is its value). A result other than None is written in place of v.
 * Returns 1 then, and 0 if v is to be written as it is. */
int enc_secret(struct enc *e, PyObject *v, const char *p, size_t n);

/* enc_refusal.c */
/* Where in a name's value the walk is, such as "x['a'].file". New reference. */
PyObject *enc_path(const struct enc *e, PyObject *name);
/* v has raised the exception that is set. Returns what Handlers.substitute() saves instead, as a
 * new reference, and clears the exception; or NULL, with that exception or another. */
PyObject *enc_substitute(struct enc *e, PyObject *v);
/* Fails the name and returns true if it is in e->given_up. */
bool enc_skip_given_up(const struct enc *e, struct name *name);
/* Raises Unsaveable if v is in e->cuts. */
int enc_refuse_cut(const struct enc *e, PyObject *v);
/* The current name has failed, and its frames still exist. Returns 1 if Handlers.retry() has found
 * another way to write it, 0 if not, or -1 with an exception. */
int enc_retry(struct enc *e);

/* set_order.c: a list of a set's members, new reference; and what removed ones have left, as a SET
 * has it: nothing when there were none. */
PyObject *set_order(PyObject *v);
int set_gaps(PyObject *v, struct out *to);

/* enc_ids.c */
/* A dict or set, or a list of its members, is begun. */
int ids_meet(struct ids *ids, PyObject *keys, PyObject *first);
int ids_find(struct ids *ids, PyObject *v); /* with IDS_SOUGHT: v is being written */
int ids_again(struct enc *e);               /* 1: all is to be written once more */
/* The object whose id() the number v is, or was: borrowed; NULL: v is but a number. */
PyObject *ids_object(const struct enc *e, PyObject *v);
void ids_clear(struct ids *ids);

/* enc_array.c */
int enc_array(struct enc *e, PyObject *v);
/* With tensors: an array or bytearray that has memory of its own. What is met earlier and shows
 * that refers to it. */
int enc_reserve_memory(struct enc *e, PyObject *v);

/* enc_span.c */
int enc_span(struct enc *e, PyObject *v);
PyObject *enc_byte_dtype(void); /* NumPy's, borrowed; NULL with an exception */
/* Starts the ARRAY or VIEW record of `len` writable bytes. */
int enc_byte_vector(struct out *o, uint8_t op, uint8_t flags, size_t len);
/* The memory of v overlaps a place in `shown` and cannot be its view. 1: this pass will be
 * repeated, so anything may be written for v; 0: this is the repetition. */
int enc_note_overlap(struct enc *e, PyObject *v, const char *p, size_t len);
int enc_merge_overlaps(struct enc *e); /* after a pass; 1: it must be repeated */
int enc_reserve_unions(struct enc *e); /* before a pass */

/* enc_tensor.c: returns 1 if it has written the torch.Tensor v, and 0 if v's handler has to.
 * `access` is the result of simple_tensors.find_access(). */
int enc_simple_tensor(struct enc *e, PyObject *v, PyObject *access);
/* Returns the object to write as the base of a view of a place in `shown`. It is borrowed, or NULL
 * with an exception. */
PyObject *enc_array_of(struct enc *e, struct place *place);

/* enc_temporaries.c */
/* Notes the large buffers that only this result of a reducer refers to. Once they are written,
 * their content must not be used. */
int enc_find_temporaries(struct enc *e, PyObject *result);
int enc_limit_temporary(struct enc *e, struct region *r); /* for each new region */
/* A key (buffers.h) for the next buffer of this variable, if its address differs in each save. */
const void *enc_position_key(const struct enc *e);

/* enc_image.c */
/* Writes what was encoded into fd. With `known`, `names` and `info` are dicts of all names and of
 * those that were written. */
int enc_image(struct enc *e, int fd, PyObject *names, PyObject *info);

int enc_write_at(int fd, const void *p, size_t n, uint64_t at);
struct slice enc_text(PyObject *s); /* borrowed UTF-8; empty for NULL */

/* enc_buffers.c: writes all buffers from *at, which advances. Fills `entries`, which point into
 * `runs`; both have one element per buffer. */
int enc_write_buffers(const struct enc *e, int fd, struct state_buffer *entries, struct buf *runs,
                      uint64_t *at);

/* Writes the placeholder v as the bytes of its source (device_buffer.h). */
int enc_source(struct enc *e, PyObject *v, PyObject *source);

/* enc_info.c: looks which buffers have changed, and tells of each name that was written, as the
 * dict {name: (digest, root, imports, inner, changed, codes)}: whether its value lies with it and
 * not with another name, the names that it refers to, those of them that it shares more than the
 * value with, whether a buffer has changed, and the code objects that lie with it. The ambient
 * state is None; so is the digest of what is missing.
 */
int enc_info(struct enc *e, PyObject *info);
/* Sets sizes[name] to the bytes of each written name that has at least 64 KiB. */
int enc_sizes(const struct enc *e, PyObject *sizes);
/* After enc_info(). The dict gets a value (name, length, changed bytes, source) for each large
 * buffer that changed. A source is a device buffer, or a view that is valid only as long as `e`. */
int enc_changed_buffers(const struct enc *e, PyObject *changed);

/* ---- bytes ---- */

int out_grow(struct out *o, size_t n);

static inline int out_bytes(struct out *o, const void *p, size_t n)
{
    if (n == 0)
        return 0; /* p may be NULL: the shape of an array without dimensions */
    if (o->cap - o->len < n && out_grow(o, n) < 0)
        return -1;
    memcpy(o->p + o->len, p, n);
    o->len += n;
    return 0;
}

static inline int out_byte(struct out *o, uint8_t b)
{
    if (o->cap == o->len && out_grow(o, 1) < 0)
        return -1;
    o->p[o->len++] = b;
    return 0;
}

static inline int out_number(struct out *o, uint64_t v)
{
    if (o->cap - o->len < STATE_VARINT_MAX && out_grow(o, STATE_VARINT_MAX) < 0)
        return -1;
    o->len += state_varint_put(o->p + o->len, v);
    return 0;
}

static inline int out_op(struct out *o, uint8_t op, uint64_t v)
{
    return out_byte(o, op) < 0 ? -1 : out_number(o, v);
}

int u32s_add(struct u32s *l, uint32_t v);

#endif
