/* Asks idle kernels to release memory without exiting (reitos.state.idling.reclaim).
 *
 * The request is repeated while the kernel stays idle. Its reply says whether memory is still
 * short, which only the kernel knows for its own control group; it is then asked to sleep.
 *
 * A kernel that lists `reitos state` in `supported_features` receives `reitos_reclaim_request` on
 * the control channel once it has been idle for `reclaim_s` seconds, and again every `reclaim_s` /
 * 4 (1 to 30 s). Once it has released memory, `reitos_reclaim_reply` has `short_of_memory: true` if
 * little memory is free.
 */
#include "base/alloc.h"
#include "base/log.h"
#include "shim/kernel_own.h"

#define POLL_MIN_MS 1000
#define POLL_MAX_MS 30000

struct kernel_reclaim {
    struct loop_timer *timer;
    bool awaits_reply;
};

static int64_t poll_ms(const struct kernel *k)
{
    if (k->host->reclaim_s > 4 * POLL_MAX_MS / 1000)
        return POLL_MAX_MS;
    int64_t ms = k->host->reclaim_s * 1000 / 4;
    return ms < POLL_MIN_MS ? POLL_MIN_MS : ms;
}

static bool is_due(const struct kernel *k)
{
    int64_t idle_s = (sys.mono_us() - k->stir_us) / 1000000;
    return k->host->reclaim_s > 0 && idle_s >= k->host->reclaim_s && k->state == KSTATE_READY &&
           !k->busy && !kernel_renews(k) && !kernel_wanted(k) && kernel_keeps_state(k);
}

static void on_poll(void *arg)
{
    struct kernel *k = arg;
    if (!k->pid) { /* the next process starts the timer again */
        k->reclaim->timer = loop_timer_stop(k->reclaim->timer);
        return;
    }
    /* A kernel that is stopped, or in a long C call, gets no backlog of requests. */
    if (k->reclaim->awaits_reply || !is_due(k))
        return;
    struct err e = {0};
    autojson json_t *content = json_object();
    k->reclaim->awaits_reply = kconn_request(k->conn, "reitos_reclaim_request", content, &e) >= 0;
    if (!k->reclaim->awaits_reply)
        log_warn("cannot ask a kernel to release memory", "kernel", k->id, "reason", e.msg, NULL);
}

void kernel_reclaim_watch(struct kernel *k)
{
    k->reclaim->timer = loop_timer_stop(k->reclaim->timer);
    k->reclaim->awaits_reply = false;
    kernel_sleep_set_shortage(k, false);
    if (k->host->reclaim_s <= 0)
        return;
    uint64_t ms = (uint64_t)poll_ms(k);
    k->reclaim->timer = loop_timer_start(k->host->loop, ms, ms, on_poll, k);
}

void kernel_reclaim_answer(struct kernel *k, struct jmsg *m)
{
    autojson json_t *content = NULL;
    if (!jmsg_is(m, "reitos_reclaim_reply"))
        return;
    k->reclaim->awaits_reply = false;
    bool is_short = is_due(k) && jmsg_json(m, JPART_CONTENT, &content, NULL) >= 0 &&
                    json_get_bool(content, "short_of_memory", 0);
    kernel_sleep_set_shortage(k, is_short);
}

void kernel_reclaim_init(struct kernel *k)
{
    k->reclaim = xcalloc(1, sizeof *k->reclaim);
}

void kernel_reclaim_free(struct kernel *k)
{
    loop_timer_stop(k->reclaim->timer);
    free(k->reclaim);
}
