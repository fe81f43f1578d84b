#include "cluster/cell_target.h"

#include <string.h>
#include <sys/param.h>

#include "base/alloc.h"
#include "cluster/cluster.h"
#include "node/node.h"
#include "sched/need.h"

#define CLAIM_US (30 * SCHED_SECOND)
#define SETTLE_US \
    (2 * SCHED_SECOND) /* until heartbeats show the lease of a kernel that has moved */

/* How well a node suits a cell, from worst to best. */
enum fit { FIT_CLOSED, FIT_LACKS, FIT_OTHER_HARDWARE, FIT_BUSY, FIT_FREE };

/* Numerical libraries choose their code by these extensions, and then round differently. */
const char *cell_target_instructions(void)
{
#if defined(__x86_64__)
    if (__builtin_cpu_supports("avx512f"))
        return "avx512";
    return __builtin_cpu_supports("avx2") ? "avx2" : "sse";
#else
    return "other";
#endif
}

void cell_target_claim(struct kernel *k, const struct host *to)
{
    k->claims = to;
    k->claims_until_us = sys.mono_us() + CLAIM_US;
}

void cell_target_settle(struct kernel *k)
{
    k->claims_until_us = MIN(k->claims_until_us, sys.mono_us() + SETTLE_US);
}

static bool is_claimed_by_other(const struct kernel *k, const struct host *host)
{
    list_foreach_entry(const struct kernel, other, kernels_list(k->gw), link)
        if (other != k && other->claims == host && sys.mono_us() < other->claims_until_us)
            return true;
    return false;
}

/* An earlier release reports no instructions, and cannot continue such a cell. */
static bool has_same_hardware(const struct gw *gw, const json_t *load, bool uses_gpu)
{
    if (strcmp(json_get_str(load, "instructions", ""), cell_target_instructions()) != 0)
        return false;
    if (!uses_gpu)
        return true;
    autojson json_t *own = room_free_now(cluster_room(gw));
    return json_equal(json_object_get(own, "gpu_models"),
                      json_object_get(json_object_get(load, "free"), "gpu_models"));
}

static enum fit rate(const struct kernel *k, const struct host *host, const json_t *node,
                     const struct sched_need *need)
{
    const json_t *load = json_object_get(node, "load");
    bool is_open = room_suffices(node, "has", &(struct sched_need){0});
    if (!host || !host->shim || !is_open || json_get_bool(load, "full", 0))
        return FIT_CLOSED;
    if (json_get_bool(load, "on_demand", 0)) /* a job is only for the cell that has asked for it */
        return FIT_CLOSED;
    if (!room_suffices(node, "has", need))
        return FIT_LACKS;
    if (!has_same_hardware(k->gw, load, need->devices > 0))
        return FIT_OTHER_HARDWARE;
    if (need_none(need))
        return FIT_FREE;
    if (!room_suffices(node, "free", need) || is_claimed_by_other(k, host))
        return FIT_BUSY;
    return FIT_FREE;
}

static void explain(enum fit best, const char *need, struct err *e)
{
    if (best == FIT_CLOSED)
        err_set(e, ERR_UNAVAILABLE, "no other node accepts the kernel");
    else if (best == FIT_LACKS)
        err_set(e, ERR_UNAVAILABLE, "no other node has %s", need);
    else if (best == FIT_OTHER_HARDWARE)
        err_set(e, ERR_UNAVAILABLE,
                "no other node reports the same GPU models and CPU instructions, so its results "
                "could change");
    else
        err_set(e, ERR_UNAVAILABLE, "no other node has %s free", need);
}

const struct host *cell_target_find(const struct kernel *k, const struct cell_target_query *query,
                                    struct err *e)
{
    struct sched_need need = {0};
    if (*query->need && need_parse(query->need, strlen(query->need), &need, e) < 0)
        return NULL;
    autojson json_t *nodes = node_list(cluster_node(k->gw));
    const struct host *found = NULL;
    enum fit best = FIT_CLOSED;
    int64_t fewest_busy = 0;
    for (size_t i = 1; i < json_array_size(nodes); i++) {
        const json_t *node = json_array_get(nodes, i);
        const char *name = json_get_str(node, "name", "");
        if (json_object_get(query->refused, name) ||
            (query->only && strcmp(query->only, name) != 0))
            continue;
        const struct host *host = cluster_host(k->gw, name);
        enum fit fit = rate(k, host, node, &need);
        int64_t busy = json_get_int(json_object_get(node, "load"), "busy", 0);
        if (fit > best || (fit == best && busy < fewest_busy)) {
            found = host;
            best = fit;
            fewest_busy = busy;
        }
    }
    if (best == FIT_FREE || (best == FIT_BUSY && query->may_queue))
        return found;
    explain(best, query->need, e);
    return NULL;
}
