
#include "base/alloc.h"
#include "base/log.h"
#include "gpu/job_runs.h"
#include "shim/shim_own.h"

static void on_closed(uv_handle_t *h)
{
    struct client *c = h->data;
    job_run_close(c->run);
    buf_free(&c->in);
    outq_free(&c->out);
    free(c);
}

void client_own(struct client *c, const char *kid)
{
    if (!c->owned)
        c->owned = json_object();
    list_foreach(it, &c->shim->clients)
    {
        json_object_del(container_of(it, struct client, link)->owned, kid);
    }
    json_set_bool(c->owned, kid, true);
}

/* The program that these kernels were started for is gone. */
static void stop_owned(struct client *c)
{
    const char *id;
    json_t *value;
    json_object_foreach(c->owned, id, value)
    {
        struct kernel *k = shim_find(c->shim, id);
        if (k)
            kernel_stop(k, 0, 0, STOP_CRASH);
    }
    json_decref(c->owned);
    c->owned = NULL;
}

void client_close(struct client *c)
{
    if (c->closed)
        return;
    struct shim *s = c->shim;
    c->closed = 1;
    shim_forget_answers(c);
    stop_owned(c);
    if (c->room && s->host.lend) /* nobody tells any more what users have elsewhere */
        lend_elsewhere(s->host.lend, NULL);
    if (c->daemon)
        standby_on_daemon_lost(s->standby);
    list_remove(&c->link);
    s->nclients--;
    s->nhello -= c->hello && !c->guest ? 1 : 0;
    uv_close((uv_handle_t *)&c->pipe, on_closed);
    shim_check_idle(s);
}

void client_send(struct client *c, const json_t *head)
{
    client_send_with(c, head, NULL);
}

void client_send_with(struct client *c, const json_t *head, const struct jmsg *m)
{
    if (c->closed)
        return;
    int rc = frame_encode(&c->out.out, head, m);
    if (rc < 0) {
        log_warn("client dropped", "reason", err_text(rc), NULL);
        client_close(c);
    }
}

static void on_failed(void *arg, int status)
{
    (void)status;
    client_close(arg);
}

void client_flush(struct client *c)
{
    if (!c->closed)
        outq_flush(&c->out);
}

static void give_buffer(uv_handle_t *h, size_t suggested, uv_buf_t *b)
{
    static char space[65536]; /* used up before the next read of any client */
    (void)h;
    (void)suggested;
    *b = uv_buf_init(space, sizeof space);
}

static int on_frame(void *arg, const struct frame *f, struct err *e)
{
    struct client *c = arg;
    int rc = shim_dispatch(c, f, e);
    return c->closed ? err_set(e, ERR_GONE, "closed") : rc;
}

static void on_read(uv_stream_t *st, ssize_t n, const uv_buf_t *b)
{
    struct client *c = st->data;
    struct err e = {0};
    if (n == 0 || c->closed)
        return;
    if (n < 0) {
        client_close(c);
        return;
    }
    int rc = buf_append(&c->in, b->base, (size_t)n);
    if (rc < 0)
        err_set(&e, rc, "request too large");
    else
        rc = frame_decode(&c->in, on_frame, c, &e);
    if (rc < 0 && !c->closed) {
        log_warn("client dropped", "reason", e.msg, NULL);
        client_close(c);
    }
}

void client_accept(struct shim *s)
{
    struct client *c = xcalloc(1, sizeof *c);
    c->shim = s;
    buf_init(&c->in, FRAME_MAX + 65540);
    outq_init(&c->out, (uv_stream_t *)&c->pipe, SHIM_CLIENT_QUEUE, on_failed, c);
    list_init(&c->answers);
    list_append(&s->clients, &c->link);
    s->nclients++;
    uv_pipe_init(&s->loop, &c->pipe, 0);
    c->pipe.data = c;
    if (uv_accept((uv_stream_t *)&s->listener, (uv_stream_t *)&c->pipe) < 0 ||
        s->nclients > SHIM_CLIENTS_MAX ||
        uv_read_start((uv_stream_t *)&c->pipe, give_buffer, on_read) < 0)
        client_close(c);
}
