#include <string.h>

#include "base/alloc.h"
#include "base/formats/text.h"
#include "base/log.h"
#include "shim/kenv.h"
#include "shim/kernel_own.h"

struct waiter {
    struct list link;
    enum kernel_event what;
    kernel_cb cb;
    void *arg;
};

void kernel_move(struct kernel *k, enum kstate to)
{
    if (!kstate_allowed(k->state, to))
        log_error("invalid kernel state transition", "kernel", k->id, "from", kstate_name(k->state),
                  "to", kstate_name(to), NULL);
    k->state = to;
    k->host->changed(k->host->arg, k, 1);
}

const char *kernel_id(const struct kernel *k)
{
    return k->id;
}

enum kstate kernel_state(const struct kernel *k)
{
    return k->state;
}

bool kernel_has_work(const struct kernel *k)
{
    return execq_running(k->queue) || execq_waiting(k->queue);
}

bool kernel_has_owner(const struct kernel *k)
{
    return json_get_bool(k->spec, "own", 0);
}

uint64_t kernel_head(const struct kernel *k)
{
    return journal_head(k->journal);
}

uint64_t kernel_journal_bytes(const struct kernel *k)
{
    return journal_bytes(k->journal);
}

/* The last process that served has said so, as a feature (reitos.kernel.kernel): the next one goes
 * on where it was. */
int kernel_keeps_state(const struct kernel *k)
{
    const json_t *features = json_object_get(k->info, "supported_features");
    json_foreach_item(feature, features) {
        const char *s = json_string_value(feature);
        if (s && strcmp(s, KERNEL_STATE_FEATURE) == 0)
            return 1;
    }
    return 0;
}

int64_t kernel_epoch(const struct kernel *k)
{
    return json_get_int(k->spec, "epoch", 0);
}

bool kernel_is_pod(const char *node)
{
    return text_starts_with(node, "pod-"); /* as in cli/provision/kubernetes_provider.c */
}

/* When the shim has ended, and nobody wanted the kernel to: its next request has a new process. */
int kernel_goes_on(const struct kernel *k)
{
    return kernel_keeps_state(k) && k->state != KSTATE_DEAD &&
           (k->state != KSTATE_STOPPING || k->keep);
}

/* A proxy's kernel has its client's environment, whose secrets stay in memory. No later shim starts
 * one with an owner. New reference. */
static json_t *spec_for_disk(const struct kernel *k)
{
    if (!kernel_has_owner(k) && !json_object_get(k->spec, "relaunch"))
        return json_incref(k->spec);
    json_t *spec = json_deep_copy(k->spec);
    if (kernel_has_owner(k)) {
        json_object_del(spec, "env");
        json_object_del(spec, "relaunch");
    }
    kenv_drop_secrets(json_object_get(spec, "env"));
    kenv_drop_secrets(json_object_get(json_object_get(spec, "relaunch"), "env"));
    return spec;
}

/* What a shim needs to show the kernel after this one has ended. */
void kernel_save(struct kernel *k)
{
    struct err e = {0};
    k->saved = kernel_goes_on(k);
    autojson json_t *record =
        json_pack("{s:o, s:O, s:s, s:I, s:I, s:b, s:O*}", "spec", spec_for_disk(k), "annotation",
                  k->annotation, "reason", k->reason ? k->reason : "", "started_us",
                  (json_int_t)k->started_us, "acked", (json_int_t)journal_acked(k->journal),
                  "goes_on", k->saved, "info", k->info);
    if (kfiles_save(&k->files, record, &e) < 0)
        log_warn("kernel.json not written", "kernel", k->id, "reason", e.msg, NULL);
}

void kernel_set_reason(struct kernel *k, const char *reason)
{
    free(k->reason);
    k->reason = xstrdup(reason);
}

void kernel_wait(struct kernel *k, enum kernel_event what, kernel_cb cb, void *arg)
{
    struct waiter *w = xcalloc(1, sizeof *w);
    w->what = what;
    w->cb = cb;
    w->arg = arg;
    list_append(&k->waiters, &w->link);
}

void kernel_tell(struct kernel *k, enum kernel_event what, const struct err *e)
{
    list_foreach_entry(struct waiter, w, &k->waiters, link) {
        if (w->what != what)
            continue;
        list_remove(&w->link);
        w->cb(w->arg, k, e);
        free(w);
    }
}

void kernel_ack(struct kernel *k, uint64_t seq)
{
    if (seq <= journal_head(k->journal))
        journal_ack(k->journal, seq);
}

void kernel_retry_admission(struct kernel *k)
{
    execq_ready(k->queue, k->state == KSTATE_READY);
}
