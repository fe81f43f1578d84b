/* Writes the frames of a buffer stream (state/stream.h) to a non-blocking socket.
 *
 * It neither allocates nor locks, so a clone of a threaded process can use it. One thread at a
 * time. Functions return 0 or an errno value: ETIMEDOUT if the daemon takes nothing for too long.
 */
#ifndef REITOS_STATE_FRAME_WRITER_H
#define REITOS_STATE_FRAME_WRITER_H

#include <stdbool.h>
#include <stddef.h>

struct frame_writer {
    int fd; /* borrowed */
    int timeout_ms;
    /* May be NULL. Called at least every 10 ms; an errno value ends the operation with it. */
    int (*check)(void *arg);
    void *arg;
    bool by_reference; /* private, like `pipe` */
    int pipe[2];
};

/* From now on, where the system allows, the socket refers to the data's pages instead of copying
 * them. They must then stay unchanged until the daemon has read them. The calling thread blocks
 * SIGPIPE and has its own descriptor table, with which a pipe is closed. */
void frame_writer_use_references(struct frame_writer *w);

/* A frame without data ends the stream. */
int frame_writer_send(const struct frame_writer *w, const void *data, size_t len);
/* An upper bound of the bytes that were sent last and that the socket still refers to. */
size_t frame_writer_referenced(const struct frame_writer *w);
int frame_writer_drain(const struct frame_writer *w); /* waits until there are none */

#endif
