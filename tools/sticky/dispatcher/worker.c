#include "sticky/dispatcher/worker.h"

#include <assert.h>
#include <errno.h>
#include <signal.h>
#include <stdio.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/mman.h>
#include <sys/socket.h>

#include "base/alloc.h"
#include "base/process/proc.h"

#define TICKS_PER_SECOND (1000 / WORKER_TICK_MS)
#define STOPPED_SECONDS 3
#define EXIT_SECONDS 5
#define PREFETCH_BYTES_MAX ((size_t)64 << 10) /* of one call */

#define STATE(name) (1U << WORKER_##name)
static const unsigned next_states[] = {
    [WORKER_STARTING] = STATE(READY) | STATE(EXITING) | STATE(GONE),
    [WORKER_READY] = STATE(PAUSED) | STATE(EXITING) | STATE(GONE),
    [WORKER_PAUSED] = STATE(READY) | STATE(EXITING) | STATE(GONE),
    [WORKER_EXITING] = STATE(EXITING) | STATE(GONE),
    [WORKER_GONE] = 0};

static void enter_state(struct worker *w, enum worker_state state)
{
    assert(next_states[w->state] & 1U << state);
    w->state = state;
    w->ticks = 0;
}

static void report(struct worker *w, enum sticky_frame_type type, uint64_t value, struct slice data)
{
    w->config->report(w->config->arg,
                      (struct sticky_frame){type, (uint64_t)w->process.pid, value, data});
}

/* Returns all but the first `kept` calls to their queues, in their original order. */
static void requeue_calls(struct worker *w, unsigned kept)
{
    for (; w->held > kept; w->held--)
        call_requeue(container_of(w->calls.prev, struct call, link));
}

static void announce_start(const struct call *call)
{
    call->queue->reply(call->queue, (struct sticky_frame){.type = STICKY_STARTED, .id = call->id});
}

/* ---- frames from the process ---- */

static bool receive_reply(struct worker *w, const struct sticky_frame *frame)
{
    struct call *call = call_first(&w->calls);
    if (!call || call->sequence != frame->id) /* it was recalled, or has timed out */
        return frame->type == STICKY_SKIPPED || w->state == WORKER_EXITING;
    w->held--;
    if (frame->type == STICKY_SKIPPED) {
        call_requeue(call); /* only this one: later calls may have been sent after the recall */
    } else {
        function_record_time(call->function, frame->value);
        call_finish(call, frame->type, frame->value, frame->payload);
    }
    w->ticks = 0;
    return true;
}

static bool on_frame(struct channel *channel, const struct sticky_frame *frame)
{
    struct worker *w = container_of(channel, struct worker, channel);
    if (frame->type == STICKY_RESULT || frame->type == STICKY_ERROR ||
        frame->type == STICKY_SKIPPED)
        return receive_reply(w, frame);
    if (frame->type == STICKY_OUTPUT) {
        report(w, frame->type, 0, frame->payload);
        return true;
    }
    if (w->state == WORKER_EXITING)
        return true;
    if (frame->type == STICKY_READY && w->state != WORKER_READY) {
        enter_state(w, WORKER_READY);
    } else if (frame->type == STICKY_SETUP_FAILED && w->state == WORKER_STARTING) {
        enter_state(w, WORKER_EXITING);
    } else if (frame->type == STICKY_PAUSED && w->state == WORKER_READY) {
        enter_state(w, WORKER_PAUSED);
        requeue_calls(w, 0);
        channel_send(channel, *frame);
    } else {
        return false;
    }
    report(w, frame->type, frame->value, frame->payload);
    return true;
}

/* ---- the process's life ---- */

static void release_handle(struct worker *w)
{
    if (--w->open_handles)
        return;
    if (w->recalled)
        munmap((void *)w->recalled, sizeof *w->recalled);
    free(w);
}

static void on_channel_closed(struct channel *channel)
{
    release_handle(container_of(channel, struct worker, channel));
}

static void on_process_closed(uv_handle_t *handle)
{
    release_handle(handle->data);
}

static void blame_running_call(struct worker *w)
{
    struct call *call = call_first(&w->calls);
    if (!call || ++call->losses <= w->config->retries)
        return;
    autofree char *text = xasprintf("the call lost its worker %u time%s; the last one %s",
                                    call->losses, call->losses == 1 ? "" : "s", w->cause);
    w->held--;
    call_fail(call, STICKY_FAIL_WORKER_LOST, text);
}

static void on_exit_of_process(uv_process_t *process, int64_t status, int signal_number)
{
    struct worker *w = process->data;
    kill(-process->pid, SIGKILL); /* what it left running; the group keeps the ID from reuse */
    channel_drain(&w->channel);
    bool unexpected = w->state == WORKER_READY || w->state == WORKER_STARTING;
    if (!*w->cause && signal_number)
        snprintf(w->cause, sizeof w->cause, "was killed by signal %d (%s)%s", signal_number,
                 strsignal(signal_number),
                 signal_number == SIGKILL ? ", possibly for lack of memory" : "");
    else if (!*w->cause)
        snprintf(w->cause, sizeof w->cause, "exited with code %d", (int)status);
    w->died_in_setup = w->state == WORKER_STARTING;
    enter_state(w, WORKER_GONE);
    blame_running_call(w);
    requeue_calls(w, 0);
    report(w, STICKY_EXITED, unexpected, (struct slice){w->cause, strlen(w->cause)});
}

/* Returns the descriptor, or a negative errno value. */
static int share_recall_counter(struct worker *w)
{
    autofd int fd = memfd_create("reitos-sticky", MFD_CLOEXEC);
    if (fd < 0 || ftruncate(fd, sizeof *w->recalled) < 0)
        return -errno;
    void *counter = mmap(NULL, sizeof *w->recalled, PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0);
    if (counter == MAP_FAILED)
        return -errno;
    w->recalled = counter;
    return STEAL_FD(fd);
}

struct worker *worker_start(uv_loop_t *loop, const struct worker_config *config)
{
    static const struct channel_ops ops = {.received = on_frame, .closed = on_channel_closed};
    struct worker *w = xcalloc(1, sizeof *w);
    w->config = config;
    w->open_handles = 1;
    list_init(&w->calls);
    channel_init(&w->channel, loop, &ops);
    autofd int counter = share_recall_counter(w);
    uv_stdio_container_t files[] = {{.flags = UV_IGNORE},
                                    {.flags = UV_INHERIT_FD, .data.fd = STDOUT_FILENO},
                                    {.flags = UV_INHERIT_FD, .data.fd = STDERR_FILENO},
                                    {.flags = UV_CREATE_PIPE | UV_READABLE_PIPE | UV_WRITABLE_PIPE,
                                     .data.stream = (uv_stream_t *)&w->channel.pipe},
                                    {.flags = UV_INHERIT_FD, .data.fd = counter}};
    uv_process_options_t options = {.exit_cb = on_exit_of_process,
                                    .file = config->argv[0],
                                    .args = config->argv,
                                    .flags = UV_PROCESS_DETACHED,
                                    .stdio_count = COUNTOF(files),
                                    .stdio = files};
    int rc = counter;
    if (rc >= 0) {
        rc = uv_spawn(loop, &w->process, &options);
        w->process.data = w;
        w->open_handles++;
    }
    if (rc < 0) {
        snprintf(w->cause, sizeof w->cause, "could not be started (%s)", uv_strerror(rc));
        w->died_in_setup = true;
        enter_state(w, WORKER_GONE);
        return w;
    }
    channel_set_reading(&w->channel, true);
    channel_send(&w->channel,
                 (struct sticky_frame){.type = STICKY_SETUP,
                                       .payload = {config->setup.data, config->setup.len}});
    return w;
}

void worker_free(struct worker *w)
{
    assert(w->state == WORKER_GONE && list_empty(&w->calls));
    if (w->process.data)
        uv_close((uv_handle_t *)&w->process, on_process_closed);
    channel_close(&w->channel);
}

void worker_kill(struct worker *w, const char *cause)
{
    if (w->state == WORKER_GONE)
        return;
    if (!*w->cause)
        snprintf(w->cause, sizeof w->cause, "%s", cause);
    w->channel.broken = true;
    uv_process_kill(&w->process, SIGKILL);
}

void worker_retire(struct worker *w)
{
    w->retiring = true;
    if (w->state == WORKER_STARTING || w->state == WORKER_PAUSED) {
        enter_state(w, WORKER_EXITING);
        worker_kill(w, "was no longer needed");
    }
}

/* ---- calls ---- */

bool worker_accepts(const struct worker *w, const struct call *call)
{
    if (w->state != WORKER_READY || w->retiring || w->channel.broken)
        return false;
    const struct call *running = call_first(&w->calls);
    return !running ||
           (w->ticks < 2 && call->size <= PREFETCH_BYTES_MAX &&
            w->held < function_window(call->function) && function_window(running->function) > 1);
}

void worker_assign(struct worker *w, struct call *call)
{
    const struct function *f = call->function;
    assert(worker_accepts(w, call));
    if (w->defined[f->slot] != f->serial)
        channel_send(&w->channel,
                     (struct sticky_frame){STICKY_DEFINE, 0, f->slot, {f->definition, f->size}});
    w->defined[f->slot] = f->serial;
    call->sequence = ++w->sequence;
    channel_send(
        &w->channel,
        (struct sticky_frame){STICKY_CALL, call->sequence, f->slot, {call->arguments, call->size}});
    list_remove(&call->link);
    list_append(&w->calls, &call->link);
    if (w->held++ == 0)
        w->ticks = 0;
    if (function_window(f) == 1)
        announce_start(call);
}

void worker_cancel(struct worker *w, const struct call_queue *q, const uint64_t *id)
{
    list_foreach_entry(struct call, call, &w->calls, link)
        call->cancelled |= call->queue == q && (!id || call->id == *id);
}

/* The worker reads the counter after it has written a reply. So if no reply is under way after the
 * counter was raised, it will skip every call after the first. Otherwise its replies will tell. */
static void recall_prefetched_calls(struct worker *w)
{
    uv_os_fd_t fd;
    int unread;
    atomic_store(w->recalled, w->sequence);
    if (uv_fileno((uv_handle_t *)&w->channel.pipe, &fd) == 0 && ioctl(fd, FIONREAD, &unread) == 0 &&
        !unread && !w->channel.in.len)
        requeue_calls(w, 1);
}

void worker_flush(struct worker *w)
{
    uv_os_fd_t fd;
    channel_flush(&w->channel);
    if (w->state == WORKER_PAUSED && w->retiring)
        worker_retire(w);
    if (w->state == WORKER_READY && w->retiring && !w->held) {
        enter_state(w, WORKER_EXITING);
        if (uv_fileno((uv_handle_t *)&w->channel.pipe, &fd) == 0)
            shutdown(fd, SHUT_WR); /* lets it run its exit handlers */
    }
}

/* ---- deadlines ---- */

static bool has_exceeded(const struct worker *w, int64_t limit_us)
{
    return limit_us && ((int64_t)w->ticks - 1) * WORKER_TICK_MS * 1000 >= limit_us;
}

static void check_running_call(struct worker *w)
{
    struct call *call = call_first(&w->calls);
    if (w->ticks == 2 && function_window(call->function) > 1)
        announce_start(call);
    if (has_exceeded(w, w->config->timeout_us)) {
        autofree char *text =
            xasprintf("the call did not finish within %g s", (double)w->config->timeout_us / 1e6);
        w->held--;
        call_fail(call, STICKY_FAIL_TIMEOUT, text);
        requeue_calls(w, 0);
        enter_state(w, WORKER_EXITING);
        worker_kill(w, "was killed because a call timed out");
    } else if (w->ticks >= 2 && w->held > 1) {
        recall_prefetched_calls(w);
    }
}

void worker_tick(struct worker *w)
{
    struct proc_stat status;
    if (w->state == WORKER_GONE)
        return;
    w->ticks++;
    bool awaited = w->held || w->state == WORKER_STARTING;
    bool stopped = awaited && proc_stat(w->process.pid, 0, &status) && status.state == 'T';
    /* A process that closes its socket is usually exiting, and its own status says more. */
    w->stopped_ticks = stopped || w->channel.broken ? w->stopped_ticks + 1 : 0;
    if (w->stopped_ticks > STOPPED_SECONDS * TICKS_PER_SECOND)
        worker_kill(w, stopped ? "was killed because a signal had suspended it"
                               : "was killed because it broke its connection");
    else if (w->state == WORKER_EXITING && w->ticks > EXIT_SECONDS * TICKS_PER_SECOND)
        worker_kill(w, "was killed because it did not exit");
    else if (w->state == WORKER_STARTING && has_exceeded(w, w->config->setup_limit_us))
        worker_kill(w, "was killed because the set-up timed out");
    else if (w->held)
        check_running_call(w);
}
