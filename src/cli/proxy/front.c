#include "cli/proxy/front.h"

#include <stdbool.h>
#include <string.h>

#include "base/alloc.h"
#include "base/log.h"
#include "cli/proxy/routes.h"
#include "wire/jsession.h"
#include "wire/zmq_uv.h"

#define IOPUB_PENDING_MAX ((size_t)4 << 20) /* beyond it the journal, on disk, is the queue */
#define IDENTITY_MAX 255
#define LATE_NOTICES_MAX 8

struct front_sock {
    struct front *front;
    struct zsock *z;
};

struct front {
    struct zctx *ctx;
    struct front_sock socks[SOCK_COUNT];
    char *key;
    struct jsession session;
    struct routes *routes;
    json_t *late_notices; /* array of contents, for the next cell */
    bool interactive;     /* the running request is a user's cell */
    front_cb cb;
    void *arg;
};

static const struct {
    enum zsock_type type;
    enum jchan channel;
} kinds[SOCK_COUNT] = {
    [SOCK_SHELL] = {ZSOCK_ROUTER, JCHAN_SHELL}, [SOCK_CONTROL] = {ZSOCK_ROUTER, JCHAN_CONTROL},
    [SOCK_STDIN] = {ZSOCK_ROUTER, JCHAN_STDIN}, [SOCK_IOPUB] = {ZSOCK_XPUB, JCHAN_IOPUB},
    [SOCK_HB] = {ZSOCK_REP, JCHAN_COUNT},
};

static int sock_of(enum jchan ch)
{
    for (int i = 0; i < SOCK_HB; i++)
        if (kinds[i].channel == ch)
            return i;
    return SOCK_IOPUB;
}

/* --- from clients -------------------------------------------------------------------------- */

static void reject(const char *why)
{
    log_warn("dropped a client message", "reason", why, NULL);
}

static void on_request(void *arg, const struct slice *frames, size_t n)
{
    struct front_sock *s = arg;
    struct front *f = s->front;
    autojmsg struct jmsg *m = NULL;
    const struct jhead *h;
    struct err e = {0};
    enum jchan ch = kinds[s - f->socks].channel;
    if (jmsg_from_zmq(ch, frames, n, f->key, &m, &e) < 0 || jmsg_head(m, &h, &e) < 0) {
        reject(e.msg);
        return;
    }
    /* the first frame is what the ROUTER socket knows the sender by */
    if (ch != JCHAN_STDIN && frames[0].len <= IDENTITY_MAX)
        routes_put(f->routes, h->msg_id, frames[0].data, frames[0].len,
                   !strcmp(h->msg_type, "execute_request") && !*h->subshell_id);
    f->cb(f->arg, m);
}

static void on_heartbeat(void *arg, const struct slice *frames, size_t n)
{
    struct front_sock *s = arg;
    struct err e = {0};
    if (zsock_send(s->z, frames, n, &e) < 0)
        reject(e.msg);
}

static void publish(struct front *f, struct jmsg *m)
{
    struct err e = {0};
    const struct jhead *h;
    autofree char *topic =
        jmsg_head(m, &h, &e) < 0 ? xstrdup("kernel") : xasprintf("kernel.%s", h->msg_type);
    struct slice id = {topic, strlen(topic)};
    jsession_follow(&f->session, m);
    if (zsock_send_jmsg(f->socks[SOCK_IOPUB].z, &id, 1, m, f->key, &e) < 0)
        log_warn("cannot publish kernel output", "reason", e.msg, NULL);
}

/* A subscription: the client learns that it will miss nothing from here on. */
static void on_subscription(void *arg, const struct slice *frames, size_t n)
{
    struct front_sock *s = arg;
    const char *bytes = n == 1 ? frames[0].data : NULL;
    if (!bytes || !frames[0].len || *bytes != 1)
        return;
    autojson json_t *content =
        json_pack("{s:o}", "subscription", json_stringn(bytes + 1, frames[0].len - 1));
    if (!content)
        return; /* a topic that is not text is nobody's */
    autojmsg struct jmsg *m =
        jmsg_make(JCHAN_IOPUB, "iopub_welcome", jsession_id(&s->front->session), NULL, content);
    publish(s->front, m);
}

/* --- to clients ---------------------------------------------------------------------------- */

static void send_to(struct front *f, enum jchan ch, struct slice identity, struct jmsg *m)
{
    struct err e = {0};
    jsession_follow(&f->session, m);
    if (zsock_send_jmsg(f->socks[sock_of(ch)].z, &identity, 1, m, f->key, &e) < 0)
        log_warn("cannot send a reply", "reason", e.msg, NULL);
}

static int ends_with(const char *s, const char *tail)
{
    size_t n = strlen(s), t = strlen(tail);
    return n >= t && !strcmp(s + n - t, tail);
}

static void release_held(struct front *f);

static void deliver_reply(struct front *f, struct jmsg *m, const struct jhead *h)
{
    struct slice identity;
    if (!routes_get(f->routes, h->parent_id, &identity))
        return;
    send_to(f, m->channel, identity, m);
    if (m->channel != JCHAN_STDIN && ends_with(h->msg_type, "_reply"))
        routes_drop(f->routes, h->parent_id);
    if (!strcmp(h->msg_type, "execute_reply"))
        release_held(f);
}

/* kernel_info is answered from a cache, at once also for a busy kernel; but a client that has a
 * cell running itself expects its replies in order. */
static void release_held(struct front *f)
{
    for (struct jmsg *m = routes_release(f->routes); m; m = routes_release(f->routes)) {
        const struct jhead *h;
        struct err e = {0};
        if (jmsg_head(m, &h, &e) >= 0)
            deliver_reply(f, m, h);
        jmsg_unref(m);
    }
}

/* A notice that follows a request's `idle` status and belongs to no notebook cell. Consoles and
 * test tools take it for output of their next request. */
static int is_stray_notice(const struct jmsg *m, const struct jhead *h)
{
    autojson json_t *metadata = NULL;
    return !strcmp(h->msg_type, "display_data") &&
           jmsg_json(m, JPART_METADATA, &metadata, NULL) == 0 &&
           json_get_bool(metadata, "reitos_stray", 0);
}

/* Publishes `content`, which is borrowed, as output of the same request as `output`. */
static void publish_beside(struct front *f, struct jmsg *output, const char *type, json_t *content)
{
    autojson json_t *parent = NULL;
    if (!content || jmsg_json(output, JPART_PARENT, &parent, NULL) < 0)
        return;
    autojmsg struct jmsg *request = jmsg_from_json(JCHAN_SHELL, parent, NULL, NULL, NULL);
    autojmsg struct jmsg *m =
        jmsg_make(JCHAN_IOPUB, type, jsession_id(&f->session), request, content);
    publish(f, m);
}

/* Batch tools allow no input. A notice in their output would belong to the wrong cell. */
static bool is_interactive(const struct jmsg *request)
{
    autojson json_t *content = jmsg_content(request);
    return content && json_get_bool(content, "allow_stdin", 1) &&
           json_get_bool(content, "store_history", 1);
}

static void deliver_output(struct front *f, struct jmsg *m, const struct jhead *h)
{
    if (is_stray_notice(m, h)) {
        json_t *content = NULL;
        if (json_array_size(f->late_notices) == LATE_NOTICES_MAX)
            json_array_remove(f->late_notices, 0);
        if (jmsg_json(m, JPART_CONTENT, &content, NULL) == 0)
            json_array_append_new(f->late_notices, content);
        return;
    }
    publish(f, m);
    if (!f->interactive || strcmp(h->msg_type, "execute_input") != 0)
        return;
    json_foreach_item(late_notice, f->late_notices)
        publish_beside(f, m, "display_data", late_notice);
    json_array_clear(f->late_notices);
}

void front_deliver(struct front *f, struct jmsg *m)
{
    const struct jhead *h;
    struct err e = {0};
    if (jmsg_head(m, &h, &e) < 0) {
        log_warn("dropped a kernel message", "reason", e.msg, NULL);
        return;
    }
    if (m->channel == JCHAN_IOPUB) {
        /* what the kernel tells its own subscriber, and what front_status() says instead */
        if (!strcmp(h->msg_type, "iopub_welcome") ||
            (!strcmp(h->msg_type, "status") && !strcmp(h->parent_type, "kernel_info_request")))
            return;
        deliver_output(f, m, h);
        return;
    }
    if (!strcmp(h->msg_type, "execute_request"))
        f->interactive = is_interactive(m);
    /* The journal holds execute requests too; those are not for clients. */
    if (m->channel != JCHAN_STDIN && ends_with(h->msg_type, "_request"))
        return;
    if (strcmp(h->msg_type, "kernel_info_reply") || !routes_hold(f->routes, h->parent_id, m))
        deliver_reply(f, m, h);
}

void front_status(struct front *f, struct jmsg *request, const char *state)
{
    autojson json_t *content = json_pack("{s:s}", "execution_state", state);
    autojmsg struct jmsg *m =
        jmsg_make(JCHAN_IOPUB, "status", jsession_id(&f->session), request, content);
    publish(f, m);
}

void front_send(struct front *f, struct jmsg *request, enum jchan channel, const char *type,
                const json_t *content)
{
    if (!content)
        return;
    autojmsg struct jmsg *m = jmsg_make(channel, type, jsession_id(&f->session), request, content);
    front_deliver(f, m);
}

void front_warn(struct front *f, struct jmsg *output, const char *text)
{
    autojson json_t *content = json_pack("{s:s,s:s}", "name", "stderr", "text", text);
    publish_beside(f, output, "stream", content);
}

void front_reply(struct front *f, struct jmsg *request, const char *type, json_t *content)
{
    autojson json_t *body = content;
    const struct jhead *h;
    struct err e = {0};
    json_set_str(body, "status", "ok");
    autojmsg struct jmsg *m =
        jmsg_make(request->channel, type, jsession_id(&f->session), request, body);
    if (jmsg_head(m, &h, &e) >= 0)
        deliver_reply(f, m, h);
}

int front_ready(const struct front *f)
{
    return zsock_pending(f->socks[SOCK_IOPUB].z) < IOPUB_PENDING_MAX;
}

size_t front_pending(const struct front *f)
{
    size_t n = 0;
    for (int i = 0; i < SOCK_COUNT; i++)
        n += zsock_pending(f->socks[i].z);
    return n;
}

/* --- life ---------------------------------------------------------------------------------- */

static int open_sock(struct front *f, uv_loop_t *loop, const struct connection_file *file,
                     int which, struct err *e)
{
    struct zsock_conf zc = {.type = kinds[which].type,
                            .endpoint = file->endpoints[which],
                            .bind = 1,
                            .curve = file->is_encrypted ? &file->curve : NULL};
    zsock_cb cb = which == SOCK_HB      ? on_heartbeat
                  : which == SOCK_IOPUB ? on_subscription
                                        : on_request;
    f->socks[which].front = f;
    return zsock_open(f->ctx, loop, &zc, cb, &f->socks[which], &f->socks[which].z, e);
}

int front_open(uv_loop_t *loop, const struct connection_file *file, front_cb cb, void *arg,
               struct front **ret, struct err *e)
{
    struct front *f = xcalloc(1, sizeof(*f));
    f->ctx = zctx_new();
    f->key = xstrdup(file->key);
    f->routes = routes_new(FRONT_ROUTES_MAX);
    f->late_notices = json_array();
    f->cb = cb;
    f->arg = arg;
    for (int i = 0; i < SOCK_COUNT; i++) {
        int r = open_sock(f, loop, file, i, e);
        if (r < 0) {
            front_close(f);
            return r;
        }
    }
    *ret = f;
    return 0;
}

struct front *front_close(struct front *f)
{
    if (!f)
        return NULL;
    for (int i = 0; i < SOCK_COUNT; i++)
        zsock_close(f->socks[i].z);
    zctx_free(f->ctx);
    routes_free(f->routes);
    json_decref(f->late_notices);
    free(f->key);
    free(f);
    return NULL;
}
