#include "base/process/detach.h"

#include <errno.h>
#include <fcntl.h>
#include <signal.h>
#include <string.h>
#include <sys/wait.h>

#include "base/alloc.h"
#include "base/close_fds.h"
#include "base/files/fs.h"
#include "base/process/observed.h"

#define LOG_MAX ((size_t)16 << 20)
#define ALIVE_FD 3

/* Runs after fork() in a threaded process, so it makes only async-signal-safe calls. */
static void exec_service(char *const *argv, char *const *envp, const char *log, int alive,
                         const char *failure)
{
    int out = open(log, O_WRONLY | O_APPEND | O_CREAT | O_CLOEXEC, 0600);
    int null = open("/dev/null", O_RDWR | O_CLOEXEC);
    if (dup2(null, 0) < 0 || dup2(null, 1) < 0 || dup2(out < 0 ? null : out, 2) < 0)
        _exit(127);
    if (alive == ALIVE_FD ? fcntl(alive, F_SETFD, 0) < 0 : dup2(alive, ALIVE_FD) < 0)
        _exit(127);
    close_fds_from(ALIVE_FD + 1);
    for (int sig = 1; sig < 32; sig++)
        signal(sig, SIG_DFL);
    sigset_t none;
    sigemptyset(&none);
    sigprocmask(SIG_SETMASK, &none, NULL);
    observed_clear(environ);
    observed_clear(envp);
    if (chdir("/") == 0)
        execve(argv[0], argv, envp);
    IGNORE_RESULT(write(2, failure, strlen(failure))); /* there is no other place to report to */
    _exit(127);
}

static size_t trim_log(const char *log)
{
    struct stat st;
    if (stat(log, &st) < 0 || ((size_t)st.st_size > LOG_MAX && truncate(log, 0) == 0))
        return 0;
    return (size_t)st.st_size;
}

int detach_spawn(char *const *argv, char *const *envp, const char *log, size_t *ret_offset,
                 struct err *e)
{
    autofree char *failure = xasprintf("reitos: cannot run %s\n", basename(argv[0]));
    int ends[2];
    if (pipe2(ends, O_CLOEXEC) < 0)
        return err_errno(e, errno, "starting %s", argv[0]);
    autofd int exited = ends[0], alive = ends[1];
    *ret_offset = trim_log(log);
    pid_t pid = fork();
    if (pid < 0)
        return err_errno(e, errno, "starting %s", argv[0]);
    if (pid == 0) {
        setsid();
        pid_t service = fork();
        if (service == 0)
            exec_service(argv, envp, log, alive, failure);
        _exit(service < 0);
    }
    while (waitpid(pid, NULL, 0) < 0 && errno == EINTR)
        ;
    return STEAL_FD(exited);
}

char *detach_last_line(const char *log, size_t offset)
{
    autobuf struct buf text = BUF_INIT(2 * LOG_MAX);
    if (fs_read_path(log, text.max, &text, NULL) < 0 || text.len <= offset)
        return xstrdup("no error output");
    while (text.len && text.data[text.len - 1] == '\n')
        text.data[--text.len] = '\0';
    const char *newline = strrchr(text.data, '\n');
    return xstrndup(newline ? newline + 1 : text.data, 500);
}
