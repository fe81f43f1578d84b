/* Compares frames by the labels of their columns and rows. */
#include <string.h>

#include "base/alloc.h"
#include "base/formats/number.h"
#include "compare/diff/frame.h"
#include "compare/diff/walk.h"

#define UNMATCHED UINT64_MAX
#define STEPS_PER_COLUMN ((uint64_t)1 << 20) /* for columns that are small enough to be inline */
#define HASHED_DEPTH 3
#define HASHED_CHILDREN 8

struct diff {
    struct walk *walk;
    const struct value *values;
    struct arena arena;
    struct frame frames[2];
    size_t path_len; /* of the frame itself */
};

struct matching {   /* of the labels of an axis */
    uint64_t *rows; /* B's row for each of A, or UNMATCHED; NULL if they correspond in order */
    uint64_t count; /* of A's rows to consider */
    uint64_t unmatched[2], first_unmatched[2];
    uint64_t first_moved; /* A's first row that precedes its predecessor in B, or UNMATCHED */
    bool *taken;          /* for each row of B, if there are `rows` */
};

struct tally {
    struct element_stats numbers;
    struct element_type type;                       /* of the numbers that differ */
    uint64_t others;                                /* differences that have no magnitude */
    uint64_t compared, differing, exceeding, first; /* rows */
};

static bool has_failed(const struct diff *d)
{
    return d->arena.error.code || walk_has_failed(d->walk);
}

/* --- rows ---------------------------------------------------------------------------------- */

static void compare_data(struct diff *d, const struct datum x[2], struct tally *t)
{
    bool same = x[0].kind == x[1].kind;
    if (same && x[0].kind == DATUM_NUMBER) {
        uint64_t before = t->numbers.differing;
        same = x[0].type.kind == x[1].type.kind && x[0].type.size == x[1].type.size;
        if (same)
            element_compare(&x[0].type, &d->walk->options->tolerance, datum_bytes(&x[0]),
                            datum_bytes(&x[1]), 1, 0, &t->numbers);
        if (t->numbers.differing > before)
            t->type = x[0].type;
    } else if (same && x[0].kind == DATUM_TEXT) {
        same = x[0].count == x[1].count &&
               (!x[0].count || !memcmp(x[0].bytes, x[1].bytes, x[0].count));
    } else if (same && x[0].kind == DATUM_OBJECT) {
        same = walk_are_equal(d->walk, (struct value[]){x[0].object, x[1].object});
    } else if (same && x[0].kind != DATUM_MISSING) {
        same = datum_length(&x[0]) == datum_length(&x[1]);
        for (uint64_t i = 0; same && i < datum_length(&x[0]) && !has_failed(d); i++) {
            struct datum items[2];
            datum_item(&d->arena, &x[0], i, &items[0]);
            datum_item(&d->arena, &x[1], i, &items[1]);
            compare_data(d, items, t);
        }
    }
    t->others += !same;
}

static void tally_row(struct diff *d, const struct datum x[2], uint64_t row, struct tally *t)
{
    uint64_t differing = t->others + t->numbers.differing;
    uint64_t exceeding = t->others + t->numbers.exceeding;
    compare_data(d, x, t);
    bool exceeds = t->others + t->numbers.exceeding > exceeding;
    t->compared++;
    if (t->others + t->numbers.differing == differing)
        return;
    if (!t->differing || (exceeds && !t->exceeding))
        t->first = row;
    t->differing++;
    t->exceeding += exceeds;
}

static void get_pair(struct diff *d, struct column *c[2], uint64_t a, uint64_t b, struct datum x[2])
{
    column_get(&d->arena, c[0], a, &x[0]);
    column_get(&d->arena, c[1], b, &x[1]);
}

/* --- labels -------------------------------------------------------------------------------- */

static uint64_t hash_bytes(uint64_t hash, const void *data, size_t len)
{
    for (size_t i = 0; i < len; i++)
        hash = (hash ^ ((const uint8_t *)data)[i]) * 0x100000001b3;
    return hash + 1;
}

/* Enough for the usual labels: tuples, dates and timestamps. */
static uint64_t hash_object(uint64_t hash, const struct value *v, int depth)
{
    hash = hash_bytes(hash, &v->rec.num, sizeof v->rec.num);
    hash = hash_bytes(hash, v->rec.data, v->rec.len);
    if (!depth || (v->rec.op != SOP_TUPLE && v->rec.op != SOP_REDUCE))
        return hash;
    struct value_cursor c = value_children(v);
    for (int i = 0; c.left && i < HASHED_CHILDREN; i++) {
        struct value child = value_next(&c);
        hash = hash_object(hash, &child, depth - 1);
    }
    return hash;
}

static uint64_t hash_datum(struct arena *a, uint64_t hash, const struct datum *x)
{
    if (x->kind == DATUM_NUMBER || x->kind == DATUM_TEXT)
        return hash_bytes(hash, datum_bytes(x), x->kind == DATUM_TEXT ? x->count : x->type.size);
    if (x->kind == DATUM_OBJECT)
        return hash_object(hash, &x->object, HASHED_DEPTH);
    for (uint64_t i = 0; x->kind != DATUM_MISSING && i < datum_length(x) && !a->error.code; i++) {
        struct datum item;
        datum_item(a, x, i, &item);
        hash = hash_datum(a, hash, &item);
    }
    return hash;
}

struct hashed_row {
    uint64_t hash, row;
};

static int compare_hashed(const void *left, const void *right)
{
    const struct hashed_row *a = left, *b = right;
    if (a->hash != b->hash)
        return COMPARE(a->hash, b->hash);
    return COMPARE(a->row, b->row);
}

static struct hashed_row *sort_labels(struct arena *a, struct column *labels)
{
    struct hashed_row *rows =
        arena_spend(a, labels->rows) ? arena_alloc(a, labels->rows, sizeof *rows) : NULL;
    for (uint64_t row = 0; rows && row < labels->rows; row++) {
        struct datum label;
        column_get(a, labels, row, &label);
        rows[row] = (struct hashed_row){hash_datum(a, 0xcbf29ce484222325, &label), row};
    }
    if (rows)
        qsort(rows, labels->rows, sizeof *rows, compare_hashed);
    return rows;
}

static bool are_same_labels(struct diff *d, struct column *labels[2], uint64_t a, uint64_t b)
{
    struct tally t = {0};
    struct datum x[2];
    get_pair(d, labels, a, b, x);
    compare_data(d, x, &t);
    return !t.others && !t.numbers.exceeding;
}

static void count_unmatched(struct matching *m, struct column *labels[2])
{
    for (uint64_t row = 0, previous = 0; row < labels[0]->rows; row++) {
        if (m->rows[row] == UNMATCHED) {
            m->first_unmatched[0] = m->unmatched[0]++ ? m->first_unmatched[0] : row;
            continue;
        }
        if (m->rows[row] < previous && m->first_moved == UNMATCHED)
            m->first_moved = row;
        previous = m->rows[row];
    }
    for (uint64_t row = 0; row < labels[1]->rows; row++)
        if (!m->taken[row])
            m->first_unmatched[1] = m->unmatched[1]++ ? m->first_unmatched[1] : row;
}

/* Repeated labels are matched in order. */
static void match_by_hash(struct diff *d, struct column *labels[2], struct matching *m)
{
    const struct hashed_row *a = sort_labels(&d->arena, labels[0]),
                            *b = sort_labels(&d->arena, labels[1]);
    if (!a || !b)
        return;
    m->count = labels[0]->rows;
    m->rows = arena_alloc(&d->arena, m->count, sizeof *m->rows);
    m->taken = arena_alloc(&d->arena, labels[1]->rows, sizeof *m->taken);
    if (!m->rows || !m->taken)
        return;
    for (uint64_t i = 0, k = 0; i < m->count; i++) {
        while (k < labels[1]->rows && b[k].hash < a[i].hash)
            k++;
        m->rows[a[i].row] = UNMATCHED;
        if (k < labels[1]->rows && b[k].hash == a[i].hash &&
            are_same_labels(d, labels, a[i].row, b[k].row)) {
            m->rows[a[i].row] = b[k].row;
            m->taken[b[k++].row] = true;
        }
    }
    count_unmatched(m, labels);
}

static bool are_compatible(struct column *c[2])
{
    const char *a = c[0]->dtype, *b = c[1]->dtype;
    /* Text is the same whether Python or Arrow holds it. */
    return !strcmp(a, b) || (!strcmp(a, "str") && !strcmp(b, "object")) ||
           (!strcmp(a, "object") && !strcmp(b, "str"));
}

/* Not valid if the comparison has failed. */
static struct matching match_labels(struct diff *d, struct column *labels[2])
{
    const struct column *a = labels[0], *b = labels[1];
    struct matching m = {.count = a->rows < b->rows ? a->rows : b->rows, .first_moved = UNMATCHED};
    bool same_range = a->layout == COLUMN_RANGE && b->layout == COLUMN_RANGE &&
                      a->start == b->start && a->stride == b->stride;
    uint64_t row = same_range ? m.count : 0;
    while (row < m.count && !has_failed(d) && are_same_labels(d, labels, row, row))
        row++;
    if (row < m.count) {
        match_by_hash(d, labels, &m);
        return m;
    }
    for (int side = 0; side < 2; side++) {
        m.unmatched[side] = labels[side]->rows - m.count;
        m.first_unmatched[side] = m.count;
    }
    return m;
}

/* --- differences --------------------------------------------------------------------------- */

/* All differences of a frame have the same values, so their paths within it tell them apart. */
static json_t *identify_part(const struct diff *d, json_t *entry)
{
    json_array_append_new(json_object_get(entry, "identity"),
                          json_string(d->walk->path.data + d->path_len));
    return entry;
}

static json_t *add_difference(struct diff *d, const char *suffix, const char *kind, const char *a,
                              const char *b)
{
    size_t len = d->walk->path.len;
    buf_add(&d->walk->path, "%s", suffix);
    json_t *entry = identify_part(d, walk_add_difference(d->walk, d->values, kind, a, b, true));
    walk_truncate_path(d->walk, len);
    return entry;
}

/* A zeroed value reads as None. */
static void compare_part(struct diff *d, const char *suffix, struct value a, struct value b)
{
    size_t len = d->walk->path.len;
    if (a.rec.op == SOP_NONE && b.rec.op == SOP_NONE)
        return;
    a.graph = d->values[0].graph;
    b.graph = d->values[1].graph;
    if (a.rec.op == SOP_NONE || b.rec.op == SOP_NONE) {
        add_difference(d, suffix, "value", label_of_value(&a).text, label_of_value(&b).text);
        return;
    }
    buf_add(&d->walk->path, "%s", suffix);
    walk_compare(d->walk, (struct value[]){a, b});
    walk_truncate_path(d->walk, len);
}

static uint64_t row_in_b(const struct matching *m, uint64_t row)
{
    return m->rows ? m->rows[row] : row;
}

static void add_tally(struct diff *d, struct column *c[2], const struct matching *rows,
                      const struct tally *t)
{
    struct label a = column_label(&d->arena, c[0], t->first);
    struct label b = column_label(&d->arena, c[1], row_in_b(rows, t->first));
    struct array layout = {
        .type = t->type, .nd = 1, .shape = {(int64_t)t->compared}, .count = t->compared};
    if (c[0]->ticks_per_second) /* a distance in ticks would mean little */
        layout.type.kind = ELEMENT_OPAQUE;
    json_t *entry = t->others
                        ? walk_add_difference(d->walk, d->values, "value", a.text, b.text, true)
                        : walk_add_numbers(d->walk, d->values, &layout, &t->numbers,
                                           (int64_t[]){(int64_t)t->first});
    if (!identify_part(d, entry))
        return;
    json_object_update_new(
        entry,
        json_pack("{s:s,s:s,s:s,s:s,s:I,s:I,s:I}", "a", a.text, "b", b.text, "dtype", c[0]->dtype,
                  "row", column_label(&d->arena, &d->frames[0].index, t->first).text, "elements",
                  (json_int_t)t->compared, "differing", (json_int_t)t->differing, "exceeding",
                  (json_int_t)t->exceeding));
}

/* --- columns ------------------------------------------------------------------------------- */

/* False unless the rows are plain numbers at increasing addresses within the memory. */
static bool view_as_array(struct arena *arena, struct column *c, uint64_t count, struct array *a)
{
    uint64_t end;
    if (c->layout != COLUMN_FIXED || c->mask || c->validity.len || c->has_nat || c->skipped ||
        c->start < 0 || c->stride <= 0 || !count ||
        __builtin_mul_overflow(count - 1, c->stride, &end) ||
        __builtin_add_overflow(end, (uint64_t)c->start + c->type.size, &end) || end > c->data.len)
        return false;
    /* Interleaved columns would each read the whole block again. */
    if ((uint64_t)c->stride != c->type.size && !arena_read(arena, &c->data, 0, end))
        return false;
    *a = (struct array){.type = c->type,
                        .memory = c->data,
                        .nd = 1,
                        .shape = {(int64_t)count},
                        .strides = {c->stride},
                        .offset = c->start,
                        .count = count,
                        .low = (uint64_t)c->start,
                        .high = end};
    return true;
}

/* Skips the pieces of large columns that are equal. Not inlined, to keep the arrays out of the
 * recursion. */
__attribute__((noinline)) static bool tally_arrays(struct diff *d, struct column *c[2],
                                                   uint64_t count, struct tally *t)
{
    struct array a, b;
    int64_t index[STATE_DIMS_MAX];
    if (!view_as_array(&d->arena, c[0], count, &a) || !view_as_array(&d->arena, c[1], count, &b) ||
        a.type.size != b.type.size)
        return false;
    if (array_diff(&a, &b, &d->walk->options->tolerance, &t->numbers, index, &d->arena.error) < 0)
        return true;
    t->type = a.type;
    t->compared = count;
    t->differing = t->numbers.differing;
    t->exceeding = t->numbers.exceeding;
    t->first = t->numbers.first;
    return true;
}

/* Python objects get a path of their own, so that the difference is located within them. */
static void compare_objects(struct diff *d, uint64_t row, const struct datum x[2])
{
    autofree char *suffix =
        xasprintf(".loc[%s]", column_label(&d->arena, &d->frames[0].index, row).text);
    compare_part(d, suffix, x[0].object, x[1].object);
}

static void compare_rows(struct diff *d, struct column *c[2], const struct matching *rows)
{
    struct tally t = {0};
    bool done = !rows->rows && tally_arrays(d, c, rows->count, &t);
    for (uint64_t row = 0; !done && row < rows->count && !has_failed(d); row++) {
        struct datum x[2];
        if (row_in_b(rows, row) == UNMATCHED)
            continue;
        get_pair(d, c, row, row_in_b(rows, row), x);
        if (x[0].kind == DATUM_OBJECT && x[1].kind == DATUM_OBJECT) {
            compare_objects(d, row, x);
            t.compared++;
        } else {
            tally_row(d, x, row, &t);
        }
    }
    if (t.differing && !has_failed(d))
        add_tally(d, c, rows, &t);
}

/* The categories of pandas determine its codes, groups and dummies; those of Polars are layout. */
static void compare_categories(struct diff *d, struct column *c[2])
{
    if (c[0]->layout != COLUMN_CODES || c[1]->layout != COLUMN_CODES)
        return;
    struct column lists[2];
    for (int side = 0; side < 2; side++)
        lists[side] = (struct column){.layout = COLUMN_LIST,
                                      .rows = 1,
                                      .children = &c[side]->children[1],
                                      .start = (int64_t)c[side]->children[1].rows};
    if (!are_same_labels(d, (struct column *[]){&lists[0], &lists[1]}, 0, 0))
        add_difference(d, ".cat.categories", "value", column_label(&d->arena, &lists[0], 0).text,
                       column_label(&d->arena, &lists[1], 0).text);
}

static void compare_column(struct diff *d, struct column *c[2], const struct matching *rows)
{
    d->arena.steps_left += STEPS_PER_COLUMN;
    if (c[0]->layout == COLUMN_OTHER && c[1]->layout == COLUMN_OTHER) {
        compare_part(d, ".array", c[0]->source, c[1]->source);
    } else if (!are_compatible(c)) {
        add_difference(d, ".dtype", "value", *c[0]->dtype ? c[0]->dtype : "another type",
                       *c[1]->dtype ? c[1]->dtype : "another type");
    } else {
        compare_rows(d, c, rows);
        compare_part(d, ".dtype", c[0]->parameters, c[1]->parameters);
        compare_categories(d, c);
    }
}

static void push_column(struct diff *d, int side, uint64_t column)
{
    struct frame *f = &d->frames[side];
    if (!f->is_series)
        buf_add(&d->walk->path, "[%s]", column_label(&d->arena, &f->names, column).text);
}

static bool is_timing(struct diff *d, uint64_t column)
{
    struct datum name;
    column_get(&d->arena, &d->frames[0].names, column, &name);
    return name.kind == DATUM_TEXT &&
           incidental_is_known_timing((struct slice){name.bytes, name.count});
}

static void add_missing_column(struct diff *d, int side, uint64_t column)
{
    push_column(d, side, column);
    add_difference(d, "", "missing", side ? NULL : "<column>", side ? "<column>" : NULL);
    walk_truncate_path(d->walk, d->path_len);
}

static void compare_columns(struct diff *d, const struct matching *columns,
                            const struct matching *rows)
{
    struct walk *w = d->walk;
    struct frame *a = &d->frames[0], *b = &d->frames[1];
    const char *incidental = w->context.incidental;
    for (uint64_t i = 0; i < a->names.rows && !has_failed(d); i++) {
        uint64_t other = i < columns->count ? row_in_b(columns, i) : UNMATCHED;
        if (other == UNMATCHED) {
            add_missing_column(d, 0, i);
            continue;
        }
        push_column(d, 0, i);
        w->context.incidental = is_timing(d, i) ? "timing" : incidental;
        if (!value_diff_is_ignored(w->options, buf_str(&w->path)))
            compare_column(d, (struct column *[]){&a->columns[i], &b->columns[other]}, rows);
        w->context.incidental = incidental;
        walk_truncate_path(w, d->path_len);
    }
    for (uint64_t i = 0; i < b->names.rows && !has_failed(d); i++)
        if (columns->rows ? !columns->taken[i] : i >= columns->count)
            add_missing_column(d, 1, i);
}

/* --- frames -------------------------------------------------------------------------------- */

static void add_unmatched_rows(struct diff *d, const struct matching *rows)
{
    struct label first[2];
    for (int side = 0; side < 2; side++)
        if (rows->unmatched[side])
            first[side] =
                column_label(&d->arena, &d->frames[side].index, rows->first_unmatched[side]);
    json_t *entry = add_difference(d, d->frames[0].has_index ? ".index" : "", "rows",
                                   rows->unmatched[0] ? first[0].text : NULL,
                                   rows->unmatched[1] ? first[1].text : NULL);
    if (entry)
        json_object_set_new(
            entry, "unmatched",
            json_pack("[II]", (json_int_t)rows->unmatched[0], (json_int_t)rows->unmatched[1]));
}

/* Shows the first position at which the labels differ. */
static void add_order(struct diff *d, const char *suffix, struct column *labels[2],
                      const struct matching *m)
{
    uint64_t row = 0;
    while (m->rows[row] == row)
        row++;
    add_difference(d, suffix, "order", column_label(&d->arena, labels[0], row).text,
                   column_label(&d->arena, labels[1], row).text);
}

static void compare_frames(struct diff *d)
{
    struct frame *a = &d->frames[0], *b = &d->frames[1];
    struct column *index[] = {&a->index, &b->index}, *names[] = {&a->names, &b->names};
    struct matching rows = match_labels(d, index), columns = match_labels(d, names);
    if (has_failed(d))
        return;
    if (rows.unmatched[0] || rows.unmatched[1])
        add_unmatched_rows(d, &rows);
    if (rows.first_moved != UNMATCHED) /* a shuffle changes what is computed from the frame */
        add_order(d, ".index", index, &rows);
    compare_columns(d, &columns, &rows);
    if (!are_compatible(index) && a->index.rows && b->index.rows)
        add_difference(d, ".index.dtype", "value", a->index.dtype, b->index.dtype);
    else
        compare_part(d, ".index.dtype", a->index.parameters, b->index.parameters);
    compare_part(d, ".name", a->name, b->name);
    compare_part(d, ".index.names", a->index_names, b->index_names);
    compare_part(d, ".columns.names", a->column_names, b->column_names);
    compare_part(d, ".attrs", a->attrs, b->attrs);
    d->walk->context.incidental = "column order";
    if (columns.first_moved != UNMATCHED)
        add_order(d, ".columns", names, &columns);
}

bool frame_diff(struct walk *w, const struct value v[2])
{
    autofree struct diff *d = xcalloc(1, sizeof *d);
    *d = (struct diff){.walk = w, .values = v, .arena = ARENA_INIT, .path_len = w->path.len};
    struct frame *f = d->frames;
    bool known = true;
    for (int side = 0; side < 2 && known; side++)
        known = frame_from_pandas(&d->arena, &v[side], &f[side]) ||
                frame_from_polars(&d->arena, &v[side], &f[side]);
    known = known && f[0].is_series == f[1].is_series && f[0].has_index == f[1].has_index;
    if (known)
        compare_frames(d);
    bool failed = d->arena.error.code != 0;
    if (failed && !w->error.code)
        w->error = d->arena.error;
    arena_free(&d->arena);
    return known || failed;
}
