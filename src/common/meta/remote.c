/* A metadata store that forwards to the one of another node (service.c), over one link.
 *
 * No request is sent twice. If the link fails, a write that may have left ends with META_UNKNOWN,
 * and watches start again with a snapshot on the next link. */
#include <assert.h>
#include <stdbool.h>
#include <string.h>

#include "base/alloc.h"
#include "base/io/loop.h"
#include "base/log.h"
#include "meta/message.h"
#include "meta/meta_own.h"
#include "meta/service.h"

#define TICK_MS 500
/* Login hosts stall for seconds. Counted in ticks, so that a stall of this process is left out. */
#define SILENT_TICKS_MAX 40
#define KEY_OPTION "?key="

struct remote {
    struct meta base;
    char *address;
    struct link_keys *keys;
    struct link *link; /* NULL: the next request or tick dials */
    bool is_open;
    struct list requests, watches; /* requests: in the order of their results */
    struct loop_timer *tick, *monitor;
    int64_t last_id;
    int silent_ticks;
    size_t pending; /* callbacks, including those of refused requests */
};

struct request {
    struct list entry;
    struct remote *remote;
    int64_t id;
    bool writes;
    int rc;
    meta_cb cb;
    void *arg;
};

struct watch {
    struct meta_watch base;
    struct list entry;
    int64_t id;
    char *prefix;
    meta_watch_cb cb;
    void *arg;
};

static void finish(struct request *q, const struct meta_kv *kv, size_t n)
{
    assert(q->remote->pending > 0);
    list_remove(&q->entry);
    q->remote->pending--;
    if (q->cb)
        q->cb(q->arg, q->rc, kv, n);
    free(q);
}

static void fail(void *arg)
{
    finish(arg, NULL, 0);
}

/* ---- the link ---- */

static void disconnect(struct remote *r, const char *why)
{
    if (!r->base.trouble)
        log_warn("cannot reach the server", "address", r->address, "reason", why, NULL);
    free(r->base.trouble);
    r->base.trouble = xasprintf("cannot reach the server at %s (%s)", r->address, why);
    link_close(STEAL(r->link));
    struct list failed; /* callbacks may add requests for the next link */
    list_init(&failed);
    list_foreach(it, &r->requests)
    {
        struct request *q = container_of(it, struct request, entry);
        q->rc = q->writes && r->is_open ? META_UNKNOWN : ERR_UNAVAILABLE;
        list_remove(it);
        list_append(&failed, it);
    }
    r->is_open = false;
    r->silent_ticks = 0;
    list_foreach_entry(struct request, request, &failed, entry)
        fail(request);
}

static int on_message(void *arg, const struct meta_message *m, struct err *e)
{
    struct remote *r = arg;
    if (m->op == META_OP_SNAPSHOT || m->op == META_OP_CHANGES) {
        list_foreach_entry(const struct watch, w, &r->watches, entry) {
            if (w->id != m->id)
                continue;
            w->cb(w->arg, m->op == META_OP_SNAPSHOT, m->records, m->count);
            break;
        }
        return 0;
    }
    struct request *first = container_of(r->requests.next, struct request, entry);
    if (m->op != META_OP_RESULT || list_empty(&r->requests) || first->id != m->id)
        return err_set(e, ERR_PROTOCOL, "unexpected metadata message");
    first->rc = m->rc;
    finish(first, m->records, m->count);
    return 0;
}

static int on_data(void *arg, struct buf *in, struct err *e)
{
    struct remote *r = arg;
    if (r->base.trouble)
        log_info("the server is reachable again", NULL);
    free(STEAL(r->base.trouble));
    r->silent_ticks = 0;
    return meta_message_decode(in, on_message, r, e);
}

static void on_open(void *arg, struct link *l)
{
    struct remote *r = arg;
    assert(r->link == l);
    r->is_open = true;
}

static void on_closed(void *arg, const struct err *why)
{
    struct remote *r = arg;
    r->link = NULL;
    disconnect(r, why->msg);
}

static int send_message(struct remote *r, const struct meta_message *m)
{
    int rc = meta_message_encode(link_out(r->link), m);
    if (r->is_open)
        link_flush(r->link);
    return rc;
}

static void send_watch(struct remote *r, const struct watch *w)
{
    struct meta_message m = {META_OP_WATCH, w->id, 0, &(struct meta_kv){.key = w->prefix}, 1};
    IGNORE_RESULT(send_message(r, &m)); /* a link that is this full fails, and is dialled again */
}

static void ensure_link(struct remote *r)
{
    static const struct link_ops ops = {.open = on_open, .data = on_data, .closed = on_closed};
    if (r->link)
        return;
    r->link = link_dial(r->base.loop, r->keys, r->address, r->base.server, &ops, r);
    IGNORE_RESULT(buf_puts(link_out(r->link), META_SERVICE "\n")); /* the buffer is empty */
    list_foreach_entry(struct watch, watch, &r->watches, entry)
        send_watch(r, watch);
}

static void on_tick(void *arg)
{
    struct remote *r = arg;
    if (!list_empty(&r->requests) && ++r->silent_ticks > SILENT_TICKS_MAX)
        disconnect(r, "it does not respond");
    if (!list_empty(&r->watches))
        ensure_link(r);
}

/* ---- operations ---- */

/* A negative `m.rc` refuses the request. */
static void start_request(struct remote *r, struct meta_message m, meta_cb cb, void *arg)
{
    struct request *q = xmalloc(sizeof *q);
    m.id = ++r->last_id;
    *q = (struct request){
        .remote = r, .id = m.id, .writes = m.op == META_OP_TXN, .rc = m.rc, .cb = cb, .arg = arg};
    list_init(&q->entry);
    r->pending++;
    ensure_link(r);
    if (q->rc == 0)
        q->rc = send_message(r, &m);
    if (q->rc == 0)
        list_append(&r->requests, &q->entry);
    else
        loop_work(r->base.loop, NULL, fail, q);
}

static void get(struct meta *meta, const char *key, int prefix, meta_cb cb, void *arg)
{
    struct meta_message m = {
        .op = META_OP_GET, .records = &(struct meta_kv){.key = key}, .count = 1};
    if (prefix)
        m.op = META_OP_LIST;
    start_request((struct remote *)meta, m, cb, arg);
}

static void txn(struct meta *meta, const struct meta_change *c, size_t n, int rc, meta_cb cb,
                void *arg)
{
    autofree struct meta_kv *records = xcalloc(n + 1, sizeof *records);
    for (size_t i = 0; i < n; i++)
        records[i] = (struct meta_kv){c[i].key, c[i].value, c[i].len, c[i].if_revision};
    struct meta_message m = {.op = META_OP_TXN, .rc = rc, .records = records, .count = n};
    start_request((struct remote *)meta, m, cb, arg);
}

/* The server is not told: a daemon ends its watches only when it stops. */
static void end_watch(struct meta_watch *base)
{
    struct watch *w = (struct watch *)base;
    list_remove(&w->entry);
    free(w->prefix);
    free(w);
}

static struct meta_watch *start_watch(struct meta *meta, const char *prefix, meta_watch_cb cb,
                                      void *arg)
{
    struct remote *r = (struct remote *)meta;
    struct watch *w = xmalloc(sizeof *w);
    *w = (struct watch){
        .base.end = end_watch, .id = ++r->last_id, .prefix = xstrdup(prefix), .cb = cb, .arg = arg};
    ensure_link(r);
    list_append(&r->watches, &w->entry);
    send_watch(r, w);
    return &w->base;
}

static void probe(void *arg)
{
    struct remote *r = arg;
    if (!r->pending)
        get(&r->base, "health", 0, NULL, NULL);
}

static void monitor(struct meta *meta, uint64_t interval_ms)
{
    struct remote *r = (struct remote *)meta;
    r->monitor = loop_timer_stop(r->monitor);
    if (interval_ms)
        r->monitor = loop_timer_start(meta->loop, 0, interval_ms, probe, r);
}

static void close_remote(struct meta *meta)
{
    struct remote *r = (struct remote *)meta;
    monitor(meta, 0);
    while (r->pending)
        uv_run(meta->loop, UV_RUN_ONCE);
    loop_timer_stop(r->tick);
    link_close(r->link);
    link_keys_free(r->keys);
    free(r->address);
    free(meta->server);
    free(meta->trouble);
    free(r);
}

int meta_remote_open(uv_loop_t *loop, const char *rest, struct meta **ret, struct err *e)
{
    static const struct meta_driver driver = {get, txn, start_watch, close_remote, monitor};
    const char *at = strchr(rest, '@'), *option = strstr(rest, KEY_OPTION);
    if (!at || !option || option < at)
        return err_set(e, ERR_CONFIG, "metadata store: expected node://NAME@HOST:PORT?key=FILE");
    struct link_keys *keys = NULL;
    int rc = link_keys_load(option + strlen(KEY_OPTION), &keys, e);
    if (rc < 0)
        return rc;
    struct remote *r = xcalloc(1, sizeof *r);
    r->base = (struct meta){.driver = &driver, .loop = loop};
    r->base.server = xstrndup(rest, (size_t)(at - rest));
    r->address = xstrndup(at + 1, (size_t)(option - at - 1));
    r->keys = keys;
    list_init(&r->requests);
    list_init(&r->watches);
    r->tick = loop_timer_start(loop, TICK_MS, TICK_MS, on_tick, r);
    *ret = &r->base;
    return 0;
}
