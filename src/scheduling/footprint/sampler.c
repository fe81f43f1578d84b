#include "footprint/sampler.h"

#include <assert.h>
#include <signal.h>
#include <sys/param.h>
#include <uv.h>

#include "base/alloc.h"
#include "base/formats/json.h"
#include "base/list.h"
#include "base/log.h"
#include "base/process/proc.h"
#include "base/sys.h"
#include "device/footprint_log.h"
#include "device/meter.h"
#include "footprint/claim.h"
#include "footprint/driver_watch.h"
#include "footprint/gpu_meter.h"
#include "footprint/tally.h"
#include "footprint/tree_meter.h"

#define QUEUE_MAX 4096
#define SURVEY_EVERY_US 10000 /* Linux counts the CPU time of children in such ticks */
#define GPUS_EVERY_US 100000  /* their counters advance no more often */
#define NAME_MAX_BYTES 1024
#define DORMANT_CPU_US 20000       /* since its last survey; heartbeats take less */
#define DORMANT_SURVEY_US 60000000 /* finds a child that it has started with that little */
#define IDLE_GRID_US 1000000       /* idle processes share the thread's wake-ups */

struct event {
    struct list link;
    pid_t pid, leased;
    bool has_exited;
    enum sampler_gpus gpus;
    struct activity activity;
    int64_t now_us, own_us; /* when it was reported */
};

struct track {
    struct list link;
    char *claim;
    struct tree_meter tree;
    struct driver_watch driver;
    struct tally tally;
    int64_t own_us, surveyed_us, watched_us;
    int64_t surveyed_own_us; /* the root's CPU time at the last survey */
    enum sampler_gpus gpus;
    pid_t leased;
    int64_t leased_us; /* the CPU time of that process and its descendants, unless it is the root */
    pid_t on_gpu;      /* one of its processes that the driver has just listed; or 0 */
};

struct sampler {
    char *data, *user;
    bool claims, is_started, has_dropped;
    uv_thread_t thread;

    uv_mutex_t lock; /* of the next three */
    struct list events;
    size_t queued;
    bool stops;
    uv_cond_t changed;

    /* the thread's */
    struct list tracks;
    struct gpu_meter *gpus;
    int64_t gpus_read_us;
    bool lacks_driver, has_failed;
};

/* ---- the thread: measuring ---- */

static void warn_once(struct sampler *s, const struct err *e)
{
    if (!s->has_failed)
        log_warn("cannot record energy for `reitos usage`", "reason", e->msg, NULL);
    s->has_failed = true;
}

static bool write_entry(void *arg, const struct usage_entry *entry)
{
    struct sampler *s = arg;
    struct err e = {0};
    struct usage_entry named = *entry;
    if (!named.user || !*named.user)
        named.user = s->user;
    int rc = footprint_add(s->data, &named, &e);
    if (rc != 0)
        warn_once(s, &e);
    return rc >= 0;
}

static void set_leased(struct track *t, pid_t leased)
{
    if (leased != t->leased && leased && leased != t->tree.root)
        t->leased_us = meter_cpu_us(leased);
    t->leased = leased;
}

/* The part of the CPU time that a lease has been charged. */
static int64_t take_leased_us(struct track *t, int64_t own_us, int64_t children_us)
{
    if (t->leased == t->tree.root)
        return own_us + children_us;
    if (!t->leased || !children_us)
        return 0;
    int64_t before_us = t->leased_us;
    t->leased_us = meter_cpu_us(t->leased);
    return MIN(children_us, MAX(0, t->leased_us - before_us));
}

/* Whether a survey of /proc can wait, because the process is alone and has hardly run. */
static bool is_dormant(const struct track *t, int64_t now_us, int64_t own_total_us)
{
    if (t->tally.activity.run || t->tree.count != 1 || t->driver.user)
        return false;
    if (own_total_us < t->surveyed_own_us) /* it is gone */
        return false;
    return own_total_us - t->surveyed_own_us < DORMANT_CPU_US &&
           now_us - t->surveyed_us < DORMANT_SURVEY_US;
}

/* Returns false if the process is gone. */
static bool sample(struct track *t, int64_t now_us, int64_t own_total_us, bool surveys)
{
    int64_t children_us = 0;
    double gigabytes = t->tree.gigabytes;
    if (surveys && now_us - t->surveyed_us >= SURVEY_EVERY_US) {
        children_us = tree_meter_survey(&t->tree);
        t->surveyed_us = now_us;
        t->surveyed_own_us = MAX(0, own_total_us);
    }
    bool is_there = children_us >= 0;
    children_us = MAX(0, children_us);
    int64_t own_us = MAX(0, own_total_us - t->own_us);
    t->own_us += own_us;
    struct footprint_amounts used = {.cpu_s = (double)(own_us + children_us) / 1e6,
                                     .leased_cpu_s =
                                         (double)take_leased_us(t, own_us, children_us) / 1e6};
    tally_add(&t->tally, now_us, (gigabytes + t->tree.gigabytes) / 2, used);
    return is_there;
}

/* It may be anybody's, so it is only noted, with the first running cell or script that has the
 * driver. */
static void note_unidentified(struct sampler *s, double joules)
{
    list_foreach_entry(struct track, t, &s->tracks, link) {
        if (t->gpus == SAMPLER_GPUS_METERED && t->driver.user && t->tally.activity.run) {
            tally_add(&t->tally, t->tally.now_us, 0,
                      (struct footprint_amounts){.gpu_unidentified_j = joules});
            return;
        }
    }
}

static void give_gpu_energy(void *arg, pid_t pid, double joules, bool measured)
{
    struct sampler *s = arg;
    struct footprint_amounts used = {.gpu_j = joules, .gpu_measured_j = measured ? joules : 0};
    if (!pid) {
        note_unidentified(s, joules);
        return;
    }
    list_foreach_entry(struct track, t, &s->tracks, link) {
        if (!tree_meter_has(&t->tree, pid))
            continue;
        if (t->gpus == SAMPLER_GPUS_METERED)
            tally_add(&t->tally, t->tally.now_us, 0, used);
        if (!t->on_gpu || pid == t->leased)
            t->on_gpu = pid;
    }
}

static enum gpu_user_state find_state(void *arg, pid_t pid)
{
    const struct sampler *s = arg;
    list_foreach_entry(const struct track, t, &s->tracks, link) {
        if (tree_meter_has(&t->tree, pid))
            return t->tally.activity.run ? GPU_USER_RUNNING : GPU_USER_IDLE;
    }
    return GPU_USER_UNKNOWN;
}

static void watch_driver(struct track *t)
{
    if (t->gpus == SAMPLER_GPUS_LEASED || t->surveyed_us - t->watched_us < GPUS_EVERY_US)
        return;
    t->watched_us = t->surveyed_us;
    driver_watch_update(&t->driver, &t->tree);
}

static bool needs_driver(const struct sampler *s)
{
    list_foreach_entry(const struct track, t, &s->tracks, link) {
        if (t->gpus != SAMPLER_GPUS_LEASED && t->driver.user)
            return true;
    }
    return false;
}

static void read_gpus(struct sampler *s)
{
    static const struct gpu_meter_ops ops = {.state_of = find_state, .give = give_gpu_energy};
    if (!needs_driver(s)) { /* a GPU can then sleep, and the scheduler can reload the library */
        gpu_meter_close(STEAL(s->gpus));
        return;
    }
    if (!s->gpus && !s->lacks_driver)
        s->gpus = gpu_meter_open(&ops, s, !s->claims); /* `reitos run` logs to a script's stderr */
    s->lacks_driver = !s->gpus;
    if (!s->gpus || sys.mono_us() - s->gpus_read_us < GPUS_EVERY_US)
        return;
    gpu_meter_read(s->gpus);
    s->gpus_read_us = sys.mono_us();
    list_foreach_entry(struct track, t, &s->tracks, link) {
        if (t->gpus == SAMPLER_GPUS_GATED)
            set_leased(t, t->on_gpu);
        t->on_gpu = 0;
    }
}

/* ---- the thread: processes ---- */

static struct track *find_track(const struct sampler *s, pid_t pid)
{
    list_foreach_entry(struct track, t, &s->tracks, link) {
        if (t->tree.root == pid)
            return t;
    }
    return NULL;
}

static struct track *add_track(struct sampler *s, const struct event *event)
{
    struct err e = {0};
    struct track *t = xcalloc(1, sizeof *t);
    *t = (struct track){.tree.root = event->pid,
                        .tally = {.write = write_entry, .arg = s},
                        .own_us = MAX(0, event->own_us),
                        .gpus = event->gpus};
    tally_start(&t->tally, event->now_us);
    list_append(&s->tracks, &t->link);
    int rc = s->claims ? claim_take(s->data, event->pid, &t->claim, &e) : 0;
    if (rc < 0 && rc != ERR_GONE)
        warn_once(s, &e);
    return t;
}

static void remove_track(struct track *t)
{
    tally_finish(&t->tally);
    claim_release(t->claim);
    tree_meter_free(&t->tree);
    list_remove(&t->link);
    free(t);
}

/* Takes the event's strings. */
static void apply_event(struct sampler *s, struct event *event)
{
    struct track *t = find_track(s, event->pid);
    if (!t && event->has_exited)
        return;
    if (!t)
        t = add_track(s, event);
    sample(t, event->now_us, event->own_us, true);
    watch_driver(t);
    read_gpus(s);
    if (event->has_exited) {
        remove_track(t);
        return;
    }
    t->gpus = event->gpus;
    if (t->gpus != SAMPLER_GPUS_GATED)
        set_leased(t, event->leased);
    tally_switch(&t->tally, event->activity);
    event->activity = (struct activity){0};
    tally_write_if_due(&t->tally);
}

/* With `all`, also those that are not due. Returns when the next one is. */
static int64_t sample_tracks(struct sampler *s, int64_t now_us, bool all)
{
    int64_t next_us = INT64_MAX;
    list_foreach_entry(struct track, t, &s->tracks, link) {
        if (all || tally_next_sample_us(&t->tally) <= now_us) {
            int64_t own_us = proc_own_cpu_us(t->tree.root);
            bool surveys = all || !is_dormant(t, now_us, own_us);
            if (!sample(t, now_us, own_us, surveys)) {
                remove_track(t);
                continue;
            }
            if (surveys) {
                watch_driver(t);
                read_gpus(s);
            }
            tally_write_if_due(&t->tally);
        }
        int64_t due_us = tally_next_sample_us(&t->tally);
        next_us = MIN(next_us, t->tally.activity.run ? due_us : roundup(due_us, IDLE_GRID_US));
    }
    if (!needs_driver(s))
        gpu_meter_close(STEAL(s->gpus));
    return next_us;
}

static struct event *take_event(struct sampler *s, bool *ret_stops)
{
    struct event *event = NULL;
    uv_mutex_lock(&s->lock);
    if (s->queued) {
        event = container_of(s->events.next, struct event, link);
        list_remove(&event->link);
        s->queued--;
    }
    *ret_stops = s->stops;
    uv_mutex_unlock(&s->lock);
    return event;
}

static void await_event(struct sampler *s, int64_t until_us)
{
    uv_mutex_lock(&s->lock);
    bool is_idle = !s->queued && !s->stops;
    int64_t wait_us = until_us - sys.mono_us();
    if (is_idle && until_us == INT64_MAX)
        uv_cond_wait(&s->changed, &s->lock);
    else if (is_idle && wait_us > 0)
        uv_cond_timedwait(&s->changed, &s->lock, (uint64_t)wait_us * 1000);
    uv_mutex_unlock(&s->lock);
}

static void run_thread(void *arg)
{
    struct sampler *s = arg;
    bool stops = false;
    while (!stops) {
        for (struct event *event; (event = take_event(s, &stops));) {
            apply_event(s, event);
            activity_free(&event->activity);
            free(event);
        }
        await_event(s, sample_tracks(s, sys.mono_us(), stops));
    }
    list_foreach(it, &s->tracks)
    {
        remove_track(container_of(it, struct track, link));
    }
    gpu_meter_close(STEAL(s->gpus));
}

/* ---- the owner ---- */

struct sampler *sampler_new(const char *data, bool claims)
{
    struct sampler *s = xcalloc(1, sizeof *s);
    *s = (struct sampler){.data = xstrdup(data), .user = xstrdup(usage_user()), .claims = claims};
    list_init(&s->events);
    list_init(&s->tracks);
    uv_mutex_init(&s->lock);
    uv_cond_init(&s->changed);
    return s;
}

void sampler_start(struct sampler *s)
{
    sigset_t all, before;
    assert(!s->is_started);
    sigfillset(&all);
    pthread_sigmask(SIG_SETMASK, &all, &before); /* signals are the owner's */
    s->is_started = uv_thread_create(&s->thread, run_thread, s) == 0;
    pthread_sigmask(SIG_SETMASK, &before, NULL);
    if (!s->is_started)
        log_warn("cannot record energy for `reitos usage`", "reason", "too many threads", NULL);
}

/* File names need not be UTF-8, but the log is. Heap. */
static char *copy_name(const char *name)
{
    if (!name)
        return NULL;
    char *copy = xstrndup(name, NAME_MAX_BYTES);
    autojson json_t *valid = json_string(copy);
    for (char *at = copy; !valid && *at; at++)
        if (*at & 0x80)
            *at = '?';
    return copy;
}

static bool enqueue(struct sampler *s, struct event *event)
{
    uv_mutex_lock(&s->lock);
    bool fits = s->queued < QUEUE_MAX;
    if (fits) {
        list_append(&s->events, &event->link);
        s->queued++;
    }
    uv_mutex_unlock(&s->lock);
    uv_cond_signal(&s->changed);
    return fits;
}

void sampler_report(struct sampler *s, const struct sampler_report *report)
{
    assert(report->pid > 0);
    struct event *event = xcalloc(1, sizeof *event);
    *event = (struct event){.pid = report->pid,
                            .leased = report->leased,
                            .has_exited = report->has_exited,
                            .gpus = report->gpus,
                            .activity = {.run = report->run,
                                         .user = copy_name(report->user),
                                         .kernel = copy_name(report->kernel),
                                         .path = copy_name(report->path),
                                         .cell = copy_name(report->cell),
                                         .count = report->count},
                            .now_us = sys.mono_us(),
                            .own_us = proc_own_cpu_us(report->pid)};
    if (enqueue(s, event))
        return;
    if (!s->has_dropped)
        log_warn("the disk or the GPU driver is slow, so `reitos usage` will miss some cells",
                 NULL);
    s->has_dropped = true;
    activity_free(&event->activity);
    free(event);
}

void sampler_free(struct sampler *s)
{
    if (!s)
        return;
    uv_mutex_lock(&s->lock);
    s->stops = true;
    uv_mutex_unlock(&s->lock);
    uv_cond_signal(&s->changed);
    if (s->is_started)
        uv_thread_join(&s->thread);
    else
        run_thread(s);
    uv_cond_destroy(&s->changed);
    uv_mutex_destroy(&s->lock);
    free(s->data);
    free(s->user);
    free(s);
}
