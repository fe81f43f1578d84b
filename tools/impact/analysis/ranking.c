/* Distance follows the changed values (value_flow.c), and otherwise the recorded calls
 * (call_distance.c). Where no call leads to a function, and in traces of version 1, which have no
 * calls, it is estimated from the order of events instead.
 *
 * An anchor is where the change enters a process: a selected function, or the first message that
 * carries it. Functions that are first seen soon after an anchor are likely to consume its results,
 * and those entered shortly before it that outlast it are likely to be its callers. */
#include "impact/analysis/ranking.h"

#include <string.h>

#include "base/alloc.h"
#include "base/formats/number.h"
#include "impact/analysis/call_distance.h"
#include "impact/analysis/value_flow.h"

#define CALLER_STEP 2 /* such a function may be a helper that merely ran before and after */
#define MESSAGE_STEP 1
#define CALLS_MESSAGE_STEP 2
#define UNCONNECTED_STEP 20 /* added to the estimate if there are calls */
#define WIDENED_STEP 10     /* the dependence is possible, but was not seen */
#define NEW_VALUES_STEP 8   /* the function's samples have no changed value, but new ones */
#define OLD_VALUES_STEP 14  /* they have only values from before the change, or none */
#define FAR (SIZE_MAX / 2)

struct entry {
    struct ranked_function *ranked;
    uint64_t time;
};

/* The process's clock is coarse, so times can be equal. Then a first entry precedes the last
 * events that share its tick, and inner functions end before outer ones. */
static int compare_time(const void *left, const void *right)
{
    const struct entry *a = left, *b = right;
    if (a->time != b->time)
        return COMPARE(a->time, b->time);
    bool a_enters = a->time == a->ranked->function->first;
    bool b_enters = b->time == b->ranked->function->first;
    if (a_enters != b_enters)
        return a_enters ? -1 : 1;
    int order = COMPARE(a->ranked->function, b->ranked->function);
    return a_enters ? order : -order;
}

static void lower_to(struct ranked_function *r, size_t distance)
{
    r->distance = distance < r->distance ? distance : r->distance;
}

static size_t count_messages(const struct arrival *arrival)
{
    size_t count = 0;
    for (; arrival->previous; arrival = arrival->previous)
        count++;
    return count;
}

/* Counts functions in the order in which they are first known to run after the arrival. */
static void measure_forward(struct entry *entries, size_t count, uint64_t arrival, size_t base)
{
    for (size_t i = 0; i < count; i++) {
        const struct recorded_function *f = entries[i].ranked->function;
        entries[i].time = f->first >= arrival ? f->first : f->last;
    }
    qsort(entries, count, sizeof *entries, compare_time);
    for (size_t i = 0, distance = base; i < count; i++) {
        distance = entries[i].ranked->function->selected ? 0 : distance + 1;
        lower_to(entries[i].ranked, distance);
    }
}

static void measure_backward(struct entry *entries, size_t count, uint64_t arrival, size_t base)
{
    for (size_t i = 0; i < count; i++)
        entries[i].time = entries[i].ranked->function->first;
    qsort(entries, count, sizeof *entries, compare_time);
    uint64_t until = 0; /* the end of the nearest anchor */
    size_t distance = FAR;
    bool passed_arrival = false;
    for (size_t i = count; i-- > 0;) {
        const struct recorded_function *f = entries[i].ranked->function;
        if (f->first < arrival && !passed_arrival && base < distance) {
            distance = base;
            until = 0;
        }
        passed_arrival = f->first < arrival;
        if (f->selected) {
            distance = 0;
            until = f->last;
        } else if (f->last >= until) {
            distance += CALLER_STEP;
            lower_to(entries[i].ranked, distance);
        }
    }
}

static void measure_calls(const struct recording *r, const struct arrival *arrival, size_t base,
                          struct ranked_function *ranked, size_t count)
{
    autofree size_t *distances =
        call_distance_measure(r, arrival, base, ranked->verdict == VERDICT_OBSERVED);
    for (size_t i = 0; i < count; i++) {
        ranked[i].distance += UNCONNECTED_STEP;
        ranked[i].has_calls = true;
        lower_to(&ranked[i], distances[ranked[i].function - r->functions]);
    }
}

/* Appends the process's functions that have this verdict. Returns how many. */
static size_t rank_process(const struct graph *g, const struct impact *impact, size_t process,
                           enum verdict verdict, struct ranked_function *out)
{
    const struct recording *r = &g->processes->items[process];
    const struct arrival *arrival =
        verdict == VERDICT_WIDENED ? &impact->widened[process] : &impact->observed[process];
    autofree struct entry *entries = xcalloc(r->function_count + 1, sizeof *entries);
    size_t count = 0;
    for (const struct recorded_function *f = r->functions; f < r->functions + r->function_count;
         f++) {
        if (impact_verdict(impact, process, f) != verdict)
            continue;
        out[count] = (struct ranked_function){
            .function = f, .process = process, .distance = FAR, .verdict = verdict};
        entries[count].ranked = &out[count];
        count++;
    }
    size_t messages = count_messages(arrival), base = verdict == VERDICT_WIDENED ? WIDENED_STEP : 0;
    measure_forward(entries, count, arrival->time, base + MESSAGE_STEP * messages);
    measure_backward(entries, count, arrival->time, base + MESSAGE_STEP * messages);
    if (count && r->version > 1)
        measure_calls(r, arrival, base + CALLS_MESSAGE_STEP * messages, out, count);
    return count;
}

static void weigh_values(struct ranked_function *r, const struct value_evidence *evidence)
{
    if (r->function->selected || !evidence->is_sampled)
        return;
    r->distance += evidence->has_new_values ? NEW_VALUES_STEP : OLD_VALUES_STEP;
    if (evidence->distance != VALUE_DISTANCE_NONE)
        lower_to(r, evidence->distance);
}

static int compare_distance(const void *left, const void *right)
{
    const struct ranked_function *a = left, *b = right;
    if (a->distance != b->distance)
        return COMPARE(a->distance, b->distance);
    if (a->process != b->process)
        return COMPARE(a->process, b->process);
    /* A caller is entered before its callees. In the estimate, a later function is a consumer. */
    return a->has_calls ? COMPARE(a->function, b->function) : COMPARE(b->function, a->function);
}

static int compare_position(const void *left, const void *right)
{
    const struct ranked_function *a = left, *b = right;
    return a->process != b->process ? COMPARE(a->process, b->process)
                                    : COMPARE(a->function, b->function);
}

static int compare_functions(const struct recorded_function *a, const struct recorded_function *b)
{
    if (a->line != b->line)
        return COMPARE(a->line, b->line);
    int order = strcmp(a->name, b->name);
    return order ? order : strcmp(a->file, b->file);
}

static int compare_function_and_rank(const void *left, const void *right)
{
    const struct ranked_function *a = left, *b = right;
    int order = compare_functions(a->function, b->function);
    return order ? order : COMPARE(a->rank, b->rank);
}

static void number_rows(struct ranked_function *ranked, size_t count)
{
    /* For each rank, how many distinct functions have that rank or a better one. */
    autofree size_t *rows = xcalloc(count + 1, sizeof *rows);
    qsort(ranked, count, sizeof *ranked, compare_function_and_rank);
    for (size_t i = 0, nearest = 0; i < count; i++) {
        if (compare_functions(ranked[nearest].function, ranked[i].function))
            nearest = i;
        ranked[i].row = ranked[nearest].rank;
        rows[ranked[i].row] = 1;
    }
    for (size_t rank = 1; rank <= count; rank++)
        rows[rank] += rows[rank - 1];
    for (size_t i = 0; i < count; i++)
        ranked[i].row = rows[ranked[i].row];
}

struct ranked_function *ranking_compute(const struct graph *g, const struct impact *impact,
                                        size_t *ret_count)
{
    size_t total = 0, count = 0;
    for (size_t p = 0; p < g->processes->count; p++)
        total += g->processes->items[p].function_count;
    struct ranked_function *ranked = xcalloc(total + 1, sizeof *ranked);
    autofree struct value_evidence *evidence = value_flow_measure(g->processes, impact);
    for (size_t p = 0, first = 0; p < g->processes->count; p++) {
        const struct recording *r = &g->processes->items[p];
        size_t i = count;
        count += rank_process(g, impact, p, VERDICT_OBSERVED, ranked + count);
        count += rank_process(g, impact, p, VERDICT_WIDENED, ranked + count);
        for (; i < count; i++)
            weigh_values(&ranked[i],
                         &evidence[first + (size_t)(ranked[i].function - r->functions)]);
        first += r->function_count;
    }
    qsort(ranked, count, sizeof *ranked, compare_distance);
    for (size_t i = 0; i < count; i++)
        ranked[i].rank = i + 1;
    number_rows(ranked, count);
    qsort(ranked, count, sizeof *ranked, compare_position);
    *ret_count = count;
    return ranked;
}

static int compare_pointed(const void *left, const void *right)
{
    return compare_functions(*(const struct recorded_function *const *)left,
                             *(const struct recorded_function *const *)right);
}

size_t ranking_count_functions(const struct recordings *all)
{
    size_t total = 0, distinct = 0;
    for (size_t p = 0; p < all->count; p++)
        total += all->items[p].function_count;
    autofree const struct recorded_function **functions = xcalloc(total + 1, sizeof *functions);
    for (size_t p = 0, n = 0; p < all->count; p++)
        for (size_t i = 0; i < all->items[p].function_count; i++)
            functions[n++] = &all->items[p].functions[i];
    qsort(functions, total, sizeof *functions, compare_pointed);
    for (size_t i = 0; i < total; i++)
        distinct += !i || compare_functions(functions[i - 1], functions[i]);
    return distinct;
}
