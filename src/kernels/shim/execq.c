#include "shim/execq.h"

#include <assert.h>
#include <string.h>

#include "base/alloc.h"
#include "base/list.h"

struct item {
    struct list link;
    struct jmsg *m;
    size_t bytes;
    int execute;
};

struct execq {
    const struct execq_ops *ops;
    void *arg;
    int ready;
    struct list waiting; /* items in order of arrival */
    size_t count;        /* all of them */
    size_t bytes;        /* in them */
    size_t executes;     /* the execute_requests among them */
    struct jmsg *running;
    int silent, stop_on_error; /* of the running request */
    int started;
    int is_last; /* see execq_stop_after_running() */
};

struct execq *execq_new(const struct execq_ops *ops, void *arg)
{
    struct execq *q = xcalloc(1, sizeof *q);
    q->ops = ops;
    q->arg = arg;
    list_init(&q->waiting);
    return q;
}

/* Off the queue; the caller gets its message. */
static struct jmsg *take(struct execq *q, struct item *it)
{
    struct jmsg *m = it->m;
    list_remove(&it->link);
    q->count--;
    q->bytes -= it->bytes;
    q->executes -= it->execute ? 1 : 0;
    free(it);
    return m;
}

struct execq *execq_free(struct execq *q)
{
    if (q) {
        while (!list_empty(&q->waiting))
            jmsg_unref(take(q, container_of(q->waiting.next, struct item, link)));
        jmsg_unref(q->running);
        free(q);
    }
    return NULL;
}

/* Takes over the reference. */
static void start(struct execq *q, struct jmsg *m)
{
    autojson json_t *content = NULL;
    if (jmsg_json(m, JPART_CONTENT, &content, NULL) < 0)
        content = NULL; /* the kernel will complain about it */
    q->running = m;
    q->started = 0;
    q->silent = json_get_bool(content, "silent", 0);
    q->stop_on_error = json_get_bool(content, "stop_on_error", 1);
    q->ops->send(q->arg, m);
}

/* Requests that arrive while the callbacks run are not concerned: they came later. */
static void abort_waiting(struct execq *q)
{
    struct list gone;
    list_init(&gone);
    list_foreach(l, &q->waiting)
    {
        struct item *it = container_of(l, struct item, link);
        if (it->execute) {
            list_remove(l);
            list_append(&gone, l);
        }
    }
    while (!list_empty(&gone)) {
        struct jmsg *m = take(q, container_of(gone.next, struct item, link));
        q->ops->abort(q->arg, m);
        jmsg_unref(m);
    }
}

static void refuse(struct execq *q, struct jmsg *m)
{
    autojson json_t *content = NULL;
    if (jmsg_json(m, JPART_CONTENT, &content, NULL) == 0 &&
        json_get_bool(content, "stop_on_error", 1))
        abort_waiting(q);
    jmsg_unref(m);
}

static void pump(struct execq *q)
{
    while (q->ready && !list_empty(&q->waiting)) {
        struct item *it = container_of(q->waiting.next, struct item, link);
        int execute = it->execute;
        if (execute && q->running)
            return;
        int admitted = execute ? q->ops->admit(q->arg, it->m) : 1;
        if (!admitted)
            return;
        struct jmsg *m = take(q, it);
        if (admitted < 0) {
            refuse(q, m);
        } else if (execute) {
            start(q, m);
        } else {
            q->ops->send(q->arg, m);
            jmsg_unref(m);
        }
    }
}

struct jmsg *execq_take(struct execq *q)
{
    return list_empty(&q->waiting) ? NULL
                                   : take(q, container_of(q->waiting.next, struct item, link));
}

void execq_ready(struct execq *q, int ready)
{
    q->ready = ready;
    pump(q);
}

static void add(struct execq *q, struct jmsg *m, int execute)
{
    struct item *it = xcalloc(1, sizeof *it);
    it->m = jmsg_ref(m);
    it->bytes = jmsg_bytes(m);
    it->execute = execute;
    list_append(&q->waiting, &it->link);
    q->count++;
    q->bytes += it->bytes;
    q->executes += execute ? 1 : 0;
}

int execq_push(struct execq *q, struct jmsg *m, struct err *e)
{
    const struct jhead *h;
    int rc = jmsg_head(m, &h, e);
    if (rc < 0)
        return rc;
    if (m->channel != JCHAN_SHELL || (*h->subshell_id && q->ready)) {
        q->ops->send(q->arg, m);
        return 0;
    }
    if (q->count >= EXECQ_MAX)
        return err_set(e, ERR_BUSY, "the kernel's queue is full (%d requests)", EXECQ_MAX);
    if (q->count && q->bytes + jmsg_bytes(m) > EXECQ_BYTES_MAX)
        return err_set(e, ERR_BUSY, "the kernel's queue is full (%zu MiB)", q->bytes >> 20);
    add(q, m, !*h->subshell_id && strcmp(h->msg_type, "execute_request") == 0);
    pump(q);
    return 0;
}

static struct jmsg *finish(struct execq *q)
{
    q->started = q->is_last = 0;
    struct jmsg *m = STEAL(q->running);
    if (m)
        q->ops->done(q->arg, m);
    return m;
}

static int is_child_of_running(struct execq *q, const struct jhead *h)
{
    const struct jhead *r;
    return q->running && jmsg_head(q->running, &r, NULL) == 0 &&
           strcmp(h->parent_id, r->msg_id) == 0;
}

static int failed(const struct jmsg *reply)
{
    autojson json_t *content = NULL;
    if (jmsg_json(reply, JPART_CONTENT, &content, NULL) < 0)
        return 0;
    const char *status = json_get_str(content, "status", "");
    return strcmp(status, "error") == 0 || strcmp(status, "aborted") == 0;
}

int execq_stops_at(const struct execq *q, const struct jmsg *reply)
{
    return q->is_last || (q->stop_on_error && failed(reply));
}

void execq_stop_after_running(struct execq *q)
{
    q->is_last = q->running != NULL;
}

void execq_reply(struct execq *q, struct jmsg *reply)
{
    const struct jhead *h;
    if (jmsg_head(reply, &h, NULL) < 0 || strcmp(h->msg_type, "execute_reply") != 0 ||
        !is_child_of_running(q, h))
        return;
    int stop = execq_stops_at(q, reply);
    jmsg_unref(finish(q));
    if (stop)
        abort_waiting(q);
    pump(q);
}

void execq_iopub(struct execq *q, struct jmsg *m)
{
    const struct jhead *h;
    if (q->started || !q->running || jmsg_head(m, &h, NULL) < 0 || !is_child_of_running(q, h))
        return;
    /* "busy" comes before the kernel has armed its interrupt handler, execute_input after; a
     * silent request has only the former. */
    if (q->silent || strcmp(h->msg_type, "status") != 0)
        q->started = 1;
}

int execq_interrupt(struct execq *q)
{
    if (q->running)
        return q->started ? 1 : 2;
    abort_waiting(q);
    return q->ready ? 1 : 0;
}

int execq_started(const struct execq *q)
{
    return q->started;
}

/* In front of all that wait; it was among them before, so there is room. */
static void wait_again(struct execq *q, struct jmsg *m)
{
    struct list later;
    list_init(&later);
    while (!list_empty(&q->waiting)) {
        struct list *first = q->waiting.next;
        list_remove(first);
        list_append(&later, first);
    }
    add(q, m, 1);
    while (!list_empty(&later)) {
        struct list *first = later.next;
        list_remove(first);
        list_append(&q->waiting, first);
    }
}

void execq_died(struct execq *q, const char *cause, enum execq_end end)
{
    int keep = end != EXECQ_LOST && !(q->running && q->stop_on_error);
    q->ready = 0;
    if (q->running) {
        autojmsg struct jmsg *m = finish(q);
        if (end == EXECQ_UNBEGUN) {
            wait_again(q, m);
            return;
        }
        q->ops->fail(q->arg, m, cause);
    }
    if (!keep)
        abort_waiting(q);
}

void execq_suspend(struct execq *q, struct jmsg *next)
{
    assert(q->running);
    q->ready = 0;
    jmsg_unref(finish(q));
    wait_again(q, next);
}

struct jmsg *execq_running(const struct execq *q)
{
    return q->running;
}

struct jmsg *execq_next_cell(const struct execq *q)
{
    for (const struct list *l = q->waiting.next; l != &q->waiting; l = l->next)
        if (container_of(l, struct item, link)->execute)
            return container_of(l, struct item, link)->m;
    return NULL;
}

void execq_each_cell(const struct execq *q, void (*fn)(void *arg, const struct jmsg *cell),
                     void *arg)
{
    for (const struct list *l = q->waiting.next; l != &q->waiting; l = l->next)
        if (container_of(l, struct item, link)->execute)
            fn(arg, container_of(l, struct item, link)->m);
}

size_t execq_waiting(const struct execq *q)
{
    return q->executes;
}

int execq_idle(const struct execq *q)
{
    return !q->running && !q->count;
}
