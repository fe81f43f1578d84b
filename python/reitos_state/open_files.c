#include "open_files.h"

#include <dirent.h>
#include <errno.h>
#include <stdlib.h>
#include <sys/stat.h>

#define DESCRIPTORS "/proc/self/fd"

/* Returns the next descriptor of a regular file. Otherwise -1, with errno 0 at the folder's end. */
static int next_regular(DIR *folder)
{
    for (;;) {
        errno = 0;
        const struct dirent *entry = readdir(folder);
        if (!entry)
            return -1;
        if (entry->d_name[0] == '.')
            continue;
        int fd = (int)strtol(entry->d_name, NULL, 10);
        struct stat status;
        if (fstat(fd, &status) == 0 && S_ISREG(status.st_mode)) /* it may have been closed */
            return fd;
    }
}

static int append_regular(PyObject *list, DIR *folder)
{
    for (;;) {
        PyThreadState *thread = PyEval_SaveThread(); /* a network file system may block */
        int fd = next_regular(folder);
        PyEval_RestoreThread(thread); /* keeps errno */
        if (fd < 0 && errno == 0)
            return 0;
        if (fd < 0) {
            PyErr_SetFromErrnoWithFilename(PyExc_OSError, DESCRIPTORS);
            return -1;
        }
        PyObject *number = PyLong_FromLong(fd);
        int rc = number ? PyList_Append(list, number) : -1;
        Py_XDECREF(number);
        if (rc < 0)
            return -1;
    }
}

static PyObject *regular_descriptors(PyObject *self, PyObject *unused)
{
    (void)self, (void)unused;
    DIR *folder = opendir(DESCRIPTORS);
    if (!folder)
        return PyErr_SetFromErrnoWithFilename(PyExc_OSError, DESCRIPTORS);
    PyObject *list = PyList_New(0);
    if (list && append_regular(list, folder) < 0)
        Py_CLEAR(list);
    closedir(folder);
    return list;
}

int open_files_register(PyObject *module)
{
    static PyMethodDef methods[] = {
        {"regular_descriptors", regular_descriptors, METH_NOARGS,
         "regular_descriptors(): the numbers of the open descriptors of regular files."},
        {0},
    };
    return PyModule_AddFunctions(module, methods);
}
