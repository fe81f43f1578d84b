/* A signal to the process group or the control group reaches the command by itself, and one to this
 * process must be relayed. The kernel does not say which it was, so an idle witness process is
 * asked whether it has the signal too. If the witness is gone, every signal is relayed. */
#include "cli/commands/notebooks/command_process.h"

#include <errno.h>
#include <signal.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <unistd.h>

#include "base/alloc.h"
#include "base/files/fs.h"
#include "base/process/observed.h"
#include "base/process/proc.h"
#include "base/sys.h"
#include "cli/core/operand_command.h"

#define SPREAD_NS 200000000     /* a scheduler signals the processes of a job one by one */
#define STORE_EXIT_US 150000000 /* as EXIT_S in script/running/store_process.py */
#define STORE_POLL_US 20000
#define HOST_PID_NAMESPACE 0xEFFFFFFCU /* its inode, which Linux fixes */

static const int relayed[] = {SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGUSR1, SIGUSR2, SIGALRM};

static void die_with(pid_t parent)
{
    prctl(PR_SET_PDEATHSIG, SIGKILL);
    if (getppid() != parent)
        _exit(1);
}

static _Noreturn void be_witness(int channel)
{
    int number;
    prctl(PR_SET_NAME, "witness"); /* so that `pkill reitos` counts as a signal to one process */
    while (read(channel, &number, sizeof number) == sizeof number) {
        sigset_t asked;
        sigemptyset(&asked);
        sigaddset(&asked, number);
        bool has_it = sigtimedwait(&asked, NULL, &(struct timespec){0, SPREAD_NS}) == number;
        if (write(channel, &has_it, sizeof has_it) != sizeof has_it)
            break;
    }
    _exit(0);
}

/* Returns the channel to it. It exits when that is closed. */
static int start_witness(struct err *e)
{
    int ends[2];
    struct timeval deadline = {.tv_sec = 2};
    if (socketpair(AF_UNIX, SOCK_SEQPACKET | SOCK_CLOEXEC, 0, ends) < 0)
        return err_errno(e, errno, "cannot create a socket");
    autofd int ours = ends[0], theirs = ends[1];
    pid_t witness = fork();
    if (witness < 0)
        return err_errno(e, errno, "cannot create a process");
    if (witness == 0) {
        close(ours);
        be_witness(theirs);
    }
    setsockopt(ours, SOL_SOCKET, SO_RCVTIMEO, &deadline, sizeof deadline);
    return STEAL_FD(ours);
}

static bool has_reached(pid_t child, int witness, int number)
{
    bool has_it = false;
    if (send(witness, &number, sizeof number, MSG_NOSIGNAL) != sizeof number ||
        read(witness, &has_it, sizeof has_it) != sizeof has_it)
        return false;
    return has_it && getpgid(child) == getpgrp();
}

static void relay(const struct command_process *command, pid_t child, int witness, int number,
                  struct command_end *end)
{
    bool is_relayed = !has_reached(child, witness, number);
    bool may_suspend = number == SIGTERM && command->on_sigterm;
    end->was_signalled = true;
    end->was_terminated |= number == SIGTERM;
    end->relayed_sigterm |= number == SIGTERM && is_relayed;
    if (may_suspend)
        command->on_sigterm(command->arg, is_relayed);
    if (is_relayed)
        kill(child, number);
    if (may_suspend)
        kill(child, SIGCONT);
}

/* Reaps the children that have exited, which include adopted orphans. Returns whether `child` is
 * one of them. */
static bool reap(pid_t child, int *ret_status)
{
    int status;
    for (pid_t pid; (pid = waitpid(-1, &status, WNOHANG)) > 0;) {
        if (pid == child) {
            *ret_status = status;
            return true;
        }
    }
    return false;
}

static void await_end(const struct command_process *command, pid_t child, int witness,
                      const sigset_t *awaited, struct command_end *end)
{
    struct timespec patience = {.tv_sec = command->patience_s};
    const struct timespec *limit = command->on_long_run ? &patience : NULL;
    for (;;) { /* lower numbers come first, so no signal is left behind SIGCHLD */
        int number = sigtimedwait(awaited, NULL, limit);
        if (number == SIGCHLD && reap(child, &end->status))
            return;
        if (number > 0 && number != SIGCHLD)
            relay(command, child, witness, number, end);
        if (limit && number < 0 && errno == EAGAIN) {
            command->on_long_run(command->arg);
            limit = NULL;
        }
    }
}

/* Returns 0 in the child at once, and 1 in this process when the child has ended. */
static int fork_and_wait(const struct command_process *command, struct command_end *ret,
                         struct err *e)
{
    sigset_t awaited, inherited;
    sigemptyset(&awaited);
    sigaddset(&awaited, SIGCHLD);
    for (size_t i = 0; i < COUNTOF(relayed); i++)
        sigaddset(&awaited, relayed[i]);
    sigprocmask(SIG_BLOCK, &awaited, &inherited);
    sighandler_t on_child = signal(SIGCHLD, SIG_DFL);
    autofd int witness = start_witness(e);
    if (witness < 0)
        return witness;
    pid_t parent = getpid(), child = fork();
    if (child < 0)
        return err_errno(e, errno, "cannot create a process");
    if (child == 0) {
        die_with(parent);
        signal(SIGCHLD, on_child);
        sigprocmask(SIG_SETMASK, &inherited, NULL);
        return 0;
    }
    if (command->on_start)
        command->on_start(command->arg);
    *ret = (struct command_end){0};
    await_end(command, child, witness, &awaited, ret);
    return 1;
}

int command_process_run(const struct command_process *command, struct command_end *ret,
                        struct err *e)
{
    int rc = fork_and_wait(command, ret, e);
    if (rc == 0) {
        char **observed = observed_environment(command->cli->operands[0], command->environment);
        environ = observed ? observed : command->environment;
        _exit(exec_operand_command(command->cli));
    }
    return rc < 0 ? rc : 0;
}

/* Whether the container may end with this process. An init such as tini exits with its child. */
static bool may_end_container(void)
{
    struct stat st;
    if (getpid() == 1)
        return true;
    return getppid() == 1 && stat("/proc/self/ns/pid", &st) == 0 && st.st_ino != HOST_PID_NAMESPACE;
}

/* Sets *arg to the ID of a process that must finish. Process 1 kills the program's processes, as
 * its exit would, because a store runs for as long as its script does. It spares a store's
 * children, such as a credential_process: they are in its session, and are visited after it. */
static void review_leftover(void *arg, pid_t pid, pid_t thread, int depth)
{
    pid_t *store = arg;
    autofree char *path = xasprintf("/proc/%d/comm", pid);
    autobuf struct buf name = BUF_INIT(64);
    if (depth == 0 || thread != pid || fs_read_path(path, name.max, &name, NULL) < 0)
        return;
    if (conf_word("reitos-store\n|reitos-meter\n", buf_str(&name)))
        *store = pid;
    else if (getpid() == 1 && getsid(pid) != *store && !strstr(buf_str(&name), "reitos"))
        kill(pid, SIGKILL);
}

static void await_stores(void)
{
    int64_t deadline_us = sys.mono_us() + STORE_EXIT_US;
    while (sys.mono_us() < deadline_us) {
        pid_t store = -1; /* getsid() returns 0 for a session from outside the container */
        reap(0, NULL);
        proc_walk(getpid(), true, review_leftover, &store);
        if (store < 0)
            return;
        usleep(STORE_POLL_US);
    }
}

int command_process_guard_container(struct err *e)
{
    struct command_end end;
    if (!may_end_container())
        return 0;
    prctl(PR_SET_CHILD_SUBREAPER, 1); /* a store detaches itself */
    int rc = fork_and_wait(&(struct command_process){0}, &end, e);
    if (rc <= 0)
        return rc;
    await_stores();
    command_process_exit(end.status);
}

void command_process_exit(int status)
{
    if (WIFSIGNALED(status)) {
        sigset_t fatal;
        sigemptyset(&fatal);
        sigaddset(&fatal, WTERMSIG(status));
        prctl(PR_SET_DUMPABLE, 0); /* our core would replace the command's */
        signal(WTERMSIG(status), SIG_DFL);
        raise(WTERMSIG(status));
        sigprocmask(SIG_UNBLOCK, &fatal, NULL);
        _exit(128 + WTERMSIG(status)); /* a container's first process is immune */
    }
    _exit(WEXITSTATUS(status));
}
