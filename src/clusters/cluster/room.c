/* What each node has free, and cells that wait here while another one has what they need: their
 * kernel goes there. And what users have on all others, so that limits and fair shares hold for the
 * cluster.
 *
 * The nodes tell each other with their signs of life, and this node's shim tells what changes here:
 * nothing is done while nothing happens. Nobody decides for all: a node that is asked by two at
 * once lets one of them wait, and that one may go on. */
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>

#include "base/alloc.h"
#include "base/io/loop.h"
#include "base/log.h"
#include "cluster/cell_target.h"
#include "cluster/cluster.h"
#include "gateway/kernels/kernels.h"
#include "node/node.h"
#include "sched/need.h"

#define LOOK_MS 200         /* while cells wait; who waits for less is better off here */
#define AGAIN_US 2000000    /* a kernel that could not leave is asked again */
#define ATTEMPTS 3          /* to migrate for a cell that cannot run here, before it fails */
#define ARRIVAL_US 10000000 /* until a new node has a kernel, and that has its lease */
#define USE 5               /* numbers of a user: lend_room() */

struct room {
    struct gw *gw;
    struct loop_timer *timer; /* NULL: no cell waits here */
    json_t *free;             /* {devices, cores, memory, users} of this node */
    json_t *has;              /* {devices, cores, memory}: when no cell runs */
    json_t *waits;            /* [{kernel, need}] */
    json_t *attempts;         /* {kernel ID: {cell, count, error}} of such migrations */
    json_t *continuing;       /* {kernel ID: [cell, number of its next job]} */
    int64_t gpu_used_us;      /* monotonic: when the last GPU lease ended */
    json_t *others;           /* the last report to this node's shim about the other nodes */
};

bool room_suffices(const json_t *node, const char *kind, const struct sched_need *need)
{
    const json_t *load = json_object_get(node, "load"), *what = json_object_get(load, kind);
    return json_get_bool(node, "up", 0) && !json_get_bool(load, "draining", 0) &&
           json_get_int(what, "devices", 0) >= need->devices &&
           json_get_int(what, "cores", 0) >= need->cores &&
           json_get_int(what, "memory", 0) >= need->memory;
}

static const char *where(const struct gw *gw, const json_t *nodes, const char *kind,
                         const struct sched_need *need)
{
    for (size_t i = 1; i < json_array_size(nodes); i++) {
        const json_t *n = json_array_get(nodes, i);
        const struct host *h = cluster_host(gw, json_get_str(n, "name", ""));
        if (h && h->shim && room_suffices(n, kind, need))
            return h->name;
    }
    return NULL;
}

const char *room_node_that_has(const struct gw *gw, const json_t *nodes,
                               const struct sched_need *need)
{
    return where(gw, nodes, "has", need);
}

static void on_moved(void *arg, const char *kid, const struct err *e)
{
    struct room *r = cluster_room(arg);
    if (e)
        log_info("cannot migrate kernel", "kernel", kid, "reason", e->msg, NULL);
    if (r && e)
        json_set_str(json_object_get(r->attempts, kid), "error", e->msg);
    else if (r)
        json_object_del(r->attempts, kid);
}

/* Counts an attempt to migrate for a cell that cannot run here; false if the cell fails instead.
 * The shim's deadline does not cover this, because each attempt takes the cell from its queue. */
static bool may_attempt(const struct kernel *k)
{
    struct room *r = cluster_room(k->gw);
    const char *cell = json_get_str(k->model, "lacks_cell", ""), *kid;
    json_t *entry;
    void *next;
    json_object_foreach_safe(r->attempts, next, kid, entry)
    {
        bool outdated = !strcmp(kid, k->id) && strcmp(json_get_str(entry, "cell", ""), cell) != 0;
        if (outdated || !kernels_find(k->gw, kid))
            json_object_del(r->attempts, kid);
    }
    entry = json_object_get(r->attempts, k->id);
    json_int_t count = json_get_int(entry, "count", 0);
    if (count < ATTEMPTS || !k->gw->shim) {
        json_object_set_new(r->attempts, k->id,
                            json_pack("{s:s,s:I}", "cell", cell, "count", count + 1));
        return true;
    }
    autofree char *text = xasprintf("the cell needs another node, but migration failed: %s",
                                    json_get_str(entry, "error", "see the daemon's log"));
    shimc_call(k->gw->shim,
               json_pack("{s:s,s:s,s:s,s:s,s:b}", "op", "lack", "k", k->id, "cell", cell, "text",
                         text, "failed", 1),
               5000, NULL, NULL);
    return false;
}

static json_t *next_run(const struct kernel *k, const char *cell)
{
    return json_pack("[s,I]", cell, (json_int_t)json_get_int(k->model, "lacks_job", 0));
}

void room_let_continue(const struct kernel *k, const char *cell)
{
    json_object_set_new(cluster_room(k->gw)->continuing, k->id, next_run(k, cell));
}

static bool may_continue(const struct room *r, const struct kernel *k)
{
    bool is_server = !*r->gw->conf->meta;
    autojson json_t *run = next_run(k, json_get_str(k->model, "lacks_cell", ""));
    return !is_server || json_get_int(k->model, "lacks_job", 0) < 2 ||
           json_equal(json_object_get(r->continuing, k->id), run);
}

static bool is_free_here(const struct room *r, const char *text)
{
    struct sched_need need = {0};
    autojson json_t *own = json_pack("{s:b,s:{s:o}}", "up", 1, "load", "free", room_free_now(r));
    return need_parse(text, strlen(text), &need, NULL) < 0 || room_suffices(own, "free", &need);
}

/* Migrates a kernel whose cell has stepped aside, or else lets the cell queue here. */
static void consider_aside(struct kernel *k, const json_t *aside)
{
    struct err why = {0};
    struct cell_target_query query = {.need = json_get_str(aside, "need", "")};
    if (k->leaving || k->found || k->begins || !k->gw->shim)
        return;
    bool seeks = json_get_bool(aside, "seeks", 0);
    bool is_due = json_get_bool(aside, "queued", 0) && sys.mono_us() - k->tried_us >= AGAIN_US;
    if (!seeks && !is_due)
        return;
    bool stays = json_object_get(aside, "stays") || is_free_here(cluster_room(k->gw), query.need);
    const struct host *to = stays ? NULL : cell_target_find(k, &query, &why);
    if (to) {
        log_info("migrating a cell that has stepped aside", "kernel", k->id, "node", to->name,
                 NULL);
        k->tried_us = sys.mono_us();
        cell_target_claim(k, to);
        move_kernel(k, NULL, MOVE_S, NULL, NULL);
    } else if (seeks) {
        shimc_call(k->gw->shim, json_pack("{s:s,s:s}", "op", "stay", "k", k->id), 5000, NULL, NULL);
    }
}

/* `lacks`: this machine does not have it at all. */
static void consider(const struct gw *gw, struct kernel *k, const char *text, int lacks,
                     const json_t *nodes)
{
    struct sched_need need = {0};
    if (!k || k->host->name || k->leaving || sys.mono_us() - k->tried_us < AGAIN_US ||
        need_parse(text, strlen(text), &need, NULL) < 0)
        return;
    if (json_object_get(k->model, "aside") && !lacks)
        return; /* see consider_aside() */
    const char *to = where(gw, nodes, "free", &need);
    if (!to && lacks)
        to = where(gw, nodes, "has", &need);
    if (!to || (lacks && !may_attempt(k)))
        return;
    log_info("migrating kernel to a node with free capacity", "kernel", k->id, "node", to, "need",
             text, NULL);
    k->tried_us = sys.mono_us();
    cell_target_claim(k, cluster_host(gw, to));
    move_kernel(k, to, MOVE_S, on_moved, k->gw);
}

static void on_time(void *arg)
{
    struct room *r = arg;
    size_t lacking = 0;
    autojson json_t *nodes = node_list(cluster_node(r->gw));
    json_foreach_item(cell, r->waits)
        consider(r->gw, kernels_find(r->gw, json_get_str(cell, "kernel", "")),
                 json_get_str(cell, "need", ""), 0, nodes);
    list_foreach_entry(struct kernel, k, kernels_list(r->gw), link) {
        const char *lacks = k->host->name ? "" : json_get_str(k->model, "lacks", "");
        if (*lacks && may_continue(r, k))
            consider(r->gw, k, lacks, 1, nodes);
        bool seeks_gpu = !k->host->name && json_get_bool(k->model, "seeks_gpu", 0);
        if (seeks_gpu)
            consider(r->gw, k, "gpu=1", 0, nodes);
        const json_t *aside = k->host->name ? NULL : json_object_get(k->model, "aside");
        if (aside)
            consider_aside(k, aside);
        lacking += *lacks || seeks_gpu || aside;
    }
    if (!lacking)
        json_object_clear(r->continuing);
    if (!lacking && !json_array_size(r->waits))
        r->timer = loop_timer_stop(r->timer);
}

void room_wait(struct room *r)
{
    if (r && !r->timer)
        r->timer = loop_timer_start(r->gw->loop, LOOK_MS, LOOK_MS, on_time, r);
}

/* Adds what a node's users have to `sum`. What they have now goes with the node, what they have had
 * does not. */
static void add_users(json_t *sum, const json_t *node)
{
    const char *name;
    json_t *use,
        *users = json_object_get(json_object_get(json_object_get(node, "load"), "free"), "users");
    json_object_foreach(users, name, use)
    {
        json_t *all = json_object_get(sum, name);
        if (!all)
            json_object_set_new(sum, name, all = json_pack("[i,i,i,f,f]", 0, 0, 0, 0.0, 0.0));
        for (size_t i = json_get_bool(node, "up", 0) ? 0 : 3; i < USE; i++) {
            json_t *to = json_array_get(all, i), *n = json_array_get(use, i);
            if (i < 3)
                json_integer_set(to, json_integer_value(to) + json_integer_value(n));
            else
                json_real_set(to, json_real_value(to) + json_number_value(n));
        }
    }
}

/* NULL if no other node has one. Borrowed from `nodes`. */
static const char *node_with_free_gpu(const json_t *nodes)
{
    for (size_t i = 1; i < json_array_size(nodes); i++)
        if (room_suffices(json_array_get(nodes, i), "free", &(struct sched_need){.devices = 1}))
            return json_get_str(json_array_get(nodes, i), "name", NULL);
    return NULL;
}

void room_look(struct room *r)
{
    if (!r || !r->gw->shim)
        return;
    autojson json_t *sum = json_object(), *nodes = node_list(cluster_node(r->gw));
    for (size_t i = 1; i < json_array_size(nodes); i++)
        add_users(sum, json_array_get(nodes, i));
    const char *free_gpu_node = r->gw->conf->migrate_for_gpu ? node_with_free_gpu(nodes) : NULL;
    autojson json_t *request = json_pack("{s:s,s:O,s:s*}", "op", "elsewhere", "users", sum,
                                         "free_gpu_node", free_gpu_node);
    if (json_equal(request, r->others))
        return;
    json_decref(r->others);
    r->others = json_incref(request);
    shimc_call(r->gw->shim, json_copy(request), 5000, NULL, NULL);
}

/* With a broker, a cell that is queued or paused there counts too. */
static bool leases_gpu(const json_t *room)
{
    const char *user;
    json_t *use;
    json_object_foreach(json_object_get(room, "users"), user, use)
    {
        if (json_integer_value(json_array_get(use, 0)) > 0)
            return true;
    }
    return json_get_bool(room, "requests_gpu", 0);
}

/* Such a kernel has come for a GPU, and may take minutes to restore its state. */
static bool has_arriving_kernel(const struct gw *gw)
{
    list_foreach_entry(const struct kernel, k, kernels_list(gw), link) {
        bool starts = !strcmp(json_get_str(k->model, "state", ""), "starting");
        if (k->coming || (!k->host->name && starts))
            return true;
    }
    return false;
}

int64_t room_gpu_idle_s(struct room *r)
{
    if (!r || leases_gpu(r->free))
        return 0;
    if (has_arriving_kernel(r->gw))
        r->gpu_used_us = sys.mono_us() + ARRIVAL_US;
    return MAX(sys.mono_us() - r->gpu_used_us, 0) / 1000000;
}

void room_told(struct room *r, json_t *room)
{
    if (!r)
        return;
    if (leases_gpu(r->free))
        r->gpu_used_us = sys.mono_us();
    json_decref(r->waits);
    json_decref(r->free);
    json_decref(r->has);
    r->waits = json_incref(json_object_get(room, "waits"));
    r->has = json_incref(json_object_get(room, "has"));
    r->free = json_copy(room);
    json_object_del(r->free, "op");
    json_object_del(r->free, "has");
    json_object_del(r->free, "waits");
    if (json_array_size(r->waits))
        room_wait(r);
}

void room_begin(struct room *r)
{
    if (!r)
        return;
    json_decref(r->others);
    r->others = NULL;
    room_look(r);
}

struct room *room_new(struct gw *gw)
{
    struct room *r = xcalloc(1, sizeof *r);
    r->gw = gw;
    r->attempts = json_object();
    r->continuing = json_object();
    r->gpu_used_us = sys.mono_us() + ARRIVAL_US;
    return r;
}

void room_free(struct room *r)
{
    if (!r)
        return;
    loop_timer_stop(r->timer);
    json_decref(r->free);
    json_decref(r->has);
    json_decref(r->waits);
    json_decref(r->others);
    json_decref(r->attempts);
    json_decref(r->continuing);
    free(r);
}

json_t *room_free_now(const struct room *r)
{
    return r && r->free ? json_incref(r->free) : json_object();
}

json_t *room_has(const struct room *r)
{
    return r && r->has ? json_incref(r->has) : json_object();
}
