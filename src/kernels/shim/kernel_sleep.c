/* Idle kernels whose state is in the store do without a process.
 *
 * The kernel decides (reitos.state.idling.idle) and we ask: first whether it may sleep, which may
 * make it save once more; then, with all that clients send held back, that it end itself. So
 * whatever is sent reaches either the process that stays or the next one.
 *
 * The steps are:
 *   1.  The shim sends `reitos_sleep_request` with `{now: false}` on the control channel.
 *       `reitos_sleep_reply` has a `reason` to stay awake (empty if none), `memory_mib`, and
 *       `saving: true` for any passing condition, such as a final save or a trial restore. If the
 *       request has `wanted: true`, the kernel's devices are needed or it is migrating, and it
 *       copies as much device memory as the host can hold. Before a migration, `request` is the
 *       waiting cell, for which a reopened notebook first resumes or starts clean. `leaves: true`
 *       marks a migration, which has its own conditions. After a refusal, the model's `awake` has
 *       the reason, and the shim retries in `sleep_s` / 4.
 *   2.  If no request has arrived meanwhile, the shim starts holding back client messages and
 *       repeats the request with `now: true` and a deadline `until` (monotonic seconds). The kernel
 *       checks again. It either writes `asleep` at the start of the file `began` in its folder and
 *       exits, or refuses and receives the held messages.
 *   3.  The model now has `state: asleep` and `pid: 0`. The shim answers `kernel_info`, interrupts
 *       and `shutdown_request` itself. Any other message starts a process, which restores the state
 *       and receives the pending messages in order. `REITOS_SLEPT` in its environment is the idle
 *       time in seconds, or `renewed` if the process was replaced to change devices or nodes.
 *
 * If a cell's reply has the payload `{source: "reitos_restart"}`, the shim holds back the queued
 * requests and takes these steps at once, with `restart: true`. The kernel then refuses only if it
 * cannot save, and `REITOS_SLEPT` is `restarted`.
 */
#include <signal.h>
#include <stdio.h>
#include <string.h>

#include "base/alloc.h"
#include "base/log.h"
#include "base/messages.h"
#include "shim/kernel_own.h"
#include "shim/suspended.h"
#include "wire/notice.h"

#define ASK "reitos_sleep_request"
#define RESTART_PAYLOAD "reitos_restart"
/* For this long after a cell, an autograd graph prevents an eviction. Most graphs are never used,
 * and one must not keep a training off its GPU for ever. */
#define DOUBTS_US (60 * 1000000LL)
#define MARK "asleep"     /* in <dir>/began: it has ended itself for this */
#define ANSWER_MS 5000    /* to the second question */
#define QUIET_US 200000   /* answers to what was sent may be on their way */
#define RENEW_MS 250      /* until it is asked again whether it can be replaced */
#define SAVING_MS 500     /* when it saves, it is asked again */
#define HURRY_MS 30       /* the same when somebody waits for its end */
#define AGAIN_MS 1000     /* at least, after a refusal */
#define FAR_MS 86400000.0 /* a timer is never set for longer */

struct kernel_sleep {
    struct loop_timer *timer;    /* until it may sleep, or must have answered */
    int64_t asked_us;            /* monotonic; when it was asked whether it may sleep */
    char asked_id[SYS_UUID_MAX]; /* the msg_id of that request */
    int64_t shortage_us;         /* monotonic; when it reported that memory is short; or 0 */
    int renews;                  /* it is to sleep and to wake at once */
    int leaves;                  /* ... on another node */
    bool restarted;              /* the user wants its process replaced */
    bool is_discarded;           /* see discard_unused_process() */
    char *awake;                 /* why it did not sleep when it was idle; or NULL */
    char *refusal;               /* why its last migration failed; or NULL */
    char *checked_cell; /* the ID of the cell of the last kernel_check_movable(); or NULL */
    bool movable;       /* its result */
    int64_t memory_mib; /* the kernel's size at that check */
};

static void on_doze(void *arg);

static void watch(struct kernel *k, double ms)
{
    loop_timer_stop(k->sleep->timer);
    k->sleep->timer =
        loop_timer_start(k->host->loop, (uint64_t)(ms < FAR_MS ? ms : FAR_MS), 0, on_doze, k);
}

/* Until it is asked again, when it would not sleep. */
static double again_ms(const struct kernel *k)
{
    double ms = (double)k->host->sleep_s * 1000 / 4;
    return ms > AGAIN_MS ? ms : AGAIN_MS;
}

static int is_quiet(const struct kernel *k)
{
    int works =
        k->sleep->leaves ? execq_running(k->queue) != NULL : !k->sleep->renews && kernel_wanted(k);
    if (kernel_fence_holds(k)) /* the next node would not wait */
        return 0;
    return !k->busy && !works && sys.mono_us() - kernel_sent_us(k) > QUIET_US;
}

/* The request that waits for another node, or NULL. New reference. */
static json_t *waiting_request(const struct kernel *k)
{
    const struct jmsg *cell = execq_next_cell(k->queue);
    autojson json_t *header = NULL, *metadata = NULL, *content = NULL;
    if (!cell || jmsg_json(cell, JPART_HEADER, &header, NULL) < 0 ||
        jmsg_json(cell, JPART_METADATA, &metadata, NULL) < 0 ||
        jmsg_json(cell, JPART_CONTENT, &content, NULL) < 0)
        return NULL;
    return json_pack("{s:O,s:O,s:O}", "header", header, "metadata", metadata, "content", content);
}

static bool checks_movable(const struct kernel *k)
{
    return k->sleep->checked_cell &&
           !strcmp(k->sleep->checked_cell, admission_lacking_cell(k->admission));
}

/* `now`: it is to end itself, until then or never. */
static void ask(struct kernel *k, int now)
{
    struct err e = {0};
    bool checks = checks_movable(k);
    k->sleep->asked_us = sys.mono_us();
    autojson json_t *content = json_pack(
        "{s:b, s:b, s:b, s:f}", "now", now, "wanted", k->sleep->renews || checks, "leaves",
        k->sleep->leaves || checks, "until", (double)(k->sleep->asked_us + ANSWER_MS * 900) / 1e6);
    if (k->sleep->restarted && !k->sleep->leaves)
        json_set_bool(content, "restart", true);
    bool is_recent = k->sleep->asked_us - k->stir_us < DOUBTS_US;
    json_set_bool(content, "evicted", kernel_lease_yields(k) && is_recent);
    if (json_get_bool(content, "leaves", 0))
        json_object_set_new(content, "request", waiting_request(k));
    autojmsg struct jmsg *m = jmsg_make(JCHAN_CONTROL, ASK, kconn_session(), NULL, content);
    const struct jhead *h;
    if (jmsg_head(m, &h, &e) < 0 || kconn_send(k->conn, m, &e) < 0)
        log_warn("a kernel cannot be asked to sleep", "kernel", k->id, "reason", e.msg, NULL);
    else
        snprintf(k->sleep->asked_id, sizeof k->sleep->asked_id, "%s", h->msg_id);
}

void kernel_sleep_probe(struct kernel *k, bool runs_trial)
{
    autojson json_t *content = json_pack("{s:b}", "probe", runs_trial);
    autojmsg struct jmsg *m = jmsg_make(JCHAN_CONTROL, ASK, kconn_session(), NULL, content);
    IGNORE_RESULT(kconn_send(k->conn, m, NULL)); /* the caller repeats it until it is answered */
}

static void note_probe(struct kernel *k, const json_t *reply)
{
    if (json_get_bool(reply, "saving", 0) || execq_running(k->queue))
        return;
    k->is_probed = true;
    k->gpu.exit = json_get_bool(reply, "tried", 0) ? SCHED_EXIT_READY : SCHED_EXIT_SLOW;
    if (*json_get_str(reply, "reason", ""))
        k->gpu.exit = SCHED_EXIT_NEVER;
}

static bool answers_last_request(const struct kernel *k, struct jmsg *m)
{
    const struct jhead *h;
    return jmsg_head(m, &h, NULL) >= 0 && !strcmp(h->parent_id, k->sleep->asked_id);
}

static void set_awake(struct kernel *k, const char *why)
{
    if (!strcmp(k->sleep->awake ? k->sleep->awake : "", why))
        return;
    free(k->sleep->awake);
    k->sleep->awake = *why ? xstrdup(why) : NULL;
    k->host->changed(k->host->arg, k, 0);
}

/* It does not sleep after all. */
static void stay(struct kernel *k)
{
    k->sleep->restarted = false;
    k->sleep->renews = 0;
    kernel_move(k, KSTATE_READY);
    kernel_outbox_flush(k);
    execq_ready(k->queue, 1);
    watch(k, k->sleep->leaves ? RENEW_MS : again_ms(k)); /* no cell begins until it has left */
}

static void stays_here(struct kernel *k, const char *why)
{
    struct err e;
    k->sleep->leaves = k->sleep->renews = 0;
    err_set(&e, ERR_BUSY, "kernel %s cannot migrate: %s", k->id, why);
    free(k->sleep->refusal);
    k->sleep->refusal = xstrdup(why);
    admission_migration_failed(k->admission);
    kernel_tell(k, KERNEL_LEFT, &e);
    kernel_retry_admission(k);
}

/* No other process can go on with its state; or, without `why`, none has to. */
static void refuse(struct kernel *k, const char *why)
{
    k->sleep->renews = 0;
    if (k->state == KSTATE_DROWSY)
        stay(k);
    if (k->sleep->restarted) {
        k->sleep->restarted = false;
        execq_ready(k->queue, k->state == KSTATE_READY);
    }
    if (k->sleep->leaves)
        stays_here(k, why);
    kernel_lease_stays(k, why);
}

static void on_doze(void *arg)
{
    struct kernel *k = arg;
    k->sleep->timer = loop_timer_stop(k->sleep->timer);
    if (k->state == KSTATE_DROWSY) {
        if (k->pid) { /* else it has ended, and what it left is being swept up */
            set_awake(k, "it does not answer");
            stay(k);
        }
        return;
    }
    if (k->sleep->leaves && k->state != KSTATE_STOPPING && k->state != KSTATE_ASLEEP) {
        kernel_leave(k); /* it may have begun to serve, or have ended, meanwhile */
        return;
    }
    bool urged = k->sleep->shortage_us > k->stir_us; /* it has been idle since its report */
    if (k->state != KSTATE_READY || (k->host->sleep_s <= 0 && !k->sleep->renews && !urged))
        return;
    if (k->sleep->renews && !kernel_keeps_state(k)) {
        refuse(k, "it does not save its state");
    } else if (k->sleep->renews) {
        kernel_renew(k);
        return;
    }
    double left = (double)k->host->sleep_s * 1000 - (double)(sys.mono_us() - k->stir_us) / 1000;
    if (left > 0 && !urged) {
        watch(k, left + 1);
        return;
    }
    if (kernel_lease_holds(k))
        set_awake(k, "it holds devices (%reitos hold)");
    else if (is_quiet(k) && kernel_keeps_state(k))
        ask(k, 0);
    watch(k, again_ms(k));
}

void kernel_sleep_set_shortage(struct kernel *k, bool is_short)
{
    k->sleep->shortage_us = 0;
    if (!is_short)
        return;
    k->sleep->shortage_us = sys.mono_us();
    watch(k, 0);
}

void kernel_sleep_watch(struct kernel *k)
{
    bool is_pending = k->sleep->renews || k->sleep->leaves; /* the timer stops without a process */
    if (k->state == KSTATE_READY && (k->host->sleep_s > 0 || (is_pending && !k->sleep->timer)))
        watch(k, 0);
}

void kernel_renew(struct kernel *k)
{
    k->sleep->renews = 1;
    if (k->state == KSTATE_DROWSY)
        return; /* it may still exit, so its deadline must stand */
    int answers = k->state == KSTATE_READY && kernel_keeps_state(k);
    bool asks = answers && is_quiet(k); /* else there may be nobody to ask */
    if (asks)
        ask(k, 0);
    /* An eviction usually arrives as a cell ends, just before the kernel is quiet. */
    watch(k, answers && !asks && !execq_running(k->queue) ? HURRY_MS : RENEW_MS);
}

static bool asks_for_restart(const struct jmsg *reply)
{
    const struct slice *raw = &reply->parts[JPART_CONTENT];
    autojson json_t *content = NULL;
    if (!memmem(raw->data, raw->len, RESTART_PAYLOAD, strlen(RESTART_PAYLOAD)) ||
        jmsg_json(reply, JPART_CONTENT, &content, NULL) < 0)
        return false;
    json_foreach_item(payload, json_object_get(content, "payload")) {
        if (!strcmp(json_get_str(payload, "source", ""), RESTART_PAYLOAD))
            return true;
    }
    return false;
}

void kernel_sleep_note_reply(struct kernel *k, const struct jmsg *reply)
{
    if (k->state != KSTATE_READY || !asks_for_restart(reply))
        return;
    k->sleep->restarted = true;
    execq_ready(k->queue, 0); /* queued cells are for the next process */
    kernel_renew(k);
}

/* Kills a process that has only restored for a cell that has stepped aside. It has nothing to save,
 * and may be waiting for a GPU. Returns whether there was one. */
static bool discard_unused_process(struct kernel *k)
{
    bool has_process = k->pid && (k->state == KSTATE_CONNECTING || k->state == KSTATE_READY);
    if (!has_process || !kernel_relocate_has_cell(k))
        return false;
    k->sleep->timer = loop_timer_stop(k->sleep->timer);
    k->sleep->is_discarded = true;
    kernel_move(k, KSTATE_DROWSY);
    execq_ready(k->queue, 0);
    kproc_signal(k->pid, SIGKILL);
    return true;
}

void kernel_leave(struct kernel *k)
{
    const char *refusal = kernel_relocate_refusal(k);
    k->sleep->leaves = 1;
    admission_migration_started(k->admission); /* if it has to stay, its cell starts at once */
    if (k->state == KSTATE_ASLEEP)
        kernel_tell(k, KERNEL_LEFT, NULL);
    else if (refusal)
        stays_here(k, refusal);
    else if (k->state == KSTATE_STOPPING || k->state == KSTATE_DEAD)
        stays_here(k, "it has stopped");
    else if (k->info && !kernel_keeps_state(k))
        stays_here(k, "it does not save its state");
    else if (!discard_unused_process(k))
        kernel_renew(k);
    if (k->host->expiring && kernel_keeps_state(k))
        kernel_suspend_ask(k);
}

static void refuse_lacking_cell(struct kernel *k, const char *why)
{
    autofree char *text =
        xasprintf("the cell gets no GPU, because the kernel cannot migrate: %s", why);
    if (admission_report(k->admission, k->sleep->checked_cell, text, true))
        kernel_retry_admission(k);
}

void kernel_check_movable(struct kernel *k)
{
    if (!admission_lacks(k->admission) || k->state != KSTATE_READY || !k->pid || k->sleep->leaves)
        return;
    if (!checks_movable(k)) {
        free(k->sleep->checked_cell);
        k->sleep->checked_cell = xstrdup(admission_lacking_cell(k->admission));
        k->sleep->movable = false;
    }
    if (kernel_keeps_state(k))
        ask(k, 0);
    else
        refuse_lacking_cell(k, "it does not save its state");
}

static void note_movable(struct kernel *k, const char *refusal, bool saving)
{
    if (*refusal) {
        refuse_lacking_cell(k, refusal);
    } else if (!saving) {
        k->sleep->movable = true;
        k->host->changed(k->host->arg, k, 1);
    }
}

int kernel_left(const struct kernel *k)
{
    return k->sleep->leaves;
}

void kernel_abandon(struct kernel *k)
{
    k->sleep->leaves = k->state != KSTATE_DEAD;
}

void kernel_withdraw_eviction(struct kernel *k)
{
    if (k->state == KSTATE_READY && !k->sleep->leaves && !k->sleep->restarted)
        refuse(k, NULL);
}

void kernel_cancel_leaving(struct kernel *k)
{
    k->sleep->leaves = k->sleep->renews = 0;
}

bool kernel_renews(const struct kernel *k)
{
    return k->sleep->renews;
}

const char *kernel_migration_refusal(const struct kernel *k)
{
    return k->sleep->refusal;
}

void kernel_warn_keeps_job(struct kernel *k, const char *node)
{
    if (!k->last_cell || !k->sleep->refusal)
        return;
    const char *worker = kernel_is_pod(node) ? "pod" : "job";
    autofree char *text = xasprintf(MSG_JOB_KEPT_TEXT, worker, k->sleep->refusal);
    json_t *content = notice_with_code(MSG_JOB_KEPT, notice_content(NOTICE_WARNING, text, NULL));
    content = notice_with_field("worker", worker, content);
    content = notice_with_field("why", k->sleep->refusal, content);
    kernel_say(k, JCHAN_IOPUB, "display_data", k->last_cell, content);
}

void kernel_sleep_answer(struct kernel *k, struct jmsg *m)
{
    autojson json_t *content = NULL;
    if (!jmsg_is(m, "reitos_sleep_reply") || jmsg_json(m, JPART_CONTENT, &content, NULL) < 0)
        return;
    if (json_object_get(content, "tried")) {
        note_probe(k, content);
        return;
    }
    /* A slow kernel is asked repeatedly. Its late consent is no refusal to exit. */
    if (k->state == KSTATE_DROWSY && !answers_last_request(k, m))
        return;
    const char *why = json_get_str(content, "reason", "");
    set_awake(k, why);
    if (*why)
        k->sleep->shortage_us = 0; /* asked again with its next report */
    if (k->sleep->renews && *why) {
        refuse(k, why);
    } else if (k->state == KSTATE_DROWSY) {
        stay(k);
    } else if (checks_movable(k) && !k->sleep->renews) {
        k->sleep->memory_mib = json_get_int(content, "memory_mib", k->sleep->memory_mib);
        note_movable(k, why, json_get_bool(content, "saving", 0));
    } else if (k->state != KSTATE_READY || *why || kernel_sent_us(k) >= k->sleep->asked_us ||
               !is_quiet(k)) {
        return; /* asked again by the timer */
    } else if (json_get_bool(content, "saving", 0)) {
        watch(k, k->sleep->renews ? HURRY_MS : SAVING_MS);
    } else {
        kernel_move(k, KSTATE_DROWSY);
        execq_ready(k->queue, 0);
        ask(k, 1);
        watch(k, ANSWER_MS);
    }
}

static bool has_ended_itself(struct kernel *k)
{
    autofree char *mark = kfiles_mark(&k->files);
    return strcmp(mark, MARK) == 0;
}

bool kernel_fall_asleep(struct kernel *k)
{
    bool suspended = kernel_suspend_finish(k) || k->sleep->is_discarded;
    k->sleep->is_discarded = false;
    if (k->state != KSTATE_DROWSY || (!suspended && !has_ended_itself(k))) {
        k->sleep->restarted = false; /* the next process is a new one anyway */
        k->sleep->renews = 0;
        return false;
    }
    k->sleep->timer = loop_timer_stop(k->sleep->timer);
    k->next.restore = k->next.slept = 1;
    k->next.renewed = k->sleep->renews || suspended;
    k->next.requested = k->sleep->restarted;
    k->sleep->restarted = false;
    k->sleep->renews = 0;
    k->ready_us = 0;
    kfiles_rest(&k->files);
    kernel_set_reason(k, "");
    kernel_move(k, KSTATE_ASLEEP);
    kernel_transfer_refresh(k); /* for a cell that has stepped aside */
    log_info("kernel sleeps", "kernel", k->id, NULL);
    return true;
}

void kernel_sleep_describe(const struct kernel *k, json_t *model)
{
    json_set_str(model, "awake", k->sleep->awake ? k->sleep->awake : "");
    json_set_bool(model, "leaves", k->sleep->leaves);
    bool movable = k->state == KSTATE_ASLEEP || (checks_movable(k) && k->sleep->movable);
    json_set_bool(model, "movable", movable);
    if (!admission_lacks(k->admission))
        return;
    int64_t mib = suspended_memory_mib(execq_next_cell(k->queue));
    json_set_int(model, "leaving_mib", mib ? mib : k->sleep->memory_mib);
}

void kernel_sleep_init(struct kernel *k)
{
    k->sleep = xcalloc(1, sizeof *k->sleep);
}

void kernel_sleep_free(struct kernel *k)
{
    loop_timer_stop(k->sleep->timer);
    free(k->sleep->awake);
    free(k->sleep->refusal);
    free(k->sleep->checked_cell);
    free(k->sleep);
}
