/* sys.settrace() affects only the calling thread, so this sets another thread's trace function. */
#include "thread_trace.h"

#if PY_VERSION_HEX < 0x030C0000

PyAPI_FUNC(void) _PyEval_SignalAsyncExc(PyInterpreterState *interpreter); /* of pycore_ceval.h */

static int on_event(PyObject *callback, PyFrameObject *frame, int event, PyObject *arg)
{
    (void)frame;
    (void)arg;
    if (event != PyTrace_LINE)
        return 0;
    Py_INCREF(callback); /* the tracing may end while it runs */
    PyObject *result = PyObject_CallNoArgs(callback);
    Py_DECREF(callback);
    if (!result)
        return -1;
    Py_DECREF(result);
    return 0;
}

/* Until a new thread first runs, its state has the identifier of its creator, and no counter. */
static PyThreadState *find_thread(unsigned long ident)
{
    PyThreadState *thread = PyInterpreterState_ThreadHead(PyInterpreterState_Get());
    while (thread && (!thread->gilstate_counter || thread->thread_id != ident))
        thread = PyThreadState_Next(thread);
    return thread;
}

/* Does what _PyEval_SetTrace() does, but runs no audit hook, during which the thread might end. */
static void set_trace(PyThreadState *thread, PyObject *callback)
{
    PyObject *previous = thread->c_traceobj;
    Py_XINCREF(callback);
    thread->c_traceobj = callback;
    thread->c_tracefunc = callback ? on_event : NULL;
#if PY_VERSION_HEX >= 0x030B0000
    PyThreadState_EnterTracing(thread);
    PyThreadState_LeaveTracing(thread); /* updates the flag that the interpreter's loop reads */
#else
    thread->cframe->use_tracing = !thread->tracing && (callback || thread->c_profilefunc);
#endif
    Py_XDECREF(previous);
}

static PyObject *trace_thread(PyObject *module, PyObject *args)
{
    (void)module;
    unsigned long ident;
    PyObject *callback;
    if (!PyArg_ParseTuple(args, "kO", &ident, &callback))
        return NULL;
    PyThreadState *thread = find_thread(ident);
    if (!thread || (thread->c_tracefunc && thread->c_tracefunc != on_event))
        Py_RETURN_FALSE;
    set_trace(thread, callback == Py_None ? NULL : callback);
    Py_RETURN_TRUE;
}

#endif

static PyObject *raise_in_thread(PyObject *Py_UNUSED(module), PyObject *args)
{
    unsigned long ident;
    PyObject *kind;
    if (!PyArg_ParseTuple(args, "kO", &ident, &kind))
        return NULL;
#if PY_VERSION_HEX < 0x030C0000
    /* PyThreadState_SetAsyncExc() would choose a thread that this one is starting. */
    PyThreadState *thread = find_thread(ident);
    if (thread && !thread->async_exc) {
        thread->async_exc = Py_NewRef(kind);
        _PyEval_SignalAsyncExc(thread->interp);
    }
#else
    PyThreadState_SetAsyncExc(ident, kind);
#endif
    Py_RETURN_NONE;
}

int thread_trace_register(PyObject *module)
{
    static PyMethodDef methods[] = {
        {"raise_in_thread", raise_in_thread, METH_VARARGS,
         "raise_in_thread(ident, exception_class)\n\n"
         "Has a thread raise the exception at its next check, unless it has ended."},
#if PY_VERSION_HEX < 0x030C0000
        {"trace_thread", trace_thread, METH_VARARGS,
         "trace_thread(ident, callback) -> bool\n\n"
         "Makes a thread call callback() before each line; None ends that. Returns False if the "
         "thread has ended or has another trace function."},
#endif
        {0},
    };
    return PyModule_AddFunctions(module, methods);
}
