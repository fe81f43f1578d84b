#include "gateway/kernels/cells.h"

#include <stdlib.h>
#include <string.h>

#include "base/alloc.h"
#include "base/formats/shell_word.h"
#include "base/io/loop.h"
#include "base/log.h"
#include "history/stateask.h"
#include "history/statechan.h"
#include "journal/cellrun.h"
#include "state/tree.h"
#include "state/version.h"

#define PAUSE_MS 50 /* after the journal has grown */
#define OP_MS 30000

struct cells {
    struct gw *gw;
    char *kid, *spec, *dir;
    char *name; /* for people: the notebook, or the kernel's id */
    struct head *head;
    struct loop_timer *timer;
    int busy, again, gone;
    bool has_begun;      /* it has had the head */
    int failed;          /* the last version was not saved; said once */
    int unreplicated;    /* the last version has no replica; logged once */
    uint64_t reset;      /* journal position of the last restart on request */
    uint64_t placed;     /* ... and of the end of the last replay */
    json_int_t count;    /* cells of the branch, up to the head */
    double seconds;      /* that they took */
    struct replay *last; /* belongs to the kernel */
    /* of the job on the thread pool */
    struct cellruns *reader;
    uint64_t from;
    int found;
    struct cellrun run;
    struct store_batch *batch;
    struct chunk_id body;
    struct err e;
};

static void cells_free(struct cells *c)
{
    loop_timer_stop(c->timer);
    head_release(c->head);
    cellruns_close(c->reader);
    cellrun_free(&c->run);
    free(c->kid);
    free(c->spec);
    free(c->dir);
    free(c->name);
    free(c);
}

/* ---- what the shim says when the process has died ---- */

static void give_notice(const struct cells *c)
{
    autofree char *notebook = shell_word("%s", c->name);
    autofree char *text = xasprintf(
        "To run the %lld cell%s of this branch again, which took %.1f s: reitos replay %s",
        (long long)c->count, c->count == 1 ? "" : "s", c->seconds, notebook);
    if (c->gw->shim && !c->gone)
        shimc_call(c->gw->shim,
                   json_pack("{s:s,s:s,s:s?}", "op", "notice", "k", c->kid, "text",
                             c->count ? text : NULL),
                   OP_MS, NULL, NULL);
}

/* ---- one cell after the other ---- */

static void step(struct cells *c);
static void work_on(struct cells *c);

static void step_end(struct cells *c)
{
    c->busy = 0;
    c->gw->following--;
    if (c->again)
        step(c);
    else if (c->gone)
        cells_free(c);
}

/* What was not saved is read again when the journal grows. */
static void step_failed(struct cells *c, const struct err *e)
{
    if (!c->failed)
        log_warn("version not saved", "kernel", c->kid, "reason", e->msg, NULL);
    c->failed = 1;
    c->reader = cellruns_close(c->reader);
    step_end(c);
}

static void on_sum(void *arg, const struct err *e, json_t *answer, const struct stateask_image *i)
{
    struct cells *c = arg;
    (void)i;
    c->count = 0;
    c->seconds = 0;
    json_foreach_item(v, json_object_get(e ? NULL : answer, "versions")) {
        if (strcmp(json_get_str(v, "restore", ""), "replay") != 0)
            break;
        if (replay_omits(json_get_str(json_object_get(v, "cell"), "error", NULL)))
            continue;
        c->count++;
        c->seconds += json_number_value(json_object_get(v, "seconds"));
    }
    give_notice(c);
    work_on(c);
}

/* The kernel stands on a version that this process has not seen: how long is the way there? */
static void sum_up(struct cells *c)
{
    struct stateask_conf conf = {c->gw->loop, c->gw->store, c->gw->lineages, c->gw->data};
    autojson json_t *q = json_pack("{s:s,s:i}", "what", "history", "limit", INT32_MAX);
    stateask(&conf, head_lineage(c->head), head_version(c->head), NULL, q, on_sum, c);
}

static void on_published(void *arg, const struct err *e, uint64_t version)
{
    struct cells *c = arg;
    (void)version;
    store_end(c->batch);
    c->batch = NULL;
    if (e) {
        step_failed(c, e);
        return;
    }
    c->failed = 0;
    if (!replay_omits(c->run.error)) {
        c->count++;
        c->seconds += (double)(c->run.ended_us - c->run.began_us) / 1e6;
    }
    give_notice(c);
    work_on(c);
}

/* Ends the step if the kernel's process has taken the head meanwhile. A version without variables
 * would hide those that it saves. */
static bool end_if_superseded(struct cells *c)
{
    if (head_has_process(c->head, HEAD_JOURNAL))
        return false;
    if (c->batch)
        store_end(STEAL(c->batch));
    step_end(c);
    return true;
}

static void publish(struct cells *c)
{
    if (end_if_superseded(c))
        return;
    uint64_t before = head_seq(c->head) > c->placed ? head_seq(c->head) : c->placed;
    if (c->reset && before <= c->reset && c->reset < c->run.first) {
        head_move(c->head, 0); /* a restart begins anew */
        c->count = 0;
        c->seconds = 0;
    }
    head_publish(c->head, &c->body, c->run.seq, 1, on_published, c);
}

/* The version is durable on this node, so it is published even without a replica. */
static void on_replicated(void *arg, const struct err *e)
{
    struct cells *c = arg;
    if (e && !c->unreplicated)
        log_warn("versions are not replicated", "kernel", c->kid, "reason", e->msg, NULL);
    c->unreplicated = e != NULL;
    publish(c);
}

static void on_worked(void *arg)
{
    struct cells *c = arg;
    if (end_if_superseded(c))
        return;
    if (c->found < 0) {
        store_end(c->batch);
        c->batch = NULL;
        step_failed(c, &c->e);
    } else if (!c->found) {
        step_end(c);
    } else if (!c->run.again) {
        c->gw->cluster_ops->replicate(c->gw, c->kid, &c->body, on_replicated, c);
    } else {
        uint64_t at = replay_ran(c->gone ? NULL : c->last, &c->run);
        if (at) {
            c->placed = c->run.seq;
            head_move(c->head, at);
            sum_up(c);
        } else {
            work_on(c);
        }
    }
}

static json_t *record_of(const struct cells *c)
{
    char started[SYS_TIME_MAX];
    const struct cellrun *r = &c->run;
    sys_time_iso(r->began_us, started);
    json_t *cell = json_pack("{s:s,s:s}", "source", r->source, "status", r->status);
    if (r->count > 0)
        json_set_int(cell, "execution_count", (json_int_t)r->count);
    if (r->error)
        json_set_str(cell, "error", r->error);
    return json_pack("{s:s,s:s,s:f,s:o,s:s,s:s}", "kind", "cell", "started", started, "seconds",
                     (double)(r->ended_us - r->began_us) / 1e6, "cell", cell, "restore", "replay",
                     "kernel", c->spec);
}

static int store_cell(struct cells *c, struct err *e)
{
    struct chunk_id tree;
    autojson json_t *record = record_of(c);
    c->batch = store_begin(c->gw->store);
    int rc = state_tree_put_empty(c->batch, &tree, e);
    if (rc >= 0)
        rc = version_put(c->batch, record, &tree, &c->body, e);
    return rc < 0 ? rc : store_sync(c->batch, e);
}

static void work(void *arg)
{
    struct cells *c = arg;
    int rc = c->reader ? 0 : cellruns_open(c->dir, c->from, &c->reader, &c->e);
    cellrun_free(&c->run);
    if (rc >= 0)
        rc = c->found = cellruns_next(c->reader, &c->run, &c->e);
    if (rc > 0 && !c->run.again)
        rc = store_cell(c, &c->e);
    if (rc < 0)
        c->found = rc;
}

static void work_on(struct cells *c)
{
    c->from = head_seq(c->head) + 1;
    loop_work(c->gw->loop, work, on_worked, c);
}

/* A process that connects late has the head before its model says that it saves its state. */
static void take_head(struct cells *c)
{
    autojson json_t *connection = statechan_status(c->gw->statechan, c->kid);
    if (connection) {
        step_end(c);
        return;
    }
    bool is_first = !c->has_begun;
    c->has_begun = true;
    head_begin(c->head, HEAD_JOURNAL, 1, 0);
    if (is_first && head_version(c->head))
        sum_up(c);
    else
        work_on(c);
}

static void on_head(void *arg, const struct err *e, struct head *h)
{
    struct cells *c = arg;
    if (e) {
        step_failed(c, e);
        return;
    }
    c->head = h;
    take_head(c);
}

static void step(struct cells *c)
{
    c->again = c->busy;
    if (c->busy)
        return;
    c->busy = 1;
    c->gw->following++;
    if (c->head)
        take_head(c);
    else
        head_open(c->gw->lineages, c->kid, on_head, c);
}

/* ---- what the kernels module reports ---- */

static void on_pause(void *arg)
{
    struct cells *c = arg;
    c->timer = loop_timer_stop(c->timer);
    step(c);
}

static struct cells *cells_new(struct kernel *k)
{
    struct cells *c = xcalloc(1, sizeof *c);
    c->gw = k->gw;
    c->kid = xstrdup(k->id);
    c->spec = xstrdup(json_get_str(k->model, "name", ""));
    c->dir = kernel_journal_dir(k);
    return c;
}

/* NULL for a kernel that keeps its state, or may do so, and where nothing is kept. */
static struct cells *cells_of(struct kernel *k)
{
    if (!k->gw->store || !k->gw->shim || !json_is_false(json_object_get(k->model, "keeps_state")))
        return NULL;
    if (!k->cells)
        k->cells = cells_new(k);
    struct cells *c = k->cells;
    const char *path = json_get_str(json_array_get(kernel_sessions(k), 0), "path", "");
    free(c->name);
    c->name = xstrdup(*path ? path : k->id);
    c->reset = (uint64_t)json_get_int(k->model, "reset", 0);
    c->last = k->replay;
    return c;
}

void cells_grown(struct kernel *k)
{
    struct cells *c = cells_of(k);
    if (k->cells && json_is_true(json_object_get(k->model, "keeps_state"))) {
        k->cells->timer = loop_timer_stop(k->cells->timer);
        k->cells->again = 0;
    }
    if (c && !c->timer)
        c->timer = loop_timer_start(k->gw->loop, PAUSE_MS, 0, on_pause, c);
}

void cells_stops(struct kernel *k)
{
    struct cells *c = cells_of(k);
    if (c)
        step(c);
}

void cells_gone(struct kernel *k)
{
    struct cells *c = k->cells;
    k->cells = NULL;
    if (!c)
        return;
    c->gone = 1;
    c->last = NULL;
    c->timer = loop_timer_stop(c->timer);
    if (!c->busy)
        cells_free(c);
}
