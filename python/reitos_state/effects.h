/* What a cell does outside its process, as far as Python is asked for it: an audit hook that notes
 * files opened for writing, programs started and connections made, and as the event "read" files
 * opened for reading. Code in C that opens files by itself is not seen. GIL held. */
#ifndef REITOS_STATE_EFFECTS_H
#define REITOS_STATE_EFFECTS_H

#define PY_SSIZE_T_CLEAN
#include <Python.h>

/* _state.effects(into): from now on, notes go into this dict, as keys (event, what); None: nowhere.
 * The first dict puts the hook in, for ever: Python takes none back. */
PyObject *state_effects(PyObject *self, PyObject *into);

/* _state.mute_effects(flag): while it is True, what the calling thread does is not noted. Returns
 * the previous value. */
PyObject *state_mute_effects(PyObject *self, PyObject *flag);

/* _state.watch_writes(function): function(event, arguments) is called on the acting thread before
 * a file or folder is changed, a folder is listed, a database is opened or a program is started.
 * What it raises fails that call. None: no longer. */
PyObject *state_watch_writes(PyObject *self, PyObject *function);

/* _state.watch_reads(function): as watch_writes(), but only while notes are taken, and also before
 * a file is opened for reading, a module runs or input() is called. Most files of installed
 * packages are left out, and so are the reads that deferred_reads.h takes. */
PyObject *state_watch_reads(PyObject *self, PyObject *function);

/* _state.watch_compilations(function): function(calling frame, subject, file name or None) is
 * called on the acting thread before a text (bytes) or tree is compiled, and before exec() or
 * eval() runs a code object, if that may define a function. It also gets a function whose __code__
 * is about to be assigned. None: no longer. */
PyObject *state_watch_compilations(PyObject *self, PyObject *function);

/* _state.watch_connections(function): function(socket, address) is called on the acting thread
 * before a socket connects, unless that thread is muted. None ends that. */
PyObject *state_watch_connections(PyObject *self, PyObject *function);

/* _state.gate(function): it is called with each code object before exec() or eval() runs it, a
 * cell's own among them, and with None when somebody asks for a frame. What it raises ends that.
 * None: no longer. */
PyObject *state_gate(PyObject *self, PyObject *function);

#endif
