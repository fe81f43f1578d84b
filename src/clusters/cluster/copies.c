/* Nodes come and go, and with them changes who is to have a kernel's state (node/node.h). A while
 * after that, each of our kernels' last versions is copied to whoever lacks it, one kernel after
 * the other. A node whose data go with it gives away all versions that it has before it ends. */
#include <stdlib.h>
#include <unistd.h>

#include "base/alloc.h"
#include "base/files/fs.h"
#include "base/io/loop.h"
#include "base/log.h"
#include "cluster/cluster.h"
#include "gateway/kernels/kernels.h"
#include "history/lineage.h"
#include "node/node.h"

#define SETTLE_MS 2000 /* one node that goes and comes back changes nothing */
#define RETRY_MS 10000

struct copies {
    struct gw *gw;
    struct loop_timer *timer, *retry;
    char *kid;     /* that is being copied; NULL: none */
    int64_t since; /* monotonic: kernels looked at later are done */
    int again, ended;
};

static void next(struct copies *c);

static void copied(void *arg, const struct err *e)
{
    struct copies *c = arg;
    if (e)
        log_info("kernel state is under-replicated", "kernel", c->kid, "reason", e->msg, NULL);
    next(c);
}

static void on_version(void *arg, const struct err *e, const struct version_ref *v, size_t n)
{
    struct copies *c = arg;
    (void)n;
    if (e || c->ended)
        next(c);
    else
        cluster_spread(c->gw, c->kid, &v->body, copied, c);
}

static void on_head(void *arg, const struct err *e, struct head *h)
{
    struct copies *c = arg;
    if (e || !head_version(h))
        next(c);
    else
        lineage_version(c->gw->lineages, head_lineage(h), head_version(h), on_version, c);
    if (!e)
        head_release(h);
}

static struct kernel *not_done(const struct copies *c)
{
    list_foreach_entry(struct kernel, k, kernels_list(c->gw), link)
        if (!k->host->name && k->copied_us < c->since)
            return k;
    return NULL;
}

static void next(struct copies *c)
{
    struct kernel *k = c->ended ? NULL : not_done(c);
    free(c->kid);
    c->kid = NULL;
    if (k) {
        k->copied_us = sys.mono_us();
        c->kid = xstrdup(k->id);
        head_open(c->gw->lineages, k->id, on_head, c);
    } else if (c->ended) {
        free(c);
    } else if (c->again) {
        copies_look(c);
    } else {
        log_debug("finished replicating kernels", NULL);
    }
}

static void begin(void *arg)
{
    struct copies *c = arg;
    c->timer = loop_timer_stop(c->timer);
    c->since = sys.mono_us();
    c->again = 0;
    next(c);
}

void copies_look(struct copies *c)
{
    c->again = c->kid != NULL;
    if (c->kid)
        return;
    loop_timer_stop(c->timer);
    c->timer = loop_timer_start(c->gw->loop, SETTLE_MS, 0, begin, c);
}

static void retry_under_replicated(void *arg)
{
    struct copies *c = arg;
    int found = 0;
    if (c->kid || c->timer || node_is_isolated(cluster_node(c->gw)))
        return;
    list_foreach_entry(struct kernel, k, kernels_list(c->gw), link) {
        if (k->under_replicated) {
            k->copied_us = -1; /* before any pass */
            found = 1;
        }
    }
    if (found)
        next(c);
}

struct replication {
    struct gw *gw;
    char *kid;
    node_cb done;
    void *arg;
};

static void on_replicated(void *arg, const struct err *e)
{
    struct replication *r = arg;
    struct kernel *k = kernels_find(r->gw, r->kid);
    if (k && !k->host->name)
        k->under_replicated = e != NULL;
    r->done(r->arg, e);
    free(r->kid);
    free(r);
}

void copies_replicate(struct gw *gw, const char *kid, const struct chunk_id *body, node_cb done,
                      void *arg)
{
    struct replication *r = xcalloc(1, sizeof *r);
    *r = (struct replication){gw, xstrdup(kid), done, arg};
    node_spread(cluster_node(gw), kid, body, on_replicated, r);
}

/* ---- before this node's data go ---- */

struct giving {
    struct gw *gw;
    struct store_batch *batch;
    struct chunk_id *all; /* versions that are published, then those that are here */
    size_t n;
    struct chunk_id root; /* refers to all of them, so that others get what they lack at once */
    struct err e;
    void (*done)(void *arg);
    void *arg;
};

static void giving_end(struct giving *g, const struct err *e)
{
    struct err why = {0};
    autofree char *path = xasprintf("%s/" COPIES_GIVEN, g->gw->data);
    if (!e && fs_write_path(path, "", 0, 0600, &why) < 0)
        e = &why;
    if (e)
        log_warn("cannot replicate local versions; this node may hold the only copy", "reason",
                 e->msg, NULL);
    void (*done)(void *arg) = g->done;
    void *arg = g->arg;
    store_end(g->batch);
    free(g->all);
    free(g);
    done(arg);
}

static void on_given(void *arg, const struct err *e)
{
    giving_end(arg, e);
}

static void bundle(void *arg)
{
    struct giving *g = arg;
    size_t here = 0, groups = 0;
    int rc = 0;
    for (size_t i = 0; i < g->n; i++)
        if (store_has(g->gw->store, g->batch, &g->all[i]))
            g->all[here++] = g->all[i];
    g->n = here;
    store_exempt(g->batch);
    for (size_t i = 0, n; i < here && rc == 0; i += n) { /* as many as a chunk refers to */
        n = here - i < STORE_REFS_MAX ? here - i : STORE_REFS_MAX;
        rc = store_put(g->batch, &g->all[i], n, "", 0, &g->all[groups++], &g->e);
    }
    if (rc == 0 && here)
        rc = store_put(g->batch, g->all, groups, "", 0, &g->root, &g->e);
    g->e.code = rc;
}

static void bundled(void *arg)
{
    struct giving *g = arg;
    autojson json_t *nodes = g->gw->cluster ? node_list(cluster_node(g->gw)) : NULL;
    if (!g->e.code && g->n && json_array_size(nodes) < 2)
        err_set(&g->e, ERR_UNAVAILABLE, "there is no other node");
    if (g->e.code || !g->n)
        giving_end(g, g->e.code ? &g->e : NULL);
    else
        cluster_spread(g->gw, "", &g->root, on_given, g);
}

static void on_published(void *arg, int rc, const struct meta_kv *kv, size_t n)
{
    struct giving *g = arg;
    g->all = xcalloc(n + 1, sizeof *g->all);
    rc = g->gw->cluster ? rc : ERR_UNAVAILABLE; /* the daemon ends: there is nobody to give to */
    for (size_t i = 0; i < n && rc == 0; i++) {
        struct version_ref v;
        rc = version_ref_read(&kv[i], &v, NULL);
        g->all[g->n++] = v.body;
    }
    if (rc == 0) {
        loop_work(g->gw->loop, bundle, bundled, g);
        return;
    }
    err_set(&g->e, ERR_UNAVAILABLE, "cannot read the metadata store");
    giving_end(g, &g->e);
}

void copies_give(struct gw *gw, void (*done)(void *arg), void *arg)
{
    struct giving *g = xcalloc(1, sizeof *g);
    *g = (struct giving){.gw = gw, .done = done, .arg = arg};
    if (!gw->store) {
        autofree char *path = xasprintf("%s/store", gw->data);
        err_set(&g->e, ERR_BUSY, "the state store is in use by another process");
        giving_end(g, access(path, F_OK) == 0 ? &g->e : NULL);
        return;
    }
    g->batch = store_begin(gw->store);
    meta_get(gw->meta, "version/", 1, on_published, g);
}

struct copies *copies_new(struct gw *gw)
{
    struct copies *c = xcalloc(1, sizeof *c);
    c->gw = gw;
    c->retry = loop_timer_start(gw->loop, RETRY_MS, RETRY_MS, retry_under_replicated, c);
    return c;
}

void copies_free(struct copies *c)
{
    if (!c)
        return;
    c->timer = loop_timer_stop(c->timer);
    c->retry = loop_timer_stop(c->retry);
    c->ended = 1;
    if (!c->kid) /* else what is under way does it */
        free(c);
}
