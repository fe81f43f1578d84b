/* Outputs from a journal, for a server that writes the notebook itself. */
#include "gateway/notebooks/merge_collect.h"

#include "base/alloc.h"
#include "gateway/notebooks/merge_int.h"

#define STEP_BYTES ((size_t)1 << 20)

static json_t *describe(const struct exec *x)
{
    json_t *outputs = x->fold ? json_deep_copy(nb_cell_outputs(x->fold)) : json_array();
    return json_pack("{s:s,s:s,s:o,s:o?,s:b,s:s,s:s}", "id", x->cell_id, "msg_id", x->msg_id,
                     "outputs", outputs, "execution_count",
                     x->count ? json_integer(x->count) : NULL, "done", x->done, "source_sha256",
                     x->source, "previous_sha256", x->previous);
}

/* The last execution is always read again, because threads may add to its output. */
static uint64_t next_start(const struct track *t)
{
    list_foreach(it, &t->execs)
    {
        const struct exec *x = container_of(it, struct exec, link);
        if (!x->done || it == t->execs.prev)
            return x->first;
    }
    return t->next;
}

int merge_collect(const char *dir, uint64_t from, int64_t since_us, json_t **ret, struct err *e)
{
    struct track *t = track_new(xstrdup(dir), from);
    int rc = 1;
    while (rc > 0 && track_bytes(t) < MERGE_MEMORY)
        rc = track_advance(t, STEP_BYTES, e);
    if (rc < 0) {
        track_free(t);
        return rc;
    }
    uint64_t next = next_start(t);
    int truncated = rc > 0 && next <= from; /* reading it again would get no further */
    json_t *cells = json_array();
    list_foreach_entry(struct exec, x, &t->execs, link) {
        x->done |= truncated;
        if (x->started && (!x->done || truncated || x->changed_us >= since_us))
            json_array_append_new(cells, describe(x));
    }
    *ret = json_pack("{s:o,s:I,s:I,s:b}", "cells", cells, "next",
                     (json_int_t)(truncated ? t->next : next), "head", (json_int_t)(t->next - 1),
                     "truncated", truncated);
    track_free(t);
    return 0;
}
