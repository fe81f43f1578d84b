#include "compare/state_diff.h"

#include <stdio.h>
#include <string.h>

#include "base/alloc.h"
#include "compare/label.h"

struct state_diff {
    const struct value_diff_options *options;
    struct graph previous[2];
    json_t *results; /* of value_diff() for the previous pair, by variable */
    json_t *skipped;
};

struct pair { /* the comparison of one pair of states */
    struct state_diff *diff;
    const struct state_diff_side *sides;
    struct graph graphs[2];
    unsigned char *changed[2]; /* for each name: since the previous pair */
    unsigned char *differs;    /* for each name of B: in its chunks from A */
    json_t *results, *differences, *identities;
    size_t differing, unlisted;
    bool exceeds;
    double max_relative;
};

struct state_diff *state_diff_new(const struct value_diff_options *options)
{
    struct state_diff *d = xcalloc(1, sizeof *d);
    d->options = options;
    d->skipped = json_object();
    return d;
}

void state_diff_free(struct state_diff *d)
{
    graph_close(&d->previous[0]);
    graph_close(&d->previous[1]);
    json_decref(d->results);
    json_decref(d->skipped);
    free(d);
}

json_t *state_diff_skipped(const struct state_diff *d)
{
    return d->skipped;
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
    json_t *differences = json_object_get(result, "differences"), *difference;
    size_t i;
    json_array_foreach(differences, i, difference)
    {
        const json_t *identity = json_object_get(difference, "identity");
        autofree char *key = identity ? json_text(identity) : xstrdup(name);
        if (json_object_get(p->identities, key))
            continue;
        json_object_set_new(p->identities, key, json_true());
        json_t *entry = json_pack("{s:s}", "variable", label_of_text(name, strlen(name)).text);
        json_object_update(entry, difference);
        json_object_del(entry, "identity");
        json_array_append_new(p->differences, entry);
    }
    p->unlisted += (size_t)json_get_int(result, "count", 0) - json_array_size(differences);
}

/* Takes `result`. */
static void add_result(struct pair *p, const char *name, json_t *result, bool is_new)
{
    double relative = json_number_value(json_object_get(result, "max_relative"));
    if (json_object_get(result, "error"))
        skip_variable(p, name, json_get_str(result, "error", ""), true);
    p->differing += json_get_int(result, "count", 0) > 0;
    p->exceeds |= json_get_bool(result, "exceeds", 0);
    p->max_relative = relative > p->max_relative ? relative : p->max_relative;
    if (is_new)
        list_differences(p, name, result);
    json_object_set_new(p->results, name, result);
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
    add_result(p, name, result, !json_equal(result, json_object_get(p->diff->results, name)));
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
    json_t *known = json_object_get(p->diff->results, name);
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

int state_diff_next(struct state_diff *d, const struct state_diff_side sides[2], json_t **ret,
                    struct err *e)
{
    struct pair p = {.diff = d, .sides = sides};
    int rc = graph_open(sides[0].store, sides[0].tree, &p.graphs[0], e);
    if (rc < 0 || (rc = graph_open(sides[1].store, sides[1].tree, &p.graphs[1], e)) < 0 ||
        (rc = check_pages(&p.graphs[0], e)) < 0 || (rc = check_pages(&p.graphs[1], e)) < 0) {
        graph_close(&p.graphs[0]);
        graph_close(&p.graphs[1]);
        return rc;
    }
    p.changed[0] = mark_changes(&d->previous[0], &p.graphs[0]);
    p.changed[1] = mark_changes(&d->previous[1], &p.graphs[1]);
    p.differs = mark_changes(&p.graphs[0], &p.graphs[1]);
    p.identities = json_object();
    p.results = json_object();
    p.differences = json_array();
    compare_variables(&p);
    for (int side = 0; side < 2; side++) {
        free(p.changed[side]);
        graph_unload(&p.graphs[side]);
        graph_close(&d->previous[side]);
        d->previous[side] = p.graphs[side];
    }
    free(p.differs);
    json_decref(p.identities);
    json_decref(d->results);
    d->results = p.results;
    *ret = json_pack("{s:s,s:I,s:f,s:o,s:I}", "status",
                     p.exceeds     ? "different"
                     : p.differing ? "close"
                                   : "identical",
                     "differing_variables", (json_int_t)p.differing, "max_relative", p.max_relative,
                     "differences", p.differences, "unlisted", (json_int_t)p.unlisted);
    return 0;
}
