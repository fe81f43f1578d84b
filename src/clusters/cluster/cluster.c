#include "cluster/cluster.h"

#include <errno.h>
#include <math.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <unistd.h>

#include "base/alloc.h"
#include "base/formats/text.h"
#include "base/io/loop.h"
#include "base/log.h"
#include "cluster/cell_target.h"
#include "cluster/shim_relay.h"
#include "cluster/takeover.h"
#include "gateway/auth/auth.h"
#include "gateway/kernels/kernels.h"
#include "history/lineage.h"
#include "node/home.h"
#include "wire/httpc.h"

#define SHIM_RETRY_MS 300
#define METADATA_PROBE_MS 3000
#define KNOWN_MS 5 /* how often a new kernel is looked for */
#define KNOWN_TRIES 600
#define SEEN_US 1000000 /* how far pages are, is told for so long, and once more */
#define SEEN_MAX 200    /* pages; a sign of life is a line of 64 KB at most */
#define FORWARDED "x-reitos-user"
#define PASSED_MAX ((uint64_t)512 << 20) /* of a request, which is in memory for that */

struct cluster {
    struct gw *gw;
    struct node *node;
    struct cluster_handlers handlers;
    struct httpc *http;
    struct http_server *door; /* where other gateways pass requests on */
    struct loop_timer *retry;
    struct takeover *takeover;
    struct room *room;
    struct shim_relay *relay; /* of an on-demand server; or NULL */
    bool host_drained;        /* as the broker last said */
    struct copies *copies;
    struct balance *balance;
    struct fence *fence;
    struct home *home;            /* NULL: all nodes serve one folder */
    const struct http_req *ready; /* the files that it needs are here */
    json_t *seen[2]; /* {session: [kernel, seq]} since `seen_us`, and in the time before; NULL */
    int64_t seen_us;
};

/* ---- kernels of other nodes ---- */

static struct host *host_of(const struct cluster *c, const char *name)
{
    list_foreach_entry(struct host, h, kernels_hosts(c->gw), link)
        if (!strcmp(h->name, name))
            return h;
    return NULL;
}

static void connect_hosts(void *arg)
{
    struct cluster *c = arg;
    int left = 0;
    list_foreach_entry(struct host, h, kernels_hosts(c->gw), link) {
        autofree char *folder = node_folder(c->node, h->name);
        struct shimc_conf sc = {.data = folder, .role = "guest"};
        if (!h->shim && node_is_up(c->node, h->name) &&
            shimc_open(c->gw->loop, &sc, &kernels_shim_ops, h, &h->shim, NULL) < 0)
            left++;
    }
    c->retry = loop_timer_stop(c->retry);
    if (left)
        c->retry = loop_timer_start(c->gw->loop, SHIM_RETRY_MS, 0, connect_hosts, c);
}

static void on_up(void *arg, const char *name)
{
    struct cluster *c = arg;
    cluster_host(c->gw, name);
    connect_hosts(c);
    list_foreach_entry(struct kernel, kernel, kernels_list(c->gw), link)
        cluster_listen(kernel);
    takeover_look(c->takeover);
    copies_look(c->copies);
    room_look(c->room);
}

static void on_down(void *arg, const char *name, const char *why)
{
    struct cluster *c = arg;
    struct host *h = host_of(c, name);
    (void)why; /* has been logged */
    if (h)
        kernels_lost(h);
    takeover_look(c->takeover);
    copies_look(c->copies);
    room_look(c->room);
}

static void on_stood(void *arg)
{
    const struct cluster *c = arg;
    takeover_stood(c->takeover);
}

static void on_overdue(void *arg)
{
    const struct cluster *c = arg;
    takeover_look(c->takeover);
}

static void cluster_shim_begun(struct gw *gw)
{
    if (!gw->cluster)
        return;
    room_begin(gw->cluster->room);
    drain_restore(gw);
    node_keep_port(gw->cluster->node);
}

/* Another node's shim is not reached any more. It may have ended while the node is well, or only
 * the way to it. */
static void cluster_lost(struct gw *gw)
{
    struct cluster *c = gw->cluster;
    if (!c->retry)
        c->retry = loop_timer_start(gw->loop, SHIM_RETRY_MS, 0, connect_hosts, c);
    takeover_look(c->takeover);
}

static void on_mirrored(void *arg, const char *kid, struct jmsg *m)
{
    struct cluster *c = arg;
    struct kernel *k = kernels_find(c->gw, kid);
    if (!k || !k->host->name)
        return;
    kernel_begun(k, m);
    k->head = m->seq > k->head ? m->seq : k->head;
    channels_grown(k);
}

static void on_room(void *arg)
{
    room_look(((struct cluster *)arg)->room);
}

/* ---- pages that may come from one gateway to another ---- */

static void renew_seen(struct cluster *c)
{
    int64_t now = sys.mono_us();
    if (now - c->seen_us < SEEN_US)
        return;
    json_decref(c->seen[1]);
    c->seen[1] = now - c->seen_us < 2 * SEEN_US ? c->seen[0] : NULL;
    if (!c->seen[1])
        json_decref(c->seen[0]);
    c->seen[0] = NULL;
    c->seen_us = now;
}

/* A page has all that its kernel has said up to `seq`. Others are told, with the next signs of
 * life: it may connect to them next. */
static void cluster_seen(const struct kernel *k, const char *session, uint64_t seq)
{
    struct cluster *c = k->gw->cluster;
    if (!c)
        return;
    renew_seen(c);
    c->seen[0] = c->seen[0] ? c->seen[0] : json_object();
    if (json_object_size(c->seen[0]) < SEEN_MAX || json_object_get(c->seen[0], session))
        json_object_set_new(c->seen[0], session, json_pack("[s,I]", k->id, (json_int_t)seq));
}

static void on_told(void *arg, const json_t *load)
{
    const struct cluster *c = arg;
    const char *session;
    json_t *at;
    json_object_foreach(json_object_get(load, "seen"), session, at)
    {
        const char *kid = json_string_value(json_array_get(at, 0));
        struct kernel *k = kid ? kernels_find(c->gw, kid) : NULL;
        json_int_t seq = json_integer_value(json_array_get(at, 1));
        if (k && seq > 0)
            channels_seen(k, session, (uint64_t)seq);
    }
}

static json_t *load(void *arg)
{
    struct cluster *c = arg;
    json_int_t kernels = 0, busy = 0, under_replicated = 0;
    int64_t used_us = c->gw->started_us; /* when a kernel here did something */
    json_t *destinations = json_object();
    list_foreach_entry(const struct kernel, k, kernels_list(c->gw), link) {
        if (k->host->name)
            continue;
        kernels++;
        if (k->destination)
            json_set_bool(destinations, k->destination->name, true);
        under_replicated += k->under_replicated;
        busy += !strcmp(kernel_state(k), "busy");
        used_us = k->last_activity_us > used_us ? k->last_activity_us : used_us;
    }
    json_t *l = json_pack("{s:I,s:I,s:I,s:I,s:b,s:o,s:o}", "kernels", kernels, "busy", busy, "idle",
                          (json_int_t)(busy ? 0 : (sys.wall_us() - used_us) / 1000000), "cores",
                          (json_int_t)sysconf(_SC_NPROCESSORS_ONLN), "draining", c->gw->draining,
                          "free", room_free_now(c->room), "has", room_has(c->room));
    json_set_int(l, "under_replicated", under_replicated);
    json_object_set_new(l, "migrating_to", destinations);
    json_set_str(l, "instructions", cell_target_instructions());
    if (c->gw->conf->node_on_demand) {
        json_set_bool(l, "on_demand", true);
        json_set_int(l, "gpu_idle", room_gpu_idle_s(c->room));
    }
    json_set_str(l, "files", c->home ? "copied" : "shared");
    if (home_trouble(c->home))
        json_set_str(l, "files_reason", home_trouble(c->home));
    if (meta_trouble(c->gw->meta))
        json_set_str(l, "metadata_reason", meta_trouble(c->gw->meta));
    if (c->gw->store && store_is_full(c->gw->store))
        json_set_bool(l, "full", true);
    renew_seen(c);
    for (size_t i = COUNTOF(c->seen); i-- > 0;) {
        if (!c->seen[i])
            continue;
        if (!json_object_get(l, "seen"))
            json_object_set_new(l, "seen", json_object());
        json_object_update(json_object_get(l, "seen"), c->seen[i]);
    }
    return l;
}

void cluster_listen(struct kernel *k)
{
    struct cluster *c = k->gw->cluster;
    if (!c || !k->host->name)
        return;
    bool has_proxy = c->relay && json_object_get(k->model, "relaunch");
    bool is_successor = node_holds(c->node, k->id, k->host->name);
    if (is_successor)
        transfer_follow(k);
    if (k->nclients || has_proxy || k->coming || is_successor)
        node_follow(c->node, k->host->name, k->id); /* also when it cannot be reached just now */
    else if (k->host->shim)
        node_unfollow(c->node, k->id);
}

static char *folder_of(const struct cluster *c, const struct kernel *k, const struct host *h)
{
    autofree char *node = h->name ? node_folder(c->node, h->name) : xstrdup(c->gw->data);
    return xasprintf("%s/kernels/%s", node, k->id);
}

static void remove_folder(char *path)
{
    struct fs_root parent;
    char *name = strrchr(path, '/');
    *name++ = '\0';
    if (fs_root_open(path, &parent, NULL) < 0)
        return;
    IGNORE_RESULT(fs_remove_tree(&parent, name, NULL)); /* it may never have been followed */
    fs_root_close(&parent);
}

/* Its journal will be that of `to`; NULL: the kernel is gone. */
static void cluster_leave(struct kernel *k, const struct host *to)
{
    struct cluster *c = k->gw->cluster;
    if (!c || !k->host->name)
        return;
    node_unfollow(c->node, k->id);
    autofree char *from = folder_of(c, k, k->host), *there = to ? folder_of(c, k, to) : NULL;
    if (!to) {
        node_let_go(c->node, k->id);
        remove_folder(from);
    } else if (to->name && rename(from, there) < 0 && errno != ENOENT)
        log_warn("earlier output of the kernel is not available on this node", "kernel", k->id,
                 "reason", strerror(errno), NULL);
}

/* `by` says that it runs a kernel that we know from another. 0: not now; the records are asked. */
static int cluster_may_move(struct kernel *k, struct host *by)
{
    if (!k->gw->cluster) /* the daemon ends */
        return 0;
    if (k->left || (k->host->name && !k->host->shim))
        return 1;
    takeover_contest(k->gw->cluster->takeover, k, by);
    return 0;
}

void cluster_spread(struct gw *gw, const char *kid, const struct chunk_id *body,
                    void (*done)(void *arg, const struct err *e), void *arg)
{
    if (gw->cluster) {
        home_soon(gw->cluster->home); /* a cell has ended, and may have written files */
        transfer_on_save(gw, kid);
        copies_replicate(gw, kid, body, done, arg);
    } else
        done(arg, NULL);
}

static void on_given(void *arg)
{
    (void)arg; /* a failure has been logged, and it is repeated when the node stops */
}

void cluster_copy_anew(void *arg)
{
    struct gw *gw = arg;
    if (gw->cluster && meta_server(gw->meta)) /* the server must have every version */
        copies_give(gw, on_given, NULL);
    if (gw->cluster)
        copies_look(gw->cluster->copies);
}

void cluster_fetch(struct gw *gw, const struct chunk_id *body,
                   void (*done)(void *arg, const struct err *e), void *arg)
{
    if (gw->cluster)
        node_fetch(gw->cluster->node, body, done, arg);
    else
        done(arg, NULL);
}

/* `k` is one of ours. */
static void cluster_grown(struct kernel *k)
{
    if (k->gw->cluster)
        node_grown(k->gw->cluster->node, k->id, k->head);
}

/* ---- who answers ---- */

static const char *of_kernel(struct gw *gw, const char *id, size_t len)
{
    autofree char *kid = xstrndup(id, len);
    const struct kernel *k = kernels_find(gw, kid);
    return k ? k->host->name : NULL;
}

/* The node of a kernel with a session whose `key` is `value`; NULL: this one, or none. */
static const char *of_session(struct gw *gw, const char *key, const char *value, int *ret_found)
{
    list_foreach_entry(struct kernel, k, kernels_list(gw), link) {
        json_foreach_item(s, kernel_sessions(k)) {
            const char *v = json_get_str(s, key, "");
            size_t n = strlen(v);
            if (n && !strncmp(v, value, n) && (!value[n] || value[n] == '/')) {
                *ret_found = 1;
                return k->host->name;
            }
        }
    }
    return NULL;
}

static double crowd(const json_t *node)
{
    const json_t *l = json_object_get(node, "load");
    if (json_get_bool(l, "draining", 0) || json_get_bool(l, "full", 0) ||
        json_get_bool(l, "on_demand", 0))
        return HUGE_VAL;
    int64_t cores = json_get_int(l, "cores", 1);
    return (double)json_get_int(l, "kernels", 0) / (double)(cores > 0 ? cores : 1);
}

/* The node with fewer than `least` kernels for each core, and with the fewest; NULL: none. */
static struct host *roomiest(const struct cluster *c, const json_t *nodes, const json_t *but,
                             double least)
{
    struct host *found = NULL;
    for (size_t i = 1; i < json_array_size(nodes); i++) {
        const json_t *n = json_array_get(nodes, i);
        struct host *h = host_of(c, json_get_str(n, "name", ""));
        if (h && h->shim && json_get_bool(n, "up", 0) && crowd(n) < least &&
            !json_object_get(but, h->name)) {
            least = crowd(n);
            found = h;
        }
    }
    return found;
}

struct host *cluster_roomiest(const struct gw *gw, const json_t *but)
{
    autojson json_t *nodes = node_list(gw->cluster->node);
    return roomiest(gw->cluster, nodes, but, HUGE_VAL);
}

/* {name: true} for nodes that have no free device. New reference. */
static json_t *nodes_without_free_devices(const json_t *nodes)
{
    json_t *found = json_object();
    json_foreach_item(node, nodes) {
        const json_t *capacity = json_object_get(json_object_get(node, "load"), "free");
        if (json_get_int(capacity, "devices", -1) == 0)
            json_set_bool(found, json_get_str(node, "name", ""), true);
    }
    return found;
}

/* Where a new kernel goes; NULL: here. */
static const char *least_crowded(const struct cluster *c)
{
    autojson json_t *nodes = node_list(c->node);
    /* On shared hosts, kernel counts cover only this user, but free devices reflect all users. */
    autojson json_t *occupied = *c->gw->conf->broker ? nodes_without_free_devices(nodes) : NULL;
    double local = crowd(json_array_get(nodes, 0));
    double to_beat = json_object_get(occupied, node_name(c->node)) ? HUGE_VAL : local;
    const struct host *h = roomiest(c, nodes, occupied, to_beat);
    if (!h && isinf(to_beat))
        h = roomiest(c, nodes, NULL, local);
    return h ? h->name : NULL;
}

static const char *of_new_kernel(struct cluster *c, struct http_req *r)
{
    autojson json_t *body = NULL;
    int found = 0;
    if (http_body_json(r, &body, NULL) < 0)
        return NULL; /* is answered here */
    const json_t *kernel = json_object_get(body, "kernel");
    const char *path = json_get_str(body, "path", ""), *id = json_get_str(kernel, "id", NULL);
    const char *node = !strcmp(http_path(r), "api/sessions") && *path
                           ? of_session(c->gw, "path", path, &found)
                           : NULL;
    if (found)
        return node;
    return id ? of_kernel(c->gw, id, strlen(id)) : least_crowded(c);
}

static int starts_kernel(const struct http_req *r)
{
    return http_method(r) == HTTP_POST &&
           (!strcmp(http_path(r), "api/kernels") || !strcmp(http_path(r), "api/sessions"));
}

/* The node that answers; NULL: this one. */
static const char *target(struct cluster *c, struct http_req *r)
{
    static const char *const of_kernels[] = {"api/kernels/", "reitos/api/kernels/"};
    static const char *const of_files[] = {"api/contents/", "files/", "nbconvert/"};
    const char *path = http_path(r);
    int found = 0;
    if (starts_kernel(r))
        return of_new_kernel(c, r);
    for (size_t i = 0; i < COUNTOF(of_kernels); i++) {
        size_t n = strlen(of_kernels[i]);
        if (!strncmp(path, of_kernels[i], n))
            return of_kernel(c->gw, path + n, strcspn(path + n, "/"));
    }
    for (size_t i = 0; i < COUNTOF(of_files); i++) {
        size_t n = strlen(of_files[i]);
        if (!strncmp(path, of_files[i], n))
            return of_session(c->gw, "path", path + n, &found);
    }
    if (text_starts_with(path, "reitos/api/nodes/") && http_method(r) != HTTP_DELETE) {
        autofree char *name = xstrndup(path + 17, strcspn(path + 17, "/"));
        const struct host *h = host_of(c, name);
        return h ? h->name : NULL;
    }
    const char *notebook = !strcmp(path, "reitos/api/versions") ? http_query(r, "notebook") : NULL;
    if (notebook) /* what is erased there is to be in no later version either */
        return of_session(c->gw, "path", notebook, &found);
    return text_starts_with(path, "api/sessions/") ? of_session(c->gw, "id", path + 13, &found)
                                                   : NULL;
}

/* ---- passing it on ---- */

struct passing {
    struct gw *gw;
    struct http_req *r;
    char *kid; /* of a kernel started there: it is known here before the page hears of it */
    int tries;
    struct loop_timer *timer;
    int status;
    char *type;
    struct buf body;
};

static void answer(struct passing *p)
{
    loop_timer_stop(p->timer);
    http_reply_buf(p->r, p->status, p->type, &p->body);
    free(p->kid);
    free(p->type);
    free(p);
}

static void look_for_kernel(void *arg)
{
    struct passing *p = arg;
    if (!p->gw->cluster || kernels_find(p->gw, p->kid) || ++p->tries > KNOWN_TRIES)
        answer(p);
}

static const char *new_kernel(const struct passing *p, json_t **body)
{
    if (p->status != 201 || json_parse(buf_str(&p->body), p->body.len, body, NULL) < 0)
        return NULL;
    const json_t *kernel = json_object_get(*body, "kernel");
    return json_get_str(kernel ? kernel : *body, "id", NULL);
}

static void on_answer(void *arg, const struct err *e, struct httpc_response *r)
{
    static const char *const passed[] = {"Location", "Last-Modified", "ETag",
                                         "Content-Disposition"};
    struct passing *p = arg;
    autojson json_t *body = NULL;
    if (e) {
        struct err failure = *e;
        if (failure.code == ERR_IO) /* the other node failed, not this one */
            failure.code = ERR_UNAVAILABLE;
        http_reply_err(p->r, &failure);
        free(p);
        return;
    }
    for (size_t i = 0; i < COUNTOF(passed); i++) {
        autofree char *value = httpc_header(r, passed[i]);
        if (value)
            http_set_header(p->r, passed[i], "%s", value);
    }
    p->status = r->status;
    p->type = httpc_header(r, "Content-Type");
    p->body = r->body;
    r->body = (struct buf)BUF_INIT(0);
    const char *kid = new_kernel(p, &body);
    if (!kid || kernels_find(p->gw, kid)) {
        answer(p);
        return;
    }
    p->kid = xstrdup(kid);
    p->timer = loop_timer_start(p->gw->loop, KNOWN_MS, KNOWN_MS, look_for_kernel, p);
}

static void pass(struct cluster *c, struct http_req *r, const char *node, const void *body,
                 size_t len)
{
    const char *type = http_header(r, "content-type");
    autofree char *folder = node_folder(c->node, node);
    autofree char *socket = xasprintf("%s/run/http.sock", folder);
    autofree char *url = xasprintf("http://%s%s", node, http_raw_uri(r));
    autofree char *user = xasprintf(FORWARDED ": %s", http_principal(r)->user);
    autofree char *content = xasprintf("Content-Type: %s", type ? type : "application/json");
    const char *headers[] = {user, content, NULL};
    struct httpc_request q = {.method = http_method_name(http_method(r)),
                              .url = url,
                              .headers = headers,
                              .body = len ? body : NULL,
                              .body_len = len,
                              .timeout_ms = HTTP_HOLD_S * 1000,
                              .unix_socket = socket,
                              .max_body = BUF_DEFAULT_MAX};
    struct passing *p = xcalloc(1, sizeof *p);
    *p = (struct passing){.gw = c->gw, .r = r};
    httpc_start(c->http, &q, on_answer, NULL, p);
}

struct starting {
    struct gw *gw;
    struct http_req *r;
};

static void on_files(void *arg)
{
    struct starting *s = arg;
    s->gw->cluster->ready = s->r;
    s->gw->cluster->handlers.handle(s->gw, s->r);
    free(s);
}

/* A kernel that another node starts finds the files that were here when it was asked for: this
 * node publishes them first, and that one looks for them. */
static int wait_for_files(struct cluster *c, struct http_req *r)
{
    int ready = !c->home || c->ready == r || !starts_kernel(r);
    c->ready = NULL;
    if (ready)
        return 0;
    struct starting *s = xcalloc(1, sizeof *s);
    *s = (struct starting){c->gw, r};
    home_sync(c->home, on_files, s);
    return 1;
}

int cluster_forward(struct gw *gw, struct http_req *r)
{
    struct cluster *c = gw->cluster;
    const char *node = c && !http_header(r, FORWARDED) ? target(c, r) : NULL;
    uint64_t spooled;
    size_t len = 0;
    if (c && (node || http_header(r, FORWARDED)) && wait_for_files(c, r))
        return 1;
    if (!node)
        return 0;
    const char *body = http_body(r, &len);
    int fd = http_body_fd(r, &spooled);
    if (fd < 0) {
        pass(c, r, node, body, len);
        return 1;
    }
    void *file =
        spooled <= PASSED_MAX ? mmap(NULL, spooled, PROT_READ, MAP_PRIVATE, fd, 0) : MAP_FAILED;
    if (file == MAP_FAILED) {
        http_reply_status(
            r, 413,
            "the request is too large to forward; send it to the node that runs the kernel");
        return 1;
    }
    pass(c, r, node, file, spooled);
    munmap(file, spooled);
    return 1;
}

/* Other nodes reach this door, and they have looked at the request; and so do programs of the user
 * whom the data folder belongs to, who can read the token there. */
static int trust(void *arg, struct http_req *r)
{
    const char *user = http_header(r, FORWARDED);
    (void)arg;
    if (!user) {
        http_reply_status(r, 403, "Forbidden");
        return 0;
    }
    auth_principal(r, user, user, 0);
    return 1;
}

void cluster_ask(struct gw *gw, const char *node, const char *path, json_t *body,
                 void (*cb)(void *arg, const struct err *e, struct httpc_response *r), void *arg)
{
    struct cluster *c = gw->cluster;
    autofree char *folder = node_folder(c->node, node), *text = json_text(body);
    autofree char *socket = xasprintf("%s/run/http.sock", folder);
    autofree char *url = xasprintf("http://%s%s%s", node, gw->base_url, path);
    const char *headers[] = {FORWARDED ": node", "Content-Type: application/json", NULL};
    struct httpc_request q = {.url = url,
                              .headers = headers,
                              .body = text,
                              .body_len = strlen(text),
                              .timeout_ms = HTTP_HOLD_S * 1000,
                              .unix_socket = socket};
    json_decref(body);
    httpc_start(c->http, &q, cb, NULL, arg);
}

struct host *cluster_host(const struct gw *gw, const char *name)
{
    const struct cluster *c = gw->cluster;
    struct host *h = host_of(c, name);
    if (h || !node_is_member(c->node, name) || !strcmp(name, node_name(c->node)))
        return h;
    h = xcalloc(1, sizeof *h);
    *h = (struct host){.gw = c->gw, .name = xstrdup(name)};
    list_append(kernels_hosts(gw), &h->link);
    return h;
}

int cluster_knows(const struct gw *gw, const char *node)
{
    int all;
    const struct host *h = gw->cluster ? host_of(gw->cluster, node) : NULL;
    return (h && h->shim && shimc_ready(h->shim)) ||
           (gw->cluster && node_miss(gw->cluster->node, node, &all) * 2 > all);
}

struct node *cluster_node(const struct gw *gw)
{
    return gw->cluster ? gw->cluster->node : NULL;
}

struct room *cluster_room(const struct gw *gw)
{
    return gw->cluster ? gw->cluster->room : NULL;
}

struct takeover *cluster_takeover(const struct gw *gw)
{
    return gw->cluster->takeover;
}

struct home *cluster_home(const struct gw *gw)
{
    return gw->cluster ? gw->cluster->home : NULL;
}

/* ---- REST ---- */

static void list_nodes(struct gw *gw, struct http_req *r, const char *const *p)
{
    (void)p;
    http_reply_json(r, 200, gw->cluster ? node_list(gw->cluster->node) : json_array());
}

struct removal {
    struct http_req *r;
    char *name;
};

static void on_removed(void *arg, int rc, const struct meta_kv *kv, size_t n)
{
    autofree struct removal *m = arg;
    autofree char *name = m->name;
    struct err e = {0};
    (void)kv, (void)n;
    if (rc != 0)
        err_set(&e, ERR_UNAVAILABLE, "cannot remove node %s: %s", name,
                rc < 0 ? err_text(rc) : "no response from the metadata store");
    if (rc != 0)
        http_reply_err(m->r, &e);
    else
        http_reply_json(m->r, 200, json_pack("{s:s}", "removed", name));
}

static void remove_node(struct gw *gw, struct http_req *r, const char *const *p)
{
    struct err e = {0};
    int all = 0, miss = gw->cluster ? node_miss(gw->cluster->node, p[0], &all) : 0;
    if (!gw->cluster || !node_is_member(gw->cluster->node, p[0]))
        err_set(&e, ERR_NOT_FOUND, "no node named %.64s; see `reitos nodes`", p[0]);
    else if (miss * 2 <= all)
        err_set(&e, ERR_CONFLICT, "node %.64s is up; stop it before removing it", p[0]);
    if (e.code) {
        http_reply_err(r, &e);
        return;
    }
    struct removal *m = xcalloc(1, sizeof *m);
    *m = (struct removal){r, xstrdup(p[0])};
    log_info("removing node from the cluster", "node", p[0], NULL);
    node_remove(gw->cluster->node, p[0], on_removed, m);
}

const struct route cluster_routes[] = {
    {METHOD(DELETE), "reitos/api/nodes/{}", remove_node, NULL, ROUTE_NO_ACTIVITY},
    {METHOD(GET), "reitos/api/nodes", list_nodes, NULL, ROUTE_NO_ACTIVITY},
    {0},
};

/* ---- begin and end ---- */

static void verify_owner(struct kernel *k)
{
    takeover_found(k->gw->cluster->takeover, k);
}

static void check_failover(struct gw *gw)
{
    takeover_look(gw->cluster->takeover);
}

static void on_capacity_needed(struct gw *gw)
{
    room_wait(gw->cluster->room);
}

static void on_capacity_changed(struct gw *gw, json_t *capacity)
{
    bool drained = json_get_bool(capacity, "draining", 0);
    /* Without "devices", the broker is not connected. */
    if (json_object_get(capacity, "devices") && drained != gw->cluster->host_drained) {
        gw->cluster->host_drained = drained;
        drain_follow_host(gw, drained);
    }
    room_told(gw->cluster->room, capacity);
}

static void check_stall(struct gw *gw)
{
    node_wake(gw->cluster->node);
}

static const char *local_node(const struct gw *gw)
{
    return node_name(gw->cluster->node);
}

static const struct cluster_ops multi_host_ops = {
    .local_node = local_node,
    .follow_journal = cluster_listen,
    .kernel_leaving = cluster_leave,
    .journal_grown = cluster_grown,
    .client_acked = cluster_seen,
    .may_move = cluster_may_move,
    .verify_owner = verify_owner,
    .host_lost = cluster_lost,
    .shim_started = cluster_shim_begun,
    .check_failover = check_failover,
    .capacity_needed = on_capacity_needed,
    .capacity_changed = on_capacity_changed,
    .check_stall = check_stall,
    .replicate = cluster_spread,
};

static void on_files_changed(struct gw *gw)
{
    home_soon(gw->cluster->home);
}

static int open_door(struct cluster *c, struct err *e)
{
    autofree char *listen = xasprintf("unix:%s/run/http.sock", c->gw->data);
    struct http_conf hc = {.listen = listen,
                           .base_url = c->gw->base_url,
                           .filter = trust,
                           .handle = c->handlers.handle,
                           .upgrade = c->handlers.upgrade,
                           .done = c->handlers.done,
                           .arg = c->gw};
    return http_server_start(c->gw->loop, &hc, &c->door, e);
}

int cluster_begin(struct gw *gw, const struct cluster_handlers *handlers, struct err *e)
{
    static const struct node_ops ops = {on_up, on_down, on_stood, on_mirrored,
                                        load,  on_room, on_told,  on_overdue};
    const struct conf *conf = gw->conf;
    if (!*conf->nodes)
        return 0;
    struct cluster *c = gw->cluster = xcalloc(1, sizeof *c);
    c->gw = gw;
    c->handlers = *handlers;
    c->http = httpc_open(gw->loop);
    struct node_conf nc = {.loop = gw->loop,
                           .meta = gw->meta,
                           .store = gw->store,
                           .data = gw->data,
                           .keys = conf->node_key,
                           .listen = conf->nodes,
                           .address = conf->node_address,
                           .transient = conf->node_transient,
                           .copy_rate = conf->copy_rate,
                           .heartbeat_timeout_ms = conf->heartbeat_timeout,
                           .serves_meta = !*conf->meta,
                           .zone = conf->node_zone};
    int rc = open_door(c, e);
    if (rc == 0)
        rc = node_open(&nc, &ops, c, &c->node, e);
    if (rc < 0)
        return rc;
    meta_monitor(gw->meta, METADATA_PROBE_MS);
    c->takeover = takeover_new(gw, c->node);
    c->room = room_new(gw);
    room_begin(c->room);
    c->copies = copies_new(gw);
    c->balance = balance_new(gw);
    c->fence = fence_new(gw);
    drain_restore(gw);
    gw->cluster_ops = &multi_host_ops;
    gw->files_changed = on_files_changed;
    lineages_at(gw->lineages, node_name(c->node));
    if (nc.serves_meta && shim_relay_open(gw, &c->relay, e) < 0)
        return e->code;
    return conf->copy_files ? home_open(c->node, gw->root.path, conf->hidden, &c->home, e) : 0;
}

void cluster_end(struct gw *gw)
{
    struct cluster *c = gw->cluster;
    if (!c)
        return;
    shim_relay_close(STEAL(c->relay));
    home_close(c->home);
    c->home = NULL;
    if (c->door)
        http_server_stop(c->door);
    httpc_close(c->http);
    drain_stop(gw);
    room_free(c->room);
    copies_free(c->copies);
    balance_free(c->balance);
    fence_free(c->fence);
    loop_timer_stop(c->retry);
    takeover_free(c->takeover);
    node_close(c->node);
    list_foreach_entry(struct host, h, kernels_hosts(gw), link) {
        if (h->shim)
            shimc_close(h->shim);
        h->shim = NULL;
    }
    json_decref(c->seen[0]);
    json_decref(c->seen[1]);
    free(c);
    gw->cluster = NULL;
    gw->cluster_ops = &single_host_ops;
    gw->files_changed = NULL;
}
