#include "sticky/dispatcher/call.h"

#include <assert.h>
#include <string.h>

#include "base/alloc.h"

#define PREFETCH_NS 2000000 /* the work that a worker holds beyond its running call */
#define SMOOTHING 4

struct function *function_new(unsigned slot, struct slice definition)
{
    static uint64_t serial;
    assert(slot < STICKY_SLOTS);
    struct function *f = xmalloc(sizeof *f + definition.len);
    *f = (struct function){.references = 1, .slot = slot, .serial = ++serial};
    f->size = definition.len;
    memcpy(f->definition, definition.data, definition.len);
    return f;
}

void function_release(struct function *f)
{
    if (f && --f->references == 0)
        free(f);
}

/* Rises at once and decays gradually: prefetching slow calls would unbalance the workers. */
void function_record_time(struct function *f, uint64_t ns)
{
    uint64_t decayed = f->typical_ns - f->typical_ns / SMOOTHING;
    f->typical_ns = ns > decayed ? ns : decayed ? decayed : 1;
}

unsigned function_window(const struct function *f)
{
    uint64_t extra = f->typical_ns ? PREFETCH_NS / f->typical_ns : 0;
    return extra < CALL_WINDOW_MAX ? (unsigned)extra + 1 : CALL_WINDOW_MAX;
}

void call_queue_init(struct call_queue *q, void (*reply)(struct call_queue *, struct sticky_frame))
{
    *q = (struct call_queue){.reply = reply};
    list_init(&q->waiting);
}

void call_queue_add(struct call_queue *q, struct function *f, uint64_t id, struct slice arguments)
{
    struct call *call = xmalloc(sizeof *call + arguments.len);
    *call = (struct call){.queue = q, .function = f, .id = id, .size = arguments.len};
    memcpy(call->arguments, arguments.data, arguments.len);
    f->references++;
    q->count++;
    q->bytes += call->size;
    list_append(&q->waiting, &call->link);
}

void call_queue_fail_waiting(struct call_queue *q, enum sticky_failure failure, struct slice text)
{
    list_foreach_entry(struct call, call, &q->waiting, link)
        call_finish(call, STICKY_FAILED, failure, text);
}

struct call *call_first(const struct list *calls)
{
    return list_empty(calls) ? NULL : container_of(calls->next, struct call, link);
}

struct call *call_find(const struct list *calls, const struct call_queue *q, uint64_t id)
{
    list_foreach_entry(struct call, call, calls, link)
        if (call->id == id && call->queue == q)
            return call;
    return NULL;
}

void call_finish(struct call *call, enum sticky_frame_type type, uint64_t value, struct slice data)
{
    struct call_queue *q = call->queue;
    assert(q->count > 0 && q->bytes >= call->size);
    list_remove(&call->link);
    q->count--;
    q->bytes -= call->size;
    q->reply(q, (struct sticky_frame){type, call->id, value, data});
    function_release(call->function);
    free(call);
}

void call_fail(struct call *call, enum sticky_failure failure, const char *text)
{
    call_finish(call, STICKY_FAILED, failure, (struct slice){text, strlen(text)});
}

void call_requeue(struct call *call)
{
    if (call->cancelled) {
        call_fail(call, STICKY_FAIL_CANCELLED, "the call was cancelled");
        return;
    }
    list_remove(&call->link);
    list_prepend(&call->queue->waiting, &call->link);
}
