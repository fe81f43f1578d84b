#include "impact/analysis/graph.h"

#include <assert.h>
#include <string.h>

#include "base/alloc.h"
#include "base/formats/number.h"

/* A channel record with the transfers that use it. */
struct end {
    const struct trace_channel *record; /* the declaration, once resolved */
    size_t process, host, number, channel;
    /* Ends are joined if these are equal. The scope is the host, or ALL_HOSTS. */
    size_t scope;
    uint64_t key;
    const struct trace_transfer **transfers;
    size_t transfer_count;
    bool standard;
    bool matched; /* a traced process is at the other end */
};

/* Cumulative bytes of a stream up to a time. */
struct progress {
    uint64_t time, bytes;
};

struct builder {
    struct graph *graph;
    struct end *ends;
    size_t end_count, stored, channel_count;
    const struct trace_transfer **transfers;
    bool has_lost_records;
};

#define ALL_HOSTS SIZE_MAX

/* ---- Ends ---- */

static bool is_interval(const struct trace_transfer *t)
{
    return t->state == TRACE_INTERVAL || t->state == TRACE_DORMANT;
}

static bool is_used(const struct recording *r, const struct trace_transfer *t)
{
    if (t->state == TRACE_DORMANT) /* a killed process may have printed since its last record */
        return r->header.finished == TRACE_NEVER &&
               r->channels[t->channel]->direction == TRACE_SEND;
    return t->state != TRACE_CANCELLED;
}

static void collect_ends(struct builder *b, size_t process, const struct trace_transfer **space)
{
    const struct recording *r = &b->graph->processes->items[process];
    struct end *ends = b->ends + b->end_count;
    for (size_t i = 0; i < r->transfer_count; i++)
        ends[r->transfers[i]->channel].transfer_count++;
    for (size_t i = 0; i < r->channel_count; i++) {
        size_t capacity = ends[i].transfer_count;
        ends[i] = (struct end){.record = r->channels[i],
                               .process = process,
                               .host = r->host,
                               .number = i,
                               .transfers = space,
                               .standard = r->channels[i]->standard};
        space += capacity;
    }
    for (size_t i = 0; i < r->transfer_count; i++) {
        struct end *end = &ends[r->transfers[i]->channel];
        if (is_used(r, r->transfers[i]))
            end->transfers[end->transfer_count++] = r->transfers[i];
    }
    b->end_count += r->channel_count;
}

static bool has_same_object(const struct end *a, const struct end *b)
{
    return a->host == b->host && a->record->object == b->record->object;
}

static int compare_object(const void *left, const void *right)
{
    const struct end *x = left, *y = right;
    const struct trace_channel *a = x->record, *b = y->record;
    if (x->host != y->host)
        return COMPARE(x->host, y->host);
    if (a->object != b->object)
        return COMPARE(a->object, b->object);
    return a->direction != b->direction ? COMPARE(a->direction, b->direction)
                                        : COMPARE(b->key, a->key);
}

/* A file's key is only its inode number, so on a single host its object is more precise. */
static void choose_key(struct end *end, bool has_one_host)
{
    const struct trace_channel *c = end->record;
    end->scope = c->spans_hosts || has_one_host ? ALL_HOSTS : end->host;
    end->key = has_one_host && c->spans_hosts && c->kind == TRACE_STORAGE ? c->object : c->key;
}

/* Gives Unix sockets the keys that their creator declared, and drops unused ends. */
static void resolve_ends(struct builder *b)
{
    struct end declared = {0};
    size_t kept = 0;
    qsort(b->ends, b->end_count, sizeof *b->ends, compare_object);
    for (size_t i = 0; i < b->end_count; i++) {
        struct end end = b->ends[i];
        if (end.record->key)
            declared = end;
        else if (declared.record && declared.record->object && has_same_object(&declared, &end) &&
                 declared.record->direction == end.record->direction)
            end.record = declared.record;
        choose_key(&end, recordings_host_count(b->graph->processes) == 1);
        if (end.transfer_count)
            b->ends[kept++] = end;
    }
    b->end_count = kept;
}

static int compare_key(const void *left, const void *right)
{
    const struct end *a = left, *b = right;
    if (a->scope != b->scope)
        return COMPARE(a->scope, b->scope);
    if (a->key != b->key)
        return COMPARE(a->key, b->key);
    return a->record->direction != b->record->direction
               ? COMPARE(a->record->direction, b->record->direction)
               : COMPARE(a->process, b->process);
}

static size_t count_same_key(const struct end *ends, size_t available)
{
    size_t n = 1;
    while (n < available && ends->key && ends[n].key == ends->key && ends[n].scope == ends->scope)
        n++;
    return n;
}

/* A socket with a traced peer in one direction has it in the other, even if nothing was read. */
static void match_ends(struct builder *b)
{
    qsort(b->ends, b->end_count, sizeof *b->ends, compare_key);
    for (size_t i = 0, n; i < b->end_count; i += n) {
        n = count_same_key(b->ends + i, b->end_count - i);
        for (size_t k = i; k < i + n; k++)
            b->ends[k].matched =
                b->ends[i].record->direction != b->ends[i + n - 1].record->direction;
    }
    qsort(b->ends, b->end_count, sizeof *b->ends, compare_object);
    for (size_t i = b->end_count; i-- > 1;) {
        struct end *send = &b->ends[i - 1];
        const struct end *next = &b->ends[i];
        if (next->matched && send->record->kind == TRACE_STREAM &&
            send->record->direction == TRACE_SEND && has_same_object(send, next))
            send->matched = true;
    }
    qsort(b->ends, b->end_count, sizeof *b->ends, compare_key);
}

/* ---- Stream positions ---- */

/* Byte counts identify messages only if they describe one connection and no read is missing. */
static bool has_exact_positions(const struct builder *b, const struct end *ends, size_t count)
{
    if (b->has_lost_records || !ends->matched)
        return false;
    for (const struct end *end = ends; end < ends + count; end++) {
        if (end->record->kind != TRACE_STREAM ||
            (end > ends && end[-1].record->direction == end->record->direction &&
             !has_same_object(end - 1, end)))
            return false;
        for (size_t i = 0; end->record->direction == TRACE_RECEIVE && i < end->transfer_count; i++)
            if (is_interval(end->transfers[i]))
                return false;
    }
    return true;
}

static int compare_progress(const void *a, const void *b)
{
    return COMPARE(((const struct progress *)a)->time, ((const struct progress *)b)->time);
}

/* Calls overlap when threads or processes share a descriptor. To stay on the safe side, bytes count
 * as sent when the call has returned, and as received when it has begun. */
static struct progress *measure_progress(const struct end *ends, size_t count,
                                         enum trace_direction direction, size_t *ret_count)
{
    size_t n = 0;
    for (size_t i = 0; i < count; i++)
        n += ends[i].transfer_count;
    struct progress *steps = xcalloc(n + 1, sizeof *steps);
    n = 0;
    for (const struct end *end = ends; end < ends + count; end++)
        for (size_t i = 0; end->record->direction == direction && i < end->transfer_count; i++) {
            const struct trace_transfer *t = end->transfers[i];
            if (direction == TRACE_RECEIVE && t->state != TRACE_PEEKED)
                steps[n++] = (struct progress){t->begin, t->bytes};
            else if (t->state == TRACE_DONE)
                steps[n++] = (struct progress){t->end + 1, t->bytes};
        }
    qsort(steps, n, sizeof *steps, compare_progress);
    for (size_t i = 1; i < n; i++)
        steps[i].bytes += steps[i - 1].bytes;
    *ret_count = n;
    return steps;
}

static uint64_t bytes_until(const struct progress *steps, size_t count, uint64_t time)
{
    size_t low = 0, high = count;
    while (low < high) {
        size_t middle = low + (high - low) / 2;
        if (steps[middle].time <= time)
            low = middle + 1;
        else
            high = middle;
    }
    return low ? steps[low - 1].bytes : 0;
}

/* ---- Ports ---- */

static int compare_begin(const void *a, const void *b)
{
    return COMPARE(((const struct graph_transfer *)a)->begin,
                   ((const struct graph_transfer *)b)->begin);
}

static int compare_end(const void *a, const void *b)
{
    return COMPARE(((const struct graph_transfer *)a)->end,
                   ((const struct graph_transfer *)b)->end);
}

static void add_port(struct builder *b, enum trace_direction direction, struct graph_port port)
{
    struct graph_ports *ports = direction == TRACE_SEND ? &b->graph->senders : &b->graph->receivers;
    ARRAY_RESERVE(ports->items, ports->count);
    port.transfers = b->graph->storage + b->stored;
    b->stored += port.transfer_count;
    qsort(port.transfers, port.transfer_count, sizeof *port.transfers,
          direction == TRACE_SEND ? compare_begin : compare_end);
    for (size_t i = 1; direction == TRACE_RECEIVE && i < port.transfer_count; i++)
        if (port.transfers[i].offset < port.transfers[i - 1].offset) /* after a peek */
            port.transfers[i].offset = port.transfers[i - 1].offset;
    ports->items[ports->count++] = port;
}

static void add_interval(struct builder *b, enum trace_direction direction, struct graph_port port,
                         uint64_t begin, uint64_t end)
{
    uint64_t finished = b->graph->processes->items[port.process].header.finished;
    bool receives = direction == TRACE_RECEIVE;
    b->graph->storage[b->stored] = (struct graph_transfer){
        begin, receives && finished < end ? finished : end, receives ? UINT64_MAX : 0};
    port.interval = true;
    port.transfer_count = 1;
    add_port(b, direction, port);
}

static void add_intervals(struct builder *b, const struct end *end, struct graph_port port)
{
    uint64_t finished = b->graph->processes->items[end->process].header.finished;
    for (size_t i = 0; i < end->transfer_count; i++) {
        const struct trace_transfer *t = end->transfers[i];
        if (!is_interval(t))
            continue;
        if (end->record->kind != TRACE_EXIT) {
            port.unobserved = true;
            add_interval(b, end->record->direction, port, t->begin, t->end);
        } else if (end->matched || finished != TRACE_NEVER) {
            port.escapes = false;
            add_interval(b, end->record->direction, port, end->matched ? t->begin : finished,
                         t->end);
        }
    }
}

/* `steps` is NULL if positions are unknown; every receive may then hold any earlier send. */
static void add_ports(struct builder *b, const struct end *end, const struct progress *steps,
                      size_t step_count)
{
    bool sends = end->record->direction == TRACE_SEND, outside = end->channel == GRAPH_OUTSIDE;
    struct graph_port port = {.label = end->record->label,
                              .process = end->process,
                              .channel = end->channel,
                              .number = end->number,
                              .unobserved = outside || end->record->kind == TRACE_STORAGE,
                              .escapes = outside && sends && !end->standard};
    add_intervals(b, end, port);
    for (size_t i = 0; i < end->transfer_count; i++) {
        const struct trace_transfer *t = end->transfers[i];
        if (is_interval(t) || (!sends && t->state == TRACE_PENDING))
            continue;
        uint64_t offset = sends ? 0 : UINT64_MAX;
        if (steps)
            offset = bytes_until(steps, step_count, sends ? t->begin : t->end) +
                     (t->state == TRACE_PEEKED ? t->bytes : 0);
        b->graph->storage[b->stored + port.transfer_count++] =
            (struct graph_transfer){t->begin, t->end, offset};
    }
    if (port.transfer_count)
        add_port(b, end->record->direction, port);
}

/* The ends are those of one connection, with the senders first. */
static void order_hosts(struct builder *b, const struct end *ends, size_t count)
{
    size_t total = 0;
    for (size_t i = 0; i < count; i++)
        total += ends[i].transfer_count;
    autofree const struct trace_transfer **transfers = xcalloc(total + 1, sizeof *transfers);
    struct stream_side sent = {ends->host, transfers, 0};
    for (size_t i = 0, at = 0; i < count; at += ends[i++].transfer_count) {
        memcpy(transfers + at, ends[i].transfers, ends[i].transfer_count * sizeof *transfers);
        sent.count += ends[i].record->direction == TRACE_SEND ? ends[i].transfer_count : 0;
    }
    struct stream_side received = {ends[count - 1].host, transfers + sent.count,
                                   total - sent.count};
    host_order_add_stream(&b->graph->host_order, sent, received);
}

static void add_channel(struct builder *b, struct end *ends, size_t count)
{
    bool shared_state =
        ends->record->kind == TRACE_STORAGE || ends->record->kind == TRACE_SEMAPHORE;
    bool two_sided = ends->record->direction != ends[count - 1].record->direction;
    if (!two_sided && (shared_state || ends->matched))
        return;
    size_t channel = two_sided ? b->channel_count++ : GRAPH_OUTSIDE;
    bool exact = has_exact_positions(b, ends, count);
    if (exact && ends->host != ends[count - 1].host)
        order_hosts(b, ends, count);
    for (int direction = TRACE_SEND; direction <= TRACE_RECEIVE; direction++) {
        size_t step_count = 0;
        autofree struct progress *steps =
            exact ? measure_progress(ends, count, direction, &step_count) : NULL;
        for (struct end *end = ends; end < ends + count; end++) {
            end->channel = channel;
            if (end->record->direction == direction)
                add_ports(b, end, steps, step_count);
        }
    }
}

static void add_lost_records(struct builder *b, size_t process)
{
    const struct recording *r = &b->graph->processes->items[process];
    struct graph_port port = {
        .label = "missing records", .process = process, .number = SIZE_MAX, .unobserved = true};
    port.channel = GRAPH_TO_LOST;
    add_interval(b, TRACE_SEND, port, r->header.started, TRACE_NEVER);
    if (r->lost_after != TRACE_NEVER)
        add_interval(b, TRACE_RECEIVE, port, r->lost_after, TRACE_NEVER);
    port.channel = GRAPH_FROM_LOST;
    add_interval(b, TRACE_RECEIVE, port, r->header.started, TRACE_NEVER);
    if (r->lost_after != TRACE_NEVER)
        add_interval(b, TRACE_SEND, port, r->lost_after, TRACE_NEVER);
}

/* A counting sort. */
static void group_ports(struct graph_ports *ports, size_t group_count, bool by_process)
{
    struct graph_port *sorted = xcalloc(ports->count + 1, sizeof *sorted);
    ports->first = xcalloc(group_count + 1, sizeof *ports->first);
    for (size_t i = 0; i < ports->count; i++)
        ports->first[by_process ? ports->items[i].process : ports->items[i].channel]++;
    for (size_t i = 0; i < group_count; i++)
        ports->first[i + 1] += ports->first[i];
    for (size_t i = ports->count; i-- > 0;) {
        const struct graph_port *port = &ports->items[i];
        sorted[--ports->first[by_process ? port->process : port->channel]] = *port;
    }
    free(ports->items);
    ports->items = sorted;
}

void graph_build(const struct recordings *processes, struct graph *ret)
{
    *ret = (struct graph){.processes = processes};
    struct builder b = {.graph = ret, .channel_count = GRAPH_FIRST_KEYED};
    size_t ends = 0, transfers = 0;
    for (size_t i = 0; i < processes->count; i++) {
        ends += processes->items[i].channel_count;
        transfers += processes->items[i].transfer_count;
        b.has_lost_records |= processes->items[i].lost_after != TRACE_NEVER;
    }
    size_t capacity = transfers + 4 * processes->count; /* see add_lost_records() */
    b.ends = xcalloc(ends + 1, sizeof *b.ends);
    b.transfers = xcalloc(transfers + 1, sizeof *b.transfers);
    ret->storage = xcalloc(capacity + 1, sizeof *ret->storage);
    for (size_t i = 0, at = 0; i < processes->count; at += processes->items[i++].transfer_count)
        collect_ends(&b, i, b.transfers + at);
    resolve_ends(&b);
    match_ends(&b);
    for (size_t i = 0, n; i < b.end_count; i += n) {
        n = count_same_key(b.ends + i, b.end_count - i);
        add_channel(&b, b.ends + i, n);
    }
    for (size_t i = 0; b.has_lost_records && i < processes->count; i++)
        add_lost_records(&b, i);
    assert(b.stored <= capacity);
    group_ports(&ret->senders, processes->count, true);
    group_ports(&ret->receivers, b.channel_count, false);
    free(b.ends);
    free(b.transfers);
}

void graph_free(struct graph *g)
{
    free(g->senders.items);
    free(g->senders.first);
    free(g->receivers.items);
    free(g->receivers.first);
    free(g->storage);
    host_order_free(&g->host_order);
}
