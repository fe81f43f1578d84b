#include "time_budget.h"

#include <math.h>
#include <poll.h>
#include <sys/resource.h>

#include "base/sys.h"

#define CHECK_US 2000
#define HANDOVER_NS 20000  /* for a thread that waits for the GIL to wake up and take it */
#define BLOCKED_US 2000000 /* a shorter delay may be the machine's load */
#define LONG_CALL_S 1.0
#define GRACE_S 0.25

static struct time_sample take_sample(void)
{
    struct rusage usage = {0};
    getrusage(RUSAGE_THREAD, &usage);
    int64_t seconds = usage.ru_utime.tv_sec + usage.ru_stime.tv_sec;
    return (struct time_sample){
        .wall_us = sys.mono_us(),
        .cpu_us = seconds * 1000000 + usage.ru_utime.tv_usec + usage.ru_stime.tv_usec,
        .sleeps = usage.ru_nvcsw,
        .modules = PyDict_Size(PyImport_GetModuleDict()),
    };
}

static double cost_until(const struct time_budget *budget, struct time_sample now)
{
    if (now.modules != budget->last.modules)
        return 0;
    if (now.sleeps != budget->last.sleeps && now.wall_us - budget->started_us > BLOCKED_US)
        return (double)(now.wall_us - budget->last.wall_us) / 1e6;
    return (double)(now.cpu_us - budget->last.cpu_us) / 1e6;
}

double time_budget_call_cost(const struct time_budget *budget, double wall_s)
{
    struct time_sample now = take_sample();
    if (now.modules != budget->last.modules)
        return 0;
    if (now.sleeps != budget->last.sleeps)
        return wall_s;
    return fmin(wall_s, (double)(now.cpu_us - budget->last.cpu_us) / 1e6);
}

int time_budget_init(struct time_budget *budget, PyObject *seconds, PyObject *costs, int stop_fd)
{
    *budget = (struct time_budget){.costs = costs, .stop_fd = stop_fd, .last = take_sample()};
    budget->started_us = budget->last.wall_us;
    if (seconds)
        budget->seconds = PyFloat_AsDouble(seconds);
    else if (stop_fd < 0)
        budget->seconds = INFINITY;
    if (costs && !PyDict_Check(costs))
        PyErr_SetString(PyExc_TypeError, "option costs must be a dict");
    return PyErr_Occurred() ? -1 : 0;
}

static int add_cost(PyObject *costs, PyObject *variable, double seconds)
{
    PyObject *before = PyDict_GetItem(costs, variable);
    if (before)
        seconds += PyFloat_AsDouble(before);
    PyObject *sum = PyFloat_FromDouble(seconds);
    if (!sum)
        return -1;
    int rc = PyDict_SetItem(costs, variable, sum);
    Py_DECREF(sum);
    return rc;
}

/* ipykernel receives requests on another thread, which needs the GIL to pass them on. */
static bool request_is_waiting(int stop_fd)
{
    struct pollfd stop = {.fd = stop_fd, .events = POLLIN};
    PyThreadState *thread = PyEval_SaveThread();
    int ready = ppoll(&stop, 1, &(struct timespec){.tv_nsec = HANDOVER_NS}, NULL);
    PyEval_RestoreThread(thread);
    return ready > 0;
}

int time_budget_check(struct time_budget *budget, PyObject *variable)
{
    assert(!budget->stopped);
    if (sys.mono_us() - budget->last.wall_us < CHECK_US)
        return 0;
    struct time_sample now = take_sample();
    double cost = cost_until(budget, now);
    budget->last = now;
    budget->seconds -= cost;
    if (cost >= LONG_CALL_S && !budget->extended && budget->seconds < GRACE_S) {
        budget->seconds = GRACE_S; /* a request has waited for this reducer, and would again */
        budget->extended = true;
    }
    if (budget->costs && add_cost(budget->costs, variable, cost) < 0)
        return -1;
    if (budget->seconds > 0)
        return 0;
    if (budget->stop_fd >= 0 && !request_is_waiting(budget->stop_fd)) {
        budget->shared_gil = true;
        budget->last = take_sample();
        return 0;
    }
    budget->stopped = true;
    PyErr_SetString(PyExc_BlockingIOError, "stopped");
    return -1;
}
