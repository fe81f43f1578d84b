#include "http/relay_head.h"

#include <assert.h>
#include <string.h>

#include "base/alloc.h"
#include "base/formats/text.h"
#include "http/http_int.h"

#define HOP_BY_HOP "connection,keep-alive,proxy-connection,te,upgrade,"
#define DROPPED_REQUEST_FIELDS                                                              \
    HOP_BY_HOP "authorization,proxy-authorization,content-length,transfer-encoding,expect," \
               "x-forwarded-prefix"
/* A service worker with a wider scope would intercept JupyterLab's requests. */
#define DROPPED_RESPONSE_FIELDS HOP_BY_HOP "service-worker-allowed"

static int is_login_cookie(const char *cookie)
{
    return text_starts_with(cookie, "username-") || text_starts_with(cookie, "_xsrf=") ||
           text_starts_with(cookie, "jupyterhub-");
}

static void add_application_cookies(const char *list, struct buf *out)
{
    size_t before = out->len;
    for (list += strspn(list, "; \t"); *list; list += strspn(list, "; \t")) {
        size_t len = strcspn(list, ";");
        if (!is_login_cookie(list))
            buf_add(out, "%s%.*s", out->len == before ? "cookie: " : "; ", (int)len, list);
        list += len;
    }
    if (out->len > before)
        buf_add(out, "\r\n");
}

static void finish_head(int upgrade, struct buf *out)
{
    buf_add(out, "connection: %s\r\n\r\n", upgrade ? "Upgrade\r\nupgrade: websocket" : "close");
}

void relay_head_request(const struct relay_request *request, struct buf *out)
{
    const struct http_head *head = request->head;
    assert(request->target[0] == '/' && out->max >= RELAY_HEAD_MAX);
    /* The client's version, because the response body is passed on in its original framing. */
    buf_add(out, "%s %s HTTP/1.%d\r\n", http_method_name((enum http_method)head->method),
            request->target, head->minor);
    for (size_t i = 0; i < head->nfields; i++) {
        const struct http_field *field = &head->fields[i];
        if (strcmp(field->name, "cookie") == 0)
            add_application_cookies(field->value, out);
        else if (!http_has_token(DROPPED_REQUEST_FIELDS, field->name))
            buf_add(out, "%s: %s\r\n", field->name, field->value);
    }
    if (request->body_len || (head->method != HTTP_GET && head->method != HTTP_HEAD))
        buf_add(out, "content-length: %zu\r\n", request->body_len);
    if (!http_head_get(head, "x-forwarded-proto", NULL))
        buf_add(out, "x-forwarded-proto: %s\r\n", request->tls ? "https" : "http");
    buf_add(out, "x-forwarded-prefix: %s\r\n", request->prefix);
    finish_head(request->websocket, out);
}

/* Most applications do not know their public path, and redirect relative to the host's root. */
static void add_location(const struct relay_request *request, const char *url, struct buf *out)
{
    const char *host = http_head_get(request->head, "host", NULL), *path = url;
    size_t scheme = text_starts_with(url, "http://")    ? 7
                    : text_starts_with(url, "https://") ? 8
                                                        : 0;
    if (scheme && host && text_starts_with(url + scheme, host))
        path = url + scheme + strlen(host);
    if (path[0] != '/' || path[1] == '/' || text_starts_with(path, request->prefix))
        buf_add(out, "location: %s\r\n", url);
    else
        buf_add(out, "location: %s%s\r\n", request->prefix, path);
}

int relay_head_response(const struct relay_request *request, char *text, size_t len,
                        struct buf *out)
{
    assert(len <= HTTP_HEAD_MAX && out->max >= RELAY_HEAD_MAX);
    struct http_head head;
    int status = http_response_parse(text, len, &head);
    autofree struct http_field *fields = head.fields;
    if (status < 0 || (status == 101 && !request->websocket))
        return ERR_PARSE;
    buf_add(out, "HTTP/1.1 %d %s\r\n", status, status_text(status));
    for (size_t i = 0; i < head.nfields; i++) {
        if (!http_has_token(DROPPED_RESPONSE_FIELDS ",location", fields[i].name))
            buf_add(out, "%s: %s\r\n", fields[i].name, fields[i].value);
    }
    const char *location = http_head_get(&head, "location", NULL);
    if (location)
        add_location(request, location, out);
    buf_add(out, "content-security-policy: frame-ancestors 'self'\r\n");
    finish_head(status == 101, out);
    return status;
}
