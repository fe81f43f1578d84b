#include "serving/kserve_client.h"

#include <assert.h>
#include <stdio.h>
#include <string.h>

#include "base/alloc.h"
#include "base/fs.h"
#include "base/list.h"
#include "wire/httpc.h"

#define METADATA_MAX ((size_t)1 << 20)
#define BODY_COPIES_MAX ((size_t)1 << 30)

struct endpoint {
    char *url;
    struct kserve_body body;
    char length_header[64];
    const char *headers[KSERVE_HEADERS_MAX + 4];
};

struct kserve_client {
    struct transport transport;
    struct kserve_options options;
    struct httpc *http;
    struct endpoint endpoints[SERVING_DEVICES_MAX][SERVING_MODELS_MAX];
    struct list calls;
    size_t largest_body;
};

struct call {
    struct list link;
    struct kserve_client *client;
    uint32_t id;
};

static struct kserve_client *client_of(struct transport *t)
{
    return container_of(t, struct kserve_client, transport);
}

static void on_response(void *arg, const struct err *failure, struct httpc_response *r)
{
    autofree struct call *call = arg;
    struct err refusal;
    if (!failure && r->status != 200) {
        kserve_describe_error(r->status, buf_str(&r->body), r->body.len, &refusal);
        failure = &refusal;
    }
    list_remove(&call->link);
    bool in_flight = loadgen_complete(&call->client->transport, call->id, failure);
    assert(in_flight);
    (void)in_flight;
}

static void send_request(struct transport *t, unsigned device, unsigned model, uint32_t id)
{
    struct kserve_client *c = client_of(t);
    const struct endpoint *endpoint = &c->endpoints[device][model];
    assert(endpoint->url);
    /* The generator has the deadline. Giving up on single requests would leave the server with a
     * backlog that distorts the next run. */
    const struct httpc_request request = {.url = endpoint->url,
                                          .headers = endpoint->headers,
                                          .body = endpoint->body.data.data,
                                          .body_len = endpoint->body.data.len,
                                          .timeout_ms = HTTPC_ENDLESS,
                                          .direct = 1};
    struct call *call = xmalloc(sizeof *call);
    *call = (struct call){.client = c, .id = id};
    list_append(&c->calls, &call->link);
    httpc_start(c->http, &request, on_response, NULL, call);
}

static void close_client(struct transport *t)
{
    struct kserve_client *c = client_of(t);
    httpc_close(c->http);
    while (!list_empty(&c->calls)) {
        struct call *call = container_of(c->calls.next, struct call, link);
        list_remove(&call->link);
        free(call);
    }
    for (unsigned d = 0; d < SERVING_DEVICES_MAX; d++)
        for (unsigned m = 0; m < SERVING_MODELS_MAX; m++) {
            free(c->endpoints[d][m].url);
            buf_free(&c->endpoints[d][m].body.data);
        }
    free(c);
}

struct transport *kserve_client_open(uv_loop_t *loop, const struct kserve_options *options)
{
    struct kserve_client *c = xcalloc(1, sizeof *c);
    c->transport = (struct transport){.send = send_request, .close = close_client};
    c->options = *options;
    c->http = httpc_open(loop);
    c->largest_body = 1;
    list_init(&c->calls);
    return &c->transport;
}

static int fetch_json(const struct kserve_client *c, const char *url, json_t **ret, struct err *e)
{
    const struct httpc_request request = {.url = url,
                                          .headers = c->options.headers,
                                          .timeout_ms = c->options.timeout_ms,
                                          .max_body = METADATA_MAX,
                                          .direct = 1};
    struct httpc_response r;
    int rc = httpc_call(&request, &r, e);
    if (rc < 0)
        return rc;
    if (r.status != 200)
        rc = kserve_describe_error(r.status, buf_str(&r.body), r.body.len, e);
    else if (json_parse(buf_str(&r.body), r.body.len, ret, NULL) < 0)
        rc = err_set(e, ERR_PROTOCOL, "the response is not JSON; is this a KServe v2 server?");
    buf_free(&r.body);
    return rc < 0 ? err_wrap(e, "%s", url) : 0;
}

static bool should_send_binary(const struct kserve_client *c, const struct kserve_url *url)
{
    if (c->options.encoding != KSERVE_AUTO)
        return c->options.encoding == KSERVE_BINARY;
    autofree char *server_url = xasprintf("%s/v2", url->base);
    autojson json_t *server = NULL;
    struct err e;
    if (fetch_json(c, server_url, &server, &e) < 0)
        return false; /* gateways often route only the model's paths, and JSON always works */
    const json_t *extensions = json_object_get(server, "extensions");
    for (size_t i = 0; i < json_array_size(extensions); i++) {
        const char *name = json_string_value(json_array_get(extensions, i));
        if (name && !strcmp(name, "binary_tensor_data"))
            return true;
    }
    return false;
}

static int prepare_body(const struct kserve_client *c, const struct kserve_url *url,
                        const char *input_path, struct kserve_body *ret, struct err *e)
{
    autofree char *model_url = xasprintf("%s/v2/models/%s", url->base, url->model);
    autojson json_t *metadata = NULL;
    autobuf struct buf text = BUF_INIT(KSERVE_BODY_MAX);
    int rc = input_path ? fs_read_path(input_path, KSERVE_BODY_MAX, &text, e) : 0;
    if (rc < 0 || (rc = fetch_json(c, model_url, &metadata, e)) < 0)
        return rc;
    if (input_path) {
        rc = kserve_read_body(buf_str(&text), text.len, metadata, c->options.batch, ret, e);
        return rc < 0 ? err_wrap(e, "%s", input_path) : 0;
    }
    struct err cause;
    rc =
        kserve_synthesize_body(metadata, c->options.batch, should_send_binary(c, url), ret, &cause);
    if (rc < 0)
        return err_set(e, rc, "cannot generate a request for %s: %s; provide one with --input FILE",
                       url->model, cause.msg);
    return 0;
}

int kserve_client_add_model(struct transport *t, unsigned device, unsigned model,
                            const struct kserve_url *url, const char *input_path, struct err *e)
{
    struct kserve_client *c = client_of(t);
    struct endpoint *endpoint = &c->endpoints[device][model];
    assert(!endpoint->url);
    int rc = prepare_body(c, url, input_path, &endpoint->body, e);
    if (rc < 0)
        return rc;
    endpoint->url = xasprintf("%s/v2/models/%s/infer", url->base, url->model);
    const char **header = endpoint->headers;
    for (const char *const *own = c->options.headers; *own; own++)
        *header++ = *own;
    *header++ = "Expect:"; /* otherwise libcurl adds a round trip to large requests */
    if (endpoint->body.json_len) {
        snprintf(endpoint->length_header, sizeof endpoint->length_header,
                 "Inference-Header-Content-Length: %zu", endpoint->body.json_len);
        *header++ = endpoint->length_header;
        *header = "Content-Type: application/octet-stream";
    } else {
        *header = "Content-Type: application/json";
    }
    if (endpoint->body.data.len > c->largest_body)
        c->largest_body = endpoint->body.data.len;
    return (int)endpoint->body.batch;
}

size_t kserve_client_in_flight_limit(struct transport *t)
{
    return BODY_COPIES_MAX / client_of(t)->largest_body;
}
