/* Reads the frames of Python functions, and stops at their lines (docs/internals/design.md).
 * Only set_frame_slot() writes to a frame. All functions need the GIL.
 *
 * frame_slot(frame, index)
 *     (value,), or () for an empty slot. The slots are the variables, followed by the value stack.
 *     A running frame does not record the depth of its stack, so the caller must know from the code
 *     that the slot is in use. From Python 3.15, the position of a loop in a sequence is given as
 *     an int. IndexError: the frame has no such slot.
 * set_frame_slot(frame, index[, value])
 *     Replaces what a slot holds, or empties it. The frame must be in a call or in a trace event of
 *     this thread, and the slot must be a variable or in use. The caller keeps a closure cell a
 *     cell, and a loop's iterator an iterator. From Python 3.14, the old value is never freed.
 * frame_is_inlined(frame)
 *     Whether the interpreter entered it from its caller without calling a C function.
 * trace_frames(watcher)
 *     Sets the trace function of this thread; sys.settrace(None) removes it. `watcher` is a dict
 *     from frames to sets of bytecode offsets, with 3 methods. on_offset(frame) is called when a
 *     line starts at one of the offsets, or any instruction if the frame has f_trace_opcodes set.
 *     on_call(frame) is called when top-level code starts, or a function that a watched frame
 *     calls. A frame that returns is removed from the dict.
 *     If its offsets include -1, on_return(frame) is then called, unless an exception has ended it.
 *     For that case, they must include -2.
 *     Exceptions propagate to the traced code.
 * count_traced_events()
 *     How many lines, calls and returns all such trace functions have seen, in any frame.
 * call_in_main_thread(function)
 *     From any thread. Returns False if the interpreter's queue is full.
 */
#ifndef REITOS_STATE_FRAMES_H
#define REITOS_STATE_FRAMES_H

#define PY_SSIZE_T_CLEAN
#include <Python.h>

/* Calls `function` from one of Python's pending calls, which must run no traced code. */
PyObject *frames_call_pending(PyObject *function);

/* Returns frame.f_lasti. */
long frames_current_offset(PyFrameObject *frame);

/* Adds the functions to the module. Returns -1 with an exception set on failure. */
int frames_register(PyObject *module);

#endif
