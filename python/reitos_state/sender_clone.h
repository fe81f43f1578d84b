/* A copy-on-write clone of the kernel that sends memory as it was when the clone started.
 *
 * No fork handler runs. The clone has no exit signal, so the notebook gets no SIGCHLD and its calls
 * of wait() do not see it. It dies with the thread that started it, and is the first choice of the
 * out-of-memory killer. Only for the sender's thread (sender.h), whose name, blocked signals and
 * few descriptors it inherits.
 */
#ifndef REITOS_STATE_SENDER_CLONE_H
#define REITOS_STATE_SENDER_CLONE_H

#include <sys/types.h>

#include "base/buf.h"
#include "frame_writer.h"

/* Sends each of `count` > 0 ranges of private memory as a frame. Returns -1 if it cannot start. */
pid_t sender_clone_start(const struct frame_writer *w, const struct slice *frames, size_t count);
/* Reaps it. Returns 0 or an errno value: that of the writer's check, which kills the clone, or
 * ESRCH if something else did. */
int sender_clone_wait(pid_t clone, const struct frame_writer *w);

#endif
