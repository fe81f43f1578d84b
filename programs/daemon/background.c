#include "daemon/background.h"

#include <assert.h>
#include <poll.h>
#include <signal.h>

#include "base/alloc.h"
#include "base/io/loop.h"
#include "base/process/daemon_lock.h"
#include "gateway/kernels/kernels.h"

#define YIELD_US 60000000
#define YIELD_POLL_MS 10
#define CHECK_MS 500
#define LINGER_MAX_S 10 /* keeps the zygote warm across a kernel restart */

int background_claim(struct background *b, struct gw *gw, struct err *e)
{
    *b = (struct background){.gw = gw, .lock_fd = daemon_lock_open(gw->data, e)};
    if (b->lock_fd < 0)
        return b->lock_fd;
    /* Each side locks before it checks for the other, so they cannot both miss each other. */
    if (gw->conf->background) {
        if (daemon_lock_exclusive(b->lock_fd, ROLE_BACKGROUND) &&
            !daemon_lock_holder(b->lock_fd, ROLE_FOREGROUND))
            return 0;
    } else if (daemon_lock_shared(b->lock_fd, ROLE_FOREGROUND)) {
        for (int64_t deadline = sys.mono_us() + YIELD_US; sys.mono_us() < deadline;) {
            if (!daemon_lock_holder(b->lock_fd, ROLE_BACKGROUND))
                return 0;
            poll(NULL, 0, YIELD_POLL_MS);
        }
    }
    return err_set(e, ERR_CONFIG, "data: another reitosd uses %s; see reitos status", gw->data);
}

/* Kernels without a proxy, such as those of `reitos run`, also save through this daemon. */
bool background_has_awake_kernels(const struct gw *gw)
{
    list_foreach_entry(struct kernel, kernel, kernels_list(gw), link)
        if (json_get_int(kernel->model, "pid", 0))
            return true;
    return false;
}

static bool should_exit(struct background *b)
{
    int64_t grace_s = b->gw->conf->grace, now = sys.mono_us();
    if (daemon_lock_holder(b->lock_fd, ROLE_FOREGROUND))
        return true;
    if (daemon_lock_holder(b->lock_fd, ROLE_CLIENT) || background_has_awake_kernels(b->gw))
        b->needed_us = now;
    /* The exclusive lock makes a proxy that starts now wait, and then start a new daemon. */
    return now - b->needed_us > (grace_s < LINGER_MAX_S ? grace_s : LINGER_MAX_S) * 1000000 &&
           daemon_lock_exclusive(b->lock_fd, ROLE_CLIENT);
}

static void on_check(void *arg)
{
    if (!should_exit(arg))
        return;
    background_stop(arg);
    raise(SIGUSR1);
}

int background_ready(struct background *b, struct err *e)
{
    assert(b->gw && !b->timer);
    if (!daemon_lock_shared(b->lock_fd, ROLE_READY))
        return err_set(e, ERR_IO, "cannot lock %s/run/roles.lock", b->gw->data);
    b->needed_us = sys.mono_us();
    if (b->gw->conf->background)
        b->timer = loop_timer_start(b->gw->loop, CHECK_MS, CHECK_MS, on_check, b);
    return 0;
}

int background_claim_again(struct background *b, struct err *e)
{
    background_stop(b);
    if (b->lock_fd >= 0)
        close(b->lock_fd);
    int rc = background_claim(b, b->gw, e);
    return rc < 0 ? rc : background_ready(b, e);
}

void background_stop(struct background *b)
{
    b->timer = loop_timer_stop(b->timer);
}
