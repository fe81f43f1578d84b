/* Runs checkpoint commands in reitos-gpu-helper, one at a time, under a watchdog. If the helper
 * hangs or dies, a new one returns the target to the running state. Loop thread only; callbacks
 * never run inside a call. Each tenant submits one request at a time, which bounds the queue. */
#ifndef REITOS_GPU_CHECKPOINTER_H
#define REITOS_GPU_CHECKPOINTER_H

#include <uv.h>

#include "gpu/checkpoint_helper.h"

typedef void (*checkpoint_cb)(void *arg, const struct checkpoint_reply *reply);

struct checkpointer *checkpointer_new(uv_loop_t *loop, const char *program, const char *log);
void checkpointer_free(struct checkpointer *c);
/* The deadline of each command; 0 disables releases. */
void checkpointer_set_timeout(struct checkpointer *c, int64_t seconds);
/* Starts the helper ahead of its first command, since cuInit can take seconds. */
void checkpointer_prepare(struct checkpointer *c);
/* Why no process can be checkpointed; NULL if that is not known to be so. Borrowed. */
const char *checkpointer_unavailable(const struct checkpointer *c);
void checkpointer_submit(struct checkpointer *c, struct checkpoint_command command,
                         checkpoint_cb done, void *arg);
/* Drops the requests submitted with `arg`, without a callback. Their target must have exited. */
void checkpointer_cancel(struct checkpointer *c, const void *arg);

#endif
