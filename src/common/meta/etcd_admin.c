#include "meta/etcd_admin.h"

#include <assert.h>
#include <string.h>

#include "base/alloc.h"
#include "base/formats/text.h"
#include "base/io/loop.h"
#include "base/sys.h"
#include "meta/etcd_own.h"

#define ATTEMPT_MS 3000
#define RETRY_US 100000

struct etcd_admin {
    uv_loop_t loop;
    struct etcd *client;
};

struct reply {
    bool done;
    json_t *body;
    struct err error;
};

static int classify_error(const json_t *body, const char *message)
{
    if (strstr(message, "already exists"))
        return ERR_EXISTS;
    if (strstr(message, "name not found"))
        return ERR_NOT_FOUND;
    if (strstr(message, "authentication is not enabled"))
        return ERR_UNSUPPORTED;
    return etcd_error_is_transient(body) ? ERR_UNAVAILABLE : ERR_DENIED;
}

static void on_response(void *arg, const struct err *e, struct httpc_response *r)
{
    struct reply *reply = arg;
    reply->done = true;
    if (e) {
        err_set(&reply->error, ERR_UNAVAILABLE, "%s", e->msg);
    } else if (json_parse(buf_str(&r->body), r->body.len, &reply->body, NULL) < 0 ||
               r->status != 200) {
        autofree char *message = etcd_error_message(r, reply->body);
        err_set(&reply->error, classify_error(reply->body, message), "%s", message);
    }
}

/* Takes `request`. `ret` may be NULL. */
static int call_etcd(struct etcd_admin *a, const char *path, json_t *request, json_t **ret,
                     struct err *e)
{
    autojson json_t *body = request;
    int64_t deadline_us = sys.mono_us() + ETCD_ADMIN_WAIT_S * 1000000LL;
    for (;;) {
        struct reply reply = {0};
        etcd_ask(a->client, path, json_incref(body), ATTEMPT_MS, on_response, NULL, &reply);
        while (!reply.done)
            uv_run(&a->loop, UV_RUN_ONCE);
        if (!reply.error.code && ret)
            *ret = STEAL(reply.body);
        json_decref(reply.body);
        if (!reply.error.code)
            return 0;
        if (reply.error.code != ERR_UNAVAILABLE)
            return err_set(e, reply.error.code, "etcd rejected %s: %s", path, reply.error.msg);
        if (sys.mono_us() >= deadline_us)
            return err_set(e, ERR_UNAVAILABLE,
                           "etcd is unavailable (%s); start a majority of its members",
                           reply.error.msg);
        a->client->at = (a->client->at + 1) % a->client->nmembers;
        usleep(RETRY_US);
    }
}

static int create_user_and_role(struct etcd_admin *a, const char *name, const char *password,
                                struct err *e)
{
    autojson json_t *user = json_pack("{s:s,s:s}", "name", name, "password", password);
    int rc = call_etcd(a, "auth/user/add", json_incref(user), NULL, e);
    if (rc == ERR_EXISTS)
        rc = call_etcd(a, "auth/user/changepw", json_incref(user), NULL, e);
    if (rc == 0)
        rc = call_etcd(a, "auth/role/add", json_pack("{s:s}", "name", name), NULL, e);
    if (rc < 0 && rc != ERR_EXISTS)
        return rc;
    return call_etcd(a, "auth/user/grant", json_pack("{s:s,s:s}", "user", name, "role", name), NULL,
                     e);
}

static int log_in(struct etcd_admin *a, struct err *e)
{
    autojson json_t *response = NULL;
    int rc = call_etcd(a, "auth/authenticate", etcd_login_request(a->client), &response, e);
    if (rc < 0)
        return rc;
    a->client->login.header = etcd_token_header(response);
    return a->client->login.header ? 0 : err_set(e, ERR_PROTOCOL, "etcd returned no token");
}

static int enable_authentication(struct etcd_admin *a, struct err *e)
{
    int rc = create_user_and_role(a, "root", json_string_value(a->client->login.password), e);
    if (rc < 0)
        return rc;
    rc = call_etcd(a, "auth/enable", json_object(), NULL, e);
    /* A retry is denied if the first attempt succeeded without a response. */
    return rc < 0 && rc != ERR_DENIED ? rc : log_in(a, e);
}

int etcd_admin_open(const char *url, struct etcd_admin **ret, struct err *e)
{
    static const char scheme[] = "etcd://";
    if (!text_starts_with(url, scheme))
        return err_set(e, ERR_CONFIG, "%s is not an etcd:// URL", url);
    struct etcd_admin *a = xcalloc(1, sizeof *a);
    struct meta *meta = NULL;
    uv_loop_init(&a->loop);
    int rc = etcd_open(&a->loop, url + strlen(scheme), &meta, e);
    a->client = (struct etcd *)meta;
    if (rc == 0)
        rc = log_in(a, e);
    if (rc == ERR_UNSUPPORTED)
        rc = enable_authentication(a, e);
    if (rc < 0)
        etcd_admin_close(a);
    else
        *ret = a;
    return rc;
}

void etcd_admin_close(struct etcd_admin *a)
{
    if (!a)
        return;
    if (a->client)
        meta_close(&a->client->base);
    loop_fini(&a->loop);
    free(a);
}

int etcd_admin_add_user(struct etcd_admin *a, const char *name, const char *password,
                        const char *prefix, struct err *e)
{
    size_t length = strlen(prefix);
    assert(length && prefix[length - 1] == '/'); /* or users/al would include users/alan */
    int rc = create_user_and_role(a, name, password, e);
    if (rc < 0)
        return rc;
    autofree char *end = xstrdup(prefix);
    end[length - 1]++;
    json_t *grant =
        json_pack("{s:s,s:{s:s,s:o,s:o}}", "name", name, "perm", "permType", "READWRITE", "key",
                  etcd_bytes(prefix, length), "range_end", etcd_bytes(end, length));
    return call_etcd(a, "auth/role/grant", grant, NULL, e);
}

int etcd_admin_remove_user(struct etcd_admin *a, const char *name, struct err *e)
{
    int rc = call_etcd(a, "auth/user/delete", json_pack("{s:s}", "name", name), NULL, e);
    if (rc == 0 || rc == ERR_NOT_FOUND)
        rc = call_etcd(a, "auth/role/delete", json_pack("{s:s}", "role", name), NULL, e);
    return rc == ERR_NOT_FOUND ? 0 : rc;
}

int etcd_admin_version(struct etcd_admin *a, char **ret, struct err *e)
{
    autojson json_t *status = NULL;
    int rc = call_etcd(a, "maintenance/status", json_object(), &status, e);
    if (rc == 0)
        *ret = xstrdup(json_get_str(status, "version", ""));
    return rc;
}

bool etcd_version_has_role_bypass(const char *version)
{
    const char *fixed = strverscmp(version, "3.6") < 0   ? "3.5.33"
                        : strverscmp(version, "3.7") < 0 ? "3.6.14"
                                                         : "3.7.1";
    return strverscmp(version, fixed) < 0;
}
