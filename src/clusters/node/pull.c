#include "node/pull.h"

#include <string.h>

#include "base/alloc.h"
#include "node/idset.h"

#define DEPTH_MAX 64

struct given {
    struct chunk_id id, *refs;
    size_t nrefs, len;
    char *data;
    int stored;
};

struct pull {
    struct store *store;
    struct store_batch *batch;
    struct chunk_id root;
    struct chunk_id *wanted;
    size_t nwanted, next;
    struct given *given; /* from `fresh` on: not looked at yet; before: with references */
    size_t ngiven, fresh;
    struct idset
        known; /* asked for; the number is the place in `given` plus one, when kept there */
    struct idset whole; /* with references, and in the store; 1: so is all below them */
};

/* 1: in the store with all that is below it, and kept from now on. Of what was collected, or
 * written when the machine lost its power, the upper part may be left alone. */
static int is_whole(struct pull *p, const struct chunk_id *id, int depth)
{
    int fresh, whole = 1;
    struct chunk c;
    if (depth > DEPTH_MAX || !store_has(p->store, p->batch, id))
        return 0;
    if (!store_refers(p->store, id))
        return 1;
    const size_t *before = idset_at(&p->whole, id, &fresh);
    if (!fresh)
        return *before != 0;
    if (store_get(p->store, id, &c, NULL) < 0)
        return 0;
    for (size_t i = 0; i < c.nrefs && whole; i++)
        whole = is_whole(p, &c.refs[i], depth + 1);
    chunk_free(&c);
    *idset_at(&p->whole, id, &fresh) = (size_t)whole;
    return whole;
}

static void ask(struct pull *p, const struct chunk_id *id)
{
    int fresh;
    idset_at(&p->known, id, &fresh);
    if (!fresh)
        return;
    ARRAY_APPEND(p->wanted, p->nwanted, *id);
}

static void want(struct pull *p, const struct chunk_id *id)
{
    if (!is_whole(p, id, 0))
        ask(p, id);
}

struct pull *pull_new(struct store *s, const struct chunk_id *root)
{
    struct pull *p = xcalloc(1, sizeof *p);
    p->store = s;
    p->batch = store_begin(s);
    p->root = *root;
    ask(p, root); /* also when it is here: to look at all below it is work for the pool */
    return p;
}

static void given_free(struct given *g)
{
    free(g->refs);
    free(g->data);
}

/* All but what keeps the chunks in the store. */
static void clear(struct pull *p)
{
    for (size_t i = 0; i < p->ngiven; i++)
        given_free(&p->given[i]);
    idset_free(&p->known);
    idset_free(&p->whole);
    free(p->given);
    free(p->wanted);
    p->given = NULL;
    p->wanted = NULL;
    p->ngiven = p->fresh = p->nwanted = p->next = 0;
}

void pull_free(struct pull *p)
{
    if (!p)
        return;
    clear(p);
    store_end(p->batch);
    free(p);
}

size_t pull_next(struct pull *p, struct chunk_id *ret)
{
    size_t n = p->nwanted - p->next;
    n = n > PULL_ASK ? PULL_ASK : n;
    if (n)
        memcpy(ret, p->wanted + p->next, n * sizeof *ret);
    p->next += n;
    return n;
}

int pull_give(struct pull *p, const struct chunk_id *id, const struct slice *refs,
              const struct slice *data, struct err *e)
{
    int fresh;
    char text[CHUNK_ID_TEXT];
    if (refs->len % sizeof(struct chunk_id) || data->len > STORE_CHUNK_MAX)
        return err_set(e, ERR_PROTOCOL, "a malformed chunk");
    const size_t *at = idset_at(&p->known, id, &fresh);
    if (fresh || *at)
        return err_set(e, ERR_PROTOCOL, "chunk %s was not requested", chunk_id_text(id, text));
    ARRAY_RESERVE(p->given, p->ngiven);
    struct given *g = &p->given[p->ngiven++];
    *g = (struct given){.id = *id, .nrefs = refs->len / sizeof(struct chunk_id), .len = data->len};
    g->data = xmalloc(data->len + 1);
    g->refs = xmalloc(refs->len + 1);
    memcpy(g->data, data->data, data->len);
    memcpy(g->refs, refs->data, refs->len);
    return 0;
}

static int check_id(const struct given *g, const struct chunk_id *is, struct err *e)
{
    char text[CHUNK_ID_TEXT];
    return chunk_id_equal(is, &g->id) ? 0
                                      : err_set(e, ERR_PROTOCOL, "chunk %s does not match its hash",
                                                chunk_id_text(&g->id, text));
}

static int put(struct pull *p, struct given *g, struct err *e)
{
    struct chunk_id id;
    int rc = store_put(p->batch, g->refs, g->nrefs, g->data, g->len, &id, e);
    if (rc == 0)
        rc = check_id(g, &id, e);
    g->stored = rc == 0;
    return rc;
}

static int is_piece(const struct given *g)
{
    return !g->nrefs && g->len == STORE_PIECE;
}

/* Pieces of a large buffer that came one after the other lie so in the store, too: then few
 * mappings show all of it. Returns how many there were, from `first` on. */
static int put_pieces(struct pull *p, size_t first, struct err *e)
{
    struct chunk_id ids[PULL_ASK];
    size_t n = 0;
    int rc = 0;
    while (first + n < p->ngiven && n < PULL_ASK && is_piece(&p->given[first + n]))
        n++;
    if (!n)
        return 0;
    autofree char *data = xmalloc(n * STORE_PIECE);
    for (size_t i = 0; i < n; i++)
        memcpy(data + i * STORE_PIECE, p->given[first + i].data, STORE_PIECE);
    rc = store_put_pieces(p->batch, data, n * STORE_PIECE, ids, e);
    for (size_t i = 0; i < n && rc == 0; i++)
        rc = check_id(&p->given[first + i], &ids[i], e);
    return rc < 0 ? rc : (int)n;
}

int pull_store(struct pull *p, struct err *e)
{
    size_t kept = p->fresh, pieces = 0; /* that are stored, from i on */
    int rc = 0, fresh;
    for (size_t i = p->fresh; i < p->ngiven; i++) {
        struct given g = p->given[i];
        if (rc == 0 && !pieces) {
            int n = put_pieces(p, i, e);
            rc = n < 0 ? n : 0;
            pieces = n < 0 ? 0 : (size_t)n;
        }
        if (pieces)
            pieces--;
        else if (rc == 0 && !g.nrefs)
            rc = put(p, &g, e);
        for (size_t k = 0; k < g.nrefs && rc == 0; k++)
            want(p, &g.refs[k]);
        if (!g.nrefs || rc < 0) {
            given_free(&g);
            continue;
        }
        p->given[kept++] = g;
        *idset_at(&p->known, &g.id, &fresh) = kept;
    }
    p->ngiven = p->fresh = kept;
    return rc;
}

/* What a chunk refers to goes first. */
static int put_below(struct pull *p, const struct chunk_id *id, int depth, struct err *e)
{
    int fresh, rc = 0;
    size_t at = *idset_at(&p->known, id, &fresh);
    if (fresh || !at || p->given[at - 1].stored)
        return 0; /* it has been here */
    if (depth > DEPTH_MAX)
        return err_set(e, ERR_PROTOCOL, "chunk references are nested too deeply");
    for (size_t i = 0; i < p->given[at - 1].nrefs && rc == 0; i++)
        rc = put_below(p, &p->given[at - 1].refs[i], depth + 1, e);
    return rc < 0 ? rc : put(p, &p->given[at - 1], e);
}

int pull_finish(struct pull *p, struct err *e)
{
    int rc = put_below(p, &p->root, 0, e);
    clear(p); /* it may be kept for long now */
    return rc < 0 ? rc : store_sync(p->batch, e);
}
