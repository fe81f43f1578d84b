#include "termination.h"

#include <errno.h>
#include <signal.h>
#include <stdbool.h>
#include <stdint.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

/* Set before the handler is installed. The timer uses system calls, because its functions are in
 * librt before glibc 2.34. */
static pid_t owner;
static int event_fd, timer;
static struct itimerspec delay;
static volatile sig_atomic_t terminating;

static void on_sigterm(int number, siginfo_t *info, void *context)
{
    (void)context;
    int saved_errno = errno;
    const uint64_t one = 1;
    terminating = 1;
    /* Code that terminates its own process must not run on, nor its cell report success. */
    bool is_own = (info->si_code == SI_USER || info->si_code == SI_TKILL) && info->si_pid == owner;
    if (is_own || getpid() != owner || syscall(SYS_timer_settime, timer, 0, &delay, NULL) < 0 ||
        write(event_fd, &one, sizeof one) < 0)
        raise(number); /* SA_RESETHAND has restored the default action */
    errno = saved_errno;
}

PyObject *state_catch_termination(PyObject *self, PyObject *args)
{
    (void)self;
    int fd, seconds;
    struct sigaction current;
    if (!PyArg_ParseTuple(args, "ii", &fd, &seconds))
        return NULL;
    if (sigaction(SIGTERM, NULL, &current) < 0)
        return PyErr_SetFromErrno(PyExc_OSError);
    delay.it_value.tv_sec = seconds;
    if (terminating && syscall(SYS_timer_settime, timer, 0, &delay, NULL) < 0)
        return PyErr_SetFromErrno(PyExc_OSError);
    if (terminating || current.sa_handler != SIG_DFL)
        return PyBool_FromLong(current.sa_sigaction == on_sigterm);
    struct sigevent event = {.sigev_notify = SIGEV_SIGNAL, .sigev_signo = SIGTERM};
    if (owner != getpid() && syscall(SYS_timer_create, CLOCK_MONOTONIC, &event, &timer) < 0)
        return PyErr_SetFromErrno(PyExc_OSError);
    owner = getpid();
    event_fd = fd;
    struct sigaction action = {.sa_sigaction = on_sigterm,
                               .sa_flags = (int)(SA_RESETHAND | SA_RESTART | SA_SIGINFO)};
    if (sigaction(SIGTERM, &action, NULL) < 0)
        return PyErr_SetFromErrno(PyExc_OSError);
    Py_RETURN_TRUE;
}
