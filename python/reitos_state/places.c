/* The places form a splay tree, because a collection's items mostly lie near each other in memory.
 * Finding or adding one next to the last then takes constant time. */
#include "places.h"

#include "base/alloc.h"

#define BLOCK 256 /* places in one allocation */

enum side { BELOW, ABOVE, OVERLAPPING };

static enum side side_of(const struct place *place, const char *p, size_t len)
{
    if (p + len <= place->p)
        return BELOW;
    return p >= place->p + place->len ? ABOVE : OVERLAPPING;
}

/* Returns the tree's new root: a place that overlaps the bytes, or else one of their neighbours.
 * This is Sleator and Tarjan's top-down splay. */
static struct place *splay(struct place *root, const char *p, size_t len)
{
    struct place *passed[2] = {NULL, NULL}; /* the trees of the places on each side of the bytes */
    struct place **nearest[2] = {&passed[BELOW], &passed[ABOVE]};
    enum side side;
    while ((side = side_of(root, p, len)) != OVERLAPPING && root->child[side]) {
        struct place *next = root->child[side];
        if (side_of(next, p, len) == side && next->child[side]) {
            root->child[side] = next->child[!side];
            next->child[!side] = root;
            root = next;
        }
        *nearest[!side] = root;
        nearest[!side] = &root->child[side];
        root = root->child[side];
    }
    for (int i = BELOW; i <= ABOVE; i++) {
        *nearest[i] = root->child[i];
        root->child[i] = passed[i];
    }
    return root;
}

struct place *places_find(struct places *t, const char *p, size_t len)
{
    if (!len || !t->root)
        return NULL;
    t->root = splay(t->root, p, len);
    return side_of(t->root, p, len) == OVERLAPPING ? t->root : NULL;
}

struct place *places_add(struct places *t, const char *p, size_t len, PyObject *array)
{
    ARRAY_RESERVE(t->list, t->n);
    struct place *r = t->n % BLOCK ? t->list[t->n - 1] + 1 : xmalloc(BLOCK * sizeof *r);
    t->list[t->n++] = r;
    *r = (struct place){.p = p, .len = len, .array = array};
    if (t->root) {
        struct place *neighbour = splay(t->root, p, len);
        enum side side = side_of(neighbour, p, len);
        assert(side != OVERLAPPING);
        r->child[side] = neighbour->child[side];
        r->child[!side] = neighbour;
        neighbour->child[side] = NULL;
    }
    t->root = r;
    return r;
}

void places_pop_to(struct places *t, size_t n)
{
    while (t->n > n) {
        struct place *r = t->list[--t->n];
        t->root = splay(t->root, r->p, r->len);
        assert(t->root == r);
        if (r->child[BELOW]) {
            t->root = splay(r->child[BELOW], r->p, r->len);
            t->root->child[ABOVE] = r->child[ABOVE];
        } else {
            t->root = r->child[ABOVE];
        }
        if (t->n % BLOCK == 0)
            free(r);
    }
}

void places_free(struct places *t)
{
    for (size_t i = 0; i < t->n; i += BLOCK)
        free(t->list[i]);
    free(t->list);
}
