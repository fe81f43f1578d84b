#include "pools/fabric/request.h"

#include <string.h>

#include "base/alloc.h"
#include "base/formats/number.h"

#define TTL_MAX_S (3650 * 86400.0)

static const char *const verbs[POOL_VERBS] = {"list",   "snapshot", "compose", "attach",
                                              "detach", "free",     "apply"};
static const char *const scopes[] = {"switch", "zone", ""};

/* Returns the index of `word`, or -1. */
static int find_word(const char *const *words, size_t count, const char *word)
{
    for (size_t i = 0; word && i < count; i++)
        if (!strcmp(words[i], word))
            return (int)i;
    return -1;
}

/* NULL for a field that is absent or null. */
static const json_t *get_field(const json_t *object, const char *key)
{
    const json_t *value = json_object_get(object, key);
    return json_is_null(value) ? NULL : value;
}

/* "" for an absent field, and NULL for one that is not text. */
static const char *get_text(const json_t *object, const char *key)
{
    const json_t *value = get_field(object, key);
    const char *text = value ? json_string_value(value) : "";
    return text && (!value || strlen(text) == json_string_length(value)) ? text : NULL;
}

int pool_ttl_parse(const json_t *object, int64_t *ret_us, struct err *e)
{
    const json_t *ttl = get_field(object, "ttl");
    const char *text = get_text(object, "ttl");
    double seconds = json_number_value(ttl);
    int64_t us = seconds > 0 && seconds <= TTL_MAX_S ? (int64_t)(seconds * 1e6) : 0;
    if (ttl && (text ? number_time(text, &us) < 0 || !us : !us))
        return err_set(e, ERR_INVALID, "ttl must be a duration such as 90s, 30m or 2h");
    *ret_us = us;
    return 0;
}

static int check_name(const char *name, struct err *e)
{
    if (name && pool_name_valid(name))
        return 0;
    return err_set(e, ERR_INVALID,
                   "a composition needs a name of up to %d letters, digits, dots, dashes and "
                   "underscores",
                   POOL_NAME_SIZE - 1);
}

static int check_devices(const json_t *devices, struct err *e)
{
    size_t count = json_array_size(devices);
    bool valid = count && count <= POOL_DEVICES_MAX;
    for (size_t i = 0; valid && i < count; i++) {
        const char *id = json_string_value(json_array_get(devices, i));
        valid = id && pool_name_valid(id);
    }
    return valid ? 0
                 : err_set(e, ERR_INVALID, "devices must be a list of IDs from the pool's list");
}

static int check_composition(const json_t *entry, json_t *seen, struct err *e)
{
    const char *name = get_text(entry, "name"), *user = get_text(entry, "user");
    int64_t ttl_us;
    int rc = check_name(name, e);
    if (rc < 0)
        return rc;
    if (json_object_get(seen, name))
        return err_set(e, ERR_INVALID, "%s is listed twice", name);
    json_set_bool(seen, name, true);
    if (!user || strlen(user) >= POOL_NAME_SIZE)
        return err_set(e, ERR_INVALID, "the user of %s is not a user name", name);
    rc = check_devices(get_field(entry, "devices"), e);
    return rc < 0 ? rc : pool_ttl_parse(entry, &ttl_us, e);
}

static int parse_snapshot(const json_t *snapshot, struct pool_request *r, struct err *e)
{
    autojson json_t *seen = json_object();
    r->compositions = get_field(snapshot, "compositions");
    if (json_get_int(snapshot, "version", 0) != POOL_SNAPSHOT_VERSION ||
        !json_is_array(r->compositions))
        return err_set(e, ERR_INVALID,
                       "expected a snapshot of version %d, as written by reitos pool snapshot",
                       POOL_SNAPSHOT_VERSION);
    for (size_t i = 0; i < json_array_size(r->compositions); i++) {
        struct err why = {0};
        if (check_composition(json_array_get(r->compositions, i), seen, &why) < 0)
            return err_set(e, ERR_INVALID, "composition %zu of the snapshot: %s", i + 1, why.msg);
    }
    return 0;
}

static int parse_selector(const json_t *message, struct pool_selector *s, struct err *e)
{
    for (int kind = 0; kind < BLOCK_KINDS; kind++) {
        const json_t *value = get_field(message, pool_kind_names[kind]);
        json_int_t count = json_integer_value(value);
        if ((value && !json_is_integer(value)) || count < 0 || count > POOL_DEVICES_MAX)
            return err_set(e, ERR_INVALID, "%s must be a whole number from 0 to %d",
                           pool_kind_names[kind], POOL_DEVICES_MAX);
        s->count[kind] = (int)count;
    }
    const char *model = get_text(message, "model");
    if (!model || strlen(model) >= FABRIC_TEXT_SIZE)
        return err_set(e, ERR_INVALID, "model must be a part of a model name, such as H200");
    int scope = find_word(scopes, COUNTOF(scopes), get_text(message, "same"));
    if (scope < 0)
        return err_set(e, ERR_INVALID, "same must be switch or zone");
    s->model = model;
    s->same = (enum pool_scope)scope;
    return 0;
}

static int parse_selection(const json_t *message, struct pool_request *r, struct err *e)
{
    const struct pool_selector *s = &r->selector;
    int rc = parse_selector(message, &r->selector, e);
    r->devices = get_field(message, "devices");
    if (rc == 0 && r->devices)
        rc = check_devices(r->devices, e);
    if (rc < 0)
        return rc;
    bool has_count = s->count[BLOCK_GPU] || s->count[BLOCK_NVME];
    if (r->devices && (has_count || *s->model || s->same != SCOPE_ANY))
        return err_set(e, ERR_INVALID, "name devices or give gpu, nvme, model and same, not both");
    if (!r->devices && !has_count && !(r->verb == POOL_ATTACH && r->ttl_us))
        return err_set(e, ERR_INVALID, "nothing to %s; give a number of GPUs or NVMe drives",
                       verbs[r->verb]);
    return 0;
}

int pool_request_parse(const json_t *message, const struct pool_caller *caller,
                       struct pool_request *ret, struct err *e)
{
    int verb = find_word(verbs, COUNTOF(verbs), get_text(message, "verb"));
    if (verb < 0)
        return err_set(e, ERR_INVALID,
                       "expected list, compose, attach, detach, free, snapshot or apply");
    struct pool_request r = {.verb = (enum pool_verb)verb,
                             .caller = *caller,
                             .name = get_text(message, "name"),
                             .selector = {.model = "", .same = SCOPE_ANY},
                             .dry_run = json_get_bool(message, "dry_run", 0),
                             .prune = json_get_bool(message, "prune", 0),
                             .bind = json_get_bool(message, "bind", 0)};
    int rc = pool_ttl_parse(message, &r.ttl_us, e);
    if (rc == 0 && verb >= POOL_COMPOSE && verb <= POOL_FREE)
        rc = check_name(r.name, e);
    if (rc == 0 && verb >= POOL_COMPOSE && verb <= POOL_DETACH)
        rc = parse_selection(message, &r, e);
    if (rc == 0 && verb == POOL_APPLY)
        rc = parse_snapshot(get_field(message, "snapshot"), &r, e);
    if (rc == 0)
        *ret = r;
    return rc;
}

char *pool_selector_text(const struct pool_selector *s)
{
    autobuf struct buf text = BUF_INIT(BUF_DEFAULT_MAX);
    for (int kind = 0; kind < BLOCK_KINDS; kind++)
        if (s->count[kind])
            buf_add(&text, " %s=%d", pool_kind_names[kind], s->count[kind]);
    if (*s->model && s->count[BLOCK_GPU])
        buf_add(&text, " model=%s", s->model);
    if (s->same != SCOPE_ANY)
        buf_add(&text, " same=%s", scopes[s->same]);
    return xstrdup(buf_str(&text) + (text.len > 0));
}
