/* Processes of the user. */
#include "gateway/core/runas.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <pwd.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <termios.h>
#include <unistd.h>

#include "base/alloc.h"
#include "base/close_fds.h"
#include "base/formats/text.h"
#include "base/process/proc.h"
#include "base/sys.h"

#define EXEC_FAILED 127

extern char **environ;

/* What programs of the user must not learn from the daemon's environment. */
static int is_secret(const char *entry)
{
    static const char *const names[] = {
        "REITOS_TOKEN=", "REITOS_CARBON_TOKEN=", "JPY_API_TOKEN=", "JUPYTERHUB_API_TOKEN="};
    for (size_t i = 0; i < COUNTOF(names); i++)
        if (text_starts_with(entry, names[i]))
            return 1;
    return 0;
}

static bool is_overridden(const char *entry, const json_t *variables)
{
    return json_object_getn(variables, entry, strcspn(entry, "=")) != NULL;
}

/* NULL-terminated, with space for `overrides` and one more; entries borrowed from environ. */
static char **make_env(const json_t *overrides)
{
    size_t n = 0, o = 0;
    while (environ[n])
        n++;
    char **env = xcalloc(n + json_object_size(overrides) + 3, sizeof *env);
    for (size_t i = 0; i < n; i++)
        if (!text_starts_with(environ[i], "TERM=") && !is_secret(environ[i]) &&
            !is_overridden(environ[i], overrides))
            env[o++] = environ[i];
    env[o] = (char *)"TERM=xterm-256color";
    return env;
}

static void add_entry(char **env, char *entry)
{
    while (*env)
        env++;
    *env = entry;
}

/* What bash does before each prompt, and so after its profiles; heap. */
static char *keep_path(const char *programs)
{
    if (strchr(programs, '\''))
        return xstrdup("PROMPT_COMMAND=");
    return xasprintf("PROMPT_COMMAND=case \":$PATH:\" in *:'%s':*) ;; *) PATH=$PATH:'%s';; esac",
                     programs, programs);
}

static const char *login_shell(void)
{
    const char *env = sys.env("SHELL");
    const struct passwd *pw = getpwuid(getuid());
    if (env && *env == '/' && access(env, X_OK) == 0)
        return env;
    if (pw && pw->pw_shell && access(pw->pw_shell, X_OK) == 0 && !strstr(pw->pw_shell, "nologin"))
        return pw->pw_shell;
    return "/bin/sh";
}

/* In the child, between fork and exec: nothing but system calls. */
static void become(const char *tty, const char *cwd, const char *shell, char **env)
{
    struct sigaction plain = {.sa_handler = SIG_DFL};
    sigset_t none;
    for (int s = 1; s < NSIG; s++)
        sigaction(s, &plain, NULL);
    sigemptyset(&none);
    sigprocmask(SIG_SETMASK, &none, NULL);
    setsid();
    int fd = open(tty, O_RDWR);
    if (fd < 0 || ioctl(fd, TIOCSCTTY, 0) < 0 || chdir(cwd) < 0)
        _exit(EXEC_FAILED);
    for (int i = 0; i < 3; i++)
        if (dup2(fd, i) < 0)
            _exit(EXEC_FAILED);
    close_fds_from(3);
    char *argv[] = {(char *)shell, (char *)"-l", NULL};
    execve(shell, argv, env);
    _exit(EXEC_FAILED);
}

static int open_master(char tty[64], struct err *e)
{
    autofd int fd = posix_openpt(O_RDWR | O_NOCTTY | O_CLOEXEC | O_NONBLOCK);
    if (fd < 0 || grantpt(fd) < 0 || unlockpt(fd) < 0 || ptsname_r(fd, tty, 64))
        return err_errno(e, errno, "cannot open a pseudo-terminal");
    const struct winsize size = {.ws_row = 24, .ws_col = 80};
    if (ioctl(fd, TIOCSWINSZ, &size) < 0)
        return err_errno(e, errno, "cannot set the terminal size");
    return STEAL_FD(fd);
}

int runas_shell(const char *user, const char *cwd, const char *programs, json_t *variables,
                int *ret_fd, pid_t *ret_pid, struct err *e)
{
    (void)user;
    char tty[64];
    autofd int fd = open_master(tty, e);
    if (fd < 0)
        return e ? e->code : ERR_IO;
    autofree char **env = make_env(variables);
    autojson json_t *entries = json_array(); /* owns the added entries */
    const char *name;
    json_t *value;
    json_object_foreach(variables, name, value)
    {
        json_t *entry = json_sprintf("%s=%s", name, json_string_value(value));
        json_array_append_new(entries, entry);
        add_entry(env, (char *)(uintptr_t)json_string_value(entry));
    }
    autofree char *path = keep_path(programs);
    const char *shell = login_shell();
    if (!sys.env("PROMPT_COMMAND"))
        add_entry(env, path);
    pid_t pid = fork();
    if (pid < 0)
        return err_errno(e, errno, "cannot start the terminal process");
    if (pid == 0)
        become(tty, cwd, shell, env);
    *ret_fd = STEAL_FD(fd);
    *ret_pid = pid;
    return 0;
}

int runas_program(uv_loop_t *loop, const char *user, char *const argv[], int in, uv_pipe_t out[2],
                  uv_process_t *process, uv_exit_cb ended, struct err *e)
{
    (void)user;
    autofree char **env = make_env(NULL);
    uv_stdio_container_t io[3] = {{.flags = UV_INHERIT_FD, .data.fd = in}};
    for (int i = 0; i < 2; i++) {
        io[i + 1].flags = UV_CREATE_PIPE | UV_WRITABLE_PIPE;
        io[i + 1].data.stream = (uv_stream_t *)&out[i];
    }
    const uv_process_options_t options = {.file = argv[0],
                                          .args = (char **)argv,
                                          .env = env,
                                          .cwd = "/",
                                          .flags = UV_PROCESS_DETACHED,
                                          .stdio_count = 3,
                                          .stdio = io,
                                          .exit_cb = ended};
    int rc = uv_spawn(loop, process, &options);
    return rc < 0 ? err_errno(e, -rc, "%s could not be started", argv[0]) : 0;
}

int runas_signal_session(pid_t leader, int sig)
{
    int n = 0;
    DIR *d = opendir("/proc");
    for (struct dirent *it; d && (it = readdir(d));) {
        struct proc_stat p;
        pid_t pid = (pid_t)strtol(it->d_name, NULL, 10); /* 0: it is no process */
        if (pid && proc_stat(pid, 0, &p) && p.session == leader && kill(pid, sig) == 0)
            n++;
    }
    if (d)
        closedir(d);
    return n;
}
