#include "effects.h"

#include <fcntl.h>
#include <stdbool.h>
#include <string.h>

#include "base/err.h"
#include "deferred_reads.h"

#define NOTES_MAX 1000
#define READS_MAX 200 /* notes on files that were read, in addition to NOTES_MAX */

static PyObject *notes;         /* dict, or NULL while nothing is noted */
static Py_ssize_t read_count;   /* how many of them are reads */
static PyObject *gate;          /* function, or NULL */
static PyObject *write_watcher; /* function, or NULL */
static PyObject *read_watcher;  /* function, or NULL */
static PyObject *code_watcher;  /* function, or NULL */
static PyObject *host_watcher;  /* function, or NULL */

static _Thread_local bool is_muted;

/* Events of which one argument tells what was done, and which. */
static const struct {
    const char *event;
    int argument;
} known[] = {
    {"open", 0},
    {"os.fork", -1},
    {"os.forkpty", -1},
    {"os.mkdir", 0},
    {"os.posix_spawn", 1},
    {"os.remove", 0},
    {"os.rename", 1},
    {"os.rmdir", 0},
    {"os.system", 0},
    {"os.truncate", 0},
    {"os.exec", 1},
    {"socket.connect", 1},
    {"sqlite3.connect", 0},
    {"subprocess.Popen", 1},
};

static long open_flags(PyObject *args)
{
    if (PyTuple_GET_SIZE(args) != 3 || !PyLong_Check(PyTuple_GET_ITEM(args, 2)))
        return 0;
    return PyLong_AsLong(PyTuple_GET_ITEM(args, 2));
}

static bool writes(PyObject *args)
{
    return open_flags(args) & (O_WRONLY | O_RDWR | O_CREAT | O_TRUNC);
}

/* shutil.rmtree() removes each entry by its name in an open folder, which is no path. The removal
 * of the folder itself has one. */
static bool removes_entry(const char *event, PyObject *args)
{
    if (strcmp(event, "os.remove") != 0 && strcmp(event, "os.rmdir") != 0)
        return false;
    if (PyTuple_GET_SIZE(args) != 2 || !PyLong_Check(PyTuple_GET_ITEM(args, 1)))
        return false;
    int overflow;
    return PyLong_AsLongAndOverflow(PyTuple_GET_ITEM(args, 1), &overflow) >= 0;
}

PyObject *state_mute_effects(PyObject *self, PyObject *flag)
{
    (void)self;
    bool was_muted = is_muted;
    is_muted = flag == Py_True;
    return PyBool_FromLong(was_muted);
}

static void add(const char *event, PyObject *what)
{
    if (is_muted)
        return;
    PyObject *type, *value, *trace;
    PyErr_Fetch(&type, &value, &trace);
    /* Lists are changed later on, and other types may run code of the notebook. */
    PyObject *kept = PyList_CheckExact(what) ? PyList_AsTuple(what) : Py_NewRef(what);
    bool plain = kept && (PyUnicode_CheckExact(kept) || PyBytes_CheckExact(kept) ||
                          PyTuple_CheckExact(kept) || kept == Py_None);
    PyObject *key = plain ? Py_BuildValue("(sO)", event, kept) : NULL;
    if (key && notes) /* a collection in between may have run anything */
        IGNORE_RESULT(PyDict_SetItem(notes, key, Py_None)); /* what cannot be a key is left out */
    Py_XDECREF(key);
    Py_XDECREF(kept);
    PyErr_Restore(type, value, trace); /* also drops an error of ours */
}

static bool is_import_or_proc(const char *path)
{
    return strstr(path, "/__pycache__/") || strstr(path, "-packages/") ||
           !strncmp(path, "/proc/", 6);
}

static void note_read(PyObject *args)
{
    if (read_count >= READS_MAX || PyTuple_GET_SIZE(args) != 3 ||
        !PyUnicode_CheckExact(PyTuple_GET_ITEM(args, 0)))
        return;
    const char *path = PyUnicode_AsUTF8(PyTuple_GET_ITEM(args, 0));
    if (!path) {
        PyErr_Clear(); /* a record holds only UTF-8 */
        return;
    }
    /* One import would use up the limit. */
    if (is_import_or_proc(path))
        return;
    Py_ssize_t before = PyDict_GET_SIZE(notes);
    add("read", PyTuple_GET_ITEM(args, 0));
    read_count += notes && PyDict_GET_SIZE(notes) > before;
}

static int pass(const char *event, PyObject *args)
{
    bool runs = strcmp(event, "exec") == 0 && PyTuple_GET_SIZE(args) == 1;
    if (!runs && strcmp(event, "sys._getframe") != 0)
        return 0;
    PyObject *called = Py_NewRef(gate); /* it may be taken away meanwhile */
    PyObject *v = PyObject_CallOneArg(called, runs ? PyTuple_GET_ITEM(args, 0) : Py_None);
    Py_DECREF(called);
    Py_XDECREF(v);
    return v ? 0 : -1;
}

static bool concerns_files(const char *event, PyObject *args)
{
    static const char *const events[] = {
        "os.chmod",  "os.fork",         "os.forkpty",       "os.link",  "os.listdir",  "os.mkdir",
        "os.remove", "os.rename",       "os.posix_spawn",   "os.rmdir", "os.scandir",  "os.symlink",
        "os.system", "sqlite3.connect", "subprocess.Popen", "os.utime", "os.truncate",
    };
    if (strcmp(event, "open") == 0)
        return writes(args);
    for (size_t i = 0; i < sizeof events / sizeof *events; i++)
        if (strcmp(event, events[i]) == 0)
            return true;
    return false;
}

static int report_write(const char *event, PyObject *args)
{
    if (!concerns_files(event, args))
        return 0;
    PyObject *called = Py_NewRef(write_watcher); /* another thread may replace it */
    PyObject *result = PyObject_CallFunction(called, "sO", event, args);
    Py_DECREF(called);
    Py_XDECREF(result);
    return result ? 0 : -1;
}

static int report_connection(const char *event, PyObject *args)
{
    if (!host_watcher || is_muted || strcmp(event, "socket.connect") != 0)
        return 0;
    PyObject *called = Py_NewRef(host_watcher); /* another thread may replace it */
    PyObject *result = PyObject_CallObject(called, args);
    Py_DECREF(called);
    Py_XDECREF(result);
    return result ? 0 : -1;
}

static bool runs_users_module(PyObject *args)
{
    if (PyTuple_GET_SIZE(args) != 1 || !PyCode_Check(PyTuple_GET_ITEM(args, 0)))
        return false;
    PyObject *path = ((PyCodeObject *)PyTuple_GET_ITEM(args, 0))->co_filename;
    if (!PyUnicode_IS_COMPACT_ASCII(path))
        return true;
    return strstr(PyUnicode_DATA(path), ".py") && !is_import_or_proc(PyUnicode_DATA(path));
}

static bool may_concern_input(const char *event, PyObject *args)
{
    if (event[0] == 'b')
        return strcmp(event, "builtins.input") == 0;
    if (event[0] == 'e')
        return strcmp(event, "exec") == 0 && runs_users_module(args);
    if (strcmp(event, "open") != 0)
        return concerns_files(event, args);
    if (PyTuple_GET_SIZE(args) != 3 || PyLong_Check(PyTuple_GET_ITEM(args, 0)))
        return false;
    PyObject *path = PyTuple_GET_ITEM(args, 0);
    if (!PyUnicode_CheckExact(path) || !PyUnicode_IS_COMPACT_ASCII(path))
        return true;
    return !is_import_or_proc(PyUnicode_DATA(path));
}

static int report_read(const char *event, PyObject *args)
{
    if (!notes || !read_watcher || !may_concern_input(event, args))
        return 0;
    if (strcmp(event, "open") == 0 && !writes(args) && !(open_flags(args) & O_APPEND)) {
        int taken = deferred_reads_take(PyTuple_GET_ITEM(args, 0));
        if (taken || !read_watcher)
            return taken < 0 ? -1 : 0;
    }
    PyObject *called = Py_NewRef(read_watcher); /* another thread may replace it */
    PyObject *result = PyObject_CallFunction(called, "sO", event, args);
    Py_DECREF(called);
    Py_XDECREF(result);
    return result ? 0 : -1;
}

/* `subject` is a text, a syntax tree or a code object. */
static bool may_define_function(PyObject *subject)
{
    if (PyBytes_Check(subject)) {
        const char *text = PyBytes_AS_STRING(subject);
        return strstr(text, "def") || strstr(text, "lambda");
    }
    if (!PyCode_Check(subject))
        return true;
    PyObject *constants = ((PyCodeObject *)subject)->co_consts;
    for (Py_ssize_t i = 0; i < PyTuple_GET_SIZE(constants); i++)
        if (PyCode_Check(PyTuple_GET_ITEM(constants, i)))
            return true;
    return false;
}

static bool concerns_code(const char *event, PyObject *args)
{
    Py_ssize_t count = PyTuple_GET_SIZE(args);
    if (count == 3 && PyFunction_Check(PyTuple_GET_ITEM(args, 0)))
        return strcmp(event, "object.__setattr__") == 0 && PyCode_Check(PyTuple_GET_ITEM(args, 2));
    if (count == 0 || (strcmp(event, "compile") != 0 && strcmp(event, "exec") != 0))
        return false;
    return may_define_function(PyTuple_GET_ITEM(args, 0));
}

static int report_code(const char *event, PyObject *args)
{
    if (!code_watcher || !concerns_code(event, args))
        return 0;
    PyObject *caller = (PyObject *)PyEval_GetFrame();
    if (!caller)
        return 0;
    PyObject *called = Py_NewRef(code_watcher); /* another thread may replace it */
    PyObject *file = PyTuple_GET_SIZE(args) == 2 ? PyTuple_GET_ITEM(args, 1) : Py_None;
    PyObject *result =
        PyObject_CallFunctionObjArgs(called, caller, PyTuple_GET_ITEM(args, 0), file, NULL);
    Py_DECREF(called);
    Py_XDECREF(result);
    return result ? 0 : -1;
}

static void note(const char *event, PyObject *args)
{
    for (size_t i = 0; i < sizeof known / sizeof *known; i++) {
        if (strcmp(event, known[i].event) != 0)
            continue;
        int n = known[i].argument;
        if (i == 0 && !writes(args))
            note_read(args);
        else if (PyDict_GET_SIZE(notes) < NOTES_MAX + read_count && n < PyTuple_GET_SIZE(args))
            add(event, n < 0 ? Py_None : PyTuple_GET_ITEM(args, n));
        break;
    }
}

/* Called for every event, id() among them: whatever is none of ours must be out at once. */
static int hook(const char *event, PyObject *args, void *arg)
{
    (void)arg;
    if (gate && pass(event, args) < 0)
        return -1;
    if ((event[0] == 'b' || event[0] == 'e') && report_read(event, args) < 0)
        return -1;
    if (event[0] == 'c' || event[0] == 'e' || (event[0] == 'o' && event[1] == 'b'))
        return report_code(event, args);
    if ((event[0] != 'o' && event[0] != 's') || event[1] == 'y')
        return 0; /* sys.* */
    if (write_watcher && report_write(event, args) < 0)
        return -1;
    if (report_connection(event, args) < 0)
        return -1;
    if (!notes || removes_entry(event, args))
        return 0;
    note(event, args);
    return report_read(event, args);
}

/* The first one that is not None puts the hook in. */
static int put(PyObject **at, PyObject *v)
{
    static bool there;
    if (v != Py_None && !there && PySys_AddAuditHook(hook, NULL) < 0)
        return -1;
    there = there || v != Py_None;
    PyObject *before = *at;
    *at = v == Py_None ? NULL : Py_NewRef(v);
    Py_XDECREF(before);
    return 0;
}

PyObject *state_effects(PyObject *self, PyObject *into)
{
    (void)self;
    if (into != Py_None && !PyDict_CheckExact(into)) {
        PyErr_SetString(PyExc_TypeError, "a dict is wanted, or None");
        return NULL;
    }
    read_count = 0;
    return put(&notes, into) < 0 ? NULL : Py_NewRef(Py_None);
}

PyObject *state_watch_writes(PyObject *self, PyObject *function)
{
    (void)self;
    return put(&write_watcher, function) < 0 ? NULL : Py_NewRef(Py_None);
}

PyObject *state_watch_reads(PyObject *self, PyObject *function)
{
    (void)self;
    return put(&read_watcher, function) < 0 ? NULL : Py_NewRef(Py_None);
}

PyObject *state_watch_compilations(PyObject *self, PyObject *function)
{
    (void)self;
    return put(&code_watcher, function) < 0 ? NULL : Py_NewRef(Py_None);
}

PyObject *state_watch_connections(PyObject *self, PyObject *function)
{
    (void)self;
    return put(&host_watcher, function) < 0 ? NULL : Py_NewRef(Py_None);
}

PyObject *state_gate(PyObject *self, PyObject *function)
{
    (void)self;
    return put(&gate, function) < 0 ? NULL : Py_NewRef(Py_None);
}
