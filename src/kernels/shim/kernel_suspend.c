/* Suspends a running cell (shim/suspended.h). The kernel decides (reitos.demand,
 * reitos.kernel.stepping_aside): once its state is durable, it sends a ticket after its last
 * output, and waits to be killed. */
#include <signal.h>

#include "base/alloc.h"
#include "base/log.h"
#include "base/messages.h"
#include "shim/kernel_own.h"
#include "shim/suspended.h"
#include "wire/notice.h"

struct kernel_suspend {
    struct jmsg *request; /* replaces the running cell once the process has ended; or NULL */
    bool interrupted;     /* meanwhile */
};

void kernel_suspend_ask(struct kernel *k)
{
    struct err e = {0};
    if (k->state != KSTATE_READY || !k->pid || !execq_running(k->queue))
        return;
    autojson json_t *content = json_object();
    if (kconn_request(k->conn, "reitos_suspend_request", content, &e) < 0)
        log_warn("cannot ask a cell to suspend", "kernel", k->id, "reason", e.msg, NULL);
}

void kernel_suspend_begin(struct kernel *k, struct jmsg *message)
{
    autojson json_t *ticket = NULL;
    struct jmsg *cell = execq_running(k->queue);
    if (!cell || k->suspend->request || jmsg_json(message, JPART_CONTENT, &ticket, NULL) < 0)
        return;
    if (json_object_get(ticket, "preemptions")) {
        json_set_int(ticket, "started_us", kernel_notify_started_us(k));
        kernel_relocate_note_need(k, ticket);
        kernel_preempt_commit(k, ticket);
    }
    *k->suspend = (struct kernel_suspend){.request = suspended_request(cell, ticket)};
    if (k->pid) /* without a valid ticket, this counts as a crash */
        kproc_signal(k->pid, SIGKILL);
}

void kernel_suspend_note_interrupt(struct kernel *k)
{
    k->suspend->interrupted = true;
}

bool kernel_suspend_finish(struct kernel *k)
{
    autojmsg struct jmsg *request = STEAL(k->suspend->request);
    if (!request || k->state != KSTATE_READY || !execq_running(k->queue))
        return false;
    log_info("cell suspended", "kernel", k->id, NULL);
    bool is_preempted = suspended_is_preempted(request);
    if (is_preempted) {
        kernel_continue_cut_short(k); /* in case it does not return */
        kernel_preempt_release(k);
        kernel_preempt_follow(k, request);
    }
    execq_suspend(k->queue, request);
    kernel_announce(k, request); /* the next node reads it in the journal */
    k->busy = 0;
    kernel_move(k, KSTATE_DROWSY);
    kernel_relocate_seek(k);
    if (is_preempted)
        kernel_preempt_announce(k);
    else if (k->suspend->interrupted)
        execq_interrupt(k->queue);
    return true;
}

void kernel_suspend_show_offer(struct kernel *k, const struct jmsg *cell)
{
    autofree char *offer = suspended_offer(cell);
    const char *code = suspended_is_preempted(cell) ? MSG_CELL_LEFT_ASIDE : MSG_JOB_CELL_UNFINISHED;
    kernel_preempt_before_reply(k, cell);
    if (offer)
        kernel_say(k, JCHAN_IOPUB, "display_data", cell,
                   notice_with_code(code, notice_content(NOTICE_WARNING, offer, NULL)));
}

void kernel_suspend_init(struct kernel *k)
{
    k->suspend = xcalloc(1, sizeof *k->suspend);
}

void kernel_suspend_free(struct kernel *k)
{
    jmsg_unref(k->suspend->request);
    free(k->suspend);
}
