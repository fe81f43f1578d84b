/* Administrators' requests. Those that concern a whole site are answered in parts, one from each
 * host; a part is an object of arrays, and the reply concatenates them. */
#include <string.h>

#include "base/alloc.h"
#include "base/io/loop.h"
#include "base/log.h"
#include "base/sys.h"
#include "broker/broker_own.h"
#include "sched/groups.h"

#define CALL_TIMEOUT_US (8 * SCHED_SECOND)
#define CALLS_MAX 64
#define CALL_ID_BYTES 8
#define APPLY_TICKS 5
#define SAVE_TICKS 25

struct call {
    struct list link;
    struct broker *broker;
    struct broker_client *client; /* NULL: it has gone, or the request came from `origin` */
    char *origin, *id;
    json_t *request, *result;
    json_t *awaited; /* hosts, as keys */
    int64_t deadline_us;
    bool relayed;
};

/* This host's part of a report, which is read on the thread pool. */
struct report_job {
    struct broker *broker;
    char *call_id;
    bool is_log;
    struct usage_query query;
    json_t *part;
};

static const struct {
    const char *name;
    enum rule_kind kind;
    bool cancels;
} rule_verbs[] = {
    {"limit", RULE_LIMIT, false},         {"priority", RULE_PRIORITY, false},
    {"suspend", RULE_SUSPENSION, false},  {"resume", RULE_SUSPENSION, true},
    {"drain", RULE_DRAIN, false},         {"undrain", RULE_DRAIN, true},
    {"reserve", RULE_RESERVATION, false}, {"cancel", RULE_KINDS, true},
};

bool admin_is_authorized(const struct broker *b, const struct account *account)
{
    return account->uid == 0 || account->uid == geteuid() ||
           (b->conf.admin_group && groups_has(account->name, b->conf.admin_group));
}

static json_t *error_part(const struct err *e)
{
    json_t *text = json_string(e->msg); /* NULL if it was cut inside a character */
    return json_pack("{s:s,s:o}", "error", err_name(e->code), "text",
                     text ? text : json_string(err_text(e->code)));
}

/* Takes `result`, which may be an error_part(). */
static void reply(struct broker_client *client, json_t *result)
{
    json_t *message =
        json_object_get(result, "error") ? result : json_pack("{s:o}", "result", result);
    json_set_str(message, "op", "admin");
    broker_link_send(client->connection, message);
}

/* ---- calls ---- */

static bool is_verb(const json_t *request, const char *verbs)
{
    return conf_word(verbs, json_get_str(request, "verb", ""));
}

static void omit_host(struct call *call, const char *host, const char *reason)
{
    json_array_append_new(json_object_get(call->result, "omitted"),
                          json_pack("{s:s,s:s}", "host", host, "reason", reason));
}

static void free_call(struct call *call)
{
    list_remove(&call->link);
    json_decref(call->request);
    json_decref(call->result);
    json_decref(call->awaited);
    free(call->origin);
    free(call->id);
    free(call);
}

static void finish_call(struct call *call)
{
    struct broker *b = call->broker;
    if (call->relayed)
        relay_end_call(b->admin.relay, call->id);
    if (call->origin)
        relay_reply(b->admin.relay, call->origin, call->id, call->result);
    if (call->client && is_verb(call->request, "list"))
        json_object_set_new(call->result, "rules", admin_rules_model(b));
    if (call->client)
        reply(call->client, json_incref(call->result));
    free_call(call);
}

static void add_part(struct call *call, const char *host, const json_t *part)
{
    const char *key;
    json_t *rows;
    if (json_object_get(part, "error") && is_verb(call->request, "stop"))
        json_object_update(call->result, (json_t *)part);
    else if (json_object_get(part, "error"))
        omit_host(call, host, json_get_str(part, "text", ""));
    json_object_foreach((json_t *)part, key, rows)
    {
        if (json_is_array(rows) && !json_object_get(call->result, key))
            json_object_set_new(call->result, key, json_array());
        json_array_extend(json_object_get(call->result, key), rows);
    }
}

static void accept_part(struct broker *b, const char *id, const char *host, const json_t *part)
{
    list_foreach_entry(struct call, call, &b->admin.calls, link) {
        if (strcmp(call->id, id) != 0 || json_object_del(call->awaited, host) < 0)
            continue;
        add_part(call, host, part);
        if (!json_object_size(call->awaited))
            finish_call(call);
        return;
    }
}

static void expire_call(struct call *call)
{
    const char *host;
    json_t *unused;
    json_object_foreach(call->awaited, host, unused)
    {
        struct err e;
        err_set(&e, ERR_TIMEOUT, "the broker of %s did not answer in time", host);
        autojson json_t *part = error_part(&e);
        add_part(call, host, part);
    }
    finish_call(call);
}

/* ---- this host's part ---- */

static int sum_usage(struct report_job *job, struct err *e)
{
    struct usage usage;
    int rc = usage_sum(job->broker->data, &job->query, &usage, e);
    if (rc < 0)
        return rc;
    json_t *rows = json_array();
    for (const struct usage_row *r = usage.rows; r < usage.rows + usage.n; r++)
        json_array_append_new(rows,
                              json_pack("{s:s,s:s,s:I,s:f,s:f,s:f,s:f,s:b}", "user", r->key, "host",
                                        job->broker->admin.host, "cells", (json_int_t)r->cells,
                                        "waited_seconds", r->waited, "device_hours",
                                        r->devices / 3600, "core_hours", r->cores / 3600, "kwh",
                                        r->joules / 3.6e6, "simulated", r->simulated > 0));
    usage_free(&usage);
    job->part = json_pack("{s:o}", "usage", rows);
    return 0;
}

static void read_report(void *arg)
{
    struct report_job *job = arg;
    struct err e = {0};
    int rc = job->is_log
                 ? admin_read_log(job->broker->data, job->broker->admin.host, &job->part, &e)
                 : sum_usage(job, &e);
    if (rc < 0)
        job->part = error_part(&e);
}

static void finish_report(void *arg)
{
    autofree struct report_job *job = arg;
    accept_part(job->broker, job->call_id, job->broker->admin.host, job->part);
    json_decref(job->part);
    free(job->call_id);
}

static int read_period(const json_t *request, struct usage_query *query, struct err *e)
{
    const char *since = json_get_str(request, "since", ""),
               *before = json_get_str(request, "before", "");
    *query = (struct usage_query){.from_us = *since ? sys_time_parse(since) : 0,
                                  .to_us = *before ? sys_time_parse(before) : 0,
                                  .running = true};
    if (query->from_us < 0 || query->to_us < 0)
        return err_set(e, ERR_INVALID, "since and before must be dates such as 2026-01-31");
    return 0;
}

/* May finish the call. */
static void answer_locally(struct call *call)
{
    struct broker *b = call->broker;
    struct err e = {0};
    struct usage_query query;
    autojson json_t *part = NULL;
    int rc = read_period(call->request, &query, &e);
    if (rc == 0 && is_verb(call->request, "usage|log")) {
        struct report_job *job = xcalloc(1, sizeof *job);
        *job =
            (struct report_job){b, xstrdup(call->id), is_verb(call->request, "log"), query, NULL};
        loop_work(b->loop, read_report, finish_report, job);
        return;
    }
    if (rc == 0 && is_verb(call->request, "stop"))
        rc = workloads_stop(b, call->request, &part, &e);
    else if (rc == 0)
        part = workloads_model(b);
    if (rc < 0)
        part = error_part(&e);
    autofree char *id = xstrdup(call->id);
    accept_part(b, id, b->admin.host, part);
}

static struct call *new_call(struct broker *b, const char *id, json_t *request)
{
    struct call *call = xcalloc(1, sizeof *call);
    *call = (struct call){.broker = b,
                          .id = xstrdup(id),
                          .request = json_incref(request),
                          .result = json_pack("{s:[]}", "omitted"),
                          .awaited = json_object(),
                          .deadline_us = sys.mono_us() + CALL_TIMEOUT_US};
    list_append(&b->admin.calls, &call->link);
    return call;
}

static bool concerns_host(const json_t *request, const char *host)
{
    const char *wanted = json_get_str(request, "host", "");
    return !*wanted || !strcmp(wanted, host);
}

/* Answers this host's part of a request that an administrator made on `origin`. */
static void serve_remote_call(struct broker *b, const char *origin, const char *id, json_t *request)
{
    if (!concerns_host(request, b->admin.host))
        return;
    struct call *call = new_call(b, id, request);
    call->origin = xstrdup(origin);
    json_set_bool(call->awaited, b->admin.host, true);
    answer_locally(call);
}

/* ---- requests ---- */

static void choose_hosts(struct call *call)
{
    struct broker *b = call->broker;
    autojson json_t *site = b->site ? site_model(b->site) : NULL;
    json_foreach_item(other, json_object_get(site, "others")) {
        const char *host = json_get_str(other, "host", "");
        if (!concerns_host(call->request, host))
            continue;
        if (json_get_bool(other, "up", 0))
            json_set_bool(call->awaited, host, true);
        else
            omit_host(call, host, json_get_str(site, "reason", "it is unreachable"));
    }
    call->relayed = json_object_size(call->awaited) > 0;
    if (concerns_host(call->request, b->admin.host))
        json_set_bool(call->awaited, b->admin.host, true);
}

static int start_call(struct broker_client *client, json_t *request, struct err *e)
{
    struct broker *b = client->broker;
    struct usage_query query;
    char id[2 * CALL_ID_BYTES + 1];
    size_t calls = 0;
    list_foreach(it, &b->admin.calls) calls++;
    if (calls >= CALLS_MAX)
        return err_set(e, ERR_BUSY, "too many requests are in progress; try again");
    if (read_period(request, &query, e) < 0)
        return e->code;
    if (is_verb(request, "stop") && !*json_get_str(request, "host", ""))
        json_set_str(request, "host", b->admin.host);
    sys_random_hex(id, CALL_ID_BYTES);
    struct call *call = new_call(b, id, request);
    call->client = client;
    choose_hosts(call);
    if (!json_object_size(call->awaited)) {
        free_call(call);
        return err_set(e, ERR_NOT_FOUND,
                       "that host is unknown or unreachable; see reitos admin hosts");
    }
    if (call->relayed)
        relay_call(b->admin.relay, id, request);
    if (json_object_get(call->awaited, b->admin.host))
        answer_locally(call);
    return 0;
}

/* Leaves *ret NULL if a call will reply. */
static int dispatch(struct broker_client *client, json_t *request, json_t **ret, struct err *e)
{
    struct broker *b = client->broker;
    const char *key;
    json_t *value;
    json_object_foreach(request, key, value)
    {
        bool is_switch = conf_word("weekly|now", key);
        if (is_switch ? !json_is_boolean(value) : !json_is_string(value))
            return err_set(e, ERR_INVALID, "weekly and now must be booleans, other fields strings");
    }
    json_set_str(request, "by", client->account->name);
    if (is_verb(request, "list|usage|log|stop"))
        return start_call(client, request, e);
    if (is_verb(request, "rules")) {
        *ret = json_pack("{s:o}", "rules", admin_rules_model(b));
        return 0;
    }
    for (size_t i = 0; i < COUNTOF(rule_verbs); i++)
        if (is_verb(request, rule_verbs[i].name))
            return rule_verbs[i].cancels
                       ? admin_cancel_rules(b, rule_verbs[i].kind, request, ret, e)
                       : admin_add_rule(b, rule_verbs[i].kind, request, ret, e);
    return err_set(e, ERR_INVALID, "unknown action; see reitos help admin");
}

void admin_receive(struct broker_client *client, json_t *request)
{
    const char *group = client->broker->conf.admin_group;
    struct err e = {0};
    json_t *result = NULL;
    int rc = admin_is_authorized(client->broker, client->account)
                 ? dispatch(client, request, &result, &e)
                 : err_set(&e, ERR_DENIED, "only root%s%s may administer this broker",
                           group ? " and members of the group " : "", group ? group : "");
    if (rc < 0)
        reply(client, error_part(&e));
    else if (result)
        reply(client, result);
}

void admin_forget_client(struct broker_client *client)
{
    list_foreach_entry(struct call, call, &client->broker->admin.calls, link) {
        if (call->client == client)
            call->client = NULL;
    }
}

/* ---- life cycle ---- */

int admin_open(struct broker *b, struct err *e)
{
    static const struct relay_ops relay_ops = {.called = serve_remote_call, .replied = accept_part};
    struct admin *admin = &b->admin;
    if (b->conf.admin_group && !groups_exists(b->conf.admin_group))
        log_warn("--admin-group names an unknown group", "group", b->conf.admin_group, NULL);
    if (b->site)
        snprintf(admin->host, sizeof admin->host, "%s", site_host_name(b->site));
    else if (b->conf.host_name)
        snprintf(admin->host, sizeof admin->host, "%s", b->conf.host_name);
    else if (gethostname(admin->host, sizeof admin->host - 1) == 0)
        admin->host[strcspn(admin->host, ".")] = '\0';
    int rc = admin_load_rules(b, e);
    if (rc < 0)
        return rc;
    if (b->site)
        admin->relay = relay_open(b, &relay_ops);
    terms_rules_changed(b);
    return 0;
}

void admin_tick(struct broker *b)
{
    bool is_due = b->ticks % APPLY_TICKS == 0;
    if (reservations_update(b) || is_due) {
        terms_apply(b);
        terms_send_allowances(b, NULL);
    }
    enforcement_tick(b);
    list_foreach_entry(struct call, call, &b->admin.calls, link) {
        if (sys.mono_us() > call->deadline_us)
            expire_call(call);
    }
    if (b->admin.relay)
        relay_tick(b->admin.relay);
    if (b->ticks % SAVE_TICKS == 0)
        admin_save_shares(b);
}

void admin_close(struct broker *b)
{
    list_foreach(it, &b->admin.calls) free_call(container_of(it, struct call, link));
    enforcement_close(b);
    free(b->admin.relay);
    free(b->admin.book.rules);
    free(b->admin.reservations);
    json_decref(b->admin.groups);
}
