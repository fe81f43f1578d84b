#include "lease/lend.h"

#include <string.h>

#include "base/alloc.h"
#include "base/log.h"
#include "base/loop.h"
#include "base/sys.h"
#include "device/device.h"
#include "device/usage.h"
#include "lease/lend_own.h"
#include "lease/remote.h"
#include "lease/residency.h"
#include "lease/timeline.h"
#include "proc/kproc.h"
#include "sched/groups.h"

#define USERS_MAX 64                 /* those who have something, and who have had most */
#define LEAVES_US (2 * SCHED_SECOND) /* who is still there then may never go: others are asked */
#define WANTED_AGAIN_US (10 * SCHED_SECOND)
#define MONDAY_US (4 * 86400 * SCHED_SECOND) /* the first after the epoch */

/* ---- cores: the scheduler counts them, here they have numbers ---- */

static void take_cores(struct lend *l, struct loan *loan)
{
    loan->cores = xcalloc(loan->need.cores + 1, sizeof *loan->cores);
    for (size_t i = 0; i < l->ncores && loan->ncores < loan->need.cores; i++)
        if (!l->taken[i]) {
            l->taken[i] = true;
            loan->cores[loan->ncores++] = l->cores[i];
        }
}

static void give_cores(struct lend *l, struct loan *loan)
{
    for (size_t i = 0; i < l->ncores; i++)
        for (uint32_t k = 0; k < loan->ncores; k++)
            if (l->cores[i] == loan->cores[k])
                l->taken[i] = false;
    free(STEAL(loan->cores));
    loan->ncores = 0;
}

/* ---- energy ---- */

/* Before anybody gives back what he has. */
static void measure(struct lend *l)
{
    autofree struct meter_user **users = xcalloc(l->nloans + 1, sizeof *users);
    size_t n = 0;
    for (uint32_t i = 0; i < l->nloans; i++) {
        struct loan *loan = l->loans[i];
        if (!loan || loan->state != LOAN_HAS)
            continue;
        if (loan->pid)
            loan->use.cpu_us = meter_cpu_us(loan->pid);
        if (loan->fresh)
            loan->use.cpu_before = loan->use.cpu_us;
        else
            users[n++] = &loan->use;
        loan->fresh = false;
    }
    meter_tick(l->meter, users, n);
}

static void measure_now(void *arg)
{
    struct lend *l = arg;
    l->begun = loop_timer_stop(l->begun);
    measure(l);
}

/* GPUs that are broken, or that others work on, are not lent. */
void lend_poll_devices(struct lend *l)
{
    uint64_t bad = l->held_back;
    uint8_t island[SCHED_DEVICES];
    devices_refresh(l->devices);
    uint32_t n = (uint32_t)devices_count(l->devices);
    l->changes += n != l->ndevices;
    if (n > l->ndevices && l->held_back) /* or sched_more() would grant new slots at once */
        sched_withhold(l->sched, sys.mono_us(), l->node, l->bad | l->held_back);
    if (n > l->ndevices) /* a driver has taken long to start */
        sched_more(l->sched, sys.mono_us(), l->node, n - l->ndevices);
    l->ndevices = n;
    for (size_t i = 0; i < n; i++)
        island[i] = devices_at(l->devices, i)->island;
    sched_islands(l->sched, l->node, island);
    for (size_t i = 0; i < devices_count(l->devices); i++) {
        const struct device *d = devices_at(l->devices, i);
        bad |= (uint64_t)(d->lost || d->foreign) << i;
    }
    l->changes += bad != l->bad;
    l->bad = bad;
    sched_withhold(l->sched, sys.mono_us(), l->node, bad);
}

static void look_at_idle(struct lend *l)
{
    for (struct list *i = l->idle.next, *next; i != &l->idle; i = next) {
        struct loan *loan = container_of(i, struct loan, idle);
        next = i->next;
        if (!loan->proxy && !loan->resident && !kproc_on_gpu((pid_t)loan->left_pid))
            lend_left(l, loan);
    }
}

static void measure_often(void *arg)
{
    struct lend *l = arg;
    measure(l);
    lend_poll_devices(l);
    look_at_idle(l);
}

/* To read counters takes a while, and drivers may hang: the cell need not wait for that. */
static void begin_use(struct lend *l, struct loan *loan)
{
    loan->use.devices = loan->devices;
    loan->use.share = loan->need.share;
    loan->use.cores = loan->ncores;
    loan->since_us = sys.mono_us();
    loan->fresh = true;
    if (!l->begun && !l->remote)
        l->begun = loop_timer_start(l->loop, 0, 0, measure_now, l);
}

static void end_use(struct lend *l, struct loan *loan)
{
    timeline_add(l, loan);
    loan->held_us = loan_held(loan);
    loan->since_us = 0;
}

/* ---- what the scheduler decides ---- */

static void tell_all(void *arg);

static void tell_soon(struct lend *l, struct loan *loan, enum loan_event what)
{
    loan->next = what;
    if (list_empty(&loan->link))
        list_append(&l->told, &loan->link);
    if (!l->soon)
        l->soon = loop_timer_start(l->loop, 0, 0, tell_all, l);
}

void lend_pause_soon(struct lend *l, struct loan *loan)
{
    tell_soon(l, loan, LOAN_PAUSED);
}

static void act(void *arg, const struct sched_action *a)
{
    struct lend *l = arg;
    if (a->act == SCHED_FORGET)
        return; /* the policies that this needs are for the simulator */
    struct loan *loan = a->cell < l->nloans && l->loans[a->cell] ? l->loans[a->cell] : l->asking;
    loan->devices = a->devices;
    if (a->act == SCHED_PAUSE) {
        tell_soon(l, loan, LOAN_PAUSED);
        return;
    }
    take_cores(l, loan);
    loan->again = loan->left & a->devices;
    loan->left &= ~a->devices;
    if (!loan->left)
        list_remove(&loan->idle);
    if (loan != l->asking)
        tell_soon(l, loan, a->act == SCHED_START ? LOAN_GRANTED : LOAN_RESUMED);
    loan->state = LOAN_HAS;
}

static void tell(struct lend *l, struct loan *loan)
{
    uint32_t cell = loan->cell;
    enum loan_event what = loan->next;
    l->changes++;
    if (what == LOAN_WANTED) {
        loan->tell(loan->arg, what);
        return;
    }
    if (what == LOAN_PAUSED && (loan->proxy || (loan->resident && loan->devices))) {
        loan->preempting = true;
        loan->tell(loan->arg, LOAN_WANTED);
        return;
    }
    if (what != LOAN_PAUSED) {
        begin_use(l, loan);
        sched_began(l->sched, sys.mono_us(), cell);
        loan->granted_us = loan->granted_us ? loan->granted_us : sys.mono_us();
        loan->tell(loan->arg, what);
        return;
    }
    loan->tell(loan->arg, what);
    lend_answer_pause(l, loan, true);
}

void lend_answer_pause(struct lend *l, struct loan *loan, bool paused)
{
    l->changes++;
    loan->preempting = false;
    if (!paused) {
        sched_pause_failed(l->sched, sys.mono_us(), loan->cell);
        return;
    }
    measure(l);
    end_use(l, loan);
    give_cores(l, loan);
    loan->state = LOAN_STOPPED;
    sched_paused(l->sched, sys.mono_us(), loan->cell);
}

static void tell_all(void *arg)
{
    struct lend *l = arg;
    l->soon = loop_timer_stop(l->soon);
    while (!list_empty(&l->told)) {
        struct loan *loan = container_of(l->told.next, struct loan, link);
        list_remove(&loan->link);
        tell(l, loan);
    }
}

/* ---- devices that idle processes are on ---- */

/* How many devices nobody can have now. */
static int taken(const struct lend *l)
{
    uint64_t all = l->bad;
    for (uint32_t i = 0; i < l->nloans; i++)
        if (l->loans[i] && l->loans[i]->state == LOAN_HAS)
            all |= l->loans[i]->devices;
    for (const struct list *i = l->idle.next; i != &l->idle; i = i->next)
        all |= container_of(i, struct loan, idle)->left;
    return __builtin_popcountll(all);
}

/* How many more are needed than are free. */
static int missing(const struct lend *l)
{
    int n = taken(l) - (int)l->ndevices;
    for (uint32_t i = 0; i < l->nloans; i++) {
        const struct loan *loan = l->loans[i];
        if (loan && loan->state == LOAN_WAITS && !lend_limited(l, loan))
            n += (int)loan->need.devices - __builtin_popcountll(loan->left | loan->required);
    }
    return n;
}

/* Cells wait: those that have been idle for the longest time leave, as many as it takes. */
static void make_room(struct lend *l)
{
    int64_t now = sys.mono_us();
    int n = list_empty(&l->idle) ? 0 : missing(l);
    for (const struct list *i = l->idle.next; i != &l->idle; i = i->next) {
        struct loan *loan = container_of(i, struct loan, idle);
        if (!residency_contended(l, loan)) {
            loan->wanted_us = 0;
            continue;
        }
        if (n <= 0 && !(loan->left & l->leaving) && !residency_blocks_bound_request(l, loan))
            continue;
        int64_t ago = loan->wanted_us ? now - loan->wanted_us : WANTED_AGAIN_US;
        if ((loan->state == LOAN_HAS && loan->devices) || (loan->refuses && ago < WANTED_AGAIN_US))
            continue;
        if (ago >= WANTED_AGAIN_US && list_empty(&loan->link)) {
            loan->wanted_us = now;
            loan->refuses = false;
            tell_soon(l, loan, LOAN_WANTED);
            ago = 0;
        }
        if (ago < LEAVES_US)
            n -= __builtin_popcountll(loan->left);
    }
}

/* The process that is on devices of the loan; 0: none. A cell that has not begun may have had some
 * from the one before. */
static int64_t who_is_on(const struct lend *l, const struct loan *loan)
{
    int64_t pid = loan->pid ? loan->pid : loan->again ? loan->left_pid : 0;
    bool can = loan->state == LOAN_HAS && loan->devices && l->conf.gpus;
    return can && pid && !loan->gated && !loan->implicit && kproc_on_gpu((pid_t)pid) ? pid : 0;
}

static void stay_on(struct lend *l, struct loan *loan, int64_t pid)
{
    sched_stays(l->sched, loan->cell);
    list_remove(&loan->idle);
    list_append(&l->idle, &loan->idle);
    if (!loan->left || loan->need.share < loan->left_share)
        loan->left_share = loan->need.share;
    loan->left |= loan->devices;
    loan->left_pid = pid;
    loan->left_us = sys.mono_us();
    loan->wanted_us = 0;
}

void lend_left(struct lend *l, struct loan *loan)
{
    if (!loan->left)
        return;
    l->changes++;
    loan->left = 0;
    list_remove(&loan->idle);
    if (l->remote)
        remote_wake(l->remote);
    else
        sched_left(l->sched, sys.mono_us(), loan->owner);
}

void lend_stays(struct loan *loan)
{
    loan->refuses = true;
    if (loan->remote)
        remote_wake(loan->remote->remote);
}

/* ---- loans ---- */

static void clear(struct lend *l)
{
    remote_free(STEAL(l->remote));
    l->often = loop_timer_stop(l->often);
    l->begun = loop_timer_stop(l->begun);
    sched_free(l->sched);
    meter_close(l->meter);
    devices_close(l->devices);
    free(STEAL(l->loans));
    json_object_clear(l->users);
    l->groups = groups_free(l->groups);
    free((char *)STEAL(l->conf.ignore));
    l->nloans = 0;
    l->held_back = l->leaving = 0;
    l->sched = NULL;
    l->meter = NULL;
    l->devices = NULL;
}

static uint32_t number_of(struct lend *l, const char *name)
{
    json_int_t n = json_get_int(l->users, name, -1);
    if (n < 0)
        json_object_set_new(l->users, name, json_integer(n = json_object_size(l->users)));
    return (uint32_t)n;
}

/* Groups are among the users, with an @ before their name. */
static uint32_t group_number(struct lend *l, const struct group_limit *g)
{
    autofree char *name = xasprintf("@%s", g->name);
    return number_of(l, name);
}

static uint32_t user_number(struct lend *l, const char *name)
{
    int fresh = !json_object_get(l->users, name);
    uint32_t n = number_of(l, name);
    const struct group_limit *g = fresh && *name != '@' ? groups_of(l->groups, name) : NULL;
    if (g)
        sched_join(l->sched, sys.mono_us(), n, group_number(l, g), &g->limit);
    return n;
}

/* What each user, or this group, has had in the present period. Of what was used before this
 * process, a share of a device counts as a whole one. */
static void remember(struct lend *l, const struct sched_limit *limit, const struct group_limit *g)
{
    struct err e = {0};
    struct usage sum;
    int64_t wall = sys.wall_us();
    if (!l->conf.data || !limit->hours_us)
        return;
    struct usage_query q = {.by = USAGE_USER,
                            .from_us = wall - (wall - MONDAY_US) % limit->period_us};
    if (usage_sum(l->conf.data, &q, &sum, &e) < 0) {
        log_warn("cannot read usage log; GPU-hour counters reset to zero", "reason", e.msg, NULL);
        return;
    }
    for (size_t i = 0; i < sum.n; i++)
        if (!g || groups_of(l->groups, sum.rows[i].key) == g)
            sched_had(l->sched, sys.mono_us(),
                      g ? group_number(l, g) : user_number(l, sum.rows[i].key),
                      (int64_t)(sum.rows[i].devices * 1e6));
    usage_free(&sum);
}

/* They do not begin anew with each process. */
static void remember_hours(struct lend *l)
{
    const struct group_limit *g;
    remember(l, &l->conf.limit, NULL);
    for (size_t i = 0; (g = groups_at(l->groups, i)); i++)
        remember(l, &g->limit, g);
}

static bool is_same(const struct lend_conf *a, const struct lend_conf *b)
{
    return a->policy == b->policy && a->simulated == b->simulated && a->long_us == b->long_us &&
           a->half_life_us == b->half_life_us && a->gpus == b->gpus &&
           !memcmp(&a->limit, &b->limit, sizeof a->limit) && !strcmp(a->groups, b->groups) &&
           !strcmp(a->ignore, b->ignore ? b->ignore : "");
}

static void warn_of_unknown_groups(const struct groups *groups)
{
    const struct group_limit *group;
    for (size_t i = 0; (group = groups_at(groups, i)); i++)
        if (!groups_exists(group->name))
            log_warn("group-limit names an unknown group, so that limit has no effect", "group",
                     group->name, NULL);
}

int lend_set(struct lend *l, const struct lend_conf *conf, struct err *e)
{
    const char *broker = conf->broker ? conf->broker : "";
    if (!l->remote)
        l->conf.hold_us = conf->hold_us;
    l->conf.page_out = conf->page_out;
    if (l->remote ? !strcmp(l->remote->path, broker)
                  : !*broker && l->sched && is_same(&l->conf, conf))
        return 0;
    if (l->nopen)
        return err_set(
            e, ERR_BUSY,
            "the previous settings apply until all kernels that have held a lease are stopped");
    if (*broker) {
        clear(l);
        l->remote = remote_new(l, broker);
        return 0;
    }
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
    clear(l);
    l->conf = *conf;
    l->conf.ignore = xstrdup(conf->ignore ? conf->ignore : "");
    l->conf.groups = groups_text(groups);
    l->groups = groups;
    l->devices = devices;
    l->meter = meter_open(devices, "");
    l->often =
        loop_timer_start(l->loop, METER_EVERY_S * 500, METER_EVERY_S * 500, measure_often, l);
    struct sched_conf sched = sched_machine(conf->policy, conf->long_us);
    sched.half_life_us = conf->half_life_us;
    sched.limit = conf->limit;
    sched.limit.begin_us = sys.mono_us() - sys.wall_us() + MONDAY_US;
    groups_begin(groups, sched.limit.begin_us);
    sched.memory_stays = conf->gpus;
    sched.withholds_on_release = conf->audit != NULL;
    l->sched = sched_new(&sched, act, l);
    l->ncores = device_cores(l->cores, CORES_MAX);
    l->ndevices = (uint32_t)devices_count(devices);
    struct sched_size size = {.devices = l->ndevices,
                              .cores = (uint32_t)l->ncores,
                              .memory = (uint32_t)(device_memory() >> 20)};
    l->node = sched_node(l->sched, sys.mono_us(), &size);
    lend_poll_devices(l);
    remember_hours(l);
    return 0;
}

bool lend_is_set(const struct lend *l)
{
    return l->sched || l->remote;
}

struct lend *lend_new(uv_loop_t *loop)
{
    struct lend *l = xcalloc(1, sizeof *l);
    l->loop = loop;
    l->users = json_object();
    l->timeline = json_array();
    list_init(&l->told);
    list_init(&l->idle);
    return l;
}

void lend_free(struct lend *l)
{
    if (!l)
        return;
    loop_timer_stop(l->soon);
    clear(l);
    json_decref(l->users);
    json_decref(l->timeline);
    free(l);
}

static void note(struct lend *l, struct loan *loan)
{
    if (loan->cell >= l->nloans) {
        uint32_t n = 2 * loan->cell + 16;
        l->loans = xrealloc(l->loans, n * sizeof *l->loans);
        while (l->nloans < n)
            l->loans[l->nloans++] = NULL;
    }
    l->loans[loan->cell] = loan;
}

int lend_check(const struct lend *l, const struct sched_need *need, struct err *e)
{
    if (l->remote)
        return l->remote->checker ? sched_check(l->remote->checker, need, e) : 0;
    return l->sched
               ? sched_check(l->sched, need, e)
               : err_set(e, ERR_UNAVAILABLE, "the scheduler is not configured; see the shim's log");
}

static void begin_request(struct lend *l, struct loan *loan, int64_t now)
{
    l->changes++;
    if (!loan->open) {
        loan->owner = sched_kernel(l->sched, now, user_number(l, loan->user));
        l->nopen++;
        list_init(&loan->idle);
        list_init(&loan->link);
    }
    loan->open = true;
    loan->state = LOAN_WAITS;
    loan->asked_us = now;
    loan->granted_us = loan->since_us = loan->held_us = 0;
    loan->use = (struct meter_user){0};
    loan->pid = 0;
    list_remove(&loan->link);
}

/* Moves the loan to `cores`, as far as they exist and are free. */
static void prefer_cores(struct lend *l, struct loan *loan, const uint32_t *cores)
{
    give_cores(l, loan);
    loan->cores = xcalloc(loan->need.cores + 1, sizeof *loan->cores);
    for (size_t i = 0; i < l->ncores; i++)
        for (uint32_t k = 0; k < loan->need.cores; k++)
            if (l->cores[i] == cores[k] && !l->taken[i]) {
                l->taken[i] = true;
                loan->cores[loan->ncores++] = cores[k];
            }
}

int lend_adopt(struct lend *l, struct loan *loan, uint64_t devices, const uint32_t *cores)
{
    int64_t now = sys.mono_us();
    begin_request(l, loan, now);
    l->asking = loan;
    int64_t cell = sched_adopt(l->sched, now, loan->owner, &loan->need, devices);
    l->asking = NULL;
    if (cell < 0) {
        loan->state = LOAN_NONE;
        return (int)cell;
    }
    loan->cell = (uint32_t)cell;
    note(l, loan);
    prefer_cores(l, loan, cores);
    sched_began(l->sched, now, loan->cell);
    loan->granted_us = now;
    begin_use(l, loan);
    return 0;
}

int lend_ask(struct lend *l, struct loan *loan, struct err *e)
{
    if (l->remote) {
        remote_loan_ask(l->remote, loan);
        return 0;
    }
    int64_t now = sys.mono_us();
    begin_request(l, loan, now);
    sched_require(l->sched, loan->owner, loan->need.devices ? loan->required : 0);
    l->asking = loan;
    int64_t cell = sched_submit(l->sched, now, loan->owner, &loan->need, 0, e);
    l->asking = NULL;
    if (cell < 0) {
        loan->state = LOAN_NONE;
        return (int)cell;
    }
    loan->cell = (uint32_t)cell;
    note(l, loan);
    if (loan->state != LOAN_HAS) {
        make_room(l);
        return 0;
    }
    sched_began(l->sched, now, loan->cell);
    loan->granted_us = now;
    begin_use(l, loan);
    return 1;
}

void loan_runs(struct loan *loan, int64_t pid)
{
    loan->pid = pid;
    if (loan->remote)
        remote_wake(loan->remote->remote);
    else
        loan->use.cpu_us = loan->use.cpu_before = meter_cpu_us(pid);
}

void loan_note_cell(struct loan *loan, int64_t cell, int64_t run_us)
{
    if (!loan->remote)
        return;
    loan->remote->report.cell_serial = loan->remote->granted_serial;
    loan->remote->report.cell = cell;
    loan->remote->report.run_us = run_us;
    remote_wake(loan->remote->remote);
}

void lend_charge(struct lend *l, const char *user, uint32_t devices, int64_t us)
{
    if (l->remote)
        return; /* the broker does its own accounting */
    sched_charge(l->sched, sys.mono_us(), user_number(l, user), devices, us);
    l->changes++;
}

struct loan lend_again(struct lend *l, struct loan *loan)
{
    if (l->remote)
        loan->remote->report.renewals++;
    else
        measure(l);
    end_use(l, loan);
    struct loan before = *loan;
    loan->asked_us = loan->granted_us = sys.mono_us();
    loan->held_us = 0;
    loan->use = (struct meter_user){0};
    begin_use(l, loan);
    return before;
}

void lend_end(struct lend *l, struct loan *loan)
{
    if (loan->state == LOAN_NONE)
        return;
    if (l->remote) {
        remote_loan_end(loan, who_is_on(l, loan));
        return;
    }
    measure(l);
    l->changes++;
    list_remove(&loan->link);
    l->loans[loan->cell] = NULL;
    end_use(l, loan);
    give_cores(l, loan);
    int64_t pid = who_is_on(l, loan);
    if (pid || (loan->resident && loan->state == LOAN_HAS && loan->devices))
        stay_on(l, loan, pid);
    loan->preempting = false;
    loan->state = LOAN_NONE;
    sched_ended(l->sched, sys.mono_us(), loan->cell);
    make_room(l);
}

void lend_close(struct lend *l, struct loan *loan)
{
    lend_end(l, loan);
    if (loan->remote)
        remote_loan_close(loan);
    if (loan->open) {
        list_remove(&loan->link);
        lend_left(l, loan);
        sched_closed(l->sched, sys.mono_us(), loan->owner);
        l->nopen--;
    }
    loan->open = false;
}

int loan_granted(const struct loan *loan)
{
    return loan->state == LOAN_HAS && !loan->preempting &&
           (list_empty(&loan->link) || loan->next == LOAN_WANTED);
}

int64_t loan_held(const struct loan *loan)
{
    return loan->held_us + (loan->since_us ? sys.mono_us() - loan->since_us : 0);
}

enum sched_whose lend_limited(const struct lend *l, const struct loan *loan)
{
    return sched_limited(l->sched, loan->cell);
}

const char *lend_group(struct lend *l, const struct loan *loan)
{
    const struct group_limit *g = groups_of(l->groups, loan->user);
    return g ? g->name : "";
}

void lend_look(struct lend *l)
{
    if (l->remote)
        return;
    sched_tick(l->sched, sys.mono_us());
    make_room(l);
}

uint32_t lend_place(const struct lend *l, const struct loan *loan)
{
    if (l->remote)
        return (uint32_t)loan->remote->decision.place;
    return sched_place(l->sched, loan->cell);
}

const char *lend_device_id(const struct lend *l, size_t index)
{
    return l->remote ? remote_device_id(l->remote, index) : devices_at(l->devices, index)->id;
}

static json_t *ids_of(const struct lend *l, uint64_t devices)
{
    json_t *ids = json_array();
    for (; devices; devices &= devices - 1)
        json_array_append_new(ids,
                              json_string(lend_device_id(l, (size_t)__builtin_ctzll(devices))));
    return ids;
}

json_t *lend_devices(const struct lend *l, const struct loan *loan)
{
    return ids_of(l, loan->devices);
}

static json_t *loan_model(struct lend *l, const struct loan *loan)
{
    char text[NEED_TEXT_MAX];
    json_t *cores = json_array();
    for (uint32_t i = 0; i < loan->ncores; i++)
        json_array_append_new(cores, json_integer(loan->cores[i]));
    int64_t since = loan->granted_us ? loan->granted_us : loan->asked_us;
    static const char *const states[] = {"", "waits", "runs", "paused"};
    const char *state = loan->rests && loan->state == LOAN_HAS ? "idle" : states[loan->state];
    int64_t left = loan->hold_until_us - sys.mono_us();
    char until[SYS_TIME_MAX] = "";
    if (left > 0)
        sys_time_iso(sys.wall_us() + left, until);
    autofree char *why = residency_describe_wait(l, loan);
    return json_pack("{s:s,s:s,s:s*,s:s,s:s,s:s,s:f,s:o,s:o,s:I}", "kernel", loan->kernel, "user",
                     loan->user, "why", why, "need", need_text(&loan->need, text), "state", state,
                     "until", until, "seconds", (double)(sys.mono_us() - since) / 1e6, "devices",
                     loan->state == LOAN_HAS ? lend_devices(l, loan) : json_array(), "cores", cores,
                     "before", (json_int_t)(loan->state == LOAN_WAITS ? lend_place(l, loan) : 0));
}

/* Of a process that is on devices without a cell. */
static json_t *idle_model(const struct lend *l, const struct loan *loan)
{
    return json_pack("{s:s,s:s,s:s,s:s,s:s,s:f,s:o,s:[],s:i,s:s}", "kernel", loan->kernel, "user",
                     loan->user, "need", "", "state", "left", "until", "", "seconds",
                     (double)(sys.mono_us() - loan->left_us) / 1e6, "devices",
                     ids_of(l, loan->left), "cores", "before", 0, "reason",
                     loan->blocked ? loan->blocked : "");
}

int64_t lend_hold_most(const struct lend *l)
{
    return l->conf.hold_us;
}

int64_t lend_page_out(const struct lend *l)
{
    return l->conf.page_out;
}

bool lend_gpus(const struct lend *l)
{
    return l->conf.gpus && lend_is_set(l);
}

bool lend_simulates(const struct lend *l)
{
    if (l->remote)
        return l->conf.simulated;
    return devices_count(l->devices) && devices_at(l->devices, 0)->kind == DEVICE_SIM;
}

static json_t *device_model(const struct device *d)
{
    json_t *model = json_pack("{s:s,s:s,s:I,s:I,s:b,s:i}", "id", d->id, "name", d->name, "memory",
                              (json_int_t)d->memory, "used", (json_int_t)d->memory_used, "lost",
                              (int)d->lost, "foreign", (int)d->foreign);
    if (d->kind == DEVICE_GPU && d->busy_permille != UINT32_MAX)
        json_object_set_new(model, "busy", json_real(d->busy_permille / 10.0));
    if (d->foreign)
        json_object_set_new(model, "foreign_names", json_string(d->foreign_names));
    if (d->detached)
        json_object_set_new(model, "detached", json_true());
    if (d->celsius)
        json_object_set_new(model, "celsius", json_integer(d->celsius));
    return model;
}

json_t *lend_model(struct lend *l)
{
    char limit[LIMIT_TEXT_MAX];
    if (!l->sched)
        return json_object();
    json_t *devices = json_array(), *cores = json_array(), *loans = json_array();
    for (size_t i = 0; i < devices_count(l->devices); i++)
        json_array_append_new(devices, device_model(devices_at(l->devices, i)));
    for (size_t i = 0; i < l->ncores; i++)
        json_array_append_new(cores, json_integer(l->cores[i]));
    for (uint32_t i = 0; i < l->nloans; i++)
        if (l->loans[i])
            json_array_append_new(loans, loan_model(l, l->loans[i]));
    for (const struct list *i = l->idle.next; i != &l->idle; i = i->next)
        json_array_append_new(loans, idle_model(l, container_of(i, struct loan, idle)));
    return json_pack("{s:s,s:I,s:I,s:s,s:s,s:s,s:o,s:o,s:I,s:o}", "policy",
                     sched_policy_name(l->conf.policy), "long_s",
                     (json_int_t)(l->conf.long_us / SCHED_SECOND), "half_life_s",
                     (json_int_t)(l->conf.half_life_us / SCHED_SECOND), "user_limit",
                     sched_limit_text(&l->conf.limit, limit), "group_limit", l->conf.groups,
                     "fault", devices_fault(l->devices), "devices", devices, "cores", cores,
                     "memory", (json_int_t)device_memory(), "loans", loans);
}

void lend_query(struct lend *l, bool history, lend_model_fn done, void *arg)
{
    if (l->remote) {
        remote_query(l->remote, history, done, arg);
        return;
    }
    autojson json_t *model = lend_model(l);
    if (history)
        json_object_set_new(model, "history", timeline_model(l));
    done(arg, model);
}

/* ---- what other nodes are told, and tell ---- */

uint64_t lend_changes(const struct lend *l)
{
    return l->changes;
}

struct someone {
    const char *name;
    struct sched_use use;
    double rank;
};

static int by_rank(const void *a, const void *b)
{
    double x = ((const struct someone *)a)->rank, y = ((const struct someone *)b)->rank;
    return (x < y) - (x > y);
}

static json_t *users_model(struct lend *l)
{
    json_t *model = json_object(), *number;
    const char *name;
    autofree struct someone *all = xcalloc(json_object_size(l->users) + 1, sizeof *all);
    size_t n = 0;
    json_object_foreach(l->users, name, number)
    {
        struct sched_use u =
            sched_use(l->sched, sys.mono_us(), (uint32_t)json_integer_value(number));
        double had = u.share + u.device_us / (double)INT64_MAX;
        bool has = u.devices || u.cores || u.memory;
        if (has || had > 0)
            all[n++] = (struct someone){name, u, had + has};
    }
    qsort(all, n, sizeof *all, by_rank);
    for (size_t i = 0; i < n && i < USERS_MAX; i++) {
        const struct sched_use *u = &all[i].use;
        json_object_set_new(model, all[i].name,
                            json_pack("[I,I,I,f,f]", (json_int_t)u->devices, (json_int_t)u->cores,
                                      (json_int_t)u->memory, u->share, u->device_us));
    }
    return model;
}

json_t *lend_room(struct lend *l)
{
    if (l->remote)
        return remote_room(l->remote);
    char text[NEED_TEXT_MAX];
    if (!l->sched)
        return json_object();
    json_t *waits = json_array();
    json_int_t cores = (json_int_t)l->ncores, memory = (json_int_t)(device_memory() >> 20);
    json_t *has =
        json_pack("{s:i,s:I,s:I}", "devices", (int)l->ndevices - __builtin_popcountll(l->bad),
                  "cores", cores, "memory", memory);
    for (uint32_t i = 0; i < l->nloans; i++) {
        const struct loan *loan = l->loans[i];
        if (loan && loan->state == LOAN_HAS) {
            cores -= loan->ncores;
            memory -= loan->need.memory;
        } else if (loan && loan->state == LOAN_WAITS && !loan->implicit && !lend_limited(l, loan) &&
                   json_array_size(waits) < WAITS_MAX) {
            json_array_append_new(waits, json_pack("{s:s,s:s}", "kernel", loan->kernel, "need",
                                                   need_text(&loan->need, text)));
        }
    }
    return json_pack("{s:i,s:I,s:I,s:o,s:o,s:o}", "devices", (int)l->ndevices - taken(l), "cores",
                     cores, "memory", memory, "has", has, "waits", waits, "users", users_model(l));
}

void lend_elsewhere(struct lend *l, const json_t *users)
{
    const char *name;
    json_t *number;
    if (!l->sched)
        return;
    for (void *i = json_object_iter((json_t *)users); i;
         i = json_object_iter_next((json_t *)users, i))
        user_number(l, json_object_iter_key(i));
    json_object_foreach(l->users, name, number)
    {
        const json_t *v = json_object_get(users, name); /* NULL: nothing any more */
        struct sched_use u = {
            .devices = (uint64_t)json_integer_value(json_array_get(v, 0)),
            .cores = (uint64_t)json_integer_value(json_array_get(v, 1)),
            .memory = (uint64_t)json_integer_value(json_array_get(v, 2)),
            .share = json_number_value(json_array_get(v, 3)),
            .device_us = json_number_value(json_array_get(v, 4)),
        };
        sched_elsewhere(l->sched, sys.mono_us(), (uint32_t)json_integer_value(number), &u);
    }
    make_room(l);
}
