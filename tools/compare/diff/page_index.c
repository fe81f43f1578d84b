#include "compare/diff/page_index.h"

#include "base/alloc.h"
#include "base/formats/json.h"
#include "state/tree_page.h"

/* Sets are objects whose keys are the members. A page is named by the text of its id. */
struct page_index {
    json_t *names;    /* {page: set of the names that it holds or refers to} */
    json_t *pages;    /* {name: set of the pages that have it} */
    json_t *current;  /* [set of pages] for each side, or NULL before the first pair */
    json_t *selected; /* set of pages */
    struct state_tree_filter filter;
};

struct scan { /* of one tree */
    const struct page_index *index;
    json_t *all;  /* set of its pages */
    json_t *read; /* {page: number of its names} of those that were not indexed, in order */
    size_t names_read;
};

static bool is_selected(void *arg, const struct chunk_id *page, uint32_t names)
{
    const struct page_index *x = arg;
    char text[CHUNK_ID_TEXT];
    (void)names;
    return json_object_get(x->selected, chunk_id_text(page, text)) != NULL;
}

struct page_index *page_index_new(void)
{
    struct page_index *x = xcalloc(1, sizeof *x);
    *x = (struct page_index){
        json_object(), json_object(), NULL, json_object(), {is_selected, x, NULL}};
    return x;
}

void page_index_reset(struct page_index *x)
{
    json_object_clear(x->names);
    json_object_clear(x->pages);
    json_decref(STEAL(x->current));
}

void page_index_free(struct page_index *x)
{
    json_decref(x->names);
    json_decref(x->pages);
    json_decref(x->current);
    json_decref(x->selected);
    free(x);
}

static json_t *set_at(json_t *map, const char *key)
{
    if (!json_object_get(map, key))
        json_object_set_new_nocheck(map, key, json_object());
    return json_object_get(map, key);
}

static void relate(struct page_index *x, const char *page, const char *name)
{
    json_object_set_new_nocheck(set_at(x->names, page), name, json_true());
    json_object_set_new_nocheck(set_at(x->pages, name), page, json_true());
}

static void forget_page(struct page_index *x, const char *page)
{
    const char *name;
    json_t *unused;
    json_object_foreach(json_object_get(x->names, page), name, unused)
        json_object_del(json_object_get(x->pages, name), page);
    json_object_del(x->names, page);
}

static bool note_page(void *arg, const struct chunk_id *page, uint32_t names)
{
    struct scan *s = arg;
    char text[CHUNK_ID_TEXT];
    json_object_set_new_nocheck(s->all, chunk_id_text(page, text), json_true());
    if (json_object_get(s->index->names, text) || json_object_get(s->read, text))
        return false;
    json_object_set_new_nocheck(s->read, text, json_integer(names));
    s->names_read += names;
    return true;
}

/* Indexes the tree's new pages, and adds all of them to the set `all`. False if it is damaged. */
static bool scan_tree(struct page_index *x, struct store *store, const struct chunk_id *id,
                      json_t *all)
{
    autojson json_t *read = json_object();
    struct scan s = {x, all, read, 0};
    struct tree *t = NULL;
    /* The caller reports the error when it reads the tree itself. */
    if (tree_load_pages(store, id, &(struct state_tree_filter){note_page, &s, NULL}, &t, NULL) < 0)
        return false;
    bool whole = t->n == s.names_read;
    const struct tree_name *n = t->names;
    const char *page;
    json_t *count;
    json_object_foreach(read, page, count)
    {
        for (json_int_t i = 0; whole && i < json_integer_value(count); i++, n++) {
            relate(x, page, n->name.data);
            for (uint32_t k = 0; k < n->nimports + n->nbuffers; k++)
                if (tree_reference(n, k))
                    relate(x, page, tree_reference(n, k)->name.data);
        }
    }
    tree_free(t);
    return whole;
}

static void select_missing(json_t *selected, json_t *pages, const json_t *others)
{
    const char *page;
    json_t *unused;
    json_object_foreach(pages, page, unused)
    {
        if (!json_object_get(others, page))
            json_object_set_new_nocheck(selected, page, json_true());
    }
}

/* jansson iterates in order of insertion, so the set is also the queue of this search. */
static void select_related(struct page_index *x)
{
    autojson json_t *seen = json_object();
    const char *page, *name;
    json_t *unused;
    json_object_foreach(x->selected, page, unused)
    {
        json_object_foreach(json_object_get(x->names, page), name, unused)
        {
            if (!json_object_get(seen, name))
                json_object_update_missing(x->selected, json_object_get(x->pages, name));
            json_object_set_new_nocheck(seen, name, json_true());
        }
    }
}

const struct state_tree_filter *page_index_next(struct page_index *x, struct store *const stores[2],
                                                const struct chunk_id trees[2])
{
    autojson json_t *previous = STEAL(x->current);
    x->current = json_pack("[{}{}]");
    json_object_clear(x->selected);
    for (size_t side = 0; side < 2; side++) {
        json_t *now = json_array_get(x->current, side), *before = json_array_get(previous, side);
        if (!chunk_id_is_none(&trees[side]) && !scan_tree(x, stores[side], &trees[side], now)) {
            page_index_reset(x);
            return NULL;
        }
        select_missing(x->selected, now, before);
        select_missing(x->selected, before, now);
    }
    select_related(x);
    const char *page;
    json_t *unused;
    json_object_foreach(x->selected, page, unused)
    {
        if (!json_object_get(json_array_get(x->current, 0), page) &&
            !json_object_get(json_array_get(x->current, 1), page))
            forget_page(x, page);
    }
    return previous ? &x->filter : NULL;
}
