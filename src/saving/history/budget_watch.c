#include "history/budget_watch.h"

#include <string.h>

#include "base/alloc.h"
#include "base/files/cache_space.h"
#include "base/io/loop.h"
#include "base/log.h"
#include "base/sys.h"
#include "history/budget_warnings.h"
#include "history/statecodes.h"
#include "history/timeline_space.h"
#include "mirror/mirror.h"
#include "store/ceiling.h"
#include "store/remote.h"

#define BUSY_POLL_MS 100
#define MIRROR_POLL_MS 1000
#define CHECKS_PER_BUDGET 16
#define COLLECTIONS_PER_STREAM 3 /* an open batch may protect its pieces from the first ones */
#define CACHES_POLL_US 1000000
#define GRACE_US ((int64_t)86400 * 1000000)
#define WARNED_CELLS 2 /* the cell that shows the warning, and the next one */

struct budget_watch {
    struct budget_watch_conf conf;
    struct loop_timer *timer;
    struct budget_plan plan; /* the inputs of the next run */
    uint64_t lowest_used;    /* since the last run */
    uint64_t last_budget;    /* at the last run */
    uint64_t mirror_wanted;  /* that a run has been started for */
    uint64_t lowest_stored;  /* since the last run; see struct timeline_space */
    uint64_t caches, undo;
    int64_t caches_due_us; /* monotonic: when to measure them again */
    json_t *warnings;      /* history/budget_warnings.h */
    json_t *at_risk;       /* {lineage: path}, the next to go first */
    char *warning;         /* that was last sent about exactly those; NULL: none */
    json_t *removed;       /* paths that no kernel has shown yet */
    bool warning_sent;
    unsigned warned_cells;     /* since a notebook was first at risk */
    unsigned collections_left; /* for a full disk, until the next stream */
    bool must_collect;
    bool pruning, stopping;
};

static struct space measure_mirror(struct budget_watch *w)
{
    uint64_t wanted;
    struct space space = mirror_budget(w->conf.store, w->conf.setting, &wanted);
    uint64_t change = space_max(wanted, w->mirror_wanted) - space_min(wanted, w->mirror_wanted);
    if (!wanted || change > w->plan.allowance.small)
        w->plan.wanted = w->mirror_wanted = wanted;
    return space;
}

static struct space measure_data_folder(struct budget_watch *w)
{
    if (sys.mono_us() >= w->caches_due_us) {
        w->caches = cache_space_used(w->conf.data);
        w->undo = cache_space_undo_used(w->conf.data);
        w->caches_due_us = sys.mono_us() + CACHES_POLL_US;
    }
    struct space space = space_measure(w->conf.data, store_file_bytes(w->conf.store));
    space.caches = w->caches;
    space.undo = w->undo;
    return space;
}

uint64_t budget_watch_undo_budget(struct budget_watch *w)
{
    if (!w)
        return SPACE_UNLIMITED;
    struct space space = measure_data_folder(w);
    return space_allowance(&space, w->conf.setting).undo_budget;
}

void budget_watch_measure(struct budget_watch *w)
{
    struct space space;
    if (!w)
        return;
    if (remote_of(w->conf.store))
        space = measure_mirror(w);
    else
        space = measure_data_folder(w);
    w->plan.used = space.used;
    w->plan.allowance = space_allowance(&space, w->conf.setting);
    w->lowest_used = space_min(w->lowest_used, space.used);
    if (!remote_of(w->conf.store))
        store_set_ceiling(w->conf.store, &w->plan.allowance);
}

/* ---- notices ---- */

static void schedule(struct budget_watch *w, uint64_t ms);

static char *list_paths(const json_t *paths)
{
    char *text = xstrdup(json_string_value(json_array_get(paths, 0)));
    size_t n = json_array_size(paths);
    for (size_t i = 1; i < n && i <= BUDGET_AT_RISK_MAX; i++) {
        autofree char *before = text;
        if (i == BUDGET_AT_RISK_MAX)
            text = xasprintf("%s and %zu more", before, n - i);
        else
            text = xasprintf("%s, %s", before, json_string_value(json_array_get(paths, i)));
    }
    return text;
}

static char *describe_risk(const struct budget_watch *w)
{
    autojson json_t *list = json_array();
    const char *lineage;
    json_t *path;
    json_object_foreach(w->at_risk, lineage, path)
    {
        json_array_append(list, path);
    }
    autofree char *paths = list_paths(list);
    return xasprintf(
        "Saved state uses %llu MiB of its space budget of %llu MiB. The saved variables of closed "
        "notebooks are removed when a save needs the space or, beyond the budget, a day after the "
        "first warning. At risk: %s. To keep a state, tag it; see `reitos store du`.",
        (unsigned long long)(w->plan.used >> 20),
        (unsigned long long)(w->plan.allowance.budget >> 20), paths);
}

static bool has_unwarned(const struct budget_watch *w)
{
    const char *lineage;
    json_t *path;
    json_object_foreach(w->at_risk, lineage, path)
    {
        if (!json_object_get(w->warnings, lineage))
            return true;
    }
    return false;
}

/* Takes the reference. The warning is sent again if it names a notebook that none has named. */
static void set_at_risk(struct budget_watch *w, json_t *at_risk)
{
    bool is_same = json_equal(at_risk, w->at_risk);
    json_decref(w->at_risk);
    w->at_risk = at_risk;
    budget_warnings_restrict(w->warnings, w->conf.data, at_risk);
    if (is_same)
        return;
    free(STEAL(w->warning));
    if (!json_object_size(at_risk)) {
        w->warning_sent = false;
        w->warned_cells = 0;
        return;
    }
    w->warning = describe_risk(w);
    w->warning_sent &= !has_unwarned(w);
}

static void send_notices(struct budget_watch *w)
{
    bool has_removed = json_array_size(w->removed) > 0;
    if (has_removed) {
        autofree char *paths = list_paths(w->removed);
        autofree char *text =
            xasprintf("To free disk space, the saved variables of %s were removed. "
                      "Notebook files and your tags are unchanged.",
                      paths);
        if (!w->conf.notify(w->conf.arg, text, NULL))
            return;
        json_array_clear(w->removed);
    }
    if (w->warning && (!w->warning_sent || has_removed))
        w->warning_sent = w->conf.notify(w->conf.arg, w->warning, STATECODE_BUDGET_WARNING);
}

const char *budget_watch_unread_warning(const struct budget_watch *w)
{
    return w && (w->warned_cells < WARNED_CELLS || has_unwarned(w)) ? w->warning : NULL;
}

void budget_watch_note_opened(struct budget_watch *w, const char *lineage)
{
    if (!w || (!json_object_get(w->warnings, lineage) && !json_object_get(w->at_risk, lineage)))
        return;
    autojson json_t *others = json_copy(w->warnings);
    json_object_del(others, lineage);
    budget_warnings_restrict(w->warnings, w->conf.data, others);
    if (!json_object_get(w->at_risk, lineage))
        return;
    json_t *at_risk = json_copy(w->at_risk);
    json_object_del(at_risk, lineage);
    set_at_risk(w, at_risk);
    schedule(w, 0);
}

bool budget_watch_is_overdue(const struct budget_watch *w, const char *lineage, int64_t saved_us)
{
    int64_t warned_us = w ? json_get_int(w->warnings, lineage, 0) : 0;
    return warned_us > 0 && warned_us >= saved_us && warned_us <= sys.wall_us() - GRACE_US;
}

/* ---- pruning ---- */

static void on_timer(void *arg);

static void schedule(struct budget_watch *w, uint64_t ms)
{
    w->timer = loop_timer_stop(w->timer);
    if (!w->stopping)
        w->timer = loop_timer_start(w->conf.loop, ms, 0, on_timer, w);
}

static bool is_due(const struct budget_watch *w)
{
    uint64_t budget = w->plan.allowance.budget;
    uint64_t change = w->plan.used - w->lowest_used + space_left(w->last_budget, budget);
    return w->plan.wanted || (budget_is_tight(&w->plan) && change > budget / CHECKS_PER_BUDGET);
}

/* The quota or the disk may be smaller than the budget. */
static bool are_timelines_due(struct budget_watch *w)
{
    struct timeline_space space = timeline_space_measure(w->conf.store, &w->plan);
    w->lowest_stored = space_min(w->lowest_stored, space.stored);
    if (space.is_refused)
        return true;
    return timeline_space_is_tight(&space) &&
           space.stored - w->lowest_stored > space.total / CHECKS_PER_BUDGET;
}

static void on_pruned(void *arg, const struct err *e, const json_t *result)
{
    (void)arg, (void)result;
    if (e)
        log_warn("cannot prune versions to the space budget", "reason", e->msg, NULL);
}

static void on_collected(void *arg, const struct err *e, const json_t *result)
{
    struct budget_watch *w = arg;
    (void)result;
    if (e)
        log_warn("cannot free the data of failed saves", "reason", e->msg, NULL);
    w->pruning = false;
    schedule(w, 0);
}

static void collect_garbage(struct budget_watch *w)
{
    struct retention_conf c = {
        .loop = w->conf.loop, .store = w->conf.store, .lineages = w->conf.lineages, .keep = 1};
    w->must_collect = false;
    w->collections_left--;
    w->pruning = true;
    retention_run(&c, on_collected, w);
}

void budget_watch_note_stream(struct budget_watch *w)
{
    if (w)
        w->collections_left = COLLECTIONS_PER_STREAM;
}

void budget_watch_note_full(struct budget_watch *w)
{
    if (!w)
        return;
    w->plan.is_full = true;
    w->must_collect = w->collections_left > 0;
    schedule(w, 0);
}

static void on_timer(void *arg)
{
    struct budget_watch *w = arg;
    if (!retention_idle()) {
        schedule(w, BUSY_POLL_MS);
        return;
    }
    if (w->must_collect) {
        collect_garbage(w);
        return;
    }
    budget_watch_measure(w);
    send_notices(w);
    if (are_timelines_due(w) || is_due(w)) {
        struct retention_conf c = {.loop = w->conf.loop,
                                   .store = w->conf.store,
                                   .lineages = w->conf.lineages,
                                   .data = w->conf.data,
                                   .limit = *w->conf.limit,
                                   .only_over_limit = 1,
                                   .only_budget = true,
                                   .budget = w};
        retention_run(&c, on_pruned, NULL);
        return;
    }
    w->conf.settled(w->conf.arg, space_left(w->plan.allowance.ceiling, w->plan.used));
    if (remote_of(w->conf.store))
        schedule(w, MIRROR_POLL_MS);
}

void budget_watch_check(struct budget_watch *w, uint64_t wanted, bool is_warned, bool is_savepoint)
{
    if (!w)
        return;
    if (wanted > w->plan.wanted)
        w->plan.is_savepoint = is_savepoint;
    w->plan.wanted = space_max(w->plan.wanted, space_min(wanted, SPACE_UNLIMITED));
    w->plan.spares_closed |= wanted && !is_warned;
    schedule(w, 0);
}

void budget_watch_count_warned_cell(struct budget_watch *w, const char *text)
{
    if (!w || !w->warning)
        return;
    if (!strcmp(text, w->warning)) /* and not an earlier one, which named other notebooks */
        budget_warnings_add(w->warnings, w->conf.data, w->at_risk);
    if (w->warned_cells == WARNED_CELLS || ++w->warned_cells < WARNED_CELLS)
        return;
    w->mirror_wanted = w->lowest_used = 0; /* makes the pruning due that has waited */
    schedule(w, 0);
}

struct budget_plan budget_watch_begin(struct budget_watch *w)
{
    if (!w)
        return (struct budget_plan){0};
    budget_watch_measure(w);
    struct budget_plan plan = w->plan;
    if (w->mirror_wanted && w->warned_cells < WARNED_CELLS) { /* the copy waits for the warning */
        plan.wanted = w->mirror_wanted;
        plan.spares_closed = true;
    }
    w->plan.wanted = 0;
    w->plan.is_full = w->plan.is_savepoint = false;
    w->lowest_stored = timeline_space_measure(w->conf.store, &plan).stored;
    w->warning_sent &= !w->plan.spares_closed;
    w->plan.spares_closed = false;
    w->lowest_used = plan.used;
    w->last_budget = plan.allowance.budget;
    w->pruning = true;
    return plan;
}

void budget_watch_end(struct budget_watch *w, json_t *at_risk, const json_t *removed)
{
    if (!w)
        return;
    w->pruning = false;
    if (at_risk)
        set_at_risk(w, json_incref(at_risk));
    json_array_extend(w->removed, (json_t *)removed);
    schedule(w, 0);
}

struct budget_watch *budget_watch_start(const struct budget_watch_conf *c)
{
    struct budget_watch *w = xcalloc(1, sizeof *w);
    w->conf = *c;
    w->removed = json_array();
    w->at_risk = json_object();
    w->warnings = budget_warnings_load(c->data);
    budget_watch_measure(w);
    return w;
}

void budget_watch_stop(struct budget_watch *w)
{
    if (!w)
        return;
    w->stopping = true;
    w->timer = loop_timer_stop(w->timer);
    while (w->pruning)
        uv_run(w->conf.loop, UV_RUN_ONCE);
    json_decref(w->removed);
    json_decref(w->at_risk);
    json_decref(w->warnings);
    free(w->warning);
    free(w);
}
