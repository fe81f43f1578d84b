#include "cli/commands/notebooks/run.h"

#include <errno.h>
#include <fnmatch.h>
#include <limits.h>
#include <signal.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#include "base/alloc.h"
#include "base/files/fs.h"
#include "base/io/loop.h"
#include "base/messages.h"
#include "base/process/stop_cause.h"
#include "base/sys.h"
#include "cli/commands/notebooks/run_choice.h"
#include "cli/core/cli.h"
#include "cli/core/kern.h"
#include "cli/runner/keep.h"
#include "cli/runner/nbprep.h"
#include "cli/runner/nbresume.h"
#include "cli/runner/nbrun.h"
#include "cli/runner/params.h"
#include "cli/runner/placement.h"
#include "cli/runner/resume_log.h"
#include "cli/runner/resume_plan.h"
#include "cli/runner/run_io.h"
#include "cli/runner/run_origin.h"
#include "state/known_keys.h"
#include "wire/nb.h"

#define HISTORY_MAX 10000                /* versions that are looked through for what is missing */
#define FILE_MANIFEST "__reitos_files__" /* see python/reitos/carry */

struct run {
    uv_loop_t loop;
    uv_signal_t signals[2];
    struct kern *kern;
    struct nbrun *nbrun;
    bool takes_savepoints;
    bool has_lost_place; /* the edited cell could not continue, so the run starts it again */
    uint64_t savepoint;  /* that the cell is to continue from, or to start again without; or 0 */
    bool has_failed_to_load; /* that savepoint */
    struct keep *keep;       /* NULL: no state is kept */
    struct run_steps steps;
    json_t *notebook;
    json_t *partial_outputs; /* see struct nbrun_conf */
    char *in, *out, *folder;
    char *absolute_out; /* once state is kept */
    int code;
    int stopped; /* the kernel is */
    int has_params;
};

/* --- input and output ---------------------------------------------------------------------- */

/* "x.ipynb" becomes "x.out.ipynb". */
static char *default_out(const char *in)
{
    size_t n = strlen(in), ext = strlen(".ipynb");
    if (n > ext && !strcmp(in + n - ext, ".ipynb"))
        n -= ext;
    return xasprintf("%.*s.out.ipynb", (int)n, in);
}

static int choose_output(struct run *r, const struct cli *c, const struct params *params,
                         struct err *e)
{
    const char *in = c->operands[0], *out = cli_value(c, "output");
    if (c->noperands == 1) {
        r->out = out ? xstrdup(out) : run_io_is_stream(in) ? xstrdup("-") : default_out(in);
        return 0;
    }
    if (out)
        return err_set(e, ERR_INVALID, "unexpected argument %.64s: -o already sets the output",
                       c->operands[1]);
    out = c->operands[1];
    if (fnmatch("*.ipynb", out, 0) && fnmatch("*.json", out, 0) && !run_io_is_stream(out)) {
        if (strchr(out, '='))
            return err_set(e, ERR_INVALID,
                           "unexpected argument %.64s; put -p before each parameter", out);
        fprintf(stderr, "Warning: the output file %s does not end in .ipynb\n", out);
    }
    return params_expand_path(params, out, &r->out, e);
}

/* By default the kernel's working directory is the notebook's folder, as under Jupyter. */
static int find_folder(struct run *r, const struct cli *c, struct err *e)
{
    const char *in = c->operands[0], *cwd = cli_value(c, "cwd");
    int stream = run_io_is_stream(in);
    r->in = stream ? xstrdup(in) : realpath(in, NULL);
    if (!r->in)
        return err_errno(e, errno, "%s", in);
    if (!cwd && !stream) {
        char *slash = strrchr(r->in, '/');
        r->folder = slash == r->in ? xstrdup("/") : xstrndup(r->in, (size_t)(slash - r->in));
        return 0;
    }
    autofree char *folder = xasprintf("%s/", cwd && *cwd ? cwd : "."); /* "/" rejects a file */
    r->folder = realpath(folder, NULL);
    if (!r->folder || access(r->folder, X_OK) < 0)
        return err_set(e, ERR_INVALID, "--cwd %s: %s", folder, strerror(errno));
    return 0;
}

static int add_path_params(const struct run *r, const struct cli *c, struct params *params,
                           struct err *e)
{
    const struct {
        const char *option, *name, *path;
    } paths[] = {
        {"inject-input-path", "PAPERMILL_INPUT_PATH", c->operands[0]},
        {"inject-output-path", "PAPERMILL_OUTPUT_PATH", r->out},
    };
    int rc = 0;
    for (size_t i = 0; i < COUNTOF(paths) && rc == 0; i++)
        if ((cli_given(c, "inject-paths") || cli_given(c, paths[i].option)) &&
            !json_object_get(params->values, paths[i].name))
            rc = params_set(params, paths[i].name, json_string(paths[i].path), e);
    return rc;
}

static int prepare(struct run *r, const struct cli *c, struct err *e)
{
    autojson json_t *values = json_object(), *literals = json_object();
    struct params params = {values, literals};
    struct err unknown_type = {0};
    int rc = params_collect(&params, c, e);
    if (rc < 0 || (rc = choose_output(r, c, &params, e)) < 0 ||
        (rc = add_path_params(r, c, &params, e)) < 0)
        return rc;
    if (cli_given(c, "need"))
        return err_set(e, ERR_INVALID, "--need is for scripts; in a notebook, use %%reitos need");
    if (cli_given(c, "fork"))
        return err_set(e, ERR_INVALID, MSG_FORK_OF_COMMAND_TEXT);
    if (cli_given(c, "from"))
        return err_set(e, ERR_INVALID, MSG_NOTEBOOK_CANNOT_GO_BACK_TEXT);
    if (cli_given(c, "name"))
        return err_set(e, ERR_INVALID, "--name is for scripts; name a notebook's run with -o FILE");
    if (cli_given(c, "resume") && run_io_is_stream(r->out))
        return err_set(e, ERR_INVALID, "--resume requires an output file; use -o FILE");
    if ((rc = run_io_read_notebook(c->operands[0], &r->notebook, e)) < 0 ||
        (rc = find_folder(r, c, e)) < 0)
        return rc;
    if (nb_check(r->notebook, &unknown_type) < 0)
        fprintf(stderr, "Warning: %s; such cells are kept but not run\n", unknown_type.msg);
    nbprep_upgrade(r->notebook);
    r->has_params = json_object_size(values) > 0;
    return params_apply(&params, r->notebook, e);
}

int run_write_prepared(const struct run *r, struct err *e)
{
    const json_t *spec = json_object_get(json_object_get(r->notebook, "metadata"), "kernelspec");
    const char *language = json_get_str(spec, "language", "python");
    size_t bytes;
    if (r->has_params && strcasecmp(language, "python") != 0)
        return err_set(e, ERR_UNSUPPORTED,
                       "parameters need a Python kernel; the notebook is for %s", language);
    return run_io_write_notebook(r->out, r->notebook, &bytes, e);
}

/* --- going on where an earlier run ended ---------------------------------------------------------
 */

/* The folder has to be there, the file not yet. Heap. */
static char *absolute_path(const char *path, struct err *e)
{
    const char *slash = strrchr(path, '/');
    autofree char *folder = slash ? xstrndup(path, (size_t)(slash - path) + 1) : xstrdup(".");
    char *real = realpath(folder, NULL);
    if (!real) {
        err_errno(e, errno, "%s", folder);
        return NULL;
    }
    char *whole = xasprintf("%s/%s", strcmp(real, "/") ? real : "", slash ? slash + 1 : path);
    free(real);
    return whole;
}

static int tell_reason(struct run *r, const char *name, const json_t *version, struct err *e)
{
    autojson json_t *answer = NULL;
    int rc =
        keep_ask(r->keep, json_pack("{s:s,s:O}", "what", "show", "version", version), &answer, e);
    json_foreach_item(n, json_object_get(answer, "names")) {
        if (!strcmp(json_get_str(n, "name", ""), name))
            fprintf(stderr, "Variable not restored: %s (%s)\n", name,
                    json_get_str(n, "reason", ""));
    }
    return rc;
}

/* What the state that the run goes on with lacks. */
static int tell_missing(struct run *r, uint64_t version, struct err *e)
{
    autojson json_t *history = NULL;
    int rc = keep_ask(r->keep,
                      json_pack("{s:s,s:I,s:i}", "what", "history", "version", (json_int_t)version,
                                "limit", HISTORY_MAX),
                      &history, e);
    autojson json_t *lost = nbresume_lost(history);
    const char *name;
    json_t *at;
    json_object_foreach(lost, name, at)
    {
        if (rc >= 0)
            rc = tell_reason(r, name, at, e);
    }
    if (json_object_size(lost))
        fprintf(stderr, "If a later cell needs it, delete %s to restart from the first cell.\n",
                r->out);
    return rc;
}

/* The code that takes a fresh kernel to the plan's start. Heap. */
static char *restore_code(const struct resume_plan *plan)
{
    bool corrects = json_array_size(plan->pending) > 0;
    autofree char *pending = json_text(plan->pending); /* which is also Python */
    return xasprintf(
        "__import__('reitos.kernel.resume', fromlist=['resume']).resume(%llu, %llu%s%s)",
        (unsigned long long)plan->version, (unsigned long long)plan->autosave, corrects ? ", " : "",
        corrects ? pending : "");
}

/* The code that prints the changes with which the unfinished cell would continue. Heap. */
static char *preview_code(const struct run *r, const struct resume_plan *plan)
{
    autofree char *source = resume_plan_next_source(plan, r->notebook);
    autojson json_t *arguments = json_pack("[I,I,O,s]", (json_int_t)plan->version,
                                           (json_int_t)plan->autosave, plan->pending, source);
    autofree char *text = json_text(arguments); /* which is also Python */
    return xasprintf("__import__('reitos.kernel.resume', fromlist=['preview']).preview(*%s)", text);
}

static int follow_plan(struct run *r, const struct resume_plan *plan, const json_t *old,
                       struct nbrun_conf *nc, char **restore, struct err *e)
{
    if (nc->is_dry_run) {
        nc->skip = plan->done;
        *restore = plan->autosave ? preview_code(r, plan) : NULL;
        return 0;
    }
    nbresume_mark_corrections(r->notebook, plan->corrections);
    if (!plan->done && !plan->autosave) {
        if (!run_must_start_again(r) && !nc->is_output_lost) /* nbrun.c reports these */
            fprintf(stderr, NBRUN_STARTS_OVER "\n");
        return 0;
    }
    nbresume_take(r->notebook, old, plan->done);
    nc->skip = plan->done;
    *restore = restore_code(plan);
    if (plan->autosave) {
        json_decref(r->partial_outputs);
        nc->partial_outputs = r->partial_outputs = nbresume_partial_outputs(old, plan->done);
        fprintf(stderr, "Resuming inside cell %zu (version %llu).\n", plan->done + 1,
                (unsigned long long)plan->autosave);
    } else {
        fprintf(stderr, "Resuming after cell %zu (version %llu).\n", plan->done,
                (unsigned long long)plan->version);
    }
    return plan->done ? tell_missing(r, plan->version, e) : 0;
}

/* Extends the code that restores. */
static void pass_over_savepoint(const struct run *r, struct nbrun_conf *nc, char **restore)
{
    autofree char *before = *restore;
    *restore =
        xasprintf("%s\n__import__('reitos.kernel.resume', fromlist=['resume']).pass_over(%llu)",
                  before ? before : "", (unsigned long long)r->savepoint);
    nc->partial_outputs = NULL;
    fprintf(stderr, MSG_CELL_STARTS_WITHOUT_SAVEPOINT_TEXT "\n", (int)r->savepoint);
}

/* Sets *ret to the answer to `cells`, unless no run has saved a version. */
static int read_versions(struct run *r, json_t **ret, struct err *e)
{
    struct err why = {0};
    /* Versions from a mirror have markers, until this machine has stored the keys in the cells. */
    autojson json_t *cells = json_deep_copy(json_object_get(r->notebook, "cells"));
    int rc = known_keys_apply(keep_store_path(r->keep), KEYS_HIDE, cells, e);
    if (rc < 0)
        return rc;
    rc = keep_ask(r->keep, json_pack("{s:s}", "what", "cells"), ret, &why);
    if (rc == 0 || rc == ERR_NOT_FOUND)
        return 0;
    return err_set(e, rc, "%s", why.msg);
}

/* Deleting the output starts over. It counts as lost only if this machine cannot have had it. */
static bool may_have_lost_output(const struct run *r)
{
    autofree char *out = absolute_path(r->out, NULL);
    if (!out || access(out, F_OK) == 0 || !keep_is_new_here(r->keep))
        return false;
    *strrchr(out, '/') = '\0';
    return !fs_network_type(*out ? out : "/");
}

/* Sets *ret to a substitute for the output, if the mirror has an unfinished run with its files. */
static int replace_output(struct run *r, const json_t *versions, int allow_errors, json_t **ret,
                          struct err *e)
{
    const json_t *last = json_array_get(versions, json_array_size(versions) - 1);
    autojson json_t *output = nbresume_lost_output(r->notebook, versions, last, allow_errors);
    autojson json_t *shown = NULL;
    if (!output)
        return 0;
    json_t *number = json_object_get(last, "version");
    int rc =
        keep_ask(r->keep, json_pack("{s:s,s:O}", "what", "show", "version", number), &shown, e);
    json_foreach_item(variable, json_object_get(shown, "names")) {
        if (strcmp(json_get_str(variable, "name", ""), FILE_MANIFEST) != 0)
            continue;
        fprintf(stderr,
                "The mirror has an unfinished run, but not the output of its cells. To start over, "
                "delete %s and repeat the command.\n",
                r->out);
        *ret = STEAL(output);
        break;
    }
    return rc;
}

static bool have_same_sources(const json_t *notebook, const json_t *other)
{
    const json_t *cells = json_object_get(notebook, "cells");
    for (size_t i = 0; i < json_array_size(cells); i++) {
        autofree char *first = nb_source(json_array_get(cells, i));
        autofree char *second = nb_source(json_array_get(json_object_get(other, "cells"), i));
        if (strcmp(first, second) != 0)
            return false;
    }
    return true;
}

/* Returns whether the unfinished cell would continue if the user accepted the edits before it. */
static bool could_keep_savepoint(const struct run *r, const json_t *old, const json_t *versions,
                                 struct resume_rules rules)
{
    rules.accepts_any_edit = true;
    struct resume_plan plan = resume_plan_make(r->notebook, old, versions, rules);
    resume_plan_free(&plan);
    return plan.autosave != 0;
}

/* Fills nc->skip and *restore (heap); leaves them when there is nothing to go on with. */
static int find_start(struct run *r, struct nbrun_conf *nc, char **restore, struct err *e)
{
    autojson json_t *old = NULL, *answer = NULL;
    int rc = 0;
    if (run_io_read_notebook(r->out, &old, NULL) >= 0)
        rc = resume_log_replay(r->out, old, e);
    bool is_lost = may_have_lost_output(r);
    if ((old || is_lost) && rc >= 0)
        rc = read_versions(r, &answer, e);
    const json_t *versions = json_object_get(answer, "versions");
    nc->is_output_lost = nc->mirrored_out && is_lost && json_array_size(versions) > 0;
    if (is_lost && rc >= 0)
        rc = replace_output(r, versions, nc->allow_errors, &old, e);
    if (rc < 0)
        return rc;
    bool is_requeued = run_choice_answer_requeue();
    struct resume_rules rules = resume_rules_parse(sys.env("REITOS_CONTINUE"));
    rules.allow_errors = nc->allow_errors;
    rules.starts_edited_again |= r->has_lost_place;
    rules.skips_savepoint = r->has_failed_to_load;
    struct resume_plan plan = resume_plan_make(r->notebook, old, versions, rules);
    if (!plan.autosave && could_keep_savepoint(r, old, versions, rules)) {
        resume_plan_free(&plan);
        return err_set(e, ERR_INVALID, MSG_EDIT_DISCARDS_SAVEPOINT_TEXT);
    }
    if (!r->has_failed_to_load && !rules.demands_savepoint)
        r->savepoint = plan.autosave;
    autojson json_t *edited = is_requeued ? json_deep_copy(r->notebook) : NULL;
    if (rules.is_as_saved && plan.autosave)
        resume_plan_drop_edits(&plan, r->notebook, versions);
    if (edited && !have_same_sources(edited, r->notebook))
        fprintf(stderr, "reitos: " MSG_CONTINUED_WITH_DRIFT_TEXT "\n", "the notebook's cells");
    rc = follow_plan(r, &plan, old, nc, restore, e);
    if (r->has_failed_to_load)
        pass_over_savepoint(r, nc, restore);
    resume_plan_free(&plan);
    return rc;
}

static int keep_state(struct run *r, const struct cli *c, struct nbrun_conf *nc, char **restore,
                      struct err *e)
{
    free(r->absolute_out);
    const char *out = r->absolute_out = absolute_path(r->out, e);
    if (!out)
        return ERR_NOT_FOUND;
    if (*c->conf.mirror && cli_given(c, "resume") && !r->steps.ops && !nc->is_dry_run)
        nc->mirrored_out = out;
    int rc = keep_open(&r->loop, c, out, &r->keep, e);
    if (rc >= 0 && cli_given(c, "resume"))
        rc = find_start(r, nc, restore, e);
    nc->keep = 1;
    r->takes_savepoints = cli_given(c, "resume");
    if (rc >= 0 && (rc = keep_serve(r->keep, e)) >= 0)
        rc = keep_stand_by(r->keep, e);
    return rc;
}

/* --- the run ------------------------------------------------------------------------------- */

static void on_stopped(void *arg)
{
    struct run *r = arg;
    r->stopped = 1;
    uv_stop(&r->loop);
}

static void on_done(void *arg, int code, int now)
{
    struct run *r = arg;
    r->code = code;
    keep_publish_end(r->keep, code); /* without its kernel, the run would count as killed */
    kern_stop(r->kern, now, on_stopped, r);
}

static void on_send(void *arg, struct jmsg *m)
{
    struct run *r = arg;
    kern_send(r->kern, m);
}

static void on_interrupt(void *arg)
{
    struct run *r = arg;
    kern_interrupt(r->kern);
}

static bool has_progressed(void *arg)
{
    struct run *r = arg;
    return kern_has_progressed(r->kern);
}

static void on_up(void *arg, json_t *model)
{
    struct run *r = arg;
    placement_check_priority(model);
    nbrun_start(r->nbrun);
}

static void on_message(void *arg, struct jmsg *m)
{
    struct run *r = arg;
    nbrun_message(r->nbrun, m);
}

static void on_ended(void *arg, const struct err *why)
{
    struct run *r = arg;
    nbrun_lost(r->nbrun, why);
}

static void on_suspended(void *arg)
{
    struct run *r = arg;
    nbrun_stop(r->nbrun, 128 + SIGTERM);
}

/* An interrupt would discard a loop's work since its last periodic savepoint. */
static void on_signal(uv_signal_t *s, int signum)
{
    struct run *r = s->data;
    /* If the whole job is signalled, the kernel's end can be noticed before the signal. */
    if (r->code == 1)
        r->code = 128 + signum;
    if (signum == SIGTERM && r->takes_savepoints && nbrun_suspend(r->nbrun, 128 + signum))
        kern_stop_because(r->kern, STOP_JOB, on_suspended, r);
    else
        nbrun_stop(r->nbrun, 128 + signum);
}

static void watch_signals(struct run *r)
{
    static const int which[] = {SIGINT, SIGTERM};
    loop_watch_signals(&r->loop, r->signals, which, COUNTOF(which), on_signal, r);
}

const char *run_choose_kernelspec(const struct run *r, const struct cli *c)
{
    const char *spec = cli_value(c, "kernel");
    return spec ? spec : nbprep_kernel(r->notebook);
}

static int open_kernel(struct run *r, const struct cli *c, struct kern_conf *kc, struct err *e)
{
    static const struct kern_ops ops = {on_up, on_message, on_ended, NULL};
    struct placement placement;
    int rc = placement_choose(c, r->notebook, kc, &placement, e);
    if (rc < 0)
        return rc;
    struct cli placed = *c;
    if (placement.runtime) {
        placed.conf.broker = placement.broker;
        kc->runtime = placement.runtime;
        kc->no_zygote = 1; /* it would have no other kernel to fork */
    }
    kc->inherit_attributes = 1;
    rc = kern_open(&r->loop, &placed, kc, &ops, r, &r->kern, e);
    placement_free(&placement);
    return rc;
}

static int start_kernel(struct run *r, const struct cli *c, struct err *e)
{
    const char *spec = cli_value(c, "kernel");
    autojson json_t *annotation = json_pack("{s:s,s:s}", "path", r->in, "owner", "reitos run");
    autojson json_t *env = kern_environ();
    if (r->keep || c->conf.save_every_cell) /* a run must be resumable after any cell */
        json_set_str(env, "REITOS_STATE_COALESCE", "off");
    if (r->keep) /* the store may be passing from one process to another just then */
        json_set_str(env, "REITOS_STATE_EXPECTED", "1");
    if (!json_object_get(env, "REITOS_STATE_AUTOSAVE")) { /* only --resume uses autosaves */
        long long interval_s = cli_given(c, "resume") ? c->conf.autosave_interval : 0;
        json_object_set_new(env, "REITOS_STATE_AUTOSAVE", json_sprintf("%lld", interval_s));
    }
    if (r->takes_savepoints) {
        autofree char *origin = run_origin_describe(c, "notebook", NULL);
        json_set_str(env, RUN_ORIGIN_VARIABLE, origin);
    }
    struct kern_conf kc = {.id = r->keep ? keep_kernel(r->keep) : NULL,
                           .spec = run_choose_kernelspec(r, c),
                           .cwd = r->folder,
                           .annotation = annotation,
                           .env = env,
                           .needs_python = r->has_params || r->keep};
    /* A zygote has a hash seed already, and has imported libraries where no hook observed them. */
    if (r->steps.ops) {
        static char *const args[] = {"--HistoryManager.hist_file=:memory:"};
        r->steps.ops->prepare_kernel(r->steps.arg, env);
        kc.needs_python = kc.no_zygote = 1;
        kc.args = args;
        kc.nargs = COUNTOF(args);
    }
    int rc = open_kernel(r, c, &kc, e);
    if (rc != ERR_NOT_FOUND)
        return rc;
    autofree char *why = xstrdup(e->msg);
    return err_set(e, ERR_INVALID, "%s%s", why,
                   spec ? ""
                        : "; the notebook requests this kernel, select another with --kernel NAME");
}

static void run_until_stopped(struct run *r)
{
    for (r->stopped = 0; !r->stopped;) {
        uv_run(&r->loop, UV_RUN_DEFAULT);
        if (!r->stopped && r->keep)
            keep_hand_over(r->keep);
    }
}

int run_notebook(struct run *r, const struct cli *c, struct run_steps steps, struct err *e)
{
    r->steps = steps;
    r->code = 0;
    struct nbrun_conf nc = {.notebook = r->notebook,
                            .out = r->out,
                            .allow_errors = cli_given(c, "allow-errors"),
                            .log_output = cli_given(c, "log-output"),
                            .hide_progress = cli_given(c, "no-progress-bar"),
                            .is_dry_run = cli_given(c, "dry-run"),
                            .steps = steps,
                            .send = on_send,
                            .interrupt = on_interrupt,
                            .has_progressed = has_progressed,
                            .done = on_done,
                            .arg = r};
    int rc = cli_number(c, "timeout", 0, &nc.timeout_s, e);
    if (rc < 0)
        return rc;
    autofree char *restore = NULL;
    uv_loop_init(&r->loop);
    if ((cli_given(c, "resume") && !run_steps_reuse_cells(steps)) || cli_given(c, "record"))
        rc = keep_state(r, c, &nc, &restore, e);
    else
        keep_tidy(c);
    nc.restore = restore;
    r->nbrun = nbrun_new(&r->loop, &nc);
    if (rc >= 0)
        rc = nbrun_save(r->nbrun, e); /* tells now whether the place can be written */
    autofree char *unsent = xasprintf("%s.unsent", r->out); /* see results/of_notebook.py */
    int left = !nc.skip || nc.skip < nbresume_count(r->notebook) ||
               (nc.mirrored_out && access(unsent, F_OK) == 0);
    if (rc >= 0 && nc.is_dry_run && !restore) {
        autofree char *text = xasprintf(MSG_DRY_RUN_BETWEEN_CELLS_TEXT, (int)nc.skip,
                                        (int)nbresume_count(r->notebook));
        run_choice_print_start(c, MSG_DRY_RUN_BETWEEN_CELLS, text);
        left = 0;
    }
    if (rc >= 0 && left)
        rc = start_kernel(r, c, e);
    if (rc >= 0 && left) {
        watch_signals(r);
        run_until_stopped(r);
        rc = r->code;
        keep_publish_end(r->keep, rc); /* the kernel may have written its status once more */
    }
    r->has_lost_place = rc == 1 && nbrun_has_lost_place(r->nbrun);
    r->has_failed_to_load = rc == 1 && r->savepoint && nbrun_has_failed_to_load(r->nbrun);
    kern_close(STEAL(r->kern));
    r->nbrun = nbrun_free(r->nbrun);
    keep_close(STEAL(r->keep));
    loop_fini(&r->loop);
    return rc;
}

int run_open(const struct cli *c, struct run **ret, struct err *e)
{
    struct run *r = xcalloc(1, sizeof *r);
    int rc = prepare(r, c, e);
    if (rc < 0) {
        run_free(r);
        return rc;
    }
    *ret = r;
    return 0;
}

bool run_must_start_again(const struct run *r)
{
    return r->has_lost_place || r->has_failed_to_load;
}

struct run_files run_files(const struct run *r)
{
    return (struct run_files){r->notebook, r->in, r->out, r->folder};
}

int run_resolve_output(const struct run *r, char **ret, struct err *e)
{
    char *path = NULL;
    if (!run_io_is_stream(r->out) && !(path = absolute_path(r->out, e)))
        return ERR_NOT_FOUND;
    *ret = path;
    return 0;
}

void run_free(struct run *r)
{
    json_decref(r->notebook);
    json_decref(r->partial_outputs);
    free(r->in);
    free(r->out);
    free(r->absolute_out);
    free(r->folder);
    free(r);
}
