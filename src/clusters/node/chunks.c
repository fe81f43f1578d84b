/* Versions of kernels on several nodes.
 *
 * On one link to each node we ask in frames and are answered:
 *   {op: get, ids}          {id} with references and payload for each, then {op: got}. From the
 * first one on that is not there, all are left out {op: hold, k, root}     {op: held, root[,
 * error]} when the other has fetched from us what it lacked
 */
#include <stdbool.h>
#include <string.h>

#include "base/alloc.h"
#include "base/log.h"
#include "base/sys.h"
#include "node/node_own.h"
#include "node/pull.h"
#include "node/rules.h"
#include "wire/frame.h"

#define SPREAD_MS 10000
#define UPLOAD_MS 3600000 /* from a worker to its server; missed heartbeats end it sooner */

/* ---- fetching ---- */

struct fetch {
    struct list link; /* in the peer's fetches; the first one is at work */
    struct peer *from;
    struct pull *pull;
    size_t asked, came; /* chunks of the open request, if there is one */
    struct err e;
    int finishing, copy;
    bool has_lost_link;
    node_fetched_cb cb;
    void *arg;
};

static void fetch_step(struct fetch *f);

static void fetch_end(struct fetch *f, const struct err *e)
{
    struct peer *p = f->from;
    list_remove(&f->link);
    p->pause = loop_timer_stop(p->pause);
    p->fetching = 0;
    f->cb(f->arg, e, e ? NULL : f->pull);
    if (e)
        pull_free(f->pull);
    free(f);
    if (p->chunks && !list_empty(&p->fetches) && !p->fetching)
        fetch_step(container_of(p->fetches.next, struct fetch, link));
}

static void on_pause_over(void *arg)
{
    struct peer *p = arg;
    p->pause = loop_timer_stop(p->pause);
    fetch_step(container_of(p->fetches.next, struct fetch, link));
}

/* Copies leave room on the network for what somebody waits for. */
static void fetch_more(struct fetch *f)
{
    struct node *n = f->from->n;
    int64_t wait = f->copy ? (n->copied_us - sys.mono_us()) / 1000 : 0;
    if (wait > 0)
        f->from->pause = loop_timer_start(n->conf.loop, (uint64_t)wait, 0, on_pause_over, f->from);
    else
        fetch_step(f);
}

static void store_some(void *arg)
{
    struct fetch *f = arg;
    int rc = f->finishing ? pull_finish(f->pull, &f->e) : pull_store(f->pull, &f->e);
    f->e.code = rc < 0 ? rc : 0;
}

static void some_stored(void *arg)
{
    struct fetch *f = arg;
    struct peer *p = f->from;
    p->storing = 0;
    if (f->asked && f->has_lost_link) {
        err_set(&f->e, ERR_UNAVAILABLE, "node %s is unreachable", p->name);
        f->asked = 0;
    }
    f->has_lost_link = false;
    if (f->asked)
        link_pause(p->chunks, 0); /* on_got() reports any error, once the reply is consumed */
    else if (f->e.code || f->finishing)
        fetch_end(f, f->e.code ? &f->e : NULL);
    else if (p->chunks)
        fetch_more(f);
    if (!p->chunks)
        chunks_peer_down(p); /* what had to wait for this */
    if (p->left)
        peer_free(p);
}

static void store(struct fetch *f)
{
    f->from->storing = 1;
    loop_work(f->from->n->conf.loop, store_some, some_stored, f);
}

/* Returns false if no chunk is known to be missing. */
static bool request_chunks(struct fetch *f)
{
    struct peer *p = f->from;
    struct chunk_id ids[PULL_ASK];
    char text[CHUNK_ID_TEXT];
    size_t n = pull_next(f->pull, ids);
    f->asked = n;
    f->came = 0;
    if (!n)
        return false;
    json_t *list = json_array();
    for (size_t i = 0; i < n; i++)
        json_array_append_new(list, json_string(chunk_id_text(&ids[i], text)));
    autojson json_t *head = json_pack("{s:s,s:o}", "op", "get", "ids", list);
    IGNORE_RESULT(frame_encode(link_out(p->chunks), head, NULL)); /* small; a lost link ends it */
    link_flush(p->chunks);
    return true;
}

static void fetch_step(struct fetch *f)
{
    f->from->fetching = 1;
    if (!request_chunks(f)) {
        f->finishing = 1;
        store(f);
    }
}

static int on_chunk(struct fetch *f, const struct frame *fr, struct err *e)
{
    struct chunk_id id;
    if (fr->nparts != 2 || chunk_id_parse(json_get_str(fr->head, "id", ""), &id) < 0)
        return err_set(e, ERR_PROTOCOL, "a malformed chunk");
    struct node *n = f->from->n;
    if (f->copy && n->conf.copy_rate) {
        int64_t now = sys.mono_us();
        n->copied_us = (n->copied_us > now ? n->copied_us : now) +
                       (int64_t)fr->parts[1].len / n->conf.copy_rate; /* MB/s are bytes a us */
    }
    f->came++;
    return pull_give(f->pull, &id, &fr->parts[0], &fr->parts[1], e);
}

/* Unless the rate is limited, the peer reads and encrypts the next chunks while these are stored.
 * The link is paused meanwhile, because the pull then belongs to the thread pool. */
static void on_got(struct fetch *f)
{
    if (!f->e.code && f->came != f->asked)
        err_set(&f->e, ERR_NOT_FOUND, "node %s has no complete replica", f->from->name);
    f->asked = 0;
    if (f->e.code) {
        fetch_end(f, &f->e);
        return;
    }
    if (!(f->copy && f->from->n->conf.copy_rate) && request_chunks(f))
        link_pause(f->from->chunks, 1);
    store(f);
}

/* `copy`: nobody waits for it, and it heeds conf.copy_rate. */
static void chunks_fetch(struct peer *p, const struct chunk_id *root, int copy, node_fetched_cb cb,
                         void *arg)
{
    struct fetch *f = xcalloc(1, sizeof *f);
    *f = (struct fetch){
        .from = p, .copy = copy, .cb = cb, .arg = arg, .pull = pull_new(p->n->conf.store, root)};
    if (p->pause && !copy) { /* the copy goes on behind it */
        p->pause = loop_timer_stop(p->pause);
        p->fetching = 0;
        list_prepend(&p->fetches, &f->link);
    } else {
        list_append(&p->fetches, &f->link);
    }
    if (!p->fetching)
        fetch_step(f);
}

/* ---- what others hold for us ---- */

struct spread {
    struct list link;
    struct node *n;
    struct chunk_id root;
    struct peer *asked[NODE_COPIES - 1]; /* NULL: it has answered, or will not */
    size_t open, wanted, held;
    struct loop_timer *late;
    struct err refusal; /* the last one of a peer */
    node_cb cb;
    void *arg;
};

static void spread_end(struct spread *s)
{
    struct err e = {0};
    int enough = s->held >= s->wanted;
    list_remove(&s->link);
    loop_timer_stop(s->late);
    if (!enough && s->refusal.code)
        e = s->refusal;
    else if (!enough)
        err_set(&e, ERR_UNAVAILABLE, "only %zu of %zu other nodes have a replica", s->held,
                s->wanted);
    else if (!s->held && !list_empty(&s->n->peers))
        err_set(&e, ERR_UNAVAILABLE, "no other node is up");
    s->cb(s->arg, e.code ? &e : NULL);
    free(s);
}

static void on_spread_late(void *arg)
{
    spread_end(arg);
}

/* 1: it was asked. `s` may be gone afterwards. */
static int answered(struct spread *s, const struct peer *p, int held)
{
    size_t i = 0;
    while (i < COUNTOF(s->asked) && s->asked[i] != p)
        i++;
    if (i == COUNTOF(s->asked))
        return 0;
    s->asked[i] = NULL;
    s->open--;
    s->held += held;
    if (s->held >= s->wanted || s->held + s->open < s->wanted)
        spread_end(s);
    return 1;
}

static void on_held(const struct peer *p, const json_t *head)
{
    struct chunk_id root;
    int held = !json_get_str(head, "error", NULL);
    if (chunk_id_parse(json_get_str(head, "root", ""), &root) < 0)
        return;
    list_foreach_entry(struct spread, s, &p->n->spreads, link) {
        if (!chunk_id_equal(&s->root, &root))
            continue;
        if (!held)
            err_set(&s->refusal, ERR_UNAVAILABLE, "node %s: %s", p->name,
                    json_get_str(head, "error", ""));
        if (answered(s, p, held))
            return;
    }
}

void node_spread(struct node *n, const char *kid, const struct chunk_id *root, node_cb cb,
                 void *arg)
{
    char text[CHUNK_ID_TEXT];
    struct spread *s = xcalloc(1, sizeof *s);
    *s = (struct spread){.n = n, .root = *root, .cb = cb, .arg = arg};
    size_t count = s->open = node_holders(n, kid, s->asked);
    s->wanted = rules_copies(count);
    list_append(&n->spreads, &s->link);
    uint64_t limit_ms = meta_server(n->conf.meta) ? UPLOAD_MS : SPREAD_MS;
    s->late = loop_timer_start(n->conf.loop, count ? limit_ms : 0, 0, on_spread_late, s);
    autojson json_t *head =
        json_pack("{s:s,s:s,s:s}", "op", "hold", "k", kid, "root", chunk_id_text(root, text));
    for (size_t i = 0; i < count; i++) {
        IGNORE_RESULT(frame_encode(link_out(s->asked[i]->chunks), head, NULL)); /* small */
        link_flush(s->asked[i]->chunks);
    }
}

/* ---- the link that we ask on ---- */

static int on_reply(void *arg, const struct frame *f, struct err *e)
{
    struct peer *p = arg;
    const char *op = json_get_str(f->head, "op", "");
    struct fetch *first =
        list_empty(&p->fetches) ? NULL : container_of(p->fetches.next, struct fetch, link);
    if (!strcmp(op, "held"))
        on_held(p, f->head);
    else if (!first || p->storing)
        return err_set(e, ERR_PROTOCOL, "unexpected reply");
    else if (!strcmp(op, "got"))
        on_got(first);
    else
        return on_chunk(first, f, e);
    return 0;
}

static int on_replies(void *arg, struct buf *in, struct err *e)
{
    return frame_decode(in, on_reply, arg, e);
}

/* A fetch whose chunks are being stored ends after that, and those behind it. */
void chunks_peer_down(struct peer *p)
{
    struct err e = {0};
    err_set(&e, ERR_UNAVAILABLE, "node %s is unreachable", p->name);
    link_close(p->chunks);
    p->chunks = NULL;
    if (p->storing) /* a new link may be open by the time that ends */
        container_of(p->fetches.next, struct fetch, link)->has_lost_link = true;
    list_foreach_entry(struct spread, spread, &p->n->spreads, link)
        answered(spread, p, 0);
    while (!list_empty(&p->fetches) && !p->storing)
        fetch_end(container_of(p->fetches.next, struct fetch, link), &e);
}

static void on_closed(void *arg, const struct err *why)
{
    struct peer *p = arg;
    if (p->up)
        log_warn("state replication link closed", "node", p->name, "reason", why->msg, NULL);
    p->chunks = NULL;
    chunks_peer_down(p);
}

void chunks_dial(struct peer *p)
{
    static const struct link_ops ops = {NULL, on_replies, NULL, on_closed};
    p->chunks = link_dial(p->n->conf.loop, p->n->keys, p->address, p->name, &ops, p);
    /* now, since what is asked before the link is open goes behind it */
    IGNORE_RESULT(buf_puts(link_out(p->chunks), "chunks\n")); /* the first bytes: there is room */
}

/* ---- serving others ---- */

struct server {
    struct list link;
    struct node *n;
    struct link *l; /* NULL: it has gone */
    int jobs;
};

struct answer {
    struct server *s;
    struct chunk_id ids[PULL_ASK];
    size_t n;
    struct buf out;
};

static void server_free(struct server *s)
{
    if (s->l || s->jobs)
        return;
    list_remove(&s->link);
    free(s);
}

static int add_chunk(struct answer *a, const struct chunk_id *id)
{
    struct chunk c;
    char text[CHUNK_ID_TEXT];
    if (store_get(a->s->n->conf.store, id, &c, NULL) < 0)
        return ERR_NOT_FOUND;
    struct slice parts[2] = {{c.refs, c.nrefs * sizeof *c.refs}, {c.data, c.len}};
    autojson json_t *head = json_pack("{s:s}", "id", chunk_id_text(id, text));
    int rc = frame_encode_parts(&a->out, head, parts, 2);
    chunk_free(&c);
    return rc;
}

static void read_chunks(void *arg)
{
    struct answer *a = arg;
    autojson json_t *end = json_pack("{s:s}", "op", "got");
    for (size_t i = 0; i < a->n; i++)
        if (add_chunk(a, &a->ids[i]) < 0)
            break; /* the other end sees that something is missing */
    IGNORE_RESULT(frame_encode(&a->out, end, NULL)); /* its maximum is far beyond PULL_ASK chunks */
}

static void chunks_read(void *arg)
{
    struct answer *a = arg;
    struct server *s = a->s;
    s->jobs--;
    if (s->l && buf_append(link_out(s->l), a->out.data, a->out.len) == 0)
        link_flush(s->l);
    else if (s->l) {
        link_close(s->l);
        s->l = NULL;
    }
    buf_free(&a->out);
    free(a);
    server_free(s);
}

static int on_get(struct server *s, const json_t *head, struct err *e)
{
    const json_t *ids = json_object_get(head, "ids");
    struct answer *a = xcalloc(1, sizeof *a);
    *a = (struct answer){.s = s, .out = BUF_INIT(LINK_OUT_MAX)};
    for (a->n = 0; a->n < json_array_size(ids) && a->n < PULL_ASK; a->n++) {
        const char *text = json_string_value(json_array_get(ids, a->n));
        if (!text || chunk_id_parse(text, &a->ids[a->n]) < 0) {
            free(a);
            return err_set(e, ERR_PROTOCOL, "malformed chunk ID");
        }
    }
    s->jobs++;
    loop_work(s->n->conf.loop, read_chunks, chunks_read, a);
    return 0;
}

struct hold_call {
    struct server *s;
    char *kid;
    struct chunk_id root;
};

static void held_free(struct held *h)
{
    list_remove(&h->link);
    pull_free(h->pull);
    free(h->kid);
    free(h);
}

/* What is held stays with its pull until the kernel's next version is here: by then it is
 * published, or never will be. */
static void keep(struct node *n, const char *kid, struct pull *pull)
{
    list_foreach_entry(struct held, h, &n->held, link) {
        if (strcmp(h->kid, kid) != 0)
            continue;
        pull_free(h->pull);
        h->pull = pull;
        return;
    }
    struct held *h = xcalloc(1, sizeof *h);
    h->kid = xstrdup(kid);
    h->pull = pull;
    list_append(&n->held, &h->link);
}

void node_let_go(struct node *n, const char *kid)
{
    list_foreach_entry(struct held, h, &n->held, link)
        if (!strcmp(h->kid, kid))
            held_free(h);
}

static void on_fetched(void *arg, const struct err *e, struct pull *pull)
{
    struct hold_call *c = arg;
    struct server *s = c->s;
    char text[CHUNK_ID_TEXT];
    s->jobs--;
    if (!e && *c->kid)
        keep(s->n, c->kid, pull);
    else if (!e) /* published already */
        pull_free(pull);
    autojson json_t *head = json_pack("{s:s,s:s,s:s*}", "op", "held", "root",
                                      chunk_id_text(&c->root, text), "error", e ? e->msg : NULL);
    if (s->l && frame_encode(link_out(s->l), head, NULL) == 0)
        link_flush(s->l);
    free(c->kid);
    free(c);
    server_free(s);
}

static int on_hold(struct server *s, const json_t *head, struct err *e)
{
    struct hold_call *c = xcalloc(1, sizeof *c);
    struct peer *from = node_peer(s->n, link_peer(s->l));
    struct err why = {0};
    *c = (struct hold_call){.s = s, .kid = xstrdup(json_get_str(head, "k", ""))};
    if (chunk_id_parse(json_get_str(head, "root", ""), &c->root) < 0) {
        free(c->kid);
        free(c);
        return err_set(e, ERR_PROTOCOL, "malformed chunk ID");
    }
    s->jobs++;
    if (from && from->chunks && s->n->conf.store) {
        chunks_fetch(from, &c->root, 1, on_fetched, c);
        return 0;
    }
    err_set(&why, ERR_UNAVAILABLE, "node %s cannot fetch chunks now", node_name(s->n));
    on_fetched(c, &why, NULL);
    return 0;
}

static int on_request(void *arg, const struct frame *f, struct err *e)
{
    struct server *s = arg;
    const char *op = json_get_str(f->head, "op", "");
    if (!strcmp(op, "hold"))
        return on_hold(s, f->head, e);
    if (!strcmp(op, "get") && s->n->conf.store)
        return on_get(s, f->head, e);
    return err_set(e, ERR_UNSUPPORTED, "unsupported or unavailable operation: %.32s", op);
}

static int on_requests(void *arg, struct buf *in, struct err *e)
{
    return frame_decode(in, on_request, arg, e);
}

static void on_client_closed(void *arg, const struct err *why)
{
    struct server *s = arg;
    (void)why; /* its node knows */
    s->l = NULL;
    server_free(s);
}

int chunks_serve(struct node *n, struct link *l, struct buf *in, struct err *e)
{
    static const struct link_ops ops = {NULL, on_requests, NULL, on_client_closed};
    struct server *s = xcalloc(1, sizeof *s);
    *s = (struct server){.n = n, .l = l};
    list_append(&n->servers, &s->link);
    link_own(l, &ops, s);
    return on_requests(s, in, e);
}

void node_use_store(struct node *n, struct store *s)
{
    n->conf.store = s;
}

/* ---- fetching from whoever has it ---- */

struct search {
    struct node *n;
    struct chunk_id root;
    char *tried[NODE_MAX];
    size_t ntried;
    struct err e;
    node_cb cb;
    void *arg;
};

static void search_on(struct search *s);

static void on_found(void *arg, const struct err *e, struct pull *pull)
{
    struct search *s = arg;
    pull_free(pull); /* what is published stays */
    if (e) {
        s->e = *e;
        search_on(s);
        return;
    }
    s->e.code = 0;
    s->cb(s->arg, NULL);
    while (s->ntried)
        free(s->tried[--s->ntried]);
    free(s);
}

static int was_tried(const struct search *s, const char *name)
{
    for (size_t i = 0; i < s->ntried; i++)
        if (!strcmp(s->tried[i], name))
            return 1;
    return 0;
}

/* It may be with a node that is not up. */
static void search_failed(struct search *s)
{
    list_foreach_entry(const struct peer, p, &s->n->peers, link)
        if (!p->up || !p->chunks)
            err_set(&s->e, ERR_UNAVAILABLE, "no node with a replica of this version is up");
    s->cb(s->arg, &s->e);
}

static void search_on(struct search *s)
{
    list_foreach_entry(struct peer, p, &s->n->peers, link) {
        if (!p->up || !p->chunks || s->ntried == NODE_MAX || was_tried(s, p->name))
            continue;
        s->tried[s->ntried++] = xstrdup(p->name);
        chunks_fetch(p, &s->root, 0, on_found, s);
        return;
    }
    search_failed(s);
    while (s->ntried)
        free(s->tried[--s->ntried]);
    free(s);
}

/* A server also reads from its mirror. Without workers, nothing is gained by waiting for a peer. */
static int needs_peers(const struct node *n, const struct chunk_id *root)
{
    if (n->conf.serves_meta && (list_empty(&n->peers) || store_refers(n->conf.store, root)))
        return 0;
    return !store_has(n->conf.store, NULL, root);
}

void node_fetch(struct node *n, const struct chunk_id *root, node_cb cb, void *arg)
{
    if (!n->conf.store || !needs_peers(n, root)) {
        cb(arg, NULL);
        return;
    }
    struct search *s = xcalloc(1, sizeof *s);
    *s = (struct search){.n = n, .root = *root, .cb = cb, .arg = arg};
    err_set(&s->e, ERR_UNAVAILABLE, "no node with a replica of this version is up");
    search_on(s);
}

/* The loop has done all work; what others were asked for ends here. */
void chunks_close(struct node *n)
{
    list_foreach_entry(struct peer, peer, &n->peers, link)
        chunks_peer_down(peer);
    while (!list_empty(&n->held))
        held_free(container_of(n->held.next, struct held, link));
    while (!list_empty(&n->spreads))
        spread_end(container_of(n->spreads.next, struct spread, link));
    while (!list_empty(&n->servers)) {
        struct server *s = container_of(n->servers.next, struct server, link);
        link_close(s->l);
        s->l = NULL;
        server_free(s);
    }
}
