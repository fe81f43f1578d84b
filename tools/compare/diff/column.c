#include "compare/diff/column.h"

#include <math.h>
#include <stdio.h>

#include "base/alloc.h"
#include "base/bytes.h"
#include "base/formats/text.h"
#include "state/tree_bytes.h"

#define STEPS_PER_BYTE 256
#define COLUMN_STEPS 64 /* charged for the memory of a column */
#define VIEW_SIZE 16
#define VIEW_INLINE_MAX 12

struct loaded_buffer {
    struct memory memory;
    struct loaded_buffer *next;
};

/* --- memory -------------------------------------------------------------------------------- */

static void fail(struct arena *a, int code, const char *why)
{
    if (!a->error.code)
        err_set(&a->error, code, "%s", why);
}

void *arena_alloc(struct arena *a, uint64_t count, size_t size)
{
    void *block = count < GRAPH_SEGMENT_MAX * 64 ? calloc(count + 1, size) : NULL;
    if (!block) {
        fail(a, ERR_MEMORY, "there is not enough memory to read it");
        return NULL;
    }
    ARRAY_APPEND(a->blocks, a->count, block);
    return block;
}

/* The columns of a pandas block share one buffer. */
static void load_buffer(struct arena *a, struct memory *m)
{
    for (const struct loaded_buffer *b = a->loaded; b && !m->data; b = b->next)
        if (b->memory.len == m->len && chunk_id_equal(&b->memory.id, &m->id))
            m->data = b->memory.data;
    struct loaded_buffer *b = m->data ? NULL : arena_alloc(a, 1, sizeof *b);
    uint8_t *data = b ? arena_alloc(a, m->len, 1) : NULL;
    if (!data || tree_read_range(m->store, &m->id, (struct tree_range){m->len, 0, m->len}, data,
                                 &a->error) < 0)
        return;
    m->data = data;
    *b = (struct loaded_buffer){*m, a->loaded};
    a->loaded = b;
    a->steps_left += STEPS_PER_BYTE * m->len;
}

const uint8_t *arena_read(struct arena *a, struct memory *m, uint64_t from, uint64_t len)
{
    if (from > m->len || len > m->len - from)
        fail(a, ERR_PARSE, "it has a column that does not fit its memory");
    else if (!len)
        return (const uint8_t *)"";
    if (!a->error.code && !m->data)
        load_buffer(a, m);
    return a->error.code ? NULL : m->data + from;
}

bool arena_spend(struct arena *a, uint64_t steps)
{
    if (steps > a->steps_left)
        fail(a, ERR_TOO_LARGE, "it has a column with far more rows than memory");
    else
        a->steps_left -= steps;
    return !a->error.code;
}

void arena_free(struct arena *a)
{
    for (size_t i = 0; i < a->count; i++)
        free(a->blocks[i]);
    free(a->blocks);
}

/* --- types --------------------------------------------------------------------------------- */

static struct element_type type_named(const char *name)
{
    return *element_type_find((struct slice){name, strlen(name)});
}

bool column_set_type(struct column *c, const char *name)
{
    const struct element_type *type = element_type_find((struct slice){name, strlen(name)});
    if (!type)
        return false;
    c->type = *type;
    snprintf(c->dtype, sizeof c->dtype, "%s", type->name);
    return true;
}

bool column_set_time_type(struct column *c, bool is_duration, struct slice unit)
{
    static const char *const units[] = {"s", "ms", "us", "ns"};
    int64_t ticks = 1;
    for (size_t i = 0; i < COUNTOF(units); i++, ticks *= 1000) {
        if (!unit.len || !text_is_one_of(unit.data, unit.len, units[i]))
            continue;
        c->type = type_named("int64");
        c->ticks_per_second = is_duration ? 0 : ticks;
        snprintf(c->dtype, sizeof c->dtype, "%s[%s]", is_duration ? "timedelta64" : "datetime64",
                 units[i]);
        return true;
    }
    return false;
}

/* --- nested columns ------------------------------------------------------------------------ */

bool column_add_children(struct arena *a, struct column *c, enum column_layout layout,
                         uint64_t count)
{
    c->layout = layout;
    c->child_count = count;
    if (count > UINT32_MAX || !arena_spend(a, COLUMN_STEPS * count))
        return false;
    c->children = arena_alloc(a, count, sizeof *c->children);
    return c->children != NULL;
}

bool column_count_chunk(struct column *whole, struct column *chunk)
{
    chunk->first_row = whole->rows;
    memcpy(whole->dtype, chunk->dtype, sizeof whole->dtype);
    whole->parameters = chunk->parameters;
    whole->ticks_per_second = chunk->ticks_per_second;
    return !__builtin_add_overflow(whole->rows, chunk->rows, &whole->rows);
}

uint32_t column_hash_field(uint32_t hash, struct slice name, const struct column *field)
{
    struct label label = label_of_text(name.data, name.len);
    for (const char *p = label.text; *p; p++)
        hash = 31 * hash + (unsigned char)*p;
    for (const char *p = field->dtype; *p; p++)
        hash = 37 * hash + (unsigned char)*p;
    return hash;
}

void column_set_nested_type(struct column *c, uint32_t hash)
{
    if (c->layout == COLUMN_LIST) {
        struct column item = *c->children;
        snprintf(c->dtype, sizeof c->dtype, "list[%.40s]", item.dtype);
    } else {
        snprintf(c->dtype, sizeof c->dtype, "struct[%u fields, #%08x]", (unsigned)c->child_count,
                 hash);
    }
}

/* --- rows ---------------------------------------------------------------------------------- */

static bool read_bit(struct arena *a, struct memory *bits, uint64_t index)
{
    const uint8_t *byte = arena_read(a, bits, index / 8, 1);
    return byte && *byte >> index % 8 & 1;
}

static void set_number(struct datum *d, struct element_type type, uint64_t bits)
{
    d->kind = DATUM_NUMBER;
    d->type = type;
    put_le64(d->own, bits);
}

static void set_text(struct datum *d, const uint8_t *bytes, uint64_t len)
{
    d->kind = bytes ? DATUM_TEXT : DATUM_MISSING;
    d->bytes = bytes;
    d->count = len;
}

/* Unsigned arithmetic wraps around, and the result is checked before it is used. */
static uint64_t position_of(const struct column *c, uint64_t row)
{
    return (uint64_t)c->start + row * (uint64_t)c->stride;
}

static void get_fixed(struct arena *a, struct column *c, uint64_t row, struct datum *d)
{
    d->type = c->type;
    d->bytes = arena_read(a, &c->data, position_of(c, row), c->type.size);
    if (d->bytes && !(c->has_nat && get_le64(d->bytes) == (uint64_t)1 << 63))
        d->kind = DATUM_NUMBER;
}

static bool is_nan(const uint8_t *bytes)
{
    double number;
    memcpy(&number, bytes, sizeof number);
    return isnan(number);
}

static void get_object(struct arena *a, struct column *c, uint64_t row, struct datum *d)
{
    uint64_t index = position_of(c, row) / sizeof(uint64_t);
    if (index >= c->node_count) {
        fail(a, ERR_PARSE, "it has a column that does not fit its memory");
        return;
    }
    d->object =
        value_next(&(struct value_cursor){c->source.graph, c->source.segment, c->nodes[index], 1});
    const struct state_rec *rec = &d->object.rec;
    bool is_na = rec->op == SOP_GLOBAL && rec->len2 == 2 && !memcmp(rec->data2, "NA", 2);
    struct memory memory;
    if (rec->op == SOP_NONE || is_na || (rec->op == SOP_FLOAT && is_nan(rec->data)))
        d->kind = DATUM_MISSING;
    else if (rec->op == SOP_STR)
        set_text(d, rec->data, rec->len);
    else if (rec->op == SOP_BIGSTR && value_memory(&d->object, &memory))
        set_text(d, arena_read(a, &memory, 0, memory.len), memory.len);
    else if (rec->op == SOP_INT)
        set_number(d, type_named("int64"), (uint64_t)rec->num);
    else if (rec->op == SOP_FLOAT)
        set_number(d, type_named("float64"), get_le64(rec->data));
    else if (rec->op == SOP_TRUE || rec->op == SOP_FALSE)
        set_number(d, type_named("bool"), rec->op == SOP_TRUE);
    else
        d->kind = DATUM_OBJECT;
}

static bool read_extent(struct arena *a, struct column *c, uint64_t row, struct datum *d)
{
    uint64_t width = c->stride == 4 ? 4 : 8;
    const uint8_t *at = arena_read(a, &c->offsets, row * width, 2 * width);
    if (!at)
        return false;
    d->first = width == 4 ? get_le32(at) : get_le64(at);
    d->count = (width == 4 ? get_le32(at + 4) : get_le64(at + 8)) - d->first;
    return true;
}

static void get_view(struct arena *a, struct column *c, uint64_t row, struct datum *d)
{
    const uint8_t *view = arena_read(a, &c->data, row * VIEW_SIZE, VIEW_SIZE);
    if (!view)
        return;
    uint32_t len = get_le32(view), buffer = get_le32(view + 8);
    if (len <= VIEW_INLINE_MAX)
        set_text(d, view + 4, len);
    else if (buffer < c->child_count)
        set_text(d, arena_read(a, &c->children[buffer].data, get_le32(view + 12), len), len);
    else
        fail(a, ERR_PARSE, "it has a column that does not fit its memory");
}

static void get_decoded(struct arena *a, struct column *c, uint64_t row, struct datum *d)
{
    struct datum code;
    uint8_t wide[8] = {0};
    column_get(a, &c->children[0], row, &code);
    if (code.kind != DATUM_NUMBER || code.type.size > sizeof wide)
        return;
    memcpy(wide, datum_bytes(&code), code.type.size);
    if (code.type.kind != ELEMENT_SIGNED || wide[code.type.size - 1] < 0x80)
        column_get(a, &c->children[1], get_le64(wide), d);
}

static void get_from_chunk(struct arena *a, struct column *c, uint64_t row, struct datum *d)
{
    uint64_t low = 0, high = c->child_count;
    while (high - low > 1) {
        uint64_t middle = low + (high - low) / 2;
        *(c->children[middle].first_row <= row ? &low : &high) = middle;
    }
    column_get(a, &c->children[low], row - c->children[low].first_row, d);
}

static bool is_present(struct arena *a, struct column *c, uint64_t row)
{
    struct datum masked;
    if (row >= c->rows)
        fail(a, ERR_PARSE, "it refers to a row that its column does not have");
    if (!arena_spend(a, 1))
        return false;
    if (!c->mask)
        return !c->validity.len || read_bit(a, &c->validity, row + c->skipped);
    column_get(a, c->mask, row, &masked);
    return masked.kind == DATUM_NUMBER && !*datum_bytes(&masked);
}

void column_get(struct arena *a, struct column *c, uint64_t row, struct datum *ret)
{
    ret->kind = DATUM_MISSING;
    ret->column = c;
    ret->bytes = NULL;
    if (!is_present(a, c, row))
        return;
    ret->first = row += c->skipped;
    switch (c->layout) {
    case COLUMN_FIXED:
        get_fixed(a, c, row, ret);
        break;
    case COLUMN_RANGE:
        set_number(ret, c->type, position_of(c, row));
        break;
    case COLUMN_OBJECTS:
        get_object(a, c, row, ret);
        break;
    case COLUMN_BITS:
        set_number(ret, c->type, read_bit(a, &c->data, row));
        break;
    case COLUMN_TEXT:
        if (read_extent(a, c, row, ret))
            set_text(ret, arena_read(a, &c->data, ret->first, ret->count), ret->count);
        break;
    case COLUMN_VIEWS:
        get_view(a, c, row, ret);
        break;
    case COLUMN_LIST:
        ret->first = row * (uint64_t)c->start;
        ret->count = (uint64_t)c->start;
        if (!c->stride || read_extent(a, c, row, ret))
            ret->kind = DATUM_LIST;
        break;
    case COLUMN_STRUCT:
        ret->kind = DATUM_STRUCT;
        break;
    case COLUMN_CODES:
        get_decoded(a, c, row, ret);
        break;
    case COLUMN_CHUNKS:
        get_from_chunk(a, c, row, ret);
        break;
    case COLUMN_NULLS:
    case COLUMN_OTHER:
        break;
    }
}

uint64_t datum_length(const struct datum *d)
{
    return d->kind == DATUM_LIST ? d->count : d->column->child_count;
}

void datum_item(struct arena *a, const struct datum *d, uint64_t index, struct datum *ret)
{
    if (d->kind == DATUM_LIST)
        column_get(a, d->column->children, d->first + index, ret);
    else
        column_get(a, &d->column->children[index], d->first, ret);
}
