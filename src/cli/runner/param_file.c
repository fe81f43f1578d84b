#include "cli/runner/param_file.h"

#include <string.h>
#include <yaml.h>

#include "base/alloc.h"
#include "cli/runner/nbprep.h"
#include "cli/runner/scalar.h"
#include "wire/nb.h"

#define DEPTH_MAX 64
#define EXPANSION_MAX ((size_t)16 << 20) /* bytes that aliases may add */
#define NODE_BYTES 32                    /* counted for each value, besides its text */

/* Uses the event API because the document API cannot limit the nesting depth. */
struct reader {
    yaml_parser_t parser;
    yaml_event_t event;
    json_t *anchors, *warnings;
    size_t expansion;
    struct err *error;
};

static int read_node(struct reader *r, int depth, json_t **ret);

static int fail_at_event(struct reader *r, const char *problem)
{
    return err_set(r->error, ERR_PARSE, "line %zu: %s", r->event.start_mark.line + 1, problem);
}

static void add_warning(struct reader *r, const char *subject, const char *text)
{
    json_array_append_new(
        r->warnings, json_sprintf("line %zu: %s %s", r->event.start_mark.line + 1, subject, text));
}

static int next_event(struct reader *r)
{
    yaml_parser_t *p = &r->parser;
    yaml_event_delete(&r->event);
    if (yaml_parser_parse(p, &r->event))
        return 0;
    if (p->error == YAML_READER_ERROR)
        return err_set(r->error, ERR_PARSE, "byte %zu: %s; save the file as UTF-8 text",
                       p->problem_offset, p->problem);
    int at_tab = p->buffer.pointer < p->buffer.last && *p->buffer.pointer == '\t';
    return err_set(r->error, ERR_PARSE, "line %zu column %zu: invalid YAML: %s%s",
                   p->problem_mark.line + 1, p->problem_mark.column + 1,
                   p->problem ? p->problem : "out of memory",
                   at_tab ? "; use spaces instead of tabs" : "");
}

/* Aliases share their value here, but the injected cell spells out every copy. */
static int fits_when_expanded(struct reader *r, json_t *value, int depth)
{
    const char *key;
    json_t *item;
    r->expansion += NODE_BYTES + json_string_length(value);
    if (depth > DEPTH_MAX || r->expansion > EXPANSION_MAX)
        return 0;
    json_foreach_item(entry, value)
        if (!fits_when_expanded(r, entry, depth + 1))
            return 0;
    json_object_foreach(value, key, item)
    {
        r->expansion += strlen(key);
        if (!fits_when_expanded(r, item, depth + 1))
            return 0;
    }
    return 1;
}

static int read_alias(struct reader *r, int depth, json_t **ret)
{
    json_t *value = json_object_get(r->anchors, (const char *)r->event.data.alias.anchor);
    if (!value)
        return fail_at_event(r, "undefined or recursive alias; quote a string that starts with *");
    if (!fits_when_expanded(r, value, depth))
        return fail_at_event(r, "expanded aliases are larger than 16 MiB or deeper than 64 levels");
    *ret = json_incref(value);
    return 0;
}

static const char *find_scalar_tag(const json_t *value)
{
    const char *number = json_number_text(value);
    if (json_is_real(value) || (number && strpbrk(number, "NI")))
        return YAML_FLOAT_TAG;
    if (json_is_integer(value) || number)
        return YAML_INT_TAG;
    if (json_is_boolean(value))
        return YAML_BOOL_TAG;
    return json_is_null(value) ? YAML_NULL_TAG : YAML_STR_TAG;
}

static int read_scalar(struct reader *r, json_t **ret)
{
    const char *text = (const char *)r->event.data.scalar.value, *warning = NULL;
    const char *tag = (const char *)r->event.data.scalar.tag;
    autojson json_t *value = NULL;
    if (tag ? !strcmp(tag, YAML_STR_TAG) : !r->event.data.scalar.plain_implicit)
        value = json_stringn(text, r->event.data.scalar.length);
    else
        value = scalar_from_yaml(text, &warning);
    if (!value)
        return fail_at_event(r, "the number exceeds 64 bits; write it in decimal or quote it");
    if (tag && !strcmp(tag, YAML_FLOAT_TAG) && strcmp(tag, find_scalar_tag(value))) {
        autofree char *real = xasprintf("%s%s", text, strpbrk(text, ".eEnN") ? "" : ".");
        json_decref(value);
        value = scalar_from_argument(real);
    }
    if (tag && strcmp(tag, find_scalar_tag(value)))
        return fail_at_event(r, "the YAML tag is unsupported or does not match the value");
    if (warning && !tag)
        add_warning(r, text, warning);
    *ret = STEAL(value);
    return 0;
}

static int read_sequence(struct reader *r, int depth, json_t **ret)
{
    autojson json_t *list = json_array();
    int rc;
    while ((rc = next_event(r)) == 0 && r->event.type != YAML_SEQUENCE_END_EVENT) {
        json_t *item = NULL;
        if ((rc = read_node(r, depth + 1, &item)) < 0)
            return rc;
        json_array_append_new(list, item);
    }
    if (rc == 0)
        *ret = STEAL(list);
    return rc;
}

/* Applies "<<: *defaults". In a list of mappings, earlier ones take precedence. */
static int merge_mappings(struct reader *r, json_t *merged, json_t *value)
{
    int rc = json_is_array(value) ? 0 : json_object_update(merged, value);
    for (size_t i = 0; i < json_array_size(value) && rc == 0; i++)
        rc = json_object_update_missing(merged, json_array_get(value, i));
    return rc < 0 ? fail_at_event(r, "<< requires a mapping or a list of mappings") : 0;
}

static int read_pair(struct reader *r, int depth, json_t *own, json_t *merged)
{
    autojson json_t *key = NULL, *value = NULL;
    int plain = r->event.type == YAML_SCALAR_EVENT && r->event.data.scalar.plain_implicit;
    int rc = read_node(r, depth, &key);
    if (rc < 0)
        return rc;
    autofree char *name = nbprep_text(key);
    if (!name || json_is_array(key) || json_is_object(key))
        return fail_at_event(r, "a key must be a scalar; quote a string that contains {{ }}");
    if (plain && !strncmp(name, "\xc2\xa0", 2))
        return fail_at_event(r, "the line is indented with no-break spaces; use plain spaces");
    if (json_object_get(own, name))
        add_warning(r, name, "is set more than once; the last value is used");
    if ((rc = next_event(r)) < 0 || (rc = read_node(r, depth, &value)) < 0)
        return rc;
    if (plain && !strcmp(name, "<<"))
        return merge_mappings(r, merged, value);
    json_object_set(own, name, value);
    return 0;
}

static int read_mapping(struct reader *r, int depth, json_t **ret)
{
    autojson json_t *own = json_object(), *merged = json_object();
    int rc = 0;
    while (rc == 0 && (rc = next_event(r)) == 0 && r->event.type != YAML_MAPPING_END_EVENT)
        rc = read_pair(r, depth + 1, own, merged);
    if (rc < 0)
        return rc;
    json_object_update(merged, own);
    *ret = STEAL(merged);
    return 0;
}

static int check_collection_tag(struct reader *r, const yaml_char_t *tag, const char *expected)
{
    if (tag && strcmp((const char *)tag, expected))
        return fail_at_event(r, "unsupported YAML tag; use a plain list or mapping");
    return 0;
}

/* Reads the node that starts at the current event, and stops at its last event. */
static int read_node(struct reader *r, int depth, json_t **ret)
{
    const yaml_event_t *event = &r->event;
    autofree char *anchor = NULL;
    int rc;
    if (depth > DEPTH_MAX)
        return fail_at_event(r, "values are nested deeper than 64 levels");
    switch (event->type) {
    case YAML_ALIAS_EVENT:
        return read_alias(r, depth, ret);
    case YAML_SCALAR_EVENT:
        anchor = xstrdup((const char *)event->data.scalar.anchor);
        rc = read_scalar(r, ret);
        break;
    case YAML_SEQUENCE_START_EVENT:
        anchor = xstrdup((const char *)event->data.sequence_start.anchor);
        if ((rc = check_collection_tag(r, event->data.sequence_start.tag, YAML_SEQ_TAG)) == 0)
            rc = read_sequence(r, depth, ret);
        break;
    case YAML_MAPPING_START_EVENT:
        anchor = xstrdup((const char *)event->data.mapping_start.anchor);
        if ((rc = check_collection_tag(r, event->data.mapping_start.tag, YAML_MAP_TAG)) == 0)
            rc = read_mapping(r, depth, ret);
        break;
    default:
        return fail_at_event(r, "expected a value");
    }
    if (rc == 0 && anchor)
        json_object_set(r->anchors, anchor, *ret);
    return rc;
}

static int read_stream(struct reader *r, json_t **ret)
{
    autojson json_t *mapping = NULL;
    int rc;
    while ((rc = next_event(r)) == 0 && r->event.type != YAML_STREAM_END_EVENT) {
        autojson json_t *root = NULL;
        if (r->event.type != YAML_DOCUMENT_START_EVENT)
            continue;
        if ((rc = next_event(r)) < 0 || (rc = read_node(r, 0, &root)) < 0)
            return rc;
        if (json_is_null(root))
            continue;
        if (mapping)
            return fail_at_event(r, "found more than one YAML document; use one file for each");
        if (!json_is_object(root))
            return fail_at_event(
                r, "expected a mapping: \"name: value\", with a space after the colon");
        mapping = STEAL(root);
    }
    if (rc == 0)
        *ret = mapping ? STEAL(mapping) : json_object();
    return rc;
}

static const char *diagnose_pasted_text(const char *text, size_t len)
{
    if (len >= 3 && !memcmp(text, "```", 3))
        return "remove the Markdown code fence";
    if (len >= 2 && !memcmp(text, "//", 2))
        return "remove the // comment";
    return memmem(text, len, ":\xc2\xa0", 3) ? "replace the no-break space after a colon" : NULL;
}

int param_file_parse(const char *text, size_t len, json_t *warnings, json_t **ret, struct err *e)
{
    autojson json_t *anchors = json_object(), *json = NULL;
    struct reader r = {.anchors = anchors, .warnings = warnings, .error = e};
    /* JSON is not a subset of YAML 1.1, which would read 1e-05 as a string. */
    if (nb_parse_json(text, len, &json, NULL) == 0 && json_is_object(json)) {
        if (!fits_when_expanded(&r, json, 0))
            return fail_at_event(&r, "values are larger than 16 MiB or deeper than 64 levels");
        *ret = STEAL(json);
        return 0;
    }
    if (!yaml_parser_initialize(&r.parser))
        return fail_at_event(&r, "out of memory");
    yaml_parser_set_input_string(&r.parser, (const unsigned char *)text, len);
    int rc = read_stream(&r, ret);
    const char *cause = rc < 0 && e ? diagnose_pasted_text(text, len) : NULL;
    if (cause)
        rc = err_wrap(e, "%s", cause);
    yaml_event_delete(&r.event);
    yaml_parser_delete(&r.parser);
    return rc;
}
