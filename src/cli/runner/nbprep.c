#include "cli/runner/nbprep.h"

#include <ctype.h>
#include <string.h>

#include "base/alloc.h"
#include "base/formats/text.h"
#include "base/sys.h"
#include "wire/nb.h"

#define ID_MAX 64

/* --- format -------------------------------------------------------------------------------- */

static int valid_id(const char *id)
{
    size_t n = strlen(id);
    return n > 0 && n <= ID_MAX &&
           strspn(id, "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-_") == n;
}

static void fresh_id(json_t *cell)
{
    char id[9];
    sys_random_hex(id, 4);
    json_set_str(cell, "id", id);
}

static void upgrade_cell(json_t *cell)
{
    if (!json_is_object(json_object_get(cell, "metadata")))
        json_object_set_new(cell, "metadata", json_object());
    if (strcmp(json_get_str(cell, "cell_type", ""), "code") != 0)
        return;
    if (!json_is_array(json_object_get(cell, "outputs")))
        json_object_set_new(cell, "outputs", json_array());
    if (!json_object_get(cell, "execution_count"))
        json_object_set_new(cell, "execution_count", json_null());
}

void nbprep_upgrade(json_t *notebook)
{
    json_t *cells = json_object_get(notebook, "cells"), *cell;
    autojson json_t *seen = json_object();
    size_t i;
    for (i = json_array_size(cells); i > 0; i--)
        if (nbprep_tagged(json_array_get(cells, i - 1), "papermill-error-cell-tag"))
            json_array_remove(cells, i - 1);
    json_array_foreach(cells, i, cell)
    {
        while (!valid_id(json_get_str(cell, "id", "")) ||
               json_object_get(seen, json_get_str(cell, "id", "")))
            fresh_id(cell);
        json_set_bool(seen, json_get_str(cell, "id", ""), true);
        upgrade_cell(cell);
    }
    if (!json_is_object(json_object_get(notebook, "metadata")))
        json_object_set_new(notebook, "metadata", json_object());
    if (json_get_int(notebook, "nbformat_minor", 0) < 5)
        json_set_int(notebook, "nbformat_minor", 5);
}

const char *nbprep_kernel(const json_t *notebook)
{
    const json_t *meta = json_object_get(notebook, "metadata");
    const char *name = json_get_str(json_object_get(meta, "kernelspec"), "name", NULL);
    return name && *name ? name : NULL;
}

/* --- parameters ---------------------------------------------------------------------------- */

/* -p NAME=VALUE keeps jansson's spelling of reals, because --resume compares the injected source
 * with that of runs by earlier releases. */
enum scalar_style { STYLE_PYTHON, STYLE_JANSSON };

static int put_json_scalar(struct buf *b, const json_t *v, enum scalar_style style)
{
    /* IPython splits a cell at Unicode line separators, even inside a string. */
    static const char *const separators[][2] = {
        {"\xc2\x85", "\\x85"}, {"\xe2\x80\xa8", "\\u2028"}, {"\xe2\x80\xa9", "\\u2029"}};
    autobuf struct buf text = BUF_INIT(NBPREP_LITERAL_MAX);
    int rc = style == STYLE_PYTHON ? nb_write_json(v, &text) : json_write(v, &text);
    for (const char *p = buf_str(&text); *p && rc == 0;) {
        size_t i = 0, n = COUNTOF(separators);
        while (i < n && !text_starts_with(p, separators[i][0]))
            i++;
        rc = i < n ? buf_puts(b, separators[i][1]) : buf_append(b, p, 1);
        p += i < n ? strlen(separators[i][0]) : 1;
    }
    return rc;
}

static int put_scalar(struct buf *b, const json_t *v, enum scalar_style style)
{
    const char *number = json_number_text(v);
    if (json_is_boolean(v))
        return buf_puts(b, json_is_true(v) ? "True" : "False");
    if (json_is_null(v))
        return buf_puts(b, "None");
    if (number && strpbrk(number, "NI"))
        return buf_printf(b, "float('%s')",
                          *number == 'N'   ? "nan"
                          : *number == '-' ? "-inf"
                                           : "inf");
    return put_json_scalar(b, v, style);
}

/* Objects and lists in Python's spelling. JSON strings are Python strings when nothing but what
 * must be is escaped. */
static int put_literal(struct buf *b, const json_t *v, enum scalar_style style)
{
    const char *key, *sep = "";
    json_t *item;
    size_t i;
    int r = 0;
    if (json_is_object(v)) {
        r = buf_puts(b, "{");
        json_object_foreach((json_t *)v, key, item)
        {
            autojson json_t *name = json_string(key);
            if (r < 0 || (r = buf_puts(b, sep)) < 0 || (r = put_literal(b, name, style)) < 0 ||
                (r = buf_puts(b, ": ")) < 0 || (r = put_literal(b, item, style)) < 0)
                return r;
            sep = ", ";
        }
        return r < 0 ? r : buf_puts(b, "}");
    }
    if (json_is_array(v)) {
        r = buf_puts(b, "[");
        json_array_foreach(v, i, item)
        {
            if (r < 0 || (r = buf_puts(b, sep)) < 0 || (r = put_literal(b, item, style)) < 0)
                return r;
            sep = ", ";
        }
        return r < 0 ? r : buf_puts(b, "]");
    }
    return put_scalar(b, v, style);
}

static char *literal_of(const json_t *v, enum scalar_style style)
{
    struct buf b = BUF_INIT(NBPREP_LITERAL_MAX);
    if (put_literal(&b, v, style) < 0) {
        buf_free(&b);
        return NULL;
    }
    return buf_steal(&b);
}

char *nbprep_literal(const json_t *value)
{
    return literal_of(value, STYLE_PYTHON);
}

char *nbprep_text(const json_t *value)
{
    if (json_is_string(value) && !json_number_text(value))
        return xstrdup(json_string_value(value));
    return nbprep_literal(value);
}

static const char *skip_digits(const char *p)
{
    return p + strspn(p, "0123456789");
}

/* Numbers as both Python and JSON write them, and ".5" and "1.". */
static int is_number(const char *s)
{
    const char *p = s + (*s == '-' || *s == '+'), *digits = p;
    p = skip_digits(p);
    size_t whole = (size_t)(p - digits), fraction = 0;
    if (whole > 1 && *digits == '0')
        return 0; /* "007" is a name, and no Python number */
    if (*p == '.') {
        const char *from = ++p;
        p = skip_digits(p);
        fraction = (size_t)(p - from);
    }
    if (!whole && !fraction)
        return 0;
    if (*p == 'e' || *p == 'E') {
        p += 1 + (p[1] == '-' || p[1] == '+');
        if (skip_digits(p) == p)
            return 0;
        p = skip_digits(p);
    }
    return !*p;
}

static const char *constant_of(const char *s)
{
    static const char *const words[][2] = {
        {"true", "True"}, {"True", "True"}, {"false", "False"}, {"False", "False"},
        {"none", "None"}, {"None", "None"}, {"null", "None"},
    };
    for (size_t i = 0; i < COUNTOF(words); i++)
        if (!strcmp(s, words[i][0]))
            return words[i][1];
    return NULL;
}

static int value_literal(const char *value, char **ret, struct err *e)
{
    const char *constant = constant_of(value);
    autojson json_t *v = NULL;
    if (constant || is_number(value)) {
        *ret = xstrdup(constant ? constant : value);
        return 0;
    }
    if (!strchr("[{\"", *value) || !*value || json_parse(value, strlen(value), &v, NULL) < 0)
        v = json_string(value);
    if (!v)
        return err_set(e, ERR_INVALID, "the value is not UTF-8 text");
    *ret = literal_of(v, STYLE_JANSSON);
    if (!*ret)
        return err_set(e, ERR_TOO_LARGE, "the value is too large");
    return 0;
}

/* No-break spaces, typographic punctuation and byte-order marks come with pasted text. The kernel
 * checks all other non-ASCII characters. */
static int is_pasted_punctuation(const char *p)
{
    return !strncmp(p, "\xc2\xa0", 2) || !strncmp(p, "\xe2\x80", 2) ||
           !strncmp(p, "\xef\xbb\xbf", 3);
}

size_t nbprep_identifier_length(const char *text)
{
    const unsigned char *s = (const unsigned char *)text;
    size_t n = 0;
    while (isalnum(s[n]) || s[n] == '_' || (s[n] >= 0x80 && !is_pasted_punctuation(text + n)))
        n++;
    return isdigit(*s) ? 0 : n;
}

int nbprep_param(const char *text, char **ret_name, char **ret_literal, struct err *e)
{
    const char *eq = strchr(text, '=');
    if (!eq || eq == text || text + nbprep_identifier_length(text) != eq)
        return err_set(e, ERR_INVALID,
                       "-p %.60s: use NAME=VALUE, where NAME is a Python identifier", text);
    int r = value_literal(eq + 1, ret_literal, e);
    if (r < 0)
        return err_wrap(e, "-p %.*s", (int)(eq - text), text);
    *ret_name = xstrndup(text, (size_t)(eq - text));
    return 0;
}

int nbprep_tagged(const json_t *cell, const char *tag)
{
    const json_t *tags = json_object_get(json_object_get(cell, "metadata"), "tags");
    json_foreach_item(t, tags) {
        if (json_is_string(t) && !strcmp(json_string_value(t), tag))
            return 1;
    }
    return 0;
}

static size_t find_tagged(const json_t *cells, const char *tag)
{
    size_t i, n = json_array_size(cells);
    for (i = 0; i < n; i++)
        if (nbprep_tagged(json_array_get(cells, i), tag))
            break;
    return i;
}

void nbprep_inject(json_t *notebook, const json_t *params)
{
    json_t *cells = json_object_get(notebook, "cells"), *literal;
    autobuf struct buf b = BUF_INIT(BUF_DEFAULT_MAX);
    const char *name;
    char id[9];
    buf_add(&b, "# Parameters");
    json_object_foreach((json_t *)params, name, literal)
    {
        buf_add(&b, "\n%s = %s", name, json_string_value(literal));
    }
    sys_random_hex(id, 4);
    json_t *cell = json_pack("{s:s,s:s,s:{s:[s]},s:s,s:[],s:n}", "cell_type", "code", "id", id,
                             "metadata", "tags", "injected-parameters", "source", buf_str(&b),
                             "outputs", "execution_count");
    size_t n = json_array_size(cells), at = find_tagged(cells, "injected-parameters");
    if (at < n) {
        json_array_set_new(cells, at, cell);
        return;
    }
    at = find_tagged(cells, "parameters");
    json_array_insert_new(cells, at < n ? at + 1 : 0, cell);
}

const json_t *nbprep_shown_error(const json_t *cell)
{
    json_foreach_item(output, json_object_get(cell, "outputs")) {
        const char *status = json_get_str(output, "evalue", "");
        int is_clean_exit = !strcmp(json_get_str(output, "ename", ""), "SystemExit") &&
                            (!*status || !strcmp(status, "0"));
        if (!strcmp(json_get_str(output, "output_type", ""), "error") && !is_clean_exit)
            return output;
    }
    return NULL;
}
