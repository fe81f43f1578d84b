/* A kernel's model (shimc/shimc.h), collected from its parts. */
#include <string.h>

#include "shim/kernel_own.h"
#include "shim/suspended.h"

#define RUNNING_ID_MAX 256

/* The id of the request that runs. One that a client has chosen too long is not repeated with every
 * change of the kernel. */
static const char *running_id(struct jmsg *running)
{
    const struct jhead *h;
    if (!running || jmsg_head(running, &h, NULL) < 0 || strlen(h->msg_id) > RUNNING_ID_MAX)
        return "";
    return h->msg_id;
}

static const char *shown_state(const struct kernel *k)
{
    if (kernel_preempt_is_away(k) && k->next.restore)
        return "busy";
    switch (k->state) {
    case KSTATE_READY:
    case KSTATE_DROWSY:
        if (k->busy || kernel_lease_shows_wait(k) || admission_shows_wait(k->admission))
            return "busy";
        return "idle";
    case KSTATE_ASLEEP:
        if (suspended_job(execq_next_cell(k->queue)))
            return "busy";
        return "asleep";
    case KSTATE_RESTARTING:
        return "restarting";
    case KSTATE_STOPPING:
    case KSTATE_DEAD:
        return "dead";
    default:
        return k->ready_once && !k->next.slept ? "restarting" : "starting";
    }
}

json_t *kernel_model(const struct kernel *k)
{
    char started[SYS_TIME_MAX], active[SYS_TIME_MAX];
    sys_time_iso(k->started_us, started);
    sys_time_iso(k->active_us, active);
    struct jmsg *running = execq_running(k->queue);
    json_t *model = json_pack("{s:s, s:s, s:s, s:s, s:i, s:s, s:s, s:O}", "id", k->id, "name",
                              json_get_str(k->spec, "name", ""), "state", shown_state(k), "reason",
                              k->reason ? k->reason : "", "pid", (int)k->pid, "started", started,
                              "last_activity", active, "annotation", k->annotation);
    autojson json_t *numbers = json_pack(
        "{s:I, s:I, s:I, s:s, s:I, s:I}", "head", (json_int_t)journal_head(k->journal), "acked",
        (json_int_t)journal_acked(k->journal), "waiting", (json_int_t)execq_waiting(k->queue),
        "running", running_id(running), "running_seq", (json_int_t)(running ? running->seq : 0),
        "execution_count", (json_int_t)k->execution_count);
    json_object_update(model, numbers);
    json_object_set_new(model, "keeps_state",
                        k->info ? json_boolean(kernel_keeps_state(k)) : json_null());
    json_set_str(model, "user", json_get_str(k->spec, "user", ""));
    json_set_int(model, "epoch", kernel_epoch(k));
    json_set_str(model, "last_node", json_get_str(k->spec, "last_node", ""));
    json_object_set(model, "relaunch", json_object_get(k->spec, "relaunch")); /* if it has one */
    kernel_record_describe(k, model);
    kernel_loss_describe(k, model);
    kernel_rejoin_describe(k, model);
    kernel_need_describe(k, model);
    kernel_preempt_describe(k, model);
    kernel_continue_describe(k, model);
    kernel_relocate_describe(k, model);
    kernel_fence_describe(k, model);
    kernel_transfer_describe(k, model);
    kernel_sleep_describe(k, model);
    kernel_admit_describe(k, model);
    kernel_messages_describe(k, model);
    kernel_life_describe(k, model);
    return model;
}
