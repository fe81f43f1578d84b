#include "wire/notice.h"

#include <assert.h>
#include <string.h>

#include "base/buf.h"

static const struct {
    const char *name, *rgb;
} levels[] = {
    [NOTICE_INFO] = {"info", "33, 150, 243"},
    [NOTICE_WARNING] = {"warning", "245, 124, 0"},
};

/* NULL if the line has none. */
static const char *find_closing_backtick(const char *opening)
{
    const char *end = opening + 1 + strcspn(opening + 1, "`\n");
    return *end == '`' && end > opening + 1 ? end : NULL;
}

static void add_text(struct buf *html, const char *text)
{
    const char *code_end = NULL; /* the backtick that closes the current span */
    for (; *text; text++) {
        if (*text == '`' && !code_end) {
            code_end = find_closing_backtick(text);
            buf_add(html, "%s", code_end ? "<code>" : "`");
        } else if (text == code_end) {
            code_end = NULL;
            buf_add(html, "</code>");
        } else if (*text == '\n')
            buf_add(html, "<br>");
        else if (*text == '<' || *text == '>' || *text == '&')
            buf_add(html, "&#%d;", *text);
        else
            buf_add(html, "%c", *text);
    }
}

json_t *notice_content(enum notice_level level, const char *text, const char *display_id)
{
    assert(level == NOTICE_INFO || level == NOTICE_WARNING);
    autobuf struct buf html = BUF_INIT(BUF_DEFAULT_MAX);
    buf_add(&html,
            "<div class=\"reitos-Notice tex2jax_ignore mathjax_ignore\" style=\"border-left: 3px "
            "solid rgb(%s); background-color: rgba(%s, 0.1); padding: 4px 8px; margin: 2px 0; "
            "font-family: sans-serif; font-size: 13px; text-align: left\"><b>REITOS</b> ",
            levels[level].rgb, levels[level].rgb);
    add_text(&html, text);
    buf_add(&html, "</div>");
    return json_pack("{s:{s:s,s:s},s:{s:{s:s,s:s}},s:{s:s*}}", "data", "text/plain", text,
                     "text/html", buf_str(&html), "metadata", "reitos", "notice",
                     levels[level].name, "details", "", "transient", "display_id", display_id);
}

static json_t *marker_of(const json_t *content)
{
    return json_object_get(json_object_get(content, "metadata"), "reitos");
}

json_t *notice_with_code(const char *code, json_t *content)
{
    if (!content)
        return NULL;
    json_t *data = json_object_get(content, "data");
    const char *attributes = strchr(json_get_str(data, "text/html", ""), ' ');
    json_set_str(marker_of(content), "code", code);
    json_object_set_new(marker_of(content), "fields", json_object());
    if (attributes)
        json_object_set_new(data, "text/html",
                            json_sprintf("<div title=\"%s\"%s", code, attributes));
    return content;
}

json_t *notice_with_field(const char *name, const char *value, json_t *content)
{
    if (!content)
        return NULL;
    json_t *fields = json_object_get(marker_of(content), "fields");
    assert(fields); /* notice_with_code() comes first */
    json_set_str(fields, name, value);
    return content;
}

void notice_remove(json_t *outputs)
{
    for (size_t i = json_array_size(outputs); i-- > 0;) {
        const json_t *metadata = json_object_get(json_array_get(outputs, i), "metadata");
        if (json_object_get(json_object_get(metadata, "reitos"), "notice"))
            json_array_remove(outputs, i);
    }
}
