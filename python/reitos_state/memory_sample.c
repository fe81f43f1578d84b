#include "memory_sample.h"

#include <fcntl.h>
#include <sys/mman.h>
#include <unistd.h>

#include "base/alloc.h"
#include "buffers.h"

#define STRIDE STATE_BUFFER_MIN /* so each large buffer has a sample */
#define SAMPLE_BYTES 512
#define VISITS_MAX ((size_t)1 << 18) /* some libraries reserve terabytes of addresses */

struct sample {
    uint64_t address, digest;
};

static uint64_t first_sample(uint64_t address)
{
    return (address + STRIDE - 1) / STRIDE * STRIDE;
}

static size_t count_below(PyObject *addresses, uint64_t limit)
{
    size_t low = 0, high = (size_t)PyBytes_GET_SIZE(addresses) / sizeof(uint64_t);
    while (low < high) {
        size_t middle = low + (high - low) / 2;
        uint64_t address;
        memcpy(&address, PyBytes_AS_STRING(addresses) + middle * sizeof address, sizeof address);
        if (address < limit)
            low = middle + 1;
        else
            high = middle;
    }
    return low;
}

bool memory_sample_covers(PyObject *addresses, const void *data, size_t len)
{
    uint64_t start = (uintptr_t)data, end = start + len;
    size_t found = count_below(addresses, end) - count_below(addresses, start);
    return 2 * found > (first_sample(end) - first_sample(start)) / STRIDE;
}

/* Other threads may unmap the page at any time. Pages that are not resident stay so. */
static bool take_sample(int memory, uint64_t address, struct sample *ret)
{
    unsigned char resident = 0;
    char data[SAMPLE_BYTES];
    if (mincore((void *)(uintptr_t)address, 1, &resident) < 0 || !(resident & 1) ||
        pread(memory, data, sizeof data, (off_t)address) != (ssize_t)sizeof data)
        return false;
    *ret = (struct sample){address, digest_of(data, sizeof data).low};
    return true;
}

static size_t take_samples(int memory, const Py_buffer *bounds, struct sample *samples)
{
    size_t count = 0, visits = 0;
    uint64_t range[2];
    for (size_t i = 0; i < (size_t)bounds->len / sizeof range; i++) {
        memcpy(range, (const char *)bounds->buf + i * sizeof range, sizeof range);
        for (uint64_t at = first_sample(range[0]); at < range[1]; at += STRIDE) {
            if (visits++ == VISITS_MAX)
                return count;
            count += take_sample(memory, at, &samples[count]);
        }
    }
    return count;
}

static PyObject *sample_memory(PyObject *self, PyObject *args)
{
    (void)self;
    autofd int memory = open("/proc/self/mem", O_RDONLY | O_CLOEXEC);
    if (memory < 0)
        return PyErr_SetFromErrnoWithFilename(PyExc_OSError, "/proc/self/mem");
    Py_buffer bounds;
    if (!PyArg_ParseTuple(args, "y*:sample_memory", &bounds))
        return NULL;
    autofree struct sample *samples = malloc(VISITS_MAX * sizeof *samples);
    PyThreadState *thread = PyEval_SaveThread();
    size_t count = samples ? take_samples(memory, &bounds, samples) : 0;
    PyEval_RestoreThread(thread);
    PyBuffer_Release(&bounds);
    return PyBytes_FromStringAndSize((const char *)samples, (Py_ssize_t)(count * sizeof *samples));
}

int memory_sample_register(PyObject *module)
{
    static PyMethodDef methods[] = {
        {"sample_memory", sample_memory, METH_VARARGS,
         "sample_memory(bounds): the address and digest of each resident sample in the ranges. "
         "Both are pairs of unsigned 64-bit numbers."},
        {0},
    };
    if (PyModule_AddIntConstant(module, "SAMPLE_STRIDE", STRIDE) < 0)
        return -1;
    return PyModule_AddFunctions(module, methods);
}
