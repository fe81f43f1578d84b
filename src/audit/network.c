/* Hooks for sockets. Listening addresses are recorded so that connections between a notebook's own
 * processes do not count as network access. */
#include <arpa/inet.h>
#include <stdio.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/un.h>

#include "audit/hook.h"

union address {
    struct sockaddr any;
    struct sockaddr_in v4;
    struct sockaddr_in6 v6;
    struct sockaddr_un local;
};

static void record_address(enum audit_kind kind, int fd, const void *address, socklen_t len)
{
    union address a;
    char host[INET6_ADDRSTRLEN], text[128];
    if (!address || !audit_is_active())
        return;
    memset(&a, 0, sizeof a);
    memcpy(&a, address, len < sizeof a ? len : sizeof a);
    if (a.any.sa_family == AF_INET && inet_ntop(AF_INET, &a.v4.sin_addr, host, sizeof host))
        snprintf(text, sizeof text, "%s:%d", host, ntohs(a.v4.sin_port));
    else if (a.any.sa_family == AF_INET6 && inet_ntop(AF_INET6, &a.v6.sin6_addr, host, sizeof host))
        snprintf(text, sizeof text, "%s:%d", host, ntohs(a.v6.sin6_port));
    else if (a.any.sa_family == AF_UNIX)
        snprintf(text, sizeof text, "%c%.107s", *a.local.sun_path ? *a.local.sun_path : '@',
                 a.local.sun_path + 1);
    else
        return;
    audit_record_text(kind, text, fd);
}

static void record_listener(int fd, int result)
{
    union address a;
    socklen_t len = sizeof a;
    if (result == 0 && getsockname(fd, &a.any, &len) == 0)
        record_address(AUDIT_LISTEN, -1, &a, len);
}

HOOK(int, connect, (int s, const void *a, socklen_t n), (s, a, n),
     record_address(AUDIT_CONNECT, s, a, n));
HOOK(ssize_t, sendto, (int s, const void *b, size_t l, int f, const void *a, socklen_t n),
     (s, b, l, f, a, n), record_address(AUDIT_CONNECT, -1, a, n));
HOOK_AROUND(int, listen, (int s, int n), (s, n), (void)0, record_listener(s, result));
HOOK(int, getaddrinfo, (const char *h, const char *s, const void *i, void *r), (h, s, i, r),
     audit_record_text(AUDIT_RESOLVE, h, -1));
