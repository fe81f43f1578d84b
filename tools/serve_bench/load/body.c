#include "serve_bench/load/body.h"

#include <assert.h>
#include <string.h>

#include "base/alloc.h"
#include "base/formats/text.h"

#define REQUESTS_MAX 100000

uint64_t body_count_variants(const struct body *b)
{
    uint64_t variants = 1;
    for (size_t i = 0; i < b->nfields; i++)
        variants *= b->fields[i].is_copy ? 1 : b->fields[i].radix;
    return variants;
}

void body_free(struct body *b)
{
    buf_free(&b->data);
    free(STEAL(b->fields));
    b->nfields = 0;
}

static void append_field(struct body *b, struct body_field field)
{
    ARRAY_APPEND(b->fields, b->nfields, field);
}

void body_add_field(struct body *b, size_t offset, uint32_t radix, enum field_format format)
{
    assert(radix >= 2);
    if (body_count_variants(b) <= UINT32_MAX)
        append_field(b, (struct body_field){offset, radix, format, false});
}

void body_copy_field(struct body *b, size_t offset)
{
    assert(b->nfields);
    const struct body_field *last = &b->fields[b->nfields - 1];
    append_field(b, (struct body_field){offset, last->radix, last->format, true});
}

static void write_field(char *at, const struct body_field *field, uint32_t value)
{
    static const char words[2][5] = {{'f', 'a', 'l', 's', 'e'}, {'t', 'r', 'u', 'e', ' '}};
    size_t digits = 0;
    switch (field->format) {
    case FIELD_DECIMAL:
        for (uint32_t rest = field->radix - 1; rest; rest /= 10)
            digits++;
        for (; digits; value /= 10)
            at[--digits] = (char)('0' + value % 10);
        break;
    case FIELD_BINARY:
        for (uint32_t rest = field->radix - 1; rest; rest >>= 8, value >>= 8)
            *at++ = (char)(value & 0xff);
        break;
    case FIELD_BOOLEAN:
        memcpy(at, words[value], sizeof words[value]);
        break;
    }
}

void body_vary(struct body *b, uint64_t number)
{
    uint32_t digit = 0;
    for (size_t i = 0; i < b->nfields; i++) {
        const struct body_field *field = &b->fields[i];
        assert(field->offset < b->data.len);
        if (!field->is_copy) {
            digit = (uint32_t)(number % field->radix);
            number /= field->radix;
        }
        write_field(b->data.data + field->offset, field, digit);
    }
}

static int add_request(json_t *texts, const json_t *request, struct err *e)
{
    if (!json_is_object(request))
        return err_set(e, ERR_PARSE, "request %zu is not a JSON object",
                       json_array_size(texts) + 1);
    if (json_array_size(texts) == REQUESTS_MAX)
        return err_set(e, ERR_TOO_LARGE, "it has over %d requests", REQUESTS_MAX);
    autofree char *text = json_text(request);
    json_array_append_new(texts, json_string(text));
    return 0;
}

/* Leaves `e` alone unless the first line is a request, because the file is then not JSON Lines. */
static int split_lines(struct slice file, json_t *texts, struct err *e)
{
    size_t number = 0;
    for (const char *at = file.data, *end = at + file.len; at < end;) {
        struct slice line = text_trim(text_next_line(&at, end));
        autojson json_t *request = NULL;
        number++;
        if (!line.len)
            continue;
        if (json_parse(line.data, line.len, &request, NULL) < 0)
            return json_array_size(texts) ? err_set(e, ERR_PARSE, "line %zu is not JSON", number)
                                          : ERR_PARSE;
        int rc = add_request(texts, request, e);
        if (rc < 0)
            return rc;
    }
    return 0;
}

int body_split_file(const char *text, size_t len, json_t **ret, struct err *e)
{
    autobuf struct buf storage = BUF_INIT(BODY_MAX);
    autojson json_t *whole = NULL;
    autojson json_t *texts = json_array();
    struct slice utf8;
    int rc = text_decode(text, len, &storage, &utf8, e);
    if (rc < 0)
        return rc;
    if (json_parse(utf8.data, utf8.len, &whole, e) < 0)
        rc = split_lines(utf8, texts, e);
    else if (!json_is_array(whole))
        json_array_append_new(texts, json_stringn(utf8.data, utf8.len));
    for (size_t i = 0; rc == 0 && i < json_array_size(whole); i++)
        rc = add_request(texts, json_array_get(whole, i), e);
    if (rc < 0)
        return rc;
    if (!json_array_size(texts))
        return err_set(e, ERR_PARSE, "it has no request");
    *ret = STEAL(texts);
    return 0;
}

/* Python servers in debug mode reply with a traceback, which ends with the cause. */
static struct slice find_cause(const char *text, size_t len)
{
    static const char header[] = "Traceback (most recent call last)";
    if (len < sizeof header || memcmp(text, header, sizeof header - 1))
        return (struct slice){text, len};
    struct slice cause = {text, len};
    bool follows_frame = false;
    for (const char *at = text, *end = text + len; at < end;) {
        const char *start = at;
        bool is_frame = *start == ' ';
        (void)text_next_line(&at, end);
        if (follows_frame && !is_frame) /* the message itself may have several lines */
            cause = text_trim((struct slice){start, (size_t)(end - start)});
        follows_frame = is_frame;
    }
    return cause;
}

int body_describe_error(int status, const char *text, size_t len, struct err *e)
{
    autojson json_t *response = NULL;
    IGNORE_RESULT(json_parse(text, len, &response, NULL)); /* other text is quoted as it is */
    const char *message = json_get_str(json_object_get(response, "error"), "message",
                                       json_get_str(response, "error", NULL));
    if (message) {
        text = message;
        len = strlen(text);
    }
    struct slice cause = find_cause(text, len);
    text = cause.data;
    len = cause.len;
    char line[300] = "";
    for (size_t i = 0; i < len && i < sizeof line - 1; i++)
        line[i] = (char)(text[i] >= ' ' && text[i] <= '~' ? text[i] : ' ');
    return err_set(e, ERR_PROTOCOL, "HTTP %d%s%s", status, *line ? ": " : "", line);
}
