#include "mirror/selection.h"

#include <string.h>

#include "base/alloc.h"
#include "base/formats/number.h"
#include "mirror/merge_own.h"

#define OUTLINE_ROOM_MIN ((uint64_t)256 << 10)
#define SMALL_VALUES_MAX ((uint64_t)16 << 20)

struct root {
    char *lineage;
    int64_t number;
    struct chunk_id id;
    bool copied;
};

struct notebook {
    struct root *roots; /* newest first */
    size_t n;
    struct root *current;
    uint64_t bytes; /* that `current` needs */
};

static int newest_first(const void *a, const void *b)
{
    const struct root *x = a, *y = b;
    int order = strcmp(x->lineage, y->lineage);
    if (order)
        return order;
    return (x->number < y->number) - (x->number > y->number);
}

static int smallest_first(const void *a, const void *b)
{
    const struct notebook *x = a, *y = b;
    return COMPARE(x->bytes, y->bytes);
}

static size_t read_roots(const json_t *records, struct root *roots)
{
    const char *key;
    json_t *record;
    size_t n = 0;
    json_object_foreach((json_t *)records, key, record)
    {
        struct root *r = &roots[n];
        if (!mrecord_root(record, &r->id))
            continue;
        r->lineage = versions_parse_key(key, &r->number);
        if (!r->lineage)
            r->lineage = xstrdup("");
        n++;
    }
    qsort(roots, n, sizeof *roots, newest_first);
    return n;
}

static size_t group_roots(const json_t *records, struct root *roots, size_t n, struct notebook *out)
{
    size_t count = 0;
    int64_t resumed = 0;
    for (size_t i = 0; i < n; i++) {
        if (i == 0 || strcmp(roots[i].lineage, roots[i - 1].lineage) != 0) {
            autofree char *key = xasprintf("lineage/%s", roots[i].lineage);
            autojson json_t *lineage = mrecord_parse(json_object_get(records, key));
            resumed = json_get_int(json_object_get(lineage, "last_run"), "version", 0);
            out[count++] = (struct notebook){.roots = &roots[i], .current = &roots[i]};
        }
        out[count - 1].n++;
        if (roots[i].number == resumed)
            out[count - 1].current = &roots[i];
    }
    return count;
}

static int copy_if_fits(struct selection *s, struct copier *c, const struct notebook *nb,
                        struct root *r, struct err *e)
{
    uint64_t room = space_left(s->room, s->planned), bytes = 0;
    int rc = copier_measure(c, &r->id, SPACE_UNLIMITED, &bytes, e);
    if (rc < 0)
        return rc;
    if (bytes > space_min(room, s->quick)) {
        s->deferred |= bytes <= room;
        s->retry_room = space_min(s->retry_room, bytes);
        if (r == nb->current || r == nb->roots)
            json_set_int(s->behind, r->lineage, (json_int_t)bytes);
        return 0;
    }
    s->planned += bytes;
    r->copied = true;
    int whole = copier_root(c, &r->id, e);
    if (whole == 0)
        index_add(&s->damaged, &(struct entry){.id = r->id});
    if (whole > 0 && r == nb->current)
        json_set_bool(s->whole, r->lineage, true);
    return whole;
}

static int copy_small_values(struct selection *s, struct copier *c, const struct notebook *nb,
                             struct err *e)
{
    uint64_t room = space_left(s->room, s->planned);
    if (nb->current->copied || s->deferred || room < OUTLINE_ROOM_MIN)
        return 0;
    uint64_t share = space_min(room / 2, SMALL_VALUES_MAX), left = share;
    int rc = copier_small_values(c, &nb->current->id, &left, e);
    s->planned += share - left;
    return rc;
}

static int copy_history(struct selection *s, struct copier *c, const struct notebook *nb,
                        struct err *e)
{
    int rc = 0;
    bool fits = nb->current->copied;
    for (size_t i = 0; i < nb->n && fits && rc >= 0; i++) {
        if (!nb->roots[i].copied)
            rc = copy_if_fits(s, c, nb, &nb->roots[i], e);
        fits = nb->roots[i].copied;
    }
    s->advanced |= nb->bytes && !json_object_get(s->behind, nb->current->lineage);
    return rc;
}

static int copy_notebooks(struct selection *s, struct copier *c, struct notebook *all, size_t n,
                          struct err *e)
{
    int rc = 0;
    for (size_t i = 0; i < n && rc >= 0; i++)
        rc = copier_measure(c, &all[i].current->id, s->room, &all[i].bytes, e);
    qsort(all, n, sizeof *all, smallest_first);
    for (size_t i = 0; i < n && rc >= 0; i++)
        rc = copy_if_fits(s, c, &all[i], all[i].current, e);
    for (size_t i = 0; i < n && rc >= 0; i++)
        rc = copy_small_values(s, c, &all[i], e);
    for (size_t i = 0; i < n && rc >= 0; i++)
        rc = copy_history(s, c, &all[i], e);
    return rc;
}

int selection_copy(struct selection *s, struct copier *c, const json_t *records, struct err *e)
{
    autofree struct root *roots = xcalloc(json_object_size(records) + 1, sizeof *roots);
    size_t n = read_roots(records, roots);
    autofree struct notebook *notebooks = xcalloc(n + 1, sizeof *notebooks);
    s->behind = json_object();
    s->whole = json_object();
    s->retry_room = UINT64_MAX;
    copier_begin(c);
    int rc = copy_notebooks(s, c, notebooks, group_roots(records, roots, n, notebooks), e);
    for (size_t i = 0; i < n; i++) {
        if (rc >= 0 && !roots[i].copied) {
            rc = copier_retain(c, &roots[i].id, e);
            s->omitted += rc == 0;
        }
        free(roots[i].lineage);
    }
    return rc < 0 ? rc : copier_flush(c, e);
}

void selection_free(struct selection *s)
{
    json_decref(s->behind);
    json_decref(s->whole);
    index_free(&s->damaged);
}
