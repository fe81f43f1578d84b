#include "cli/runner/script_footprint.h"

#include <dirent.h>
#include <fcntl.h>
#include <poll.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <unistd.h>

#include "base/alloc.h"
#include "base/process/observed.h"
#include "base/process/proc.h"
#include "base/sys.h"
#include "footprint/claim.h"
#include "footprint/sampler.h"
#include "gate/protocol.h"

#define POLL_MS 200 /* before Linux 5.3, which has no pidfd */

struct script_footprint {
    struct sampler *sampler;
    char *claim, *path;
    char id[SYS_UUID_MAX];
    pid_t pid;
    uint64_t runs;
};

/* NULL if the process is not to be recorded. */
static char *take_claim(const char *data, pid_t pid)
{
    struct err e = {0};
    char *claim = NULL;
    if (claim_covers(data, pid))
        return NULL;
    claim_settle(data, 0);
    if (claim_take(data, pid, &claim, &e) < 0)
        fprintf(stderr, "reitos: `reitos usage` will omit this run: %s\n", e.msg);
    return claim;
}

static void report(struct script_footprint *f, bool is_running, int64_t count, const char *cell)
{
    f->runs += is_running;
    struct sampler_report now = {.pid = f->pid,
                                 .run = is_running ? f->runs : 0,
                                 .kernel = f->id,
                                 .path = f->path,
                                 .cell = cell,
                                 .count = count,
                                 .gpus = sys.env(GATE_ENV_SOCKET) ? SAMPLER_GPUS_GATED
                                                                  : SAMPLER_GPUS_METERED};
    sampler_report(f->sampler, &now);
}

static struct script_footprint *create(const char *data, pid_t pid, const char *script, char *claim)
{
    char *path = realpath(script, NULL);
    struct script_footprint *f = xcalloc(1, sizeof *f);
    f->sampler = sampler_new(data, false);
    f->claim = claim;
    f->path = path ? path : xstrdup(script);
    f->pid = pid;
    sys_uuid(f->id);
    return f;
}

struct script_footprint *script_footprint_new(const char *data, pid_t pid, const char *script,
                                              bool has_cells)
{
    char *claim = take_claim(data, pid);
    if (!claim)
        return NULL;
    struct script_footprint *f = create(data, pid, script, claim);
    report(f, !has_cells, 0, NULL);
    return f;
}

void script_footprint_cell(struct script_footprint *f, int64_t count, const char *id)
{
    if (f)
        report(f, count > 0, count, id);
}

void script_footprint_start(struct script_footprint *f)
{
    if (f)
        sampler_start(f->sampler);
}

void script_footprint_free(struct script_footprint *f)
{
    if (!f)
        return;
    sampler_free(f->sampler);
    claim_release(f->claim);
    free(f->path);
    free(f);
}

/* ---- the watcher ---- */

/* Whoever reads the script's output waits for no other process. */
static void close_files(void)
{
    DIR *d = opendir("/proc/self/fd");
    for (const struct dirent *entry; d && (entry = readdir(d));) {
        int fd = (int)strtol(entry->d_name, NULL, 10);
        if (fd > STDERR_FILENO && fd != dirfd(d))
            close(fd);
    }
    if (d)
        closedir(d);
    int null = open("/dev/null", O_RDWR);
    for (int fd = STDIN_FILENO; null >= 0 && fd <= STDERR_FILENO; fd++)
        dup2(null, fd);
}

static void await_exit(pid_t pid, uint64_t start)
{
    struct proc_stat p;
    struct pollfd exited = {.fd = (int)syscall(SYS_pidfd_open, pid, 0), .events = POLLIN};
    while (proc_stat(pid, 0, &p) && p.start == start && p.state != 'Z')
        if (poll(&exited, 1, exited.fd < 0 ? POLL_MS : -1) > 0)
            return;
}

static _Noreturn void be_watcher(const char *data, pid_t pid, uint64_t start, const char *script,
                                 char *claim)
{
    static const int ignored[] = {SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGUSR1, SIGUSR2};
    for (size_t i = 0; i < COUNTOF(ignored); i++)
        signal(ignored[i], SIG_IGN);
    prctl(PR_SET_NAME, "reitos-meter");
    observed_clear(environ);
    close_files();
    struct script_footprint *f = create(data, pid, script, claim);
    report(f, true, 0, NULL);
    script_footprint_start(f);
    await_exit(pid, start);
    script_footprint_free(f);
    _exit(0);
}

/* An orphan would become the script's child, which its wait() would notice. */
static bool adopts_orphans(void)
{
    int is_subreaper = 0;
    return prctl(PR_GET_CHILD_SUBREAPER, &is_subreaper) == 0 && is_subreaper;
}

void script_footprint_watch(const char *data, const char *script)
{
    struct proc_stat p;
    pid_t pid = getpid();
    if (adopts_orphans() || !proc_stat(pid, 0, &p))
        return;
    char *claim = take_claim(data, pid);
    if (!claim)
        return;
    int status = 0;
    pid_t child = fork();
    if (child == 0) {
        setsid();
        pid_t watcher = fork();
        if (watcher == 0)
            be_watcher(data, pid, p.start, script, claim);
        _exit(watcher < 0);
    }
    if (child > 0)
        waitpid(child, &status, 0);
    if (child > 0 && status == 0) {
        free(claim);
        return;
    }
    fputs("reitos: `reitos usage` will omit this run: cannot create a process\n", stderr);
    claim_release(claim);
}
