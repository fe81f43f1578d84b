/* reitos cluster up --slurm --on-demand: a personal cluster in one foreground process. It runs etcd
 * and reitosd on free ports, with their data on a local disk, and submits GPU jobs (gpu_jobs.c). */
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
#include "cli/provision/cluster.h"
#include "cli/provision/cluster_files.h"
#include "cli/provision/data_archive.h"
#include "cli/provision/gpu_jobs.h"
#include "cli/provision/slurm.h"
#include "wire/httpc.h"

#define NODE_NAME "server"
#define POLL_MS 500
#define WAIT_MS 50
#define ETCD_START_US 60000000
#define CELL_GRACE_S 10 /* for cells that are running in jobs when the server stops */
#define JOBS_END_S 30
#define DEFAULT_LISTEN "127.0.0.1:8888"

struct process {
    pid_t pid;  /* 0: not running */
    int status; /* from waitpid(), once it has exited */
};

struct server {
    struct cli *cli;
    char *dir;            /* the absolute cluster folder */
    char *keys;           /* this node's keys and etcd's files, in the data folder */
    char *address, *bind; /* for other nodes: where to connect, and the IP address to listen on */
    char *meta;           /* --meta of reitosd */
    int lock;
    int etcd_port;
    struct process etcd, daemon;
};

static volatile sig_atomic_t stop_requested;

static void on_signal(int signum)
{
    (void)signum;
    stop_requested = 1;
}

/* ---- processes ---- */

/* In its own session, so that Ctrl-C reaches only us and the programs stop in order. `log`
 * receives its output, unless it is negative. */
static int spawn(const char *const *argv, int log, struct process *ret, struct err *e)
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
    if (prctl(PR_SET_PDEATHSIG, SIGTERM) < 0 ||
        (log >= 0 && (dup2(log, 1) < 0 || dup2(log, 2) < 0)))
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
    int64_t deadline = sys.mono_us() + (int64_t)stop_deadline_left_ms() * 1000;
    if (is_running(p))
        kill(p->pid, SIGTERM);
    while (is_running(p)) {
        if (sys.mono_us() > deadline)
            kill(p->pid, SIGKILL);
        poll(NULL, 0, WAIT_MS);
    }
}

/* ---- folders and keys ---- */

static int check_etcd_installed(struct err *e)
{
    autofree char *folders = xstrdup(sys.env("PATH") ? sys.env("PATH") : "");
    char *rest = folders;
    for (const char *folder; (folder = strsep(&rest, ":"));) {
        autofree char *path = xasprintf("%s/etcd", *folder ? folder : ".");
        if (access(path, X_OK) == 0)
            return 0;
    }
    return err_set(e, ERR_UNAVAILABLE,
                   "etcd is not on PATH; install it without root by running `conda install -c "
                   "conda-forge etcd`, or unpack a release from etcd.io");
}

static int open_cluster_folder(struct server *s, struct err *e)
{
    const char *dir = cli_value(s->cli, "dir") ? cli_value(s->cli, "dir") : "reitos-cluster";
    int rc = fs_mkdirs(dir, 0700, e);
    if (rc < 0)
        return rc;
    s->dir = realpath(dir, NULL);
    autofree char *lock = xasprintf("%s/server.lock", dir);
    s->lock = s->dir ? open(lock, O_RDWR | O_CREAT | O_CLOEXEC, 0600) : -1;
    if (s->lock < 0)
        return err_errno(e, errno, "%s", lock);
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
    int rc = data_folder_scratch(conf->scratch, s->dir, &data, e);
    if (rc < 0)
        return rc;
    free((char *)(uintptr_t)conf->data);
    conf->data = data;
    s->keys = xasprintf("%s/cluster", data);
    return 0;
}

/* Both sockets are open at once, so that the ports differ. */
static int find_free_ports(int ports[2], struct err *e)
{
    autofd int first = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);
    autofd int second = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);
    for (int i = 0; i < 2; i++) {
        int fd = i ? second : first;
        struct sockaddr_in address = {.sin_family = AF_INET};
        socklen_t size = sizeof address;
        if (fd < 0 || bind(fd, (struct sockaddr *)&address, size) < 0 ||
            getsockname(fd, (struct sockaddr *)&address, &size) < 0)
            return err_errno(e, errno, "cannot find a free port");
        ports[i] = ntohs(address.sin_port);
    }
    return 0;
}

/* The secret of an earlier server is kept, because it seals the credentials in etcd. */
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
    int ports[2] = {0};
    gethostname(host, sizeof host - 1);
    s->address = xstrdup(cli_value(s->cli, "address") ? cli_value(s->cli, "address") : host);
    int rc = cluster_bind_address(s->cli, s->address, &s->bind, e);
    if (rc == 0)
        rc = find_free_ports(ports, e);
    if (rc < 0)
        return rc;
    s->etcd_port = ports[0];
    autojson json_t *hosts = json_pack("[{s:s,s:s,s:i,s:i}]", "node", NODE_NAME, "address",
                                       s->address, "client_port", ports[0], "peer_port", ports[1]);
    autofree char *url = cluster_etcd_url(hosts, 1),
                  *etcd = cluster_etcd_config(hosts, 1, 0, false);
    autojson json_t *cluster =
        json_pack("{s:s,s:b,s:s,s:b}", "meta", url, "tls", 1, "secret", secret, "on_demand", 1);
    autojson json_t *member = json_pack("{s:s}", "etcd", etcd);
    rc = cluster_write_json(s->dir, "cluster.json", cluster, e);
    if (rc == 0)
        rc = cluster_keys(s->cli, NODE_NAME, s->address, s->keys, &s->meta, e);
    return rc < 0 ? rc : cluster_install_etcd(member, s->keys, s->bind, e);
}

static int prepare(struct server *s, struct err *e)
{
    autofree char *secret = NULL;
    int rc = check_etcd_installed(e);
    if (rc == 0)
        rc = open_cluster_folder(s, e);
    if (rc == 0)
        rc = read_secret(s, &secret, e);
    if (rc < 0)
        return rc;
    /* Reports wrong options now, rather than in the first cell that needs a GPU. */
    autofree char *script = xasprintf("%s/on-demand.sh", s->dir);
    autojson json_t *jobs = NULL;
    rc = slurm_write_script(s->cli, s->dir, (const char *[]){NULL}, script, e);
    if (rc == 0)
        rc = slurm_job_states(&jobs, e);
    if (rc == 0)
        rc = choose_data_folder(s, e);
    if (rc == 0)
        rc = data_archive_restore(s->dir, s->cli->conf.data, e);
    return rc < 0 ? rc : configure(s, secret, e);
}

/* ---- running ---- */

static bool etcd_answers(const struct server *s)
{
    autofree char *ca = xasprintf("%s/ca.crt", s->keys), *cert = xasprintf("%s/node.crt", s->keys);
    autofree char *key = xasprintf("%s/node.key", s->keys);
    autofree char *url = xasprintf("https://%s:%d/version", s->address, s->etcd_port);
    struct httpc_tls tls = {ca, cert, key};
    struct httpc_request request = {.url = url, .timeout_ms = 2000, .direct = 1, .tls = &tls};
    struct httpc_response response = {0};
    if (httpc_call(&request, &response, NULL) < 0)
        return false;
    buf_free(&response.body);
    return response.status == 200;
}

static int start_etcd(struct server *s, struct err *e)
{
    autofree char *config = xasprintf("%s/etcd.yml", s->keys),
                  *path = xasprintf("%s/etcd.log", s->dir);
    autofd int log = open(path, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, 0600);
    if (log < 0)
        return err_errno(e, errno, "%s", path);
    int rc = spawn((const char *[]){"etcd", "--config-file", config, NULL}, log, &s->etcd, e);
    int64_t deadline = sys.mono_us() + ETCD_START_US;
    while (rc == 0 && !stop_requested && !etcd_answers(s)) {
        if (!is_running(&s->etcd) || sys.mono_us() > deadline)
            return err_set(e, ERR_UNAVAILABLE, "etcd does not answer at %s:%d; see %s", s->address,
                           s->etcd_port, path);
        poll(NULL, 0, WAIT_MS);
    }
    return rc;
}

static int start_daemon(struct server *s, struct err *e)
{
    const struct conf *conf = &s->cli->conf;
    const char *root = cli_value(s->cli, "root") ? cli_value(s->cli, "root") : conf->root;
    const char *listen = strcmp(conf->listen, DEFAULT_LISTEN) ? conf->listen : "127.0.0.1:0";
    autofree char *program = installed_program("reitosd"), *key = xasprintf("%s/node.pem", s->keys);
    autofree char *nodes = xasprintf("%s:0", s->bind), *data = shell_word("%s", conf->data);
    const char *argv[] = {program,
                          "--data",
                          conf->data,
                          "--mirror",
                          "none",
                          "--root",
                          root,
                          "--listen",
                          listen,
                          "--meta",
                          s->meta,
                          "--nodes",
                          nodes,
                          "--node-address",
                          s->address,
                          "--node-key",
                          key,
                          "--heartbeat-timeout",
                          ON_DEMAND_HEARTBEAT_MS,
                          NULL};
    sys_default_env("REITOS_KEEP_DEVICE", "on"); /* tensors follow their kernel to the next job */
    printf("Cells that start with `%%%%reitos gpu=1` run in Slurm jobs.\n"
           "For other commands on this host: export REITOS_DATA=%s\n",
           data);
    return spawn(argv, -1, &s->daemon, e);
}

static int serve(struct server *s, struct err *e)
{
    struct gpu_jobs jobs;
    gpu_jobs_init(&jobs, s->cli, s->dir);
    while (!stop_requested && is_running(&s->daemon) && is_running(&s->etcd)) {
        gpu_jobs_poll(&jobs);
        poll(NULL, 0, POLL_MS);
    }
    gpu_jobs_free(&jobs);
    if (!stop_requested && !s->etcd.pid)
        return err_set(e, ERR_UNAVAILABLE, "etcd has exited; see %s/etcd.log", s->dir);
    return s->daemon.status ? err_set(e, ERR_UNAVAILABLE, "reitosd has failed") : 0;
}

/* Jobs end first, so that their kernels return here, and etcd last, so that the final saves count.
 */
static int stop(struct server *s, struct err *e)
{
    struct err why = {0};
    int rc = slurm_stop_jobs(s->dir, CELL_GRACE_S, &why);
    if (rc == ERR_TIMEOUT)
        rc = slurm_stop_jobs(s->dir, JOBS_END_S, &why);
    if (rc < 0)
        log_warn("cannot stop all jobs; check `squeue --me`", "reason", why.msg, NULL);
    stop_process(&s->daemon);
    stop_process(&s->etcd);
    return data_archive_save(s->dir, s->cli->conf.data, e);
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
    int rc = start_etcd(s, e);
    if (rc == 0)
        rc = start_daemon(s, e);
    if (rc < 0) {
        stop_process(&s->etcd);
        return rc;
    }
    struct err why = {0};
    rc = serve(s, e);
    int stopped = stop(s, rc < 0 ? &why : e);
    if (rc < 0 && stopped < 0)
        log_error("cannot archive saved state", "reason", why.msg, NULL);
    return rc < 0 ? rc : stopped;
}

int on_demand_run(struct cli *c, struct err *e)
{
    struct server s = {.cli = c, .lock = -1};
    log_setup(LOG_INFO, 0, "reitos");
    int rc = prepare(&s, e);
    if (rc == 0)
        rc = run(&s, e);
    if (s.lock >= 0)
        close(s.lock);
    free(s.dir);
    free(s.keys);
    free(s.address);
    free(s.bind);
    free(s.meta);
    return rc;
}
