#include "runs/run_json.h"

#include <fnmatch.h>
#include <string.h>
#include <sys/param.h>
#include <unistd.h>

#include "base/alloc.h"
#include "base/config/conf.h"
#include "base/formats/utf8.h"
#include "runs/run_files.h"
#include "runs/run_health.h"
#include "runs/run_state.h"
#include "runs/run_verification.h"

json_t *run_json_text(const char *text)
{
    autobuf struct buf repaired = BUF_INIT(BUF_DEFAULT_MAX);
    if (!text || !*text || utf8_repair(text, strlen(text), &repaired) < 0)
        return json_null();
    return json_string(buf_str(&repaired));
}

static void set_text(json_t *object, const char *key, const char *text)
{
    json_object_set_new(object, key, run_json_text(text));
}

static void set_count(json_t *object, const char *key, uint64_t value)
{
    json_set_int(object, key, (json_int_t)value);
}

static void set_version(json_t *object, const char *key, int64_t version)
{
    json_object_set_new(object, key, version > 0 ? json_integer(version) : json_null());
}

static void set_time(json_t *object, const char *key, int64_t time_us)
{
    char text[SYS_TIME_MAX];
    set_text(object, key, time_us > 0 ? sys_time_iso(time_us, text) : NULL);
}

static json_t *describe_loss(const json_t *loss)
{
    const json_t *value = json_object_get(loss, "value");
    if (!json_is_number(value) && !conf_word("nan|inf|-inf", json_get_str(loss, "value", "?")))
        return json_null();
    return json_pack("{s:s,s:o}", "name", json_get_str(loss, "name", "loss"), "value",
                     json_deep_copy(value));
}

/* ---- rows ---- */

/* Returns NULL if the script is unknown. Heap. */
static char *find_script(const struct run_history *h)
{
    const char *script = json_string_value(run_state_origin(h, "script"));
    if (!script)
        script = json_get_str(h->state.run_file, "script", NULL);
    if (!script || *script == '/')
        return xstrdup(script);
    return xasprintf("%s/%s", json_get_str(h->state.run_file, "folder", "."), script);
}

/* A run is called by its script, unless -o, --name or a job array has named its file. Heap. */
static char *name_script(const char *run_file, const char *script)
{
    char *stem = xstrdup(basename(run_file));
    if (!fnmatch("?*.resume.d", stem, 0))
        *strrchr(stem, '.') = '\0';
    if (!fnmatch("?*.resume", stem, 0))
        *strrchr(stem, '.') = '\0';
    autofree char *usual = xasprintf("%s.py", stem);
    if (!script || strcmp(basename(script), usual) != 0)
        return stem;
    free(stem);
    return STEAL(usual);
}

static void add_identity(json_t *row, const struct run *run)
{
    const struct run_history *lead = run->lead;
    const char *file = run->job ? run->job : lead->records.path;
    bool is_script = lead->state.is_script;
    autofree char *script = is_script ? find_script(lead) : NULL;
    autofree char *name = NULL;
    if (file)
        name = is_script ? name_script(file, script) : xstrdup(basename(file));
    set_text(row, "id", lead->id);
    set_text(row, "name", name && *name ? name : "(no notebook)");
    set_text(row, "kind", is_script ? "script" : "notebook");
    json_set_bool(row, "batch", lead->state.is_batch);
    set_text(row, "path", script ? script : file);
    json_set_bool(row, "detached", lead->records.has_lost_path);
    set_text(row, "run_file", is_script ? file : NULL);
    set_text(row, "history_file", run->saver->records.path);
    set_text(row, "kernel", lead->state.kernel);
    set_text(row, "host", run_state_host(lead));
    set_text(row, "launcher", json_get_str(run_state_origin(lead, "command"), "launcher", NULL));
}

/* Returns a text from the status or from the last savepoint, whichever is later and has it. */
static const char *find_progress(const struct run_history *h, const char *live, const char *saved)
{
    const struct run_save *savepoint = &h->saves.savepoint;
    const char *reported = json_get_str(h->state.status, live, "");
    const char *stored = json_get_str(savepoint->autosave, saved, "");
    if (*stored && savepoint->time_us > run_status_time_us(h->state.status, "updated_at"))
        return stored;
    if (!h->state.is_script && h->state.status) /* the savepoint may be another cell's */
        return reported;
    return *reported ? reported : stored;
}

static json_t *describe_protection(const struct run_history *h)
{
    const json_t *saved = h->saves.savepoint.autosave;
    const json_t *verdict = json_object_get(h->state.status, "protection");
    const char *implied = NULL;
    if (!json_is_object(verdict) && (h->state.is_script || !h->state.status)) {
        /* A savepoint has a verdict only after a trial. Earlier releases, which stored no
         * `attempt`, may not have made any. */
        verdict = json_object_get(saved, "protection");
        if (json_object_get(saved, "attempt") && json_get_bool(saved, "resumable", 0) &&
            !json_object_get(saved, "caveat"))
            implied = "unchecked";
    }
    const char *state = json_get_str(verdict, "state", implied);
    const char *code = json_get_str(json_object_get(verdict, "why"), "code", NULL);
    if (!state)
        return json_null();
    const char *way = json_get_str(verdict, "way", NULL);
    if (!json_is_object(json_object_get(h->state.status, "protection")) &&
        json_object_get(saved, "gaps"))
        way = "rebuild";
    return json_pack("{s:s,s:o,s:o*}", "state", state, "code",
                     run_json_text(json_get_str(verdict, "code", code)), "way",
                     way ? run_json_text(way) : NULL);
}

/* Returns why the last request to pause was refused or is delayed, or NULL. */
static const char *find_pause_obstacle(const struct run *run)
{
    if (!run_state_is_active(run->state))
        return NULL;
    for (size_t i = 0; i < run->count; i++) {
        const struct run_state *state = &run->members[i]->state;
        const char *text = json_get_str(json_object_get(state->status, "pause"), "text", "");
        if (*text && state->process == PROCESS_ALIVE)
            return text;
    }
    return NULL;
}

/* Returns the savepoint of another run at which this one has started, or null. */
static json_t *describe_fork(const struct run_history *h)
{
    const json_t *run = json_object_get(h->saves.savepoint.autosave, "run");
    const json_t *saved = json_object_get(run, "forked_from");
    if (!json_is_object(saved))
        return json_null();
    json_t *fork = json_object();
    set_text(fork, "id", json_get_str(saved, "id", NULL));
    set_text(fork, "name", json_get_str(saved, "name", NULL));
    set_version(fork, "version", json_get_int(saved, "version", 0));
    set_text(fork, "position", json_get_str(saved, "position", NULL));
    json_object_set_new(fork, "loss", describe_loss(json_object_get(saved, "loss")));
    return fork;
}

static void add_progress(json_t *row, const struct run *run)
{
    const struct run_history *h = run->reporter;
    const char *reported = json_get_str(run->lead->state.status, "state", "");
    const char *error = NULL;
    for (size_t i = 0; i < run->count && !error && !strcmp(run->state, "failed"); i++)
        error = json_get_str(run->members[i]->state.status, "error", NULL);
    set_text(row, "state", run->state);
    json_set_bool(row, "pausing", run_state_is_active(run->state) && !strcmp(reported, "pausing"));
    set_text(row, "pause_obstacle", find_pause_obstacle(run));
    set_text(row, "error", error);
    json_object_set_new(row, "stall", run_health_stall(run));
    set_text(row, "divergence", run_health_divergence(run));
    bool is_finished = !strcmp(run->state, "finished"); /* its last savepoint is not its end */
    set_text(row, "position", is_finished ? NULL : find_progress(h, "position", "counters"));
    if (is_finished)
        set_text(row, "last_line", json_get_str(h->state.status, "last_line", NULL));
    else
        set_text(row, "last_line", find_progress(h, "last_line", "output"));
    const json_t *progress = h->saves.savepoint.autosave;
    if (is_finished || !run_saves_is_unfinished(h)) /* the code has run on past that savepoint */
        progress = h->state.status;
    json_object_set_new(row, "loss", describe_loss(json_object_get(progress, "loss")));
    json_object_set_new(row, "forked_from", describe_fork(h));
    json_object_set_new(row, "protection", describe_protection(h));
    json_object_set_new(row, "verification", run_verification_describe(run));
    json_t *overhead = json_object_get(h->state.status, "overhead");
    json_object_set(row, "overhead", json_is_number(overhead) ? overhead : json_null());
    set_time(row, "active_at", run->active_us);
}

/* A job is only as safe as its slowest rank. */
static void add_ages(json_t *row, const struct run *run)
{
    const struct run_history *h = run->reporter;
    int64_t durable_us = INT64_MAX, mirrored_us = INT64_MAX;
    size_t ranks = 0;
    for (size_t i = 0; i < run->count; i++) {
        if (!run_groups_is_rank_of_job(h, run->members[i]))
            continue;
        durable_us = MIN(durable_us, run_saves_latest(run->members[i])->time_us);
        mirrored_us = MIN(mirrored_us, run->members[i]->saves.mirrored.time_us);
        ranks++;
    }
    int64_t saved_us = run_status_time_us(h->state.status, "saved_at");
    bool is_in_memory = h->state.process == PROCESS_ALIVE &&
                        saved_us > run_status_time_us(h->state.status, "durable_at");
    set_time(row, "saved_at", is_in_memory ? MAX(saved_us, durable_us) : durable_us);
    set_time(row, "durable_at", durable_us);
    set_time(row, "mirrored_at", mirrored_us);
    json_set_bool(row, "only_in_mirror", run_state_is_only_in_mirror(run->lead));
    set_count(row, "ranks", ranks);
}

static void add_totals(json_t *row, const struct run *run)
{
    json_t *histories = json_array();
    uint64_t bytes = 0, versions = 0, tags = 0;
    int64_t own_gpus = 0, children_gpus = 0; /* a kernel's lease includes those of its children */
    bool has_size = true, is_damaged = false;
    for (size_t i = 0; i < run->count; i++) {
        const struct run_history *h = run->members[i];
        json_array_append_new(histories, json_string(h->id));
        bytes += h->saves.bytes;
        versions += h->version_count;
        tags += json_object_size(json_object_get(h->records.lineage, "tags"));
        if (h->records.parent && !run->lead->state.is_script)
            children_gpus += h->state.gpus;
        else
            own_gpus += h->state.gpus;
        has_size &= h->saves.has_size;
        is_damaged |= run_saves_is_damaged(h);
    }
    json_object_set_new(row, "histories", histories);
    json_object_set_new(row, "bytes", has_size ? json_integer((json_int_t)bytes) : json_null());
    set_count(row, "gpus", (uint64_t)MAX(own_gpus, children_gpus));
    set_count(row, "versions", versions);
    set_count(row, "tags", tags);
    set_count(row, "savepoint_count", run_saves_count(run->saver));
    json_set_bool(row, "unfinished", run_saves_is_unfinished(run->saver));
    json_set_bool(row, "damaged", is_damaged);
    json_int_t first = run->lead->saves.first_unsaved.cell,
               last = run->lead->saves.last_unsaved.cell;
    json_object_set_new(row, "unsaved_cells",
                        first && last ? json_pack("[I,I]", first, last) : json_null());
}

json_t *run_json_row(const struct run *run)
{
    json_t *row = json_object();
    add_identity(row, run);
    add_progress(row, run);
    add_ages(row, run);
    add_totals(row, run);
    return row;
}

/* ---- details ---- */

static json_t *describe_savepoint(struct run_reader *reader, const struct version_ref *version,
                                  const char *name)
{
    struct run_save save = {0};
    run_save_read(reader, version, &save);
    autojson json_t *fields = save.autosave;
    autofree char *execution = xstrndup(name, strcspn(name, "-"));
    json_t *row = json_object();
    set_count(row, "version", save.version);
    set_time(row, "time", save.time_us);
    set_text(row, "execution", execution);
    set_text(row, "attempt", json_get_str(fields, "attempt", NULL));
    set_text(row, "position", json_get_str(fields, "counters", NULL));
    set_text(row, "last_line", json_get_str(fields, "output", NULL));
    json_object_set_new(row, "loss", describe_loss(json_object_get(fields, "loss")));
    set_version(row, "continued_from", json_get_int(fields, "continued_from", 0));
    json_set_bool(row, "resumable", json_get_bool(fields, "resumable", 0));
    set_text(row, "obstacle", json_get_str(fields, "obstacle", NULL));
    json_set_bool(row, "damaged", save.is_damaged);
    return row;
}

static void append_words(json_t *to, const json_t *words, size_t start, size_t end)
{
    for (size_t i = start; i < MIN(end, json_array_size(words)); i++)
        json_array_append_new(to, json_string(json_string_value(json_array_get(words, i))));
}

/* Returns the index of the first operand after a command's script or module. */
static size_t find_arguments(const json_t *operands)
{
    bool is_module = false;
    for (size_t i = 0; i < json_array_size(operands); i++) {
        const char *word = json_string_value(json_array_get(operands, i));
        if (!word)
            break;
        if (!fnmatch("[!-]*.py", word, 0) || !fnmatch("[!-]*.sh", word, 0))
            return i + 1;
        if (is_module && fnmatch("torch.*", word, 0) != 0)
            return i + 1;
        is_module = !strcmp(word, "-m");
    }
    return 1;
}

static void add_command(json_t *details, const struct run_history *h)
{
    const json_t *invocation = run_state_origin(h, "command");
    const json_t *operands = json_object_get(invocation, "operands");
    const char *form = json_get_str(invocation, "form", "");
    const char *folder = json_get_str(h->state.run_file, "folder", NULL);
    json_t *arguments = json_array();
    json_object_update_new(
        details, json_pack("{s:n,s:n,s:o}", "invocation", "command", "arguments", arguments));
    set_text(details, "folder", json_get_str(invocation, "folder", folder));
    json_set_bool(details, "masked", json_get_bool(invocation, "masked", 0));
    if (!json_array_size(operands)) {
        append_words(arguments, json_object_get(h->state.run_file, "arguments"), 0, SIZE_MAX);
        return;
    }
    size_t leading = json_array_size(operands); /* operands that precede the options */
    if (!strcmp(form, "script"))
        leading = 1;
    else if (!strcmp(form, "command"))
        leading = 0;
    json_t *command = json_pack("[s,s]", "reitos", "run");
    append_words(command, operands, 0, leading);
    append_words(command, json_object_get(invocation, "options"), 0, SIZE_MAX);
    if (leading < json_array_size(operands))
        json_array_append_new(command, json_string("--"));
    append_words(command, operands, leading, SIZE_MAX);
    append_words(arguments, operands, leading ? leading : find_arguments(operands), SIZE_MAX);
    json_object_set_new(details, "command", command);
    json_object_set_new(details, "invocation", json_deep_copy(invocation));
}

/* Returns the distinct texts in a list of the statuses of all steps and ranks. With `are_paths`, it
 * leaves out the files that are gone. */
static json_t *merge_lists(const struct run *run, const char *field, bool are_paths)
{
    autojson json_t *seen = json_object();
    json_t *merged = json_array();
    for (size_t i = 0; i < run->count; i++) {
        const json_t *names = json_object_get(run->members[i]->state.status, field);
        json_foreach_item(item, names) {
            const char *name = json_string_value(item);
            if (!name || json_object_get(seen, name) || (are_paths && access(name, F_OK) < 0))
                continue;
            json_set_bool(seen, name, true);
            json_array_append_new(merged, json_string(name));
        }
    }
    return merged;
}

json_t *run_json_details(const struct run *run, struct run_reader *reader)
{
    const struct run_history *h = run->saver;
    autofree char *script = find_script(h);
    json_t *savepoints = json_array();
    for (size_t i = h->version_count; i-- > 0;) { /* the newest get the mirror's time budget */
        const char *name = run_saves_name(h, h->versions[i].number);
        if (name)
            json_array_insert_new(savepoints, 0, describe_savepoint(reader, &h->versions[i], name));
    }
    json_t *details = json_pack("{s:s,s:o}", "lineage", h->id, "savepoints", savepoints);
    set_version(details, "version", (int64_t)h->saves.savepoint.version);
    set_text(details, "script", script);
    json_object_set_new(details, "kept", merge_lists(run, "kept", true));
    json_object_set_new(details, "notes", merge_lists(run, "notes", false));
    add_command(details, run->lead);
    run_health_add_attempts(details, run);
    return details;
}
