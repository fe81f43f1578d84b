/* reitos cluster node: a node that is here for a while, in the foreground.
 *
 * Runs reitosd with keys of its own. SIGTERM, SIGUSR1 (a job's time is nearly over) and long
 * idleness let its kernels leave first; it ends when they have. A second SIGTERM does not wait for
 * them. In an on-demand job, both signals also suspend running cells; SIGINT waits for those. */
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <poll.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <sys/param.h>
#include <sys/prctl.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <unistd.h>

#include "base/alloc.h"
#include "base/config/data_folder.h"
#include "base/config/installed.h"
#include "base/files/fs.h"
#include "base/formats/number.h"
#include "base/log.h"
#include "base/sys.h"
#include "cli/core/api.h"
#include "cli/core/daemon_environment.h"
#include "cli/provision/cluster.h"
#include "cli/provision/cluster_files.h"
#include "cli/provision/demand_settings.h"
#include "cli/provision/slurm.h"
#include "cli/provision/slurm_client.h"

#define TICK_MS 500
#define LOOK_US 2000000       /* between two looks at a node that stays */
#define TELL_US 1500000       /* until all nodes know who leaves */
#define SHUTDOWN_US 30000000  /* for a reitosd that is told to end */
#define NOTICE_US 300000000LL /* default of --notice */
#define POD_IDLE_US 900000000 /* default of --idle: a new GPU node takes minutes to start */
#define FOLDER_MAX 70         /* sockets below it have at most 107 bytes */
#define AGAIN_S 5             /* two that want to leave at once try again, not at once */
/* A worker waits for an unreachable server for --idle, within these bounds. */
#define ORPHAN_MIN_US 10000000
#define ORPHAN_MAX_US 60000000

struct noderun {
    struct cli *c;
    pid_t daemon;
    char *name, *address, *folder; /* folder: of its data, which go with it; NULL: they stay */
    int lock;                      /* on the folder, for as long as this runs */
    int inherited;                 /* the folder is that of a node which was killed */
    int served;                    /* reitosd has answered */
    bool is_worker;                /* of an on-demand server */
    int64_t orphaned_us;           /* monotonic: since when that is unreachable; 0: it is not */
    bool discards;                 /* the daemon need not wait for its kernels, which cannot save */
    int64_t idle_us, notice_us;
    int64_t looked_us, used_us; /* monotonic: when it was looked at, and when a cell ran here */
    int64_t left_us;            /* it began to leave; 0: it stays */
    int64_t until_us;           /* reitosd is told to end then; 0: when the kernels have left */
    int64_t killed_us;          /* reitosd was told to end, and has so long; 0: not yet */
    bool expiring;              /* its job is about to end */
    int bored;                  /* it leaves for it is idle, and stays when it is needed */
};

static volatile sig_atomic_t asked, notified, terminated;

static void on_signal(int signum)
{
    if (signum == SIGTERM)
        terminated = 1;
    if (signum == SIGUSR1)
        notified = 1;
    else
        asked = asked < 2 ? asked + 1 : 2;
}

static bool is_on_demand(const struct cli *c)
{
    return cli_given(c, "on-demand") || cli_given(c, "kubernetes");
}

/* ---- reitosd ---- */

/* Not in our process group: Ctrl-C asks us, and we ask it. */
static void become_daemon(char *const *argv, char *const *envp, int in, int out)
{
    setpgid(0, 0);
    if (prctl(PR_SET_PDEATHSIG, SIGTERM) < 0 || dup2(in, 0) < 0 || dup2(out, 1) < 0)
        _exit(127);
    execve(argv[0], argv, envp);
    fprintf(stderr, "reitos cluster: %s: %s\n", argv[0], strerror(errno));
    _exit(127);
}

/* Its greeting has the token: what a job prints may be read by others. */
static int spawn(struct noderun *n, char *const *argv, struct err *e)
{
    autofd int null = open("/dev/null", O_RDWR | O_CLOEXEC);
    if (null < 0)
        return err_errno(e, errno, "/dev/null");
    autofree char **envp = daemon_environment();
    n->daemon = fork();
    if (n->daemon == 0)
        become_daemon(argv, cli_given(n->c, "kubernetes") ? envp : environ, null, null);
    return n->daemon < 0 ? err_errno(e, errno, "reitosd") : 0;
}

static int listen_address(const struct noderun *n, char **ret, struct err *e)
{
    autofree char *bind = NULL;
    int port = 0, rc = cluster_port(n->c, &port, e);
    if (rc == 0 && port)
        rc = cluster_bind_address(n->c, n->address, &bind, e);
    if (rc == 0)
        *ret = xasprintf("%s:%d", bind ? bind : "0.0.0.0", port);
    return rc;
}

static int start(struct noderun *n, struct err *e)
{
    const struct cli *c = n->c;
    const char *data = c->conf.data, *address = n->address;
    autofree char *keys = xasprintf("%s/cluster", data), *meta = NULL, *nodes = NULL;
    int rc = listen_address(n, &nodes, e);
    if (rc == 0)
        rc = cluster_keys(c, n->name, address, keys, &meta, e);
    if (rc < 0)
        return rc;
    if (n->is_worker)
        cluster_copy_hash_seed(cluster_folder(c), data);
    autofree char *program = installed_program("reitosd"), *key = xasprintf("%s/node.pem", keys);
    autofree char *door = xasprintf("unix:%s/people.sock", data);
    const char *fixed[] = {program, "--data",
                           data,    "--meta",
                           meta,    "--nodes",
                           nodes,   "--node-address",
                           address, "--node-key",
                           key,     "--listen",
                           door,    n->folder ? "--node-transient" : "--no-node-transient"};
    autofree char **argv = xcalloc(COUNTOF(fixed) + (size_t)c->noperands + 5, sizeof(char *));
    size_t words = 0;
    for (; words < COUNTOF(fixed); words++)
        argv[words] = (char *)(uintptr_t)fixed[words];
    argv[words++] = (char *)"--mirror=none"; /* the user's configuration may be for `reitos up` */
    if (sys.env("SLURM_JOB_GPUS"))
        argv[words++] = (char *)"--lend-gpus";
    if (cli_given(c, "kubernetes")) {
        argv[words++] = (char *)"--root=/";
        argv[words++] = (char *)"--heartbeat-timeout=" ON_DEMAND_HEARTBEAT_MS;
        sys_default_env("REITOS_KEEP_DEVICE", "on"); /* a Slurm job inherits these */
        sys_default_env("REITOS_ZYGOTE_WAIT", "1");
    }
    if (is_on_demand(c))
        argv[words++] = (char *)"--node-on-demand";
    for (int i = 1; i < c->noperands; i++)
        argv[words++] = c->operands[i];
    return spawn(n, argv, e);
}

/* ---- what the cluster looks like from here ---- */

struct view {
    int64_t kernels, busy, idle_s; /* of this node */
    int draining;
    bool lacks_metadata;
    int others, open; /* nodes that are up; and those of them that take kernels */
};

static int look(const struct noderun *n, struct view *ret)
{
    autojson json_t *nodes = NULL;
    size_t i;
    json_t *node;
    *ret = (struct view){0};
    if (api_call(n->c, "GET", "reitos/api/nodes", NULL, &nodes, NULL) < 0)
        return -1; /* it begins, or ends */
    json_array_foreach(nodes, i, node)
    {
        const json_t *load = json_object_get(node, "load");
        if (i == 0) {
            ret->kernels = json_get_int(load, "kernels", 0);
            ret->busy = json_get_int(load, "busy", 0);
            ret->idle_s = json_get_int(load, "gpu_idle", json_get_int(load, "idle", 0));
            ret->lacks_metadata = json_object_get(load, "metadata_reason") != NULL;
            ret->draining = json_get_bool(load, "draining", 0);
        } else if (json_get_bool(node, "up", 0)) {
            ret->others++;
            const json_t *destinations = json_object_get(load, "migrating_to");
            if (is_on_demand(n->c) && json_get_bool(destinations, n->name, 0))
                ret->idle_s = 0; /* a kernel is still saving its state there */
            ret->open +=
                !json_get_bool(load, "draining", 0) && !json_get_bool(load, "on_demand", 0);
        }
    }
    return json_array_size(nodes) ? 0 : -1;
}

static void drain(const struct noderun *n, int on)
{
    struct err e = {0};
    autojson json_t *answer = NULL;
    autojson json_t *body = json_pack("{s:b,s:b}", "on", on, "expiring", n->expiring);
    autofree char *path = xasprintf("reitos/api/nodes/%s/drain", n->name);
    if (api_call(n->c, "POST", path, body, &answer, &e) < 0)
        log_warn("cannot drain the node", "reason", e.msg, NULL);
}

/* ---- leaving ---- */

static void leave(struct noderun *n, const char *why, int64_t within_us)
{
    int64_t now = sys.mono_us();
    if (within_us && (!n->until_us || now + within_us < n->until_us))
        n->until_us = now + within_us;
    n->bored = 0;
    if (n->left_us)
        return;
    log_info("leaving", "node", n->name, "reason", why, NULL);
    n->left_us = now;
    drain(n, 1);
}

static void end_daemon(struct noderun *n)
{
    if (n->killed_us)
        return;
    n->killed_us = sys.mono_us() + SHUTDOWN_US;
    kill(n->daemon, SIGTERM);
}

static void suspend_cells(struct noderun *n)
{
    n->expiring = true;
    if (n->left_us)
        drain(n, 1); /* a drain for another cause waits for running cells */
}

static void time_is_over(struct noderun *n)
{
    const char *script = cli_value(n->c, "successor");
    struct err e = {0};
    struct job_id job = {0};
    if (script && (slurm_check_renewal(n->notice_us / 1000000, &e) < 0 ||
                   slurm_submit(cluster_folder(n->c), script, &job, &e) < 0))
        log_error("cannot submit a replacement job", "reason", e.msg, NULL);
    else if (script)
        log_info("submitted a replacement job", "job", job.name, NULL);
    suspend_cells(n);
    /* What still runs a cell then is ended, and goes on elsewhere without that. */
    int64_t within = n->notice_us - SHUTDOWN_US;
    leave(n, "the job is near its time limit", within > 0 ? within : n->notice_us / 2);
}

/* Nobody else could have what is here, or all others leave, too. */
static int is_needed(const struct view *v)
{
    return !v->others || (v->kernels && !v->open);
}

/* Whether it can end now. Nodes that take no kernels take them over when it was told to end, but
 * not before: another job may be on its way. */
static int is_free(const struct view *v)
{
    return !v->kernels || (asked && !v->busy && !v->open && v->others);
}

/* An on-demand job would otherwise hold its GPUs until its time limit. */
static bool is_abandoned(const struct noderun *n, const struct view *v)
{
    return !v->others && !v->busy && is_on_demand(n->c);
}

/* A worker can save nothing without its server, and the next server has another address. Its
 * kernels are fenced, so a running cell would never end. */
static bool is_orphaned(struct noderun *n, const struct view *v, int64_t now)
{
    if (!n->is_worker || !v->lacks_metadata) {
        n->orphaned_us = 0;
        return false;
    }
    if (!n->orphaned_us)
        n->orphaned_us = now;
    int64_t patience_us = ORPHAN_MAX_US;
    if (n->idle_us)
        patience_us = MIN(MAX(n->idle_us, ORPHAN_MIN_US), ORPHAN_MAX_US);
    return asked || now - n->orphaned_us > patience_us;
}

static void stay(struct noderun *n)
{
    uint32_t chance = 0;
    sys.random(&chance, sizeof chance);
    log_info("staying", "node", n->name, "reason", "no other node can accept its kernels", NULL);
    drain(n, 0);
    n->left_us = n->bored = 0;
    n->used_us = sys.mono_us() - n->idle_us + (AGAIN_S + chance % AGAIN_S) * 1000000LL;
}

static void consider(struct noderun *n, int64_t now)
{
    struct view v;
    if (n->killed_us || (!n->left_us && now - n->looked_us < LOOK_US))
        return;
    n->looked_us = now;
    if (look(n, &v) < 0)
        return;
    n->served = 1;
    if (now - v.idle_s * 1000000 > n->used_us)
        n->used_us = now - v.idle_s * 1000000;
    bool idle = n->idle_us && now - n->used_us > n->idle_us;
    if (is_orphaned(n, &v, now) || (idle && is_abandoned(n, &v))) {
        log_warn("the server is gone; releasing the GPUs", "node", n->name, NULL);
        end_daemon(n);
        n->discards = n->is_worker;
    } else if (!n->left_us && idle && !is_needed(&v)) {
        leave(n, "idle", 0);
        n->bored = 1;
    } else if (n->left_us && !v.draining) {
        drain(n, 1); /* it has just begun */
    } else if (n->left_us && now - n->left_us > TELL_US) {
        if (n->bored && is_needed(&v))
            stay(n);
        else if (is_free(&v))
            end_daemon(n);
    }
}

/* ---- until it ends ---- */

/* Whether it has ended. What a container's first process inherits is reaped here, too. */
static int has_ended(const struct noderun *n, int *status)
{
    int s;
    for (pid_t pid; (pid = waitpid(-1, &s, WNOHANG)) > 0;) {
        if (pid == n->daemon) {
            *status = s;
            return 1;
        }
    }
    return 0;
}

static int watch(struct noderun *n, struct err *e)
{
    int status = 0;
    while (!has_ended(n, &status)) {
        int64_t now = sys.mono_us();
        if (notified) {
            notified = 0;
            time_is_over(n);
        }
        if (terminated && !n->expiring)
            suspend_cells(n);
        if (asked)
            leave(n, "shutdown was requested", 0);
        if (asked > 1 || (n->until_us && now > n->until_us))
            end_daemon(n);
        if (n->killed_us && now > n->killed_us)
            kill(n->daemon, SIGKILL);
        if (n->discards)
            kill(n->daemon, SIGINT); /* to a stopping daemon, this means "now" */
        n->discards = false;
        consider(n, now);
        poll(NULL, 0, TICK_MS);
    }
    if (WIFEXITED(status) && WEXITSTATUS(status) == 0)
        return 0;
    return WIFEXITED(status)
               ? err_set(e, ERR_UNAVAILABLE, "reitosd exited with status %d", WEXITSTATUS(status))
               : err_set(e, ERR_UNAVAILABLE, "reitosd was killed by signal %d", WTERMSIG(status));
}

/* ---- begin ---- */

static int read_time(const struct cli *c, const char *option, int64_t def, int64_t *ret,
                     struct err *e)
{
    const char *text = cli_value(c, option);
    *ret = def;
    if (text && number_time(text, ret) < 0)
        return err_set(e, ERR_INVALID, "--%s: \"%.40s\" is not a duration such as 30m", option,
                       text);
    return 0;
}

static void remove_folder(const char *path)
{
    struct fs_root parent;
    autofree char *up = xstrdup(path);
    char *slash = strrchr(up, '/');
    struct err e = {0};
    *slash = '\0';
    int rc = fs_root_open(up, &parent, &e);
    if (rc == 0) {
        rc = fs_remove_tree(&parent, slash + 1, &e);
        fs_root_close(&parent);
    }
    if (rc < 0)
        log_warn("cannot remove the data folder", "reason", e.msg, NULL);
}

/* Other nodes have all that was in it. */
static int is_given(const char *folder)
{
    autofree char *path = xasprintf("%s/given", folder);
    return access(path, F_OK) == 0;
}

/* Whether nobody else uses it. */
static int is_free_file(int folder, const char *name)
{
    autofd int fd = openat(folder, name, O_RDWR | O_NOFOLLOW | O_CLOEXEC);
    return fd < 0 ? errno == ENOENT : flock(fd, LOCK_EX | LOCK_NB) == 0;
}

/* A node of this cluster was killed here, and has left its data: they may be the only copy of a
 * state. This node goes on with all of it, and gives it to others before it ends. */
static void inherit(struct noderun *n, const char *path)
{
    struct stat st;
    autofree char *authority = xasprintf("%s/cluster/ca.crt", path);
    autofd int fd = open(path, O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC);
    if (fd < 0 || fstat(fd, &st) < 0 || st.st_uid != geteuid() || (st.st_mode & 077) ||
        strlen(path) > FOLDER_MAX || !cluster_is_of(n->c, authority) ||
        flock(fd, LOCK_EX | LOCK_NB) < 0 || !is_free_file(fd, "run/reitosd.lock") ||
        !is_free_file(fd, "run/shim.lock"))
        return;
    /* A server has all versions of its workers. Their kernels would return with older state. */
    if (is_given(path) || n->is_worker) {
        remove_folder(path);
        return;
    }
    log_info("recovering the data folder of a killed node", "folder", path, NULL);
    n->lock = STEAL_FD(fd);
    n->folder = xstrdup(path);
    n->inherited = 1;
}

static void find_folder(struct noderun *n, const char *temp)
{
    DIR *d = opendir(temp);
    for (struct dirent *de; d && !n->folder && (de = readdir(d));) {
        autofree char *path = xasprintf("%s/%s", temp, de->d_name);
        if (!strncmp(de->d_name, "reitos-", 7))
            inherit(n, path);
    }
    if (d)
        closedir(d);
}

static int new_folder(struct noderun *n, const char *temp, struct err *e)
{
    n->folder = xasprintf("%s/reitos-%s-XXXXXX", temp, n->name);
    if (strlen(n->folder) > FOLDER_MAX) {
        free(STEAL(n->folder));
        return err_set(
            e, ERR_CONFIG,
            "TMPDIR: %s is too long for Unix socket paths; use a shorter path or set --data", temp);
    }
    if (!mkdtemp(n->folder))
        return err_errno(e, errno, "%s", n->folder);
    n->lock = open(n->folder, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    return flock(n->lock, LOCK_EX) < 0 ? err_errno(e, errno, "%s", n->folder) : 0;
}

/* On a disk of this host. `again`: with what was found there, reitosd does not start. */
static int make_folder(struct noderun *n, int again, struct err *e)
{
    const char *temp = "";
    if (cli_given(n->c, "data"))
        return 0;
    int rc = data_folder_local_disk(n->c->conf.scratch, true, &temp, e);
    if (rc < 0)
        return rc;
    if (!again)
        find_folder(n, temp);
    rc = n->folder ? 0 : new_folder(n, temp, e);
    if (rc == 0) {
        free((char *)(uintptr_t)n->c->conf.data);
        n->c->conf.data = xstrdup(n->folder);
    }
    return rc;
}

/* The host's name without its domain; in a job of Slurm, after that: there may be several. */
static char *default_name(const char *host)
{
    const char *job = sys.env("SLURM_JOB_ID");
    return job ? xasprintf("slurm-%s", job) : xstrndup(host, strcspn(host, "."));
}

static int begin(struct noderun *n, struct err *e)
{
    static const int signals[] = {SIGTERM, SIGINT, SIGHUP, SIGUSR1};
    const struct sigaction act = {.sa_handler = on_signal};
    char host[HOST_NAME_MAX + 1] = "";
    const char *name = cli_value(n->c, "name"), *address = cli_value(n->c, "address");
    gethostname(host, sizeof host - 1);
    n->name = name ? xstrdup(name) : default_name(host);
    n->used_us = sys.mono_us();
    for (size_t i = 0; i < COUNTOF(signals); i++)
        sigaction(signals[i], &act, NULL);
    log_setup(LOG_INFO, 0, "reitos");
    bool is_pod = cli_given(n->c, "kubernetes");
    if (is_pod && !n->is_worker)
        return err_set(e, ERR_CONFIG,
                       "no server has started in \"%s\"; a worker pod needs the home, "
                       "XDG_DATA_HOME and REITOS_WORKERS of the user's server",
                       cluster_folder(n->c));
    if (is_pod || (is_on_demand(n->c) && cli_value(n->c, "dir")))
        demand_settings_for_job(cluster_folder(n->c));
    int rc = read_time(n->c, "idle", is_pod ? POD_IDLE_US : 0, &n->idle_us, e);
    if (rc == 0)
        rc = read_time(n->c, "notice", NOTICE_US, &n->notice_us, e);
    if (rc == 0)
        rc = make_folder(n, 0, e);
    n->address = xstrdup(address ? address : host);
    return rc < 0 ? rc : start(n, e);
}

static int begin_anew(struct noderun *n, struct err *e)
{
    log_error("cannot start with a recovered data folder; keeping the folder", "folder", n->folder,
              "reason", e->msg, NULL);
    close(n->lock);
    free(STEAL(n->folder));
    n->inherited = 0;
    int rc = make_folder(n, 1, e);
    return rc < 0 ? rc : start(n, e);
}

int noderun_run(struct cli *c, struct err *e)
{
    struct noderun n = {.c = c, .lock = -1, .is_worker = cluster_has_server(c)};
    int rc = begin(&n, e);
    if (rc == 0)
        rc = watch(&n, e);
    if (rc < 0 && n.inherited && !n.served && !asked && (rc = begin_anew(&n, e)) == 0)
        rc = watch(&n, e);
    if (n.folder && (n.is_worker || is_given(n.folder) || (!n.daemon && !n.inherited)))
        remove_folder(n.folder);
    else if (n.folder)
        log_warn("keeping the data folder for the next node on this host", "folder", n.folder,
                 NULL);
    if (n.lock >= 0)
        close(n.lock);
    free(n.name);
    free(n.address);
    free(n.folder);
    return rc;
}
