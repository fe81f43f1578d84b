/* Locks the data folder, starts the modules in order and runs the loop. */
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <unistd.h>

#include "base/alloc.h"
#include "base/config/data_folder.h"
#include "base/files/disk_reserve.h"
#include "base/files/store_problem.h"
#include "base/formats/text.h"
#include "base/io/loop.h"
#include "base/log.h"
#include "base/sys.h"
#include "cluster/agree.h"
#include "cluster/cluster.h"
#include "daemon/dispatch.h"
#include "daemon/full_disk.h"
#include "daemon/grid.h"
#include "daemon/lifecycle.h"
#include "daemon/metrics.h"
#include "daemon/state.h"
#include "device/carbon.h"
#include "gateway/auth/auth.h"
#include "gateway/contents/contents.h"
#include "gateway/contents/served_root.h"
#include "gateway/core/events.h"
#include "gateway/kernels/kernels.h"
#include "gateway/kernels/kspecs.h"
#include "gateway/lab/lab.h"
#include "gateway/notebooks/merge.h"
#include "gateway/proxy/port_proxy.h"
#include "gateway/terminals/terminals.h"
#include "history/statechan.h"
#include "meta/meta.h"
#include "node/node.h"

#define INFO_MAX ((size_t)1 << 16)
#define DATA_WATCH_MS 1000
#define TRIM_MS 5000
#define TRIM_KEEP ((size_t)16 << 20) /* of free memory, for the next requests */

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
                       "not safe; use a local folder, for example --data /var/tmp/reitos-%s%s",
                       data, net, sys.env("USER") ? sys.env("USER") : "me",
                       *d->conf.nodes ? "" : ", and give this one as --mirror");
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
    if (data_folder_job()) /* a portal's user cannot pass options, or stop the other job's server */
        return err_set(e, ERR_CONFIG,
                       "data: another reitosd uses %s%s; use that server, or add `export "
                       "REITOS_DATA=%s-2` to this job, which then has its own saved state",
                       data, address, d->gw.data);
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
    if (d->temporary_data)
        store_problem_set(
            gw->data,
            "the disk was full when the server started; delete files, then restart the server");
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
    if (text_starts_with(c->listen, "unix:"))
        return xasprintf("%s%s", c->listen, d->base_url);
    const char *colon = strrchr(c->listen, ':');
    int hostlen = colon ? (int)(colon - c->listen) : (int)strlen(c->listen);
    int any = text_starts_with(c->listen, "0.0.0.0") || text_starts_with(c->listen, "[::]");
    return xasprintf("http%s://%.*s:%d%s", *c->tls_cert ? "s" : "", any ? 9 : hostlen,
                     any ? "127.0.0.1" : c->listen, http_server_port(d->gw.http), d->base_url);
}

static int write_address(struct daemon *d, struct err *e)
{
    const char *token = auth_token(d->gw.auth);
    autofree char *url = public_url(d);
    char started[SYS_TIME_MAX];
    autojson json_t *info =
        json_pack("{s:s,s:s,s:i,s:s,s:s}", "url", url, "token", token, "pid", (int)getpid(),
                  "started", sys_time_iso(d->gw.started_us, started), "root", d->gw.root.path);
    autofree char *carbon = carbon_file(d->conf.carbon, d->gw.data); /* a URL may hold a secret */
    json_object_set_new(info, "usage",
                        json_pack("{s:s,s:f,s:f,s:f}", "carbon", carbon, "price_device",
                                  d->conf.price_device, "price_energy", d->conf.price_energy, "pue",
                                  d->conf.pue));
    if (cluster_node(&d->gw))
        json_set_str(info, "node", node_name(cluster_node(&d->gw)));
    autofree char *text = json_text(info);
    autofree char *path = xasprintf("%s/run/reitosd.json", d->gw.data);
    autofree char *served = xasprintf("%s/served", d->gw.data); /* stays, for reitos log */
    int rc = fs_write_path(path, text, strlen(text), 0600, e);
    if (rc >= 0 && !d->conf.background)
        rc = fs_write_path(served, d->gw.root.path, strlen(d->gw.root.path), 0600, e);
    if (rc == ERR_FULL && !d->conf.background) /* the user needs the server to delete files */
        log_warn("the disk is full, so `reitos` commands cannot find this daemon until it restarts",
                 NULL);
    else if (rc < 0)
        return rc;
    return 0;
}

static int announce(struct daemon *d, struct err *e)
{
    const char *token = auth_token(d->gw.auth);
    autofree char *url = public_url(d);
    int rc = write_address(d, e);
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

/* Kernels may live on from an earlier daemon. A page that asked for its session before they are
 * known would take it for lost. */
static void wait_for_kernels(struct daemon *d)
{
    while (!d->stopping && d->gw.shim && !shimc_ready(d->gw.shim))
        uv_run(&d->loop, UV_RUN_ONCE);
}

static int reclaim_data(struct daemon *d, struct err *e)
{
    autofree char *run = xasprintf("%s/run", d->gw.data), *path = xasprintf("%s/reitosd.lock", run);
    int rc = fs_mkdirs(run, 0700, e);
    if (rc < 0)
        return rc;
    autofd int fd = open(path, O_RDWR | O_CREAT | O_CLOEXEC, 0600);
    if (fd < 0)
        return err_errno(e, errno, "%s", path);
    if (flock(fd, LOCK_EX | LOCK_NB) < 0)
        return err_set(e, ERR_CONFLICT, "another reitosd uses it now; stop this one");
    if ((rc = background_claim_again(&d->background, e)) < 0 ||
        (d->gw.statechan && (rc = statechan_listen_again(d->gw.statechan, e)) < 0) ||
        (rc = write_address(d, e)) < 0)
        return rc;
    close(d->lock_fd);
    d->lock_fd = STEAL_FD(fd);
    return 0;
}

/* The store, meta.db and the shim restore their own files. Without kernels nothing needs saving, so
 * a folder that was deleted on purpose stays deleted. */
static void on_data_watch(void *arg)
{
    struct daemon *d = arg;
    struct stat st;
    struct err e = {0};
    if (!d->announced || d->stopping || fstat(d->lock_fd, &st) < 0 || st.st_nlink > 0 ||
        !background_has_awake_kernels(&d->gw))
        return;
    int rc = reclaim_data(d, &e);
    if (rc == 0)
        log_warn("files of the data folder were deleted; saving continues", "folder", d->gw.data,
                 NULL);
    else if (rc != ERR_NOT_FOUND) { /* otherwise the deletion is still under way */
        log_error("the data folder was deleted, and cannot be used again", "reason", e.msg, NULL);
        d->data_watch = loop_timer_stop(d->data_watch);
        d->announced = 0; /* the address there is not ours to remove */
    }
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

int daemon_serve(struct daemon *d, struct err *e)
{
    int rc;
    paths_find(&d->paths, &d->conf);
    d->shim_program = installed_program("reitos-shim");
    sys_add_to_path(d->paths.dir); /* kernels and terminals find `reitos` there */
    d->temporary_data = full_disk_prepare(&d->conf);
    d->gw = (struct gw){.loop = &d->loop,
                        .quotas = d->gw.quotas,
                        .conf = &d->conf,
                        .base_url = d->base_url,
                        .shim_program = d->shim_program,
                        .python = d->paths.python,
                        .prefix = d->paths.prefix,
                        .root = {.fd = -1},
                        .started_us = sys.wall_us(),
                        .last_activity_us = sys.wall_us()};
    list_init(&d->gw.session_starts);
    port_proxy_set_environment(&d->gw);
    if ((rc = served_root_open(&d->conf, &d->gw.root, e)) < 0 || (rc = lock_data(d, e)) < 0 ||
        (rc = start_modules(d, e)) < 0)
        return rc;
    disk_reserve_keep(d->gw.data);
    d->trim = loop_timer_start(&d->loop, TRIM_MS, TRIM_MS, on_trim, d);
    d->data_watch = loop_timer_start(&d->loop, DATA_WATCH_MS, DATA_WATCH_MS, on_data_watch, d);
    wait_for_kernels(d);
    if (!d->stopping && ((rc = start_http(d, e)) < 0 || (rc = announce(d, e)) < 0 ||
                         (rc = background_ready(&d->background, e)) < 0))
        return rc;
    if (!d->stopping || (d->gw.shim && !d->detach)) /* else it was stopped before it served */
        uv_run(&d->loop, UV_RUN_DEFAULT);
    return 0;
}
