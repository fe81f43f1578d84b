/* Carries rules and administrators' requests between the brokers of a site. Only brokers can write
 * these keys of etcd, so what arrives here has been authorized by its sender.
 *
 *     admin/rules                   the rulebook; a broker that knows more writes it again
 *     admin/calls/ORIGIN/ID         {time, origin, id, request}
 *     admin/replies/ORIGIN/ID/HOST  {time, origin, id, host, part}
 *
 * Failed writes are logged by the metadata store. Rules are written again, and calls time out. */
#include <string.h>

#include "base/alloc.h"
#include "base/log.h"
#include "base/sys.h"
#include "broker/broker_own.h"
#include "meta/meta.h"

#define PREFIX "admin/"
#define RULES_KEY PREFIX "rules"
#define POLL_US (3 * SCHED_SECOND) /* a watch is silent while its member of etcd is lost */
#define CALL_AGE_MAX_US (8 * SCHED_SECOND)
#define GARBAGE_AGE_US (60 * SCHED_SECOND)

struct relay {
    struct broker *broker;
    const struct relay_ops *ops;
    struct meta *meta; /* NULL once it is stopped */
    struct meta_watch *watch;
    json_t *served; /* IDs of recent calls, with their times */
    int64_t polled_us;
    bool polling, warned;
};

static void put(struct relay *r, const char *key, const json_t *value)
{
    autofree char *text = value ? json_text(value) : NULL;
    if (r->meta)
        meta_put(r->meta, key, text, text ? strlen(text) : 0, META_ANY, NULL, NULL);
}

void relay_publish_rules(struct relay *r)
{
    autojson json_t *rules = rulebook_encode(&r->broker->admin.book);
    put(r, RULES_KEY, rules);
}

void relay_call(struct relay *r, const char *id, json_t *request)
{
    const char *origin = r->broker->admin.host;
    autofree char *key = xasprintf(PREFIX "calls/%s/%s", origin, id);
    autojson json_t *call = json_pack("{s:I,s:s,s:s,s:O}", "time", (json_int_t)sys.wall_us(),
                                      "origin", origin, "id", id, "request", request);
    put(r, key, call);
}

void relay_end_call(struct relay *r, const char *id)
{
    autofree char *key = xasprintf(PREFIX "calls/%s/%s", r->broker->admin.host, id);
    put(r, key, NULL);
}

void relay_reply(struct relay *r, const char *origin, const char *id, const json_t *part)
{
    const char *host = r->broker->admin.host;
    autofree char *key = xasprintf(PREFIX "replies/%s/%s/%s", origin, id, host);
    autojson json_t *reply = json_pack("{s:I,s:s,s:s,s:s,s:O}", "time", (json_int_t)sys.wall_us(),
                                       "origin", origin, "id", id, "host", host, "part", part);
    put(r, key, reply);
}

/* Returns whether etcd lacks something that this broker knows. */
static bool receive_rules(struct relay *r, const json_t *rules)
{
    struct broker *b = r->broker;
    struct err e = {0};
    int changed = rulebook_merge(&b->admin.book, rules, sys.wall_us(), &e);
    if (changed < 0 && !r->warned)
        log_warn("ignoring the site's rules", "reason", e.msg, NULL);
    r->warned = changed < 0;
    if (changed > 0 && admin_save_rules(b, &b->admin.book, &e) < 0)
        log_warn("cannot save the site's rules", "reason", e.msg, NULL);
    if (changed > 0)
        terms_rules_changed(b);
    autojson json_t *known = rulebook_encode(&b->admin.book);
    return changed >= 0 && !json_equal(known, rules);
}

static void receive_message(struct relay *r, const char *key, const json_t *message)
{
    struct broker *b = r->broker;
    const char *origin = json_get_str(message, "origin", ""), *id = json_get_str(message, "id", "");
    json_t *request = json_object_get(message, "request");
    int64_t time_us = json_get_int(message, "time", 0), now_us = sys.wall_us();
    bool is_own = !strcmp(origin, b->admin.host);
    if (request && !is_own && time_us > now_us - CALL_AGE_MAX_US &&
        !json_object_get(r->served, id)) {
        json_set_int(r->served, id, time_us);
        r->ops->called(b, origin, id, request);
    }
    if (!request && is_own)
        r->ops->replied(b, id, json_get_str(message, "host", ""), json_object_get(message, "part"));
    if ((!request && is_own) || time_us < now_us - GARBAGE_AGE_US)
        put(r, key, NULL);
}

/* With `all`, these are all the keys. Rules are repaired only then, which bounds the writes. */
static void receive(void *arg, int all, const struct meta_kv *kv, size_t n)
{
    struct relay *r = arg;
    bool lacks_rules = r->broker->admin.book.count > 0;
    for (size_t i = 0; r->meta && i < n; i++) {
        autojson json_t *value = NULL;
        if (!kv[i].value || json_parse(kv[i].value, kv[i].len, &value, NULL) < 0)
            continue;
        if (!strcmp(kv[i].key, RULES_KEY))
            lacks_rules = receive_rules(r, value);
        else
            receive_message(r, kv[i].key, value);
    }
    if (all && lacks_rules)
        relay_publish_rules(r);
}

static void on_polled(void *arg, int rc, const struct meta_kv *kv, size_t n)
{
    struct relay *r = arg;
    r->polling = false;
    if (rc == 0)
        receive(r, 1, kv, n);
}

void relay_tick(struct relay *r)
{
    const char *id;
    json_t *time_us;
    void *next;
    if (r->polling || sys.mono_us() - r->polled_us < POLL_US)
        return;
    json_object_foreach_safe(r->served, next, id, time_us)
    {
        if (json_integer_value(time_us) < sys.wall_us() - GARBAGE_AGE_US)
            json_object_del(r->served, id);
    }
    r->polling = true;
    r->polled_us = sys.mono_us();
    meta_get(r->meta, PREFIX, 1, on_polled, r);
}

struct relay *relay_open(struct broker *b, const struct relay_ops *ops)
{
    struct relay *r = xcalloc(1, sizeof *r);
    *r = (struct relay){
        .broker = b, .ops = ops, .meta = site_meta(b->site), .served = json_object()};
    r->watch = meta_watch(r->meta, PREFIX, receive, r);
    return r;
}

void relay_stop(struct relay *r)
{
    if (!r)
        return;
    meta_unwatch(r->watch);
    json_decref(STEAL(r->served));
    r->meta = NULL;
}
