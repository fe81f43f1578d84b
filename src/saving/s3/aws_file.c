#include "s3/aws_file.h"

#include <ctype.h>
#include <string.h>

#include "base/alloc.h"
#include "base/formats/text.h"

#define CONTINUED_MAX 16384 /* bytes of a value on several lines */

struct parser {
    json_t *sections, *section;
    char *parent; /* the last setting, if it had no value */
    size_t parent_indent;
    char *last; /* the last setting of the section */
    size_t last_indent;
};

static bool read_heading(struct parser *p, const char *line)
{
    const char *end = strchr(line, ']');
    if (!end)
        return false;
    char *unquoted = xstrndup(line + 1, (size_t)(end - line - 1));
    for (char *quote = unquoted; (quote = strpbrk(quote, "\"'"));)
        *quote = ' ';
    autofree char *name = text_normalize_spaces(unquoted, strlen(unquoted));
    free(unquoted);
    if (!json_object_get(p->sections, name))
        json_object_set_new_nocheck(p->sections, name, json_object());
    p->section = json_object_get(p->sections, name);
    free(STEAL(p->parent));
    free(STEAL(p->last));
    return true;
}

/* Strips a trailing comment and quotes. Of the values that are used, only a command has such. */
static struct slice read_value(const char *name, const char *value)
{
    size_t len = strlen(value);
    if (!strcmp(name, "credential_process"))
        return text_trim((struct slice){value, len});
    for (size_t i = 1; i < len; i++)
        if (strchr("#;", value[i]) && isblank((unsigned char)value[i - 1]))
            len = i;
    struct slice trimmed = text_trim((struct slice){value, len});
    const char *text = trimmed.data;
    if (trimmed.len >= 2 && strchr("\"'", *text) && text[trimmed.len - 1] == *text)
        return (struct slice){text + 1, trimmed.len - 2};
    return trimmed;
}

static bool read_setting(struct parser *p, const char *line, size_t indent)
{
    size_t len = strcspn(line, "=:");
    if (!p->section || !len || !line[len])
        return false;
    autofree char *name = text_normalize_spaces(line, len);
    for (char *c = name; *c; c++)
        *c = (char)tolower((unsigned char)*c);
    struct slice value = read_value(name, line + len + 1);
    if (indent <= p->parent_indent)
        free(STEAL(p->parent));
    autofree char *key = p->parent ? xasprintf("%s.%s", p->parent, name) : xstrdup(name);
    json_object_set_new_nocheck(p->section, key, json_stringn_nocheck(value.data, value.len));
    free(p->last);
    p->last = STEAL(key);
    p->last_indent = indent;
    if (!p->parent && !value.len) {
        p->parent = STEAL(name);
        p->parent_indent = indent;
    }
    return true;
}

/* The AWS CLI takes any deeper line for a continuation. Of the values that are used, only a command
 * can span lines, so elsewhere a setting that was indented by mistake remains a setting. */
static bool is_continuation(const struct parser *p, const char *line, size_t indent)
{
    if (!p->last || indent <= p->last_indent)
        return false;
    if (!strcmp(p->last, "credential_process"))
        return true;
    size_t len = strcspn(line, "=:");
    return !len || !line[len];
}

/* Returns false if the value becomes too long. */
static bool continue_value(struct parser *p, const char *line)
{
    const char *start = json_get_str(p->section, p->last, "");
    autofree char *value = xasprintf("%s%s%s", start, *start ? " " : "", line);
    json_object_set_new_nocheck(p->section, p->last, json_string_nocheck(value));
    return strlen(value) <= CONTINUED_MAX;
}

static void inherit_defaults(json_t *sections)
{
    json_t *defaults = json_object_get(sections, "DEFAULT"), *section;
    const char *name;
    if (!defaults)
        return;
    json_object_foreach(sections, name, section)
    {
        json_object_update_missing(section, defaults);
    }
}

static bool read_line(struct parser *p, struct slice raw)
{
    struct slice trimmed = text_trim(raw);
    if (memchr(raw.data, 0, raw.len))
        return false;
    autofree char *line = xstrndup(trimmed.data, trimmed.len);
    if (!*line || strchr("#;", *line))
        return true;
    if (*line == '[')
        return read_heading(p, line);
    size_t indent = (size_t)((const char *)trimmed.data - (const char *)raw.data);
    if (!is_continuation(p, line, indent))
        return read_setting(p, line, indent);
    return continue_value(p, line);
}

int aws_file_parse(struct slice bytes, json_t **ret, struct err *e)
{
    autobuf struct buf storage = BUF_INIT(BUF_DEFAULT_MAX);
    struct slice text;
    if (text_decode(bytes.data, bytes.len, &storage, &text, NULL) < 0)
        return err_set(e, ERR_CONFIG, "it is not a text file");
    autojson json_t *sections = json_object();
    struct parser p = {.sections = sections};
    const char *position = text.data, *end = position + text.len;
    int rc = 0;
    for (int number = 1; position < end && rc == 0; number++)
        if (!read_line(&p, text_next_line(&position, end)))
            rc = err_set(e, ERR_CONFIG, "line %d is neither [PROFILE] nor NAME = VALUE below one",
                         number);
    free(p.parent);
    free(p.last);
    inherit_defaults(sections);
    if (rc == 0)
        *ret = STEAL(sections);
    return rc;
}
