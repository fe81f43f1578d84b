#include "gpu/checkpointer.h"

#include <assert.h>
#include <errno.h>
#include <signal.h>
#include <string.h>
#include <sys/socket.h>

#include "base/alloc.h"
#include "base/io/loop.h"
#include "base/list.h"
#include "base/log.h"
#include "base/sys.h"
#include "gpu/driver_trust.h"
#include "gpu/handover_cost.h"
#include "proc/host_memory.h"
#include "proc/kproc.h"

#define START_TIMEOUT_MS 60000 /* also of the self-test */
#define IDLE_TIMEOUT_MS 60000
#define RETEST_US 10000000 /* after a self-test that could not be made */
#define ASSUMED_OUT_US_PER_GIB 300000
#define ASSUMED_IN_US_PER_GIB 150000
#define TIMEOUT_MAX_S 86400
#define HELPER_EXITED "the checkpoint helper exited unexpectedly"

struct request {
    struct list link;
    struct checkpointer *owner;
    struct checkpoint_command command;
    checkpoint_cb done;
    void *arg;
    struct helper *helper; /* NULL while queued */
    bool sent;
    char interrupted[CHECKPOINT_REASON_MAX]; /* why the first attempt failed; "" before that */
};

struct helper {
    struct list link;
    struct checkpointer *owner;
    struct request *request;  /* NULL while idle */
    struct loop_timer *timer; /* the deadline of its start, its command or its idleness */
    uv_poll_t poll;
    int fd;
    pid_t pid;
    bool ready, recoverable;
    bool overdue; /* its command has missed the first deadline */
    bool retiring;
};

enum self_test { SELF_TEST_DUE, SELF_TEST_RUNNING, SELF_TEST_FINISHED };

struct checkpointer {
    uv_loop_t *loop;
    char *program, *log;
    uint64_t timeout_ms;
    bool disabled, can_move;
    enum self_test self_test, move_test;
    int64_t retest_us;                    /* monotonic */
    char untested[CHECKPOINT_REASON_MAX]; /* why the last self-test could not be made */
    struct driver_trust trust;
    struct handover_cost out, in;
    bool lists_processes; /* NVML does, in this PID namespace */
    struct list queue, helpers;
    struct loop_timer *kick;
};

static void dispatch(void *arg);
static void on_deadline(void *arg);

static void dispatch_soon(struct checkpointer *c)
{
    if (!c->kick)
        c->kick = loop_timer_start(c->loop, 0, 0, dispatch, c);
}

/* ---- requests ---- */

static bool is_test(const struct request *r)
{
    return r->command.action >= CHECKPOINT_SELF_TEST;
}

static void complete(struct request *r, struct checkpoint_reply reply)
{
    assert(!r->helper);
    if (*r->interrupted && r->command.action == CHECKPOINT_RELEASE) { /* the result of undoing it */
        reply.result = reply.result == CHECKPOINT_DONE ? CHECKPOINT_UNUSABLE : CHECKPOINT_BROKEN;
        memcpy(reply.reason, r->interrupted, sizeof reply.reason);
    }
    if (r->command.action == CHECKPOINT_RESTORE)
        driver_trust_note_restore(&r->owner->trust, &reply);
    list_remove(&r->link);
    r->done(r->arg, &reply);
    free(r);
}

/* Processes that are checkpointed already have nothing to lose by a restore. */
static bool is_forbidden(const struct request *r)
{
    return r->owner->trust.fault && r->command.action != CHECKPOINT_RESTORE && !*r->interrupted;
}

static void fail_request(struct request *r, enum checkpoint_result result, const char *reason)
{
    struct checkpoint_reply reply = {.result = result};
    snprintf(reply.reason, sizeof reply.reason, "%s", reason);
    complete(r, reply);
}

/* Decides what becomes of a request whose helper is gone. */
static void retry_or_fail(struct request *r, bool recoverable, const char *reason)
{
    bool untouched = !r->sent && !*r->interrupted;
    if (untouched && r->command.action != CHECKPOINT_RESTORE) {
        fail_request(r, CHECKPOINT_REFUSED, reason);
    } else if (is_test(r)) {
        fail_request(r, CHECKPOINT_UNUSABLE, reason);
    } else if (*r->interrupted || (r->sent && !recoverable)) {
        fail_request(r, CHECKPOINT_BROKEN, reason);
    } else {
        snprintf(r->interrupted, sizeof r->interrupted, "%s", reason);
        r->sent = false;
    }
}

/* ---- helpers ---- */

static void set_deadline(struct helper *h, uint64_t ms)
{
    loop_timer_stop(h->timer);
    h->timer = loop_timer_start(h->owner->loop, ms, 0, on_deadline, h);
}

static struct request *take_request(struct helper *h)
{
    struct request *r = STEAL(h->request);
    if (r)
        r->helper = NULL;
    h->overdue = false;
    return r;
}

static void free_helper(uv_handle_t *handle)
{
    free(handle->data);
}

static void stop_helper(struct helper *h)
{
    assert(!h->request);
    loop_timer_stop(h->timer);
    list_remove(&h->link);
    uv_close((uv_handle_t *)&h->poll, free_helper);
    close(h->fd);
    kill(h->pid, SIGKILL);
    kproc_unwatch(h->pid);
}

static void fail_helper(struct helper *h, const char *reason)
{
    struct request *r = take_request(h);
    bool recoverable = h->recoverable;
    log_warn("GPU checkpoint helper stopped", "reason", reason, NULL);
    dispatch_soon(h->owner);
    stop_helper(h);
    if (r)
        retry_or_fail(r, recoverable, reason);
}

static void on_deadline(void *arg)
{
    struct helper *h = arg;
    if (h->ready && !h->request) {
        stop_helper(h);
    } else if (h->ready && !h->recoverable && !h->overdue) {
        /* Killing it would cost the target its state, so it gets the time of a recovery too. */
        h->overdue = true;
        set_deadline(h, h->owner->timeout_ms);
    } else {
        fail_helper(h, "the driver did not answer in time (--gpu-checkpoint-timeout)");
    }
}

static void send_command(struct helper *h)
{
    struct request *r = h->request;
    struct checkpoint_command command = r->command;
    assert(h->ready && !r->sent);
    if (*r->interrupted && command.action == CHECKPOINT_RELEASE)
        command = (struct checkpoint_command){.action = CHECKPOINT_RESTORE, .pid = command.pid};
    r->sent = send(h->fd, &command, sizeof command, MSG_DONTWAIT | MSG_NOSIGNAL) > 0;
    if (!r->sent)
        fail_helper(h, HELPER_EXITED);
    else if (is_test(r))
        set_deadline(h, START_TIMEOUT_MS);
    else
        set_deadline(h, h->owner->timeout_ms);
}

static void on_started(struct helper *h, const struct checkpoint_reply *reply)
{
    if (reply->result == CHECKPOINT_UNUSABLE && !h->owner->trust.fault)
        h->owner->trust.fault = xstrdup(reply->reason);
    if (reply->result != CHECKPOINT_DONE) {
        fail_helper(h, reply->reason);
        return;
    }
    h->ready = true;
    h->recoverable = reply->traits & CHECKPOINT_RECOVERABLE;
    driver_trust_identify(&h->owner->trust, reply->driver);
    if (h->request && is_forbidden(h->request)) {
        fail_request(take_request(h), CHECKPOINT_UNUSABLE, h->owner->trust.fault);
        dispatch_soon(h->owner);
    }
    if (h->request)
        send_command(h);
    else
        set_deadline(h, IDLE_TIMEOUT_MS);
}

static void record_costs(const struct request *r, const struct checkpoint_reply *reply)
{
    struct checkpointer *c = r->owner;
    uint64_t bytes = reply->bytes ? reply->bytes : r->command.bytes;
    bool has_context = bytes || is_test(r);
    if (reply->result != CHECKPOINT_DONE || *r->interrupted || !has_context)
        return;
    c->lists_processes |= reply->bytes != 0;
    if (reply->out_us)
        handover_cost_add(&c->out, bytes, reply->out_us);
    if (reply->in_us)
        handover_cost_add(&c->in, bytes, reply->in_us);
}

static void on_answered(struct helper *h, const struct checkpoint_reply *reply)
{
    struct request *r = take_request(h);
    record_costs(r, reply);
    if (reply->result == CHECKPOINT_NOT_MOVED) {
        log_warn("processes will not be moved between GPUs", "reason", reply->reason, NULL);
        h->owner->can_move = false;
    }
    dispatch_soon(h->owner);
    if (h->retiring)
        stop_helper(h);
    else
        set_deadline(h, IDLE_TIMEOUT_MS);
    complete(r, *reply);
}

static void on_readable(uv_poll_t *poll, int status, int events)
{
    struct helper *h = poll->data;
    struct checkpoint_reply reply;
    (void)events;
    ssize_t size = status < 0 ? 0 : recv(h->fd, &reply, sizeof reply, MSG_DONTWAIT);
    if (size < 0 && (errno == EAGAIN || errno == EINTR))
        return;
    if (size != sizeof reply || (h->ready && !h->request))
        fail_helper(h, HELPER_EXITED);
    else if (h->ready)
        on_answered(h, &reply);
    else
        on_started(h, &reply);
}

/* The socket reports the exit. The watch keeps the pid from being reused before stop_helper(). */
static void on_helper_exit(void *arg, pid_t pid, int status, int oom)
{
    (void)arg, (void)pid, (void)status, (void)oom;
}

static struct helper *start_helper(struct checkpointer *c, struct err *e)
{
    int ends[2];
    pid_t pid;
    if (socketpair(AF_UNIX, SOCK_SEQPACKET | SOCK_CLOEXEC, 0, ends) < 0) {
        err_errno(e, errno, "cannot start " CHECKPOINT_HELPER);
        return NULL;
    }
    autofd int ours = ends[0];
    autofd int theirs = ends[1];
    char *argv[] = {c->program, NULL};
    struct kproc_spec spec = {
        .argv = argv, .envp = environ, .cwd = "/", .log = c->log, .keep_fd = theirs};
    if (kproc_spawn(&spec, &pid, e) < 0)
        return NULL;
    kproc_watch(pid, on_helper_exit, c);
    struct helper *h = xcalloc(1, sizeof *h);
    *h = (struct helper){.owner = c, .fd = STEAL_FD(ours), .pid = pid};
    list_append(&c->helpers, &h->link);
    uv_poll_init(c->loop, &h->poll, h->fd);
    h->poll.data = h;
    uv_poll_start(&h->poll, UV_READABLE, on_readable);
    set_deadline(h, START_TIMEOUT_MS);
    return h;
}

/* ---- scheduling ---- */

static const char *gpu_of(const struct request *r)
{
    return *r->command.move_to ? r->command.move_to : r->command.gpu;
}

/* A user waits for each restore, so it does not queue behind a release, which copies the other way.
 * But without process lists, a move is verified by the GPU's total, which must not change. */
static bool can_overlap(const struct request *a, const struct request *b)
{
    if (strcmp(gpu_of(a), gpu_of(b)) != 0)
        return true;
    if (is_test(a) || is_test(b) || a->command.action == b->command.action)
        return false;
    return a->owner->lists_processes || (!*a->command.move_to && !*b->command.move_to);
}

static bool can_start(const struct checkpointer *c, const struct request *r)
{
    uint64_t reserved = 0; /* host memory that running releases may still take */
    list_foreach_entry(const struct request, other, &c->queue, link) {
        if (!other->helper)
            continue;
        if (!can_overlap(other, r))
            return false;
        if (other->command.action == CHECKPOINT_RELEASE)
            reserved += other->command.bytes;
    }
    if (r->command.action == CHECKPOINT_SELF_TEST)
        return c->move_test != SELF_TEST_RUNNING;
    if (r->command.action != CHECKPOINT_RELEASE || *r->interrupted)
        return true;
    if (c->self_test == SELF_TEST_RUNNING || c->move_test == SELF_TEST_RUNNING)
        return false;
    return !reserved || reserved + r->command.bytes <= host_memory_available("", r->command.pid);
}

static struct request *next_request(const struct checkpointer *c)
{
    list_foreach_entry(struct request, r, &c->queue, link) {
        if (!r->helper && can_start(c, r))
            return r;
    }
    return NULL;
}

static struct helper *find_idle_helper(const struct checkpointer *c)
{
    list_foreach_entry(struct helper, h, &c->helpers, link) {
        if (!h->request)
            return h;
    }
    return NULL;
}

static void start_request(struct checkpointer *c, struct request *r)
{
    struct err e = {0};
    if (is_forbidden(r)) {
        fail_request(r, CHECKPOINT_UNUSABLE, c->trust.fault);
        return;
    }
    if (c->self_test == SELF_TEST_DUE && r->command.action == CHECKPOINT_RELEASE &&
        !*r->interrupted) {
        fail_request(r, CHECKPOINT_REFUSED, c->untested);
        return;
    }
    struct helper *h = find_idle_helper(c);
    if (!h)
        h = start_helper(c, &e);
    if (!h) {
        retry_or_fail(r, true, e.msg);
        return;
    }
    h->request = r;
    r->helper = h;
    if (h->ready)
        send_command(h);
}

static void dispatch(void *arg)
{
    struct checkpointer *c = arg;
    c->kick = loop_timer_stop(c->kick);
    for (struct request *r; (r = next_request(c));)
        start_request(c, r);
}

static void enqueue(struct checkpointer *c, struct checkpoint_command command, checkpoint_cb done,
                    void *arg)
{
    struct request *r = xcalloc(1, sizeof *r);
    *r = (struct request){.owner = c, .command = command, .done = done, .arg = arg};
    list_append(&c->queue, &r->link);
    dispatch_soon(c);
}

/* ---- self-test ---- */

static void postpone_self_test(struct checkpointer *c, const char *why)
{
    c->self_test = SELF_TEST_DUE;
    c->retest_us = sys.mono_us() + RETEST_US;
    snprintf(c->untested, sizeof c->untested, "the checkpoint self-test could not run: %.200s",
             why);
}

static void on_self_test(void *arg, const struct checkpoint_reply *reply)
{
    struct checkpointer *c = arg;
    assert(c->self_test == SELF_TEST_RUNNING);
    c->self_test = SELF_TEST_FINISHED;
    if (reply->result == CHECKPOINT_REFUSED)
        postpone_self_test(c, reply->reason);
    else if (reply->result != CHECKPOINT_DONE)
        driver_trust_revoke(&c->trust, "the checkpoint self-test", reply);
}

static void start_self_test(struct checkpointer *c, const char *gpu)
{
    struct checkpoint_command command = {.action = CHECKPOINT_SELF_TEST};
    if (c->self_test != SELF_TEST_DUE || checkpointer_unavailable(c))
        return;
    c->self_test = SELF_TEST_RUNNING;
    snprintf(command.gpu, sizeof command.gpu, "%s", gpu);
    enqueue(c, command, on_self_test, c);
}

static void on_move_test(void *arg, const struct checkpoint_reply *reply)
{
    struct checkpointer *c = arg;
    assert(c->move_test == SELF_TEST_RUNNING);
    c->move_test = reply->result == CHECKPOINT_REFUSED ? SELF_TEST_DUE : SELF_TEST_FINISHED;
    c->can_move = reply->traits & CHECKPOINT_CAN_MOVE;
}

static void start_move_test(struct checkpointer *c)
{
    if (c->move_test != SELF_TEST_DUE || checkpointer_unavailable(c))
        return;
    c->move_test = SELF_TEST_RUNNING;
    enqueue(c, (struct checkpoint_command){.action = CHECKPOINT_MOVE_TEST}, on_move_test, c);
}

/* ---- interface ---- */

void checkpointer_prepare(struct checkpointer *c)
{
    struct err e = {0};
    start_move_test(c);
    if (list_empty(&c->helpers) && !checkpointer_unavailable(c) && !start_helper(c, &e))
        log_warn("cannot start the GPU checkpoint helper", "reason", e.msg, NULL);
}

void checkpointer_test(struct checkpointer *c, const char *gpu)
{
    if (sys.mono_us() >= c->retest_us)
        start_self_test(c, gpu);
}

struct checkpoint_estimate checkpointer_estimate(const struct checkpointer *c, uint64_t bytes)
{
    return (struct checkpoint_estimate){.out_us = handover_cost_us(&c->out, bytes),
                                        .in_us = handover_cost_us(&c->in, bytes)};
}

void checkpointer_keep_helpers(struct checkpointer *c)
{
    list_foreach_entry(struct helper, h, &c->helpers, link) {
        if (h->ready && !h->request && !c->trust.fault)
            set_deadline(h, IDLE_TIMEOUT_MS);
    }
}

bool checkpointer_testing(const struct checkpointer *c)
{
    return c->self_test == SELF_TEST_RUNNING;
}

char *checkpointer_take_notice(struct checkpointer *c)
{
    return STEAL(c->trust.notice);
}

const char *checkpointer_unavailable(const struct checkpointer *c)
{
    if (c->disabled)
        return "checkpoints are disabled (--gpu-checkpoint-timeout 0)";
    return c->trust.fault;
}

bool checkpointer_can_move(const struct checkpointer *c)
{
    return c->can_move && !checkpointer_unavailable(c);
}

void checkpointer_submit(struct checkpointer *c, struct checkpoint_command command,
                         checkpoint_cb done, void *arg)
{
    assert(command.action < CHECKPOINT_SELF_TEST);
    assert(!*command.move_to || (command.action == CHECKPOINT_RESTORE && *command.gpu));
    if (command.action == CHECKPOINT_RELEASE) {
        start_move_test(c);
        start_self_test(c, command.gpu);
    }
    enqueue(c, command, done, arg);
}

void checkpointer_cancel(struct checkpointer *c, const void *arg)
{
    static const struct checkpoint_reply died = {.result = CHECKPOINT_BROKEN,
                                                 .reason = "the process died"};
    list_foreach_entry(struct request, r, &c->queue, link) {
        struct helper *h = r->helper;
        if (r->arg != arg)
            continue;
        if (r->sent && r->command.action == CHECKPOINT_RESTORE)
            driver_trust_note_restore(&c->trust, &died);
        if (h) {
            take_request(h);
            stop_helper(h);
        }
        list_remove(&r->link);
        free(r);
        dispatch_soon(c);
    }
}

void checkpointer_stop_idle(struct checkpointer *c)
{
    checkpointer_cancel(c, c);    /* the tests */
    c->move_test = SELF_TEST_DUE; /* for the new set of GPUs */
    if (c->self_test == SELF_TEST_RUNNING)
        postpone_self_test(c, "the set of GPUs has changed");
    list_foreach_entry(struct helper, h, &c->helpers, link) {
        h->retiring = true;
        if (!h->request)
            stop_helper(h);
    }
}

void checkpointer_set_timeout(struct checkpointer *c, int64_t seconds)
{
    c->disabled = seconds <= 0;
    if (!c->disabled) /* existing checkpoints can still be restored */
        c->timeout_ms = (uint64_t)(seconds < TIMEOUT_MAX_S ? seconds : TIMEOUT_MAX_S) * 1000;
}

struct checkpointer *checkpointer_new(uv_loop_t *loop, const char *program, const char *log,
                                      const char *data)
{
    struct checkpointer *c = xcalloc(1, sizeof *c);
    *c = (struct checkpointer){.loop = loop,
                               .program = xstrdup(program),
                               .log = xstrdup(log),
                               .disabled = true,
                               .trust.folder = data,
                               .out.per_gib_us = ASSUMED_OUT_US_PER_GIB,
                               .in.per_gib_us = ASSUMED_IN_US_PER_GIB};
    list_init(&c->queue);
    list_init(&c->helpers);
    return c;
}

void checkpointer_free(struct checkpointer *c)
{
    checkpointer_stop_idle(c);
    assert(list_empty(&c->queue) && list_empty(&c->helpers));
    loop_timer_stop(c->kick);
    driver_trust_clear(&c->trust);
    free(c->program);
    free(c->log);
    free(c);
}
