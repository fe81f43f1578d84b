#include "cli/commands/server/exec_shim.h"

#include <errno.h>
#include <fcntl.h>
#include <sys/syscall.h>
#include <sys/wait.h>

#include "base/alloc.h"
#include "base/process/proc.h"
#include "cli/core/kern.h"

#define JOB_POLL_MS 200

struct job {
    pid_t pid;
    struct proc_stat stat;
    int pidfd; /* -1 before Linux 5.3 */
};

static void on_shim_down(void *arg, const struct err *why)
{
    (void)arg, (void)why;
    _exit(0);
}

static void on_job_exit(uv_poll_t *poll, int status, int events)
{
    (void)poll, (void)status, (void)events;
    _exit(0);
}

static void check_job(uv_timer_t *timer)
{
    const struct job *job = timer->data;
    struct proc_stat now;
    if (!proc_stat(job->pid, 0, &now) || now.start != job->stat.start || now.state == 'Z')
        _exit(0);
}

/* Writes a struct err to `result`; its code is 0 once the shim is connected. */
static void hold_connection(const struct cli *c, struct job *job, int result)
{
    static const struct shimc_ops ops = {.down = on_shim_down};
    struct err e = {0};
    struct shimc *shim;
    uv_loop_t loop;
    uv_poll_t poll;
    uv_timer_t timer = {.data = job};
    setsid();
    autofd int null = open("/dev/null", O_RDWR | O_CLOEXEC);
    for (int fd = STDIN_FILENO; fd <= STDERR_FILENO; fd++)
        dup2(null, fd);
    uv_loop_init(&loop);
    e.code = kern_connect(&loop, c, 1, &ops, NULL, &shim, &e);
    if (write(result, &e, sizeof e) != sizeof e || e.code < 0)
        return;
    if (job->pidfd >= 0) {
        uv_poll_init(&loop, &poll, job->pidfd);
        uv_poll_start(&poll, UV_READABLE, on_job_exit);
    } else {
        uv_timer_init(&loop, &timer);
        uv_timer_start(&timer, check_job, JOB_POLL_MS, JOB_POLL_MS);
    }
    uv_run(&loop, UV_RUN_DEFAULT);
}

int exec_shim_retain(const struct cli *c, struct err *e)
{
    struct err result;
    int ends[2];
    autofd int pidfd = (int)syscall(SYS_pidfd_open, getpid(), 0);
    struct job job = {.pid = getpid(), .pidfd = pidfd};
    if (!proc_stat(job.pid, 0, &job.stat) || pipe2(ends, O_CLOEXEC) < 0)
        return err_errno(e, errno, "cannot start reitos-shim");
    autofd int reader = ends[0];
    pid_t child = fork();
    if (child == 0) {
        if (fork() == 0) /* the job must not inherit a child that it did not start */
            hold_connection(c, &job, ends[1]);
        _exit(0);
    }
    close(ends[1]);
    if (child > 0)
        waitpid(child, NULL, 0);
    if (read(reader, &result, sizeof result) != sizeof result) /* kern_connect() has a deadline */
        return err_set(e, ERR_UNAVAILABLE, "cannot create a process to start reitos-shim");
    return result.code < 0 ? err_set(e, result.code, "%s", result.msg) : 0;
}
