#include <stdlib.h>
#include <string.h>

#include "base/alloc.h"
#include "base/formats/text.h"
#include "meta/meta_own.h"

int meta_open(uv_loop_t *loop, const char *url, struct meta **ret, struct err *e)
{
    if (text_starts_with(url, "sqlite:") && url[7])
        return sqlite_open(loop, url + 7, ret, e);
    if (text_starts_with(url, "etcd://"))
        return etcd_open(loop, url + 7, ret, e);
    if (text_starts_with(url, "node://"))
        return meta_remote_open(loop, url + 7, ret, e);
    return err_set(e, ERR_CONFIG,
                   "metadata store: %s is neither sqlite:PATH nor etcd://HOST:PORT,...", url);
}

void meta_close(struct meta *m)
{
    m->driver->close(m);
}

const char *meta_path(const struct meta *m)
{
    return m->path;
}

const char *meta_server(const struct meta *m)
{
    return m->server;
}

const char *meta_trouble(const struct meta *m)
{
    if (meta_health(m) == META_FULL)
        return "etcd: full (NOSPACE); compact and defragment it, then run etcdctl alarm disarm";
    return m->trouble;
}

enum meta_health meta_health(const struct meta *m)
{
    if (m->trouble)
        return META_UNAVAILABLE;
    return m->full ? META_FULL : META_HEALTHY;
}

void meta_monitor(struct meta *m, uint64_t interval_ms)
{
    if (m->driver->monitor)
        m->driver->monitor(m, interval_ms);
}

void meta_get(struct meta *m, const char *prefix_or_key, int prefix, meta_cb cb, void *arg)
{
    m->driver->get(m, prefix_or_key, prefix, cb, arg);
}

void meta_txn(struct meta *m, const struct meta_change *changes, size_t n, meta_cb cb, void *arg)
{
    int rc = 0;
    for (size_t i = 0; i < n; i++) {
        if (changes[i].value && changes[i].len > META_VALUE_MAX)
            rc = ERR_TOO_LARGE;
    }
    m->driver->txn(m, changes, rc < 0 ? 0 : n, rc, cb, arg);
}

void meta_put(struct meta *m, const char *key, const void *value, size_t len, uint64_t if_revision,
              meta_cb cb, void *arg)
{
    meta_txn(m, &(struct meta_change){key, value, len, if_revision}, 1, cb, arg);
}

struct meta_watch *meta_watch(struct meta *m, const char *prefix, meta_watch_cb cb, void *arg)
{
    return m->driver->watch(m, prefix, cb, arg);
}

void meta_unwatch(struct meta_watch *w)
{
    if (w)
        w->end(w);
}

/* ---- for drivers ---- */

struct meta_change *meta_changes_copy(const struct meta_change *c, size_t n)
{
    struct meta_change *copy = xcalloc(n + 1, sizeof *copy);
    for (size_t i = 0; i < n; i++) {
        copy[i] = (struct meta_change){.key = xstrdup(c[i].key), .if_revision = c[i].if_revision};
        if (!c[i].value)
            continue;
        char *value = xmalloc(c[i].len + 1);
        memcpy(value, c[i].value, c[i].len);
        copy[i].value = value;
        copy[i].len = c[i].len;
    }
    return copy;
}

void meta_changes_free(struct meta_change *c, size_t n)
{
    for (size_t i = 0; i < n; i++) {
        free((void *)(uintptr_t)c[i].key);
        free((void *)(uintptr_t)c[i].value);
    }
    free(c);
}

void meta_kv_free(struct meta_kv *kv, size_t n)
{
    for (size_t i = 0; i < n; i++) {
        free((void *)(uintptr_t)kv[i].key);
        free((void *)(uintptr_t)kv[i].value);
    }
    free(kv);
}
