/* A kernel that another node, or a shim that was killed, has run until now: its journal is here,
 * its process is not. */
#include <string.h>

#include "base/alloc.h"
#include "base/log.h"
#include "base/messages.h"
#include "base/sys.h"
#include "shim/kernel_own.h"
#include "shim/suspended.h"
#include "wire/notice.h"

#define NUMBERS_MAX ((size_t)4096)

/* What the journal tells of the last cells. */
struct last {
    struct kernel *k;
    struct jmsg
        *request;       /* the last execute_request that nobody has answered; NULL: there is none */
    int64_t count;      /* of the last cell that has begun */
    int64_t changing;   /* of the last one that may have changed something; -1: there is none */
    struct buf numbers; /* of all that may have */
    char *source;       /* of that last one */
    int begun;          /* a cell has been seen */
    int64_t request_us; /* wall clock; when `request` was first seen */
};

static void take_input(struct last *l, const struct jmsg *m)
{
    autojson json_t *content = NULL;
    if (jmsg_json(m, JPART_CONTENT, &content, NULL) < 0)
        return;
    const char *code = json_get_str(content, "code", "");
    l->count = json_get_int(content, "execution_count", l->count);
    if (kernel_only_asks(code))
        return;
    l->changing = l->count;
    if (l->numbers.len > NUMBERS_MAX)
        buf_clear(&l->numbers); /* so many are never unsaved */
    buf_add(&l->numbers, "%s%lld", l->numbers.len ? "," : "", (long long)l->count);
    free(l->source);
    l->source = xstrdup(code);
}

static int ends_cell(const struct jmsg *m, const struct jhead *h)
{
    autojson json_t *content = NULL;
    return !strcmp(h->msg_type, "execute_reply") ||
           (!strcmp(h->msg_type, "status") && jmsg_json(m, JPART_CONTENT, &content, NULL) == 0 &&
            !strcmp(json_get_str(content, "execution_state", ""), "idle"));
}

/* What is read may begin in the middle of a cell that has said much: its output names the request.
 */
static void take_first(struct last *l, const struct jmsg *m, const struct jhead *h)
{
    autojson json_t *request = NULL;
    int of_cell = !strcmp(h->parent_type, "execute_request");
    l->begun = of_cell || !strcmp(h->msg_type, "execute_request");
    if (of_cell)
        delivery_record(&l->k->delivery, h->parent_id);
    if (of_cell && !ends_cell(m, h) && jmsg_json(m, JPART_PARENT, &request, NULL) == 0)
        l->request = jmsg_from_json(JCHAN_SHELL, request, NULL, NULL, NULL);
}

static void take_message(struct last *l, struct jmsg *m)
{
    const struct jhead *h, *asked;
    if (jmsg_head(m, &h, NULL) < 0)
        return;
    if (!l->begun)
        take_first(l, m, h);
    if (!strcmp(h->msg_type, "execute_reply"))
        delivery_record(&l->k->delivery, h->parent_id); /* an aborted cell has only a reply */
    if (!strcmp(h->msg_type, "execute_request")) {
        delivery_record(&l->k->delivery, h->msg_id);
        jmsg_unref(l->request);
        l->request = jmsg_ref(m);
    } else if (!strcmp(h->msg_type, "execute_input")) {
        take_input(l, m);
    } else if (l->request && !strcmp(h->msg_type, "execute_reply") &&
               jmsg_head(l->request, &asked, NULL) == 0 && !strcmp(h->parent_id, asked->msg_id)) {
        l->request = jmsg_unref(l->request);
    }
}

static struct last read_last(struct kernel *k)
{
    const char *dir = k->files.journal;
    struct last l = {.k = k, .changing = -1, .numbers = BUF_INIT(2 * NUMBERS_MAX)};
    struct jreader *r;
    struct jmsg *m = NULL;
    if (jreader_open(dir, journal_tail(dir), &r, NULL) < 0)
        return l;
    for (int64_t wall_us = 0; jreader_next(r, &m, &wall_us, NULL) > 0;) {
        const struct jmsg *before = l.request;
        take_message(&l, m);
        if (l.request != before)
            l.request_us = wall_us;
        m = jmsg_unref(m);
    }
    jreader_close(r);
    return l;
}

static void last_free(struct last *l)
{
    jmsg_unref(l->request);
    buf_free(&l->numbers);
    free(l->source);
}

/* The cell that ran. */
static void fail(struct kernel *k, struct last *l, const char *cause)
{
    kernel_say_failed(k, l->request, cause);
    k->taken = STEAL(l->request);
}

/* A node that has only just returned may have no copy of the journal, or one from before an earlier
 * failover. Clients would then wait forever for positions beyond theirs, so the wall clock, in
 * microseconds, is a lower bound that grows from one failover to the next. */
static void skip_lost_positions(struct journal *journal)
{
    uint64_t head = journal_head(journal), lowest = (uint64_t)sys.wall_us();
    if (head < lowest)
        journal_skip(journal, lowest - head);
}

/* It is queued from the journal, so that no cell overtakes it. Whatever gateways send again under
 * its ID, which may be the original code, is then a duplicate. */
static void queue_suspended(struct kernel *k, struct last *l, const json_t *transfer)
{
    struct err e = {0};
    if (execq_push(k->queue, l->request, &e) < 0) {
        fail(k, l, e.msg);
    } else if (suspended_is_preempted(l->request)) {
        autojson json_t *ticket = suspended_ticket(l->request);
        kernel_notify_inherit(k, json_get_int(ticket, "started_us", l->request_us));
        kernel_preempt_follow(k, l->request);
        kernel_relocate_inherit_need(k, ticket);
        if (kernel_transfer_cell(transfer, l->request)) /* the source may fail before it resends */
            kernel_transfer_import_queue(k, transfer);
    }
}

static char *describe_loss(const char *node, bool was_job)
{
    if (was_job && kernel_is_pod(node))
        return xasprintf("GPU pod %s was evicted or failed", node);
    if (was_job)
        return xasprintf("GPU job %s was cancelled, reached its time limit or failed", node);
    return xasprintf("its node %s is gone", node);
}

/* Returns whether the cell and those behind it are queued here. */
static bool continue_lost_cell(struct kernel *k, const struct last *l, const json_t *after,
                               const char *cause)
{
    const json_t *record = json_object_get(after, "transfer");
    const json_t *cell = k->next.restore ? kernel_transfer_cell(record, l->request) : NULL;
    kernel_notify_inherit(k, json_get_int(cell, "started_us", l->request_us));
    if (!cell)
        return false;
    double lost_s = (double)(sys.wall_us() - json_get_int(cell, "saved_us", 0)) / 1e6;
    kernel_continue_import(k, json_object_get(cell, "progress"), lost_s,
                           json_object_get(record, "queued"));
    if (k->host->has_peers) /* the user may continue it at once */
        kernel_fence_hold(k, cause);
    if (!json_get_bool(cell, "automatic", 0))
        return false;
    autojmsg struct jmsg *request =
        kernel_continue_after_failover(k, l->request, cause, json_get_bool(after, "job", 0));
    if (!request || execq_push(k->queue, request, NULL) < 0)
        return false;
    log_info("continuing a cell after a failover", "kernel", k->id, NULL);
    kernel_transfer_import_queue(k, record);
    kernel_fence_hold(k, cause);
    return true;
}

static void fail_lost_cell(struct kernel *k, struct last *l, const char *cause, bool was_job)
{
    autofree char *advice = kernel_continue_advice(k);
    const char *remedy = "";
    if (*advice)
        remedy = STOP_ADVICE_RESTORED;
    else if (was_job && k->next.restore)
        remedy = ". " MSG_RUN_ANY_CELL_TEXT;
    autofree char *text =
        xasprintf("%s, and the cell may have run in part or in full%s%s", cause, remedy, advice);
    if (!*advice && suspended_is_preempted(l->request))
        kernel_suspend_show_offer(k, l->request);
    kernel_notify(k, "failed", cause);
    fail(k, l, text);
}

void kernel_take(struct kernel *k, const json_t *after)
{
    bool was_job = json_get_bool(after, "job", 0);
    autofree char *cause = describe_loss(json_get_str(after, "node", ""), was_job);
    int left = json_get_bool(after, "left", 0); /* then nothing ran, and all is saved */
    struct last l = read_last(k);
    journal_skip(k->journal, KERNEL_TAKE_GAP);
    if (!left && json_object_get(after, "node"))
        skip_lost_positions(k->journal);
    kernel_need_inherit(k, json_get_str(after, "need", NULL));
    k->ready_once = 1;
    kernel_shown(k);
    k->next.restore = json_get_bool(after, "restore", 0);
    k->next.slept = k->next.renewed = left;
    if (was_job && !left)
        k->next.cause = STOP_JOB;
    else if (json_object_get(after, "node"))
        k->next.cause = left ? STOP_MIGRATED : STOP_HOST_LOST;
    k->execution_count = l.count;
    if (!k->next.restore)
        kernel_loss_note(k, cause);
    else if (!left) /* as its process there has noted it, to be compared with what was saved */
        kfiles_mark_cells(&k->files, l.count, l.numbers.len ? l.numbers.data : "0", l.changing,
                          l.source ? l.source : "");
    if (left && suspended_is_any(l.request))
        queue_suspended(k, &l, json_object_get(after, "transfer"));
    else if (l.request && left)
        kernel_had_not(k, l.request); /* it was journalled while it waited there */
    else if (l.request && !continue_lost_cell(k, &l, after, cause))
        fail_lost_cell(k, &l, cause, was_job);
    last_free(&l);
    kernel_transfer_refresh(k);
}

void kernel_take_up(struct kernel *k)
{
    struct last l = read_last(k);
    journal_skip(k->journal, KERNEL_TAKE_GAP); /* its end may not have reached the disk */
    bool rebooted = k->started_us < sys.wall_us() - sys.mono_us();
    if (rebooted) /* requests in the lost end may have run */
        json_set_int(k->spec, "epoch", sys.wall_us());
    k->next.restore = 1;
    if (json_get_bool(k->spec, "resume", 0)) /* its notebook may have run elsewhere meanwhile */
        k->next.resume = RESUME_WANTED;
    k->execution_count = l.count;
    autofree char *cause = xasprintf("%s. " MSG_RUN_ANY_CELL_TEXT, k->reason);
    if (l.request)
        fail(k, &l, cause);
    last_free(&l);
}

static int stops_others(const struct jmsg *cell)
{
    autojson json_t *content = NULL;
    return jmsg_json(cell, JPART_CONTENT, &content, NULL) < 0 ||
           json_get_bool(content, "stop_on_error", 1);
}

/* A request behind a failed one is aborted, as after any error, but carries the same warning. */
static void fail_in_doubt(struct kernel *k, struct jmsg *request)
{
    bool aborted = k->taken && stops_others(k->taken);
    autojson json_t *error =
        json_pack("{s:s,s:s,s:[s]}", "ename", "NodeFailed", "evalue", MSG_CELL_IN_DOUBT_TEXT,
                  "traceback", "NodeFailed: " MSG_CELL_IN_DOUBT_TEXT);
    json_t *reply = json_copy(error);
    json_set_str(reply, "status", aborted ? "aborted" : "error");
    json_set_int(reply, "execution_count", k->execution_count);
    kernel_record(k, request);
    kernel_say_status(k, "busy", request);
    if (aborted)
        kernel_say(k, JCHAN_IOPUB, "display_data", request,
                   notice_with_code(MSG_CELL_IN_DOUBT,
                                    notice_content(NOTICE_WARNING, MSG_CELL_IN_DOUBT_TEXT, NULL)));
    else
        kernel_say(k, JCHAN_IOPUB, "error", request, STEAL(error));
    kernel_say(k, JCHAN_SHELL, "execute_reply", request, reply);
    kernel_say_status(k, "idle", request);
    if (!aborted) {
        jmsg_unref(k->taken);
        k->taken = jmsg_ref(request);
    }
}

int kernel_send_again(struct kernel *k, struct jmsg *m, int64_t epoch, struct err *e)
{
    const struct jhead *h;
    if (!jmsg_is(m, "execute_request") || jmsg_head(m, &h, NULL) < 0)
        return kernel_send(k, m, e);
    enum delivery_verdict verdict =
        delivery_resent(&k->delivery, h->msg_id, epoch, kernel_epoch(k));
    if (verdict == DELIVERY_DUPLICATE)
        return 0;
    if (verdict == DELIVERY_IN_DOUBT) {
        fail_in_doubt(k, m);
        return 0;
    }
    if (k->taken && stops_others(k->taken)) {
        kernel_say_aborted(k, m);
        return 0;
    }
    delivery_forget(&k->delivery, h->msg_id); /* kernel_send() records it */
    return kernel_send(k, m, e);
}

void kernel_new_epoch(struct kernel *k, int64_t epoch)
{
    json_set_int(k->spec, "epoch", epoch);
    kernel_save(k);
    for (struct jmsg *m; (m = execq_take(k->queue)); jmsg_unref(m)) {
        if (suspended_is_preempted(m)) {
            kernel_notify(k, "failed", "a node failed during its migration");
            kernel_suspend_show_offer(k, m);
        }
        kernel_withdraw(k, m);
        if (jmsg_is(m, "execute_request"))
            fail_in_doubt(k, m);
    }
    k->host->changed(k->host->arg, k, 0);
}
