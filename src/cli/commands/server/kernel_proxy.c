/* reitos kernel-proxy: the program of a kernelspec, through which any Jupyter client drives a
 * REITOS kernel. */
#include <errno.h>
#include <limits.h>
#include <signal.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#include "base/alloc.h"
#include "base/files/fs.h"
#include "base/io/loop.h"
#include "base/log.h"
#include "base/messages.h"
#include "base/process/stop_cause.h"
#include "base/sys.h"
#include "cli/core/cli.h"
#include "cli/core/kern.h"
#include "cli/proxy/autostart.h"
#include "cli/proxy/connection_file.h"
#include "cli/proxy/front.h"
#include "cli/proxy/identity.h"
#include "cli/proxy/launch.h"
#include "cli/proxy/unattended.h"
#include "cli/proxy/window.h"

#define POLL_MS 500     /* is the parent alive */
#define DRAIN_MS 5      /* do subscribers take more */
#define FLUSH_MS 2000   /* for the last messages to leave */
#define SUSPECT_MS 1000 /* for the kernel's end to follow the reply that tells of it */
#define LINGER_MS 100   /* for what libzmq has taken to reach the clients */

struct proxy {
    uv_loop_t loop;
    uv_signal_t signals[3];
    struct front *front;
    struct kern *kern;
    struct window *window;         /* NULL without a daemon */
    struct unattended *unattended; /* likewise */
    struct loop_timer *poll, *drain, *last, *doubt;
    struct jmsg *suspect; /* the reply to the cell in which the kernel died, as it seems */
    pid_t parent;         /* 0: the proxy outlives its parent */
    int stopping;
    int64_t flush_until_us;
    int code;
    struct autostart autostart;
    struct identity identity;
    bool has_daemon;
    bool will_resume;  /* the kernel was stopped, and its notebook's next one takes its state */
    bool has_state;    /* a cell has completed, or the kernel was restored */
    bool cell_visible; /* the running request is a user's cell, not a client's own code */
    char *warning;     /* for the first such cell */
};

/* --- the end ------------------------------------------------------------------------------- */

static void leave(void *arg)
{
    struct proxy *p = arg;
    p->last = loop_timer_stop(p->last);
    uv_stop(&p->loop);
}

/* Ends the program once the sockets have taken what is left. */
static void flush(void *arg)
{
    struct proxy *p = arg;
    int more = front_pending(p->front) > 0 && sys.mono_us() < p->flush_until_us;
    p->last = loop_timer_stop(p->last);
    p->last = loop_timer_start(&p->loop, more ? 20 : LINGER_MS, 0, more ? flush : leave, p);
}

static void finish(struct proxy *p)
{
    p->flush_until_us = sys.mono_us() + FLUSH_MS * 1000;
    flush(p);
}

static void on_stopped(void *arg)
{
    finish(arg);
}

/* `cause`: see base/process/stop_cause.h. */
static void stop(struct proxy *p, const char *cause)
{
    if (p->stopping)
        return;
    p->stopping = 1;
    identity_release(&p->identity, !strcmp(cause, STOP_RESTARTED));
    if (!identity_is_interactive(&p->identity))
        cause = STOP_SHUT_DOWN;
    p->will_resume = stop_cause_resumes(cause);
    kern_stop_because(p->kern, cause, on_stopped, p);
}

/* The client has ended the kernel, or has gone, without a request. */
static void stop_with_client(struct proxy *p)
{
    if (!p->stopping && p->window && window_detach(p->window))
        return;
    stop(p, p->parent ? STOP_SERVER : STOP_CLIENT);
}

/* Jupyter Server interrupts a kernel before it shuts it down, and a cell could then no longer take
 * a savepoint. */
static void interrupt(struct proxy *p)
{
    if (!p->stopping && !client_end_by_server(&p->identity.end))
        kern_interrupt(p->kern);
}

/* --- requests ------------------------------------------------------------------------------ */

static void on_shutdown(struct proxy *p, struct jmsg *m)
{
    autojson json_t *content = NULL;
    int restart =
        jmsg_json(m, JPART_CONTENT, &content, NULL) >= 0 && json_get_bool(content, "restart", 0);
    /* After a restart it is the client that starts this program again. */
    front_status(p->front, m, "busy");
    front_reply(p->front, m, "shutdown_reply", json_pack("{s:b}", "restart", restart));
    front_status(p->front, m, "idle");
    const char *cause = restart ? STOP_RESTARTED : client_end_by_server(&p->identity.end);
    stop(p, cause ? cause : STOP_SHUT_DOWN);
}

static void on_interrupt(struct proxy *p, struct jmsg *m)
{
    front_status(p->front, m, "busy");
    interrupt(p);
    front_reply(p->front, m, "interrupt_reply", json_object());
    front_status(p->front, m, "idle");
}

static void on_request(void *arg, struct jmsg *m)
{
    struct proxy *p = arg;
    if (p->stopping || !p->kern)
        return;
    if (p->window && window_on_request(p->window, m))
        return;
    if (p->unattended)
        unattended_on_request(p->unattended, m);
    if (jmsg_is(m, "shutdown_request"))
        on_shutdown(p, m);
    else if (jmsg_is(m, "interrupt_request"))
        on_interrupt(p, m);
    else if (jmsg_is(m, "kernel_info_request")) {
        /* answered from a cache, without the status messages that clients wait for */
        front_status(p->front, m, "busy");
        kern_send(p->kern, m);
        front_status(p->front, m, "idle");
    } else
        kern_send(p->kern, m);
}

/* --- the kernel ---------------------------------------------------------------------------- */

static void on_up(void *arg, json_t *model)
{
    struct proxy *p = arg;
    (void)p;
    log_debug("kernel is up", "kernel", json_get_str(model, "id", ""), NULL);
}

static int tells_of_death(struct jmsg *m)
{
    autojson json_t *content = NULL;
    return m->channel == JCHAN_SHELL && jmsg_is(m, "execute_reply") &&
           memmem(m->parts[JPART_CONTENT].data, m->parts[JPART_CONTENT].len, "KernelDied", 10) &&
           jmsg_json(m, JPART_CONTENT, &content, NULL) >= 0 &&
           !strcmp(json_get_str(content, "ename", ""), "KernelDied");
}

/* The kernel lives: the reply was about an error of the user's that is called like that. */
static void on_doubt(void *arg)
{
    struct proxy *p = arg;
    p->doubt = loop_timer_stop(p->doubt);
    front_deliver(p->front, p->suspect);
    p->suspect = jmsg_unref(p->suspect);
}

/* With nothing to restore, the proxy exits as an ordinary kernel would. */
static int can_recover(void *arg)
{
    const struct proxy *p = arg;
    const json_t *model = kern_model(p->kern);
    if (json_get_bool(model,
                      identity_is_interactive(&p->identity) ? "can_continue" : "auto_continued", 0))
        return 1;
    if (!p->has_state)
        return p->identity.relaunched;
    return kern_keeps_state(p->kern);
}

static void show_warning(struct proxy *p, struct jmsg *m)
{
    autojson json_t *content = NULL;
    if (jmsg_is(m, "execute_request") && jmsg_json(m, JPART_CONTENT, &content, NULL) >= 0)
        p->cell_visible = json_get_bool(content, "store_history", 1);
    if (p->cell_visible && jmsg_is(m, "execute_input") && !kern_keeps_state(p->kern)) {
        autofree char *warning = STEAL(p->warning);
        front_warn(p->front, m, warning);
    }
}

/* Clients know a dead kernel by its process, and tell it from a failed cell by the reply that does
 * not come; so the one made on the kernel's behalf stays here. Its error output has told why. */
static void on_message(void *arg, struct jmsg *m)
{
    struct proxy *p = arg;
    if (p->suspect || can_recover(p) || !tells_of_death(m)) {
        p->has_state |= !p->suspect && jmsg_is(m, "execute_reply");
        if (p->unattended && unattended_on_output(p->unattended, m))
            return;
        if (p->window && window_on_output(p->window, m))
            return;
        front_deliver(p->front, m);
        if (p->warning)
            show_warning(p, m);
        return;
    }
    p->suspect = jmsg_ref(m);
    p->doubt = loop_timer_start(&p->loop, SUSPECT_MS, 0, on_doubt, p);
}

static void on_drain(void *arg)
{
    struct proxy *p = arg;
    if (!front_ready(p->front))
        return;
    p->drain = loop_timer_stop(p->drain);
    kern_resume(p->kern);
}

/* While subscribers are slow the journal is not read: it is the queue. */
static int on_ready(void *arg)
{
    struct proxy *p = arg;
    if (front_ready(p->front))
        return 1;
    if (!p->drain)
        p->drain = loop_timer_start(&p->loop, DRAIN_MS, DRAIN_MS, on_drain, p);
    return 0;
}

static void on_ended(void *arg, const struct err *why)
{
    struct proxy *p = arg;
    fprintf(stderr, "reitos kernel-proxy: %s\n", why->msg);
    p->code = err_exit(why->code);
    if (!kern_lost_shim(p->kern))
        identity_release(&p->identity, false);
    p->stopping = 1;
    p->doubt = loop_timer_stop(p->doubt);
    finish(p);
}

/* --- life ---------------------------------------------------------------------------------- */

/* Jupyter Server was killed, or has lost its terminal. */
static void on_server_lost(struct proxy *p)
{
    if (p->stopping || !p->unattended || !unattended_begin(p->unattended))
        stop_with_client(p);
}

static void on_poll(void *arg)
{
    struct proxy *p = arg;
    if (p->parent && getppid() != p->parent)
        on_server_lost(p);
    if (!p->has_daemon || p->stopping)
        return;
    autostart_poll(&p->autostart);
    enum window_verdict verdict =
        p->parent ? unattended_poll(p->unattended) : window_poll(p->window);
    if (verdict == WINDOW_STOP_KERNEL) {
        stop(p, p->parent ? STOP_SERVER_KILLED : STOP_CLIENT);
    } else if (verdict == WINDOW_TAKEN_OVER) {
        identity_release(&p->identity, false);
        p->stopping = 1;
        finish(p);
    }
}

static void on_signal(uv_signal_t *s, int signum)
{
    struct proxy *p = s->data;
    if (signum == SIGINT)
        interrupt(p);
    else if (signum == SIGHUP && p->parent)
        on_server_lost(p);
    else
        stop_with_client(p);
}

static void watch_signals(struct proxy *p)
{
    static const int which[] = {SIGINT, SIGTERM, SIGHUP};
    loop_watch_signals(&p->loop, p->signals, which, COUNTOF(which), on_signal, p);
}

static int read_connection_file(const char *path, struct connection_file *ret, struct err *e)
{
    autobuf struct buf text = BUF_INIT(CONNECTION_FILE_MAX);
    int r = fs_read_path(path, CONNECTION_FILE_MAX, &text, e);
    if (r >= 0)
        r = connection_file_parse(buf_str(&text), text.len, ret, e);
    if (r < 0)
        err_wrap(e, "connection file %s", path);
    return r;
}

/* A kernel without a daemon is still useful, so a failure is only a warning. */
static void start_daemon(struct proxy *p, const struct cli *c)
{
    struct err e = {0};
    p->has_daemon = autostart_begin(&p->autostart, &c->conf, &e) >= 0;
    if (p->has_daemon)
        return;
    log_warn("cannot start the daemon", "reason", e.msg, NULL);
    p->warning = xasprintf(MSG_SERVER_NOT_STARTED_TEXT "\n", e.msg);
}

static int start_kernel(struct proxy *p, const struct cli *c, const char *path, struct err *e)
{
    static const struct kern_ops ops = {on_up, on_message, on_ended, on_ready};
    char cwd[PATH_MAX];
    if (!getcwd(cwd, sizeof(cwd)))
        return err_errno(e, errno, "the current folder");
    if (c->conf.state && kern_is_python(c, cli_value(c, "kernel")))
        start_daemon(p, c);
    bool is_relayed = p->has_daemon && kern_use_relay(c);
    /* A cluster never accepts the ID of a stopped kernel again. */
    if (p->has_daemon && (is_relayed || !autostart_is_cluster_node(&c->conf)) &&
        identity_claim(&p->identity, path, is_relayed, e) < 0)
        return e->code;
    autojson json_t *env = kern_environ();
    /* jupyter_client watches this process, and this process the kernel */
    json_object_del(env, "JPY_PARENT_PID");
    struct kern_conf kc = {.spec = cli_value(c, "kernel"),
                           .accepts_folder = 1,
                           .python = cli_value(c, "python"),
                           .cwd = cwd,
                           .id = p->identity.id,
                           .annotation = p->identity.annotation,
                           .resume = p->identity.resume,
                           .recovers = p->has_daemon ? can_recover : NULL,
                           .env = env,
                           .args = c->operands,
                           .nargs = c->noperands};
    uint64_t from = 0;
    kc.adopt = p->has_daemon && unattended_find(&p->identity, &kc, path, &from);
    kc.restore = p->identity.restore;
    p->has_state = kc.restore || kc.adopt;
    int rc = kern_open(&p->loop, c, &kc, &ops, p, &p->kern, e);
    if (rc >= 0 && p->has_daemon)
        p->unattended = unattended_new(&p->identity, p->kern, from);
    return rc;
}

static int serve(struct proxy *p, const struct cli *c, const char *path,
                 const struct connection_file *file, struct err *e)
{
    p->parent = sys.env("JPY_PARENT_PID") ? getppid() : 0;
    identity_init(&p->identity, c, file->kernel_name, path);
    int r = front_open(&p->loop, file, on_request, p, &p->front, e);
    if (r >= 0)
        r = start_kernel(p, c, path, e);
    if (r < 0)
        return r;
    if (p->has_daemon)
        p->window = window_new(&p->identity, p->kern, p->front);
    watch_signals(p);
    p->poll = loop_timer_start(&p->loop, POLL_MS, POLL_MS, on_poll, p);
    uv_run(&p->loop, UV_RUN_DEFAULT);
    struct err unsaved = {0};
    if (p->will_resume && identity_flush(&p->identity, &unsaved) < 0)
        log_warn("the kernel's last state may not be saved yet", "reason", unsaved.msg, NULL);
    return p->code;
}

/* Removes VS Code's spelling of -f from the kernel's arguments. Heap, or NULL. */
static char *take_connection_file(struct cli *c)
{
    for (int i = 0; i < c->noperands; i++) {
        char *path = launch_vscode_file(c->operands[i]);
        if (path) {
            c->noperands--;
            memmove(c->operands + i, c->operands + i + 1,
                    (size_t)(c->noperands - i) * sizeof(char *));
            return path;
        }
    }
    return xstrdup(cli_value(c, "file"));
}

static int run_proxy(struct cli *c, struct err *e)
{
    autofree char *path = take_connection_file(c);
    struct connection_file file = {0};
    if (!path)
        return err_set(e, ERR_INVALID, "-f CONNECTION_FILE is missing");
    int r = read_connection_file(path, &file, e);
    if (r < 0)
        return r;
    struct proxy p = {0};
    log_setup(LOG_WARN, 0, "reitos kernel-proxy");
    uv_loop_init(&p.loop);
    r = serve(&p, c, path, &file, e);
    p.poll = loop_timer_stop(p.poll);
    p.drain = loop_timer_stop(p.drain);
    p.last = loop_timer_stop(p.last);
    p.doubt = loop_timer_stop(p.doubt);
    p.suspect = jmsg_unref(p.suspect);
    window_free(p.window);
    unattended_free(p.unattended);
    kern_close(p.kern);
    front_close(p.front);
    identity_free(&p.identity);
    connection_file_free(&file);
    free(p.warning);
    loop_fini(&p.loop);
    return r;
}

static const struct cli_option options[] = {
    {"file", 'f', "FILE", "connection file, as Jupyter writes it"},
    {"kernel", 'k', "NAME", "kernelspec to run behind the proxy (default: the configured one)"},
    {"python", 0, "FILE", "interpreter for a kernelspec's plain python, if none is configured"},
    CLI_OPTIONS_END,
};

const struct cli_command cli_kernel_proxy = {
    .name = "kernel-proxy",
    .operands = "[KERNEL_ARGUMENTS]",
    .summary = "serve a kernel to any Jupyter client",
    .description =
        "Jupyter starts this command from a kernelspec created by reitos kernelspec install. It "
        "binds the sockets in the connection file and relays messages to a kernel under "
        "reitos-shim, which inherits the working directory and environment. It starts a background "
        "daemon if necessary, so that the kernel is restored after a crash, and exits with "
        "Jupyter. "
        "SIGINT interrupts the kernel; SIGTERM stops it, under VS Code once its cell has ended.",
    .examples = "reitos kernel-proxy -f /run/user/1000/kernel-1.json --kernel python3",
    .options = options,
    .max = -1,
    .flags = CLI_PASS,
    .run = run_proxy,
};
