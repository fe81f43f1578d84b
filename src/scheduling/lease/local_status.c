/* The local back end's state as JSON, for `reitos devices` and for other nodes. */
#include "base/alloc.h"
#include "base/sys.h"
#include "device/device.h"
#include "lease/local.h"
#include "lease/residency.h"
#include "lease/suspension.h"
#include "lease/timeline.h"

#define REPORT_MAX_AGE_US SCHED_SECOND

/* Returns the step of a suspension that the loan is at, or NULL. */
static const char *suspension_name(const struct loan *loan)
{
    const struct loan_status *s = loan_status(loan);
    if (s->suspending)
        return "saving";
    if (s->returning && s->state == LOAN_WAITS)
        return "queued";
    if (s->suspension_failed)
        return "failed";
    return s->has_offer ? "offered" : NULL;
}

static json_t *loan_model(struct lend *l, const struct loan *loan)
{
    const struct loan_status *s = loan_status(loan);
    char text[NEED_TEXT_MAX], request[NEED_TEXT_MAX];
    local_describe_request(l, loan, request);
    json_t *cores = json_array();
    for (uint32_t i = 0; i < s->ncores; i++)
        json_array_append_new(cores, json_integer(s->cores[i]));
    int64_t since = s->granted_us ? s->granted_us : s->asked_us;
    static const char *const states[] = {"", "waits", "runs", "paused"};
    const char *state = loan->rests && s->state == LOAN_HAS ? "idle" : states[s->state];
    int64_t left = loan->hold_until_us - sys.mono_us();
    char until[SYS_TIME_MAX] = "";
    if (left > 0)
        sys_time_iso(sys.wall_us() + left, until);
    autofree char *why = residency_describe_wait(l, loan);
    struct loan_loss loss = loan_loss(loan);
    json_t *model = json_pack(
        "{s:s,s:s,s:s,s:s*,s:s,s:s,s:s,s:f,s:o,s:o,s:I,s:s*,s:f,s:f}", "kernel", loan->kernel,
        "request", request, "user", loan->user, "why", why, "need", need_text(&loan->need, text),
        "state", state, "until", until, "seconds", (double)(sys.mono_us() - since) / 1e6, "devices",
        s->state == LOAN_HAS ? lend_devices(l, loan) : json_array(), "cores", cores, "before",
        (json_int_t)(s->state == LOAN_WAITS ? lend_place(l, loan) : 0), "suspension",
        suspension_name(loan), "lost_seconds", (double)loss.lost_us / 1e6, "total_seconds",
        (double)loss.total_us / 1e6);
    int64_t wait_s = local_expected_wait_s(l, loan);
    if (wait_s >= 0)
        json_set_int(model, "starts_in", wait_s);
    return model;
}

/* A process that occupies devices without a lease. */
static json_t *idle_model(const struct lend *l, const struct loan *loan)
{
    return json_pack("{s:s,s:s,s:s,s:s,s:s,s:f,s:o,s:[],s:i,s:s,s:I}", "kernel", loan->kernel,
                     "user", loan->user, "need", "", "state", "left", "until", "", "seconds",
                     (double)(sys.mono_us() - loan_status(loan)->left_us) / 1e6, "devices",
                     lend_device_ids(l, loan_idle_devices(loan)), "cores", "before", 0, "reason",
                     loan->blocked ? loan->blocked : "", "offloaded",
                     (json_int_t)loan->tenant.offloaded_bytes);
}

/* A process that is paused, or that is in the queue, has a row already. Only the row of an idle one
 * says why it cannot release its GPU. */
static bool is_listed_as_idle(const struct loan *loan)
{
    if (loan_state(loan) == LOAN_WAITS)
        return loan->blocked;
    return loan_state(loan) != LOAN_STOPPED;
}

static const char *residency_name(const struct loan *loan)
{
    if (loan_state(loan) == LOAN_STOPPED)
        return "paused";
    if (loan->tenant.is_offloaded)
        return "swapped";
    return loan_occupied(loan) ? "resident" : "swapped";
}

/* The kernels and jobs that have GPU memory, on a device or swapped out. */
static json_t *tenants_model(const struct lend *l)
{
    json_t *rows = json_array();
    list_foreach(it, &local_backend(l)->records)
    {
        const struct loan *loan = container_of(it, struct local_loan, link)->loan;
        const struct loan_tenant *t = &loan->tenant;
        if (!t->bytes)
            continue;
        uint64_t devices = loan_occupied(loan) ? loan_occupied(loan) : t->home;
        json_array_append_new(
            rows, json_pack("{s:s,s:s,s:o,s:I,s:s,s:b,s:b,s:I}", "kernel", loan->kernel, "user",
                            loan->user, "devices", lend_device_ids(l, devices), "memory",
                            (json_int_t)t->bytes, "state", residency_name(loan), "running",
                            loan_state(loan) == LOAN_HAS && loan_devices(loan), "checkpointable",
                            t->can_checkpoint, "offloaded", (json_int_t)t->offloaded_bytes));
    }
    return rows;
}

static json_t *device_model(const struct device *d)
{
    json_t *model = json_pack("{s:s,s:s,s:I,s:I,s:b,s:i}", "id", d->id, "name", d->name, "memory",
                              (json_int_t)d->memory, "used", (json_int_t)d->memory_used, "lost",
                              (int)d->lost, "foreign", (int)d->foreign);
    if (d->kind == DEVICE_GPU && d->busy_permille != UINT32_MAX)
        json_object_set_new(model, "busy", json_real(d->busy_permille / 10.0));
    if (d->foreign)
        json_set_str(model, "foreign_names", d->foreign_names);
    if (d->reserved)
        json_set_int(model, "reserved", (json_int_t)d->reserved);
    if (d->detached)
        json_set_bool(model, "detached", true);
    if (d->celsius)
        json_set_int(model, "celsius", d->celsius);
    return model;
}

/* Many clients may ask at once, so the driver is polled only if the figures may have changed. */
void lend_refresh_figures(struct lend *l)
{
    struct local *local = local_backend(l);
    if (!local->sched)
        return;
    uint64_t state = 0;
    list_foreach(it, &local->records)
    {
        const struct loan *loan = container_of(it, struct local_loan, link)->loan;
        state = state * 31 + (loan_status(loan)->resident ? loan->tenant.bytes : 0);
        state = state * 31 + loan_occupied(loan);
    }
    if (state == local->reported_state && sys.mono_us() - local->reported_us < REPORT_MAX_AGE_US)
        return;
    lend_poll_devices(l);
    local->reported_us = sys.mono_us();
    local->reported_state = state;
}

json_t *lend_model(struct lend *l)
{
    struct local *local = local_backend(l);
    char limit[LIMIT_TEXT_MAX];
    if (!local->sched)
        return json_object();
    json_t *devices = json_array(), *cores = json_array(), *loans = json_array();
    for (size_t i = 0; i < devices_count(local->devices); i++)
        json_array_append_new(devices, device_model(devices_at(local->devices, i)));
    for (size_t i = 0; i < local->ncores; i++)
        json_array_append_new(cores, json_integer(local->cores[i]));
    for (uint32_t i = 0; i < local->nloans; i++)
        if (local->loans[i])
            json_array_append_new(loans, loan_model(l, local->loans[i]));
    for (const struct list *i = local->idle.next; i != &local->idle; i = i->next)
        if (is_listed_as_idle(local_idle_loan(i)))
            json_array_append_new(loans, idle_model(l, local_idle_loan(i)));
    return json_pack("{s:i,s:b,s:s,s:i,s:I,s:b,s:o,s:s,s:I,s:I,s:s,s:s,s:s,s:o,s:o,s:I,s:o}",
                     "idle_contexts", l->conf.idle_contexts, "suspends", l->suspends, "savepoints",
                     suspension_mode_name(l->conf.savepoints), "max_loss", l->conf.loss_percent,
                     "preempt_s", (json_int_t)(l->conf.quantum_us / SCHED_SECOND), "shared",
                     residency_is_shared(l), "tenants", tenants_model(l), "policy",
                     sched_policy_name(l->conf.policy), "long_s",
                     (json_int_t)(l->conf.long_us / SCHED_SECOND), "half_life_s",
                     (json_int_t)(l->conf.half_life_us / SCHED_SECOND), "user_limit",
                     sched_limit_text(&l->conf.limit, limit), "group_limit", l->conf.groups,
                     "fault", devices_fault(local->devices), "devices", devices, "cores", cores,
                     "memory", (json_int_t)device_memory(), "loans", loans);
}

void local_query(struct lend *l, bool history, lend_model_fn done, void *arg)
{
    lend_refresh_figures(l);
    autojson json_t *model = lend_model(l);
    if (history)
        json_object_set_new(model, "history", timeline_model(l));
    done(arg, model);
}

json_t *local_room(struct lend *l)
{
    struct local *local = local_backend(l);
    char text[NEED_TEXT_MAX];
    if (!local->sched)
        return json_object();
    json_t *waits = json_array();
    json_int_t cores = (json_int_t)local->ncores, memory = (json_int_t)(device_memory() >> 20);
    json_t *has =
        json_pack("{s:i,s:I,s:I}", "devices", (int)l->ndevices - __builtin_popcountll(l->bad),
                  "cores", cores, "memory", memory);
    for (uint32_t i = 0; i < local->nloans; i++) {
        const struct loan *loan = local->loans[i];
        if (loan && loan_state(loan) == LOAN_HAS) {
            cores -= loan_status(loan)->ncores;
            memory -= loan->need.memory;
        } else if (loan && loan_state(loan) == LOAN_WAITS && !loan->implicit &&
                   !lend_limited(l, loan) && json_array_size(waits) < WAITS_MAX) {
            json_array_append_new(waits, json_pack("{s:s,s:s}", "kernel", loan->kernel, "need",
                                                   need_text(&loan->need, text)));
        }
    }
    return json_pack("{s:i,s:I,s:I,s:o,s:o,s:o}", "devices",
                     (int)l->ndevices - local_count_unavailable(local), "cores", cores, "memory",
                     memory, "has", has, "waits", waits, "users", local_users_model(local));
}
