/* Puts an image into a store as a tree. */
#include "state/tree.h"

#include <stdlib.h>
#include <string.h>

#include "base/alloc.h"
#include "base/crypto.h"
#include "base/formats/json.h"
#include "base/formats/number.h"
#include "base/formats/utf8.h"
#include "state/tree_bytes.h"
#include "state/tree_page.h"

struct user { /* the first name that uses a buffer, and which of its own it is */
    uint32_t seg, index;
};

struct put {
    struct store_batch *b;
    const struct state_image *img;
    uint32_t *order;          /* segments in the namespace's order */
    struct user *owners;      /* of each buffer */
    struct tree *base;        /* NULL: the image is whole; it may lack the pages in `taken` */
    struct tree_cache *cache; /* may be NULL */
    const struct tree_cached_page *
        *taken; /* from it, at the place of their first name in `order` */
    const struct state_stream *stream;
    struct matcher *matcher;
    uint64_t streamed; /* bytes of it that buffers have used */
    /* the page that is being filled */
    struct buf text;
    uint32_t names;
    struct chunk_id *refs;
    size_t nrefs;
    /* those that are stored */
    struct tree_cache stored;
    uint64_t bytes; /* of their texts */
};

/* ---- texts ---- */

/* What is no UTF-8 or too long stays readable. */
static json_t *told(struct slice s, size_t max)
{
    autobuf struct buf b = BUF_INIT(TREE_MENDED * max);
    IGNORE_RESULT(utf8_repair(s.data, s.len < max ? s.len : max, &b)); /* it fits */
    return json_stringn(buf_str(&b), b.len);
}

static bool is_text(struct slice s)
{
    return s.len <= TREE_NAME_MAX && utf8_valid(s.data, s.len);
}

/* How a name is spoken of in another: its text; of the ambient state, in a list. */
static json_t *who(const struct put *p, uint32_t seg)
{
    const struct state_seg *s = state_image_seg(p->img, seg);
    json_t *name = told(s->name, TREE_NAME_MAX);
    return s->kind == STATE_SEG_AMBIENT ? json_pack("[o]", name) : name;
}

/* ---- one name ---- */

static void set(json_t *o, const char *key, json_t *v)
{
    IGNORE_RESULT(json_object_set_new(o, key, v)); /* keys and values are valid */
}

/* Empty lists are left out. */
static void set_list(json_t *o, const char *key, json_t *list)
{
    if (json_array_size(list))
        set(o, key, list);
    else
        json_decref(list);
}

static void set_number(json_t *o, const char *key, uint64_t v)
{
    set(o, key, json_integer((json_int_t)v));
}

/* The next reference of the page is `id`. */
static void set_ref(struct put *p, json_t *o, const struct chunk_id *id)
{
    set_number(o, "ref", p->nrefs);
    ARRAY_APPEND(p->refs, p->nrefs, *id);
}

static void put_inline(json_t *o, const void *bytes, size_t len)
{
    autobuf struct buf text = BUF_INIT(2 * TREE_INLINE_MAX + 64);
    IGNORE_RESULT(base64_encode(bytes, len, &text)); /* it fits */
    set(o, "inline", json_stringn(buf_str(&text), text.len));
}

static int put_records(struct put *p, const struct state_seg *s, json_t *o, struct err *e)
{
    const uint8_t *bytes = state_image_bytes(p->img) + s->offset;
    struct chunk_id id;
    if (s->len <= TREE_INLINE_MAX) {
        put_inline(o, bytes, s->len);
        return 0;
    }
    enum tree_cut how = s->kind == STATE_SEG_AMBIENT ? TREE_FINE : TREE_COARSE;
    int r = tree_put_records(p->b, how, bytes, s->len, &id, e);
    if (r < 0)
        return r;
    set_number(o, "len", s->len);
    set_ref(p, o, &id);
    return 0;
}

/* The buffer of the base that this one differs from. */
static const struct tree_buffer *buffer_before(const struct put *p, const struct state_buffer *b)
{
    uint32_t at = p->base ? tree_find(p->base, b->edit.ambient, b->edit.name) : TREE_NONE;
    const struct tree_name *n = at == TREE_NONE ? NULL : &p->base->names[at];
    if (!n || b->edit.index >= n->nbuffers || n->buffers[b->edit.index].shared ||
        n->buffers[b->edit.index].len != b->len)
        return NULL;
    return &n->buffers[b->edit.index];
}

/* `was`: NULL for a whole buffer. */
static int put_streamed(struct put *p, const struct state_buffer *b, const struct tree_buffer *was,
                        struct chunk_id *ret, struct err *e)
{
    const struct chunk_id *ids = NULL;
    if (b->there > 0) {
        /* Buffers that overlap could make a small stream an unbounded tree. */
        if (p->stream && b->there <= state_stream_bytes(p->stream) - p->streamed)
            ids = state_stream_pieces(p->stream, b->offset, b->there);
        if (!ids)
            return err_set(e, ERR_CONFLICT, "its transfer to the daemon was interrupted");
        p->streamed += b->there;
    }
    if (was)
        return tree_replace_pieces(p->b, &was->id, b->len, b->edit.runs, ids, ret, e);
    return tree_link_pieces(p->b, ids, store_pieces(b->len), ret, e);
}

static int put_bytes(struct put *p, const struct state_buffer *b, struct chunk_id *ret,
                     struct err *e)
{
    if (b->extents.data)
        return err_set(e, ERR_INVALID, "an image whose buffers lie elsewhere");
    const struct tree_buffer *was = b->edit.name.data ? buffer_before(p, b) : NULL;
    if (b->edit.name.data && !was)
        return err_set(e, ERR_CONFLICT, "a buffer's base is missing");
    if (b->streamed)
        return put_streamed(p, b, was, ret, e);
    const uint8_t *data = state_image_bytes(p->img) + b->offset;
    if (!was)
        return tree_put_buffer(p->b, p->matcher, data, b->len, ret, e);
    return tree_edit_buffer(p->b, p->matcher, &was->id, b->len, b->edit.runs, data, ret, e);
}

static int put_buffer(struct put *p, uint32_t seg, uint32_t index, json_t *list, struct err *e)
{
    uint32_t n = state_image_seg(p->img, seg)->buffers[index];
    const struct state_buffer *buffer = state_image_buffer(p->img, n);
    const struct user *owner = &p->owners[n];
    json_t *o = json_object();
    struct chunk_id id;
    IGNORE_RESULT(json_array_append_new(list, o));
    if (owner->seg != seg || owner->index != index) {
        set(o, "of", who(p, owner->seg));
        set_number(o, "index", owner->index);
        return 0;
    }
    set_number(o, "len", buffer->len);
    if (buffer->len == 0)
        return 0;
    int r = put_bytes(p, buffer, &id, e);
    if (r == 0)
        set_ref(p, o, &id);
    return r;
}

static int put_parts(struct put *p, uint32_t seg, json_t *o, struct err *e)
{
    const struct state_seg *s = state_image_seg(p->img, seg);
    int r = put_records(p, s, o, e);
    if (s->opener != STATE_NO_OPENER)
        set(o, "opener", who(p, s->opener));
    json_t *imports = json_array(), *buffers = json_array();
    for (uint32_t i = 0; i < s->nimports; i++)
        IGNORE_RESULT(json_array_append_new(imports, who(p, s->imports[i])));
    for (uint32_t i = 0; i < s->nbuffers && r == 0; i++)
        r = put_buffer(p, seg, i, buffers, e);
    set_list(o, "imports", imports);
    set_list(o, "buffers", buffers);
    return r;
}

static json_t *entry(const struct state_seg *s, uint8_t kind)
{
    json_t *o = json_object();
    set(o, "name", told(s->name, TREE_NAME_MAX));
    set_number(o, "kind", kind);
    set(o, "type", told(s->type, TREE_TEXT_MAX));
    return o;
}

static json_t *missing(const struct state_seg *s, const char *reason)
{
    json_t *o = entry(s, STATE_SEG_MISSING);
    set(o, "reason", reason ? json_string(reason) : told(s->reason, TREE_TEXT_MAX));
    return o;
}

/* ---- names as they were in the base ---- */

static json_t *who_was(const struct tree_who *w)
{
    json_t *name = json_stringn(w->name.data, w->name.len);
    return w->ambient ? json_pack("[o]", name) : name;
}

static json_t *buffer_was(struct put *p, const struct tree_buffer *b)
{
    json_t *o = json_object();
    if (b->shared) {
        set(o, "of", who_was(&b->of));
        set_number(o, "index", b->index);
    } else {
        set_number(o, "len", b->len);
        if (b->len > 0)
            set_ref(p, o, &b->id);
    }
    return o;
}

/* The same entry again, so that equal states have equal pages. */
static json_t *entry_was(struct put *p, const struct tree_name *n)
{
    const struct state_seg as = {.name = n->name, .type = n->type, .reason = n->reason};
    if (n->kind == STATE_SEG_MISSING)
        return missing(&as, NULL);
    json_t *o = entry(&as, n->kind), *imports = json_array(), *buffers = json_array();
    set_number(o, "objects", n->objects);
    if (n->inline_bytes) {
        put_inline(o, n->inline_bytes, n->len);
    } else {
        set_number(o, "len", n->len);
        set_ref(p, o, &n->id);
    }
    if (n->opened)
        set(o, "opener", who_was(&n->opener));
    for (uint32_t i = 0; i < n->nimports; i++)
        IGNORE_RESULT(json_array_append_new(imports, who_was(&n->imports[i])));
    for (uint32_t i = 0; i < n->nbuffers; i++)
        IGNORE_RESULT(json_array_append_new(buffers, buffer_was(p, &n->buffers[i])));
    set_list(o, "imports", imports);
    set_list(o, "buffers", buffers);
    return o;
}

static int keep(struct put *p, const struct state_seg *s, json_t **ret, struct err *e)
{
    uint32_t at = p->base ? tree_find(p->base, false, s->name) : TREE_NONE;
    for (uint32_t i = 0; p->base && i < p->base->n && at == TREE_NONE; i++) /* it was missing */
        if (tree_compare(0, p->base->names[i].name, 0, s->name) == 0)
            at = i;
    if (at == TREE_NONE)
        return err_set(e, ERR_CONFLICT,
                       "\"%.*s\" is marked unchanged but is not in the base version",
                       (int)(s->name.len < 200 ? s->name.len : 200), (const char *)s->name.data);
    *ret = entry_was(p, &p->base->names[at]);
    return 0;
}

/* Appends what a page says of a segment; its bytes are in the store then. */
static int put_name(struct put *p, uint32_t seg, struct err *e)
{
    const struct state_seg *s = state_image_seg(p->img, seg);
    size_t refs = p->nrefs, at = p->text.len;
    autojson json_t *o = NULL;
    int r = 0;
    if (s->kind == STATE_SEG_KEPT) {
        r = keep(p, s, &o, e);
    } else if (s->kind == STATE_SEG_MISSING) {
        o = missing(s, NULL);
    } else if (!is_text(s->name)) {
        o = missing(s, "its name is no text");
    } else if (s->nbuffers > TREE_REFS_MAX) {
        o = missing(s, "it has too many buffers");
    } else {
        o = entry(s, s->kind);
        set_number(o, "objects", s->objects);
        r = put_parts(p, seg, o, e);
    }
    if (r == 0 && (json_write(o, &p->text) < 0 || p->text.len - at > TREE_PAGE_MAX)) {
        p->text.len = at;
        p->nrefs = refs;
        json_decref(o);
        o = missing(s, "it refers to too many others");
        r = json_write(o, &p->text) < 0 ? err_set(e, ERR_INTERNAL, "a page of a state tree") : 0;
    }
    return r;
}

/* ---- pages ---- */

static int add_page(struct put *p, const struct tree_cached_page *page, struct err *e)
{
    p->bytes += page->text_bytes;
    if (p->bytes > TREE_PAGES_MAX)
        return err_set(e, ERR_TOO_LARGE, "a state whose names refer to too many others");
    tree_cache_add(&p->stored, *page);
    return 0;
}

/* `end`: the place after its last name. */
static int end_page(struct put *p, uint32_t end, struct err *e)
{
    if (p->names == 0)
        return 0;
    if (buf_puts(&p->text, "]}") < 0)
        return err_set(e, ERR_TOO_LARGE, "a state whose names refer to too many others");
    struct tree_cached_page page = {.key =
                                        tree_cache_key(p->img, p->order + end - p->names, p->names),
                                    .names = p->names,
                                    .text_bytes = p->text.len};
    int r = store_put(p->b, p->refs, p->nrefs, p->text.data, p->text.len, &page.id, e);
    p->names = 0;
    p->nrefs = 0;
    buf_clear(&p->text);
    return r < 0 ? r : add_page(p, &page, e);
}

/* Names choose where pages begin, so that one that comes or goes changes its own page only. */
static bool begins_page(const struct put *p, uint32_t place)
{
    struct slice name = state_image_seg(p->img, p->order[place])->name;
    return state_slot(name.data, name.len, NULL, 0) % TREE_PAGE_EACH == 0;
}

static bool is_page_full(const struct put *p)
{
    return p->names >= TREE_PAGE_NAMES || p->text.len >= TREE_PAGE_FULL ||
           p->nrefs >= TREE_REFS_MAX;
}

static void take_cached_pages(struct put *p)
{
    uint32_t n = state_image_segs(p->img);
    for (uint32_t first = 0, end = 1; end <= n; end++) {
        if (end < n && !begins_page(p, end) && end - first < TREE_PAGE_NAMES)
            continue;
        /* A page that is written again may fill up earlier, which moves the start of the next. */
        if (first == 0 || begins_page(p, first) || p->taken[first - TREE_PAGE_NAMES])
            p->taken[first] =
                tree_cache_take(p->cache, p->b, p->img, p->order + first, end - first);
        first = end;
    }
}

static int put_pages(struct put *p, struct err *e)
{
    int r = 0;
    uint32_t i = 0;
    while (i < state_image_segs(p->img) && r == 0) {
        if ((begins_page(p, i) || is_page_full(p)) && (r = end_page(p, i, e)) < 0)
            break;
        if (p->taken[i]) {
            r = add_page(p, p->taken[i], e);
            i += p->taken[i]->names;
            continue;
        }
        r = buf_puts(&p->text, p->names++ ? "," : "{\"names\":[");
        r = r < 0 ? r : put_name(p, p->order[i++], e);
    }
    return r < 0 ? r : end_page(p, i, e);
}

static bool has_lib(const struct state_image *img, struct slice name)
{
    for (uint32_t i = 0; i < state_image_libs(img); i++)
        if (tree_compare(0, state_image_lib(img, i)->name, 0, name) == 0)
            return true;
    return false;
}

static void add_lib(json_t *list, const struct state_lib *lib)
{
    IGNORE_RESULT(json_array_append_new(list, json_pack("[oo]", told(lib->name, TREE_TEXT_MAX),
                                                        told(lib->version, TREE_TEXT_MAX))));
}

/* Names that are kept may need what the base named. */
static json_t *all_libs(const struct put *p)
{
    json_t *libs = json_array();
    for (uint32_t i = 0; i < state_image_libs(p->img); i++)
        add_lib(libs, state_image_lib(p->img, i));
    for (uint32_t i = 0; p->base && i < p->base->nlibs; i++)
        if (!has_lib(p->img, p->base->libs[i].name))
            add_lib(libs, &p->base->libs[i]);
    return libs;
}

static int put_root(struct put *p, struct chunk_id *ret, struct err *e)
{
    autobuf struct buf text = BUF_INIT(STORE_CHUNK_MAX);
    json_t *libs = all_libs(p), *counts = json_array();
    autofree struct chunk_id *pages = xcalloc(p->stored.count, sizeof *pages);
    for (size_t i = 0; i < p->stored.count; i++) {
        pages[i] = p->stored.pages[i].id;
        IGNORE_RESULT(json_array_append_new(counts, json_integer(p->stored.pages[i].names)));
    }
    autojson json_t *root =
        json_pack("{sisoso}", "format", STATE_TREE_FORMAT, "libraries", libs, "pages", counts);
    if (json_write(root, &text) < 0)
        return err_set(e, ERR_TOO_LARGE, "a state with %u libraries", state_image_libs(p->img));
    return store_put(p->b, pages, p->stored.count, text.data, text.len, ret, e);
}

/* ---- the image ---- */

static int by_place(const void *a, const void *b, void *arg)
{
    const struct state_image *img = arg;
    uint32_t i = *(const uint32_t *)a, j = *(const uint32_t *)b;
    const struct state_seg *x = state_image_seg(img, i), *y = state_image_seg(img, j);
    return x->order != y->order ? (x->order < y->order ? -1 : 1) : COMPARE(i, j);
}

static int by_name(const void *a, const void *b, void *arg)
{
    const struct state_image *img = arg;
    const struct state_seg *x = state_image_seg(img, *(const uint32_t *)a);
    const struct state_seg *y = state_image_seg(img, *(const uint32_t *)b);
    return tree_compare(x->kind, x->name, y->kind, y->name);
}

static int check_names(const struct put *p, struct err *e)
{
    uint32_t n = 0;
    autofree uint32_t *sorted = xcalloc(state_image_segs(p->img), sizeof *sorted);
    for (uint32_t i = 0; i < state_image_segs(p->img); i++)
        if (state_image_seg(p->img, i)->kind != STATE_SEG_MISSING)
            sorted[n++] = i;
    qsort_r(sorted, n, sizeof *sorted, by_name, (void *)p->img);
    for (uint32_t i = 1; i < n; i++) {
        const struct slice *name = &state_image_seg(p->img, sorted[i])->name;
        if (by_name(&sorted[i - 1], &sorted[i], (void *)p->img) == 0)
            return err_set(e, ERR_INVALID, "the image holds \"%.*s\" twice", (int)name->len,
                           (const char *)name->data);
    }
    return 0;
}

/* False when the sum would be beyond `end`. */
static bool add(uint64_t *sum, uint64_t len, uint64_t end)
{
    *sum += len;
    return *sum <= end;
}

/* An image whose parts overlap could be small and its tree without bounds. */
static int check_bytes(const struct state_image *img, struct err *e)
{
    uint64_t sum = 0, end = 0;
    uint32_t segs = state_image_segs(img), buffers = state_image_buffers(img);
    for (uint32_t i = 0; i < segs; i++) {
        const struct state_seg *s = state_image_seg(img, i);
        end = s->offset + s->len > end ? s->offset + s->len : end;
    }
    for (uint32_t i = 0; i < buffers; i++) {
        const struct state_buffer *b = state_image_buffer(img, i);
        if (!b->streamed && b->offset + b->there > end)
            end = b->offset + b->there;
    }
    bool ok = end <= STATE_TREE_BYTES_MAX;
    for (uint32_t i = 0; i < segs && ok; i++)
        ok = add(&sum, state_image_seg(img, i)->len, end);
    for (uint32_t i = 0; i < buffers && ok; i++)
        if (!state_image_buffer(img, i)->streamed)
            ok = add(&sum, state_image_buffer(img, i)->there, end);
    return ok ? 0 : err_set(e, ERR_INVALID, "parts of the image overlap");
}

static void find_owners(struct put *p)
{
    uint32_t n = state_image_buffers(p->img);
    p->owners = xcalloc(n, sizeof *p->owners);
    for (uint32_t i = 0; i < n; i++)
        p->owners[i].seg = TREE_NONE;
    for (uint32_t i = 0; i < state_image_segs(p->img); i++) {
        const struct state_seg *s = state_image_seg(p->img, p->order[i]);
        for (uint32_t k = 0; k < s->nbuffers; k++)
            if (p->owners[s->buffers[k]].seg == TREE_NONE)
                p->owners[s->buffers[k]] = (struct user){p->order[i], k};
    }
}

/* False if an edited buffer's base is not loaded: it may be that of an unchanged name. */
static bool has_edited_buffers(const struct put *p)
{
    for (uint32_t i = 0; i < state_image_buffers(p->img); i++) {
        const struct state_buffer *b = state_image_buffer(p->img, i);
        if (b->edit.name.data && !buffer_before(p, b))
            return false;
    }
    return true;
}

static bool load_changed_pages(struct put *p)
{
    take_cached_pages(p);
    if (tree_cache_load_rest(p->cache, store_of(p->b), &p->base, NULL) < 0)
        return false;
    tree_index(p->base);
    if (!has_edited_buffers(p))
        tree_free(STEAL(p->base));
    return p->base != NULL;
}

static int load_base(struct put *p, const struct chunk_id *base, struct err *e)
{
    struct err why = {0};
    if (!state_image_is_delta(p->img))
        return 0;
    if (base && p->cache && chunk_id_equal(base, &p->cache->root) && load_changed_pages(p))
        return 0;
    if (!base || tree_load(store_of(p->b), base, &p->base, &why) < 0)
        return err_set(e, ERR_CONFLICT, "the base version is missing: %s", why.msg);
    tree_index(p->base);
    return 0;
}

static int put_image(struct put *p, const struct chunk_id *base, struct chunk_id *ret,
                     struct err *e)
{
    uint32_t n = state_image_segs(p->img);
    if (n > STATE_TREE_NAMES_MAX)
        return err_set(e, ERR_TOO_LARGE, "a state of %u names", n);
    p->order = xcalloc(n, sizeof *p->order);
    for (uint32_t i = 0; i < n; i++)
        p->order[i] = i;
    qsort_r(p->order, n, sizeof *p->order, by_place, (void *)p->img);
    p->taken = xcalloc(n, sizeof *p->taken);
    int r = load_base(p, base, e);
    if (r == 0)
        r = check_names(p, e);
    if (r == 0)
        r = check_bytes(p->img, e);
    if (r < 0)
        return r;
    find_owners(p);
    r = put_pages(p, e);
    return r < 0 ? r : put_root(p, ret, e);
}

int state_tree_put_streamed(struct store_batch *b, const struct state_image *img,
                            const struct chunk_id *base, const struct state_stream *stream,
                            struct matcher *matcher, struct tree_cache *cache, struct chunk_id *ret,
                            struct err *e)
{
    struct put p = {.b = b,
                    .img = img,
                    .stream = stream,
                    .matcher = matcher,
                    .text = BUF_INIT(STORE_CHUNK_MAX),
                    .cache = cache};
    int r = put_image(&p, base, ret, e);
    if (cache)
        tree_cache_clear(cache);
    if (cache && r == 0) {
        p.stored.root = *ret;
        *cache = p.stored;
    } else {
        tree_cache_clear(&p.stored);
    }
    tree_free(p.base);
    free(p.order);
    free(p.owners);
    free(p.refs);
    free(p.taken);
    buf_free(&p.text);
    return r;
}

int state_tree_put_empty(struct store_batch *b, struct chunk_id *ret, struct err *e)
{
    autojson json_t *root =
        json_pack("{s:i,s:[],s:[]}", "format", STATE_TREE_FORMAT, "libraries", "pages");
    autofree char *text = json_text(root);
    return store_put(b, NULL, 0, text, strlen(text), ret, e);
}
