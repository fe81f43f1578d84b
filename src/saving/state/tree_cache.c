#include "state/tree_cache.h"

#include <assert.h>

#include "base/alloc.h"
#include "state/tree.h"
#include "state/tree_page.h"
#include "store/remote.h"

void tree_cache_clear(struct tree_cache *c)
{
    free(c->pages);
    *c = (struct tree_cache){0};
}

struct chunk_id tree_cache_key(const struct state_image *img, const uint32_t *segs, uint32_t n)
{
    autobuf struct buf names = BUF_INIT(TREE_PAGE_FULL);
    struct chunk_id key = {0};
    for (uint32_t i = 0; i < n; i++) {
        const struct state_seg *s = state_image_seg(img, segs[i]);
        if ((s->kind != STATE_SEG_NAME && s->kind != STATE_SEG_KEPT) ||
            buf_append(&names, &s->name.len, sizeof s->name.len) < 0 ||
            buf_append(&names, s->name.data, s->name.len) < 0)
            return key;
    }
    struct slice all = {names.data, names.len};
    IGNORE_RESULT(chunk_id_of(chunk_algo_default(), &all, 1, &key)); /* its own algorithm */
    return key;
}

void tree_cache_add(struct tree_cache *c, struct tree_cached_page page)
{
    ARRAY_RESERVE(c->pages, c->count);
    page.is_taken = false;
    c->pages[c->count++] = page;
}

static struct tree_cached_page *find(struct tree_cache *c, const struct chunk_id *key)
{
    for (size_t i = 0; i < c->count && !chunk_id_is_none(key); i++) {
        struct tree_cached_page *page = &c->pages[c->next++ % c->count];
        if (chunk_id_equal(&page->key, key))
            return page;
    }
    return NULL;
}

/* Otherwise all later versions would inherit the damage, although the kernel has the values. */
static bool is_intact(struct store_batch *b, const struct chunk_id *id)
{
    autobuf struct buf stored = BUF_INIT(PACK_BODY_MAX);
    struct entry entry;
    return store_has(store_of(b), b, id) &&
           remote_read_local(store_of(b), id, &entry, &stored, NULL) == 0;
}

const struct tree_cached_page *tree_cache_take(struct tree_cache *c, struct store_batch *b,
                                               const struct state_image *img, const uint32_t *segs,
                                               uint32_t n)
{
    for (uint32_t i = 0; i < n; i++)
        if (state_image_seg(img, segs[i])->kind != STATE_SEG_KEPT)
            return NULL;
    struct chunk_id key = tree_cache_key(img, segs, n);
    struct tree_cached_page *page = find(c, &key);
    if (!page || !is_intact(b, &page->id))
        return NULL;
    assert(page->names == n);
    page->is_taken = true;
    return page;
}

static bool is_left(void *arg, const struct chunk_id *id, uint32_t names)
{
    const struct tree_cached_page **next = arg, *page = (*next)++;
    return !page->is_taken || !chunk_id_equal(&page->id, id) || page->names != names;
}

int tree_cache_load_rest(const struct tree_cache *c, struct store *s, struct tree **ret,
                         struct err *e)
{
    const struct tree_cached_page *next = c->pages;
    return tree_load_pages(s, &c->root, &(struct state_tree_filter){is_left, &next, NULL}, ret, e);
}
