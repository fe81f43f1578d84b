#include "runs/run_deletion.h"

#include <assert.h>
#include <string.h>
#include <sys/param.h>
#include <sys/stat.h>

#include "base/alloc.h"
#include "base/io/loop.h"
#include "base/log.h"
#include "base/messages.h"
#include "history/child_runs.h"
#include "history/lineage_own.h"
#include "history/timeline.h"
#include "history/witnesses.h"
#include "runs/run_files.h"
#include "runs/run_json.h"
#include "runs/run_state.h"

#define CHANGES_MAX 512                            /* of a transaction after the first */
#define PRESUMED_DEAD_US ((int64_t)3600 * 1000000) /* as for a writer of the mirror */

struct run_deletion {
    struct meta_change *changes; /* with keys and values on the heap */
    size_t count, applied;
    size_t guarded;    /* the first ones, which are those of lineages */
    json_t *histories; /* the set of the IDs of those that go entirely */
    json_t *run_files; /* their paths, which need not be UTF-8 */
    json_t *answer;
    struct retention_conf conf;
    struct err e;
    retention_cb cb;
    void *arg;
};

/* ---- planning ---- */

bool run_deletion_must_wait(const struct run *run)
{
    for (size_t i = 0; i < run->count && !run_state_is_active(run->state); i++) {
        const struct run_history *h = run->members[i];
        if (!h->state.is_script || !h->records.path || h->records.has_lost_path)
            continue;
        if (run_files_is_running(h->records.path) || run_files_is_being_stored(h->records.path))
            return true;
    }
    return false;
}

static int check_allowed(const struct run *run, bool is_forced, struct err *e)
{
    const struct run_history *lead = run->lead;
    if (run_state_is_active(run->state))
        return err_set(e, ERR_CONFLICT, MSG_RUNS_DELETE_RUNNING_TEXT);
    if (!lead->state.is_script && !run_saves_count(lead))
        return err_set(e, ERR_CONFLICT, MSG_RUNS_NOTHING_TO_DELETE_TEXT, lead->id);
    if (lead->state.kernel)
        return err_set(e, ERR_CONFLICT, MSG_RUNS_DELETE_OPEN_TEXT);
    if (run_deletion_must_wait(run))
        return err_set(e, ERR_CONFLICT, MSG_RUNS_DELETE_STORING_TEXT);
    if (is_forced)
        return 0;
    if (!strcmp(run->state, "unknown") && run->active_us > sys.wall_us() - PRESUMED_DEAD_US)
        return err_set(e, ERR_CONFLICT, MSG_RUNS_DELETE_ELSEWHERE_TEXT);
    for (size_t i = 0; i < run->count; i++) {
        const struct run_history *h = run->members[i];
        if (h->state.is_script && json_object_size(json_object_get(h->records.lineage, "tags")))
            return err_set(e, ERR_CONFLICT, MSG_RUNS_DELETE_TAGGED_TEXT);
    }
    return 0;
}

/* Takes `key` and `value`. Without a value, the record is deleted. */
static void add_change(struct run_deletion *d, const char *key, const char *value,
                       uint64_t revision)
{
    ARRAY_APPEND(d->changes, d->count,
                 (struct meta_change){key, value, value ? strlen(value) : 0, revision});
}

/* Retention prunes the savepoints that are left without a name, and keeps those with a tag. */
static void plan_lineage(struct run_deletion *d, const struct run_history *h)
{
    if (h->state.is_script) {
        add_change(d, record_key("lineage", h->id), NULL, h->records.revision);
        return;
    }
    autojson json_t *record = json_copy(h->records.lineage);
    if (!record)
        return;
    json_object_del(record, "autosaves");
    json_object_del(record, "timeline");
    json_object_del(record, "finished");
    add_change(d, record_key("lineage", h->id), json_text(record), h->records.revision);
}

/* The path may by now be that of a user's file, or of a run with another data folder. */
static bool owns_path(const struct run_history *h)
{
    const char *path = h->records.path, *name;
    struct stat st;
    json_t *number;
    if (!path || *path != '/' || h->records.has_lost_path)
        return false;
    if (lstat(path, &st) < 0)
        return true; /* a finished step still has its other files */
    autojson json_t *record = run_files_read(path);
    const char *key = json_get_str(record, "reitos_run", NULL);
    if (!key)
        return false;
    if (!*json_get_str(record, "saved_on", "") || run_saves_is_damaged(h))
        return true;
    json_object_foreach(json_object_get(h->records.lineage, "autosaves"), name, number)
    {
        if (timeline_same_execution(name, key))
            return true;
    }
    return !strcmp(json_get_str(h->state.status, "execution", ""), key);
}

static void plan_script(struct run_deletion *d, const struct run_history *h)
{
    json_set_bool(d->histories, h->id, true);
    for (size_t i = 0; i < h->version_count; i++)
        add_change(d, version_key(h->id, h->versions[i].number), NULL, META_ANY);
    json_foreach_item(item, h->records.keys) {
        const char *key = json_string_value(item);
        add_change(d, xstrdup(key), NULL, META_ANY);
    }
    if (!owns_path(h))
        return;
    json_array_append_new(d->run_files, json_string_nocheck(h->records.path));
    if (access(h->records.path, F_OK) == 0)
        json_array_append_new(json_object_get(d->answer, "files"), run_json_text(h->records.path));
}

int run_deletion_plan(const struct run *run, bool is_forced, struct run_deletion **ret,
                      struct err *e)
{
    int rc = check_allowed(run, is_forced, e);
    if (rc < 0)
        return rc;
    const struct run_history *lead = run->lead;
    json_int_t kept = 0;
    for (size_t i = 0; i < lead->version_count && !lead->state.is_script; i++)
        kept += !lead->versions[i].autosave;
    struct run_deletion *d = xcalloc(1, sizeof *d);
    d->histories = json_object();
    d->run_files = json_array();
    d->answer =
        json_pack("{s:s,s:I,s:I,s:[],s:n}", "id", lead->id, "savepoints",
                  (json_int_t)run_saves_count(run->saver), "kept_versions", kept, "files", "freed");
    for (size_t i = 0; i < run->count; i++)
        plan_lineage(d, run->members[i]);
    d->guarded = d->count;
    for (size_t i = 0; i < run->count; i++)
        if (run->members[i]->state.is_script)
            plan_script(d, run->members[i]);
    *ret = d;
    return 0;
}

/* ---- applying ---- */

static void finish(struct run_deletion *d)
{
    if (d->e.code)
        d->cb(d->arg, &d->e, NULL);
    else
        d->cb(d->arg, NULL, d->answer);
    for (size_t i = 0; i < d->count; i++) {
        free((char *)d->changes[i].key);
        free((char *)d->changes[i].value);
    }
    free(d->changes);
    json_decref(d->histories);
    json_decref(d->run_files);
    json_decref(d->answer);
    free(d);
}

static void on_collected(void *arg, const struct err *e, const json_t *result)
{
    struct run_deletion *d = arg;
    if (!e)
        json_set_int(d->answer, "freed", json_get_int(result, "freed", 0));
    else if (e->code != ERR_BUSY)
        log_warn("cannot free the space of a deleted run", "reason", e->msg, NULL);
    finish(d);
}

/* Runs in the thread pool. One failure does not keep the other files. */
static void remove_files(void *arg)
{
    struct run_deletion *d = arg;
    const char *lead = json_get_str(d->answer, "id", ""), *id;
    autofree char *undo_logs = xasprintf("%s/undo", d->conf.data);
    autofree char *lead_status = run_status_path(d->conf.data, lead);
    struct err e = {0};
    json_t *value;
    unlink(lead_status); /* a status that stays expires by itself */
    json_object_foreach(d->histories, id, value)
    {
        autofree char *status = run_status_path(d->conf.data, id);
        unlink(status);
        if (run_files_remove_matches(undo_logs, id, "", &e) < 0)
            d->e = e;
    }
    json_foreach_item(run_file, d->run_files)
        if (run_files_remove(json_string_value(run_file), &e) < 0)
            d->e = e;
    child_runs_remove_files(d->conf.data, lead);
    if (d->e.code)
        err_wrap(&d->e, MSG_RUNS_FILES_REMAIN_TEXT);
}

static void on_files_removed(void *arg)
{
    struct run_deletion *d = arg;
    if (d->conf.store)
        retention_run(&d->conf, on_collected, d);
    else
        finish(d);
}

static void on_witnesses_removed(void *arg, const struct err *e)
{
    struct run_deletion *d = arg;
    if (e) /* the next garbage collection tries again */
        log_warn("cannot remove the witnesses of a deleted run", "reason", e->msg, NULL);
    loop_work(d->conf.loop, remove_files, on_files_removed, d);
}

static void on_changed(void *arg, int rc, const struct meta_kv *kv, size_t n)
{
    struct run_deletion *d = arg;
    (void)kv, (void)n;
    if (rc == ERR_CONFLICT)
        err_set(&d->e, rc, MSG_RUNS_DELETE_STORING_TEXT);
    else if (rc != 0)
        meta_failed(rc, &d->e);
    if (rc != 0) {
        finish(d);
        return;
    }
    const struct meta_change *next = d->changes + d->applied;
    size_t count = MIN(d->count - d->applied, CHANGES_MAX);
    d->applied += count;
    if (count)
        meta_txn(d->conf.lineages->m, next, count, on_changed, d);
    else
        witnesses_collect(d->conf.lineages, NULL, on_witnesses_removed, d);
}

void run_deletion_apply(struct run_deletion *d, const struct retention_conf *c, retention_cb cb,
                        void *arg)
{
    assert(d->guarded > 0 && !d->applied && c->data);
    d->conf = *c;
    d->conf.deleted = d->histories;
    if (json_object_get(d->histories, json_get_str(d->answer, "id", ""))) {
        /* A script's versions are gone already, so nothing has to be pruned. */
        d->conf.keep = 1;
        d->conf.exact = 1;
        d->conf.budget = NULL;
    }
    d->cb = cb;
    d->arg = arg;
    d->applied = MIN(d->count, d->guarded + CHANGES_MAX);
    meta_txn(c->lineages->m, d->changes, d->applied, on_changed, d);
}
