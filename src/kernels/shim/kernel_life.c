/* The process of a kernel: launching, readiness, exit, restart, stop. */
#include <signal.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/wait.h>

#include "base/alloc.h"
#include "base/files/disk_reserve.h"
#include "base/log.h"
#include "base/process/stop_deadline.h"
#include "proc/ksender.h"
#include "shim/kenv.h"
#include "shim/kernel_own.h"

#define STOP_ASK_MS 2000 /* after shutdown_request, before SIGTERM */
#define STOP_TERM_MS 1000
#define RESTART_ASK_MS 500
#define RESTART_TERM_MS 400
#define DRAIN_MS 10 /* a kernel that has ended is silent when nothing came for so long */
#define DRAIN_TICKS 300
#define DEFERRED_SAVE_MS 5000 /* instead of the ASK times, to capture a coalesced save */
#define SENDER_POLL_MS 1000
#define BACKOFF_MS 200
#define MARK_RESUMING "resuming" /* as in python/reitos/state/restoring/recovery.py */

struct kernel_life {
    const char *via; /* how the process was started */
    int forking;     /* a zygote was asked */
    int shown;       /* see kernel_shown() */
    int missed_beats;
    struct krestarts restarts;
    struct loop_timer *timer; /* next step of stopping, or the next launch */

    /* stopping */
    enum { ASKED_NOT, ASKED_SHUTDOWN, ASKED_RESTART } asked; /* by a client's shutdown_request */
    int restart_asked;
    int escalation;                  /* next: 0 SIGTERM, 1 SIGKILL */
    int64_t sender_deadline_us;      /* until then, a background save delays SIGTERM */
    char stop_cause[STOP_CAUSE_MAX]; /* empty until it is being stopped */
    int64_t stop_cell;               /* execution count of the cell that was running then; or 0 */
    int64_t stop_last_cell;          /* and of the last one that may have changed the state */

    /* after the exit, until its output has arrived and its children are gone */
    pid_t old_pid;
    struct loop_timer *drain;
    int drain_ticks, leftovers;
    uint64_t drain_count;
};

static void finish_stop(struct kernel *k);
static void crashed(struct kernel *k);
static void ended(struct kernel *k);

static json_t *zygote_of(const struct kernel *k)
{
    json_t *z = json_object_get(k->spec, "zygote");
    const json_t *asked = json_object_get(k->spec, "attributes");
    if (asked) { /* a zygote's children have the shim's */
        struct proc_attributes own, wanted;
        proc_attributes_own(&own);
        proc_attributes_from_json(asked, &wanted);
        if (!proc_attributes_equal(&own, &wanted))
            return NULL;
    }
    return json_is_object(z) ? z : NULL;
}

/* Where the process is to run. A kernel that has run before is not kept from starting again by the
 * removal of its folder: it runs in the nearest one above. Heap. */
static char *folder_of(const struct kernel *k)
{
    const char *cwd = json_get_str(k->spec, "cwd", "");
    char *dir = xstrdup(*cwd == '/' ? cwd : "/");
    struct stat st;
    while (k->ready_once && dir[1] && (stat(dir, &st) < 0 || !S_ISDIR(st.st_mode))) {
        char *slash = strrchr(dir, '/');
        slash[slash == dir] = '\0'; /* the first one stays */
    }
    return dir;
}

/* There is nothing to run: dead at once, from the loop. */
static void launch_failed(void *arg)
{
    struct kernel *k = arg;
    k->life->timer = loop_timer_stop(k->life->timer);
    ended(k);
}

static void fail_launch(struct kernel *k, const struct err *e)
{
    kernel_set_reason(k, e->msg);
    loop_timer_stop(k->life->timer);
    k->life->timer = loop_timer_start(k->host->loop, 0, 0, launch_failed, k);
}

static void on_exit_cb(void *arg, pid_t pid, int status, int oom);

/* A process exists: connect and ask until it answers. */
static void launched(struct kernel *k, pid_t pid, const char *via)
{
    struct err e = {0};
    k->pid = pid;
    k->life->via = via;
    kproc_watch(pid, on_exit_cb, k);
    if (!k->conn &&
        kconn_open(k->host->zctx, k->host->loop, k->files.ip, k->files.key, &k->conn, &e) < 0) {
        log_error("cannot connect to a kernel", "kernel", k->id, "reason", e.msg, NULL);
        kproc_signal(pid, SIGKILL);
        return;
    }
    kconn_own(k->conn, &kernel_conn_ops, k);
    kernel_move(k, KSTATE_CONNECTING);
    kconn_probe(k->conn);
    kernel_outbox_flush(k);
}

/* `is_early`: it would have been forked if the zygote were ready. */
static void spawn(struct kernel *k, const json_t *env, bool is_early)
{
    struct err e = {0};
    pid_t pid;
    json_t *given = json_object_get(k->spec, "argv");
    const char *script = zygotes_script(k->host->zygotes);
    autojson json_t *kept =
        is_early ? kenv_early_argv(given, script) : kenv_kept_argv(given, script);
    char **argv = kenv_argv(kept, k->files.connection);
    char **envp = kenv_array(env);
    autofree char *cwd = folder_of(k);
    struct proc_attributes attributes;
    proc_attributes_from_json(json_object_get(k->spec, "attributes"), &attributes);
    struct kproc_spec s = {.argv = argv,
                           .envp = envp,
                           .cwd = cwd,
                           .log = k->files.log,
                           .keep_fd = -1,
                           .attributes = &attributes,
                           .is_observed = kept != given};
    int rc = kproc_spawn(&s, &pid, &e);
    kenv_free(argv);
    kenv_free(envp);
    if (rc < 0)
        fail_launch(k, &e);
    else
        launched(k, pid, "spawn");
}

static json_t *kernel_environment(const struct kernel *k)
{
    json_t *env = kenv_make(json_object_get(k->spec, "env"), k->host->hash_seed, k->id);
    if (json_get_bool(k->spec, "env_complete", 0))
        kenv_drop_inherited(env, json_object_get(k->spec, "env"));
    autofree char *path = xasprintf("%s/run/state.sock", k->host->data);
    json_set_str(env, "REITOS_STATE", path);
    autofree char *mark = kfiles_mark_new(&k->files);
    if (mark)
        json_set_str(env, "REITOS_BEGAN", mark);
    json_set_str(env, "REITOS_VAULT", k->files.vault ? k->files.vault : "");
    kernel_fence_set_environment(k, env);
    kernel_crash_set_environment(k, env);
    json_object_del(env, "REITOS_SLEPT");
    kernel_preempt_set_environment(k, env);
    bool has_request = loan_granted(&k->loan) || kernel_preempt_is_away(k);
    gpu_host_set_environment(k->host->gpus, env, k->id, has_request ? k->loan.need.devices : 1);
    if (k->next.slept) {
        autofree char *idle = xasprintf("%ld", (long)((sys.mono_us() - k->stir_us) / 1000000));
        const char *why = k->next.requested ? "restarted" : "renewed";
        json_set_str(env, "REITOS_SLEPT", k->next.renewed ? why : idle);
    }
    if (k->next.restore)
        json_set_str(env, "REITOS_RESTORE", "1");
    else
        json_object_del(env, "REITOS_RESTORE");
    json_object_del(env, "REITOS_STATE_CAUSE");
    if (k->next.restore && k->next.cause)
        json_set_str(env, "REITOS_STATE_CAUSE", k->next.cause);
    json_object_del(env, "REITOS_STATE_RESUME");
    if (k->next.resume != RESUME_NOT)
        json_set_str(env, "REITOS_STATE_RESUME",
                     k->next.resume == RESUME_WANTED ? "wanted" : "crashed");
    return env;
}

static void on_forked(void *arg, pid_t pid, const struct err *e)
{
    struct kernel *k = arg;
    k->life->forking = 0;
    if (e && k->state == KSTATE_LAUNCHING) {
        log_warn("starting kernel without a zygote", "kernel", k->id, "reason", e->msg, NULL);
        autojson json_t *env = kernel_environment(k);
        spawn(k, env, e->code == ERR_BUSY);
    } else if (e) {
        launch_failed(k); /* it is being stopped */
    } else if (k->state == KSTATE_LAUNCHING) {
        launched(k, pid, "zygote");
    } else {
        k->pid = pid;
        kproc_watch(pid, on_exit_cb, k);
        kproc_signal(pid, SIGKILL);
    }
}

static int take_spare(struct kernel *k, const struct zfork *f)
{
    struct spare_taken t;
    if ((k->ready_once && !k->next.restore) || !zygotes_take(k->host->zygotes, zygote_of(k), f, &t))
        return 0;
    kfiles_set_ip(&k->files, t.ip, t.key);
    free(t.ip);
    struct err e = {0};
    if (kfiles_write_connection(k->files.connection, k->files.ip, k->files.key,
                                json_get_str(k->spec, "name", ""), &e) < 0)
        log_warn("connection file not written", "kernel", k->id, "reason", e.msg, NULL);
    k->conn = t.conn;
    launched(k, t.pid, "spare");
    return 1;
}

void kernel_launch(struct kernel *k)
{
    struct err e = {0};
    kernel_move(k, KSTATE_LAUNCHING);
    disk_reserve_use(k->host->data); /* if that is not enough, the launch reports it */
    k->life->asked = ASKED_NOT;
    kernel_stop_awaiting_reply(k);
    zygotes_busy(k->host->zygotes);
    autojson json_t *env = kernel_environment(k);
    autojson json_t *args = kenv_zygote_args(json_object_get(k->spec, "argv"));
    autofree char *cwd = folder_of(k);
    struct zfork f = {.id = k->id,
                      .connection = k->files.connection,
                      .log = k->files.log,
                      .cwd = cwd,
                      .env = env,
                      .args = args};
    if (kfiles_make_folders(&k->files, &e) < 0) {
        fail_launch(k, &e);
        return;
    }
    if (zygote_of(k) && take_spare(k, &f))
        return;
    if (kfiles_connection(&k->files, json_get_str(k->spec, "name", ""), &e) < 0) {
        fail_launch(k, &e);
        return;
    }
    if (zygote_of(k)) {
        k->life->forking = 1;
        if (zygotes_fork(k->host->zygotes, zygote_of(k), &f, on_forked, k, &e) == 0)
            return;
        k->life->forking = 0;
        log_info("starting kernel without a zygote", "kernel", k->id, "reason", e.msg, NULL);
    }
    spawn(k, env, e.code == ERR_BUSY);
}

void kernel_on_ready(struct kernel *k)
{
    if (k->state != KSTATE_CONNECTING)
        return;
    kernel_move(k, KSTATE_READY);
    k->ready_us = sys.mono_us();
    /* Clients that were answered from the cache heard "starting" last. */
    if (k->ready_once && !kernel_preempt_is_away(k))
        kernel_status(k, "idle");
    k->ready_once = 1;
    k->next.slept = 0;
    k->next.resume = RESUME_NOT;
    k->next.cause = NULL;
    k->life->missed_beats = 0;
    kernel_crash_forget(k);
    kernel_set_reason(k, "");
    zygotes_kernel_ready(k->host->zygotes, zygote_of(k));
    log_info("kernel ready", "kernel", k->id, "via", k->life->via, NULL);
    autojson json_t *before = k->info ? json_incref(k->info) : NULL;
    kernel_fence_on_ready(k);
    kernel_serve(k);
    if (!json_equal(before, k->info) || k->saved != kernel_goes_on(k))
        kernel_save(k);
    kernel_doze(k);
    kernel_tell(k, KERNEL_READY, NULL);
}

/* ---- exit ---- */

/* A kernel has ended: what it had said may still be on its way to us, and what it had started may
 * still run. */
static void on_drain(void *arg)
{
    struct kernel *k = arg;
    uint64_t count = k->conn ? kconn_count(k->conn) : 0;
    int more = count != k->life->drain_count;
    k->life->drain_count = count;
    if (k->life->leftovers)
        more |= (k->life->leftovers = kproc_sweep(k->life->old_pid, k->id, SIGKILL)) > 0;
    if (more && ++k->life->drain_ticks < DRAIN_TICKS)
        return;
    k->life->drain = loop_timer_stop(k->life->drain);
    ended(k);
}

static void on_exit_cb(void *arg, pid_t pid, int status, int oom)
{
    struct kernel *k = arg;
    char cause[KPROC_CAUSE_MAX];
    autofree char *kill_reason = STEAL(k->kill_reason);
    k->life->timer = loop_timer_stop(k->life->timer);
    k->life->old_pid = pid;
    k->pid = 0;
    kernel_footprint_exit(k);
    kernel_crash_note_exit(k, status);
    kproc_cause(status, oom, cause);
    kernel_set_reason(k, kill_reason ? kill_reason : cause);
    if (oom || kill_reason)
        k->next.cause = k->kill_cause ? k->kill_cause : STOP_OUT_OF_MEMORY;
    k->kill_cause = NULL;
    log_info("kernel process ended", "kernel", k->id, "cause", cause, "state",
             kstate_name(k->state), NULL);
    k->life->leftovers = kproc_sweep(pid, k->id, SIGKILL);
    k->life->drain_ticks = 0;
    k->life->drain_count = k->conn ? kconn_count(k->conn) : 0;
    k->life->drain = loop_timer_start(k->host->loop, DRAIN_MS, DRAIN_MS, on_drain, k);
}

/* What arrived while it fell asleep is for its next process, here or on another node. */
static void pass_on_requests(struct kernel *k)
{
    if (kernel_left(k)) {
        kernel_tell(k, KERNEL_LEFT, NULL);
        return;
    }
    kernel_send_held(k);
    kernel_wake(k);
}

/* Nothing of the process is left. */
static void ended(struct kernel *k)
{
    k->conn = kconn_close(k->conn);
    kproc_unwatch(k->life->old_pid);
    k->life->old_pid = 0;
    kernel_crash_read(k);
    kernel_interrupt_reset(k);
    kernel_lease_left(k);
    execq_ready(k->queue, 0);
    if (kernel_fall_asleep(k)) {
        pass_on_requests(k);
    } else if (k->state == KSTATE_STOPPING) {
        finish_stop(k);
    } else if (k->state == KSTATE_RESTARTING) {
        kernel_loss_reset(k);
        kernel_died(k, "restarted", true);
        k->ready_us = 0;
        k->life->restart_asked = 0;
        kernel_push_later(k);
        kernel_launch(k);
    } else {
        crashed(k);
    }
}

static void finish_stop(struct kernel *k)
{
    struct err e = {0};
    kernel_push_later(k);
    if (stop_cause_resumes(k->life->stop_cause) &&
        (execq_running(k->queue) || kernel_preempt_is_away(k))) {
        kernel_continue_cut_short(k);
        kernel_notify(k, "failed", k->life->stop_cause);
    }
    if (!kernel_left(k)) /* else another node answers what waits */
        kernel_died(k, "the kernel was stopped", true);
    err_set(&e, ERR_GONE, "kernel %s was stopped", k->id);
    kernel_tell(k, KERNEL_READY, &e);
    kernel_tell(k, KERNEL_LEFT, &e);
    kernel_save(k);
    int unread = journal_head(k->journal) > journal_acked(k->journal);
    int keep = k->keep && (unread || kernel_goes_on(k));
    if (keep)
        kfiles_remove_sockets(k->files.ip);
    else
        kfiles_remove(&k->files);
    k->state = KSTATE_DEAD;
    k->host->gone(k->host->arg, k);
    kernel_tell(k, KERNEL_GONE, NULL);
    kernel_free(k);
}

static void go_dead(struct kernel *k)
{
    struct err e = {0};
    autofree char *tail = kfiles_log_tail(&k->files);
    err_set(&e, ERR_KERNEL, "kernel died: %s%s%s", k->reason, *tail ? "\n" : "", tail);
    k->next.restore = 0;
    if (kernel_preempt_is_away(k))
        kernel_notify(k, "failed", k->reason);
    kernel_died(k, k->reason, false); /* no other process will take what waits */
    kernel_move(k, KSTATE_DEAD);
    log_warn("kernel is dead", "kernel", k->id, "reason", k->reason, NULL);
    if (!k->ready_once && !k->life->shown) {
        kernel_tell(k, KERNEL_READY, &e);
        kernel_stop(k, 1, 0, STOP_CRASH); /* nobody has seen it: leave nothing behind */
        return;
    }
    if (!k->ready_once && *tail) {
        autofree char *reason = xasprintf("%s\n%s", k->reason, tail);
        kernel_set_reason(k, reason);
    }
    kernel_status(k, "dead");
    kernel_save(k);
    kernel_tell(k, KERNEL_READY, &e);
}

static void relaunch(void *arg)
{
    struct kernel *k = arg;
    k->life->timer = loop_timer_stop(k->life->timer);
    kernel_launch(k);
}

/* A state that kills the process which loads it must not keep its notebook from having a kernel. */
static bool retry_without_resuming(struct kernel *k)
{
    if (k->next.resume != RESUME_WANTED)
        return false;
    autofree char *mark = kfiles_mark(&k->files);
    if (strcmp(mark, MARK_RESUMING) != 0)
        return false;
    log_warn("kernel died while resuming; starting it empty", "kernel", k->id, "reason", k->reason,
             NULL);
    k->next.resume = RESUME_CRASHED;
    k->next.restore = 0;
    kernel_set_reason(k, "");
    kernel_move(k, KSTATE_RESTARTING);
    kernel_launch(k);
    return true;
}

static void crashed(struct kernel *k)
{
    if (retry_without_resuming(k))
        return;
    long ready = k->ready_us ? (long)(sys.mono_us() - k->ready_us) : 0;
    k->ready_us = 0;
    k->next.restore = k->life->asked == ASKED_NOT && kernel_keeps_state(k);
    kernel_died(k, k->reason, k->life->asked != ASKED_NOT);
    if (k->life->asked == ASKED_NOT)
        kernel_loss_died(k);
    else
        kernel_loss_reset(k);
    if (k->life->asked == ASKED_SHUTDOWN)
        kernel_set_reason(k, "shut down by a client");
    if (k->life->asked == ASKED_SHUTDOWN || !k->ready_once ||
        (k->life->asked == ASKED_NOT &&
         (!json_get_bool(k->spec, "restart", 0) || !krestarts_again(&k->life->restarts, ready)))) {
        go_dead(k);
        return;
    }
    kernel_move(k, KSTATE_RESTARTING);
    if (k->life->asked == ASKED_NOT &&
        !k->next.restore) /* JupyterLab would forget its comms and futures */
        kernel_status(k, "restarting");
    int backoff = k->life->asked == ASKED_NOT ? (k->life->restarts.crashes - 1) * BACKOFF_MS : 0;
    k->life->timer = loop_timer_start(k->host->loop, (uint64_t)backoff, 0, relaunch, k);
}

/* ---- ending it ---- */

static void escalate(void *arg)
{
    struct kernel *k = arg;
    k->life->timer = loop_timer_stop(k->life->timer);
    if (!k->pid)
        return;
    if (sys.mono_us() < k->life->sender_deadline_us && ksender_is_busy(k->pid)) {
        log_info("waiting for a stopping kernel's save", "kernel", k->id, NULL);
        k->life->timer = loop_timer_start(k->host->loop, SENDER_POLL_MS, 0, escalate, k);
    } else if (k->life->escalation++ == 0) {
        kproc_signal(k->pid, SIGTERM);
        unsigned ms = k->state == KSTATE_RESTARTING ? RESTART_TERM_MS : STOP_TERM_MS;
        k->life->timer = loop_timer_start(k->host->loop, ms, 0, escalate, k);
    } else {
        kproc_sweep(k->pid, k->id, SIGKILL);
    }
}

/* The notice of a job or pod does not apply to a kernel that is stopped by itself. */
static unsigned time_to_save_ms(const struct kernel *k)
{
    int ms = stop_deadline_left_ms();
    bool ends_with_server =
        !strcmp(k->life->stop_cause, STOP_SERVER) || !strcmp(k->life->stop_cause, STOP_JOB);
    if (!ends_with_server && ms > STOP_DEFAULT_MS)
        ms = STOP_DEFAULT_MS;
    return (unsigned)stop_kernels_ms(ms);
}

/* Asks the process to end, and makes sure that it does. */
static void end_process(struct kernel *k, int now, int restart, unsigned ask_ms)
{
    k->life->timer = loop_timer_stop(k->life->timer);
    k->life->escalation = 0;
    k->life->sender_deadline_us =
        sys.mono_us() + ((int64_t)time_to_save_ms(k) - SENDER_POLL_MS) * 1000;
    if (now || !k->ready_us) {
        kproc_sweep(k->pid, k->id, SIGKILL); /* what has not served yet has nothing to save */
        return;
    }
    kernel_lease_thaw(k);
    autofree char *deferred = xasprintf("%s/began.deferred", k->files.dir);
    if (access(deferred, F_OK) == 0)
        ask_ms = DEFERRED_SAVE_MS;
    autojson json_t *content = json_pack("{s:b}", "restart", restart);
    if (*k->life->stop_cause && stop_cause_resumes(k->life->stop_cause) && kernel_keeps_state(k)) {
        json_set_bool(content, "reitos_save", true); /* it ends the cell itself */
        ask_ms = time_to_save_ms(k);
        json_set_int(content, "reitos_timeout_ms", ask_ms);
        json_set_str(content, "reitos_cause", k->life->stop_cause);
    } else if (execq_running(k->queue)) {
        kproc_signal(k->pid, SIGINT);
    }
    struct err e = {0};
    if (!k->conn || kconn_request(k->conn, "shutdown_request", content, &e) < 0) {
        k->life->escalation = 1;
        kproc_signal(k->pid, SIGTERM);
    }
    k->life->timer = loop_timer_start(k->host->loop, ask_ms, 0, escalate, k);
}

static void finish_later(void *arg)
{
    struct kernel *k = arg;
    k->life->timer = loop_timer_stop(k->life->timer);
    ended(k);
}

void kernel_stop(struct kernel *k, int now, int keep, const char *cause)
{
    if (k->state == KSTATE_STOPPING) {
        if (now && k->pid)
            end_process(k, 1, 0, 0);
        return;
    }
    snprintf(k->life->stop_cause, sizeof k->life->stop_cause, "%s",
             k->life->asked == ASKED_SHUTDOWN ? STOP_SHUT_DOWN : cause);
    if (execq_running(k->queue) && execq_started(k->queue))
        k->life->stop_cell = k->execution_count;
    k->life->stop_last_cell = kfiles_mark_last_cell(&k->files);
    if (stop_cause_resumes(k->life->stop_cause))
        kernel_continue_cut_short(k); /* an interrupted cell aborts the queue before the exit */
    k->keep = keep;
    k->next.restore = 0;
    kernel_move(k, KSTATE_STOPPING);
    execq_ready(k->queue, 0);
    if (k->pid) {
        end_process(k, now, 0, STOP_ASK_MS);
    } else if (!k->life->forking && !k->life->drain) {
        loop_timer_stop(k->life->timer);
        k->life->timer = loop_timer_start(k->host->loop, 0, 0, finish_later, k);
    }
}

void kernel_update_environment(struct kernel *k, json_t *env)
{
    const char *name;
    json_t *value;
    json_object_foreach(env, name, value)
    {
        if (!json_is_object(json_object_get(k->spec, "env")))
            json_object_set_new(k->spec, "env", json_object());
        if (json_is_string(value))
            json_object_set(json_object_get(k->spec, "env"), name, value);
    }
}

/* A kernel that is restarting already launches its next process as it is told here. */
void kernel_restart(struct kernel *k, const char *cwd, bool resume)
{
    if (k->state == KSTATE_STOPPING)
        return;
    if (cwd)
        json_set_str(k->spec, "cwd", cwd);
    kernel_continue_overrule(k);
    kernel_outbox_clear(k);
    kernel_interrupt_set_request(k, NULL);
    k->life->restarts.crashes = 0;
    bool launches_empty = !k->next.restore && k->next.resume != RESUME_WANTED;
    k->next.restore = k->next.slept = 0;
    k->next.resume = resume ? RESUME_WANTED : RESUME_NOT;
    if (k->state == KSTATE_LAUNCHING && (resume || !launches_empty)) {
        k->life->restart_asked =
            1; /* on_forked() kills the process, which has the wrong environment */
        kernel_move(k, KSTATE_RESTARTING);
    } else if (k->state == KSTATE_READY || k->state == KSTATE_CONNECTING ||
               k->state == KSTATE_DROWSY) {
        k->life->restart_asked = 1;
        kernel_move(k, KSTATE_RESTARTING);
        execq_ready(k->queue, 0);
        if (k->pid) /* else it crashed just now */
            end_process(k, 0, 1, RESTART_ASK_MS);
    } else if (k->state == KSTATE_DEAD || k->state == KSTATE_ASLEEP) {
        k->life->restart_asked = 1; /* what is sent from now on is for the new process */
        kernel_move(k, KSTATE_RESTARTING);
        loop_timer_stop(k->life->timer);
        k->life->timer = loop_timer_start(k->host->loop, 0, 0, finish_later, k);
    }
}

bool kernel_restart_pending(const struct kernel *k)
{
    return k->life->restart_asked;
}

void kernel_forget_crashes(struct kernel *k)
{
    k->life->restarts.crashes = 0;
}

void kernel_note_shutdown(struct kernel *k, const struct jmsg *m)
{
    autojson json_t *content = NULL;
    if (jmsg_json(m, JPART_CONTENT, &content, NULL) < 0)
        return;
    kernel_continue_overrule(k);
    k->life->asked = json_get_bool(content, "restart", 0) ? ASKED_RESTART : ASKED_SHUTDOWN;
}

/* ---- sleeping ---- */

void kernel_doze(struct kernel *k)
{
    kernel_reclaim_watch(k);
    kernel_sleep_watch(k);
}

void kernel_stay(struct kernel *k)
{
    kernel_cancel_leaving(k);
    kernel_relocate_stay(k);
    if (k->state == KSTATE_ASLEEP) {
        kernel_send_held(k);
        kernel_wake(k);
    } else if (k->state == KSTATE_READY) {
        execq_ready(k->queue, 1);
    }
}

void kernel_wake(struct kernel *k)
{
    if (k->state == KSTATE_ASLEEP && !kernel_left(k) && kernel_wanted(k) &&
        !kernel_waits_asleep(k)) {
        kernel_launch(k);
        gpu_tenant_wake(&k->gpu); /* shows the restart after an eviction */
    }
}

/* A client's own request to end it, or to begin anew. */
static void shut_down(struct kernel *k)
{
    if (k->life->asked == ASKED_RESTART) {
        kernel_restart(k, NULL, false);
        return;
    }
    kernel_move(k, KSTATE_DEAD);
    kernel_set_reason(k, "shut down by a client");
    kernel_status(k, "dead");
    kernel_save(k);
}

int kernel_sleep_control(struct kernel *k, struct jmsg *m, const struct jhead *h)
{
    int interrupt = !strcmp(h->msg_type, "interrupt_request");
    int shutdown = !strcmp(h->msg_type, "shutdown_request");
    bool is_away = kernel_preempt_is_away(k);
    if (!(k->state == KSTATE_ASLEEP && (interrupt || shutdown)) &&
        !((k->state == KSTATE_DROWSY || is_away) && interrupt))
        return 0;
    json_t *content = json_pack("{s:s}", "status", "ok");
    if (shutdown)
        json_set_bool(content, "restart", k->life->asked == ASKED_RESTART);
    kernel_say_status(k, "busy", m);
    kernel_say(k, JCHAN_CONTROL, interrupt ? "interrupt_reply" : "shutdown_reply", m, content);
    kernel_say_status(k, "idle", m);
    if (shutdown)
        shut_down(k);
    else if (k->state == KSTATE_ASLEEP || is_away)
        kernel_interrupt(k); /* a suspended cell may be waiting */
    return 1;
}

/* ---- the object ---- */

void kernel_shown(struct kernel *k)
{
    k->life->shown = 1;
}

void kernel_tick(struct kernel *k)
{
    kfiles_trim_log(&k->files);
    kernel_continue_refresh(k, false); /* a cell that continues does not reply for hours */
    kernel_transfer_refresh(k);
    if (k->state != KSTATE_READY || !k->conn || kernel_lease_paused(k))
        return;
    int missed = kconn_beat(k->conn);
    if ((missed > 1) == (k->life->missed_beats > 1)) {
        k->life->missed_beats = missed;
        return;
    }
    k->life->missed_beats = missed;
    log_warn(missed > 1 ? "kernel does not answer heartbeats" : "kernel answers heartbeats again",
             "kernel", k->id, NULL);
    k->host->changed(k->host->arg, k, 1);
}

void kernel_life_describe(const struct kernel *k, json_t *model)
{
    json_set_str(model, "via", k->life->via);
    json_set_int(model, "missed_beats", k->life->missed_beats);
    json_set_str(model, "stop_cause", k->life->stop_cause);
    json_set_int(model, "stop_cell", k->life->stop_cell);
    json_set_int(model, "stop_last_cell", k->life->stop_last_cell);
}

struct kernel *kernel_new(const struct kernel_host *host, const char *id)
{
    struct kernel *k = xcalloc(1, sizeof *k);
    k->host = host;
    snprintf(k->id, sizeof k->id, "%s", id);
    list_init(&k->link.link);
    list_init(&k->waiters);
    kernel_record_init(k);
    kernel_outbox_init(k);
    kernel_loss_init(k);
    kernel_crash_init(k);
    kernel_rejoin_init(k);
    kernel_footprint_init(k);
    kernel_preempt_init(k);
    kernel_lease_init(k);
    kernel_need_init(k);
    kernel_interrupt_init(k);
    kernel_relocate_init(k);
    kernel_suspend_init(k);
    kernel_continue_init(k);
    kernel_notify_init(k);
    kernel_fence_init(k);
    kernel_transfer_init(k);
    kernel_sleep_init(k);
    kernel_reclaim_init(k);
    kernel_gpu_init(k);
    kernel_admit_init(k);
    kernel_messages_init(k);
    k->life = xcalloc(1, sizeof *k->life);
    k->life->via = "";
    return k;
}

void kernel_free(struct kernel *k)
{
    kernel_lease_free(k); /* first, because the tenant calls back into other parts */
    loop_timer_stop(k->life->timer);
    loop_timer_stop(k->life->drain);
    free(k->life);
    kernel_messages_free(k);
    kernel_admit_free(k);
    kernel_gpu_free(k);
    kernel_reclaim_free(k);
    kernel_sleep_free(k);
    kernel_transfer_free(k);
    kernel_fence_free(k);
    kernel_notify_free(k);
    kernel_continue_free(k);
    kernel_suspend_free(k);
    kernel_relocate_free(k);
    kernel_interrupt_free(k);
    kernel_need_free(k);
    kernel_preempt_free(k);
    kernel_footprint_free(k);
    kernel_rejoin_free(k);
    kernel_crash_free(k);
    kernel_loss_free(k);
    kernel_outbox_free(k);
    kernel_record_free(k);
    kconn_close(k->conn);
    journal_close(k->journal);
    json_decref(k->info);
    json_decref(k->spec);
    json_decref(k->annotation);
    kfiles_free(&k->files);
    free(k->reason);
    free(k->kill_reason);
    jmsg_unref(k->taken);
    delivery_free(&k->delivery);
    free(k);
}
