#include "pools/fabric/fabric_http.h"

#include <stdatomic.h>
#include <string.h>

#include "base/alloc.h"
#include "base/formats/number.h"
#include "base/formats/text.h"
#include "base/io/loop.h"
#include "base/sys.h"
#include "pools/fabric/redfish_resource.h"
#include "pools/fabric/table.h"
#include "wire/httpc.h"

#define REPLY_MAX ((size_t)8 << 20)
#define FIRST_PAUSE_MS 10
#define LONGEST_PAUSE_MS 1000
#define CLEANUP_TIMEOUT_US 2000000
#define REDIRECTS_MAX 5

/* It runs a loop of its own, because httpc keeps connections open only on a loop. */
struct fabric_http {
    uv_loop_t loop;
    uv_async_t wakeup;
    atomic_bool interrupted;
    struct httpc *http;
    char *origin, *ca;
    int64_t timeout_us, deadline_us; /* the latter is monotonic */
    int64_t pause_ms, retry_after_ms;
    bool waiting;
};

struct transfer {
    struct fabric_http *owner;
    struct fabric_reply *reply;
    struct err error;
};

void fabric_reply_free(struct fabric_reply *r)
{
    json_decref(r->body);
    free(r->etag);
    free(r->location);
    free(r->token);
    free(r->retry_after);
    *r = (struct fabric_reply){0};
}

/* ---- one exchange ---- */

static void wait_for_callback(struct fabric_http *h)
{
    h->waiting = true;
    while (h->waiting && !h->interrupted)
        uv_run(&h->loop, UV_RUN_ONCE);
}

static void end_wait(void *arg)
{
    struct fabric_http *h = arg;
    h->waiting = false;
    uv_stop(&h->loop); /* after a timer's callback, libuv would still block in its poll */
}

static void on_reply(void *arg, const struct err *e, struct httpc_response *response)
{
    struct transfer *t = arg;
    struct fabric_reply *r = t->reply;
    end_wait(t->owner);
    if (e) {
        t->error = *e;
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

static int64_t remaining_ms(const struct fabric_http *h)
{
    return h->interrupted ? 0 : (h->deadline_us - sys.mono_us()) / 1000;
}

static int fail_deadline(const struct fabric_http *h, struct err *e)
{
    return err_set(e, ERR_TIMEOUT, "%s did not finish within %g s", h->origin,
                   (double)h->timeout_us / 1e6);
}

static int exchange(struct fabric_http *h, const struct fabric_request *q, struct fabric_reply *r,
                    struct err *e)
{
    const char *path = redfish_local_path(h->origin, q->uri);
    int64_t timeout_ms = remaining_ms(h), seconds = 0;
    struct transfer transfer = {.owner = h, .reply = r};
    fabric_reply_free(r);
    if (!path)
        return err_set(e, ERR_UNSUPPORTED, "%s omits a link, or links to another host", h->origin);
    if (timeout_ms <= 0)
        return fail_deadline(h, e);
    autofree char *url = xasprintf("%s%s", h->origin, path);
    autofree char *text = q->body ? json_text(q->body) : NULL;
    const char *headers[] = {"Accept: application/json",
                             "OData-Version: 4.0",
                             "Expect:",
                             text ? "Content-Type: application/json" : "Content-Type:",
                             q->authorization,
                             NULL};
    struct httpc_request request = {.method = q->method,
                                    .url = url,
                                    .headers = headers,
                                    .body = text,
                                    .body_len = text ? strlen(text) : 0,
                                    .timeout_ms = (int)timeout_ms,
                                    .max_body = REPLY_MAX,
                                    .direct = 1,
                                    .tls = &(struct httpc_tls){.ca = h->ca}};
    uv_update_time(&h->loop);
    struct httpc_job *job = httpc_start(h->http, &request, on_reply, NULL, &transfer);
    wait_for_callback(h);
    if (h->waiting) {
        httpc_stop(job);
        return fail_deadline(h, e);
    }
    if (r->retry_after) /* a date instead of seconds leaves the usual backoff */
        IGNORE_RESULT(number_decimal(r->retry_after, strlen(r->retry_after), 1, 86400, &seconds));
    h->retry_after_ms = seconds * 1000;
    return transfer.error.code ? err_set(e, transfer.error.code, "%s", transfer.error.msg) : 0;
}

static bool is_redirect(const struct fabric_reply *r)
{
    return r->location &&
           ((r->status >= 301 && r->status <= 303) || r->status == 307 || r->status == 308);
}

/* Only within the service, because the request carries its credentials. */
int fabric_http_send(struct fabric_http *h, const struct fabric_request *q, struct fabric_reply *r,
                     struct err *e)
{
    struct fabric_request next = *q;
    autofree char *uri = NULL;
    for (int redirects = 0; redirects <= REDIRECTS_MAX; redirects++) {
        int rc = exchange(h, &next, r, e);
        if (rc < 0 || !is_redirect(r))
            return rc;
        char *target = redfish_resolve(h->origin, next.uri, r->location);
        free(uri);
        next.uri = uri = target;
        if (!uri) {
            char text[128];
            r->location[strcspn(r->location, "?")] = '\0';
            pool_copy_text(text, sizeof text, r->location);
            return err_set(e, ERR_UNSUPPORTED,
                           "%s redirects to another host, %s; if you trust it, give it to --pool",
                           h->origin, text);
        }
        if (r->status == 303) /* the request was carried out, and this is its result */
            next = (struct fabric_request){"GET", uri, NULL, q->authorization};
    }
    return err_set(e, ERR_UNSUPPORTED, "%s%s: too many redirects", h->origin, uri);
}

int fabric_http_check(const struct fabric_http *h, const char *uri, int status, const char *text,
                      struct err *e)
{
    char quoted[200];
    int code = status >= 500 ? ERR_IO : ERR_UNSUPPORTED;
    if (status >= 200 && status < 300)
        return 0;
    if (status == 401 || status == 403)
        code = ERR_DENIED;
    else if (status == 404)
        code = ERR_NOT_FOUND;
    else if (status == 409 || status == 412 || status == 428 || status == 429 || status == 503)
        code = ERR_BUSY;
    pool_copy_text(quoted, sizeof quoted, text);
    return err_set(e, code, "%s%s: HTTP %d%s%s%s", h->origin, *uri == '/' ? uri : "", status,
                   *quoted ? ": " : "", quoted, status == 401 ? "; check --pool-credentials" : "");
}

/* ---- retries ---- */

bool fabric_http_is_transient(int code)
{
    return code == ERR_BUSY || code == ERR_IO || code == ERR_PROTOCOL || code == ERR_UNAVAILABLE;
}

int fabric_http_pause(struct fabric_http *h, struct err *e)
{
    int64_t ms = h->retry_after_ms ? h->retry_after_ms : h->pause_ms;
    if (ms >= remaining_ms(h))
        return fail_deadline(h, e);
    h->pause_ms = h->pause_ms < LONGEST_PAUSE_MS / 2 ? 2 * h->pause_ms : LONGEST_PAUSE_MS;
    uv_update_time(&h->loop);
    struct loop_timer *timer = loop_timer_start(&h->loop, (uint64_t)ms, 0, end_wait, h);
    wait_for_callback(h);
    loop_timer_stop(timer);
    return 0;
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
static int check_url(const struct fabric_conf *conf, const char *root, struct err *e)
{
    const char *url = conf->url;
    bool is_plain = text_starts_with(url, "http://");
    if (strchr(url, '@'))
        return err_set(e, ERR_CONFIG, "a URL must not contain a login; use --pool-credentials");
    const char *authority =
        is_plain || text_starts_with(url, "https://") ? strstr(url, "//") + 2 : "";
    size_t length = strspn(authority, "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ"
                                      "0123456789.-_:[]");
    if (!length || strncmp(authority + length, root, strlen(authority + length)) != 0)
        return err_set(
            e, ERR_CONFIG,
            "\"%.100s\" is neither https://HOST[:PORT], https://HOST[:PORT]/liqid/api/v2 nor "
            "simulated",
            url);
    if (is_plain && conf->user && !is_loopback(authority))
        return err_set(
            e, ERR_CONFIG,
            "%s would receive the password unencrypted; use https, or a tunnel on 127.0.0.1", url);
    return (int)(authority - url) + (int)length;
}

static void on_wakeup(uv_async_t *handle)
{
    (void)handle; /* it only ends the poll in wait_for_callback() */
}

int fabric_http_open(const struct fabric_conf *conf, const char *root, struct fabric_http **ret,
                     struct err *e)
{
    int length = check_url(conf, root, e);
    if (length < 0)
        return length;
    struct fabric_http *h = xcalloc(1, sizeof *h);
    uv_loop_init(&h->loop);
    uv_async_init(&h->loop, &h->wakeup, on_wakeup);
    h->http = httpc_open(&h->loop);
    h->origin = xstrndup(conf->url, (size_t)length);
    h->ca = xstrdup(conf->ca);
    h->timeout_us = conf->timeout_us;
    *ret = h;
    return 0;
}

const char *fabric_http_origin(const struct fabric_http *h)
{
    return h->origin;
}

void fabric_http_begin(struct fabric_http *h)
{
    h->deadline_us = sys.mono_us() + h->timeout_us;
    h->pause_ms = FIRST_PAUSE_MS;
}

void fabric_http_interrupt(struct fabric_http *h)
{
    h->interrupted = true;
    uv_async_send(&h->wakeup);
}

void fabric_http_begin_cleanup(struct fabric_http *h)
{
    h->interrupted = false;
    h->timeout_us = CLEANUP_TIMEOUT_US;
    fabric_http_begin(h);
}

void fabric_http_close(struct fabric_http *h)
{
    httpc_close(h->http);
    uv_close((uv_handle_t *)&h->wakeup, NULL);
    loop_fini(&h->loop);
    free(h->origin);
    free(h->ca);
    free(h);
}
