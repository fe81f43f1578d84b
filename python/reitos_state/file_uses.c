#include "file_uses.h"

#include <fcntl.h>
#include <sys/shm.h>
#include <sys/stat.h>

#include "frames.h"
#include "open_hooks.h"
#include "use_log.h"

static pid_t owner;
static struct use_log *own_log, *workers_log; /* never unmapped, since any thread may be writing */
static int segment = -1;                      /* of workers_log */
static int worker_origin;                     /* of this worker, or of the owner's next ones */
static PyObject *callback, *unrecorded_packages;
static atomic_bool is_watching, is_callback_due;

/* ---- reporting ---- */

enum file_use file_use_of_flags(int flags)
{
    if (flags & O_APPEND)
        return USE_APPEND;
    if (flags & (O_WRONLY | O_TRUNC | O_EXCL))
        return USE_WRITE;
    return flags & O_RDWR ? USE_CONNECT : USE_READ;
}

static int run_callback(void *unused)
{
    (void)unused;
    is_callback_due = false;
    if (!is_watching || getpid() != owner)
        return 0;
    PyObject *called = Py_NewRef(callback);
    PyObject *result = frames_call_pending(called);
    Py_DECREF(called);
    Py_XDECREF(result);
    return result ? 0 : -1;
}

static bool is_never_data(const char *path)
{
    if (!strncmp(path, "/proc/", 6) || !strncmp(path, "/sys/", 5))
        return true;
    return strstr(path, "-packages/") || strstr(path, "/__pycache__/");
}

static bool make_absolute(int folder, const char *path, char ret[PATH_MAX])
{
    ssize_t length = 0;
    if (path[0] != '/' && folder == AT_FDCWD) {
        length = getcwd(ret, PATH_MAX) ? (ssize_t)strlen(ret) : -1;
    } else if (path[0] != '/') {
        char link[32];
        snprintf(link, sizeof link, "/proc/self/fd/%d", folder);
        length = readlink(link, ret, PATH_MAX);
    }
    if (length < 0 || (size_t)length + strlen(path) + 2 > PATH_MAX)
        return false;
    if (length > 1)
        ret[length++] = '/';
    memcpy(ret + length, path, strlen(path) + 1);
    return true;
}

/* Adds the size and time to an entry. Returns false for a device, a pipe or the like. */
static bool examine(struct use_entry *entry, const char *path, int fd)
{
    struct stat status;
    if (entry->use == USE_WRITE || entry->use == USE_START)
        return true;
    if ((fd < 0 ? stat(path, &status) : fstat(fd, &status)) < 0)
        return true;
    entry->size = status.st_size;
    entry->mtime_ns =
        (int64_t)((uint64_t)status.st_mtim.tv_sec * 1000000000 + (uint64_t)status.st_mtim.tv_nsec);
    return entry->use == USE_LIST || S_ISREG(status.st_mode);
}

static void report(enum file_use use, int folder, const char *path, int fd)
{
    struct use_entry entry = {.size = -1, .pid = getpid(), .use = (int32_t)use};
    bool is_worker = entry.pid != owner;
    if (is_worker ? !workers_log : !is_watching)
        return;
    if (is_worker && use == USE_READ && workers_log->is_muted[worker_origin])
        return;
    char whole[PATH_MAX];
    if (use != USE_START) {
        if (is_never_data(path) || !make_absolute(folder, path, whole))
            return;
        path = whole;
    }
    entry.length = (int32_t)strnlen(path, PATH_MAX);
    if (is_worker) {
        entry.origin = worker_origin;
        if (!use_log_repeats(workers_log, entry, path) && examine(&entry, path, fd))
            use_log_add(workers_log, entry, path);
    } else if (examine(&entry, path, fd)) {
        use_log_add(own_log, entry, path);
        if (!Py_IsInitialized() || atomic_exchange(&is_callback_due, true))
            return;
        if (Py_AddPendingCall(run_callback, NULL) < 0) /* the next report or savepoint reads it */
            is_callback_due = false;
    }
}

void file_uses_report(enum file_use use, int folder, const char *path, int fd)
{
    int error = errno;
    report(use, folder, path, fd);
    errno = error;
}

/* ---- a worker's Python code ---- */

static bool is_caller_unrecorded(void)
{
    PyObject *globals = PyEval_GetGlobals();
    PyObject *name = globals ? PyDict_GetItemString(globals, "__name__") : NULL;
    const char *text = name ? PyUnicode_AsUTF8(name) : NULL;
    if (!text)
        return false;
    PyObject *package = PyUnicode_FromStringAndSize(text, (Py_ssize_t)strcspn(text, "."));
    bool is_unrecorded = package && PySet_Contains(unrecorded_packages, package) > 0;
    Py_XDECREF(package);
    return is_unrecorded;
}

static void report_argument(enum file_use use, PyObject *args, Py_ssize_t index)
{
    if (getpid() == owner || index >= PyTuple_GET_SIZE(args))
        return;
    PyObject *path = NULL;
    if (PyUnicode_FSConverter(PyTuple_GET_ITEM(args, index), &path) && !is_caller_unrecorded())
        file_uses_report(use, AT_FDCWD, PyBytes_AS_STRING(path), -1);
    Py_XDECREF(path);
    PyErr_Clear(); /* the argument is a descriptor, or the call itself will refuse it */
}

static int on_audit_event(const char *event, PyObject *args, void *unused)
{
    (void)unused;
    if (event[0] == 'c' && !strcmp(event, "ctypes.dlsym"))
        open_hooks_refresh();
    if (!workers_log || (event[0] != 'o' && event[0] != 's') || event[1] == 'y' || event[1] == 'b')
        return 0; /* the frequent events: builtins.*, sys.* and object.* */
    if (!strcmp(event, "open") && PyTuple_GET_SIZE(args) == 3) {
        int overflow;
        PyObject *flags = PyTuple_GET_ITEM(args, 2);
        long value = PyLong_Check(flags) ? PyLong_AsLongAndOverflow(flags, &overflow) : 0;
        report_argument(value & O_RDWR ? USE_WRITE : file_use_of_flags((int)value), args, 0);
    } else if (!strcmp(event, "os.listdir") || !strcmp(event, "os.scandir")) {
        report_argument(USE_LIST, args, 0);
    } else if (!strcmp(event, "os.rename")) {
        report_argument(USE_WRITE, args, 1);
    } else if (!strcmp(event, "sqlite3.connect")) {
        report_argument(USE_CONNECT, args, 0);
    } else if (!strcmp(event, "subprocess.Popen") || !strcmp(event, "os.system") ||
               !strcmp(event, "os.posix_spawn")) {
        report_argument(USE_START, args, 0);
    }
    return 0;
}

/* ---- the module ---- */

static PyObject *install_hooks(PyObject *packages)
{
    bool is_first = !unrecorded_packages;
    Py_XSETREF(unrecorded_packages, Py_NewRef(packages));
    if (is_first && PySys_AddAuditHook(on_audit_event, NULL) < 0)
        return NULL;
    open_hooks_refresh();
    Py_RETURN_NONE;
}

static PyObject *watch_uses(PyObject *module, PyObject *args)
{
    (void)module;
    PyObject *function, *packages;
    if (!PyArg_ParseTuple(args, "OO!", &function, &PyFrozenSet_Type, &packages))
        return NULL;
    is_watching = false;
    if (function == Py_None)
        Py_RETURN_NONE;
    if (owner != getpid()) { /* a worker that becomes a rank leaves its parent's logs */
        own_log = use_log_new(NULL);
        if (!own_log)
            return PyErr_SetFromErrno(PyExc_OSError);
        owner = getpid();
        workers_log = NULL;
        is_callback_due = false;
    }
    use_log_reset(own_log);
    if (workers_log)
        use_log_reset(workers_log);
    Py_XSETREF(callback, Py_NewRef(function));
    is_watching = true;
    return install_hooks(packages);
}

static PyObject *take_uses(PyObject *module, PyObject *of_workers)
{
    (void)module;
    struct use_log *log = of_workers == Py_True ? workers_log : own_log;
    return log && owner == getpid() ? use_log_take(log) : PyList_New(0);
}

static PyObject *expect_worker(PyObject *module, PyObject *args)
{
    (void)module;
    unsigned origin;
    if (!PyArg_ParseTuple(args, "I", &origin))
        return NULL;
    if (!workers_log)
        workers_log = use_log_new(&segment);
    if (!workers_log)
        return PyErr_SetFromErrno(PyExc_OSError);
    worker_origin = (int)(origin % USE_ORIGINS);
    return PyLong_FromLong(segment);
}

static PyObject *mute_workers(PyObject *module, PyObject *args)
{
    (void)module;
    unsigned origin;
    if (!PyArg_ParseTuple(args, "I", &origin))
        return NULL;
    if (workers_log)
        workers_log->is_muted[origin % USE_ORIGINS] = true;
    Py_RETURN_NONE;
}

static PyObject *join_owner(PyObject *module, PyObject *args)
{
    (void)module;
    int id;
    unsigned origin;
    PyObject *packages;
    if (!PyArg_ParseTuple(args, "iIO!", &id, &origin, &PyFrozenSet_Type, &packages))
        return NULL;
    struct shmid_ds status;
    if (owner == getpid()) /* a rank, which records for itself */
        Py_RETURN_NONE;
    if (shmctl(id, IPC_STAT, &status) < 0 || status.shm_segsz != sizeof *workers_log)
        Py_RETURN_NONE; /* the owner has ended, or has no segment */
    void *memory = shmat(id, NULL, 0);
    if (memory == (void *)-1)
        return PyErr_SetFromErrno(PyExc_OSError);
    worker_origin = (int)(origin % USE_ORIGINS);
    workers_log = memory;
    return install_hooks(packages);
}

static PyObject *hook_and_call(PyObject *function, PyObject *argument)
{
    open_hooks_refresh();
    return PyObject_CallOneArg(function, argument);
}

static PyObject *hooking(PyObject *module, PyObject *function)
{
    (void)module;
    static PyMethodDef wrapper = {"exec_dynamic", hook_and_call, METH_O, NULL};
    return PyCFunction_New(&wrapper, function);
}

static PyObject *lead_changes_to(PyObject *Py_UNUSED(module), PyObject *handle)
{
    void *library = PyLong_AsVoidPtr(handle);
    if (PyErr_Occurred())
        return NULL;
    open_hooks_lead_to(library);
    Py_RETURN_NONE;
}

static PyMethodDef functions[] = {
    {"watch_uses", watch_uses, METH_VARARGS, "see file_uses.h"},
    {"take_uses", take_uses, METH_O, "see file_uses.h"},
    {"expect_worker", expect_worker, METH_VARARGS, "see file_uses.h"},
    {"mute_workers", mute_workers, METH_VARARGS, "see file_uses.h"},
    {"join_owner", join_owner, METH_VARARGS, "see file_uses.h"},
    {"hooking", hooking, METH_O, "see file_uses.h"},
    {"lead_changes_to", lead_changes_to, METH_O, "see file_uses.h"},
    {0},
};

int file_uses_register(PyObject *module)
{
    if (PyModule_AddIntConstant(module, "USE_ORIGINS", USE_ORIGINS) < 0)
        return -1;
    return PyModule_AddFunctions(module, functions);
}

PyMODINIT_FUNC PyInit__file_uses(void);
PyMODINIT_FUNC PyInit__file_uses(void)
{
    static PyModuleDef definition = {PyModuleDef_HEAD_INIT, .m_name = "_file_uses",
                                     .m_methods = functions};
    return PyModuleDef_Init(&definition);
}
