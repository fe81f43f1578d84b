#include "simulator/engine/trace_builder.h"

#include <assert.h>
#include <string.h>

#include "base/alloc.h"
#include "base/formats/number.h"

struct trace_session {
    int64_t order; /* the identifier if it is a number; others follow in order of appearance */
    uint32_t index;
    char *id;
};

void trace_builder_init(struct trace_builder *b)
{
    *b = (struct trace_builder){.session_indexes = json_object(),
                                .user_indexes = json_object(),
                                .notes = BUF_INIT(BUF_DEFAULT_MAX)};
}

/* Numbers distinct names from 0. Names are opaque bytes in any encoding. */
static uint32_t intern(json_t *indexes, const char *name)
{
    const json_t *found = json_object_get(indexes, name);
    if (found)
        return (uint32_t)json_integer_value(found);
    uint32_t index = (uint32_t)json_object_size(indexes);
    json_object_set_new_nocheck(indexes, name, json_integer(index));
    return index;
}

/* The value of an identifier like "17" or "17.0", or -1. */
static int64_t numeric_id(const char *id)
{
    char *end;
    double number = strtod(id, &end);
    bool whole = !*end && number >= 0 && number <= UINT32_MAX && number == (uint32_t)number;
    /* "12e3" is more likely part of a hash. */
    return whole && (!strpbrk(id, "eExX") || strpbrk(id, ".+")) ? (int64_t)number : -1;
}

static uint32_t find_session(struct trace_builder *b, const char *id, bool shared)
{
    int64_t number = shared ? numeric_id(id) : -1;
    uint32_t index = b->session_count;
    if (shared) {
        autofree char *key = number < 0 ? xstrdup(id) : xasprintf("%lld", (long long)number);
        index = intern(b->session_indexes, key);
    }
    if (index == b->session_count)
        b->sessions[b->session_count++] =
            (struct trace_session){.order = number < 0 ? (1LL << 32) + index : number,
                                   .index = index,
                                   .id = *id ? xstrdup(id) : xasprintf("%u", index)};
    return index;
}

int trace_builder_add(struct trace_builder *b, struct trace_cell cell, struct trace_names names,
                      struct err *e)
{
    if (b->trace.n == TRACE_CELLS_MAX)
        return err_set(e, ERR_TOO_LARGE, "the trace has more than %d cells", TRACE_CELLS_MAX);
    if (b->trace.n == b->capacity) {
        b->capacity = 2 * b->capacity + 256;
        b->trace.cells = xrealloc(b->trace.cells, b->capacity * sizeof *b->trace.cells);
        b->sessions = xrealloc(b->sessions, b->capacity * sizeof *b->sessions);
    }
    cell.session = find_session(b, names.session, names.shared);
    cell.user = names.user ? intern(b->user_indexes, names.user) : 0;
    b->trace.cells[b->trace.n++] = cell;
    return 0;
}

void trace_builder_note(struct trace_builder *b, const char *note)
{
    buf_add(&b->notes, "%s\n", note);
}

static int by_session_order(const void *a, const void *b)
{
    const struct trace_session *x = a, *y = b;
    return COMPARE(x->order, y->order);
}

/* Numbers the sessions by identifier and moves the identifiers to the trace. */
static void rank_sessions(struct trace_builder *b)
{
    autofree uint32_t *ranks = xcalloc(b->session_count, sizeof *ranks);
    qsort(b->sessions, b->session_count, sizeof *b->sessions, by_session_order);
    b->trace.session_ids = xcalloc(b->session_count, sizeof *b->trace.session_ids);
    for (uint32_t i = 0; i < b->session_count; i++) {
        ranks[b->sessions[i].index] = i;
        b->trace.session_ids[i] = STEAL(b->sessions[i].id);
    }
    for (uint32_t i = 0; i < b->trace.n; i++)
        b->trace.cells[i].session = ranks[b->trace.cells[i].session];
}

void trace_builder_finish(struct trace_builder *b, uint64_t seed, struct trace *ret)
{
    assert(b->trace.n > 0);
    rank_sessions(b);
    b->trace.users = (uint32_t)json_object_size(b->user_indexes);
    b->trace.notes = b->notes.len ? buf_steal(&b->notes) : NULL;
    trace_order(&b->trace, b->spread_us, seed);
    assert(b->trace.sessions == b->session_count);
    *ret = b->trace;
    b->trace = (struct trace){0};
}

void trace_builder_free(struct trace_builder *b)
{
    for (uint32_t i = 0; i < b->session_count; i++)
        free(b->sessions[i].id);
    free(b->sessions);
    json_decref(b->session_indexes);
    json_decref(b->user_indexes);
    buf_free(&b->notes);
    trace_free(&b->trace);
}
