#include "raw_descriptors.h"

#include <fcntl.h>
#include <frameobject.h>
#include <stdbool.h>
#include <sys/stat.h>
#include <unistd.h>

#define FAST (METH_FASTCALL | METH_KEYWORDS)

typedef PyObject *(*fast_call)(PyObject *, PyObject *const *, Py_ssize_t, PyObject *);

static PyObject *records, *shown, *name_key;

/* These modules return the descriptor to their own caller. */
static bool passes_it_on(PyObject *name)
{
    return PyUnicode_CompareWithASCIIString(name, "tempfile") == 0 ||
           PyUnicode_CompareWithASCIIString(name, "pty") == 0;
}

/* Returns a new reference to the name of the module, which is empty if it is unknown. */
static PyObject *find_caller(void)
{
    PyObject *own_globals = PyEval_GetGlobals();
    PyObject *own = own_globals ? PyDict_GetItem(own_globals, name_key) : NULL;
    if (own && PyUnicode_CheckExact(own) && !passes_it_on(own))
        return Py_NewRef(
            own); /* without creating frame objects, which takes longer than the call */
    PyFrameObject *frame = PyThreadState_GetFrame(PyThreadState_Get());
    PyObject *caller = NULL;
    while (frame && !caller) {
        PyObject *globals = PyObject_GetAttrString((PyObject *)frame, "f_globals");
        PyObject *name = globals ? PyDict_GetItem(globals, name_key) : NULL;
        if (!name || !PyUnicode_CheckExact(name))
            caller = PyUnicode_FromString("");
        else if (!passes_it_on(name))
            caller = Py_NewRef(name);
        Py_XDECREF(globals);
        Py_SETREF(frame, PyFrame_GetBack(frame));
    }
    Py_XDECREF(frame);
    return caller ? caller : PyUnicode_FromString("");
}

/* A lack of memory only loses the record, because the user's call has succeeded. */
static void record(PyObject *number)
{
    int fd = (int)PyLong_AsLong(number);
    struct stat st;
    if (fd >= 0 && fstat(fd, &st) == 0) {
        PyObject *entry =
            Py_BuildValue("KKiN", (unsigned long long)st.st_dev, (unsigned long long)st.st_ino,
                          fcntl(fd, F_GETFL) & O_ACCMODE, find_caller());
        if (entry)
            PyDict_SetItem(records, number, entry);
        Py_XDECREF(entry);
    }
    PyErr_Clear();
}

/* `result` is a number, a pair of them, or NULL. */
static PyObject *recorded(PyObject *result)
{
    if (result && PyTuple_Check(result)) {
        for (Py_ssize_t i = 0; i < PyTuple_GET_SIZE(result); i++)
            record(PyTuple_GET_ITEM(result, i));
    } else if (result) {
        record(result);
    }
    return result;
}

#define PLAIN_HOOK(name)                                             \
    static PyCFunction plain_##name;                                 \
    static PyObject *on_##name(PyObject *module, PyObject *argument) \
    {                                                                \
        return recorded(plain_##name(module, argument));             \
    }

#define FAST_HOOK(name)                                                                         \
    static PyCFunction plain_##name;                                                            \
    static PyObject *on_##name(PyObject *module, PyObject *const *args, Py_ssize_t count,       \
                               PyObject *names)                                                 \
    {                                                                                           \
        return recorded(((fast_call)(void (*)(void))plain_##name)(module, args, count, names)); \
    }

PLAIN_HOOK(dup)
PLAIN_HOOK(openpty)
PLAIN_HOOK(pipe)
PLAIN_HOOK(pipe2)
FAST_HOOK(dup2)
FAST_HOOK(eventfd)
FAST_HOOK(memfd_create)
FAST_HOOK(open)
FAST_HOOK(pidfd_open)

static PyObject *kept;
static pid_t keeper;

/* Whether `number` is still the descriptor that keep_descriptors() was told of. */
static bool is_kept(PyObject *number)
{
    PyObject *entry = kept ? PyDict_GetItem(kept, number) : NULL;
    unsigned long long device, inode;
    struct stat st;
    if (!entry || getpid() != keeper || fstat((int)PyLong_AsLong(number), &st) < 0)
        return false;
    return PyArg_ParseTuple(entry, "KK", &device, &inode) && st.st_dev == device &&
           st.st_ino == inode;
}

PyObject *state_keep_descriptors(PyObject *self, PyObject *table)
{
    (void)self;
    Py_XSETREF(kept, Py_NewRef(table));
    keeper = getpid();
    Py_RETURN_NONE;
}

static PyCFunction plain_close;

/* It forgets the number first, because another thread may get it during the call. */
static PyObject *on_close(PyObject *module, PyObject *const *args, Py_ssize_t count,
                          PyObject *names)
{
    if (count == 1 && PyLong_CheckExact(args[0]) && is_kept(args[0]))
        Py_RETURN_NONE;
    if (count == 1 && PyLong_CheckExact(args[0]) && PyDict_Contains(records, args[0]) == 1)
        PyDict_DelItem(records, args[0]);
    return ((fast_call)(void (*)(void))plain_close)(module, args, count, names);
}

/* As record(). numpy.load() asks for the number twice for each file. */
static void record_shown(PyObject *number)
{
    struct stat st;
    if (fstat((int)PyLong_AsLong(number), &st) == 0) {
        PyObject *entry =
            Py_BuildValue("KK", (unsigned long long)st.st_dev, (unsigned long long)st.st_ino);
        if (entry)
            PyDict_SetItem(shown, number, entry);
        Py_XDECREF(entry);
    }
    PyErr_Clear();
}

static PyCFunction plain_fileno;

static PyObject *on_fileno(PyObject *file, PyObject *unused)
{
    PyObject *number = plain_fileno(file, unused);
    if (!number)
        return NULL;
    PyObject *caller = find_caller();
    const char *name = caller ? PyUnicode_AsUTF8(caller) : NULL;
    PyErr_Clear(); /* as in record() */
    if (name && strncmp(name, "reitos.", strlen("reitos.")) != 0)
        record_shown(number);
    Py_XDECREF(caller);
    return number;
}

#define HOOK(name, flags) #name, flags, (void (*)(void))on_##name, &plain_##name

static const struct hook {
    const char *name;
    int flags;
    void (*replacement)(void);
    PyCFunction *plain;
} hooks[] = {
    {HOOK(close, FAST)},          {HOOK(dup, METH_O)},         {HOOK(dup2, FAST)},
    {HOOK(eventfd, FAST)},        {HOOK(memfd_create, FAST)},  {HOOK(open, FAST)},
    {HOOK(openpty, METH_NOARGS)}, {HOOK(pidfd_open, FAST)},    {HOOK(pipe, METH_NOARGS)},
    {HOOK(pipe2, METH_O)},        {HOOK(fileno, METH_NOARGS)},
};

static void hook_if_listed(PyMethodDef *method)
{
    for (size_t i = 0; i < sizeof hooks / sizeof *hooks; i++) {
        if (strcmp(method->ml_name, hooks[i].name) == 0 && method->ml_flags == hooks[i].flags) {
            *hooks[i].plain = method->ml_meth;
            method->ml_meth = (PyCFunction)hooks[i].replacement;
        }
    }
}

/* It searches a table of definitions, because a program may have replaced an attribute. */
static void install(PyMethodDef *methods)
{
    for (PyMethodDef *method = methods; method && method->ml_name; method++)
        hook_if_listed(method);
}

static int install_all(void)
{
    PyObject *posix = PyImport_ImportModule("posix");
    PyModuleDef *definition = posix ? PyModule_GetDef(posix) : NULL;
    Py_XDECREF(posix);
    PyObject *io = definition ? PyImport_ImportModule("_io") : NULL;
    PyObject *file_type = io ? PyObject_GetAttrString(io, "FileIO") : NULL;
    Py_XDECREF(io);
    name_key = file_type ? PyUnicode_InternFromString("__name__") : NULL;
    shown = name_key ? PyDict_New() : NULL;
    records = shown ? PyDict_New() : NULL;
    if (records) {
        install(definition->m_methods);
        install(PyType_Check(file_type) ? ((PyTypeObject *)file_type)->tp_methods : NULL);
    }
    Py_XDECREF(file_type);
    return records ? 0 : -1;
}

PyObject *state_watch_raw_descriptors(PyObject *self, PyObject *unused)
{
    (void)self;
    (void)unused;
    if (!records && install_all() < 0)
        return NULL;
    return PyTuple_Pack(2, records, shown);
}
