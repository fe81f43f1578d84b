/* Runs checkpoint commands in reitos-gpu-helper processes, under a watchdog: one release and one
 * restore at a time for each GPU (that of `move_to`, if set), and releases concurrently only while
 * host memory suffices for all. If a helper hangs or dies, a new one returns the target to the
 * running state. Helpers exit after a minute without work. Loop thread only; callbacks never run
 * inside a call. Each tenant submits one request at a time, which bounds the queue. */
#ifndef REITOS_GPU_CHECKPOINTER_H
#define REITOS_GPU_CHECKPOINTER_H

#include <stdbool.h>
#include <uv.h>

#include "gpu/checkpoint_helper.h"

typedef void (*checkpoint_cb)(void *arg, const struct checkpoint_reply *reply);

/* Borrows `data`, the folder in which faults of the driver are recorded. */
struct checkpointer *checkpointer_new(uv_loop_t *loop, const char *program, const char *log,
                                      const char *data);
void checkpointer_free(struct checkpointer *c);
/* The deadline of each command; 0 disables releases. */
void checkpointer_set_timeout(struct checkpointer *c, int64_t seconds);
/* Starts a helper and the move test ahead of the first release, which waits for both. */
void checkpointer_prepare(struct checkpointer *c);
/* Starts the self-test if it is due. The caller has reserved memory for a context on `gpu`. No
 * process is released before the test has passed. */
void checkpointer_test(struct checkpointer *c, const char *gpu);
bool checkpointer_testing(const struct checkpointer *c);
/* Once after the driver has failed, a text for users that the caller frees. Otherwise NULL. */
char *checkpointer_take_notice(struct checkpointer *c);
struct checkpoint_estimate {
    int64_t out_us, in_us;
};
/* For a process of this size, from the self-test and the recent commands. */
struct checkpoint_estimate checkpointer_estimate(const struct checkpointer *c, uint64_t bytes);
/* Gives idle helpers another minute, because a new one may take seconds to initialize CUDA. */
void checkpointer_keep_helpers(struct checkpointer *c);
/* Why no process can be checkpointed; NULL if that is not known to be so. Borrowed. */
const char *checkpointer_unavailable(const struct checkpointer *c);
/* Whether `move_to` is expected to work: false until the move test has moved a process, and after
 * any CHECKPOINT_NOT_MOVED. A process without a context is moved by a release and a restore too. */
bool checkpointer_can_move(const struct checkpointer *c);
/* Stops idle helpers now, and busy ones after their command. A helper keeps all GPUs open and does
 * not see new ones, so call this before a GPU is detached and after one is attached. */
void checkpointer_stop_idle(struct checkpointer *c);
void checkpointer_submit(struct checkpointer *c, struct checkpoint_command command,
                         checkpoint_cb done, void *arg);
/* Drops the requests submitted with `arg`, without a callback. Their target must have exited. */
void checkpointer_cancel(struct checkpointer *c, const void *arg);

#endif
