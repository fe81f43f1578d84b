#include "watchdog.h"

#include <pthread.h>
#include <signal.h>
#include <stdbool.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

#include "base/sys.h"
#include "own_timer.h"

#define TICK (SIGRTMAX - 3) /* termination.c has the next one */
#define POLL_US 100000      /* between two checks for an interrupt */

static struct {
    PyObject *abandon; /* owned; NULL while no save is watched */
    PyObject *path;    /* owned bytes */
    PyObject *variable;
    pthread_t thread;
    int64_t tick_us, grace_us, polled_us;
    int64_t interrupted_us; /* 0 without an interrupt */
    unsigned long long steps;
    unsigned depth; /* of nested walks */
    bool has_walked, has_asked;
} save;

/* The timer uses system calls, because its functions are in librt before glibc 2.34. */
static int timer;
static pid_t timer_thread;

static bool is_watched(void)
{
    return save.abandon && pthread_equal(save.thread, pthread_self());
}

static int create_timer(void)
{
    pid_t thread = (pid_t)syscall(SYS_gettid);
    if (timer_thread == thread) /* otherwise it is absent, as in a forked child */
        return 0;
    struct sigevent event = {.sigev_notify = SIGEV_THREAD_ID, .sigev_signo = TICK};
    event.sigev_value = OWN_TIMER_MARK;
    event._sigev_un._tid = thread;
    if (syscall(SYS_timer_create, CLOCK_MONOTONIC, &event, &timer) < 0)
        return -1;
    timer_thread = thread;
    return 0;
}

/* A delay of 0 cancels the tick. The call cannot fail with a valid timer and time. */
static void set_tick(int64_t delay_us)
{
    struct itimerspec when = {.it_value = {delay_us / 1000000, delay_us % 1000000 * 1000}};
    if (save.tick_us)
        syscall(SYS_timer_settime, timer, 0, &when, NULL);
}

static bool has_new_interrupt(void)
{
    if (PyOS_InterruptOccurred()) {
        PyErr_SetInterrupt(); /* the question has cleared it, and its handler must still run */
        return true;
    }
    return access(PyBytes_AS_STRING(save.path), F_OK) == 0;
}

static bool is_grace_over(void)
{
    int64_t now = sys.mono_us();
    if (save.interrupted_us)
        return now - save.interrupted_us >= save.grace_us;
    if (now - save.polled_us >= POLL_US) {
        save.polled_us = now;
        if (has_new_interrupt())
            save.interrupted_us = now;
    }
    return false;
}

void watchdog_begin_walk(void)
{
    if (is_watched() && save.depth++ == 0 && save.has_walked) {
        save.has_walked = false;
        set_tick(save.tick_us);
    }
}

void watchdog_end_walk(void)
{
    if (!is_watched())
        return;
    assert(save.depth > 0);
    if (--save.depth == 0) {
        save.variable = NULL;
        save.has_walked = true;
        set_tick(0);
    }
}

void watchdog_note_variable(PyObject *variable)
{
    if (is_watched() && save.depth == 1)
        save.variable = variable;
}

int watchdog_check(void)
{
    if (!is_watched())
        return 0;
    save.steps++;
    if (save.has_asked || !is_grace_over())
        return 0;
    save.has_asked = true;
    PyObject *result = PyObject_CallNoArgs(save.abandon);
    Py_XDECREF(result);
    return result ? 0 : -1;
}

/* ---- for Python ---- */

static PyObject *begin_watchdog(PyObject *Py_UNUSED(module), PyObject *args)
{
    PyObject *abandon, *path;
    double tick, grace;
    if (!PyArg_ParseTuple(args, "OSdd:begin_watchdog", &abandon, &path, &tick, &grace))
        return NULL;
    if (tick > 0 && create_timer() < 0)
        return PyErr_SetFromErrno(PyExc_OSError);
    Py_XSETREF(save.abandon, Py_NewRef(abandon));
    Py_XSETREF(save.path, Py_NewRef(path));
    save.thread = pthread_self();
    save.tick_us = (int64_t)(tick * 1e6);
    save.grace_us = (int64_t)(grace * 1e6);
    save.polled_us = sys.mono_us();
    save.interrupted_us = 0;
    save.has_walked = save.has_asked = false;
    set_tick(save.tick_us);
    Py_RETURN_NONE;
}

static PyObject *end_watchdog(PyObject *Py_UNUSED(module), PyObject *Py_UNUSED(args))
{
    set_tick(0);
    Py_CLEAR(save.abandon);
    Py_CLEAR(save.path);
    Py_RETURN_NONE;
}

static PyObject *interrupt_watchdog(PyObject *Py_UNUSED(module), PyObject *Py_UNUSED(args))
{
    if (is_watched() && !save.interrupted_us) {
        save.interrupted_us = sys.mono_us();
        set_tick(save.tick_us);
    }
    Py_RETURN_NONE;
}

static PyObject *poll_watchdog(PyObject *Py_UNUSED(module), PyObject *Py_UNUSED(args))
{
    if (!is_watched())
        return Py_BuildValue("OKO", Py_None, save.steps, Py_False);
    PyObject *is_over = is_grace_over() ? Py_True : Py_False;
    if (!save.has_walked || save.interrupted_us)
        set_tick(save.tick_us);
    return Py_BuildValue("OKO", save.variable ? save.variable : Py_None, save.steps, is_over);
}

int watchdog_register(PyObject *module)
{
    static PyMethodDef functions[] = {
        {"begin_watchdog", begin_watchdog, METH_VARARGS, "See watchdog.h."},
        {"end_watchdog", end_watchdog, METH_NOARGS, "See watchdog.h."},
        {"interrupt_watchdog", interrupt_watchdog, METH_NOARGS, "See watchdog.h."},
        {"poll_watchdog", poll_watchdog, METH_NOARGS, "See watchdog.h."},
        {0},
    };
    if (PyModule_AddIntConstant(module, "WATCHDOG_SIGNAL", TICK) < 0)
        return -1;
    return PyModule_AddFunctions(module, functions);
}
