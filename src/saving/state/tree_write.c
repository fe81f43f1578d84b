/* Makes an image of a tree: segments, buffers, the table of contents. A name that turns out to be
 * damaged gives its place to the next one. */
#include <assert.h>
#include <errno.h>
#include <unistd.h>

#include <stdlib.h>
#include <string.h>

#include "base/alloc.h"
#include "state/tree.h"
#include "state/tree_bytes.h"
#include "state/tree_page.h"
#include "store/piece_checker.h"
#include "store/piece_writer.h"

#define EXTENTS_MAX 1024 /* of a buffer, beyond one per streamed run; each is a mapping */
#define REPEATED_MIN 64  /* equal pieces, one behind the other, that get their place together */
#define REPEATED_EXTENTS 32

struct writing {
    struct tree *t;
    struct tree_out out;
    uint32_t *order; /* names that are not missing, as the image lists them */
    uint32_t n;
    uint64_t end;              /* of what has a place */
    struct state_files *files; /* NULL: buffers are copied */
    struct piece_checker *checker;
};

/* ---- bytes ---- */

static int place(struct writing *w, uint64_t len, uint64_t align, uint64_t *ret, struct err *e)
{
    uint64_t at = (w->end + align - 1) / align * align;
    if (at + len > STATE_TREE_BYTES_MAX)
        return err_set(e, ERR_PARSE, "its size is invalid: %llu bytes", (unsigned long long)len);
    *ret = at;
    w->end = at + len;
    return 0;
}

/* What was written since then is of no use. It is cut off: zeros are not written, but left out. */
static int take_back(struct writing *w, uint64_t end, struct err *e)
{
    w->end = end;
    if (ftruncate(w->out.fd, (off_t)end) == 0)
        return 0;
    w->out.failed = true;
    return err_errno(e, errno, "writing an image");
}

static int copy_records(struct writing *w, struct tree_name *n, struct err *e)
{
    int r = place(w, n->len, 1, &n->at, e);
    if (r < 0)
        return r;
    return n->inline_bytes ? tree_write_at(&w->out, n->inline_bytes, n->len, n->at, e)
                           : tree_copy_records(&w->out, &n->id, n->len, n->at, e);
}

/* ---- buffers that stay where they are ---- */

/* Which file a pack is among those that come with the image; opened when it is the first piece from
 * there. 0: there are too many. */
static int file_of(struct writing *w, const struct chunk_id *id, struct store_place *at,
                   uint32_t *ret)
{
    struct state_files *f = w->files;
    int r = store_locate(w->out.store, id, at, NULL, NULL);
    if (r < 0)
        return r;
    for (uint32_t i = f->n; i-- > 0;) {
        if (f->packs[i] == at->pack) {
            *ret = i + 1;
            return 0;
        }
    }
    if (f->n == STATE_FILES_MAX)
        return ERR_LIMIT;
    r = store_locate(w->out.store, id, at, &f->fds[f->n], NULL);
    if (r == 0) {
        f->packs[f->n++] = at->pack;
        *ret = f->n;
    }
    return r;
}

struct extents {
    struct writing *w;
    struct buf text;
    struct state_extent last;
    uint32_t n;
    struct chunk_id id; /* of the pieces that come next */
    uint64_t len, times;
    json_t *references;
    uint64_t position; /* in the buffer */
    bool copies;       /* the pieces go into the image, as one extent */
};

static int add_extent(struct extents *x, const struct state_extent *next)
{
    struct state_extent *last = &x->last;
    if (last->len && last->file == next->file && last->offset + last->len == next->offset) {
        last->len += next->len;
        return 0;
    }
    int r = last->len ? state_extent_add(&x->text, last) : 0;
    *last = *next;
    return r < 0 ? r : ++x->n > EXTENTS_MAX + x->position / PIECE_WINDOW_BYTES ? ERR_LIMIT : 0;
}

/* A kernel uses mapped bytes as they are, so this is their only check. It must precede file_of(),
 * because the mirror's copy takes the place of a local piece that turns out to be damaged. */
static int check_mapped_piece(const struct extents *x, struct err *e)
{
    struct store *s = x->w->out.store;
    struct store_place unused;
    struct chunk piece;
    if (x->copies || piece_checker_confirms(x->w->checker, &x->id, x->len))
        return 0;
    if (store_locate(s, &x->id, &unused, NULL, NULL) < 0)
        return 0; /* it is checked as it is copied */
    int r = tree_get_piece(s, &x->id, x->len, &piece, e);
    if (r == 0)
        chunk_free(&piece);
    return r;
}

/* A piece that cannot be mapped is copied into the image. */
static int add_one(struct extents *x, struct err *e)
{
    struct store_place place_there;
    struct state_extent next = {.len = x->len};
    uint32_t file;
    int r = check_mapped_piece(x, e);
    if (r < 0)
        return r;
    r = x->copies ? ERR_LIMIT : file_of(x->w, &x->id, &place_there, &file);
    if (r == 0 && place_there.len == x->len) {
        next.file = file;
        next.offset = place_there.offset;
    } else {
        r = place(x->w, x->len, STATE_PAGE, &next.offset, e);
        if (r == 0)
            r = tree_copy_buffer(&x->w->out, &x->id, x->len, next.offset, e);
        if (r < 0)
            return r;
    }
    return add_extent(x, &next);
}

/* Arrays of equal numbers are one piece many times over. A few copies in the image are mapped again
 * and again. */
static int add_repeated(struct extents *x, struct err *e)
{
    uint64_t some = x->times / REPEATED_EXTENTS;
    struct state_extent next = {.len = some * x->len};
    int r = place(x->w, next.len, STATE_PAGE, &next.offset, e);
    for (uint64_t i = 0; i < some && r == 0; i++)
        r = tree_copy_buffer(&x->w->out, &x->id, x->len, next.offset + i * x->len, e);
    for (; x->times >= some && r == 0; x->times -= some)
        r = add_extent(x, &next);
    next.len = x->times * x->len;
    return r == 0 && next.len ? add_extent(x, &next) : r;
}

static int add_pieces(struct extents *x, struct err *e)
{
    int r = 0;
    if (x->times >= REPEATED_MIN && !x->copies)
        return add_repeated(x, e);
    for (; x->times > 0 && r == 0; x->times--)
        r = add_one(x, e);
    return r;
}

/* The kernel reads a reference from its file, so the image has a hole there. */
static int add_hole(struct extents *x, uint64_t len, struct err *e)
{
    struct state_extent hole = {.len = len};
    int r = add_pieces(x, e);
    x->times = 0;
    if (r == 0)
        r = place(x->w, len, STATE_PAGE, &hole.offset, e);
    return r < 0 ? r : add_extent(x, &hole);
}

static int on_piece(void *arg, const struct chunk_id *id, uint64_t len, struct err *e)
{
    struct extents *x = arg;
    int r = tree_list_reference(x->w->out.store, id, len, x->position, x->references, e);
    x->position += len;
    if (r < 0)
        return r;
    if (r == 1)
        return add_hole(x, len, e);
    if (x->times == 0 || len != x->len || !chunk_id_equal(id, &x->id)) {
        r = add_pieces(x, e);
        x->id = *id;
        x->len = len;
        x->times = 0;
    }
    x->times++;
    return r;
}

/* A buffer that lies in too many places is copied, except for its references. */
static int map_buffer(struct writing *w, struct tree_buffer *b, bool copies, struct err *e)
{
    autojson json_t *references = json_array();
    struct extents x = {
        .w = w, .references = references, .copies = copies, .text = BUF_INIT(BUF_DEFAULT_MAX)};
    uint64_t end = w->end;
    int r = tree_each_piece(w->out.store, &b->id, b->len, on_piece, &x, e);
    if (r == 0)
        r = add_pieces(&x, e);
    if (r == 0)
        r = state_extent_add(&x.text, &x.last);
    if (r == 0) {
        b->nextents = x.text.len;
        b->extents = buf_steal(&x.text);
        if (json_array_size(references) > 0)
            b->references = json_text(references);
        return 0;
    }
    buf_free(&x.text);
    if (r != ERR_LIMIT)
        return r;
    assert(!copies);
    r = take_back(w, end, e);
    return r < 0 ? r : map_buffer(w, b, true, e);
}

static int copy_buffers(struct writing *w, struct tree_name *n, struct err *e)
{
    int r = 0;
    for (uint32_t i = 0; i < n->nbuffers && r == 0; i++) {
        struct tree_buffer *b = &n->buffers[i];
        if (b->shared)
            continue;
        if (w->files && b->len >= STATE_BUFFER_MIN) {
            r = map_buffer(w, b, false, e);
            continue;
        }
        r = place(w, b->len, STATE_PAGE, &b->at, e);
        if (r == 0 && b->len > 0)
            r = tree_copy_buffer(&w->out, &b->id, b->len, b->at, e);
    }
    return r;
}

static void count_damage(struct state_files *files, const struct tree_name *n)
{
    files->damaged++;
    if (files->lost && n->kind != STATE_SEG_AMBIENT)
        json_object_setn_new(files->lost, n->name.data, n->name.len, json_true());
}

/* What is wrong with the bytes of a name costs the name; other errors end it all. */
static int copy_all(struct writing *w,
                    int (*copy)(struct writing *w, struct tree_name *n, struct err *e),
                    struct err *e)
{
    for (uint32_t i = 0; i < w->n; i++) {
        struct tree_name *n = &w->t->names[w->order[i]];
        struct err why = {0};
        uint64_t end = w->end;
        int r = n->kind == STATE_SEG_MISSING ? 0 : copy(w, n, &why);
        bool skips = r == ERR_UNAVAILABLE && w->files && w->files->skip_unavailable;
        skips |= r == ERR_GONE && w->files; /* a lost model file fails only an export */
        if (r < 0 && (w->out.failed || !(skips || tree_is_damage(r))))
            return err_set(e, r, "%s", why.msg);
        if (w->files && tree_is_damage(r))
            count_damage(w->files, n);
        if (r < 0)
            tree_fail(n, "%s%s", r == ERR_UNAVAILABLE ? STATE_MARK_UNAVAILABLE " " : "", why.msg);
        if (r < 0 && (r = take_back(w, end, e)) < 0)
            return r;
    }
    tree_spread(w->t);
    return 0;
}

/* ---- the table of contents ---- */

struct table {
    struct state_seg *segs;
    struct state_buffer *buffers;
    uint32_t *numbers; /* imports and buffers of all segments */
    uint32_t nsegs, nbuffers, nnumbers;
};

/* Gives the names and buffers that are written their numbers. */
static void number(struct writing *w, struct table *t)
{
    size_t buffers = 0, numbers = 0;
    for (uint32_t i = 0; i < w->t->n; i++) {
        buffers += w->t->names[i].nbuffers;
        numbers += w->t->names[i].nbuffers + (size_t)w->t->names[i].nimports;
    }
    t->segs = xcalloc(w->t->n, sizeof *t->segs);
    t->buffers = xcalloc(buffers, sizeof *t->buffers);
    t->numbers = xcalloc(numbers, sizeof *t->numbers);
    for (uint32_t i = 0; i < w->n; i++) {
        struct tree_name *n = &w->t->names[w->order[i]];
        if (n->kind == STATE_SEG_MISSING)
            continue;
        n->seg = t->nsegs++;
        for (uint32_t k = 0; k < n->nbuffers; k++) {
            struct tree_buffer *b = &n->buffers[k];
            if (b->shared)
                continue;
            b->number = t->nbuffers;
            t->buffers[t->nbuffers++] = (struct state_buffer){
                .offset = b->at, .len = b->len, .extents = {b->extents, b->nextents}};
            if (b->references)
                t->buffers[b->number].references =
                    (struct slice){b->references, strlen(b->references)};
        }
    }
}

static struct state_seg entry(const struct tree_name *n, uint32_t place)
{
    return (struct state_seg){.kind = n->kind,
                              .name = n->name,
                              .type = n->type,
                              .reason = n->reason,
                              .offset = STATE_HEAD,
                              .order = place,
                              .opener = STATE_NO_OPENER};
}

static void fill(const struct writing *w, struct table *t, uint32_t i)
{
    const struct tree_name *names = w->t->names, *n = &names[i];
    uint32_t opener = tree_opener(w->t, i), *imports = t->numbers + t->nnumbers;
    uint32_t *buffers = imports + n->nimports;
    struct state_seg s = entry(n, i);
    for (uint32_t k = 0; k < n->nimports; k++)
        imports[k] = names[n->imports[k].at].seg;
    for (uint32_t k = 0; k < n->nbuffers; k++) {
        const struct tree_buffer *b = &n->buffers[k];
        buffers[k] = b->shared ? names[b->of.at].buffers[b->index].number : b->number;
    }
    s.offset = n->at;
    s.len = n->len;
    s.objects = n->objects;
    s.opener = opener == TREE_NONE ? STATE_NO_OPENER : names[opener].seg;
    s.imports = imports;
    s.nimports = n->nimports;
    s.buffers = buffers;
    s.nbuffers = n->nbuffers;
    t->nnumbers += n->nimports + n->nbuffers;
    t->segs[n->seg] = s;
}

static int write_table(struct writing *w, struct table *t, struct err *e)
{
    autobuf struct buf toc = BUF_INIT(BUF_DEFAULT_MAX);
    uint8_t head[STATE_HEAD];
    number(w, t);
    for (uint32_t i = 0; i < w->t->n; i++)
        if (w->t->names[i].kind != STATE_SEG_MISSING)
            fill(w, t, i);
    for (uint32_t i = 0; i < w->t->n; i++)
        if (w->t->names[i].kind == STATE_SEG_MISSING)
            t->segs[t->nsegs++] = entry(&w->t->names[i], i);
    int r =
        state_toc_write(&toc, t->segs, t->nsegs, t->buffers, t->nbuffers, w->t->libs, w->t->nlibs);
    if (r < 0)
        return err_set(e, r, "the table of contents of an image");
    state_head_write(head, w->end + toc.len, w->end, toc.len);
    r = tree_write_at(&w->out, toc.data, toc.len, w->end, e);
    if (r == 0)
        r = tree_write_at(&w->out, head, sizeof head, 0, e);
    if (r == 0 && ftruncate(w->out.fd, (off_t)(w->end + toc.len)) < 0) /* what was given up */
        r = err_errno(e, errno, "writing an image");
    return r;
}

static int write_image(struct writing *w, struct err *e)
{
    struct table t = {0};
    tree_link(w->t);
    w->order = xcalloc(w->t->n, sizeof *w->order);
    w->n = tree_order(w->t, w->order);
    tree_spread(w->t);
    int r = copy_all(w, copy_records, e);
    if (r == 0)
        r = copy_all(w, copy_buffers, e);
    if (r == 0)
        r = write_table(w, &t, e);
    free(t.segs);
    free(t.buffers);
    free(t.numbers);
    return r;
}

int state_tree_map(struct store *s, const struct chunk_id *id, const char *variable, int fd,
                   struct state_files *files, struct err *e)
{
    struct writing w = {.out = {.store = s, .fd = fd}, .end = STATE_HEAD, .files = files};
    w.checker = piece_checker_new(s);
    int r = tree_load(s, id, &w.t, e);
    if (r == 0 && files)
        files->damaged = w.t->lost_pages;
    if (r == 0 && variable)
        tree_select(w.t, variable);
    if (r == 0)
        r = write_image(&w, e);
    piece_checker_free(w.checker);
    free(w.order);
    tree_free(w.t);
    return r;
}
