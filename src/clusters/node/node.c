#include "node/node.h"

#include <stdlib.h>
#include <string.h>
#include <sys/param.h>
#include <unistd.h>

#include "base/alloc.h"
#include "base/crypto.h"
#include "base/files/fs.h"
#include "base/log.h"
#include "base/sys.h"
#include "meta/service.h"
#include "node/node_own.h"
#include "node/registration.h"
#include "node/rules.h"
#include "shimc/keeper.h"

#define SKEW_US 5000000 /* of clocks, that people should hear of */
#define DISK_FULL "its data disk is full; it accepts no new kernels"
#define LINE_MAX_BYTES ((size_t)64 << 10)
#define DIAL_US 1000000 /* until a link that has failed is opened anew */
#define TRIES 5         /* to reach a daemon that has just ended, before the next beat */
#define LEFT_US 5000000 /* a transient node that was told to end has gone for good after this */

struct peer *node_peer(const struct node *n, const char *name)
{
    list_foreach_entry(struct peer, p, &n->peers, link)
        if (!strcmp(p->name, name))
            return p;
    return NULL;
}

const char *node_name(const struct node *n)
{
    return link_keys_name(n->keys);
}

char *node_folder(const struct node *n, const char *name)
{
    return xasprintf("%s/nodes/%s", n->data, name);
}

int node_is_up(const struct node *n, const char *name)
{
    const struct peer *p = node_peer(n, name);
    return p ? p->up : !strcmp(name, node_name(n));
}

int node_is_member(const struct node *n, const char *name)
{
    return node_peer(n, name) || !strcmp(name, node_name(n));
}

int node_is_on_demand(const struct node *n, const char *name)
{
    const struct peer *p = node_peer(n, name);
    return p && json_get_bool(p->load, "on_demand", 0);
}

int node_lines(struct buf *in, int (*line)(void *arg, char *text, struct err *e), void *arg,
               struct err *e)
{
    char *end;
    while (in->len && (end = memchr(in->data, '\n', in->len))) {
        size_t n = (size_t)(end - in->data);
        autofree char *text = xstrndup(in->data, n);
        buf_consume(in, n + 1);
        int rc = line(arg, text, e);
        if (rc < 0)
            return rc;
    }
    return in->len > LINE_MAX_BYTES ? err_set(e, ERR_PROTOCOL, "line too long") : 0;
}

static int says_down(const struct peer *p, const char *name)
{
    const json_t *down = json_object_get(p->load, "down");
    json_foreach_item(item, down) {
        const char *missed = json_string_value(item);
        if (missed && !strcmp(missed, name))
            return 1;
    }
    return 0;
}

static struct rules_node as_rules(const struct peer *p)
{
    return (struct rules_node){.name = p->name, .zone = p->zone, .up = p->up, .goes = p->transient};
}

/* `about`: whom they miss, or not. */
static size_t all_others(const struct node *n, const char *about, struct rules_node ret[NODE_MAX])
{
    size_t count = 0;
    list_foreach_entry(const struct peer, p, &n->peers, link) {
        if (count == NODE_MAX)
            break;
        ret[count] = as_rules(p);
        ret[count++].misses = says_down(p, about);
    }
    return count;
}

static const char *zone_of(const struct node *n, const char *name)
{
    const struct peer *p = node_peer(n, name);
    return p ? p->zone : !strcmp(name, node_name(n)) ? n->conf.zone : "";
}

int node_holds(const struct node *n, const char *kid, const char *runs_at)
{
    struct rules_node others[NODE_MAX],
        own = {.name = node_name(n), .zone = n->conf.zone, .goes = n->conf.transient};
    size_t count = all_others(n, runs_at, others);
    int place = rules_place(kid, runs_at, zone_of(n, runs_at), &own, others, count);
    return place < NODE_COPIES ? place : 0;
}

size_t node_holders(const struct node *n, const char *kid, struct peer **ret)
{
    const char *server = meta_server(n->conf.meta);
    size_t count = 0;
    list_foreach_entry(struct peer, p, &n->peers, link) {
        struct rules_node it_is = as_rules(p), last;
        if (!p->up || !p->chunks || (server && strcmp(p->name, server) != 0))
            continue;
        size_t at = count;
        while (at > 0 &&
               (last = as_rules(ret[at - 1]), rules_before(kid, n->conf.zone, &it_is, &last)))
            at--;
        if (at == NODE_COPIES - 1)
            continue;
        count += count < NODE_COPIES - 1;
        for (size_t i = count - 1; i > at; i--)
            ret[i] = ret[i - 1];
        ret[at] = p;
    }
    return count;
}

/* 0 if the peer has sent no heartbeat yet, or runs a version with a fixed timeout. */
static int64_t advertised_timeout_ms(const struct peer *p)
{
    return json_get_int(p->load, "heartbeat_timeout", 0);
}

static struct timeouts peer_timeouts(const struct peer *p)
{
    return timeouts_derive(MAX(p->n->conf.heartbeat_timeout_ms, advertised_timeout_ms(p)));
}

struct timeouts node_fencing_timeouts(const struct node *n)
{
    list_foreach_entry(const struct peer, p, (struct list *)&n->peers, link) {
        if (p->load && !advertised_timeout_ms(p)) /* it ignores our timeout */
            return timeouts_derive(HEARTBEAT_TIMEOUT_MIN_MS);
    }
    return timeouts_derive(n->conf.heartbeat_timeout_ms);
}

struct timeouts node_longest_timeouts(const struct node *n)
{
    int64_t longest_ms = n->conf.heartbeat_timeout_ms;
    list_foreach_entry(struct peer, peer, &n->peers, link)
        longest_ms = MAX(longest_ms, advertised_timeout_ms(peer));
    return timeouts_derive(longest_ms);
}

int node_is_isolated(const struct node *n)
{
    list_foreach_entry(const struct peer, p, &n->peers, link)
        if (p->up && !p->overdue)
            return 0;
    return !list_empty(&n->peers);
}

bool node_has_full_contact(const struct node *n)
{
    list_foreach_entry(const struct peer, p, &n->peers, link) {
        bool is_recent = sys.mono_us() - p->heard_us < (int64_t)HEARTBEAT_TIMEOUT_MIN_MS * 1000;
        if (!p->up || p->away_us || !is_recent || says_down(p, node_name(n)))
            return false;
    }
    return true;
}

static int reaches_us(const struct peer *p)
{
    return p->asked_us && sys.mono_us() - p->asked_us < peer_timeouts(p).suspect_us;
}

/* Those that ask us live, too: where we reach nobody, and they do, they do not miss each other. */
int node_miss(const struct node *n, const char *name, int *ret_all)
{
    struct rules_node others[NODE_MAX];
    const struct peer *it_is = node_peer(n, name);
    size_t count = all_others(n, name, others);
    for (size_t i = 0; i < count; i++) {
        if (others[i].up || !reaches_us(node_peer(n, others[i].name)))
            continue;
        others[i].up = 1;
        others[i].misses = 0; /* what it said last is old */
    }
    int miss = rules_miss(others, count, name, it_is && !it_is->up, ret_all);
    return node_is_member(n, name) ? miss : *ret_all; /* nobody waits for one that has left */
}

int node_is_fencing(const struct node *n, const char *name)
{
    const struct peer *p = node_peer(n, name);
    return p && !p->up && sys.mono_us() < p->fenced_us;
}

/* ---- signs of life ---- */

static void tell_others(const struct node *n);

static void set_down(struct peer *p, const char *why)
{
    snprintf(p->why, sizeof p->why, "%s", why);
    if (!p->up)
        return;
    p->up = 0;
    p->away_us = 0;
    p->down_us = sys.mono_us();
    p->dialled_us = 0;
    link_close(p->journals);
    p->journals = NULL;
    chunks_peer_down(p);
    splices_lose(&p->n->splices, p->name); /* what goes on there hears it now, not from TCP */
    log_warn("node is down", "node", p->name, "reason", why, NULL);
    tell_others(p->n); /* nobody goes on with its kernels before most miss it */
    p->n->ops->down(p->n->arg, p->name, why);
}

/* The links beside that for signs of life: also when one of them alone has failed. */
static void dial_rest(struct peer *p, int64_t now)
{
    if (now - p->dialled_us < DIAL_US)
        return;
    p->dialled_us = now;
    if (!p->journals)
        mirror_dial(p);
    if (!p->chunks)
        chunks_dial(p);
}

static int on_sign(void *arg, char *text, struct err *e)
{
    struct peer *p = arg;
    autojson json_t *load = NULL;
    if (json_parse(text, strlen(text), &load, e) < 0)
        return ERR_PROTOCOL;
    p->heard_us = sys.mono_us();
    p->overdue = 0;
    p->skew_us = json_get_int(load, "time", 0) - sys.wall_us();
    int news = !json_equal(json_object_get(p->load, "free"), json_object_get(load, "free"));
    json_decref(p->load);
    p->load = STEAL(load);
    if (p->n->ops->told)
        p->n->ops->told(p->n->arg, p->load);
    if (news && p->up && p->n->ops->room)
        p->n->ops->room(p->n->arg);
    if (p->up && !p->away_us)
        return 0;
    if (p->up) {
        log_info("reconnected to the node's daemon", "node", p->name, NULL);
        p->away_us = p->dialled_us = 0;
        dial_rest(p, p->heard_us);
        return 0;
    }
    p->up = 1;
    log_info("node is up", "node", p->name, NULL);
    if (MAX(advertised_timeout_ms(p), HEARTBEAT_TIMEOUT_MIN_MS) != p->n->conf.heartbeat_timeout_ms)
        log_warn("node has a different --heartbeat-timeout; set the same value on all nodes",
                 "node", p->name, NULL);
    dial_rest(p, p->heard_us);
    p->n->ops->up(p->n->arg, p->name);
    return 0;
}

static int on_line_data(void *arg, struct buf *in, struct err *e)
{
    return node_lines(in, on_sign, arg, e);
}

static void on_line_open(void *arg, struct link *l)
{
    struct peer *p = arg;
    p->heard_us = sys.mono_us();
    IGNORE_RESULT(buf_puts(link_out(l), "beat\n?\n")); /* the first bytes: there is room */
}

static void on_line_closed(void *arg, const struct err *why);

static const struct link_ops line_ops = {on_line_open, on_line_data, NULL, on_line_closed};

static void dial(struct peer *p)
{
    p->line = link_dial(p->n->conf.loop, p->n->keys, p->address, p->name, &line_ops, p);
}

/* It is asked at once whether only its daemon has ended: then its shim still has the port. */
static void on_line_closed(void *arg, const struct err *why)
{
    struct peer *p = arg;
    int64_t now = sys.mono_us();
    p->line = NULL;
    if (!p->up || (why->code != ERR_UNAVAILABLE && why->code != ERR_TIMEOUT) ||
        (p->away_us && now - p->away_us > peer_timeouts(p).restart_us)) {
        set_down(p, why->msg);
        return;
    }
    if (!p->away_us) {
        p->away_us = p->heard_us = now;
        p->tries = 0;
    }
    if (p->tries++ < TRIES)
        dial(p);
}

/* Its daemon has ended. Whether it is still to be waited for. */
static int is_awaited(const struct peer *p, struct timeouts t, int64_t now)
{
    return p->line && link_is_taken(p->line) ? now - p->away_us < t.restart_us
                                             : now - p->heard_us < t.suspect_us;
}

/* A peer with a longer timeout than ours is still up here when it may already suspect us. */
static void check_overdue(struct peer *p, struct timeouts fencing, int64_t now)
{
    if (!p->up || p->overdue || fencing.suspect_us == peer_timeouts(p).suspect_us)
        return;
    p->overdue = p->away_us ? now - p->away_us > fencing.restart_us || !is_awaited(p, fencing, now)
                            : now - p->heard_us > fencing.suspect_us;
    if (p->overdue && p->n->ops->overdue)
        p->n->ops->overdue(p->n->arg);
}

static void beat(struct peer *p, int64_t now)
{
    if (!p->line) {
        p->heard_us = p->up ? now : now + (int64_t)LINK_OPEN_MS * 1000; /* it may take so long */
        dial(p);
        return;
    }
    if (p->away_us && is_awaited(p, peer_timeouts(p), now))
        return;
    if (now - p->heard_us > peer_timeouts(p).suspect_us) {
        link_close(p->line);
        p->line = NULL;
        if (p->up)
            p->fenced_us = now + (int64_t)FENCING_MARGIN_MS * 1000;
        set_down(p, "heartbeat timed out");
        return;
    }
    IGNORE_RESULT(buf_puts(link_out(p->line), "?\n")); /* a full buffer is a silent node */
    link_flush(p->line);
    if (p->up)
        dial_rest(p, now);
}

/* A transient node that more than half miss. */
static void forget(struct peer *p, int64_t now)
{
    int all, left = json_get_bool(p->load, "draining", 0);
    if (p->up || !p->transient ||
        now - p->down_us < (left ? LEFT_US : node_longest_timeouts(p->n).evict_us) ||
        node_miss(p->n, p->name, &all) * 2 <= all)
        return;
    p->down_us = now; /* tried again when that fails */
    log_info("removing unreachable transient node", "node", p->name, NULL);
    node_remove(p->n, p->name, NULL, NULL);
}

static void on_beat(void *arg)
{
    struct node *n = arg;
    int64_t now = sys.mono_us(), deaf = rules_deaf(now, n->beat_us, NODE_BEAT_MS * 1000);
    n->beat_us = now;
    struct timeouts fencing = node_fencing_timeouts(n);
    if (deaf > fencing.stall_us)
        n->ops->stood(n->arg);
    list_foreach_entry(struct peer, p, &n->peers, link) {
        p->heard_us += deaf;
        p->away_us += p->away_us ? deaf : 0;
        beat(p, now);
        check_overdue(p, fencing, now);
        forget(p, now);
    }
}

void node_wake(struct node *n)
{
    int64_t stalled_us = rules_deaf(sys.mono_us(), n->beat_us, NODE_BEAT_MS * 1000);
    if (stalled_us && stalled_us > node_fencing_timeouts(n).stall_us)
        on_beat(n);
}

/* ---- members ---- */

void peer_free(struct peer *p)
{
    list_remove(&p->link);
    link_close(p->line);
    link_close(p->journals);
    p->line = p->journals = NULL;
    chunks_peer_down(p);
    door_close(p->shim);
    door_close(p->http);
    door_close(p->reads);
    p->shim = p->http = p->reads = NULL;
    p->left = 1;
    if (p->storing) /* comes back here */
        return;
    json_decref(p->load);
    free(p->name);
    free(p->address);
    free(p->version);
    free(p->zone);
    free(p);
}

static void open_doors(struct peer *p)
{
    struct err e = {0};
    autofree char *folder = node_folder(p->n, p->name);
    autofree char *run = xasprintf("%s/run", folder), *kernels = xasprintf("%s/kernels", folder);
    autofree char *shim = xasprintf("%s/shim.sock", run), *http = xasprintf("%s/http.sock", run);
    struct door_conf c = {p->n->conf.loop, p->n->keys, &p->n->splices, p->address, p->name, "shim"};
    int rc = fs_mkdirs(run, 0700, &e);
    if (rc == 0)
        rc = fs_mkdirs(kernels, 0700, &e);
    if (rc == 0)
        rc = door_open(&c, shim, &p->shim, &e);
    c.service = "http";
    if (rc == 0)
        rc = door_open(&c, http, &p->http, &e);
    autofree char *reads = xasprintf("%s/" READ_SOCKET, run);
    c.service = "chunks";
    if (rc == 0)
        rc = door_open(&c, reads, &p->reads, &e);
    if (rc < 0)
        log_error("cannot create local endpoints for node", "node", p->name, "reason", e.msg, NULL);
}

static void add_peer(struct node *n, const char *name, const json_t *record)
{
    struct peer *p = xcalloc(1, sizeof *p);
    p->n = n;
    p->name = xstrdup(name);
    p->address = xstrdup(json_get_str(record, "address", ""));
    p->version = xstrdup(json_get_str(record, "version", ""));
    p->transient = json_get_bool(record, "transient", 0);
    p->down_us = sys.mono_us();
    p->zone = xstrdup(json_get_str(record, "zone", ""));
    snprintf(p->why, sizeof p->why, "not contacted yet");
    list_init(&p->fetches);
    list_append(&n->peers, &p->link);
    open_doors(p);
}

static void drop_peer(struct peer *p, const char *why)
{
    set_down(p, why);
    peer_free(p);
}

static void announce(struct node *n)
{
    autojson json_t *record =
        json_pack("{s:s,s:s,s:s,s:b}", "address", n->address, "version", REITOS_VERSION, "zone",
                  n->conf.zone, "transient", n->conf.transient);
    registration_free(n->registration);
    n->registration = registration_start(n->conf.loop, n->conf.meta, node_name(n), record);
}

/* Two nodes with one name would take each other's kernels. */
static void check_own_name(struct node *n, const struct meta_kv *kv)
{
    autojson json_t *record = NULL;
    if (!kv->value) { /* it was given up for gone, and is not */
        log_warn("this node was removed from the cluster; rejoining", NULL);
        announce(n);
        return;
    }
    if (json_parse(kv->value, kv->len, &record, NULL) < 0)
        return;
    const char *address = json_get_str(record, "address", "");
    free(n->fault);
    n->fault = strcmp(address, n->address) != 0
                   ? xasprintf("duplicate node name %s, also used by %s", node_name(n), address)
                   : NULL;
    if (n->fault)
        log_error("duplicate node name", "name", node_name(n), "other", address, NULL);
}

static void on_member(struct node *n, const struct meta_kv *kv)
{
    const char *name = kv->key + strlen("node/");
    struct peer *p = node_peer(n, name);
    autojson json_t *record = NULL;
    if (!strcmp(name, node_name(n))) {
        check_own_name(n, kv);
        return;
    }
    if (!kv->value) {
        if (p)
            drop_peer(p, "it has left the cluster");
        return;
    }
    if (json_parse(kv->value, kv->len, &record, NULL) < 0)
        return;
    if (p && !strcmp(p->address, json_get_str(record, "address", ""))) {
        free(p->version);
        free(p->zone);
        p->version = xstrdup(json_get_str(record, "version", ""));
        p->zone = xstrdup(json_get_str(record, "zone", ""));
        return;
    }
    if (p)
        drop_peer(p, "its address changed");
    add_peer(n, name, record);
}

static int is_listed(const char *name, const struct meta_kv *kv, size_t n)
{
    for (size_t i = 0; i < n; i++)
        if (!strcmp(kv[i].key + strlen("node/"), name))
            return 1;
    return 0;
}

static void on_members(void *arg, int all, const struct meta_kv *kv, size_t n)
{
    struct node *own = arg;
    for (size_t i = 0; i < n; i++)
        on_member(own, &kv[i]);
    if (!all)
        return;
    if (!is_listed(node_name(own), kv, n)) /* for example, after etcd was restored from a backup */
        announce(own);
    list_foreach_entry(struct peer, p, &own->peers, link) {
        if (!is_listed(p->name, kv, n))
            drop_peer(p, "it has left the cluster");
    }
}

/* A problem that a node reports about itself, or NULL. The caller frees it. */
static char *describe_load_fault(const json_t *load)
{
    long long kernels = json_get_int(load, "under_replicated", 0);
    if (json_get_str(load, "metadata_reason", NULL))
        return xstrdup(json_get_str(load, "metadata_reason", ""));
    if (json_get_bool(load, "full", 0))
        return xstrdup(DISK_FULL);
    return kernels ? xasprintf("%lld under-replicated kernel%s", kernels, kernels == 1 ? "" : "s")
                   : NULL;
}

/* What is wrong with a node; NULL: nothing. Heap. */
static char *fault_of(const struct peer *p)
{
    if (!p->up && reaches_us(p) && p->asked_us > p->down_us)
        return xasprintf("%s, but it can reach this node; check that no firewall blocks %s", p->why,
                         p->address);
    if (!p->up)
        return xstrdup(p->why);
    if (p->skew_us > SKEW_US || p->skew_us < -SKEW_US)
        return xasprintf("its clock is %lld seconds %s", (long long)llabs(p->skew_us) / 1000000,
                         p->skew_us > 0 ? "ahead" : "behind");
    return describe_load_fault(p->load);
}

int64_t node_skew(const struct node *n)
{
    int64_t most = 0;
    list_foreach_entry(const struct peer, p, &n->peers, link)
        most = p->up && llabs(p->skew_us) > most ? llabs(p->skew_us) : most;
    return most;
}

json_t *node_list(const struct node *n)
{
    json_t *list = json_array();
    json_t *load = n->ops->load(n->arg);
    const char *trouble = n->fault ? n->fault : meta_trouble(n->conf.meta);
    autofree char *load_fault = describe_load_fault(load);
    if (!trouble)
        trouble = load_fault;
    json_array_append_new(list, json_pack("{s:s,s:s,s:b,s:o,s:s,s:s,s:s*}", "name", node_name(n),
                                          "address", n->address, "up", 1, "load", load, "version",
                                          REITOS_VERSION, "zone", n->conf.zone, "reason", trouble));
    list_foreach_entry(const struct peer, p, &n->peers, link) {
        json_t *o = json_pack("{s:s,s:s,s:b,s:O?,s:s,s:s}", "name", p->name, "address", p->address,
                              "up", p->up, "load", p->load, "version", p->version, "zone", p->zone);
        autofree char *fault = fault_of(p);
        if (fault)
            json_set_str(o, "reason", fault);
        json_array_append_new(list, o);
    }
    return list;
}

/* ---- what others ask of us ---- */

struct guest { /* a link whose first line tells what it is for */
    struct list link;
    struct node *n;
    struct link *l;
    int asks; /* for signs of life */
};

static void guest_free(struct guest *g)
{
    list_remove(&g->link);
    free(g);
}

static void on_guest_closed(void *arg, const struct err *why)
{
    (void)why; /* its node knows */
    guest_free(arg);
}

/* What this node can do, and which others it misses. */
static json_t *own_load(const struct node *n)
{
    json_t *load = n->ops->load(n->arg), *down = json_array();
    list_foreach_entry(const struct peer, p, &n->peers, link)
        if (!p->up)
            json_array_append_new(down, json_string(p->name));
    json_set_int(load, "heartbeat_timeout", n->conf.heartbeat_timeout_ms);
    json_object_set_new(load, "down", down);
    json_set_int(load, "time", (json_int_t)sys.wall_us());
    return load;
}

static int give_sign(const struct guest *g)
{
    autojson json_t *load = own_load(g->n);
    autofree char *answer = json_text(load);
    int rc = buf_printf(link_out(g->l), "%s\n", answer);
    link_flush(g->l);
    return rc;
}

static void tell_others(const struct node *n)
{
    list_foreach_entry(const struct guest, g, &n->guests, link) {
        if (g->asks)
            IGNORE_RESULT(give_sign(g)); /* a full buffer is a silent node */
    }
}

static int on_question(void *arg, char *text, struct err *e)
{
    const struct guest *g = arg;
    struct peer *p = node_peer(g->n, link_peer(g->l));
    (void)text;
    if (p)
        p->asked_us = sys.mono_us();
    int rc = give_sign(g);
    return rc < 0 ? err_set(e, rc, "the peer is not reading heartbeats") : 0;
}

static int on_questions(void *arg, struct buf *in, struct err *e)
{
    return node_lines(in, on_question, arg, e);
}

static int serve(struct guest *g, const char *service, struct buf *in, struct err *e)
{
    static const struct link_ops beat_ops = {NULL, on_questions, NULL, on_guest_closed};
    struct node *n = g->n;
    struct link *l = g->l;
    if (!strcmp(service, "beat")) {
        g->asks = 1;
        link_own(l, &beat_ops, g);
        return on_questions(g, in, e);
    }
    if (!strcmp(service, "journal")) {
        guest_free(g);
        return mirror_serve(n, l, in, e);
    }
    if (!strcmp(service, "chunks")) {
        guest_free(g);
        return chunks_serve(n, l, in, e);
    }
    if (!strcmp(service, META_SERVICE) && n->conf.serves_meta) {
        guest_free(g);
        return meta_service_accept(n->conf.meta, &n->meta_sessions, l, in, e);
    }
    if (!strcmp(service, "shim") || !strcmp(service, "http")) {
        autofree char *path = xasprintf("%s/run/%s.sock", n->data, service);
        guest_free(g);
        return splice_serve(n->conf.loop, &n->splices, l, path, in, e);
    }
    return err_set(e, ERR_UNSUPPORTED, "the peer requested an unsupported service: %.32s", service);
}

static int on_first_line(void *arg, struct buf *in, struct err *e)
{
    char *end = memchr(in->data, '\n', in->len);
    if (!end)
        return in->len > 256 ? err_set(e, ERR_PROTOCOL, "the peer sent no service name") : 0;
    autofree char *service = xstrndup(in->data, (size_t)(end - in->data));
    buf_consume(in, strlen(service) + 1);
    return serve(arg, service, in, e);
}

static void on_accept(void *arg, struct link *l)
{
    static const struct link_ops ops = {NULL, on_first_line, NULL, on_guest_closed};
    struct node *n = arg;
    struct guest *g = xcalloc(1, sizeof *g);
    *g = (struct guest){.n = n, .l = l};
    list_append(&n->guests, &g->link);
    link_own(l, &ops, g);
}

/* ---- open and close ---- */

void node_keep_port(const struct node *n)
{
    struct err e = {0};
    if (keeper_give(n->data, n->conf.listen, link_listener_fd(n->listener), &e) < 0)
        log_info("cannot pass the node port to the shim; a daemon restart will cause failover",
                 "reason", e.msg, NULL);
}

static int listen_to_others(struct node *n, struct err *e)
{
    int fd = keeper_take(n->data, n->conf.listen);
    int rc = link_listen(n->conf.loop, n->keys, n->conf.listen, fd, on_accept, n, &n->listener, e);
    if (rc == 0 && fd < 0)
        node_keep_port(n);
    return rc;
}

int node_open(const struct node_conf *conf, const struct node_ops *ops, void *arg,
              struct node **ret, struct err *e)
{
    struct node *n = xcalloc(1, sizeof *n);
    *n = (struct node){.conf = *conf, .ops = ops, .arg = arg, .data = xstrdup(conf->data)};
    list_init(&n->peers);
    list_init(&n->guests);
    list_init(&n->followed);
    list_init(&n->followers);
    list_init(&n->held);
    list_init(&n->spreads);
    list_init(&n->servers);
    list_init(&n->splices);
    list_init(&n->meta_sessions);
    int rc = link_keys_load(conf->keys, &n->keys, e);
    if (rc == 0)
        rc = listen_to_others(n, e);
    if (rc < 0) {
        node_close(n);
        return rc;
    }
    const char *host = *conf->address ? conf->address : conf->listen;
    const char *colon = strrchr(host, ':');
    n->address = *conf->address && colon
                     ? xstrdup(host)
                     : xasprintf("%.*s:%d", (int)(colon ? colon - host : (ptrdiff_t)strlen(host)),
                                 host, link_listener_port(n->listener));
    n->beat_us = sys.mono_us();
    n->beat = loop_timer_start(conf->loop, 0, NODE_BEAT_MS, on_beat, n);
    announce(n);
    n->watch = meta_watch(conf->meta, "node/", on_members, n);
    *ret = n;
    return 0;
}

void node_close(struct node *n)
{
    if (!n)
        return;
    mirror_close(n);
    chunks_close(n);
    registration_free(n->registration);
    meta_unwatch(n->watch);
    loop_timer_stop(n->beat);
    while (!list_empty(&n->peers))
        peer_free(container_of(n->peers.next, struct peer, link));
    while (!list_empty(&n->guests)) {
        struct guest *g = container_of(n->guests.next, struct guest, link);
        link_close(g->l);
        guest_free(g);
    }
    splices_end(&n->splices);
    meta_service_close(&n->meta_sessions);
    link_listener_close(n->listener);
    link_keys_free(n->keys);
    free(n->data);
    free(n->address);
    free(n->fault);
    free(n);
}

void node_remove(struct node *n, const char *name, meta_cb cb, void *arg)
{
    autofree char *key = xasprintf("node/%s", name);
    meta_put(n->conf.meta, key, NULL, 0, META_ANY, cb, arg);
}
