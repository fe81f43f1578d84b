#include "node/home.h"

#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/alloc.h"
#include "base/log.h"
#include "base/sys.h"
#include "node/folder.h"
#include "node/node_own.h"

#define KEY "files"
#define MARK ".reitos-home"
#define SOON_MS 50
#define RETRY_MS 1000
#define SHARE 50 /* looking takes one part in so many of the time */

struct waiter {
    struct list link;
    void (*cb)(void *arg);
    void *arg;
    struct loop_timer *late;
    int begun; /* a round that began after it was asked for */
};

struct home {
    struct node *n; /* not for the thread pool, nor after home_close() */
    uv_loop_t *loop;
    char *name; /* of this node */
    struct fs_root root;
    struct stat data; /* the daemon's data folder */
    int hidden;
    struct meta_watch *watch;
    int known, ended;
    /* what is published */
    struct chunk_id head;
    uint64_t revision;
    char *writer;
    struct chunk_id base; /* what this disk goes back to */
    struct folder *seen;  /* the disk as it was last looked at */
    struct chunk_id seen_base;
    struct round *round; /* at work; NULL: none */
    struct loop_timer *timer;
    int again;
    int64_t previous_scan_us;
    int64_t lost_us; /* since when nobody has what is published; 0: somebody does */
    struct list waiters;
    char trouble[ERR_MSG_MAX];
};

/* One look at the disk, and what follows from it. */
struct round {
    struct home *h;
    struct store_batch *batch;
    struct folder *mine;
    struct chunk_id base, head, now; /* now: what the disk is */
    uint64_t revision;               /* of the record that named `head` */
    int late;                        /* the disk has changed meanwhile */
    int more;                        /* what is on the disk now is still to be published */
    int64_t begin_us, took_us;
    struct err e;
};

static void look(void *arg);

/* ---- the ends of a round ---- */

static void home_free(struct home *h)
{
    fs_root_close(&h->root);
    folder_free(h->seen);
    free(h->writer);
    free(h->name);
    free(h);
}

static void waiter_end(struct waiter *w)
{
    list_remove(&w->link);
    loop_timer_stop(w->late);
    w->cb(w->arg);
    free(w);
}

static void plan(struct home *h, int64_t ms)
{
    loop_timer_stop(h->timer);
    h->timer = loop_timer_start(h->loop, (uint64_t)ms, 0, look, h);
}

static void say_trouble(struct home *h, const struct err *e)
{
    if (e->code && strcmp(h->trouble, e->msg) != 0)
        log_warn("cannot replicate files", "reason", e->msg, NULL);
    else if (!e->code && *h->trouble)
        log_info("file replication resumed", NULL);
    memcpy(h->trouble, e->msg, sizeof h->trouble);
    if (!e->code)
        *h->trouble = '\0';
}

/* How long until the next one, in milliseconds. */
static int64_t pause_after(const struct round *r)
{
    /* One slow scan (a large new file, a busy disk, a stall) must not suspend scans for minutes. */
    int64_t scan_us = r->took_us < r->h->previous_scan_us ? r->took_us : r->h->previous_scan_us;
    int64_t rest = scan_us / 1000 * SHARE;
    if (r->e.code)
        return RETRY_MS;
    if (r->more || !list_empty(&r->h->waiters))
        return r->late ? SOON_MS : 0;
    if (r->late || r->h->again)
        return SOON_MS;
    return rest > HOME_LOOK_MS ? rest : HOME_LOOK_MS;
}

static void round_end(struct round *r)
{
    struct home *h = r->h;
    store_end(r->batch);
    h->round = NULL;
    if (h->ended) {
        home_free(h);
        free(r);
        return;
    }
    say_trouble(h, &r->e);
    list_foreach_entry(struct waiter, w, &h->waiters, link)
        if (w->begun && !r->e.code && !r->late && !r->more)
            waiter_end(w);
    plan(h, pause_after(r));
    h->previous_scan_us = r->took_us;
    h->again = 0;
    free(r);
}

/* What is done on the thread pool for this round. */
static void work(struct round *r, void (*fn)(void *), void (*done)(void *))
{
    loop_work(r->h->loop, fn, done, r);
}

/* The next step, unless the last one failed or nothing is to follow. */
static int goes_on(struct round *r)
{
    if (!r->e.code && !r->h->ended)
        return 1;
    round_end(r);
    return 0;
}

/* ---- what this disk goes back to ---- */

static void write_mark(void *arg)
{
    struct round *r = arg;
    char text[CHUNK_ID_TEXT];
    autofree char *mark = xasprintf("%s %s\n", chunk_id_text(&r->now, text), r->h->name);
    autofd int top = openat(r->h->root.fd, ".", O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (top >= 0)
        IGNORE_RESULT(syncfs(top)); /* files first; a disk that fails says so at the mark */
    IGNORE_RESULT(fs_write(&r->h->root, MARK, mark, strlen(mark), 0600, &r->e));
}

static void marked(void *arg)
{
    struct round *r = arg;
    if (!r->e.code)
        r->h->base = r->now;
    round_end(r);
}

static void settle(struct round *r, const struct chunk_id *at)
{
    r->now = *at;
    if (chunk_id_equal(at, &r->h->base))
        round_end(r);
    else
        work(r, write_mark, marked);
}

static int read_mark(struct home *h, struct err *e)
{
    autobuf struct buf text = BUF_INIT(4096);
    if (fs_read(&h->root, MARK, 4096, &text, NULL) < 0)
        return 0; /* it is new */
    char *node = strchr(buf_str(&text), ' ');
    if (!node)
        return 0;
    *node++ = '\0';
    node[strcspn(node, "\n")] = '\0';
    if (strcmp(node, h->name) != 0)
        return err_set(e, ERR_CONFIG,
                       "%s is the folder of node %s: --copy-files requires a separate --root on "
                       "each node (the owner is recorded in %s/%s)",
                       h->root.path, node, h->root.path, MARK);
    if (chunk_id_parse(buf_str(&text), &h->base) < 0)
        h->base = (struct chunk_id){{0}};
    return 0;
}

/* ---- publishing ---- */

static void set_head(struct home *h, const struct chunk_id *id, uint64_t revision,
                     const char *writer)
{
    h->head = *id;
    h->revision = revision;
    free(h->writer);
    h->writer = xstrdup(writer);
}

static int others_up(const struct home *h)
{
    list_foreach_entry(struct peer, peer, &h->n->peers, link)
        if (peer->up)
            return 1;
    return 0;
}

static void on_published(void *arg, int rc, const struct meta_kv *kv, size_t n)
{
    struct round *r = arg;
    struct home *h = r->h;
    if (rc == ERR_CONFLICT || rc == META_UNKNOWN)
        r->late = 1; /* another node was first, or it may have been us */
    else if (rc < 0)
        err_set(&r->e, rc, "cannot write to the metadata store");
    if (!goes_on(r))
        return;
    if (rc == 0 && n == 1 && kv->revision > h->revision)
        set_head(h, &r->now, kv->revision, h->name);
    /* What no other node has may be lost with this one, and is then no base for what others do. */
    if (rc == 0 && others_up(h))
        settle(r, &r->now);
    else
        round_end(r);
}

static void on_spread(void *arg, const struct err *e)
{
    struct round *r = arg;
    struct home *h = r->h;
    char id[CHUNK_ID_TEXT], before[CHUNK_ID_TEXT];
    if (e)
        r->e = *e;
    if (!goes_on(r))
        return;
    if (chunk_id_equal(&r->now, &h->head)) { /* published when there was no other node */
        settle(r, &r->now);
        return;
    }
    autojson json_t *record = json_pack("{s:s,s:s,s:s}", "root", chunk_id_text(&r->now, id),
                                        "before", chunk_id_text(&r->head, before), "node", h->name);
    autofree char *text = json_text(record);
    /* The watch may have advanced h->revision during replication. Comparing against that would
     * overwrite changes that this round has not merged. */
    meta_put(h->n->conf.meta, KEY, text, strlen(text), r->revision, on_published, r);
}

/* ---- merging ---- */

static struct folder_conf conf_of(const struct round *r)
{
    const struct home *h = r->h;
    return (struct folder_conf){.batch = r->batch,
                                .root = &h->root,
                                .node = h->name,
                                .hidden = h->hidden,
                                .same_base = chunk_id_equal(&r->base, &h->seen_base),
                                .data_dev = h->data.st_dev,
                                .data_ino = h->data.st_ino};
}

static int merge_files(struct round *r, struct folder **ret)
{
    struct folder_conf c = conf_of(r);
    static const struct chunk_id none;
    int rc = folder_merge(&c, &r->base, r->mine, &r->head, ret, &r->e);
    if (rc == ERR_NOT_FOUND) { /* this node was away for long: nothing counts as deleted */
        r->e.code = 0;
        rc = folder_merge(&c, &none, r->mine, &r->head, ret, &r->e);
    }
    if (rc >= 0)
        rc = folder_put(r->batch, *ret, &r->now, &r->e);
    if (rc >= 0)
        rc = store_sync(r->batch, &r->e);
    return rc < 0 ? rc : folder_apply(&c, r->mine, *ret, &r->e);
}

static void merge(void *arg)
{
    struct round *r = arg;
    struct folder *next = NULL;
    r->late = merge_files(r, &next) > 0;
    folder_free(next);
}

static void merged(void *arg)
{
    struct round *r = arg;
    if (!goes_on(r))
        return;
    r->more = !chunk_id_equal(&r->now, &r->head);
    if (r->late)
        round_end(r);
    else
        settle(r, &r->head);
}

/* Nobody has what is published: the node that has made it is down. */
static void wait_for_files(struct round *r, const struct err *e)
{
    struct home *h = r->h;
    int64_t now = sys.mono_us();
    h->lost_us = h->lost_us ? h->lost_us : now;
    err_set(&r->e, e->code, "the latest file changes on node %s are not replicated: %s", h->writer,
            e->msg);
    if (now - h->lost_us > HOME_LOST_MS * 1000LL) {
        log_error("discarding a node's unreplicated file changes", "node", h->writer, NULL);
        h->base = h->head;
        h->lost_us = 0;
    }
    round_end(r);
}

static void on_head(void *arg, const struct err *e)
{
    struct round *r = arg;
    if (e && !r->h->ended) {
        wait_for_files(r, e);
        return;
    }
    r->h->lost_us = 0;
    if (goes_on(r))
        work(r, merge, merged);
}

/* ---- looking ---- */

static void scan(void *arg)
{
    struct round *r = arg;
    struct folder_conf c = conf_of(r);
    r->begin_us = sys.mono_us();
    int changed = folder_scan(&c, r->h->seen, &r->base, &r->mine, &r->e) >= 0 &&
                  folder_put(r->batch, r->mine, &r->now, &r->e) >= 0 &&
                  !chunk_id_equal(&r->now, &r->base);
    r->took_us = sys.mono_us() - r->begin_us;
    if (changed)
        IGNORE_RESULT(store_sync(r->batch, &r->e)); /* r->e has it */
}

static void scanned(void *arg)
{
    struct round *r = arg;
    struct home *h = r->h;
    if (r->mine) {
        folder_free(h->seen);
        h->seen = r->mine;
        h->seen_base = r->base;
    }
    if (!goes_on(r))
        return;
    r->head = h->head;
    r->revision = h->revision;
    int is_head = chunk_id_equal(&r->now, &h->head);
    int is_safe = is_head && (strcmp(h->writer, h->name) != 0 || chunk_id_equal(&r->now, &h->base));
    if (is_safe)
        settle(r, &h->head);
    else if (is_head && !others_up(h))
        round_end(r);
    else if (!is_head && !chunk_id_is_none(&h->head) && !chunk_id_equal(&h->head, &h->base))
        node_fetch(h->n, &h->head, on_head, r);
    else if (others_up(h))
        node_spread(h->n, KEY, &r->now, on_spread, r);
    else
        on_spread(r, NULL);
}

static void begin(struct home *h)
{
    struct round *r = h->round;
    list_foreach_entry(struct waiter, waiter, &h->waiters, link)
        waiter->begun = 1;
    r->base = h->base;
    r->batch = store_begin(h->n->conf.store);
    work(r, scan, scanned);
}

static void take_record(struct home *h, const struct meta_kv *kv)
{
    autojson json_t *v = NULL;
    struct chunk_id id;
    if (kv->revision <= h->revision || json_parse(kv->value, kv->len, &v, NULL) < 0 ||
        chunk_id_parse(json_get_str(v, "root", ""), &id) < 0)
        return;
    set_head(h, &id, kv->revision, json_get_str(v, "node", ""));
}

static void on_record(void *arg, int rc, const struct meta_kv *kv, size_t n)
{
    struct round *r = arg;
    if (rc != 0)
        err_set(&r->e, ERR_UNAVAILABLE, "cannot read the metadata store");
    if (rc == 0 && n == 1)
        take_record(r->h, kv);
    if (goes_on(r))
        begin(r->h);
}

static void look(void *arg)
{
    struct home *h = arg;
    h->timer = loop_timer_stop(h->timer);
    if (!h->n->conf.store || !h->known) {
        plan(h, SOON_MS);
        return;
    }
    h->round = xcalloc(1, sizeof *h->round);
    h->round->h = h;
    if (list_empty(&h->waiters))
        begin(h);
    else /* who waits wants what is published now, not what we have heard of */
        meta_get(h->n->conf.meta, KEY, 0, on_record, h->round);
}

void home_soon(struct home *h)
{
    if (h && h->round)
        h->again = 1;
    else if (h)
        plan(h, SOON_MS);
}

static void on_watch(void *arg, int all, const struct meta_kv *kv, size_t n)
{
    struct home *h = arg;
    (void)all;
    h->known = 1;
    for (size_t i = 0; i < n; i++)
        if (!strcmp(kv[i].key, KEY) && kv[i].value)
            take_record(h, &kv[i]);
    if (!chunk_id_equal(&h->head, &h->base))
        home_soon(h);
}

/* ---- for others ---- */

static void on_late(void *arg)
{
    waiter_end(arg);
}

void home_sync(struct home *h, void (*cb)(void *arg), void *arg)
{
    if (!h) {
        cb(arg);
        return;
    }
    struct waiter *w = xcalloc(1, sizeof *w);
    *w = (struct waiter){.cb = cb, .arg = arg};
    w->late = loop_timer_start(h->loop, HOME_SYNC_MS, 0, on_late, w);
    list_append(&h->waiters, &w->link);
    if (h->round)
        h->again = 1;
    else
        plan(h, 0);
}

const char *home_trouble(const struct home *h)
{
    return h && *h->trouble ? h->trouble : NULL;
}

int home_open(struct node *n, const char *root, int hidden, struct home **ret, struct err *e)
{
    struct home *h = xcalloc(1, sizeof *h);
    *h = (struct home){
        .n = n, .loop = n->conf.loop, .name = xstrdup(node_name(n)), .hidden = hidden};
    IGNORE_RESULT(stat(n->data, &h->data)); /* else nothing is it */
    list_init(&h->waiters);
    int rc = fs_root_open(root, &h->root, e);
    if (rc >= 0 && (rc = read_mark(h, e)) < 0)
        fs_root_close(&h->root);
    if (rc < 0) {
        free(h->name);
        free(h);
        return rc;
    }
    h->watch = meta_watch(n->conf.meta, KEY, on_watch, h);
    plan(h, 0);
    *ret = h;
    return 0;
}

void home_close(struct home *h)
{
    if (!h)
        return;
    meta_unwatch(h->watch);
    loop_timer_stop(h->timer);
    while (!list_empty(&h->waiters))
        waiter_end(container_of(h->waiters.next, struct waiter, link));
    uv_loop_t *loop = h->loop;
    h->ended = 1;
    if (h->round)
        loop_drain(loop); /* its end frees it, now or when its last call comes back */
    else
        home_free(h);
}
