#include "base/config/conf_value.h"

#include <stdbool.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>

#include "base/alloc.h"
#include "base/config/conf.h"
#include "base/config/conf_command.h"
#include "base/formats/text.h"
#include "base/sys.h"

#define NAME_CHARACTERS "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ-_./"

static char *trimmed_copy(const char *text, size_t len)
{
    struct slice trimmed = text_trim((struct slice){text, len});
    return xstrndup(trimmed.data, trimmed.len);
}

static bool starts_with_assignment(const char *text)
{
    text += strspn(text, " \t");
    size_t name = strspn(text, NAME_CHARACTERS);
    return name && text[name + strspn(text + name, " \t")] == '=';
}

/* Whether the text after a semicolon is "cpu=8 ..." or "staff: gpu=8 ...". */
static bool continues_limit(const char *text)
{
    autofree char *entry = text_normalize_spaces(text, strcspn(text, ";#"));
    const char *colon = strchr(entry, ':');
    return starts_with_assignment(entry) || (colon && starts_with_assignment(colon + 1));
}

static bool path_exists(const char *text, size_t len)
{
    autofree char *path = trimmed_copy(text, len);
    const char *home = text_starts_with(path, "~/") ? sys.env("HOME") : NULL;
    autofree char *expanded = home ? xasprintf("%s%s", home, path + 1) : xstrdup(path);
    return access(expanded, F_OK) == 0;
}

static bool starts_comment(const char *value, const char *p, enum conf_syntax syntax)
{
    if ((*p != ';' && *p != '#') || (p > value && p[-1] != ' ' && p[-1] != '\t'))
        return false;
    bool free_form = syntax == CONF_TEXT || syntax == CONF_PATH;
    bool attached = p[1] && p[1] != ' ' && p[1] != '\t';
    if (free_form && attached && (*p == '#' || p == value))
        return false;
    if (syntax == CONF_PATH)
        return !path_exists(value, (size_t)(p + 1 - value) + strcspn(p + 1, ";#"));
    return !(syntax == CONF_LIMIT && *p == ';' && p > value && continues_limit(p + 1));
}

static bool resembles_value(const char *comment, enum conf_syntax syntax)
{
    if (*comment != ';' || syntax == CONF_WORD)
        return false;
    const char *text = comment + 1 + strspn(comment + 1, " \t");
    if (syntax == CONF_LIMIT)
        return strpbrk(text, "=:") != NULL;
    return *text && (!strchr(text, ' ') || strchr(text, ';'));
}

/* `text` follows the opening quote. */
static int read_quoted(const char *text, const char *closing, struct conf_value *ret, struct err *e)
{
    const char *end = strstr(text, closing);
    if (!end)
        return err_set(e, ERR_CONFIG, "unbalanced quotes; add the closing quotation mark");
    const char *after = end + strlen(closing);
    autofree char *rest = trimmed_copy(after, strlen(after));
    bool second_value = *rest == ';' && (continues_limit(rest + 1) ||
                                         strspn(rest + 1 + strspn(rest + 1, " \t"), "\"'") > 0);
    if (second_value || (*rest && *rest != ';' && *rest != '#'))
        return err_set(e, ERR_CONFIG,
                       "text follows the closing quotation mark; put one pair of quotes around "
                       "the whole value, and start a comment with #");
    *ret = (struct conf_value){xstrndup(text, (size_t)(end - text)), false};
    return 0;
}

/* Whether the quotation mark at the start of `value` is the shell's, around one word of several. */
static bool quotes_first_word(const char *value)
{
    const char *closing = *value == '"' || *value == '\'' ? strchr(value + 1, *value) : NULL;
    if (!closing)
        return false;
    const char *rest = closing + 1 + strspn(closing + 1, " \t");
    if (*rest != ';')
        return *rest && *rest != '#';
    bool is_ambiguous;
    bool is_whole_command = memchr(value, ' ', (size_t)(closing - value)) != NULL;
    return !is_whole_command && conf_command_end(value, &is_ambiguous) != rest;
}

static struct conf_value read_command(const char *value)
{
    bool is_ambiguous;
    const char *end = conf_command_end(value, &is_ambiguous);
    return (struct conf_value){trimmed_copy(value, (size_t)(end - value)), is_ambiguous};
}

int conf_value_parse(const char *raw, enum conf_syntax syntax, struct conf_value *ret,
                     struct err *e)
{
    static const char *const quotes[][2] = {
        {"\"", "\""}, {"'", "'"}, {"\u201c", "\u201d"}, {"\u2018", "\u2019"}};
    autofree char *value = trimmed_copy(raw, strlen(raw));
    for (size_t i = 0; i < COUNTOF(quotes); i++) {
        size_t n = strlen(quotes[i][0]);
        if (strncmp(value, quotes[i][0], n) != 0)
            continue;
        if (syntax == CONF_COMMAND && quotes_first_word(value))
            break;
        /* A generated token may start with a quotation mark. */
        const char *closing = strstr(value + n, quotes[i][1]);
        if (syntax != CONF_TEXT || (closing && strchr(" \t", closing[n])))
            return read_quoted(value + n, quotes[i][1], ret, e);
    }
    if (syntax == CONF_COMMAND) {
        *ret = read_command(value);
        return 0;
    }
    const char *end = value;
    while (*end && !starts_comment(value, end, syntax))
        end++;
    *ret = (struct conf_value){trimmed_copy(value, (size_t)(end - value)),
                               resembles_value(end, syntax)};
    return 0;
}

int conf_hub_flag(const char *name)
{
    const char *value = sys.env(name);
    return value && *value && strcmp(value, "0") != 0 && strcasecmp(value, "false") != 0;
}

static bool is_below(const char *path, const char *folder)
{
    size_t length = path && folder ? strlen(folder) : 0;
    while (length && folder[length - 1] == '/')
        length--;
    return length && !strncmp(path, folder, length) && (!path[length] || path[length] == '/');
}

int conf_user_path_disabled(const char *path)
{
    const char *home = sys.env("HOME");
    if (!home || !conf_hub_flag("JUPYTERHUB_DISABLE_USER_CONFIG"))
        return 0;
    autofree char *real_home = realpath(home, NULL), *real_path = realpath(path, NULL);
    return is_below(path, home) || is_below(real_path, real_home);
}
