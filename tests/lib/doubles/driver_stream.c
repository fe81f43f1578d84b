/* TEST DOUBLE of libcuda.so.1: streams, events and graph capture.
 *
 * A copy to pinned memory, and a copy or memset on a created stream, happen as late as CUDA allows:
 * when something waits for them, queries them or must follow them. Code that forgets to synchronize
 * therefore always sees old data.
 *
 * A capturing stream records its transfers in a graph instead. Waiting for it or for its context
 * fails, and invalidates the capture. So does any wait by the capturing thread, unless the capture
 * is relaxed.
 *
 * driver.mutex guards everything here. Streams and graphs are never freed, because events and
 * transfers may outlive them.
 */
#include "driver.h"

#define PENDING_MAX 4096 /* beyond it, the GPU catches up */

struct operation {
    struct operation *next;
    struct transfer transfer;
    CUstream stream;
    uint64_t number;
};

struct CUgraph_st {
    CUgraph next;
    CUstream origin;
    CUstreamCaptureStatus status;
    CUstreamCaptureMode mode;
    pthread_t thread;
    struct operation *operations;
};

struct CUevent_st {
    CUstream stream; /* NULL until it is recorded */
    uint64_t number; /* of the last operation before it */
    CUgraph capture;
};

static struct operation *pending;
static uint64_t submitted;
static CUgraph captures; /* in progress */

static CUresult unlock(CUresult result)
{
    pthread_mutex_unlock(&driver.mutex);
    return result;
}

static CUstream resolve(CUstream stream)
{
    return stream > CU_STREAM_PER_THREAD ? stream : &current_context->default_stream;
}

static bool is_default(CUstream stream)
{
    return stream == &stream->context->default_stream;
}

static CUgraph capture_of(CUstream stream)
{
    return stream->capture && stream->capture->status ? stream->capture : NULL;
}

/* The default stream and the blocking streams of its context wait for each other. */
static bool are_ordered(CUstream a, CUstream b)
{
    bool are_blocking = !((a->flags | b->flags) & CU_STREAM_NON_BLOCKING);
    return a == b || (a->context == b->context && are_blocking && (is_default(a) || is_default(b)));
}

/* Performs the operations up to number `last`. NULL matches any context or stream. */
static void complete(CUcontext context, CUstream stream, uint64_t last)
{
    for (struct operation **link = &pending, *o; (o = *link) && o->number <= last;) {
        if ((context && o->stream->context != context) ||
            (stream && !are_ordered(o->stream, stream))) {
            link = &o->next;
            continue;
        }
        memory_transfer(&o->transfer);
        *link = o->next;
        free(o);
    }
}

void stream_complete_all(void)
{
    complete(NULL, NULL, submitted);
}

CUresult stream_complete_for_launch(CUstream stream)
{
    REQUIRE(!capture_of(resolve(stream)), CUDA_ERROR_STREAM_CAPTURE_UNSUPPORTED);
    complete(NULL, resolve(stream), submitted);
    return CUDA_SUCCESS;
}

/* Returns the length of the list. */
static size_t append(struct operation **link, CUstream stream, const struct transfer *transfer)
{
    size_t length = 1;
    for (; *link; link = &(*link)->next)
        length++;
    *link = malloc(sizeof **link);
    **link = (struct operation){NULL, *transfer, stream, ++submitted};
    return length;
}

void stream_submit(CUstream stream, const struct transfer *transfer)
{
    stream = resolve(stream);
    if (capture_of(stream)) {
        append(&stream->capture->operations, stream, transfer);
    } else if (transfer->is_pageable || (is_default(stream) && !transfer->to_pinned)) {
        complete(NULL, stream, submitted);
        memory_transfer(transfer);
    } else if (append(&pending, stream, transfer) > PENDING_MAX) {
        stream_complete_all();
    }
}

/* ---- waiting ---- */

/* `stream` is NULL for the whole context. */
static CUresult catch_up(CUstream stream)
{
    CUresult result = CUDA_SUCCESS;
    TRY(lock_running());
    for (CUgraph g = captures; g; g = g->next) {
        bool is_awaited = stream ? stream->capture == g : g->origin->context == current_context;
        bool is_strict = g->mode != CU_STREAM_CAPTURE_MODE_RELAXED;
        if (is_awaited || (is_strict && pthread_equal(g->thread, pthread_self()))) {
            g->status = CU_STREAM_CAPTURE_STATUS_INVALIDATED;
            result = CUDA_ERROR_STREAM_CAPTURE_UNSUPPORTED;
        }
    }
    if (!result)
        complete(stream ? NULL : current_context, stream, submitted);
    return unlock(result);
}

CUresult stream_wait(CUstream stream)
{
    TRY(wait_for_work());
    return catch_up(resolve(stream));
}

CUresult stream_wait_for_context(void)
{
    TRY(wait_for_work());
    return catch_up(NULL);
}

CUresult cuStreamQuery(CUstream stream)
{
    ENTER_CONTEXT();
    REQUIRE(now_ns() >= driver.busy_until_ns, CUDA_ERROR_NOT_READY);
    return catch_up(resolve(stream));
}

/* ---- streams and events ---- */

CUresult cuStreamCreateWithPriority(CUstream *ret, unsigned flags, int priority)
{
    ENTER_CONTEXT();
    *ret = malloc(sizeof **ret);
    **ret = (struct CUstream_st){current_context, flags, priority, NULL};
    return CUDA_SUCCESS;
}

CUresult cuStreamGetPriority(CUstream stream, int *ret)
{
    ENTER_CONTEXT();
    *ret = resolve(stream)->priority;
    return CUDA_SUCCESS;
}

CUresult cuEventCreate(CUevent *ret, unsigned flags)
{
    ENTER_CONTEXT();
    *ret = calloc(1, sizeof **ret);
    return CUDA_SUCCESS;
}

CUresult cuEventRecord(CUevent event, CUstream stream)
{
    ENTER_CONTEXT();
    REQUIRE(event, CUDA_ERROR_INVALID_HANDLE);
    TRY(lock_running());
    *event = (struct CUevent_st){resolve(stream), submitted, capture_of(resolve(stream))};
    return unlock(CUDA_SUCCESS);
}

/* A stream that waits for a captured event joins the capture. `waiter` is NULL for the host. */
static CUresult reach_event(CUevent event, CUstream waiter)
{
    REQUIRE(event, CUDA_ERROR_INVALID_HANDLE);
    TRY(lock_running());
    if (waiter && event->capture)
        waiter->capture = event->capture;
    else if (event->stream)
        complete(NULL, event->stream, event->number);
    return unlock(CUDA_SUCCESS);
}

CUresult cuEventQuery(CUevent event)
{
    ENTER_CONTEXT();
    REQUIRE(now_ns() >= driver.busy_until_ns, CUDA_ERROR_NOT_READY);
    return reach_event(event, NULL);
}

CUresult cuEventSynchronize(CUevent event)
{
    trace(__func__);
    TRY(wait_for_work());
    return reach_event(event, NULL);
}

CUresult cuStreamWaitEvent(CUstream stream, CUevent event, unsigned flags)
{
    ENTER_CONTEXT();
    return reach_event(event, resolve(stream));
}

/* ---- graphs; an executable graph is its graph ---- */

CUresult cuStreamBeginCapture_v2(CUstream stream, CUstreamCaptureMode mode)
{
    ENTER_CONTEXT();
    REQUIRE(!is_default(resolve(stream)), CUDA_ERROR_STREAM_CAPTURE_UNSUPPORTED);
    TRY(lock_running());
    if (capture_of(stream))
        return unlock(CUDA_ERROR_ILLEGAL_STATE);
    stream->capture = malloc(sizeof *stream->capture);
    *stream->capture = (struct CUgraph_st){
        captures, stream, CU_STREAM_CAPTURE_STATUS_ACTIVE, mode, pthread_self(), NULL};
    captures = stream->capture;
    return unlock(CUDA_SUCCESS);
}

CUresult cuStreamEndCapture(CUstream stream, CUgraph *ret)
{
    ENTER_CONTEXT();
    TRY(lock_running());
    CUgraph *link = &captures;
    while (*link && (*link)->origin != stream)
        link = &(*link)->next;
    CUgraph graph = *link;
    if (!graph)
        return unlock(CUDA_ERROR_ILLEGAL_STATE);
    *link = graph->next;
    *ret = graph->status == CU_STREAM_CAPTURE_STATUS_ACTIVE ? graph : NULL;
    graph->status = CU_STREAM_CAPTURE_STATUS_NONE;
    return unlock(*ret ? CUDA_SUCCESS : CUDA_ERROR_STREAM_CAPTURE_INVALIDATED);
}

static CUresult find_capture(CUstream stream, CUstreamCaptureStatus *status, CUgraph *ret)
{
    TRY(lock_running());
    *ret = capture_of(stream);
    *status = *ret ? (*ret)->status : CU_STREAM_CAPTURE_STATUS_NONE;
    for (CUgraph g = captures; g; g = g->next)
        if (is_default(stream) && are_ordered(stream, g->origin))
            return unlock(CUDA_ERROR_STREAM_CAPTURE_IMPLICIT);
    return unlock(CUDA_SUCCESS);
}

CUresult cuStreamIsCapturing(CUstream stream, CUstreamCaptureStatus *status)
{
    ENTER_CONTEXT();
    return find_capture(resolve(stream), status, &(CUgraph){NULL});
}

CUresult cuStreamGetCaptureInfo_v3(CUstream stream, CUstreamCaptureStatus *status, cuuint64_t *id,
                                   CUgraph *graph, const CUgraphNode **dependencies,
                                   const CUgraphEdgeData **edges, size_t *count)
{
    CUgraph found;
    ENTER_CONTEXT();
    TRY(find_capture(resolve(stream), status, &found));
    if (id)
        *id = (uintptr_t)found;
    if (graph)
        *graph = found;
    if (count)
        *count = 0;
    return CUDA_SUCCESS;
}

CUresult cuGraphLaunch(CUgraphExec graph, CUstream stream)
{
    trace(__func__);
    TRY(submit_work());
    REQUIRE(graph, CUDA_ERROR_INVALID_VALUE);
    TRY(lock_running());
    for (struct operation *o = ((CUgraph)graph)->operations; o; o = o->next)
        stream_submit(stream, &o->transfer);
    return unlock(CUDA_SUCCESS);
}
