/* The messages of a kernel: from clients through the queue, from the kernel to the journal.
 *
 * The journal has the kernel's messages on all four channels, and those that the shim generates:
 * the `restarting` and `dead` statuses, replies to aborted or failed requests, and cached
 * `kernel_info_reply` messages. A cached reply is followed by status `idle`, and then `busy` if a
 * cell is running.
 *
 * Each `execute_request` is journalled on the shell channel, as the client sent it, when it is
 * dispatched. Its `metadata.cellId` attributes the output. The gateway does not forward these
 * records. The kernel always receives `stop_on_error: false`, because the shim's queue implements
 * that option.
 *
 * An `interrupt_request` on the control channel behaves like `interrupt`. After a client's
 * `shutdown_request`, the kernel restarts or stays dead according to its `restart` field. Requests
 * to a dead kernel receive an error. When a kernel dies, its running cell receives an `error`
 * output (`ename` is `KernelDied`, `evalue` the cause), an error reply and `idle`. Queued cells are
 * aborted. An automatic restart is announced as `restarting`; a requested restart is not announced
 * on iopub. After more than five consecutive crashes without 10 s of readiness, the status becomes
 * `dead`.
 *
 * A message that the shim, the daemon or the proxy adds for clients repeats the `header.session` of
 * the kernel's last message. JupyterLab takes another session for a restart, and discards the
 * messages that it has not yet handled.
 */
#include <stdlib.h>
#include <string.h>

#include "base/alloc.h"
#include "base/formats/cell_range.h"
#include "base/log.h"
#include "base/messages.h"
#include "base/process/stop_cause.h"
#include "shim/held.h"
#include "shim/kernel_need.h"
#include "shim/kernel_own.h"

#define NO_REPLY_MS 400       /* an interrupted request that went idle is given up after this */
#define NO_REPLY_IDLE_MS 5000 /* ... and any other one */

struct kernel_messages {
    struct held info_waiting; /* kernel_info requests, until the first process has answered */
    struct held later;        /* for the process that follows a restart */
    bool quiet;               /* see kernel_died() */
    struct jmsg *not_idle;    /* the last answered execute request, until its idle arrives */
    int was_idle;             /* the running one's idle came before its reply */
    struct loop_timer *no_reply;
    char *heard;          /* ID of the last cell that the daemon has sent; or NULL */
    pid_t connected_late; /* the process that sent reitos_keeps_state; or 0 */
};

/* Clients keep a copy of the model, which has the running request and the queue's length. */
static void model_changed(struct kernel *k)
{
    k->host->changed(k->host->arg, k, 0);
}

static void set_busy(struct kernel *k, int busy)
{
    k->active_us = sys.wall_us();
    k->stir_us = sys.mono_us();
    k->busy = busy;
    model_changed(k);
}

/* ---- to the kernel ---- */

/* Kernels that are not ours do not know the line that says what a cell needs. 1: there was one. */
static int strip(const struct kernel *k, json_t *content)
{
    autofree char *code =
        kernel_keeps_state(k) ? NULL : kernel_need_strip(json_get_str(content, "code", ""));
    if (code)
        json_set_str(content, "code", code);
    return code != NULL;
}

/* What the kernel gets of a cell; NULL: the request as it is. stop_on_error is the queue's
 * business: a kernel that also drops requests would hit one that was sent just after the error.
 * Devices that the cell may use are in its metadata. */
static struct jmsg *for_kernel(struct kernel *k, struct jmsg *m)
{
    autojson json_t *content = NULL;
    autojson json_t *metadata = NULL;
    json_t *devices = kernel_lease_model(k);
    if (jmsg_json(m, JPART_CONTENT, &content, NULL) < 0 || !json_is_object(content) ||
        jmsg_json(m, JPART_METADATA, &metadata, NULL) < 0 || !json_is_object(metadata)) {
        json_decref(devices);
        return NULL;
    }
    if (m == execq_running(k->queue))
        kernel_footprint_begin(k, content, metadata);
    int marked = kernel_continue_rewrite(content, metadata);
    marked |= kernel_need_mark(k, m, content, metadata);
    if (!(strip(k, content) || marked || devices || json_get_bool(content, "stop_on_error", 1))) {
        json_decref(devices);
        return NULL;
    }
    json_set_bool(content, "stop_on_error", false);
    if (devices)
        json_object_set_new(metadata, "reitos", devices);
    return jmsg_with(m, metadata, content);
}

static void on_queue_send(void *arg, struct jmsg *m)
{
    struct kernel *k = arg;
    const struct jhead *h;
    if (jmsg_head(m, &h, NULL) < 0 || strcmp(h->msg_type, "execute_request") != 0) {
        kernel_transmit(k, m);
        return;
    }
    if (m == execq_running(k->queue)) { /* otherwise it is for a subshell */
        k->messages->was_idle = 0;
        kernel_need_commit(k);
        kernel_relocate_begin(k, m);
        kernel_lease_begin(k);
        if (!kernel_continue_begin(k, m))
            kernel_notify_begin(k);
    }
    kernel_record(k, m);
    autojmsg struct jmsg *copy = *h->subshell_id ? NULL : for_kernel(k, m);
    kernel_transmit(k, copy ? copy : m);
    kernel_interrupt_new_cell(k);
    model_changed(k);
}

void kernel_say_aborted(struct kernel *k, struct jmsg *request)
{
    if (request == kernel_lease_cell(k))
        kernel_lease_show_cancelled(k);
    kernel_suspend_show_offer(k, request);
    kernel_withdraw(k, request);
    kernel_say_status(k, "busy", request);
    kernel_say(
        k, JCHAN_SHELL, "execute_reply", request,
        json_pack("{s:s, s:s, s:s, s:[]}", "status", "aborted", "ename", "Aborted", "evalue",
                  "not run: an earlier cell failed, or the kernel was interrupted or restarted",
                  "traceback"));
    kernel_say_status(k, "idle", request);
}

static json_t *error_content(const char *ename, const char *evalue, int64_t count)
{
    json_t *c = json_pack("{s:s, s:s, s:[s]}", "ename", ename, "evalue", evalue, "traceback", "");
    autofree char *line = xasprintf("%s: %s", ename, evalue);
    json_array_set_new(json_object_get(c, "traceback"), 0, json_string(line));
    if (count >= 0) {
        json_set_str(c, "status", "error");
        json_set_int(c, "execution_count", count);
    }
    return c;
}

/* Clients show the traceback and break a long line inside words, so each sentence gets a line. */
static json_t *describe_restore(const char *advice)
{
    autofree char *lines = xasprintf("Saved variables are restored for the next cell%s", advice);
    for (char *stop = lines; (stop = strstr(stop, ". "));)
        stop[1] = '\n';
    return json_string(lines);
}

/* Returns the traceback's first entry, which JupyterLab keeps when a button replaces the advice. */
static json_t *describe_death(const struct kernel *k, const char *cause)
{
    const char *crash = kernel_crash_text(k);
    if (crash)
        return json_sprintf("KernelDied: %s\n%s", cause, crash);
    return json_sprintf("KernelDied: %s", cause);
}

/* Returns what follows the promise of a restore. Only the next process knows whether a save that
 * was in flight has arrived, so this names just the cells that were never captured. Heap. */
static char *make_advice(const struct kernel *k)
{
    autojson json_t *status = kfiles_status(&k->files);
    autofree char *cells = cell_range_describe(json_object_get(status, "coalesced_cells"));
    autofree char *advice = kernel_continue_advice(k);
    if (!cells)
        return STEAL(advice);
    return xasprintf(". " MSG_EARLIER_CELLS_UNSAVED_TEXT "%s", cells, advice);
}

void kernel_say_failed(struct kernel *k, struct jmsg *request, const char *cause)
{
    int goes_on = !k->messages->quiet && kernel_keeps_state(k);
    autofree char *advice = make_advice(k);
    autofree char *text =
        goes_on ? xasprintf("%s" STOP_ADVICE_RESTORED "%s", cause, advice) : xstrdup(cause);
    if (!k->messages->quiet) {
        json_t *output = error_content("KernelDied", text, -1);
        json_t *traceback = json_object_get(output, "traceback");
        json_array_set_new(traceback, 0, describe_death(k, cause));
        if (goes_on)
            json_array_append_new(traceback, describe_restore(advice));
        kernel_say(k, JCHAN_IOPUB, "error", request, output);
    }
    kernel_say(k, JCHAN_SHELL, "execute_reply", request,
               error_content("KernelDied", text, k->execution_count));
    kernel_say_status(k, "idle", request);
}

static void on_queue_abort(void *arg, struct jmsg *request)
{
    kernel_say_aborted(arg, request);
    model_changed(arg);
}

static void on_queue_fail(void *arg, struct jmsg *request, const char *cause)
{
    struct kernel *k = arg;
    if (!k->messages->quiet)
        kernel_notify(k, "failed", cause);
    kernel_say_failed(k, request, cause);
}

static int on_queue_admit(void *arg, struct jmsg *m)
{
    struct kernel *k = arg;
    struct err e = {0};
    /* The process has exited, and its last output is being read. The outbox would give the cell to
     * the next process, although the queue fails it or sends it again. */
    if (!k->pid)
        return 0;
    int rc = kernel_admit(k, m, &e);
    if (rc > 0) /* the cell's first GPU request can overtake the message that it has started */
        gpu_tenant_forget_refusals(&k->gpu);
    if (rc >= 0)
        return rc;
    kernel_announce(k, m);
    if (kernel_preempt_is_away(k))
        kernel_notify(k, "failed", e.msg);
    kernel_suspend_show_offer(k, m);
    kernel_preempt_cell_ended(k, m);
    kernel_say(k, JCHAN_IOPUB, "error", m, error_content("NoDevices", e.msg, -1));
    kernel_say(k, JCHAN_SHELL, "execute_reply", m,
               error_content("NoDevices", e.msg, k->execution_count));
    kernel_say_status(k, "idle", m);
    model_changed(k);
    return rc;
}

static void on_queue_done(void *arg, struct jmsg *m)
{
    kernel_rejoin_end_prompt(arg);
    kernel_footprint_end(arg);
    kernel_cell_ended(arg, m);
    kernel_transfer_cell_ended(arg);
    model_changed(arg);
}

static const struct execq_ops queue_ops = {.send = on_queue_send,
                                           .admit = on_queue_admit,
                                           .done = on_queue_done,
                                           .abort = on_queue_abort,
                                           .fail = on_queue_fail};

/* Whether the process said, before it ended, that user code of the running request begins: what it
 * said in messages may have been lost with it, the cell's number among that. */
static int has_begun(struct kernel *k)
{
    const struct jhead *h;
    struct jmsg *running = execq_running(k->queue);
    autofree char *mark = kfiles_mark(&k->files);
    if (!*mark || !running || jmsg_head(running, &h, NULL) < 0)
        return 1;
    int begun = !strcmp(mark, h->msg_id);
    k->execution_count += begun && !execq_started(k->queue);
    return begun;
}

void kernel_stop_awaiting_reply(struct kernel *k)
{
    k->messages->no_reply = loop_timer_stop(k->messages->no_reply);
    kernel_record_reply_is_last(k, false);
}

void kernel_died(struct kernel *k, const char *cause, bool quiet)
{
    kernel_stop_awaiting_reply(k);
    if (k->messages->not_idle)
        kernel_say_status(k, "idle", k->messages->not_idle);
    k->messages->not_idle = jmsg_unref(k->messages->not_idle);
    enum execq_end end = !k->next.restore ? EXECQ_LOST
                         : has_begun(k)   ? EXECQ_RESTORES
                                          : EXECQ_UNBEGUN;
    k->messages->quiet = quiet;
    kernel_preempt_before_reply(k, execq_running(k->queue));
    if (end == EXECQ_RESTORES)
        kernel_continue_cut_short(k);
    if (end == EXECQ_RESTORES && kernel_continue_requeue(k, cause)) {
        kernel_notify(k, "continued", cause);
        kernel_forget_crashes(k); /* continuing has its own bound */
        kernel_transfer_refresh(k);
    } else {
        execq_died(k->queue, cause, end);
    }
    k->messages->quiet = false;
    k->busy = 0;
}

/* ---- kernel_info ---- */

/* Returns the cell whose busy status no idle has followed yet, or NULL. */
static struct jmsg *busy_cell(const struct kernel *k)
{
    if (execq_started(k->queue) && !k->messages->was_idle)
        return execq_running(k->queue);
    if (kernel_preempt_is_away(k))
        return kernel_continue_cell(k);
    if (execq_running(k->queue))
        return NULL;
    if (kernel_lease_shows_wait(k) || admission_shows_wait(k->admission))
        return execq_next_cell(k->queue);
    return NULL;
}

/* The page shows what the last status says: after an answer of ours comes the truth. */
static void say_idle(struct kernel *k, struct jmsg *request)
{
    kernel_say_status(k, "idle", request);
    if (k->busy && k->state == KSTATE_READY)
        kernel_say_status(k, "busy", execq_running(k->queue));
    else if (busy_cell(k))
        kernel_say_status(k, "busy", busy_cell(k));
}

static void answer_info(struct kernel *k, struct jmsg *request)
{
    kernel_say(k, JCHAN_SHELL, "kernel_info_reply", request, json_incref(k->info));
    say_idle(k, request);
}

/* The cached kernel_info lacks the feature if the process reached the daemon only afterwards. */
static void add_late_feature(struct kernel *k)
{
    if (!k->pid || k->messages->connected_late != k->pid || kernel_keeps_state(k))
        return;
    if (!json_is_array(json_object_get(k->info, "supported_features")))
        json_object_set_new(k->info, "supported_features", json_array());
    json_array_append_new(json_object_get(k->info, "supported_features"),
                          json_string(KERNEL_STATE_FEATURE));
}

static void on_keeps_state(struct kernel *k)
{
    k->messages->connected_late = k->pid;
    if (k->state != KSTATE_READY)
        return; /* it has overtaken kernel_info_reply; kernel_serve() follows */
    add_late_feature(k);
    kernel_save(k);
    kernel_doze(k);
    model_changed(k);
}

void kernel_serve(struct kernel *k)
{
    json_decref(k->info);
    k->info = json_incref(kconn_info(k->conn));
    add_late_feature(k);
    set_busy(k, 0);
    kernel_continue_refresh(k, true);
    for (struct jmsg *m; (m = held_take(&k->messages->info_waiting));) {
        answer_info(k, m);
        jmsg_unref(m);
    }
    execq_ready(k->queue, 1);
}

/* ---- requests that were sent while the old process ends ---- */

void kernel_push_later(struct kernel *k)
{
    for (struct jmsg *m; (m = held_take(&k->messages->later));) {
        struct err e = {0};
        if (execq_push(k->queue, m, &e) < 0)
            log_warn("request to a kernel dropped", "kernel", k->id, "reason", e.msg, NULL);
        jmsg_unref(m);
    }
}

static void abort_later(struct kernel *k)
{
    for (size_t n = k->messages->later.count; n > 0; n--) {
        autojmsg struct jmsg *m = held_take(&k->messages->later);
        if (jmsg_is(m, "execute_request"))
            on_queue_abort(k, m);
        else
            IGNORE_RESULT(held_push(&k->messages->later, m)); /* there was room for it */
    }
}

/* ---- interrupts ---- */

void kernel_interrupt(struct kernel *k)
{
    kernel_continue_overrule(k);
    kernel_rejoin_end_prompt(k);
    if (kernel_preempt_holds_interrupt(k) || kernel_has_handed_over_cell(k)) {
        k->host->changed(k->host->arg, k, 1); /* the interrupt follows the cell to another node */
        return;
    }
    int rc = execq_interrupt(k->queue);
    abort_later(k);
    kernel_suspend_note_interrupt(k);
    kernel_transfer_refresh(k);
    kernel_wake(k); /* for requests that were behind a suspended cell */
    if (k->state != KSTATE_READY)
        return;
    /* An idle kernel may take a signal for the end of its loop. */
    if (rc == 1 && (k->busy || execq_running(k->queue)))
        kernel_interrupt_when_settled(k);
    else if (rc == 2)
        kernel_interrupt_when_started(k);
}

static void on_no_reply(void *arg)
{
    struct kernel *k = arg;
    kernel_stop_awaiting_reply(k);
    struct jmsg *running = execq_running(k->queue);
    if (!running)
        return;
    autojson json_t *content =
        kernel_interrupted(k) ? error_content("KeyboardInterrupt", "", k->execution_count)
                              : error_content("NoReply", "the kernel gave no reply to this request",
                                              k->execution_count);
    autojmsg struct jmsg *reply =
        jmsg_make(JCHAN_SHELL, "execute_reply", jsession_id(&k->session), running, content);
    kernel_record(k, reply);
    execq_reply(k->queue, reply);
}

static int is_reply_to(const struct jhead *h, struct jmsg *request)
{
    const struct jhead *r;
    return request && jmsg_head(request, &r, NULL) == 0 && strcmp(h->parent_id, r->msg_id) == 0;
}

/* The answer and the idle of a request come on two channels: a kernel may die between them. */
static void note_answer(struct kernel *k)
{
    jmsg_unref(k->messages->not_idle);
    k->messages->not_idle = k->messages->was_idle ? NULL : jmsg_ref(execq_running(k->queue));
}

static void note_idle(struct kernel *k, const struct jhead *h)
{
    if (is_reply_to(h, k->messages->not_idle))
        k->messages->not_idle = jmsg_unref(k->messages->not_idle);
    else if (is_reply_to(h, execq_running(k->queue)))
        k->messages->was_idle = 1;
}

/* A kernel may go idle without a reply, when it is interrupted between announcing a cell and
 * running it, or when it does not understand the request: the queue would wait for ever. */
static void watch_reply(struct kernel *k, const struct jhead *h)
{
    if (k->messages->no_reply || !is_reply_to(h, execq_running(k->queue)))
        return;
    kernel_record_reply_is_last(k, true);
    k->messages->no_reply = loop_timer_start(
        k->host->loop, kernel_interrupted(k) ? NO_REPLY_MS : NO_REPLY_IDLE_MS, 0, on_no_reply, k);
}

/* ---- from clients ---- */

static int send_control(struct kernel *k, struct jmsg *m)
{
    const struct jhead *h;
    if (jmsg_head(m, &h, NULL) == 0 && kernel_sleep_control(k, m, h))
        return 0;
    if (jmsg_is(m, "interrupt_request") && k->state == KSTATE_READY) {
        kernel_interrupt_set_request(k, m);
        kernel_interrupt(k);
    } else {
        kernel_transmit(k, m);
    }
    return 0;
}

/* Whoever asks gets an error for an answer; what is no request gets none. */
static int refuse(struct kernel *k, struct jmsg *m, const struct jhead *h, const char *ename,
                  const char *why)
{
    size_t n = strlen(h->msg_type);
    if (m->channel == JCHAN_STDIN || n < 9 || strcmp(h->msg_type + n - 8, "_request") != 0)
        return 0;
    autofree char *type = xasprintf("%.*s_reply", (int)(n - 8), h->msg_type);
    kernel_say_status(k, "busy", m);
    kernel_say(k, m->channel, type, m, error_content(ename, why, k->execution_count));
    say_idle(k, m);
    return 0;
}

static int send_dead(struct kernel *k, struct jmsg *m, const struct jhead *h)
{
    autofree char *why = xasprintf("the kernel is dead (%s); restart it", k->reason);
    return refuse(k, m, h, "KernelDied", why);
}

static int send_queued(struct kernel *k, struct jmsg *m, const struct jhead *h, struct err *e)
{
    struct err full = {0};
    int rc = execq_push(k->queue, m, &full);
    if (rc == ERR_BUSY)
        return refuse(k, m, h, "QueueFull", full.msg);
    if (execq_waiting(k->queue))
        model_changed(k);
    if (jmsg_is(m, "execute_request"))
        kernel_transfer_queue_grew(k);
    return rc < 0 ? err_set(e, rc, "%s", full.msg) : 0;
}

static void send_input(struct kernel *k, struct jmsg *m, const struct jhead *h)
{
    if (k->state != KSTATE_READY)
        return; /* an answer to a process that has ended is of no use to another */
    if (kernel_rejoin_is_late_answer(k, h))
        return;
    kernel_rejoin_end_prompt(k);
    kernel_transmit(k, m);
}

static int is_duplicate(struct kernel *k, struct jmsg *m)
{
    const struct jhead *h;
    bool expects_resends = k->host->others || k->delivery.count;
    return expects_resends && jmsg_head(m, &h, NULL) == 0 &&
           !strcmp(h->msg_type, "execute_request") && !delivery_record(&k->delivery, h->msg_id);
}

void kernel_had_not(struct kernel *k, struct jmsg *m)
{
    const struct jhead *h;
    if (jmsg_head(m, &h, NULL) == 0)
        delivery_forget(&k->delivery, h->msg_id);
}

struct jmsg *kernel_hand_over(struct kernel *k)
{
    struct jmsg *m = kernel_outbox_take(k);
    if (!m)
        m = execq_take(k->queue);
    if (!m)
        m = held_take(&k->messages->info_waiting);
    if (!m)
        return NULL;
    kernel_withdraw(k, m);
    kernel_had_not(k, m); /* it may come back */
    return m;
}

/* A client cannot avoid a sleeping kernel by polling, because the kernel may fall asleep just
 * before the request arrives. The next process would take a released GPU again. */
static bool must_not_wake(const struct kernel *k, const struct jmsg *m)
{
    autojson json_t *metadata = NULL;
    if (k->state != KSTATE_ASLEEP && k->state != KSTATE_DROWSY && !kernel_renews(k))
        return false;
    return jmsg_json(m, JPART_METADATA, &metadata, NULL) == 0 &&
           json_get_bool(metadata, "reitos_no_wake", 0);
}

static int dispatch(struct kernel *k, struct jmsg *m, struct err *e)
{
    const struct jhead *h;
    int rc = jmsg_head(m, &h, e);
    if (rc < 0)
        return rc;
    if (strcmp(h->msg_type, "shutdown_request") == 0)
        kernel_note_shutdown(k, m);
    int info = m->channel == JCHAN_SHELL && strcmp(h->msg_type, "kernel_info_request") == 0 &&
               !*h->subshell_id;
    if (info && k->info) {
        answer_info(k, m);
        return 0;
    }
    if (k->state == KSTATE_DEAD || k->state == KSTATE_STOPPING)
        return send_dead(k, m, h);
    if (must_not_wake(k, m))
        return refuse(k, m, h, "KernelAsleep", "the kernel is asleep or about to sleep");
    if (info)
        return held_push(&k->messages->info_waiting, m);
    if (kernel_rejoin_take_comm(k, m, h)) {
        kernel_say_status(k, "busy", m);
        say_idle(k, m);
        return 0;
    }
    if (m->channel == JCHAN_SHELL && kernel_restart_pending(k))
        return held_push(&k->messages->later, m);
    if (m->channel == JCHAN_SHELL)
        return send_queued(k, m, h, e);
    if (m->channel == JCHAN_CONTROL)
        return send_control(k, m);
    if (m->channel == JCHAN_STDIN)
        send_input(k, m, h);
    return 0;
}

int kernel_send(struct kernel *k, struct jmsg *m, struct err *e)
{
    if (is_duplicate(k, m))
        return 0;
    int rc = dispatch(k, m, e);
    kernel_wake(k);
    return rc;
}

void kernel_heard(struct kernel *k, struct jmsg *m)
{
    const struct jhead *h;
    if (!jmsg_is(m, "execute_request") || jmsg_head(m, &h, NULL) < 0)
        return;
    free(k->messages->heard);
    k->messages->heard = xstrdup(h->msg_id);
}

/* Held for a process that has ended since. */
void kernel_send_held(struct kernel *k)
{
    for (size_t n = kernel_outbox_count(k); n > 0; n--) {
        autojmsg struct jmsg *m = kernel_outbox_take(k);
        IGNORE_RESULT(kernel_send(k, m, NULL)); /* its header was read before */
    }
}

/* ---- from the kernel ---- */

/* Parents whose busy and idle are not work: what pages ask by themselves. */
static int is_housekeeping(const char *type)
{
    static const char *const types[] = {
        "kernel_info_request",     "comm_info_request",       "shutdown_request",
        "interrupt_request",       "debug_request",           "usage_request",
        "create_subshell_request", "delete_subshell_request", "list_subshell_request"};
    for (size_t i = 0; i < COUNTOF(types); i++)
        if (strcmp(type, types[i]) == 0)
            return 1;
    return 0;
}

/* Returns whether the parent may have been served beside a cell, by another thread of the kernel.
 * A request that ends the cell does not count. */
static bool is_side_request(const struct jhead *h)
{
    if (!strcmp(h->parent_type, "interrupt_request") || !strcmp(h->parent_type, "shutdown_request"))
        return false;
    return *h->parent_id;
}

static void on_status(struct kernel *k, struct jmsg *m, const struct jhead *h)
{
    autojson json_t *content = NULL;
    if (jmsg_json(m, JPART_CONTENT, &content, NULL) < 0)
        return;
    const char *state = json_get_str(content, "execution_state", "");
    int idle = strcmp(state, "idle") == 0;
    if (idle) {
        note_idle(k, h);
        watch_reply(k, h);
    }
    struct jmsg *cell = busy_cell(k);
    if (idle && cell && is_side_request(h) && !is_reply_to(h, cell)) {
        kernel_say_status(k, "busy", cell); /* a tab shows the last status, whatever its parent */
        if (execq_started(k->queue))
            return;
    }
    if (*h->parent_id && !is_housekeeping(h->parent_type) && (idle || strcmp(state, "busy") == 0))
        set_busy(k, !idle);
}

static void take_count(struct kernel *k, struct jmsg *m)
{
    autojson json_t *content = NULL;
    if (jmsg_json(m, JPART_CONTENT, &content, NULL) == 0)
        k->execution_count = json_get_int(content, "execution_count", k->execution_count);
    const struct jhead *h;
    if (jmsg_head(m, &h, NULL) == 0 && is_reply_to(h, execq_running(k->queue)))
        kernel_footprint_count(k);
}

/* A new process reports "starting" on iopub and answers our probe on the shell channel, in either
 * order. Clients must not hear that status after our "idle", because no other would follow it. */
static bool is_late_start(const struct kernel *k, struct jmsg *m)
{
    autojson json_t *content = NULL;
    const struct slice *raw = &m->parts[JPART_CONTENT];
    if ((k->state != KSTATE_READY && !kernel_preempt_is_away(k)) || !jmsg_is(m, "status") ||
        !memmem(raw->data, raw->len, "starting", strlen("starting")) ||
        jmsg_json(m, JPART_CONTENT, &content, NULL) < 0)
        return false;
    return !strcmp(json_get_str(content, "execution_state", ""), "starting");
}

static void on_iopub(struct kernel *k, struct jmsg *m, const struct jhead *h)
{
    if (is_late_start(k, m))
        return;
    kernel_record(k, m);
    kernel_notify_output(k, m);
    int started = execq_started(k->queue);
    execq_iopub(k->queue, m);
    if (!started && execq_started(k->queue)) {
        kernel_loss_ran(k, m);
        kernel_gpu_cell_started(k);
        k->cell_us = sys.mono_us();
        if (kernel_interrupt_pending(k))
            kernel_interrupt_when_settled(k);
    }
    if (strcmp(h->msg_type, "execute_input") == 0) {
        take_count(k, m); /* should the kernel die in the cell, its answer has the right number */
        kernel_crash_note_cell(k, m);
    }
    if (strcmp(h->msg_type, "status") == 0)
        on_status(k, m, h);
    else if (!is_housekeeping(h->parent_type)) {
        k->active_us = sys.wall_us();
        k->stir_us = sys.mono_us();
    }
}

static void before_cell_reply(struct kernel *k)
{
    if (kernel_preempt_missed_interrupt(k))
        execq_stop_after_running(k->queue);
    kernel_preempt_before_reply(k, execq_running(k->queue));
}

static void on_shell(struct kernel *k, struct jmsg *m, const struct jhead *h)
{
    if (is_reply_to(h, execq_running(k->queue)))
        before_cell_reply(k);
    kernel_record(k, m);
    if (strcmp(h->msg_type, "execute_reply") == 0) {
        take_count(k, m);
        if (is_reply_to(h, execq_running(k->queue))) {
            kernel_stop_awaiting_reply(k);
            kernel_notify_reply(k, m);
            kernel_continue_reply(k, m);
            kernel_interrupt_cell_ended(k);
            note_answer(k);
            kernel_sleep_note_reply(k, m);
        }
        kernel_forget_crashes(k); /* it works: what ends it next is no fault of starting it */
    }
    kernel_continue_refresh(k, false);
    execq_reply(k->queue, m);
}

static void on_input_request(struct kernel *k, struct jmsg *m, const struct jhead *h)
{
    kernel_record(k, m);
    kernel_rejoin_end_prompt(k);
    if (is_reply_to(h, execq_running(k->queue)))
        kernel_rejoin_note_prompt(k, m, h);
}

static void on_preemption(struct kernel *k, struct jmsg *report)
{
    if (kernel_preempt_report(k, report))
        kernel_interrupt(k);
}

static void on_message(void *arg, struct jmsg *m)
{
    struct kernel *k = arg;
    const struct jhead *h;
    if (jmsg_head(m, &h, NULL) < 0)
        return; /* decoded by the connection already */
    jsession_follow(&k->session, m);
    if (m->channel == JCHAN_IOPUB && !strcmp(h->msg_type, "reitos_suspend"))
        kernel_suspend_begin(k, m);
    else if (m->channel == JCHAN_IOPUB && !strcmp(h->msg_type, "reitos_preemption"))
        on_preemption(k, m);
    else if (m->channel == JCHAN_IOPUB && !strcmp(h->msg_type, "reitos_keeps_state"))
        on_keeps_state(k);
    else if (m->channel == JCHAN_IOPUB && !strcmp(h->msg_type, "reitos_widget_list"))
        kernel_rejoin_list_widgets(k, m);
    else if (m->channel == JCHAN_IOPUB)
        on_iopub(k, m, h);
    else if (m->channel == JCHAN_SHELL)
        on_shell(k, m, h);
    else if (!strcmp(h->msg_type, "input_request"))
        on_input_request(k, m, h);
    else
        kernel_record(k, m);
}

static void on_ready(void *arg)
{
    kernel_on_ready(arg);
}

static void on_answer(void *arg, struct jmsg *m)
{
    kernel_reclaim_answer(arg, m);
    kernel_sleep_answer(arg, m);
}

const struct kconn_ops kernel_conn_ops = {on_message, on_ready, on_answer};

void kernel_messages_describe(const struct kernel *k, json_t *model)
{
    json_set_str(model, "heard", k->messages->heard ? k->messages->heard : "");
}

void kernel_messages_init(struct kernel *k)
{
    k->messages = xcalloc(1, sizeof *k->messages);
    held_init(&k->messages->info_waiting, k->id);
    held_init(&k->messages->later, k->id);
    k->queue = execq_new(&queue_ops, k);
}

void kernel_messages_free(struct kernel *k)
{
    held_clear(&k->messages->info_waiting);
    held_clear(&k->messages->later);
    jmsg_unref(k->messages->not_idle);
    loop_timer_stop(k->messages->no_reply);
    execq_free(k->queue);
    free(k->messages->heard);
    free(k->messages);
}
