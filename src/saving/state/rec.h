/* Records of the state format: the nodes of one object graph, in pre-order.
 *
 * A record is an operation byte, operands, and then its children, which are records themselves.
 * `state_rec_read` reads the head of one record within given bytes and says how many children
 * follow, so a whole segment is walked without a stack: it ends when no child is missing any more.
 * docs/internals/formats.md, "Image", specifies the bytes. Nothing here allocates; any thread.
 */
#ifndef REITOS_STATE_REC_H
#define REITOS_STATE_REC_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "base/err.h"

enum state_op {
    SOP_NONE,
    SOP_TRUE,
    SOP_FALSE,
    SOP_ELLIPSIS,
    SOP_NOTIMPL,
    SOP_INT,               /* zigzag varint */
    SOP_BIGINT,            /* len, two's complement little-endian */
    SOP_FLOAT,             /* 8 bytes, IEEE 754 */
    SOP_COMPLEX,           /* 16 bytes */
    SOP_REF,               /* distance back in this segment's objects, >= 1 */
    SOP_SLOT,              /* slot of the name cache */
    SOP_XREF,              /* import of this segment, object of that segment */
    SOP_INDEXED,           /* from here on: objects that references can name */
    SOP_NAN = SOP_INDEXED, /* 8 bytes: a NaN whose identity matters */
    SOP_STR,               /* len, UTF-8 (surrogates as they are) */
    SOP_NAME,              /* as STR, interned; enters the name cache */
    SOP_BYTES,             /* len, bytes */
    SOP_BYTEARRAY,         /* len, bytes */
    SOP_BIGSTR,            /* buffer of this segment */
    SOP_BIGBYTES,
    SOP_BIGBYTEARRAY,
    SOP_TUPLE, /* n; n children */
    SOP_LIST,
    SOP_DICT, /* n; 2 n children: key, value */
    SOP_SET,  /* table size as a power of two, with GAPS: len, varints; n; n children */
    SOP_FROZENSET,
    SOP_GLOBAL, /* len, module, len, qualified name; enters the name cache */
    SOP_MODULE, /* len, name */
    SOP_OBJECT, /* flags, n, slots; children: class, then attributes, then slots */
    SOP_REDUCE, /* flags, items, pairs; children: function, arguments, items, pairs, state, setter
                 */
    SOP_MAKE,   /* len, tag; children: arguments, state */
    SOP_ARRAY,  /* flags, shape, bytes; children: dtype, then elements of an object array */
    SOP_VIEW,   /* flags, shape, offset; children: base, dtype */
    SOP_COUNT,
    SOP_SMALL = 0x80 /* 0x80 + v: the integers 0 to 127 */
};

enum { STATE_OBJ_DICT = 1, STATE_OBJ_SLOTS = 2 }; /* of OBJECT: the dict is a child; slots follow */
enum { STATE_RED_STATE = 1, STATE_RED_SETTER = 2 }; /* of REDUCE */
enum { STATE_SET_GAPS = 128 }; /* of SET, beside the size: members were removed */
enum {
    STATE_ARR_WRITEABLE = 1,
    STATE_ARR_BUFFER = 2, /* the bytes are a buffer of this segment */
    STATE_ARR_OBJECTS = 4 /* elements are children */
};

#define STATE_DIMS_MAX 64
#define STATE_SLOTS 512 /* names that a segment can refer to without a distance */

struct state_rec {
    uint8_t op, flags;
    bool indexed;
    uint64_t a, b;       /* numbers: count, distance, index, import, buffer */
    int64_t num;         /* INT; offset of VIEW */
    const uint8_t *data; /* bytes of strings, arrays, names, tags; points into the input */
    size_t len;
    const uint8_t *data2; /* qualified name of GLOBAL */
    size_t len2;
    unsigned nd; /* arrays: dimensions, then as many strides, 8 bytes each */
    const uint8_t *shape;
    uint64_t children;
};

/* Reads one record's head at p (of n bytes); returns the bytes it takes. ERR_PARSE. Every count of
 * children is at most the bytes that are left. */
int64_t state_rec_read(const uint8_t *p, size_t n, struct state_rec *ret, struct err *e);

/* Size and stride of dimension i of an array. */
int64_t state_rec_dim(const struct state_rec *r, unsigned i);
int64_t state_rec_stride(const struct state_rec *r, unsigned i);

/* Slot of the name cache for these bytes (of GLOBAL: module, one NUL, qualified name). */
unsigned state_slot(const uint8_t *a, size_t n, const uint8_t *b, size_t nb);

#define STATE_VARINT_MAX 10
size_t state_varint_put(uint8_t out[STATE_VARINT_MAX], uint64_t v);
/* Bytes taken, 0 when they are malformed or end too early. */
size_t state_varint_get(const uint8_t *p, size_t n, uint64_t *ret);

static inline uint64_t state_zigzag(int64_t v)
{
    return ((uint64_t)v << 1) ^ (uint64_t)(v >> 63);
}
static inline int64_t state_unzigzag(uint64_t v)
{
    return (int64_t)(v >> 1) ^ -(int64_t)(v & 1);
}

#endif
