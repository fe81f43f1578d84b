/* The user's code must not meet our programs in wait() or in a handler of SIGCHLD. A clone without
 * an exit signal is hidden from both, but exec() gives it that signal again. So such a clone only
 * starts the program and exits, and init or the nearest subreaper adopts the program.
 *
 * The clone shares our memory while the calling thread is suspended, as after vfork(). No page
 * table is copied, and no fork handler runs. */
#include "detached.h"

#include <errno.h>
#include <fcntl.h>
#include <sched.h>
#include <signal.h>
#include <sys/syscall.h>
#include <unistd.h>

#define STACK_BYTES ((size_t)256 << 10)
#define FILES_MAX 512

struct launch {
    char **arguments;
    char **environment;
    int files[FILES_MAX]; /* that the program inherits */
    Py_ssize_t file_count;
    char *stacks; /* the clone's, and then the program's */
    pid_t pid;
    int error;
};

static int run_program(void *arg)
{
    struct launch *launch = arg;
    int null = open("/dev/null", O_RDWR);
    int failed = null < 0 || setsid() < 0;
    for (int fd = 0; !failed && fd <= STDERR_FILENO; fd++)
        failed = dup2(null, fd) < 0;
    for (Py_ssize_t i = 0; !failed && i < launch->file_count; i++)
        failed = fcntl(launch->files[i], F_SETFD, 0) < 0;
    if (!failed)
        execve(launch->arguments[0], launch->arguments, launch->environment);
    launch->error = errno;
    return 1;
}

static int run_clone(void *arg)
{
    struct launch *launch = arg;
    launch->pid = clone(run_program, launch->stacks + 2 * STACK_BYTES,
                        CLONE_VM | CLONE_VFORK | SIGCHLD, launch);
    if (launch->pid < 0)
        launch->error = errno;
    return 0;
}

/* Returns the program's ID, or NULL with an exception. */
static PyObject *start(struct launch *launch)
{
    launch->stacks = PyMem_Malloc(2 * STACK_BYTES);
    if (!launch->stacks)
        return PyErr_NoMemory();
    sigset_t all, before;
    sigfillset(&all);
    pthread_sigmask(SIG_SETMASK, &all, &before); /* our handlers must not run in the clones */
    pid_t between = clone(run_clone, launch->stacks + STACK_BYTES, CLONE_VM | CLONE_VFORK, launch);
    if (between < 0)
        launch->error = errno;
    else
        syscall(SYS_wait4, between, NULL, __WCLONE, NULL); /* it is exiting already */
    pthread_sigmask(SIG_SETMASK, &before, NULL);
    PyMem_Free(launch->stacks);
    if (!launch->error && launch->pid > 0)
        return PyLong_FromLong(launch->pid);
    errno = launch->error ? launch->error : ECHILD;
    return PyErr_SetFromErrno(PyExc_OSError);
}

/* Returns an array for exec() that borrows the bytes in a tuple, or NULL with an exception. */
static char **borrow_strings(PyObject *tuple)
{
    char **strings = PyMem_Calloc((size_t)PyTuple_GET_SIZE(tuple) + 1, sizeof *strings);
    if (!strings) {
        PyErr_NoMemory();
        return NULL;
    }
    for (Py_ssize_t i = 0; i < PyTuple_GET_SIZE(tuple); i++) {
        if (PyBytes_AsStringAndSize(PyTuple_GET_ITEM(tuple, i), &strings[i], NULL) < 0) {
            PyMem_Free(strings);
            return NULL;
        }
    }
    return strings;
}

static PyObject *spawn_detached(PyObject *module, PyObject *args)
{
    (void)module;
    PyObject *arguments, *environment, *files;
    if (!PyArg_ParseTuple(args, "O!O!O!", &PyTuple_Type, &arguments, &PyTuple_Type, &environment,
                          &PyTuple_Type, &files))
        return NULL;
    struct launch launch = {.file_count = PyTuple_GET_SIZE(files)};
    if (PyTuple_GET_SIZE(arguments) == 0 || launch.file_count > FILES_MAX)
        return PyErr_Format(PyExc_ValueError, "it takes a program and up to %d files", FILES_MAX);
    for (Py_ssize_t i = 0; i < launch.file_count; i++) {
        launch.files[i] = PyObject_AsFileDescriptor(PyTuple_GET_ITEM(files, i));
        if (launch.files[i] < 0)
            return NULL;
    }
    launch.arguments = borrow_strings(arguments);
    if (!launch.arguments)
        return NULL;
    launch.environment = borrow_strings(environment);
    PyObject *pid = launch.environment ? start(&launch) : NULL;
    PyMem_Free(launch.arguments);
    PyMem_Free(launch.environment);
    return pid;
}

int detached_register(PyObject *module)
{
    static PyMethodDef methods[] = {
        {"spawn_detached", spawn_detached, METH_VARARGS,
         "spawn_detached(arguments, environment, descriptors) -> process ID\n\n"
         "All are tuples, the first two of bytes. The program starts in a new session, with all "
         "signals blocked and /dev/null as its standard streams."},
        {0},
    };
    return PyModule_AddFunctions(module, methods);
}
