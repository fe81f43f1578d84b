#include "shimc/keeper.h"

#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/un.h>
#include <unistd.h>

#include "base/alloc.h"
#include "base/formats/text.h"
#include "base/io/fdpass.h"

#define TEXT_MAX 512
#define ANSWER_MS 5000

struct keeper {
    uv_poll_t poll;
    int fd;        /* for datagrams */
    int port;      /* what is kept; -1: nothing */
    char *address; /* of it */
    char *data;
};

/* Sends to whom `fd` is connected, or to `to`. `port`: -1 for none. */
static int send_port(int fd, const char *text, int port, const struct fdpass_address *to)
{
    return fdpass_send(fd, (struct slice){text, strlen(text)}, &port, port >= 0, to);
}

/* The socket that came with the text, or -1; *ret_len < 0: nothing has come. */
static int receive_port(int fd, char text[TEXT_MAX], struct fdpass_address *from, ssize_t *ret_len)
{
    int port = -1;
    struct fdpass_receipt receipt;
    *ret_len = fdpass_receive(fd, text, TEXT_MAX - 1, &port, 1, &receipt);
    if (*ret_len < 0)
        return -1;
    text[*ret_len] = '\0';
    if (from)
        *from = receipt.sender;
    return port;
}

/* Paths of sockets are short; the folder is reached through a descriptor, which is returned. */
static int address_in(const char *data, struct sockaddr_un *a, struct err *e)
{
    autofree char *run = xasprintf("%s/run", data);
    int dir = open(run, O_PATH | O_DIRECTORY | O_CLOEXEC);
    if (dir < 0)
        return err_errno(e, errno, "%s", run);
    *a = (struct sockaddr_un){.sun_family = AF_UNIX};
    snprintf(a->sun_path, sizeof a->sun_path, "/proc/self/fd/%d/port.sock", dir);
    return dir;
}

/* ---- in the shim ---- */

static void forget(struct keeper *k)
{
    if (k->port >= 0)
        close(k->port);
    free(k->address);
    k->port = -1;
    k->address = NULL;
}

static void on_datagram(uv_poll_t *p, int status, int events)
{
    struct keeper *k = p->data;
    char text[TEXT_MAX];
    struct fdpass_address from;
    ssize_t len;
    (void)status, (void)events;
    autofd int port = receive_port(k->fd, text, &from, &len);
    if (len < 0)
        return;
    if (text_starts_with(text, "keep ") && port >= 0) {
        forget(k);
        k->port = STEAL_FD(port);
        k->address = xstrdup(text + 5);
    } else if (text_starts_with(text, "get ")) {
        if (k->address && strcmp(k->address, text + 4) != 0)
            forget(k);                                           /* nobody will serve it any more */
        IGNORE_RESULT(send_port(k->fd, "port", k->port, &from)); /* it has gone */
    }
}

int keeper_new(uv_loop_t *loop, const char *data, struct keeper **ret, struct err *e)
{
    struct sockaddr_un a;
    autofd int dir = address_in(data, &a, e);
    if (dir < 0)
        return dir;
    autofd int fd = socket(AF_UNIX, SOCK_DGRAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);
    unlinkat(dir, "port.sock", 0); /* of a shim that was killed: we hold the lock */
    if (fd < 0 || bind(fd, (struct sockaddr *)&a, sizeof a) < 0 ||
        fchmodat(dir, "port.sock", 0600, 0) < 0)
        return err_errno(e, errno, "%s/run/port.sock", data);
    struct keeper *k = xcalloc(1, sizeof *k);
    *k = (struct keeper){.fd = STEAL_FD(fd), .port = -1, .data = xstrdup(data)};
    uv_poll_init(loop, &k->poll, k->fd);
    k->poll.data = k;
    uv_poll_start(&k->poll, UV_READABLE, on_datagram);
    *ret = k;
    return 0;
}

static void on_closed(uv_handle_t *h)
{
    free(h->data);
}

void keeper_free(struct keeper *k)
{
    if (!k)
        return;
    autofree char *path = xasprintf("%s/run/port.sock", k->data);
    unlink(path);
    forget(k);
    free(k->data);
    uv_close((uv_handle_t *)&k->poll, on_closed);
    close(k->fd);
}

/* ---- in the daemon ---- */

static int connect_to(const char *data, struct err *e)
{
    struct sockaddr_un a, own = {.sun_family = AF_UNIX};
    autofd int dir = address_in(data, &a, e);
    if (dir < 0)
        return dir;
    autofd int fd = socket(AF_UNIX, SOCK_DGRAM | SOCK_CLOEXEC, 0);
    /* a name of its own, which Linux chooses, for the answer */
    if (fd < 0 || bind(fd, (struct sockaddr *)&own, sizeof own.sun_family) < 0 ||
        connect(fd, (struct sockaddr *)&a, sizeof a) < 0)
        return err_errno(e, errno, "%s/run/port.sock", data);
    return STEAL_FD(fd);
}

int keeper_give(const char *data, const char *address, int fd, struct err *e)
{
    autofree char *text = xasprintf("keep %s", address);
    autofd int to = connect_to(data, e);
    if (to < 0)
        return to;
    return send_port(to, text, fd, NULL) < 0 ? err_errno(e, errno, "reitos-shim") : 0;
}

int keeper_take(const char *data, const char *address)
{
    autofree char *text = xasprintf("get %s", address);
    char answer[TEXT_MAX];
    ssize_t len;
    autofd int to = connect_to(data, NULL);
    if (to < 0 || send_port(to, text, -1, NULL) < 0)
        return -1;
    struct pollfd p = {.fd = to, .events = POLLIN};
    return poll(&p, 1, ANSWER_MS) > 0 ? receive_port(to, answer, NULL, &len) : -1;
}
