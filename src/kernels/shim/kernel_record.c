/* What goes into the journal of a kernel, from it or on its behalf. On a full disk the journal
 * continues elsewhere, so cells finish. While nothing can be written at all, messages wait in
 * memory, in order. */
#include <string.h>

#include "base/alloc.h"
#include "base/log.h"
#include "base/messages.h"
#include "shim/kernel_own.h"
#include "shim/suspended.h"
#include "wire/notice.h"

#define BACKLOG_MAX ((size_t)64 << 20)
#define RETRY_MS 500
/* The rest of JOURNAL_SPILL_MAX is for the messages that end cells. */
#define SPILLED_OUTPUT_MAX ((uint64_t)32 << 20)

struct unwritten {
    struct list link;
    struct jmsg *m;
};

struct kernel_record {
    struct jmsg *announced; /* see kernel_announce(); or NULL */
    bool reply_is_last;
    char *error; /* why the journal cannot be written now; or NULL */
    struct list backlog;
    size_t backlog_bytes, backlog_lost;
    struct loop_timer *retry;
    struct loop_timer *unspill; /* while part of the journal is off its full disk */
    bool told_full, told_dropped;
};

/* What comes before the output of a cell, which is busy, execute_input and our record of the
 * request, and its reply, which comes before idle. More follows in a moment as a rule, and to tell
 * of each would wake every client for it. */
static int more_follows(const struct kernel *k, struct jmsg *m)
{
    if (k->record->reply_is_last)
        return 0; /* idle came first: the reply is the last word */
    const struct slice *c = &m->parts[JPART_CONTENT];
    if (jmsg_is(m, "status"))
        return memmem(c->data, c->len, "\"busy\"", 6) != NULL;
    return jmsg_is(m, "execute_input") || jmsg_is(m, "execute_request") ||
           jmsg_is(m, "execute_reply");
}

static int append(struct kernel *k, struct jmsg *m, struct err *e)
{
    int rc = journal_append(k->journal, m, e);
    if (rc == 0)
        k->host->grown(k->host->arg, k, !more_follows(k, m));
    return rc;
}

static void set_error(struct kernel *k, const char *text)
{
    free(k->record->error);
    k->record->error = text ? xstrdup(text) : NULL;
    k->host->changed(k->host->arg, k, 1);
}

static void take_first(struct kernel *k)
{
    struct unwritten *u = container_of(k->record->backlog.next, struct unwritten, link);
    list_remove(&u->link);
    k->record->backlog_bytes -= jmsg_bytes(u->m);
    jmsg_unref(u->m);
    free(u);
}

static void on_retry(void *arg)
{
    struct kernel *k = arg;
    while (!list_empty(&k->record->backlog)) {
        if (append(k, container_of(k->record->backlog.next, struct unwritten, link)->m, NULL) < 0)
            return;
        take_first(k);
    }
    k->record->retry = loop_timer_stop(k->record->retry);
    k->record->backlog_lost = 0;
    log_info("kernel journal is writable again", "kernel", k->id, NULL);
    set_error(k, NULL);
}

static void wait_for_disk(struct kernel *k, struct jmsg *m)
{
    if (k->record->backlog_bytes + jmsg_bytes(m) > BACKLOG_MAX) {
        if (!k->record->backlog_lost++) /* each of them would say the same */
            log_error("output of a kernel is lost", "kernel", k->id, "reason", k->record->error,
                      NULL);
        return;
    }
    struct unwritten *u = xcalloc(1, sizeof *u);
    u->m = jmsg_ref(m);
    list_append(&k->record->backlog, &u->link);
    k->record->backlog_bytes += jmsg_bytes(m);
}

static void on_unspill(void *arg)
{
    struct kernel *k = arg;
    if (journal_unspill(k->journal, NULL) < 0 && journal_spilled(k->journal))
        return;
    k->record->unspill = loop_timer_stop(k->record->unspill);
    k->record->told_full = false;
    log_info("kernel journal is on its disk again", "kernel", k->id, NULL);
}

static bool is_output(struct jmsg *m)
{
    return jmsg_is(m, "stream") || jmsg_is(m, "display_data") || jmsg_is(m, "execute_result") ||
           jmsg_is(m, "update_display_data") || jmsg_is(m, "comm_msg");
}

/* Bypasses the limit on output. Returns whether there is a cell to show it in. */
static bool tell_cell(struct kernel *k, const char *code, const char *text)
{
    struct jmsg *request = execq_running(k->queue);
    if (!request || k->record->retry)
        return false;
    autojson json_t *content = notice_with_code(code, notice_content(NOTICE_WARNING, text, NULL));
    autojmsg struct jmsg *m =
        jmsg_make(JCHAN_IOPUB, "display_data", jsession_id(&k->session), request, content);
    return append(k, m, NULL) == 0;
}

static void report_full_disk(struct kernel *k, struct jmsg *m)
{
    if (!k->record->unspill) {
        log_warn("the disk is full; a kernel's output is kept in memory", "kernel", k->id, NULL);
        k->record->unspill = loop_timer_start(k->host->loop, RETRY_MS, RETRY_MS, on_unspill, k);
    }
    if (jmsg_is(m, "execute_input"))
        k->record->told_dropped = false;
    if (!k->record->told_full && (jmsg_is(m, "execute_input") || is_output(m)))
        k->record->told_full = tell_cell(k, MSG_DISK_FULL, MSG_DISK_FULL_TEXT);
}

static bool drop_output(struct kernel *k, struct jmsg *m)
{
    if (!is_output(m) || journal_spilled(k->journal) + jmsg_bytes(m) <= SPILLED_OUTPUT_MAX)
        return false;
    if (!k->record->told_dropped)
        k->record->told_dropped = tell_cell(k, MSG_OUTPUT_DISCARDED, MSG_OUTPUT_DISCARDED_TEXT);
    return true;
}

void kernel_record(struct kernel *k, struct jmsg *m)
{
    struct err e = {0};
    if (m == k->record->announced)
        return; /* recorded when its wait was shown */
    if (k->record->unspill && drop_output(k, m))
        return;
    if (!k->record->retry) {
        int rc = append(k, m, &e);
        if (rc == 0 && journal_spilled(k->journal))
            report_full_disk(k, m);
        if (rc == 0 || (rc == ERR_FULL && drop_output(k, m)))
            return;
        log_error("journal of a kernel not written", "kernel", k->id, "reason", e.msg, NULL);
        set_error(k, e.msg);
        k->record->retry = loop_timer_start(k->host->loop, RETRY_MS, RETRY_MS, on_retry, k);
    }
    wait_for_disk(k, m);
}

void kernel_say(struct kernel *k, enum jchan ch, const char *type, const struct jmsg *parent,
                json_t *content)
{
    autojmsg struct jmsg *m = jmsg_make(ch, type, jsession_id(&k->session), parent, content);
    json_decref(content);
    kernel_record(k, m);
}

void kernel_say_status(struct kernel *k, const char *state, const struct jmsg *parent)
{
    kernel_say(k, JCHAN_IOPUB, "status", parent, json_pack("{s:s}", "execution_state", state));
}

void kernel_status(struct kernel *k, const char *state)
{
    kernel_say_status(k, state, NULL);
}

/* Heap. */
static char *display_id(struct jmsg *m, const char *what)
{
    const struct jhead *h;
    const char *cell = jmsg_head(m, &h, NULL) < 0 ? "" : h->msg_id;
    long long job = suspended_job(m);
    if (job)
        return xasprintf("reitos-%s-%s-%lld", what, cell, job);
    return xasprintf("reitos-%s-%s", what, cell);
}

void kernel_unshow(struct kernel *k, struct jmsg *m, const char *what)
{
    if (!suspended_is_any(m)) {
        kernel_say(k, JCHAN_IOPUB, "clear_output", m, json_pack("{s:b}", "wait", 0));
        return;
    }
    autofree char *id = display_id(m, what); /* its earlier output must stay */
    kernel_say(k, JCHAN_IOPUB, "update_display_data", m,
               json_pack("{s:{s:s},s:{},s:{s:s}}", "data", "text/plain", "", "metadata",
                         "transient", "display_id", id));
}

void kernel_show_in(struct kernel *k, struct jmsg *m, const char *place, const char *code,
                    const char *text, bool again)
{
    autofree char *id = display_id(m, place);
    kernel_say(k, JCHAN_IOPUB, again ? "update_display_data" : "display_data", m,
               notice_with_code(code, notice_content(NOTICE_INFO, text, id)));
}

void kernel_show(struct kernel *k, struct jmsg *m, const char *what, const char *text, int again)
{
    kernel_show_in(k, m, what, what, text, again);
}

void kernel_announce(struct kernel *k, struct jmsg *cell)
{
    if (cell == k->record->announced)
        return;
    kernel_record(k, cell);
    kernel_say_status(k, "busy", cell);
    jmsg_unref(k->record->announced);
    k->record->announced = jmsg_ref(cell);
}

void kernel_forget_announced(struct kernel *k)
{
    k->record->announced = jmsg_unref(k->record->announced);
}

void kernel_record_reply_is_last(struct kernel *k, bool is_last)
{
    k->record->reply_is_last = is_last;
}

void kernel_record_describe(const struct kernel *k, json_t *model)
{
    json_set_str(model, "journal_error", k->record->error ? k->record->error : "");
}

void kernel_record_init(struct kernel *k)
{
    k->record = xcalloc(1, sizeof *k->record);
    list_init(&k->record->backlog);
}

void kernel_record_free(struct kernel *k)
{
    while (!list_empty(&k->record->backlog))
        take_first(k);
    loop_timer_stop(k->record->retry);
    loop_timer_stop(k->record->unspill);
    jmsg_unref(k->record->announced);
    free(k->record->error);
    free(k->record);
}
