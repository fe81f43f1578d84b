/* Kernels that have nothing to do leave a crowded node for one with more room, a single one at a
 * time: after a node has come back from maintenance, or a new one was added. */
#include <stdlib.h>
#include <string.h>

#include "base/alloc.h"
#include "base/io/loop.h"
#include "cluster/cluster.h"
#include "gateway/kernels/kernels.h"
#include "node/node.h"
#include "node/rules.h"

#define LOOK_MS 5000
#define IDLE_US 20000000 /* nobody notices the moment that a move takes */

struct balance {
    struct gw *gw;
    struct loop_timer *look;
};

static struct rules_crowd crowd_of(const json_t *node)
{
    const json_t *l = json_object_get(node, "load");
    return (struct rules_crowd){json_get_int(l, "kernels", 0), json_get_int(l, "cores", 1)};
}

/* The one that was idle for longest; NULL: none can go now. */
static struct kernel *idlest(const struct gw *gw)
{
    struct kernel *found = NULL;
    int64_t since = sys.wall_us() - IDLE_US;
    list_foreach_entry(struct kernel, k, kernels_list(gw), link) {
        if (k->leaving && !k->host->name)
            return NULL;
        if (k->host->name || !strcmp(kernel_state(k), "busy") || k->last_activity_us > since ||
            !json_get_bool(k->model, "keeps_state", 1))
            continue;
        if (!found || k->last_activity_us < found->last_activity_us)
            found = k;
    }
    return found;
}

static void look(void *arg)
{
    const struct balance *b = arg;
    struct gw *gw = b->gw;
    const struct host *to =
        gw->draining || gw->conf->node_on_demand ? NULL : cluster_roomiest(gw, NULL);
    autojson json_t *nodes = node_list(cluster_node(gw));
    struct rules_crowd mine = crowd_of(json_array_get(nodes, 0));
    for (size_t i = 1; to && i < json_array_size(nodes); i++) {
        const json_t *n = json_array_get(nodes, i);
        struct rules_crowd theirs = crowd_of(n);
        if (strcmp(json_get_str(n, "name", ""), to->name) != 0 || !rules_uneven(&mine, &theirs))
            continue;
        struct kernel *k = idlest(gw);
        if (k)
            move_kernel(k, to->name, MOVE_S, NULL, NULL);
        return;
    }
}

struct balance *balance_new(struct gw *gw)
{
    struct balance *b = xcalloc(1, sizeof *b);
    *b = (struct balance){gw, loop_timer_start(gw->loop, LOOK_MS, LOOK_MS, look, b)};
    return b;
}

void balance_free(struct balance *b)
{
    if (b)
        loop_timer_stop(b->look);
    free(b);
}
