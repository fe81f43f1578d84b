#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
/* cmocka needs the four above first */
#include <arpa/inet.h>
#include <cmocka.h>
#include <poll.h>
#include <pthread.h>
#include <signal.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/un.h>
#include <unistd.h>

#include "base/alloc.h"
#include "wire/httpc.h"

/* A server that answers one connection with a fixed text and keeps what it was asked. */
struct server {
    int fd;
    pthread_t thread;
    const char *answer; /* NULL: never answers */
    char request[4096];
    char url[128], path[64];
};

static void *serve(void *arg)
{
    struct server *s = arg;
    int fd = accept(s->fd, NULL, NULL);
    size_t got = 0;
    while (got < sizeof s->request - 1) {
        ssize_t n = read(fd, s->request + got, sizeof s->request - 1 - got);
        if (n <= 0)
            break;
        got += (size_t)n;
        s->request[got] = '\0';
        const char *end = strstr(s->request, "\r\n\r\n");
        if (end && (!strstr(s->request, "Content-Length: 4") || s->request + got >= end + 8))
            break;
    }
    if (s->answer)
        IGNORE_RESULT(write(fd, s->answer, strlen(s->answer))); /* the client may have gone */
    else
        IGNORE_RESULT(read(fd, s->request, 1)); /* until the client gives up */
    close(fd);
    return NULL;
}

static void listen_on(struct server *s, int local)
{
    if (local) {
        struct sockaddr_un a = {.sun_family = AF_UNIX};
        snprintf(s->path, sizeof s->path, "/tmp/test-httpc-%d.sock", (int)getpid());
        unlink(s->path);
        memcpy(a.sun_path, s->path, strlen(s->path) + 1);
        s->fd = socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0);
        assert_int_equal(bind(s->fd, (struct sockaddr *)&a, sizeof a), 0);
        snprintf(s->url, sizeof s->url, "http://localhost/x?token=secret");
    } else {
        struct sockaddr_in a = {.sin_family = AF_INET, .sin_addr.s_addr = htonl(INADDR_LOOPBACK)};
        socklen_t len = sizeof a;
        s->fd = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);
        assert_int_equal(bind(s->fd, (struct sockaddr *)&a, sizeof a), 0);
        assert_int_equal(getsockname(s->fd, (struct sockaddr *)&a, &len), 0);
        snprintf(s->url, sizeof s->url, "http://127.0.0.1:%d/x?token=secret", ntohs(a.sin_port));
    }
    assert_int_equal(listen(s->fd, 1), 0);
}

static void start(struct server *s, const char *answer, int local)
{
    memset(s, 0, sizeof *s);
    s->answer = answer;
    listen_on(s, local);
    assert_int_equal(pthread_create(&s->thread, NULL, serve, s), 0);
}

static void stop_server(struct server *s)
{
    pthread_join(s->thread, NULL);
    close(s->fd);
    if (*s->path)
        unlink(s->path);
}

#define OK_ANSWER "HTTP/1.1 201 Made\r\nContent-Length: 5\r\nConnection: close\r\n\r\nhello"

static void test_get(void **state)
{
    (void)state;
    struct server s;
    start(&s, OK_ANSWER, 0);
    const char *const headers[] = {"Authorization: token abc", NULL};
    struct httpc_response r;
    struct httpc_request q = {.url = s.url, .headers = headers};
    assert_int_equal(httpc_call(&q, &r, NULL), 0);
    stop_server(&s);
    assert_int_equal(r.status, 201);
    assert_string_equal(r.body.data, "hello");
    assert_non_null(strstr(s.request, "GET /x?token=secret HTTP/1.1\r\n"));
    assert_non_null(strstr(s.request, "Authorization: token abc\r\n"));
    buf_free(&r.body);
}

static void test_post_unix(void **state)
{
    (void)state;
    struct server s;
    start(&s, OK_ANSWER, 1);
    struct httpc_response r;
    struct httpc_request q = {
        .method = "PUT", .url = s.url, .body = "a\0b!", .body_len = 4, .unix_socket = s.path};
    assert_int_equal(httpc_call(&q, &r, NULL), 0);
    stop_server(&s);
    assert_int_equal(r.status, 201);
    assert_non_null(strstr(s.request, "PUT /x"));
    assert_memory_equal(strstr(s.request, "\r\n\r\n") + 4, "a\0b!", 4);
    buf_free(&r.body);
}

static void test_no_redirect(void **state)
{
    (void)state;
    struct server s;
    start(&s, "HTTP/1.1 302 Go\r\nLocation: file:///etc/passwd\r\nContent-Length: 0\r\n\r\n", 0);
    struct httpc_response r;
    struct httpc_request q = {.url = s.url};
    assert_int_equal(httpc_call(&q, &r, NULL), 0);
    stop_server(&s);
    assert_int_equal(r.status, 302);
    assert_int_equal(r.body.len, 0);
    buf_free(&r.body);
}

static void test_failures(void **state)
{
    (void)state;
    struct server s;
    struct err e;
    struct httpc_response r;
    start(&s, OK_ANSWER, 0);
    struct httpc_request q = {.url = s.url, .max_body = 4};
    assert_int_equal(httpc_call(&q, &r, &e), ERR_TOO_LARGE);
    assert_null(strstr(e.msg, "secret"));
    stop_server(&s);
    q.max_body = 0;
    assert_int_equal(httpc_call(&q, &r, &e), ERR_UNAVAILABLE); /* nobody listens any more */
    start(&s, NULL, 0);
    q.url = s.url;
    q.timeout_ms = 100;
    assert_int_equal(httpc_call(&q, &r, &e), ERR_TIMEOUT);
    stop_server(&s);
    q.url = "file:///etc/passwd";
    assert_int_equal(httpc_call(&q, &r, &e), ERR_INVALID);
    q.url = "";
    assert_int_equal(httpc_call(&q, &r, &e), ERR_INVALID);
    q.url = "http://localhost/";
    q.unix_socket = "/nowhere/socket";
    assert_int_equal(httpc_call(&q, &r, &e), ERR_UNAVAILABLE);
}

struct outcome {
    int calls, code, times_sent;
};

static void on_outcome(void *arg, const struct err *e, struct httpc_response *r)
{
    struct outcome *o = arg;
    o->calls++;
    if (e)
        o->code = e->code;
    else
        o->times_sent = r->times_sent;
}

static void run_until_readable(uv_loop_t *loop, int fd)
{
    for (int waited_ms = 0; poll(&(struct pollfd){fd, POLLIN, 0}, 1, 1) < 1; waited_ms++) {
        assert_true(waited_ms < HTTPC_TIMEOUT_MS);
        uv_run(loop, UV_RUN_NOWAIT);
    }
}

static void receive_request(uv_loop_t *loop, int fd)
{
    for (char last = 0; last != '!';) {
        run_until_readable(loop, fd);
        assert_int_equal(read(fd, &last, 1), 1);
    }
}

/* Returns the connection, which stays open. */
static int accept_and_answer(uv_loop_t *loop, int listener)
{
    static const char answer[] = "HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n";
    run_until_readable(loop, listener);
    int fd = accept(listener, NULL, NULL);
    receive_request(loop, fd);
    assert_int_equal(write(fd, answer, strlen(answer)), strlen(answer));
    return fd;
}

/* The server reads a connection's second request and closes it. Then it exits, or serves on. */
static struct outcome drop_second_request(bool server_exits)
{
    struct server s = {0};
    struct outcome first = {0}, second = {0};
    uv_loop_t loop;
    listen_on(&s, 0);
    assert_int_equal(uv_loop_init(&loop), 0);
    struct httpc *client = httpc_open(&loop);
    struct httpc_request q = {.url = s.url, .body = "!", .body_len = 1, .direct = 1};
    httpc_start(client, &q, on_outcome, NULL, &first);
    int fd = accept_and_answer(&loop, s.fd);
    while (!first.calls)
        uv_run(&loop, UV_RUN_ONCE);
    assert_int_equal(first.times_sent, 1);
    httpc_start(client, &q, on_outcome, NULL, &second);
    receive_request(&loop, fd);
    close(fd);
    if (!server_exits)
        close(accept_and_answer(&loop, s.fd));
    close(s.fd);
    while (!second.calls)
        uv_run(&loop, UV_RUN_ONCE);
    httpc_close(client);
    uv_run(&loop, UV_RUN_DEFAULT);
    assert_int_equal(uv_loop_close(&loop), 0);
    return second;
}

static void test_retries_by_libcurl_are_reported(void **state)
{
    (void)state;
    assert_int_equal(drop_second_request(true).code, ERR_IO);
    assert_int_equal(drop_second_request(false).times_sent, 2);
}

int main(void)
{
    signal(SIGPIPE, SIG_IGN); /* as the daemon does */
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_get),
        cmocka_unit_test(test_post_unix),
        cmocka_unit_test(test_no_redirect),
        cmocka_unit_test(test_failures),
        cmocka_unit_test(test_retries_by_libcurl_are_reported),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
