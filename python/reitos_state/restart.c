#include "restart.h"

#include <errno.h>
#include <fcntl.h>
#include <signal.h>
#include <stdatomic.h>
#include <stdbool.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <sys/time.h>
#include <unistd.h>

#define FAULTS 5
#define DESCRIPTORS_MAX 65536 /* that are closed one by one */

static const int faults[FAULTS] = {SIGSEGV, SIGABRT, SIGBUS, SIGFPE, SIGILL};

/* It is never freed, because another thread may be crashing. */
struct program {
    char **arguments, **environment;
    const char *folder;
    int *descriptors; /* ends with -1 */
};

static _Atomic(struct program *) prepared;
/* Set before `prepared`. */
static pid_t owner;
static sigset_t mask, ignored;
static mode_t file_mask;
static struct sigaction earlier[FAULTS];

/* The definition of os._exit(). Replacing that instead of the module's attribute also covers the
 * references that a savepoint restores, and leaves no wrapper among them. */
static PyMethodDef *exit_method;
static PyCFunction plain_exit;

/* Undoes what execve() would keep of the loaded state. It makes only system calls. */
static void reset_process(const struct program *program)
{
    static const int timers[] = {ITIMER_REAL, ITIMER_VIRTUAL, ITIMER_PROF};
    for (size_t i = 0; i < sizeof timers / sizeof *timers; i++)
        setitimer(timers[i], &(struct itimerval){0}, NULL);
    for (int fd = STDERR_FILENO + 1; fd < DESCRIPTORS_MAX; fd++)
        fcntl(fd, F_SETFD, FD_CLOEXEC);
    for (const int *fd = program->descriptors; *fd >= 0; fd++)
        fcntl(*fd, F_SETFD, 0);
    for (int number = 1; number < NSIG; number++)
        signal(number, sigismember(&ignored, number) == 1 ? SIG_IGN : SIG_DFL);
    umask(file_mask);
    pthread_sigmask(SIG_SETMASK, &mask, NULL);
}

/* Returns if nothing is prepared, or with errno set. */
static void restart(void)
{
    const struct program *program = prepared;
    errno = EINVAL;
    if (!program || getpid() != owner || chdir(program->folder) < 0)
        return;
    reset_process(program);
    execve(program->arguments[0], program->arguments, program->environment);
}

static void on_fault(int number)
{
    restart();
    for (size_t i = 0; i < FAULTS; i++)
        if (faults[i] == number)
            sigaction(number, &earlier[i], NULL);
    raise(number);
}

static PyObject *on_python_exit(PyObject *module, PyObject *const *args, Py_ssize_t count,
                                PyObject *names)
{
    typedef PyObject *(*fast_call)(PyObject *, PyObject *const *, Py_ssize_t, PyObject *);
    restart();
    return ((fast_call)(void (*)(void))plain_exit)(module, args, count, names);
}

static int intercept_python_exit(void)
{
    PyObject *posix = PyImport_ImportModule("posix");
    PyObject *function = posix ? PyObject_GetAttrString(posix, "_exit") : NULL;
    Py_XDECREF(posix);
    if (!function)
        return -1;
    if (PyCFunction_Check(function) &&
        PyCFunction_GET_FLAGS(function) == (METH_FASTCALL | METH_KEYWORDS)) {
        exit_method = ((PyCFunctionObject *)function)->m_ml;
        plain_exit = exit_method->ml_meth;
        exit_method->ml_meth = (PyCFunction)(void (*)(void))on_python_exit;
    }
    Py_DECREF(function);
    return 0;
}

static int install(void)
{
    if (intercept_python_exit() < 0)
        return -1;
    if (!owner)
        atexit(restart);
    owner = getpid();
    file_mask = umask(0);
    umask(file_mask);
    pthread_sigmask(SIG_BLOCK, NULL, &mask);
    sigemptyset(&ignored);
    for (int number = 1; number < NSIG; number++) {
        struct sigaction current;
        if (sigaction(number, NULL, &current) == 0 && current.sa_handler == SIG_IGN)
            sigaddset(&ignored, number);
    }
    struct sigaction action = {.sa_handler = on_fault, .sa_flags = (int)(SA_NODEFER | SA_ONSTACK)};
    for (size_t i = 0; i < FAULTS; i++)
        sigaction(faults[i], &action, &earlier[i]);
    return 0;
}

/* Fills `ret`, which has room for them, with the contents of a list of bytes. */
static bool read_words(PyObject *list, char **ret)
{
    for (Py_ssize_t i = 0; i < PyList_GET_SIZE(list); i++)
        if (PyBytes_AsStringAndSize(PyList_GET_ITEM(list, i), &ret[i], NULL) < 0)
            return false;
    return true;
}

static bool read_descriptors(PyObject *list, int *ret)
{
    for (Py_ssize_t i = 0; i < PyList_GET_SIZE(list); i++)
        if ((*ret++ = PyObject_AsFileDescriptor(PyList_GET_ITEM(list, i))) < 0)
            return false;
    *ret = -1;
    return true;
}

PyObject *state_prepare_restart(PyObject *self, PyObject *args)
{
    PyObject *arguments, *environment, *descriptors;
    const char *folder;
    (void)self;
    if (!PyArg_ParseTuple(args, "O!O!yO!", &PyList_Type, &arguments, &PyList_Type, &environment,
                          &folder, &PyList_Type, &descriptors))
        return NULL;
    size_t argument_slots = (size_t)PyList_GET_SIZE(arguments) + 1;
    size_t word_slots = argument_slots + (size_t)PyList_GET_SIZE(environment) + 1;
    size_t descriptor_slots = (size_t)PyList_GET_SIZE(descriptors) + 1;
    struct program *program = PyMem_RawCalloc(1, sizeof *program + word_slots * sizeof(char *) +
                                                     descriptor_slots * sizeof(int));
    if (!program)
        return PyErr_NoMemory();
    char **words = (char **)(program + 1);
    *program = (struct program){words, words + argument_slots, folder, (int *)(words + word_slots)};
    if (!read_words(arguments, program->arguments) ||
        !read_words(environment, program->environment) ||
        !read_descriptors(descriptors, program->descriptors) || (!prepared && install() < 0)) {
        PyMem_RawFree(program);
        return NULL;
    }
    Py_INCREF(args); /* it owns the words */
    prepared = program;
    Py_RETURN_NONE;
}

PyObject *state_cancel_restart(PyObject *self, PyObject *unused)
{
    (void)self, (void)unused;
    if (!atomic_exchange(&prepared, NULL))
        Py_RETURN_NONE;
    if (exit_method)
        exit_method->ml_meth = plain_exit;
    for (size_t i = 0; i < FAULTS; i++) {
        struct sigaction current; /* a library's later handler stays, and may pass signals on */
        if (sigaction(faults[i], NULL, &current) == 0 && current.sa_handler == on_fault)
            sigaction(faults[i], &earlier[i], NULL);
    }
    Py_RETURN_NONE;
}

PyObject *state_restart(PyObject *self, PyObject *unused)
{
    (void)self, (void)unused;
    restart();
    return PyErr_SetFromErrno(PyExc_OSError);
}
