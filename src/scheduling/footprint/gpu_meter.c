#include "footprint/gpu_meter.h"

#include <assert.h>
#include <errno.h>
#include <signal.h>
#include <sys/param.h>

#include "base/alloc.h"
#include "base/process/proc.h"
#include "base/sys.h"
#include "device/meter.h"
#include "device/nvml.h"

#define ACTIVE_CORES 0.05 /* an idle kernel's timers use less */

struct gpu_user {
    pid_t pid;      /* 0 if it is not visible */
    int64_t cpu_us; /* -1: not known */
    double weight;
};

struct reading {
    struct gpu_user *users; /* in the order of the driver's list */
    size_t count;
};

struct gpu_meter {
    const struct gpu_meter_ops *ops;
    void *arg;
    struct nvml *nvml;
    size_t known;        /* GPUs whose counters have been read */
    int64_t read_us;     /* monotonic */
    int64_t interval_us; /* between the last two readings */
    struct meter_counter counters[DEVICE_MAX];
    struct reading previous[DEVICE_MAX];
};

struct gpu_meter *gpu_meter_open(const struct gpu_meter_ops *ops, void *arg, bool is_quiet)
{
    struct nvml *nvml;
    if (nvml_open(NULL, &nvml, NULL) < 0)
        return NULL;
    nvml_sample_processes(nvml);
    struct gpu_meter *m = xcalloc(1, sizeof *m);
    m->ops = ops;
    m->arg = arg;
    m->nvml = nvml;
    for (size_t i = 0; i < DEVICE_MAX; i++)
        m->counters[i].has_warned = is_quiet;
    return m;
}

void gpu_meter_close(struct gpu_meter *m)
{
    if (!m)
        return;
    for (size_t i = 0; i < m->known; i++)
        free(m->previous[i].users);
    nvml_close(m->nvml);
    free(m);
}

static bool is_visible(pid_t pid)
{
    return pid > 0 && (kill(pid, 0) == 0 || errno != ESRCH);
}

static struct reading list_users(const struct nvml_gpu *gpu)
{
    struct reading now = {xcalloc(gpu->nprocesses + 1, sizeof *now.users), gpu->nprocesses};
    for (size_t i = 0; i < now.count; i++) {
        pid_t pid = (pid_t)gpu->processes[i].pid;
        now.users[i].cpu_us = -1;
        if (is_visible(pid))
            now.users[i] = (struct gpu_user){.pid = pid, .cpu_us = proc_own_cpu_us(pid)};
    }
    return now;
}

/* ---- Each rule sets the users' weights, and returns the weight of the whole GPU. ---- */

static double weigh_by_samples(const struct nvml_gpu *gpu, struct reading *now)
{
    double total = 0;
    for (size_t i = 0; i < gpu->nsamples; i++) {
        const struct nvml_sample *sample = &gpu->samples[i];
        size_t user = 0;
        while (user < now->count && gpu->processes[user].pid != sample->pid)
            user++;
        if (user < now->count)
            now->users[user].weight += sample->percent;
        /* A graphics program is not listed, and keeps its part. */
        if (user < now->count || is_visible((pid_t)sample->pid))
            total += sample->percent;
    }
    return total;
}

static double weigh_by_memory(const struct nvml_gpu *gpu, struct reading *now)
{
    bool is_known = true;
    for (size_t i = 0; i < now->count; i++)
        is_known &= gpu->processes[i].bytes != UINT64_MAX;
    double total = 0;
    for (size_t i = 0; i < now->count; i++) {
        now->users[i].weight = is_known ? (double)MAX(1, gpu->processes[i].bytes) : 1;
        total += now->users[i].weight;
    }
    return total;
}

static bool may_have_used_cpu(const struct gpu_user *user, const struct reading *before,
                              int64_t interval_us)
{
    for (size_t i = 0; i < before->count && user->cpu_us >= 0; i++)
        if (before->users[i].pid == user->pid)
            return (double)(user->cpu_us - before->users[i].cpu_us) >
                   ACTIVE_CORES * (double)interval_us;
    return true;
}

/* Use of the CPU raises a process by one state. That finds the running cells and scripts of other
 * servers, and background threads. */
static double weigh_by_activity(const struct gpu_meter *m, const struct reading *before,
                                struct reading *now)
{
    autofree int *states = xcalloc(now->count, sizeof *states);
    int highest = GPU_USER_IDLE;
    for (size_t i = 0; i < now->count; i++) {
        states[i] = (int)m->ops->state_of(m->arg, now->users[i].pid);
        if (states[i] < GPU_USER_RUNNING &&
            may_have_used_cpu(&now->users[i], before, m->interval_us))
            states[i]++;
        highest = MAX(highest, states[i]);
    }
    double total = 0;
    for (size_t i = 0; i < now->count; i++) {
        now->users[i].weight = states[i] == highest;
        total += now->users[i].weight;
    }
    return total;
}

/* ---- reading ---- */

static void split_energy(struct gpu_meter *m, size_t index, struct reading *now)
{
    const struct nvml_gpu *gpu = nvml_at(m->nvml, index);
    uint32_t busy = gpu->device.busy_permille;
    bool measured;
    double joules =
        meter_device(&m->counters[index], &gpu->device, (double)m->interval_us / 1e6, &measured);
    if (!now->count) {
        if (busy > 0 && busy != UINT32_MAX)
            m->ops->give(m->arg, 0, joules, measured);
        return;
    }
    double total = weigh_by_samples(gpu, now);
    if (total <= 0 && busy == 0) {
        total = weigh_by_memory(gpu, now);
    } else if (total <= 0) {
        total = weigh_by_activity(m, &m->previous[index], now);
        measured &= now->count == 1;
    }
    assert(total > 0);
    for (size_t i = 0; i < now->count; i++)
        m->ops->give(m->arg, now->users[i].pid, joules * now->users[i].weight / total, measured);
}

void gpu_meter_read(struct gpu_meter *m)
{
    size_t count = nvml_refresh(m->nvml, true);
    int64_t now_us = sys.mono_us();
    m->interval_us = now_us - m->read_us;
    m->read_us = now_us;
    for (size_t i = 0; i < count; i++) {
        const struct nvml_gpu *gpu = nvml_at(m->nvml, i);
        if (gpu->device.lost) { /* its lists belong to the hanging call */
            m->counters[i].last = UINT64_MAX;
            continue;
        }
        struct reading now = list_users(gpu);
        if (i < m->known)
            split_energy(m, i, &now);
        else
            m->counters[i].last = gpu->device.millijoules;
        free(m->previous[i].users);
        m->previous[i] = now;
    }
    m->known = count;
}
