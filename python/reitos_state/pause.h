/* Runs a function while every thread of this process is stopped, also those that do not need the
 * GIL. The function runs in a helper process that shares our memory and descriptors.
 *
 * The other threads see what a SIGSTOP and a SIGCONT from a shell would cause: blocked system calls
 * resume or, like epoll_wait(), fail with EINTR. One caller at a time.
 */
#ifndef REITOS_STATE_PAUSE_H
#define REITOS_STATE_PAUSE_H

/* Must not allocate, lock or fault: a stopped thread may hold any lock, and if the helper crashes,
 * nothing resumes the process. Returns 0 or an errno value. */
typedef int (*pause_fn)(void *arg);

/* Returns the function's result, or an errno value if it did not run: EBUSY if some thread did not
 * stop within a second. */
int pause_process(pause_fn run, void *arg);

#endif
