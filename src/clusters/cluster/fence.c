/* Renews the leases of local cells that a failover would continue (kernels/shim/kernel_fence.c).
 *
 * A lease starts at a time when no other node can have owned the kernel. The metadata store proves
 * that for the time of the query. The proof then lasts for as long as this node has unbroken
 * contact with all its peers, because none of them takes over from a node that it reaches. So a
 * healthy cluster makes one query for each cell, and keeps its cells running without etcd. Without
 * a proof the lease expires, and the shim pauses the cell. */
#include <stdlib.h>
#include <string.h>

#include "base/alloc.h"
#include "base/io/loop.h"
#include "cluster/cluster.h"
#include "gateway/kernels/kernels.h"
#include "meta/meta.h"
#include "node/node.h"

#define RENEW_MS 400
#define STALL_US (HEARTBEAT_TIMEOUT_MIN_MS * 1000)

struct fence {
    struct gw *gw;
    struct loop_timer *timer;
    int64_t checked_us, broken_us; /* monotonic: the last check, and the last without contact */
};

struct query {
    struct gw *gw;
    char *kid;
    int64_t asked_us;
};

static void renew(const struct kernel *k, int64_t proven_us)
{
    json_int_t until_us = proven_us + (int64_t)SHIM_FENCE_LEASE_MS * 1000;
    if (k->gw->shim)
        shimc_call(k->gw->shim,
                   json_pack("{s:s,s:s,s:I}", "op", "owned", "k", k->id, "until_us", until_us),
                   SHIM_FENCE_LEASE_MS, NULL, NULL);
}

static bool names_other_node(const struct gw *gw, const struct meta_kv *kv)
{
    autojson json_t *record = NULL;
    const char *own = node_name(cluster_node(gw));
    return json_parse(kv->value, kv->len, &record, NULL) < 0 ||
           strcmp(json_get_str(record, "node", own), own) != 0;
}

static void on_record(void *arg, int rc, const struct meta_kv *kv, size_t n)
{
    autofree struct query *q = arg;
    autofree char *kid = q->kid;
    struct kernel *k = q->gw->cluster && q->gw->kernels ? kernels_find(q->gw, kid) : NULL;
    if (!k)
        return;
    k->queries_owner = false;
    if (rc != 0 || k->host->name || (n && names_other_node(q->gw, kv)))
        return;
    k->owned_us = q->asked_us;
    renew(k, q->asked_us);
}

static void query_owner(struct kernel *k, int64_t now)
{
    autofree char *key = xasprintf("kernel/%s", k->id);
    struct query *q = xcalloc(1, sizeof *q);
    *q = (struct query){.gw = k->gw, .kid = xstrdup(k->id), .asked_us = now};
    k->queries_owner = true;
    meta_get(k->gw->meta, key, 0, on_record, q);
}

static void on_timer(void *arg)
{
    struct fence *f = arg;
    int64_t now = sys.mono_us();
    if (now - f->checked_us > STALL_US || !node_has_full_contact(cluster_node(f->gw)))
        f->broken_us = now;
    f->checked_us = now;
    if (!f->gw->kernels)
        return;
    list_foreach_entry(struct kernel, k, kernels_list(f->gw), link) {
        if (k->host->name || k->claimed || !json_get_bool(k->model, "needs_fence", 0))
            k->owned_us = 0;
        else if (k->owned_us > f->broken_us)
            renew(k, now);
        else if (!k->queries_owner)
            query_owner(k, now);
    }
}

struct fence *fence_new(struct gw *gw)
{
    struct fence *f = xcalloc(1, sizeof *f);
    f->gw = gw;
    f->timer = loop_timer_start(gw->loop, RENEW_MS, RENEW_MS, on_timer, f);
    return f;
}

void fence_free(struct fence *f)
{
    if (f)
        loop_timer_stop(f->timer);
    free(f);
}
