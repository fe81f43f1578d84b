/* A watch is a listing, then an endless answer with one line of JSON for each batch of changes. */
#include <stdlib.h>
#include <string.h>

#include "base/alloc.h"
#include "base/io/loop.h"
#include "meta/etcd_own.h"

#define AGAIN_MS 200
#define LINES_MAX ((size_t)256 << 20)

struct watch {
    struct meta_watch base;
    struct etcd *m;
    char *prefix;
    meta_watch_cb cb; /* NULL: nobody watches any more */
    void *arg;
    uint64_t revision; /* that all of it is known of */
    int listing, telling;
    size_t member; /* that tells the changes */
    struct httpc_job *job;
    struct loop_timer *timer;
    struct buf in;
};

static void list(struct watch *w);
static void follow(void *arg);

static void watch_free(struct watch *w)
{
    httpc_stop(w->job);
    loop_timer_stop(w->timer);
    buf_free(&w->in);
    free(w->prefix);
    free(w);
}

static void later(struct watch *w, uint64_t ms, void (*what)(void *))
{
    loop_timer_stop(w->timer);
    w->timer = loop_timer_start(w->m->base.loop, ms, 0, what, w);
}

static void tell(struct watch *w, int all, const struct meta_kv *kv, size_t n)
{
    w->telling = 1;
    if (w->cb)
        w->cb(w->arg, all, kv, n);
    w->telling = 0;
}

static void relist(void *arg)
{
    struct watch *w = arg;
    w->timer = loop_timer_stop(w->timer);
    list(w);
}

static void on_listed(void *arg, int rc, const struct meta_kv *kv, size_t n)
{
    struct watch *w = arg;
    w->listing = 0;
    if (rc == 0)
        tell(w, 1, kv, n);
    if (!w->cb)
        watch_free(w);
    else
        later(w, rc == 0 ? 0 : AGAIN_MS, rc == 0 ? follow : relist);
}

static void list(struct watch *w)
{
    w->listing = 1;
    etcd_get(w->m, w->prefix, 1, &w->revision, on_listed, w);
}

/* ---- changes ---- */

static void take_events(struct watch *w, const json_t *events)
{
    size_t n = 0;
    struct meta_kv *kv = xcalloc(json_array_size(events) + 1, sizeof *kv);
    json_foreach_item(event, events) {
        int deleted = !strcmp(json_get_str(event, "type", "PUT"), "DELETE");
        if (etcd_kv(w->m, json_object_get(event, "kv"), deleted, &kv[n]) == 0)
            n++;
        w->revision = etcd_number(json_object_get(event, "kv"), "mod_revision");
    }
    if (n)
        tell(w, 0, kv, n);
    meta_kv_free(kv, n);
}

/* 0, or 1 when this stream brings nothing more: what it tells of may be gone already. */
static int take_line(struct watch *w, const char *line, size_t len)
{
    autojson json_t *answer = NULL;
    if (json_parse(line, len, &answer, NULL) < 0)
        return 1;
    const json_t *result = json_object_get(answer, "result");
    if (!result || json_get_bool(result, "canceled", 0)) {
        /* Listing again also renews an expired token. */
        if (etcd_number(result, "compact_revision") || w->m->login.user)
            w->revision = 0;
        return 1;
    }
    etcd_well(w->m);
    /* Records from a backup: changes are counted from an earlier number again. */
    if (json_get_bool(result, "created", 0) &&
        etcd_number(json_object_get(result, "header"), "revision") < w->revision) {
        w->revision = 0;
        return 1;
    }
    take_events(w, json_object_get(result, "events"));
    return 0;
}

static void again(struct watch *w)
{
    httpc_stop(w->job);
    w->job = NULL;
    buf_clear(&w->in);
    later(w, AGAIN_MS, w->revision ? follow : relist);
}

static void on_lines(void *arg)
{
    struct watch *w = arg;
    w->timer = loop_timer_stop(w->timer);
    char *end;
    int ended = 0;
    while (!ended && w->cb && w->in.len && (end = memchr(w->in.data, '\n', w->in.len))) {
        size_t n = (size_t)(end - w->in.data);
        ended = take_line(w, w->in.data, n);
        buf_consume(&w->in, n + 1);
    }
    if (!w->cb)
        watch_free(w);
    else if (ended || !w->job)
        again(w);
}

/* libcurl is at work here and can take no new request: what has come is looked at in a moment. */
static void on_more(void *arg, struct buf *body)
{
    struct watch *w = arg;
    if (buf_append(&w->in, body->data, body->len) < 0) {
        w->revision = 0;
        buf_clear(&w->in);
        IGNORE_RESULT(buf_puts(&w->in, "\n")); /* no answer: all is listed anew */
    }
    buf_consume(body, body->len);
    later(w, 0, on_lines);
}

static void on_end(void *arg, const struct err *e, struct httpc_response *r)
{
    struct watch *w = arg;
    (void)r;
    w->job = NULL;
    if (w->m->login.user) /* as in take_line() */
        w->revision = 0;
    etcd_leave(w->m, w->member, e ? e->msg : "the watch stream closed");
    if (!w->timer)
        later(w, AGAIN_MS, w->revision ? follow : relist);
}

static void follow(void *arg)
{
    struct watch *w = arg;
    w->timer = loop_timer_stop(w->timer);
    json_t *q = json_pack("{s:{s:o,s:o,s:I}}", "create_request", "key", etcd_text(w->m, w->prefix),
                          "range_end", etcd_end(w->m, w->prefix), "start_revision",
                          (json_int_t)(w->revision + 1));
    w->member = w->m->at;
    w->job = etcd_ask(w->m, "watch", q, HTTPC_ENDLESS, on_end, on_more, w);
}

static void watch_end(struct meta_watch *base)
{
    struct watch *w = (struct watch *)base;
    w->cb = NULL;
    if (!w->listing && !w->telling)
        watch_free(w);
}

struct meta_watch *etcd_watch(struct meta *meta, const char *prefix, meta_watch_cb cb, void *arg)
{
    struct watch *w = xcalloc(1, sizeof *w);
    *w = (struct watch){.base.end = watch_end,
                        .m = (struct etcd *)meta,
                        .prefix = xstrdup(prefix),
                        .cb = cb,
                        .arg = arg,
                        .in = BUF_INIT(LINES_MAX)};
    list(w);
    return &w->base;
}
