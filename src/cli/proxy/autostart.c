#include "cli/proxy/autostart.h"

#include <assert.h>
#include <errno.h>
#include <limits.h>
#include <poll.h>
#include <string.h>
#include <wordexp.h>

#include "base/alloc.h"
#include "base/files/fs.h"
#include "base/log.h"
#include "base/process/daemon_lock.h"
#include "base/process/detach.h"
#include "base/sys.h"
#include "cli/core/daemon_environment.h"
#include "cli/core/kern.h"

#define START_US 30000000
#define RETRY_US 5000000
#define POLL_MS 5

bool autostart_is_cluster_node(const struct conf *conf)
{
    autofree char *name_file = xasprintf("%s/node", conf->data);
    return *conf->nodes || access(name_file, F_OK) == 0;
}

/* Sleeping kernels of an earlier daemon may have output for notebooks below its root. */
static char *choose_root(const char *data)
{
    autofree char *path = xasprintf("%s/served", data);
    autobuf struct buf root = BUF_INIT(PATH_MAX);
    if (fs_read_path(path, root.max, &root, NULL) >= 0 && access(buf_str(&root), R_OK) == 0)
        return buf_steal(&root);
    return xstrdup("/");
}

static char *log_path(const struct conf *conf)
{
    return xasprintf("%s/run/reitosd.log", conf->data);
}

/* The option's first word names the provider, as a flag of `reitos cluster up` does. */
static int spawn_on_demand_server(const struct conf *conf, size_t *ret_log_offset, struct err *e)
{
    autofree char *program = installed_program("reitos"), *log = log_path(conf);
    autofree char *words = xasprintf("--%s", conf->workers);
    const char *fixed[] = {program, "cluster", "up", "--on-demand", "--background", "--root=/"};
    wordexp_t options = {0};
    if (wordexp(words, &options, WRDE_NOCMD) != 0)
        return err_set(e, ERR_CONFIG, "workers: quote special characters as in a shell");
    autofree char **argv = xcalloc(COUNTOF(fixed) + options.we_wordc + 1, sizeof *argv);
    autofree char **envp = daemon_environment();
    memcpy(argv, fixed, sizeof fixed);
    memcpy(argv + COUNTOF(fixed), options.we_wordv, options.we_wordc * sizeof *argv);
    int fd = detach_spawn(argv, envp, log, ret_log_offset, e);
    wordfree(&options);
    return fd;
}

/* Returns the descriptor of detach_spawn(). */
static int spawn_daemon(const struct conf *conf, size_t *ret_log_offset, struct err *e)
{
    if (*conf->workers)
        return spawn_on_demand_server(conf, ret_log_offset, e);
    if (autostart_is_cluster_node(conf))
        return err_set(e, ERR_CONFIG, "%s belongs to a cluster node; start that node", conf->data);
    autofree char *data = realpath(conf->data, NULL);
    if (!data)
        return err_errno(e, errno, "%s", conf->data);
    struct paths paths;
    paths_find(&paths, conf);
    autofree char *program = xasprintf("%s/reitosd", paths.dir);
    autofree char *listen = xasprintf("unix:%s/run/api.sock", data);
    autofree char *root = choose_root(data), *log = log_path(conf);
    autofree char *config = realpath(conf->config, NULL);
    autofree char **envp = daemon_environment();
    /* The client's own server is in charge of the network, terminals and culling. */
    // clang-format off
    const char *argv[] = {
        program, "--background", "--data", data, "--root", root, "--python", paths.python,
        "--listen", listen, "--base-url=/", "--tls-cert=", "--tls-key=", "--no-terminals",
        "--cull-idle-timeout=0", "--mirror", *conf->mirror ? conf->mirror : "none",
        config ? "--config" : NULL, config, NULL};
    // clang-format on
    int fd = detach_spawn((char *const *)argv, envp, log, ret_log_offset, e);
    paths_free(&paths);
    return fd;
}

static bool daemon_exists(const struct autostart *a)
{
    return daemon_lock_holder(a->lock_fd, ROLE_BACKGROUND) ||
           daemon_lock_holder(a->lock_fd, ROLE_FOREGROUND);
}

int autostart_begin(struct autostart *a, const struct conf *conf, struct err *e)
{
    *a = (struct autostart){.conf = conf, .lock_fd = daemon_lock_open(conf->data, e)};
    if (a->lock_fd < 0)
        return a->lock_fd;
    autofree char *log = log_path(conf);
    autofd int exited = -1;
    size_t offset = 0;
    for (int64_t end = sys.mono_us() + START_US; sys.mono_us() < end; poll(NULL, 0, POLL_MS)) {
        if (!daemon_lock_shared(a->lock_fd, ROLE_CLIENT))
            continue; /* an idle daemon is exiting */
        if (daemon_lock_holder(a->lock_fd, ROLE_READY)) {
            autostart_poll(a);
            return 0;
        }
        /* In this order: our daemon may have exited in favour of another proxy's. */
        bool failed = poll(&(struct pollfd){.fd = exited, .events = POLLIN}, 1, 0) > 0;
        if (daemon_exists(a))
            continue;
        if (failed) {
            autofree char *reason = detach_last_line(log, offset);
            return err_set(e, ERR_UNAVAILABLE, "%s", reason);
        }
        if (exited < 0)
            exited = spawn_daemon(conf, &offset, e);
        if (exited < 0)
            return exited;
    }
    return err_set(e, ERR_UNAVAILABLE, "reitosd did not start in time; see %s", log);
}

void autostart_poll(struct autostart *a)
{
    assert(a->conf && a->lock_fd >= 0);
    int64_t now = sys.mono_us();
    /* A daemon that someone else manages gets time to restart with its own options. */
    if (daemon_lock_holder(a->lock_fd, ROLE_FOREGROUND))
        a->restart_us = now + a->conf->grace * 1000000;
    if (now < a->restart_us || daemon_exists(a))
        return;
    struct err e = {0};
    size_t offset;
    a->restart_us = now + RETRY_US;
    autofd int exited = spawn_daemon(a->conf, &offset, &e);
    if (exited < 0)
        log_warn("cannot restart the daemon", "reason", e.msg, NULL);
}
