/* The transport: accepts connections, and decides when each of them reads and writes. */
#include <assert.h>
#include <errno.h>
#include <netdb.h>
#include <netinet/tcp.h>
#include <poll.h>
#include <signal.h>
#include <stdio.h>
#include <string.h>
#include <sys/socket.h>

#include "base/alloc.h"
#include "base/io/listener.h"
#include "base/log.h"
#include "base/sys.h"
#include "http/http_int.h"
#include "http/http_socket.h"

#define ACCEPT_BATCH 64

struct net {
    struct http_server *s;
    struct ssl_ctx_st *tls; /* NULL: plain text */
    struct listener listener;
    uv_poll_t poll;
    int listening, paused;
    uv_prepare_t prepare;
    int handles;       /* how many of the two are not yet closed */
    struct list ready; /* connections that write before the loop sleeps */
    int flushing;
    char input[IO_CHUNK];
};

/* A connection's socket. Outlives the connection until the loop has closed `poll`. */
struct net_socket {
    uv_poll_t poll;
    int events; /* what `poll` waits for */
    struct http_socket io;
};

/* Name of the peer: an address, or "unix". */
static void peer_name(int fd, char *out, size_t size)
{
    struct sockaddr_storage sa;
    socklen_t len = sizeof sa;
    snprintf(out, size, "unix");
    if (getpeername(fd, (struct sockaddr *)&sa, &len) != 0 || sa.ss_family == AF_UNIX)
        return;
    if (getnameinfo((struct sockaddr *)&sa, len, out, (socklen_t)size, NULL, 0, NI_NUMERICHOST))
        snprintf(out, size, "?");
}

/* ---- polling ---- */

static void on_socket(uv_poll_t *p, int status, int events);

static int wanted_events(const struct conn *c)
{
    const struct http_socket *io = &c->socket->io;
    int events = 0;
    if (!c->paused)
        events |= io->read_needs_write ? UV_WRITABLE : UV_READABLE;
    if (io->unsent || (c->writing && list_empty(&c->ready)))
        events |= UV_WRITABLE;
    return events;
}

/* A change costs two system calls, so it waits until the connection's turn is over. */
static void update_polling(struct conn *c)
{
    struct net_socket *socket = c->socket;
    int events = wanted_events(c);
    if (c->inside || events == socket->events)
        return;
    socket->events = events;
    if (uv_poll_start(&socket->poll, events, on_socket) < 0) /* no events: stops */
        conn_doom(c);
}

static int read_turn(struct conn *c)
{
    struct net *n = c->s->net;
    ssize_t len = http_socket_read(&c->socket->io, n->input, sizeof n->input);
    return len > 0 ? conn_rx(c, n->input, (size_t)len) : (int)len;
}

static int write_turn(struct conn *c)
{
    if (http_socket_flush(&c->socket->io) < 0)
        return -1;
    if (c->socket->io.unsent || !c->writing)
        return 0;
    list_remove(&c->ready);
    c->writing = 0;
    return conn_writable(c);
}

/* At most one read and one write, so that no connection starves the others. May free `c`. */
static void serve(struct conn *c, int events)
{
    assert(!c->inside);
    int rc = 0;
    int can_read = events & (c->socket->io.read_needs_write ? UV_WRITABLE : UV_READABLE);
    c->inside++;
    if (can_read && !c->paused)
        rc = read_turn(c);
    if (rc >= 0 && (events & UV_WRITABLE))
        rc = write_turn(c);
    c->inside--;
    if (rc < 0 || c->doomed)
        net_kill(c);
    else
        update_polling(c);
}

static void on_socket(uv_poll_t *p, int status, int events)
{
    if (status < 0)
        net_kill(p->data);
    else
        serve(p->data, events);
}

/* What callbacks of this turn have queued leaves in one go before the loop sleeps: two changes of
 * the descriptor's interest and a wake-up less than by a writeable callback. Who is not done then,
 * or has a socket that took only a part, waits for that callback. */
static void flush_ready(struct net *n)
{
    struct list now;
    list_init(&now);
    while (!list_empty(&n->ready)) {
        struct list *first = n->ready.next;
        list_remove(first);
        list_append(&now, first);
    }
    n->flushing = 1;
    while (!list_empty(&now)) {
        struct conn *c = container_of(now.next, struct conn, ready);
        list_remove(&c->ready);
        serve(c, UV_WRITABLE);
    }
    n->flushing = 0;
}

static void before_sleep(uv_prepare_t *p)
{
    struct net *n = p->data;
    uv_prepare_stop(p);
    flush_ready(n);
}

void net_want_write(struct conn *c)
{
    struct net *n = c->s->net;
    if (c->writing || !c->socket)
        return;
    c->writing = 1;
    if (c->flight || n->flushing) {
        update_polling(c);
        return;
    }
    list_append(&n->ready, &c->ready); /* net_last_words() flushes when the loop no longer does */
    if (n->listening)
        uv_prepare_start(&n->prepare, before_sleep);
}

int net_write(struct conn *c, const void *data, size_t len, int *partial)
{
    assert(c->inside);
    if (http_socket_write(&c->socket->io, data, len) < 0)
        return -1;
    *partial = c->socket->io.unsent != NULL;
    return 0;
}

void net_pause(struct conn *c, int pause)
{
    if (c->paused == pause || !c->socket)
        return;
    c->paused = pause;
    update_polling(c);
}

void net_shutdown(struct conn *c)
{
    http_socket_shutdown(&c->socket->io);
}

static void on_socket_closed(uv_handle_t *poll)
{
    free(container_of(poll, struct net_socket, poll));
}

void net_kill(struct conn *c)
{
    assert(!c->inside);
    uv_close((uv_handle_t *)&c->socket->poll, on_socket_closed); /* before its descriptor */
    http_socket_close(&c->socket->io);
    conn_closed(c);
}

/* ---- accepting ---- */

/* Takes `fd`. */
static int adopt(struct net *n, int fd)
{
    if (n->listener.port) {
        int one = 1;
        setsockopt(fd, IPPROTO_TCP, TCP_NODELAY, &one, sizeof one);
    }
    autofree struct net_socket *socket = xcalloc(1, sizeof *socket);
    if (http_socket_open(&socket->io, fd, n->tls) < 0)
        return -1;
    if (uv_poll_init(n->s->loop, &socket->poll, fd) < 0) {
        http_socket_close(&socket->io);
        return -1;
    }
    char peer[NI_MAXHOST];
    peer_name(fd, peer, sizeof peer);
    struct conn *c = conn_open(n->s, STEAL(socket), peer, n->tls != NULL);
    c->socket->poll.data = c;
    update_polling(c);
    return 0;
}

static void pause_accept(struct net *n)
{
    n->paused = 1;
    uv_poll_stop(&n->poll);
}

static void on_connect(uv_poll_t *p, int status, int events)
{
    struct net *n = p->data;
    (void)events;
    if (status < 0)
        return;
    for (int i = 0; i < ACCEPT_BATCH; i++) {
        if (n->s->nconns >= CONNS_MAX) {
            struct conn *idle = conn_oldest_idle(n->s);
            if (!idle) {
                pause_accept(n);
                return;
            }
            net_kill(idle);
        }
        int fd = accept4(n->listener.fd, NULL, NULL, SOCK_CLOEXEC | SOCK_NONBLOCK);
        if (fd >= 0) {
            if (adopt(n, fd) < 0)
                log_debug("cannot set up an accepted connection", NULL);
        } else if (errno == EMFILE || errno == ENFILE || errno == ENOBUFS || errno == ENOMEM) {
            log_warn("temporarily unable to accept connections", "cause", strerror(errno), NULL);
            pause_accept(n);
            return;
        } else if (errno != EINTR && errno != ECONNABORTED) {
            return; /* nobody waits */
        }
    }
}

void net_accept_more(struct http_server *s)
{
    struct net *n = s->net;
    if (n && !s->stopping && n->paused && n->listening && s->nconns < CONNS_MAX) {
        n->paused = 0;
        uv_poll_start(&n->poll, UV_READABLE, on_connect);
    }
}

/* ---- start and stop ---- */

int net_start(struct http_server *s, struct err *e)
{
    struct net *n = xcalloc(1, sizeof *n);
    n->s = s;
    list_init(&n->ready);
    s->net = n;
    signal(SIGPIPE, SIG_IGN);
    int rc = listener_open(s->conf.listen, &n->listener, e);
    if (rc >= 0 && s->conf.tls_cert)
        rc = http_tls_new(s->conf.tls_cert, s->conf.tls_key, &n->tls, e);
    if (rc < 0)
        return rc; /* the caller goes on with net_close() */
    uv_prepare_init(s->loop, &n->prepare);
    uv_unref((uv_handle_t *)&n->prepare);
    n->prepare.data = n;
    uv_poll_init(s->loop, &n->poll, n->listener.fd);
    n->poll.data = n;
    n->handles = 2;
    n->listening = 1;
    uv_poll_start(&n->poll, UV_READABLE, on_connect);
    return 0;
}

int net_port(const struct http_server *s)
{
    return s->net->listener.port;
}

static void on_handle_closed(uv_handle_t *handle)
{
    struct net *n = handle->data;
    if (--n->handles == 0)
        free(n);
}

void net_listen_stop(struct http_server *s)
{
    struct net *n = s->net;
    if (n->listening)
        uv_close((uv_handle_t *)&n->poll, on_handle_closed);
    n->listening = 0;
    listener_close(&n->listener);
}

static nfds_t fill_pollfds(struct http_server *s, struct pollfd *fds, struct conn **conns)
{
    nfds_t count = 0;
    list_foreach_entry(struct conn, c, &s->conns, link) {
        int wanted = wanted_events(c);
        short events = wanted & UV_READABLE ? POLLIN : 0;
        if ((wanted & UV_WRITABLE) || c->writing)
            events |= POLLOUT;
        conns[count] = c;
        fds[count++] = (struct pollfd){.fd = c->socket->io.fd, .events = events};
    }
    return count;
}

/* Serving a connection frees no other, so the rest of `conns` stays valid. */
static void serve_polled(struct conn *c, short revents)
{
    int events = (revents & POLLIN ? UV_READABLE : 0) | (revents & POLLOUT ? UV_WRITABLE : 0);
    if (events)
        serve(c, events);
    else if (revents)
        net_kill(c);
}

void net_last_words(struct http_server *s, int64_t us)
{
    int64_t end = sys.mono_us() + us;
    autofree struct pollfd *fds = xcalloc(s->nconns + 1, sizeof *fds);
    autofree struct conn **conns = xcalloc(s->nconns + 1, sizeof(struct conn *));
    for (int64_t left = us; s->nconns > 0 && left > 0; left = end - sys.mono_us()) {
        flush_ready(s->net);
        nfds_t count = fill_pollfds(s, fds, conns);
        int ready = count ? poll(fds, count, (int)(left / 1000) + 1) : 0;
        for (nfds_t i = 0; i < count && ready > 0; i++)
            serve_polled(conns[i], fds[i].revents);
        conn_reap(s);
    }
}

void net_close(struct http_server *s)
{
    assert(s->nconns == 0);
    net_listen_stop(s);
    struct net *n = STEAL(s->net);
    http_tls_free(n->tls);
    if (n->handles)
        uv_close((uv_handle_t *)&n->prepare, on_handle_closed);
    else
        free(n);
}
