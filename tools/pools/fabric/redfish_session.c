#include "pools/fabric/redfish_session.h"

#include <string.h>

#include "base/alloc.h"
#include "base/log.h"
#include "pools/fabric/redfish_resource.h"
#include "pools/fabric/table.h"

#define MEMBERS_MAX 4096
#define PAGES_MAX 1024

struct redfish_session {
    struct fabric_http *http;
    const char *origin;
    json_t *login;               /* the body of a login; NULL: none is needed */
    char *token_header, *logout; /* NULL while logged out */
};

static int exchange(struct redfish_session *s, const char *method, const char *uri,
                    const json_t *body, struct fabric_reply *r, struct err *e)
{
    const struct fabric_request request = {method, uri, body, s->token_header};
    return fabric_http_send(s->http, &request, r, e);
}

static int check_status(const struct redfish_session *s, const char *uri,
                        const struct fabric_reply *r, struct err *e)
{
    return fabric_http_check(s->http, uri, r->status, redfish_error_text(r->body), e);
}

/* ---- login ---- */

static int log_in(struct redfish_session *s, struct err *e)
{
    autoreply struct fabric_reply root = {0}, session = {0};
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
                        const json_t *body, struct fabric_reply *r, struct err *e)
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

int redfish_get(struct redfish_session *s, const char *uri, json_t **ret, struct err *e)
{
    autoreply struct fabric_reply r = {0};
    for (int attempt = 1;; attempt++) {
        int rc = send_request(s, "GET", uri, NULL, &r, e);
        if (rc == 0 && *redfish_id(r.body))
            break;
        if (rc == 0)
            rc = err_set(e, ERR_PROTOCOL, "%s%s: the reply is not a Redfish resource", s->origin,
                         uri);
        if (!fabric_http_is_transient(rc) || r.status == 507 || attempt == FABRIC_ATTEMPTS ||
            fabric_http_pause(s->http, NULL) < 0)
            return rc;
    }
    if (r.etag)
        json_set_str(r.body, "@odata.etag", r.etag);
    *ret = STEAL(r.body);
    return 0;
}

/* ---- collections and tasks ---- */

static int add_members(struct redfish_session *s, const char *uri, const json_t *page,
                       json_t *members, struct err *e)
{
    const json_t *listed = json_object_get(page, "Members");
    if (!listed) /* where DMTF's emulator puts them */
        listed = redfish_links(page, "Members");
    if (!json_is_array(listed))
        return err_set(e, ERR_PROTOCOL, "%s%s: the collection has no Members", s->origin, uri);
    if (json_array_size(members) + json_array_size(listed) > MEMBERS_MAX)
        return err_set(e, ERR_PROTOCOL, "%s%s has over %d members", s->origin, uri, MEMBERS_MAX);
    json_foreach_item(member, listed) {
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

static int read_pages(struct redfish_session *s, const char *uri, bool expand, json_t **ret,
                      struct err *e)
{
    autojson json_t *members = json_array();
    autofree char *next = xasprintf("%s%s", uri, expand ? "?$expand=." : "");
    for (int pages = 0; next; pages++) {
        autojson json_t *page = NULL;
        if (pages == PAGES_MAX)
            return err_set(e, ERR_PROTOCOL, "%s%s has over %d pages", s->origin, uri, PAGES_MAX);
        int rc = redfish_get(s, next, &page, e);
        if (rc < 0 || (rc = add_members(s, uri, page, members, e)) < 0)
            return rc;
        free(next);
        next = xstrdup(json_get_str(page, "Members@odata.nextLink", NULL));
    }
    *ret = STEAL(members);
    return 0;
}

int redfish_get_members(struct redfish_session *s, const char *uri, bool expand, json_t **ret,
                        struct err *e)
{
    int rc = read_pages(s, uri, expand, ret, e);
    /* A service may refuse to expand a large collection, usually with 507. */
    if (expand && (rc == ERR_IO || rc == ERR_UNSUPPORTED))
        rc = read_pages(s, uri, false, ret, e);
    return rc;
}

/* A task monitor answers 202 until the operation ends, and then as the operation would have. Some
 * services name the task itself instead, which answers 200 in every state. */
static bool is_running(const struct fabric_reply *r)
{
    const char *state = json_get_str(r->body, "TaskState", "Completed");
    return !redfish_task_failed(r->body) && (r->status == 202 || strcmp(state, "Completed") != 0);
}

int redfish_post(struct redfish_session *s, const char *uri, const json_t *body, struct err *e)
{
    autoreply struct fabric_reply r = {0};
    char text[200];
    int rc = send_request(s, "POST", uri, body, &r, e);
    autofree char *monitor = r.status == 202 ? STEAL(r.location) : NULL;
    while (rc == 0 && monitor && is_running(&r)) {
        rc = fabric_http_pause(s->http, e);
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

int redfish_session_open(const struct fabric_conf *conf, struct redfish_session **ret,
                         struct err *e)
{
    autojson json_t *login =
        conf->user ? json_pack("{s:s,s:s}", "UserName", conf->user, "Password", conf->password)
                   : NULL;
    if (conf->user && !login)
        return err_set(e, ERR_CONFIG, "the credentials are not valid UTF-8");
    struct fabric_http *http;
    int rc = fabric_http_open(conf, REDFISH_ROOT, &http, e);
    if (rc < 0)
        return rc;
    struct redfish_session *s = xcalloc(1, sizeof *s);
    *s = (struct redfish_session){
        .http = http, .origin = fabric_http_origin(http), .login = STEAL(login)};
    *ret = s;
    return 0;
}

struct fabric_http *redfish_session_http(const struct redfish_session *s)
{
    return s->http;
}

void redfish_session_close(struct redfish_session *s)
{
    autoreply struct fabric_reply r = {0};
    struct err e = {0};
    fabric_http_begin_cleanup(s->http);
    if (s->logout && exchange(s, "DELETE", s->logout, NULL, &r, &e) < 0)
        log_warn("cannot log out of the fabric", "reason", e.msg, NULL);
    fabric_http_close(s->http);
    json_decref(s->login);
    free(s->token_header);
    free(s->logout);
    free(s);
}
