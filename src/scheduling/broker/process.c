#include "broker/process.h"

#include <errno.h>
#include <signal.h>
#include <string.h>
#include <sys/syscall.h>

#include "base/alloc.h"
#include "base/files/fs.h"
#include "base/process/proc.h"
#include "proc/kproc.h"

#define DEPTH_MAX 64
#define TREE_MAX 1024

struct tree {
    struct process members[TREE_MAX];
    size_t count;
};

struct process process_identify(pid_t pid)
{
    struct proc_stat st;
    autofree char *path = xasprintf("/proc/%d/status", (int)pid);
    autobuf struct buf status = BUF_INIT(1 << 20);
    /* In this order, a reused ID gives a start time that matches no live process. */
    if (pid <= 0 || !proc_stat(pid, 0, &st) || fs_read_path(path, status.max, &status, NULL) < 0)
        return (struct process){0};
    const char *line = strstr(buf_str(&status), "\nUid:");
    if (!line)
        return (struct process){0};
    return (struct process){pid, (uid_t)strtoul(line + strlen("\nUid:"), NULL, 10), st.start};
}

bool process_alive(const struct process *p)
{
    struct proc_stat st;
    return p->pid > 0 && proc_stat(p->pid, 0, &st) && st.start == p->start && st.state != 'Z';
}

bool process_descends_from(pid_t pid, const struct process *ancestor)
{
    struct proc_stat st;
    for (int depth = 0; depth < DEPTH_MAX && pid > 1 && proc_stat(pid, 0, &st); depth++) {
        if (pid == ancestor->pid)
            return st.start == ancestor->start;
        pid = st.parent;
    }
    return false;
}

static int kill_process(const struct process *p)
{
    autofd int pidfd = (int)syscall(SYS_pidfd_open, p->pid, 0);
    if (pidfd < 0 && errno != ENOSYS && errno != EPERM) /* EPERM: a filter of system calls */
        return errno == ESRCH ? 0 : errno;
    struct process now = process_identify(p->pid);
    if (!now.pid || now.start != p->start || now.uid != p->uid)
        return 0;
    /* Before Linux 5.3, the number could be reused between the check above and the signal. */
    long rc =
        pidfd < 0 ? kill(p->pid, SIGKILL) : syscall(SYS_pidfd_send_signal, pidfd, SIGKILL, NULL, 0);
    return rc == 0 || errno == ESRCH ? 0 : errno;
}

static void collect_member(void *arg, pid_t pid)
{
    struct tree *tree = arg;
    if (tree->count < TREE_MAX)
        tree->members[tree->count++] = process_identify(pid);
}

int process_kill_tree(const struct process *p)
{
    struct tree tree = {0};
    int error = 0;
    if (process_alive(p)) /* list them first: a dead parent loses its children */
        kproc_each(p->pid, collect_member, &tree);
    for (size_t i = 0; i < tree.count; i++) {
        const struct process *member = &tree.members[i];
        int result = member->pid && member->uid == p->uid ? kill_process(member) : 0;
        error = result ? result : error;
    }
    return error;
}
