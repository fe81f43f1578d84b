/* Reads root and pages of a tree. */
#include "state/tree_page.h"

#include <stdarg.h>
#include <stdio.h>
#include <string.h>

#include "base/alloc.h"
#include "base/crypto.h"
#include "base/formats/number.h"
#include "state/tree.h"
#include "state/tree_bytes.h"

int tree_compare(uint8_t kind_a, struct slice a, uint8_t kind_b, struct slice b)
{
    int ambient_a = kind_a == STATE_SEG_AMBIENT, ambient_b = kind_b == STATE_SEG_AMBIENT;
    if (ambient_a != ambient_b)
        return ambient_a - ambient_b;
    int c = memcmp(a.data, b.data, a.len < b.len ? a.len : b.len);
    return c ? c : COMPARE(a.len, b.len);
}

void tree_fail(struct tree_name *n, const char *fmt, ...)
{
    if (n->kind == STATE_SEG_MISSING)
        return;
    char text[ERR_MSG_MAX];
    va_list ap;
    va_start(ap, fmt);
    vsnprintf(text, sizeof text, fmt, ap);
    va_end(ap);
    n->failed = xasprintf("%s%s", n->kind == STATE_SEG_AMBIENT ? "ambient state: " : "", text);
    n->reason = (struct slice){n->failed, strlen(n->failed)};
    n->kind = STATE_SEG_MISSING;
}

/* ---- values ---- */

static bool get_text(const json_t *v, size_t max, struct slice *ret)
{
    if (!json_is_string(v) || json_number_text(v) || json_string_length(v) > max)
        return false;
    *ret = (struct slice){json_string_value(v), json_string_length(v)};
    return true;
}

static bool get_number(const json_t *o, const char *key, uint64_t max, uint64_t *ret)
{
    const json_t *v = json_object_get(o, key);
    if (!json_is_integer(v) || json_integer_value(v) < 0 || (uint64_t)json_integer_value(v) > max)
        return false;
    *ret = (uint64_t)json_integer_value(v);
    return true;
}

static bool get_who(const json_t *v, struct tree_who *ret)
{
    *ret =
        (struct tree_who){.ambient = json_is_array(v) && json_array_size(v) == 1, .at = TREE_NONE};
    return get_text(ret->ambient ? json_array_get(v, 0) : v, TREE_MENDED * TREE_NAME_MAX,
                    &ret->name);
}

static bool get_ref(const json_t *o, const struct chunk *page, struct chunk_id *ret)
{
    uint64_t ref;
    if (page->nrefs == 0 || !get_number(o, "ref", page->nrefs - 1, &ref))
        return false;
    *ret = page->refs[ref];
    return true;
}

/* ---- one name ---- */

static bool get_buffer(const json_t *o, const struct chunk *page, struct tree_buffer *b)
{
    const json_t *of = json_object_get(o, "of");
    uint64_t index = 0;
    b->shared = of != NULL;
    if (b->shared) {
        bool ok = get_who(of, &b->of) && get_number(o, "index", UINT32_MAX, &index);
        b->index = (uint32_t)index;
        return ok;
    }
    return get_number(o, "len", STATE_TREE_BYTES_MAX, &b->len) &&
           (b->len == 0 || get_ref(o, page, &b->id));
}

static bool get_records(const json_t *o, const struct chunk *page, struct tree_name *n)
{
    struct slice text;
    if (!json_object_get(o, "inline"))
        return get_number(o, "len", STATE_TREE_BYTES_MAX, &n->len) && n->len > 0 &&
               get_ref(o, page, &n->id);
    autobuf struct buf bytes = BUF_INIT(STORE_CHUNK_MAX);
    if (!get_text(json_object_get(o, "inline"), STORE_CHUNK_MAX, &text) ||
        base64_decode(text.data, text.len, &bytes) < 0)
        return false;
    n->len = bytes.len;
    n->inline_bytes = buf_steal(&bytes);
    return true;
}

static bool get_lists(const json_t *o, const struct chunk *page, struct tree_name *n)
{
    const json_t *imports = json_object_get(o, "imports"), *opener = json_object_get(o, "opener");
    const json_t *buffers = json_object_get(o, "buffers");
    n->nimports = (uint32_t)json_array_size(imports); /* 0 when absent */
    n->nbuffers = (uint32_t)json_array_size(buffers);
    n->imports = xcalloc(n->nimports, sizeof *n->imports);
    n->buffers = xcalloc(n->nbuffers, sizeof *n->buffers);
    bool ok = true;
    for (uint32_t i = 0; i < n->nimports && ok; i++)
        ok = get_who(json_array_get(imports, i), &n->imports[i]);
    for (uint32_t i = 0; i < n->nbuffers && ok; i++)
        ok = get_buffer(json_array_get(buffers, i), page, &n->buffers[i]);
    n->opened = opener != NULL;
    return ok && (!opener || get_who(opener, &n->opener));
}

/* False: not even a name. */
static bool get_name(const json_t *o, const struct chunk *page, struct tree_name *n)
{
    uint64_t kind;
    n->kind = STATE_SEG_NAME;
    n->reason = n->type = (struct slice){"", 0};
    if (!get_text(json_object_get(o, "name"), TREE_MENDED * TREE_NAME_MAX, &n->name) ||
        !get_number(o, "kind", STATE_SEG_MISSING, &kind) || kind < STATE_SEG_NAME)
        return false;
    n->kind = (uint8_t)kind;
    bool ok = get_text(json_object_get(o, "type"), TREE_MENDED * TREE_TEXT_MAX, &n->type);
    if (kind == STATE_SEG_MISSING)
        return ok &&
               get_text(json_object_get(o, "reason"), TREE_MENDED * TREE_TEXT_MAX, &n->reason);
    /* an image that has more objects than bytes is none */
    if (!ok || !get_records(o, page, n) || !get_lists(o, page, n) ||
        !get_number(o, "objects", n->len, &n->objects)) {
        n->nimports = n->nbuffers = 0;
        tree_fail(n, "its entry is malformed");
    }
    return true;
}

/* ---- pages ---- */

static void free_name(struct tree_name *n)
{
    for (uint32_t i = 0; i < n->nbuffers; i++) {
        free(n->buffers[i].extents);
        free(n->buffers[i].references);
    }
    free(n->inline_bytes);
    free(n->imports);
    free(n->buffers);
    free(n->failed);
    *n = (struct tree_name){0};
}

void tree_free(struct tree *t)
{
    if (!t)
        return;
    for (uint32_t i = 0; i < t->n; i++)
        free_name(&t->names[i]);
    free(t->names);
    free(t->libs);
    free(t->sorted);
    json_decref(t->root);
    json_decref(t->pages);
    free(t);
}

/* Reads a page of `n` names behind those that are there; its text counts against *left. */
static int read_page(struct tree *t, struct store *s, const struct chunk_id *id, uint32_t n,
                     json_t *parsed, uint64_t *left, struct err *e)
{
    char text[CHUNK_ID_TEXT];
    json_t *page = NULL;
    struct chunk c;
    uint32_t done = 0;
    int r = tree_get(s, id, &c, e);
    if (r < 0)
        return r;
    chunk_id_text(id, text);
    if (c.len <= *left) {
        page = json_incref(json_object_get(parsed, text));
        if (!page)
            r = json_parse(c.data, c.len, &page, NULL);
    }
    const json_t *names = json_object_get(page, "names");
    while (r == 0 && done < n && json_array_size(names) == n &&
           get_name(json_array_get(names, done), &c, &t->names[t->n + done]))
        done++;
    *left -= c.len < *left ? c.len : *left;
    if (page)
        IGNORE_RESULT(json_array_append_new(t->pages, page)); /* what was read points into it */
    chunk_free(&c);
    if (done == n) {
        if (json_object_size(parsed) == TREE_PARSED_MAX)
            json_object_clear(parsed);
        json_object_set(parsed, text, page); /* does nothing without `parsed` */
        t->n += n;
        return 0;
    }
    for (uint32_t i = 0; i <= done; i++)
        free_name(&t->names[t->n + i]);
    return err_set(e, ERR_PARSE, "their entries are malformed: chunk %s", text);
}

/* One entry for all names of a page. */
static void add_lost(struct tree *t, uint32_t n, const char *reason)
{
    char text[32];
    snprintf(text, sizeof text, "(%u names)", n);
    struct tree_name *lost = &t->names[t->n++];
    t->lost_pages++;
    json_t *name = json_string(text);
    IGNORE_RESULT(json_array_append_new(t->pages, name));
    *lost = (struct tree_name){.kind = STATE_SEG_NAME, .type = {"", 0}};
    IGNORE_RESULT(get_text(name, sizeof text, &lost->name));
    tree_fail(lost, "%s", reason);
}

static int read_pages(struct tree *t, struct store *s, const struct chunk *root,
                      const struct state_tree_filter *filter, struct err *e)
{
    const json_t *counts = json_object_get(t->root, "pages");
    uint64_t left = TREE_PAGES_MAX;
    size_t lost = 0;
    struct err why = {0};
    for (size_t i = 0; i < root->nrefs; i++) {
        uint32_t n = (uint32_t)json_integer_value(json_array_get(counts, i));
        if (filter && filter->keep && !filter->keep(filter->arg, &root->refs[i], n))
            continue;
        int r = read_page(t, s, &root->refs[i], n, filter ? filter->parsed : NULL, &left, &why);
        if (r < 0 && !tree_is_damage(r))
            return err_set(e, r, "%s", why.msg);
        if (r < 0) {
            add_lost(t, n, why.msg);
            lost++;
        }
    }
    return lost && lost == root->nrefs ? err_set(e, why.code, "%s", why.msg) : 0;
}

/* ---- the root ---- */

/* The names that all pages hold; < 0: nonsense. */
static int64_t count_names(const json_t *counts, size_t pages)
{
    uint64_t sum = 0;
    if (!json_is_array(counts) || json_array_size(counts) != pages)
        return -1;
    for (size_t i = 0; i < pages; i++) {
        const json_t *n = json_array_get(counts, i);
        if (!json_is_integer(n) || json_integer_value(n) < 1 ||
            json_integer_value(n) > (json_int_t)STATE_TREE_NAMES_MAX)
            return -1;
        sum += (uint64_t)json_integer_value(n);
    }
    return sum > STATE_TREE_NAMES_MAX ? -1 : (int64_t)sum;
}

static bool get_libs(struct tree *t)
{
    const json_t *libs = json_object_get(t->root, "libraries");
    size_t n = json_array_size(libs);
    t->libs = xcalloc(n, sizeof *t->libs);
    t->nlibs = (uint32_t)n;
    for (size_t i = 0; i < n; i++) {
        const json_t *pair = json_array_get(libs, i);
        if (!get_text(json_array_get(pair, 0), TREE_MENDED * TREE_TEXT_MAX, &t->libs[i].name) ||
            !get_text(json_array_get(pair, 1), TREE_MENDED * TREE_TEXT_MAX, &t->libs[i].version))
            return false;
    }
    return json_is_array(libs);
}

static int read_root(struct tree *t, struct store *s, const struct chunk *c,
                     const struct state_tree_filter *filter, struct err *e)
{
    int r = json_parse(c->data, c->len, &t->root, e);
    if (r < 0)
        return r;
    int64_t format = json_get_int(t->root, "format", 0);
    if (format > STATE_TREE_FORMAT)
        return err_set(e, ERR_UNSUPPORTED, "format %lld, this program reads %d", (long long)format,
                       STATE_TREE_FORMAT);
    int64_t n = count_names(json_object_get(t->root, "pages"), c->nrefs);
    if (format < 1 || n < 0 || !get_libs(t))
        return err_set(e, ERR_PARSE, "its root is malformed");
    t->names = xcalloc((size_t)n + 1, sizeof *t->names);
    return read_pages(t, s, c, filter, e);
}

int tree_load(struct store *s, const struct chunk_id *root, struct tree **ret, struct err *e)
{
    return tree_load_pages(s, root, NULL, ret, e);
}

int tree_load_pages(struct store *s, const struct chunk_id *root,
                    const struct state_tree_filter *filter, struct tree **ret, struct err *e)
{
    char text[CHUNK_ID_TEXT];
    struct err why = {0};
    struct chunk c;
    int r = tree_get(s, root, &c, &why);
    if (r == 0) {
        struct tree *t = xcalloc(1, sizeof *t);
        t->pages = json_array();
        r = read_root(t, s, &c, filter, &why);
        chunk_free(&c);
        if (r == 0)
            *ret = t;
        else
            tree_free(t);
    }
    return r < 0 ? err_set(e, r, "state tree %s: %s", chunk_id_text(root, text), why.msg) : 0;
}
