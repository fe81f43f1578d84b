/* Messages that kernels have not asked for, and the channel's status for the rest of the daemon. */
#include <string.h>
#include <unistd.h>

#include "base/alloc.h"
#include "base/config/conf.h"
#include "base/process/notify_command.h"
#include "base/sys.h"
#include "history/head_own.h"
#include "history/last_run.h"
#include "history/lineage_own.h"
#include "history/statechan_conn.h"
#include "history/statechan_own.h"
#include "mirror/mirror.h"

#define NOTIFY_PAUSE_US 60000000 /* all kernels and ranks become overdue at about the same time */

void statechan_mark_run(struct conn *c)
{
    if (!mirror_is_doubtful(c->sc->conf.store))
        return;
    int64_t time_us = json_get_int(last_run_own(c->head), "time", 0);
    autofree char *notebook = head_notebook_path(c->head);
    if (time_us <= c->marked_us || !notebook || *notebook != '/')
        return;
    c->marked_us = time_us;
    run_marks_set(&c->sc->marks, notebook, time_us);
}

static void on_paired(void *arg, const struct err *e)
{
    struct statechan *sc = arg;
    const char *problem = sc->conf.lineages->pairing.problem;
    sc->checks--;
    sc->needs_pairing = e && !problem;
    list_foreach_entry(struct conn, c, &sc->conns, link) {
        if (problem && c->head)
            statechan_send(c, json_pack("{s:s,s:s}", "op", "mismatch", "mismatch", problem));
    }
}

void statechan_check_pairing(struct statechan *sc)
{
    struct lineages *ls = sc->conf.lineages;
    if (!sc->needs_pairing)
        return;
    sc->needs_pairing = false;
    sc->checks++;
    pairing_check(&ls->pairing, ls->m, sc->conf.store, on_paired, sc);
}

static void run_notify_command(struct conn *c, const char *why, int64_t since_us)
{
    struct statechan *sc = c->sc;
    const struct conf *options = sc->conf.options;
    if (!options || !*options->notify_command || sys.mono_us() < sc->quiet_until_us)
        return;
    sc->quiet_until_us = sys.mono_us() + NOTIFY_PAUSE_US;
    long long seconds = (sys.wall_us() - since_us) / 1000000;
    autofree char *text =
        xasprintf("The mirror lacks the work of the last %lld s: %s", seconds, why);
    autojson json_t *details =
        json_pack("{s:s,s:o*,s:s,s:o,s:s,s:o}", "REITOS_CELL_EVENT", "mirror-overdue",
                  "REITOS_CELL_NOTEBOOK", json_string(c->head->path), "REITOS_CELL_COUNT", "0",
                  "REITOS_CELL_SECONDS", json_sprintf("%lld", seconds), "REITOS_CELL_QUEUED", "0",
                  "REITOS_CELL_ERROR", notify_command_detail(text));
    notify_command_start(options->notify_command, sc->conf.data, environ, details);
}

/* Reports that the kernel's saves are overdue in the mirror, or no longer are (mirror/lag.h). */
static void report_lag(struct conn *c)
{
    const struct conf *options = c->sc->conf.options;
    const char *problem = json_get_str(c->mirror, "problem", NULL);
    struct lag_check check = {.mono_us = sys.mono_us(),
                              .until_us = json_get_int(c->mirror, "until", 0),
                              .interval_s = options ? options->autosave_interval : 0,
                              .is_failing = problem != NULL};
    enum lag_event event = lag_step(&c->lag, &check);
    if (event == LAG_CAUGHT_UP)
        statechan_send(c, json_pack("{s:s}", "op", "mirror_caught_up"));
    if (event != LAG_OVERDUE)
        return;
    const char *why = problem ? problem : "copying is too slow";
    bool has_arrived = c->lag.mirrored_us != 0;
    int64_t since_us = has_arrived ? c->lag.mirrored_us : c->lag.waiting[0].wall_us;
    statechan_send(c, json_pack("{s:s,s:I,s:s,s:I,s:b}", "op", "mirror_overdue", "id",
                                (json_int_t)check.mono_us, "reason", why, "time",
                                (json_int_t)since_us, "arrived", has_arrived));
    run_notify_command(c, why, since_us);
}

void statechan_report_mirror(void *arg)
{
    struct statechan *sc = arg;
    list_foreach_entry(struct conn, c, &sc->conns, link) {
        if (c->njobs && c->fd >= 0 && mirror_is_downloading(sc->conf.store))
            statechan_send(c, json_pack("{s:s}", "op", "downloading"));
        statechan_write_witnesses(c);
        if (!c->mirror)
            continue;
        json_t *status = mirror_notebook_status(sc->conf.store, head_lineage(c->head));
        const char *problem = json_get_str(status, "problem", NULL);
        if (!problem != !json_get_str(c->mirror, "problem", NULL))
            statechan_send(c, json_pack("{s:s,s:s?,s:b}", "op", "mirror", "problem", problem,
                                        "full", json_get_bool(status, "full", 0)));
        json_decref(c->mirror);
        c->mirror = status;
        statechan_mark_run(c);
        report_lag(c);
    }
}

bool statechan_notify(void *arg, const char *text, const char *code)
{
    struct statechan *sc = arg;
    bool sent = false;
    list_foreach_entry(struct conn, c, &sc->conns, link) {
        if (!c->head || c->fd < 0)
            continue;
        statechan_send(c, json_pack("{s:s,s:s,s:s?}", "op", "notice", "text", text, "code", code));
        sent = true;
    }
    return sent;
}

void statechan_report_room(void *arg, uint64_t room)
{
    struct statechan *sc = arg;
    list_foreach_entry(struct conn, c, &sc->conns, link) {
        if (c->wants_space)
            statechan_send(c, json_pack("{s:s,s:I}", "op", "space", "free", (json_int_t)room));
    }
}

json_t *statechan_status(const struct statechan *sc, const char *kernel)
{
    const struct conn *c = NULL;
    if (!sc)
        return NULL;
    list_foreach_entry(const struct conn, found, &sc->conns, link)
        if (found->kernel && found->head && found->fd >= 0 && !strcmp(found->kernel, kernel))
            c = found;
    if (!c)
        return NULL;
    return json_pack("{s:s,s:I,s:s?,s:I,s:s?}", "lineage", head_lineage(c->head), "version",
                     (json_int_t)head_version(c->head), "branch", head_branch(c->head), "pending",
                     (json_int_t)c->njobs, "failed", c->failure);
}

struct budget_watch *statechan_budget(const struct statechan *sc)
{
    return sc ? sc->budget : NULL;
}

uint64_t statechan_saved_bytes(const struct statechan *sc)
{
    return sc->saved_bytes;
}

int statechan_flush(struct statechan *sc, const char *lineage, int64_t until_us)
{
    int pending = 0;
    if (!sc)
        return 0;
    list_foreach_entry(struct conn, c, &sc->conns, link) {
        if (!c->head || strcmp(head_lineage(c->head), lineage) != 0)
            continue;
        if (c->deferred_us && c->deferred_us <= until_us) {
            if (!c->flushing)
                statechan_send(c, json_pack("{s:s}", "op", "flush"));
            pending = c->flushing = 1;
        }
        for (struct list *job = c->jobs.next; job != &c->jobs; job = job->next) {
            const struct statejob *j = container_of(job, struct statejob, link);
            pending |= j->kind == STATEJOB_SAVE && j->due_us <= until_us;
        }
    }
    return pending;
}

void statechan_rewritten(const struct statechan *sc, const char *lineage)
{
    if (!sc)
        return;
    list_foreach_entry(struct conn, c, &sc->conns, link) {
        if (!c->head || strcmp(head_lineage(c->head), lineage) != 0)
            continue;
        statechan_drop_witnesses(c);
        statechan_send(c, json_pack("{s:s}", "op", "rewritten"));
    }
}
