#include "compare/diff/value_diff.h"

#include <stdio.h>
#include <string.h>

#include "base/alloc.h"
#include "compare/diff/walk.h"
#include "values/label.h"
#include "values/object.h"

#define BOOKKEEPING "library bookkeeping"
#define PATH_MAX_BYTES ((VALUE_DIFF_DEPTH_MAX + 4) * 2 * (LABEL_MAX + 16))

/* How the members of a container appear in a path. */
enum style {
    AS_ITEMS,      /* x[0], x['key'] */
    AS_ATTRIBUTES, /* x.key; tuples only wrap an object's state and add nothing */
};

static void compare_values(struct walk *w, const struct value v[2], enum style style);

/* Not fnmatch(), to which the brackets in a path would be character classes. */
static bool matches_pattern(const char *pattern, const char *text)
{
    const char *star = NULL, *resume = NULL;
    while (*text) {
        if (*pattern == '*') {
            star = ++pattern;
            resume = text;
        } else if (*pattern == *text) {
            pattern++;
            text++;
        } else if (star) {
            pattern = star;
            text = ++resume;
        } else {
            return false;
        }
    }
    return !pattern[strspn(pattern, "*")];
}

bool value_diff_is_ignored(const struct value_diff_options *options, const char *path)
{
    for (const char *const *pattern = options->ignored; pattern && *pattern; pattern++)
        if (matches_pattern(*pattern, path))
            return true;
    return false;
}

bool walk_has_failed(const struct walk *w)
{
    return w->error.code || w->graphs[0].error.code || w->graphs[1].error.code;
}

void walk_truncate_path(struct walk *w, size_t len)
{
    w->path.len = len;
    w->path.data[len] = 0;
}

/* --- differences --------------------------------------------------------------------------- */

static json_t *identify(const struct value v[2], const char *kind)
{
    json_t *identity = json_pack("[s]", kind);
    for (int side = 0; side < 2; side++) {
        const struct state_tree_names *names = &v[side].graph->names;
        const char *name = v[side].segment < names->n ? names->list[v[side].segment].name : "";
        json_array_append_new(identity, json_sprintf("%u %s", v[side].node, name));
    }
    return identity;
}

json_t *walk_add_difference(struct walk *w, const struct value v[2], const char *kind,
                            const char *a, const char *b, bool exceeds)
{
    if (walk_has_failed(w) || value_diff_is_ignored(w->options, buf_str(&w->path)))
        return NULL;
    /* A timing that is absent, or a list of another length, shows that something else happened. */
    bool is_structural =
        !strcmp(kind, "missing") || !strcmp(kind, "length") || !strcmp(kind, "shape");
    const char *incidental = is_structural ? NULL : w->context.incidental;
    if (w->context.in_progress_bar && w->context.in_library)
        incidental = BOOKKEEPING;
    json_t *list = incidental ? w->incidental : w->listed[exceeds];
    w->count += !incidental;
    if (json_array_size(list) == VALUE_DIFF_LISTED_MAX)
        return NULL;
    json_t *entry =
        json_pack("{s:s,s:s,s:b,s:s?,s:s?,s:o}", "path", buf_str(&w->path), "kind", kind,
                  "exceeds_tolerance", exceeds, "a", a, "b", b, "identity", identify(v, kind));
    if (incidental)
        json_set_str(entry, "reason", incidental);
    json_array_append_new(list, entry);
    return entry;
}

static void add_mismatch(struct walk *w, const struct value v[2])
{
    walk_add_difference(w, v, "value", label_of_value(&v[0]).text, label_of_value(&v[1]).text,
                        true);
}

static json_t *integer_list(const int64_t *values, unsigned count)
{
    json_t *list = json_array();
    for (unsigned i = 0; i < count; i++)
        json_array_append_new(list, json_integer(values[i]));
    return list;
}

json_t *walk_add_numbers(struct walk *w, const struct value v[2], const struct array *layout,
                         const struct element_stats *s, const int64_t *index)
{
    if (!s->differing)
        return NULL;
    json_t *entry = walk_add_difference(w, v, "numbers", s->text[0], s->text[1], s->exceeding > 0);
    bool counts = !w->context.incidental && !(w->context.in_progress_bar && w->context.in_library);
    if (s->max_relative > w->max_relative && counts)
        w->max_relative = s->max_relative;
    if (!entry)
        return NULL;
    json_object_update_new(
        entry,
        json_pack("{s:s,s:o,s:o,s:I,s:I,s:I,s:I}", "dtype", layout->type.name, "shape",
                  integer_list(layout->shape, layout->nd), "index", integer_list(index, layout->nd),
                  "elements", (json_int_t)layout->count, "differing", (json_int_t)s->differing,
                  "exceeding", (json_int_t)s->exceeding, "non_finite", (json_int_t)s->non_finite));
    if (layout->type.kind < ELEMENT_SIGNED || s->non_finite == s->differing)
        return entry;
    json_object_set_new(entry, "max_absolute", json_real(s->max_absolute));
    json_object_set_new(entry, "max_relative", json_real(s->max_relative));
    if (layout->type.kind >= ELEMENT_FLOAT)
        json_set_int(entry, "max_ulp", s->max_ulp > INT64_MAX ? INT64_MAX : (int64_t)s->max_ulp);
    return entry;
}

/* --- arrays -------------------------------------------------------------------------------- */

static bool is_text(const struct array *a)
{
    return a->type.kind == ELEMENT_STR || a->type.kind == ELEMENT_BYTES;
}

static char *describe_layout(const struct array *a)
{
    autojson json_t *shape = integer_list(a->shape, a->nd);
    autofree char *text = json_dumps(shape, 0);
    if (is_text(a))
        return xasprintf("%s%s of up to %llu characters", a->type.name, a->nd ? text : "",
                         (unsigned long long)a->type.size / (a->type.kind == ELEMENT_STR ? 4 : 1));
    return xasprintf("%s%s", a->type.name, a->nd ? text : "");
}

/* The longest text of an array sets the size of its elements, so other text often changes it. */
static bool have_matching_elements(const struct array a[2])
{
    if (a[0].type.kind != a[1].type.kind || strcmp(a[0].type.name, a[1].type.name) != 0)
        return false;
    if (a[0].type.size != a[1].type.size && !is_text(&a[0]))
        return false;
    return a[0].nd == a[1].nd && !memcmp(a[0].shape, a[1].shape, a[0].nd * sizeof *a[0].shape);
}

/* False unless both values are arrays. Not inlined, to keep the arrays out of the recursion. */
__attribute__((noinline)) static bool compare_arrays(struct walk *w, const struct value v[2])
{
    struct array arrays[2];
    struct element_stats stats = {0};
    int64_t index[STATE_DIMS_MAX];
    if (!array_from_value(&v[0], &arrays[0]) || !array_from_value(&v[1], &arrays[1]))
        return false;
    if (have_matching_elements(arrays)) {
        if (array_diff(&arrays[0], &arrays[1], &w->options->tolerance, &stats, index, &w->error))
            return true;
        walk_add_numbers(w, v, &arrays[0], &stats, index);
        if (stats.differing || arrays[0].type.size == arrays[1].type.size)
            return true;
    }
    autofree char *a = describe_layout(&arrays[0]), *b = describe_layout(&arrays[1]);
    walk_add_difference(w, v, "shape", a, b, true);
    return true;
}

/* --- containers ---------------------------------------------------------------------------- */

static void compare_child(struct walk *w, const struct value v[2], uint64_t index, enum style style)
{
    compare_values(w, (struct value[]){value_child(&v[0], index), value_child(&v[1], index)},
                   style);
}

struct members { /* a run of children of both values */
    struct value_cursor cursors[2];
    uint64_t counts[2];
};

/* Takes the next counts[side] * width children of each cursor. */
static struct members take_members(struct value_cursor cursors[2], uint64_t a, uint64_t b,
                                   uint64_t width)
{
    struct members m = {{cursors[0], cursors[1]}, {a, b}};
    value_skip(&cursors[0], a * width);
    value_skip(&cursors[1], b * width);
    return m;
}

__attribute__((noinline)) static void add_float_items(struct walk *w, const struct value v[2],
                                                      const struct element_type *type,
                                                      uint64_t count, const struct element_stats *s)
{
    struct array layout = {.type = *type, .nd = 1, .shape = {(int64_t)count}, .count = count};
    walk_add_numbers(w, v, &layout, s, (int64_t[]){(int64_t)s->first});
}

/* The floats of a list are reported together, as the elements of an array are. */
static void compare_sequence(struct walk *w, const struct value v[2], struct members m,
                             enum style style)
{
    static const struct element_type float_type = {"float64", ELEMENT_FLOAT, 8};
    uint64_t count = m.counts[0] < m.counts[1] ? m.counts[0] : m.counts[1];
    struct element_stats floats = {0};
    size_t path_len = w->path.len;
    if (m.counts[0] != m.counts[1]) {
        autofree char *a = xasprintf("%llu", (unsigned long long)m.counts[0]);
        autofree char *b = xasprintf("%llu", (unsigned long long)m.counts[1]);
        walk_add_difference(w, v, "length", a, b, true);
    }
    for (uint64_t i = 0; i < count && !walk_has_failed(w); i++) {
        struct value items[] = {value_next(&m.cursors[0]), value_next(&m.cursors[1])};
        if (style == AS_ITEMS && items[0].rec.op == SOP_FLOAT && items[1].rec.op == SOP_FLOAT) {
            element_compare(&float_type, &w->options->tolerance, items[0].rec.data,
                            items[1].rec.data, 1, i, &floats);
            continue;
        }
        if (style == AS_ITEMS)
            buf_add(&w->path, "[%llu]", (unsigned long long)i);
        compare_values(w, items, style);
        walk_truncate_path(w, path_len);
    }
    add_float_items(w, v, &float_type, count, &floats);
}

struct entry { /* of a mapping; a set's member is both key and value */
    struct value key, value;
    struct label label;
};

static struct entry next_entry(struct value_cursor *c, uint64_t width)
{
    struct entry entry = {.key = value_next(c)};
    entry.value = width == 2 ? value_next(c) : entry.key;
    entry.label = label_of_value(&entry.key);
    return entry;
}

/* Returns the style for the entry's value. PyTorch's registries are left out, as in state_dict().
 */
static enum style push_key(struct walk *w, const struct entry *entry, enum style style)
{
    const struct value *key = &entry->key;
    if (style == AS_ITEMS || key->rec.op != SOP_STR)
        buf_add(&w->path, "[%s]", entry->label.text);
    else if (value_is(key, SOP_STR, "_modules") || value_is(key, SOP_STR, "_parameters") ||
             value_is(key, SOP_STR, "_buffers") || value_is(key, SOP_STR, "__dict__"))
        return AS_ATTRIBUTES;
    else
        buf_add(&w->path, ".%s", label_of_text(key->rec.data, key->rec.len).text);
    return AS_ITEMS;
}

/* Such entries are matched by position, because each run writes to a folder of its own. */
static bool are_own_files(const struct walk *w, const struct entry *a, const struct entry *b)
{
    return w->context.in_library && incidental_is_location(&a->key) &&
           incidental_is_location(&b->key);
}

/* One of the entries may be NULL. */
static void compare_entries(struct walk *w, const struct entry *a, const struct entry *b,
                            enum style style)
{
    size_t path_len = w->path.len;
    const struct entry *any = a ? a : b;
    enum style inner = push_key(w, any, style);
    if (a && b) {
        const char *incidental = w->context.incidental;
        if (are_own_files(w, a, b))
            w->context.incidental = BOOKKEEPING;
        if (a->key.node != a->value.node || a->key.segment != a->value.segment ||
            b->key.node != b->value.node || b->key.segment != b->value.segment)
            compare_values(w, (struct value[]){a->key, b->key}, AS_ITEMS);
        w->context.incidental = incidental;
        struct value values[] = {a->value, b->value};
        if (!incidental)
            w->context.incidental = incidental_by_key(&a->key, values);
        if (!w->context.incidental && style == AS_ATTRIBUTES && w->context.has_library_attributes &&
            incidental_is_bookkeeping(&a->key, values, w->context.in_helper))
            w->context.incidental = BOOKKEEPING;
        compare_values(w, values, inner);
        w->context.incidental = incidental;
    } else {
        struct label label = label_of_value(&any->value);
        walk_add_difference(w, (struct value[]){any->key, any->value}, "missing",
                            a ? label.text : NULL, b ? label.text : NULL, true);
    }
    walk_truncate_path(w, path_len);
}

/* {label: [node of each entry with it]}, after a leading count of the entries already taken. */
static json_t *index_entries(struct value_cursor c, uint64_t count, uint64_t width)
{
    json_t *index = json_object();
    while (count--) {
        uint32_t node = c.node;
        struct label label = next_entry(&c, width).label;
        if (!json_object_get(index, label.text))
            json_object_set_new(index, label.text, json_pack("[i]", 0));
        json_array_append_new(json_object_get(index, label.text), json_integer(node));
    }
    return index;
}

static bool take_entry(json_t *nodes, struct value_cursor c, uint64_t width, struct entry *ret)
{
    json_t *taken = json_array_get(nodes, 0);
    const json_t *node = json_array_get(nodes, (size_t)json_integer_value(taken) + 1);
    if (!node)
        return false;
    json_integer_set(taken, json_integer_value(taken) + 1);
    c.node = (uint32_t)json_integer_value(node);
    *ret = next_entry(&c, width);
    return true;
}

/* Keys are matched by label. Those that share one, such as the tensors that key an optimizer's
 * state, are matched in order. */
static void compare_mapping(struct walk *w, struct members m, uint64_t width, enum style style)
{
    struct entry a, b;
    for (; m.counts[0] && m.counts[1] && !walk_has_failed(w); m.counts[0]--, m.counts[1]--) {
        struct value_cursor next[] = {m.cursors[0], m.cursors[1]};
        a = next_entry(&next[0], width);
        b = next_entry(&next[1], width);
        if (strcmp(a.label.text, b.label.text) != 0 && !(width == 2 && are_own_files(w, &a, &b)))
            break;
        compare_entries(w, &a, &b, style);
        memcpy(m.cursors, next, sizeof next);
    }
    autojson json_t *index = index_entries(m.cursors[1], m.counts[1], width);
    for (; m.counts[0] && !walk_has_failed(w); m.counts[0]--) {
        a = next_entry(&m.cursors[0], width);
        bool found = take_entry(json_object_get(index, a.label.text), m.cursors[1], width, &b);
        compare_entries(w, &a, found ? &b : NULL, style);
    }
    const char *label;
    json_t *nodes;
    json_object_foreach(index, label, nodes)
    {
        while (take_entry(nodes, m.cursors[1], width, &b))
            compare_entries(w, NULL, &b, style);
    }
}

/* --- objects ------------------------------------------------------------------------------- */

static void compare_next(struct walk *w, struct value_cursor c[2], enum style style)
{
    compare_values(w, (struct value[]){value_next(&c[0]), value_next(&c[1])}, style);
}

/* An instance's attributes are inline unless other objects refer to its __dict__. */
static void compare_instance(struct walk *w, const struct value v[2])
{
    struct value_cursor c[] = {value_children(&v[0]), value_children(&v[1])};
    struct members attributes;
    compare_next(w, c, AS_ITEMS);
    for (int side = 0; side < 2; side++) {
        bool shared = v[side].rec.flags & STATE_OBJ_DICT;
        struct value dict = value_child(&v[side], 1);
        attributes.cursors[side] = shared ? value_children(&dict) : c[side];
        attributes.counts[side] = shared ? dict.rec.children / 2 : v[side].rec.a;
        value_skip(&c[side], shared ? 1 : 2 * v[side].rec.a);
    }
    compare_mapping(w, attributes, 2, AS_ATTRIBUTES);
    compare_mapping(w, take_members(c, v[0].rec.b, v[1].rec.b, 2), 2, AS_ATTRIBUTES);
}

static void compare_reduced(struct walk *w, const struct value v[2], enum style style)
{
    struct value_cursor c[] = {value_children(&v[0]), value_children(&v[1])};
    compare_next(w, c, AS_ITEMS);
    compare_next(w, c, AS_ATTRIBUTES);
    compare_sequence(w, v, take_members(c, v[0].rec.a, v[1].rec.a, 1), AS_ITEMS);
    compare_mapping(w, take_members(c, v[0].rec.b, v[1].rec.b, 2), 2, style);
    while (c[0].left || c[1].left)
        compare_next(w, c, AS_ATTRIBUTES);
}

/* NumPy stores a bit generator's state with the SeedSequence that it was created from. No draw
 * depends on that, and it stays random when the state is assigned, as emcee does. */
static bool compare_bit_generators(struct walk *w, const struct value v[2])
{
    struct value states[2];
    for (int side = 0; side < 2; side++) {
        if (v[side].rec.op != SOP_REDUCE || !object_is(&v[side], "__bit_generator_ctor"))
            return false;
        states[side] = object_state(&v[side]);
        if (states[side].rec.op == SOP_TUPLE) /* since NumPy 2 */
            states[side] = value_child(&states[side], 0);
    }
    compare_values(w, states, AS_ATTRIBUTES);
    return true;
}

/* The `index`-th flag of a tensor: lazy conjugation or negation changes what its memory means. */
static bool has_tensor_flag(const struct value *tensor, uint64_t index)
{
    struct value arguments = value_child(tensor, 0), flags = value_child(&arguments, 5);
    return value_child(&flags, index).rec.op == SOP_TRUE;
}

/* What compare_arrays() leaves out: a tensor's gradient and attributes, an unusual dtype. */
static void compare_array_metadata(struct walk *w, const struct value v[2])
{
    if (v[0].rec.op == SOP_MAKE && v[1].rec.op == SOP_MAKE) {
        struct value states[] = {value_child(&v[0], 1), value_child(&v[1], 1)};
        struct members m = {{value_children(&states[0]), value_children(&states[1])},
                            {states[0].rec.children / 2, states[1].rec.children / 2}};
        for (uint64_t flag = 0; flag < 2; flag++)
            if (has_tensor_flag(&v[0], flag) != has_tensor_flag(&v[1], flag))
                walk_add_difference(w, v, "value", "<tensor>", "<conjugated or negated view>",
                                    true);
        compare_mapping(w, m, 2, AS_ATTRIBUTES);
    } else if (v[0].rec.op == SOP_ARRAY && v[1].rec.op == SOP_ARRAY &&
               value_child(&v[0], 0).rec.op != SOP_GLOBAL) {
        compare_child(w, v, 0, AS_ITEMS);
    }
}

/* Arrays of objects, and views whose elements cannot be located: the whole base is compared. */
static void compare_other_arrays(struct walk *w, const struct value v[2])
{
    struct value_cursor c[] = {value_children(&v[0]), value_children(&v[1])};
    if (v[0].rec.nd != v[1].rec.nd || v[0].rec.num != v[1].rec.num ||
        v[0].rec.flags >> 1 != v[1].rec.flags >> 1 ||
        memcmp(v[0].rec.shape, v[1].rec.shape, (size_t)v[0].rec.nd * 16) != 0) {
        walk_add_difference(w, v, "shape", "<ndarray>", "<ndarray of another shape or layout>",
                            true);
        return;
    }
    if (v[0].rec.op == SOP_ARRAY && !(v[0].rec.flags & STATE_ARR_OBJECTS) &&
        (v[0].rec.len || v[1].rec.len || v[0].rec.flags & STATE_ARR_BUFFER))
        err_set(&w->error, ERR_PARSE, "it has an array that does not fit its memory");
    compare_next(w, c, AS_ITEMS);
    compare_sequence(w, v, take_members(c, c[0].left, c[1].left, 1), AS_ITEMS);
}

static bool is_presentation(const struct value *v)
{
    static const char *const packages[] = {"matplotlib",
                                           "mpl_toolkits",
                                           "seaborn",
                                           "tqdm",
                                           "rich",
                                           "ipywidgets",
                                           "ipympl",
                                           "IPython",
                                           "logging",
                                           "tensorboard",
                                           "torch.utils.tensorboard"};
    struct value class = label_find_class(v);
    for (size_t i = 0; class.rec.op == SOP_GLOBAL && i < COUNTOF(packages); i++) {
        size_t len = strlen(packages[i]);
        if (class.rec.len >= len && !memcmp(class.rec.data, packages[i], len) &&
            (class.rec.len == len || class.rec.data[len] == '.'))
            return true;
    }
    return false;
}

/* A library's own progress bar is recognized by the one that it wraps. */
static bool wraps_progress_bar(const struct value *v)
{
    struct value_cursor c = value_children(v);
    while (v->rec.op == SOP_OBJECT && c.left) {
        struct value member = value_next(&c);
        if (object_is_from(&member, "rich|tqdm"))
            return true;
    }
    return false;
}

static bool are_equal_bytes(const uint8_t *a, size_t len_a, const uint8_t *b, size_t len_b)
{
    return len_a == len_b && (!len_a || !memcmp(a, b, len_a));
}

/* Whether the records agree in all but their children and, for arrays, their elements. */
static bool are_same_kind(const struct state_rec *a, const struct state_rec *b)
{
    if (a->op != b->op)
        return false;
    if (a->op == SOP_ARRAY || a->op == SOP_VIEW || a->op == SOP_SET || a->op == SOP_FROZENSET)
        return true;
    return a->num == b->num && are_equal_bytes(a->data, a->len, b->data, b->len) &&
           are_equal_bytes(a->data2, a->len2, b->data2, b->len2);
}

static void compare_members(struct walk *w, const struct value v[2], enum style style)
{
    struct members m = {{value_children(&v[0]), value_children(&v[1])}, {v[0].rec.a, v[1].rec.a}};
    switch (v[0].rec.op) {
    case SOP_TUPLE:
    case SOP_LIST:
        compare_sequence(w, v, m, v[0].rec.op == SOP_TUPLE ? style : AS_ITEMS);
        break;
    case SOP_DICT:
        compare_mapping(w, m, 2, style);
        break;
    case SOP_SET:
    case SOP_FROZENSET:
        compare_mapping(w, m, 1, AS_ITEMS);
        break;
    case SOP_OBJECT:
        compare_instance(w, v);
        break;
    case SOP_REDUCE:
        if (!compare_bit_generators(w, v))
            compare_reduced(w, v, style);
        break;
    case SOP_MAKE:
        if (value_is(&v[0], SOP_MAKE, "code")) /* it holds the name of a temporary file */
            break;
        compare_child(w, v, 0, AS_ATTRIBUTES);
        compare_child(w, v, 1, AS_ATTRIBUTES);
        break;
    case SOP_ARRAY:
    case SOP_VIEW:
        compare_other_arrays(w, v);
        break;
    default:
        break;
    }
}

/* Remembering pairs ends cycles, and reports a shared object under its first path only. */
static bool is_first_visit(struct walk *w, const struct value v[2])
{
    if (!v[0].rec.children || !v[1].rec.children)
        return true;
    int added = pair_set_add(&w->visited, (uint64_t)v[0].segment << 32 | v[0].node,
                             (uint64_t)v[1].segment << 32 | v[1].node);
    if (added < 0)
        err_set(&w->error, added, "there is not enough memory to compare it");
    return added > 0;
}

/* The objects of data libraries and of the notebook hold the user's values, wherever they are. */
static void enter_value(struct walk *w, const struct value v[2])
{
    struct walk_context *context = &w->context;
    if (context->in_library && !context->incidental)
        context->incidental = incidental_by_value(v, w->options->periods);
    if (v->rec.op == SOP_ARRAY || v->rec.op == SOP_VIEW)
        context->in_library = false;
    if (v->rec.op != SOP_OBJECT && v->rec.op != SOP_REDUCE && v->rec.op != SOP_MAKE)
        return;
    /* A Styler only presents the frame that it holds. */
    bool is_styler = object_is(v, "Styler") && object_is_from(v, "pandas");
    bool is_data = label_find_class(v).rec.op == SOP_MAKE ||
                   (!is_styler && object_is_from(v, "numpy|pandas|polars|pyarrow|xarray"));
    context->has_library_attributes = !is_data && object_is_from_library(v);
    context->in_helper = context->in_library || is_styler;
    context->in_library = !is_data && (context->in_library || context->has_library_attributes);
    if (context->has_library_attributes)
        context->in_progress_bar |= context->in_helper && wraps_progress_bar(v);
    else if (is_data)
        context->in_progress_bar = false;
}

static bool compare_frames(struct walk *w, const struct value v[2])
{
    return v->rec.op == SOP_REDUCE && object_is(v, "DataFrame|Series") && frame_diff(w, v);
}

static void compare_values(struct walk *w, const struct value v[2], enum style style)
{
    if (walk_has_failed(w) || value_diff_is_ignored(w->options, buf_str(&w->path)) ||
        !is_first_visit(w, v))
        return;
    if (w->depth == VALUE_DIFF_DEPTH_MAX) {
        err_set(&w->error, ERR_TOO_LARGE, "its objects are nested more than %d deep",
                VALUE_DIFF_DEPTH_MAX);
        return;
    }
    struct walk_context outer = w->context;
    enter_value(w, v);
    w->depth++;
    if (compare_arrays(w, v))
        compare_array_metadata(w, v);
    else if (!are_same_kind(&v[0].rec, &v[1].rec))
        add_mismatch(w, v);
    else if (v[0].rec.children + v[1].rec.children > 0 &&
             !(is_presentation(&v[0]) && is_presentation(&v[1])) && !compare_frames(w, v))
        compare_members(w, v, style);
    w->depth--;
    w->context = outer;
}

void walk_compare(struct walk *w, const struct value v[2])
{
    compare_values(w, v, AS_ITEMS);
}

static struct walk start_walk(struct graph graphs[2], const struct value_diff_options *options)
{
    return (struct walk){.graphs = graphs,
                         .options = options,
                         .path = BUF_INIT(PATH_MAX_BYTES),
                         .listed = {json_array(), json_array()},
                         .incidental = json_array()};
}

static void finish_walk(struct walk *w)
{
    json_decref(w->listed[false]);
    json_decref(w->listed[true]);
    json_decref(w->incidental);
    pair_set_free(&w->visited);
    buf_free(&w->path);
}

bool walk_are_equal(struct walk *w, const struct value v[2])
{
    struct value_diff_options options = {.tolerance = w->options->tolerance};
    struct walk inner = start_walk(w->graphs, &options);
    inner.depth = w->depth;
    buf_add(&inner.path, "label");
    compare_values(&inner, v, AS_ITEMS);
    bool equal = !json_array_size(inner.listed[true]);
    if (inner.error.code && !w->error.code)
        w->error = inner.error;
    finish_walk(&inner);
    return equal;
}

json_t *value_diff(struct graph graphs[2], const uint32_t roots[2], const char *name,
                   const struct value_diff_options *options)
{
    struct walk w = start_walk(graphs, options);
    graphs[0].error.code = graphs[1].error.code = 0;
    buf_add(&w.path, "%s", label_of_text(name, strlen(name)).text);
    compare_values(
        &w, (struct value[]){graph_root(&graphs[0], roots[0]), graph_root(&graphs[1], roots[1])},
        AS_ITEMS);
    bool exceeds = json_array_size(w.listed[true]) > 0;
    json_array_extend(w.listed[true], w.listed[false]);
    json_t *result = json_pack("{s:O,s:O,s:I,s:b,s:f}", "differences", w.listed[true], "incidental",
                               w.incidental, "count", (json_int_t)w.count, "exceeds", exceeds,
                               "max_relative", w.max_relative);
    const struct err *error = w.error.code ? &w.error : &graphs[!graphs[0].error.code].error;
    if (error->code)
        json_set_str(result, "error", label_of_text(error->msg, strlen(error->msg)).text);
    finish_walk(&w);
    return result;
}
