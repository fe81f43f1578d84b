/* Hooks for sockets. Both ends are recorded, so that connections between a notebook's own
 * processes do not count as network access. */
#include <arpa/inet.h>
#include <errno.h>
#include <stdio.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/un.h>
#include <unistd.h>

#include "audit/hook.h"

#define ADDRESS_MAX 128

union address {
    struct sockaddr any;
    struct sockaddr_in v4;
    struct sockaddr_in6 v6;
    struct sockaddr_un local;
};

static bool format_address(const void *address, socklen_t len, char text[ADDRESS_MAX])
{
    union address a;
    char host[INET6_ADDRSTRLEN];
    memset(&a, 0, sizeof a);
    memcpy(&a, address, len < sizeof a ? len : sizeof a);
    if (a.any.sa_family == AF_INET && inet_ntop(AF_INET, &a.v4.sin_addr, host, sizeof host))
        snprintf(text, ADDRESS_MAX, "%s:%d", host, ntohs(a.v4.sin_port));
    else if (a.any.sa_family == AF_INET6 && inet_ntop(AF_INET6, &a.v6.sin6_addr, host, sizeof host))
        snprintf(text, ADDRESS_MAX, "%s:%d", host, ntohs(a.v6.sin6_port));
    else if (a.any.sa_family == AF_UNIX)
        snprintf(text, ADDRESS_MAX, "%c%.107s", *a.local.sun_path ? *a.local.sun_path : '@',
                 a.local.sun_path + 1);
    else
        return false;
    return true;
}

/* Returns the socket's family, or AF_UNSPEC if `text` was not set. */
static int format_own_address(int fd, char text[ADDRESS_MAX])
{
    union address a = {0};
    socklen_t len = sizeof a;
    if (getsockname(fd, &a.any, &len) < 0 || !format_address(&a, len, text))
        return AF_UNSPEC;
    return a.any.sa_family;
}

static void record_address(enum audit_kind kind, int fd, const void *address, socklen_t len)
{
    char text[ADDRESS_MAX];
    if (address)
        audit_before_irreversible();
    if (address && audit_is_active() && format_address(address, len, text))
        audit_record_text(kind, text, fd);
}

static void record_listener(int fd, int result)
{
    char text[ADDRESS_MAX];
    if (result == 0 && audit_is_active() && format_own_address(fd, text) != AF_UNSPEC)
        audit_record_text(AUDIT_LISTEN, text, -1);
}

static void record_datagram_port(int fd, int result)
{
    char text[ADDRESS_MAX];
    int type = 0;
    socklen_t len = sizeof type;
    if (result < 0 || !audit_is_active() || getsockopt(fd, SOL_SOCKET, SO_TYPE, &type, &len) < 0)
        return;
    if (type == SOCK_DGRAM && format_own_address(fd, text) != AF_UNSPEC)
        audit_record_text(AUDIT_DATAGRAM, text, fd);
}

/* The client of a Unix socket has no address, so its process stands for it. */
static void record_origin(int fd)
{
    char text[ADDRESS_MAX];
    if (!audit_is_active())
        return;
    int saved = errno, family = format_own_address(fd, text);
    if (family == AF_UNIX)
        snprintf(text, sizeof text, "process %d", getpid());
    if (family != AF_UNSPEC)
        audit_record_text(AUDIT_ORIGIN, text, -1);
    errno = saved;
}

static void record_accepted(int listener, int fd)
{
    char own[ADDRESS_MAX] = "", peer[ADDRESS_MAX] = "an unknown peer", text[2 * ADDRESS_MAX];
    union address a;
    struct ucred client;
    socklen_t len = sizeof a, client_len = sizeof client;
    if (fd < 0 || !audit_is_active())
        return;
    if (format_own_address(listener, own) == AF_UNIX) {
        if (getsockopt(fd, SOL_SOCKET, SO_PEERCRED, &client, &client_len) == 0)
            snprintf(peer, sizeof peer, "process %d", client.pid);
    } else if (getpeername(fd, &a.any, &len) == 0) {
        format_address(&a, len, peer);
    }
    snprintf(text, sizeof text, "%s\n%s", own, peer);
    audit_record_text(AUDIT_ACCEPT, text, fd);
}

HOOK_AROUND(int, connect, (int s, const void *a, socklen_t n), (s, a, n),
            record_address(AUDIT_CONNECT, s, a, n), record_origin(s));
HOOK_AROUND(int, accept, (int s, void *a, void *n), (s, a, n), (void)0, record_accepted(s, result));
HOOK_AROUND(int, accept4, (int s, void *a, void *n, int f), (s, a, n, f), (void)0,
            record_accepted(s, result));
HOOK_AROUND(int, bind, (int s, const void *a, socklen_t n), (s, a, n), (void)0,
            record_datagram_port(s, result));
HOOK(ssize_t, sendto, (int s, const void *b, size_t l, int f, const void *a, socklen_t n),
     (s, b, l, f, a, n), record_address(AUDIT_CONNECT, -1, a, n));
HOOK(ssize_t, sendmsg, (int s, const struct msghdr *m, int f), (s, m, f),
     record_address(AUDIT_CONNECT, -1, m ? m->msg_name : NULL, m ? m->msg_namelen : 0));
HOOK_AROUND(int, listen, (int s, int n), (s, n), (void)0, record_listener(s, result));
HOOK(int, getaddrinfo, (const char *h, const char *s, const void *i, void *r), (h, s, i, r),
     audit_record_text(AUDIT_RESOLVE, h, -1));
