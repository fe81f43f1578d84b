/* Journals of kernels, copied from node to node as they grow.
 *
 * The follower asks in lines ("follow KERNEL FROM", "leave KERNEL"), and is sent frames: one for
 * each message, with its position and time. FROM 0: the end of what there is, some megabytes.
 * Whoever reads slowly is sent less ahead; what it misses stays in the journal.
 */
#include <stdlib.h>
#include <string.h>

#include "base/alloc.h"
#include "base/files/fs.h"
#include "base/formats/text.h"
#include "base/log.h"
#include "journal/journal.h"
#include "node/node_own.h"
#include "wire/frame.h"

#define AHEAD_MAX ((size_t)1 << 20)

/* ---- journals of ours that others follow ---- */

struct stream {
    struct list link;
    char *kid;
    uint64_t from;
    struct jreader *reader;
};

struct follower {
    struct list link;
    struct node *n;
    struct link *l;
    struct list streams;
};

static void stream_free(struct stream *s)
{
    list_remove(&s->link);
    jreader_close(s->reader);
    free(s->kid);
    free(s);
}

static void follower_free(struct follower *f)
{
    list_remove(&f->link);
    while (!list_empty(&f->streams))
        stream_free(container_of(f->streams.next, struct stream, link));
    free(f);
}

static int put(struct follower *f, const struct stream *s, const struct jmsg *m, int64_t wall_us)
{
    autojson json_t *head = json_pack("{s:s,s:I,s:I,s:s}", "k", s->kid, "seq", (json_int_t)m->seq,
                                      "wall", (json_int_t)wall_us, "ch", jchan_name(m->channel));
    return frame_encode(link_out(f->l), head, m);
}

/* Sends what there is, as far as the other node takes it. */
static void pump(struct follower *f, struct stream *s)
{
    struct err e = {0};
    autofree char *dir = xasprintf("%s/kernels/%s/journal", f->n->data, s->kid);
    if (!s->reader && jreader_open(dir, s->from ? s->from : journal_tail(dir), &s->reader, &e) < 0)
        return; /* it has no journal yet, or none any more */
    while (link_pending(f->l) < AHEAD_MAX) {
        autojmsg struct jmsg *m = NULL;
        int64_t wall_us = 0;
        int rc = jreader_next(s->reader, &m, &wall_us, &e);
        if (rc == 0)
            break;
        if (rc < 0 || put(f, s, m, wall_us) < 0) {
            log_warn("cannot replicate a journal message", "kernel", s->kid, "reason",
                     rc < 0 ? e.msg : "too large", NULL);
            break; /* the next call goes on behind it */
        }
        link_flush(f->l);
    }
}

static struct stream *stream_of(struct follower *f, const char *kid)
{
    list_foreach_entry(struct stream, s, &f->streams, link)
        if (!strcmp(s->kid, kid))
            return s;
    return NULL;
}

static int on_wish(void *arg, char *text, struct err *e)
{
    struct follower *f = arg;
    static const char letters[] =
        "0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz-_";
    int follow = text_starts_with(text, "follow ");
    if (!follow && !text_starts_with(text, "leave "))
        return err_set(e, ERR_PROTOCOL, "unknown journal replication request");
    char *kid = text + (follow ? 7 : 6), *rest = kid + strspn(kid, letters);
    uint64_t from = strtoull(rest, NULL, 10);
    *rest = '\0';
    struct stream *s = stream_of(f, kid);
    if (s)
        stream_free(s);
    if (!follow || !*kid)
        return 0;
    s = xcalloc(1, sizeof *s);
    s->kid = xstrdup(kid);
    s->from = from;
    list_append(&f->streams, &s->link);
    pump(f, s);
    return 0;
}

static int on_wishes(void *arg, struct buf *in, struct err *e)
{
    return node_lines(in, on_wish, arg, e);
}

static void on_follower_drained(void *arg)
{
    struct follower *f = arg;
    list_foreach_entry(struct stream, stream, &f->streams, link)
        pump(f, stream);
}

static void on_follower_closed(void *arg, const struct err *why)
{
    (void)why; /* it comes back and says from where */
    follower_free(arg);
}

int mirror_serve(struct node *n, struct link *l, struct buf *in, struct err *e)
{
    static const struct link_ops ops = {NULL, on_wishes, on_follower_drained, on_follower_closed};
    struct follower *f = xcalloc(1, sizeof *f);
    *f = (struct follower){.n = n, .l = l};
    list_init(&f->streams);
    list_append(&n->followers, &f->link);
    link_own(l, &ops, f);
    return on_wishes(f, in, e);
}

void node_grown(struct node *n, const char *kid, uint64_t head)
{
    (void)head; /* the journal says how far it goes */
    list_foreach_entry(struct follower, f, &n->followers, link) {
        struct stream *s = stream_of(f, kid);
        if (s)
            pump(f, s);
    }
}

/* ---- journals of others that we follow ---- */

struct mirror {
    struct list link;
    char *kid, *node, *dir;
    struct journal *journal;
};

static struct mirror *mirror_of(struct node *n, const char *kid)
{
    list_foreach_entry(struct mirror, m, &n->followed, link)
        if (!strcmp(m->kid, kid))
            return m;
    return NULL;
}

static void ask(struct peer *p, const struct mirror *m)
{
    uint64_t head = journal_head(m->journal);
    IGNORE_RESULT(buf_printf(link_out(p->journals), "follow %s %llu\n", m->kid,
                             (unsigned long long)(head ? head + 1 : 0))); /* there is room */
    link_flush(p->journals);
}

static int take(void *arg, const struct frame *f, struct err *e)
{
    struct peer *p = arg;
    const char *kid = json_get_str(f->head, "k", "");
    struct mirror *m = mirror_of(p->n, kid);
    uint64_t seq = (uint64_t)json_get_int(f->head, "seq", 0);
    enum jchan ch;
    autojmsg struct jmsg *msg = NULL;
    if (!m || strcmp(m->node, p->name) != 0 || seq <= journal_head(m->journal))
        return 0;
    int rc = jchan_of(json_get_str(f->head, "ch", ""), &ch);
    if (rc == 0)
        rc = jmsg_new(ch, f->parts, f->nparts, &msg, e);
    if (rc == 0)
        rc = journal_copy(m->journal, msg, seq, json_get_int(f->head, "wall", 0), e);
    if (rc < 0)
        return rc;
    journal_ack(m->journal, seq); /* of a copy the oldest goes when it becomes too large */
    p->n->ops->said(p->n->arg, kid, msg);
    return 0;
}

static int on_messages(void *arg, struct buf *in, struct err *e)
{
    return frame_decode(in, take, arg, e);
}

static void on_source_open(void *arg, struct link *l)
{
    struct peer *p = arg;
    IGNORE_RESULT(buf_puts(link_out(l), "journal\n")); /* the first bytes: there is room */
    list_foreach_entry(const struct mirror, m, &p->n->followed, link)
        if (!strcmp(m->node, p->name))
            ask(p, m);
}

static void on_source_closed(void *arg, const struct err *why)
{
    struct peer *p = arg;
    p->journals = NULL;
    if (p->up)
        log_warn("journal replication link closed", "node", p->name, "reason", why->msg, NULL);
}

void mirror_dial(struct peer *p)
{
    static const struct link_ops ops = {on_source_open, on_messages, NULL, on_source_closed};
    p->journals = link_dial(p->n->conf.loop, p->n->keys, p->address, p->name, &ops, p);
}

static void mirror_free(struct mirror *m)
{
    list_remove(&m->link);
    journal_close(m->journal);
    free(m->kid);
    free(m->node);
    free(m->dir);
    free(m);
}

void node_follow(struct node *n, const char *name, const char *kid)
{
    struct err e = {0};
    struct mirror *m = mirror_of(n, kid);
    struct peer *p = node_peer(n, name);
    if (m && !strcmp(m->node, name))
        return;
    if (m)
        mirror_free(m);
    m = xcalloc(1, sizeof *m);
    autofree char *folder = node_folder(n, name);
    *m = (struct mirror){.kid = xstrdup(kid),
                         .node = xstrdup(name),
                         .dir = xasprintf("%s/kernels/%s/journal", folder, kid)};
    list_append(&n->followed, &m->link);
    if (journal_open(m->dir, JOURNAL_LIMIT, &m->journal, &e) < 0) {
        log_error("cannot replicate journal", "kernel", kid, "reason", e.msg, NULL);
        mirror_free(m);
        return;
    }
    if (p && p->journals && *link_peer(p->journals))
        ask(p, m);
}

void node_unfollow(struct node *n, const char *kid)
{
    struct mirror *m = mirror_of(n, kid);
    if (!m)
        return;
    struct peer *p = node_peer(n, m->node);
    if (p && p->journals && *link_peer(p->journals)) {
        IGNORE_RESULT(buf_printf(link_out(p->journals), "leave %s\n", kid)); /* there is room */
        link_flush(p->journals);
    }
    mirror_free(m);
}

uint64_t node_followed(const struct node *n, const char *kid)
{
    const struct mirror *m = mirror_of((struct node *)(uintptr_t)n, kid);
    return m ? journal_head(m->journal) : 0;
}

void mirror_close(struct node *n)
{
    while (!list_empty(&n->followed))
        mirror_free(container_of(n->followed.next, struct mirror, link));
    while (!list_empty(&n->followers)) {
        struct follower *f = container_of(n->followers.next, struct follower, link);
        link_close(f->l);
        follower_free(f);
    }
}
