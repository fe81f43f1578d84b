#include "frame_writer.h"

#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <stdint.h>
#include <sys/ioctl.h>
#include <sys/socket.h>
#include <sys/uio.h>
#include <unistd.h>

#include "base/bytes.h"
#include "base/err.h"

/* Waits count ticks instead of reading the clock, which runs on while the kernel is paused. */
#define TICK_MS 10
#define PIPE_BYTES (1 << 20)

void frame_writer_use_references(struct frame_writer *w)
{
    char probe = 0;
    int unread;
    w->by_reference = ioctl(w->fd, TIOCOUTQ, &unread) == 0 && pipe2(w->pipe, O_CLOEXEC) == 0 &&
                      vmsplice(w->pipe[1], &(struct iovec){&probe, 1}, 1, 0) == 1 &&
                      read(w->pipe[0], &probe, 1) == 1;
    if (w->by_reference) /* a smaller pipe only takes more calls */
        IGNORE_RESULT(fcntl(w->pipe[0], F_SETPIPE_SZ, PIPE_BYTES));
}

static int check(const struct frame_writer *w)
{
    return w->check ? w->check(w->arg) : 0;
}

/* From the pipe if `data` is NULL. */
static int send_all(const struct frame_writer *w, const char *data, size_t len)
{
    int waited_ms = 0;
    for (size_t at = 0; at < len;) {
        int error = check(w);
        if (error)
            return error;
        ssize_t n = data ? send(w->fd, data + at, len - at, MSG_NOSIGNAL)
                         : splice(w->pipe[0], NULL, w->fd, NULL, len - at, 0);
        if (n >= 0) {
            at += (size_t)n;
            waited_ms = 0;
            continue;
        }
        if (errno != EAGAIN && errno != EINTR)
            return errno;
        if (waited_ms >= w->timeout_ms)
            return ETIMEDOUT;
        if (poll(&(struct pollfd){.fd = w->fd, .events = POLLOUT}, 1, TICK_MS) < 0 &&
            errno != EINTR)
            return errno;
        waited_ms += TICK_MS;
    }
    return 0;
}

int frame_writer_send(const struct frame_writer *w, const void *data, size_t len)
{
    char header[8];
    put_le64(header, len);
    int error = send_all(w, header, sizeof header);
    if (!error && !w->by_reference)
        return send_all(w, data, len);
    for (size_t at = 0; !error && at < len;) {
        struct iovec rest = {(char *)data + at, len - at};
        ssize_t n = vmsplice(w->pipe[1], &rest, 1, SPLICE_F_NONBLOCK); /* the pipe is empty */
        if (n < 0)
            return errno;
        error = send_all(w, NULL, (size_t)n);
        at += (size_t)n;
    }
    return error;
}

size_t frame_writer_referenced(const struct frame_writer *w)
{
    int unread = 0;
    if (w->by_reference && ioctl(w->fd, TIOCOUTQ, &unread) < 0)
        return SIZE_MAX;
    return (size_t)unread;
}

int frame_writer_drain(const struct frame_writer *w)
{
    for (int waited_ms = 0; frame_writer_referenced(w) > 0; waited_ms++) {
        int error = waited_ms < w->timeout_ms ? check(w) : ETIMEDOUT;
        if (error)
            return error;
        poll(NULL, 0, 1);
    }
    return 0;
}
