/* Validates the options of reitosd before anything is started. */
#include <errno.h>
#include <string.h>
#include <unistd.h>

#include "base/alloc.h"
#include "base/formats/text.h"
#include "daemon/lifecycle.h"
#include "gateway/kernels/quotas.h"
#include "node/timeouts.h"

static int valid_base_url(const char *u)
{
    return u[strspn(u, "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-._~/@%+")] ==
           '\0';
}

/* "/x" and "x/" are read as "/x/". */
static int normalise_base_url(struct daemon *d, struct err *e)
{
    const char *u = d->conf.base_url;
    if (!valid_base_url(u) || strstr(u, "//"))
        return err_set(e, ERR_CONFIG, "base-url: %s is not a URL path", u);
    size_t n = strlen(u);
    d->base_url = xasprintf("%s%s%s", *u == '/' ? "" : "/", u, n && u[n - 1] == '/' ? "" : "/");
    if (!n)
        d->base_url[1] = '\0';
    return 0;
}

static int is_loopback(const char *listen)
{
    return text_starts_with(listen, "unix:") || text_starts_with(listen, "127.") ||
           text_starts_with(listen, "[::1]:") || text_starts_with(listen, "localhost:");
}

int daemon_check_conf(struct daemon *d, struct err *e)
{
    const struct conf *c = &d->conf;
    int tls = *c->tls_cert != '\0';
    if (tls != (*c->tls_key != '\0'))
        return err_set(e, ERR_CONFIG, "tls-cert and tls-key must be set together");
    if (!text_starts_with(c->listen, "unix:") && !strchr(c->listen, ':'))
        return err_set(e, ERR_CONFIG, "listen: %s is neither ADDR:PORT nor unix:PATH", c->listen);
    if (!is_loopback(c->listen) && !tls && !c->allow_remote)
        return err_set(e, ERR_CONFIG,
                       "listen: %s is reachable from other machines; set --tls-cert and --tls-key, "
                       "or --allow-remote if a proxy terminates TLS",
                       c->listen);
    if (*c->workers && !*c->nodes)
        return err_set(e, ERR_CONFIG,
                       "workers is set; use `reitos cluster up --on-demand`, or pass --workers= "
                       "for a server without them");
    if (*c->python && access(c->python, X_OK) < 0)
        return err_set(e, ERR_CONFIG, "python: %s: %s", c->python, strerror(errno));
    if (timeouts_validate(c->heartbeat_timeout, e) < 0)
        return e->code;
    if (quotas_open(c, &d->gw.quotas, e) < 0)
        return e->code = ERR_CONFIG;
    return normalise_base_url(d, e);
}
