/* A name taken out of saved states, so that nothing refers to its bytes any more.
 *
 * A tree (state/tree.h) is written again without the name; the bytes go with the next exact
 * collection, once no version names the old tree. Any thread; calls block on the disk.
 */
#ifndef REITOS_STATE_FORGET_H
#define REITOS_STATE_FORGET_H

#include "base/formats/json.h"
#include "store/store.h"

struct state_forget {
    const char *name;
    int sources; /* in IPython's history, cells that mention the name are overwritten with spaces */
    /* Filled, and added to, by state_forget_tree(); free with state_forget_free(): */
    json_t *lost; /* object, for its keys: names that cannot be restored without this one */
    json_t *held; /* ... in which objects of it are, and stay */
    struct chunk_id *gone; /* what held its bytes */
    size_t ngone;
    json_t *parsed; /* as in struct state_tree_filter */
};

/* 1: *ret is the tree without the name. 0: it had nothing to forget. Results of cells (_3) that
 * hold objects of the name go with it. */
int state_forget_tree(struct state_forget *f, struct store *s, struct store_batch *b,
                      const struct chunk_id *tree, struct chunk_id *ret, struct err *e) WARN_UNUSED;
void state_forget_free(struct state_forget *f);

/* Whether a text has the name as a word of its own. */
int state_mentions(const char *text, size_t len, const char *name);

#endif
