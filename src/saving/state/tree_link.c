/* What the names of a tree have to do with each other. */
#include <stdlib.h>

#include "base/alloc.h"
#include "state/tree_page.h"

/* ---- finding ---- */

static int by_name(const void *a, const void *b, void *arg)
{
    const struct tree *t = arg;
    const struct tree_name *x = &t->names[*(const uint32_t *)a];
    const struct tree_name *y = &t->names[*(const uint32_t *)b];
    return tree_compare(x->kind, x->name, y->kind, y->name);
}

void tree_index(struct tree *t)
{
    free(t->sorted);
    t->sorted = xcalloc(t->n, sizeof *t->sorted);
    t->nsorted = 0;
    for (uint32_t i = 0; i < t->n; i++)
        if (t->names[i].kind != STATE_SEG_MISSING)
            t->sorted[t->nsorted++] = i;
    qsort_r(t->sorted, t->nsorted, sizeof *t->sorted, by_name, t);
}

uint32_t tree_find(const struct tree *t, bool ambient, struct slice name)
{
    uint8_t kind = ambient ? STATE_SEG_AMBIENT : STATE_SEG_NAME;
    uint32_t low = 0, high = t->nsorted;
    while (low < high) {
        uint32_t mid = low + (high - low) / 2;
        const struct tree_name *n = &t->names[t->sorted[mid]];
        int c = tree_compare(n->kind, n->name, kind, name);
        if (c == 0)
            return t->sorted[mid];
        low = c < 0 ? mid + 1 : low;
        high = c < 0 ? high : mid;
    }
    return TREE_NONE;
}

static void find(const struct tree *t, struct tree_who *w)
{
    w->at = tree_find(t, w->ambient, w->name);
}

const struct tree_who *tree_reference(const struct tree_name *n, uint32_t k)
{
    if (k < n->nimports)
        return &n->imports[k];
    const struct tree_buffer *b = &n->buffers[k - n->nimports];
    return b->shared ? &b->of : NULL;
}

static uint32_t references(const struct tree_name *n)
{
    return n->kind == STATE_SEG_MISSING ? 0 : n->nimports + n->nbuffers;
}

/* Of several with one name none can be meant. */
static void fail_twins(struct tree *t)
{
    bool before = false;
    for (uint32_t i = 1; i <= t->nsorted; i++) {
        bool same = i < t->nsorted && by_name(&t->sorted[i - 1], &t->sorted[i], t) == 0;
        if (same || before)
            tree_fail(&t->names[t->sorted[i - 1]], "it is listed twice");
        before = same;
    }
}

/* A shared buffer is one that another name has as its own. */
static bool is_buffer(const struct tree *t, const struct tree_buffer *b)
{
    const struct tree_name *of = b->of.at == TREE_NONE ? NULL : &t->names[b->of.at];
    return of && b->index < of->nbuffers && !of->buffers[b->index].shared;
}

static void refers_to_missing(struct tree_name *n, const struct slice *name)
{
    const char *p = name->data;
    size_t len = name->len < 200 ? name->len : 200;
    while (len < name->len && len > 0 && (p[len] & 0xc0) == 0x80)
        len--; /* no half character */
    tree_fail(n, "it refers to \"%.*s\", which is missing", (int)len, p);
}

void tree_link(struct tree *t)
{
    tree_index(t);
    for (uint32_t i = 0; i < t->n; i++) {
        struct tree_name *n = &t->names[i];
        if (n->opened)
            find(t, &n->opener);
        for (uint32_t k = 0; k < n->nimports; k++)
            find(t, &n->imports[k]);
        for (uint32_t k = 0; k < n->nbuffers; k++)
            if (n->buffers[k].shared)
                find(t, &n->buffers[k].of);
    }
    fail_twins(t);
    for (uint32_t i = 0; i < t->n; i++) {
        struct tree_name *n = &t->names[i];
        for (uint32_t k = 0; k < references(n); k++) {
            const struct tree_who *w = tree_reference(n, k);
            if (w && (w->at == TREE_NONE ||
                      (k >= n->nimports && !is_buffer(t, &n->buffers[k - n->nimports]))))
                refers_to_missing(n, &w->name);
        }
    }
}

/* ---- missing ones ---- */

/* Who refers to whom: those that refer to name i are users[first[i]] to users[first[i + 1] - 1]. */
struct users {
    uint32_t *first, *users;
};

static struct users list_users(const struct tree *t)
{
    struct users u = {.first = xcalloc((size_t)t->n + 2, sizeof *u.first)};
    for (int fill = 0; fill < 2; fill++) {
        for (uint32_t i = 0; i < t->n; i++) {
            const struct tree_name *n = &t->names[i];
            for (uint32_t k = 0; k < references(n); k++) {
                const struct tree_who *w = tree_reference(n, k);
                if (w && fill)
                    u.users[u.first[w->at + 1]++] = i;
                else if (w)
                    u.first[w->at + 2]++;
            }
        }
        for (uint32_t i = 2; !fill && i < t->n + 2; i++)
            u.first[i] += u.first[i - 1];
        if (!fill)
            u.users = xcalloc(u.first[t->n + 1], sizeof *u.users);
    }
    return u;
}

void tree_spread(struct tree *t)
{
    struct users u = list_users(t);
    autofree uint32_t *first = u.first, *users = u.users;
    autofree uint32_t *todo = xcalloc(t->n, sizeof *todo);
    uint32_t n = 0;
    for (uint32_t i = 0; i < t->n; i++)
        if (t->names[i].kind == STATE_SEG_MISSING)
            todo[n++] = i;
    while (n > 0) {
        uint32_t gone = todo[--n];
        for (uint32_t k = first[gone]; k < first[gone + 1]; k++) {
            struct tree_name *user = &t->names[users[k]];
            if (user->kind == STATE_SEG_MISSING)
                continue;
            refers_to_missing(user, &t->names[gone].name);
            todo[n++] = users[k];
        }
    }
}

/* ---- order ---- */

uint32_t tree_opener(const struct tree *t, uint32_t i)
{
    const struct tree_name *n = &t->names[i];
    bool there = n->kind != STATE_SEG_MISSING && n->opened && n->opener.at != TREE_NONE &&
                 t->names[n->opener.at].kind != STATE_SEG_MISSING;
    return there ? n->opener.at : TREE_NONE;
}

struct opened { /* lists of the names that each one opened */
    uint32_t first, last, next;
    bool listed;
};

static void list_opened(struct opened *o, uint32_t opener, uint32_t i)
{
    if (o[i].listed)
        return;
    o[i].listed = true;
    if (o[opener].first == TREE_NONE)
        o[opener].first = i;
    else
        o[o[opener].last].next = i;
    o[opener].last = i;
}

/* In the order in which the opener refers to them first. */
static struct opened *all_opened(const struct tree *t)
{
    struct opened *o = xcalloc(t->n, sizeof *o);
    for (uint32_t i = 0; i < t->n; i++)
        o[i] = (struct opened){TREE_NONE, TREE_NONE, TREE_NONE, false};
    for (uint32_t i = 0; i < t->n; i++)
        for (uint32_t k = 0; k < t->names[i].nimports; k++)
            if (t->names[i].imports[k].at != TREE_NONE &&
                tree_opener(t, t->names[i].imports[k].at) == i)
                list_opened(o, i, t->names[i].imports[k].at);
    for (uint32_t i = 0; i < t->n; i++)
        if (tree_opener(t, i) != TREE_NONE)
            list_opened(o, tree_opener(t, i), i);
    return o;
}

uint32_t tree_order(struct tree *t, uint32_t *ret)
{
    autofree struct opened *o = all_opened(t);
    uint32_t n = 0;
    for (uint32_t top = 0; top < t->n; top++) {
        if (t->names[top].kind == STATE_SEG_MISSING || tree_opener(t, top) != TREE_NONE)
            continue;
        for (uint32_t i = top; i != TREE_NONE;) {
            ret[n++] = i;
            o[i].listed = false;
            if (o[i].first != TREE_NONE) {
                i = o[i].first;
                continue;
            }
            while (i != top && o[i].next == TREE_NONE)
                i = tree_opener(t, i);
            i = i == top ? TREE_NONE : o[i].next;
        }
    }
    for (uint32_t i = 0; i < t->n; i++)
        if (o[i].listed) /* and not reached from any name that has no opener */
            tree_fail(&t->names[i], "it is nested in itself");
    return n;
}
