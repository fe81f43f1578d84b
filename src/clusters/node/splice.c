#include "node/splice.h"

#include <string.h>

#include "base/alloc.h"
#include "base/io/listener.h"
#include "base/io/outq.h"
#include "base/log.h"

#define AHEAD_MAX ((size_t)4 << 20) /* bytes read from one side and not yet taken by the other */

struct splice {
    struct list all;
    struct link *link;
    uv_pipe_t pipe;
    uv_connect_t connect;
    struct outq out; /* to the pipe */
    char *service;   /* to ask the other node for, first; NULL: it has asked us */
    char *node;      /* the other one */
    int joined;      /* bytes flow */
    int ending;      /* the pipe has ended; what the link still has to send goes first */
    int closed;
};

static void on_pipe_closed(uv_handle_t *h)
{
    struct splice *s = h->data;
    outq_free(&s->out);
    free(s->service);
    free(s->node);
    free(s);
}

static void end(struct splice *s)
{
    if (s->closed)
        return;
    s->closed = 1;
    list_remove(&s->all);
    link_close(s->link);
    uv_close((uv_handle_t *)&s->pipe, on_pipe_closed);
}

void splices_end(struct list *all)
{
    while (!list_empty(all))
        end(container_of(all->next, struct splice, all));
}

void splices_lose(struct list *all, const char *node)
{
    list_foreach_entry(struct splice, s, all, all)
        if (s->service && !strcmp(s->node, node))
            end(s);
}

static void give_buffer(uv_handle_t *h, size_t suggested, uv_buf_t *b)
{
    static char space[65536]; /* used up before the next read */
    (void)h, (void)suggested;
    *b = uv_buf_init(space, sizeof space);
}

static void on_read(uv_stream_t *st, ssize_t n, const uv_buf_t *b)
{
    struct splice *s = st->data;
    if (n == 0 || s->closed)
        return;
    if (n < 0) {
        s->ending = 1;
        uv_read_stop(st);
        if (!link_pending(s->link))
            end(s);
        return;
    }
    if (buf_append(link_out(s->link), b->base, (size_t)n) < 0) {
        end(s);
        return;
    }
    link_flush(s->link);
    if (link_pending(s->link) > AHEAD_MAX)
        uv_read_stop(st); /* until on_link_drained() */
}

static void join(struct splice *s)
{
    s->joined = 1;
    if (uv_read_start((uv_stream_t *)&s->pipe, give_buffer, on_read) < 0)
        end(s);
    else
        outq_flush(&s->out);
}

/* ---- the link ---- */

static void on_link_open(void *arg, struct link *l)
{
    struct splice *s = arg;
    if (!s->service)
        return;
    IGNORE_RESULT(buf_printf(link_out(l), "%s\n", s->service)); /* the first bytes: there is room */
    join(s);
}

static int on_link_data(void *arg, struct buf *in, struct err *e)
{
    struct splice *s = arg;
    int rc = buf_append(&s->out.out, in->data, in->len);
    if (rc < 0)
        return err_set(e, rc, "the local endpoint reads too slowly");
    buf_consume(in, in->len);
    if (s->joined)
        outq_flush(&s->out);
    if (s->out.out.len > AHEAD_MAX)
        link_pause(s->link, 1);
    return 0;
}

static void on_link_drained(void *arg)
{
    struct splice *s = arg;
    if (s->ending && !link_pending(s->link))
        end(s);
    else if (s->joined && !s->ending && !s->closed && !uv_is_active((uv_handle_t *)&s->pipe))
        join(s);
}

static void on_link_closed(void *arg, const struct err *why)
{
    struct splice *s = arg;
    (void)why; /* whoever uses the socket sees it end */
    s->link = NULL;
    end(s);
}

static const struct link_ops link_ops = {on_link_open, on_link_data, on_link_drained,
                                         on_link_closed};

/* ---- the pipe ---- */

static void on_pipe_failed(void *arg, int status)
{
    (void)status;
    end(arg);
}

static void on_pipe_drained(void *arg)
{
    struct splice *s = arg;
    if (s->link && !s->closed)
        link_pause(s->link, 0);
}

static struct splice *splice_new(uv_loop_t *loop, struct list *all, const char *node)
{
    struct splice *s = xcalloc(1, sizeof *s);
    s->node = xstrdup(node);
    list_append(all, &s->all);
    uv_pipe_init(loop, &s->pipe, 0);
    s->pipe.data = s;
    outq_init(&s->out, (uv_stream_t *)&s->pipe, LINK_OUT_MAX, on_pipe_failed, s);
    s->out.drained = on_pipe_drained;
    return s;
}

static void on_pipe_connected(uv_connect_t *c, int status)
{
    struct splice *s = c->data;
    if (s->closed)
        return;
    if (status < 0)
        end(s);
    else
        join(s);
}

int splice_serve(uv_loop_t *loop, struct list *all, struct link *l, const char *path,
                 struct buf *in, struct err *e)
{
    struct splice *s = splice_new(loop, all, link_peer(l));
    s->link = l;
    link_own(l, &link_ops, s);
    s->connect.data = s;
    uv_pipe_connect(&s->connect, &s->pipe, path, on_pipe_connected);
    return on_link_data(s, in, e);
}

/* ---- doors ---- */

struct door {
    struct door_conf conf;
    char *address, *node, *service;
    struct listener at;
    uv_pipe_t pipe;
};

static void on_knock(uv_stream_t *st, int status)
{
    struct door *d = st->data;
    if (status < 0)
        return;
    struct splice *s = splice_new(d->conf.loop, d->conf.all, d->node);
    s->service = xstrdup(d->service);
    s->link = link_dial(d->conf.loop, d->conf.keys, d->address, d->node, &link_ops, s);
    if (uv_accept(st, (uv_stream_t *)&s->pipe) < 0)
        end(s);
}

static void on_door_closed(uv_handle_t *h)
{
    struct door *d = h->data;
    free(d->address);
    free(d->node);
    free(d->service);
    free(d);
}

int door_open(const struct door_conf *conf, const char *path, struct door **ret, struct err *e)
{
    autofree char *spec = xasprintf("unix:%s", path);
    struct listener at;
    int rc = listener_open(spec, &at, e);
    if (rc < 0)
        return rc;
    struct door *d = xcalloc(1, sizeof *d);
    *d = (struct door){.conf = *conf,
                       .address = xstrdup(conf->address),
                       .node = xstrdup(conf->node),
                       .service = xstrdup(conf->service),
                       .at = at};
    uv_pipe_init(conf->loop, &d->pipe, 0);
    d->pipe.data = d;
    rc = uv_pipe_open(&d->pipe, d->at.fd);
    if (rc == 0)
        rc = uv_listen((uv_stream_t *)&d->pipe, 128, on_knock);
    if (rc < 0) {
        door_close(d);
        return err_set(e, ERR_IO, "%s: %s", path, uv_strerror(rc));
    }
    *ret = d;
    return 0;
}

void door_close(struct door *d)
{
    if (!d)
        return;
    uv_close((uv_handle_t *)&d->pipe, on_door_closed);
    d->at.fd = -1;          /* libuv closes it */
    listener_close(&d->at); /* at once: another one may be opened at the same path */
}
