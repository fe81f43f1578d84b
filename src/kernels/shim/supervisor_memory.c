/* Holds all kernels of a user or group together to the mem= of their limit, whether or not cells
 * request memory. Beyond it, the kernel that has grown most is killed and restored. One that has
 * not grown is left alone, so lowering a limit costs nobody an idle kernel. */
#include <signal.h>
#include <string.h>
#include <sys/param.h>

#include "base/alloc.h"
#include "shim/kernel_own.h"
#include "shim/supervisor.h"

#define GROWTH_MIB 8  /* less than this is the noise of an interpreter */
#define DUTY_CYCLE 20 /* surveys take at most one part in this many of the time */
#define IDLE_INTERVAL_US (2 * SCHED_SECOND)

struct sample {
    pid_t pid;
    uint64_t bytes;
};

struct memory_survey {
    struct supervisor *supervisor; /* NULL: it has been freed */
    int64_t took_us;
    size_t count;
    struct sample samples[];
};

static const json_t *allowance_of(struct supervisor *s, const struct kernel *k)
{
    return supervisor_allowance(s, json_get_str(k->spec, "user", ""));
}

static int64_t available_mib(const json_t *limit)
{
    return json_get_int(limit, "memory_mib", INT32_MAX) -
           json_get_int(limit, "memory_elsewhere_mib", 0);
}

/* The limit that leaves this shim's kernels the least memory; NULL if there is none. */
static const json_t *find_tightest_limit(const json_t *allowance)
{
    const json_t *found = NULL;
    json_foreach_item(limit, json_object_get(allowance, "limits")) {
        if (json_object_get(limit, "memory_mib") &&
            (!found || available_mib(limit) < available_mib(found)))
            found = limit;
    }
    return found;
}

/* ---- judging ---- */

static void record_sample(const struct kernel *k, const struct sample *sample, json_t *earlier,
                          json_t *ret)
{
    uint64_t checkpoint = MIN(gpu_tenant_checkpoint_bytes(&k->gpu), sample->bytes);
    json_int_t mib = (json_int_t)((sample->bytes - checkpoint) >> 20);
    bool is_new = json_get_int(earlier, "pid", 0) != sample->pid;
    json_int_t baseline = MIN(is_new ? 0 : json_get_int(earlier, "baseline_mib", 0), mib);
    /* Starting and restoring are not growth, or an oversized state would be killed in a loop. */
    if (k->cell_us < k->ready_us || !k->ready_us)
        baseline = mib;
    json_object_set_new(
        ret, k->id,
        json_pack("{s:i,s:I,s:I}", "pid", (int)sample->pid, "mib", mib, "baseline_mib", baseline));
}

static int64_t growth_mib(const struct supervisor *s, const struct kernel *k)
{
    const json_t *memory = json_object_get(s->memory, k->id);
    return json_get_int(memory, "mib", 0) - json_get_int(memory, "baseline_mib", 0);
}

static void kill_kernel(struct kernel *k, const json_t *limit, int64_t total_mib)
{
    const char *name = json_get_str(limit, "name", "");
    total_mib += json_get_int(limit, "memory_elsewhere_mib", 0);
    k->kill_reason = xasprintf("out of memory: the kernels of %s used %lld MiB, but the limit is "
                               "mem=%lldM. Stop other kernels, or ask the administrator for more",
                               *name == '@' ? name : "this user", (long long)total_mib,
                               (long long)json_get_int(limit, "memory_mib", 0));
    kproc_sweep(k->pid, k->id, SIGKILL);
}

static bool belongs_to(struct supervisor *s, const struct kernel *k, const char *user)
{
    return k->pid && !k->kill_reason && !strcmp(json_get_str(allowance_of(s, k), "user", ""), user);
}

static void judge_user(struct supervisor *s, const json_t *allowance)
{
    const char *user = json_get_str(allowance, "user", "");
    const json_t *limit = find_tightest_limit(allowance);
    struct kernel *culprit = NULL;
    int64_t total_mib = 0;
    list_foreach(it, s->kernels)
    {
        struct kernel *k = (struct kernel *)(void *)it;
        if (!belongs_to(s, k, user))
            continue;
        total_mib += json_get_int(json_object_get(s->memory, k->id), "mib", 0);
        if (growth_mib(s, k) > (culprit ? growth_mib(s, culprit) : GROWTH_MIB))
            culprit = k;
    }
    bool is_within = !limit || total_mib <= available_mib(limit);
    if (!is_within && culprit)
        kill_kernel(culprit, limit, total_mib);
    list_foreach(it, s->kernels)
    {
        const struct kernel *k = (struct kernel *)(void *)it;
        json_t *memory = json_object_get(s->memory, k->id);
        if (memory && is_within && belongs_to(s, k, user))
            json_object_set(memory, "baseline_mib", json_object_get(memory, "mib"));
    }
}

static void finish_survey(void *arg)
{
    autofree struct memory_survey *survey = arg;
    struct supervisor *s = survey->supervisor;
    if (!s)
        return;
    autojson json_t *earlier = s->memory, *users = json_object();
    s->memory = json_object();
    s->survey = NULL;
    s->survey_us = sys.mono_us() + survey->took_us * DUTY_CYCLE;
    s->surveyed_us = sys.mono_us();
    list_foreach(it, s->kernels)
    {
        const struct kernel *k = (struct kernel *)(void *)it;
        for (size_t i = 0; i < survey->count; i++)
            if (survey->samples[i].pid == k->pid)
                record_sample(k, &survey->samples[i], json_object_get(earlier, k->id), s->memory);
        json_object_set(users, json_get_str(allowance_of(s, k), "user", ""),
                        (json_t *)allowance_of(s, k));
    }
    const char *user;
    json_t *allowance;
    json_object_foreach(users, user, allowance) judge_user(s, allowance);
}

/* ---- measuring ---- */

/* On the thread pool. Pages that kernels share with their zygote are divided among them. */
static void measure(void *arg)
{
    struct memory_survey *survey = arg;
    int64_t began_us = sys.mono_us();
    for (size_t i = 0; i < survey->count; i++)
        survey->samples[i].bytes = kproc_memory(survey->samples[i].pid, 1);
    survey->took_us = sys.mono_us() - began_us;
}

static void start_survey(struct supervisor *s, size_t count)
{
    struct memory_survey *survey = xcalloc(1, sizeof *survey + count * sizeof *survey->samples);
    survey->supervisor = s;
    list_foreach(it, s->kernels)
    {
        const struct kernel *k = (struct kernel *)(void *)it;
        if (k->pid)
            survey->samples[survey->count++].pid = k->pid;
    }
    s->survey = survey;
    s->memory_stale = false;
    loop_work(s->host->loop, measure, finish_survey, survey);
}

bool supervisor_watch_memory(struct supervisor *s, bool for_report)
{
    bool is_limited = false, is_busy = false, has_new = false;
    size_t count = 0;
    list_foreach(it, s->kernels)
    {
        const struct kernel *k = (struct kernel *)(void *)it;
        count += k->pid != 0;
        is_busy |= k->busy;
        has_new |= k->pid && !json_object_get(s->memory, k->id);
        is_limited |= k->pid && find_tightest_limit(allowance_of(s, k));
    }
    bool may_change = is_busy || s->memory_stale;
    if (!count || !(is_limited || (for_report && may_change)))
        return s->survey != NULL;
    bool is_due =
        has_new || (is_limited && may_change) || sys.mono_us() - s->surveyed_us > IDLE_INTERVAL_US;
    if (!s->survey && is_due && sys.mono_us() >= s->survey_us)
        start_survey(s, count);
    return true;
}

void supervisor_abandon_survey(struct supervisor *s)
{
    if (s->survey)
        s->survey->supervisor = NULL;
}
