#include "wire/link.h"

#include <openssl/err.h>
#include <openssl/pem.h>
#include <openssl/ssl.h>
#include <string.h>

#include "base/alloc.h"
#include "base/io/listener.h"
#include "base/io/loop.h"
#include "base/io/outq.h"
#include "base/list.h"
#include "base/log.h"
#include "base/sys.h"

#define TELL_US 60000000 /* between two refusals that are told: each node tries all the time */
#define IN_MAX ((size_t)1 << 30)
#define WAITING_MAX 1024 /* strangers, for LINK_OPEN_MS each */

struct link_keys {
    SSL_CTX *ctx;
    char name[LINK_NAME_MAX];
};

struct link {
    uv_loop_t *loop;
    uv_tcp_t tcp;
    uv_connect_t connect;
    uv_getaddrinfo_t resolve;
    SSL *ssl;
    BIO *from_net, *to_net; /* the SSL object's */
    struct outq net;
    struct buf in, out; /* plain */
    struct loop_timer *deadline, *fail;
    struct err why;
    char *address, *want; /* want: the node that is to answer; NULL for accepted links */
    char peer[LINK_NAME_MAX];
    const struct link_ops *ops;
    void *arg;
    struct link_listener *listener; /* that is to hear of it, while it is not open */
    struct list waiting;            /* there */
    int open, closed, resolving, paused, taken;
    int gone; /* its handle is closed */
};

struct link_listener {
    uv_loop_t *loop;
    uv_tcp_t tcp;
    const struct link_keys *keys;
    struct listener at;
    void (*accept)(void *arg, struct link *l);
    void *arg;
    struct list waiting; /* links that are not open yet */
};

/* ---- keys ---- */

static int tls_error(struct err *e, int code, const char *what)
{
    char text[256] = "no reason given";
    unsigned long first = ERR_get_error();
    if (first)
        ERR_error_string_n(first, text, sizeof text);
    ERR_clear_error();
    return err_set(e, code, "%s: %s", what, text);
}

static int common_name(const X509 *cert, char ret[LINK_NAME_MAX])
{
    const X509_NAME *n = cert ? X509_get_subject_name(cert) : NULL;
    return n && X509_NAME_get_text_by_NID((X509_NAME *)(uintptr_t)n, NID_commonName, ret,
                                          LINK_NAME_MAX) > 0;
}

static int use_keys(struct link_keys *k, const char *path, BIO *file, struct err *e)
{
    EVP_PKEY *key = PEM_read_bio_PrivateKey(file, NULL, NULL, NULL);
    X509 *own = key ? PEM_read_bio_X509(file, NULL, NULL, NULL) : NULL;
    X509 *authority = own ? PEM_read_bio_X509(file, NULL, NULL, NULL) : NULL;
    int rc = 0;
    if (!authority)
        rc = tls_error(e, ERR_CONFIG, path);
    else if (SSL_CTX_use_certificate(k->ctx, own) != 1 ||
             SSL_CTX_use_PrivateKey(k->ctx, key) != 1 ||
             X509_STORE_add_cert(SSL_CTX_get_cert_store(k->ctx), authority) != 1)
        rc = tls_error(e, ERR_CONFIG, path);
    else if (!common_name(own, k->name))
        rc = err_set(e, ERR_CONFIG, "%s: the certificate has no node name", path);
    else if (X509_cmp_current_time(X509_get0_notAfter(own)) < 0)
        log_error("this node's certificate has expired and other nodes will reject it; create a "
                  "new one with `reitos cluster init`",
                  "file", path, NULL);
    EVP_PKEY_free(key);
    X509_free(own);
    X509_free(authority);
    return rc;
}

int link_keys_load(const char *path, struct link_keys **ret, struct err *e)
{
    struct link_keys *k = xcalloc(1, sizeof *k);
    BIO *file = BIO_new_file(path, "r");
    k->ctx = SSL_CTX_new(TLS_method());
    int rc = file && k->ctx ? use_keys(k, path, file, e) : tls_error(e, ERR_CONFIG, path);
    BIO_free(file);
    if (rc < 0) {
        link_keys_free(k);
        return rc;
    }
    SSL_CTX_set_min_proto_version(k->ctx, TLS1_3_VERSION);
    SSL_CTX_set_verify(k->ctx, SSL_VERIFY_PEER | SSL_VERIFY_FAIL_IF_NO_PEER_CERT, NULL);
    SSL_CTX_set_session_cache_mode(k->ctx, SSL_SESS_CACHE_OFF);
    SSL_CTX_set_num_tickets(k->ctx, 0);
    *ret = k;
    return 0;
}

void link_keys_free(struct link_keys *k)
{
    if (!k)
        return;
    SSL_CTX_free(k->ctx);
    free(k);
}

const char *link_keys_name(const struct link_keys *k)
{
    return k->name;
}

/* ---- ends ---- */

static void link_free(struct link *l)
{
    SSL_free(l->ssl);
    outq_free(&l->net);
    buf_free(&l->in);
    buf_free(&l->out);
    free(l->address);
    free(l->want);
    free(l);
}

static void on_handle_closed(uv_handle_t *h)
{
    struct link *l = h->data;
    l->gone = 1;
    if (!l->resolving) /* else its callback is the last to use it */
        link_free(l);
}

static void destroy(struct link *l)
{
    if (l->closed)
        return;
    l->closed = 1;
    list_remove(&l->waiting);
    l->deadline = loop_timer_stop(l->deadline);
    l->fail = loop_timer_stop(l->fail);
    if (l->resolving)
        uv_cancel((uv_req_t *)&l->resolve);
    uv_close((uv_handle_t *)&l->tcp, on_handle_closed);
}

void link_close(struct link *l)
{
    if (l)
        destroy(l);
}

static void tell_closed(void *arg)
{
    struct link *l = arg;
    const struct link_ops *ops = l->ops;
    void *owner = l->arg;
    struct err why = l->why;
    static int64_t told_us;
    int64_t now = sys.mono_us();
    if (!ops && (!told_us || now - told_us > TELL_US)) { /* it never came so far as to be owned */
        told_us = now;
        log_warn("rejected a node connection", "peer", l->address, "reason", why.msg, NULL);
    }
    destroy(l);
    if (ops)
        ops->closed(owner, &why);
}

/* From the loop, so that no call of the owner's ends its own link. */
static void lose(struct link *l, int code, const char *why)
{
    if (l->closed || l->fail)
        return;
    err_set(&l->why, code, "%s: %s", l->want ? l->want : *l->peer ? l->peer : l->address, why);
    l->fail = loop_timer_start(l->loop, 0, 0, tell_closed, l);
}

static void on_net_failed(void *arg, int status)
{
    lose(arg, ERR_UNAVAILABLE, uv_strerror(status));
}

static void on_deadline(void *arg)
{
    lose(arg, ERR_TIMEOUT, "peer is not responding");
}

/* ---- encryption ---- */

static int queue_ciphertext(struct link *l)
{
    char piece[16384];
    int n;
    while ((n = BIO_read(l->to_net, piece, sizeof piece)) > 0) {
        if (buf_append(&l->net.out, piece, (size_t)n) < 0) {
            lose(l, ERR_TOO_LARGE, "send queue is full; the peer reads too slowly");
            return -1;
        }
    }
    return 0;
}

static void flush_net(struct link *l)
{
    if (queue_ciphertext(l) == 0)
        outq_flush(&l->net);
}

void link_flush(struct link *l)
{
    size_t done = 0, most = (size_t)1 << 16; /* its copies stay in the processor's cache */
    while (l->open && !l->closed && done < l->out.len) {
        size_t left = l->out.len - done;
        int n = SSL_write(l->ssl, l->out.data + done, (int)(left < most ? left : most));
        if (n <= 0) {
            lose(l, ERR_IO, "cannot encrypt");
            return;
        }
        done += (size_t)n;
        if (queue_ciphertext(l) < 0)
            break;
    }
    if (done)
        buf_consume(&l->out, done);
    if (!l->closed)
        flush_net(l);
}

static int check_peer(struct link *l)
{
    X509 *cert = SSL_get1_peer_certificate(l->ssl);
    int ok = common_name(cert, l->peer);
    X509_free(cert);
    if (!ok || (l->want && strcmp(l->want, l->peer) != 0)) {
        lose(l, ERR_DENIED,
             ok ? "a different node responded at this address"
                : "peer certificate has no node name");
        return -1;
    }
    return 0;
}

static void opened(struct link *l)
{
    l->deadline = loop_timer_stop(l->deadline);
    if (check_peer(l) < 0)
        return;
    l->open = 1;
    list_remove(&l->waiting);
    if (l->listener)
        l->listener->accept(l->listener->arg, l);
    l->listener = NULL;
    if (!l->closed && l->ops && l->ops->open)
        l->ops->open(l->arg, l);
    if (!l->closed)
        link_flush(l);
}

static void distrust(struct link *l)
{
    struct err e;
    long verdict = SSL_get_verify_result(l->ssl);
    if (verdict == X509_V_OK)
        tls_error(&e, ERR_DENIED, "TLS error");
    else
        err_set(&e, ERR_DENIED, "TLS error: %s", X509_verify_cert_error_string(verdict));
    ERR_clear_error();
    lose(l, ERR_DENIED, e.msg);
}

static int shake_hands(struct link *l)
{
    int rc = SSL_do_handshake(l->ssl);
    int why = rc == 1 ? 0 : SSL_get_error(l->ssl, rc);
    flush_net(l);
    if (rc == 1) {
        opened(l);
        return l->open && !l->closed;
    }
    if (why != SSL_ERROR_WANT_READ && why != SSL_ERROR_WANT_WRITE)
        distrust(l);
    return 0;
}

static void deliver(struct link *l)
{
    struct err e = {0};
    char *room;
    int n = 1;
    ERR_clear_error(); /* SSL_get_error() would take what others have left there for ours */
    while (n > 0) {
        if (buf_reserve(&l->in, 16384, &room) < 0) {
            lose(l, ERR_TOO_LARGE, "peer exceeded the receive buffer limit");
            return;
        }
        n = SSL_read(l->ssl, room, 16384);
        l->in.len += n > 0 ? (size_t)n : 0;
    }
    int why = SSL_get_error(l->ssl, n);
    if (l->in.len && l->ops && l->ops->data(l->arg, &l->in, &e) < 0 && !l->closed)
        lose(l, ERR_PROTOCOL, e.msg);
    if (!l->closed && why != SSL_ERROR_WANT_READ)
        lose(l, ERR_UNAVAILABLE, "connection closed by peer");
}

/* ---- the network ---- */

static void give_buffer(uv_handle_t *h, size_t suggested, uv_buf_t *b)
{
    static char space[65536]; /* used up before the next read */
    (void)h, (void)suggested;
    *b = uv_buf_init(space, sizeof space);
}

static void on_read(uv_stream_t *st, ssize_t n, const uv_buf_t *b)
{
    struct link *l = st->data;
    if (n == 0 || l->closed || l->fail)
        return;
    if (n < 0) {
        lose(l, ERR_UNAVAILABLE, n == UV_EOF ? "connection closed by peer" : uv_strerror((int)n));
        return;
    }
    BIO_write(l->from_net, b->base, (int)n);
    if (l->open || shake_hands(l))
        deliver(l);
}

static void on_drained(void *arg)
{
    struct link *l = arg;
    if (l->ops && l->ops->drained && !l->closed)
        l->ops->drained(l->arg);
}

static struct link *link_new(uv_loop_t *loop, const struct link_keys *k)
{
    struct link *l = xcalloc(1, sizeof *l);
    l->loop = loop;
    list_init(&l->waiting);
    l->ssl = SSL_new(k->ctx);
    l->from_net = BIO_new(BIO_s_mem());
    l->to_net = BIO_new(BIO_s_mem());
    if (!l->ssl || !l->from_net || !l->to_net)
        abort(); /* only without memory */
    SSL_set_bio(l->ssl, l->from_net, l->to_net);
    uv_tcp_init(loop, &l->tcp);
    l->tcp.data = l;
    buf_init(&l->in, IN_MAX);
    buf_init(&l->out, LINK_OUT_MAX);
    outq_init(&l->net, (uv_stream_t *)&l->tcp, LINK_OUT_MAX, on_net_failed, l);
    l->net.drained = on_drained;
    l->deadline = loop_timer_start(loop, LINK_OPEN_MS, 0, on_deadline, l);
    return l;
}

static void begin(struct link *l)
{
    uv_tcp_nodelay(&l->tcp, 1);
    int rc = uv_read_start((uv_stream_t *)&l->tcp, give_buffer, on_read);
    if (rc < 0)
        lose(l, ERR_IO, uv_strerror(rc));
    else
        shake_hands(l);
}

static void on_connected(uv_connect_t *c, int status)
{
    struct link *l = c->data;
    l->taken = status == 0;
    if (l->taken && !l->closed)
        begin(l);
    else if (!l->closed)
        lose(l, ERR_GONE, uv_strerror(status));
}

static void on_resolved(uv_getaddrinfo_t *r, int status, struct addrinfo *list)
{
    struct link *l = r->data;
    l->resolving = 0;
    if (l->gone)
        link_free(l);
    else if (status < 0)
        lose(l, ERR_UNAVAILABLE, uv_strerror(status));
    else if (!l->closed) {
        l->connect.data = l;
        int rc = uv_tcp_connect(&l->connect, &l->tcp, list->ai_addr, on_connected);
        if (rc < 0)
            lose(l, ERR_GONE, uv_strerror(rc));
    }
    uv_freeaddrinfo(list);
}

struct link *link_dial(uv_loop_t *loop, const struct link_keys *k, const char *address,
                       const char *node, const struct link_ops *ops, void *arg)
{
    struct link *l = link_new(loop, k);
    struct addrinfo hints = {.ai_socktype = SOCK_STREAM, .ai_flags = AI_NUMERICSERV};
    const char *colon = strrchr(address, ':');
    autofree char *host = xstrndup(address, colon ? (size_t)(colon - address) : strlen(address));
    l->address = xstrdup(address);
    l->want = xstrdup(node);
    l->ops = ops;
    l->arg = arg;
    SSL_set_connect_state(l->ssl);
    l->resolve.data = l;
    int rc = uv_getaddrinfo(loop, &l->resolve, on_resolved, host, colon ? colon + 1 : "", &hints);
    l->resolving = rc == 0;
    if (rc < 0)
        lose(l, ERR_INVALID, uv_strerror(rc));
    return l;
}

/* ---- listening ---- */

static int is_crowded(const struct link_listener *s)
{
    size_t n = 0;
    list_foreach(it, (struct list *)&s->waiting) n++;
    return n > WAITING_MAX;
}

static void on_connection(uv_stream_t *st, int status)
{
    struct link_listener *s = st->data;
    struct sockaddr_storage from;
    int len = sizeof from;
    char name[INET6_ADDRSTRLEN] = "";
    if (status < 0)
        return;
    struct link *l = link_new(s->loop, s->keys);
    l->listener = s;
    list_append(&s->waiting, &l->waiting);
    SSL_set_accept_state(l->ssl);
    int rc = uv_accept(st, (uv_stream_t *)&l->tcp);
    if (rc == 0 && uv_tcp_getpeername(&l->tcp, (struct sockaddr *)&from, &len) == 0)
        uv_ip_name((struct sockaddr *)&from, name, sizeof name);
    l->address = xstrdup(name);
    if (rc == 0 && !is_crowded(s))
        begin(l);
    else
        destroy(l);
}

void link_own(struct link *l, const struct link_ops *ops, void *arg)
{
    l->ops = ops;
    l->arg = arg;
}

int link_listen(uv_loop_t *loop, const struct link_keys *k, const char *address, int fd,
                void (*accept)(void *arg, struct link *l), void *arg, struct link_listener **ret,
                struct err *e)
{
    struct listener at = listener_of(fd);
    int rc = fd < 0 ? listener_open(address, &at, e) : 0;
    if (rc < 0)
        return rc;
    struct link_listener *s = xcalloc(1, sizeof *s);
    *s = (struct link_listener){.loop = loop, .keys = k, .at = at, .accept = accept, .arg = arg};
    list_init(&s->waiting);
    uv_tcp_init(loop, &s->tcp);
    s->tcp.data = s;
    rc = uv_tcp_open(&s->tcp, s->at.fd);
    if (rc == 0)
        rc = uv_listen((uv_stream_t *)&s->tcp, 128, on_connection);
    if (rc < 0) {
        link_listener_close(s);
        return err_set(e, ERR_IO, "%s: %s", address, uv_strerror(rc));
    }
    *ret = s;
    return 0;
}

int link_listener_port(const struct link_listener *s)
{
    return s->at.port;
}

int link_listener_fd(const struct link_listener *s)
{
    return s->at.fd;
}

static void on_listener_closed(uv_handle_t *h)
{
    struct link_listener *s = h->data;
    s->at.fd = -1; /* libuv has closed it */
    listener_close(&s->at);
    free(s);
}

void link_listener_close(struct link_listener *s)
{
    if (!s)
        return;
    while (!list_empty(&s->waiting))
        destroy(container_of(s->waiting.next, struct link, waiting));
    uv_close((uv_handle_t *)&s->tcp, on_listener_closed);
}

int link_is_taken(const struct link *l)
{
    return l->taken;
}

const char *link_peer(const struct link *l)
{
    return l->peer;
}

struct buf *link_out(struct link *l)
{
    return &l->out;
}

size_t link_pending(const struct link *l)
{
    return l->out.len + l->net.out.len + l->net.sending.len;
}

void link_pause(struct link *l, int pause)
{
    if (l->closed || l->paused == pause)
        return;
    l->paused = pause;
    if (pause)
        uv_read_stop((uv_stream_t *)&l->tcp);
    else
        uv_read_start((uv_stream_t *)&l->tcp, give_buffer, on_read);
}
