#include "interrupt_filter.h"

#include <frameobject.h>
#include <signal.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

#include "own_timer.h"

#define DELAY_MAX_S 86400

static PyObject *defers;
static vectorcallfunc plain_handler;
static int timer;
static pid_t timer_owner; /* a forked process does not inherit the timer */

void interrupt_filter_hide_frames(void)
{
    if (PyErr_Occurred() != PyExc_KeyboardInterrupt)
        return;
    PyErr_Clear();
    PyErr_SetNone(PyExc_KeyboardInterrupt);
}

static PyObject *call_handler(PyObject *handler, PyObject *const *args, size_t flags,
                              PyObject *names)
{
    if (PyVectorcall_NARGS(flags) != 2 || !PyFrame_Check(args[1]))
        return plain_handler(handler, args, flags, names);
    PyObject *answer = PyObject_CallOneArg(defers, args[1]);
    if (!answer) {
        interrupt_filter_hide_frames();
        return NULL;
    }
    int is_deferred = answer == Py_True;
    Py_DECREF(answer);
    if (is_deferred)
        Py_RETURN_NONE;
    return plain_handler(handler, args, flags, names);
}

static PyObject *filter_interrupts(PyObject *Py_UNUSED(module), PyObject *function)
{
    Py_XSETREF(defers, Py_NewRef(function));
    if (plain_handler)
        Py_RETURN_NONE;
    PyObject *signals = PyImport_ImportModule("_signal");
    if (!signals)
        return NULL;
    PyObject *handler = PyObject_GetAttrString(signals, "default_int_handler");
    Py_DECREF(signals);
    if (!handler)
        return NULL;
    if (PyCFunction_Check(handler)) /* otherwise it is a program's own, which stays as it is */
        plain_handler = ((PyCFunctionObject *)handler)->vectorcall;
    if (plain_handler)
        ((PyCFunctionObject *)handler)->vectorcall = call_handler;
    Py_DECREF(handler);
    Py_RETURN_NONE;
}

/* The timer uses system calls, because its functions are in librt before glibc 2.34. */
static PyObject *interrupt_after(PyObject *Py_UNUSED(module), PyObject *args)
{
    double seconds;
    if (!PyArg_ParseTuple(args, "d", &seconds))
        return NULL;
    if (!(seconds >= 0 && seconds <= DELAY_MAX_S))
        return PyErr_Format(PyExc_ValueError, "the delay is out of range");
    if (timer_owner != getpid()) {
        if (seconds <= 0)
            Py_RETURN_NONE;
        struct sigevent event = {.sigev_notify = SIGEV_THREAD_ID, .sigev_signo = SIGINT};
        event.sigev_value = OWN_TIMER_MARK;
        event._sigev_un._tid = getpid();
        if (syscall(SYS_timer_create, CLOCK_MONOTONIC, &event, &timer) < 0)
            return PyErr_SetFromErrno(PyExc_OSError);
        timer_owner = getpid();
    }
    time_t whole = (time_t)seconds;
    struct itimerspec delay = {.it_value = {whole, (long)((seconds - (double)whole) * 1e9)}};
    if (syscall(SYS_timer_settime, timer, 0, &delay, NULL) < 0)
        return PyErr_SetFromErrno(PyExc_OSError);
    Py_RETURN_NONE;
}

int interrupt_filter_register(PyObject *module)
{
    static PyMethodDef functions[] = {
        {"filter_interrupts", filter_interrupts, METH_O, "See interrupt_filter.h."},
        {"interrupt_after", interrupt_after, METH_VARARGS, "See interrupt_filter.h."},
        {0},
    };
    return PyModule_AddFunctions(module, functions);
}
