/* Kernel processes: plain spawn, signals to their group, reaping, exit causes, clean-up of
 * everything that a kernel left running.
 *
 * The calling process must be a child subreaper (kproc_setup): orphans of kernels become its
 * children and are reaped here. A kernel is the leader of its own session and process group and is
 * killed when the thread that spawned it ends (PR_SET_PDEATHSIG). All calls on the loop thread;
 * nothing here waits.
 */
#ifndef REITOS_KERNEL_KPROC_H
#define REITOS_KERNEL_KPROC_H

#include <stdbool.h>
#include <sys/types.h>
#include <uv.h>

#include "base/err.h"
#include "proc/attributes.h"

#define KPROC_MARK "REITOS_KERNEL_ID" /* environment variable that names a process's kernel */

struct kproc_spec {
    char *const *argv; /* argv[0] is looked up in the PATH of envp */
    char *const *envp;
    const char *cwd;
    const char *log;                          /* stdout and stderr are appended to this file */
    int keep_fd;                              /* becomes descriptor 3; -1: none */
    const struct proc_attributes *attributes; /* NULL: those of this process */
    bool is_observed;                         /* by libreitos-audit.so */
};

/* Becomes subreaper and begins to reap on SIGCHLD. Once per process. */
int kproc_setup(uv_loop_t *loop, struct err *e) WARN_UNUSED;
void kproc_teardown(void);
/* The end of the process is near: waits until its children have ended, for `ms` at most. What was
 * killed a moment ago takes a while to go, and must not outlive us. */
void kproc_await(int ms);

/* Starts a program. When it cannot be executed the child says why in the log and exits with
 * KPROC_NOEXEC: executing may take long on a slow file system, so nobody waits for it here. */
#define KPROC_NOEXEC 127
int kproc_spawn(const struct kproc_spec *s, pid_t *ret, struct err *e) WARN_UNUSED;

/* `cb` runs once, on the loop, when the child `pid` has ended. From then on until kproc_unwatch()
 * it stays a zombie, so that its number is nobody else's: what it has left can be found by it.
 * `pid` is 0 when it had ended, and was reaped, before it was watched. */
typedef void (*kproc_exit_cb)(void *arg, pid_t pid, int wait_status, int oom);
void kproc_watch(pid_t pid, kproc_exit_cb cb, void *arg);
void kproc_unwatch(pid_t pid); /* forgets it: it is reaped, without a callback */

void kproc_signal(pid_t pid, int sig); /* to the process group that the child `pid` leads */

/* Sends `sig` to whatever belongs to a kernel: the session and group of `pid`, a watched child, its
 * descendants, and orphans whose environment has KPROC_MARK=`id`. Returns how many were found. */
int kproc_sweep(pid_t pid, const char *id, int sig);

/* Kills a subreaper that does not answer: first all below it, for nobody would find them later.
 * Blocks until they have ended, for `ms` at most. Returns how many are left. */
int kproc_raze(pid_t pid, int ms);

/* Lets the threads of `pid`, and with `below` of its descendants, run on these cores only; none: on
 * all that we may use. To look for descendants takes far longer than the rest. */
void kproc_pin(pid_t pid, int below, const uint32_t *cores, size_t n);
/* What the descendants of `pid` do. */
struct kproc_below {
    int64_t used_us; /* processor time so far; more than 0 when there are any */
    int works;       /* threads that run, or would if there was a core for them */
};
struct kproc_below kproc_below(pid_t pid);
void kproc_signal_below(pid_t pid, int sig);
/* Whether `pid` or a descendant has a GPU open, as everything that has a CUDA context on one does.
 */
int kproc_on_gpu(pid_t pid);
/* Bytes of memory that `pid` and its descendants have written to; files that are mapped do not
 * count. `exactly`: what several of them share counts once. That takes long where there is much.
 * It also leaves out the snapshot of a background save (reitos_state/sender.h), so that saving
 * cannot take a kernel beyond a limit. */
uint64_t kproc_memory(pid_t pid, int exactly);
uint64_t kproc_own_memory(pid_t pid); /* likewise, without descendants and not exactly */

/* "killed by signal 9 (SIGKILL)", "exit code 1", "out of memory". Returns `out`. */
#define KPROC_CAUSE_MAX 80
#define KPROC_UNSEEN (-1) /* a wait status: too many others have ended since */
const char *kproc_cause(int wait_status, int oom, char out[KPROC_CAUSE_MAX]);

/* Calls `fn` for `pid` and each of its descendants. */
void kproc_each(pid_t pid, void (*fn)(void *arg, pid_t pid), void *arg);

/* Number in the line "oom_kill N" of a cgroup's memory.events or memory.oom_control; -1: none. */
int64_t kproc_parse_oom(const char *text);

#endif
