/* The kernel's end of a buffer stream (state/stream.h): data that goes to the daemon directly,
 * instead of being copied into the image.
 *
 * The sender (sender.h) takes the data if the policy has a plan for it. Otherwise these functions
 * wait for the daemon. The GIL stays held, so that Python threads cannot change the buffers of one
 * save in between. Functions return 0, or -1 with a Python exception.
 */
#ifndef REITOS_STATE_BUFFER_STREAM_H
#define REITOS_STATE_BUFFER_STREAM_H

#define PY_SSIZE_T_CLEAN
#include <Python.h>
#include <stdint.h>

#include "frame_writer.h"

struct buffer_stream {
    PyObject *policy;           /* borrowed: a reitos.state.daemon.streaming.Streaming */
    struct frame_writer writer; /* its descriptor is -1 if nothing is streamed */
    int stop_fd;                /* the save is abandoned once it is readable; -1: never */
    PyObject *cloned; /* bytes with a flag for each buffer; NULL unless the sender is listing */
    uint64_t pieces;  /* sent so far */
    unsigned long long serial; /* of a shared stream, or 0 */
};

/* Asks `policy` (may be NULL) how to save up to `bytes` of buffers, while `held` bytes of reducers'
 * output are in memory. Close it even on failure. */
int buffer_stream_open(struct buffer_stream *s, PyObject *policy, uint64_t bytes, uint64_t held);
/* `buffers` is a list with the fields of each snapshot_plan.Buffer. */
int buffer_stream_plan(struct buffer_stream *s, PyObject *buffers);
/* Such buffers are sent first, and stay unchanged until the stream is finished. */
bool buffer_stream_is_cloned(const struct buffer_stream *s, size_t buffer);
/* Part of the buffer with this index; len > 0. It may be read until buffer_stream_flush(). */
int buffer_stream_send(struct buffer_stream *s, size_t buffer, const void *data, size_t len);
void buffer_stream_flush(const struct buffer_stream *s);
bool buffer_stream_is_staging(const struct buffer_stream *s);
/* While it is staging: as buffer_stream_send(), for data that the caller writes to *ret. */
int buffer_stream_space(struct buffer_stream *s, size_t len, char **ret);
int buffer_stream_check_stop(const struct buffer_stream *s); /* for long work that sends nothing */
int buffer_stream_finish(struct buffer_stream *s);
void buffer_stream_close(struct buffer_stream *s);

#endif
