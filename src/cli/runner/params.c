#include "cli/runner/params.h"

#include <assert.h>
#include <limits.h>
#include <stdio.h>
#include <string.h>

#include "base/alloc.h"
#include "base/crypto.h"
#include "cli/runner/nbprep.h"
#include "cli/runner/param_file.h"
#include "cli/runner/run_io.h"
#include "cli/runner/scalar.h"
#include "wire/nb.h"

#define WARNINGS_MAX 20 /* printed for one file */

static int check_name(const char *name, struct err *e)
{
    static const char keywords[] =
        "False|None|True|and|as|assert|async|await|break|class|continue|def|del|elif|else|"
        "except|finally|for|from|global|if|import|in|is|lambda|nonlocal|not|or|pass|raise|"
        "return|try|while|with|yield";
    const char *part = name;
    size_t len;
    while ((len = nbprep_identifier_length(part)) && part[len] == '.') /* as in config.lr */
        part += len + 1;
    if (!len || part[len])
        return err_set(e, ERR_INVALID, "parameter name \"%.60s\" is not a Python identifier", name);
    if (conf_word(keywords, name))
        return err_set(e, ERR_INVALID, "parameter name \"%s\" is a Python keyword", name);
    return 0;
}

int params_set(struct params *p, const char *name, json_t *value, struct err *e)
{
    autojson json_t *owned = value;
    int rc = check_name(name, e);
    if (rc < 0)
        return rc;
    if (json_object_set(p->values, name, owned) < 0)
        return err_set(e, ERR_INVALID, "parameter %.60s is not UTF-8 text", name);
    autofree char *literal = nbprep_literal(owned);
    if (!literal)
        return err_set(e, ERR_INVALID, "parameter %.60s is larger than 16 MiB", name);
    json_set_str(p->literals, name, literal);
    return 0;
}

static int add_document(struct params *p, const char *origin, const char *text, size_t len,
                        struct err *e)
{
    autojson json_t *warnings = json_array(), *mapping = NULL;
    const char *name;
    json_t *value;
    if (param_file_parse(text, len, warnings, &mapping, e) < 0)
        return err_wrap(e, "%s", origin);
    if (!json_object_size(mapping))
        fprintf(stderr, "Warning: %s contains no parameters\n", origin);
    size_t count = json_array_size(warnings);
    for (size_t i = 0; i < count && i < WARNINGS_MAX; i++)
        fprintf(stderr, "Warning: %s: %s\n", origin,
                json_string_value(json_array_get(warnings, i)));
    if (count > WARNINGS_MAX)
        fprintf(stderr, "Warning: %s: %zu more not shown\n", origin, count - WARNINGS_MAX);
    json_object_foreach(mapping, name, value)
    {
        if (params_set(p, name, json_incref(value), e) < 0)
            return err_wrap(e, "%s", origin);
    }
    return 0;
}

static int add_base64(struct params *p, const struct cli_argument *arg, struct err *e)
{
    autobuf struct buf text = BUF_INIT(PARAM_FILE_MAX);
    if (base64_decode(arg->value, strlen(arg->value), &text) < 0)
        return err_set(e, ERR_INVALID, "-b: the value is not valid base64");
    return add_document(p, "-b", buf_str(&text), text.len, e);
}

static int add_file(struct params *p, const struct cli_argument *arg, struct err *e)
{
    autobuf struct buf text = BUF_INIT(PARAM_FILE_MAX);
    int rc = run_io_read(arg->value, PARAM_FILE_MAX, &text, e);
    return rc < 0 ? rc : add_document(p, arg->value, buf_str(&text), text.len, e);
}

static int add_yaml(struct params *p, const struct cli_argument *arg, struct err *e)
{
    return add_document(p, "-y", arg->value, strlen(arg->value), e);
}

static int looks_like_collection(const char *text)
{
    text += strspn(text, " \t");
    return *text && strchr("[{(", *text) && strpbrk(text, "]})");
}

/* -p NAME=VALUE. The literal keeps the user's spelling of a number. */
static int add_assignment(struct params *p, const char *assignment, struct err *e)
{
    autofree char *name = NULL, *literal = NULL;
    json_t *value = NULL;
    int rc = nbprep_param(assignment, &name, &literal, e);
    if (rc < 0)
        return rc;
    const char *text = assignment + strlen(name) + 1, *json = *literal == '"' ? literal : text;
    if (json_parse(json, strlen(json), &value, NULL) < 0)
        value = scalar_from_argument(literal);
    if (*literal == '"' && looks_like_collection(text))
        fprintf(stderr,
                "Warning: -p %s: the value is not a JSON list or object and is passed as a string. "
                "Use JSON, as in [\"a\", true], or -y for YAML, or -r for a string.\n",
                name);
    if ((rc = params_set(p, name, value, e)) == 0)
        json_set_str(p->literals, name, literal);
    return rc;
}

static int add_typed(struct params *p, const struct cli_argument *arg, struct err *e)
{
    if (!arg->second)
        return add_assignment(p, arg->value, e);
    if (looks_like_collection(arg->second) || conf_word("true|false|null", arg->second))
        fprintf(stderr,
                "Warning: -p %s: the value is passed as a string. Use -p %s=VALUE for JSON, or -r "
                "for a string.\n",
                arg->value, arg->value);
    return params_set(p, arg->value, scalar_from_argument(arg->second), e);
}

static int add_raw(struct params *p, const struct cli_argument *arg, struct err *e)
{
    size_t len = strcspn(arg->value, "=");
    autofree char *name = xstrndup(arg->value, len);
    assert(arg->second || arg->value[len] == '=');
    return params_set(p, name, json_string(arg->second ? arg->second : arg->value + len + 1), e);
}

int params_collect(struct params *p, const struct cli *c, struct err *e)
{
    static const struct {
        const char *option;
        int (*add)(struct params *p, const struct cli_argument *arg, struct err *e);
    } sources[] = {
        {"parameters-base64", add_base64}, {"parameters-file", add_file},
        {"parameters-yaml", add_yaml},     {"param", add_typed},
        {"parameters-raw", add_raw},
    };
    for (size_t s = 0; s < COUNTOF(sources); s++)
        for (int i = 0; i < c->nvalues; i++)
            if (!strcmp(c->values[i].option->name, sources[s].option) &&
                sources[s].add(p, &c->values[i], e) < 0)
                return ERR_INVALID;
    return 0;
}

int params_expand_path(const struct params *p, const char *pattern, char **ret, struct err *e)
{
    autobuf struct buf path = BUF_INIT(PATH_MAX);
    for (const char *at = pattern; *at; at++) {
        int rc, escaped = strchr("{}", *at) && at[1] == *at;
        if (*at != '{' || escaped) {
            rc = buf_append(&path, at, 1);
            at += escaped;
        } else {
            size_t len = strcspn(++at, "}");
            const json_t *value = json_object_getn(p->values, at, len);
            if (!value || !at[len])
                return err_set(e, ERR_INVALID,
                               "%s: {%.*s} is not a parameter; use -o FILE for a literal path",
                               pattern, (int)len, at);
            autofree char *text = nbprep_text(value);
            rc = text ? buf_puts(&path, text) : ERR_TOO_LARGE;
            at += len;
        }
        if (rc < 0)
            return err_set(e, ERR_INVALID, "%.200s: the output path is too long", pattern);
    }
    *ret = xstrdup(buf_str(&path));
    return 0;
}

/* Adds the targets of "a = 1", "a: int = 1", "a, b = 1, 2" or "a = b = 1" to `declared`. */
static void collect_targets(const char *statement, json_t *declared)
{
    autojson json_t *pending = json_object();
    for (const char *p = statement;; p++) {
        p += strspn(p, " \t(");
        size_t len = nbprep_identifier_length(p);
        if (!len)
            return;
        json_object_setn_new(pending, p, len, json_true());
        p += len + strspn(p + len, " \t)");
        if (*p == ':' || (*p == '=' && p[1] != '=')) {
            json_object_update(declared, pending);
            json_object_clear(pending);
        }
        if (*p != ',' && *p != '=')
            return;
    }
}

/* Returns the parameter that an unindented line of the cell assigns, or NULL. A line such as
 * "lr = float(lr)" uses the passed value, and does not count. */
static const char *find_overwritten(const struct params *p, const json_t *cell)
{
    autofree char *source = nb_source(cell);
    char *rest = source;
    for (char *line; (line = strsep(&rest, "\n"));) {
        autojson json_t *targets = json_object();
        const char *name, *value = strchr(line, '=');
        json_t *item;
        if (!value || !nbprep_identifier_length(line))
            continue;
        collect_targets(line, targets);
        json_object_foreach(p->values, name, item)
        {
            if (json_object_get(targets, name) && !strstr(value, name))
                return name;
        }
    }
    return NULL;
}

/* Warns of doubtful parameters, and refuses one that a default would overwrite. */
static int check_declared(const struct params *p, const json_t *notebook, struct err *e)
{
    autojson json_t *declared = json_object();
    const char *name;
    json_t *item;
    size_t i, tagged = 0;
    json_array_foreach(json_object_get(notebook, "cells"), i, item)
    {
        if (!nbprep_tagged(item, "parameters") || tagged++)
            continue;
        autofree char *source = nb_source(item);
        for (const char *at = source; *at; at += strspn(at, "\r\n;")) {
            collect_targets(at, declared);
            at += strcspn(at, "\r\n;#");
            if (*at == '#')
                at += strcspn(at, "\r\n");
        }
    }
    json_array_foreach(json_object_get(notebook, "cells"), i, item)
    {
        if (tagged || nbprep_tagged(item, "injected-parameters") ||
            strcmp(json_get_str(item, "cell_type", ""), "code") != 0)
            continue;
        if ((name = find_overwritten(p, item)))
            return err_set(e, ERR_INVALID,
                           "cell %zu would overwrite the parameter %s; give the cell that sets the "
                           "defaults the tag 'parameters'",
                           i + 1, name);
    }
    /* The first and last warnings contain papermill's text, which scripts search for. */
    if (!tagged)
        fputs("Warning: Input notebook does not contain a cell with tag 'parameters'. Tag the cell "
              "that sets the defaults, or it will overwrite the values passed.\n",
              stderr);
    if (tagged > 1)
        fputs("Warning: more than one cell is tagged 'parameters'. Values are injected after the "
              "first, so the others can overwrite them.\n",
              stderr);
    json_object_foreach(p->values, name, item)
    {
        if (!json_object_getn(declared, name, strcspn(name, ".")))
            fprintf(stderr, "Warning: Passed unknown parameter: %s\n", name);
    }
    return 0;
}

int params_apply(const struct params *p, json_t *notebook, struct err *e)
{
    const char *name;
    json_t *literal;
    size_t bytes = 0;
    json_object_foreach(p->literals, name, literal)
    {
        bytes += strlen(name) + json_string_length(literal);
    }
    if (!bytes)
        return 0;
    if (bytes > NBPREP_LITERAL_MAX)
        return err_set(e, ERR_INVALID, "the parameters are larger than 16 MiB in total");
    if (check_declared(p, notebook, e) < 0)
        return ERR_INVALID;
    nbprep_inject(notebook, p->literals);
    json_object_set_new(json_object_get(notebook, "metadata"), "papermill",
                        json_pack("{s:O}", "parameters", p->values));
    return 0;
}
