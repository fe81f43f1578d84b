/* A proxy's messages take the path of a WebSocket's, so they wait during a migration and run at
 * most once. Its operations go to the shim that has the kernel. It reads the journal itself, in
 * the folder that each model names: the local one, or the replica of a worker's.
 *
 * Before the loop waits, update() reports what has changed, and forwards the operations whose
 * kernel is not between two nodes. If a worker is lost, its operations go to the next node.
 *
 * A kernel stops when its proxy disconnects. If this daemon exits, so do the proxies. */
#include "cluster/shim_relay.h"

#include <assert.h>
#include <string.h>
#include <sys/un.h>

#include "base/alloc.h"
#include "base/files/fs.h"
#include "base/io/outq.h"
#include "base/log.h"
#include "base/process/stop_deadline.h"
#include "cluster/cluster.h"
#include "cluster/relaunch.h"
#include "gateway/kernels/kernels.h"
#include "node/node.h"
#include "wire/frame.h"

#define PROXIES_MAX 1024
#define CALLS_MAX 4096
#define QUEUE_MAX ((size_t)64 << 20)
#define READ_BYTES 65536
#define CALL_MS 90000
#define ARRIVAL_US 600000000 /* for a migration to end; the node's timers keep the loop turning */

struct shim_relay {
    struct gw *gw;
    uv_pipe_t listener;
    uv_prepare_t prepare;
    struct list proxies, calls;
    size_t nproxies, ncalls;
    int handles; /* that are not closed yet */
};

struct proxy {
    struct list link;
    struct shim_relay *relay; /* NULL once it is closed */
    uv_pipe_t pipe;
    struct buf in;
    struct outq out;
    char *kid; /* the kernel that it follows; or NULL */
    bool owns; /* until another proxy takes the kernel */
    /* As last reported: */
    json_t *model;
    const struct host *host;
    uint64_t head;
};

struct call {
    struct list link;
    struct shim_relay *relay; /* NULL once that is closed */
    struct proxy *proxy;      /* NULL: nobody awaits the answer */
    json_t *request;
    int64_t deadline_us;
    const struct shimc *shim; /* that has it; NULL while it waits */
    const struct host *host;  /* of that shim; NULL: this node */
};

static void close_proxy(struct proxy *p);

static bool is_op(const json_t *request, const char *op)
{
    return !strcmp(json_get_str(request, "op", ""), op);
}

/* ---- reporting ---- */

/* Takes `head`. */
static void put(struct proxy *p, json_t *head)
{
    if (p && p->relay && frame_encode(&p->out.out, head, NULL) < 0)
        close_proxy(p);
    json_decref(head);
}

/* Takes `result`, which is NULL with an error. */
static void reply(struct proxy *p, const json_t *request, json_t *result, const struct err *e)
{
    if (e)
        result = json_pack("{s:{s:s,s:o*}}", "error", "code", err_name(e->code), "message",
                           json_string(e->msg));
    json_set_int(result, "re", json_get_int(request, "id", 0));
    put(p, result);
}

/* New reference. */
static json_t *describe(const struct kernel *k)
{
    json_t *model = json_copy(k->model);
    autofree char *journal = kernel_journal_dir(k);
    json_object_del(model, "relaunch");
    json_set_str(model, "journal", journal);
    return model;
}

static void follow(struct proxy *p, const char *kid)
{
    free(p->kid);
    p->kid = xstrdup(kid);
    p->owns = kid != NULL;
    json_decref(STEAL(p->model));
    p->head = 0;
}

static void report(const struct gw *gw, struct proxy *p)
{
    const struct kernel *k = p->kid ? kernels_find(gw, p->kid) : NULL;
    if (!k && p->model) {
        put(p, json_pack("{s:s,s:s}", "op", "gone", "k", p->kid));
        follow(p, NULL);
    }
    if (!k)
        return;
    bool has_left = json_get_bool(k->model, "leaves", 0) && !strcmp(kernel_state(k), "dead");
    if (!has_left && (k->model != p->model || k->host != p->host)) {
        json_decref(p->model);
        p->model = json_incref(k->model);
        p->host = k->host;
        put(p, json_pack("{s:s,s:o}", "op", "changed", "kernel", describe(k)));
    }
    uint64_t head = k->host->name ? node_followed(cluster_node(gw), k->id) : k->head;
    if (head != p->head)
        put(p, json_pack("{s:s,s:s,s:I}", "op", "grown", "k", k->id, "head", (json_int_t)head));
    p->head = head;
}

/* ---- operations ---- */

/* Takes `request`. */
static void add_call(struct shim_relay *r, struct proxy *p, json_t *request)
{
    struct call *c = xcalloc(1, sizeof *c);
    *c = (struct call){
        .relay = r, .proxy = p, .request = request, .deadline_us = sys.mono_us() + ARRIVAL_US};
    list_append(&r->calls, &c->link);
    r->ncalls++;
}

static void free_call(struct call *c)
{
    if (c->relay) {
        list_remove(&c->link);
        c->relay->ncalls--;
    }
    json_decref(c->request);
    free(c);
}

static void on_answer(void *arg, const struct err *e, json_t *result)
{
    struct call *c = arg;
    if (c->relay && c->host && e && e->code == ERR_UNAVAILABLE) {
        c->shim = NULL;
        return;
    }
    if (c->proxy)
        reply(c->proxy, c->request, e ? NULL : json_copy(result), e);
    else if (e && e->code != ERR_NOT_FOUND)
        log_warn("a kernel proxy's request failed", "reason", e->msg, NULL);
    free_call(c);
}

/* A kernel that is to leave after its cell must still get interrupts. */
static bool is_between_nodes(const struct kernel *k)
{
    bool leaves = k->leaving || json_get_bool(k->model, "leaves", 0);
    return k->lost_us || k->taken || (leaves && !json_get_int(k->model, "running_seq", 0));
}

static void forward(const struct gw *gw, struct call *c)
{
    if (c->shim && c->shim == (c->host ? c->host->shim : gw->shim))
        return; /* a connection that was closed never answers */
    const struct kernel *k = kernels_find(gw, json_get_str(c->request, "k", ""));
    struct shimc *shim = k ? k->host->shim : gw->shim;
    c->shim = NULL;
    if (shim && !(k && is_between_nodes(k))) {
        c->shim = shim;
        c->host = k && k->host->name ? k->host : NULL;
        shimc_call(shim, json_copy(c->request), CALL_MS + stop_deadline_left_ms(), on_answer, c);
    } else if (sys.mono_us() > c->deadline_us) {
        struct err e = {0};
        err_set(&e, ERR_TIMEOUT, "the kernel's node does not answer; see `reitos nodes`");
        on_answer(c, &e, NULL);
    }
}

static void forward_calls(struct shim_relay *r)
{
    list_foreach_entry(struct call, call, &r->calls, link)
        forward(r->gw, call);
}

static json_t *list_kernels(const struct gw *gw)
{
    json_t *models = json_array();
    list_foreach_entry(struct kernel, kernel, kernels_list(gw), link)
        json_array_append_new(models, describe(kernel));
    return json_pack("{s:o}", "kernels", models);
}

static int take_over(struct proxy *p, const char *kid, const json_t *request, struct err *e)
{
    const struct kernel *k = kernels_find(p->relay->gw, kid);
    json_t *annotation = json_object_get(request, "annotation");
    if (!k || *json_get_str(k->model, "stop_cause", ""))
        return err_set(e, ERR_GONE, "kernel %.64s has stopped", kid);
    if (!json_is_object(annotation))
        return err_set(e, ERR_INVALID, "own: annotation must be an object");
    list_foreach_entry(struct proxy, other, &p->relay->proxies, link)
        other->owns = other->owns && strcmp(other->kid, kid) != 0;
    follow(p, kid);
    add_call(p->relay, NULL,
             json_pack("{s:s,s:s,s:O}", "op", "annotate", "k", kid, "annotation", annotation));
    reply(p, request, describe(k), NULL);
    return 0;
}

static int run_op(struct proxy *p, json_t *request, struct err *e)
{
    struct shim_relay *r = p->relay;
    const char *kid = json_get_str(request, "k", NULL);
    if (is_op(request, "hello") || is_op(request, "list")) {
        reply(p, request, list_kernels(r->gw), NULL);
        return 0;
    }
    if (!kid)
        return err_set(e, ERR_UNSUPPORTED, "only operations on a kernel are relayed");
    if (r->ncalls >= CALLS_MAX)
        return err_set(e, ERR_BUSY, "too many operations are waiting for kernels");
    if (is_op(request, "own"))
        return take_over(p, kid, request, e);
    if (is_op(request, "start")) {
        if (kernels_find(r->gw, kid))
            return err_set(e, ERR_EXISTS, "kernel %.64s exists already", kid);
        relaunch_attach(request, r->gw->conf->workers);
        follow(p, kid);
    } else if (json_get_bool(request, "own", 0)) {
        if (!p->owns || strcmp(p->kid, kid) != 0)
            return err_set(e, ERR_CONFLICT, "kernel %.64s has another owner", kid);
        json_object_del(request, "own");
        p->owns = false; /* the stop keeps its cause if the proxy does not wait for it */
    }
    add_call(r, p, json_incref(request));
    forward_calls(r); /* before the messages that follow it */
    return 0;
}

static int send_message(const struct gw *gw, const struct frame *f, struct err *e)
{
    enum jchan channel;
    autojmsg struct jmsg *m = NULL;
    const char *kid = json_get_str(f->head, "k", "");
    if (jchan_of(json_get_str(f->head, "ch", ""), &channel) < 0)
        return err_set(e, ERR_PROTOCOL, "a message has no channel");
    int rc = jmsg_new(channel, f->parts, f->nparts, &m, e);
    struct kernel *k = kernels_find(gw, kid);
    if (rc == 0 && k)
        kernel_send(k, m);
    else if (rc == 0 && gw->shim) /* the shim has not reported the new kernel yet */
        shimc_send(gw->shim, kid, m);
    return rc;
}

/* ---- connections ---- */

static int on_frame(void *arg, const struct frame *f, struct err *e)
{
    struct proxy *p = arg;
    struct err refusal = {0};
    assert(p->relay);
    if (is_op(f->head, "msg"))
        return send_message(p->relay->gw, f, e);
    if (run_op(p, f->head, &refusal) < 0)
        reply(p, f->head, NULL, &refusal);
    return p->relay ? 0 : err_set(e, ERR_TOO_LARGE, "it does not read its answers");
}

static void free_proxy(uv_handle_t *h)
{
    struct proxy *p = h->data;
    follow(p, NULL);
    buf_free(&p->in);
    outq_free(&p->out);
    free(p);
}

static void close_proxy(struct proxy *p)
{
    struct shim_relay *r = STEAL(p->relay);
    if (!r)
        return;
    list_foreach_entry(struct call, c, &r->calls, link)
        if (c->proxy == p)
            c->proxy = NULL;
    if (p->owns)
        add_call(r, NULL,
                 json_pack("{s:s,s:s,s:s}", "op", "stop", "k", p->kid, "cause", STOP_CRASH));
    list_remove(&p->link);
    r->nproxies--;
    uv_close((uv_handle_t *)&p->pipe, free_proxy);
}

static void on_write_failed(void *arg, int status)
{
    (void)status; /* the proxy has exited */
    close_proxy(arg);
}

static void give_buffer(uv_handle_t *h, size_t suggested, uv_buf_t *b)
{
    static char space[READ_BYTES]; /* consumed before the next read */
    (void)h, (void)suggested;
    *b = uv_buf_init(space, sizeof space);
}

static void on_read(uv_stream_t *stream, ssize_t n, const uv_buf_t *b)
{
    struct proxy *p = stream->data;
    struct err e = {0};
    if (n < 0) {
        close_proxy(p);
    } else if (buf_append(&p->in, b->base, (size_t)n) < 0 ||
               frame_decode(&p->in, on_frame, p, &e) < 0) {
        log_warn("dropping a kernel proxy", "reason", e.code ? e.msg : "its request is too large",
                 NULL);
        close_proxy(p);
    }
}

static void on_connection(uv_stream_t *listener, int status)
{
    struct shim_relay *r = listener->data;
    if (status < 0)
        return;
    struct proxy *p = xcalloc(1, sizeof *p);
    uv_stream_t *stream = (uv_stream_t *)&p->pipe;
    p->relay = r;
    buf_init(&p->in, FRAME_MAX + 2 * (size_t)READ_BYTES);
    outq_init(&p->out, stream, QUEUE_MAX, on_write_failed, p);
    uv_pipe_init(r->gw->loop, &p->pipe, 0);
    p->pipe.data = p;
    list_append(&r->proxies, &p->link);
    r->nproxies++;
    if (uv_accept(listener, stream) < 0 || r->nproxies > PROXIES_MAX ||
        uv_read_start(stream, give_buffer, on_read) < 0)
        close_proxy(p);
}

static void update(uv_prepare_t *prepare)
{
    struct shim_relay *r = prepare->data;
    forward_calls(r);
    list_foreach_entry(struct proxy, p, &r->proxies, link) {
        report(r->gw, p);
        if (p->relay)
            outq_flush(&p->out);
    }
}

int shim_relay_open(struct gw *gw, struct shim_relay **ret, struct err *e)
{
    autofree char *folder = xasprintf("%s/relay/run", gw->data);
    autofree char *path = xasprintf("%s/shim.sock", folder);
    if (strlen(path) >= sizeof((struct sockaddr_un *)NULL)->sun_path)
        return err_set(e, ERR_CONFIG, "%s: path too long for a socket; use a shorter data folder",
                       path);
    int rc = fs_mkdirs(folder, 0700, e);
    if (rc < 0)
        return rc;
    IGNORE_RESULT(unlink(path)); /* of a daemon that was killed */
    struct shim_relay *r = *ret = xcalloc(1, sizeof *r);
    *r = (struct shim_relay){.gw = gw, .handles = 2};
    list_init(&r->proxies);
    list_init(&r->calls);
    uv_pipe_init(gw->loop, &r->listener, 0);
    uv_prepare_init(gw->loop, &r->prepare);
    r->listener.data = r->prepare.data = r;
    uv_prepare_start(&r->prepare, update);
    rc = uv_pipe_bind(&r->listener, path);
    if (rc == 0)
        rc = uv_listen((uv_stream_t *)&r->listener, SOMAXCONN, on_connection);
    return rc < 0 ? err_set(e, ERR_IO, "%s: %s", path, uv_strerror(rc)) : 0;
}

static void on_handle_closed(uv_handle_t *h)
{
    struct shim_relay *r = h->data;
    if (--r->handles == 0)
        free(r);
}

void shim_relay_close(struct shim_relay *r)
{
    if (!r)
        return;
    list_foreach_entry(struct proxy, proxy, &r->proxies, link)
        close_proxy(proxy);
    list_foreach_entry(struct call, c, &r->calls, link) {
        c->relay = NULL;
        if (!c->shim) /* otherwise its answer may still come */
            free_call(c);
    }
    uv_close((uv_handle_t *)&r->listener, on_handle_closed);
    uv_close((uv_handle_t *)&r->prepare, on_handle_closed);
}
