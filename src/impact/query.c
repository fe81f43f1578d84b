/* Everything that a process does after a change has reached it is affected, so one time for each
 * process describes the result. Arrival times only increase along a path, which lets Dijkstra's
 * algorithm find the earliest ones. */
#include "impact/query.h"

#include <assert.h>

#include "base/alloc.h"

const struct graph_transfer *impact_first_send(const struct graph_port *port, uint64_t time)
{
    if (port->interval)
        return port->transfers->end >= time ? port->transfers : NULL;
    size_t low = 0, high = port->transfer_count;
    while (low < high) {
        size_t middle = low + (high - low) / 2;
        if (port->transfers[middle].begin < time)
            low = middle + 1;
        else
            high = middle;
    }
    return low < port->transfer_count ? &port->transfers[low] : NULL;
}

/* Returns when `port` first receives data that was sent at `time` and `offset` or later. */
static uint64_t find_receive_time(const struct graph_port *port, uint64_t time, uint64_t offset)
{
    size_t low = 0, high = port->transfer_count;
    while (low < high) {
        size_t middle = low + (high - low) / 2;
        if (port->transfers[middle].end < time || port->transfers[middle].offset <= offset)
            low = middle + 1;
        else
            high = middle;
    }
    if (low == port->transfer_count)
        return TRACE_NEVER;
    const struct graph_transfer *t = &port->transfers[low];
    if (!port->interval)
        return t->end;
    return t->begin > time ? t->begin : time;
}

static void follow_port(const struct graph *g, const struct graph_port *sender, bool widen,
                        struct arrival *arrivals)
{
    uint64_t since = arrivals[sender->process].time;
    const struct graph_transfer *send = impact_first_send(sender, since);
    if (!send)
        return;
    const struct graph_ports *all = &g->receivers;
    for (size_t i = all->first[sender->channel]; i < all->first[sender->channel + 1]; i++) {
        const struct graph_port *receiver = &all->items[i];
        if (arrivals[receiver->process].time <= since || (receiver->unobserved && !widen))
            continue;
        uint64_t time =
            find_receive_time(receiver, send->begin > since ? send->begin : since, send->offset);
        assert(time >= since);
        if (time < arrivals[receiver->process].time)
            arrivals[receiver->process] = (struct arrival){time, time, sender, receiver};
    }
}

static struct arrival *find_arrivals(const struct graph *g,
                                     const struct recorded_function *const *changed, bool widen)
{
    size_t count = g->processes->count;
    struct arrival *arrivals = xcalloc(count + 1, sizeof *arrivals);
    autofree bool *settled = xcalloc(count + 1, sizeof *settled);
    for (size_t p = 0; p <= count; p++) /* the extra entry is a sentinel */
        arrivals[p].time = arrivals[p].threshold =
            p < count && changed[p] ? changed[p]->first : TRACE_NEVER;
    for (;;) {
        size_t next = count;
        for (size_t p = 0; p < count; p++)
            if (!settled[p] && arrivals[p].time < arrivals[next].time)
                next = p;
        if (next == count)
            return arrivals;
        settled[next] = true;
        struct arrival *a = &arrivals[next];
        if (a->receiver && a->receiver->interval) /* the process's clock did not tick then */
            a->threshold = recording_tick_before(&g->processes->items[next], a->time);
        for (size_t i = g->senders.first[next]; i < g->senders.first[next + 1]; i++)
            if (widen || !g->senders.items[i].unobserved)
                follow_port(g, &g->senders.items[i], widen, arrivals);
    }
}

void impact_compute(const struct graph *g, const struct recorded_function *const *changed,
                    struct impact *ret)
{
    ret->observed = find_arrivals(g, changed, false);
    ret->widened = find_arrivals(g, changed, true);
}

void impact_free(struct impact *impact)
{
    free(impact->observed);
    free(impact->widened);
}
