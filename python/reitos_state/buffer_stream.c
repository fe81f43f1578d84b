#include "buffer_stream.h"

#include <errno.h>
#include <poll.h>
#include <stdbool.h>
#include <sys/socket.h>
#include <unistd.h>

#include "sender.h"
#include "state/image.h"
#include "watchdog.h"

static int raise_if(const struct buffer_stream *s, int error);

static int poll_stop(void *stop_fd)
{
    if (watchdog_check() < 0)
        return EINTR;
    struct pollfd stop = {.fd = *(int *)stop_fd, .events = POLLIN};
    return stop.fd >= 0 && poll(&stop, 1, 0) > 0 ? ECANCELED : 0;
}

int buffer_stream_open(struct buffer_stream *s, PyObject *policy, uint64_t bytes, uint64_t held)
{
    *s = (struct buffer_stream){.policy = policy,
                                .writer = {.fd = -1, .check = poll_stop, .arg = &s->stop_fd},
                                .stop_fd = -1};
    if (!policy)
        return 0;
    PyObject *plan = PyObject_CallMethod(policy, "begin", "KK", (unsigned long long)bytes,
                                         (unsigned long long)held);
    if (!plan)
        return -1;
    bool ok = plan == Py_None || PyArg_ParseTuple(plan, "iii|K", &s->writer.fd,
                                                  &s->writer.timeout_ms, &s->stop_fd, &s->serial);
    Py_DECREF(plan);
    return ok ? 0 : -1;
}

int buffer_stream_plan(struct buffer_stream *s, PyObject *buffers)
{
    PyObject *plan = PyObject_CallMethod(s->policy, "plan", "O", buffers), *cloned = NULL;
    if (!plan)
        return -1;
    unsigned long long staged = 0, spare = 0;
    int keep = 0;
    bool ok = plan == Py_None || PyArg_ParseTuple(plan, "SKpK", &cloned, &staged, &keep, &spare);
    if (ok && cloned && sender_begin(staged, keep, spare, s->serial)) {
        assert(PyBytes_GET_SIZE(cloned) == PyList_GET_SIZE(buffers));
        s->cloned = Py_NewRef(cloned);
    }
    Py_DECREF(plan);
    if (ok && s->serial && !s->cloned) /* its socket takes no data */
        return raise_if(s, ENOMEM);
    return ok ? 0 : -1;
}

bool buffer_stream_is_cloned(const struct buffer_stream *s, size_t buffer)
{
    return s->cloned && PyBytes_AS_STRING(s->cloned)[buffer];
}

/* The policy raises the exception. A daemon that has failed leaves its reason in the socket. */
static int raise_if(const struct buffer_stream *s, int error)
{
    if (!error)
        return 0;
    if (PyErr_Occurred()) /* the watchdog's */
        return -1;
    char reason[512];
    ssize_t n = recv(s->writer.fd, reason, sizeof reason, MSG_DONTWAIT);
    Py_ssize_t len = n > 0 ? n : 0;
    PyObject *result = PyObject_CallMethod(s->policy, "fail", "iy#", error, reason, len);
    assert(!result);
    Py_XDECREF(result);
    return -1;
}

int buffer_stream_check_stop(const struct buffer_stream *s)
{
    return raise_if(s, poll_stop(s->writer.arg));
}

int buffer_stream_send(struct buffer_stream *s, size_t buffer, const void *data, size_t len)
{
    assert(s->writer.fd >= 0 && len > 0);
    s->pieces += (len + STATE_PIECE - 1) / STATE_PIECE;
    if (!s->cloned)
        return raise_if(s, frame_writer_send(&s->writer, data, len));
    if (!buffer_stream_is_cloned(s, buffer))
        return buffer_stream_check_stop(s) < 0 ? -1 : raise_if(s, sender_add_staged(data, len));
    sender_add_cloned(data, len);
    return 0;
}

void buffer_stream_flush(const struct buffer_stream *s)
{
    if (s->cloned)
        sender_flush();
}

bool buffer_stream_is_staging(const struct buffer_stream *s)
{
    return s->cloned != NULL;
}

int buffer_stream_space(struct buffer_stream *s, size_t len, char **ret)
{
    assert(s->cloned && len > 0);
    s->pieces += (len + STATE_PIECE - 1) / STATE_PIECE;
    *ret = sender_add_space(len);
    return raise_if(s, *ret ? 0 : ENOBUFS);
}

int buffer_stream_finish(struct buffer_stream *s)
{
    if (s->writer.fd < 0)
        return 0;
    if (!s->cloned)
        return raise_if(s, frame_writer_send(&s->writer, NULL, 0));
    Py_CLEAR(s->cloned);
    return raise_if(s, sender_start(&s->writer));
}

void buffer_stream_close(struct buffer_stream *s)
{
    if (s->cloned)
        sender_cancel();
    Py_CLEAR(s->cloned);
    if (s->writer.fd >= 0)
        close(s->writer.fd);
    s->writer.fd = -1;
}
