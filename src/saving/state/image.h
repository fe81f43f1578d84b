/* An image of a kernel's state: the reader that daemon, command line and extension share.
 *
 * An image is one flat string of bytes: a header, segments (the object graph of one name each),
 * out-of-line buffers that begin at page borders, and a table of contents. `state_image_open`
 * checks the header, the table and all ranges; `state_image_check` walks the records of one segment
 * too, so that a decoder meets only well-formed ones. Nothing is executed.
 *
 * The bytes are borrowed and must stay until state_image_close. Names and types point into them
 * and are not NUL-terminated. Any thread; one image is not changed after opening.
 *
 * Images that travel between processes have further forms. After a cell, the kernel sends only the
 * differences from its previous image, the *base*. A segment of kind 4 is an unchanged variable,
 * and has only a name and a position. In the table of contents, the varint after a buffer's length
 * selects its encoding:
 *   1, 2     A modified buffer of a variable (1) or of the ambient state (2) in the base. The
 *            changed 32 KiB pieces are contiguous from the offset. Fields that follow: text name;
 *            varint buffer number in that segment; text of varint pairs (unchanged pieces, then
 *            included pieces).
 *   3        Sent to a restoring kernel, with the data left in packs. Fields that follow: text of
 *            three varints per extent: file (0 the image, n the nth descriptor after it), offset,
 *            length.
 *   4, 5, 6  As 0, 1 and 2, with the data in a stream. The offset is the number of its first piece
 *            there. Never stored. Fields that follow: as for 0, 1 and 2.
 *   8        As 3, with holes for references. Never stored. Fields that follow: JSON text with
 *            `[position, file offset, length, digests in base64, description]` for each reference;
 *            then as for 3.
 *
 * Extents may overlap: a constant array maps the same few pieces repeatedly.
 */
#ifndef REITOS_STATE_IMAGE_H
#define REITOS_STATE_IMAGE_H

#include <stdbool.h>

#include "base/buf.h"
#include "state/rec.h"

#define STATE_MAGIC "RTSTATE\n"
#define STATE_VERSION 1u
#define STATE_HEAD 64u                     /* bytes before the first segment */
#define STATE_PAGE 4096u                   /* buffers begin at multiples of it */
#define STATE_BUFFER_MIN ((size_t)1 << 20) /* smaller ones lie in the segment */
#define STATE_PIECE ((size_t)32 << 10)     /* of a buffer, when only what differs is told */
#define STATE_FILES_MAX 200u               /* that a buffer may lie in */
#define STATE_NO_OPENER UINT32_MAX

/* An image has no field for the code of a missing name, so these fixed marks in its reason serve as
 * codes. Kernels act on them: they are part of the format, unlike the text that follows them. */
#define STATE_MARK_NO_CHUNK "its data is missing: chunk"  /* ERR_NOT_FOUND */
#define STATE_MARK_UNAVAILABLE "its data is unavailable:" /* ERR_UNAVAILABLE */

enum state_seg_kind {
    STATE_SEG_NAME = 1,    /* the value of a global name */
    STATE_SEG_AMBIENT = 2, /* what belongs to the process */
    STATE_SEG_MISSING = 3, /* a name whose value could not be saved: no records, a reason */
    STATE_SEG_KEPT = 4     /* a name as it was in the base, of any kind: no records */
};

struct state_seg {
    uint8_t kind;
    struct slice name, type, reason;
    uint64_t offset, len; /* the records; byte range in the image */
    uint64_t objects;     /* records that references can name */
    uint32_t order;       /* place of the name in its namespace */
    uint32_t opener;      /* segment in whose middle this one was written, or STATE_NO_OPENER */
    uint32_t nimports, nbuffers;
    const uint32_t *imports; /* segments that it refers to */
    const uint32_t *buffers; /* out-of-line buffers that it uses */
};

/* A buffer whose image holds only the pieces that differ from one of the base: number `index` of
 * a name there. They lie one behind the other. */
struct state_edit {
    struct slice name; /* data NULL: the buffer is whole */
    bool ambient;
    uint32_t index;
    struct slice runs; /* of pieces: state_edit_next() */
};

/* A stretch of a buffer that lies in a file: number 0 is the image, the others came with it. */
struct state_extent {
    uint64_t file, offset, len; /* whole pages, but for the end of the last */
};

struct state_buffer {
    uint64_t offset, len;
    struct state_edit edit;
    struct slice extents;    /* data NULL: the buffer lies in the image; state_extent_next() */
    struct slice references; /* with extents: JSON for the parts that lie in model files */
    uint64_t there;          /* bytes of it in the image, or in the stream; set when it is read */
    bool streamed; /* its bytes are in a stream (state/stream.h), from piece `offset` on */
};

struct state_lib { /* a library that by-reference objects come from */
    struct slice name, version;
};

struct state_image;

/* Pieces `first` to `first + n - 1` are there. Zeroed at the start. */
struct state_run {
    uint64_t first, n;
};
/* 1 the next run, 0 no more, -1 malformed. `runs` goes on behind it. */
int state_edit_next(struct slice *runs, struct state_run *r);
int state_edit_add(struct buf *runs, struct state_run *before, struct state_run r) WARN_UNUSED;

/* 1 the next one, 0 no more, -1 malformed. */
int state_extent_next(struct slice *extents, struct state_extent *ret);
int state_extent_add(struct buf *extents, const struct state_extent *x) WARN_UNUSED;

int state_image_open(const void *bytes, size_t len, struct state_image **ret,
                     struct err *e) WARN_UNUSED;
void state_image_close(struct state_image *img); /* NULL-safe */

uint32_t state_image_segs(const struct state_image *img);
const struct state_seg *state_image_seg(const struct state_image *img, uint32_t i);
uint32_t state_image_buffers(const struct state_image *img);
const struct state_buffer *state_image_buffer(const struct state_image *img, uint32_t i);
uint32_t state_image_libs(const struct state_image *img);
const struct state_lib *state_image_lib(const struct state_image *img, uint32_t i);
const uint8_t *state_image_bytes(const struct state_image *img);
/* False: it is a delta, or some of its buffers were streamed. */
bool state_image_whole(const struct state_image *img);
/* True: it tells only what differs from another, its base. */
bool state_image_is_delta(const struct state_image *img);

/* Walks the records of segment i: each well-formed, references to what exists, an array's bytes
 * within its buffer, nothing after the last. ERR_PARSE. */
int state_image_check(const struct state_image *img, uint32_t i, struct err *e) WARN_UNUSED;
/* The same bit by bit, `most` records at a time: 1 as long as there is more. */
struct state_walk { /* zeroed at the start */
    uint64_t at, need, objects;
};
int state_image_walk(const struct state_image *img, uint32_t i, struct state_walk *w, uint64_t most,
                     struct err *e) WARN_UNUSED;

/* ---- writing: header and table of contents ---- */

/* Appends the table for these. Segment offsets are from the start of the image. */
int state_toc_write(struct buf *out, const struct state_seg *segs, uint32_t nsegs,
                    const struct state_buffer *buffers, uint32_t nbuffers,
                    const struct state_lib *libs, uint32_t nlibs) WARN_UNUSED;
void state_head_write(uint8_t out[STATE_HEAD], uint64_t len, uint64_t toc, uint64_t toc_len);

#endif
