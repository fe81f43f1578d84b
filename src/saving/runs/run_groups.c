#include "runs/run_groups.h"

#include <assert.h>
#include <string.h>
#include <sys/param.h>

#include "base/alloc.h"
#include "runs/run_files.h"
#include "runs/run_state.h"

#define NESTING_MAX 8 /* of children; damaged records could form a cycle */

struct grouping {
    struct run *runs; /* with space for one per history */
    size_t count;
    /* The index of a run by a history's ID, a step, a command or a job's folder. Of the runs that
     * have one key, the first stays. */
    json_t *positions;
};

static struct run *find_run(const struct grouping *g, const char *key)
{
    int64_t position = json_get_int(g->positions, key, -1);
    return position < 0 ? NULL : &g->runs[position];
}

static void add_key(struct grouping *g, const char *key, const struct run *run)
{
    if (!find_run(g, key))
        json_object_set_new_nocheck(g->positions, key, json_integer(run - g->runs));
}

/* Starts a run if `run` is NULL. */
static struct run *add_member(struct grouping *g, struct run *run, struct run_history *h)
{
    assert(g->runs);
    if (!run)
        run = &g->runs[g->count++];
    ARRAY_APPEND(run->members, run->count, h);
    run->active_us = MAX(run->active_us, h->state.active_us);
    add_key(g, h->id, run);
    return run;
}

static bool is_finished(const struct run_history *h)
{
    return !strcmp(h->state.name, "finished");
}

/* A step keeps this record from its success until that of its whole command. */
static bool is_marked_done(const struct run_history *h)
{
    autofree char *step = run_files_step(h->records.path);
    autofree char *path = xasprintf("%s.done", step);
    return access(path, F_OK) == 0;
}

/* Returns whether a step joins its folder's latest run if no run has its command. That command may
 * be unknown, or have got other arguments when it continued. */
static bool is_earlier_step(const struct run_history *h)
{
    if (!is_finished(h))
        return false;
    return !h->saves.savepoint.version || !run_state_origin(h, "command") || is_marked_done(h);
}

static void add_step(struct grouping *g, struct run_history *h, const char *job)
{
    const json_t *operands = json_object_get(run_state_origin(h, "command"), "operands");
    autofree char *step = run_files_step(h->records.path);
    autofree char *words = json_is_array(operands) ? json_text(operands) : xstrdup(step);
    autofree char *command = xasprintf("%s %s", job, words);
    struct run *run = find_run(g, step);
    if (!run)
        run = find_run(g, command);
    if (!run && is_earlier_step(h))
        run = find_run(g, job);
    run = add_member(g, run, h);
    if (!run->job)
        run->job = xstrdup(job);
    add_key(g, step, run);
    add_key(g, command, run);
    add_key(g, job, run);
}

static void add_history(struct grouping *g, struct run_history *h)
{
    autofree char *job = h->records.path ? run_files_job(h->records.path) : NULL;
    if (job && h->state.is_script)
        add_step(g, h, job);
    else
        add_member(g, NULL, h);
}

static struct run *find_run_of_parent(const struct grouping *g, const struct run_catalog *c,
                                      const struct run_history *h)
{
    for (int i = 0; i < NESTING_MAX && h && h->records.parent; i++) {
        struct run *run = find_run(g, h->records.parent);
        if (run)
            return run;
        h = run_catalog_find(c, h->records.parent);
    }
    return NULL;
}

bool run_groups_are_peers(const struct run_history *a, const struct run_history *b)
{
    if (a == b || !a->records.path || !b->records.path)
        return a == b;
    autofree char *step = run_files_step(a->records.path), *other = run_files_step(b->records.path);
    return !strcmp(step, other);
}

bool run_groups_is_rank_of_job(const struct run_history *first, const struct run_history *member)
{
    if (member == first)
        return true;
    if (!run_groups_are_peers(first, member))
        return false;
    json_int_t size = json_integer_value(run_state_origin(first, "ranks"));
    long rank = run_files_rank(member->records.path);
    return rank > run_files_rank(first->records.path) && (size == 0 || rank < size);
}

bool run_groups_is_current(const struct run *run, const struct run_history *member)
{
    if (run_groups_are_peers(run->reporter, member))
        return run_groups_is_rank_of_job(run->reporter, member);
    if (run_groups_are_peers(run->lead, member))
        return run_groups_is_rank_of_job(run->lead, member);
    if (member->records.parent)
        return member->state.active_us >= run_status_time_us(run->lead->state.status, "started_at");
    return !strcmp(run->state, "finished") || is_marked_done(member);
}

static struct run_history *find_lowest_rank(const struct run *run, struct run_history *h)
{
    for (size_t i = 0; i < run->count; i++) {
        struct run_history *other = run->members[i];
        if (other != h && run_groups_are_peers(h, other) &&
            run_files_rank(other->records.path) < run_files_rank(h->records.path))
            h = other;
    }
    return h;
}

static struct run_history *find_saver(const struct run *run)
{
    for (size_t i = 0; run->job && i < run->count; i++)
        if (!run->members[i]->records.parent && run->members[i]->saves.savepoint.version)
            return find_lowest_rank(run, run->members[i]);
    return run->lead;
}

/* A parent that waits for a child makes no progress of its own. */
static struct run_history *find_reporter(const struct run *run)
{
    for (size_t i = 0; i < run->count; i++) {
        struct run_history *h = run->members[i];
        if (!h->records.parent || is_finished(h))
            continue;
        if (run_state_is_active(h->state.name))
            return find_lowest_rank(run, h);
        if (run_state_is_active(run->lead->state.name) || !run_saves_is_unfinished(run->lead))
            continue;
        if (h->state.active_us > run->lead->saves.savepoint.time_us)
            return find_lowest_rank(run, h);
    }
    return run->lead;
}

/* When one rank ends early, the launcher interrupts the others, so the cause comes first. */
static const char *find_state(const struct run *run)
{
    static const char *const order[] = {"running", "waiting",     "paused",  "failed",
                                        "killed",  "interrupted", "unknown", "stopped"};
    if (run_state_is_active(run->reporter->state.name))
        return run->reporter->state.name;
    for (size_t k = 0; k < COUNTOF(order); k++)
        for (size_t i = 0; i < run->count; i++)
            if (!strcmp(run->members[i]->state.name, order[k]) &&
                run_groups_is_rank_of_job(run->lead, run->members[i]))
                return order[k];
    return run->lead->state.name;
}

static void summarize(const struct grouping *g, struct run *run)
{
    assert(run->count > 0);
    run->lead = find_lowest_rank(run, run->members[0]);
    run->saver = find_saver(run);
    run->reporter = find_reporter(run);
    run->state = find_state(run);
    if (!run->job || find_run(g, run->job) != run || strcmp(run->state, "finished") != 0)
        return;
    /* The command may be past its last Python program so far, or have failed there. */
    if (run_files_has_attempt(run->job))
        run->state = "running";
    else if (is_marked_done(run->lead) || access(run->lead->records.path, F_OK) == 0)
        run->state = "stopped";
}

/* Returns false for a file that was opened or started, but has left nothing. */
static bool is_listed(const struct run *run)
{
    for (size_t i = 0; i < run->count; i++) {
        const struct run_history *h = run->members[i];
        if (h->version_count || h->state.status || h->state.kernel || h->state.run_file)
            return true;
    }
    return run_state_is_active(run->state);
}

static int relevance(const struct run_history *h)
{
    return run_state_is_active(h->state.name) ? 2 : run_saves_is_unfinished(h);
}

static int compare_histories(const void *a, const void *b)
{
    const struct run_history *x = *(struct run_history *const *)a;
    const struct run_history *y = *(struct run_history *const *)b;
    if (relevance(x) != relevance(y))
        return relevance(y) - relevance(x);
    if (x->state.active_us != y->state.active_us)
        return x->state.active_us < y->state.active_us ? 1 : -1;
    return strcmp(x->id, y->id);
}

/* Active runs are not ordered by time, so that their rows stay in place. */
static int compare_runs(const void *a, const void *b)
{
    const struct run *x = a, *y = b;
    bool is_active = run_state_is_active(x->state);
    if (is_active != run_state_is_active(y->state))
        return is_active ? -1 : 1;
    if (!is_active && x->active_us != y->active_us)
        return x->active_us < y->active_us ? 1 : -1;
    return strcmp(x->lead->id, y->lead->id);
}

struct run *run_groups_make(const struct run_catalog *c, size_t *ret_count)
{
    autofree struct run_history **sorted = xcalloc(c->count + 1, sizeof(struct run_history *));
    autojson json_t *positions = json_object();
    struct grouping g = {.runs = xcalloc(c->count + 1, sizeof *g.runs), .positions = positions};
    for (size_t i = 0; i < c->count; i++)
        sorted[i] = c->histories[i];
    qsort(sorted, c->count, sizeof(struct run_history *), compare_histories);
    for (size_t i = 0; i < c->count; i++)
        if (!run_catalog_find(c, sorted[i]->records.parent))
            add_history(&g, sorted[i]);
    for (size_t i = 0; i < c->count; i++)
        if (!find_run(&g, sorted[i]->id))
            add_member(&g, find_run_of_parent(&g, c, sorted[i]), sorted[i]);
    size_t kept = 0;
    for (size_t i = 0; i < g.count; i++) {
        summarize(&g, &g.runs[i]);
        if (is_listed(&g.runs[i])) {
            g.runs[kept++] = g.runs[i];
        } else {
            free(g.runs[i].members);
            free(g.runs[i].job);
        }
    }
    qsort(g.runs, kept, sizeof *g.runs, compare_runs);
    *ret_count = kept;
    return g.runs;
}

void run_groups_free(struct run *runs, size_t count)
{
    for (size_t i = 0; i < count; i++) {
        free(runs[i].members);
        free(runs[i].job);
    }
    free(runs);
}
