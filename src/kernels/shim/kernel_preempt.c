/* Lets a running cell step aside: it takes a savepoint, its process ends, and it continues in the
 * next one (docs/internals/design.md). The kernel's side is reitos.kernel.stepping_aside.
 *
 * The kernel reports its cell's offer, and the suspender passes the scheduler's request back. The
 * kernel answers with a ticket, with which kernel_suspend.c queues the request again. The cell is
 * then *away*, until the next process reports that its code runs. One notice shows all of this.
 *
 * A cell that declines or is late keeps running. An interrupt of a cell that is away waits for its
 * return, so that the variables and handlers are those of plain Python. A second one cancels the
 * cell. If it does not return, it is unfinished, and its savepoint is offered.
 *
 * The next process starts at once, so that its imports overlap the other user's cell. If its
 * restore needs a GPU, it gets the cell's own lease, and so is no idle tenant that others could
 * evict.
 */
#include <string.h>

#include "base/alloc.h"
#include "base/log.h"
#include "base/messages.h"
#include "gpu/suspender.h"
#include "lease/residency.h"
#include "shim/held_files.h"
#include "shim/kernel_own.h"
#include "shim/suspended.h"
#include "wire/notice.h"

#define POLL_MS 100
#define POLLS_PER_NOTICE 10
#define REQUEST_US (600 * SCHED_SECOND) /* for a request that is not the scheduler's */
#define REQUEST_AGAIN_US (10 * SCHED_SECOND)

struct kernel_preempt {
    struct suspender suspender;
    bool has_reported;  /* the scheduler may know of the running cell */
    int64_t request_us; /* monotonic; the last kernel_preempt_request() that was sent; or 0 */
    int interrupts;     /* since the cell was asked */

    char *obstacle; /* why the cell has no offer, as last reported; or NULL */

    struct held_files held; /* from its ticket until its code runs again */

    struct jmsg *away; /* its request; or NULL */
    struct jmsg *back; /* the same, once its code runs but has yet to get its GPU; or NULL */
    struct loop_timer *poll;
    unsigned polls;
    char *text;         /* of its notice */
    int64_t polled_us;  /* monotonic */
    int64_t away_us;    /* all absences of the cell */
    int64_t restart_us; /* the last one, without its waits */
};

static const char *id_of(struct jmsg *cell)
{
    const struct jhead *h;
    return cell && jmsg_head(cell, &h, NULL) == 0 ? h->msg_id : "";
}

/* ---- asking ---- */

static void ask(void *arg, int64_t deadline_us)
{
    struct kernel *k = arg;
    struct jmsg *cell = execq_running(k->queue);
    if (!cell || !k->pid || !k->conn || k->preempt->suspender.state == SUSPENDER_COMMITTED)
        return;
    if (deadline_us)
        k->preempt->interrupts = 0;
    struct err e = {0};
    autojson json_t *content = json_pack("{s:s,s:f,s:b}", "request", id_of(cell), "until",
                                         (double)deadline_us / 1e6, "in_cluster", k->host->others);
    if (kconn_request(k->conn, "reitos_preempt_request", content, &e) < 0)
        log_warn("cannot ask a cell to step aside", "kernel", k->id, "reason", e.msg, NULL);
}

bool kernel_preempt_request(struct kernel *k)
{
    struct kernel_preempt *p = k->preempt;
    int64_t now = sys.mono_us();
    if (k->state != KSTATE_READY || !p->suspender.save_us)
        return false;
    bool is_due = !p->request_us || now - p->request_us > REQUEST_AGAIN_US;
    if (is_due && p->suspender.state == SUSPENDER_IDLE) {
        p->request_us = now;
        ask(k, now + REQUEST_US);
    }
    return true;
}

const char *kernel_preempt_obstacle(struct kernel *k)
{
    struct kernel_preempt *p = k->preempt;
    if (kernel_lease_paused(k))
        return "it is paused for other cells";
    if (p->suspender.save_us)
        return NULL;
    if (p->away || !k->conn)
        return "it is loading its savepoint";
    autojson json_t *content = json_pack("{s:s}", "request", id_of(execq_running(k->queue)));
    IGNORE_RESULT(kconn_request(k->conn, "reitos_preempt_request", content, NULL)); /* repeated */
    return p->obstacle ? p->obstacle : "it has not reported a checked savepoint";
}

bool kernel_preempt_is_interrupted(const struct kernel *k)
{
    return k->preempt->interrupts > 0;
}

void kernel_preempt_review(struct kernel *k)
{
    suspender_review(&k->preempt->suspender);
}

void kernel_preempt_commit(struct kernel *k, json_t *ticket)
{
    json_set_int(ticket, "away_us", k->preempt->away_us);
    json_set_bool(ticket, "had_lease", loan_granted(&k->loan));
    suspender_commit(&k->preempt->suspender);
    struct err e = {0};
    if (held_files_take(&k->preempt->held, k->pid, json_object_get(ticket, "held"), &e) < 0)
        log_warn("cannot hold a cell's files", "kernel", k->id, "reason", e.msg, NULL);
    json_object_del(ticket, "held");
}

void kernel_preempt_set_environment(const struct kernel *k, json_t *env)
{
    json_object_del(env, "REITOS_STEPPED_ASIDE");
    json_object_del(env, "REITOS_HELD_FILES");
    if (!k->preempt->away)
        return;
    autofree char *held = held_files_describe(&k->preempt->held);
    json_set_str(env, "REITOS_STEPPED_ASIDE", "1");
    json_set_str(env, "REITOS_HELD_FILES", held);
}

void kernel_preempt_release(struct kernel *k)
{
    suspender_finish(&k->preempt->suspender);
}

/* ---- while the cell is away ---- */

/* Takes `text`. */
static void show(struct kernel *k, const char *code, char *text, bool again)
{
    struct kernel_preempt *p = k->preempt;
    if (!p->text || strcmp(p->text, text) != 0)
        kernel_show_in(k, p->away ? p->away : p->back, MSG_CELL_STEPPED_ASIDE, code, text, again);
    free(p->text);
    p->text = text;
    k->host->changed(k->host->arg, k, 0); /* the model says whether the cell is queued */
}

static bool is_queued(const struct kernel *k)
{
    return (loan_state(&k->loan) && !loan_granted(&k->loan)) || gpu_tenant_waits(&k->gpu);
}

static void show_absence(struct kernel *k, bool again)
{
    const char *code = MSG_CELL_STEPPED_ASIDE;
    const char *text = MSG_CELL_STEPPED_ASIDE_TEXT;
    if (k->preempt->interrupts) {
        code = MSG_CELL_STOPS_ON_RETURN;
        text = MSG_CELL_STOPS_ON_RETURN_TEXT;
    }
    autofree char *wait = NULL;
    if (loan_state(&k->loan) && is_queued(k))
        wait = residency_describe_wait(k->host->lend, &k->loan);
    show(k, code, wait ? xasprintf("%s %s", text, wait) : xstrdup(text), again);
}

static void count_time(struct kernel *k)
{
    struct kernel_preempt *p = k->preempt;
    int64_t elapsed_us = sys.mono_us() - p->polled_us;
    p->polled_us += elapsed_us;
    p->away_us += elapsed_us;
    bool is_held = k->state == KSTATE_READY && !execq_running(k->queue);
    if (k->state != KSTATE_ASLEEP && !is_held && !is_queued(k))
        p->restart_us += elapsed_us;
}

static void on_poll(void *arg)
{
    struct kernel *k = arg;
    count_time(k);
    if (++k->preempt->polls % POLLS_PER_NOTICE == 0 && !kernel_left(k))
        show_absence(k, true);
}

static void stop_following(struct kernel_preempt *p)
{
    p->poll = loop_timer_stop(p->poll);
    p->away = jmsg_unref(p->away);
    p->back = jmsg_unref(p->back);
    free(STEAL(p->text));
}

void kernel_preempt_follow(struct kernel *k, struct jmsg *cell)
{
    struct kernel_preempt *p = k->preempt;
    autojson json_t *ticket = suspended_ticket(cell);
    stop_following(p);
    p->away = jmsg_ref(cell);
    p->has_reported = true;
    p->request_us = p->restart_us = 0;
    p->away_us = json_get_int(ticket, "away_us", 0);
    p->polled_us = sys.mono_us();
    p->poll = loop_timer_start(k->host->loop, POLL_MS, POLL_MS, on_poll, k);
}

void kernel_preempt_announce(struct kernel *k)
{
    autojson json_t *ticket = suspended_ticket(k->preempt->away);
    bool has_notice =
        json_get_int(ticket, "preemptions", 0) > 1 && !json_get_bool(ticket, "has_cleared", 0);
    show_absence(k, has_notice);
}

static void show_total(struct kernel *k, bool has_notice)
{
    struct kernel_preempt *p = k->preempt;
    autojson json_t *ticket = suspended_ticket(p->back);
    long long times = json_get_int(ticket, "preemptions", 0);
    autobuf struct buf duration = BUF_INIT(BUF_DEFAULT_MAX);
    buf_add(&duration, "%.1f s", (double)p->away_us / 1e6);
    if (times > 1)
        buf_add(&duration, " in total (%lld times)", times);
    show(k, MSG_CELL_RETURNED, xasprintf(MSG_CELL_RETURNED_TEXT, buf_str(&duration)), has_notice);
}

/* A cell whose savepoint holds no GPU memory queues only when its loop next uses the GPU. */
static void on_poll_for_lease(void *arg)
{
    struct kernel *k = arg;
    struct kernel_preempt *p = k->preempt;
    if (is_queued(k)) {
        count_time(k);
        return;
    }
    p->polled_us = sys.mono_us();
    if (loan_granted(&k->loan)) {
        show_total(k, true);
        stop_following(p);
    }
}

/* Without `has_notice`, the cell has cleared its output to redraw its widgets. */
static void end_absence(struct kernel *k, bool has_notice)
{
    struct kernel_preempt *p = k->preempt;
    autojson json_t *ticket = suspended_ticket(p->away);
    count_time(k);
    held_files_release(&p->held);
    p->back = STEAL(p->away);
    show_total(k, has_notice);
    p->poll = loop_timer_stop(p->poll);
    if (json_get_bool(ticket, "had_lease", 0))
        p->poll = loop_timer_start(k->host->loop, POLL_MS, POLL_MS, on_poll_for_lease, k);
}

bool kernel_preempt_is_away(const struct kernel *k)
{
    return k->preempt->away != NULL;
}

bool kernel_preempt_holds_interrupt(struct kernel *k)
{
    struct kernel_preempt *p = k->preempt;
    p->interrupts++;
    if (p->away) {
        show_absence(k, true);
        return p->interrupts == 1;
    }
    if (p->suspender.state == SUSPENDER_ASKED || p->request_us) {
        ask(k, 0); /* if its ticket is on the way already, the count applies after its return */
        suspender_decline(&p->suspender);
    }
    return false;
}

/* ---- the kernel's reports ---- */

static void publish_offer(struct kernel_preempt *p, const json_t *offer)
{
    if (!json_is_object(offer)) {
        suspender_withdraw(&p->suspender);
        return;
    }
    double restart_s = json_number_value(json_object_get(offer, "restart_s"));
    if (p->restart_us)
        restart_s = (double)p->restart_us / 1e6;
    suspender_offer(&p->suspender, json_number_value(json_object_get(offer, "save_s")), restart_s);
}

bool kernel_preempt_report(struct kernel *k, struct jmsg *message)
{
    struct kernel_preempt *p = k->preempt;
    struct jmsg *cell = execq_running(k->queue);
    autojson json_t *report = NULL;
    if (!cell || jmsg_json(message, JPART_CONTENT, &report, NULL) < 0 ||
        strcmp(json_get_str(report, "request", ""), id_of(cell)) != 0)
        return false;
    p->has_reported = true;
    if (p->away) {
        if (!json_get_bool(report, "returned", 0))
            return false;
        log_info("cell returned", "kernel", k->id, NULL);
        end_absence(k, !json_get_bool(report, "has_cleared", 0));
        if (p->interrupts)
            return true;
    }
    free(p->obstacle);
    p->obstacle = xstrdup(json_get_str(report, "obstacle", NULL));
    publish_offer(p, json_object_get(report, "offer"));
    if (json_get_bool(report, "declined", 0))
        suspender_decline(&p->suspender);
    k->host->changed(k->host->arg, k, 0);
    return false;
}

void kernel_preempt_before_reply(struct kernel *k, const struct jmsg *cell)
{
    if (cell && cell == k->preempt->away)
        end_absence(k, true);
    else if (cell && cell == k->preempt->back)
        show_total(k, true);
}

bool kernel_preempt_missed_interrupt(struct kernel *k)
{
    struct kernel_preempt *p = k->preempt;
    if (!p->away || p->interrupts != 1) /* a second one is not held */
        return false;
    json_t *notice = notice_content(NOTICE_WARNING, MSG_CELL_ENDED_BEFORE_INTERRUPT_TEXT, NULL);
    kernel_say(k, JCHAN_IOPUB, "display_data", p->away,
               notice_with_code(MSG_CELL_ENDED_BEFORE_INTERRUPT, notice));
    return true;
}

void kernel_preempt_cell_ended(struct kernel *k, const struct jmsg *cell)
{
    struct kernel_preempt *p = k->preempt;
    if (!p->has_reported || (p->away && cell != p->away))
        return; /* the second case includes the request that `away` has replaced */
    stop_following(p);
    held_files_release(&p->held);
    suspender_reset(&p->suspender);
    free(p->obstacle);
    *p = (struct kernel_preempt){.suspender = p->suspender};
}

void kernel_preempt_describe(const struct kernel *k, json_t *model)
{
    json_set_bool(model, "can_step_aside", k->preempt->suspender.save_us);
}

void kernel_preempt_init(struct kernel *k)
{
    k->preempt = xcalloc(1, sizeof *k->preempt);
    suspender_init(&k->preempt->suspender, k->host->loop, k->host->lend, &k->loan, ask);
}

void kernel_preempt_close(struct kernel *k)
{
    kernel_preempt_cell_ended(k, k->preempt->away);
}

void kernel_preempt_free(struct kernel *k)
{
    held_files_release(&k->preempt->held);
    free(k->preempt);
}
