/* What a cell has changed, told by two trees. */
#include <stdlib.h>
#include <string.h>

#include "base/alloc.h"
#include "state/tree.h"
#include "state/tree_page.h"

int state_tree_same(const struct state_tree_name *a, const struct state_tree_name *b)
{
    return a->kind == b->kind && chunk_id_equal(&a->content, &b->content) &&
           !strcmp(a->reason, b->reason);
}

static int same_name(const struct state_tree_name *a, const struct state_tree_name *b)
{
    return a->name_len == b->name_len &&
           (a->kind == STATE_SEG_AMBIENT) == (b->kind == STATE_SEG_AMBIENT) &&
           !memcmp(a->name, b->name, a->name_len);
}

const struct state_tree_name *state_tree_find(const struct state_tree_names *l,
                                              const struct state_tree_name *n, size_t hint)
{
    if (hint < l->n && same_name(&l->list[hint], n))
        return &l->list[hint];
    for (size_t i = 0; i < l->n; i++)
        if (same_name(&l->list[i], n))
            return &l->list[i];
    return NULL;
}

enum {
    TO_USERS = 1, /* names that refer to a marked one */
    TO_USED = 2,  /* names that a marked one refers to */
};

/* Passes marks on in these directions, until nothing is left to do. */
static void spread(const struct tree *t, unsigned char *marks, int directions)
{
    for (bool again = true; again;) {
        again = false;
        for (uint32_t i = 0; i < t->n; i++) {
            const struct tree_name *n = &t->names[i];
            for (uint32_t k = 0; k < n->nimports + n->nbuffers; k++) {
                const struct tree_who *w = tree_reference(n, k);
                if (!w || w->at == TREE_NONE || marks[i] == marks[w->at] ||
                    !(directions & (marks[i] ? TO_USED : TO_USERS)))
                    continue;
                marks[i] = marks[w->at] = 1;
                again = true;
            }
        }
    }
}

void state_tree_changes(const struct state_tree_names *before, const struct state_tree_names *now,
                        unsigned char *marks)
{
    size_t hint = 0;
    for (size_t i = 0; i < now->n; i++) {
        const struct state_tree_name *old = state_tree_find(before, &now->list[i], hint);
        marks[i] = !old || !state_tree_same(old, &now->list[i]);
        hint = old ? (size_t)(old - before->list) + 1 : hint;
    }
    if (now->n) {
        tree_link(now->memory);
        spread(now->memory, marks, TO_USERS);
    }
}

void state_tree_sharing(const struct state_tree_names *l, unsigned char *marks)
{
    if (l->n) {
        tree_link(l->memory);
        spread(l->memory, marks, TO_USERS | TO_USED);
    }
}

void tree_select(struct tree *t, const char *variable)
{
    tree_link(t);
    uint32_t wanted = tree_find(t, false, (struct slice){variable, strlen(variable)});
    if (wanted == TREE_NONE)
        return;
    autofree unsigned char *marks = xcalloc(t->n, 1);
    for (uint32_t i = 0; i < t->n; i++)
        marks[i] = i == wanted || t->names[i].kind == STATE_SEG_AMBIENT;
    spread(t, marks, TO_USED);
    /* From here on, a mark means that the name is left out. */
    for (uint32_t i = 0; i < t->n; i++)
        marks[i] = !marks[i] && t->names[i].nbuffers;
    spread(t, marks, TO_USERS);
    for (uint32_t i = 0; i < t->n; i++)
        if (marks[i])
            tree_fail(&t->names[i], "it was not exported");
}

/* For each name of `l` where it is in `other`; SIZE_MAX: nowhere. */
static size_t *places(const struct state_tree_names *l, const struct state_tree_names *other)
{
    size_t *at = xcalloc(l->n + 1, sizeof *at);
    for (size_t i = 0, hint = 0; i < l->n; i++) {
        const struct state_tree_name *n = state_tree_find(other, &l->list[i], hint);
        at[i] = n ? (size_t)(n - other->list) : SIZE_MAX;
        hint = n ? at[i] + 1 : hint;
    }
    return at;
}

/* Marks in `to` what is marked in `from` under the same name. Returns how many are new there. */
static size_t carry(const size_t *at, size_t n, const unsigned char *from, unsigned char *to)
{
    size_t new = 0;
    for (size_t i = 0; i < n; i++)
        if (from[i] && at[i] != SIZE_MAX && !to[at[i]])
            new += to[at[i]] = 1;
    return new;
}

void state_tree_common(const struct state_tree_names *here, const struct state_tree_names *there,
                       unsigned char *marks)
{
    autofree size_t *to_here = places(there, here), *to_there = places(here, there);
    autofree unsigned char *differs = xcalloc(here->n + 1, 1);
    for (size_t i = 0; i < there->n; i++)
        marks[i] = to_here[i] == SIZE_MAX || there->list[i].kind != STATE_SEG_NAME ||
                   !state_tree_same(&here->list[to_here[i]], &there->list[i]);
    for (size_t i = 0; i < here->n; i++)
        differs[i] = to_there[i] == SIZE_MAX;
    do {
        state_tree_sharing(there, marks);
        carry(to_here, there->n, marks, differs);
        state_tree_sharing(here, differs);
    } while (carry(to_there, here->n, differs, marks));
    for (size_t i = 0; i < there->n; i++)
        marks[i] = !marks[i];
}
