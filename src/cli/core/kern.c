#include "cli/core/kern.h"

#include <stdio.h>
#include <string.h>
#include <unistd.h>

#include "base/alloc.h"
#include "base/io/loop.h"
#include "base/log.h"
#include "base/process/proc.h"
#include "base/process/stop_cause.h"
#include "base/process/stop_deadline.h"
#include "base/sys.h"
#include "device/usage.h"
#include "journal/journal.h"
#include "proc/attributes.h"
#include "shimc/kspec.h"

#define START_MS 60000
#define STOP_MS 15000
#define ROUND_MESSAGES 200 /* read in one round of the loop */

struct kern {
    uv_loop_t *loop;
    struct kern_ops ops;
    void *arg;
    struct shimc *shim;
    char id[SYS_UUID_MAX];
    char *journal_dir;
    struct jreader *reader;
    uint64_t from; /* where the next reader starts; 0 until a kernel is adopted */
    json_t *model, *argv;
    shimc_cb taken_over;
    void *taken_over_arg;
    struct loop_timer *again;
    int owns_shim;                /* it is private, and must not outlive this program */
    struct loop_timer *shim_exit; /* the deadline while its exit is awaited */
    int held;                     /* ops.ready said no */
    int stopping;                 /* kern_stop was called: an end is no news */
    int ended;                    /* ops.ended is to be called, or was */
    int exiting;                  /* it is being stopped by another client; `why` has the cause */
    int told;
    int keeps_state, shim_lost;
    int crashed; /* `why` has the cause, and `recovers` has not been asked yet */
    int (*recovers)(void *arg);
    struct err why;
    void (*stopped)(void *arg);
    void *stopped_arg;
    int64_t cpu_us; /* at the last call of kern_has_progressed() */
};

static char *relay_folder; /* or NULL */

/* --- programs ------------------------------------------------------------------------------ */

json_t *kern_environ(void)
{
    json_t *o = json_object();
    for (char **v = environ; v && *v; v++) {
        const char *eq = strchr(*v, '=');
        if (!eq)
            continue;
        autofree char *name = xstrndup(*v, (size_t)(eq - *v));
        /* A value that is not UTF-8 cannot travel as JSON; it is left out. */
        IGNORE_RESULT(json_set_str(o, name, eq + 1));
    }
    return o;
}

bool kern_use_relay(const struct cli *c)
{
    autofree char *path = xasprintf("%s/relay/run/shim.sock", c->conf.data);
    if (!relay_folder && access(path, F_OK) == 0)
        relay_folder = xasprintf("%s/relay", c->conf.data);
    return relay_folder != NULL;
}

int kern_connect(uv_loop_t *loop, const struct cli *c, int start, const struct shimc_ops *ops,
                 void *arg, struct shimc **ret, struct err *e)
{
    return kern_connect_at(loop, c, NULL, start, ops, arg, ret, e);
}

int kern_connect_at(uv_loop_t *loop, const struct cli *c, const char *runtime, int start,
                    const struct shimc_ops *ops, void *arg, struct shimc **ret, struct err *e)
{
    autofree char *shim = installed_program("reitos-shim");
    struct shimc_conf sc = {.data = c->conf.data,
                            .runtime = runtime,
                            .role = "cli",
                            .shim = shim,
                            .grace_s = (int)c->conf.grace,
                            .journal_limit_mib = (int)c->conf.journal_limit,
                            .lend = &c->conf,
                            .start = start};
    if (relay_folder && !runtime) {
        sc.runtime = relay_folder;
        sc.start = 0;
    }
    return shimc_open(loop, &sc, ops, arg, ret, e);
}

/* --- reading the journal ------------------------------------------------------------------- */

static void pump(struct kern *k);

static void pump_again(void *arg)
{
    struct kern *k = arg;
    k->again = loop_timer_stop(k->again);
    pump(k);
}

static void tell_end(struct kern *k)
{
    if (k->told || k->stopping)
        return;
    k->told = 1;
    k->ops.ended(k->arg, &k->why);
}

/* 1: there is more, 0: nothing more now, -1: held. */
static int read_some(struct kern *k, struct err *e)
{
    if (!k->reader) {
        int r = jreader_open(k->journal_dir, k->from, &k->reader, e);
        if (r < 0)
            return r == ERR_NOT_FOUND ? 0 : r;
    }
    for (int i = 0; i < ROUND_MESSAGES; i++) {
        autojmsg struct jmsg *m = NULL;
        if (k->ops.ready && !k->ops.ready(k->arg)) {
            k->held = 1;
            return 0;
        }
        int r = jreader_next(k->reader, &m, NULL, e);
        if (r <= 0)
            return r;
        k->from = m->seq + 1;
        k->ops.message(k->arg, m);
    }
    return 1;
}

static void pump(struct kern *k)
{
    struct err e = {0};
    if (k->again || k->held || !k->from)
        return;
    int r = read_some(k, &e);
    if (r < 0 && !k->ended) {
        k->ended = 1;
        k->why = e;
        err_wrap(&k->why, "cannot read kernel output");
    }
    if (r == 0 && k->crashed && !k->held) {
        k->crashed = 0;
        k->ended |= !k->recovers(k->arg);
    }
    if (r > 0)
        k->again = loop_timer_start(k->loop, 0, 0, pump_again, k);
    else if (k->ended && !k->held)
        tell_end(k);
}

void kern_resume(struct kern *k)
{
    k->held = 0;
    pump(k);
}

void kern_rewind(struct kern *k, uint64_t from)
{
    k->reader = jreader_close(k->reader);
    k->from = from;
    if (!k->again)
        k->again = loop_timer_start(k->loop, 0, 0, pump_again, k);
}

/* --- events -------------------------------------------------------------------------------- */

static void end_with(struct kern *k, int code, const char *text)
{
    if (!k->ended && !k->exiting)
        err_set(&k->why, code, "%s", text);
    k->ended = 1;
    pump(k);
}

static void on_grown(void *arg, const char *kid, uint64_t head)
{
    struct kern *k = arg;
    (void)head;
    if (!strcmp(kid, k->id))
        pump(k);
}

/* A relay names the journal's folder, which changes with the kernel's node. */
static void follow_journal(struct kern *k, const char *dir)
{
    if (!dir || !strcmp(dir, k->journal_dir))
        return;
    free(k->journal_dir);
    k->journal_dir = xstrdup(dir);
    kern_rewind(k, k->from);
}

static void on_changed(void *arg, const char *kid, json_t *model)
{
    struct kern *k = arg;
    if (strcmp(kid, k->id) != 0)
        return;
    json_decref(k->model);
    k->model = json_incref(model);
    follow_journal(k, json_get_str(model, "journal", NULL));
    const char *state = json_get_str(model, "state", "");
    const char *reason = json_get_str(model, "reason", "");
    k->keeps_state = json_get_bool(model, "keeps_state", 0);
    if (k->recovers && !k->ended && *reason && !strcmp(state, "restarting")) {
        k->crashed = 1;
        err_set(&k->why, ERR_KERNEL, "the kernel died: %s", reason);
        pump(k);
    }
    if (strcmp(state, "dead") != 0)
        return;
    autofree char *died = xasprintf("the kernel died: %s", reason);
    const char *text = *reason ? died : "the kernel was stopped by another client";
    bool may_be_saving = json_get_int(model, "pid", 0) &&
                         stop_cause_resumes(json_get_str(model, "stop_cause", STOP_SHUT_DOWN));
    if (!may_be_saving) {
        end_with(k, ERR_KERNEL, text);
    } else if (!k->ended && !k->exiting) {
        /* The owner's clean-up would cut a savepoint short, so it hears of the end afterwards. */
        k->exiting = 1;
        err_set(&k->why, ERR_KERNEL, "%s", text);
    }
}

static void on_gone(void *arg, const char *kid, int left)
{
    (void)left;
    struct kern *k = arg;
    if (!strcmp(kid, k->id))
        end_with(k, ERR_KERNEL, "the kernel was stopped by another client");
}

static void on_shim_exit(void *arg)
{
    struct kern *k = arg;
    k->shim_exit = loop_timer_stop(k->shim_exit);
    k->stopped(k->stopped_arg);
}

static void on_down(void *arg, const struct err *why)
{
    log_debug("lost the connection to the shim", "reason", why->msg, NULL);
    struct kern *k = arg;
    k->shim_lost = !k->ended && !k->exiting;
    end_with(k, ERR_KERNEL,
             "the process that supervised the kernel has ended; start the kernel or the run again");
    if (k->shim_exit)
        on_shim_exit(k);
}

int kern_keeps_state(const struct kern *k)
{
    return k->keeps_state;
}

const json_t *kern_model(const struct kern *k)
{
    return k->model;
}

json_t *kern_argv(const struct kern *k)
{
    return k->argv;
}

int kern_lost_shim(const struct kern *k)
{
    return k->shim_lost;
}

static const struct shimc_ops shim_ops = {on_grown, on_changed, on_gone, on_down, NULL, NULL};

static void on_started(void *arg, const struct err *e, json_t *reply)
{
    struct kern *k = arg;
    if (!k->from) {
        k->from = (uint64_t)json_get_int(reply, "head", 0) + 1;
        if (!e)
            on_changed(k, k->id, reply);
    }
    if (e) {
        if (!k->ended) {
            k->ended = 1;
            k->why = *e;
        }
        pump(k);
        return;
    }
    if (k->stopping)
        return;
    k->ops.up(k->arg, reply);
    pump(k);
}

/* --- life ---------------------------------------------------------------------------------- */

static int not_python(const json_t *entry, struct err *e)
{
    const json_t *spec = json_object_get(entry, "spec");
    const char *language = json_get_str(spec, "language", "");
    if (!strcasecmp(language, "python") || !*language)
        return 0;
    return err_set(e, ERR_UNSUPPORTED,
                   "repeat, parameters and --resume need a Python kernel; %s is for %s",
                   json_get_str(entry, "name", "this kernel"), language);
}

/* What the kernelspec sets wins over the environment of the caller. */
static void add_env(json_t *request, json_t *env)
{
    if (!env)
        return;
    json_t *all = json_copy(env);
    json_t *own = json_object_get(request, "env");
    if (json_is_object(own))
        json_object_update(all, own);
    json_object_set_new(request, "env", all);
}

int kern_is_python(const struct cli *c, const char *spec)
{
    struct paths p;
    paths_find(&p, &c->conf);
    struct kspec_conf kc = {.prefix = p.prefix,
                            .default_python = p.python,
                            .python_is_named = *c->conf.python,
                            .accepts_folder = 1};
    autojson json_t *entry = NULL;
    int r = kspec_resolve(&kc, spec ? spec : c->conf.default_kernel, &entry, NULL);
    paths_free(&p);
    return r >= 0 && not_python(entry, NULL) == 0;
}

int kern_make_request(const struct cli *c, const struct kern_conf *conf, json_t **ret,
                      struct err *e)
{
    struct paths p;
    paths_find(&p, &c->conf);
    const char *python = conf->python && !*c->conf.python ? conf->python : p.python;
    struct kspec_conf kc = {.prefix = p.prefix,
                            .default_python = python,
                            .python_is_named = *c->conf.python,
                            .accepts_folder = conf->accepts_folder,
                            .zygote = c->conf.zygote && !conf->no_zygote,
                            .preload = c->conf.preload};
    autojson json_t *entry = NULL;
    json_t *request = NULL;
    int r = kspec_resolve(&kc, conf->spec ? conf->spec : c->conf.default_kernel, &entry, e);
    if (r >= 0 && conf->needs_python)
        r = not_python(entry, e);
    if (r >= 0)
        r = kspec_start_request(&kc, entry, &request, e);
    paths_free(&p);
    if (r < 0)
        return r;
    add_env(request, conf->env);
    for (int i = 0; i < conf->nargs; i++)
        json_array_append_new(json_object_get(request, "argv"), json_string(conf->args[i]));
    json_set_str(request, "op", "start");
    json_set_str(request, "user", conf->user ? conf->user : usage_user());
    json_set_str(request, "cwd", conf->cwd);
    json_object_set(request, "annotation", conf->annotation);
    json_set_bool(request, "restart", conf->recovers);
    json_set_bool(request, "env_complete", conf->env);
    if (conf->inherit_attributes) {
        struct proc_attributes own;
        proc_attributes_own(&own);
        json_object_set_new(request, "attributes", proc_attributes_json(&own));
    }
    if (conf->restore)
        json_object_set_new(request, "after", json_pack("{s:b}", "restore", 1));
    if (conf->resume)
        json_set_bool(request, "resume", true);
    json_set_bool(request, "own", true); /* also when we are killed */
    *ret = request;
    return 0;
}

int kern_open(uv_loop_t *loop, const struct cli *c, const struct kern_conf *conf,
              const struct kern_ops *ops, void *arg, struct kern **ret, struct err *e)
{
    json_t *request = NULL;
    int r = kern_make_request(c, conf, &request, e);
    if (r < 0)
        return r;
    struct kern *k = xcalloc(1, sizeof(*k));
    k->loop = loop;
    k->ops = *ops;
    k->recovers = conf->recovers;
    k->owns_shim = conf->runtime != NULL;
    k->arg = arg;
    if (conf->id)
        snprintf(k->id, sizeof k->id, "%s", conf->id);
    else
        sys_uuid(k->id);
    r = kern_connect_at(loop, c, conf->runtime, 1, &shim_ops, k, &k->shim, e);
    if (r < 0) {
        json_decref(request);
        free(k);
        return r;
    }
    k->from = !conf->adopt;
    if (conf->adopt)
        json_set_str(request, "op", "own");
    k->argv = json_incref(json_object_get(request, "argv"));
    k->journal_dir = shimc_journal_dir(k->shim, k->id);
    json_set_str(request, "k", k->id);
    shimc_call(k->shim, request, START_MS, on_started, k);
    *ret = k;
    return 0;
}

static void on_owned(void *arg, const struct err *e, json_t *model)
{
    struct kern *k = arg;
    if (k->stopping || k->ended)
        return;
    if (!e) {
        shimc_call(k->shim, json_pack("{s:s,s:s,s:b}", "op", "stop", "k", k->id, "now", 1), STOP_MS,
                   NULL, NULL);
        snprintf(k->id, sizeof k->id, "%s", json_get_str(model, "id", ""));
        free(k->journal_dir);
        k->journal_dir = shimc_journal_dir(k->shim, k->id);
        on_changed(k, k->id, model);
    }
    k->taken_over(k->taken_over_arg, e, model);
}

void kern_take_over(struct kern *k, const char *id, json_t *annotation, shimc_cb done, void *arg)
{
    k->taken_over = done;
    k->taken_over_arg = arg;
    shimc_call(k->shim, json_pack("{s:s,s:s,s:O}", "op", "own", "k", id, "annotation", annotation),
               STOP_MS, on_owned, k);
}

void kern_send(struct kern *k, struct jmsg *m)
{
    if (!k->ended)
        shimc_send(k->shim, k->id, m);
}

struct work {
    int64_t cpu_us;
    bool is_active;
};

static void add_work(void *arg, pid_t pid, pid_t thread, int depth)
{
    (void)depth;
    struct work *work = arg;
    struct proc_stat status;
    if (thread != pid || !proc_stat(pid, thread, &status))
        return;
    work->cpu_us += status.cpu_us;
    work->is_active |= status.state == 'R' || status.state == 'D';
}

bool kern_has_progressed(struct kern *k)
{
    struct work work = {0};
    pid_t pid = (pid_t)json_get_int(k->model, "pid", 0);
    if (pid > 0)
        proc_walk(pid, true, add_work, &work);
    bool has_computed = work.cpu_us != k->cpu_us;
    k->cpu_us = work.cpu_us;
    return has_computed || work.is_active;
}

void kern_interrupt(struct kern *k)
{
    shimc_call(k->shim, json_pack("{s:s,s:s}", "op", "interrupt", "k", k->id), STOP_MS, NULL, NULL);
}

static void on_stopped(void *arg, const struct err *e, json_t *reply)
{
    struct kern *k = arg;
    (void)reply;
    /* Other errors are ignored: a kernel that is already gone is stopped. */
    int shim_answers = !e || (e->code != ERR_UNAVAILABLE && e->code != ERR_TIMEOUT);
    if (!k->owns_shim || !shim_answers) {
        k->stopped(k->stopped_arg);
        return;
    }
    k->shim_exit = loop_timer_start(k->loop, STOP_MS, 0, on_shim_exit, k);
    shimc_call(k->shim, json_pack("{s:s}", "op", "shutdown"), STOP_MS, NULL, NULL);
}

static void stop(struct kern *k, int now, const char *cause, void (*done)(void *arg), void *arg)
{
    k->stopping = 1;
    k->stopped = done;
    k->stopped_arg = arg;
    shimc_call(k->shim,
               json_pack("{s:s,s:s,s:b,s:s,s:b}", "op", "stop", "k", k->id, "now", now, "cause",
                         cause, "own", 1),
               stop_kernels_ms(stop_deadline_left_ms()) + STOP_MS, on_stopped, k);
}

void kern_stop(struct kern *k, int now, void (*done)(void *arg), void *arg)
{
    stop(k, now, STOP_SHUT_DOWN, done, arg);
}

void kern_stop_because(struct kern *k, const char *cause, void (*done)(void *arg), void *arg)
{
    stop(k, 0, cause, done, arg);
}

void kern_close(struct kern *k)
{
    if (!k)
        return;
    k->again = loop_timer_stop(k->again);
    loop_timer_stop(k->shim_exit);
    shimc_close(k->shim);
    jreader_close(k->reader);
    json_decref(k->model);
    json_decref(k->argv);
    free(k->journal_dir);
    free(k);
}
