#include "deferred_reads.h" /* first, for Python.h */

#include <frameobject.h>
#include <stdbool.h>
#include <sys/stat.h>
#include <unistd.h>

#include "frames.h"

#define DEPTH_MAX 200 /* as in sites.py */
#define FIRST_SITE 2  /* in an entry of the log */

static PyObject *rules, *log_of_reads, *has_repeated;
static Py_ssize_t entries_max;
static pid_t owner; /* a forked worker has a log of its own (file_uses.h) */

static PyObject *stack_key(PyObject *Py_UNUSED(module), PyObject *innermost)
{
    if (innermost != Py_None && !PyFrame_Check(innermost))
        return PyErr_Format(PyExc_TypeError, "a frame is required, or None");
    uintptr_t places[2 * DEPTH_MAX];
    size_t count = 0;
    PyFrameObject *frame = innermost == Py_None ? NULL : (PyFrameObject *)Py_NewRef(innermost);
    while (frame && count < 2 * DEPTH_MAX) {
        PyCodeObject *code = PyFrame_GetCode(frame);
        places[count++] = (uintptr_t)code;
        places[count++] = (uintptr_t)frames_current_offset(frame);
        Py_DECREF(code);
        Py_SETREF(frame, PyFrame_GetBack(frame));
    }
    Py_XDECREF(frame);
    if (PyErr_Occurred())
        return NULL;
    return PyBytes_FromStringAndSize((const char *)places, (Py_ssize_t)(count * sizeof *places));
}

/* Does what os.path.abspath() does. Returns false if that fails, and for a path that starts with
 * two slashes, which Python treats specially. */
static bool make_absolute(const char *path, char ret[PATH_MAX])
{
    ret[0] = '\0';
    if (path[0] == '/' ? path[1] == '/' : !getcwd(ret, PATH_MAX))
        return false;
    size_t length = strcmp(ret, "/") == 0 ? 0 : strlen(ret);
    for (size_t size; *path; path += size + (path[size] == '/')) {
        size = strcspn(path, "/");
        if (size == 2 && path[0] == '.' && path[1] == '.') {
            const char *slash = memrchr(ret, '/', length);
            length = slash ? (size_t)(slash - ret) : 0;
        } else if (size > 1 || (size == 1 && path[0] != '.')) {
            if (length + size + 2 > PATH_MAX)
                return false;
            ret[length] = '/';
            memcpy(ret + length + 1, path, size);
            length += size + 1;
        }
    }
    ret[length] = '\0';
    return length > 0;
}

/* Returns whether the file's name, from its last dot on, is one of the bytes in `suffixes`. */
static bool has_suffix(const char *absolute, PyObject *suffixes)
{
    const char *name = strrchr(absolute, '/') + 1;
    const char *dot = strrchr(name, '.');
    if (name[0] == '.') /* .env.local is a settings file, whatever its suffix */
        return false;
    for (Py_ssize_t i = 0; i < PyTuple_GET_SIZE(suffixes); i++) {
        PyObject *suffix = PyTuple_GET_ITEM(suffixes, i);
        if (PyBytes_Check(suffix) && strcmp(dot ? dot : "", PyBytes_AS_STRING(suffix)) == 0)
            return true;
    }
    return false;
}

static int add_site(PyObject *entry, PyObject *site)
{
    if (!PyList_Check(entry))
        return 0;
    for (Py_ssize_t i = FIRST_SITE; i < PyList_GET_SIZE(entry); i++)
        if (PyList_GET_ITEM(entry, i) == site)
            return PyObject_SetAttr(site, has_repeated, Py_True) < 0 ? -1 : 1;
    return PyList_Append(entry, site) < 0 ? -1 : 1;
}

static int add_entry(PyObject *key, const char *absolute, PyObject *site)
{
    if (PyDict_GET_SIZE(log_of_reads) >= entries_max || getpid() != owner)
        return 0;
    struct stat status;
    PyThreadState *thread = PyEval_SaveThread(); /* a network file system may take long */
    int rc = stat(absolute, &status);
    PyEval_RestoreThread(thread);
    long long mtime_ns;
    if (rc < 0 || !S_ISREG(status.st_mode) ||
        __builtin_mul_overflow(status.st_mtim.tv_sec, 1000000000LL, &mtime_ns) ||
        __builtin_add_overflow(mtime_ns, status.st_mtim.tv_nsec, &mtime_ns))
        return 0;
    PyObject *entry = Py_BuildValue("[LLO]", (long long)status.st_size, mtime_ns, site);
    if (!entry)
        return -1;
    PyObject_GC_UnTrack(entry); /* it is in no cycle, so the program's collections can skip it */
    rc = PyDict_SetItem(log_of_reads, key, entry);
    Py_DECREF(entry);
    return rc < 0 ? -1 : 1;
}

static int apply_rule(PyObject *rule, const char *path)
{
    PyObject *site, *suffixes;
    if (!PyArg_ParseTuple(rule, "OO!", &site, &PyTuple_Type, &suffixes))
        return -1;
    char absolute[PATH_MAX];
    if (!make_absolute(path, absolute) || !has_suffix(absolute, suffixes))
        return 0;
    PyObject *key = PyUnicode_DecodeFSDefault(absolute);
    if (!key)
        return -1;
    PyObject *entry = PyDict_GetItem(log_of_reads, key);
    int rc = entry ? add_site(entry, site) : add_entry(key, absolute, site);
    Py_DECREF(key);
    return rc;
}

int deferred_reads_take(PyObject *path)
{
    if (!rules || PyDict_GET_SIZE(rules) == 0 || !PyEval_GetFrame())
        return 0;
    PyObject *key = stack_key(NULL, (PyObject *)PyEval_GetFrame());
    if (!key)
        return -1;
    PyObject *rule = PyDict_GetItem(rules, key);
    Py_DECREF(key);
    if (!rule || rule == Py_None)
        return rule != NULL;
    if (!PyUnicode_CheckExact(path) && !PyBytes_CheckExact(path))
        return 0;
    Py_INCREF(rule); /* another thread may replace it during stat() */
    PyObject *encoded = NULL;
    int rc = 0;
    if (PyUnicode_FSConverter(path, &encoded))
        rc = apply_rule(rule, PyBytes_AS_STRING(encoded));
    else
        PyErr_Clear(); /* the call itself refuses the path */
    Py_XDECREF(encoded);
    Py_DECREF(rule);
    return rc;
}

static PyObject *defer_reads(PyObject *Py_UNUSED(module), PyObject *args)
{
    PyObject *new_rules, *new_log;
    if (!PyArg_ParseTuple(args, "O!O!n", &PyDict_Type, &new_rules, &PyDict_Type, &new_log,
                          &entries_max))
        return NULL;
    owner = getpid();
    Py_XSETREF(log_of_reads, Py_NewRef(new_log));
    Py_XSETREF(rules, Py_NewRef(new_rules));
    Py_RETURN_NONE;
}

int deferred_reads_register(PyObject *module)
{
    static PyMethodDef functions[] = {
        {"stack_key", stack_key, METH_O, "See deferred_reads.h."},
        {"defer_reads", defer_reads, METH_VARARGS, "See deferred_reads.h."},
        {0},
    };
    has_repeated = PyUnicode_InternFromString("has_repeated");
    if (!has_repeated)
        return -1;
    return PyModule_AddFunctions(module, functions);
}
