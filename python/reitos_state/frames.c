#define Py_BUILD_CORE_MODULE
#include "frames.h"

#include <stdbool.h>

#include "frame_layout.h"
#include "interrupt_filter.h"

static Py_ssize_t count_slots(PyFrameObject *frame)
{
    PyCodeObject *code = PyFrame_GetCode(frame);
#if PY_VERSION_HEX >= 0x030b0000
    Py_ssize_t count = code->co_nlocalsplus + code->co_stacksize;
#else
    Py_ssize_t count = frame->f_valuestack - frame->f_localsplus + code->co_stacksize;
#endif
    Py_DECREF(code);
    return count;
}

/* Returns a borrowed reference, or NULL for an empty slot. */
static PyObject *read_slot(PyFrameObject *frame, Py_ssize_t index)
{
#if PY_VERSION_HEX >= 0x030e0000
    _PyStackRef slot = frame->f_frame->localsplus[index];
    if (PyStackRef_IsNull(slot) || PyStackRef_IsTaggedInt(slot))
        return NULL;
    return PyStackRef_AsPyObjectBorrow(slot);
#elif PY_VERSION_HEX >= 0x030b0000
    return frame->f_frame->localsplus[index];
#else
    return frame->f_localsplus[index];
#endif
}

/* Returns -1 if the slot holds no bare integer. */
static Py_ssize_t read_position(PyFrameObject *frame, Py_ssize_t index)
{
#if PY_VERSION_HEX >= 0x030f0000
    _PyStackRef slot = frame->f_frame->localsplus[index];
    if (PyStackRef_IsTaggedInt(slot))
        return PyStackRef_UntagInt(slot);
#else
    (void)frame;
    (void)index;
#endif
    return -1;
}

static bool is_inlined(PyFrameObject *frame)
{
#if PY_VERSION_HEX >= 0x030c0000
    _PyInterpreterFrame *caller = frame->f_frame->previous;
    return caller && !_PyFrame_IsIncomplete(caller);
#elif PY_VERSION_HEX >= 0x030b0000
    return !frame->f_frame->is_entry;
#else
    (void)frame; /* Python 3.10 inlines no calls */
    return false;
#endif
}

long frames_current_offset(PyFrameObject *frame)
{
#if PY_VERSION_HEX >= 0x030b0000
    return PyFrame_GetLasti(frame);
#else
    return frame->f_lasti * (long)sizeof(_Py_CODEUNIT);
#endif
}

static PyObject *frame_slot(PyObject *Py_UNUSED(module), PyObject *args)
{
    PyFrameObject *frame;
    Py_ssize_t index;
    if (!PyArg_ParseTuple(args, "O!n", &PyFrame_Type, &frame, &index))
        return NULL;
    if (index < 0 || index >= count_slots(frame))
        return PyErr_Format(PyExc_IndexError, "the frame has no slot %zd", index);
    Py_ssize_t position = read_position(frame, index);
    if (position >= 0)
        return Py_BuildValue("(n)", position);
    PyObject *value = read_slot(frame, index);
    if (!value)
        return PyTuple_New(0);
    return PyTuple_Pack(1, value);
}

/* Takes over the reference to `value`, which may be NULL. Returns the previous one, or NULL. */
static PyObject *exchange_slot(PyFrameObject *frame, Py_ssize_t index, PyObject *value)
{
    PyObject *old = read_slot(frame, index);
#if PY_VERSION_HEX >= 0x030e0000
    /* Other slots may have borrowed the old reference, so it is never released. */
    frame->f_frame->localsplus[index] =
        value ? PyStackRef_FromPyObjectSteal(value) : PyStackRef_NULL;
    (void)old;
    return NULL;
#elif PY_VERSION_HEX >= 0x030b0000
    frame->f_frame->localsplus[index] = value;
    return old;
#else
    frame->f_localsplus[index] = value;
    return old;
#endif
}

static PyObject *set_frame_slot(PyObject *Py_UNUSED(module), PyObject *args)
{
    PyFrameObject *frame;
    Py_ssize_t index;
    PyObject *value = NULL;
    if (!PyArg_ParseTuple(args, "O!n|O", &PyFrame_Type, &frame, &index, &value))
        return NULL;
    if (index < 0 || index >= count_slots(frame))
        return PyErr_Format(PyExc_IndexError, "the frame has no slot %zd", index);
    if (value != read_slot(frame, index) || read_position(frame, index) >= 0)
        Py_XDECREF(exchange_slot(frame, index, Py_XNewRef(value)));
    Py_RETURN_NONE;
}

static PyObject *frame_is_inlined(PyObject *Py_UNUSED(module), PyObject *args)
{
    PyFrameObject *frame;
    if (!PyArg_ParseTuple(args, "O!", &PyFrame_Type, &frame))
        return NULL;
    return PyBool_FromLong(is_inlined(frame));
}

static int notify(PyObject *watcher, const char *method, PyFrameObject *frame)
{
    PyObject *result = PyObject_CallMethod(watcher, method, "O", frame);
    if (!result) {
        interrupt_filter_hide_frames();
        return -1;
    }
    Py_DECREF(result);
    return 0;
}

static int on_call(PyObject *watcher, PyFrameObject *frame)
{
    PyCodeObject *code = PyFrame_GetCode(frame);
    PyObject *caller = (PyObject *)PyFrame_GetBack(frame);
    bool wanted = !(code->co_flags & CO_OPTIMIZED) || (caller && PyDict_GetItem(watcher, caller));
    Py_XDECREF(caller);
    Py_DECREF(code);
    if (!wanted)
        return 0;
    return notify(watcher, "on_call", frame);
}

static int notify_at(PyObject *watcher, const char *method, PyFrameObject *frame, PyObject *offsets,
                     long place)
{
    PyObject *offset = PyLong_FromLong(place);
    if (!offset)
        return -1;
    int found = PySet_Contains(offsets, offset);
    Py_DECREF(offset);
    if (found <= 0)
        return found;
    return notify(watcher, method, frame);
}

/* `value` is NULL if an exception ends the frame. */
static int on_return(PyObject *watcher, PyFrameObject *frame, PyObject *offsets, PyObject *value)
{
    Py_INCREF(offsets);
    int result = PyDict_DelItem(watcher, (PyObject *)frame);
    if (result == 0)
        result = notify_at(watcher, "on_return", frame, offsets, value ? -1 : -2);
    Py_DECREF(offsets);
    return result;
}

static unsigned long long traced_events; /* guarded by the GIL */

/* Unlike a trace function in Python, this does not copy a frame's variables to a dict and back. */
static int on_event(PyObject *watcher, PyFrameObject *frame, int event, PyObject *argument)
{
    traced_events++;
    if (event == PyTrace_CALL)
        return on_call(watcher, frame);
    PyObject *offsets = PyDict_GetItem(watcher, (PyObject *)frame);
    if (offsets && (event == PyTrace_LINE || event == PyTrace_OPCODE))
        return notify_at(watcher, "on_offset", frame, offsets, frames_current_offset(frame));
    if (offsets && event == PyTrace_RETURN)
        return on_return(watcher, frame, offsets, argument);
    return 0;
}

static PyObject *trace_frames(PyObject *Py_UNUSED(module), PyObject *args)
{
    PyObject *watcher;
    if (!PyArg_ParseTuple(args, "O!", &PyDict_Type, &watcher))
        return NULL;
    PyEval_SetTrace(on_event, watcher);
    Py_RETURN_NONE;
}

static PyObject *count_traced_events(PyObject *Py_UNUSED(module), PyObject *Py_UNUSED(args))
{
    return PyLong_FromUnsignedLongLong(traced_events);
}

/* Python 3.11 repeats the first instruction of a traced function until no call is pending. Inside
 * a pending call it runs no other, so one that is queued meanwhile would hang the thread. */
PyObject *frames_call_pending(PyObject *function)
{
#if PY_MINOR_VERSION == 11
    PyThreadState_EnterTracing(PyThreadState_Get());
    PyObject *result = PyObject_CallNoArgs(function);
    PyThreadState_LeaveTracing(PyThreadState_Get());
    return result;
#else
    return PyObject_CallNoArgs(function);
#endif
}

static int run_pending(void *function)
{
    PyObject *result = frames_call_pending(function);
    Py_DECREF((PyObject *)function);
    if (!result) {
        interrupt_filter_hide_frames();
        return -1;
    }
    Py_DECREF(result);
    return 0;
}

static PyObject *call_in_main_thread(PyObject *Py_UNUSED(module), PyObject *function)
{
    if (Py_AddPendingCall(run_pending, Py_NewRef(function)) == 0)
        Py_RETURN_TRUE;
    Py_DECREF(function);
    Py_RETURN_FALSE;
}

int frames_register(PyObject *module)
{
    static PyMethodDef functions[] = {
        {"frame_slot", frame_slot, METH_VARARGS, "See frames.h."},
        {"set_frame_slot", set_frame_slot, METH_VARARGS, "See frames.h."},
        {"frame_is_inlined", frame_is_inlined, METH_VARARGS, "See frames.h."},
        {"trace_frames", trace_frames, METH_VARARGS, "See frames.h."},
        {"count_traced_events", count_traced_events, METH_NOARGS, "See frames.h."},
        {"call_in_main_thread", call_in_main_thread, METH_O, "See frames.h."},
        {0},
    };
    return PyModule_AddFunctions(module, functions);
}
