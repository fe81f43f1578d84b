/* Glue on libuv: one loop per thread, work on the thread pool, timers. */
#ifndef REITOS_BASE_LOOP_H
#define REITOS_BASE_LOOP_H

#include <uv.h>

/* Runs `work` on the thread pool, then `done` on the loop; `work` NULL: `done` alone, later. */
void loop_work(uv_loop_t *loop, void (*work)(void *), void (*done)(void *), void *arg);

/* Runs the loop until no work of loop_work() is left: before what its `done` functions use goes. */
void loop_drain(uv_loop_t *loop);

/* A timer that owns its memory. `cb` runs once after `ms` (repeat_ms 0) or every repeat_ms. */
struct loop_timer;
struct loop_timer *loop_timer_start(uv_loop_t *loop, uint64_t ms, uint64_t repeat_ms,
                                    void (*cb)(void *), void *arg);
struct loop_timer *loop_timer_stop(struct loop_timer *t); /* NULL-safe, returns NULL; a one-shot
                                   timer must also be stopped after it fired to free it */

/* Calls `cb` for each of the `count` signals in `numbers`, without keeping the loop alive.
 * `handles` has as many elements, and each gets `data`. */
void loop_watch_signals(uv_loop_t *loop, uv_signal_t *handles, const int *numbers, size_t count,
                        uv_signal_cb cb, void *data);

/* Closes every handle that is left, runs the loop until it is empty, closes it. Returns 0 when
 * nothing had to be forced. Signals that the loop still watches, other than SIGCHLD, have no effect
 * from then on; only the main thread's loop may watch them. */
int loop_fini(uv_loop_t *loop);

#endif
