#include "daemon/mirror_api.h"

#include "base/alloc.h"
#include "base/io/loop.h"
#include "base/list.h"
#include "base/sys.h"
#include "meta/meta.h"
#include "mirror/mirror.h"

#define FLUSH_POLL_MS 10
#define FLUSH_US 60000000

struct mirror_api {
    struct meta_watch *watch;
};

struct flush {
    struct list link;
    struct gw *gw;
    struct http_req *request;
    struct loop_timer *timer;
    uint64_t ticket;
    int64_t deadline_us;
};

static struct list flushes = {&flushes, &flushes}; /* a process has one daemon */

static void get_mirror(struct gw *gw, struct http_req *r, const char *const *p)
{
    (void)p;
    http_reply_json(r, 200, json_pack("{s:o?}", "mirror", mirror_status(gw->store)));
}

static void finish_flush(struct flush *f)
{
    get_mirror(f->gw, f->request, NULL);
    loop_timer_stop(f->timer);
    list_remove(&f->link);
    free(f);
}

static void poll_flush(void *arg)
{
    struct flush *f = arg;
    if (mirror_flush_done(f->gw->store, f->ticket) || sys.mono_us() > f->deadline_us)
        finish_flush(f);
}

static void post_flush(struct gw *gw, struct http_req *r, const char *const *p)
{
    uint64_t ticket = mirror_flush(gw->store);
    if (!ticket) {
        get_mirror(gw, r, p);
        return;
    }
    struct flush *f = xcalloc(1, sizeof *f);
    *f = (struct flush){
        .gw = gw, .request = r, .ticket = ticket, .deadline_us = sys.mono_us() + FLUSH_US};
    f->timer = loop_timer_start(gw->loop, FLUSH_POLL_MS, FLUSH_POLL_MS, poll_flush, f);
    list_append(&flushes, &f->link);
}

const struct route mirror_routes[] = {
    {METHOD(GET), "reitos/api/mirror", get_mirror, NULL, ROUTE_NO_ACTIVITY},
    {METHOD(POST), "reitos/api/mirror/flush", post_flush, NULL, ROUTE_NO_ACTIVITY},
    {0},
};

static void on_changes(void *arg, int all, const struct meta_kv *kv, size_t n)
{
    struct gw *gw = arg;
    for (size_t i = 0; i < n && !all; i++)
        mirror_changed(gw->store, kv[i].key);
}

struct mirror_api *mirror_api_start(struct gw *gw)
{
    if (!*gw->conf->mirror)
        return NULL;
    struct mirror_api *api = xcalloc(1, sizeof *api);
    api->watch = meta_watch(gw->meta, "", on_changes, gw);
    return api;
}

void mirror_api_stop(struct mirror_api *api)
{
    if (!api)
        return;
    list_foreach_entry(struct flush, flush, &flushes, link)
        finish_flush(flush);
    meta_unwatch(api->watch);
    free(api);
}
