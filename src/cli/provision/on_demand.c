/* reitos cluster up --on-demand: a personal server in one foreground process. It runs
 * reitosd on free ports, with its data on a local disk and a mirror in the cluster folder, and
 * submits GPU jobs (gpu_jobs.c). Those are workers: they use the server's metadata store.
 *
 * With --background, a kernel proxy has started it. The option `workers` then determines both
 * folders, and the daemon exits after the last proxy. */
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <netinet/in.h>
#include <poll.h>
#include <signal.h>
#include <stdio.h>
#include <string.h>
#include <sys/file.h>
#include <sys/prctl.h>
#include <sys/socket.h>
#include <sys/wait.h>
#include <unistd.h>

#include "base/alloc.h"
#include "base/config/data_folder.h"
#include "base/config/installed.h"
#include "base/files/fs.h"
#include "base/formats/shell_word.h"
#include "base/log.h"
#include "base/process/stop_deadline.h"
#include "base/sys.h"
#include "cli/core/api.h"
#include "cli/provision/cluster.h"
#include "cli/provision/cluster_files.h"
#include "cli/provision/data_archive.h"
#include "cli/provision/demand_settings.h"
#include "cli/provision/gpu_jobs.h"
#include "cli/provision/slurm.h"
#include "meta/meta_file.h"

#define NODE_NAME "server"
#define POLL_MS 500
#define WAIT_MS 50
#define LOCK_US 25000000 /* less than a proxy waits for its daemon */
#define MIRROR_MS 150000 /* the daemon finishes a copy that makes progress */
#define DEFAULT_LISTEN "127.0.0.1:8888"

struct process {
    pid_t pid;  /* 0: not running */
    int status; /* from waitpid(), once it has exited */
};

struct server {
    struct cli *cli;
    char *dir;            /* the absolute cluster folder */
    char *keys;           /* this node's keys, in the data folder */
    char *address, *bind; /* for other nodes: where to connect, and the IP address to listen on */
    int port;             /* for other nodes */
    int lock;
    bool is_importing; /* the contents of data.tar are not in the mirror yet */
    struct provider provider;
    struct process daemon;
};

static volatile sig_atomic_t stop_requested;

static void on_signal(int signum)
{
    (void)signum;
    stop_requested = 1;
}

/* ---- processes ---- */

/* In its own session, so that Ctrl-C reaches only us and the programs stop in order. */
static int spawn(const char *const *argv, struct process *ret, struct err *e)
{
    fflush(stdout);
    pid_t pid = fork();
    if (pid < 0)
        return err_errno(e, errno, "%s", argv[0]);
    if (pid > 0) {
        ret->pid = pid;
        return 0;
    }
    setsid();
    if (prctl(PR_SET_PDEATHSIG, SIGTERM) < 0)
        _exit(127);
    execvp(argv[0], (char *const *)(uintptr_t)argv);
    fprintf(stderr, "%s: %s\n", argv[0], strerror(errno));
    _exit(127);
}

static bool is_running(struct process *p)
{
    if (p->pid && waitpid(p->pid, &p->status, WNOHANG) != 0)
        p->pid = 0;
    return p->pid != 0;
}

static void stop_process(struct process *p)
{
    int64_t deadline = sys.mono_us() + ((int64_t)stop_deadline_left_ms() + MIRROR_MS) * 1000;
    if (is_running(p))
        kill(p->pid, SIGTERM);
    while (is_running(p)) {
        if (sys.mono_us() > deadline)
            kill(p->pid, SIGKILL);
        poll(NULL, 0, WAIT_MS);
    }
}

/* ---- folders and keys ---- */

static int check_background(const struct cli *c, struct err *e)
{
    autofree char *data = NULL;
    if (*c->conf.mirror && data_folder_scratch(c->conf.scratch, c->conf.mirror, &data, e) < 0)
        return e->code;
    if (!*c->conf.workers || !data || strcmp(data, c->conf.data) != 0 || cli_given(c, "dir"))
        return err_set(e, ERR_CONFIG,
                       "the option workers must choose the folders; unset data, mirror and --dir");
    return 0;
}

static bool daemon_answers(const struct server *s)
{
    autojson json_t *nodes = NULL;
    return api_call(s->cli, "GET", "reitos/api/nodes", NULL, &nodes, NULL) >= 0;
}

/* Another proxy's server may be starting, or the last one may still be ending its jobs. */
static void await_other_server(const struct server *s)
{
    int64_t deadline = sys.mono_us() + LOCK_US;
    while (flock(s->lock, LOCK_EX | LOCK_NB) < 0 && errno == EWOULDBLOCK &&
           sys.mono_us() < deadline && !daemon_answers(s))
        poll(NULL, 0, WAIT_MS);
}

static int open_cluster_folder(struct server *s, struct err *e)
{
    const char *dir = cluster_folder(s->cli);
    int rc = fs_mkdirs(dir, 0700, e);
    if (rc < 0)
        return rc;
    s->dir = realpath(dir, NULL);
    autofree char *lock = xasprintf("%s/server.lock", dir);
    s->lock = s->dir ? open(lock, O_RDWR | O_CREAT | O_CLOEXEC, 0600) : -1;
    if (s->lock < 0)
        return err_errno(e, errno, "%s", lock);
    if (cli_given(s->cli, "background"))
        await_other_server(s);
    if (flock(s->lock, LOCK_EX | LOCK_NB) == 0)
        return 0;
    if (errno == EWOULDBLOCK)
        return err_set(e, ERR_CONFLICT, "another server uses %s; stop it, or choose another --dir",
                       s->dir);
    log_warn("cannot lock the cluster folder; run only one server with it", "reason",
             strerror(errno), NULL);
    return 0;
}

/* Never that of `reitos up`: each would collect the other's chunks as garbage. */
static int choose_data_folder(struct server *s, struct err *e)
{
    struct conf *conf = &s->cli->conf;
    char *data = NULL;
    if (cli_given(s->cli, "data"))
        return err_set(
            e, ERR_INVALID,
            "--on-demand creates its own data folder; set REITOS_SCRATCH to choose the disk");
    const char *name = cli_given(s->cli, "background") ? conf->mirror : s->dir;
    int rc = data_folder_scratch(conf->scratch, name, &data, e);
    if (rc < 0)
        return rc;
    free((char *)(uintptr_t)conf->data);
    conf->data = data;
    s->keys = xasprintf("%s/cluster", data);
    return 0;
}

static int find_free_port(int *ret, struct err *e)
{
    autofd int fd = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);
    struct sockaddr_in address = {.sin_family = AF_INET};
    socklen_t size = sizeof address;
    if (fd < 0 || bind(fd, (struct sockaddr *)&address, size) < 0 ||
        getsockname(fd, (struct sockaddr *)&address, &size) < 0)
        return err_errno(e, errno, "cannot find a free port");
    *ret = ntohs(address.sin_port);
    return 0;
}

/* The secret of an earlier server is kept, because it seals the stored login token. */
static int read_secret(const struct server *s, char **ret, struct err *e)
{
    autofree char *path = xasprintf("%s/cluster.json", s->dir);
    autojson json_t *known = NULL;
    int rc = cluster_read_json(path, &known, e);
    if (rc < 0 && rc != ERR_NOT_FOUND)
        return rc;
    if (rc == 0 && !json_get_bool(known, "on_demand", 0))
        return err_set(e, ERR_CONFLICT,
                       "%s belongs to a cluster from `reitos cluster init`; choose another --dir",
                       s->dir);
    *ret = known ? xstrdup(json_get_str(known, "secret", "")) : link_secret_new();
    return 0;
}

/* Jobs read cluster.json when they start, so the host and ports may differ from run to run. */
static int configure(struct server *s, const char *secret, struct err *e)
{
    char host[HOST_NAME_MAX + 1] = "";
    gethostname(host, sizeof host - 1);
    s->address = xstrdup(cli_value(s->cli, "address") ? cli_value(s->cli, "address") : host);
    int rc = cluster_bind_address(s->cli, s->address, &s->bind, e);
    if (rc == 0)
        rc = cluster_port(s->cli, &s->port, e);
    if (rc == 0 && !s->port)
        rc = find_free_port(&s->port, e);
    if (rc < 0)
        return rc;
    autofree char *url = xasprintf("node://" NODE_NAME "@%s:%d", s->address, s->port), *meta = NULL;
    autojson json_t *cluster =
        json_pack("{s:s,s:s,s:b}", "meta", url, "secret", secret, "on_demand", 1);
    rc = cluster_write_json(s->dir, "cluster.json", cluster, e);
    return rc < 0 ? rc : cluster_keys(s->cli, NODE_NAME, s->address, s->keys, &meta, e);
}

static void collect_keys(void *keys, int rc, const struct meta_kv *kv, size_t n)
{
    (void)rc; /* a failed listing does not call back */
    for (size_t i = 0; i < n; i++)
        json_array_append_new(keys, json_string(kv[i].key));
}

/* Workers of a killed server may still answer, and would offer kernels that can no longer save. */
static int forget_workers(const char *data, struct err *e)
{
    autofree char *path = xasprintf("%s/meta.db", data);
    autojson json_t *keys = json_array();
    struct meta_file *meta = NULL;
    int rc = meta_file_open(path, &meta, e);
    if (rc == 0)
        rc = meta_file_list(meta, "node/", collect_keys, keys, e);
    for (size_t i = 0; i < json_array_size(keys) && rc == 0; i++) {
        struct meta_change removal = {json_string_value(json_array_get(keys, i)), NULL, 0,
                                      META_ANY};
        rc = (int)meta_file_txn(meta, &removal, 1, e);
    }
    meta_file_close(meta);
    return rc;
}

static int prepare(struct server *s, struct err *e)
{
    autofree char *secret = NULL;
    int rc = open_cluster_folder(s, e);
    if (rc == 0)
        rc = read_secret(s, &secret, e);
    if (rc < 0)
        return rc;
    s->provider.dir = s->dir;
    rc = s->provider.ops->start(&s->provider, e);
    if (rc == 0)
        rc = demand_settings_for_server(s->cli, s->dir, e);
    if (rc == 0)
        rc = choose_data_folder(s, e);
    if (rc == 0)
        rc = data_archive_import(s->dir, s->cli->conf.data, &s->is_importing, e);
    if (rc == 0)
        rc = forget_workers(s->cli->conf.data, e);
    return rc < 0 ? rc : configure(s, secret, e);
}

/* ---- running ---- */

static int start_daemon(struct server *s, struct err *e)
{
    const struct conf *conf = &s->cli->conf;
    const char *root = cli_value(s->cli, "root") ? cli_value(s->cli, "root") : conf->root;
    const char *listen = strcmp(conf->listen, DEFAULT_LISTEN) ? conf->listen : "127.0.0.1:0";
    autofree char *program = installed_program("reitosd"), *key = xasprintf("%s/node.pem", s->keys);
    autofree char *nodes = xasprintf("%s:%d", s->bind, s->port),
                  *data = shell_word("%s", conf->data);
    autofree char *private = xasprintf("--listen=unix:%s/run/api.sock", conf->data);
    const char *argv[] = {program,
                          "--data",
                          conf->data,
                          "--mirror",
                          s->dir,
                          "--root",
                          root,
                          "--listen",
                          listen,
                          "--meta",
                          "",
                          "--nodes",
                          nodes,
                          "--node-address",
                          s->address,
                          "--node-key",
                          key,
                          "--heartbeat-timeout",
                          ON_DEMAND_HEARTBEAT_MS,
                          cli_given(s->cli, "background") ? "--background" : NULL,
                          private,
                          "--base-url=/",
                          "--tls-cert=",
                          "--tls-key=",
                          "--no-terminals",
                          "--cull-idle-timeout=0",
                          NULL};
    sys_default_env("REITOS_KEEP_DEVICE", "on"); /* tensors follow their kernel to the next job */
    printf("Cells that %s run in %ss.\n"
           "For other commands on this host: export REITOS_DATA=%s\n",
           cli_given(s->cli, "explicit-requests") ? "start with `%%reitos gpu=1`" : "use a GPU",
           s->provider.ops->noun, data);
    return spawn(argv, &s->daemon, e);
}

static void check_import(struct server *s)
{
    struct err e = {0};
    autojson json_t *answer = NULL;
    if (!s->is_importing || api_call(s->cli, "GET", "reitos/api/mirror", NULL, &answer, NULL) < 0 ||
        !json_get_str(json_object_get(answer, "mirror"), "mirrored_until", NULL))
        return;
    s->is_importing = false;
    if (data_archive_finish(s->dir, &e) < 0)
        log_warn("cannot record that data.tar is imported; delete it", "reason", e.msg, NULL);
}

/* The daemon may take the seed from the mirror, so it is final only once the daemon answers. */
static bool share_hash_seed(const struct server *s)
{
    if (!daemon_answers(s))
        return false;
    cluster_copy_hash_seed(s->cli->conf.data, s->dir);
    return true;
}

static int serve(struct server *s, struct err *e)
{
    struct gpu_jobs jobs;
    bool is_ready = false;
    gpu_jobs_init(&jobs, &s->provider);
    while (!stop_requested && is_running(&s->daemon)) {
        is_ready = is_ready || share_hash_seed(s);
        if (is_ready)
            gpu_jobs_poll(&jobs);
        poll(NULL, 0, POLL_MS);
        check_import(s);
    }
    gpu_jobs_free(&jobs);
    return s->daemon.status ? err_set(e, ERR_UNAVAILABLE, "reitosd has failed") : 0;
}

/* Jobs end first, so that their kernels return here. */
static void stop(struct server *s)
{
    struct err why = {0};
    if (s->provider.ops->stop(&s->provider, &why) < 0)
        log_warn("cannot stop all jobs; they end when they miss the server", "reason", why.msg,
                 NULL);
    stop_process(&s->daemon);
}

static int run(struct server *s, struct err *e)
{
    static const int signals[] = {SIGTERM, SIGINT, SIGHUP};
    const struct sigaction action = {.sa_handler = on_signal};
    for (size_t i = 0; i < COUNTOF(signals); i++) {
        struct sigaction previous = {0};
        sigaction(signals[i], &action, &previous);
        if (signals[i] == SIGHUP && previous.sa_handler == SIG_IGN) /* under nohup */
            sigaction(SIGHUP, &previous, NULL);
    }
    int rc = start_daemon(s, e);
    if (rc < 0)
        return rc;
    rc = serve(s, e);
    stop(s);
    return rc;
}

int on_demand_run(struct cli *c, const struct provider_ops *provider, struct err *e)
{
    if (cli_given(c, "renew") || (c->noperands > 1 && c->operands[1][0] != '-'))
        return err_set(
            e, ERR_INVALID,
            "--on-demand submits jobs as cells need them; omit the number of nodes and --renew");
    if (cli_given(c, "background") && check_background(c, e) < 0)
        return e->code;
    struct server s = {.cli = c, .provider = {.ops = provider, .cli = c}, .lock = -1};
    log_setup(LOG_INFO, 0, "reitos");
    int rc = prepare(&s, e);
    if (rc == 0)
        rc = run(&s, e);
    if (s.lock >= 0)
        close(s.lock);
    free(s.provider.state);
    free(s.dir);
    free(s.keys);
    free(s.address);
    free(s.bind);
    return rc;
}
