#include "base/formats/json.h"

#include <errno.h>

#include "base/alloc.h"
#include "base/formats/json_repair.h"
#include "base/sys.h"

void json_setup(void)
{
    size_t seed;
    sys.random(&seed, sizeof seed);
    json_object_seed(seed ? seed : 1);
    json_tag_setup();
}

static json_t *load(const char *text, size_t len, int lenient, json_error_t *je)
{
    return json_loadb(
        text, len, (lenient ? 0 : JSON_REJECT_DUPLICATES) | JSON_DECODE_ANY | JSON_ALLOW_NUL, je);
}

static int parse_text(const void *text, size_t len, int lenient, json_t **ret, struct err *e)
{
    if (len > JSON_TEXT_MAX)
        return err_set(e, ERR_TOO_LARGE, "JSON text of %zu bytes is larger than the limit of 1 GiB",
                       len);
    json_error_t je;
    errno = 0;
    json_t *v = load(len ? text : "", len, lenient, &je);
    if (!v && errno == ENOMEM)
        return err_set(e, ERR_MEMORY, "out of memory while parsing %zu bytes of JSON", len);
    if (!v) {
        json_error_t again;
        autobuf struct buf b = BUF_INIT(2 * JSON_TEXT_MAX);
        if (json_repair(text, len, lenient, &b) == 1) {
            v = load(b.data, b.len, lenient, &again);
            if (!v && again.line > je.line)
                je = again; /* the first error was repaired; report the remaining one */
        }
    }
    if (!v)
        return err_set(e, ERR_PARSE, "malformed JSON: line %d column %d: %s", je.line, je.column,
                       je.text);
    *ret = v;
    return 0;
}

int json_parse(const void *text, size_t len, json_t **ret, struct err *e)
{
    return parse_text(text, len, 0, ret, e);
}

int json_parse_lenient(const void *text, size_t len, json_t **ret, struct err *e)
{
    return parse_text(text, len, 1, ret, e);
}

const char *json_number_text(const json_t *v)
{
    return json_is_string(v) ? json_untag(json_string_value(v), json_string_length(v)) : NULL;
}

struct writer {
    struct buf *out;
    int skip_quote; /* the one that ends a string which is a number */
};

/* jansson hands over the quotes of a string and what is between them one by one. */
static int write_chunk(const char *data, size_t len, void *arg)
{
    struct writer *w = arg;
    if (w->skip_quote) {
        w->skip_quote = 0;
        return 0;
    }
    const char *digits = json_untag(data, len);
    if (!digits)
        return buf_append(w->out, data, len) < 0 ? -1 : 0;
    w->skip_quote = 1;
    w->out->len--; /* the quote before it */
    len -= (size_t)(digits - data);
    if (json_nonfinite_length(digits, len))
        return buf_puts(w->out, "null") < 0 ? -1 : 0;
    return buf_append(w->out, digits, len) < 0 ? -1 : 0;
}

int json_write(const json_t *v, struct buf *b)
{
    struct writer w = {.out = b};
    return json_dump_callback(v, write_chunk, &w, JSON_COMPACT | JSON_ENCODE_ANY) < 0
               ? ERR_TOO_LARGE
               : 0;
}

char *json_text(const json_t *v)
{
    struct buf b = BUF_INIT(BUF_DEFAULT_MAX);
    if (json_write(v, &b) < 0) {
        buf_free(&b);
        return xstrdup("null");
    }
    return buf_steal(&b);
}

const char *json_get_str(const json_t *o, const char *key, const char *def)
{
    const char *s = json_string_value(json_object_get(o, key));
    return s ? s : def;
}

int64_t json_get_int(const json_t *o, const char *key, int64_t def)
{
    const json_t *v = json_object_get(o, key);
    return json_is_integer(v) ? (int64_t)json_integer_value(v) : def;
}

int json_get_bool(const json_t *o, const char *key, int def)
{
    const json_t *v = json_object_get(o, key);
    return json_is_boolean(v) ? json_is_true(v) : def;
}

int json_set_str(json_t *o, const char *key, const char *value)
{
    return json_object_set_new(o, key, json_string(value));
}

int json_set_int(json_t *o, const char *key, int64_t value)
{
    return json_object_set_new(o, key, json_integer(value));
}

int json_set_bool(json_t *o, const char *key, bool value)
{
    return json_object_set_new(o, key, json_boolean(value));
}
