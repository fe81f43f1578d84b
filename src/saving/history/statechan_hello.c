/* Answers a kernel's hello with a welcome, in steps that run from top to bottom:
 *
 * 1. Choose the version: the kernel's own, or that of the notebook's last run if it resumes.
 * 2. Fetch it, in a cluster, and map it in the thread pool (statejob.c).
 * 3. Send it, and verify its arrays in the background.
 *
 * After a temporary error the connection is closed, and the kernel sends another hello. A damaged
 * version is replaced by an earlier one (intact.h). Other errors are reported in the welcome.
 */
#include <string.h>
#include <sys/socket.h>

#include "base/alloc.h"
#include "base/config/conf.h"
#include "base/config/data_folder.h"
#include "base/files/space.h"
#include "base/io/loop.h"
#include "base/log.h"
#include "base/process/stop_cause.h"
#include "base/sys.h"
#include "history/budget_watch.h"
#include "history/head_own.h"
#include "history/intact.h"
#include "history/last_run.h"
#include "history/lineage_own.h"
#include "history/statechan_conn.h"
#include "history/statecodes.h"
#include "mirror/mirror.h"
#include "store/remote.h"

#define LOG_INTERVAL_US 10000000

static void on_last_run(void *arg, const struct err *e, const json_t *run);
static void restore_head(void *arg);
static void on_found(void *arg, const struct err *e, const struct version_ref *v, size_t n);
static void on_here(void *arg, const struct err *e);
static void on_restored(void *arg);
static void finish_restore(struct statejob *j, const struct version_ref *earlier);

/* ---- answers ---- */

static void refuse(struct conn *c, const char *reason)
{
    statechan_send(c, json_pack("{s:s,s:s}", "op", "refused", "reason", reason));
}

/* In a cluster, any node must be able to restore a version, whatever its own caches hold. */
static json_t *model_file_settings(const struct conf *o)
{
    if (!o || o->copy_model_weights || *o->nodes)
        return json_null();
    return json_pack("{s:s,s:s}", "folders", o->model_folders, "mirror", o->mirror);
}

/* A cluster replicates its state, and cannot have a mirror. */
static bool needs_container_notice(const struct conf *o)
{
    return o && !*o->mirror && !*o->nodes && !*o->meta &&
           data_folder_needs_container_notice(o->data);
}

/* Whether the mirror is the one that a network home gets without any option. */
static bool has_home_mirror(const struct conf *o)
{
    autofree char *usual = NULL;
    return o && *o->mirror && conf_default_data(&usual, NULL) == 0 && !strcmp(usual, o->mirror);
}

/* Whether other nodes get this one's saves. */
static bool is_cluster(const struct statechan_conf *conf)
{
    const struct conf *o = conf->options;
    return conf->needs_replica || (o && (*o->nodes || !strncmp(o->meta, "etcd:", 5)));
}

#define DEFAULT_WRITE_BUDGET 500000000000LL

/* Returns the bytes that savepoints may write in a day, or 0 if each is to be written. That is the
 * default wherever saves are copied elsewhere, because the machine is then expected to go. */
static json_int_t write_budget(const struct statechan_conf *conf)
{
    const struct conf *o = conf->options;
    if (!o)
        return 0;
    int64_t setting = space_setting(o->write_budget);
    if (setting != SPACE_AUTO)
        return setting;
    if (*o->mirror || is_cluster(conf))
        return 0;
    return DEFAULT_WRITE_BUDGET;
}

static void welcome(struct conn *c, uint64_t seq, const struct statejob *j)
{
    const struct stateask_image none = {.fd = -1}, *image = j ? &j->image : &none;
    const char *failed = j && j->e.code < 0 ? j->e.msg : NULL;
    uint64_t at = head_version(c->head);
    json_t *m = json_pack(
        "{s:s,s:s,s:o,s:I,s:s?,s:b,s:b,s:b}", "op", "welcome", "lineage", head_lineage(c->head),
        "head", at ? json_integer((json_int_t)at) : json_null(), "seq", (json_int_t)seq, "failed",
        failed, "covered", head_is_covered(c->head), "coalesce", c->sc->conf.coalesce, "stream", 1);
    json_set_bool(m, "probe", true);
    json_set_bool(m, "shared_stream", true);
    json_set_bool(m, "successors", true);
    if (remote_of(c->sc->conf.store))
        json_set_bool(m, "witnesses", true);
    json_set_int(m, "autosave_interval", c->sc->conf.autosave_interval_s);
    json_set_int(m, "write_budget", write_budget(&c->sc->conf));
    json_set_bool(m, "cluster", is_cluster(&c->sc->conf));
    json_object_set_new(m, "model_files", model_file_settings(c->sc->conf.options));
    if (needs_container_notice(c->sc->conf.options))
        json_set_bool(m, "container_layer", true);
    if (c->sc->conf.options && c->sc->conf.options->copy_files)
        json_object_set_new(m, "copy_files", json_true());
    if (has_home_mirror(c->sc->conf.options))
        json_set_bool(m, "home_mirror", true);
    if (c->run)
        json_object_set_new(m, "last_run", last_run_describe(c->run));
    c->mirror = mirror_notebook_status(c->sc->conf.store, head_lineage(c->head));
    json_t *mirror = c->mirror ? c->mirror : json_object_get(c->run, "mirror");
    json_object_set(m, "mirror", mirror);
    if (mirror && c->run)
        json_object_update_new(json_object_get(m, "last_run"),
                               json_pack("{s:O*,s:O*}", "time", json_object_get(c->run, "time"),
                                         "ended", json_object_get(c->run, "ended")));
    if (head_evicted_us(c->head))
        json_set_int(m, "evicted", head_evicted_us(c->head));
    json_set_int(m, "undo_budget", (json_int_t)budget_watch_undo_budget(c->sc->budget));
    budget_watch_note_opened(c->sc->budget, head_lineage(c->head));
    const char *warning = budget_watch_unread_warning(c->sc->budget);
    if (warning)
        json_object_update_new(
            m, json_pack("{s:s,s:s}", "notice", warning, "notice_code", STATECODE_BUDGET_WARNING));
    json_set_str(m, "mismatch", c->sc->conf.lineages->pairing.problem);
    if (last_run_damaged(c->head))
        json_object_set_new(m, "damaged",
                            json_pack("{s:I,s:I}", "version", (json_int_t)last_run_damaged(c->head),
                                      "fallback_time", (json_int_t)c->fallback_us));
    json_set_bool(m, "resumed", c->resume);
    json_set_bool(m, "deferred", c->defer && at);
    statechan_send_state(c, m, image->fd >= 0 ? j->record_fd : -1, image);
}

static int will_pass(int code)
{
    return code == ERR_UNAVAILABLE || code == ERR_BUSY || code == ERR_TIMEOUT || code == ERR_MEMORY;
}

/* Ends a hello unanswered. The kernel sends another one. */
static void retry_hello(struct statejob *j)
{
    struct conn *c = j->owner;
    if (c->fd >= 0)
        shutdown(c->fd, SHUT_RDWR); /* shows up in its poll */
    statechan_end_job(c, j);
}

/* 1: records or versions cannot be had now, and the job has ended. The kernel says hello again, for
 * as long as it can wait. */
static int put_off(struct statejob *j, const struct err *e)
{
    struct conn *c = j->owner;
    if (!e || !will_pass(e->code))
        return 0;
    if (sys.mono_us() - c->sc->told_us > LOG_INTERVAL_US)
        log_warn("a kernel waits for its state", "kernel", c->kernel, "reason", e->msg, NULL);
    c->sc->told_us = sys.mono_us();
    retry_hello(j);
    return 1;
}

/* ---- choosing the version ---- */

/* Returns the last save of this process that was published. */
static uint64_t begin_process(struct conn *c)
{
    bool is_new = !head_has_process(c->head, c->process);
    const struct statechan_conf *conf = &c->sc->conf;
    /* A process that the stop has killed while it started may be heard only now. */
    bool is_stopping = conf->life && conf->life(conf->arg, c->kernel) == STATECHAN_STOPPING;
    if (is_new && !is_stopping)
        last_run_reopen(c->head);
    uint64_t seq = head_begin(c->head, c->process, c->restore, c->at);
    if (c->restore)
        c->run = json_deep_copy(last_run_own(c->head));
    if (is_new && !c->resume)
        last_run_new_process(c->head, c->restore || c->at);
    return seq;
}

void statechan_start_hello(void *arg, const struct err *e, struct head *h)
{
    struct statejob *j = arg;
    struct conn *c = j->owner;
    if (put_off(j, e))
        return;
    if (e) {
        refuse(c, e->msg);
        statechan_end_job(c, j);
        return;
    }
    c->head = h;
    if (statechan_awaits_orphaned_save(c)) {
        statechan_send(c, json_pack("{s:s}", "op", "downloading")); /* extends its deadline */
        retry_hello(j);
        return;
    }
    if (c->is_guest)
        last_run_track_open(h);
    if (h->writing && head_has_process(h, HEAD_JOURNAL)) { /* that version would move the head */
        retry_hello(j);
        return;
    }
    if (c->restore && (head_is_reserved(h) || !last_run_is_tracked(h)))
        c->resume = 0;
    if (c->resume && !last_run_is_tracked(h)) { /* the shim has yet to report its notebook */
        retry_hello(j);
        return;
    }
    uint64_t seq = begin_process(c);
    if (c->resume) {
        last_run_read(h, on_last_run, j);
    } else if (c->restore && head_is_reserved(h)) {
        head_take(h, restore_head, j);
    } else if (c->restore && head_version(h)) {
        restore_head(j);
    } else {
        welcome(c, seq, NULL);
        statechan_end_job(c, j);
    }
}

static enum statechan_life life_of(const struct conn *asking, const char *kernel)
{
    const struct statechan_conf *conf = &asking->sc->conf;
    if (!strcmp(kernel, asking->kernel)) /* Jupyter Server reuses the ID */
        return STATECHAN_GONE;
    enum statechan_life life = conf->life ? conf->life(conf->arg, kernel) : STATECHAN_GONE;
    list_foreach_entry(const struct conn, c, &asking->sc->conns, link) {
        if (life == STATECHAN_GONE && c->njobs && c->kernel && !strcmp(c->kernel, kernel))
            return STATECHAN_STOPPING; /* its last saves are not published yet */
    }
    return life;
}

static void on_last_run(void *arg, const struct err *e, const json_t *run)
{
    struct statejob *j = arg;
    struct conn *c = j->owner;
    if (put_off(j, e))
        return;
    if (e) {
        j->e = *e;
        on_restored(j);
        return;
    }
    bool resumes = run && stop_cause_resumes(last_run_cause(run));
    enum statechan_life life = resumes ? life_of(c, json_get_str(run, "kernel", "")) : 0;
    if (life == STATECHAN_STOPPING ||
        last_run_is_writing(c->sc->conf.lineages, head_lineage(c->head))) {
        retry_hello(j);
        return;
    }
    json_decref(c->run);
    c->run = c->restore ? json_deep_copy(last_run_own(c->head)) : NULL;
    if (c->run)
        json_object_set(c->run, "mirror", json_object_get(run, "mirror"));
    if (c->run && !resumes) { /* it was restarted, and has saved nothing since */
        json_decref(STEAL(c->run));
        head_move(c->head, 0);
    }
    c->resume = resumes && life == STATECHAN_GONE && !c->run;
    if (c->resume) {
        c->run = json_deep_copy(run);
        last_run_adopt(c->head, run);
        c->defer |= !c->at && json_get_bool(run, "doubtful", 0);
    }
    /* Another kernel's version is claimed only once it has been read. */
    if (c->run && !(c->resume && head_version(c->head)))
        last_run_claim(c->head);
    restore_head(j);
}

/* ---- restoring it ---- */

static void restore_head(void *arg)
{
    struct statejob *j = arg;
    struct conn *c = j->owner;
    if (!head_version(c->head)) {
        welcome(c, head_seq(c->head), NULL);
        statechan_end_job(c, j);
        return;
    }
    if (c->defer) {
        on_restored(j);
        return;
    }
    lineage_version(c->sc->conf.lineages, head_lineage(c->head), head_version(c->head), on_found,
                    j);
}

static void on_found(void *arg, const struct err *e, const struct version_ref *v, size_t n)
{
    struct statejob *j = arg;
    struct conn *c = j->owner;
    (void)n;
    if (put_off(j, e))
        return;
    if (e) {
        j->e = *e;
        on_restored(j);
        return;
    }
    j->body = v->body;
    if (c->sc->conf.fetch)
        c->sc->conf.fetch(c->sc->conf.arg, &j->body, on_here, j);
    else
        on_here(j, NULL);
}

static void on_here(void *arg, const struct err *e)
{
    struct statejob *j = arg;
    const struct conn *c = j->owner;
    if (put_off(j, e)) /* the node that has it may be back in a moment */
        return;
    if (e) {
        j->e = *e;
        on_restored(j);
        return;
    }
    j->is_offline = mirror_is_unreachable(j->store);
    loop_work(c->sc->conf.loop, statejob_restore, on_restored, j);
}

static void on_restored(void *arg)
{
    struct statejob *j = arg;
    const struct conn *c = j->owner;
    /* If the mirror vanished during this attempt, the next one restores what is local. */
    if (!j->is_offline && put_off(j, &j->e))
        return;
    if (c->takes_fallback && intact_is_wanted(j))
        intact_restore(c->sc->conf.loop, c->head, j, finish_restore);
    else
        finish_restore(j, NULL);
}

/* `earlier`: the version that was restored in place of a damaged head, or NULL. */
static void finish_restore(struct statejob *j, const struct version_ref *earlier)
{
    struct conn *c = j->owner;
    if (earlier) {
        log_error("the latest version is damaged, so an earlier one is restored; run `reitos store "
                  "verify`",
                  "kernel", c->kernel, NULL);
        last_run_fall_back(c->head, earlier->number);
        c->fallback_us = earlier->time_us;
    }
    if (j->e.code < 0) {
        log_error("version cannot be restored", "kernel", c->kernel, "reason", j->e.msg, NULL);
        head_move(c->head, 0); /* what cannot be read is no base of what comes */
    }
    welcome(c, 0, j);
    if (j->image.files.n > 0)
        statechan_start_fetch(c, &j->body);
    if ((c->resume || earlier) && head_version(c->head)) /* otherwise the next kernel tries again */
        statechan_check_out(j, head_version(c->head), 0);
    else
        statechan_end_job(c, j);
}

struct fetch {
    struct statechan *sc;
    struct chunk_id version;
};

static void copy_from_mirror(void *arg)
{
    const struct fetch *f = arg;
    struct err e = {0};
    if (remote_copy(f->sc->conf.store, &f->version, &e) < 0)
        log_warn("restored data stays only in the mirror", "reason", e.msg, NULL);
}

static void on_copied(void *arg)
{
    autofree struct fetch *f = arg;
    f->sc->checks--;
}

void statechan_start_fetch(struct conn *c, const struct chunk_id *body)
{
    if (!remote_of(c->sc->conf.store))
        return;
    struct fetch *f = xcalloc(1, sizeof *f);
    *f = (struct fetch){c->sc, *body};
    c->sc->checks++;
    c->is_fetched = true;
    loop_work(c->sc->conf.loop, copy_from_mirror, on_copied, f);
}
