/* A link may understate what precedes a receive, which only widens an impact set, but must never
 * overstate it. Bytes therefore count as sent when their call begins and as received when it has
 * returned, and a stream whose counts disagree gives no link. */
#include "impact/analysis/host_order.h"

#include <assert.h>
#include <stdbool.h>

#include "base/alloc.h"
#include "base/formats/number.h"

struct delivery {
    uint64_t sent, received; /* on the clocks of the two hosts */
};

struct host_link {
    size_t from, to;
    struct delivery *deliveries; /* both times ascend */
    size_t count;
};

static const struct trace_transfer *transfer_at(const void *element)
{
    return *(const struct trace_transfer *const *)element;
}

static int compare_begin(const void *a, const void *b)
{
    return COMPARE(transfer_at(a)->begin, transfer_at(b)->begin);
}

static int compare_end(const void *a, const void *b)
{
    return COMPARE(transfer_at(a)->end, transfer_at(b)->end);
}

/* A send that was not seen to complete may have carried any number of bytes. */
static uint64_t add_sent(uint64_t total, const struct trace_transfer *t)
{
    return t->state == TRACE_DONE ? total + t->bytes : UINT64_MAX;
}

/* Returns false if more was received than sent, as when recording began within a connection. */
static bool match_transfers(struct host_link *link, struct stream_side sent,
                            struct stream_side received)
{
    uint64_t sent_bytes = 0, received_bytes = 0;
    size_t begun = 0;
    for (size_t i = 0; i < received.count; i++) {
        const struct trace_transfer *t = received.transfers[i];
        received_bytes += t->state == TRACE_DONE ? t->bytes : 0;
        if (received_bytes <= sent_bytes)
            continue;
        while (sent_bytes < received_bytes && begun < sent.count)
            sent_bytes = add_sent(sent_bytes, sent.transfers[begun++]);
        if (sent_bytes < received_bytes)
            return false;
        link->deliveries[link->count++] =
            (struct delivery){sent.transfers[begun - 1]->begin, t->end};
    }
    return true;
}

void host_order_add_stream(struct host_order *order, struct stream_side sent,
                           struct stream_side received)
{
    assert(sent.host != received.host);
    struct host_link link = {sent.host, received.host,
                             xcalloc(received.count + 1, sizeof *link.deliveries), 0};
    qsort(sent.transfers, sent.count, sizeof *sent.transfers, compare_begin);
    qsort(received.transfers, received.count, sizeof *received.transfers, compare_end);
    if (!match_transfers(&link, sent, received)) {
        free(link.deliveries);
        return;
    }
    ARRAY_APPEND(order->links, order->count, link);
}

/* Returns when the last bytes that arrived before `time` were sent, or 0. */
static uint64_t sent_before(const struct host_link *link, uint64_t time)
{
    size_t low = 0, high = link->count;
    while (low < high) {
        size_t middle = low + (high - low) / 2;
        if (link->deliveries[middle].received < time)
            low = middle + 1;
        else
            high = middle;
    }
    return low ? link->deliveries[low - 1].sent : 0;
}

void host_order_find_past(const struct host_order *order, uint64_t *times)
{
    for (bool raised = true; raised;) {
        raised = false;
        for (size_t i = 0; i < order->count; i++) {
            const struct host_link *link = &order->links[i];
            uint64_t sent = sent_before(link, times[link->to]);
            if (sent > times[link->from]) {
                times[link->from] = sent;
                raised = true;
            }
        }
    }
}

void host_order_free(struct host_order *order)
{
    for (size_t i = 0; i < order->count; i++)
        free(order->links[i].deliveries);
    free(order->links);
}
