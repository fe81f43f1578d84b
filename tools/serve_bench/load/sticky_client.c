#include "serve_bench/load/sticky_client.h"

#include <assert.h>
#include <errno.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/un.h>

#include "base/alloc.h"
#include "base/formats/number.h"
#include "base/formats/text.h"
#include "base/io/outq.h"
#include "base/list.h"
#include "sticky/dispatcher/frame.h"

#define SCHEME "sticky:"
#define BUFFER_MAX ((size_t)64 << 20)
#define READ_SIZE 65536
#define SOCKET_PATH_MAX sizeof(((struct sockaddr_un *)NULL)->sun_path)

struct connection {
    struct transport *transport;
    uv_pipe_t pipe;
    struct outq queue;
    struct buf input;
    unsigned slot;
};

struct sticky_client {
    struct transport transport;
    uv_loop_t *loop;
    struct connection *connections[SERVING_MODELS_MAX];
};

bool sticky_is_target(const char *text)
{
    return text_starts_with(text, SCHEME);
}

int sticky_parse_target(const char *text, struct sticky_target *ret, struct err *e)
{
    const char *name = sticky_is_target(text) ? text + strlen(SCHEME) : "";
    const char *slot = strchr(name, ':'), *path = slot ? strchr(slot + 1, ':') : NULL;
    int64_t number;
    if (!path || slot == name || !path[1] || strlen(path + 1) >= SOCKET_PATH_MAX ||
        number_decimal(slot + 1, (size_t)(path - slot - 1), 1, STICKY_SLOTS - 1, &number) < 0)
        return err_set(e, ERR_INVALID, "\"%.100s\" is not of the form sticky:NAME:SLOT:SOCKET",
                       text);
    *ret =
        (struct sticky_target){xstrndup(name, (size_t)(slot - name)), path + 1, (unsigned)number};
    return 0;
}

static void mark_broken(void *arg, int status)
{
    struct connection *c = arg;
    err_set(&c->transport->broken, ERR_UNAVAILABLE, "lost the connection to a sticky context: %s",
            uv_strerror(status));
    uv_read_stop((uv_stream_t *)&c->pipe);
}

static void on_alloc(uv_handle_t *handle, size_t suggested, uv_buf_t *ret)
{
    struct connection *c = handle->data;
    char *space = NULL;
    (void)suggested;
    int rc = buf_reserve(&c->input, READ_SIZE, &space);
    *ret = uv_buf_init(space, rc < 0 ? 0 : READ_SIZE); /* libuv then reports UV_ENOBUFS */
}

/* Returns false if the frame is no reply to a call in flight. */
static bool deliver_reply(struct connection *c, const struct sticky_frame *frame)
{
    if (frame->type == STICKY_STARTED)
        return true;
    if (frame->id > UINT32_MAX)
        return false;
    if (frame->type == STICKY_RESULT)
        return loadgen_complete(c->transport, (uint32_t)frame->id, NULL);
    struct err failure;
    const char *text = frame->payload.data;
    int len = 0;
    while ((size_t)len < frame->payload.len && len < ERR_MSG_MAX && text[len] && text[len] != '\n')
        len++;
    err_set(&failure, ERR_KERNEL, "%.*s", len, text);
    return loadgen_complete(c->transport, (uint32_t)frame->id, &failure);
}

static void on_read(uv_stream_t *stream, ssize_t count, const uv_buf_t *buffer)
{
    struct connection *c = stream->data;
    (void)buffer;
    if (count < 0) {
        mark_broken(c, (int)count);
        return;
    }
    c->input.len += (size_t)count;
    struct slice rest = {c->input.data, c->input.len};
    struct sticky_frame frame;
    for (int64_t size; (size = sticky_frame_parse(rest, &frame));) {
        if (size < 0 || !deliver_reply(c, &frame)) {
            mark_broken(c, UV_EPROTO);
            return;
        }
        rest = (struct slice){(const char *)rest.data + size, rest.len - (size_t)size};
    }
    buf_consume(&c->input, c->input.len - rest.len);
}

static void send_call(struct transport *t, unsigned device, unsigned model, uint32_t id)
{
    struct connection *c = container_of(t, struct sticky_client, transport)->connections[model];
    assert(c && device == 0);
    const struct sticky_frame call = {STICKY_CALL, id, c->slot, {"", 0}};
    if (sticky_frame_append(&c->queue.out, &call) < 0)
        mark_broken(c, UV_ENOBUFS);
    else
        outq_flush(&c->queue);
}

static void on_closed(uv_handle_t *handle)
{
    struct connection *c = handle->data;
    outq_free(&c->queue);
    buf_free(&c->input);
    free(c);
}

/* Closing cancels a pending write, which must not reach the freed transport. */
static void ignore_failure(void *arg, int status)
{
    (void)arg, (void)status;
}

static void close_client(struct transport *t)
{
    struct sticky_client *client = container_of(t, struct sticky_client, transport);
    for (unsigned m = 0; m < SERVING_MODELS_MAX; m++)
        if (client->connections[m]) {
            client->connections[m]->queue.failed = ignore_failure;
            uv_close((uv_handle_t *)&client->connections[m]->pipe, on_closed);
        }
    free(client);
}

struct transport *sticky_client_open(uv_loop_t *loop)
{
    struct sticky_client *client = xcalloc(1, sizeof *client);
    client->transport = (struct transport){.send = send_call, .close = close_client};
    client->loop = loop;
    return &client->transport;
}

int sticky_client_add_model(struct transport *t, unsigned model, const struct sticky_target *target,
                            struct err *e)
{
    struct sticky_client *client = container_of(t, struct sticky_client, transport);
    struct sockaddr_un address = {.sun_family = AF_UNIX};
    assert(!client->connections[model] && strlen(target->path) < SOCKET_PATH_MAX);
    memcpy(address.sun_path, target->path, strlen(target->path));
    autofd int fd = socket(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0);
    if (fd < 0 || connect(fd, (struct sockaddr *)&address, sizeof address) < 0)
        return err_set(e, ERR_UNAVAILABLE, "cannot connect to the sticky context of %s: %s",
                       target->name, strerror(errno));
    struct connection *c = client->connections[model] = xcalloc(1, sizeof *c);
    *c = (struct connection){.transport = t, .input = BUF_INIT(BUFFER_MAX), .slot = target->slot};
    uv_pipe_init(client->loop, &c->pipe, 0);
    c->pipe.data = c;
    outq_init(&c->queue, (uv_stream_t *)&c->pipe, BUFFER_MAX, mark_broken, c);
    int rc = uv_pipe_open(&c->pipe, fd);
    if (rc == 0) {
        fd = -1;
        rc = uv_read_start((uv_stream_t *)&c->pipe, on_alloc, on_read);
    }
    return rc < 0 ? err_errno(e, -rc, "cannot read from the sticky context of %s", target->name)
                  : 0;
}
