#include "runs/run_table.h"

#include <string.h>
#include <sys/stat.h>

#include "base/alloc.h"
#include "base/config/private_shim.h"
#include "base/formats/text.h"
#include "base/messages.h"
#include "base/process/proc.h"
#include "mirror/mirror.h"
#include "runs/run_json.h"
#include "runs/run_state.h"
#include "store/remote.h"

#define LEASE_PREFIX "exec:run:" /* GATE_RUN_PREFIX; "PID:NAME" follows */
#define QUEUED_PREFIX "q"        /* of the ID of a run that has no history yet */

static int64_t last_save_us(const void *item)
{
    const struct run_history *h = *(struct run_history *const *)item;
    return h->version_count ? h->versions[h->version_count - 1].time_us : 0;
}

static int newest_first(const void *a, const void *b)
{
    return (last_save_us(a) < last_save_us(b)) - (last_save_us(a) > last_save_us(b));
}

static bool is_mirror_down(const struct run_sources *sources)
{
    if (!sources->mirror)
        return false;
    if (!remote_of(sources->store) || mirror_is_unreachable(sources->store))
        return true;
    return !strcmp(json_get_str(sources->mirror, "state", ""), "stalled");
}

void run_table_build(struct run_catalog *c, const struct run_sources *sources,
                     struct run_table *ret)
{
    autojson json_t *kernels = json_object(), *private_shims = private_shim_list(sources->data);
    json_foreach_item(model, sources->kernels)
        json_object_set(kernels, json_get_str(model, "id", ""), model);
    struct run_processes processes = {.data = sources->data,
                                      .kernels = kernels,
                                      .leases = sources->leases,
                                      .has_private_shims = json_array_size(private_shims) > 0};
    run_host_identify(&processes.here);
    *ret = (struct run_table){
        .sources = *sources,
        .reader = {sources->store, is_mirror_down(sources), sources->mirror_budget_us}};
    /* The mirror's time budget goes to the runs that the user most likely looks for. */
    autofree struct run_history **sorted = xcalloc(c->count + 1, sizeof(struct run_history *));
    for (size_t i = 0; i < c->count; i++)
        sorted[i] = c->histories[i];
    qsort(sorted, c->count, sizeof(struct run_history *), newest_first);
    for (size_t i = 0; i < c->count; i++)
        run_state_find(&processes, &ret->reader, sorted[i]);
    ret->runs = run_groups_make(c, &ret->count);
}

void run_table_free(struct run_table *t)
{
    run_groups_free(t->runs, t->count);
    *t = (struct run_table){0};
}

/* ---- commands that wait for cores, before they start Python ---- */

static void note_child(void *has_child, pid_t pid, pid_t thread, int depth)
{
    (void)pid, (void)thread;
    *(bool *)has_child |= depth > 0;
}

/* A broker also reports other users' leases, and a run that has stepped aside waits again. */
static bool is_own_and_unstarted(const struct run_table *t, pid_t pid)
{
    autofree char *path = xasprintf("/proc/%d", (int)pid);
    struct stat st;
    bool has_child = false;
    if (stat(path, &st) < 0 || st.st_uid != geteuid())
        return false;
    proc_walk(pid, true, note_child, &has_child);
    for (size_t i = 0; i < t->count && run_state_is_active(t->runs[i].state); i++) {
        const struct run *run = &t->runs[i];
        if (json_get_int(run->lead->state.status, "pid", 0) == pid || (run->job && has_child))
            return false;
    }
    return true;
}

static json_t *list_queued(const struct run_table *t)
{
    json_t *rows = json_array();
    json_foreach_item(lease, t->sources.leases) {
        const char *holder = json_get_str(lease, "kernel", "");
        if (!text_starts_with(holder, LEASE_PREFIX) ||
            strcmp(json_get_str(lease, "state", ""), "waits") != 0)
            continue;
        char *colon;
        pid_t pid = (pid_t)strtol(holder + strlen(LEASE_PREFIX), &colon, 10);
        if (*colon != ':' || !is_own_and_unstarted(t, pid))
            continue;
        autofree char *id = xasprintf(QUEUED_PREFIX "%d", (int)pid);
        struct run_history empty = {.id = id, .state.is_script = true}, *h = &empty;
        json_t *row = run_json_row(&(struct run){
            .members = &h, .count = 1, .lead = h, .saver = h, .reporter = h, .state = "waiting"});
        json_set_str(row, "name", colon + 1);
        json_array_append_new(rows, row);
    }
    return rows;
}

/* ---- answers ---- */

/* Returns "FOLDER/NAME", with the last part of the folder in which the run started. Heap. */
static char *qualify_name(const json_t *row)
{
    autofree char *folder = xstrdup(json_get_str(row, "run_file", json_get_str(row, "path", "")));
    char *slash = strrchr(folder, '/');
    if (!slash)
        return xstrdup(json_get_str(row, "name", ""));
    *slash = '\0';
    return xasprintf("%s/%s", basename(folder), json_get_str(row, "name", ""));
}

/* Adds the folder to the names that runs of different folders share. */
static void distinguish_names(json_t *rows)
{
    autojson json_t *qualified = json_object(), *shared = json_object();
    json_foreach_item(row, rows) {
        const char *name = json_get_str(row, "name", "");
        autofree char *longer = qualify_name(row);
        if (strcmp(json_get_str(qualified, name, longer), longer) != 0)
            json_set_bool(shared, name, true);
        json_set_str(qualified, name, longer);
    }
    json_foreach_item(row, rows) {
        if (!json_object_get(shared, json_get_str(row, "name", "")))
            continue;
        autofree char *longer = qualify_name(row);
        json_set_str(row, "name", longer);
    }
}

static void measure(struct run_table *t, const struct run *run)
{
    for (size_t i = 0; i < run->count; i++)
        run_saves_measure(&t->reader, run->members[i]);
}

static json_t *describe_mirror(const struct run_table *t)
{
    const json_t *status = t->sources.mirror;
    const char *fallback = t->reader.is_mirror_down ? "it cannot be read" : NULL;
    if (!status)
        return json_null();
    return json_pack("{s:s,s:s?}", "folder", json_get_str(status, "folder", ""), "reason",
                     json_get_str(status, "reason", fallback));
}

json_t *run_table_list(struct run_table *t, int64_t budget_us)
{
    char now[SYS_TIME_MAX];
    int64_t start_us = sys.mono_us();
    autojson json_t *started = json_array();
    for (size_t i = 0; i < t->count; i++) {
        if (sys.mono_us() - start_us < budget_us)
            measure(t, &t->runs[i]);
        json_array_append_new(started, run_json_row(&t->runs[i]));
    }
    distinguish_names(started);
    json_t *rows = list_queued(t);
    json_array_extend(rows, started);
    return json_pack("{s:s,s:o,s:o}", "now", sys_time_iso(sys.wall_us(), now), "mirror",
                     describe_mirror(t), "runs", rows);
}

int run_table_find(const struct run_table *t, const char *id, const struct run **ret, struct err *e)
{
    for (size_t i = 0; i < t->count; i++) {
        for (size_t k = 0; k < t->runs[i].count; k++) {
            if (strcmp(t->runs[i].members[k]->id, id) != 0)
                continue;
            *ret = &t->runs[i];
            return 0;
        }
    }
    autojson json_t *queued = list_queued(t);
    json_foreach_item(item, queued)
        if (!strcmp(json_get_str(item, "id", ""), id))
            return err_set(e, ERR_CONFLICT, MSG_RUNS_STILL_QUEUED_TEXT, id + strlen(QUEUED_PREFIX));
    return err_set(e, ERR_NOT_FOUND, MSG_RUNS_NOT_FOUND_TEXT, id);
}

json_t *run_table_describe(struct run_table *t, const struct run *run)
{
    t->reader.mirror_budget_us = t->sources.mirror_budget_us; /* other runs may have used it up */
    run_saves_read(&t->reader, run->lead);
    run_saves_read(&t->reader, run->saver);
    json_t *details = run_json_details(run, &t->reader);
    measure(t, run);
    json_object_update_new(details, run_json_row(run));
    return details;
}
