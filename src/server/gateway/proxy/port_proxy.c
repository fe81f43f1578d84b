#include "gateway/proxy/port_proxy.h"

#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "base/alloc.h"
#include "base/sys.h"
#include "http/relay.h"
#include "http/urltext.h"

void port_proxy_set_environment(const struct gw *gw)
{
    autofree char *url = xasprintf("%sproxy/%%PORT%%/", gw->base_url);
    if (gw->conf->port_proxy)
        sys_default_env("TENSORBOARD_PROXY_URL", url);
    /* %tensorboard searches PATH, and a spawner does not activate the Python environment. */
    autofree char *bin = xasprintf("%s/bin", gw->prefix);
    autofree char *program = xasprintf("%s/tensorboard", bin);
    if (access(program, X_OK) == 0)
        sys_add_to_path(bin);
}

/* 0 unless `text` is a port number. */
static uint16_t parse_port(const char *text)
{
    unsigned long port = text[strspn(text, "0123456789")] ? 0 : strtoul(text, NULL, 10);
    return port <= UINT16_MAX ? (uint16_t)port : 0;
}

/* What follows `prefix` in `uri`. Counts segments, since the two may be escaped differently. */
static const char *skip_prefix(const char *uri, const char *prefix)
{
    for (; *prefix && *uri == '/'; prefix++) {
        if (*prefix == '/')
            uri += 1 + strcspn(uri + 1, "/?");
    }
    return uri;
}

static void proxy_request(struct gw *gw, struct http_req *r, const char *const *p)
{
    uint16_t port = parse_port(p[0]);
    uint64_t body_len = 0;
    autofree char *prefix = xasprintf("%sproxy/%u", gw->base_url, port);
    autofree char *uri = url_without(http_raw_uri(r), "token");
    const char *target = skip_prefix(uri, prefix);
    if (!gw->conf->port_proxy) {
        http_reply_status(r, 403, "the proxy is disabled by --no-port-proxy");
    } else if (!port) {
        http_reply_status(r, 400, "expected /proxy/PORT/ with a port from 1 to 65535");
    } else if (gw->http && port == http_server_port(gw->http)) {
        http_reply_status(r, 400, "this is the port of the notebook server itself");
    } else if (http_body_fd(r, &body_len) >= 0) { /* other nodes' requests skip the filter */
        http_reply_status(r, 413, "the request body is too large");
    } else if (*target != '/') { /* relative links need the final slash */
        http_set_header(r, "Location", "%s/%s", prefix, target);
        http_reply(r, 307, NULL, NULL, 0);
    } else {
        http_relay(r, port, prefix, target);
    }
}

static int proxy_websocket(struct gw *gw, struct http_req *r, const char *const *p,
                           const struct ws_ops **ops, void **ws_arg)
{
    (void)ops, (void)ws_arg;
    proxy_request(gw, r, p);
    return -1; /* answered */
}

#define PROXY_METHODS (METHOD(GET) | METHOD(PUT) | METHOD(POST) | METHOD(PATCH) | METHOD(DELETE))
/* Dashboards poll, which must not keep an idle server from being culled. */
#define PROXY_FLAGS \
    (ROUTE_PROXY | ROUTE_PAGE | ROUTE_NO_ACTIVITY | ROUTE_BODY_MAX(HTTP_BODY_MEMORY))

const struct route port_proxy_routes[] = {
    {PROXY_METHODS, "proxy/{}/*", proxy_request, NULL, PROXY_FLAGS},
    {METHOD(GET), "proxy/{}/*", NULL, proxy_websocket, PROXY_FLAGS},
    {0},
};
