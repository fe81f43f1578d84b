/* Measures what each variable costs to encode, and stops an encoding that keeps a request waiting.
 *
 * Cost is the thread's CPU time, reducers included, so that a busy machine makes no save slow.
 * After two seconds, time in which a reducer blocks counts too. Imports do not: they happen once.
 *
 * Within the budget the GIL is not released here. Beyond it, other threads run at each check and
 * the encoding continues until the stop descriptor is readable; without one it stops at once.
 * Functions that return int return -1 with an exception: BlockingIOError for a stop.
 */
#ifndef REITOS_STATE_TIME_BUDGET_H
#define REITOS_STATE_TIME_BUDGET_H

#define PY_SSIZE_T_CLEAN
#include <Python.h>
#include <stdbool.h>

struct time_sample {
    int64_t wall_us, cpu_us;
    long sleeps;
    Py_ssize_t modules;
};

struct time_budget {
    PyObject *costs; /* borrowed dict {variable: seconds} that is added to, or NULL */
    double seconds;  /* left */
    int stop_fd;     /* or -1 */
    bool shared_gil; /* other threads were allowed to run */
    bool extended;   /* once, so that the result of a long reducer is not wasted */
    bool stopped;    /* the exception that is set is ours, not a reducer's */
    int64_t started_us;
    struct time_sample last;
};

/* `seconds` is a number, or NULL: 0 with a stop descriptor, and unlimited without. */
int time_budget_init(struct time_budget *budget, PyObject *seconds, PyObject *costs, int stop_fd);

/* Charges the time since the last check to `variable`. Costs one clock read if that was recent. */
int time_budget_check(struct time_budget *budget, PyObject *variable);

/* Returns the cost of a call that has just taken `wall_s`: its CPU time, unless it has blocked. */
double time_budget_call_cost(const struct time_budget *budget, double wall_s);

#endif
