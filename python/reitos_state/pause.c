#include "pause.h"

#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <sched.h>
#include <signal.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>
#include <sys/syscall.h>
#include <unistd.h>

#include "base/alloc.h"

#define STACK_BYTES ((size_t)256 << 10)
#define STOP_POLLS 1000 /* of 1 ms */

struct pause {
    pause_fn run;
    void *arg;
    pid_t pid;
    int tasks; /* /proc/<pid>/task */
    int result;
};

/* As getdents64(2) returns it; readdir() would allocate. */
struct task_entry {
    uint64_t inode, offset;
    uint16_t size;
    uint8_t type;
    char name[];
};

static bool thread_is_stopped(int tasks, const char *tid)
{
    char text[128] = "";
    int folder = openat(tasks, tid, O_PATH | O_CLOEXEC);
    if (folder < 0)
        return errno == ENOENT;
    int fd = openat(folder, "stat", O_RDONLY | O_CLOEXEC);
    close(folder);
    if (fd < 0)
        return false;
    ssize_t len = read(fd, text, sizeof text - 1);
    close(fd);
    const char *name_end = len > 0 ? strrchr(text, ')') : NULL; /* "TID (NAME) STATE ..." */
    return name_end && name_end[1] == ' ' && (name_end[2] == 'T' || name_end[2] == 'Z');
}

static bool all_threads_stopped(int tasks)
{
    _Alignas(struct task_entry) char entries[4096];
    if (lseek(tasks, 0, SEEK_SET) < 0)
        return false;
    for (;;) {
        long len = syscall(SYS_getdents64, tasks, entries, sizeof entries);
        if (len <= 0)
            return len == 0;
        for (long at = 0; at < len;) {
            const struct task_entry *entry = (const void *)(entries + at);
            if (entry->name[0] != '.' && !thread_is_stopped(tasks, entry->name))
                return false;
            at += entry->size;
        }
    }
}

static int helper_main(void *arg)
{
    struct pause *p = arg;
    if (kill(p->pid, SIGSTOP) < 0) {
        p->result = errno;
        return 0;
    }
    for (int i = 0; i < STOP_POLLS; i++) {
        poll(NULL, 0, 1);
        if (all_threads_stopped(p->tasks)) {
            p->result = p->run(p->arg);
            break;
        }
    }
    return kill(p->pid, SIGCONT) < 0;
}

int pause_process(pause_fn run, void *arg)
{
    struct pause p = {.run = run, .arg = arg, .pid = getpid(), .result = EBUSY};
    p.tasks = open("/proc/self/task", O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (p.tasks < 0)
        return errno;
    char *stack = xmalloc(STACK_BYTES);
    /* The helper uses this thread's errno and inherits its signal mask. It has no exit signal, so
     * the notebook's own calls of wait() do not see it. */
    sigset_t all, before;
    sigfillset(&all);
    pthread_sigmask(SIG_SETMASK, &all, &before);
    pid_t helper = clone(helper_main, stack + STACK_BYTES, CLONE_VM | CLONE_FILES, &p);
    if (helper < 0)
        p.result = errno;
    else /* bounded by STOP_POLLS and by `run`; no signal can interrupt it */
        syscall(SYS_wait4, helper, NULL, __WCLONE, NULL);
    pthread_sigmask(SIG_SETMASK, &before, NULL);
    free(stack);
    close(p.tasks);
    return p.result;
}
