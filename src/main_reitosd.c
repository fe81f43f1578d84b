/* reitosd: the daemon. Reads the configuration, puts the parts together, runs the loop. */
#include <arpa/inet.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <unistd.h>

#include "base/alloc.h"
#include "base/default_python.h"
#include "base/log.h"
#include "base/loop.h"
#include "base/sys.h"
#include "cluster/agree.h"
#include "cluster/cluster.h"
#include "daemon/background.h"
#include "daemon/dispatch.h"
#include "daemon/grid.h"
#include "daemon/metrics.h"
#include "daemon/state.h"
#include "gateway/auth/auth.h"
#include "gateway/auth/hub.h"
#include "gateway/contents/contents.h"
#include "gateway/contents/served_root.h"
#include "gateway/core/events.h"
#include "gateway/kernels/kernels.h"
#include "gateway/kernels/kspecs.h"
#include "gateway/kernels/quotas.h"
#include "gateway/lab/lab.h"
#include "gateway/notebooks/merge.h"
#include "gateway/proxy/port_proxy.h"
#include "gateway/terminals/terminals.h"
#include "meta/meta.h"
#include "node/node.h"
#include "node/timeouts.h"

#define INFO_MAX ((size_t)1 << 16)
#define SHUTDOWN_MS 8000 /* the shim kills what has not ended after six seconds */
#define KILL_MS 2000     /* until what was killed is gone */
#define AGAIN_US 5000000 /* a second SIGTERM counts after so long */
#define TRIM_MS 5000
#define TRIM_KEEP ((size_t)16 << 20) /* of free memory, for the next requests */

struct daemon {
    uv_loop_t loop;
    struct conf conf;
    struct gw gw;
    struct agreement *agreement;
    uv_signal_t signals[4];
    int lock_fd;
    struct background background;
    char *base_url, *program_dir, *shim_program, *python, *prefix;
    int stopping, announced;
    int64_t stopping_us;
    int ends_kernels;
    struct loop_timer *deadline; /* of the end */
    struct loop_timer *trim;
    int detach; /* leave the kernels to the next daemon */
};

static void usage(FILE *out)
{
    autobuf struct buf b = BUF_INIT(BUF_DEFAULT_MAX);
    conf_help(&b);
    fprintf(out,
            "Usage: reitosd [OPTIONS]\n\n"
            "Serves JupyterLab and the Jupyter API; kernels run under reitos-shim.\n\n%s\n"
            "Signals:\n"
            "  TERM, INT, HUP  stop the daemon and its kernels; repeat to stop immediately\n"
            "  USR1            stop only the daemon; kernels wait --grace seconds for a restart\n\n"
            "Examples:\n"
            "  reitosd --root ~/notebooks\n"
            "  reitosd --listen unix:/run/user/1000/reitos.sock --token none\n"
            "  reitosd --listen 0.0.0.0:8888 --tls-cert cert.pem --tls-key key.pem\n",
            buf_str(&b));
}

static int is_word(int argc, char **argv, const char *word)
{
    return argc == 2 && !strcmp(argv[1], word);
}

/* --help, --version, --man, --completion: 1 when one of them was served. */
static int informational(int argc, char **argv)
{
    autobuf struct buf b = BUF_INIT(BUF_DEFAULT_MAX);
    if (is_word(argc, argv, "--help") || is_word(argc, argv, "-h"))
        usage(stdout);
    else if (is_word(argc, argv, "--version"))
        printf("reitosd %s\n", REITOS_VERSION);
    else if (is_word(argc, argv, "--man"))
        conf_man(&b);
    else if (is_word(argc, argv, "--completion"))
        conf_completion(&b, "reitosd");
    else
        return 0;
    fputs(buf_str(&b), stdout);
    return 1;
}

static int valid_base_url(const char *u)
{
    return u[strspn(u, "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-._~/@%+")] ==
           '\0';
}

/* "/x" and "x/" are read as "/x/". */
static int normalise_base_url(struct daemon *d, struct err *e)
{
    const char *u = d->conf.base_url;
    if (!valid_base_url(u) || strstr(u, "//"))
        return err_set(e, ERR_CONFIG, "base-url: %s is not a URL path", u);
    size_t n = strlen(u);
    d->base_url = xasprintf("%s%s%s", *u == '/' ? "" : "/", u, n && u[n - 1] == '/' ? "" : "/");
    if (!n)
        d->base_url[1] = '\0';
    return 0;
}

static int is_loopback(const char *listen)
{
    return !strncmp(listen, "unix:", 5) || !strncmp(listen, "127.", 4) ||
           !strncmp(listen, "[::1]:", 6) || !strncmp(listen, "localhost:", 10);
}

static int check_conf(struct daemon *d, struct err *e)
{
    const struct conf *c = &d->conf;
    int tls = *c->tls_cert != '\0';
    if (tls != (*c->tls_key != '\0'))
        return err_set(e, ERR_CONFIG, "tls-cert and tls-key must be set together");
    if (strncmp(c->listen, "unix:", 5) != 0 && !strchr(c->listen, ':'))
        return err_set(e, ERR_CONFIG, "listen: %s is neither ADDR:PORT nor unix:PATH", c->listen);
    if (!is_loopback(c->listen) && !tls && !c->allow_remote)
        return err_set(e, ERR_CONFIG,
                       "listen: %s is reachable from other machines; set --tls-cert and --tls-key, "
                       "or --allow-remote if a proxy terminates TLS",
                       c->listen);
    if (*c->python && access(c->python, X_OK) < 0)
        return err_set(e, ERR_CONFIG, "python: %s: %s", c->python, strerror(errno));
    if (timeouts_validate(c->heartbeat_timeout, e) < 0)
        return e->code;
    if (quotas_open(c, &d->gw.quotas, e) < 0)
        return e->code = ERR_CONFIG;
    return normalise_base_url(d, e);
}

static void find_programs(struct daemon *d)
{
    char exe[PATH_MAX];
    ssize_t n = readlink("/proc/self/exe", exe, sizeof exe - 1);
    exe[n > 0 ? n : 0] = '\0';
    char *slash = strrchr(exe, '/');
    d->program_dir = xstrndup(exe, slash ? (size_t)(slash - exe) : 0);
    d->shim_program = xasprintf("%s/reitos-shim", d->program_dir);
    sys_add_to_path(d->program_dir); /* kernels and terminals find `reitos` there */
    d->python = *d->conf.python ? xstrdup(d->conf.python) : default_python(d->program_dir);
    /* Not resolved: an environment is named by where its bin/python lies, often a link. */
    d->prefix = xstrdup(d->python);
    for (int i = 0; i < 2; i++) {
        slash = strrchr(d->prefix, '/');
        if (slash)
            *slash = '\0';
    }
}

/* What the daemon that has the data folder wrote down; heap. */
static char *address_in(const char *run)
{
    autofree char *path = xasprintf("%s/reitosd.json", run);
    autobuf struct buf text = BUF_INIT(INFO_MAX);
    autojson json_t *info = NULL;
    if (fs_read_path(path, INFO_MAX, &text, NULL) < 0 ||
        json_parse(buf_str(&text), text.len, &info, NULL) < 0)
        return xstrdup("");
    return xasprintf(" and serves %s", json_get_str(info, "url", ""));
}

static int lock_data(struct daemon *d, struct err *e)
{
    const char *data = d->conf.data;
    const char *net = fs_network_type(data);
    autofree char *run = xasprintf("%s/run", data);
    if (fs_mkdirs(data, 0700, e) < 0 || fs_mkdirs(run, 0700, e) < 0)
        return err_wrap(e, "data");
    if (!net)
        net = fs_network_type(data);
    if (net)
        return err_set(e, ERR_CONFIG,
                       "data: %s is on a network file system (%s), where journals and locks are "
                       "not safe; use a local folder, for example --data /var/tmp/reitos-%s",
                       data, net, sys.env("USER") ? sys.env("USER") : "me");
    d->gw.data = realpath(data, NULL);
    if (!d->gw.data)
        return err_errno(e, errno, "data: %s", data);
    if (background_claim(&d->background, &d->gw, e) < 0)
        return e->code;
    autofree char *lock = xasprintf("%s/reitosd.lock", run);
    d->lock_fd = open(lock, O_RDWR | O_CREAT | O_CLOEXEC, 0600);
    if (d->lock_fd < 0)
        return err_errno(e, errno, "%s", lock);
    if (flock(d->lock_fd, LOCK_EX | LOCK_NB) == 0)
        return 0;
    autofree char *address = address_in(run);
    return err_set(e, ERR_CONFIG,
                   "data: another reitosd uses %s%s; connect to it (reitos status --url), stop it, "
                   "or choose another --data DIR",
                   data, address);
}

static int announce(struct daemon *d, struct err *e);

static void on_token_changed(void *arg)
{
    struct daemon *d = arg;
    struct err e = {0};
    if (!d->announced || d->stopping)
        return;
    log_warn("adopted the cluster's login token; `reitos status --url` prints the new URL", NULL);
    if (announce(d, &e) < 0)
        log_error("cannot record the new login token", "reason", e.msg, NULL);
}

static int start_modules(struct daemon *d, struct err *e)
{
    static const struct cluster_handlers handlers = {dispatch_handle, dispatch_upgrade,
                                                     dispatch_done};
    struct gw *gw = &d->gw;
    autofree char *own = xasprintf("sqlite:%s/meta.db", gw->data);
    int rc = meta_open(gw->loop, *d->conf.meta ? d->conf.meta : own, &gw->meta, e);
    if (rc < 0)
        return rc;
    state_begin(gw);
    gw->metrics = metrics_new();
    gw->events = events_new(gw);
    gw->kspecs = kspecs_new(gw);
    gw->terminals = terminals_new(gw);
    gw->grid = grid_new(gw);
    gw->lab = lab_new(gw);
    gw->auth = auth_new(gw, e);
    if (gw->auth && *d->conf.nodes)
        d->agreement = agreement_start(gw->auth, on_token_changed, d);
    gw->contents = gw->auth ? contents_new(gw, e) : NULL;
    if (!gw->contents)
        return e->code;
    gw->merge = merge_new(gw, contents_env(gw->contents), contents_locks(gw->contents));
    gw->kernels = kernels_new(gw, e);
    return gw->kernels ? cluster_begin(gw, &handlers, e) : e->code;
}

static int start_http(struct daemon *d, struct err *e)
{
    const struct conf *c = &d->conf;
    struct http_conf hc = {
        .listen = c->listen,
        .base_url = d->base_url,
        .tls_cert = *c->tls_cert ? c->tls_cert : NULL,
        .tls_key = *c->tls_key ? c->tls_key : NULL,
        .filter = dispatch_filter,
        .handle = dispatch_handle,
        .upgrade = dispatch_upgrade,
        .done = dispatch_done,
        .arg = &d->gw,
    };
    return http_server_start(d->gw.loop, &hc, &d->gw.http, e);
}

/* The address for people and for `reitos status`; heap. */
static char *public_url(const struct daemon *d)
{
    const struct conf *c = &d->conf;
    if (!strncmp(c->listen, "unix:", 5))
        return xasprintf("%s%s", c->listen, d->base_url);
    const char *colon = strrchr(c->listen, ':');
    int hostlen = colon ? (int)(colon - c->listen) : (int)strlen(c->listen);
    int any = !strncmp(c->listen, "0.0.0.0", 7) || !strncmp(c->listen, "[::]", 4);
    return xasprintf("http%s://%.*s:%d%s", *c->tls_cert ? "s" : "", any ? 9 : hostlen,
                     any ? "127.0.0.1" : c->listen, http_server_port(d->gw.http), d->base_url);
}

static int announce(struct daemon *d, struct err *e)
{
    const char *token = auth_token(d->gw.auth);
    autofree char *url = public_url(d);
    char started[SYS_TIME_MAX];
    autojson json_t *info =
        json_pack("{s:s,s:s,s:i,s:s,s:s}", "url", url, "token", token, "pid", (int)getpid(),
                  "started", sys_time_iso(d->gw.started_us, started), "root", d->gw.root.path);
    if (cluster_node(&d->gw))
        json_object_set_new(info, "node", json_string(node_name(cluster_node(&d->gw))));
    autofree char *text = json_text(info);
    autofree char *path = xasprintf("%s/run/reitosd.json", d->gw.data);
    autofree char *served = xasprintf("%s/served", d->gw.data); /* stays, for reitos log */
    int rc = fs_write_path(path, text, strlen(text), 0600, e);
    if (rc >= 0 && !d->conf.background)
        rc = fs_write_path(served, d->gw.root.path, strlen(d->gw.root.path), 0600, e);
    if (rc < 0)
        return rc;
    d->announced = 1;
    if (d->gw.auth->hub)
        token = ""; /* standard output is the Hub's log */
    printf("REITOS %s serves %s\n\n    %slab%s%s\n\nStop it with Ctrl-C.\n", REITOS_VERSION,
           d->gw.root.path, url, *token ? "?token=" : "", token);
    fflush(stdout);
    return 0;
}

/* ---- the end ---- */

/* Whatever does not end by itself. */
static void end_by_force(void *arg)
{
    struct daemon *d = arg;
    log_warn("kernels did not shut down in time; killing their processes", NULL);
    d->deadline = loop_timer_stop(d->deadline);
    if (d->gw.shim && shimc_kill(d->gw.shim, KILL_MS) > 0)
        log_error("kernel processes are still running after SIGKILL", NULL);
    uv_stop(&d->loop);
}

/* Ends the kernels that are still here; the loop ends with the shim (gw.ending). `now`: without
 * asking them. */
static void end_kernels(struct daemon *d, int now)
{
    int ms = now ? KILL_MS : SHUTDOWN_MS;
    d->ends_kernels = 1;
    loop_timer_stop(d->deadline);
    d->deadline = loop_timer_start(&d->loop, (uint64_t)ms, 0, end_by_force, d);
    shimc_call(
        d->gw.shim,
        json_pack("{s:s,s:b,s:b}", "op", "shutdown", "now", now, "left", d->gw.cluster != NULL), ms,
        NULL, NULL);
}

static void kernels_have_left(void *arg)
{
    struct daemon *d = arg;
    if (!d->ends_kernels && d->gw.shim)
        end_kernels(d, 0);
}

/* Ctrl-C twice, or asked again after a while: whoever does so does not want to wait. Service
 * managers may ask twice at once. */
static void hurry(struct daemon *d, int signum)
{
    if (d->detach || !d->gw.shim || (signum != SIGINT && sys.mono_us() - d->stopping_us < AGAIN_US))
        return;
    log_info("terminating kernels immediately", "signal", strsignal(signum), NULL);
    end_kernels(d, 1);
}

static void begin_stop(uv_signal_t *s, int signum)
{
    struct daemon *d = s->data;
    if (d->stopping++) {
        hurry(d, signum);
        return;
    }
    d->stopping_us = sys.mono_us();
    d->detach = signum == SIGUSR1;
    log_info("stopping", "signal", strsignal(signum), NULL);
    merge_flush_all(&d->gw);
    if (d->gw.http)
        http_server_stop(d->gw.http);
    d->gw.http = NULL;
    if (d->detach || !d->gw.shim) {
        uv_stop(&d->loop);
        return;
    }
    d->gw.ending = 1;
    if (d->gw.cluster)
        cluster_retire(&d->gw, kernels_have_left, d);
    else
        end_kernels(d, 0);
}

static void watch_signals(struct daemon *d)
{
    static const int which[] = {SIGTERM, SIGINT, SIGHUP, SIGUSR1};
    signal(SIGPIPE, SIG_IGN);
    signal(SIGXFSZ, SIG_IGN); /* a file size limit is an error like a full disk */
    for (size_t i = 0; i < COUNTOF(which); i++) {
        uv_signal_init(&d->loop, &d->signals[i]);
        d->signals[i].data = d;
        uv_signal_start(&d->signals[i], begin_stop, which[i]);
        uv_unref((uv_handle_t *)&d->signals[i]);
    }
}

static void fini(struct daemon *d)
{
    struct gw *gw = &d->gw;
    if (gw->http)
        http_server_stop(gw->http);
    loop_timer_stop(d->deadline);
    loop_timer_stop(d->trim);
    background_stop(&d->background);
    agreement_free(d->agreement);
    loop_drain(&d->loop);
    cluster_end(gw);
    state_stop(gw);
    kernels_free(gw->kernels);
    gw->kernels = NULL;
    merge_free(gw->merge);
    gw->merge = NULL; /* requests that wait for a file go on without */
    contents_free(gw->contents);
    lab_free(gw->lab);
    terminals_free(gw->terminals);
    grid_free(gw->grid);
    events_free(gw->events);
    kspecs_free(gw->kspecs);
    if (gw->shim)
        shimc_close(gw->shim);
    auth_free(gw->auth);
    metrics_free(gw->metrics);
    if (gw->meta)
        meta_close(gw->meta);
    state_free(gw);
    if (d->announced) { /* else the file may be another daemon's */
        autofree char *path = xasprintf("%s/run/reitosd.json", gw->data);
        unlink(path);
    }
    loop_fini(&d->loop);
    fs_root_close(&gw->root);
    if (d->lock_fd >= 0) /* before the role locks, which the next daemon waits for */
        close(d->lock_fd);
    free(gw->data);
    free(d->base_url);
    free(d->program_dir);
    free(d->shim_program);
    free(d->python);
    free(d->prefix);
    quotas_close(gw->quotas);
    conf_free(&d->conf);
}

/* Kernels may live on from an earlier daemon. A page that asked for its session before they are
 * known would take it for lost. */
static void wait_for_kernels(struct daemon *d)
{
    while (!d->stopping && d->gw.shim && !shimc_ready(d->gw.shim))
        uv_run(&d->loop, UV_RUN_ONCE);
}

static void trim_work(void *arg)
{
    (void)arg;
    alloc_trim(TRIM_KEEP);
}

static void trimmed(void *arg)
{
    (void)arg;
}

static void on_trim(void *arg)
{
    struct daemon *d = arg;
    loop_work(&d->loop, trim_work, trimmed, NULL);
}

static int serve(struct daemon *d, struct err *e)
{
    int rc;
    find_programs(d);
    d->gw = (struct gw){.loop = &d->loop,
                        .quotas = d->gw.quotas,
                        .conf = &d->conf,
                        .base_url = d->base_url,
                        .shim_program = d->shim_program,
                        .python = d->python,
                        .prefix = d->prefix,
                        .root = {.fd = -1},
                        .started_us = sys.wall_us(),
                        .last_activity_us = sys.wall_us()};
    list_init(&d->gw.session_starts);
    port_proxy_set_environment(&d->gw);
    if ((rc = served_root_open(&d->conf, &d->gw.root, e)) < 0 || (rc = lock_data(d, e)) < 0 ||
        (rc = start_modules(d, e)) < 0)
        return rc;
    d->trim = loop_timer_start(&d->loop, TRIM_MS, TRIM_MS, on_trim, d);
    wait_for_kernels(d);
    if (!d->stopping && ((rc = start_http(d, e)) < 0 || (rc = announce(d, e)) < 0 ||
                         (rc = background_ready(&d->background, e)) < 0))
        return rc;
    if (!d->stopping || (d->gw.shim && !d->detach)) /* else it was stopped before it served */
        uv_run(&d->loop, UV_RUN_DEFAULT);
    return 0;
}

static enum log_level level_of(const char *name)
{
    static const char *const names[] = {"debug", "info", "warning", "error"};
    for (size_t i = 0; i < COUNTOF(names); i++) {
        if (!strcmp(name, names[i]))
            return (enum log_level)i;
    }
    return LOG_INFO;
}

int main(int argc, char **argv)
{
    static struct daemon d = {.lock_fd = -1};
    struct err e = {0};
    int used = 0;
    if (informational(argc, argv))
        return 0;
    alloc_setup();
    json_setup();
    d.gw.root.fd = -1;
    int rc = conf_load(&d.conf, argc, argv, &used, &e);
    if (rc == 0 && used < argc - 1)
        rc = err_set(&e, ERR_CONFIG, "unexpected argument: %s", argv[used + 1]);
    if (rc == 0)
        rc = hub_apply_conf(&d.conf, &e);
    if (rc == 0)
        rc = check_conf(&d, &e);
    if (rc < 0) {
        fprintf(stderr, "reitosd: %s\n", e.msg);
        conf_free(&d.conf);
        return 2;
    }
    log_setup(level_of(d.conf.log_level), !strcmp(d.conf.log, "json"), "reitosd");
    uv_loop_init(&d.loop);
    watch_signals(&d);
    rc = serve(&d, &e);
    if (rc < 0)
        fprintf(stderr, "reitosd: %s\n", e.msg);
    fini(&d);
    return err_exit(rc);
}
