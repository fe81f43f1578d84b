/* Remembers which variables are on each page of the tree that a kernel saved last.
 *
 * If the next image marks exactly the variables of a page as unchanged, its tree takes that page by
 * id, and the page is neither parsed nor written again. The tree is the same as without a cache. A
 * page that is damaged or not on the local disk is never taken, nor is one of any tree but the
 * image's base. The cache holds no values, and 80 bytes per page. One thread at a time.
 */
#ifndef REITOS_STATE_TREE_CACHE_H
#define REITOS_STATE_TREE_CACHE_H

#include <stdbool.h>

#include "state/image.h"
#include "store/store.h"

struct tree_cached_page {
    struct chunk_id id;
    struct chunk_id key; /* tree_cache_key() of its variables */
    bool is_taken;
    uint32_t names;
    uint64_t text_bytes;
};

struct tree_cache { /* zeroed: empty */
    struct chunk_id root;
    struct tree_cached_page *pages; /* in the tree's order */
    size_t count;
    size_t next; /* where a search starts, since pages mostly keep their order */
};

void tree_cache_clear(struct tree_cache *c);

/* The rest is for tree.c. */

/* Identifies the names of these segments, in order. None unless they are all variables. */
struct chunk_id tree_cache_key(const struct state_image *img, const uint32_t *segs, uint32_t n);
void tree_cache_add(struct tree_cache *c, struct tree_cached_page page);
/* The page that lists these segments, if all are unchanged; otherwise NULL. The batch keeps it. */
const struct tree_cached_page *tree_cache_take(struct tree_cache *c, struct store_batch *b,
                                               const struct state_image *img, const uint32_t *segs,
                                               uint32_t n);
/* As tree_load() of the cached tree, without the pages that were taken. */
struct tree;
int tree_cache_load_rest(const struct tree_cache *c, struct store *s, struct tree **ret,
                         struct err *e) WARN_UNUSED;

#endif
