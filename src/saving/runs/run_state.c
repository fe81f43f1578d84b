#include "runs/run_state.h"

#include <assert.h>
#include <fnmatch.h>
#include <string.h>
#include <sys/param.h>

#include "base/alloc.h"
#include "base/config/conf.h"
#include "base/config/private_shim.h"
#include "runs/run_files.h"

#define HEARTBEAT_SLACK_US 60000000 /* a live status is rewritten every 30 s */
#define GPUS_MAX 4096

bool run_state_is_active(const char *state)
{
    return conf_word("running|waiting", state);
}

static const json_t *saved_origin(const struct run_save *save)
{
    return json_object_get(save->autosave, "origin");
}

json_t *run_state_origin(const struct run_history *h, const char *field)
{
    json_t *value = json_object_get(h->state.status, field);
    if (!value || json_is_null(value))
        value = json_object_get(saved_origin(&h->saves.savepoint), field);
    return json_is_null(value) ? NULL : value;
}

static const json_t *last_kernel(const struct run_history *h)
{
    return json_object_get(h->records.lineage, "last_run");
}

const char *run_state_host(const struct run_history *h)
{
    const char *host = json_string_value(run_state_origin(h, "host"));
    if (!host)
        host = json_get_str(h->state.run_file, "saved_on", "");
    return *host ? host : json_get_str(last_kernel(h), "host", NULL);
}

bool run_state_is_only_in_mirror(const struct run_history *h)
{
    if (h->state.status || h->state.kernel)
        return false;
    return h->saves.needs_mirror || h->saves.newest.was_fetched || h->saves.savepoint.was_fetched;
}

static bool has_status(const struct run_history *h, const char *states)
{
    return conf_word(states, json_get_str(h->state.status, "state", "-"));
}

static bool has_kind(const struct run_history *h, const char *kind)
{
    const char *own = json_string_value(run_state_origin(h, "kind"));
    return own && !strcmp(own, kind);
}

/* Returns whether the run has continued with another data folder since its status was written. */
static bool is_status_outdated(const struct run_history *h)
{
    const struct run_save *newest = &h->saves.newest;
    int64_t written_us = run_status_time_us(h->state.status, "updated_at");
    if (!h->state.status || h->state.process == PROCESS_ALIVE || newest->time_us <= written_us)
        return false;
    const char *host = json_get_str(h->state.status, "host", "");
    if (newest->was_fetched || strcmp(json_get_str(saved_origin(newest), "host", host), host) != 0)
        return true;
    if (newest->autosave)
        return newest->time_us - written_us > HEARTBEAT_SLACK_US;
    return newest->is_script && !has_status(h, "finished");
}

static bool was_elsewhere(const struct run_processes *p, const struct run_history *h)
{
    const char *host = run_state_host(h);
    return host ? strcmp(host, p->here.name) != 0 : run_state_is_only_in_mirror(h);
}

/* For a run that is not at work here. */
static const char *find_end(const struct run_processes *p, const struct run_history *h)
{
    static const char *const ends[] = {"finished", "failed", "interrupted", "paused"};
    for (size_t i = 0; i < COUNTOF(ends); i++)
        if (has_status(h, ends[i]))
            return ends[i];
    if (run_status_is_live(h->state.status))
        return h->state.process == PROCESS_ELSEWHERE ? "unknown" : "killed";
    if (!run_saves_is_unfinished(h) && !run_saves_is_damaged(h) && !h->state.run_file)
        return "finished";
    return was_elsewhere(p, h) ? "unknown" : "stopped";
}

/* Returns the record of the run file, or else the copy that a mirrored savepoint has of it. */
static json_t *read_run_file(const struct run_history *h)
{
    json_t *record = run_files_read(h->records.path);
    const char *copy =
        json_get_str(json_object_get(h->saves.savepoint.autosave, "run"), "file", "");
    if (record || !run_saves_is_unfinished(h))
        return record;
    return json_parse(copy, strlen(copy), &record, NULL) < 0 ? NULL : record;
}

static const char *find_script_state(const struct run_processes *p, struct run_history *h)
{
    if (!h->records.path || h->records.has_lost_path)
        return find_end(p, h);
    if (!h->state.status)
        h->state.run_file = read_run_file(h);
    /* It may be loading its savepoint, be of an earlier release, or have another data folder. */
    if (h->state.process != PROCESS_ALIVE && run_files_is_running(h->records.path))
        return "running";
    return find_end(p, h);
}

/* A kernel is also busy while it answers other messages, as right after its recovery. */
static bool has_cell(const json_t *model)
{
    if (strcmp(json_get_str(model, "state", ""), "busy") != 0)
        return false;
    return *json_get_str(model, "running", "") || json_get_int(model, "waiting", 0);
}

/* The shim learns of a kill only once the process has exited, which can take seconds. */
static bool has_just_died(const struct run_history *h, const json_t *model)
{
    const json_t *status = h->state.status;
    int64_t pid = json_get_int(status, "pid", 0);
    assert(h->state.kernel);
    if (h->state.process != PROCESS_GONE || !run_status_is_live(status))
        return false;
    if (strcmp(json_get_str(status, "kernel", ""), h->state.kernel) != 0)
        return false;
    if (!json_get_int(model, "pid", pid)) /* the shim still waits for the cell's last output */
        return *json_get_str(model, "running", "");
    return json_get_int(model, "pid", pid) == pid; /* a private shim's kernel has no model */
}

/* Goes by the start of cells, because an earlier cell's save can arrive after the last status. */
static bool has_cell_after_status(const struct run_history *h)
{
    int64_t start_us = MAX(h->saves.newest.start_us, h->saves.last_unsaved.start_us);
    return start_us > run_status_time_us(h->state.status, "updated_at");
}

/* For a notebook in which no cell runs here. */
static const char *find_resting_state(const struct run_processes *p, const struct run_history *h)
{
    const char *kernel = h->state.kernel;
    const char *end = find_end(p, h);
    if (h->state.is_batch && h->state.status)
        return end;
    if (!strcmp(end, "killed") && !has_cell_after_status(h))
        return end; /* even if the cell has no savepoint */
    bool may_be_open = !kernel && !json_object_get(last_kernel(h), "ended");
    if (run_saves_is_unfinished(h) && strcmp(end, "finished") != 0)
        return !strcmp(end, "unknown") && !may_be_open ? "stopped" : end;
    if (may_be_open && last_kernel(h) && was_elsewhere(p, h))
        return "unknown";
    return kernel ? "idle" : "closed";
}

static const char *find_notebook_state(const struct run_processes *p, const struct run_history *h)
{
    const char *kernel = h->state.kernel;
    const json_t *model = kernel ? json_object_get(p->kernels, kernel) : NULL;
    bool is_busy = !strcmp(json_get_str(model, "state", ""), "busy");
    bool is_open_batch = h->state.is_batch && kernel && !has_status(h, "paused");
    if ((is_busy || is_open_batch) && has_status(h, "stepped-aside"))
        return "waiting";
    if ((has_cell(model) || is_open_batch) && !has_just_died(h, model))
        return "running";
    return find_resting_state(p, h);
}

/* Sets h->state.kernel, to a busy one if the notebook has several. */
static void find_kernel(const struct run_processes *p, struct run_history *h)
{
    const char *found = NULL;
    if (h->state.process == PROCESS_ALIVE)
        found = json_get_str(h->state.status, "kernel", NULL);
    json_foreach_item(item, h->records.keys) {
        const char *key = json_string_value(item);
        if (fnmatch("kernel/*", key, FNM_PATHNAME) != 0)
            continue;
        const char *id = basename(key);
        const json_t *model = json_object_get(p->kernels, id);
        const char *state = json_get_str(model, "state", "dead");
        const char *owner = json_get_str(json_object_get(model, "annotation"), "owner", "");
        bool is_private = p->has_private_shims && private_shim_has_kernel(p->data, id);
        if (!is_private && !strcmp(state, "dead"))
            continue;
        found = id;
        h->state.is_batch = is_private || !strcmp(owner, "reitos run");
        if (has_cell(model))
            break;
    }
    h->state.kernel = xstrdup(found);
}

static bool is_queued(const json_t *lease)
{
    return conf_word("waits|paused", json_get_str(lease, "state", "-"));
}

static void apply_leases(const struct run_processes *p, struct run_state *state)
{
    const char *job =
        state->process == PROCESS_ALIVE ? json_get_str(state->status, "tenant", "") : "";
    for (size_t i = 0; *job && i < json_array_size(p->leases); i++) {
        const json_t *lease = json_array_get(p->leases, i);
        if (!strcmp(json_get_str(lease, "kernel", ""), job) && is_queued(lease) &&
            run_state_is_active(state->name))
            state->name = "waiting"; /* it cannot say so while it holds the GIL */
    }
    for (size_t i = 0; state->kernel && i < json_array_size(p->leases); i++) {
        const json_t *lease = json_array_get(p->leases, i);
        if (strcmp(json_get_str(lease, "kernel", ""), state->kernel) != 0)
            continue;
        int64_t gpus = (int64_t)json_array_size(json_object_get(lease, "devices"));
        state->gpus = MAX(state->gpus, gpus);
        if (is_queued(lease))
            state->name = "waiting";
    }
}

static bool is_script(const struct run_history *h)
{
    if (h->records.path && !fnmatch("*.resume", h->records.path, 0))
        return true;
    if (has_kind(h, "script") || h->saves.newest.is_script)
        return true;
    if (h->state.status || !h->records.path || !fnmatch("*.ipynb", h->records.path, 0))
        return false;
    /* Earlier releases did not mark a script's versions, and -o can give its file any name. */
    autojson json_t *record = run_files_read(h->records.path);
    return record != NULL;
}

void run_state_find(const struct run_processes *p, struct run_reader *reader, struct run_history *h)
{
    struct run_state *state = &h->state;
    assert(!state->name);
    state->status = run_status_read(p->data, h->id, &h->status_cache);
    state->process = run_status_find_process(state->status, &p->here);
    if (state->process == PROCESS_GONE && run_status_is_live(state->status)) {
        json_decref(state->status); /* it may have written its end and exited since that read */
        state->status = run_status_read(p->data, h->id, &h->status_cache);
    }
    run_saves_read(reader, h);
    if (is_status_outdated(h)) {
        json_decref(STEAL(state->status));
        run_saves_read(reader, h);
    }
    state->active_us =
        MAX(h->saves.newest.time_us, run_status_time_us(state->status, "updated_at"));
    state->is_script = is_script(h);
    state->is_batch = has_kind(h, "batch");
    if (!state->is_script)
        find_kernel(p, h);
    if (state->process == PROCESS_ALIVE && run_status_is_live(state->status)) {
        state->name = has_status(h, "waiting|stepped-aside") ? "waiting" : "running";
        state->gpus = MIN(MAX(json_get_int(state->status, "gpus", 0), 0), GPUS_MAX);
    } else if (state->is_script) {
        state->name = find_script_state(p, h);
    } else {
        state->name = find_notebook_state(p, h);
    }
    apply_leases(p, state);
}
