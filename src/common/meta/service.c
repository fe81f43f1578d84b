#include "meta/service.h"

#include <assert.h>
#include <string.h>

#include "base/alloc.h"
#include "base/formats/text.h"
#include "base/io/loop.h"
#include "meta/message.h"
#include "meta/meta_own.h"

#define WATCHES_MAX 64
#define PENDING_MAX 65536

struct call {
    struct session *session;
    int64_t id;
    struct meta_watch *watch;
    char *computed_key;
};

struct session {
    struct list entry;
    struct meta *meta;
    struct link *link;           /* NULL: closed; freed with its last pending request */
    struct loop_timer *overflow; /* closes it, because a message could not be sent */
    size_t pending, watch_count;
    struct call watches[WATCHES_MAX];
};

static void close_session(void *arg)
{
    struct session *s = arg;
    list_remove(&s->entry);
    link_close(STEAL(s->link));
    s->overflow = loop_timer_stop(s->overflow);
    while (s->watch_count)
        meta_unwatch(s->watches[--s->watch_count].watch);
    if (!s->pending)
        free(s);
}

static void send_message(struct session *s, const struct meta_message *m)
{
    if (!s->link || s->overflow)
        return;
    if (meta_message_encode(link_out(s->link), m) == 0)
        link_flush(s->link);
    else /* not at once: the store may be iterating over its watches */
        s->overflow = loop_timer_start(s->meta->loop, 0, 0, close_session, s);
}

static void on_result(void *arg, int rc, const struct meta_kv *kv, size_t n)
{
    autofree struct call *call = arg;
    struct session *s = call->session;
    assert(s->pending > 0 && rc != META_UNKNOWN);
    send_message(s, &(struct meta_message){META_OP_RESULT, call->id, rc, kv, n});
    if (--s->pending == 0 && !s->link)
        free(s);
}

static void on_changes(void *arg, int all, const struct meta_kv *kv, size_t n)
{
    const struct call *call = arg;
    enum meta_op op = all ? META_OP_SNAPSHOT : META_OP_CHANGES;
    send_message(call->session, &(struct meta_message){op, call->id, 0, kv, n});
}

static struct call *new_call(struct session *s, int64_t id)
{
    struct call *call = xmalloc(sizeof *call);
    *call = (struct call){.session = s, .id = id};
    s->pending++;
    return call;
}

static void start_transaction(struct session *s, const struct meta_message *m)
{
    autofree struct meta_change *changes = xcalloc(m->count + 1, sizeof *changes);
    for (size_t i = 0; i < m->count; i++) {
        const struct meta_kv *kv = &m->records[i];
        changes[i] = (struct meta_change){kv->key, kv->value, kv->len, kv->revision};
    }
    meta_txn(s->meta, changes, m->count, on_result, new_call(s, m->id));
}

void meta_serve_computed(struct meta *m, const char *prefix, meta_compute_cb compute, void *arg)
{
    m->computed = (struct meta_computed){prefix, compute, arg};
}

static void on_computed_read(void *arg, int rc, const struct meta_kv *kv, size_t n)
{
    (void)kv, (void)n;
    struct call *call = arg;
    const struct meta_computed *c = &call->session->meta->computed;
    autofree char *key = call->computed_key, *text = NULL;
    if (rc == 0 && call->session->link)
        text = c->compute(c->arg, key + strlen(c->prefix));
    struct meta_kv value = {.key = key, .value = text, .len = text ? strlen(text) : 0};
    on_result(call, rc, &value, text != NULL);
}

/* A computed key passes through the store's queue too, because results must be in order. */
static void start_read(struct session *s, const struct meta_message *m)
{
    const char *key = m->records[0].key, *prefix = s->meta->computed.prefix;
    struct call *call = new_call(s, m->id);
    if (m->op == META_OP_GET && prefix && text_starts_with(key, prefix)) {
        call->computed_key = xstrdup(key);
        meta_get(s->meta, key, 0, on_computed_read, call);
    } else {
        meta_get(s->meta, key, m->op == META_OP_LIST, on_result, call);
    }
}

static int on_request(void *arg, const struct meta_message *m, struct err *e)
{
    struct session *s = arg;
    if (s->pending == PENDING_MAX || s->watch_count == WATCHES_MAX)
        return err_set(e, ERR_LIMIT, "too many metadata requests");
    if (m->op == META_OP_TXN) {
        start_transaction(s, m);
    } else if (m->count == 1 && m->op == META_OP_WATCH) {
        struct call *call = &s->watches[s->watch_count++];
        *call = (struct call){.session = s, .id = m->id};
        call->watch = meta_watch(s->meta, m->records[0].key, on_changes, call);
    } else if (m->count == 1 && (m->op == META_OP_GET || m->op == META_OP_LIST)) {
        start_read(s, m);
    } else {
        return err_set(e, ERR_PROTOCOL, "malformed metadata request");
    }
    return 0;
}

static int on_data(void *arg, struct buf *in, struct err *e)
{
    return meta_message_decode(in, on_request, arg, e);
}

static void on_closed(void *arg, const struct err *why)
{
    struct session *s = arg;
    (void)why; /* the client reports it */
    s->link = NULL;
    close_session(s);
}

int meta_service_accept(struct meta *m, struct list *sessions, struct link *l, struct buf *in,
                        struct err *e)
{
    static const struct link_ops ops = {.data = on_data, .closed = on_closed};
    struct session *s = xcalloc(1, sizeof *s);
    s->meta = m;
    s->link = l;
    list_append(sessions, &s->entry);
    link_own(l, &ops, s);
    return on_data(s, in, e);
}

void meta_service_close(struct list *sessions)
{
    list_foreach_entry(struct session, session, sessions, entry)
        close_session(session);
}
