/* Dijkstra's algorithm on the call graph, with costs that follow how values usually move. A result
 * goes to the caller, and from there to further callers. A function passes what it holds to the
 * functions that it calls next, which do not return it to their other callers. Calls that ended
 * before the change reached their function are ignored.
 *
 * The costs are estimates, for where no samples show the values. They affect only a set's order. */
#include "impact/analysis/call_distance.h"

#include <assert.h>

#include "base/alloc.h"

#define RETURN_STEP 1
#define CALL_STEP 1
#define LATER_CALL_STEP 2 /* for each new callee that came first */
#define REPEATED_STEP 8   /* the same call was also made before the change */
#define SIBLING_STEP 4    /* a caller need not hand one callee's result to another */
#define HANDLER_STEP 8    /* a function that processes a message rarely returns it */

enum role { ROLE_CHANGED, ROLE_CALLER, ROLE_RECEIVER, ROLE_CALLEE };

struct visit {
    size_t distance;
    uint64_t since; /* when the function may first hold a changed value */
    uint32_t function;
    enum role role;
};

/* For function f, `calls[first[f]]` to `calls[first[f + 1] - 1]`, in order of first call. */
struct call_index {
    const struct recorded_call **calls;
    size_t *first;
};

/* The number `function_count` stands for unrecorded code, which calls the entry points. */
struct search {
    const struct recording *recording;
    struct call_index by_caller, by_callee;
    struct visit *heap;
    size_t pending;
    uint8_t *roles; /* for each function, a bit for each role in which it was visited */
};

static struct call_index index_calls(const struct recording *r, bool by_caller)
{
    struct call_index index = {xcalloc(r->call_count + 1, sizeof *index.calls),
                               xcalloc(r->function_count + 2, sizeof *index.first)};
    for (size_t i = 0; i < r->call_count; i++)
        index.first[by_caller ? r->calls[i].caller : r->calls[i].callee]++;
    for (size_t i = 0; i <= r->function_count; i++)
        index.first[i + 1] += index.first[i];
    for (size_t i = r->call_count; i-- > 0;) {
        const struct recorded_call *call = &r->calls[i];
        index.calls[--index.first[by_caller ? call->caller : call->callee]] = call;
    }
    return index;
}

static bool precedes(const struct visit *a, const struct visit *b)
{
    return a->distance != b->distance ? a->distance < b->distance : a->since < b->since;
}

static void push_visit(struct search *s, struct visit visit)
{
    ARRAY_RESERVE(s->heap, s->pending);
    size_t i = s->pending++;
    for (; i && precedes(&visit, &s->heap[(i - 1) / 2]); i = (i - 1) / 2)
        s->heap[i] = s->heap[(i - 1) / 2];
    s->heap[i] = visit;
}

static struct visit pop_visit(struct search *s)
{
    assert(s->pending);
    struct visit nearest = s->heap[0], last = s->heap[--s->pending];
    size_t i = 0;
    for (size_t child = 1; child < s->pending; i = child, child = 2 * i + 1) {
        child += child + 1 < s->pending && precedes(&s->heap[child + 1], &s->heap[child]);
        if (!precedes(&s->heap[child], &last))
            break;
        s->heap[i] = s->heap[child];
    }
    s->heap[i] = last;
    return nearest;
}

/* Returns whether any is called for the first time. */
static bool visit_callees(struct search *s, const struct visit *v)
{
    const struct call_index *index = &s->by_caller;
    size_t next = v->distance + CALL_STEP + (v->role == ROLE_CALLER ? SIBLING_STEP : 0);
    size_t repeated = next + REPEATED_STEP;
    bool found = false;
    for (size_t i = index->first[v->function]; i < index->first[v->function + 1]; i++) {
        const struct recorded_call *call = index->calls[i];
        if (call->last < v->since || s->roles[call->callee])
            continue;
        if (call->first < v->since) {
            push_visit(s, (struct visit){repeated, v->since, call->callee, ROLE_CALLEE});
        } else {
            push_visit(s, (struct visit){next, call->first, call->callee, ROLE_CALLEE});
            next += LATER_CALL_STEP;
            found = true;
        }
    }
    return found;
}

static void visit_callers(struct search *s, const struct visit *v, size_t step, enum role role)
{
    const struct call_index *index = &s->by_callee;
    for (size_t i = index->first[v->function]; i < index->first[v->function + 1]; i++) {
        const struct recorded_call *call = index->calls[i];
        uint64_t since = call->first > v->since ? call->first : v->since;
        if (call->last >= v->since)
            push_visit(s, (struct visit){v->distance + step, since, call->caller, role});
    }
}

static void visit_neighbours(struct search *s, const struct visit *v)
{
    bool has_new_callees = visit_callees(s, v);
    if (v->role == ROLE_RECEIVER)
        visit_callers(s, v, has_new_callees ? HANDLER_STEP : RETURN_STEP, ROLE_RECEIVER);
    else if (v->role != ROLE_CALLEE)
        visit_callers(s, v, RETURN_STEP, ROLE_CALLER);
}

/* Starts at the functions that had used the message's channel by then, and still ran. */
static void start_at_message(struct search *s, const struct arrival *arrival, size_t base)
{
    const struct recording *r = s->recording;
    struct visit visit = {base, arrival->threshold, (uint32_t)r->function_count, ROLE_RECEIVER};
    bool found = false;
    for (size_t i = 0; i < r->use_count; i++) {
        const struct recorded_call *use = &r->uses[i];
        if (use->callee != arrival->receiver->number || use->first > arrival->time ||
            r->functions[use->caller].last < arrival->threshold)
            continue;
        push_visit(s, (struct visit){base, visit.since, use->caller, ROLE_RECEIVER});
        found = true;
    }
    if (!found)
        push_visit(s, visit);
}

size_t *call_distance_measure(const struct recording *r, const struct arrival *arrival, size_t base,
                              bool from_selected)
{
    autofree uint8_t *roles = xcalloc(r->function_count + 1, sizeof *roles);
    struct search s = {.recording = r,
                       .by_caller = index_calls(r, true),
                       .by_callee = index_calls(r, false),
                       .roles = roles};
    size_t *distances = xcalloc(r->function_count + 1, sizeof *distances);
    for (uint32_t f = 0; f < r->function_count; f++) {
        distances[f] = CALL_DISTANCE_NONE;
        if (from_selected && r->functions[f].selected)
            push_visit(&s, (struct visit){0, r->functions[f].first, f, ROLE_CHANGED});
    }
    if (arrival->receiver)
        start_at_message(&s, arrival, base);
    while (s.pending) {
        struct visit v = pop_visit(&s);
        if (roles[v.function] & 1U << v.role)
            continue;
        if (!roles[v.function])
            distances[v.function] = v.distance;
        roles[v.function] |= 1U << v.role;
        visit_neighbours(&s, &v);
    }
    free(s.by_caller.calls);
    free(s.by_caller.first);
    free(s.by_callee.calls);
    free(s.by_callee.first);
    free(s.heap);
    return distances;
}
