#include "state/forget.h"

#include <ctype.h>
#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <unistd.h>

#include "base/alloc.h"
#include "base/crypto.h"
#include "state/forget_inputs.h"
#include "state/rec.h"
#include "state/tree.h"
#include "state/tree_bytes.h"
#include "state/tree_page.h"

void state_forget_free(struct state_forget *f)
{
    json_decref(f->lost);
    json_decref(f->held);
    json_decref(f->parsed);
    free(f->gone);
    *f = (struct state_forget){0};
}

static int in_word(char c)
{
    return isalnum((unsigned char)c) || c == '_' || (unsigned char)c >= 0x80;
}

int state_mentions(const char *text, size_t len, const char *name)
{
    size_t n = strlen(name);
    const char *end = text + len;
    for (const char *p = text; n && (p = memmem(p, (size_t)(end - p), name, n)); p++)
        if ((p == text || !in_word(p[-1])) && (p + n == end || !in_word(p[n])))
            return 1;
    return 0;
}

/* ---- who else is concerned ---- */

static int is_named(const struct tree_name *n, const char *name)
{
    return n->kind != STATE_SEG_AMBIENT && n->name.len == strlen(name) &&
           !memcmp(n->name.data, name, n->name.len);
}

/* _3 */
static int is_result(struct slice name)
{
    const char *p = name.data;
    size_t digits = 0;
    while (digits + 1 < name.len && isdigit((unsigned char)p[digits + 1]))
        digits++;
    return name.len > 1 && *p == '_' && digits + 1 == name.len;
}

/* Functions and classes of the notebook have names of their own, and nothing of who uses them. */
static int is_code(struct slice type)
{
    return (type.len == 8 && !memcmp(type.data, "function", 8)) ||
           (type.len == 4 && !memcmp(type.data, "type", 4));
}

static void add_key(json_t **to, struct slice name)
{
    if (!*to)
        *to = json_object();
    IGNORE_RESULT(json_object_setn_new(*to, name.data, name.len, json_true())); /* it is UTF-8 */
}

static void add_gone(struct state_forget *f, const struct chunk_id *id)
{
    if (chunk_id_is_none(id))
        return;
    ARRAY_APPEND(f->gone, f->ngone, *id);
}

static void used_by(struct state_forget *f, const struct tree *t, uint32_t at, json_t **drop)
{
    const struct tree_name *n = at == TREE_NONE ? NULL : &t->names[at];
    if (!n || n->kind != STATE_SEG_NAME || is_code(n->type))
        return;
    add_key(is_result(n->name) ? drop : &f->held, n->name);
}

/* What goes: the name, and results that are the same objects. New reference; NULL: nothing. */
static json_t *to_drop(struct state_forget *f, const struct tree *t)
{
    json_t *drop = NULL;
    for (uint32_t i = 0; i < t->n; i++) {
        const struct tree_name *n = &t->names[i];
        if (!is_named(n, f->name))
            continue;
        add_key(&drop, n->name);
        for (uint32_t k = 0; k < n->nimports + n->nbuffers; k++) {
            const struct tree_who *w = tree_reference(n, k);
            if (w)
                used_by(f, t, w->at, &drop);
        }
    }
    return drop;
}

static int dropped(const json_t *drop, const struct tree_name *n)
{
    return n->kind != STATE_SEG_AMBIENT && json_object_getn(drop, n->name.data, n->name.len);
}

/* Notes what goes and who is lost with it. */
static void look_around(struct state_forget *f, struct tree *t, const json_t *drop)
{
    autofree unsigned char *before = xcalloc(t->n + 1, 1);
    for (uint32_t i = 0; i < t->n; i++) {
        struct tree_name *n = &t->names[i];
        before[i] = n->kind == STATE_SEG_MISSING;
        if (!dropped(drop, n))
            continue;
        add_gone(f, &n->id);
        for (uint32_t k = 0; k < n->nbuffers; k++)
            add_gone(f, &n->buffers[k].id);
        tree_fail(n, "it is forgotten");
    }
    tree_spread(t);
    for (uint32_t i = 0; i < t->n; i++)
        if (t->names[i].kind == STATE_SEG_MISSING && !before[i] && !dropped(drop, &t->names[i]) &&
            !is_result(t->names[i].name))
            add_key(&f->lost, t->names[i].name);
}

/* ---- IPython's history ---- */

/* Overwrites the texts of the list under the key "in"; returns how many. */
static int blank_inputs(uint8_t *p, size_t n, const char *name)
{
    uint64_t inputs = 0;
    int key = 0, count = 0;
    for (size_t at = 0; at < n;) {
        struct state_rec r;
        int64_t len = state_rec_read(p + at, n - at, &r, NULL);
        if (len <= 0)
            break;
        int text = r.op == SOP_STR || r.op == SOP_NAME;
        if (inputs > 0) {
            inputs--;
            if (r.op == SOP_STR && state_mentions((const char *)r.data, r.len, name)) {
                memset(p + (r.data - p), ' ', r.len);
                count++;
            }
        } else if (key && r.op == SOP_LIST) {
            inputs = r.children;
        }
        key = text && r.len == 2 && !memcmp(r.data, "in", 2);
        at += (size_t)len;
    }
    return count;
}

/* 1: the entry has other records now, under *id. */
static int forget_inputs(const struct state_forget *f, struct store *s, struct store_batch *b,
                         uint64_t len, struct chunk_id *id, struct err *e)
{
    autofd int fd = memfd_create("reitos-forget", MFD_CLOEXEC);
    if (fd < 0)
        return err_errno(e, errno, "memory for a history");
    struct tree_out out = {.store = s, .fd = fd};
    int rc = tree_copy_records(&out, id, len, 0, e);
    if (rc < 0)
        return rc;
    void *p = mmap(NULL, len, PROT_READ | PROT_WRITE, MAP_PRIVATE, fd, 0);
    if (p == MAP_FAILED)
        return err_errno(e, errno, "mapping a history");
    int count = blank_inputs(p, len, f->name);
    rc = count ? tree_put_records(b, TREE_FINE, p, len, id, e) : 0;
    munmap(p, len);
    return rc < 0 ? rc : count > 0;
}

/* ---- pages ---- */

struct page {
    const struct chunk *old;
    json_t *names;
    struct chunk_id *refs;
    size_t nrefs;
    int changed;
};

/* What stays keeps its references, under new numbers. */
static void move_ref(struct page *p, json_t *o)
{
    int64_t ref = json_get_int(o, "ref", -1);
    if (ref < 0 || (uint64_t)ref >= p->old->nrefs)
        return;
    p->refs[p->nrefs] = p->old->refs[ref];
    IGNORE_RESULT(json_set_int(o, "ref", (json_int_t)p->nrefs++));
}

static int keep_entry(const struct state_forget *f, struct store *s, struct store_batch *b,
                      struct page *p, json_t *o, struct err *e)
{
    size_t at = p->nrefs;
    move_ref(p, o);
    int has_inputs = f->sources && json_get_int(o, "kind", 0) == STATE_SEG_AMBIENT;
    if (has_inputs && p->nrefs > at) {
        uint64_t len = (uint64_t)json_get_int(o, "len", 0);
        int rc = forget_inputs(f, s, b, len, &p->refs[at], e);
        if (rc < 0)
            return rc;
        p->changed |= rc;
    }
    json_foreach_item(buffer, json_object_get(o, "buffers")) {
        at = p->nrefs;
        move_ref(p, buffer);
        if (!has_inputs || p->nrefs == at)
            continue;
        uint64_t len = (uint64_t)json_get_int(buffer, "len", 0);
        int rc = state_forget_archived_inputs(b, f->name, len, &p->refs[at], e);
        if (rc < 0)
            return rc;
        p->changed |= rc;
    }
    return json_array_append(p->names, o);
}

/* How many names the page has left, under *id; < 0: an error. */
static int forget_page(const struct state_forget *f, struct store *s, struct store_batch *b,
                       const json_t *drop, struct chunk_id *id, struct err *e)
{
    struct chunk c;
    autojson json_t *old = NULL;
    autojson json_t *names = json_array();
    int rc = tree_get(s, id, &c, e);
    if (rc < 0)
        return rc;
    autofree struct chunk_id *refs = xcalloc(c.nrefs + 1, sizeof *refs);
    struct page p = {.old = &c, .names = names, .refs = refs};
    rc = json_parse(c.data, c.len, &old, e);
    json_foreach_item(o, json_object_get(old, "names")) {
        const char *name = json_get_str(o, "name", "");
        if (rc < 0)
            break;
        if (json_get_int(o, "kind", 0) != STATE_SEG_AMBIENT && json_object_get(drop, name))
            p.changed = 1;
        else
            rc = keep_entry(f, s, b, &p, o, e);
    }
    if (rc >= 0 && p.changed && json_array_size(names)) {
        autojson json_t *page = json_pack("{s:O}", "names", names);
        autofree char *text = json_text(page);
        rc = store_put(b, refs, p.nrefs, text, strlen(text), id, e);
    }
    chunk_free(&c);
    return rc < 0 ? rc : (int)json_array_size(names);
}

static int forget_pages(const struct state_forget *f, struct store *s, struct store_batch *b,
                        const json_t *drop, const struct chunk_id *tree, struct chunk_id *ret,
                        struct err *e)
{
    struct chunk c;
    autojson json_t *root = NULL;
    autojson json_t *counts = json_array();
    size_t n = 0;
    int rc = tree_get(s, tree, &c, e);
    if (rc < 0)
        return rc;
    rc = json_parse(c.data, c.len, &root, e);
    for (size_t i = 0; i < c.nrefs && rc >= 0; i++) {
        struct chunk_id id = c.refs[i];
        rc = forget_page(f, s, b, drop, &id, e);
        if (rc <= 0)
            continue;
        c.refs[n++] = id;
        IGNORE_RESULT(json_array_append_new(counts, json_integer(rc)));
    }
    if (rc >= 0) {
        IGNORE_RESULT(json_object_set(root, "pages", counts));
        autofree char *text = json_text(root);
        rc = store_put(b, c.refs, n, text, strlen(text), ret, e);
    }
    chunk_free(&c);
    return rc;
}

int state_forget_tree(struct state_forget *f, struct store *s, struct store_batch *b,
                      const struct chunk_id *tree, struct chunk_id *ret, struct err *e)
{
    struct tree *t = NULL;
    if (!f->parsed)
        f->parsed = json_object();
    int rc = tree_load_pages(s, tree, &(struct state_tree_filter){.parsed = f->parsed}, &t, e);
    if (rc < 0)
        return rc;
    tree_link(t);
    autojson json_t *drop = to_drop(f, t);
    if (drop)
        look_around(f, t, drop);
    tree_free(t);
    if (!drop && !f->sources)
        return 0;
    rc = forget_pages(f, s, b, drop, tree, ret, e);
    return rc < 0 ? rc : !chunk_id_equal(tree, ret);
}
