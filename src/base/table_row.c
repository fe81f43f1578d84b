/* Splits text into rows and fields. This is the only file that uses libcsv. */
#include <csv.h>
#include <string.h>

#include "base/alloc.h"
#include "base/table_int.h"
#include "base/text.h"

struct row_builder {
    struct table_row *row;
    bool skip_field, complete, has_content;
    const char *error;
};

static void on_field(void *data, size_t len, void *arg)
{
    struct row_builder *b = arg;
    struct table_row *row = b->row;
    struct slice field = text_trim((struct slice){len ? data : "", len});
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

static void on_row_end(int terminator, void *arg)
{
    (void)terminator;
    ((struct row_builder *)arg)->complete = true;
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
    struct row_builder b = {.row = row, .skip_field = c->row_names};
    struct csv_parser parser;
    size_t size = 0;
    buf_clear(&row->text);
    row->count = 0;
    csv_init(&parser, CSV_REPALL_NL | (strict ? CSV_STRICT : 0));
    csv_set_delim(&parser, (unsigned char)c->separator);
    do {
        struct slice line = take_line(c);
        csv_set_blk_size(&parser, size + line.len + 16);
        if (size + line.len > TABLE_ROW_MAX)
            b.error = "the row is longer than 1 MiB; check for a missing closing quote";
        else if (csv_parse(&parser, line.data, line.len, on_field, on_row_end, &b) != line.len ||
                 csv_parse(&parser, "\n", 1, on_field, on_row_end, &b) != 1)
            break;
        size += line.len + 1;
    } while (strict && !b.complete && !b.error && c->pos < c->end);
    csv_free(&parser);
    return b;
}

static bool is_comment(const struct table_cursor *c, const struct table_row *row, const char *raw)
{
    const char *first = table_row_field(row, 0);
    if (*raw == '#')
        return row->count == 1 || (c->end - raw > 1 && raw[1] == ' ');
    return row->count == 1 && !strncmp(first, "```", 3);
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
    size_t len = strlen(field), capacity = 2 * len + 2;
    autofree char *quoted = xmalloc(capacity);
    len = csv_write(quoted, capacity, field, len);
    buf_add(out, "%.*s", (int)len, quoted);
}
