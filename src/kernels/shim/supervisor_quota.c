/* Warns and stops kernels and jobs that may no longer have their GPUs. A kernel gets SIGTERM, at
 * which it takes a savepoint, and is then restored as after a crash. */
#include <fcntl.h>
#include <signal.h>
#include <string.h>

#include "base/alloc.h"
#include "base/formats/text.h"
#include "base/log.h"
#include "base/messages.h"
#include "base/process/proc.h"
#include "gate/protocol.h"
#include "shim/kernel_own.h"
#include "shim/supervisor.h"

#define WARN_BEFORE_S 300
#define GRACE_S 5 /* at least this long passes between the warning and the stop */
#define KILL_AFTER_US (10 * SCHED_SECOND)

struct pending_kill {
    struct list link;
    pid_t pid;
    uint64_t start; /* of the process, in case its ID is reused */
    int64_t deadline_us;
};

/* NULL for a job. */
static struct kernel *kernel_of(struct gpu_tenant *t)
{
    bool is_job = text_starts_with(t->loan->kernel, GATE_JOB_PREFIX);
    return is_job ? NULL : container_of(t, struct kernel, gpu);
}

static void notify(struct gpu_tenant *t, const char *text)
{
    struct kernel *k = kernel_of(t);
    if (k && k->last_cell)
        kernel_show(k, k->last_cell, MSG_TIME_LIMIT, text, 0);
    if (k || list_empty(&t->processes))
        return;
    pid_t pid = container_of(t->processes.next, struct gate_process, tenant_link)->pid;
    autofree char *path = xasprintf("/proc/%d/fd/2", (int)pid);
    autofd int fd = open(path, O_WRONLY | O_APPEND | O_NONBLOCK | O_NOCTTY | O_CLOEXEC);
    if (fd < 0 || dprintf(fd, "reitos: %s\n", text) < 0)
        log_warn("cannot deliver a warning", "job", t->loan->kernel, "warning", text, NULL);
}

static void warn(struct gpu_tenant *t, int64_t seconds, const char *reason)
{
    bool in_minutes = seconds >= 120;
    const struct kernel *k = kernel_of(t);
    autofree char *text = xasprintf(
        "This %s will be stopped in %lld %s, because %s.%s", k ? "cell" : "job",
        (long long)(in_minutes ? seconds / 60 : seconds), in_minutes ? "min" : "s", reason,
        k && kernel_keeps_state(k) ? " A running loop takes a savepoint first." : "");
    notify(t, text);
}

/* ---- stopping ---- */

static void signal_process(struct supervisor *s, pid_t pid, bool now)
{
    struct proc_stat st;
    if (!proc_stat(pid, 0, &st) || kill(pid, now ? SIGKILL : SIGTERM) < 0)
        return; /* it has exited */
    struct pending_kill *pending = xcalloc(1, sizeof *pending);
    *pending = (struct pending_kill){
        .pid = pid, .start = st.start, .deadline_us = sys.mono_us() + KILL_AFTER_US};
    list_append(&s->kills, &pending->link);
}

static void kill_overdue_processes(struct supervisor *s)
{
    list_foreach(it, &s->kills)
    {
        struct pending_kill *pending = container_of(it, struct pending_kill, link);
        struct proc_stat st;
        bool remains = proc_stat(pending->pid, 0, &st) && st.start == pending->start;
        if (remains && sys.mono_us() < pending->deadline_us)
            continue;
        if (remains)
            kill(pending->pid, SIGKILL);
        list_remove(it);
        free(pending);
    }
}

void supervisor_forget_kills(struct supervisor *s)
{
    list_foreach(it, &s->kills)
    {
        list_remove(it);
        free(container_of(it, struct pending_kill, link));
    }
}

static void stop_job(struct supervisor *s, struct gpu_tenant *t, const char *text, bool now)
{
    notify(t, text);
    list_foreach(it, &t->processes)
        signal_process(s, container_of(it, struct gate_process, tenant_link)->pid, now);
}

/* Only the kernel's own process is signalled: its data loaders must last until the savepoint. */
static void take_gpu_from(struct supervisor *s, struct gpu_tenant *t, const char *reason)
{
    struct kernel *k = kernel_of(t);
    log_info("stopping a holder of a GPU", "kernel", t->loan->kernel, "reason", reason, NULL);
    if (!k) {
        autofree char *text = xasprintf("Stopping this job, because %s.", reason);
        stop_job(s, t, text, false);
    } else if (k->pid && !k->kill_reason) {
        k->kill_reason = xasprintf("stopped because %s", reason);
        k->kill_cause = STOP_GPU_RECLAIMED;
        signal_process(s, k->pid, false);
    }
}

static void stop_for_administrator(struct supervisor *s, struct gpu_tenant *t, const json_t *demand)
{
    struct kernel *k = kernel_of(t);
    bool now = json_get_bool(demand, "now", 0);
    autofree char *text =
        xasprintf("Stopped by an administrator (%s).", json_get_str(demand, "by", ""));
    log_info("stopping on an administrator's request", "kernel", t->loan->kernel, "by",
             json_get_str(demand, "by", ""), NULL);
    if (!k) {
        stop_job(s, t, text, now);
        return;
    }
    notify(t, text);
    kernel_stop(k, now, 0, STOP_ADMINISTRATOR);
}

void supervisor_obey(struct supervisor *s, const json_t *demand)
{
    const char *op = json_get_str(demand, "op", ""), *reason = json_get_str(demand, "reason", "");
    list_foreach_entry(struct gpu_tenant, t, &s->host->gpus->tenants, link) {
        if (strcmp(t->loan->kernel, json_get_str(demand, "kernel", "")) != 0)
            continue;
        if (!strcmp(op, "stop"))
            stop_for_administrator(s, t, demand);
        else if (!strcmp(op, "yield"))
            take_gpu_from(s, t, reason);
        else
            warn(t, json_get_int(demand, "seconds", 0), reason);
        return;
    }
}

/* ---- quotas ---- */

/* The limit that ends GPU leases first, if that is soon; or NULL. */
static const json_t *find_pressing_limit(const json_t *allowance)
{
    const json_t *found = NULL;
    json_foreach_item(limit, json_object_get(allowance, "limits")) {
        if (json_get_int(limit, "stop_in", INT64_MAX) <=
            json_get_int(found, "stop_in", WARN_BEFORE_S))
            found = limit;
    }
    return found;
}

static char *explain_limit(const json_t *limit, const char *tense)
{
    const char *name = json_get_str(limit, "name", "");
    const char *who = *name == '@' ? name : "this user";
    if (json_get_bool(limit, "suspended", 0))
        return xasprintf("GPU use is suspended for %s", who);
    return xasprintf("the %g GPU-hours of %s %s used up (see reitos usage)",
                     json_number_value(json_object_get(limit, "gpu_hours")), who, tense);
}

/* `warning` is that of the last poll, or NULL. Returns a new reference to the next one. */
static json_t *enforce_limit(struct supervisor *s, struct gpu_tenant *t, const json_t *limit,
                             json_t *warning)
{
    int64_t seconds = json_get_int(limit, "stop_in", 0), now_us = sys.mono_us();
    int64_t lease = loan_status(t->loan)->asked_us;
    bool suspended = json_get_bool(limit, "suspended", 0);
    if (seconds == 0)
        t->loan->hold_until_us = 0; /* an idle holder then loses only its lease */
    if (json_get_int(warning, "lease", -1) != lease ||
        json_get_bool(warning, "suspended", 0) != suspended) {
        autofree char *reason = explain_limit(limit, "will be");
        if (t->loan->rests) /* there is no cell to stop */
            return NULL;
        warn(t, seconds > GRACE_S ? seconds : GRACE_S, reason);
        return json_pack("{s:I,s:I,s:b}", "lease", (json_int_t)lease, "time", (json_int_t)now_us,
                         "suspended", suspended);
    }
    bool is_due = now_us - json_get_int(warning, "time", 0) >= GRACE_S * SCHED_SECOND;
    if (seconds == 0 && is_due && !t->loan->rests && !json_get_bool(warning, "stopped", 0)) {
        autofree char *reason = explain_limit(limit, "are");
        take_gpu_from(s, t, reason);
        json_set_bool(warning, "stopped", true);
    }
    return json_incref(warning);
}

bool supervisor_enforce_quotas(struct supervisor *s)
{
    autojson json_t *earlier = s->warnings;
    s->warnings = json_object();
    list_foreach_entry(struct gpu_tenant, t, &s->host->gpus->tenants, link) {
        const struct loan *loan = t->loan;
        if (loan_state(loan) == LOAN_STOPPED) /* a pause does not repeat the warning */
            json_object_set(s->warnings, loan->kernel, json_object_get(earlier, loan->kernel));
        if (!loan_granted(loan) || !loan_devices(loan))
            continue;
        const json_t *limit = find_pressing_limit(supervisor_allowance(s, loan->user));
        json_t *warning =
            limit ? enforce_limit(s, t, limit, json_object_get(earlier, loan->kernel)) : NULL;
        if (warning)
            json_object_set_new(s->warnings, loan->kernel, warning);
    }
    kill_overdue_processes(s);
    return !list_empty(&s->kills);
}
