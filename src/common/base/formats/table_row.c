/* Splits text into rows and fields. */
#include <string.h>

#include "base/alloc.h"
#include "base/formats/table_int.h"
#include "base/formats/text.h"

enum field_state { FIELD_START, FIELD_PLAIN, FIELD_QUOTED, FIELD_AFTER_QUOTE };

struct row_builder {
    struct table_row *row;
    char separator;
    bool strict; /* a stray quote is an error, and not part of the text */
    bool unquoted;
    enum field_state state;
    char *field; /* what has been read of the current field */
    size_t len;
    size_t quoted_len; /* FIELD_AFTER_QUOTE: `len` before the quote that may close the field */
    bool skip_field, complete, has_content;
    const char *error;
};

static void end_field(struct row_builder *b)
{
    struct table_row *row = b->row;
    size_t len = b->state == FIELD_AFTER_QUOTE ? b->quoted_len : b->len;
    struct slice field = text_trim((struct slice){b->field, len});
    b->state = FIELD_START;
    b->len = 0;
    if (b->skip_field) {
        b->skip_field = false;
    } else if (row->count == TABLE_COLUMNS_MAX) {
        b->error = "the row has more than 4096 columns";
    } else if (memchr(field.data, 0, field.len)) {
        b->error = "the row contains a zero byte; save the file as CSV in UTF-8";
    } else {
        uint32_t offset = (uint32_t)row->text.len;
        if (buf_append(&row->text, field.data, field.len) < 0 || buf_append(&row->text, "", 1) < 0)
            b->error = "out of memory";
        else
            row->offsets[row->count++] = offset;
        b->has_content |= field.len > 0;
    }
}

/* Returns false at a stray quote in a strict row. */
static bool add_byte(struct row_builder *b, char byte)
{
    bool is_quote = byte == '"' && !b->unquoted, is_blank = byte == ' ' || byte == '\t';
    if (b->state != FIELD_QUOTED && (byte == b->separator || byte == '\n')) {
        end_field(b);
        b->complete = byte == '\n';
        return true;
    }
    switch (b->state) {
    case FIELD_START:
        if (!is_blank)
            b->state = is_quote ? FIELD_QUOTED : FIELD_PLAIN;
        if (is_blank || is_quote)
            return true;
        break;
    case FIELD_PLAIN:
        if (is_quote && b->strict)
            return false;
        break;
    case FIELD_QUOTED:
        if (is_quote) {
            b->state = FIELD_AFTER_QUOTE;
            b->quoted_len = b->len;
        }
        break;
    case FIELD_AFTER_QUOTE:
        if (is_quote && b->len == b->quoted_len + 1) { /* "" stands for the quote already stored */
            b->state = FIELD_QUOTED;
            return true;
        }
        if (!is_blank && b->strict)
            return false;
        if (is_quote)
            b->quoted_len = b->len;
        else if (!is_blank)
            b->state = FIELD_QUOTED;
        break;
    }
    b->field[b->len++] = byte;
    return true;
}

/* The caller has checked the size of the row. Returns false as add_byte() does. */
static bool add_line(struct row_builder *b, struct slice line)
{
    const char *text = line.data;
    b->field = xrealloc(b->field, b->len + line.len + 1);
    for (size_t i = 0; i < line.len; i++)
        if (!add_byte(b, text[i]))
            return false;
    return add_byte(b, '\n');
}

/* Reads at most one byte more than a row may have. */
static struct slice take_line(struct table_cursor *c)
{
    size_t left = (size_t)(c->end - c->pos);
    c->line++;
    return text_next_line(&c->pos, left > TABLE_ROW_MAX + 2 ? c->pos + TABLE_ROW_MAX + 2 : c->end);
}

/* Only a strictly quoted row may span lines; otherwise a stray quote would swallow later rows. */
static struct row_builder parse_row(struct table_cursor *c, struct table_row *row, bool strict)
{
    struct row_builder b = {.row = row,
                            .separator = c->separator,
                            .strict = strict,
                            .unquoted = c->unquoted,
                            .skip_field = c->row_names};
    size_t size = 0;
    buf_clear(&row->text);
    row->count = 0;
    do {
        struct slice line = take_line(c);
        if (size + line.len > TABLE_ROW_MAX)
            b.error = "the row is longer than 1 MiB; check for a missing closing quote";
        else if (!add_line(&b, line))
            break;
        size += line.len + 1;
    } while (strict && !b.complete && !b.error && c->pos < c->end);
    free(STEAL(b.field));
    return b;
}

static bool is_comment(const struct table_cursor *c, const struct table_row *row, const char *raw)
{
    const char *first = table_row_field(row, 0);
    if (*raw == '#')
        return row->count == 1 || (c->end - raw > 1 && raw[1] == ' ');
    return row->count == 1 && text_starts_with(first, "```");
}

int table_row_read(struct table_cursor *cursor, struct table_row *row, const char **why)
{
    while (cursor->pos < cursor->end) {
        struct table_cursor start = *cursor;
        row->line = cursor->line + 1;
        struct row_builder b = parse_row(cursor, row, true);
        if (!b.complete && !b.error) {
            *cursor = start;
            b = parse_row(cursor, row, false);
        }
        if (b.error || !b.complete) {
            *why =
                b.error ? b.error : "a quoted field is not closed; write a quote inside it as \"\"";
            row->count = 0;
            return ERR_PARSE;
        }
        if (b.has_content && !is_comment(cursor, row, start.pos))
            return 1;
    }
    row->count = 0;
    return 0;
}

const char *table_row_field(const struct table_row *row, int column)
{
    return column >= 0 && column < row->count ? row->text.data + row->offsets[column] : "";
}

void table_write_field(struct buf *out, const char *text)
{
    bool formula = strspn(text, "=+-@") && text[1 + strspn(text + 1, "0123456789.")];
    autofree char *field = xasprintf("%s%s", formula ? "'" : "", text);
    if (!strpbrk(field, ",\"\r\n#")) {
        buf_add(out, "%s", field);
        return;
    }
    buf_add(out, "\"");
    for (const char *p = field; *p; p++)
        buf_add(out, "%s%c", *p == '"' ? "\"" : "", *p);
    buf_add(out, "\"");
}
