#include "runs/run_health.h"

#include <string.h>
#include <sys/param.h>

#include "base/alloc.h"
#include "base/config/conf.h"
#include "base/process/proc.h"

#define SILENT_S 35 /* a process that answers rewrites its status every 30 s */

static double number_of(const json_t *object, const char *field)
{
    return json_number_value(json_object_get(object, field));
}

/* `text` is from JSON, and so is valid UTF-8. */
static json_t *text_or_null(const char *text)
{
    return text && *text ? json_string(text) : json_null();
}

/* ---- stalls ---- */

static bool is_at_work(const struct run_history *h)
{
    return h->state.process == PROCESS_ALIVE && run_status_is_live(h->state.status);
}

static json_t *describe_stack(const json_t *status)
{
    const json_t *given = json_object_get(json_object_get(status, "stall"), "stack");
    json_t *lines = json_array();
    json_foreach_item(item, given)
        if (json_is_string(item))
            json_array_append_new(lines, json_deep_copy(item));
    return json_pack("{s:I,s:o}", "rank",
                     (json_int_t)json_get_int(json_object_get(status, "progress"), "rank", 0),
                     "lines", lines);
}

/* A process that holds the GIL cannot report its own stall. One that is stopped, as by Ctrl-Z or a
 * debugger, has none. */
static bool is_silently_stalled(const json_t *status, double now)
{
    struct proc_stat process;
    const json_t *progress = json_object_get(status, "progress");
    double limit = number_of(progress, "limit");
    if (limit <= 0 || now - number_of(status, "updated_at") <= MAX(limit, SILENT_S))
        return false;
    return proc_stat((pid_t)json_get_int(status, "pid", 0), 0, &process) &&
           !strchr("Tt", process.state);
}

json_t *run_health_stall(const struct run *run)
{
    autojson json_t *stacks = json_array();
    const json_t *reported = NULL;
    double now = (double)sys.wall_us() / 1e6, since = 0;
    bool are_all_silent = true;
    for (size_t i = 0; i < run->count; i++) {
        const json_t *status = run->members[i]->state.status;
        const json_t *progress = json_object_get(status, "progress");
        if (!is_at_work(run->members[i]) || !json_is_object(progress))
            continue;
        if (!strcmp(run->members[i]->state.name, "waiting"))
            return json_null();
        if (json_is_object(json_object_get(status, "stall")))
            reported = json_object_get(status, "stall");
        are_all_silent = are_all_silent && is_silently_stalled(status, now);
        since = MAX(since, number_of(progress, "at"));
        json_array_append_new(stacks, describe_stack(status));
    }
    if (!json_array_size(stacks) || (!reported && !are_all_silent))
        return json_null();
    const json_t *lagging = json_object_get(reported, "lagging");
    return json_pack("{s:I,s:o,s:O}", "seconds", (json_int_t)MIN(MAX(now - since, 0), INT_MAX),
                     "lagging", json_is_integer(lagging) ? json_deep_copy(lagging) : json_null(),
                     "stacks", stacks);
}

const char *run_health_divergence(const struct run *run)
{
    for (size_t i = 0; i < run->count; i++) {
        const char *cause = json_get_str(run->members[i]->state.status, "divergence", NULL);
        if (cause && run_groups_is_current(run, run->members[i]))
            return cause;
    }
    return NULL;
}

/* ---- attempts ---- */

static const json_t *list_of(const struct run_history *h)
{
    return json_object_get(json_object_get(h->state.status, "attempts"), "list");
}

static const json_t *last_of(const struct run_history *h)
{
    return json_array_get(list_of(h), json_array_size(list_of(h)) - 1);
}

/* A parent only waits for its ranks, and a command may end with a short step. */
static const struct run_history *find_worker(const struct run *run)
{
    const struct run_history *found = run->reporter;
    for (size_t i = 0; i < run->count; i++) {
        const struct run_history *h = run->members[i];
        if (!run_groups_are_peers(found, h) && run_groups_is_current(run, h) &&
            number_of(last_of(h), "work_to") > number_of(last_of(found), "work_to"))
            found = h;
    }
    return found;
}

static json_t *describe_time(const json_t *attempt, const char *field)
{
    char text[SYS_TIME_MAX];
    int64_t time_us = run_status_time_us(attempt, field);
    return text_or_null(time_us > 0 ? sys_time_iso(time_us, text) : NULL);
}

/* `next` is NULL for the last one, whose state is `present`. */
static json_t *describe_attempt(const json_t *attempt, const json_t *next, const char *present)
{
    json_t *lost = json_null();
    if (next && json_is_number(json_object_get(attempt, "work_to")))
        lost = json_real(MAX(number_of(attempt, "work_to") - number_of(next, "work_from"), 0));
    return json_pack("{s:o,s:o,s:o,s:o,s:o,s:o,s:o}", "started_at",
                     describe_time(attempt, "started_at"), "ended_at",
                     describe_time(attempt, "ended_at"), "state",
                     text_or_null(next ? json_get_str(attempt, "state", NULL) : present), "cause",
                     text_or_null(json_get_str(attempt, "cause", NULL)), "position",
                     text_or_null(json_get_str(attempt, "position", NULL)), "lost_seconds", lost,
                     "verification", text_or_null(json_get_str(attempt, "verification", NULL)));
}

void run_health_add_attempts(json_t *details, const struct run *run)
{
    const struct run_history *h = find_worker(run);
    const json_t *totals = json_object_get(h->state.status, "attempts"), *list = list_of(h);
    json_t *rows = json_array();
    for (size_t i = 0; i < json_array_size(list); i++)
        json_array_append_new(rows, describe_attempt(json_array_get(list, i),
                                                     json_array_get(list, i + 1), run->state));
    double elapsed = number_of(last_of(h), "ended_at") - number_of(totals, "started_at");
    double useful = number_of(last_of(h), "work_to") - number_of(totals, "waited");
    json_object_set_new(details, "attempts", rows);
    json_set_int(details, "attempts_omitted", MAX(json_get_int(totals, "omitted", 0), 0));
    json_object_set_new(details, "useful_share",
                        elapsed > 0 ? json_real(MIN(MAX(useful / elapsed, 0), 1)) : json_null());
}
