#include "s3/xml.h"

#include <string.h>

#include "base/alloc.h"
#include "base/formats/text.h"

#define DEPTH_MAX 32
#define ENTITY_MAX 10 /* "&#x10FFFF;" */
#define CDATA_START "<![CDATA["
#define CDATA_END "]]>"

enum tag_kind { TAG_NONE, TAG_START, TAG_END, TAG_EMPTY, TAG_BROKEN };

struct tag {
    enum tag_kind kind;
    struct slice name;
    const char *start, *end;
};

static const struct {
    const char *text;
    char character;
} entities[] = {{"&amp;", '&'}, {"&lt;", '<'}, {"&gt;", '>'}, {"&quot;", '"'}, {"&apos;", '\''}};

static bool starts_with(const char *p, const char *end, const char *prefix)
{
    return (size_t)(end - p) >= strlen(prefix) && !memcmp(p, prefix, strlen(prefix));
}

static bool is_same(struct slice a, struct slice b)
{
    return a.len == b.len && !memcmp(a.data, b.data, a.len);
}

/* Returns the end of the comment, declaration or CDATA section at `p`; `p` if there is none, and
 * NULL if it is truncated. */
static const char *skip_non_element(const char *p, const char *end)
{
    static const char *const pairs[][2] = {{"<!--", "-->"}, {"<?", "?>"}, {CDATA_START, CDATA_END}};
    for (size_t i = 0; i < COUNTOF(pairs); i++) {
        if (!starts_with(p, end, pairs[i][0]))
            continue;
        p += strlen(pairs[i][0]);
        const char *found = memmem(p, (size_t)(end - p), pairs[i][1], strlen(pairs[i][1]));
        return found ? found + strlen(pairs[i][1]) : NULL;
    }
    return p;
}

static struct tag read_tag(const char *start, const char *end)
{
    bool closes = starts_with(start, end, "</");
    const char *name = start + (closes ? 2 : 1), *p = name;
    while (p < end && !strchr(" \t\r\n/<>!", *p))
        p++;
    struct tag tag = {.kind = TAG_BROKEN, .name = {name, (size_t)(p - name)}, .start = start};
    for (char quote = 0; p < end && (quote || *p != '>'); p++) {
        if (!quote && (*p == '"' || *p == '\''))
            quote = *p;
        else if (*p == quote)
            quote = 0;
    }
    if (p == end || !tag.name.len)
        return tag;
    tag.end = p + 1;
    if (closes)
        tag.kind = TAG_END;
    else
        tag.kind = p[-1] == '/' ? TAG_EMPTY : TAG_START;
    return tag;
}

static struct tag next_tag(const char *p, const char *end)
{
    while ((p = memchr(p, '<', (size_t)(end - p)))) {
        const char *after = skip_non_element(p, end);
        if (!after)
            return (struct tag){.kind = TAG_BROKEN};
        if (after == p)
            return read_tag(p, end);
        p = after;
    }
    return (struct tag){.kind = TAG_NONE};
}

static struct tag find_end_tag(struct tag tag, const char *end)
{
    struct slice open[DEPTH_MAX] = {tag.name};
    for (size_t depth = 1; depth > 0;) {
        tag = next_tag(tag.end, end);
        if (tag.kind == TAG_START && depth < DEPTH_MAX)
            open[depth++] = tag.name;
        else if (tag.kind == TAG_END && is_same(tag.name, open[depth - 1]))
            depth--;
        else if (tag.kind != TAG_EMPTY)
            return (struct tag){.kind = TAG_BROKEN};
    }
    return tag;
}

static struct slice without_prefix(struct slice name)
{
    const char *start = name.data, *colon = memchr(start, ':', name.len);
    if (!colon)
        return name;
    return (struct slice){colon + 1, name.len - (size_t)(colon + 1 - start)};
}

int xml_next(struct slice *rest, struct xml_element *ret)
{
    if (!rest->len)
        return 0;
    const char *end = (const char *)rest->data + rest->len;
    struct tag first = next_tag(rest->data, end), last = first;
    if (first.kind == TAG_NONE)
        return 0;
    if (first.kind == TAG_START)
        last = find_end_tag(first, end);
    if (first.kind == TAG_END || last.kind == TAG_BROKEN)
        return ERR_PARSE;
    size_t len = first.kind == TAG_EMPTY ? 0 : (size_t)(last.start - first.end);
    *ret = (struct xml_element){without_prefix(first.name), {first.end, len}};
    *rest = (struct slice){last.end, (size_t)(end - last.end)};
    return 1;
}

bool xml_is(const struct xml_element *element, const char *name)
{
    return is_same(element->name, (struct slice){name, strlen(name)});
}

bool xml_root(const struct buf *document, const char *name, struct xml_element *ret)
{
    struct slice rest = {document->data, document->len};
    return xml_next(&rest, ret) == 1 && xml_is(ret, name);
}

bool xml_result(const struct buf *document, const char *names, struct xml_element *ret)
{
    struct slice rest = {document->data, document->len};
    if (xml_next(&rest, ret) != 1 || xml_is(ret, "Error"))
        return false;
    struct xml_element child;
    for (rest = ret->content; xml_next(&rest, &child) == 1;)
        if (text_is_one_of(child.name.data, child.name.len, names))
            return true;
    return text_is_one_of(ret->name.data, ret->name.len, names);
}

static char *put_utf8(char *out, unsigned long code)
{
    static const unsigned leads[] = {0, 0xc0, 0xe0, 0xf0};
    int more = (code >= 0x80) + (code >= 0x800) + (code >= 0x10000);
    *out++ = (char)(leads[more] | code >> (6 * more));
    while (more-- > 0)
        *out++ = (char)(0x80 | (code >> (6 * more) & 0x3f));
    return out;
}

/* Writes no more bytes than it reads, and returns the latter. 0: `p` is no valid reference. */
static size_t decode_entity(const char *p, const char *end, char **out)
{
    for (size_t i = 0; i < COUNTOF(entities); i++) {
        if (starts_with(p, end, entities[i].text)) {
            *(*out)++ = entities[i].character;
            return strlen(entities[i].text);
        }
    }
    if (!starts_with(p, end, "&#"))
        return 0;
    char text[ENTITY_MAX + 1] = {0}, *after;
    memcpy(text, p, end - p < ENTITY_MAX ? (size_t)(end - p) : ENTITY_MAX);
    bool is_hexadecimal = text[2] == 'x';
    unsigned long code = strtoul(text + 2 + is_hexadecimal, &after, is_hexadecimal ? 16 : 10);
    if (*after != ';' || code == 0 || code > 0x10ffff)
        return 0;
    *out = put_utf8(*out, code);
    return (size_t)(after + 1 - text);
}

static char *decode(struct slice content)
{
    char *text = xcalloc(content.len + 1, 1), *out = text;
    const char *p = content.data, *end = p + content.len;
    while (p < end) {
        const char *after = *p == '<' ? skip_non_element(p, end) : p;
        size_t len = *p == '&' ? decode_entity(p, end, &out) : 0;
        if (after && starts_with(p, end, CDATA_START)) {
            p += strlen(CDATA_START);
            out = mempcpy(out, p, (size_t)(after - p) - strlen(CDATA_END));
        }
        if (len)
            p += len;
        else if (after && after > p)
            p = after;
        else
            *out++ = *p++;
    }
    return text;
}

char *xml_text(const struct xml_element *parent, const char *name)
{
    struct xml_element child;
    for (struct slice rest = parent->content; xml_next(&rest, &child) == 1;)
        if (xml_is(&child, name))
            return decode(child.content);
    return NULL;
}

char *xml_trimmed_text(const struct xml_element *parent, const char *name)
{
    autofree char *text = xml_text(parent, name);
    return text ? text_normalize_spaces(text, strlen(text)) : NULL;
}

int xml_escape(const char *text, struct buf *out)
{
    int rc = 0;
    for (; *text && rc == 0; text++) {
        size_t i = 0;
        while (i < COUNTOF(entities) && entities[i].character != *text)
            i++;
        rc = i < COUNTOF(entities) ? buf_puts(out, entities[i].text) : buf_append(out, text, 1);
    }
    return rc;
}
