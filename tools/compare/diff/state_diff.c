#include "compare/diff/state_diff.h"

#include <math.h>
#include <stdio.h>
#include <string.h>

#include "base/alloc.h"
#include "compare/diff/page_index.h"
#include "values/label.h"

struct state_diff {
    const struct value_diff_options *options;
    struct page_index *pages;
    struct chunk_id trees[2]; /* of the previous pair, as are the next fields */
    bool has_extra_cells[2];
    size_t cell;
    json_t *results;             /* of value_diff(), by variable */
    size_t differing, exceeding; /* results */
    double max_relative;
    json_t *skipped, *incidental;
};

struct pair { /* the comparison of one pair of states */
    struct state_diff *diff;
    const struct state_diff_side *sides;
    struct graph graphs[2], previous[2]; /* of the pages that may have changed */
    unsigned char *changed[2];           /* for each name: since the previous pair */
    unsigned char *differs;              /* for each name of B: in its chunks from A */
    json_t *withdrawn;                   /* the previous results of the variables on those pages */
    json_t *differences, *identities;
    size_t unlisted;
    double max_relative; /* of the results that were added */
};

struct state_diff *state_diff_new(const struct value_diff_options *options)
{
    struct state_diff *d = xcalloc(1, sizeof *d);
    d->options = options;
    d->pages = page_index_new();
    d->results = json_object();
    d->skipped = json_object();
    d->incidental = json_object();
    return d;
}

void state_diff_free(struct state_diff *d)
{
    page_index_free(d->pages);
    json_decref(d->results);
    json_decref(d->skipped);
    json_decref(d->incidental);
    free(d);
}

json_t *state_diff_skipped(const struct state_diff *d)
{
    return d->skipped;
}

json_t *state_diff_incidental(const struct state_diff *d)
{
    return d->incidental;
}

static void skip_variable(struct pair *p, const char *name, const char *reason, bool unreadable)
{
    if (unreadable || !json_object_get(p->diff->skipped, name))
        json_object_set_new(
            p->diff->skipped, name,
            json_pack("{s:s,s:s,s:b}", "variable", label_of_text(name, strlen(name)).text, "reason",
                      label_of_text(reason, strlen(reason)).text, "unreadable", unreadable));
}

static bool is_result_name(const char *name)
{
    return name[0] == '_' && name[1] && !name[1 + strspn(name + 1, "0123456789")];
}

/* Names with spaces stand for figures, handlers and registries. */
static bool is_compared(const struct pair *p, const struct state_tree_name *n)
{
    return n->kind != STATE_SEG_AMBIENT && !strchr(n->name, ' ') && !is_result_name(n->name) &&
           !value_diff_is_ignored(p->diff->options, n->name);
}

/* Lists a difference once, under the first variable that reaches it. */
static void list_differences(struct pair *p, const char *name, const json_t *result)
{
    json_t *differences = json_object_get(result, "differences");
    json_foreach_item(difference, differences) {
        const json_t *identity = json_object_get(difference, "identity");
        autofree char *key = identity ? json_text(identity) : xstrdup(name);
        if (json_object_get(p->identities, key))
            continue;
        json_set_bool(p->identities, key, true);
        json_t *entry = json_pack("{s:s}", "variable", label_of_text(name, strlen(name)).text);
        json_object_update(entry, difference);
        json_object_del(entry, "identity");
        json_array_append_new(p->differences, entry);
    }
    p->unlisted += (size_t)json_get_int(result, "count", 0) - json_array_size(differences);
}

static void list_incidental(struct pair *p, const json_t *result)
{
    json_foreach_item(difference, json_object_get(result, "incidental")) {
        const char *path = json_get_str(difference, "path", "");
        json_object_del(difference, "identity");
        json_set_int(difference, "cell", (json_int_t)p->sides[0].cell);
        if (!json_object_get(p->diff->incidental, path))
            json_object_set(p->diff->incidental, path, difference);
    }
}

static void withdraw_result(struct pair *p, const char *name)
{
    struct state_diff *d = p->diff;
    json_t *result = json_object_get(d->results, name);
    if (!result)
        return;
    d->differing -= json_get_int(result, "count", 0) > 0;
    d->exceeding -= json_get_bool(result, "exceeds", 0);
    json_object_set_nocheck(p->withdrawn, name, result);
    json_object_del(d->results, name);
}

static double max_relative_of(json_t *results)
{
    double max = 0;
    const char *name;
    json_t *result;
    json_object_foreach(results, name, result) max =
        fmax(max, json_number_value(json_object_get(result, "max_relative")));
    return max;
}

/* Takes `result`. */
static void add_result(struct pair *p, const char *name, json_t *result, bool is_new)
{
    double relative = json_number_value(json_object_get(result, "max_relative"));
    if (json_object_get(result, "error"))
        skip_variable(p, name, json_get_str(result, "error", ""), true);
    json_t *results = p->diff->results;
    withdraw_result(p, name); /* in case the state lists the name twice */
    p->diff->differing += json_get_int(result, "count", 0) > 0;
    p->diff->exceeding += json_get_bool(result, "exceeds", 0);
    p->max_relative = relative > p->max_relative ? relative : p->max_relative;
    if (is_new) {
        list_differences(p, name, result);
        list_incidental(p, result);
    }
    json_object_set_new_nocheck(results, name, result);
}

static void add_one_sided(struct pair *p, const char *name, int side,
                          const struct state_tree_name *n)
{
    if (p->sides[side].has_extra_cells) {
        skip_variable(
            p, name, side ? "only in B, which ran other cells" : "only in A, which ran other cells",
            false);
        return;
    }
    autofree char *type = xasprintf("<%s>", label_of_text(n->type, strlen(n->type)).text);
    json_t *result =
        json_pack("{s:[{s:s,s:s,s:b,s:s?,s:s?}],s:i,s:b}", "differences", "path",
                  label_of_text(name, strlen(name)).text, "kind", "missing", "exceeds_tolerance", 1,
                  "a", side ? NULL : type, "b", side ? type : NULL, "count", 1, "exceeds", 1);
    add_result(p, name, result, !json_equal(result, json_object_get(p->withdrawn, name)));
}

/* One of the names may be NULL. */
static void compare_variable(struct pair *p, const char *name, const struct state_tree_name *a,
                             const struct state_tree_name *b)
{
    if (!a || !b) {
        add_one_sided(p, name, a == NULL, a ? a : b);
        return;
    }
    if (a->kind == STATE_SEG_MISSING || b->kind == STATE_SEG_MISSING) {
        autofree char *reason = xasprintf("not saved (%s)", *a->reason ? a->reason : b->reason);
        skip_variable(p, name, reason, false);
        return;
    }
    uint32_t roots[] = {(uint32_t)(a - p->graphs[0].names.list),
                        (uint32_t)(b - p->graphs[1].names.list)};
    json_t *known = json_object_get(p->withdrawn, name);
    if (!p->differs[roots[1]] && !strcmp(a->name, b->name))
        return;
    if (known && !p->changed[0][roots[0]] && !p->changed[1][roots[1]])
        add_result(p, name, json_incref(known), false);
    else
        add_result(p, name, value_diff(p->graphs, roots, name, p->diff->options), true);
}

static const struct state_tree_name *find_variable(const struct graph *g, const char *name,
                                                   size_t hint)
{
    struct state_tree_name wanted = {
        .kind = STATE_SEG_NAME, .name = name, .name_len = strlen(name)};
    return state_tree_find(&g->names, &wanted, hint);
}

/* The runs may number their cells differently. Earlier results were compared with their cells. */
static void compare_cell_results(struct pair *p)
{
    autofree char *name_a = xasprintf("_%zu", p->sides[0].cell);
    autofree char *name_b = xasprintf("_%zu", p->sides[1].cell);
    autofree char *name = xasprintf("Out[%zu]", p->sides[0].cell);
    const struct state_tree_name *a = find_variable(&p->graphs[0], name_a, 0);
    const struct state_tree_name *b = find_variable(&p->graphs[1], name_b, 0);
    if ((a || b) && !value_diff_is_ignored(p->diff->options, name))
        compare_variable(p, name, a, b);
}

static void compare_variables(struct pair *p)
{
    const struct state_tree_names *a = &p->graphs[0].names, *b = &p->graphs[1].names;
    autofree unsigned char *matched = xcalloc(b->n + 1, 1);
    for (size_t i = 0, hint = 0; i < a->n; i++) {
        const struct state_tree_name *other = state_tree_find(b, &a->list[i], hint);
        if (other) {
            matched[other - b->list] = 1;
            hint = (size_t)(other - b->list) + 1;
        }
        if (is_compared(p, &a->list[i]))
            compare_variable(p, a->list[i].name, &a->list[i], other);
    }
    for (size_t i = 0; i < b->n; i++)
        if (!matched[i] && is_compared(p, &b->list[i]))
            compare_variable(p, b->list[i].name, NULL, &b->list[i]);
    compare_cell_results(p);
}

/* A page of the tree that cannot be read appears as one entry such as "(64 names)". */
static int check_pages(const struct graph *g, struct err *e)
{
    for (size_t i = 0; i < g->names.n; i++)
        if (g->names.list[i].kind == STATE_SEG_MISSING && g->names.list[i].name[0] == '(')
            return err_set(e, ERR_IO, "%s", g->names.list[i].reason);
    return 0;
}

static unsigned char *mark_changes(const struct graph *before, const struct graph *now)
{
    unsigned char *marks = xcalloc(now->names.n + 1, 1);
    state_tree_changes(&before->names, &now->names, marks);
    return marks;
}

static const struct chunk_id *tree_or_null(const struct chunk_id *tree)
{
    return chunk_id_is_none(tree) ? NULL : tree;
}

static int open_graphs(struct pair *p, const struct chunk_id trees[2], struct err *e)
{
    struct state_diff *d = p->diff;
    struct store *stores[] = {p->sides[0].store, p->sides[1].store};
    for (int side = 0; side < 2; side++) /* this changes how unchanged variables are treated */
        if (p->sides[side].has_extra_cells != d->has_extra_cells[side])
            page_index_reset(d->pages);
    const struct state_tree_filter *filter = page_index_next(d->pages, stores, trees);
    int rc = 0;
    for (int side = 0; side < 2 && rc >= 0; side++) {
        rc = graph_open_filtered(stores[side], tree_or_null(&trees[side]), filter, &p->graphs[side],
                                 e);
        if (rc >= 0)
            rc = check_pages(&p->graphs[side], e);
        if (rc >= 0)
            rc = graph_open_filtered(stores[side], tree_or_null(&d->trees[side]), filter,
                                     &p->previous[side], e);
    }
    if (rc < 0) /* the next pair will be compared with the previous one */
        page_index_reset(d->pages);
    return rc;
}

static void update_results(struct pair *p)
{
    struct state_diff *d = p->diff;
    autofree char *cell_result = xasprintf("Out[%zu]", d->cell);
    withdraw_result(p, cell_result);
    for (int side = 0; side < 2; side++)
        for (size_t i = 0; i < p->previous[side].names.n; i++)
            if (p->previous[side].names.list[i].kind != STATE_SEG_AMBIENT)
                withdraw_result(p, p->previous[side].names.list[i].name);
    compare_variables(p);
    bool lost_max =
        p->max_relative < d->max_relative && max_relative_of(p->withdrawn) >= d->max_relative;
    d->max_relative =
        lost_max ? max_relative_of(d->results) : fmax(d->max_relative, p->max_relative);
}

static json_t *compare_pair(struct pair *p)
{
    struct state_diff *d = p->diff;
    autofree unsigned char *changed_a = mark_changes(&p->previous[0], &p->graphs[0]);
    autofree unsigned char *changed_b = mark_changes(&p->previous[1], &p->graphs[1]);
    autofree unsigned char *differs = mark_changes(&p->graphs[0], &p->graphs[1]);
    autojson json_t *identities = json_object(), *withdrawn = json_object();
    p->changed[0] = changed_a;
    p->changed[1] = changed_b;
    p->differs = differs;
    p->identities = identities;
    p->withdrawn = withdrawn;
    p->differences = json_array();
    update_results(p);
    const char *status = d->differing ? "close" : "identical";
    return json_pack("{s:s,s:I,s:f,s:o,s:I}", "status", d->exceeding ? "different" : status,
                     "differing_variables", (json_int_t)d->differing, "max_relative",
                     d->max_relative, "differences", p->differences, "unlisted",
                     (json_int_t)p->unlisted);
}

int state_diff_next(struct state_diff *d, const struct state_diff_side sides[2], json_t **ret,
                    struct err *e)
{
    struct pair p = {.diff = d, .sides = sides};
    struct chunk_id trees[2] = {0};
    for (int side = 0; side < 2; side++)
        if (sides[side].tree)
            trees[side] = *sides[side].tree;
    int rc = open_graphs(&p, trees, e);
    if (rc >= 0) {
        *ret = compare_pair(&p);
        memcpy(d->trees, trees, sizeof trees);
        d->has_extra_cells[0] = sides[0].has_extra_cells;
        d->has_extra_cells[1] = sides[1].has_extra_cells;
        d->cell = sides[0].cell;
    }
    for (int side = 0; side < 2; side++) {
        graph_close(&p.graphs[side]);
        graph_close(&p.previous[side]);
    }
    return rc < 0 ? rc : 0;
}
