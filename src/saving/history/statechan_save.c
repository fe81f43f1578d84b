/* Turns a kernel's save into a version, in steps that run from top to bottom:
 *
 * 1. Find the version that it differs from.
 * 2. Store it and make it durable, in the thread pool (statejob.c).
 * 3. Replicate it, in a cluster.
 * 4. Publish it, and notify the kernel.
 *
 * If a step fails, nothing is published and the kernel gets the reason. Its next save is complete.
 */
#include <assert.h>

#include "base/alloc.h"
#include "base/io/loop.h"
#include "base/log.h"
#include "base/sys.h"
#include "history/budget_watch.h"
#include "history/head_own.h"
#include "history/statechan_conn.h"
#include "store/remote.h"

static void on_base(void *arg, const struct err *e, const struct chunk_id *body);
static void on_stored(void *arg);
static void on_spread(void *arg, const struct err *e);
static void on_published(void *arg, const struct err *e, uint64_t version);

static void report_result(struct conn *c, const struct statejob *j, const struct err *e, uint64_t n)
{
    const struct statechan_conf *conf = &c->sc->conf;
    free(c->failure);
    c->failure = e ? xstrdup(e->msg) : NULL;
    if (e && e->code == ERR_FULL && !j->code) {
        c->was_full = true;
        budget_watch_note_full(c->sc->budget);
    }
    if (e) {
        log_warn("version not saved", "kernel", c->kernel, "reason", e->msg, NULL);
        c->has_lost_savepoint = json_get_bool(j->question, "autosave", 0);
        statechan_send(c, json_pack("{s:s,s:I,s:s,s:s?}", "op", "failed", "seq", (json_int_t)j->seq,
                                    "reason", e->msg, "code", j->code));
    } else {
        c->was_full = false;
        c->sc->saved_bytes += j->bytes;
        statechan_mark_run(c);
        statechan_send(c, json_pack("{s:s,s:I,s:I,s:b,s:I,s:I}", "op", "saved", "seq",
                                    (json_int_t)j->seq, "version", (json_int_t)n, "alone", c->alone,
                                    "free", (json_int_t)statechan_free_space(c->sc), "bytes",
                                    (json_int_t)j->bytes));
    }
    budget_watch_check(c->sc->budget, 0, false, false);
    if (conf->saved)
        conf->saved(conf->arg, c->kernel, n, e ? e->msg : NULL);
}

void statechan_fail_save(struct statejob *j)
{
    report_result(j->owner, j, &j->e, 0);
    statechan_end_job(j->owner, j);
}

void statechan_start_save(struct conn *c, struct statejob *j)
{
    assert(j->kind == STATEJOB_SAVE && c->head);
    j->cache = &c->cache;
    j->origin = head_origin(c->head, j->question);
    if (j->base >= 0)
        head_base(c->head, (uint64_t)j->base, on_base, j);
    else
        loop_work(c->sc->conf.loop, statejob_save, on_stored, j);
}

static void on_base(void *arg, const struct err *e, const struct chunk_id *body)
{
    struct statejob *j = arg;
    struct conn *c = j->owner;
    if (e) {
        j->e = *e;
        statechan_fail_save(j);
        return;
    }
    j->before = *body;
    j->needs_mirror = remote_of(j->store) && !c->is_local;
    loop_work(c->sc->conf.loop, statejob_save, on_stored, j);
}

/* Before the version is published, so that the kernel watches every file that one depends on. */
static void report_model_files(struct statejob *j)
{
    autofd int text = statejob_text_file(j->model_files, &j->e);
    if (text >= 0)
        statechan_send_files(j->owner, json_pack("{s:s}", "op", "referenced"), &text, 1);
}

static void on_stored(void *arg)
{
    struct statejob *j = arg;
    struct conn *c = j->owner;
    const struct statechan_conf *conf = &c->sc->conf;
    if (j->e.code == 0 && j->model_files)
        report_model_files(j);
    if (j->e.code < 0)
        statechan_fail_save(j);
    else if (conf->spread)
        conf->spread(conf->arg, c->kernel, &j->body, on_spread, j);
    else
        on_spread(j, NULL);
}

/* Except in a worker, a version without enough replicas is published: it is durable here. */
static void on_spread(void *arg, const struct err *e)
{
    struct statejob *j = arg;
    struct conn *c = j->owner;
    if (e && c->sc->conf.needs_replica) {
        j->e = *e;
        statechan_fail_save(j);
        return;
    }
    if (e && !c->alone)
        log_warn("versions are not replicated", "kernel", c->kernel, "reason", e->msg, NULL);
    c->alone = e != NULL;
    if (j->base >= 0 && !head_has_base(c->head, &j->before)) {
        err_set(&j->e, ERR_CONFLICT, "a variable was erased from the base version during the save");
        statechan_fail_save(j);
        return;
    }
    int flags = (j->covered ? PUBLISH_COVERED : 0) | (j->coalesced ? PUBLISH_COALESCED : 0);
    if (json_get_bool(j->question, "autosave", 0))
        flags |= PUBLISH_AUTOSAVE;
    if (json_get_bool(j->question, "unchanged", 0))
        flags |= PUBLISH_UNCHANGED;
    if (!remote_of(j->store)) /* only a mirror needs witnesses */
        json_object_del(j->question, "undo_log");
    head_publish_save(c->head, &j->body, j->seq, flags, j->question, on_published, j);
}

static void on_published(void *arg, const struct err *e, uint64_t version)
{
    struct statejob *j = arg;
    struct conn *c = j->owner;
    c->is_local = !e && !j->needs_mirror;
    if (!e && j->needs_mirror && !c->is_fetched)
        statechan_start_fetch(c, &j->body);
    if (!e && !j->coalesced)
        lag_note_save(&c->lag, (struct lag_save){sys.wall_us(), sys.mono_us()});
    report_result(c, j, e, version);
    statechan_end_job(c, j);
}
