/* Submits loans to the scheduler, and carries out its decisions on this host. */
#include "lease/local.h"

#include <assert.h>
#include <string.h>
#include <sys/param.h>

#include "base/alloc.h"
#include "base/io/loop.h"
#include "base/log.h"
#include "base/sys.h"
#include "device/device.h"
#include "lease/residency.h"
#include "lease/timeline.h"
#include "proc/kproc.h"
#include "sched/groups.h"

#define AVOIDED_FRACTION 4 /* of a GPU's memory that is used outside the queue */

static const struct lend_ops local_ops;

struct local *local_backend(const struct lend *l)
{
    assert(l->ops == &local_ops);
    return l->backend;
}

struct local_loan *local_record(const struct loan *loan)
{
    assert(loan->record);
    return loan->record;
}

struct loan *local_idle_loan(const struct list *link)
{
    return container_of(link, struct local_loan, idle_link)->loan;
}

/* ---- cores: the scheduler only counts them ---- */

static bool contains(const uint32_t *cores, uint32_t count, uint32_t core)
{
    for (uint32_t i = 0; i < count; i++)
        if (cores[i] == core)
            return true;
    return false;
}

/* Assigns free cores; with `only`, those among its need.cores entries. */
static void take_cores(struct local *local, struct loan *loan, const uint32_t *only)
{
    uint32_t *cores = xcalloc(loan->need.cores + 1, sizeof *cores), count = 0;
    for (size_t i = 0; i < local->ncores && count < loan->need.cores; i++)
        if (!local->taken[i] && (!only || contains(only, loan->need.cores, local->cores[i]))) {
            local->taken[i] = true;
            cores[count++] = local->cores[i];
        }
    loan_set_cores(loan, cores, count);
}

static void release_cores(struct local *local, const struct loan *loan)
{
    const struct loan_status *s = loan_status(loan);
    for (size_t i = 0; i < local->ncores; i++)
        if (contains(s->cores, s->ncores, local->cores[i]))
            local->taken[i] = false;
}

/* ---- energy and devices ---- */

/* Must precede every release, so that the energy is charged to the holder. */
static void measure(struct local *local)
{
    autofree struct meter_user **users = xcalloc(local->nloans + 1, sizeof *users);
    size_t n = 0;
    for (uint32_t i = 0; i < local->nloans; i++) {
        struct loan *loan = local->loans[i];
        if (!loan || loan_state(loan) != LOAN_HAS)
            continue;
        struct meter_user *use = loan_meter(loan);
        if (loan_pid(loan))
            use->cpu_us = meter_cpu_us(loan_pid(loan));
        if (local_record(loan)->fresh)
            use->cpu_before = use->cpu_us;
        else
            users[n++] = use;
        local_record(loan)->fresh = false;
    }
    meter_tick(local->meter, users, n);
}

static void measure_after_start(void *arg)
{
    struct local *local = arg;
    local->start_timer = loop_timer_stop(local->start_timer);
    measure(local);
}

/* Reading the counters takes time and a driver may hang, so the cell does not wait for it. */
static void start_metering(struct local *local, struct loan *loan)
{
    local_record(loan)->fresh = true;
    if (!local->start_timer)
        local->start_timer = loop_timer_start(local->lend->loop, 0, 0, measure_after_start, local);
}

static void measure_outside_use(struct local *local, size_t index)
{
    const struct device *d = devices_at(local->devices, index);
    uint64_t unexplained = d->memory_used;
    bool occupied = false;
    list_foreach(it, &local->records)
    {
        const struct loan *loan = container_of(it, struct local_loan, link)->loan;
        if (loan_occupied(loan) >> index & 1) {
            occupied = true;
            unexplained -= MIN(unexplained, loan->tenant.bytes);
        }
    }
    /* The tenants' own figures lag behind, so they can only show that outside use has ended. */
    if (d->outside != UINT64_MAX && (d->lists_processes || !occupied))
        local->outside[index] = d->outside;
    else
        local->outside[index] = MIN(local->outside[index], unexplained);
}

/* Withholds GPUs that are lost, or that cannot be shared with their foreign processes. */
static void poll_devices(struct lend *l)
{
    struct local *local = local_backend(l);
    uint64_t bad = local->held_back, avoided = 0;
    uint8_t island[SCHED_DEVICES];
    devices_refresh(local->devices);
    uint32_t n = (uint32_t)devices_count(local->devices);
    l->changes += n != l->ndevices;
    if (n > l->ndevices && local->held_back) /* or sched_more() would grant new slots at once */
        sched_withhold(local->sched, sys.mono_us(), local->node, l->bad | local->held_back);
    if (n > l->ndevices) /* a driver has taken long to start */
        sched_more(local->sched, sys.mono_us(), local->node, n - l->ndevices);
    l->ndevices = n;
    for (size_t i = 0; i < n; i++)
        island[i] = devices_at(local->devices, i)->island;
    sched_islands(local->sched, local->node, island);
    for (size_t i = 0; i < n; i++) {
        const struct device *d = devices_at(local->devices, i);
        measure_outside_use(local, i);
        bad |= (uint64_t)(d->lost || d->unmetered || (d->foreign && l->conf.exclusive)) << i;
        avoided |= (uint64_t)(local->outside[i] > d->memory / AVOIDED_FRACTION) << i;
    }
    l->changes += bad != l->bad;
    l->bad = bad;
    sched_withhold(local->sched, sys.mono_us(), local->node, bad);
    sched_avoid(local->sched, sys.mono_us(), local->node, avoided);
    local_demand_releases_soon(local);
}

/* An idle loan whose process, which does not use the gate, is no longer on a GPU; or NULL. */
static struct loan *find_vacated(struct local *local)
{
    list_foreach(it, &local->idle)
    {
        struct loan *loan = local_idle_loan(it);
        const struct loan_status *s = loan_status(loan);
        if (!loan->proxy && !s->resident && !kproc_on_gpu((pid_t)s->left_pid))
            return loan;
    }
    return NULL;
}

static void poll_host(void *arg)
{
    struct local *local = arg;
    measure(local);
    poll_devices(local->lend);
    /* The search restarts, because the grants that follow may remove other loans from the list. */
    for (struct loan *loan; (loan = find_vacated(local));)
        lend_left(local->lend, loan);
}

/* ---- the scheduler's decisions ---- */

static void start_use(struct local *local, struct loan *loan, int64_t now)
{
    loan_start(loan, now);
    start_metering(local, loan);
    sched_began(local->sched, now, local_record(loan)->cell);
    local_record(loan)->refused_until_us = 0;
    loan_set_least_share(loan, sched_least_share(local->sched, local_record(loan)->owner));
    loan_set_limits(loan, sched_share_limit(local->sched, local_record(loan)->owner),
                    local_bytes_limit(local, loan));
    local_demand_releases_soon(local);
}

static void finish_use(struct local *local, struct loan *loan)
{
    measure(local);
    timeline_add(local->lend, loan);
    release_cores(local, loan);
}

static void list_as_idle(struct local *local, struct loan *loan)
{
    list_remove(&local_record(loan)->idle_link);
    list_append(&local->idle, &local_record(loan)->idle_link);
}

void lend_answer_pause(struct lend *l, struct loan *loan, bool paused)
{
    struct local *local = local_backend(l);
    uint32_t cell = local_record(loan)->cell;
    l->changes++;
    local_demand_releases_soon(local);
    if (!paused) {
        loan_end_preemption(loan);
        sched_pause_failed(local->sched, sys.mono_us(), cell);
        return;
    }
    finish_use(local, loan);
    loan_pause(loan);
    bool stays = loan_idle_devices(loan) & loan_devices(loan);
    if (stays)
        list_as_idle(local, loan);
    sched_offloaded(local->sched, sys.mono_us(), cell, stays ? loan_status(loan)->left_share : 0);
}

static void deliver_event(struct local *local, struct loan *loan, enum loan_event event)
{
    bool must_release = loan->proxy || !loan_can_be_paused_now(loan);
    local->lend->changes++;
    if (event == LOAN_PAUSED && must_release) {
        loan_begin_preemption(loan);
        loan_set_keep_share(loan, sched_keep_share(local->sched, local_record(loan)->owner));
        event = LOAN_WANTED;
    } else if (event == LOAN_GRANTED || event == LOAN_RESUMED) {
        start_use(local, loan, sys.mono_us());
    }
    loan->tell(loan->arg, event);
    if (event == LOAN_PAUSED)
        lend_answer_pause(local->lend, loan, true);
}

static void clear_event(struct loan *loan)
{
    list_remove(&local_record(loan)->event_link);
    loan_clear_event(loan);
}

static void deliver_events(void *arg)
{
    struct local *local = arg;
    local->event_timer = loop_timer_stop(local->event_timer);
    while (!list_empty(&local->events)) {
        struct loan *loan = container_of(local->events.next, struct local_loan, event_link)->loan;
        enum loan_event event = loan_status(loan)->event;
        clear_event(loan);
        deliver_event(local, loan, event);
    }
}

static void local_post_event(struct local *local, struct loan *loan, enum loan_event event)
{
    if (!loan_status(loan)->event_pending)
        list_append(&local->events, &local_record(loan)->event_link);
    loan_post_event(loan, event);
    if (!local->event_timer)
        local->event_timer = loop_timer_start(local->lend->loop, 0, 0, deliver_events, local);
}

void local_notify(struct local *local, struct loan *loan)
{
    if (!loan_status(loan)->event_pending)
        local_post_event(local, loan, LOAN_WANTED);
}

static void on_action(void *arg, const struct sched_action *a)
{
    struct local *local = arg;
    if (a->act == SCHED_FORGET)
        return; /* only the simulator's policies cull kernels */
    local_demand_releases_soon(local);
    if (a->act == SCHED_EVICT)
        return;
    bool is_listed = a->cell < local->nloans && local->loans[a->cell];
    struct loan *loan = is_listed ? local->loans[a->cell] : local->asking;
    if (a->act == SCHED_PAUSE) {
        local_post_event(local, loan, LOAN_PAUSED);
        return;
    }
    if (a->act == SCHED_SUSPEND) {
        loan_begin_suspension(loan);
        local_notify(local, loan);
        return;
    }
    if (a->act == SCHED_CHARGED) {
        loan_set_charge(loan, sched_charged_share(local->sched, a->cell));
        return;
    }
    if (a->act == SCHED_RESIZED || a->act == SCHED_REFUSED) {
        local->lend->changes++;
        loan_set_share(loan, sched_share(local->sched, a->cell), false);
        local_notify(local, loan);
        return;
    }
    loan_grant(loan, a->devices);
    if (a->devices)
        loan_set_share(loan, sched_share(local->sched, a->cell), false);
    loan_set_charge(loan, sched_share(local->sched, a->cell));
    take_cores(local, loan, NULL);
    if (!loan_idle_devices(loan))
        list_remove(&local_record(loan)->idle_link);
    if (loan != local->asking)
        local_post_event(local, loan, a->act == SCHED_START ? LOAN_GRANTED : LOAN_RESUMED);
}

/* ---- requests ---- */

static int check_need(const struct lend *l, const struct sched_need *need, struct err *e)
{
    const struct local *local = local_backend(l);
    if (!local->sched)
        return err_set(e, ERR_UNAVAILABLE, "the scheduler is not configured; see the shim's log");
    return sched_check(local->sched, need, e);
}

static void on_offered(struct lend *l, struct loan *loan)
{
    const struct loan_status *s = loan_status(loan);
    sched_offer(local_backend(l)->sched, sys.mono_us(), local_record(loan)->owner,
                s->has_offer ? &s->offer : NULL);
    local_demand_releases_soon(local_backend(l));
}

static void open_record(struct local *local, struct loan *loan, int64_t now)
{
    if (loan->record)
        return;
    struct local_loan *record = xcalloc(1, sizeof *record);
    record->loan = loan;
    record->user = local_user_number(local, loan->user);
    record->owner = sched_kernel(local->sched, now, record->user);
    list_append(&local->records, &record->link);
    list_init(&record->event_link);
    list_init(&record->idle_link);
    loan->record = record;
    local->lend->nopen++;
    if (loan_status(loan)->has_offer)
        sched_offer(local->sched, now, record->owner, &loan_status(loan)->offer);
}

/* Returns the scheduler's number of the kernel. Must be followed by finish_submission(). */
static uint32_t begin_submission(struct local *local, struct loan *loan, int64_t now)
{
    local->lend->changes++;
    open_record(local, loan, now);
    local_describe(local, loan);
    loan_request(loan, now);
    clear_event(loan);
    local->asking = loan;
    return local_record(loan)->owner;
}

/* `cell` is the scheduler's number of the request, or an error, which is returned. */
static int finish_submission(struct local *local, struct loan *loan, int64_t cell)
{
    local->asking = NULL;
    if (cell < 0) {
        loan_end(loan);
        return (int)cell;
    }
    if (cell >= local->nloans) {
        uint32_t n = 2 * (uint32_t)cell + 16;
        local->loans = xrealloc(local->loans, n * sizeof(struct loan *));
        while (local->nloans < n)
            local->loans[local->nloans++] = NULL;
    }
    local->loans[cell] = loan;
    local_record(loan)->cell = (uint32_t)cell;
    return 0;
}

static int ask(struct lend *l, struct loan *loan, struct err *e)
{
    struct local *local = local_backend(l);
    int64_t now = sys.mono_us();
    uint32_t owner = begin_submission(local, loan, now);
    sched_require(local->sched, owner, loan->need.devices ? loan->required : 0);
    struct sched_need need = loan_reservation(loan);
    int rc = finish_submission(local, loan, sched_submit(local->sched, now, owner, &need, 0, e));
    if (rc < 0)
        return rc;
    if (loan_state(loan) != LOAN_HAS) {
        local_demand_releases(local);
        return 0;
    }
    start_use(local, loan, now);
    return 1;
}

static int adopt(struct local *local, struct loan *loan, uint64_t devices, int64_t now)
{
    uint32_t owner = begin_submission(local, loan, now);
    struct sched_need need = loan_reservation(loan);
    return finish_submission(local, loan, sched_adopt(local->sched, now, owner, &need, devices));
}

int lend_adopt(struct lend *l, struct loan *loan, uint64_t devices, const uint32_t *cores,
               const struct loan_usage *earlier)
{
    struct local *local = local_backend(l);
    int64_t now = sys.mono_us();
    int rc = adopt(local, loan, devices, now);
    if (rc < 0)
        return rc;
    release_cores(local, loan);
    take_cores(local, loan, cores);
    start_use(local, loan, now);
    loan_restore_usage(loan, earlier);
    return 0;
}

int lend_adopt_idle(struct lend *l, struct loan *loan, uint64_t devices)
{
    struct local *local = local_backend(l);
    int64_t now = sys.mono_us();
    int rc = adopt(local, loan, devices, now);
    if (rc < 0)
        return rc;
    local_record(loan)->fresh = true; /* no period of use starts, so nothing is metered */
    sched_began(local->sched, now, local_record(loan)->cell);
    lend_set_resident(loan, true);
    lend_end(l, loan);
    return 0;
}

void lend_set_resident(struct loan *loan, bool resident)
{
    assert(loan->proxy);
    loan_set_residency(loan, true, resident);
}

static struct loan_usage renew(struct lend *l, struct loan *loan)
{
    measure(local_backend(l));
    timeline_add(l, loan);
    start_metering(local_backend(l), loan);
    return loan_renew(loan);
}

static void end_request(struct lend *l, struct loan *loan, bool stays, int64_t pid)
{
    struct local *local = local_backend(l);
    struct local_loan *record = local_record(loan);
    finish_use(local, loan);
    l->changes++;
    clear_event(loan);
    local->loans[record->cell] = NULL;
    if (loan_status(loan)->stepped_aside)
        sched_suspended(local->sched, sys.mono_us(), record->cell);
    if (stays) {
        sched_stays(local->sched, record->cell);
        list_as_idle(local, loan);
        loan_stay(loan, pid);
    }
    loan_end(loan);
    sched_ended(local->sched, sys.mono_us(), record->cell);
    local_demand_releases(local);
}

static void close_loan(struct lend *l, struct loan *loan)
{
    lend_left(l, loan);
    sched_closed(local_backend(l)->sched, sys.mono_us(), local_record(loan)->owner);
    l->nopen--;
    list_remove(&local_record(loan)->link);
    clear_event(loan);
    free(STEAL(loan->record));
}

static void on_runs(struct lend *l, struct loan *loan)
{
    (void)l;
    struct meter_user *use = loan_meter(loan);
    use->cpu_us = use->cpu_before = meter_cpu_us(loan_pid(loan));
}

static void on_left(struct lend *l, struct loan *loan)
{
    list_remove(&local_record(loan)->idle_link);
    local_record(loan)->refused_until_us = 0;
    sched_left(local_backend(l)->sched, sys.mono_us(), local_record(loan)->owner);
    local_demand_releases_soon(local_backend(l));
}

static void resize(struct lend *l, struct loan *loan)
{
    struct local *local = local_backend(l);
    sched_resize(local->sched, sys.mono_us(), local_record(loan)->cell, loan->share);
    local_demand_releases(local);
}

static void on_shrunk(struct lend *l, struct loan *loan)
{
    struct local *local = local_backend(l);
    l->changes++;
    sched_shrink(local->sched, sys.mono_us(), local_record(loan)->owner,
                 loan_status(loan)->left_share);
    local_demand_releases(local);
}

static void on_described(struct lend *l, struct loan *loan)
{
    /* A restarted broker has seen no request of a swapped-out tenant, whose memory still counts. */
    if (loan->tenant.bytes && local_backend(l)->sched)
        open_record(local_backend(l), loan, sys.mono_us());
    if (!loan->record)
        return;
    local_describe(local_backend(l), loan);
    local_demand_releases_soon(local_backend(l));
}

static void set_preemptible(struct lend *l, struct loan *loan, bool preemptible)
{
    if (loan_granted(loan))
        sched_set_preemptible(local_backend(l)->sched, local_record(loan)->cell, preemptible);
    if (loan->record)
        local_demand_releases_soon(local_backend(l));
}

static void finish_preemption(struct lend *l, struct loan *loan)
{
    local_demand_releases_soon(local_backend(l));
    if (!loan_can_be_paused_now(loan))
        sched_pause_failed(local_backend(l)->sched, sys.mono_us(), local_record(loan)->cell);
    else
        local_post_event(local_backend(l), loan, LOAN_PAUSED);
}

static void on_suspension_failed(struct lend *l, struct loan *loan)
{
    sched_suspend_failed(local_backend(l)->sched, sys.mono_us(), local_record(loan)->cell);
    local_demand_releases_soon(local_backend(l));
}

static void forget_run(struct lend *l, struct loan *loan)
{
    sched_forget_run(local_backend(l)->sched, sys.mono_us(), local_record(loan)->owner);
    local_demand_releases_soon(local_backend(l));
}

static void look(struct lend *l)
{
    sched_tick(local_backend(l)->sched, sys.mono_us());
    local_demand_releases(local_backend(l));
}

static void charge(struct lend *l, const char *user, uint32_t devices, int64_t us)
{
    struct local *local = local_backend(l);
    sched_charge(local->sched, sys.mono_us(), local_user_number(local, user), devices, us);
    l->changes++;
}

/* ---- queries ---- */

static enum sched_whose limited(const struct lend *l, const struct loan *loan)
{
    return sched_limited(local_backend(l)->sched, local_record(loan)->cell);
}

static uint32_t place(const struct lend *l, const struct loan *loan)
{
    return sched_place(local_backend(l)->sched, local_record(loan)->cell);
}

uint64_t residency_used_bytes(struct lend *l, uint64_t devices)
{
    uint64_t bytes = 0;
    poll_devices(l);
    for (; devices; devices &= devices - 1)
        bytes +=
            devices_at(local_backend(l)->devices, (size_t)__builtin_ctzll(devices))->memory_used;
    return bytes;
}

static const char *device_id(const struct lend *l, size_t index)
{
    return devices_at(local_backend(l)->devices, index)->id;
}

static const char *device_name(const struct lend *l, size_t index)
{
    return devices_at(local_backend(l)->devices, index)->name;
}

static uint64_t device_bytes(const struct lend *l, size_t index)
{
    if (index >= l->ndevices)
        return 0;
    const struct device *d = devices_at(local_backend(l)->devices, index);
    return d->memory - d->reserved;
}

static const char *outside_names(const struct lend *l, size_t index)
{
    return devices_at(local_backend(l)->devices, index)->outside_names;
}

static uint64_t outside_bytes(const struct lend *l, size_t index)
{
    return local_backend(l)->outside[index];
}

static uint32_t running_share(const struct lend *l, size_t index)
{
    const struct local *local = local_backend(l);
    uint32_t share = 0;
    for (uint32_t i = 0; i < local->nloans; i++) {
        const struct loan *loan = local->loans[i];
        if (loan && loan_state(loan) == LOAN_HAS && loan_devices(loan) >> index & 1)
            share += loan_status(loan)->share;
    }
    return share;
}

static bool device_lost(const struct lend *l, size_t index)
{
    return devices_at(local_backend(l)->devices, index)->lost;
}

static bool simulates(const struct lend *l)
{
    struct devices *devices = local_backend(l)->devices;
    return devices_count(devices) && devices_at(devices, 0)->kind == DEVICE_SIM;
}

/* ---- configuration ---- */

static bool is_same_limit(const struct sched_limit *a, const struct sched_limit *b)
{
    return a->kernels == b->kernels && !memcmp(&a->at_once, &b->at_once, sizeof a->at_once) &&
           a->hours_us == b->hours_us && a->period_us == b->period_us &&
           a->begin_us == b->begin_us && a->gpu_memory == b->gpu_memory &&
           a->no_gpus == b->no_gpus && a->requests_only == b->requests_only;
}

static bool is_same(const struct lend_conf *a, const struct lend_conf *b)
{
    return a->policy == b->policy && a->simulated == b->simulated && a->long_us == b->long_us &&
           a->half_life_us == b->half_life_us && a->gpus == b->gpus &&
           a->quantum_us == b->quantum_us && a->exclusive == b->exclusive &&
           a->savepoints == b->savepoints && a->loss_percent == b->loss_percent &&
           is_same_limit(&a->limit, &b->limit) && !strcmp(a->groups, b->groups) &&
           !strcmp(a->ignore, b->ignore ? b->ignore : "");
}

static bool reconfigure(struct lend *l, const struct lend_conf *conf)
{
    l->conf.hold_us = conf->hold_us;
    l->conf.idle_contexts = conf->idle_contexts;
    return !(conf->broker && *conf->broker) && local_backend(l)->sched && is_same(&l->conf, conf);
}

static void warn_of_unknown_groups(const struct groups *groups)
{
    const struct group_limit *group;
    for (size_t i = 0; (group = groups_at(groups, i)); i++)
        if (!groups_exists(group->name))
            log_warn("group-limit names an unknown group, so that limit has no effect", "group",
                     group->name, NULL);
}

static void start_scheduler(struct local *local)
{
    struct lend *l = local->lend;
    struct sched_conf sched = sched_machine(l->conf.policy, l->conf.long_us);
    sched.half_life_us = l->conf.half_life_us;
    sched.quantum_us = l->conf.quantum_us;
    sched.savepoints = (uint8_t)l->conf.savepoints;
    sched.loss_percent = l->conf.loss_percent;
    l->suspends = sched_may_suspend(&sched);
    sched.limit = l->conf.limit;
    sched.limit.begin_us = sys.mono_us() - sys.wall_us() + MONDAY_US;
    groups_begin(local->groups, sched.limit.begin_us);
    sched.memory_stays = l->conf.gpus;
    sched.withholds_on_release = l->conf.audit != NULL;
    local->sched = sched_new(&sched, on_action, local);
    local->ncores = device_cores(local->cores, CORES_MAX);
    l->ndevices = (uint32_t)devices_count(local->devices);
    struct sched_size size = {.devices = l->ndevices,
                              .cores = (uint32_t)local->ncores,
                              .memory = (uint32_t)(device_memory() >> 20)};
    local->node = sched_node(local->sched, sys.mono_us(), &size);
}

void local_install(struct lend *l)
{
    struct local *local = xcalloc(1, sizeof *local);
    local->lend = l;
    local->release_timeout_us = local_read_release_timeout_us();
    local->users = json_object();
    local->terms = json_object();
    list_init(&local->records);
    list_init(&local->events);
    list_init(&local->idle);
    lend_replace_backend(l, &local_ops, local);
}

int local_start(struct lend *l, const struct lend_conf *conf, struct err *e)
{
    struct devices *devices;
    struct groups *groups;
    int rc = groups_parse(conf->groups, &groups, e);
    if (rc < 0)
        return rc;
    warn_of_unknown_groups(groups);
    struct devices_conf dc = {.simulated = conf->simulated,
                              .nvml = conf->gpus ? NULL : "",
                              .visible = sys.env("CUDA_VISIBLE_DEVICES"),
                              .ignore = conf->ignore,
                              .hotplug = conf->hotplug,
                              .is_own = conf->is_own,
                              .audit = conf->audit,
                              .arg = conf->arg};
    rc = devices_open(&dc, &devices, e);
    if (rc < 0) {
        groups_free(groups);
        return rc;
    }
    local_install(l);
    struct local *local = local_backend(l);
    l->conf = *conf;
    l->conf.ignore = xstrdup(conf->ignore ? conf->ignore : "");
    l->conf.groups = groups_text(groups);
    local->groups = groups;
    local->devices = devices;
    local->meter = meter_open(devices, "");
    local->poll_timer =
        loop_timer_start(l->loop, METER_EVERY_S * 500, METER_EVERY_S * 500, poll_host, local);
    start_scheduler(local);
    l->is_set = true;
    poll_devices(l);
    local_restore_hours(local);
    return 0;
}

static void destroy(struct lend *l)
{
    struct local *local = local_backend(l);
    loop_timer_stop(local->event_timer);
    loop_timer_stop(local->plan_timer);
    loop_timer_stop(local->poll_timer);
    loop_timer_stop(local->start_timer);
    sched_free(local->sched);
    meter_close(local->meter);
    devices_close(local->devices);
    groups_free(local->groups);
    json_decref(local->users);
    json_decref(local->terms);
    free(local->loans);
    free(local);
    free((char *)STEAL(l->conf.ignore));
}

static const struct lend_ops local_ops = {.reconfigure = reconfigure,
                                          .destroy = destroy,
                                          .check = check_need,
                                          .ask = ask,
                                          .again = renew,
                                          .end = end_request,
                                          .close = close_loan,
                                          .set_preemptible = set_preemptible,
                                          .runs = on_runs,
                                          .left = on_left,
                                          .resize = resize,
                                          .shrunk = on_shrunk,
                                          .described = on_described,
                                          .stays = on_described,
                                          .finish_preemption = finish_preemption,
                                          .offered = on_offered,
                                          .suspension_failed = on_suspension_failed,
                                          .forget_run = forget_run,
                                          .place = place,
                                          .limited = limited,
                                          .contended = local_contended,
                                          .describe_wait = local_describe_wait,
                                          .device_name = device_name,
                                          .device_bytes = device_bytes,
                                          .outside_bytes = outside_bytes,
                                          .outside_names = outside_names,
                                          .running_share = running_share,
                                          .device_id = device_id,
                                          .device_lost = device_lost,
                                          .simulates = simulates,
                                          .query = local_query,
                                          .room = local_room,
                                          .allowance = local_allowance,
                                          .look = look,
                                          .poll_devices = poll_devices,
                                          .charge = charge,
                                          .elsewhere = local_elsewhere};
