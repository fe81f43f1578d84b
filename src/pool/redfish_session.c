#include "pool/redfish_session.h"

#include <stdatomic.h>
#include <string.h>

#include "base/alloc.h"
#include "base/log.h"
#include "base/loop.h"
#include "base/number.h"
#include "base/sys.h"
#include "pool/redfish_resource.h"
#include "pool/table.h"
#include "wire/httpc.h"

#define REPLY_MAX ((size_t)8 << 20)
#define FIRST_PAUSE_MS 10
#define LONGEST_PAUSE_MS 1000
#define LOGOUT_TIMEOUT_US 2000000
#define MEMBERS_MAX 4096
#define PAGES_MAX 1024

/* The session runs a loop of its own, because httpc keeps connections open only on a loop. */
struct redfish_session {
    uv_loop_t loop;
    uv_async_t wakeup;
    atomic_bool interrupted;
    struct httpc *http;
    char *origin, *ca;
    json_t *login;                   /* the body of a login; NULL: none is needed */
    char *token_header, *logout;     /* NULL while logged out */
    int64_t timeout_us, deadline_us; /* the latter is monotonic */
    int64_t pause_ms, retry_after_ms;
    bool waiting;
};

struct reply {
    struct redfish_session *session;
    struct err error; /* of the transfer */
    int status;
    json_t *body; /* NULL unless it is a JSON object */
    bool is_malformed;
    char *etag, *location, *token, *retry_after;
};

static void free_reply(struct reply *r)
{
    json_decref(r->body);
    free(r->etag);
    free(r->location);
    free(r->token);
    free(r->retry_after);
    *r = (struct reply){0};
}
#define autoreply __attribute__((cleanup(free_reply)))

/* ---- one exchange ---- */

static void wait_for_callback(struct redfish_session *s)
{
    s->waiting = true;
    while (s->waiting && !s->interrupted)
        uv_run(&s->loop, UV_RUN_ONCE);
}

static void end_wait(void *session)
{
    struct redfish_session *s = session;
    s->waiting = false;
    uv_stop(&s->loop); /* after a timer's callback, libuv would still block in its poll */
}

static void on_reply(void *arg, const struct err *e, struct httpc_response *response)
{
    struct reply *r = arg;
    end_wait(r->session);
    if (e) {
        r->error = *e;
        return;
    }
    r->status = response->status;
    if (json_parse(buf_str(&response->body), response->body.len, &r->body, NULL) == 0 &&
        !json_is_object(r->body))
        json_decref(STEAL(r->body));
    r->is_malformed = response->body.len && !r->body;
    r->etag = httpc_header(response, "ETag");
    r->location = httpc_header(response, "Location");
    r->token = httpc_header(response, "X-Auth-Token");
    r->retry_after = httpc_header(response, "Retry-After");
}

static int64_t remaining_ms(const struct redfish_session *s)
{
    return s->interrupted ? 0 : (s->deadline_us - sys.mono_us()) / 1000;
}

static int fail_deadline(const struct redfish_session *s, struct err *e)
{
    return err_set(e, ERR_TIMEOUT, "%s did not finish within %g s", s->origin,
                   (double)s->timeout_us / 1e6);
}

/* A reply of any status is a success. */
static int exchange(struct redfish_session *s, const char *method, const char *uri,
                    const json_t *body, struct reply *r, struct err *e)
{
    const char *path = redfish_local_path(s->origin, uri);
    int64_t timeout_ms = remaining_ms(s), seconds = 0;
    free_reply(r);
    if (!path)
        return err_set(e, ERR_UNSUPPORTED, "%s omits a link, or links to another host", s->origin);
    if (timeout_ms <= 0)
        return fail_deadline(s, e);
    autofree char *url = xasprintf("%s%s", s->origin, path);
    autofree char *text = body ? json_text(body) : NULL;
    const char *headers[] = {
        "Accept: application/json", "OData-Version: 4.0",
        body ? "Content-Type: application/json" : "Content-Type:", s->token_header, NULL};
    struct httpc_request request = {.method = method,
                                    .url = url,
                                    .headers = headers,
                                    .body = text,
                                    .body_len = text ? strlen(text) : 0,
                                    .timeout_ms = (int)timeout_ms,
                                    .max_body = REPLY_MAX,
                                    .direct = 1,
                                    .tls = &(struct httpc_tls){.ca = s->ca}};
    r->session = s;
    uv_update_time(&s->loop);
    struct httpc_job *job = httpc_start(s->http, &request, on_reply, NULL, r);
    wait_for_callback(s);
    if (s->waiting) {
        httpc_stop(job);
        return fail_deadline(s, e);
    }
    if (r->retry_after) /* a date instead of seconds leaves the usual backoff */
        IGNORE_RESULT(number_decimal(r->retry_after, strlen(r->retry_after), 1, 86400, &seconds));
    s->retry_after_ms = seconds * 1000;
    return r->error.code ? err_set(e, r->error.code, "%s", r->error.msg) : 0;
}

static int check_status(const struct redfish_session *s, const char *uri, const struct reply *r,
                        struct err *e)
{
    char text[200];
    int status = r->status, code = status >= 500 ? ERR_IO : ERR_UNSUPPORTED;
    if (status >= 200 && status < 300)
        return 0;
    if (status == 401 || status == 403)
        code = ERR_DENIED;
    else if (status == 404)
        code = ERR_NOT_FOUND;
    else if (status == 409 || status == 412 || status == 428 || status == 429 || status == 503)
        code = ERR_BUSY;
    pool_copy_text(text, sizeof text, redfish_error_text(r->body));
    return err_set(e, code, "%s%s: HTTP %d%s%s%s", s->origin, *uri == '/' ? uri : "", status,
                   *text ? ": " : "", text, status == 401 ? "; check --pool-credentials" : "");
}

/* ---- login ---- */

static int log_in(struct redfish_session *s, struct err *e)
{
    autoreply struct reply root = {0}, session = {0};
    int rc = exchange(s, "GET", REDFISH_ROOT, NULL, &root, e);
    if (rc < 0 || (rc = check_status(s, REDFISH_ROOT, &root, e)) < 0)
        return rc;
    const char *uri = redfish_id(redfish_links(root.body, "Sessions"));
    if (!*uri)
        return err_set(e, ERR_PROTOCOL, "%s is not a Redfish service with sessions", s->origin);
    rc = exchange(s, "POST", uri, s->login, &session, e);
    json_decref(STEAL(session.body)); /* an error may quote the password, and users read errors */
    if (rc < 0 || (rc = check_status(s, uri, &session, e)) < 0)
        return rc;
    if (!session.token || !*session.token)
        return err_set(e, ERR_PROTOCOL, "%s returned no session token", s->origin);
    s->token_header = xasprintf("X-Auth-Token: %s", session.token);
    s->logout = STEAL(session.location);
    return 0;
}

/* Logs in as needed, also when the session has expired. Fails unless the status is 2xx. */
static int send_request(struct redfish_session *s, const char *method, const char *uri,
                        const json_t *body, struct reply *r, struct err *e)
{
    for (int attempt = 0; attempt < 2; attempt++) {
        int rc = s->login && !s->token_header ? log_in(s, e) : 0;
        if (rc < 0 || (rc = exchange(s, method, uri, body, r, e)) < 0)
            return rc;
        if (r->status != 401 || !s->login)
            break;
        free(STEAL(s->token_header));
        free(STEAL(s->logout));
    }
    return check_status(s, uri, r, e);
}

/* ---- retries ---- */

bool redfish_is_transient(int code)
{
    return code == ERR_BUSY || code == ERR_IO || code == ERR_PROTOCOL || code == ERR_UNAVAILABLE;
}

int redfish_pause(struct redfish_session *s, struct err *e)
{
    int64_t ms = s->retry_after_ms ? s->retry_after_ms : s->pause_ms;
    if (ms >= remaining_ms(s))
        return fail_deadline(s, e);
    s->pause_ms = s->pause_ms < LONGEST_PAUSE_MS / 2 ? 2 * s->pause_ms : LONGEST_PAUSE_MS;
    uv_update_time(&s->loop);
    struct loop_timer *timer = loop_timer_start(&s->loop, (uint64_t)ms, 0, end_wait, s);
    wait_for_callback(s);
    loop_timer_stop(timer);
    return 0;
}

int redfish_get(struct redfish_session *s, const char *uri, json_t **ret, struct err *e)
{
    autoreply struct reply r = {0};
    for (int attempt = 1;; attempt++) {
        int rc = send_request(s, "GET", uri, NULL, &r, e);
        if (rc == 0 && *redfish_id(r.body))
            break;
        if (rc == 0)
            rc = err_set(e, ERR_PROTOCOL, "%s%s: the reply is not a Redfish resource", s->origin,
                         uri);
        if (!redfish_is_transient(rc) || attempt == REDFISH_ATTEMPTS || redfish_pause(s, NULL) < 0)
            return rc;
    }
    if (r.etag)
        json_object_set_new(r.body, "@odata.etag", json_string(r.etag));
    *ret = STEAL(r.body);
    return 0;
}

/* ---- collections and tasks ---- */

static int add_members(struct redfish_session *s, const json_t *page, json_t *members,
                       struct err *e)
{
    const json_t *listed = json_object_get(page, "Members");
    if (!json_is_array(listed) || json_array_size(members) + json_array_size(listed) > MEMBERS_MAX)
        return err_set(e, ERR_PROTOCOL, "%s: a collection is malformed or has over %d members",
                       s->origin, MEMBERS_MAX);
    for (size_t i = 0; i < json_array_size(listed); i++) {
        json_t *member = json_array_get(listed, i);
        int rc = 0;
        if (json_object_get(member, "Id")) /* expanded */
            json_incref(member);
        else
            rc = redfish_get(s, redfish_id(member), &member, e);
        if (rc == 0)
            json_array_append_new(members, member);
        else if (rc != ERR_NOT_FOUND) /* which means that it was removed meanwhile */
            return rc;
    }
    return 0;
}

int redfish_get_members(struct redfish_session *s, const char *uri, bool expand, json_t **ret,
                        struct err *e)
{
    autojson json_t *members = json_array();
    autofree char *next = xasprintf("%s%s", uri, expand ? "?$expand=." : "");
    for (int pages = 0; next; pages++) {
        autojson json_t *page = NULL;
        if (pages == PAGES_MAX)
            return err_set(e, ERR_PROTOCOL, "%s%s has over %d pages", s->origin, uri, PAGES_MAX);
        int rc = redfish_get(s, next, &page, e);
        if (rc < 0 || (rc = add_members(s, page, members, e)) < 0)
            return rc;
        free(next);
        next = xstrdup(json_get_str(page, "Members@odata.nextLink", NULL));
    }
    *ret = STEAL(members);
    return 0;
}

/* A task monitor answers 202 until the operation ends, and then as the operation would have. Some
 * services name the task itself instead, which answers 200 in every state. */
static bool is_running(const struct reply *r)
{
    const char *state = json_get_str(r->body, "TaskState", "Completed");
    return !redfish_task_failed(r->body) && (r->status == 202 || strcmp(state, "Completed") != 0);
}

int redfish_post(struct redfish_session *s, const char *uri, const json_t *body, struct err *e)
{
    autoreply struct reply r = {0};
    char text[200];
    int rc = send_request(s, "POST", uri, body, &r, e);
    autofree char *monitor = r.status == 202 ? STEAL(r.location) : NULL;
    while (rc == 0 && monitor && is_running(&r)) {
        rc = redfish_pause(s, e);
        if (rc == 0)
            rc = send_request(s, "GET", monitor, NULL, &r, e);
        if (rc == ERR_NOT_FOUND) /* finished tasks are deleted; the caller checks the result */
            return 0;
    }
    if (rc == 0 && r.is_malformed)
        return err_set(e, ERR_PROTOCOL, "%s%s: the reply is not JSON", s->origin, uri);
    if (rc < 0 || !redfish_task_failed(r.body))
        return rc;
    pool_copy_text(text, sizeof text, redfish_error_text(r.body));
    return err_set(e, ERR_INTERNAL, "%s: the task failed%s%s", s->origin, *text ? ": " : "", text);
}

/* ---- life cycle ---- */

static bool is_loopback(const char *authority)
{
    static const char *const hosts[] = {"127.0.0.1", "localhost", "[::1]"};
    for (size_t i = 0; i < COUNTOF(hosts); i++) {
        size_t length = strlen(hosts[i]);
        if (!strncmp(authority, hosts[i], length) && strchr(":/", authority[length]))
            return true;
    }
    return false;
}

/* Returns the length of the URL's origin. */
static int check_url(const struct redfish_conf *conf, struct err *e)
{
    const char *url = conf->url;
    bool is_plain = !strncmp(url, "http://", strlen("http://"));
    if (strchr(url, '@'))
        return err_set(e, ERR_CONFIG, "a URL must not contain a login; use --pool-credentials");
    const char *authority =
        is_plain || !strncmp(url, "https://", strlen("https://")) ? strstr(url, "//") + 2 : "";
    size_t length = strspn(authority, "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ"
                                      "0123456789.-_:[]");
    if (!length || strncmp(authority + length, REDFISH_ROOT, strlen(authority + length)) != 0)
        return err_set(e, ERR_CONFIG, "\"%.100s\" is neither https://HOST[:PORT] nor simulated",
                       url);
    if (is_plain && conf->user && !is_loopback(authority))
        return err_set(e, ERR_CONFIG, "%s would receive the password unencrypted; use https", url);
    return (int)(authority - url) + (int)length;
}

static void on_wakeup(uv_async_t *handle)
{
    (void)handle; /* it only ends the poll in wait_for_callback() */
}

int redfish_session_open(const struct redfish_conf *conf, struct redfish_session **ret,
                         struct err *e)
{
    int length = check_url(conf, e);
    if (length < 0)
        return length;
    autojson json_t *login =
        conf->user ? json_pack("{s:s,s:s}", "UserName", conf->user, "Password", conf->password)
                   : NULL;
    if (conf->user && !login)
        return err_set(e, ERR_CONFIG, "the credentials are not valid UTF-8");
    struct redfish_session *s = xcalloc(1, sizeof *s);
    uv_loop_init(&s->loop);
    uv_async_init(&s->loop, &s->wakeup, on_wakeup);
    s->http = httpc_open(&s->loop);
    s->origin = xstrndup(conf->url, (size_t)length);
    s->ca = xstrdup(conf->ca);
    s->login = STEAL(login);
    s->timeout_us = conf->timeout_us;
    *ret = s;
    return 0;
}

void redfish_session_begin(struct redfish_session *s)
{
    s->deadline_us = sys.mono_us() + s->timeout_us;
    s->pause_ms = FIRST_PAUSE_MS;
}

void redfish_session_interrupt(struct redfish_session *s)
{
    s->interrupted = true;
    uv_async_send(&s->wakeup);
}

void redfish_session_close(struct redfish_session *s)
{
    autoreply struct reply r = {0};
    struct err e = {0};
    s->interrupted = false;
    s->timeout_us = LOGOUT_TIMEOUT_US;
    redfish_session_begin(s);
    if (s->logout && exchange(s, "DELETE", s->logout, NULL, &r, &e) < 0)
        log_warn("cannot log out of the fabric", "reason", e.msg, NULL);
    httpc_close(s->http);
    uv_close((uv_handle_t *)&s->wakeup, NULL);
    loop_fini(&s->loop);
    json_decref(s->login);
    free(s->token_header);
    free(s->logout);
    free(s->origin);
    free(s->ca);
    free(s);
}
