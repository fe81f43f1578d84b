#include "state/image.h"

#include <stdlib.h>
#include <string.h>

#include "base/alloc.h"
#include "base/bytes.h"

struct state_image {
    const uint8_t *bytes;
    size_t len;
    struct state_seg *segs;
    struct state_buffer *buffers;
    struct state_lib *libs;
    uint32_t *numbers; /* imports and buffers of all segments */
    uint32_t nsegs, nbuffers, nlibs;
    bool differs;  /* it is a delta */
    bool streamed; /* some of its buffers are */
};

enum { BUFFER_WHOLE, BUFFER_EDITED, BUFFER_EDITED_AMBIENT, BUFFER_ELSEWHERE };
#define BUFFER_STREAMED 4u   /* added to one of the first three */
#define BUFFER_REFERENCED 8u /* references, then as BUFFER_ELSEWHERE */

struct toc {
    const uint8_t *p, *end;
    bool bad;
};

static uint64_t number(struct toc *t)
{
    uint64_t v = 0;
    size_t n = state_varint_get(t->p, (size_t)(t->end - t->p), &v);
    if (n == 0)
        t->bad = true;
    t->p += n;
    return v;
}

/* A count of things that take `each` bytes at least. */
static uint32_t count(struct toc *t, size_t each)
{
    uint64_t n = number(t);
    if (n > (size_t)(t->end - t->p) / each || n > UINT32_MAX - 1)
        t->bad = true;
    return t->bad ? 0 : (uint32_t)n;
}

static struct slice text(struct toc *t)
{
    uint64_t n = number(t);
    if (t->bad || n > (uint64_t)(t->end - t->p)) {
        t->bad = true;
        return (struct slice){NULL, 0};
    }
    struct slice s = {t->p, (size_t)n};
    t->p += n;
    return s;
}

static const uint32_t *numbers(struct toc *t, uint32_t *ret_n, uint32_t **at, uint32_t below)
{
    uint32_t *list = *at;
    uint32_t n = count(t, 1);
    for (uint32_t i = 0; i < n; i++) {
        uint64_t v = number(t);
        if (v >= below)
            t->bad = true;
        list[i] = (uint32_t)v;
    }
    *at += n;
    *ret_n = n;
    return list;
}

static bool in_range(uint64_t offset, uint64_t len, uint64_t end)
{
    return offset <= end && len <= end - offset;
}

static void read_seg(struct toc *t, struct state_image *img, struct state_seg *s, uint64_t toc,
                     uint32_t **at)
{
    s->kind = (uint8_t)number(t);
    s->name = text(t);
    s->type = text(t);
    s->reason = text(t);
    s->offset = number(t);
    s->len = number(t);
    s->objects = number(t);
    uint64_t order = number(t), opener = number(t);
    s->imports = numbers(t, &s->nimports, at, img->nsegs);
    s->buffers = numbers(t, &s->nbuffers, at, img->nbuffers);
    if (opener > img->nsegs || s->kind < STATE_SEG_NAME || s->kind > STATE_SEG_KEPT ||
        s->offset < STATE_HEAD || !in_range(s->offset, s->len, toc) || s->objects > s->len)
        t->bad = true;
    s->order = (uint32_t)order;
    img->differs |= s->kind == STATE_SEG_KEPT;
    s->opener = opener ? (uint32_t)(opener - 1) : STATE_NO_OPENER;
    if (s->opener != STATE_NO_OPENER && s->opener >= (uint32_t)(s - img->segs))
        t->bad = true; /* openers come first, so their chains end */
}

int state_edit_next(struct slice *runs, struct state_run *r)
{
    if (runs->len == 0)
        return 0; /* data may be NULL */
    struct toc t = {runs->data, (const uint8_t *)runs->data + runs->len, false};
    uint64_t gap = number(&t), n = number(&t), from = r->first + r->n;
    if (t.bad || n == 0 || gap > UINT32_MAX || n > UINT32_MAX || from > UINT32_MAX)
        return -1;
    *r = (struct state_run){from + gap, n};
    *runs = (struct slice){t.p, (size_t)(t.end - t.p)};
    return 1;
}

/* How many bytes of a buffer the runs of its pieces cover. */
static uint64_t covered(struct toc *t, const struct state_buffer *b)
{
    uint64_t bytes = 0, pieces = b->len / STATE_PIECE + (b->len % STATE_PIECE != 0);
    struct slice runs = b->edit.runs;
    struct state_run r = {0};
    int more;
    while ((more = state_edit_next(&runs, &r)) > 0 && r.first + r.n <= pieces) {
        uint64_t end = (r.first + r.n) * STATE_PIECE;
        bytes += (end < b->len ? end : b->len) - r.first * STATE_PIECE;
    }
    if (more != 0)
        t->bad = true;
    return bytes;
}

int state_extent_next(struct slice *extents, struct state_extent *ret)
{
    if (extents->len == 0)
        return 0;
    struct toc t = {extents->data, (const uint8_t *)extents->data + extents->len, false};
    uint64_t file = number(&t), offset = number(&t), len = number(&t);
    if (t.bad || file > STATE_FILES_MAX || len == 0 || offset % STATE_PAGE ||
        offset > INT64_MAX / 2 || len > INT64_MAX / 2)
        return -1;
    *ret = (struct state_extent){file, offset, len};
    *extents = (struct slice){t.p, (size_t)(t.end - t.p)};
    return 1;
}

/* They make up the whole buffer, and those in the image lie in it. */
static bool extents_ok(const struct state_buffer *b, uint64_t end)
{
    struct slice left = b->extents;
    struct state_extent x;
    uint64_t sum = 0;
    int more;
    while ((more = state_extent_next(&left, &x)) > 0) {
        if (sum % STATE_PAGE || x.len > b->len - sum ||
            (x.file == 0 && !in_range(x.offset, x.len, end)))
            return false;
        sum += x.len;
    }
    return more == 0 && sum == b->len;
}

static void read_edit(struct toc *t, struct state_buffer *b)
{
    b->edit.name = text(t);
    b->edit.index = (uint32_t)number(t);
    b->edit.runs = text(t);
    b->there = covered(t, b);
}

static void read_buffers(struct toc *t, struct state_image *img, uint64_t end)
{
    for (uint32_t i = 0; i < img->nbuffers && !t->bad; i++) {
        struct state_buffer *b = &img->buffers[i];
        b->offset = number(t);
        b->there = b->len = number(t);
        uint64_t how = number(t);
        if (how == BUFFER_REFERENCED) {
            b->references = text(t);
            how = BUFFER_ELSEWHERE;
        }
        b->streamed = how >= BUFFER_STREAMED && how < BUFFER_STREAMED + BUFFER_ELSEWHERE;
        if (b->streamed) {
            how -= BUFFER_STREAMED;
            img->streamed = true;
        }
        if (how == BUFFER_EDITED || how == BUFFER_EDITED_AMBIENT) {
            b->edit.ambient = how == BUFFER_EDITED_AMBIENT;
            read_edit(t, b);
            img->differs = true;
        } else if (how == BUFFER_ELSEWHERE) {
            b->extents = text(t);
            b->there = 0;
            t->bad |= !extents_ok(b, end);
        }
        bool in_image = how != BUFFER_ELSEWHERE && !b->streamed;
        if (how > BUFFER_ELSEWHERE ||
            (in_image && (b->offset < STATE_HEAD || b->offset % STATE_PAGE ||
                          !in_range(b->offset, b->there, end))))
            t->bad = true;
    }
}

static void read_toc(struct toc *t, struct state_image *img, uint64_t toc)
{
    size_t bytes = (size_t)(t->end - t->p);
    img->nbuffers = count(t, 3);
    img->buffers = xcalloc(img->nbuffers + 1, sizeof *img->buffers);
    read_buffers(t, img, toc);
    img->nlibs = count(t, 2);
    img->libs = xcalloc(img->nlibs + 1, sizeof *img->libs);
    for (uint32_t i = 0; i < img->nlibs; i++) {
        img->libs[i].name = text(t);
        img->libs[i].version = text(t);
    }
    img->nsegs = count(t, 10);
    img->segs = xcalloc(img->nsegs + 1, sizeof *img->segs);
    img->numbers = xcalloc(bytes + 1, sizeof *img->numbers); /* one byte each at least */
    uint32_t *at = img->numbers;
    for (uint32_t i = 0; i < img->nsegs && !t->bad; i++)
        read_seg(t, img, &img->segs[i], toc, &at);
    if (t->p != t->end)
        t->bad = true;
}

int state_image_open(const void *bytes, size_t len, struct state_image **ret, struct err *e)
{
    const uint8_t *p = bytes;
    if (len < STATE_HEAD || memcmp(p, STATE_MAGIC, 8) != 0)
        return err_set(e, ERR_PARSE, "not an image of a kernel's state");
    if (get_le64(p + 8) != STATE_VERSION)
        return err_set(e, ERR_UNSUPPORTED, "image of format %llu, this program reads %u",
                       (unsigned long long)get_le64(p + 8), STATE_VERSION);
    uint64_t toc = get_le64(p + 24), toc_len = get_le64(p + 32);
    if (get_le64(p + 16) != len || toc < STATE_HEAD || !in_range(toc, toc_len, len))
        return err_set(e, ERR_PARSE, "image is cut short or its header is damaged");
    struct state_image *img = xcalloc(1, sizeof *img);
    img->bytes = p;
    img->len = len;
    struct toc t = {p + toc, p + toc + toc_len, false};
    read_toc(&t, img, toc);
    if (t.bad) {
        state_image_close(img);
        return err_set(e, ERR_PARSE, "damaged table of contents");
    }
    *ret = img;
    return 0;
}

void state_image_close(struct state_image *img)
{
    if (!img)
        return;
    free(img->segs);
    free(img->buffers);
    free(img->libs);
    free(img->numbers);
    free(img);
}

uint32_t state_image_segs(const struct state_image *img)
{
    return img->nsegs;
}

const struct state_seg *state_image_seg(const struct state_image *img, uint32_t i)
{
    return &img->segs[i];
}

uint32_t state_image_buffers(const struct state_image *img)
{
    return img->nbuffers;
}

const struct state_buffer *state_image_buffer(const struct state_image *img, uint32_t i)
{
    return &img->buffers[i];
}

uint32_t state_image_libs(const struct state_image *img)
{
    return img->nlibs;
}

const struct state_lib *state_image_lib(const struct state_image *img, uint32_t i)
{
    return &img->libs[i];
}

const uint8_t *state_image_bytes(const struct state_image *img)
{
    return img->bytes;
}

bool state_image_whole(const struct state_image *img)
{
    return !img->differs && !img->streamed;
}

bool state_image_is_delta(const struct state_image *img)
{
    return img->differs;
}

/* ---- records ---- */

static bool ref_ok(const struct state_image *img, const struct state_seg *s,
                   const struct state_rec *r, uint64_t objects)
{
    switch (r->op) {
    case SOP_REF:
        return r->a >= 1 && r->a <= objects;
    case SOP_SLOT:
        return r->a < STATE_SLOTS;
    case SOP_XREF:
        return r->a < s->nimports && r->b < img->segs[s->imports[r->a]].objects;
    case SOP_BIGSTR:
    case SOP_BIGBYTES:
    case SOP_BIGBYTEARRAY:
        return r->a < s->nbuffers;
    case SOP_ARRAY:
        return !(r->flags & STATE_ARR_BUFFER) || r->a < s->nbuffers;
    default:
        return true;
    }
}

int state_image_walk(const struct state_image *img, uint32_t i, struct state_walk *w, uint64_t most,
                     struct err *e)
{
    const struct state_seg *s = &img->segs[i];
    const uint8_t *p = img->bytes + s->offset + w->at, *end = img->bytes + s->offset + s->len;
    uint64_t need = w->at ? w->need : 1;
    if (s->kind == STATE_SEG_MISSING || s->kind == STATE_SEG_KEPT)
        return s->len == 0 && s->objects == 0 && s->nimports == 0 && s->nbuffers == 0
                   ? 0
                   : err_set(e, ERR_PARSE, "records of a name that was not saved");
    for (; need > 0 && most > 0; most--) {
        struct state_rec r;
        int64_t n = state_rec_read(p, (size_t)(end - p), &r, e);
        if (n < 0)
            return (int)n;
        if (!ref_ok(img, s, &r, w->objects))
            return err_set(e, ERR_PARSE, "reference to nothing at byte %lld",
                           (long long)(p - img->bytes));
        p += n;
        need += r.children - 1; /* every count is at most the bytes left: no overflow */
        w->objects += r.indexed;
        if (need > (uint64_t)(end - p))
            return err_set(e, ERR_PARSE, "the segment ends in mid-record");
    }
    w->at = (uint64_t)(p - img->bytes) - s->offset;
    w->need = need;
    if (need > 0)
        return 1;
    if (p != end || w->objects != s->objects)
        return err_set(e, ERR_PARSE, "segment of a wrong length");
    return 0;
}

int state_image_check(const struct state_image *img, uint32_t i, struct err *e)
{
    struct state_walk w = {0};
    return state_image_walk(img, i, &w, UINT64_MAX, e);
}

/* ---- writing ---- */

static int put(struct buf *out, uint64_t v)
{
    uint8_t b[STATE_VARINT_MAX];
    return buf_append(out, b, state_varint_put(b, v));
}

static int put_text(struct buf *out, struct slice s)
{
    int rc = put(out, s.len);
    return rc < 0 ? rc : buf_append(out, s.data, s.len);
}

static inline uint8_t *write_number(uint8_t *p, uint64_t v)
{
    if (v >= 0x80)
        return p + state_varint_put(p, v);
    *p = (uint8_t)v;
    return p + 1;
}

static inline uint8_t *write_text(uint8_t *p, struct slice s)
{
    p = write_number(p, s.len);
    return s.len ? mempcpy(p, s.data, s.len) : p;
}

static inline uint8_t *write_list(uint8_t *p, const uint32_t *list, uint32_t n)
{
    p = write_number(p, n);
    for (uint32_t i = 0; i < n; i++)
        p = write_number(p, list[i]);
    return p;
}

#define SEG_NUMBERS 11 /* that put_seg() writes, without the items of lists */

/* Reserves its space at once, because it runs for every variable after every cell. */
static int put_seg(struct buf *out, const struct state_seg *s)
{
    size_t numbers = SEG_NUMBERS + (size_t)s->nimports + s->nbuffers;
    size_t texts = s->name.len + s->type.len + s->reason.len;
    char *start;
    int rc = buf_reserve(out, numbers * STATE_VARINT_MAX + texts, &start);
    if (rc < 0)
        return rc;
    uint8_t *p = write_number((uint8_t *)start, s->kind);
    p = write_text(p, s->name);
    p = write_text(p, s->type);
    p = write_text(p, s->reason);
    p = write_number(p, s->offset);
    p = write_number(p, s->len);
    p = write_number(p, s->objects);
    p = write_number(p, s->order);
    p = write_number(p, s->opener == STATE_NO_OPENER ? 0 : (uint64_t)s->opener + 1);
    p = write_list(p, s->imports, s->nimports);
    p = write_list(p, s->buffers, s->nbuffers);
    *p = 0;
    out->len += (size_t)((char *)p - start);
    return 0;
}

int state_edit_add(struct buf *runs, struct state_run *before, struct state_run r)
{
    int rc = put(runs, r.first - before->first - before->n);
    *before = r;
    return rc < 0 ? rc : put(runs, r.n);
}

int state_extent_add(struct buf *extents, const struct state_extent *x)
{
    int rc = put(extents, x->file);
    rc = rc < 0 ? rc : put(extents, x->offset);
    return rc < 0 ? rc : put(extents, x->len);
}

static int put_buffer(struct buf *out, const struct state_buffer *b)
{
    const struct state_edit *edit = &b->edit;
    int rc = put(out, b->offset);
    rc = rc < 0 ? rc : put(out, b->len);
    unsigned how = b->extents.data ? BUFFER_ELSEWHERE : BUFFER_WHOLE;
    if (how == BUFFER_WHOLE && edit->name.data)
        how = edit->ambient ? BUFFER_EDITED_AMBIENT : BUFFER_EDITED;
    if (b->references.len > 0)
        how = BUFFER_REFERENCED;
    rc = rc < 0 ? rc : put(out, b->streamed ? how + BUFFER_STREAMED : how);
    if (rc == 0 && how == BUFFER_REFERENCED)
        rc = put_text(out, b->references);
    if (rc == 0 && b->extents.data)
        return put_text(out, b->extents);
    if (rc < 0 || !edit->name.data)
        return rc;
    rc = put_text(out, edit->name);
    rc = rc < 0 ? rc : put(out, edit->index);
    return rc < 0 ? rc : put_text(out, edit->runs);
}

int state_toc_write(struct buf *out, const struct state_seg *segs, uint32_t nsegs,
                    const struct state_buffer *buffers, uint32_t nbuffers,
                    const struct state_lib *libs, uint32_t nlibs)
{
    int rc = put(out, nbuffers);
    for (uint32_t i = 0; rc >= 0 && i < nbuffers; i++)
        rc = put_buffer(out, &buffers[i]);
    rc = rc < 0 ? rc : put(out, nlibs);
    for (uint32_t i = 0; rc >= 0 && i < nlibs; i++) {
        rc = put_text(out, libs[i].name);
        rc = rc < 0 ? rc : put_text(out, libs[i].version);
    }
    rc = rc < 0 ? rc : put(out, nsegs);
    for (uint32_t i = 0; rc >= 0 && i < nsegs; i++)
        rc = put_seg(out, &segs[i]);
    return rc;
}

void state_head_write(uint8_t out[STATE_HEAD], uint64_t len, uint64_t toc, uint64_t toc_len)
{
    const uint64_t words[] = {STATE_VERSION, len, toc, toc_len};
    memset(out, 0, STATE_HEAD);
    memcpy(out, STATE_MAGIC, 8);
    for (size_t i = 0; i < COUNTOF(words); i++)
        put_le64(out + 8 + 8 * i, words[i]);
}
