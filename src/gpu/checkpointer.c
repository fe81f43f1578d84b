#include "gpu/checkpointer.h"

#include <assert.h>
#include <errno.h>
#include <signal.h>
#include <stdbool.h>
#include <string.h>
#include <sys/socket.h>

#include "base/alloc.h"
#include "base/list.h"
#include "base/log.h"
#include "base/loop.h"
#include "proc/kproc.h"

#define START_TIMEOUT_MS 60000
#define TIMEOUT_MAX_S 86400

struct request {
    struct list link;
    struct checkpoint_command command;
    checkpoint_cb done;
    void *arg;
    bool sent;
    char interrupted[CHECKPOINT_REASON_MAX]; /* why the first attempt failed; "" before that */
};

struct checkpointer {
    uv_loop_t *loop;
    char *program, *log;
    uint64_t timeout_ms;
    bool disabled;
    char unusable[CHECKPOINT_REASON_MAX];
    struct list queue;
    struct loop_timer *watchdog, *kick;
    /* the helper, if `poll` is set */
    uv_poll_t *poll;
    int fd;
    pid_t pid;
    bool ready;
};

static void dispatch(void *arg);

static void dispatch_soon(struct checkpointer *c)
{
    if (!c->kick)
        c->kick = loop_timer_start(c->loop, 0, 0, dispatch, c);
}

static struct request *first_request(struct checkpointer *c)
{
    return list_empty(&c->queue) ? NULL : container_of(c->queue.next, struct request, link);
}

static void complete(struct request *r, enum checkpoint_result result, const char *reason)
{
    struct checkpoint_reply reply = {.result = result};
    snprintf(reply.reason, sizeof reply.reason, "%s", *r->interrupted ? r->interrupted : reason);
    if (*r->interrupted && r->command.action == CHECKPOINT_RELEASE) /* the result of undoing it */
        reply.result = result == CHECKPOINT_DONE ? CHECKPOINT_UNUSABLE : CHECKPOINT_BROKEN;
    list_remove(&r->link);
    r->done(r->arg, &reply);
    free(r);
}

static void free_handle(uv_handle_t *handle)
{
    free(handle);
}

static void stop_helper(struct checkpointer *c)
{
    c->watchdog = loop_timer_stop(c->watchdog);
    if (!c->poll)
        return;
    uv_close((uv_handle_t *)STEAL(c->poll), free_handle);
    close(c->fd);
    kill(c->pid, SIGKILL);
    kproc_unwatch(c->pid);
    c->ready = false;
}

static void fail_helper(struct checkpointer *c, const char *reason)
{
    struct request *r = first_request(c);
    log_warn("GPU checkpoint helper stopped", "reason", reason, NULL);
    stop_helper(c);
    dispatch_soon(c);
    if (!r)
        return;
    if (*r->interrupted) {
        complete(r, CHECKPOINT_BROKEN, reason);
    } else if (!r->sent && r->command.action == CHECKPOINT_RELEASE) {
        complete(r, CHECKPOINT_REFUSED, reason);
    } else {
        snprintf(r->interrupted, sizeof r->interrupted, "%s", reason);
        r->sent = false;
    }
}

static void on_watchdog(void *arg)
{
    fail_helper(arg, "the driver did not answer in time (--gpu-checkpoint-timeout)");
}

static void on_reply(uv_poll_t *poll, int status, int events)
{
    struct checkpointer *c = poll->data;
    struct checkpoint_reply reply;
    (void)events;
    ssize_t size = status < 0 ? 0 : recv(c->fd, &reply, sizeof reply, MSG_DONTWAIT);
    if (size < 0 && (errno == EAGAIN || errno == EINTR))
        return;
    if (size != sizeof reply) {
        fail_helper(c, "the checkpoint helper exited unexpectedly");
        return;
    }
    c->watchdog = loop_timer_stop(c->watchdog);
    dispatch_soon(c);
    struct request *r = first_request(c);
    if (r && r->sent) {
        complete(r, reply.result, reply.reason);
    } else if (reply.result == CHECKPOINT_DONE) {
        c->ready = true;
    } else {
        if (reply.result == CHECKPOINT_UNUSABLE)
            memcpy(c->unusable, reply.reason, sizeof c->unusable);
        fail_helper(c, reply.reason);
    }
}

/* The socket reports the exit. The watch keeps the pid from being reused before stop_helper(). */
static void on_helper_exit(void *arg, pid_t pid, int status, int oom)
{
    (void)arg, (void)pid, (void)status, (void)oom;
}

static int start_helper(struct checkpointer *c, struct err *e)
{
    int ends[2];
    if (socketpair(AF_UNIX, SOCK_SEQPACKET | SOCK_CLOEXEC, 0, ends) < 0)
        return err_errno(e, errno, "cannot start " CHECKPOINT_HELPER);
    autofd int ours = ends[0];
    autofd int theirs = ends[1];
    char *argv[] = {c->program, NULL};
    struct kproc_spec spec = {
        .argv = argv, .envp = environ, .cwd = "/", .log = c->log, .keep_fd = theirs};
    int rc = kproc_spawn(&spec, &c->pid, e);
    if (rc < 0)
        return rc;
    kproc_watch(c->pid, on_helper_exit, c);
    c->fd = STEAL_FD(ours);
    c->poll = xcalloc(1, sizeof *c->poll);
    uv_poll_init(c->loop, c->poll, c->fd);
    c->poll->data = c;
    uv_poll_start(c->poll, UV_READABLE, on_reply);
    c->watchdog = loop_timer_start(c->loop, START_TIMEOUT_MS, 0, on_watchdog, c);
    return 0;
}

static void dispatch(void *arg)
{
    struct checkpointer *c = arg;
    struct request *r = first_request(c);
    struct err e = {0};
    c->kick = loop_timer_stop(c->kick);
    if (!r || r->sent)
        return;
    if (!c->poll && start_helper(c, &e) < 0) {
        fail_helper(c, e.msg);
        return;
    }
    if (!c->ready)
        return;
    struct checkpoint_command command = r->command;
    if (*r->interrupted)
        command.action = CHECKPOINT_RESTORE;
    r->sent = send(c->fd, &command, sizeof command, MSG_DONTWAIT | MSG_NOSIGNAL) > 0;
    if (r->sent)
        c->watchdog = loop_timer_start(c->loop, c->timeout_ms, 0, on_watchdog, c);
    else
        fail_helper(c, "the checkpoint helper exited unexpectedly");
}

void checkpointer_prepare(struct checkpointer *c)
{
    struct err e = {0};
    if (!c->poll && !checkpointer_unavailable(c) && start_helper(c, &e) < 0)
        log_warn("cannot start the GPU checkpoint helper", "reason", e.msg, NULL);
}

const char *checkpointer_unavailable(const struct checkpointer *c)
{
    if (c->disabled)
        return "checkpoints are disabled (--gpu-checkpoint-timeout 0)";
    return *c->unusable ? c->unusable : NULL;
}

void checkpointer_submit(struct checkpointer *c, struct checkpoint_command command,
                         checkpoint_cb done, void *arg)
{
    struct request *r = xcalloc(1, sizeof *r);
    *r = (struct request){.command = command, .done = done, .arg = arg};
    list_append(&c->queue, &r->link);
    dispatch_soon(c);
}

void checkpointer_cancel(struct checkpointer *c, const void *arg)
{
    list_foreach(it, &c->queue)
    {
        struct request *r = container_of(it, struct request, link);
        if (r->arg != arg)
            continue;
        if (r->sent)
            stop_helper(c);
        list_remove(&r->link);
        free(r);
        dispatch_soon(c);
    }
}

void checkpointer_set_timeout(struct checkpointer *c, int64_t seconds)
{
    c->disabled = seconds <= 0;
    if (!c->disabled) /* existing checkpoints can still be restored */
        c->timeout_ms = (uint64_t)(seconds < TIMEOUT_MAX_S ? seconds : TIMEOUT_MAX_S) * 1000;
}

struct checkpointer *checkpointer_new(uv_loop_t *loop, const char *program, const char *log)
{
    struct checkpointer *c = xcalloc(1, sizeof *c);
    *c = (struct checkpointer){
        .loop = loop, .program = xstrdup(program), .log = xstrdup(log), .disabled = true};
    list_init(&c->queue);
    return c;
}

void checkpointer_free(struct checkpointer *c)
{
    assert(list_empty(&c->queue));
    stop_helper(c);
    loop_timer_stop(c->kick);
    free(c->program);
    free(c->log);
    free(c);
}
