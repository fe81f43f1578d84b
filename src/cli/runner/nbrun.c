#include "cli/runner/nbrun.h"

#include <stdio.h>
#include <string.h>

#include "base/alloc.h"
#include "base/formats/text.h"
#include "base/io/loop.h"
#include "base/messages.h"
#include "base/sys.h"
#include "cli/runner/autosave.h"
#include "cli/runner/nbcapture.h"
#include "cli/runner/nbprep.h"
#include "cli/runner/nbresult.h"
#include "cli/runner/nbresume.h"
#include "cli/runner/progress.h"
#include "cli/runner/resume_log.h"
#include "cli/runner/run_io.h"
#include "cli/runner/run_origin.h"
#include "wire/nb.h"
#include "wire/nb_widgets.h"

#define INFO_MS 60000      /* without progress, for the kernel to answer its first request */
#define INFO_WAITS_MAX 60  /* of that length, for a kernel that computes for ever */
#define INTERRUPT_MS 10000 /* for a cell to end after an interrupt */
#define TICK_MS 200        /* of the progress line */

/* The start and end of a refusal from a kernel whose release sends no codes. Do not update them. */
#define RELEASED_EDIT_REFUSED "cannot continue with the edited code"
#define RELEASED_PLACE_GONE "It starts again."

enum step { RUN_CELLS, RUN_RESTORE, RUN_SAVE, RUN_TOOL, RUN_FIND_RESULT, RUN_SEND_RESULT };

struct run_cell {
    json_t *partial_outputs; /* see struct nbrun_conf; NULL for all other cells */
    json_t *cell;            /* borrowed from the notebook */
    struct nb_cell *fold;
    json_t *marked; /* see struct run_progress; until the step that follows the cell */
};

struct nbrun {
    uv_loop_t *loop;
    struct nbrun_conf conf;
    struct progress progress;
    struct nb_widgets *widgets;
    struct nbcapture *capture;
    struct run_cell *cells; /* code cells that hold code */
    size_t ncells, at, done;
    int usage_error; /* IPython reports this exception on stderr, without an error output */
    bool is_paused;  /* the cell has stopped at a savepoint, on request */
    char *refusal;   /* why the edited cell has not continued, or NULL */
    bool lost_place; /* the refusal is that the edit has removed the saved place */
    bool is_loading; /* the cell is to continue, and has not yet shown that it does */
    bool has_failed_to_load;
    bool has_plan;   /* the refusal is a plan, about which the user must decide */
    enum step step;  /* of the request */
    int result_code; /* see nbresult_exit_code() */
    char session[SYS_UUID_MAX];
    struct jmsg *request; /* the one that is being answered */
    int replied, idle, failed;
    int64_t started_us;
    struct autosave autosave;
    int streaming;    /* the output can be written only once */
    int shared_dirty; /* widgets or earlier cells changed, which the resume log does not record */
    int dirty;        /* outputs arrived since the last save */
    int ending;       /* exit code once the cell has ended; 0: goes on */
    int over;         /* `done` was called */
    int info_waits;   /* periods of INFO_MS that have passed */
    char *headline;   /* source of the running cell */
    struct loop_timer *tick, *deadline;
};

/* For cells that a successful run leaves out, whose old output would pass for a result. */
static void clear_outputs(json_t *cell)
{
    if (strcmp(json_get_str(cell, "cell_type", ""), "code") != 0)
        return;
    json_object_set_new(cell, "outputs", json_array());
    json_object_set_new(cell, "execution_count", json_null());
}

void nbrun_clear_skipped(json_t *notebook)
{
    json_foreach_item(cell, json_object_get(notebook, "cells")) {
        if (nbprep_tagged(cell, "skip-execution"))
            clear_outputs(cell);
    }
}

int nbrun_report_shown_errors(const json_t *notebook)
{
    size_t number = 0;
    int code = 0;
    json_foreach_item(cell, json_object_get(notebook, "cells")) {
        if (!nbresume_cell(cell, NULL))
            continue;
        number++;
        const json_t *error = nbprep_shown_error(cell);
        if (!error || nbprep_tagged(cell, "raises-exception"))
            continue;
        struct progress progress = {0};
        progress_init(&progress, 0);
        progress_error(&progress, number, error);
        code = 1;
    }
    return code;
}

struct nbrun *nbrun_new(uv_loop_t *loop, const struct nbrun_conf *conf)
{
    struct nbrun *r = xcalloc(1, sizeof(*r));
    json_t *cells = json_object_get(conf->notebook, "cells");
    r->loop = loop;
    r->conf = *conf;
    r->cells = xcalloc(json_array_size(cells) + 1, sizeof(*r->cells));
    r->widgets = nb_widgets_new();
    r->capture = nbcapture_new(r->widgets);
    sys_uuid(r->session);
    json_foreach_item(cell, cells) {
        if (nbresume_cell(cell, NULL))
            r->cells[r->ncells++].cell = cell;
    }
    nbrun_clear_skipped(conf->notebook);
    r->at = r->done = conf->skip;
    r->cells[conf->skip].partial_outputs = conf->partial_outputs;
    progress_init(&r->progress, r->ncells);
    r->progress.hidden = conf->hide_progress;
    r->progress.terminal &= !conf->log_output; /* redrawing the line would erase cell output */
    r->streaming = run_io_is_stream(conf->out);
    return r;
}

static void stop_timers(struct nbrun *r)
{
    r->tick = loop_timer_stop(r->tick);
    r->deadline = loop_timer_stop(r->deadline);
}

struct nbrun *nbrun_free(struct nbrun *r)
{
    if (!r)
        return NULL;
    stop_timers(r);
    for (size_t i = 0; i < r->ncells; i++) {
        nb_cell_free(r->cells[i].fold);
        json_decref(r->cells[i].marked);
    }
    jmsg_unref(r->request);
    nbcapture_free(r->capture);
    nb_widgets_free(r->widgets);
    free(r->cells);
    free(r->headline);
    free(r->refusal);
    free(r);
    return NULL;
}

/* --- saving -------------------------------------------------------------------------------- */

static void take_outputs(struct run_cell *c)
{
    int count = nb_cell_execution_count(c->fold);
    json_t *outputs = json_incref(nb_cell_outputs(c->fold));
    if (c->partial_outputs) {
        autojson json_t *later = outputs;
        outputs = json_copy(c->partial_outputs);
        json_array_extend(outputs, later);
    }
    json_object_set_new(c->cell, "outputs", outputs);
    json_object_set_new(c->cell, "execution_count", count ? json_integer(count) : json_null());
}

static bool needs_restart(const struct nbrun *r)
{
    struct run_steps steps = r->conf.steps;
    return steps.ops && steps.ops->needs_restart && steps.ops->needs_restart(steps.arg);
}

int nbrun_save(struct nbrun *r, struct err *e)
{
    size_t bytes = 0;
    if (r->conf.is_dry_run)
        return 0;
    if (r->streaming && (!r->over || needs_restart(r)))
        return 0;
    if (r->at < r->ncells && r->cells[r->at].fold)
        take_outputs(&r->cells[r->at]);
    nbcapture_put(r->capture);
    autojson json_t *before =
        json_incref(json_object_get(json_object_get(r->conf.notebook, "metadata"), "widgets"));
    nb_widgets_put(r->widgets, r->conf.notebook);
    if (r->conf.skip || run_steps_reuse_cells(r->conf.steps))
        nbresume_widgets(r->conf.notebook, before);
    if (r->conf.keep)
        nbresume_mark(r->conf.notebook, r->done);
    int rc = run_io_write_notebook(r->conf.out, r->conf.notebook, &bytes, e);
    if (rc >= 0 && !r->streaming)
        resume_log_remove(r->conf.out);
    autosave_record_save(&r->autosave, sys.mono_us(), bytes);
    r->dirty = r->shared_dirty = 0;
    return rc;
}

static int save_finished_cell(struct nbrun *r, struct run_cell *c, struct err *e)
{
    int64_t now = sys.mono_us();
    take_outputs(c);
    r->dirty = 1;
    autosave_record_cell(&r->autosave, nb_cell_bytes(c->fold));
    if (r->done <= r->at || (r->done == r->ncells && !r->conf.keep))
        return 0; /* the final save follows */
    int due = autosave_is_due(&r->autosave, now, now - r->started_us, 0);
    /* If the log cannot be written, as in a read-only folder, a full save replaces it. */
    if (!due && r->conf.keep)
        due = r->shared_dirty || resume_log_append(r->conf.out, r->done, c->cell, NULL) < 0;
    return due ? nbrun_save(r, e) : 0;
}

static int is_running(const struct nbrun *r)
{
    return r->at < r->ncells && r->cells[r->at].fold;
}

static void finish(struct nbrun *r, int code)
{
    struct err e = {0};
    if (r->over)
        return;
    r->over = 1;
    stop_timers(r);
    if (r->step == RUN_FIND_RESULT) { /* the output may by now be that of the finished run */
        r->conf.done(r->conf.arg, code, !r->replied);
        return;
    }
    if (code == 0 && !r->conf.allow_errors && !r->conf.is_dry_run)
        code = nbrun_report_shown_errors(r->conf.notebook);
    if (r->conf.steps.ops && r->conf.steps.ops->finish)
        r->conf.steps.ops->finish(r->conf.steps.arg, code == 0);
    int rc = nbrun_save(r, &e);
    if (rc < 0) {
        progress_note(&r->progress, e.msg);
        code = code ? code : err_exit(rc);
    }
    r->conf.done(r->conf.arg, code, is_running(r));
}

/* --- one cell ------------------------------------------------------------------------------ */

static void give_up(void *arg)
{
    struct nbrun *r = arg;
    r->deadline = loop_timer_stop(r->deadline);
    progress_note(&r->progress,
                  "The cell did not respond to the interrupt; the kernel will be killed.");
    finish(r, r->ending);
}

/* Interrupts the running cell; the run ends with `code` when the cell has. */
static void end_with(struct nbrun *r, int code)
{
    r->ending = code;
    r->deadline = loop_timer_stop(r->deadline);
    r->deadline = loop_timer_start(r->loop, INTERRUPT_MS, 0, give_up, r);
    r->conf.interrupt(r->conf.arg);
}

static void cell_timeout(void *arg)
{
    struct nbrun *r = arg;
    autofree char *text = xasprintf("Cell %zu exceeded --timeout %lld s; interrupting it.",
                                    r->at + 1, (long long)r->conf.timeout_s);
    progress_note(&r->progress, text);
    end_with(r, 1);
}

static void on_tick(void *arg)
{
    struct nbrun *r = arg;
    struct err e = {0};
    int64_t now = sys.mono_us();
    if (r->step != RUN_CELLS)
        return;
    progress_cell(&r->progress, r->at + 1, now - r->started_us, r->headline, 0);
    if (!r->dirty || !autosave_is_due(&r->autosave, now, now - r->started_us,
                                      nb_cell_bytes(r->cells[r->at].fold)))
        return;
    if (nbrun_save(r, &e) < 0) {
        progress_note(&r->progress, e.msg);
        end_with(r, 1);
    }
}

/* `needs`: the cell's metadata `reitos`, or NULL. */
static void send_request(struct nbrun *r, const char *type, json_t *content, json_t *needs)
{
    autojmsg struct jmsg *plain = jmsg_make(JCHAN_SHELL, type, r->session, NULL, content);
    autojson json_t *metadata = json_pack("{s:O*,s:b}", "reitos", needs, "reitos_batch", 1);
    jmsg_unref(r->request);
    r->request = jmsg_with(plain, metadata, NULL);
    r->replied = r->idle = r->failed = 0;
    json_decref(content);
    r->conf.send(r->conf.arg, r->request);
}

static int is_tolerated(const struct nbrun *r, const struct run_cell *c)
{
    return r->conf.allow_errors || nbprep_tagged(c->cell, "raises-exception");
}

static void start_cell(struct nbrun *r)
{
    struct run_cell *c = &r->cells[r->at];
    int tolerated = is_tolerated(r, c);
    free(r->headline);
    r->headline = nb_source(c->cell);
    c->fold = nb_cell_new();
    r->is_loading = r->conf.partial_outputs && r->at == r->conf.skip;
    r->dirty = 1;
    r->started_us = sys.mono_us();
    if (r->conf.timeout_s > 0)
        r->deadline =
            loop_timer_start(r->loop, (uint64_t)r->conf.timeout_s * 1000, 0, cell_timeout, r);
    progress_cell(&r->progress, r->at + 1, 0, r->headline, 0);
    send_request(r, "execute_request",
                 json_pack("{s:s,s:b,s:b,s:{},s:b,s:b}", "code", r->headline, "silent", 0,
                           "store_history", 1, "user_expressions", "allow_stdin", 0,
                           "stop_on_error", !tolerated),
                 json_object_get(json_object_get(c->cell, "metadata"), "reitos"));
}

/* Code of our own, which leaves no trace in the notebook. */
static void send_code(struct nbrun *r, const char *code)
{
    send_request(r, "execute_request",
                 json_pack("{s:s,s:b,s:b,s:{},s:b,s:b}", "code", code, "silent", 1, "store_history",
                           0, "user_expressions", "allow_stdin", 0, "stop_on_error", 0),
                 NULL);
}

static bool has_result(const struct nbrun *r)
{
    if (!r->conf.mirrored_out)
        return false;
    for (size_t i = 0; i < r->ncells; i++)
        if (nbprep_shown_error(r->cells[i].cell) && !is_tolerated(r, &r->cells[i]))
            return false;
    return true;
}

static void send_result(struct nbrun *r)
{
    struct err e = {0};
    if (nbrun_save(r, &e) < 0) {
        nbrun_lost(r, &e);
        return;
    }
    autofree char *code = nbresult_finish_code(r->conf.mirrored_out);
    r->step = RUN_SEND_RESULT;
    send_code(r, code);
}

static void find_result(struct nbrun *r)
{
    bool is_lost = r->conf.is_output_lost && !r->conf.restore;
    autofree char *code = nbresult_begin_code(r->conf.mirrored_out, r->conf.allow_errors, is_lost);
    r->step = RUN_FIND_RESULT;
    send_code(r, code);
}

static bool is_about_result(const struct nbrun *r)
{
    return r->step == RUN_FIND_RESULT || r->step == RUN_SEND_RESULT;
}

static void next_cell(struct nbrun *r)
{
    int complete = !r->ending && r->at == r->ncells;
    if (complete && r->conf.keep && r->step == RUN_CELLS) {
        r->step = RUN_SAVE;
        send_code(r, "__import__('reitos.kernel.resume', fromlist=['finish']).finish()");
    } else if (complete && r->step == RUN_SAVE && has_result(r)) {
        send_result(r);
    } else if (complete || r->ending) {
        finish(r, r->ending);
    } else {
        start_cell(r);
    }
}

static struct run_progress describe_progress(const struct nbrun *r)
{
    return (struct run_progress){.next = r->at,
                                 .has_failed = r->failed,
                                 .is_ending = r->ending,
                                 .is_complete = r->at == r->ncells};
}

/* `executed` is the cell that has just ended, or NULL before the first one. */
static void begin_tool_step(struct nbrun *r, struct run_cell *executed)
{
    autojson json_t *scratch = json_pack("{s:{}}", "metadata");
    autojson json_t *marked = executed ? STEAL(executed->marked) : NULL;
    autofree char *code = NULL;
    struct err e = {0};
    struct run_progress p = describe_progress(r);
    if (run_steps_reuse_cells(r->conf.steps)) {
        nbcapture_put(r->capture);
        nb_widgets_put(r->widgets, scratch);
        p.widgets = json_object_get(json_object_get(scratch, "metadata"), "widgets");
    }
    if (executed) {
        p.cell = executed->cell;
        p.outputs = nb_cell_outputs(executed->fold);
        p.marked = marked;
    }
    if (r->conf.steps.ops->begin(r->conf.steps.arg, &p, &code, &e) < 0) {
        nbrun_lost(r, &e);
        return;
    }
    r->step = RUN_TOOL;
    send_code(r, code);
}

static void end_tool_step(struct nbrun *r)
{
    struct err e = {0};
    struct run_progress p = describe_progress(r);
    int reused = r->conf.steps.ops->end(r->conf.steps.arg, &p, &e);
    r->step = RUN_CELLS;
    if (reused < 0 && *e.msg)
        progress_note(&r->progress, e.msg);
    if (reused < 0 || needs_restart(r))
        r->ending = r->ending ? r->ending : 1;
    else if (reused > 0)
        r->done = r->at += (size_t)reused;
}

static const json_t *error_output(struct nb_cell *fold)
{
    const json_t *outputs = nb_cell_outputs(fold), *found = NULL;
    json_foreach_item(o, outputs) {
        if (!strcmp(json_get_str(o, "output_type", ""), "error"))
            found = o;
    }
    return found;
}

/* The exit code that a failed cell asks for; 0: go on. No tolerance helps when the kernel died or
 * did not take the cell. */
static int judge_failure(const struct nbrun *r, const struct run_cell *c)
{
    if (r->is_paused) {
        autofree char *text = xasprintf(MSG_BATCH_PAUSED_TEXT, (int)r->at + 1);
        progress_note(&r->progress, text);
        return RUN_EXIT_PAUSED;
    }
    const json_t *error = error_output(c->fold);
    if (!error && r->usage_error) {
        progress_note(&r->progress, "UsageError: see the cell's output.");
        return !is_tolerated(r, c);
    }
    if (!error) {
        progress_note(&r->progress, "The kernel did not run the cell.");
        return 1;
    }
    progress_error(&r->progress, r->at + 1, error);
    int died = !strcmp(json_get_str(error, "ename", ""), "KernelDied");
    int can_resume = died && r->conf.keep && !r->conf.steps.ops;
    if (can_resume && progress_crash_report(error))
        progress_note(&r->progress,
                      "Once that is fixed, the command resumes from the last saved state.");
    else if (can_resume)
        progress_note(&r->progress, "Repeat the command to resume from the last saved state.");
    return died || !is_tolerated(r, c);
}

static int is_clean_exit(const struct nbrun *r, const struct run_cell *c)
{
    const json_t *error = error_output(c->fold);
    const char *status = json_get_str(error, "evalue", "");
    return !is_tolerated(r, c) && !strcmp(json_get_str(error, "ename", ""), "SystemExit") &&
           (!*status || !strcmp(status, "0"));
}

static void skip_remaining_cells(struct nbrun *r)
{
    autofree char *text =
        xasprintf("Cell %zu called sys.exit(0); skipping the remaining cells.", r->at + 1);
    progress_note(&r->progress, text);
    while (r->ncells > r->at + 1)
        clear_outputs(r->cells[--r->ncells].cell);
}

/* As a page does: a later cell may read what a widget shows. */
static void tell_captured(struct nbrun *r)
{
    for (json_t *news; (news = nbcapture_news(r->capture));) {
        autojmsg struct jmsg *m = jmsg_make(JCHAN_SHELL, "comm_msg", r->session, NULL, news);
        json_decref(news);
        r->conf.send(r->conf.arg, m);
    }
}

/* Nothing has run, so no tolerance applies, and the cell keeps the output of its earlier run. */
static void end_refused(struct nbrun *r, struct run_cell *c)
{
    autofree char *text = xasprintf("Cell %zu%s %s", r->at + 1, r->has_plan ? ":" : "", r->refusal);
    progress_note(&r->progress, text);
    nb_cell_free(c->fold);
    c->fold = nb_cell_new();
    r->ending = r->has_plan ? err_exit(ERR_INVALID) : 1;
}

/* Makes a refusal of a crash in the savepoint's own code. A kill may have any other reason. */
static void take_crash_of_load(struct nbrun *r, const struct run_cell *c)
{
    const json_t *error = error_output(c->fold);
    if (strcmp(json_get_str(error, "ename", ""), "KernelDied") != 0 ||
        strstr(json_get_str(error, "evalue", ""), "SIGKILL"))
        return;
    progress_error(&r->progress, r->at + 1, error);
    r->refusal = xasprintf(MSG_CELL_SAVEPOINT_NOT_LOADED_TEXT, MSG_LOAD_CRASHED_TEXT);
    r->has_failed_to_load = true;
}

/* Reply and idle have both arrived. */
static void cell_ended(struct nbrun *r)
{
    struct run_cell *c = &r->cells[r->at];
    struct err e = {0};
    r->deadline = loop_timer_stop(r->deadline);
    progress_cell(&r->progress, r->at + 1, sys.mono_us() - r->started_us, r->headline, 1);
    if (r->is_loading && r->failed && !r->ending && !r->refusal)
        take_crash_of_load(r, c);
    int exited = r->failed && !r->ending && is_clean_exit(r, c);
    if (exited)
        skip_remaining_cells(r);
    else if (r->refusal && !r->ending)
        end_refused(r, c);
    else if (r->failed && !r->ending)
        r->ending = judge_failure(r, c);
    if (!r->ending && !exited) /* --resume must evaluate the exit condition again */
        r->done = r->at + 1;
    int rc = save_finished_cell(r, c, &e);
    if (rc < 0) {
        progress_note(&r->progress, e.msg);
        r->ending = r->ending ? r->ending : err_exit(rc);
    }
    r->at++;
    tell_captured(r);
    if (r->conf.steps.ops)
        begin_tool_step(r, c);
    else
        next_cell(r);
}

static void end_result_search(struct nbrun *r)
{
    struct err e = {0};
    if (r->result_code >= 0) {
        finish(r, r->result_code);
        return;
    }
    r->step = RUN_CELLS;
    if (!r->conf.is_output_lost || r->conf.restore)
        return;
    progress_note(&r->progress, NBRUN_STARTS_OVER);
    if (nbrun_save(r, &e) < 0) /* the kernel has removed it */
        nbrun_lost(r, &e);
}

/* A request of our own has ended. */
static void step_ended(struct nbrun *r)
{
    if (r->step == RUN_FIND_RESULT)
        end_result_search(r);
    if (r->conf.is_dry_run)
        finish(r, r->failed);
    if (r->over)
        return;
    if (r->step == RUN_TOOL)
        end_tool_step(r);
    if (r->step == RUN_SEND_RESULT && r->failed && !r->ending)
        r->ending = RUN_EXIT_NOT_MIRRORED;
    if (r->conf.restore && !r->ending) { /* after seeding, so that the saved generators win */
        r->step = RUN_RESTORE;
        send_code(r, STEAL(r->conf.restore));
        return;
    }
    if (r->step == RUN_RESTORE) {
        r->step = RUN_CELLS;
        if (r->failed) {
            progress_note(&r->progress, "The saved state cannot be restored. Run without --resume "
                                        "to start from the first cell.");
            r->ending = 1;
        }
    }
    next_cell(r);
}

/* --- messages ------------------------------------------------------------------------------ */

static void no_info(void *arg)
{
    struct nbrun *r = arg;
    r->deadline = loop_timer_stop(r->deadline);
    /* A kernel that restores answers only after it has imported the notebook's libraries. */
    if (++r->info_waits < INFO_WAITS_MAX && r->conf.has_progressed(r->conf.arg)) {
        r->deadline = loop_timer_start(r->loop, INFO_MS, 0, no_info, r);
        return;
    }
    progress_note(&r->progress,
                  "The kernel did not respond; check reitos ps and the kernel's stderr.log.");
    finish(r, 1);
}

void nbrun_start(struct nbrun *r)
{
    r->deadline = loop_timer_start(r->loop, INFO_MS, 0, no_info, r);
    send_request(r, "kernel_info_request", json_object(), NULL);
}

/* The notebook says which language its cells are in, as other clients write it. */
static void take_info(struct nbrun *r, const struct jmsg *m)
{
    autojson json_t *content = NULL;
    r->deadline = loop_timer_stop(r->deadline);
    if (jmsg_json(m, JPART_CONTENT, &content, NULL) >= 0) {
        json_t *info = json_object_get(content, "language_info");
        if (json_is_object(info))
            json_object_set(json_object_get(r->conf.notebook, "metadata"), "language_info", info);
    }
    r->tick = loop_timer_start(r->loop, TICK_MS, TICK_MS, on_tick, r);
    if (r->conf.steps.ops) {
        begin_tool_step(r, NULL);
    } else if (r->conf.mirrored_out) {
        find_result(r);
    } else if (r->conf.restore) {
        r->step = RUN_RESTORE;
        send_code(r, STEAL(r->conf.restore));
    } else {
        next_cell(r);
    }
}

static void take_result_reply(struct nbrun *r, const json_t *content)
{
    r->result_code = nbresult_exit_code(json_get_str(content, "ename", ""));
    if (!r->failed || r->result_code >= 0)
        return;
    autofree char *text = xasprintf(MSG_RESULT_FAILED_TEXT, json_get_str(content, "evalue", ""));
    progress_note(&r->progress, text);
}

static const char *code_of_released_refusal(const char *text)
{
    if (!text_starts_with(text, RELEASED_EDIT_REFUSED))
        return "";
    const char *ending = text + strlen(text) - strlen(RELEASED_PLACE_GONE);
    return strcmp(ending, RELEASED_PLACE_GONE) == 0 ? MSG_EDIT_RESTARTS_CELL : MSG_EDIT_REFUSED;
}

/* Records whether a UsageError says that the edited cell cannot continue. The kernel puts the code
 * in the reply's metadata, or null for any other error (python/reitos/kernel/cell_outcome.py). */
static void take_refusal(struct nbrun *r, const struct jmsg *reply, const char *text)
{
    autojson json_t *metadata = NULL;
    if (jmsg_json(reply, JPART_METADATA, &metadata, NULL) < 0)
        return;
    const json_t *refusal = json_object_get(metadata, "reitos_refusal");
    const char *code = refusal ? json_get_str(refusal, "code", "") : code_of_released_refusal(text);
    r->lost_place = strcmp(code, MSG_EDIT_RESTARTS_CELL) == 0;
    r->has_plan = json_is_object(json_object_get(metadata, "reitos_plan"));
    r->has_failed_to_load = strcmp(code, MSG_CELL_SAVEPOINT_NOT_LOADED) == 0;
    if (r->lost_place || r->has_plan || r->has_failed_to_load ||
        strcmp(code, MSG_EDIT_REFUSED) == 0)
        r->refusal = xstrdup(text);
}

static void take_reply(struct nbrun *r, const struct jmsg *m)
{
    autojson json_t *content = NULL;
    int rc = jmsg_json(m, JPART_CONTENT, &content, NULL);
    r->failed = rc < 0 || strcmp(json_get_str(content, "status", ""), "ok") != 0;
    r->usage_error = !strcmp(json_get_str(content, "ename", ""), "UsageError");
    r->is_paused = !strcmp(json_get_str(content, "ename", ""), "CellPaused");
    const char *text = json_get_str(content, "evalue", "");
    if (is_about_result(r))
        take_result_reply(r, content);
    else if (r->failed && r->step != RUN_CELLS)
        progress_note(&r->progress, text);
    else if (r->usage_error && !r->refusal)
        take_refusal(r, m, text);
    r->replied = 1;
}

/* A display that an earlier cell shows may be updated by a later one. */
static void update_displays(struct nbrun *r, const struct jmsg *m)
{
    autojson json_t *content = jmsg_content(m);
    if (!content)
        return;
    const char *id = json_get_str(json_object_get(content, "transient"), "display_id", NULL);
    for (size_t i = 0; id && i < r->at; i++)
        if (r->cells[i].fold &&
            nb_cell_update_display(r->cells[i].fold, id, json_object_get(content, "data"),
                                   json_object_get(content, "metadata")) > 0) {
            take_outputs(&r->cells[i]);
            r->dirty = r->shared_dirty = 1;
        }
}

static void log_output(struct jmsg *m)
{
    autojson json_t *content = NULL;
    if ((jmsg_is(m, "stream") || jmsg_is(m, "execute_result") || jmsg_is(m, "display_data")) &&
        jmsg_json(m, JPART_CONTENT, &content, NULL) >= 0)
        progress_output(content);
}

static void show_notice(struct jmsg *m)
{
    autojson json_t *content = NULL;
    if (jmsg_is(m, "stream") && jmsg_json(m, JPART_CONTENT, &content, NULL) >= 0)
        fputs(json_get_str(content, "text", ""), stderr);
}

static void show_plan(struct jmsg *m)
{
    autojson json_t *content = NULL;
    if (!jmsg_is(m, "stream") || jmsg_json(m, JPART_CONTENT, &content, NULL) < 0)
        return;
    bool is_plan = !strcmp(json_get_str(content, "name", ""), "stdout");
    fputs(json_get_str(content, "text", ""), is_plan ? stdout : stderr);
}

/* Returns whether the message is the running cell's RUN_STEPS_MARK. */
static bool take_mark(struct nbrun *r, struct jmsg *m)
{
    autojson json_t *content = NULL;
    if (!run_steps_reuse_cells(r->conf.steps) || !is_running(r) || !jmsg_is(m, "display_data") ||
        jmsg_json(m, JPART_CONTENT, &content, NULL) < 0 ||
        !json_object_get(json_object_get(content, "data"), RUN_STEPS_MARK))
        return false;
    struct run_cell *c = &r->cells[r->at];
    json_decref(c->marked);
    c->marked = nb_cell_replay(c->fold);
    return true;
}

static void take_iopub(struct nbrun *r, struct jmsg *m)
{
    if (take_mark(r, m))
        return;
    struct nb_cell *fold = r->at < r->ncells ? r->cells[r->at].fold : NULL;
    if (jmsg_is(m, "display_data")) /* the notice that it continues precedes all of its code */
        r->is_loading = false;
    if (jmsg_is(m, "update_display_data"))
        update_displays(r, m);
    int changed = nb_widgets_feed(r->widgets, m);
    if (nbcapture_feed(r->capture, m) || changed)
        r->dirty = r->shared_dirty = 1;
    else if (fold && nb_cell_feed(fold, m) > 0)
        r->dirty = 1;
    if (fold && r->conf.log_output)
        log_output(m);
    if (is_about_result(r))
        show_notice(m);
    if (r->conf.is_dry_run)
        show_plan(m);
    if (jmsg_is(m, "status")) {
        autojson json_t *content = jmsg_content(m);
        if (content && !strcmp(json_get_str(content, "execution_state", ""), "idle"))
            r->idle = 1;
    }
}

void nbrun_message(struct nbrun *r, struct jmsg *m)
{
    const struct jhead *h, *request;
    struct err e = {0};
    if (r->over || !r->request || jmsg_head(m, &h, &e) < 0 ||
        jmsg_head(r->request, &request, &e) < 0)
        return; /* a message that cannot be read belongs to no cell */
    if (strcmp(h->parent_id, request->msg_id) != 0)
        return;
    if (m->channel == JCHAN_SHELL && jmsg_is(m, "kernel_info_reply")) {
        take_info(r, m);
        return;
    }
    if (m->channel == JCHAN_SHELL && jmsg_is(m, "execute_reply"))
        take_reply(r, m);
    else if (m->channel == JCHAN_IOPUB && jmsg_is(r->request, "execute_request"))
        take_iopub(r, m);
    if (r->replied && r->idle && r->step != RUN_CELLS)
        step_ended(r);
    else if (r->replied && r->idle)
        cell_ended(r);
}

/* --- ends ---------------------------------------------------------------------------------- */

void nbrun_stop(struct nbrun *r, int code)
{
    if (r->over)
        return;
    if (r->ending || !is_running(r)) {
        r->ending = code;
        finish(r, code);
        return;
    }
    progress_note(&r->progress, "Interrupting the cell; press Ctrl-C again to stop immediately.");
    end_with(r, code);
}

bool nbrun_suspend(struct nbrun *r, int code)
{
    if (r->over || r->ending || !is_running(r))
        return false;
    r->ending = code;
    r->deadline = loop_timer_stop(r->deadline);
    progress_note(&r->progress, "Received SIGTERM; saving the cell's progress if possible. Repeat "
                                "the command to resume.");
    return true;
}

bool nbrun_has_lost_place(const struct nbrun *r)
{
    return r->lost_place;
}

bool nbrun_has_failed_to_load(const struct nbrun *r)
{
    return r->has_failed_to_load;
}

void nbrun_lost(struct nbrun *r, const struct err *why)
{
    if (r->over)
        return;
    autofree char *text =
        is_running(r) ? xasprintf("Cell %zu: %s", r->at + 1, why->msg) : xasprintf("%s", why->msg);
    progress_note(&r->progress, text);
    finish(r, r->ending ? r->ending : err_exit(why->code));
}
