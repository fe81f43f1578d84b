/* Compares what state_tree_map() leaves where it is with its digests. */
#include "state/tree.h"
#include "state/tree_bytes.h"
#include "state/tree_page.h"
#include "store/piece_checker.h"

struct check {
    struct store *store;
    struct piece_checker *pieces;
};

static int check_piece(void *arg, const struct chunk_id *id, uint64_t len, struct err *e)
{
    const struct check *check = arg;
    struct chunk c;
    if (piece_checker_confirms(check->pieces, id, len))
        return 0;
    if (store_refers(check->store, id))
        return 0; /* a reference, which the kernel verifies as it loads it */
    int r = tree_get_piece(check->store, id, len, &c, e);
    if (r == 0)
        chunk_free(&c);
    return r;
}

int state_tree_check(struct store *s, const struct chunk_id *id, state_tree_damage_fn damage,
                     void *arg, struct err *e)
{
    struct tree *t = NULL;
    struct check check = {s, piece_checker_new(s)};
    int r = tree_load(s, id, &t, e);
    for (uint32_t i = 0; r == 0 && i < t->n; i++) {
        struct tree_name *n = &t->names[i];
        struct err why = {0};
        for (uint32_t k = 0; k < n->nbuffers && why.code == 0; k++) {
            const struct tree_buffer *b = &n->buffers[k];
            if (b->shared || b->len < STATE_BUFFER_MIN)
                continue;
            int rc = tree_each_piece(s, &b->id, b->len, check_piece, &check, &why);
            if (rc < 0 && !tree_is_damage(rc))
                r = err_set(e, rc, "%s", why.msg);
        }
        if (why.code && r == 0)
            damage(arg, n->name, why.msg);
    }
    piece_checker_free(check.pieces);
    tree_free(t);
    return r;
}
