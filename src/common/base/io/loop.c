#include "base/io/loop.h"

#include <assert.h>
#include <signal.h>
#include <stdbool.h>
#include <stdlib.h>

#include "base/alloc.h"
#include "base/log.h"

struct work {
    uv_work_t req;
    void (*work)(void *);
    void (*done)(void *);
    void *arg;
};

/* Of this thread's loop: queued and not yet done. */
static _Thread_local size_t works;

static void run_work(uv_work_t *req)
{
    struct work *w = req->data;
    if (w->work)
        w->work(w->arg);
}

static void finish_work(uv_work_t *req, int status)
{
    struct work *w = req->data;
    (void)status; /* never cancelled: nothing calls uv_cancel */
    works--;
    w->done(w->arg);
    free(w);
}

void loop_work(uv_loop_t *loop, void (*work)(void *), void (*done)(void *), void *arg)
{
    struct work *w = xcalloc(1, sizeof *w);
    w->work = work;
    w->done = done;
    w->arg = arg;
    w->req.data = w;
    if (uv_queue_work(loop, &w->req, run_work, finish_work) != 0)
        abort(); /* only for a NULL callback */
    works++;
}

void loop_drain(uv_loop_t *loop)
{
    while (works)
        uv_run(loop, UV_RUN_ONCE);
}

struct loop_timer {
    uv_timer_t t;
    void (*cb)(void *);
    void *arg;
};

static void fire(uv_timer_t *t)
{
    struct loop_timer *lt = t->data;
    lt->cb(lt->arg);
}

static void free_timer(uv_handle_t *h)
{
    free(h->data);
}

struct loop_timer *loop_timer_start(uv_loop_t *loop, uint64_t ms, uint64_t repeat_ms,
                                    void (*cb)(void *), void *arg)
{
    struct loop_timer *lt = xcalloc(1, sizeof *lt);
    lt->cb = cb;
    lt->arg = arg;
    uv_timer_init(loop, &lt->t);
    lt->t.data = lt;
    uv_timer_start(&lt->t, fire, ms, repeat_ms);
    return lt;
}

struct loop_timer *loop_timer_stop(struct loop_timer *lt)
{
    if (lt) {
        uv_timer_stop(&lt->t);
        uv_close((uv_handle_t *)&lt->t, free_timer);
    }
    return NULL;
}

static void discard_signal(uv_signal_t *handle, int signum)
{
    (void)handle;
    (void)signum;
}

/* libuv restores the default action when a signal's last watcher closes, and SIG_IGN can only be
 * set after that: a signal in between would kill the process. A watcher that is never closed, on a
 * loop that never runs, leaves no such gap. */
static void keep_catching(int signum)
{
    static uv_loop_t idle_loop;
    static uv_signal_t watchers[NSIG];
    static bool has_loop;
    assert(signum > 0 && signum < NSIG);
    uv_signal_t *watcher = &watchers[signum];
    int rc = has_loop ? 0 : uv_loop_init(&idle_loop);
    has_loop = rc == 0;
    if (rc == 0 && !watcher->loop)
        rc = uv_signal_init(&idle_loop, watcher);
    if (rc == 0)
        rc = uv_signal_start(watcher, discard_signal, signum);
    if (rc < 0)
        log_debug("cannot keep catching a signal", "reason", uv_strerror(rc), NULL);
}

static void close_left(uv_handle_t *h, void *arg)
{
    int *forced = arg;
    if (uv_is_closing(h))
        return;
    int signum = h->type == UV_SIGNAL ? ((uv_signal_t *)h)->signum : 0;
    (*forced)++;
    if (signum && signum != SIGCHLD) /* told to end again, a process that ends would have failed */
        keep_catching(signum);
    uv_close(h, NULL);
}

int loop_fini(uv_loop_t *loop)
{
    int forced = 0;
    uv_run(loop, UV_RUN_NOWAIT);
    uv_walk(loop, close_left, &forced);
    uv_run(loop, UV_RUN_DEFAULT);
    return uv_loop_close(loop) == 0 && forced == 0 ? 0 : -1;
}

void loop_watch_signals(uv_loop_t *loop, uv_signal_t *handles, const int *numbers, size_t count,
                        uv_signal_cb cb, void *data)
{
    for (size_t i = 0; i < count; i++) {
        uv_signal_init(loop, &handles[i]);
        handles[i].data = data;
        uv_signal_start(&handles[i], cb, numbers[i]);
        uv_unref((uv_handle_t *)&handles[i]);
    }
}
